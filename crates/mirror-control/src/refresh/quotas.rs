//! The step of a refresh that makes client quotas follow the source. What changes is decided in
//! [`crate::commands::quotas`].

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_wire::Str;

use super::Refresher;
use super::problems::{Found, ProblemKind};
use crate::commands::{Decision, Planner, quotas};
use crate::durable;

/// Quotas that one decision sets or removes; the longest of them fit one batch of the metadata log.
const CHANGES_PER_DECISION_MAX: usize = 100;

impl Refresher {
    /// Copies the quotas if the mirror asks for it, else takes its copies back. Once no topic is
    /// mirrored any more, the source has no say, and the copies stay as they are.
    pub(super) async fn sync_quotas(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let (image, name) = (self.broker.image(), mirror.clone());
        let is_copying = || {
            image
                .members_of(mirror)
                .any(|it| it.1.desired == DesiredState::Mirroring)
        };
        let wanted = match config.syncs_quotas() {
            true if is_copying() => source.quotas().await?,
            false if !image.quotas().is_empty() => BTreeMap::new(),
            _ => return Ok(()),
        };
        if !wanted.is_empty() {
            let text = "quotas are copied and can be described, but this release of Tarn does not \
                enforce them";
            found.unused.insert(Str::from("quotas"), text.into());
        }
        let plan = blocking(move || quotas::plan(&image, &name, &wanted)).await;
        for (quota, why) in &plan.skipped {
            found.note(ProblemKind::Quota, quota, why);
        }
        for changes in plan.changes.chunks(CHANGES_PER_DECISION_MAX) {
            let (name, records) = (mirror.clone(), changes.concat());
            let decide = move |image: &Image, _: &mut dyn Planner| {
                // A mark would bring a deleted mirror back.
                let records = image.mirror(&name).map(|_| records.clone());
                Ok(Decision::without_topics(records.unwrap_or_default()))
            };
            let decided = self.decide(durable::SYNC_QUOTAS, mirror, decide).await;
            decided.map_err(|error| SourceError::Other(error.to_string()))?;
        }
        Ok(())
    }
}
