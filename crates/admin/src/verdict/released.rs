//! The JSON field `command`. Scripts run it, so it keeps the value that releases gave it, unless
//! that command could delete or replace data on Kafka. Pure.

use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::Subcommand::{Add, Failback, Failover, Promote, Resume};

use super::facts::Facts;
use super::situation::Situation;
use crate::health::Health;

pub(super) fn command(facts: &Facts<'_>, situation: Situation) -> Option<String> {
    if let Some(action) = facts.undo_action() {
        return Some(action.to_string());
    }
    let of_all = |kind| facts.on_topics(kind, &facts.topics());
    let resume = |health| facts.on_topics(Resume, &facts.topics_with_health(health));
    let failback = |cause| facts.on_topics(Failback, &facts.topics_with_notice(cause));
    let failed_over = facts.failed_over_topics();
    let is_replacing = !facts.topics_with_replacement().is_empty();
    let action = match situation {
        // The plan of a failback would be rejected.
        Situation::Healthy
        | Situation::FailedOver
        | Situation::FailingBack
        | Situation::FailedBack
            if is_replacing =>
        {
            return None;
        }
        Situation::Empty => of_all(Add),
        Situation::Healthy if !failed_over.is_empty() => facts.on_topics(Failback, &failed_over),
        Situation::Healthy | Situation::Lagging => of_all(Promote),
        Situation::Paused => resume(Health::Paused),
        Situation::Stalled if facts.outage().is_some() => of_all(Failover),
        Situation::Stalled if facts.has_health(Health::Failed) => resume(Health::Failed),
        Situation::Rejected | Situation::CredentialsUnusable => facts.replace_credentials(),
        Situation::SourceDown => of_all(Failover),
        Situation::FailedOver => of_all(Failback),
        Situation::FailingBack => failback(Cause::FailbackUnfinished),
        Situation::FailedBack => failback(Cause::FailbackVerified).with("--resume-mirroring"),
        Situation::NeedsAttention
        | Situation::Stalled
        | Situation::PartlyUnreachable
        | Situation::SplitBrain => return None,
    };
    Some(action.to_string())
}
