//! Reads the source's `__consumer_offsets` and `__transaction_state` into a [`Tracker`].

mod backlogs;
mod records;

use serde::{Deserialize, Serialize};
use tarn_client::Bound;
use tarn_fetch::Chunk;
use tarn_mirror_source::source::is_denial;
use tarn_types::partition_for_key;
use tarn_types::topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tarn_wire::{ErrorCode, Str};

pub(super) use self::backlogs::Backlogs;
use self::backlogs::{Advance, Partition};
pub(super) use self::records::{IdSearch, PlainCommit, search_id};
use super::source_logs::{Ends, Fetched, Listed, SourceLogs};
use super::tracker::Tracker;

/// One of the two topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Internal {
    Offsets,
    State,
}

impl Internal {
    pub(super) const BOTH: [Internal; 2] = [Internal::Offsets, Internal::State];

    pub(super) fn name(self) -> Str {
        Str::from_static(match self {
            Internal::Offsets => CONSUMER_OFFSETS,
            Internal::State => TRANSACTION_STATE,
        })
    }
}

/// Why reading cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Broken {
    #[error("the mirror may not read {}", .0.name())]
    Denied(Internal),
    #[error("{} has a record that this release cannot read: {}", .0.name(), .1)]
    Unreadable(Internal, String),
    #[error("{} was compacted or truncated before it was read", .0.name())]
    Gap(Internal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    offset: i64,
    /// Of the last batch.
    time_ms: i64,
    /// The last Fetch has reached the high watermark.
    #[serde(skip)]
    is_at_end: bool,
    /// The partition has been read to its end once. Until then it can have gaps.
    is_loaded: bool,
}

/// What one read has found.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub plain: Vec<PlainCommit>,
    /// There were records about offsets or commits.
    pub has_news: bool,
    /// A response was full.
    pub has_more: bool,
    /// A partition had an error or no response, so the leaders may have changed.
    pub is_incomplete: bool,
}

/// The read positions and what has been read. It is serialized into checkpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Follower {
    /// `false`: only `__consumer_offsets` is read, from its end, and the tracker never starts.
    pub tracks: bool,
    /// By topic and partition; `None` until its first offset is known.
    positions: [Vec<Option<Position>>; 2],
    /// `__consumer_offsets` is read from its end, because the source had no transactions.
    skips_history: bool,
    is_live: bool,
    pub tracker: Tracker,
}

impl Follower {
    pub(super) fn new(tracks: bool) -> Follower {
        Follower {
            tracks,
            positions: Default::default(),
            skips_history: false,
            is_live: false,
            tracker: Tracker::default(),
        }
    }

