//! Builds a [snapshot](super::snapshot) from archived batches and segments. Opening it checks every
//! batch, and builds the indexes, leader epochs and producer state. Every method blocks on disk.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::ops::Range;
use std::sync::Arc;

use tarn_records::batches;

use super::PartitionLog;
use super::snapshot::{SnapshotInfo, Workspace, check_space, failed};
use super::view::LogView;
use crate::config::{LogConfig, OpenOptions};
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::file_io::copy_synced;
use crate::partition_metadata::{self, PartitionMetadata};
use crate::{checkpoint, names, private};

/// The size of the segments that are written from batches.
const SEGMENT_BYTES: u64 = 128 << 20;

/// A segment that is being written.
#[derive(Debug)]
struct OpenSegment {
    file: File,
    base_offset: i64,
    bytes: u64,
}

/// A log that is being restored. Add batches in ascending order. Dropping it discards the work.
#[derive(Debug)]
pub struct RestoredLog {
    workspace: Workspace,
    dir: Arc<LogDirState>,
    topic_id: String,
    base_offsets: BTreeSet<i64>,
    open: Option<OpenSegment>,
    info: SnapshotInfo,
}

impl RestoredLog {
    /// Begins the log of a partition whose topic does not exist yet.
    pub fn begin(
        dir: &Arc<LogDirState>,
        topic: &str,
        topic_id: &str,
        partition: i32,
    ) -> Result<RestoredLog, LogError> {
        Ok(RestoredLog {
            workspace: Workspace::create(dir.path(), topic, topic_id, partition)?,
            dir: Arc::clone(dir),
            topic_id: topic_id.to_owned(),
            base_offsets: BTreeSet::new(),
            open: None,
            info: SnapshotInfo::default(),
        })
    }

    /// Adds those of the batches that end in `offsets`.
    pub fn add_batches(&mut self, bytes: &[u8], offsets: Range<i64>) -> Result<(), LogError> {
        let folder = self.workspace.folder().to_path_buf();
        check_space(&folder, bytes.len() as u64).map_err(failed(&folder))?;
        let mut unwritten = 0..0;
        for batch in batches(bytes) {
            let batch = batch?;
            let (last, end) = (
                batch.header.last_offset(),
                batch.position + batch.bytes.len(),
            );
            if !offsets.contains(&last) {
                continue;
            }
            let fits = |it: &OpenSegment| {
                it.bytes < SEGMENT_BYTES && last - it.base_offset <= i64::from(i32::MAX)
            };
            if unwritten.end != batch.position || !self.open.as_ref().is_some_and(fits) {
                self.write(&bytes[unwritten])?;
                unwritten = batch.position..batch.position;
            }
            if !self.open.as_ref().is_some_and(fits) {
                self.roll(batch.header.base_offset)?;
            }
            unwritten.end = end;
        }
        self.write(&bytes[unwritten])
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), LogError> {
        if let Some(open) = &mut self.open {
            let written = open.file.write_all(bytes);
            written.map_err(failed(self.workspace.folder()))?;
            open.bytes += bytes.len() as u64;
            self.info.copied_bytes += bytes.len() as u64;
        }
        Ok(())
    }

    fn roll(&mut self, base_offset: i64) -> Result<(), LogError> {
        let path = names::segment_file(self.workspace.folder(), base_offset, names::LOG);
        self.base_offsets.insert(base_offset);
        self.open = Some(OpenSegment {
            file: private::create_file(&path).map_err(failed(&path))?,
            base_offset,
            bytes: 0,
        });
        Ok(())
    }

    /// Adds the batches of `view` that end in `offsets`. Whole closed segments are linked.
    pub fn add_view(&mut self, view: &LogView, offsets: Range<i64>) -> Result<(), LogError> {
        let folder = self.workspace.folder();
        for part in view.slice(offsets)? {
            let Some(first) = part.first_batch()? else {
                continue;
            };
            let (segment, len) = (&part.segment, part.len());
            let target = names::segment_file(folder, first.base_offset, names::LOG);
            self.base_offsets.insert(first.base_offset);
            segment.log.write_buffer()?;
            let link = || self.dir.try_hard_link(segment.log.path(), &target);
            if !part.is_active && len == segment.size() && link().map_err(failed(folder))? {
                self.info.linked_bytes += len;
                continue;
            }
            let copy = || {
                check_space(folder, len)?;
                let mut file = File::open(segment.log.path())?;
                file.seek(SeekFrom::Start(part.bytes.start))?;
                copy_synced(&file, &target, len)
            };
            copy().map_err(failed(folder))?;
            self.info.copied_bytes += len;
        }
        self.open = None;
        view.check_current()
    }

    /// A log starts at its first segment, but compaction may have removed the first batches.
    fn extend_back_to(&mut self, start_offset: i64) -> Result<(), LogError> {
        let mut bases = self.base_offsets.iter().copied();
        let Some(first) = bases.next().filter(|first| *first > start_offset) else {
            return Ok(());
        };
        if bases
            .next()
            .is_none_or(|next| next - start_offset > i64::from(i32::MAX))
        {
            return self.roll(start_offset);
        }
        let folder = self.workspace.folder();
        let path = |base_offset| names::segment_file(folder, base_offset, names::LOG);
        std::fs::rename(path(first), path(start_offset)).map_err(failed(folder))
    }

    /// Makes it the log with `offsets`. `append` may add batches before it is published.
    pub fn finish(
        mut self,
        offsets: Range<i64>,
        now_ms: i64,
        append: impl FnOnce(&PartitionLog) -> Result<(), LogError>,
    ) -> Result<SnapshotInfo, LogError> {
        // The opening truncates no segment but the last, and this one fixes the log end offset.
        self.roll(offsets.end)?;
        self.extend_back_to(offsets.start)?;
        let folder = self.workspace.folder();
        let dir_state = LogDirState::detached(folder);
        let metadata = PartitionMetadata {
            topic_id: Some(self.topic_id.clone()),
            log_start: Some(offsets.start).filter(|start| *start > 0),
            ..PartitionMetadata::default()
        };
        let write = |name, bytes: Vec<u8>| dir_state.replace_file(&folder.join(name), &bytes, true);
        write(
            partition_metadata::FILE,
            metadata.format().unwrap_or_default(),
        )?;
        write(checkpoint::LEADER_EPOCHS, checkpoint::format_epochs(&[]))?;
        let options = OpenOptions {
            clean_shutdown: false,
            recovery_point: None,
            log_start_offset: offsets.start,
            high_watermark: offsets.end,
            topic_id: metadata.topic_id,
            now_ms,
            dir_state,
        };
        let log = PartitionLog::open(folder, LogConfig::default(), options)?;
        let bytes = self.info.linked_bytes + self.info.copied_bytes;
        if log.log_end_offset() != offsets.end || log.size_bytes() != bytes {
            return Err(LogError::Missing {
                path: folder.to_path_buf(),
                reason: "the archived segments do not form the expected log".to_owned(),
            });
        }
        append(&log)?;
        self.info.end_offset = log.close_as_snapshot(now_ms)?;
        self.workspace.publish()?;
        Ok(self.info)
    }
}
