//! A log whose oldest batches are only in a bucket (docs/restore.md).
//!
//! Recovery, replication and compaction see only the local part. Readers see the remote part before
//! it, provided that the two have no gap between them.
//!
//! The metadata has the offsets and leader epochs of the remote part, so an election needs no
//! bucket.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tarn_records::{DECOMPRESSED_BYTES_MAX_DEFAULT, NO_TIMESTAMP, StreamPace, batches};
use tarn_types::{LeaderEpoch, TimeMs};

use super::{Generation, PartitionLog};
use crate::epochs::EpochCache;
use crate::error::LogError;
use crate::remote::{RemoteLog, TimestampBound};
use crate::types::{
    AbortedTxn, EpochEntry, RemoteSlice, RetentionOutcome, Slice, TimestampAndOffset,
};

/// The metadata has a timestamp bound for this many of the next segments to leave the disk.
const TIMESTAMP_BOUNDS_MAX: usize = 8;
/// The bytes that a search reads at a time.
const SEARCH_BYTES: u64 = 1 << 20;

impl PartitionLog {
    /// Replaces what is known of the uploaded batches.
    pub fn set_remote(&self, remote: Option<RemoteLog>) {
        self.remote.store(remote.map(Arc::new));
    }

    /// The remote log, and the offsets that can be read only from it.
    fn remote_part(&self) -> Option<(Arc<RemoteLog>, Range<i64>)> {
        let remote = self.remote.load();
        let (remote, local) = (remote.as_ref()?, self.local_start_offset());
        let start = remote
            .offsets
            .start
            .max(self.deleted_below.load(Ordering::Acquire));
        (start < local && local <= remote.offsets.end).then(|| (Arc::clone(remote), start..local))
    }

    /// First offset that can be read, from disk or from the bucket.
    pub fn log_start_offset(&self) -> i64 {
        // Read first: a deletion raises `deleted_below` before it.
        let local = self.local_start_offset();
        match self.remote_part() {
            Some((_, part)) => part.start,
            // The remote part may just have returned to disk.
            None => local.min(self.local_start_offset()),
        }
    }

    /// Whether some offsets can be read only from the bucket.
    pub fn has_remote_part(&self) -> bool {
        self.remote_part().is_some()
    }

    /// Whether this replica or another one may read offsets from the bucket. Until that has ended,
    /// no record may be compacted away: a dropped tombstone would bring back remote values.
    pub fn has_tier(&self) -> bool {
        let remote = self.remote.load();
        remote
            .as_ref()
            .is_some_and(|remote| remote.reader.is_some())
            || self.has_remote_part()
    }

    /// Whether the bucket has the log up to `offset`.
    pub(super) fn is_remote(&self, offset: i64) -> bool {
        let remote = self.remote.load();
        remote.as_ref().is_some_and(|it| offset <= it.offsets.end)
    }

    /// See [`RemoteLog::awaits_backfill`].
    pub(super) fn awaits_backfill(&self) -> bool {
        let remote = self.remote.load();
        remote.as_ref().is_some_and(|it| it.awaits_backfill)
    }

    /// `None` unless `offset` is in the remote part.
    pub(super) fn read_remote(
        &self,
        offset: i64,
        max_bytes: u64,
        upper_offset: i64,
        min_one: bool,
    ) -> Option<Result<Option<Slice>, LogError>> {
        let (remote, part) = self.remote_part().filter(|it| it.1.contains(&offset))?;
        let offsets = offset..upper_offset.min(part.end);
        if offsets.is_empty() {
            return Some(Ok(None));
        }
        Some(
            match remote.reader().and_then(|it| it.read(offsets, max_bytes)) {
                Ok(None) if upper_offset > part.end => {
                    self.read(part.end, max_bytes, upper_offset, min_one)
                }
                Ok(Some(slice)) if slice.first_batch_size > max_bytes && !min_one => Ok(None),
                Ok(Some(mut slice)) => {
                    // After a truncation, the objects have markers that the log no longer has.
                    if let Some(RemoteSlice { aborted, .. }) = slice.remote.as_deref_mut() {
                        aborted.retain(|it| it.last_offset < remote.offsets.end);
                    }
                    Ok(Some(slice))
                }
                read => read,
            },
        )
    }

