//! Brings a manifest up to date with a log, and uploads the objects that it needs for that.
//!
//! The log's states are taken in their order, from the local archive and last from the log itself.
//! For each, the objects that no longer match are removed, and the offsets without an object are
//! uploaded. So a new leader, a truncation and a compaction need no special handling.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tarn_log::{LogError, LogView, PartitionLog, RemovalKind};
use tarn_records::Crc32c;
use tarn_types::TimeMs;
use tokio::task::{JoinSet, spawn_blocking};

use crate::buffers::UploadBuffers;
use crate::error::ArchiveError;
use crate::folder::PartitionFolder;
use crate::manifest::{EarlyAbort, Manifest, Object, ObjectId};

/// The size of an object, unless one batch is larger. It is written and read with one request.
pub const OBJECT_BYTES: usize = 16 << 20;
/// Small objects at the end of a log are uploaded again with the next batches, up to this share of
/// a full one. A slow partition would otherwise get an object for every upload.
const MERGED_SHARE: u64 = 4;
/// Each removal has a millisecond of its own, so a burst of them can run ahead of the clock.
const REMOVAL_LEAD_MS_MAX: i64 = 1_000;

/// One upload of one partition.
#[derive(Clone, Debug)]
pub struct Upload {
    /// What all uploads share.
    pub buffers: Arc<UploadBuffers>,
    /// Where the objects go.
    pub folder: PartitionFolder,
    /// The leader's log.
    pub log: Arc<PartitionLog>,
    /// The sequence number of the manifest that is being built.
    pub sequence: i64,
    /// Whether what the log has removed is uploaded too.
    pub keeps_history: bool,
    /// Whether an object that the log start offset has passed in part is written again.
    pub erases: bool,
    /// Whether the log is uploaded again, because objects of its predecessor may be lost.
    pub replaces: bool,
    /// It begins no further object after this many bytes. With 0, it only removes objects.
    pub bytes_max: u64,
    /// Epoch ms.
    pub now_ms: i64,
}

/// The result of an upload.
#[derive(Clone, Debug)]
pub struct Uploaded {
    /// It is not stored yet.
    pub manifest: Manifest,
    /// The log start offset that it knows.
    pub log_start_offset: i64,
    /// Its current objects have the log up to this offset.
    pub end_offset: i64,
    /// Its current objects match the log as it is.
    pub is_compared: bool,
    /// It has every state of the log up to `now_ms`.
    pub is_complete: bool,
    /// The objects that it has written. A later state may have replaced some of them.
    pub written: Vec<ObjectId>,
}

/// Offsets without an object.
#[derive(Clone, Debug)]
struct Gap {
    offsets: Range<i64>,
    bytes: u64,
    /// The time from which its objects belong to the log.
    since_ms: i64,
    /// Those of the objects that were merged into it. The log may not know them.
    early_aborts: Vec<EarlyAbort>,
}

/// A state of the log.
#[derive(Debug)]
struct State {
    view: LogView,
    /// It lasted until this time.
    until_ms: i64,
    is_current: bool,
    /// The offsets that must have objects.
    offsets: Range<i64>,
    /// The objects below it cannot be compared, or are the only copy.
    trusted_below: i64,
}

impl State {
    /// Whether the view has the batches of `object`. `None` if neither has any.
    fn has(&self, object: &Object) -> Result<Option<bool>, LogError> {
        let (view, offsets) = (&self.view, object.offsets.clone());
        if offsets.end > view.end_offset() {
            return Ok(Some(false));
        }
        let Some((base_offset, crc)) = object.last_batch else {
            let is_empty = object.bytes == 0 && view.size_bytes(offsets)? == 0;
            return Ok((!is_empty).then_some(false));
        };
        let last_epoch = object.epochs.last().map(|it| it.0);
        let last = view.batch_from(base_offset)?;
        let is_same = last.is_some_and(|it| {
            (it.base_offset, it.crc, Some(it.leader_epoch)) == (base_offset, crc, last_epoch)
        });
        let may_be_compacted = view.compacted_to() > 0 && offsets.start >= view.start_offset();
        Ok(Some(
            is_same && (!may_be_compacted || view.size_bytes(offsets)? == object.bytes),
        ))
    }

