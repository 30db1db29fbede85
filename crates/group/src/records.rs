//! Records of `__consumer_offsets`, in Kafka's formats: offset commits (types 0 and 1) and classic
//! groups (type 2).
//!
//! The newer protocols decode their own records. A corrupt record is an error. Nothing that is
//! parsed keeps the buffer it came from.

use bytes::{Buf, Bytes};
use tarn_coordinator::{CoordinatorRecord, ReplayError};
use tarn_wire::messages::group_metadata_value::MemberMetadata;
use tarn_wire::messages::{
    GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue,
};
use tarn_wire::{Message, Reader, RecordMessage, Str, WireError, Writer};

use crate::classic::{Persisted, PersistedMember};
use crate::offsets::{CommittedOffset, Origin};

/// Lag monitors read these records, so each has an old version that holds its value.
const OFFSET_VALUE_VERSION: i16 = 3;
/// Written when the client asked for an expiry of its own.
const OFFSET_VALUE_VERSION_EXPIRING: i16 = 1;
/// The first version with the time of the last state change, from which offsets expire.
const GROUP_VALUE_VERSION: i16 = 2;
/// Written when a member has an instance ID.
const GROUP_VALUE_VERSION_STATIC: i16 = 3;

/// A record, understood.
#[derive(Clone, Debug)]
pub(crate) enum GroupRecord {
    /// An offset, or its tombstone.
    Offset {
        group: Str,
        topic: Str,
        partition: i32,
        value: Option<CommittedOffset>,
    },
    /// A classic group, or its tombstone.
    Group {
        group: Str,
        value: Option<Persisted>,
    },
    /// A record of another type.
    Other(i16),
}

/// Reads a record.
pub(crate) fn parse(key: &Bytes, value: Option<&Bytes>) -> Result<GroupRecord, ReplayError> {
    let (kind, key) = split(key)?;
    match kind {
        LegacyOffsetCommitKey::TYPE | OffsetCommitKey::TYPE => {
            let key = OffsetCommitKey::decode(&mut Reader::new(key), 0).map_err(damaged)?;
            let value = value.map(parse_offset).transpose()?;
            Ok(GroupRecord::Offset {
                group: key.group.detach(),
                topic: key.topic.detach(),
                partition: key.partition,
                value,
            })
        }
        GroupMetadataKey::TYPE => {
            let key = GroupMetadataKey::decode(&mut Reader::new(key), 0).map_err(damaged)?;
            Ok(GroupRecord::Group {
                group: key.group.detach(),
                value: value.map(parse_group).transpose()?,
            })
        }
        other => Ok(GroupRecord::Other(other)),
    }
}

/// Releases before 0.4.0 wrote the topic ID and the origin as tagged fields of version 4.
fn parse_offset(value: &Bytes) -> Result<CommittedOffset, ReplayError> {
    let (version, body) = split(value)?;
    let value = OffsetCommitValue::decode_with_suffix(&mut Reader::new(body), version);
    let value = value.map_err(damaged)?;
    Ok(CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata.detach(),
        commit_ms: value.commit_timestamp,
        expire_ms: (value.expire_timestamp >= 0).then_some(value.expire_timestamp),
        topic_id: value.topic_id,
        origin: Origin {
            source_offset: value.source_offset,
            source_leader_epoch: value.source_leader_epoch,
            mirrored: value.mirrored,
        },
    })
}

fn parse_group(value: &Bytes) -> Result<Persisted, ReplayError> {
    let (version, body) = split(value)?;
    let value = GroupMetadataValue::decode(&mut Reader::new(body), version).map_err(damaged)?;
    let member = |member: &MemberMetadata| PersistedMember {
        member_id: member.member_id.detach(),
        instance_id: member.group_instance_id.as_ref().map(Str::detach),
        client_id: member.client_id.detach(),
        client_host: member.client_host.detach(),
        // Version 0 has no rebalance timeout: the session timeout stands for both.
        rebalance_timeout_ms: if member.rebalance_timeout < 0 {
            member.session_timeout
        } else {
            member.rebalance_timeout
        },
        session_timeout_ms: member.session_timeout,
        subscription: Bytes::copy_from_slice(&member.subscription),
        assignment: Bytes::copy_from_slice(&member.assignment),
    };
    Ok(Persisted {
        protocol_type: (!value.protocol_type.is_empty()).then(|| value.protocol_type.detach()),
        generation: value.generation,
        protocol: value.protocol.as_ref().map(Str::detach),
        leader: value.leader.as_ref().map(Str::detach),
        state_since_ms: value.current_state_timestamp,
        members: value.members.iter().map(member).collect(),
    })
}

