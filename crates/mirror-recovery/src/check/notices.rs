//! Assigns the notices of a mirror to items. What blocks a promote fails its item.

use tarn_mirror_control::refresh::counting::ACLS_STEP;
use tarn_mirror_model::notice::Notice;
use tarn_mirror_model::promotion::FENCE_NOTICE;
use tarn_security::acl::Resource;

use super::facts::Facts;
use super::report::Item::{
    Acls, Brokers, Configs, Features, Fences, Partitions, Replication, Source, Topics, Verify,
};
use super::report::{Problem, Report};

const SEE_STATUS: &str = "tarn mirror status shows the cause.";
const SEE_DETAILS: &str = "The details name the config to change.";
const UNJOINED: Problem = Topics.fail("Included topics that cannot be mirrored:", SEE_STATUS);
const NOT_REFRESHED: Problem = Partitions.fail("Topics that cannot be refreshed:", SEE_STATUS);
const REPAIR: Problem = Partitions.fail(
    "Partitions that wait for a repair:",
    "Keep the source available until the brokers have repaired them.",
);
const SPLIT_BRAIN: Problem = Partitions.fail(
    "Failed-over topics that are still written at the source:",
    "Stop their producers at the source.",
);
const RETENTION: Problem = Configs.fail(
    "Topics whose retention at the source is unknown:",
    "Grant the mirror's principal DESCRIBE_CONFIGS on them.",
);
const TOPIC_CONFIGS: Problem = Configs.warn(
    "Topics with configs that are not synced:",
    "To accept a difference, add the config to mirror.topic.properties.exclude.",
);
const OTHER_CONFIGS: Problem = Configs.warn("Other settings that are not synced:", SEE_STATUS);
const PROTOCOL: Problem = Features.fail(
    "Group protocols in use at the source that are disabled on this cluster:",
    SEE_DETAILS,
);
const ACL_SYNC: Problem = Acls.warn("The ACL sync is failing", SEE_STATUS);
const REFRESH: Problem = Source.warn("Steps of the metadata refresh that fail:", SEE_STATUS);
const TASK: Problem = Brokers.warn(
    "Background tasks that are failing:",
    "See the broker's log.",
);
const LESS_DURABLE: Problem = Replication.warn(
    "Topics with fewer replicas than at the source:",
    "Add replicas with kafka-reassign-partitions.sh.",
);
const FENCE: Problem = Fences.warn(
    "Fences that a promote has left at the source:",
    "Run tarn mirror unfence when the producers have moved.",
);

/// The problem of a notice, and what a caller must be allowed to describe to see its text.
fn classify(notice: &Notice) -> Option<(Problem, Resource<'_>)> {
    let item = notice.item.as_str();
    let (topic, cluster) = (Resource::topic(item), Resource::CLUSTER);
    let of_partition = || Some(Resource::topic(item.rsplit_once('-')?.0));
    Some(match notice.kind.as_str() {
        "join" => (UNJOINED, topic),
        "topic" => (NOT_REFRESHED, topic),
        "repair" => (REPAIR, of_partition()?),
        "verify" => (Verify.note(), of_partition()?),
        "split-brain" => (SPLIT_BRAIN, topic),
        "retention" => (RETENTION, topic),
        "configs" => (TOPIC_CONFIGS, topic),
        "durability" => (LESS_DURABLE, topic),
        FENCE_NOTICE => (FENCE, topic),
        "group" if item.ends_with(" protocol") => (PROTOCOL, cluster),
        // The `groups` item lists held groups by name.
        "group" if item.starts_with("waiting for ") => return None,
        "group" => (OTHER_CONFIGS, Resource::group("*")),
        "quota" => (OTHER_CONFIGS, cluster),
        // Whether an ACL that is not copied matters is decided by its effect.
        "acl" => (Acls.note(), cluster),
        "task" => (TASK, cluster),
        // The check has just contacted the source itself.
        "refresh" if item == "source" => return None,
        "refresh" if item == ACLS_STEP => (ACL_SYNC, cluster),
        // A stored config that this release does not know.
        "refresh" if item.contains('.') => (OTHER_CONFIGS, cluster),
        "refresh" => (REFRESH, cluster),
        _ => return None,
    })
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    for notice in &facts.notices {
        let is_ignored = notice.kind == "join" && facts.ignored.matches(&notice.item);
        if let Some((problem, named)) = classify(notice).filter(|_| !is_ignored) {
            let text = format_args!("{}: {}", notice.item, notice.text);
            report.add(problem, &[named], text);
        }
    }
}
