//! Counts a refresh by the problems that it left. Not here: finding them (`run`).

use std::sync::Arc;
use std::time::Duration;

use tarn_mirror_model::counters::RefreshCounters;
use tarn_mirror_model::notice::Cause;

use super::{Refresher, Running};

/// Names of the steps whose failures have counters.
pub(super) const TOPICS_STEP: &str = "topics";
pub(super) const CONFIGS_STEP: &str = "topic configs";
pub(super) const ACLS_STEP: &str = "ACLs";

/// The cause under which a failure of this step is reported.
pub(super) fn step_cause(step: &str) -> Cause {
    match step {
        ACLS_STEP => Cause::AclSync,
        _ => Cause::RefreshStep,
    }
}

impl Running {
    pub(super) fn count_refresh(&self, took: Duration) {
        let (counters, status) = (&self.counters, self.status.lock());
        counters.durations.observe(took);
        if status.error.is_some() {
            // No step ran; the problems are those of an earlier refresh.
            return counters.metadata_errors.add(1);
        }
        for (errors, step, kind) in [
            (&counters.metadata_errors, TOPICS_STEP, Cause::TopicRefresh),
            (&counters.config_errors, CONFIGS_STEP, Cause::TopicConfigs),
            (&counters.acl_errors, ACLS_STEP, Cause::Acl),
        ] {
            let failed = status.problems.get(step_cause(step), step).is_some()
                || status.problems.iter().any(|(key, _)| key.0 == kind);
            errors.add(failed.into());
        }
    }
}

impl Refresher {
    /// `None` until the image with the mirror was applied.
    pub fn counters(&self, mirror: &str) -> Option<Arc<RefreshCounters>> {
        Some(self.mirrors.lock().get(mirror)?.counters.clone())
    }
}
