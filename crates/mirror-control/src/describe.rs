//! What describe and list show (docs/mirroring.md, docs/development/mirror-protocol.md §4.4, §4.5):
//! here the partitions that this broker leads, in [`elsewhere`] those that others lead.
//!
//! Never asks the source: shows the last known offsets, with their age, and a lag only while it is
//! known. Not here: the answer in the caller's revision (`service`).

pub mod elsewhere;
mod lag;
pub mod missing_start;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_client::ConnectFault;
use tarn_metadata::{DesiredState, Image, Membership, TopicImage};
use tarn_mirror_model::config::{BOOTSTRAP_SERVERS, MirrorConfig, TOPICS_INCLUDE};
use tarn_mirror_model::notice::{Cause, Notice, SourceRule, Subject, lost_topic_remedy};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_source::seam::{DataPlane, FetchProgress, Reachability};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

use self::lag::LagDetail;
use crate::broker::Broker;
use crate::commands::standby::has_taken_over;
use crate::commands::{carried_configs, retention};
use crate::lifecycle::{LifeCycle, PartitionStatus};
use crate::refresh::{MirrorStatus, Refresher};
use crate::replicas::led_by;
use crate::store::StateStore;
use crate::store::table::{Entry, StateKey};

/// One partition as it is shown; −1 = not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedPartition {
    /// Partition number.
    pub partition: i32,
    /// Source high watermark of the last answer; −1 in STOPPED.
    pub source_offset: i64,
    /// Local high watermark.
    pub destination_offset: i64,
    /// max(0, source − destination); −1 while the source may have more than it last reported.
    pub lag: i64,
    /// Actual state.
    pub state: MirrorState,
    /// Last mirror epoch of the last stop.
    pub last_mirror_epoch: i32,
    /// Lag in time, ms.
    pub lag_ms: i64,
    /// Lag in bytes, whether it is known, and the throttle.
    pub lag_detail: LagDetail,
    /// The leader here.
    pub leader: NodeId,
    /// The desired state.
    pub desired: DesiredState,
    /// Failures in a row; −1 = not retried by itself.
    pub retry_attempt: i16,
    /// Why it is FAILED, or what holds it up.
    pub error: Option<String>,
    /// Why its leader cannot use the source.
    pub source_fault: Option<ConnectFault>,
    /// Since when, epoch ms; −1 = not known or nothing is wrong.
    pub error_since_ms: i64,
    /// Offsets that were gone at the source before they could be copied, since this broker fetches
    /// the partition.
    pub skipped_offsets: i64,
    /// Offsets cut here because the source's log is another one, since this broker fetches the
    /// partition.
    pub truncated_offsets: i64,
    /// Age of the last good answer of the source, ms.
    pub last_fetch_age_ms: i64,
    /// Everything below is on disk here.
    pub durable_offset: i64,
    /// The destination's log start offset.
    pub log_start_offset: i64,
}

/// Describes mirrors from what this broker knows and what the other brokers report.
pub struct Describer {
    /// This broker.
    pub broker: Arc<Broker>,
    /// The stored states.
    pub store: StateStore,
    /// The progress of the fetchers.
    pub data: Arc<dyn DataPlane>,
    /// The states of the partitions that this broker leads.
    pub life: Arc<LifeCycle>,
    /// What is known about the sources.
    pub refresher: Arc<Refresher>,
}

/// Adds what only the recovery layer knows to the description of a partition.
pub type Complete<'a> =
    &'a (dyn Fn(&mut DescribedPartition, &MirrorPartition, &FetchProgress) + Sync);

/// Most notices in one answer.
const NOTICES_MAX: usize = 1_000;

