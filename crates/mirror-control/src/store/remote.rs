//! States whose coordinator is another broker: ReadMirrorStates and WriteMirrorStates from
//! questions of the store to answers of the store.
//!
//! Three answers, never mixed up: an entry, "nothing is stored", and an error. Whatever is not
//! clearly one of the first two is an error, and the caller asks again.

use std::collections::{BTreeMap, HashMap};

use tarn_coordinator::PeerClient;
use tarn_metadata::Image;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::transition::PartitionRecord;
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::messages::read_mirror_states_request::{ReadMirrorPartition, ReadMirrorTopic};
use tarn_wire::messages::read_mirror_states_response::ReadMirrorPartitionResult;
use tarn_wire::messages::write_mirror_states_request::{WriteMirrorPartition, WriteMirrorTopic};
use tarn_wire::{ErrorCode, Str, Uuid, messages as m};

use super::Answers;
use super::table::{Entry, StateKey, Write};
use crate::broker::PEER_VERSION;
use crate::error::MirrorError;

/// Partitions in one request.
const PARTITIONS_PER_REQUEST_MAX: usize = 5_000;

/// Items with their place in the answer, by mirror and topic: what one request carries.
type ByTopic<T> = BTreeMap<Uuid, Vec<(usize, T)>>;

/// Groups items by mirror, and each mirror's by topic, into parts that one request can carry.
fn requests<T>(items: Vec<T>, key: impl Fn(&T) -> &StateKey) -> Vec<(Str, ByTopic<T>)> {
    let mut by_mirror: BTreeMap<Str, Vec<(usize, T)>> = BTreeMap::new();
    for (index, item) in items.into_iter().enumerate() {
        let mirror = key(&item).mirror.clone();
        by_mirror.entry(mirror).or_default().push((index, item));
    }
    let mut requests = Vec::new();
    for (mirror, items) in by_mirror {
        let mut items = items.into_iter().peekable();
        while items.peek().is_some() {
            let mut topics = ByTopic::new();
            for (index, item) in items.by_ref().take(PARTITIONS_PER_REQUEST_MAX) {
                let topic_id = key(&item).topic_id;
                topics.entry(topic_id).or_default().push((index, item));
            }
            requests.push((mirror.clone(), topics));
        }
    }
    requests
}

/// The name of a topic; empty when this node does not know it.
fn name_of(image: &Image, topic_id: &Uuid) -> Str {
    let topic = image.topic_by_id(topic_id);
    topic.map_or(Str::EMPTY, |topic| topic.name.clone())
}

/// Another broker gave no answer, or none that can be used.
pub(super) fn unavailable(node: NodeId, reason: &str) -> MirrorError {
    MirrorError::Other {
        code: ErrorCode::COORDINATOR_NOT_AVAILABLE,
        text: format!("broker {node}, the mirror state coordinator, is not responding: {reason}"),
    }
}

/// An error that the coordinator answered.
fn refused(code: i16, text: Option<&Str>) -> MirrorError {
    let code = ErrorCode(code);
    MirrorError::Other {
        code,
        text: text.map_or_else(|| code.message().to_owned(), |text| text.to_string()),
    }
}

/// The results of an answer by topic and partition, or why there are none. The two answers have the
/// same fields and two types.
macro_rules! answered {
    ($answer:expr, $node:expr) => {
        match $answer {
            Err(reason) => Err(unavailable($node, &reason.to_string())),
            Ok(answer) if answer.error_code != 0 => {
                Err(refused(answer.error_code, answer.error_message.as_ref()))
            }
            Ok(answer) => {
                let mut results = HashMap::new();
                for topic in answer.topics {
                    for partition in topic.partitions {
                        results.insert((topic.topic_id, partition.partition_index), partition);
                    }
                }
                Ok(results)
            }
        }
    };
}

/// Everything in a request has this answer.
fn fail<T, A>(answers: &mut Answers<A>, topics: &ByTopic<T>, error: &MirrorError) {
    for (index, _) in topics.values().flatten() {
        answers[*index] = Err(error.clone());
    }
}

/// What is stored under each key, as the coordinator on `node` says.
pub(super) async fn read(
    peers: &PeerClient,
    image: &Image,
    node: NodeId,
    keys: Vec<StateKey>,
) -> Answers<Option<Entry>> {
    let missing = || unavailable(node, "the response is missing a partition");
    let mut answers: Answers<_> = keys.iter().map(|_| Err(missing())).collect();
    // A broker that does not answer once is not asked again for the rest.
    let mut failed = None;
    for (mirror, topics) in requests(keys, |key| key) {
        if let Some(error) = &failed {
            fail(&mut answers, &topics, error);
            continue;
        }
        let request = m::ReadMirrorStatesRequest {
            mirror_name: mirror,
            topics: topics.iter().map(|t| topic_to_read(image, t)).collect(),
            ..Default::default()
        };
        let response =
            peers.exchange::<_, m::ReadMirrorStatesResponse>(node, &request, PEER_VERSION);
        let found = match answered!(response.await, node) {
            Ok(found) => found,
            Err(error) => {
                fail(&mut answers, &topics, &error);
                failed = Some(error);
                continue;
            }
        };
        for (index, key) in topics.into_values().flatten() {
            if let Some(result) = found.get(&(key.topic_id, key.partition)) {
                answers[index] = entry(node, result);
            }
        }
    }
    answers
}