    /// Removes the current objects that differ from the view.
    fn compare(&self, manifest: &mut Manifest) -> Result<(), LogError> {
        let (since_ms, mut kept) = (manifest.captured_ms + 1, Vec::new());
        while let Some(object) = manifest
            .current
            .pop_if(|it| it.offsets.end > self.trusted_below)
        {
            let has = self.has(&object)?;
            if has != Some(false) {
                kept.push(object);
                // Without a cleaner, equal batches have equal logs before them.
                if has == Some(true) && self.view.compacted_to() == 0 {
                    break;
                }
                continue;
            }
            if object.offsets.start < self.trusted_below {
                let mut front = object.clone();
                (front.offsets.end, front.times.start) = (self.trusted_below, since_ms);
                front
                    .early_aborts
                    .retain(|it| it.marker_offset < self.trusted_below);
                front.last_batch = None;
                kept.push(front);
            }
            manifest.remove(object, since_ms);
        }
        manifest.current.extend(kept.into_iter().rev());
        Ok(())
    }

    fn gaps(&self, manifest: &Manifest) -> Result<Vec<Gap>, LogError> {
        let (
            mut gaps,
            Range {
                start: mut next,
                end,
            },
        ) = (Vec::new(), self.offsets.clone());
        let taken = manifest.current.iter().map(|it| it.offsets.clone());
        for offsets in taken.chain(std::iter::once(end..end)) {
            let gap = next..offsets.start.min(end);
            if !gap.is_empty() {
                gaps.push(Gap {
                    bytes: self.view.size_bytes(gap.clone())?,
                    offsets: gap,
                    since_ms: manifest.captured_ms + 1,
                    early_aborts: Vec::new(),
                });
            }
            next = next.max(offsets.end);
        }
        Ok(gaps)
    }

    /// Extends `gap` over the last objects while each is at most twice as large as it.
    fn merge(&self, manifest: &mut Manifest, gap: &mut Gap, bytes_max: u64) {
        let Manifest {
            current, removed, ..
        } = manifest;
        let is_mergeable = |gap: &Gap, it: &Object| {
            let overlaps =
                |old: &Object| old.times.end > it.times.start && old.offsets.end > it.offsets.start;
            it.offsets.end == gap.offsets.start
                && it.offsets.start >= self.offsets.start
                && it.bytes <= 2 * gap.bytes
                && it.bytes + gap.bytes <= bytes_max
                && it.compacted_to == self.view.compacted_to()
                && (it.last_batch.is_some() || it.bytes == 0)
                && !removed.iter().any(overlaps)
        };
        while let Some(object) = current.pop_if(|it| is_mergeable(gap, it)) {
            gap.offsets.start = object.offsets.start;
            gap.bytes += object.bytes;
            gap.since_ms = gap.since_ms.min(object.times.start);
            gap.early_aborts.extend(object.early_aborts);
        }
    }
}

impl Upload {
    /// Uploads what `manifest` lacks. After an error, the objects that were written are garbage.
    pub async fn run(&self, mut manifest: Manifest) -> Result<Uploaded, ArchiveError> {
        let (mut written, mut left) = (Vec::new(), self.bytes_max);
        loop {
            let upload = self.clone();
            let planned = spawn_blocking(move || upload.plan(manifest)).await??;
            let (state, gaps) = (Arc::new(planned.1), planned.2);
            manifest = planned.0;
            let (objects, is_complete) = self.fill(&state, gaps, &mut left).await?;
            written.extend(objects.iter().filter(|it| it.bytes > 0).map(|it| it.id));
            manifest.current.extend(objects);
            manifest.current.sort_by_key(|it| it.offsets.start);
            if is_complete {
                manifest.captured_ms = manifest.captured_ms.max(state.until_ms);
            }
            if state.is_current {
                self.follow_log_start(&mut manifest, &state);
            }
            if state.until_ms == self.now_ms || !is_complete {
                let start = manifest.start_offset.max(state.offsets.start);
                let last = manifest.contiguous_from(start).last();
                return Ok(Uploaded {
                    log_start_offset: manifest.start_offset,
                    end_offset: last.map_or(start, |it| it.offsets.end),
                    manifest,
                    is_compared: state.is_current,
                    is_complete,
                    written,
                });
            }
        }
    }

