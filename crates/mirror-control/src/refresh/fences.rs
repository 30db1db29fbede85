//! The fences that promotions and failovers have left at the source, for describe.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::promotion::fence::SourceFences;
use tarn_mirror_source::seam::Source;
use tarn_wire::Str;

use super::ask::{PREFLIGHT_MS_MAX, within};
use super::{MirrorStatus, Refresher, Running};
use crate::commands::fence::Fence;

/// By topic: the stored state of its fence at the last check, and whether the source had the fence.
pub(crate) type SeenFences = BTreeMap<Str, (Fence, bool)>;

impl Refresher {
    fn stored_fences(&self, mirror: &str) -> Vec<(Str, Fence)> {
        let image = self.broker.image();
        let of = |state: Fence| {
            state
                .topics(&image, mirror)
                .into_iter()
                .map(move |it| (it, state))
        };
        of(Fence::Kept).chain(of(Fence::Released)).collect()
    }

    /// An operator or a failback can lift a fence without this cluster's knowledge.
    pub(super) async fn check_fences(
        &self,
        mirror: &str,
        source: &Arc<dyn Source>,
        running: &Running,
    ) {
        let (stored, mut seen) = (self.stored_fences(mirror), SeenFences::new());
        if !stored.is_empty() {
            let acls = within(PREFLIGHT_MS_MAX, source.acls()).await.ok();
            let cluster_id = &self.broker.settings.cluster_id;
            let found = acls.map(|acls| SourceFences::new(cluster_id, mirror, acls.valid));
            for (topic, state) in stored {
                let exists = found.as_ref().is_none_or(|it| it.is_ours(&topic));
                seen.insert(topic, (state, exists));
            }
        }
        running.status.lock().fences = seen;
    }

    /// The source of a mirror through new connections, which no earlier failure delays.
    pub fn probe(&self, mirror: &str) -> Option<Arc<dyn Source>> {
        let settings = self.mirrors.lock().get(mirror)?.settings.clone();
        Some(self.data.probe(settings))
    }

    /// Notes why the requested fences are not set yet.
    pub fn set_fence_delay(&self, mirror: &str, reason: Option<String>) {
        if let Some(running) = self.mirrors.lock().get(mirror) {
            running.status.lock().fence_delay = reason;
        }
    }

    /// Forgets what the last check has found, because fences have been set since.
    pub fn forget_seen_fences(&self, mirror: &str) {
        if let Some(running) = self.mirrors.lock().get(mirror) {
            running.status.lock().fences.clear();
        }
    }

    /// The notices about fences at the source. Only the mirror's coordinator reports them.
    pub fn fences(&self, mirror: &str) -> Vec<Notice> {
        let image = self.broker.image();
        if !self.store.coordinates(&image, mirror) {
            return Vec::new();
        }
        let status = self.status(mirror);
        Fence::all(&image, mirror)
            .filter_map(|(topic, state)| notice(&status, mirror, &topic, state))
            .collect()
    }
}

fn notice(status: &MirrorStatus, mirror: &str, topic: &Str, state: Fence) -> Option<Notice> {
    const FENCED: &str = "a failover or a promotion has fenced writes at the source";
    let exists = match status.fences.get(topic) {
        Some((seen, exists)) if *seen == state => *exists,
        _ => state == Fence::Kept || status.error.is_some(),
    };
    let (cause, text) = match state {
        Fence::Kept if exists => {
            let text = format!("{FENCED}; to lift the fence: tarn mirror unfence {mirror} {topic}");
            (Cause::Fence, text)
        }
        Fence::Released if exists => {
            let text = format!("{FENCED}; the brokers are trying to lift the fence");
            (Cause::Fence, text)
        }
        Fence::Held | Fence::Kept | Fence::Released => return None,
        Fence::Pending | Fence::Setting => {
            let reason = status
                .fence_delay
                .as_deref()
                .unwrap_or("the source has not responded");
            let text = format!("the fence is pending: {reason}; tarn mirror unfence cancels it");
            (Cause::FencePending, text)
        }
        Fence::Impossible(reason) => {
            let text = format!("no fence is possible at the source: {reason}");
            (Cause::FenceImpossible, text)
        }
    };
    Some(Notice::of_topic(cause, topic, text))
}
