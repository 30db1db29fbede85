//! The metadata log as the event loop sees it: encoded decisions go in, batches come out for
//! replay.
//!
//! Owns the form of decisions in the log: inside one batch, or, when one is too small, a KIP-868
//! transaction over several. Segments, indexes and recovery are `tarn_log`'s.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tarn_log::{AppendOrigin, LogConfig, LogDirState, LogError, OpenOptions, PartitionLog};
use tarn_metadata::{Record, Replay};
use tarn_raft::{EpochHistory, LogEnd, Voters};
use tarn_records::{BatchBuilder, BatchView, batches, records};
use tarn_types::{LeaderEpoch, topics};
use tarn_wire::Uuid;
use tarn_wire::messages::{BeginTransactionRecord, EndTransactionRecord};

use crate::ballast::Ballast;
use crate::quorum::voter_records;
use crate::synced_end::SyncedEnd;
use crate::{ControllerError, Settings, tail_check};

/// Largest uncompressed batch this controller writes (Kafka's own limit).
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Largest decompressed batch it reads.
pub(crate) const RECORD_BYTES_MAX: usize = 64 << 20;
/// Bytes read at once during replay.
const READ_BYTES: u64 = 8 << 20;

/// Upper bound of what a batch adds around a record's value.
const RECORD_OVERHEAD_BYTES: usize = 24;

/// A decision's records, encoded.
#[derive(Debug)]
pub(crate) struct EncodedDecision {
    values: Vec<Bytes>,
    bytes: usize,
    /// Whether it is too large for one batch and is bracketed as a transaction.
    transaction: bool,
}

impl EncodedDecision {
    /// Encodes one decision.
    pub(crate) fn new(name: &'static str, records: &[Record]) -> Result<Self, ControllerError> {
        let mut values = Vec::with_capacity(records.len() + 2);
        let mut bytes = 0;
        for record in records {
            let value = record.encode()?;
            bytes += value.len() + RECORD_OVERHEAD_BYTES;
            values.push(value);
        }
        let transaction = bytes > BATCH_BYTES_MAX;
        if transaction {
            let begin = BeginTransactionRecord {
                name: Some(name.into()),
                ..Default::default()
            };
            values.insert(0, Record::from(begin).encode()?);
            values.push(Record::from(EndTransactionRecord::default()).encode()?);
        }
        Ok(Self {
            values,
            bytes,
            transaction,
        })
    }

    /// Offsets it takes.
    pub(crate) fn offsets(&self) -> i64 {
        self.values.len() as i64
    }
}

/// Decisions gathered into as few batches as hold them. Each batch gets its own write and its own
/// sync, so that a whole batch behind a broken one proves that the broken one was once whole (see
/// `tail_check.rs`).
#[derive(Debug, Default)]
pub(crate) struct Batches {
    batches: Vec<Vec<Bytes>>,
    open_bytes: usize,
    offsets: i64,
    bytes: usize,
}

impl Batches {
    /// Adds a decision behind those already there.
    pub(crate) fn add(&mut self, decision: EncodedDecision) {
        self.offsets += decision.offsets();
        self.bytes += decision.bytes;
        if self.batches.is_empty() || self.open_bytes + decision.bytes > BATCH_BYTES_MAX {
            self.open();
        }
        for value in decision.values {
            let bytes = value.len() + RECORD_OVERHEAD_BYTES;
            if self.open_bytes + bytes > BATCH_BYTES_MAX && self.open_bytes > 0 {
                self.open();
            }
            self.open_bytes += bytes;
            if let Some(open) = self.batches.last_mut() {
                open.push(value);
            }
        }
        if decision.transaction {
            // Nothing may follow an EndTransaction in its batch.
            self.open_bytes = BATCH_BYTES_MAX;
        }
    }

    /// Offsets all of it takes.
    pub(crate) fn offsets(&self) -> i64 {
        self.offsets
    }

    /// About how many bytes all of it has.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The batches, offsets not assigned yet.
    pub(crate) fn build(&self, now_ms: i64) -> Result<Vec<Vec<u8>>, ControllerError> {
        let build = |values: &Vec<Bytes>| {
            let mut batch = BatchBuilder::new();
            for value in values {
                batch.add(now_ms, None, Some(value), &[]);
            }
            Ok(batch.build()?)
        };
        self.batches.iter().map(build).collect()
    }

    fn open(&mut self) {
        self.batches.push(Vec::new());
        self.open_bytes = 0;
    }
}