    /// The time of the first truncation or compaction that `manifest` has not captured.
    fn next_change(&self, manifest: &Manifest) -> Option<i64> {
        let times = manifest.captured_ms + 2..=self.latest_ms() + REMOVAL_LEAD_MS_MAX;
        let key = self.log.archive_key()?;
        self.log.dir_state().removals().with(&key, |all| {
            let changes = all.iter().filter(|it| it.kind != RemovalKind::Deleted);
            changes.map(|it| it.time_ms).find(|it| times.contains(it))
        })
    }

    /// The log can change while it is being uploaded, and so after `now_ms`.
    fn latest_ms(&self) -> i64 {
        self.now_ms.max(tarn_types::now_ms())
    }

    /// The first state of the log that `manifest` has not captured. Blocks on disk.
    fn next_state(&self, manifest: &Manifest, keeps_history: bool) -> Result<State, LogError> {
        let log = &self.log;
        let (log_start, local_start) = (log.log_start_offset(), log.local_start_offset());
        let protected = if log_start < local_start {
            local_start
        } else {
            0
        };
        let start = match keeps_history {
            true => manifest.start_offset.min(log_start),
            false => log_start,
        };
        let (start, high_watermark) = (start.max(protected), log.high_watermark());
        // In this order, so that no change that the view has is overlooked.
        let current = log.view(TimeMs(i64::MAX), start)?;
        let change_ms = self.next_change(manifest).filter(|_| keeps_history);
        let (view, end) = match change_ms {
            Some(time_ms) => (log.view(TimeMs(time_ms - 1), start)?, i64::MAX),
            None => (current, high_watermark),
        };
        Ok(State {
            until_ms: change_ms.map_or(self.now_ms, |it| self.now_ms.min(it - 1)),
            is_current: change_ms.is_none(),
            offsets: start.max(view.start_offset())..end.min(view.exact_end_offset()),
            trusted_below: protected.max(view.start_offset()),
            view,
        })
    }

    /// Blocks on disk.
    fn plan(&self, mut manifest: Manifest) -> Result<(Manifest, State, Vec<Gap>), LogError> {
        let state = match self.next_state(&manifest, self.keeps_history) {
            // That must not keep the log itself out of the bucket.
            Err(error @ (LogError::Missing { .. } | LogError::Damaged { .. })) => {
                tracing::error!(%error, "skipping a corrupt part of the local archive");
                self.next_state(&manifest, false)?
            }
            state => state?,
        };
        if self.replaces && state.is_current {
            for object in std::mem::take(&mut manifest.current) {
                manifest.remove(object, manifest.captured_ms + 1);
            }
        }
        state.compare(&mut manifest)?;
        let start = state.offsets.start;
        if self.erases && self.bytes_max > 0 && start >= state.trusted_below {
            manifest.current.retain(|it| it.offsets.start >= start);
        }
        let mut gaps = state.gaps(&manifest)?;
        if let [gap] = &mut gaps[..]
            && gap.bytes < self.bytes_max
        {
            state.merge(
                &mut manifest,
                gap,
                self.buffers.object_bytes() as u64 / MERGED_SHARE,
            );
        }
        state.view.check_current()?;
        Ok((manifest, state, gaps))
    }

