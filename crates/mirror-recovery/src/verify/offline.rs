//! Compares the logs of two data directories, each Tarn's or Kafka's, without a broker. Reads
//! segments from their first byte, uses no index, and writes nothing. Blocks on disk.
//!
//! Not here: which partitions, threads and printing; those are the tool's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tarn_log::{ListedLog, list_logs};
use tarn_metadata::{DesiredState, Record, ResourceType};
use tarn_records::ControlType;
use tokio::sync::Semaphore;

use super::VerifiedPartition;
use super::batches::{Batches, Fault, FileRange, InFiles};
use super::compare::{Compaction, Comparison, Side, Stop, control_type, records};
use super::keys::{DroppedKeys, KEYS_MAX};

/// The folder of the metadata log.
const METADATA_FOLDER: &str = "__cluster_metadata-0";

/// How far the log of one directory reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogExtent {
    /// Its log start.
    pub start_offset: i64,
    /// Behind its last whole batch; −1 = not known.
    pub end_offset: i64,
    /// Offsets behind the part that both logs have; −1 = not known.
    pub longer_offsets: i64,
    /// The records in those, without markers; −1 = not known.
    pub longer_records: i64,
    /// This log was failed over where the logs diverge.
    pub is_failed_over: bool,
}

/// One partition of two directories.
#[derive(Clone, Debug, PartialEq)]
pub struct ComparedLogs {
    /// Of the part that both logs have. The first directory stands for the source.
    pub result: VerifiedPartition,
    /// Of each directory.
    pub extents: [LogExtent; 2],
}

/// Two data directories.
#[derive(Debug)]
pub struct Directories {
    logs: [BTreeMap<(String, i32), ListedLog>; 2],
    /// Topics that a metadata log has ever called compacted.
    compacted: BTreeSet<String>,
    /// For each directory, the offsets at which its partitions were failed over.
    failovers: [BTreeMap<(String, i32), i64>; 2],
    key_room: Arc<Semaphore>,
    opened_bytes: AtomicU64,
}

impl Directories {
    /// Lists both.
    ///
    /// # Errors
    /// A text that names the one that cannot be listed.
    pub fn list(roots: [&Path; 2]) -> Result<Directories, String> {
        let list = |root: &Path| {
            list_logs(root).map_err(|e| format!("Cannot list {}: {e}", root.display()))
        };
        Ok(Directories {
            logs: [list(roots[0])?, list(roots[1])?],
            compacted: roots.into_iter().flat_map(compacted_topics).collect(),
            failovers: roots.map(failover_offsets),
            key_room: Arc::new(Semaphore::new(KEYS_MAX)),
            opened_bytes: AtomicU64::new(0),
        })
    }

    /// Every topic and partition, with the bytes of its segments in each directory that has it.
    pub fn partitions(&self) -> BTreeMap<(String, i32), [Option<u64>; 2]> {
        let mut all = BTreeMap::new();
        for (side, logs) in self.logs.iter().enumerate() {
            for (key, log) in logs {
                let sizes = log
                    .segments
                    .iter()
                    .flat_map(fs::metadata)
                    .map(|it| it.len());
                all.entry(key.clone()).or_insert([None; 2])[side] = Some(sizes.sum());
            }
        }
        all
    }

    /// The index of a directory in which only the journal has some records of a partition.
    pub fn awaiting_replay(&self, key: &(String, i32)) -> Option<usize> {
        let mut sides = self.logs.iter();
        sides.position(|logs| logs.get(key).is_some_and(|log| log.awaits_replay))
    }

    /// The bytes of the segments that comparisons have come to.
    pub fn opened_bytes(&self) -> u64 {
        self.opened_bytes.load(Ordering::Relaxed)
    }

    /// Allows for compaction of a topic, whatever the directories say.
    pub fn assume_compacted(&mut self, topic: &str) {
        self.compacted.insert(topic.into());
    }