    pub(super) fn topics(&self) -> &'static [Internal] {
        &Internal::BOTH[..1 + usize::from(self.tracks)]
    }

    /// Whether the history has been read.
    pub(super) fn is_live(&self) -> bool {
        self.is_live
    }

    /// Whether the source has the topic, or had it.
    pub(super) fn has(&self, topic: Internal) -> bool {
        !self.positions[topic as usize].is_empty()
    }

    /// Finds the first offsets of partitions that have no position.
    async fn position(&mut self, logs: &SourceLogs) -> Result<(), Broken> {
        let has_state = self.tracks && logs.partition_count(TRANSACTION_STATE) > 0;
        if has_state && self.skips_history && !self.is_live {
            return Err(Broken::Gap(Internal::Offsets));
        }
        for &topic in self.topics() {
            let name = topic.name();
            if logs.listed(&name) == Some(&Listed::Denied) {
                return Err(Broken::Denied(topic));
            }
            let positions = &mut self.positions[topic as usize];
            positions.resize(logs.partition_count(&name).max(positions.len()), None);
            if positions.iter().all(Option::is_some) {
                continue;
            }
            let skips = !self.is_live && !has_state;
            self.skips_history |= skips;
            let bound = if skips {
                Bound::HighWatermark
            } else {
                Bound::LogStart
            };
            let starts = logs.bounds(std::slice::from_ref(&name), bound).await;
            for (partition, position) in (0..).zip(positions).filter(|it| it.1.is_none()) {
                *position = starts.of(&name, partition).map(|offset| Position {
                    offset,
                    time_ms: 0,
                    is_at_end: false,
                    is_loaded: self.is_live,
                });
            }
        }
        Ok(())
    }

    /// Reads what is new in `topics`. Dropping the future skips nothing.
    pub(super) async fn read(
        &mut self,
        logs: &mut SourceLogs,
        backlogs: &mut Backlogs,
        topics: &[Internal],
        now_ms: i64,
    ) -> Result<Progress, Broken> {
        self.position(logs).await?;
        let frontier = self.tracker.frontier_ms();
        let takes_ranges = topics == self.topics();
        if frontier.is_some() {
            backlogs.clear();
        } else if takes_ranges && self.tracker.window_len() == 0 {
            // A backlog of transactions would fill the window, which discards the ranges.
            backlogs.start(logs).await;
        }
        let wanted = self.wanted(topics, frontier, backlogs);
        let began = self.tracker.state_read_begins(now_ms);
        let count = wanted.len();
        let is_reading = takes_ranges && backlogs.is_reading();
        let receive = async {
            if is_reading {
                backlogs.receive().await;
            }
        };
        let (fetched, ()) = tokio::join!(biased; logs.fetch(wanted), receive);
        let chunks = match is_reading {
            true => backlogs.take_received(),
            false => Vec::new(),
        };
        let mut progress = Progress {
            is_incomplete: fetched.len() < count,
            has_more: is_reading,
            ..Progress::default()
        };
        let mut advances = Vec::new();
        for (partition, chunk) in chunks {
            match self.take_chunk(partition, &chunk, now_ms, &mut progress)? {
                Some(advance) => advances.push(advance),
                None => backlogs.give_up(partition),
            }
        }
        for it in fetched {
            if let Some(topic) = topics.iter().find(|topic| topic.name() == it.topic) {
                advances.extend(self.take(*topic, &it, now_ms, &mut progress)?);
            }
        }
        backlogs.advance(&advances);
        for &topic in self.topics() {
            let is_unlisted = self.has(topic) && logs.partition_count(&topic.name()) == 0;
            progress.is_incomplete |= is_unlisted || self.positions[topic as usize].contains(&None);
        }
        if self.is_at_end(Internal::State) {
            self.tracker.state_was_read(began);
        }
        if !self.is_live {
            // Only the offsets of transactions are needed from the history.
            progress.plain.clear();
            self.is_live = self.topics().iter().all(|it| self.is_loaded(*it, logs));
            progress.has_news = self.is_live;
            if self.is_live && self.tracks {
                self.tracker.start();
            }
        }
        Ok(progress)
    }

    /// The partitions and offsets of the next Fetch. None of `topics` is at its end until then.
    fn wanted(
        &mut self,
        topics: &[Internal],
        frontier_ms: Option<i64>,
        backlogs: &Backlogs,
    ) -> Vec<(Str, i32, i64)> {
        let mut wanted = Vec::new();
        for &topic in topics {
            for (index, position) in (0..).zip(&mut self.positions[topic as usize]) {
                let Some(position) = position else { continue };
                position.is_at_end = false;
                let is_due = frontier_ms.is_none_or(|it| position.time_ms <= it);
                if is_due && !backlogs.has(Partition { topic, index }) {
                    wanted.push((topic.name(), index, position.offset));
                }
            }
        }
        wanted
    }

    /// Returns `None`, and takes nothing, unless the chunk begins at the position.
    fn take_chunk(
        &mut self,
        partition: Partition,
        chunk: &Chunk,
        now_ms: i64,
        progress: &mut Progress,
    ) -> Result<Option<Advance>, Broken> {
        let position = self.positions[partition.topic as usize].get(partition.index as usize);
        if position.copied().flatten().map(|it| it.offset) != Some(chunk.offsets.start) {
            return Ok(None);
        }
        let fetched = Fetched {
            topic: partition.topic.name(),
            partition: partition.index,
            code: ErrorCode::NONE,
            // The chunk may have been requested before this read began, so it proves no end.
            high_watermark: i64::MAX,
            records: chunk.records.clone(),
        };
        let advance = self.take(partition.topic, &fetched, now_ms, progress)?;
        Ok(advance.map(|advance| Advance {
            high_watermark: chunk.start.high_watermark,
            ..advance
        }))
    }

    fn is_loaded(&self, topic: Internal, logs: &SourceLogs) -> bool {
        let mut positions = self.positions[topic as usize].iter();
        logs.listed(&topic.name()).is_some()
            && positions.all(|it| it.is_some_and(|it| it.is_loaded))
    }

    fn take(
        &mut self,
        topic: Internal,
        fetched: &Fetched,
        now_ms: i64,
        progress: &mut Progress,
    ) -> Result<Option<Advance>, Broken> {
        // Without a transaction log, a gap only leaves some offsets to the next regular sync. Some
        // sources use offsets for batches that they never return.
        let may_have_gaps = !self.has(Internal::State);
        let partitions = self.positions[topic as usize].len() as i32;
        let position = self.positions[topic as usize].get_mut(fetched.partition as usize);
        let Some(Some(position)) = position else {
            return Ok(None);
        };
        match fetched.code {
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_OUT_OF_RANGE => return Err(Broken::Gap(topic)),
            code if is_denial(code) => return Err(Broken::Denied(topic)),
            _ => {
                progress.is_incomplete = true;
                return Ok(None);
            }
        }
        let mut reader = records::Reader {
            tracker: &mut self.tracker,
            topic,
            partition: fetched.partition,
            history_partitions: (!self.is_live).then_some(partitions),
            now_ms,
            progress,
        };
        let before = position.offset;
        let read = reader.read(&fetched.records, before)?;
        if read.has_gap && position.is_loaded && !may_have_gaps {
            return Err(Broken::Gap(topic));
        }
        position.offset = read.next_offset;
        position.time_ms = read.time_ms.unwrap_or(position.time_ms);
        // An empty response can also mean that the response was full. That skips nothing, because
        // the next read has the same offset. Only transactions depend on having reached the end.
        position.is_at_end = position.offset >= fetched.high_watermark
            || may_have_gaps && fetched.records.is_empty();
        position.is_loaded |= position.is_at_end;
        progress.has_more |= !position.is_at_end && position.offset > before;
        if topic == Internal::Offsets {
            self.tracker
                .offsets_read(fetched.partition, position.offset);
        }
        let index = fetched.partition;
        Ok(Some(Advance {
            partition: Partition { topic, index },
            bytes: fetched.records.len(),
            offsets: before..position.offset,
            high_watermark: fetched.high_watermark,
        }))
    }

    /// The offset below which the tracker has every record of a transactional id.
    pub(super) fn offset_for(&self, id: &str) -> Option<i64> {
        let positions = &self.positions[Internal::State as usize];
        let partition = partition_for_key(id, positions.len().max(1) as i32);
        positions
            .get(partition as usize)?
            .map(|position| position.offset)
    }

    /// Whether the last read has reached the end of every partition of a topic.
    pub(super) fn is_at_end(&self, topic: Internal) -> bool {
        let mut positions = self.positions[topic as usize].iter();
        positions.all(|it| it.is_some_and(|it| it.is_at_end))
    }

    /// Whether every partition of `__transaction_state` has reported its end to ListOffsets. Unlike
    /// Fetch, that fails while a new leader's high watermark is too low.
    pub(super) fn has_settled_leaders(&self, ends: &Ends) -> bool {
        let count = self.positions[Internal::State as usize].len() as i32;
        (0..count).all(|partition| ends.of(TRANSACTION_STATE, partition).is_some())
    }
}

#[cfg(test)]
mod tests;