/// The type of a key that [`parse`] has accepted.
pub(crate) fn record_type(key: &Bytes) -> i16 {
    split(key).map_or(-1, |(record_type, _)| record_type)
}

/// The group of a key. Every key starts with it.
pub(crate) fn group_id(key: &Bytes) -> Result<Str, ReplayError> {
    decode_key(key).map(|key: GroupMetadataKey| key.group.detach())
}

pub(crate) fn decode_key<K: Message>(key: &Bytes) -> Result<K, ReplayError> {
    K::decode(&mut Reader::new(split(key)?.1), 0).map_err(damaged)
}

pub(crate) fn decode_value<V: Message>(value: &Bytes) -> Result<V, ReplayError> {
    let (version, body) = split(value)?;
    V::decode(&mut Reader::new(body), version).map_err(damaged)
}

fn split(bytes: &Bytes) -> Result<(i16, Bytes), ReplayError> {
    let mut rest = bytes.clone();
    if rest.len() < 2 {
        return Err(ReplayError("record has no version".to_owned()));
    }
    let version = rest.get_i16();
    Ok((version, rest))
}

fn damaged(error: WireError) -> ReplayError {
    ReplayError(error.to_string())
}

/// The record of a commit, or its tombstone. Errors: a text that does not fit the format.
pub(crate) fn offset(
    group: &Str,
    topic: &Str,
    partition: i32,
    value: Option<&CommittedOffset>,
) -> Result<CoordinatorRecord, WireError> {
    let key = OffsetCommitKey {
        group: group.clone(),
        topic: topic.clone(),
        partition,
        ..Default::default()
    };
    let value = value.map(|offset| -> Result<Bytes, WireError> {
        let version = match offset.expire_ms {
            Some(_) => OFFSET_VALUE_VERSION_EXPIRING,
            None => OFFSET_VALUE_VERSION,
        };
        let value = OffsetCommitValue {
            offset: offset.offset,
            // Version 1 has no field for the epoch.
            leader_epoch: if offset.expire_ms.is_some() {
                -1
            } else {
                offset.leader_epoch
            },
            metadata: offset.metadata.clone(),
            commit_timestamp: offset.commit_ms,
            expire_timestamp: offset.expire_ms.unwrap_or(-1),
            topic_id: offset.topic_id,
            source_offset: offset.origin.source_offset,
            source_leader_epoch: offset.origin.source_leader_epoch,
            mirrored: offset.origin.mirrored,
            ..Default::default()
        };
        let mut writer = Writer::new();
        writer.i16(version);
        value.encode(&mut writer, version)?;
        value.write_suffix(&mut writer);
        writer.finish().to_bytes().ok_or(WireError::UnexpectedNull)
    });
    Ok(CoordinatorRecord {
        key: join(OffsetCommitKey::TYPE, &key, 0)?,
        value: value.transpose()?,
    })
}

/// The record of a classic group, or its tombstone. Errors: a text that does not fit the format.
pub(crate) fn group(
    group: &Str,
    value: Option<&Persisted>,
) -> Result<CoordinatorRecord, WireError> {
    let key = GroupMetadataKey {
        group: group.clone(),
        ..Default::default()
    };
    let value = value.map(|persisted| {
        let member = |member: &PersistedMember| MemberMetadata {
            member_id: member.member_id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.subscription.clone(),
            assignment: member.assignment.clone(),
            ..Default::default()
        };
        let value = GroupMetadataValue {
            protocol_type: persisted.protocol_type.clone().unwrap_or_default(),
            generation: persisted.generation,
            protocol: persisted.protocol.clone(),
            leader: persisted.leader.clone(),
            current_state_timestamp: persisted.state_since_ms,
            members: persisted.members.iter().map(member).collect(),
            ..Default::default()
        };
        let version = match persisted.members.iter().any(|it| it.instance_id.is_some()) {
            true => GROUP_VALUE_VERSION_STATIC,
            false => GROUP_VALUE_VERSION,
        };
        join(version, &value, version)
    });
    Ok(CoordinatorRecord {
        key: join(GroupMetadataKey::TYPE, &key, 0)?,
        value: value.transpose()?,
    })
}