/// The open metadata log.
#[derive(Debug)]
pub(crate) struct Journal {
    log: Arc<PartitionLog>,
    dir: PathBuf,
    synced: SyncedEnd,
    /// Space kept back for it.
    pub(crate) ballast: Ballast,
}

impl Journal {
    /// Opens, and recovers, the log.
    pub(crate) fn open(settings: &Settings, now_ms: i64) -> Result<Self, ControllerError> {
        let dir = settings.metadata_dir.join(topics::CLUSTER_METADATA_DIR);
        // It holds the passwords of mirrors, also where an older version made it for everybody to
        // read.
        tarn_log::private::create_dir_all(&dir)
            .and_then(|()| fs::set_permissions(&dir, fs::Permissions::from_mode(0o700)))
            .map_err(|error| ControllerError::file("create", &dir, error))?;
        let synced = SyncedEnd::read(&dir)?.unwrap_or_default();
        tail_check::refuse_damage(&dir, synced)?;
        let config = LogConfig {
            segment_bytes: settings.segment_bytes,
            segment_ms: i64::MAX,
            retention_ms: -1,
            retention_bytes: -1,
            ..LogConfig::default()
        };
        let options = OpenOptions {
            clean_shutdown: false,
            // Every batch was synced, so damage below the last segment is never a torn write and
            // must not be cut, except in a group of batches whose sync was not over.
            recovery_point: synced.open_group.then_some(synced.end),
            log_start_offset: 0,
            high_watermark: 0,
            topic_id: Some(Uuid::METADATA_TOPIC.to_string()),
            now_ms,
            dir_state: LogDirState::of_metadata_log(&settings.metadata_dir),
        };
        let mut ballast = Ballast::open(&dir);
        let open = || {
            let log = PartitionLog::open(&dir, config.clone(), options.clone())?;
            // An earlier process may have failed to sync what follows the synced end.
            log.rewrite_from(synced.end)?;
            let end = log.flush()?;
            Ok::<_, LogError>((log, end))
        };
        let (log, end) = loop {
            match open() {
                Err(LogError::NoSpace { .. }) if ballast.release() => {}
                opened => break opened?,
            }
        };
        let synced = SyncedEnd::open(&dir, end)?;
        Ok(Self {
            log,
            dir,
            synced,
            ballast,
        })
    }

    /// Directory of the log, where its companions live too.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Offset after the last record.
    pub(crate) fn end_offset(&self) -> i64 {
        self.log.log_end_offset()
    }

    /// First offset there is.
    pub(crate) fn start_offset(&self) -> i64 {
        self.log.log_start_offset()
    }

    /// Epochs and ends of the log, for the quorum core.
    pub(crate) fn history(&self) -> EpochHistory {
        let starts = self
            .log
            .epochs()
            .into_iter()
            .map(|entry| (entry.epoch.0, entry.start_offset))
            .collect();
        EpochHistory::new(self.start_offset()..self.end_offset(), starts)
    }

    /// Appends batches in this epoch; nothing is synced yet. Gives the new end.
    pub(crate) fn append(
        &self,
        mut bytes: Vec<u8>,
        epoch: i32,
        now_ms: i64,
    ) -> Result<i64, ControllerError> {
        let info = self.log.append_as_leader(
            &mut bytes,
            LeaderEpoch(epoch),
            AppendOrigin::Internal,
            now_ms,
        )?;
        Ok(info.last_offset + 1)
    }

    /// Syncs everything appended; gives the end of what is on disk.
    pub(crate) fn sync(&mut self) -> Result<i64, ControllerError> {
        let end = self.log.flush()?;
        self.synced.reached(end)?;
        Ok(end)
    }

    /// Appends and syncs batches of another node as they are; they begin at the end of this log
    /// (`quorum/fetched.rs` has seen to that). Gives the end of what is on disk.
    pub(crate) fn append_fetched(
        &mut self,
        bytes: &[u8],
        now_ms: i64,
    ) -> Result<i64, ControllerError> {
        let first = BatchView::first(bytes)?.header;
        let is_group = first.size() < bytes.len();
        if is_group {
            self.synced.begin_group(first.base_offset)?;
        }
        for view in batches(bytes) {
            let view = view?;
            let (base, epoch) = (view.header.base_offset, view.header.leader_epoch);
            if view.header.next_offset() <= self.end_offset() {
                // Written by a first try that ran out of space.
                continue;
            }
            if base != self.end_offset() {
                return Err(self.bad(format!(
                    "received a batch at offset {base}, expected offset {}",
                    self.end_offset()
                )));
            }
            // Stamped with what it has already: the bytes stay.
            let mut batch = view.bytes.to_vec();
            self.log.append_as_leader(
                &mut batch,
                LeaderEpoch(epoch),
                AppendOrigin::Internal,
                now_ms,
            )?;
        }
        let end = self.sync()?;
        if is_group {
            // Until this is on disk the group counts as one that nobody was told of.
            self.synced.sync()?;
        }
        Ok(end)
    }