impl Describer {
    /// The notices of a mirror.
    pub fn notices(&self, mirror: &Str) -> Vec<Notice> {
        let status = self.refresher.status(mirror);
        let image = self.broker.image();
        // Where nothing is to be copied nobody waits for the source.
        let is_needed = || {
            let mut members = image.members_of(mirror);
            let config = MirrorConfig::of(&image, mirror, &self.broker.settings);
            let has_patterns = config
                .get(TOPICS_INCLUDE)
                .is_some_and(|list| !list.is_empty());
            members.any(|(_, m)| m.desired == DesiredState::Mirroring)
                || (has_patterns && !has_taken_over(&image, mirror))
        };
        let source = status.error.iter().filter(|_| is_needed()).map(|failure| {
            let subject = Subject::Mirror(Str::from_static("source"));
            Notice::new(failure.cause, subject, failure.text.as_str()).since(failure.since_ms)
        });
        let carried = image.members_of(mirror).filter_map(|(topic, _)| {
            let carried = carried_configs(&image, mirror, topic);
            let pairs: Vec<String> = carried.iter().map(|(k, v)| format!("{k}={v}")).collect();
            (!pairs.is_empty())
                .then(|| Notice::of_topic(Cause::CarriedConfigs, topic, pairs.join(" ")))
        });
        let durability = (status.less_durable.iter())
            .map(|(topic, text)| Notice::of_topic(Cause::LessDurable, topic, text));
        let unused = status.unused.iter().map(|(config, text)| {
            Notice::new(Cause::UnusedConfig, Subject::Mirror(config.clone()), text)
        });
        let lost = status.lost_topics.iter().filter_map(|(topic, id)| {
            let member = image.membership(topic)?;
            let is_current = member.topic_id == *id && member.desired != DesiredState::Stopped;
            let text = format!(
                "the source has lost it. {}",
                lost_topic_remedy(mirror, topic)
            );
            is_current.then(|| Notice::of_topic(Cause::LostTopic, topic, text))
        });
        source
            .chain(self.missing_starts(&image, mirror))
            .chain(status.problems.notices())
            .chain(unused)
            .chain(durability)
            .chain(carried)
            .take(NOTICES_MAX)
            .chain(unknown_retention(&image, mirror))
            .chain(lost)
            .collect()
    }
}

/// One notice for each topic, beyond [`NOTICES_MAX`] too: a promote must not miss any.
fn unknown_retention(image: &Image, mirror: &str) -> Vec<Notice> {
    const TEXT: &str = "the source's retention is unknown, so every record is kept after a \
        failover unless you set the topic's retention; to use the local retention, add \
        retention.ms to mirror.topic.properties.exclude";
    let members = image.members_of(mirror);
    members
        .filter(|(_, member)| member.desired != DesiredState::Stopped)
        .filter(|(topic, _)| retention::is_unknown(image, mirror, topic))
        .map(|(topic, _)| Notice::of_topic(Cause::UnknownRetention, topic, TEXT))
        .collect()
}

/// A topic as it is shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedTopic {
    /// Name.
    pub name: Str,
    /// Partitions led here, ascending.
    pub partitions: Vec<DescribedPartition>,
}

/// A mirror in the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedMirror {
    /// Name.
    pub name: Str,
    /// `bootstrap.servers`.
    pub bootstrap: Str,
    /// Source cluster id, "" until known.
    pub cluster_id: Str,
    /// Topics that are not stopped, paused ones included.
    pub topics: Vec<Str>,
}

impl Describer {
    /// All mirrors, from the image alone.
    pub fn list(&self, image: &Image) -> Vec<ListedMirror> {
        image
            .mirrors()
            .map(|(name, _)| {
                let config = MirrorConfig::of(image, name, &self.broker.settings);
                let active = image
                    .members_of(name)
                    .filter(|(_, m)| m.desired != DesiredState::Stopped);
                ListedMirror {
                    name: name.clone(),
                    bootstrap: Str::from(config.get(BOOTSTRAP_SERVERS).unwrap_or_default()),
                    cluster_id: config.source_cluster_id().unwrap_or(Str::EMPTY),
                    topics: active.map(|(topic, _)| topic.clone()).collect(),
                }
            })
            .collect()
    }
}

/// How long one describe, of however many mirrors, waits for stored states before it goes without
/// them.
const STORED_WAIT_MAX: Duration = Duration::from_secs(1);

/// Until when a describe that begins now waits for stored states.
pub fn stored_until() -> Instant {
    Instant::now() + STORED_WAIT_MAX
}

/// What one describe reads, taken once for all topics of the mirror.
struct View<'a> {
    describer: &'a Describer,
    complete: Complete<'a>,
    status: MirrorStatus,
    reachability: Reachability,
    statuses: BTreeMap<TopicIdPartition, PartitionStatus>,
    /// Last mirror epochs of the partitions led here whose topics are failed over.
    stopped: BTreeMap<TopicIdPartition, i32>,
    now_ms: i64,
}