    /// The aborted transactions that begin below `offset` and do not end there, also if it is
    /// remote.
    pub fn aborted_across(&self, offset: i64) -> Result<Vec<AbortedTxn>, LogError> {
        let mut all = self.aborted_transactions(offset..offset)?;
        let slice = self.read_remote(offset, 1, i64::MAX, true).transpose()?;
        if let Some(remote) = slice.flatten().and_then(|slice| slice.remote) {
            all.extend(remote.aborted);
        }
        all.retain(|aborted| aborted.first_offset < offset);
        Ok(all)
    }

    /// As [`Self::epochs`], from the log start offset.
    pub fn epochs_with_remote(&self) -> Vec<EpochEntry> {
        let merged = self.merged_epochs();
        merged.map_or_else(|| self.epochs(), |it| it.entries().to_vec())
    }

    /// `None` without a remote part.
    pub(super) fn merged_epochs(&self) -> Option<EpochCache> {
        let (remote, part) = self.remote_part()?;
        let mut merged = EpochCache::new(remote.epochs.clone());
        merged.truncate_from_end(part.end);
        for entry in self.epochs() {
            merged.assign(entry.epoch, entry.start_offset);
        }
        merged.truncate_from_start(part.start);
        Some(merged)
    }

    /// What lets a search by time skip the remote part, now and after the next segments have left
    /// the disk. `remote_max` is an upper bound of the timestamps below the local start offset.
    /// Blocks on disk.
    pub fn timestamp_bounds(&self, remote_max: i64) -> Result<Vec<TimestampBound>, LogError> {
        self.with_snapshot(|segments, _| {
            let mut bound = TimestampBound {
                end_offset: self.local_start_offset(),
                max_timestamp: match self.remote_part() {
                    Some((remote, part)) => remote.max_timestamp_below(part.end).min(remote_max),
                    None => NO_TIMESTAMP,
                },
            };
            let mut bounds = vec![bound];
            for pair in segments.windows(2) {
                let (largest, _) = pair[0].largest_timestamp()?;
                bound.end_offset = bound.end_offset.max(pair[1].base_offset);
                bound.max_timestamp = bound.max_timestamp.max(largest);
                bounds.truncate(TIMESTAMP_BOUNDS_MAX);
                bounds.push(bound);
            }
            Ok(bounds)
        })
    }

    /// The offsets and the largest timestamp of each remote object that reaches `timestamp`.
    pub(super) fn remote_objects_since(
        &self,
        timestamp: i64,
    ) -> Result<Vec<(Range<i64>, i64)>, LogError> {
        let Some((remote, part)) = self.remote_part() else {
            return Ok(Vec::new());
        };
        if remote.max_timestamp_below(part.end) < timestamp {
            return Ok(Vec::new());
        }
        let mut objects = remote.reader()?.timestamps(part)?;
        objects.retain(|(_, largest)| *largest >= timestamp);
        Ok(objects)
    }

    /// The first remote record with at least this timestamp.
    pub(super) fn remote_offset_for_timestamp(
        &self,
        timestamp: i64,
        pace: &mut dyn StreamPace,
    ) -> Result<Option<TimestampAndOffset>, LogError> {
        for (Range { start, end }, _) in self.remote_objects_since(timestamp)? {
            let mut at = start;
            // The search starts over after each download, so it asks for the whole object.
            while let Some(mut slice) = self.read(at, u64::MAX, end, true)? {
                slice.len = slice.len.min(SEARCH_BYTES.max(slice.first_batch_size));
                let (bytes, before) = (slice.read()?, at);
                for batch in batches(&bytes).map_while(Result::ok) {
                    at = batch.header.next_offset();
                    let is_hit = |time: i64, offset: i64| time >= timestamp && offset >= start;
                    if batch.header.max_timestamp >= timestamp
                        && let Some(found) =
                            batch.find_record(DECOMPRESSED_BYTES_MAX_DEFAULT, pace, is_hit)?
                    {
                        return Ok(Some(TimestampAndOffset {
                            timestamp: found.0,
                            offset: found.1,
                            leader_epoch: LeaderEpoch(batch.header.leader_epoch),
                        }));
                    }
                }
                if at <= before {
                    return Err(LogError::Superseded);
                }
            }
        }
        Ok(None)
    }

