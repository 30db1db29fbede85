//! What a mirror's coordinator knows about held offsets and the consistent point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::DesiredState;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::consistent;
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::words::count;
use tarn_types::TopicIdPartition;
use tarn_wire::Str;

use super::tracker::point::Wait;

/// Why a mirror has no consistent point.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoPoint {
    /// It is disabled for the mirror.
    #[error("mirror.transactions.tracking.enable is false")]
    Disabled,
    /// The mirror lacks permissions at the source, or the source hides the topics.
    #[error(
        "the mirror cannot read __transaction_state and __consumer_offsets at the source; it \
         needs READ on both"
    )]
    Unreadable,
    /// It is starting, or had to start again.
    #[error("transaction tracking is not established: {0}")]
    NotEstablished(String),
    /// It is established, but not sufficient for these topics.
    #[error("{0}")]
    Unproven(String),
}

/// A group whose newest offsets are not synced, because its output is not copied yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldGroup {
    /// The group id.
    pub group: Str,
    /// The topic that it waits for.
    pub topic: Str,
    /// Why that topic is behind.
    pub reason: String,
    /// The age of the oldest offset that waits.
    pub held_for: Duration,
}

/// A snapshot for reports.
#[derive(Clone, Debug)]
pub struct SyncStatus {
    /// For how long the oldest transaction after the consistent point has waited, if any does.
    pub point: Result<Duration, NoPoint>,
    /// What that transaction waits for.
    pub oldest_wait: Option<Wait>,
    /// The open transactions that are no longer waited for.
    pub hanging: BTreeSet<Wait>,
    /// Whether transactions have been seen on the mirror's topics.
    pub has_transactions: bool,
    /// Sets of source topics, mirrored or not, that transactions connect.
    pub tied_topics: Vec<BTreeSet<Str>>,
    /// The id prefixes of Flink jobs that write to mirrored topics, each with one of its ids.
    pub flink_jobs: Arc<BTreeMap<Str, Str>>,
    /// Groups that have been held back for more than a few seconds.
    pub held_groups: Vec<HeldGroup>,
}

impl SyncStatus {
    /// One notice for each topic that holds groups back. It names no group, because the caller may
    /// not be allowed to describe them.
    pub(super) fn notices(&self, now_ms: i64) -> Vec<Notice> {
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for it in &self.held_groups {
            by_topic.entry(&it.topic).or_default().push(it);
        }
        let notice = |(topic, groups): (&Str, Vec<&HeldGroup>)| {
            let longest = groups.iter().map(|it| it.held_for).max();
            let text = format!(
                "the offsets of {} are held back because {}; see tarn mirror status --groups, and \
                 set mirror.groups.outputs for groups that do not write to it",
                count(groups.len(), "group"),
                groups[0].reason
            );
            let since_ms = now_ms - longest.unwrap_or_default().as_millis() as i64;
            Notice::of_topic(Cause::HeldGroups, topic, text).since(since_ms)
        };
        by_topic.into_iter().map(notice).collect()
    }
}

/// One notice for each partition that this broker leads and in which a transaction that a failover
/// has left open is still open.
pub(super) fn prepared_notices(broker: &Broker, mirror: &str) -> Vec<Notice> {
    let (image, mut notices) = (broker.image(), Vec::new());
    let members = image.members_of(mirror);
    let stopped = members.filter(|(_, member)| member.desired == DesiredState::Stopped);
    for topic in stopped.filter_map(|(_, member)| image.topic_by_id(&member.topic_id)) {
        notices.extend(led_by(topic, broker.id()).filter_map(|index| {
            let point = consistent::point(&image, TopicIdPartition::new(topic.id, index));
            let prepared = &point.filter(|it| !it.prepared.is_empty())?.prepared;
            let partition = broker.replicas.partition_by_id(&topic.id, index).ok()?;
            let open = partition.log().open_transactions().into_iter();
            let open = open.filter(|it| prepared.contains(&it.producer_id));
            let text = format!(
                "read_committed consumers wait at offset {} until the job of a prepared \
                 transaction is restored, or the transaction times out",
                open.map(|it| it.first_offset).min()?
            );
            let subject = Subject::Partition(topic.name.clone(), index);
            Some(Notice::new(Cause::PreparedTransaction, subject, text))
        }));
    }
    notices
}