    /// Compares one partition from an offset on; `None` unless both directories have it.
    pub fn compare(&self, key: &(String, i32), from_offset: i64) -> Option<ComparedLogs> {
        let logs = [self.logs[0].get(key)?, self.logs[1].get(key)?];
        let starts = logs.map(|log| log.start_offset.max(from_offset).max(0));
        let start = starts[0].max(starts[1]);
        let is_compacted = self.compacted.contains(&key.0) || logs.iter().any(|it| it.is_cleaned);
        let mut comparison = Comparison {
            result: VerifiedPartition {
                topic: key.0.as_str().into(),
                partition_index: key.1,
                start_offset: start,
                next_offset: start,
                end_offset: i64::MAX,
                deleted_offsets: (starts[0] - starts[1]).abs(),
                ..Default::default()
            },
            may_be_rebatched: false,
            equal_records: 0,
            compaction: if is_compacted {
                Compaction::On
            } else {
                Compaction::Off
            },
            keys: DroppedKeys::new(self.key_room.clone()),
        };
        let mut buffers = (Vec::new(), Vec::new());
        let mut sides = [
            read(&logs[0].segments, &mut buffers.0, &self.opened_bytes),
            read(&logs[1].segments, &mut buffers.1, &self.opened_bytes),
        ];
        let mut extents = logs.map(|log| LogExtent {
            start_offset: log.start_offset,
            end_offset: -1,
            longer_offsets: -1,
            longer_records: -1,
            is_failed_over: false,
        });
        let failovers = self.failovers.each_ref().map(|it| it.get(key).copied());
        let outcome = compare_to_the_ends(&mut comparison, &mut sides, &mut extents, failovers);
        comparison.result.end_offset = comparison.result.next_offset;
        comparison.finish(outcome);
        let result = comparison.result;
        Some(ComparedLogs { result, extents })
    }
}

/// Returns the offset of the failover at which the logs diverge, if they do.
fn compare_up_to_failover(
    comparison: &mut Comparison,
    sides: &mut [InFiles<'_>; 2],
    failovers: [Option<i64>; 2],
) -> Result<Option<i64>, Stop> {
    let [first, second] = sides;
    let next_epoch = |log: &mut InFiles<'_>| Some(log.peek().ok()??.header.leader_epoch);
    let offsets: BTreeSet<i64> = failovers.into_iter().flatten().collect();
    for &offset in offsets.range(comparison.result.next_offset..) {
        comparison.result.end_offset = offset;
        comparison.run(first, second)?;
        // A failover starts a leader epoch; a log that continues in the same one is a copy.
        let is_copy = next_epoch(first).is_some_and(|epoch| next_epoch(second) == Some(epoch));
        if comparison.result.next_offset == offset && !is_copy {
            return Ok(Some(offset));
        }
    }
    comparison.result.end_offset = i64::MAX;
    comparison.run(first, second).map(|()| None)
}

fn compare_to_the_ends(
    comparison: &mut Comparison,
    sides: &mut [InFiles<'_>; 2],
    extents: &mut [LogExtent; 2],
    failovers: [Option<i64>; 2],
) -> Result<(), Stop> {
    let (walked, diverged_at) = match compare_up_to_failover(comparison, sides, failovers) {
        Ok(offset) => (Ok(()), offset),
        Err(stop) => (Err(stop), None),
    };
    if let Err(stop) = &walked
        && !matches!(stop, Stop::Differs(it) if it.kind != "damaged")
    {
        return walked;
    }
    let heads = sides
        .each_mut()
        .map(|it| it.peek().ok().flatten().map(|it| it.header));
    let (mut rests, mut resets) = (Ok(()), [None; 2]);
    for side in Side::BOTH {
        let (log, extent) = (&mut sides[side as usize], &mut extents[side as usize]);
        // A damaged length looks like a write that was cut off.
        if let (Some(torn), Some(whole)) = (log.torn, heads[side.other() as usize])
            && torn.crc == whole.crc
            && torn.length != whole.length
        {
            let fault = Fault::Damaged("the batch length is invalid".into());
            return Err(Stop::of_fault(whole.base_offset, side, fault));
        }
        let rest = read_rest(side, log, comparison, extent);
        rests = rests.and(rest.map(|found| resets[side as usize] = found));
    }
    // A reset that both have is from an earlier failover, and was copied since.
    let is_shared = resets[0] == resets[1];
    let is_rotten = matches!(&walked, Err(Stop::Differs(it)) if it.kind == "checksum");
    for (extent, failover) in extents.iter_mut().zip(failovers) {
        let by_metadata = failover.is_some() && failover == diverged_at;
        let by_reset = extent.is_failed_over && !is_shared;
        extent.is_failed_over = (by_metadata || by_reset) && !is_rotten;
    }
    match extents.iter().any(|it| it.is_failed_over) {
        true => rests,
        false => walked.and(rests).and_then(|()| comparison.keys.conclude()),
    }
}

/// Reads what a log has behind the common part. Gives the checksum of the first reset in it.
fn read_rest(
    side: Side,
    log: &mut InFiles<'_>,
    comparison: &mut Comparison,
    extent: &mut LogExtent,
) -> Result<Option<u32>, Stop> {
    // Before format 3, a failover is recognized by its ABORT markers and producer reset.
    let (mut records, mut only_aborts, mut reset) = (0, true, None);
    loop {
        let offset = log.offsets.start;
        let Some(batch) = log
            .peek()
            .map_err(|fault| Stop::of_fault(offset, side, fault))?
        else {
            break;
        };
        if batch.header.base_offset < offset {
            let fault = Fault::Damaged("the previous batch has higher offsets".into());
            let stop = Stop::of_fault(batch.header.base_offset, side, fault);
            return Err(stop.showing(side, batch.bytes));
        }
        let (header, kind) = (batch.header, control_type(&batch));
        if kind == Some(ControlType::MirrorPidReset) {
            extent.is_failed_over |= only_aborts;
            reset.get_or_insert(header.crc);
        }
        only_aborts &= kind == Some(ControlType::Abort) || header.record_count == 0;
        if !header.is_control() {
            records += i64::from(header.record_count);
        }
        comparison.keys.see(&batch)?;
        log.advance(&header);
    }
    extent.end_offset = log.offsets.start.max(extent.start_offset);
    extent.longer_offsets = (extent.end_offset - comparison.result.next_offset).max(0);
    extent.longer_records = records;
    Ok(reset)
}

fn read<'a>(files: &'a [PathBuf], buffer: &'a mut Vec<u8>, opened: &'a AtomicU64) -> InFiles<'a> {
    let mut files = files.iter();
    let next = move |_| {
        let Some(path) = files.next() else {
            return Ok(None);
        };
        let unreadable = |e| Fault::Unreadable(format!("cannot read {}: {e}", path.display()));
        let file = File::open(path).map_err(unreadable)?;
        let size = file.metadata().map_err(unreadable)?.len();
        opened.fetch_add(size, Ordering::Relaxed);
        Ok(Some(FileRange {
            file: Arc::new(file),
            bytes: 0..size,
            may_be_torn: files.len() == 0,
        }))
    };
    InFiles::new(0..0, buffer, Box::new(next))
}