    /// Estimates the size of the local batches from `offset` on. Never blocks.
    pub fn local_bytes_from(&self, offset: i64) -> u64 {
        let (mut end, mut bytes) = (self.log_end_offset(), 0);
        for segment in self.segments.load().iter().rev() {
            if end <= offset {
                break;
            }
            let offsets = (end - segment.base_offset).max(1) as f64;
            let share = ((end - offset) as f64 / offsets).min(1.0);
            bytes += (segment.size() as f64 * share) as u64;
            end = segment.base_offset;
        }
        bytes
    }

    /// Estimates the size of the log from its start offset, wherever it is. Never blocks.
    pub fn total_bytes(&self) -> u64 {
        let remote = self.remote_part().map_or(0, |(remote, part)| {
            let offsets = (remote.offsets.end - remote.offsets.start) as f64;
            (remote.bytes as f64 * (part.end - part.start) as f64 / offsets) as u64
        });
        remote + self.local_bytes_from(self.local_start_offset())
    }

    /// Estimates the size of the batches that tiering has yet to upload. Never blocks.
    pub fn upload_backlog(&self) -> u64 {
        if self.config.load().local_retention.is_none() {
            return 0;
        }
        let remote = self.remote.load();
        self.local_bytes_from(remote.as_ref().map_or(0, |it| it.offsets.end))
    }

    /// The offset up to which local retention would delete segments, but not beyond `limit`. The
    /// last batch always stays, so that a failover needs no bucket.
    pub fn evictable_to(&self, limit: i64, now: TimeMs) -> Result<i64, LogError> {
        let mut offset = self.local_start_offset();
        let Some(retention) = self.config.load().local_retention else {
            return Ok(offset);
        };
        let limit = limit
            .min(self.last_stable_offset())
            .min(self.log_end_offset() - 1);
        let kept = u64::try_from(retention.bytes).unwrap_or(u64::MAX);
        let mut excess = self.size_bytes().saturating_sub(kept);
        for pair in self.segments.load_full().windows(2) {
            let (segment, outcome) = (&pair[0], &mut RetentionOutcome::default());
            if pair[1].base_offset > limit
                || (excess < segment.size()
                    && !self.is_expired(segment, retention.ms, now, outcome)?)
            {
                break;
            }
            excess = excess.saturating_sub(segment.size());
            offset = offset.max(pair[1].base_offset);
        }
        Ok(offset)
    }

    /// Deletes the local segments that are due and uploaded, but none beyond `limit`. The caller
    /// has compared the bucket with the log in the generation `compared`. Returns whether any went.
    ///
    /// Guards A-2.
    pub fn evict(&self, compared: Generation, limit: i64, now: TimeMs) -> Result<bool, LogError> {
        let Some(uploaded) = self.remote.load().as_ref().map(|it| it.offsets.clone()) else {
            return Ok(false);
        };
        // A new replica cannot index an abort whose records it never had, so the bucket must.
        let stable = self.last_stable_offset().min(limit).min(uploaded.end);
        let unlisted = self.aborted_transactions(uploaded.end..uploaded.end)?;
        let limit = unlisted
            .iter()
            .map(|it| it.first_offset)
            .fold(stable, i64::min);
        let (before, offset) = (self.local_start_offset(), self.evictable_to(limit, now)?);
        if offset <= before || uploaded.start > self.log_start_offset() {
            return Ok(false);
        }
        let is_safe = || self.generation() == compared && self.is_remote(offset);
        Ok(self.advance_local_start_if(offset, is_safe)? > before)
    }
}
