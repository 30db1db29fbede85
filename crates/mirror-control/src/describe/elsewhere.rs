//! The partitions of mirrors that other brokers lead: each leader is asked, and what it says is put
//! beside what this broker knows. Where a leader does not answer in time, the last stored state is
//! shown, with the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_metadata::{DesiredState, Image, Membership, TopicImage};
use tarn_mirror_model::state::MirrorState;
use tarn_types::NodeId;
use tarn_wire::messages::describe_mirrors_response::{DescribedMirror, DescribedMirrorPartition};
use tarn_wire::{Str, messages as m};
use tokio::time::Instant;

use super::{DescribedPartition, DescribedTopic, Describer, LagDetail, Notice, blank};
use crate::broker::PEER_VERSION;
use crate::store::table::StateKey;

/// How long describe waits for the other brokers.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// What one broker says of one mirror.
#[derive(Debug, Default)]
struct Part {
    topics: BTreeMap<Str, Vec<DescribedPartition>>,
    notices: Vec<Notice>,
}

/// What the other brokers say of some mirrors, or why one of them says nothing.
#[derive(Debug, Default)]
pub struct Elsewhere {
    brokers: BTreeMap<NodeId, Result<BTreeMap<Str, Part>, String>>,
}

impl Describer {
    /// Asks the brokers that lead partitions of these mirrors or coordinate them.
    /// Asks nobody where this broker is all of them.
    pub async fn ask_others(&self, mirrors: &[Str]) -> Elsewhere {
        let image = self.broker.image();
        let mut nodes = BTreeSet::new();
        for mirror in mirrors {
            nodes.extend(self.store.name_coordinator(&image, mirror));
            for topic in topics_of(&image, mirror).map(|(_, topic)| topic) {
                nodes.extend(topic.partitions.iter().filter_map(|p| p.leader.known()));
            }
        }
        nodes.remove(&self.broker.id());
        let request = m::DescribeClusterMirrorsRequest {
            mirror_names: mirrors.to_vec(),
            led_here_only: true,
            ..Default::default()
        };
        let mut asked = tokio::task::JoinSet::new();
        for node in nodes.iter().copied() {
            let (peers, request) = (self.broker.peers.clone(), request.clone());
            asked.spawn(async move {
                let answer = peers.exchange(node, &request, PEER_VERSION);
                let answer = match tokio::time::timeout(ANSWER_WAIT_MAX, answer).await {
                    Ok(answer) => answer.map(parts).map_err(|e| e.to_string()),
                    Err(_) => Err(format!(
                        "no response within {} s",
                        ANSWER_WAIT_MAX.as_secs()
                    )),
                };
                (node, answer)
            });
        }
        let mut brokers = BTreeMap::new();
        while let Some(answered) = asked.join_next().await {
            brokers.extend(answered);
        }
        Elsewhere { brokers }
    }
}

/// The members of a mirror that exist here.
fn topics_of<'a>(
    image: &'a Image,
    mirror: &'a Str,
) -> impl Iterator<Item = (&'a Membership, &'a TopicImage)> {
    image.members_of(mirror).filter_map(|(_, member)| {
        let topic = image.topic_by_id(&member.topic_id)?;
        Some((&**member, &**topic))
    })
}

fn parts(answer: m::DescribeMirrorsResponse) -> BTreeMap<Str, Part> {
    let part = |mirror: DescribedMirror| {
        let topics = mirror.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(partition);
            (topic.topic_name.detach(), partitions.collect())
        });
        let part = Part {
            topics: topics.collect(),
            notices: mirror.notices.iter().map(Into::into).collect(),
        };
        (mirror.mirror_name.detach(), part)
    };
    answer.mirrors.into_iter().map(part).collect()
}

fn partition(p: DescribedMirrorPartition) -> DescribedPartition {
    let desired = |name: &Str| {
        let all = [
            DesiredState::Mirroring,
            DesiredState::Paused,
            DesiredState::Stopped,
        ];
        all.into_iter().find(|d| *d.name() == **name)
    };
    DescribedPartition {
        partition: p.partition_index,
        source_offset: p.source_offset,
        destination_offset: p.destination_offset,
        lag: p.lag,
        state: MirrorState::named(&p.state),
        last_mirror_epoch: p.last_mirror_epoch,
        lag_ms: p.lag_ms,
        lag_detail: LagDetail::from_wire(&p),
        leader: NodeId(p.leader),
        desired: desired(&p.desired_state).unwrap_or(DesiredState::Mirroring),
        retry_attempt: p.retry_attempt,
        source_fault: tarn_client::ConnectFault::from_wire(p.source_fault),
        error: p.error_message.map(|text| text.to_string()),
        error_since_ms: p.error_since_ms,
        skipped_offsets: p.skipped_offsets,
        truncated_offsets: p.truncated_offsets,
        last_fetch_age_ms: p.last_fetch_age_ms,
        durable_offset: p.durable_offset,
        log_start_offset: p.log_start_offset,
    }
}

/// A partition of which no leader says anything.
struct Silent {
    topic: Str,
    key: StateKey,
    stopped: bool,
    shown: DescribedPartition,
}

