//! The fences that promotions have left at the source, for describe.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_mirror_model::promotion::fence::SourceFences;
use tarn_mirror_source::seam::Source;
use tarn_wire::Str;

use super::ask::{PREFLIGHT_MS_MAX, within};
use super::{Refresher, Running};
use crate::commands::promotion::Fence;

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

    /// The topics that are fenced at the source, each with the text of its notice. Only the
    /// mirror's coordinator reports them.
    pub fn fences(&self, mirror: &str) -> Vec<(Str, String)> {
        if !self.store.coordinates(&self.broker.image(), mirror) {
            return Vec::new();
        }
        let status = self.status(mirror);
        let exists = |(topic, state): &(Str, Fence)| match status.fences.get(topic) {
            Some((seen, exists)) if seen == state => *exists,
            _ => *state == Fence::Kept || status.error.is_some(),
        };
        let with_text = |(topic, state): (Str, Fence)| {
            let remedy = match state {
                Fence::Kept => {
                    format!(
                        "to lift the fence, run tarn mirror unfence, or --promote --lift-fence \
                         --topic {topic}"
                    )
                }
                _ => "the brokers are trying to lift the fence".to_owned(),
            };
            (
                topic,
                format!("a promotion has fenced writes at the source; {remedy}"),
            )
        };
        self.stored_fences(mirror)
            .into_iter()
            .filter(exists)
            .map(with_text)
            .collect()
    }
}
