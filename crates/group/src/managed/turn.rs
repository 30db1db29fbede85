//! The inputs of one decision about a group, and the records that it writes.

use tarn_coordinator::CoordinatorRecord;
use tarn_metadata::Image;
use tarn_wire::{Message, RecordMessage, Str, WireError};

use super::GroupError;
use crate::config::GroupConfig;
use crate::records;

/// One decision about a group.
pub(crate) struct Turn<'a> {
    pub(crate) group_id: &'a Str,
    pub(crate) now_ms: i64,
    pub(crate) image: &'a Image,
    /// The metadata offset since which no topic was created, deleted or grown and no ACL changed.
    /// A result computed from an image with at least this offset is still current.
    pub(crate) topics_changed_at: i64,
    pub(crate) config: &'a GroupConfig,
    /// Appended even if the decision returns an error.
    pub(crate) records: Vec<CoordinatorRecord>,
}

impl Turn<'_> {
    /// Writes a record, with the newest version of its value.
    pub(crate) fn put<K: RecordMessage, V: Message>(&mut self, key: &K, value: &V) {
        let version = V::VERSIONS.max;
        self.push(key, records::join(version, value, version).map(Some));
    }

    /// Writes a tombstone.
    pub(crate) fn delete<K: RecordMessage>(&mut self, key: &K) {
        self.push(key, Ok(None));
    }

    fn push<K: RecordMessage>(&mut self, key: &K, value: Result<Option<bytes::Bytes>, WireError>) {
        match (records::join(K::TYPE, key, 0), value) {
            (Ok(key), Ok(value)) => self.records.push(CoordinatorRecord { key, value }),
            // `check_lengths` rejects what does not fit.
            (Err(error), _) | (_, Err(error)) => tracing::error!(
                group = %self.group_id, record = K::NAME, %error, "cannot encode a group record"
            ),
        }
    }

    /// Rejects strings that are longer than `group.max.id.bytes`.
    pub(crate) fn check_lengths<'s>(
        &self,
        strings: impl IntoIterator<Item = &'s Str>,
    ) -> Result<(), GroupError> {
        let max = self.config.limits().id_bytes_max;
        if strings.into_iter().all(|string| string.len() <= max) {
            return Ok(());
        }
        Err(GroupError::invalid(format!(
            "An id or name is longer than {max} bytes (group.max.id.bytes)."
        )))
    }
}