/// Prefix and body. Errors: a text that does not fit the format (32 KiB); it must not reach the
/// log, where it would be missed by the next load.
pub(crate) fn join<M: Message>(prefix: i16, message: &M, version: i16) -> Result<Bytes, WireError> {
    let mut writer = Writer::new();
    writer.i16(prefix);
    message.encode(&mut writer, version)?;
    // Records are never part of these messages, so the frame always has bytes.
    writer.finish().to_bytes().ok_or(WireError::UnexpectedNull)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNCED: Origin = Origin {
        source_offset: 50,
        source_leader_epoch: 8,
        mirrored: true,
    };

    fn committed(origin: Origin) -> CommittedOffset {
        CommittedOffset {
            offset: 42,
            leader_epoch: 7,
            metadata: Str::from("xyz"),
            commit_ms: 99,
            expire_ms: None,
            topic_id: tarn_wire::Uuid([7; 16]),
            origin,
        }
    }

    fn offset_value(committed: &CommittedOffset) -> Bytes {
        let value = Some(committed);
        let record = offset(&Str::from("g"), &Str::from("t"), 3, value).expect("fits");
        assert_eq!(&record.key[..], b"\0\x01\0\x01g\0\x01t\0\0\0\x03");
        record.value.expect("a value")
    }

    #[test]
    fn an_offset_record_comes_back_as_it_was() {
        let after_sync = Origin {
            mirrored: false,
            ..SYNCED
        };
        for origin in [Origin::CLIENT, SYNCED, after_sync] {
            let value = offset_value(&committed(origin));
            assert_eq!(&value[..2], [0, 3]);
            assert_eq!(parse_offset(&value).expect("valid"), committed(origin));
        }
    }

    #[test]
    fn the_tagged_fields_of_earlier_releases_are_read() {
        let value = OffsetCommitValue {
            offset: 42,
            leader_epoch: 7,
            metadata: Str::from("xyz"),
            commit_timestamp: 99,
            topic_id: tarn_wire::Uuid([7; 16]),
            source_offset: 50,
            source_leader_epoch: 8,
            mirrored: true,
            ..Default::default()
        };
        let stored = join(4, &value, 4).expect("fits");
        assert_eq!(parse_offset(&stored).expect("valid"), committed(SYNCED));
    }

    #[test]
    fn the_suffix_follows_an_unchanged_value_of_version_3() {
        let plain = [
            &3_i16.to_be_bytes()[..],
            &42_i64.to_be_bytes()[..],
            &7_i32.to_be_bytes()[..],
            &b"\0\x03xyz"[..],
            &99_i64.to_be_bytes()[..],
        ]
        .concat();
        let value = offset_value(&committed(SYNCED));
        assert!(value.starts_with(&plain));
        let without_suffix = parse_offset(&Bytes::from(plain)).expect("valid");
        assert_eq!(without_suffix.origin, Origin::CLIENT);
        assert!(without_suffix.topic_id.is_zero());
        assert!(parse_offset(&value.slice(..value.len() - 1)).is_err());
    }

    #[test]
    fn an_offset_with_its_own_expiry_is_written_in_the_version_that_has_one() {
        let expiring = CommittedOffset {
            expire_ms: Some(1000),
            ..committed(SYNCED)
        };
        let value = offset_value(&expiring);
        assert_eq!(&value[..2], [0, 1]);
        let read = parse_offset(&value).expect("valid");
        assert_eq!((read.expire_ms, read.leader_epoch), (Some(1000), -1));
    }

    #[test]
    fn only_a_static_member_needs_version_3_of_a_group() {
        for (instance_id, version) in [(None, 2), (Some(Str::from("i")), 3)] {
            let persisted = Persisted {
                state_since_ms: 99,
                members: vec![PersistedMember {
                    instance_id: instance_id.clone(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            let record = group(&Str::from("g"), Some(&persisted)).expect("fits");
            let value = record.value.expect("a value");
            assert_eq!(&value[..2], [0, version]);
            let read = parse_group(&value).expect("valid");
            assert_eq!(read.state_since_ms, 99);
            assert_eq!(read.members[0].instance_id, instance_id);
        }
    }

    #[test]
    fn unknown_kinds_are_skipped_and_damage_is_an_error() {
        assert!(matches!(
            parse(&Bytes::from_static(&[0, 15, 1, 2]), None),
            Ok(GroupRecord::Other(15))
        ));
        assert!(parse(&Bytes::from_static(&[0]), None).is_err());
        assert!(parse(&Bytes::from_static(&[0, 1, 0, 9, 1]), None).is_err());
        let record = offset(&Str::from("g"), &Str::from("t"), 3, None).expect("fits");
        assert!(parse(&record.key, Some(&Bytes::from_static(&[0, 3, 1]))).is_err());
    }
    /// A text that does not fit the format is an error, never an empty record.
    #[test]
    fn what_cannot_be_encoded_is_no_record() {
        let long = Str::from("x".repeat(40_000));
        let persisted = Persisted {
            members: vec![PersistedMember {
                client_id: long.clone(),
                ..Default::default()
            }],
            ..Default::default()
        };
        assert!(group(&Str::from("g"), Some(&persisted)).is_err());
        assert!(group(&long, None).is_err());
        assert!(offset(&long, &Str::from("t"), 0, None).is_err());
    }
}
