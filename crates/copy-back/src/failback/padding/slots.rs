//! Makes the abort markers that pad Kafka's log idempotent. Pure.
//!
//! A marker has no sequence number, and one too many cannot be removed. But Kafka rejects a marker
//! whose producer epoch or coordinator epoch is lower than the last one of its producer.
//!
//! Each offset to fill is a slot, and each attempt to fill a slot has a new number. The producer
//! epoch is the attempt. The coordinator epoch rises with the slot, and falls with the attempt. Of
//! two markers for one slot, each is therefore lower in one epoch, and Kafka appends only the one
//! that arrives first.
//!
//! Guards M-40.

use serde::{Deserialize, Serialize};

use crate::failback::kafka_offset::KafkaOffset;

/// The size of a marker in the log.
pub(crate) const MARKER_BYTES: i64 = 78;
/// The upper half of the producer IDs: "tarp" in ASCII.
const PADDING: i64 = 0x7461_7270;
/// The 31 bits of a coordinator epoch hold a slot and an attempt.
const ATTEMPT_BITS: u32 = 15;
const SLOTS_PER_PRODUCER: i64 = 1 << 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Marker {
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) coordinator_epoch: i32,
}

/// The markers of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slots {
    /// The highest attempt that may have been sent. It is stored first.
    pub(crate) attempt: i16,
    /// The number of markers that have been read back.
    pub(crate) filled: i64,
    /// The slots that can no longer be used, because Kafka rejected their markers and accepted a
    /// later one. The slot of an offset is higher by this number.
    pub(crate) skipped: i64,
}

impl Slots {
    /// The producer of the slot for `offset`, and the index of the slot among those of the
    /// producer. `target` identifies the partition and its failover.
    fn locate(&self, target: u32, offset: KafkaOffset) -> (i64, i64) {
        let slot = offset.get() + self.skipped;
        let producer = target.wrapping_add((slot / SLOTS_PER_PRODUCER) as u32);
        let producer_id = (PADDING << 32) | i64::from(producer);
        (producer_id, slot % SLOTS_PER_PRODUCER)
    }

    /// At most `count` markers for a log whose replicated end is `end`. All have the same producer,
    /// because those of the next one would not make Kafka reject a slot that was skipped.
    pub(crate) fn markers(&self, target: u32, end: KafkaOffset, count: i64) -> Vec<Marker> {
        let (producer_id, first) = self.locate(target, end);
        let marker = |index: i64| Marker {
            producer_id,
            producer_epoch: self.attempt,
            coordinator_epoch: ((index as i32) << ATTEMPT_BITS)
                | i32::from(i16::MAX - self.attempt),
        };
        let indexes = first..SLOTS_PER_PRODUCER.min(first + count);
        indexes.map(marker).collect()
    }

    /// Takes a marker from Kafka's log. Ignores those of other producers.
    pub(crate) fn add(&mut self, target: u32, offset: KafkaOffset, marker: Marker) {
        let (producer_id, expected) = self.locate(target, offset);
        if marker.producer_id == producer_id {
            let index = i64::from(marker.coordinator_epoch >> ATTEMPT_BITS);
            self.skipped += (index - expected).max(0);
            self.attempt = self.attempt.max(marker.producer_epoch);
            self.filled += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: u32 = u32::MAX;
    const HOLE: usize = 3;

    /// A partition that validates markers as Kafka does, and the requests on their way to it.
    #[derive(Clone, Default)]
    struct Model {
        start: i64,
        log: Vec<Marker>,
        requests: Vec<Vec<Marker>>,
    }

    impl Model {
        fn append(&mut self, marker: Marker) {
            let is_fenced = self.log.iter().any(|earlier| {
                earlier.producer_id == marker.producer_id
                    && (marker.producer_epoch < earlier.producer_epoch
                        || marker.coordinator_epoch < earlier.coordinator_epoch)
            });
            if !is_fenced {
                self.log.push(marker);
            }
            assert!(self.log.len() <= HOLE, "{:?}", self.log);
        }

        /// The request of a new attempt that has read the log.
        fn next_request(&self) -> Vec<Marker> {
            let mut slots = Slots::default();
            let mut end = KafkaOffset::reported(self.start);
            for marker in &self.log {
                slots.add(TARGET, end, *marker);
                end = end + 1;
            }
            slots.attempt = self.requests.len() as i16 + 1;
            slots.markers(TARGET, end, (HOLE - self.log.len()) as i64)
        }

        /// Tries every order in which the markers of three attempts arrive or fail.
        fn explore(&self) {
            let request = self.next_request();
            if let Some(first) = request.first() {
                let mut next = self.clone();
                next.append(*first);
                assert!(next.log.len() > self.log.len(), "stuck at {:?}", self.log);
            }
            if self.requests.len() < 3 {
                let mut next = self.clone();
                next.requests.push(request);
                next.explore();
            }
            for (index, request) in self.requests.iter().enumerate() {
                for (failed, marker) in request.iter().enumerate() {
                    let mut next = self.clone();
                    next.requests[index].drain(..=failed);
                    next.append(*marker);
                    next.explore();
                }
            }
        }
    }

    #[test]
    fn no_order_of_lost_and_late_markers_overfills_a_hole() {
        for start in [0, SLOTS_PER_PRODUCER - 2, SLOTS_PER_PRODUCER - 3] {
            let model = Model {
                start,
                ..Model::default()
            };
            model.explore();
        }
    }

    /// The markers of one release must exclude those of another.
    #[test]
    fn the_encoding_never_changes() {
        let slots = Slots {
            attempt: 1,
            ..Slots::default()
        };
        let expected = Marker {
            producer_id: 0x7461_7270_0000_0008,
            producer_epoch: 1,
            coordinator_epoch: i32::MAX - 1,
        };
        let end = KafkaOffset::reported(131_071);
        assert_eq!(slots.markers(7, end, 5), [expected]);
    }
}