fn topic_to_read(
    image: &Image,
    (topic_id, keys): (&Uuid, &Vec<(usize, StateKey)>),
) -> ReadMirrorTopic {
    let partition = |(_, key): &(usize, StateKey)| ReadMirrorPartition {
        partition_index: key.partition,
        ..Default::default()
    };
    ReadMirrorTopic {
        name: name_of(image, topic_id),
        partitions: keys.iter().map(partition).collect(),
        topic_id: *topic_id,
        ..Default::default()
    }
}

/// What an answer says of one partition.
fn entry(node: NodeId, p: &ReadMirrorPartitionResult) -> Result<Option<Entry>, MirrorError> {
    if p.error_code != 0 {
        return Err(refused(p.error_code, p.error_message.as_ref()));
    }
    let state = MirrorState::from_byte(p.state);
    if p.state_epoch < 0 {
        // An entry has a state epoch. Without one there is nothing, or somebody answers who does
        // not know what is stored.
        return match state {
            MirrorState::Unknown => Ok(None),
            _ => Err(unavailable(node, "the response is missing the state epoch")),
        };
    }
    let record = PartitionRecord {
        state,
        previous: MirrorState::from_byte(p.previous_state),
        last_mirror_epoch: (p.last_mirror_epoch >= 0).then_some(p.last_mirror_epoch),
        last_mirror_offset: (p.last_mirror_offset >= 0).then_some(p.last_mirror_offset),
        truncate_to: (p.truncate_to >= 0).then_some(p.truncate_to),
        retry_attempt: p.retry_attempt,
        error: p.error_message.as_ref().map(|text| text.to_string()),
        changed_at_ms: p.changed_at_ms,
    };
    Ok(Some(Entry {
        record,
        change_offset: p.change_offset,
        leader_epoch: LeaderEpoch(p.leader_epoch),
        state_epoch: p.state_epoch,
    }))
}

/// Writes at the coordinator on `node`; resolves when it has answered that the records are durable.
/// An error does not say that nothing was written: the state epoch tells at the next try.
pub(super) async fn write(
    peers: &PeerClient,
    image: &Image,
    node: NodeId,
    writes: Vec<Write>,
) -> Answers<Entry> {
    let missing = || unavailable(node, "the response is missing a partition");
    let mut answers: Answers<_> = writes.iter().map(|_| Err(missing())).collect();
    let mut failed = None;
    for (mirror, topics) in requests(writes, |write| &write.key) {
        if let Some(error) = &failed {
            fail(&mut answers, &topics, error);
            continue;
        }
        let request = m::WriteMirrorStatesRequest {
            mirror_name: mirror,
            topics: topics.iter().map(|t| topic_to_write(image, t)).collect(),
            ..Default::default()
        };
        let response =
            peers.exchange::<_, m::WriteMirrorStatesResponse>(node, &request, PEER_VERSION);
        let written = match answered!(response.await, node) {
            Ok(written) => written,
            Err(error) => {
                fail(&mut answers, &topics, &error);
                failed = Some(error);
                continue;
            }
        };
        for (index, write) in topics.into_values().flatten() {
            let result = written.get(&(write.key.topic_id, write.key.partition));
            answers[index] = match result {
                Some(p) if p.error_code != 0 => {
                    Err(refused(p.error_code, p.error_message.as_ref()))
                }
                Some(p) if p.state_epoch > 0 => Ok(Entry {
                    record: write.record,
                    change_offset: write.change_offset,
                    leader_epoch: write.leader_epoch,
                    state_epoch: p.state_epoch,
                }),
                _ => Err(missing()),
            };
        }
    }
    answers
}

fn topic_to_write(
    image: &Image,
    (topic_id, writes): (&Uuid, &Vec<(usize, Write)>),
) -> WriteMirrorTopic {
    let partition = |(_, write): &(usize, Write)| {
        let record = &write.record;
        WriteMirrorPartition {
            partition_index: write.key.partition,
            last_mirror_epoch: record.last_mirror_epoch.unwrap_or(-1),
            state: record.state.byte(),
            leader_epoch: write.leader_epoch.0,
            state_epoch: write.expected_state_epoch,
            last_mirror_offset: record.last_mirror_offset.unwrap_or(-1),
            truncate_to: record.truncate_to.unwrap_or(-1),
            retry_attempt: record.retry_attempt,
            error_message: record.error.as_deref().map(Str::from),
            previous_state: record.previous.byte(),
            change_offset: write.change_offset,
            changed_at_ms: record.changed_at_ms,
            ..Default::default()
        }
    };
    WriteMirrorTopic {
        name: name_of(image, topic_id),
        partitions: writes.iter().map(partition).collect(),
        topic_id: *topic_id,
        ..Default::default()
    }
}
