//! The group coordinators of this cluster as one: reads and writes go to whichever broker
//! coordinates a group. Decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_mirror_control::broker::Broker;
use tarn_mirror_model::archive::UNDO_GROUP_PREFIX;
use tarn_mirror_model::task::join_all;
use tarn_types::{BoxFuture, NodeId, partition_for_key, topics};
use tarn_wire::messages::read_group_offsets_response::StoredGroup;
use tarn_wire::messages::write_group_offsets_request::WrittenGroup;
use tarn_wire::messages::{
    ReadGroupOffsetsRequest, ReadGroupOffsetsResponse, WriteGroupOffsetsRequest,
    WriteGroupOffsetsResponse,
};
use tarn_wire::{ErrorCode, Outcome, Request, Str, Uuid};

/// Size at which a WriteGroupOffsets is full.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// What an offset takes of that beside its texts.
const OFFSET_BYTES: usize = 64;
const NO_COORDINATOR: &str = "some groups currently have no coordinator on the destination";

/// The group coordinator of this broker.
pub trait LocalGroups: Send + Sync + 'static {
    /// Whether a group of this id can exist here.
    fn accepts_id(&self, group: &str) -> bool;
    /// The age at which an offset must be written again, so that it does not expire.
    fn renewal_age(&self) -> Duration;
    /// Creates `__consumer_offsets` when it is missing.
    fn ensure_topic(&self) -> BoxFuture<'_, Result<(), String>>;
    /// The offsets of the groups that it coordinates.
    fn read(&self, request: ReadGroupOffsetsRequest) -> BoxFuture<'_, ReadGroupOffsetsResponse>;
    /// Writes each offset that still is as expected, unless its group has members; both are
    /// checked atomically with the write.
    fn write(&self, request: WriteGroupOffsetsRequest) -> BoxFuture<'_, WriteGroupOffsetsResponse>;
}

/// The groups of this cluster.
#[derive(Debug, Default)]
pub(crate) struct GroupsHere {
    pub groups: BTreeMap<Str, StoredGroup>,
    pub problems: BTreeSet<String>,
    /// Of `__consumer_offsets`.
    partitions: i32,
    unavailable: BTreeSet<i32>,
}

impl GroupsHere {
    /// Whether the coordinator of the group has answered, so that an absence means "none".
    pub(super) fn knows(&self, group: &str) -> bool {
        let partition = || partition_for_key(group, self.partitions);
        self.unavailable.is_empty()
            || self.groups.contains_key(group)
            || !self.unavailable.contains(&partition())
    }
}

/// What came of writes.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub offsets: u64,
    pub problems: BTreeSet<String>,
}

/// Asks another broker; the error names it.
pub(super) async fn ask<R: Request<Response: Outcome>>(
    broker: &Broker,
    node: NodeId,
    request: &R,
) -> Result<R::Response, String> {
    let answer = broker.call(node, request).await;
    answer.map_err(|why| format!("broker {node} did not respond to {}: {why}", R::KEY.name()))
}

pub(crate) struct Coordinators<'a> {
    pub broker: &'a Broker,
    pub local: &'a Arc<dyn LocalGroups>,
}