    /// Whether the append with this id stands from `from` on, behind so many records of its own;
    /// `None` if what stood there is deleted.
    pub(crate) fn holds_append(
        &self,
        from: i64,
        records: usize,
        id: Uuid,
    ) -> Result<Option<bool>, ControllerError> {
        if from < self.start_offset() {
            return Ok(None);
        }
        // A large one stands between the two records of a transaction.
        let last = from + records as i64 + 2;
        let mut next = from;
        while next <= last && next < self.end_offset() {
            let bytes = self.read(next, 1)?;
            for view in batches(&bytes) {
                let view = view?;
                next = view.header.next_offset();
                if !view.header.is_control()
                    && decode_records(&Bytes::copy_from_slice(view.bytes))?
                        .iter()
                        .any(|record| matches!(record, Record::NoOp(mark) if mark.append_id == id))
                {
                    return Ok(Some(true));
                }
            }
            if bytes.is_empty() {
                break;
            }
        }
        Ok(Some(false))
    }

    /// Whole batches from this offset on, at most about `bytes_max`, at least one if there is one.
    pub(crate) fn read(&self, from: i64, bytes_max: u64) -> Result<Bytes, ControllerError> {
        let bytes_max = bytes_max.clamp(1, READ_BYTES);
        let Some(slice) = self.log.read(from, bytes_max, self.end_offset(), true)? else {
            return Ok(Bytes::new());
        };
        let bytes = slice.read()?;
        let whole = tarn_records::whole_batches_len(&bytes);
        Ok(bytes.slice(..whole))
    }

    /// Cuts the log: `end` becomes its end.
    pub(crate) fn truncate(&mut self, end: i64) -> Result<(), ControllerError> {
        self.synced.lower(end)?;
        let reached = self.log.truncate_to(end)?;
        if reached != end {
            return Err(self.bad(format!(
                "cannot truncate to offset {end}: the batch that contains it starts at {reached}"
            )));
        }
        Ok(())
    }

    /// Whether [`Journal::keep_synced_end`] has something to do.
    pub(crate) fn synced_end_is_unkept(&self) -> bool {
        self.synced.is_unsynced()
    }

    /// Makes what is known of the synced end durable.
    pub(crate) fn keep_synced_end(&mut self) -> Result<(), ControllerError> {
        self.synced.sync()
    }

    /// Tells readers of the log what is committed.
    pub(crate) fn commit(&self, high_watermark: i64) {
        self.log.set_high_watermark(high_watermark);
    }

    /// The voter sets from this offset on, committed or not, each with the offset after its batch.
    pub(crate) fn voters(&self, mut from: i64) -> Result<Vec<(i64, Voters)>, ControllerError> {
        let mut found = Vec::new();
        while from < self.end_offset() {
            let bytes = self.read(from, READ_BYTES)?;
            let before = from;
            for view in batches(&bytes) {
                let view = view?;
                let set = voter_records::in_batch(&view).map_err(|reason| self.bad(reason))?;
                from = view.header.next_offset();
                found.extend(set.map(|set| (from, set)));
            }
            if from == before {
                return Err(self.bad(format!("the batch at offset {from} cannot be read")));
            }
        }
        Ok(found)
    }

    /// Feeds the batches of these offsets into a replay.
    pub(crate) fn replay(
        &self,
        offsets: Range<i64>,
        replay: &mut Replay,
    ) -> Result<(), ControllerError> {
        let (mut from, to) = (offsets.start, offsets.end);
        while from < to {
            let Some(slice) = self.log.read(from, READ_BYTES, to, true)? else {
                return Err(self.bad(format!(
                    "no records at offset {from}, but the log end offset is {to}"
                )));
            };
            let bytes = slice.read()?;
            let mut walked = 0;
            for view in batches(&bytes) {
                let view = view?;
                view.check_crc()?;
                let whole = bytes.slice(walked..walked + view.header.size());
                walked += view.header.size();
                if view.header.next_offset() <= from {
                    continue;
                }
                if view.header.base_offset > from {
                    return Err(self.bad(format!(
                        "offsets {from} to {} are missing; restore their segment from a backup",
                        view.header.base_offset - 1
                    )));
                }
                if !view.header.is_control() {
                    replay.batch(
                        decode_records(&whole)?,
                        view.header.last_offset(),
                        view.header.leader_epoch,
                    )?;
                }
                from = view.header.next_offset();
            }
            if walked == 0 {
                return Err(self.bad(format!("the batch at offset {from} cannot be read")));
            }
        }
        Ok(())
    }

