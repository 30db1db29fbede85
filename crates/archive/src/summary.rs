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

    /// Notes the topics of a point that has arrived after later ones.
    pub fn add_earlier_point(&mut self, time_ms: i64, point: &Point) {
        for topic in &point.topics {
            let known = self.topics.entry(topic.id).or_insert_with(|| KnownTopic {
                name: topic.name.clone(),
                partitions: topic.partitions.len() as i32,
                first_ms: time_ms,
                gone_ms: Some(time_ms + 1),
            });
            known.first_ms = known.first_ms.min(time_ms);
        }
    }
}