impl Coordinators<'_> {
    /// Of each partition of `__consumer_offsets`; empty while no group has ever been here.
    pub(super) fn leaders(&self) -> Vec<Option<NodeId>> {
        let image = self.broker.image();
        let topic = image.topic(topics::CONSUMER_OFFSETS);
        let partitions = topic.iter().flat_map(|topic| topic.partitions.iter());
        partitions.map(|it| it.leader.known()).collect()
    }

    pub(crate) async fn read(&self, topic_ids: &[Uuid]) -> GroupsHere {
        self.read_at(topic_ids, |_| true).await
    }

    /// Only of the `chosen` leaders; the groups of the others are not known.
    pub(super) async fn read_at(
        &self,
        topic_ids: &[Uuid],
        chosen: impl Fn(Option<NodeId>) -> bool,
    ) -> GroupsHere {
        let mut here = GroupsHere::default();
        let mut led: BTreeMap<Option<NodeId>, Vec<i32>> = BTreeMap::new();
        for leader in self.leaders() {
            match chosen(leader) {
                true => led.entry(leader).or_default().push(here.partitions),
                false => here.unavailable.extend([here.partitions]),
            }
            here.partitions += 1;
        }
        let read = |(node, partitions): (Option<NodeId>, Vec<i32>)| async move {
            let request = ReadGroupOffsetsRequest {
                coordinator_partitions: partitions.clone(),
                topic_ids: topic_ids.to_vec(),
                ..Default::default()
            };
            let answer = match node {
                None => Err(NO_COORDINATOR.to_owned()),
                Some(node) if self.is_own(node) => Ok(self.local.read(request).await),
                Some(node) => ask(self.broker, node, &request).await,
            };
            (partitions, answer)
        };
        for (partitions, answer) in join_all(led.into_iter().map(read)).await {
            let (unavailable, why) = match answer {
                Ok(answer) => {
                    // The progress of an undo is never synced, copied or reported.
                    let groups = answer
                        .groups
                        .into_iter()
                        .filter(|group| !group.group_id.starts_with(UNDO_GROUP_PREFIX));
                    here.groups
                        .extend(groups.map(|it| (it.group_id.detach(), it)));
                    (answer.unavailable_partitions, NO_COORDINATOR.to_owned())
                }
                Err(why) => (partitions, why),
            };
            if !unavailable.is_empty() {
                here.unavailable.extend(unavailable);
                here.problems.insert(why);
            }
        }
        here
    }

    fn is_own(&self, node: NodeId) -> bool {
        node == self.broker.id()
    }

    /// Writes any number of offsets, unless their topics have changed since `metadata_offset`.
    pub(crate) async fn write(&self, metadata_offset: i64, groups: Vec<WrittenGroup>) -> Written {
        let conditions = WriteGroupOffsetsRequest {
            metadata_offset,
            ..Default::default()
        };
        self.write_all(groups, &conditions).await
    }

    /// As [`Coordinators::write`], for offsets that are lowered after a truncation.
    pub(super) async fn write_truncated(
        &self,
        metadata_offset: i64,
        groups: Vec<WrittenGroup>,
    ) -> Written {
        let conditions = WriteGroupOffsetsRequest {
            metadata_offset,
            truncated: true,
            ..Default::default()
        };
        self.write_all(groups, &conditions).await
    }

    /// `__consumer_offsets` is created for the first offset, not before.
    async fn write_all(
        &self,
        mut groups: Vec<WrittenGroup>,
        conditions: &WriteGroupOffsetsRequest,
    ) -> Written {
        let mut all = Written::default();
        if groups.is_empty() {
            return all;
        }
        all.problems.extend(self.local.ensure_topic().await.err());
        let leaders = self.leaders();
        let partition = |id: &str| partition_for_key(id, leaders.len().max(1) as i32) as usize;
        // Then a request is for few partitions, and waits for few syncs.
        groups.sort_by_cached_key(|group| partition(&group.group_id));
        let mut led: BTreeMap<NodeId, Vec<WrittenGroup>> = BTreeMap::new();
        for group in groups {
            match leaders.get(partition(&group.group_id)) {
                Some(Some(node)) => led.entry(*node).or_default().push(group),
                _ => all.problems.extend([NO_COORDINATOR.to_owned()]),
            }
        }
        let write = |(node, groups)| self.write_at(node, groups, conditions);
        for written in join_all(led.into_iter().map(write)).await {
            all.offsets += written.offsets;
            all.problems.extend(written.problems);
        }
        all
    }

    async fn write_at(
        &self,
        node: NodeId,
        groups: Vec<WrittenGroup>,
        conditions: &WriteGroupOffsetsRequest,
    ) -> Written {
        let mut written = Written::default();
        for groups in pieces(groups) {
            let request = WriteGroupOffsetsRequest {
                groups,
                ..conditions.clone()
            };
            let answer = match self.is_own(node) {
                true => Ok(self.local.write(request).await),
                false => ask(self.broker, node, &request).await,
            };
            let Ok(answer) = answer.map_err(|why| written.problems.insert(why)) else {
                break;
            };
            written.offsets += u64::try_from(answer.offsets_written).unwrap_or(0);
            for refused in answer.refused {
                written
                    .problems
                    .insert(match ErrorCode(refused.error_code) {
                        ErrorCode::NON_EMPTY_GROUP
                        | ErrorCode::GROUP_ID_NOT_FOUND
                        | ErrorCode::UNSTABLE_OFFSET_COMMIT
                        | ErrorCode::INVALID_UPDATE_VERSION => {
                            "groups or topics changed on the destination during the sync".to_owned()
                        }
                        code => format!("broker {node} did not store offsets: {}", code.name()),
                    });
            }
        }
        written
    }
}

/// Splits writes into requests; a large group may be in several.
fn pieces(groups: Vec<WrittenGroup>) -> Vec<Vec<WrittenGroup>> {
    let (mut full, mut piece, mut bytes) = (Vec::new(), Vec::<WrittenGroup>::new(), 0);
    for group in groups {
        for offset in group.offsets {
            if bytes >= WRITE_BYTES_MAX {
                full.push(std::mem::take(&mut piece));
                bytes = 0;
            }
            bytes += OFFSET_BYTES + group.group_id.len() + offset.metadata.len();
            match piece.last_mut() {
                Some(last) if last.group_id == group.group_id => last.offsets.push(offset),
                _ => piece.push(WrittenGroup {
                    group_id: group.group_id.clone(),
                    offsets: vec![offset],
                    is_share: group.is_share,
                    ..Default::default()
                }),
            }
        }
    }
    full.push(piece);
    full
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_write_is_split_and_nothing_is_lost() {
        let fits = WRITE_BYTES_MAX.div_ceil(OFFSET_BYTES + 1);
        let group = |id: &str, offsets| WrittenGroup {
            group_id: Str::from(id),
            offsets: vec![Default::default(); offsets],
            ..Default::default()
        };
        let split = pieces(vec![group("a", 1), group("b", fits), group("c", 2)]);
        let first = [group("a", 1), group("b", fits - 1)];
        assert!(split == [first, [group("b", 1), group("c", 2)]]);
    }
}
