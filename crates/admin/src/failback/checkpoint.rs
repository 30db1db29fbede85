//! The progress of one partition. It is stored on Tarn, as the metadata of a committed offset.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tarn_wire::Str;

/// The start of the names of the groups that hold checkpoints.
pub(super) const GROUP_PREFIX: &str = "tarn-failback-";

pub(super) fn group_of(mirror: &str) -> Str {
    format!("{GROUP_PREFIX}{mirror}").into()
}

/// A producer ID that every run derives alike. Brokers allocate IDs from 0 up, and never reach
/// these: the upper half is "tarn" in ASCII.
pub(super) fn producer_id(target: u32, failed_over_at_ms: i64) -> i64 {
    let identity = format!("{target}:{failed_over_at_ms}");
    (0x7461_726e << 32) | i64::from(tarn_records::crc32c(identity.as_bytes()))
}

/// An offset on Tarn, with the leader epoch of the batch before it or -1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) epoch: i32,
}

/// A batch that may have been produced. It is stored first, so that a later run recognizes the
/// batch even if Tarn has compacted its records since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Intent {
    /// The position after its last record.
    pub(super) end: Position,
    pub(super) records: i32,
    pub(super) digest: u32,
}

impl Intent {
    /// The sequence number after the batch, if it starts at `sequence`. They wrap around to 0.
    pub(super) fn next_sequence(&self, sequence: i32) -> i32 {
        sequence.wrapping_add(self.records) & i32::MAX
    }
}

/// Committed records that only Kafka has, and the range of offsets that contains them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KafkaOnly {
    pub(super) records: i64,
    pub(super) from: i64,
    pub(super) to: i64,
}

impl KafkaOnly {
    pub(super) fn add(&mut self, header: &tarn_records::BatchHeader) {
        if self.records == 0 {
            self.from = header.base_offset;
        }
        self.records += i64::from(header.record_count);
        self.to = header.next_offset();
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Checkpoint {
    /// A checksum of both clusters, the topic on Kafka and the failover offset.
    pub(super) target: u32,
    pub(super) failed_over_at_ms: i64,
    pub(super) producer_id: i64,
    pub(super) sequence: i32,
    /// Both logs are the same below this offset.
    pub(super) start: i64,
    /// Every committed record before it has been read back from Kafka, or has `expired`.
    pub(super) next: Position,
    /// The number of records that have been read back.
    pub(super) records: i64,
    /// Offsets that Tarn deleted before they were copied.
    pub(super) expired: i64,
    /// The offset on Kafka of the first copied record, and the one after the last.
    pub(super) copy: Option<(i64, i64)>,
    /// Kafka's log has been read up to this offset.
    pub(super) kafka_next: i64,
    pub(super) kafka_only: KafkaOnly,
    pub(super) intent: Option<Intent>,
    /// The topic is being added to the mirror again.
    pub(super) is_resuming: bool,
}

impl Checkpoint {
    /// The valid checkpoints among committed offsets. A missing one is rebuilt from both logs.
    pub(super) fn parse_all<K: Ord>(offsets: BTreeMap<K, (i64, Str)>) -> BTreeMap<K, Checkpoint> {
        let parse =
            |(key, (_, text)): (K, (i64, Str))| Some((key, serde_json::from_str(&text).ok()?));
        offsets.into_iter().filter_map(parse).collect()
    }

    /// The offset and the metadata to commit. A truncation would rewrite an offset above `start`.
    pub(super) fn to_commit(&self) -> (i64, Str) {
        let offset = match self.is_resuming {
            true => self.start,
            false => self.next.offset,
        };
        (offset, serde_json::json!(self).to_string().into())
    }

    /// The furthest position that the checkpoint mentions.
    pub(super) fn furthest(&self) -> Position {
        self.intent.map_or(self.next, |it| it.end)
    }

    /// Records that Kafka has the batch `copied` at `base_offset`.
    pub(super) fn advance(&mut self, copied: Intent, base_offset: i64) {
        self.kafka_next = base_offset + i64::from(copied.records);
        let first = self.copy.map_or(base_offset, |it| it.0);
        self.copy = Some((first, self.kafka_next));
        self.sequence = copied.next_sequence(self.sequence);
        self.records += i64::from(copied.records);
        (self.next, self.intent) = (copied.end, None);
    }

    /// The offset on Kafka for a consumer at `offset` on Tarn that has at most `unread` copied
    /// records left. Also whether it is exact, provided that `unread` is.
    pub(super) fn translate(&self, offset: i64, unread: u64) -> (i64, bool) {
        let unread = i64::try_from(unread).unwrap_or(i64::MAX);
        match self.copy {
            Some((_, end)) if unread == 0 && offset > self.start => (end, true),
            Some((first, end)) if unread < self.records && offset > self.start => {
                // Other writers can only have moved a record to a higher offset.
                (first + self.records - unread, end - first == self.records)
            }
            _ => (offset.min(self.start), true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As a release stores it: 10 records from offset 100 on, copied to offset 120.
    const STORED: &str = r#"{"target":1,"failedOverAtMs":2,"producerId":3,"sequence":10,
        "start":100,"next":{"offset":112,"epoch":4},"records":10,"expired":0,"copy":[120,130],
        "kafkaNext":130,"kafkaOnly":{"records":20,"from":100,"to":120},"intent":null,
        "isResuming":false}"#;

    fn stored() -> Checkpoint {
        let offsets = [(0, (112, STORED.into())), (1, (0, "{}".into()))];
        let mut parsed = Checkpoint::parse_all(offsets.into());
        assert_eq!(parsed.len(), 1);
        parsed.remove(&0).unwrap()
    }

    /// Another ID would make a newer tool copy everything again after a checkpoint has expired.
    #[test]
    fn the_producer_id_never_changes() {
        assert_eq!(producer_id(1, 2), 0x7461_726e_7f04_6f09);
    }

    #[test]
    fn a_group_that_read_nothing_new_stays_before_the_records_that_only_kafka_has() {
        let state = stored();
        assert_eq!(state.translate(40, 10), (40, true));
        assert_eq!(state.translate(101, 10), (100, true));
        assert_eq!(state.translate(102, 9), (121, true));
        assert_eq!(state.translate(112, 0), (130, true));
    }

    #[test]
    fn foreign_records_inside_the_copy_make_an_offset_too_low() {
        let mut state = stored();
        let intent = Intent {
            end: Position {
                offset: 117,
                epoch: 4,
            },
            records: 5,
            digest: 0,
        };
        state.advance(intent, 133);
        assert_eq!(state.translate(113, 4), (131, false));
        assert_eq!(state.translate(117, 0), (138, true));
    }
}