    /// Uploads gaps while `left` allows it, and returns whether all are filled. A gap that fits
    /// into one object is always filled, because it may have replaced objects.
    async fn fill(
        &self,
        state: &Arc<State>,
        gaps: Vec<Gap>,
        left: &mut u64,
    ) -> Result<(Vec<Object>, bool), ArchiveError> {
        let (mut objects, mut requests, mut is_complete) = (Vec::new(), JoinSet::new(), true);
        for mut gap in gaps {
            while !gap.offsets.is_empty() && is_complete {
                let size = gap.bytes.min(self.buffers.object_bytes() as u64);
                if *left == 0 && (self.bytes_max == 0 || size < gap.bytes) {
                    is_complete = false;
                    break;
                }
                let memory = self.buffers.reserve(gap.bytes).await;
                while let Some(done) = requests.try_join_next() {
                    done??;
                }
                let (upload, state, rest) = (self.clone(), state.clone(), gap.clone());
                let (object, bytes) = spawn_blocking(move || upload.read(&state, &rest)).await??;
                gap.offsets.start = object.offsets.end;
                gap.bytes = gap.bytes.saturating_sub(object.bytes);
                *left = left.saturating_sub(object.bytes);
                if object.bytes > 0 {
                    let (folder, id) = (self.folder.clone(), object.id);
                    requests.spawn(async move {
                        folder.put_object(id, bytes).await?;
                        drop(memory);
                        Ok::<_, ArchiveError>(())
                    });
                }
                objects.push(object);
            }
        }
        while let Some(done) = requests.join_next().await {
            done??;
        }
        Ok((objects, is_complete))
    }

    /// The first object of a gap. Blocks on disk.
    fn read(&self, state: &State, gap: &Gap) -> Result<(Object, Bytes), ArchiveError> {
        let (view, Range { start, end }) = (&state.view, gap.offsets.clone());
        let size = view.read_size(start..end, self.buffers.object_bytes())?;
        let mut buffer = self.buffers.take(size).map_err(|error| {
            ArchiveError::Request(format!("cannot allocate {size} bytes: {error}").into())
        })?;
        let mut object = Object {
            id: ObjectId::new(self.sequence),
            offsets: start..end,
            times: gap.since_ms..i64::MAX,
            bytes: 0,
            crc: 0,
            last_batch: None,
            max_timestamp: -1,
            compacted_to: view.compacted_to(),
            epochs: Vec::new(),
            early_aborts: gap.early_aborts.clone(),
        };
        let (mut crc, mut next_offset) = (Crc32c::new(), end);
        let len = view.read(start..end, buffer.as_mut(), &mut |batch| {
            // The bucket may become the only copy.
            batch.check_crc()?;
            crc.update(batch.bytes);
            let header = batch.header;
            if object
                .epochs
                .last()
                .is_none_or(|it| it.0 != header.leader_epoch)
            {
                object
                    .epochs
                    .push((header.leader_epoch, header.base_offset));
            }
            object.last_batch = Some((header.base_offset, header.crc));
            object.max_timestamp = object.max_timestamp.max(header.max_timestamp);
            next_offset = header.next_offset();
            Ok(())
        })?;
        (object.bytes, object.crc) = (len as u64, crc.value());
        if object.bytes < gap.bytes {
            object.offsets.end = next_offset;
        }
        if object.max_timestamp < 0 && object.bytes > 0 {
            object.max_timestamp = self.now_ms;
        }
        let spanning = self.log.aborted_transactions(start..start)?;
        object
            .early_aborts
            .extend(spanning.iter().map(|it| EarlyAbort {
                producer_id: it.producer_id,
                first_offset: it.first_offset,
                marker_offset: it.last_offset,
            }));
        let (aborts, end) = (&mut object.early_aborts, object.offsets.end);
        aborts.retain(|it| it.first_offset < start && (start..end).contains(&it.marker_offset));
        aborts.sort_by_key(|it| (it.marker_offset, it.first_offset));
        aborts.dedup_by_key(|it| it.marker_offset);
        view.check_current()?;
        Ok((object, buffer.into_bytes(len)))
    }

    /// Removes the objects that the log start offset has passed.
    fn follow_log_start(&self, manifest: &mut Manifest, state: &State) {
        let uploaded = manifest.contiguous_from(state.offsets.start).last();
        let uploaded = uploaded.map_or(state.offsets.start, |it| it.offsets.end);
        // The log start offset may have moved after `now_ms`, and a point may lie in between.
        let (start, time_ms) = (self.log.log_start_offset(), self.latest_ms());
        manifest.start_offset = start.min(uploaded);
        let passed = manifest
            .current
            .partition_point(|it| it.offsets.end <= start);
        for object in Vec::from_iter(manifest.current.drain(..passed)) {
            manifest.remove(object, time_ms + 1);
        }
    }
}