impl Describer {
    /// The topics of a mirror with their partitions led here. Stored states are waited for `until`
    /// then.
    pub async fn topics(
        &self,
        mirror: &Str,
        until: Instant,
        complete: Complete<'_>,
    ) -> Vec<DescribedTopic> {
        let image = self.broker.image();
        let statuses = self
            .life
            .statuses(mirror)
            .into_iter()
            .map(|s| (s.partition.key(), s));
        let view = View {
            describer: self,
            complete,
            status: self.refresher.status(mirror),
            reachability: self
                .refresher
                .source(mirror)
                .map_or(Reachability::Untried, |s| s.reachability()),
            statuses: statuses.collect(),
            stopped: last_mirror_epochs(self, &image, mirror, until).await,
            now_ms: self.broker.now_ms(),
        };
        let mut topics = Vec::new();
        for (name, member) in image.members_of(mirror) {
            let mut partitions = match image.topic_by_id(&member.topic_id) {
                Some(topic) if member.stopped => view.stopped(member, topic),
                Some(topic) => view.active(member, topic),
                None => view.wanted(name, member),
            };
            lag::estimate_bytes(&mut partitions);
            topics.push(DescribedTopic {
                name: name.clone(),
                partitions,
            });
        }
        topics
    }
}

/// What is stored of the partitions led here whose topics are failed over. Nothing of a coordinator
/// that does not answer at once.
async fn last_mirror_epochs(
    describer: &Describer,
    image: &Image,
    mirror: &Str,
    until: Instant,
) -> BTreeMap<TopicIdPartition, i32> {
    let mut keys = Vec::new();
    for (_, member) in image.members_of(mirror).filter(|(_, m)| m.stopped) {
        let Some(topic) = image.topic_by_id(&member.topic_id) else {
            continue;
        };
        keys.extend(
            led_by(topic, describer.broker.id()).map(|partition| StateKey {
                mirror: mirror.clone(),
                topic_id: topic.id,
                partition,
            }),
        );
    }
    if keys.is_empty() {
        return BTreeMap::new();
    }
    let read = tokio::time::timeout_at(until, describer.store.read(keys.clone())).await;
    let epoch = |(key, stored): (StateKey, Result<Option<Entry>, _>)| {
        let epoch = stored.ok()??.record.last_mirror_epoch?;
        Some((TopicIdPartition::new(key.topic_id, key.partition), epoch))
    };
    let stored = keys.into_iter().zip(read.unwrap_or_default());
    stored.filter_map(epoch).collect()
}

/// A partition of which nothing is known but the metadata.
fn blank(partition: i32, desired: DesiredState, leader: NodeId) -> DescribedPartition {
    DescribedPartition {
        partition,
        source_offset: -1,
        destination_offset: -1,
        lag: -1,
        state: MirrorState::Unknown,
        last_mirror_epoch: -1,
        lag_ms: -1,
        lag_detail: LagDetail::default(),
        leader,
        desired,
        retry_attempt: 0,
        error: None,
        source_fault: None,
        error_since_ms: -1,
        skipped_offsets: 0,
        truncated_offsets: 0,
        last_fetch_age_ms: -1,
        durable_offset: -1,
        log_start_offset: -1,
    }
}

