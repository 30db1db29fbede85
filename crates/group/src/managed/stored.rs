//! The latest value of each key of one group, collected while a shard loads.

use std::collections::BTreeMap;

use bytes::Bytes;
use tarn_coordinator::{CoordinatorRecord, ReplayError};
use tarn_wire::{Message, RecordMessage};

use crate::records;

/// The records of a group that no tombstone has removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored(BTreeMap<Bytes, Bytes>);

impl Stored {
    /// Copies the record, so that the buffer it was read from can be freed.
    pub(crate) fn apply(&mut self, record: &CoordinatorRecord) {
        let copy = Bytes::copy_from_slice;
        match &record.value {
            Some(value) => self.0.insert(copy(&record.key), copy(value)),
            None => self.0.remove(&record.key),
        };
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All records of one type. A corrupt one is logged and skipped.
    pub(crate) fn all<K: RecordMessage, V: Message>(&self) -> impl Iterator<Item = (K, V)> {
        let prefix = K::TYPE.to_be_bytes();
        let of_type = self
            .0
            .iter()
            .filter(move |(key, _)| key.starts_with(&prefix));
        of_type.filter_map(|(key, value)| {
            let decode = || -> Result<(K, V), ReplayError> {
                Ok((records::decode_key(key)?, records::decode_value(value)?))
            };
            let report = |error: &ReplayError| {
                tracing::error!(record = K::NAME, %error, "skipping a corrupt group record");
            };
            decode().inspect_err(report).ok()
        })
    }

    /// The value of a record type whose key is only the group id.
    pub(crate) fn one<K: RecordMessage, V: Message>(&self) -> Option<V> {
        self.all::<K, V>().next().map(|(_, value)| value)
    }
}
