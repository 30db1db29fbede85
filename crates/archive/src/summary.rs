//! What a broker remembers of a mirror's archive besides its points. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::error::ArchiveError;
use crate::point::Point;

const KIND: [u8; 4] = *b"TRNS";

/// A topic that some points have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownTopic {
    /// Its name.
    pub name: String,
    /// Its number of partitions.
    pub partitions: i32,
    /// The first point that has it, in epoch ms.
    pub first_ms: i64,
    /// The first of the latest points that do not.
    pub gone_ms: Option<i64>,
}

/// The summary of one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Counts the changes, because several log directories can have a copy.
    pub revision: u64,
    /// The last `mirror.archive.retention.ms` that was set; 0 if it is not known.
    pub retention_ms: i64,
    /// How long removed records are kept for that.
    pub window_ms: i64,
    /// To stay within its bounds, the broker has discarded what was removed up to this time.
    pub discarded_ms: i64,
    /// By topic id.
    pub topics: BTreeMap<[u8; 16], KnownTopic>,
}

impl Summary {
    /// The bytes of its file.
    pub fn encode(&self) -> Result<Bytes, ArchiveError> {
        codec::encode(KIND, self)
    }

    /// `name` is for the error.
    pub fn decode(name: &str, bytes: &[u8]) -> Result<Summary, ArchiveError> {
        codec::decode(KIND, name, bytes)
    }

    /// Notes which topics the newest point has.
    pub fn add_point(&mut self, time_ms: i64, point: &Point) {
        for topic in &point.topics {
            let first_ms = self.topics.get(&topic.id).map_or(time_ms, |it| it.first_ms);
            let known = KnownTopic {
                name: topic.name.clone(),
                partitions: topic.partitions.len() as i32,
                first_ms,
                gone_ms: None,
            };
            self.topics.insert(topic.id, known);
        }
        let present = BTreeSet::from_iter(point.topics.iter().map(|it| it.id));
        for (_, topic) in self.topics.iter_mut().filter(|it| !present.contains(it.0)) {
            topic.gone_ms.get_or_insert(time_ms);
        }
    }

    /// The time before which none of these points is needed any more. The point for a time is the
    /// one before it, so one may be older than the retention while points are `being_taken`.
    pub fn oldest_needed(
        &self,
        times: impl DoubleEndedIterator<Item = i64>,
        being_taken: bool,
        now_ms: i64,
    ) -> i64 {
        if self.retention_ms <= 0 {
            return 0;
        }
        let oldest_ms = now_ms.saturating_sub(self.retention_ms);
        let before = times.rev().find(|it| *it <= oldest_ms);
        before.filter(|_| being_taken).unwrap_or(oldest_ms)
    }
}
