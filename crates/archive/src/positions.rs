//! Which partitions are being read from the bucket, and where. They share the cache equally.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_types::TopicIdPartition;

use crate::manifest::{Object, ObjectId};
use crate::outline::Outline;

/// A partition that was not read for this long loses its share.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// The positions that are remembered for all consumers of one partition.
const POSITIONS_MAX: usize = 32;
/// With more partitions, a share gets no smaller.
const SHARES_MAX: usize = 1_024;

struct Reading {
    last_read: Instant,
    /// [`Positions::requested_bytes`] at that time.
    requested_bytes: u64,
    /// Where parts begin within objects, the most recently used last.
    starts: VecDeque<(ObjectId, Arc<Outline>)>,
}

pub(crate) struct Positions {
    cache_bytes: u64,
    /// The sum of all downloads.
    requested_bytes: u64,
    partitions: HashMap<TopicIdPartition, Reading>,
}

impl Positions {
    pub(crate) fn new(cache_bytes: u64) -> Positions {
        Positions {
            cache_bytes,
            requested_bytes: 0,
            partitions: HashMap::new(),
        }
    }

    fn reading(&mut self, key: TopicIdPartition) -> &mut Reading {
        let now = Instant::now();
        let reading = self.partitions.entry(key).or_insert(Reading {
            last_read: now,
            requested_bytes: 0,
            starts: VecDeque::new(),
        });
        reading.last_read = now;
        reading.requested_bytes = self.requested_bytes;
        reading
    }

    /// Notes a read, and returns the partition's share of the cache in bytes.
    pub(crate) fn share(&mut self, key: TopicIdPartition) -> usize {
        self.reading(key);
        self.cache_bytes as usize / self.partitions.len().min(SHARES_MAX)
    }

    /// Counts a download, and forgets the partitions that were not read while the others filled the
    /// cache twice.
    pub(crate) fn note_download(&mut self, bytes: usize) {
        self.requested_bytes += bytes as u64;
        self.partitions.retain(|_, reading| {
            let bytes_since = self.requested_bytes - reading.requested_bytes;
            bytes_since / 2 <= self.cache_bytes && reading.last_read.elapsed() < IDLE_MAX
        });
    }

    /// The nearest known start of a part at or before `offset`.
    pub(crate) fn start_for(
        &mut self,
        key: TopicIdPartition,
        object: &Object,
        offset: i64,
    ) -> Arc<Outline> {
        let starts = self.reading(key).starts.iter();
        let before = starts.filter(|(id, known)| *id == object.id && known.start.offset <= offset);
        match before.max_by_key(|(_, known)| known.start.position) {
            Some((_, known)) => known.clone(),
            None => Arc::new(Outline::at_start_of(object)),
        }
    }

    /// Remembers both ends of a cached part, and forgets the starts within it.
    pub(crate) fn note_part(
        &mut self,
        key: TopicIdPartition,
        object: &Object,
        ends: [&Arc<Outline>; 2],
    ) {
        let starts = &mut self.reading(key).starts;
        let covered = ends[0].start.position..=ends[1].start.position;
        starts.retain(|(id, known)| *id != object.id || !covered.contains(&known.start.position));
        for outline in ends {
            if (1..object.bytes as usize).contains(&outline.start.position) {
                starts.push_back((object.id, outline.clone()));
            }
        }
        starts.drain(..starts.len().saturating_sub(POSITIONS_MAX));
    }
}