    /// Deletes whole segments below this offset, which a snapshot covers.
    pub(crate) fn delete_below(&self, offset: i64) -> Result<(), ControllerError> {
        self.log.advance_log_start(offset)?;
        Ok(())
    }

    /// Replaces the log by an empty one that starts where a snapshot ends: everything in it is in
    /// the snapshot, or was never committed.
    pub(crate) fn start_at(&mut self, end: LogEnd) -> Result<(), ControllerError> {
        self.synced.lower(0)?;
        self.log.truncate_fully_and_start_at(end.offset)?;
        self.sync().map(|_| ())
    }

    /// Closes the log for good.
    pub(crate) fn close(&mut self) -> Result<(), ControllerError> {
        self.log.close_clean()?;
        self.synced.reached(self.log.log_end_offset())?;
        self.synced.sync()
    }

    pub(crate) fn bad(&self, reason: String) -> ControllerError {
        ControllerError::BadFile {
            path: self.dir.clone(),
            reason,
        }
    }
}

/// The metadata records of one batch.
pub(crate) fn decode_records(batch: &Bytes) -> Result<Vec<Record>, ControllerError> {
    let mut decoded = Vec::new();
    for record in records(batch, RECORD_BYTES_MAX)? {
        let value = record?.value.unwrap_or_default();
        decoded.push(Record::decode(value)?);
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch() -> Vec<u8> {
        let mut batch = BatchBuilder::new();
        batch.add(1, None, Some(b"value"), &[]);
        batch.build().unwrap()
    }

    /// The replay of some records depends on the format level, and nodes must agree on the image
    /// whether they start from the log or from a snapshot.
    #[test]
    fn the_log_of_each_release_gives_the_image_of_its_snapshot() {
        let releases = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/releases");
        for name in [
            "59f14b2/source",
            "4652932/source",
            "4652932/nodes-source",
            "c2014736/failback-tarn",
            "2c6efc13/failback-tarn",
            "fa04d19e/copies-tarn",
            "7c0e33cb/copies-tarn",
            "89414a92/copies-tarn",
            "89414a92/unfinished-tarn",
        ] {
            let root = tempfile::tempdir().unwrap();
            let mut tar = std::process::Command::new("tar");
            tar.arg("-xzf").arg(format!("{releases}/{name}.tar.gz"));
            assert!(tar.current_dir(root.path()).status().unwrap().success());
            let settings = Settings::single(1, "cluster", root.path().join("data"));
            let journal = Journal::open(&settings, 1).unwrap();
            let snapshot = crate::snapshot::load_newest(journal.dir())
                .unwrap()
                .unwrap();
            let mut replay = Replay::new(tarn_metadata::Image::default());
            journal.replay(0..snapshot.end.offset, &mut replay).unwrap();
            assert_eq!(
                replay.finish().0.to_records(),
                snapshot.image.to_records(),
                "{name}"
            );
        }
    }

    #[test]
    fn the_log_is_readable_while_partitions_hold_all_their_open_files() {
        let root = tempfile::tempdir().unwrap();
        let settings = Settings::single(1, "cluster", root.path());
        let mut journal = Journal::open(&settings, 1).unwrap();
        journal.append(batch(), 1, 1).unwrap();
        journal.sync().unwrap();

        // The limit is global, but no other test of this crate opens a partition.
        tarn_log::set_open_files_max(16);
        let options = OpenOptions {
            clean_shutdown: false,
            recovery_point: None,
            log_start_offset: 0,
            high_watermark: 0,
            topic_id: None,
            now_ms: 1,
            dir_state: LogDirState::detached(root.path()),
        };
        let read_partition = |index| {
            let dir = root.path().join(format!("t-{index}"));
            let log = PartitionLog::open(&dir, LogConfig::default(), options.clone())?;
            log.append_as_leader(&mut batch(), LeaderEpoch(1), AppendOrigin::Internal, 1)?;
            log.flush()?;
            let slice = log.read(0, 1, 1, true)?;
            Ok::<_, LogError>((log, slice))
        };
        let held: Vec<_> = (0..17).map(read_partition).collect();
        let is_short = |it: &Result<_, _>| matches!(it, Err(LogError::Shortage { .. }));
        assert!(held.iter().any(is_short));

        assert_eq!(journal.read(0, 1).unwrap().len(), batch().len());
    }
}