impl View<'_> {
    fn led<'t>(&self, topic: &'t TopicImage) -> impl Iterator<Item = i32> + use<'t> {
        led_by(topic, self.describer.broker.id())
    }
    /// Failed over, and marked so in the metadata.
    fn stopped(&self, member: &Membership, topic: &TopicImage) -> Vec<DescribedPartition> {
        let me = self.describer.broker.id();
        let partition = |p| {
            let mut shown = blank(p, member.desired, me);
            shown.state = MirrorState::Stopped;
            let epoch = self.stopped.get(&TopicIdPartition::new(topic.id, p));
            shown.last_mirror_epoch = epoch.copied().unwrap_or(-1);
            self.local(&mut shown, topic.id, p);
            shown
        };
        self.led(topic).map(partition).collect()
    }

    fn active(&self, member: &Membership, topic: &TopicImage) -> Vec<DescribedPartition> {
        let me = self.describer.broker.id();
        self.led(topic)
            .map(|p| {
                let mut shown = blank(p, member.desired, me);
                let status = self.statuses.get(&TopicIdPartition::new(topic.id, p));
                if let Some(record) = status.and_then(|s| s.record.as_ref()) {
                    shown.state = record.state;
                    shown.last_mirror_epoch = record.last_mirror_epoch.unwrap_or(-1);
                    shown.retry_attempt = record.retry_attempt;
                    if record.state == MirrorState::Failed {
                        shown.error = record.error.clone();
                        shown.error_since_ms = record.changed_at_ms;
                    }
                }
                self.local(&mut shown, topic.id, p);
                let partition = MirrorPartition {
                    mirror: member.mirror.clone(),
                    topic: topic.name.clone(),
                    topic_id: topic.id,
                    partition: p,
                };
                let progress = self.describer.data.progress(&partition).unwrap_or_default();
                self.source(&mut shown, &progress);
                (self.complete)(&mut shown, &partition, &progress);
                lag::measure(&mut shown);
                let hindrance = match shown.error {
                    Some(_) => None,
                    None if member.desired == DesiredState::Mirroring => {
                        self.hindrance(&topic.name, status, &progress)
                    }
                    None => status.and_then(|s| s.delay.clone()),
                };
                if let Some((text, since_ms)) = hindrance {
                    (shown.error, shown.error_since_ms) = (Some(text), since_ms);
                } else if shown.error.is_none() && shown.source_fault.is_some() {
                    // A paused partition has no error, and only this time dates the fault.
                    shown.error_since_ms = self.source_error().map_or(-1, |(_, since_ms)| since_ms);
                }
                let count = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
                shown.skipped_offsets = count(progress.skipped_offsets);
                shown.truncated_offsets = count(progress.truncated_offsets);
                shown
            })
            .collect()
    }

    /// Local offsets; also whether a batch waits for the epoch.
    fn local(&self, shown: &mut DescribedPartition, topic_id: Uuid, partition: i32) {
        let Ok(found) = self
            .describer
            .broker
            .replicas
            .partition_by_id(&topic_id, partition)
        else {
            return;
        };
        shown.durable_offset = found.log().durable_end();
        shown.log_start_offset = found.log().log_start_offset();
        let behind = found
            .log()
            .latest_epoch()
            .is_some_and(|latest| latest > found.leader_epoch());
        if shown.state == MirrorState::Mirroring && behind {
            shown.state = MirrorState::EpochFencing;
        }
        shown.destination_offset = found.high_watermark();
    }

    /// What the source said last. Nothing is shown for STOPPED, and neither offset nor lag before
    /// the first answer.
    fn source(&self, shown: &mut DescribedPartition, progress: &FetchProgress) {
        if shown.state == MirrorState::Stopped {
            return;
        }
        shown.lag_detail = LagDetail::of(progress);
        shown.source_fault = self.source_fault();
        if let Some(source) = progress.source_high_watermark {
            shown.source_offset = source;
            shown.lag_ms = progress.lag_ms.unwrap_or(-1);
        }
        let since = match (&self.reachability, progress.last_fetch_ms) {
            (_, Some(last)) => Some(last),
            (Reachability::Unreachable { since_ms, .. }, None) => Some(*since_ms),
            _ => None,
        };
        shown.last_fetch_age_ms = since.map_or(-1, |ms| (self.now_ms - ms).max(0));
    }

    fn source_fault(&self) -> Option<ConnectFault> {
        match self.reachability {
            Reachability::Unreachable { fault, .. } => Some(fault),
            Reachability::Untried | Reachability::Reachable => None,
        }
    }

    /// Why this broker cannot use the source, and since when.
    fn source_error(&self) -> Option<(String, i64)> {
        match &self.reachability {
            Reachability::Unreachable {
                since_ms,
                reason,
                fault,
            } => {
                let error = SourceRule::of(*fault).partition_error;
                Some((format!("{error}: {reason}"), *since_ms))
            }
            Reachability::Untried | Reachability::Reachable => None,
        }
    }

    /// Why a partition that is not FAILED does not get to the desired state, and since when.
    fn hindrance(
        &self,
        topic: &Str,
        status: Option<&PartitionStatus>,
        progress: &FetchProgress,
    ) -> Option<(String, i64)> {
        if let Some(error) = self.source_error() {
            return Some(error);
        }
        if let Some(delay) = status.and_then(|s| s.delay.clone()) {
            return Some(delay);
        }
        let fetching = progress.error.as_ref();
        let fetching = fetching.map(|e| (e.to_string(), progress.error_since_ms.unwrap_or(-1)));
        let refresh = || {
            let problem = self.status.problems.get(Cause::TopicRefresh, topic)?;
            Some((problem.text.clone(), problem.since_ms))
        };
        fetching.or_else(refresh)
    }

    /// A member that does not exist here yet.
    fn wanted(&self, topic: &Str, member: &Membership) -> Vec<DescribedPartition> {
        let wanted = self.status.wanted.get(topic).cloned().unwrap_or_default();
        let refused = wanted.partitions.is_some() && wanted.error.is_some();
        let source_fault = self.source_fault().filter(|_| wanted.error.is_none());
        let error = wanted.error.or_else(|| Some(self.source_error()?.0));
        (0..wanted.partitions.unwrap_or(1).max(1))
            .map(|p| DescribedPartition {
                state: if refused {
                    MirrorState::Failed
                } else {
                    MirrorState::Unknown
                },
                error: error.clone(),
                source_fault,
                ..blank(p, member.desired, NodeId::NONE)
            })
            .collect()
    }
}