fn compacted_topics(root: &Path) -> BTreeSet<String> {
    let mut topics = BTreeSet::new();
    replay_metadata(root, |record| {
        if let Record::Config(config) = record
            && config.resource_type == ResourceType::TOPIC.0
            && config.name == "cleanup.policy"
            && config
                .value
                .as_ref()
                .is_some_and(|it| it.contains("compact"))
        {
            topics.insert(config.resource_name.to_string());
        }
    });
    topics
}

/// Leaves out topics that are mirrors again.
fn failover_offsets(root: &Path) -> BTreeMap<(String, i32), i64> {
    let (mut names, mut mirrored, mut offsets) =
        (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    replay_metadata(root, |record| match record {
        Record::Topic(it) => {
            names.insert(it.topic_id, it.name.to_string());
        }
        Record::RemoveTopic(it) => {
            names.remove(&it.topic_id);
        }
        Record::MirrorMembership(it) if it.mirror_name.is_some() => {
            mirrored.insert(
                it.topic_id,
                it.desired_state != DesiredState::Stopped.code(),
            );
        }
        Record::MirrorPartition(it) => {
            offsets.insert((it.topic_id, it.partition_id), it.failover_offset);
        }
        _ => {}
    });
    offsets
        .into_iter()
        .filter(|((id, _), _)| mirrored.get(id) != Some(&true))
        .filter_map(|((id, index), offset)| Some(((names.get(&id)?.clone(), index), offset)))
        .collect()
}

/// Visits the snapshots, then the log. What cannot be read only makes the comparison stricter.
fn replay_metadata(root: &Path, mut visit: impl FnMut(Record)) {
    let entries = fs::read_dir(root.join(METADATA_FOLDER))
        .into_iter()
        .flatten()
        .flatten();
    let mut files: Vec<PathBuf> = entries.map(|it| it.path()).collect();
    files.retain(|file| {
        file.extension()
            .is_some_and(|it| it == "log" || it == "checkpoint")
    });
    files.sort_by(|a, b| (a.extension(), a).cmp(&(b.extension(), b)));
    let (mut buffer, opened) = (Vec::new(), AtomicU64::new(0));
    for file in files.chunks(1) {
        let mut log = read(file, &mut buffer, &opened);
        while let Ok(Some(batch)) = log.peek() {
            let header = batch.header;
            if !header.is_control() {
                let values = records(&batch)
                    .into_iter()
                    .flatten()
                    .filter_map(|it| it.value);
                values.flat_map(Record::decode).for_each(&mut visit);
            }
            log.advance(&header);
        }
    }
}