impl Elsewhere {
    /// Adds what others lead to the topics of a mirror as this broker describes them. Where a
    /// leader says nothing, the stored state is waited for `until` then.
    pub async fn complete(
        &mut self,
        describer: &Describer,
        mirror: &Str,
        topics: &mut Vec<DescribedTopic>,
        until: Instant,
    ) {
        let image = describer.broker.image();
        let mut all: BTreeMap<Str, Vec<DescribedPartition>> = topics
            .drain(..)
            .map(|topic| (topic.name, topic.partitions))
            .collect();
        self.take_wanted(describer, &image, mirror, &mut all);
        let mut silent = Vec::new();
        for (member, topic) in topics_of(&image, mirror) {
            let rows = all.entry(topic.name.clone()).or_default();
            for (index, found) in (0..).zip(topic.partitions.iter()) {
                if found.leader == describer.broker.id() {
                    continue;
                }
                match self.row(found.leader, mirror, &topic.name, index) {
                    Ok(row) => rows.push(row),
                    Err(reason) => {
                        let mut shown = blank(index, member.desired, found.leader);
                        shown.error = Some(reason);
                        let key = StateKey {
                            mirror: mirror.clone(),
                            topic_id: topic.id,
                            partition: index,
                        };
                        silent.push(Silent {
                            topic: topic.name.clone(),
                            key,
                            stopped: member.stopped,
                            shown,
                        });
                    }
                }
            }
        }
        for Silent { topic, shown, .. } in stored(describer, silent, until).await {
            all.entry(topic).or_default().push(shown);
        }
        for (name, mut partitions) in all {
            partitions.sort_by_key(|p| p.partition);
            topics.push(DescribedTopic { name, partitions });
        }
    }

    /// Takes the row of a partition out of what its leader said.
    fn row(
        &mut self,
        leader: NodeId,
        mirror: &Str,
        topic: &Str,
        index: i32,
    ) -> Result<DescribedPartition, String> {
        if leader.known().is_none() {
            return Err("the partition has no leader".to_owned());
        }
        let silent = |reason: &str| {
            format!(
                "broker {leader}, the partition's leader, is not responding ({reason}); showing \
                 the last stored state"
            )
        };
        let parts = match self.brokers.get_mut(&leader) {
            Some(Ok(parts)) => parts,
            Some(Err(reason)) => return Err(silent(reason)),
            None => return Err(silent("it has only just become the leader")),
        };
        let rows = parts.get_mut(mirror).and_then(|p| p.topics.get_mut(topic));
        let row = rows.and_then(|rows| {
            let at = rows.iter().position(|row| row.partition == index)?;
            Some(rows.swap_remove(at))
        });
        row.ok_or_else(|| silent("it has not learned yet that it is the leader"))
    }

    /// Topics that do not exist here yet: the coordinator of the mirror knows why.
    fn take_wanted(
        &mut self,
        describer: &Describer,
        image: &Image,
        mirror: &Str,
        all: &mut BTreeMap<Str, Vec<DescribedPartition>>,
    ) {
        let coordinator = describer.store.name_coordinator(image, mirror);
        let Some(Ok(parts)) = coordinator.and_then(|node| self.brokers.get_mut(&node)) else {
            return;
        };
        let Some(part) = parts.get_mut(mirror) else {
            return;
        };
        for (topic, _) in image.members_of(mirror).filter(|(_, m)| m.is_wanted()) {
            if let Some(rows) = part.topics.remove(topic) {
                all.insert(topic.clone(), rows);
            }
        }
    }

    /// Whether every broker that was asked has responded.
    pub fn all_responded(&self) -> bool {
        self.brokers.values().all(Result::is_ok)
    }

    /// What the others report about a mirror and no partition says.
    pub fn take_notices(&mut self, mirror: &Str, notices: &mut Vec<Notice>) {
        let key = |notice: &Notice| (notice.kind.clone(), notice.item.clone());
        let mut known: std::collections::BTreeSet<_> = notices.iter().map(key).collect();
        for parts in self.brokers.values_mut().flatten() {
            let Some(part) = parts.get_mut(mirror) else {
                continue;
            };
            notices.extend(part.notices.drain(..).filter(|it| known.insert(key(it))));
        }
    }
}

/// Fills in what is stored of partitions whose leaders say nothing.
async fn stored(describer: &Describer, mut silent: Vec<Silent>, until: Instant) -> Vec<Silent> {
    if silent.is_empty() {
        return silent;
    }
    let keys = silent.iter().map(|s| s.key.clone()).collect();
    let read = tokio::time::timeout_at(until, describer.store.read(keys)).await;
    let mut read = read.unwrap_or_default().into_iter();
    for partition in &mut silent {
        let shown = &mut partition.shown;
        if let Some(Ok(Some(entry))) = read.next() {
            let record = entry.record;
            shown.state = record.state;
            shown.last_mirror_epoch = record.last_mirror_epoch.unwrap_or(-1);
            shown.retry_attempt = record.retry_attempt;
            if let Some(failure) = record.error {
                let note = shown.error.take().unwrap_or_default();
                shown.error = Some(format!("{failure}; {note}"));
                shown.error_since_ms = record.changed_at_ms;
            }
        }
        if partition.stopped {
            shown.state = MirrorState::Stopped;
        }
    }
    silent
}
