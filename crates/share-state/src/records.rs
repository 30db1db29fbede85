//! The records of `__share_group_state`, in Kafka's formats.

use bytes::Bytes;
use tarn_coordinator::{CoordinatorRecord, ReplayError};
use tarn_wire::messages::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue};
use tarn_wire::{Message, Reader, RecordMessage, WireError, Writer};

use crate::batches::{from_wire, merge, to_wire};
use crate::state::{Change, Key, Progress, State};

const VERSION: i16 = 0;

/// Fails if the group id is too long for the format.
pub(crate) fn encode(key: &Key, change: &Change) -> Result<CoordinatorRecord, WireError> {
    let (kind, value) = match change {
        Change::Snapshot(state) => {
            let value = ShareSnapshotValue {
                snapshot_epoch: state.snapshot_epoch,
                state_epoch: state.state_epoch,
                leader_epoch: state.progress.leader_epoch,
                start_offset: state.progress.start_offset,
                delivery_complete_count: state.progress.complete,
                create_timestamp: state.created_ms,
                write_timestamp: state.snapshot_ms,
                state_batches: to_wire!(share_snapshot_value, state.progress.batches),
                ..Default::default()
            };
            (ShareSnapshotKey::TYPE, Some(with_prefix(VERSION, &value)?))
        }
        Change::Update {
            snapshot_epoch,
            progress,
        } => {
            let value = ShareUpdateValue {
                snapshot_epoch: *snapshot_epoch,
                leader_epoch: progress.leader_epoch,
                start_offset: progress.start_offset,
                delivery_complete_count: progress.complete,
                state_batches: to_wire!(share_update_value, progress.batches),
                ..Default::default()
            };
            (ShareUpdateKey::TYPE, Some(with_prefix(VERSION, &value)?))
        }
        Change::Delete => (ShareSnapshotKey::TYPE, None),
    };
    // Both kinds of key have the same fields.
    let key = ShareSnapshotKey {
        group_id: key.group.clone(),
        topic_id: key.topic_id,
        partition: key.partition,
        ..Default::default()
    };
    let key = with_prefix(kind, &key)?;
    Ok(CoordinatorRecord { key, value })
}

fn with_prefix(prefix: i16, message: &impl Message) -> Result<Bytes, WireError> {
    let mut writer = Writer::new();
    writer.i16(prefix);
    message.encode(&mut writer, VERSION)?;
    writer.finish().to_bytes().ok_or(WireError::UnexpectedNull)
}

/// Reads a record. The group id of the result still refers to the record's buffer.
pub(crate) fn parse(key: Bytes, value: Option<Bytes>) -> Result<(Key, Change), ReplayError> {
    let mut reader = Reader::new(key);
    let kind = reader.i16().map_err(damaged)?;
    let change = match (kind, value) {
        (ShareSnapshotKey::TYPE, None) => Change::Delete,
        (ShareSnapshotKey::TYPE, Some(value)) => {
            let value: ShareSnapshotValue = parse_value(value)?;
            Change::Snapshot(State {
                snapshot_epoch: value.snapshot_epoch,
                state_epoch: value.state_epoch,
                created_ms: value.create_timestamp,
                snapshot_ms: value.write_timestamp,
                progress: Progress {
                    leader_epoch: value.leader_epoch,
                    start_offset: value.start_offset,
                    complete: value.delivery_complete_count,
                    batches: merge(from_wire!(value.state_batches), value.start_offset),
                },
            })
        }
        (ShareUpdateKey::TYPE, Some(value)) => {
            let value: ShareUpdateValue = parse_value(value)?;
            Change::Update {
                snapshot_epoch: value.snapshot_epoch,
                progress: Progress {
                    leader_epoch: value.leader_epoch,
                    start_offset: value.start_offset,
                    complete: value.delivery_complete_count,
                    batches: from_wire!(value.state_batches),
                },
            }
        }
        _ => return Err(ReplayError(format!("unexpected record of type {kind}"))),
    };
    let key = ShareSnapshotKey::decode(&mut reader, VERSION).map_err(damaged)?;
    let key = Key {
        group: key.group_id,
        topic_id: key.topic_id,
        partition: key.partition,
    };
    Ok((key, change))
}

fn parse_value<M: Message>(value: Bytes) -> Result<M, ReplayError> {
    let mut reader = Reader::new(value);
    let version = reader.i16().map_err(damaged)?;
    M::decode(&mut reader, version).map_err(damaged)
}

fn damaged(error: WireError) -> ReplayError {
    ReplayError(error.to_string())
}
