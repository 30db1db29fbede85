//! The `verify` item. The leader of the history checks it, because it has the results.

use std::collections::HashMap;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::check::CheckSettings;
use tarn_mirror_model::words::{span, subject};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

use super::report::Item::Verify;
use super::report::{Problem, Remedy};
use crate::verify::results::Verified;

/// Maximum number of topics of one problem that are reported to the coordinator.
const TOPICS_MAX: usize = 200;

const RUN: &str = "Run tarn mirror verify, or set mirror.verify.continuous=true.";
const DIFFERENT: Problem<'_> = Verify.fail(
    "Topics that differ from the source:",
    "Run tarn mirror verify to see the differences. Copy those topics again, and verify them in \
     full.",
    Remedy::Verify,
);
const NEVER: Problem<'_> = Verify.warn("Topics that were never verified:", RUN, Remedy::Verify);
const NOT_YET: Problem<'_> = NEVER.advising(
    "Wait until they have caught up, and continuous verification has compared them.",
    Remedy::Wait,
);
const OLD: Problem<'_> = Verify.warn(
    "Topics that were not verified recently:",
    RUN,
    Remedy::Verify,
);
pub(super) const UNREAD: Problem<'_> = Verify.unknown(
    "The verification results cannot be read",
    "Check again when the leader of __mirror_history is available.",
    Remedy::StartNodes,
);

/// The problems, and a measurement of the age of the oldest verification.
pub(super) fn check(
    image: &Image,
    mirror: &str,
    results: &HashMap<TopicIdPartition, Verified>,
    (settings, is_continuous): (&CheckSettings, bool),
    now_ms: i64,
) -> Vec<MirrorCheckItem> {
    let mut found: [Vec<MirrorCheckItem>; 3] = Default::default();
    let mut oldest_ms = Some(0);
    let members = image.members_of(mirror);
    let members = members.filter(|it| it.1.desired != DesiredState::Stopped);
    for topic in members.filter_map(|it| image.topic_by_id(&it.1.topic_id)) {
        let (name, count) = (&topic.name, topic.partition_count());
        let of = |index| results.get(&TopicIdPartition::new(topic.id, index));
        let known = Vec::from_iter((0..count).filter_map(of));
        let different = known.iter().filter(|it| it.differs).count();
        let outdated = known.iter().filter(|result| result.is_outdated).count();
        let missing = count as usize - known.len();
        let age_ms = known.iter().map(|it| now_ms - it.at_ms).fold(0, i64::max);
        oldest_ms = oldest_ms.filter(|_| missing == 0).map(|it| age_ms.max(it));
        let (at, problem, text) = if different > 0 {
            (
                0,
                DIFFERENT,
                subject(different, "partition", ["differs", "differ"]),
            )
        } else if missing > 0 {
            let partitions = subject(missing, "partition", ["was", "were"]);
            (
                1,
                if is_continuous { NOT_YET } else { NEVER },
                format!("{partitions} never verified after catching up"),
            )
        } else if outdated > 0 {
            let partitions = subject(outdated, "partition", ["was", "were"]);
            (
                2,
                OLD,
                format!("{partitions} truncated after the last verification"),
            )
        } else if age_ms > settings.verify_age_ms_max {
            (2, OLD, format!("last verified {} ago", span(age_ms)))
        } else {
            continue;
        };
        match found[at].get_mut(TOPICS_MAX - 1) {
            Some(last) => last.omitted_details += 1,
            None => found[at].push(problem.to_wire(Some(name), format!("{name}: {text}"))),
        }
    }
    let age = Verify.measurement(oldest_ms.unwrap_or(-1));
    found.into_iter().flatten().chain([age]).collect()
}
