//! Brings a manifest up to date with a log, and uploads the objects that it needs for that.
//!
//! The log's states are taken in their order, from the local archive and last from the log itself.
//! For each, the objects that no longer match are removed, and the offsets without an object are
//! uploaded. So a new leader, a truncation and a compaction need no special handling.

pub(crate) mod state;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tarn_log::{LogError, LogView, PartitionLog, RemovalKind};
use tarn_records::Crc32c;
use tarn_types::TimeMs;
use tokio::task::{JoinError, JoinSet, spawn_blocking};

use self::state::{Gap, Relation, State, has_object};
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
/// An upload begins no further object after this time, so that a slow link commits its progress.
const COMMIT_AFTER: Duration = Duration::from_secs(30);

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
    /// A purge erases the records below this offset, which was the log start offset at its time.
    pub erases_below: Option<i64>,
    /// Whether the log is uploaded again, because objects of its predecessor may be lost.
    pub replaces: bool,
    /// No further object is begun after this many bytes. With 0, objects are only removed.
    pub bytes_max: u64,
    /// Epoch ms.
    pub now_ms: i64,
}

/// The result of an upload.
#[derive(Clone, Debug)]
pub struct Uploaded {
    /// The new manifest, which the caller stores.
    pub manifest: Manifest,
    /// The current objects have the log up to this offset.
    pub end_offset: i64,
    /// The current objects match the log as it is.
    pub is_compared: bool,
    /// The manifest has every state of the log up to `now_ms`.
    pub is_complete: bool,
    /// The objects of the log's predecessor have yet to be replaced.
    pub is_stale: bool,
    /// Why the upload ended early. The manifest has the objects that were finished.
    pub error: Option<ArchiveError>,
}

impl Uploaded {
    /// The new end of a tier that had the offsets `old`. No upload fills a gap below an evicted
    /// segment, so the tier does not grow beyond a gap, even if the log start offset has passed it.
    pub fn tier_end(&self, old: &Range<i64>, log_start: i64) -> i64 {
        let limit = match self.is_compared {
            true => old.end.max(self.end_offset),
            false => old.end,
        };
        self.manifest.end_from(log_start).min(limit)
    }
}

/// What one state of the log needs.
struct Plan {
    manifest: Manifest,
    state: Arc<State>,
    gaps: Vec<Gap>,
    has_replaced: bool,
}

/// What is left of an upload's limits.
struct Budget {
    bytes: u64,
    deadline: Instant,
}

/// The objects that were stored for the gaps of one state.
#[derive(Default)]
struct Filled {
    objects: Vec<Object>,
    is_partial: bool,
    error: Option<ArchiveError>,
}

impl Filled {
    fn add(&mut self, request: Result<Result<Object, ArchiveError>, JoinError>) {
        match request.unwrap_or_else(|error| Err(error.into())) {
            Ok(object) => self.objects.push(object),
            Err(error) => {
                self.is_partial = true;
                self.error = Some(error);
            }
        }
    }
}

impl Upload {
    /// Uploads what `manifest` lacks, and fails only if nothing was finished. `written` gets the
    /// name of every object that may have been stored.
    pub async fn run(
        &self,
        mut manifest: Manifest,
        written: &mut Vec<ObjectId>,
    ) -> Result<Uploaded, ArchiveError> {
        let mut upload = self.clone();
        let mut budget = Budget {
            bytes: self.bytes_max,
            deadline: Instant::now() + COMMIT_AFTER,
        };
        let mut finished: Option<Uploaded> = None;
        loop {
            let uploaded = match upload.capture(manifest, &mut budget, written).await {
                Ok(uploaded) => uploaded,
                Err(error) => {
                    let mut finished = finished.ok_or_else(|| error.clone())?;
                    finished.is_complete = false;
                    finished.error = Some(error);
                    return Ok(finished);
                }
            };
            if !uploaded.is_complete || uploaded.manifest.captured_ms >= self.now_ms {
                return Ok(uploaded);
            }
            upload.replaces = uploaded.is_stale;
            upload.erases_below = None;
            manifest = uploaded.manifest.clone();
            finished = Some(uploaded);
        }
    }

    /// Uploads the first state that `manifest` lacks. `is_complete` refers to that state.
    async fn capture(
        &self,
        manifest: Manifest,
        budget: &mut Budget,
        written: &mut Vec<ObjectId>,
    ) -> Result<Uploaded, ArchiveError> {
        let upload = self.clone();
        let plan = spawn_blocking(move || upload.plan(manifest)).await??;
        let state = plan.state;
        let filled = self.fill(&state, plan.gaps, budget, written).await?;
        // This includes a merged gap, whose objects the manifest must not lose.
        if let Some(error) = &filled.error
            && filled.objects.is_empty()
        {
            return Err(error.clone());
        }
        let mut manifest = plan.manifest;
        manifest.current.extend(filled.objects);
        manifest.current.sort_by_key(|object| object.offsets.start);
        if !filled.is_partial {
            manifest.captured_ms = manifest.captured_ms.max(state.until_ms);
        }
        if state.until_ms == self.now_ms {
            self.follow_log_start(&mut manifest, &state);
        }
        Ok(Uploaded {
            end_offset: manifest.end_from(manifest.start_offset.max(state.offsets.start)),
            manifest,
            is_compared: state.is_current,
            is_complete: !filled.is_partial,
            is_stale: self.replaces && !plan.has_replaced,
            error: filled.error,
        })
    }

    /// The time of the first removal of these kinds from `from_ms` on.
    fn next_change(&self, from_ms: i64, kinds: &[RemovalKind]) -> Option<i64> {
        let times = from_ms..=self.latest_ms() + REMOVAL_LEAD_MS_MAX;
        let key = self.log.archive_key()?;
        self.log.dir_state().removals().with(&key, |all| {
            let mut changes = all.iter().filter(|removal| kinds.contains(&removal.kind));
            let next = changes.find(|removal| times.contains(&removal.time_ms))?;
            Some(next.time_ms)
        })
    }

    /// Whether the log differs from `state` by more than appends, deletions and compactions. A log
    /// that is compacted all the time is never found in its current state.
    fn is_truncated_after(&self, state: &State) -> bool {
        let truncation = self.next_change(state.until_ms + 1, &[RemovalKind::Truncated]);
        !state.is_current && truncation.is_some()
    }

    /// The log can change while it is being uploaded, and so after `now_ms`.
    fn latest_ms(&self) -> i64 {
        self.now_ms.max(tarn_types::now_ms())
    }

    /// The first state of the log that `manifest` has not captured. Blocks on disk.
    fn next_state(&self, manifest: &Manifest, keeps_history: bool) -> Result<State, LogError> {
        let log = &self.log;
        let log_start = log.log_start_offset();
        let local_start = log.local_start_offset();
        let remote_end = if log_start < local_start {
            local_start
        } else {
            0
        };
        let start = match keeps_history {
            true => manifest.start_offset.min(log_start),
            false => log_start,
        };
        let start = start.max(remote_end);
        let high_watermark = log.high_watermark();
        // In this order, so that no change that the view has is overlooked.
        let current = log.view(TimeMs(i64::MAX), start)?;
        let kinds = [RemovalKind::Truncated, RemovalKind::Compacted];
        let change_ms = self.next_change(manifest.captured_ms + 2, &kinds);
        let change_ms = change_ms.filter(|_| keeps_history);
        let (view, end) = match change_ms {
            Some(time_ms) => (log.view(TimeMs(time_ms - 1), start)?, i64::MAX),
            None => (current, high_watermark),
        };
        let relation = match change_ms {
            Some(_) => self.relation(&view, manifest)?,
            None => Relation::ReplicaIsNewer,
        };
        let trusted_above = match relation {
            Relation::ReplicaIsNewer => i64::MAX,
            Relation::SameLog => view.exact_end_offset(),
            Relation::ObjectsAreNewer => 0,
        };
        let end = end.min(view.exact_end_offset()).min(trusted_above);
        Ok(State {
            until_ms: change_ms.map_or(self.now_ms, |time_ms| self.now_ms.min(time_ms - 1)),
            is_current: change_ms.is_none(),
            offsets: start.max(view.start_offset())..end,
            trusted_below: remote_end.max(view.start_offset()),
            trusted_above,
            view,
        })
    }

    /// How `view`, the earlier state that follows `manifest`, relates to it. Blocks on disk.
    fn relation(&self, view: &LogView, manifest: &Manifest) -> Result<Relation, LogError> {
        let since_ms = manifest.captured_ms + 1;
        let next_truncation = |from_ms| self.next_change(from_ms, &[RemovalKind::Truncated]);
        let is_late = |truncation_ms: i64| -> Result<bool, LogError> {
            let time = TimeMs(truncation_ms - 1);
            let before = self.log.view(time, view.start_offset())?;
            Ok(Relation::of(&before, &manifest.current, true)? == Relation::ObjectsAreNewer)
        };
        // A replica that was moved away and back had no log in between, but its partition had.
        let follows_truncation =
            next_truncation(since_ms) == Some(since_ms) && view.end_offset() > 0;
        // After a late truncation, the replica is only behind.
        if follows_truncation && !is_late(since_ms)? {
            return Ok(Relation::ReplicaIsNewer);
        }
        let truncates_late = next_truncation(since_ms + 1).map_or(Ok(false), is_late)?;
        Relation::of(view, &manifest.current, truncates_late)
    }

    /// Blocks on disk.
    fn plan(&self, mut manifest: Manifest) -> Result<Plan, LogError> {
        let log_start = self.log.log_start_offset();
        let erased_below = self.erases_below.map(|offset| offset.min(log_start));
        manifest.start_offset = manifest.start_offset.max(erased_below.unwrap_or(0));
        let state = match self.next_state(&manifest, self.keeps_history) {
            // That must not keep the log itself out of the bucket.
            Err(error @ (LogError::Missing { .. } | LogError::Damaged { .. })) => {
                tracing::error!(%error, "skipping a corrupt part of the local archive");
                self.log.dir_state().removals().note_loss(self.now_ms);
                self.next_state(&manifest, false)?
            }
            state => state?,
        };
        let has_replaced = self.replaces && !self.is_truncated_after(&state);
        if has_replaced {
            for object in std::mem::take(&mut manifest.current) {
                manifest.remove(object, manifest.captured_ms + 1);
            }
        }
        state.compare(&mut manifest)?;
        manifest.note_truncation(state.view.end_offset());
        if let Some(offset) = erased_below {
            let can_rewrite = self.bytes_max > 0 && offset >= state.trusted_below;
            manifest.erase_below(offset, can_rewrite);
        }
        let mut gaps = state.gaps(&manifest)?;
        if let [gap] = &mut gaps[..]
            && gap.bytes < self.bytes_max
        {
            let merged_bytes_max = self.buffers.object_bytes() as u64 / MERGED_SHARE;
            state.merge(&mut manifest, gap, merged_bytes_max);
        }
        state.view.check_current()?;
        Ok(Plan {
            manifest,
            state: Arc::new(state),
            gaps,
            has_replaced,
        })
    }

    /// Uploads gaps until the budget is spent or a request fails. A gap that fits into one object
    /// ignores the budget, because it may have replaced objects.
    async fn fill(
        &self,
        state: &Arc<State>,
        gaps: Vec<Gap>,
        budget: &mut Budget,
        written: &mut Vec<ObjectId>,
    ) -> Result<Filled, ArchiveError> {
        let mut filled = Filled::default();
        let mut requests = JoinSet::new();
        for mut gap in gaps {
            while !gap.offsets.is_empty() && !filled.is_partial {
                let is_large = gap.bytes > self.buffers.object_bytes() as u64;
                if self.bytes_max == 0 || (budget.bytes == 0 && is_large) {
                    filled.is_partial = true;
                    break;
                }
                let memory = self.buffers.reserve(gap.bytes).await;
                let upload = self.clone();
                let state = state.clone();
                let rest = gap.clone();
                let read = move || upload.read(&state.view, &rest);
                let (object, bytes) = spawn_blocking(read).await??;
                gap.offsets.start = object.offsets.end;
                gap.bytes = gap.bytes.saturating_sub(object.bytes);
                budget.bytes = budget.bytes.saturating_sub(object.bytes);
                if Instant::now() >= budget.deadline {
                    budget.bytes = 0;
                }
                if object.bytes == 0 {
                    filled.objects.push(object);
                    continue;
                }
                written.push(object.id);
                let folder = self.folder.clone();
                requests.spawn(async move {
                    folder.put_object(object.id, bytes).await?;
                    drop(memory);
                    Ok(object)
                });
                while let Some(done) = requests.try_join_next() {
                    filled.add(done);
                }
            }
        }
        while let Some(done) = requests.join_next().await {
            filled.add(done);
        }
        Ok(filled)
    }

    /// Uploads the `lost` objects of `manifest` again, as far as this broker has their batches,
    /// and removes those that are complete again from `lost`.
    pub async fn repair(
        &self,
        manifest: &mut Manifest,
        lost: &mut BTreeSet<ObjectId>,
        written: &mut Vec<ObjectId>,
    ) -> Result<(), ArchiveError> {
        for objects in [&mut manifest.current, &mut manifest.removed] {
            let mut fronts = Vec::new();
            for object in objects.iter_mut() {
                if !lost.contains(&object.id) {
                    continue;
                }
                let _memory = self.buffers.reserve(object.bytes).await;
                let upload = self.clone();
                let old = object.clone();
                // An incomplete upload has objects of the state after the captured one.
                let time_ms = (object.times.end - 1).min(manifest.captured_ms + 1);
                let read = move || upload.read_again(&old, TimeMs(time_ms));
                let Some((mut new, bytes)) = spawn_blocking(read).await?? else {
                    continue;
                };
                if new.bytes == object.bytes && new.crc == object.crc {
                    self.folder.put_object(object.id, bytes).await?;
                    lost.remove(&object.id);
                    continue;
                }
                written.push(new.id);
                self.folder.put_object(new.id, bytes).await?;
                new.times = object.times.clone();
                fronts.extend(object.below(new.offsets.start));
                *object = new;
            }
            objects.extend(fronts);
            objects.sort_by_key(|object| object.offsets.start);
        }
        Ok(())
    }

    /// As much of the end of `object` as the log had at `time`. Blocks on disk.
    fn read_again(
        &self,
        object: &Object,
        time: TimeMs,
    ) -> Result<Option<(Object, Bytes)>, ArchiveError> {
        let view = match self.log.view(time, object.offsets.start) {
            Err(LogError::Missing { .. } | LogError::Damaged { .. }) => return Ok(None),
            view => view?,
        };
        if has_object(&view, object)? != Some(true) {
            return Ok(None);
        }
        let offsets = object.offsets.start.max(view.start_offset())..object.offsets.end;
        let gap = Gap {
            bytes: view.size_bytes(offsets.clone())?,
            offsets,
            since_ms: object.times.start,
            early_aborts: object.early_aborts.clone(),
        };
        let (new, bytes) = self.read(&view, &gap)?;
        Ok((new.offsets == gap.offsets).then_some((new, bytes)))
    }

    /// The first object of a gap. Blocks on disk.
    fn read(&self, view: &LogView, gap: &Gap) -> Result<(Object, Bytes), ArchiveError> {
        let mut gap = gap.clone();
        let start = gap.offsets.start;
        for aborted in self.log.aborted_transactions(start..start)? {
            gap.early_aborts.push(EarlyAbort {
                producer_id: aborted.producer_id,
                first_offset: aborted.first_offset,
                marker_offset: aborted.last_offset,
            });
        }
        read_object(
            &self.buffers,
            view,
            &gap,
            self.sequence,
            TimeMs(self.now_ms),
        )
    }

    /// Removes the objects that the log start offset has passed.
    fn follow_log_start(&self, manifest: &mut Manifest, state: &State) {
        let start = self.log.log_start_offset();
        if self.is_truncated_after(state) {
            return;
        }
        // The log start offset may have moved after `now_ms`, and a point may lie in between.
        let time_ms = self.latest_ms();
        manifest.start_offset = start.min(manifest.end_from(state.offsets.start));
        let passed = manifest
            .current
            .partition_point(|object| object.offsets.end <= start);
        for object in Vec::from_iter(manifest.current.drain(..passed)) {
            manifest.remove(object, time_ms + 1);
        }
    }
}

/// The first object of a gap. Blocks on disk.
pub(crate) fn read_object(
    buffers: &Arc<UploadBuffers>,
    view: &LogView,
    gap: &Gap,
    sequence: i64,
    TimeMs(now_ms): TimeMs,
) -> Result<(Object, Bytes), ArchiveError> {
    let Range { start, end } = gap.offsets;
    let size = view.read_size(start..end, buffers.object_bytes())?;
    let mut buffer = buffers.take(size).map_err(|error| {
        ArchiveError::Request(format!("cannot allocate {size} bytes: {error}").into())
    })?;
    let mut object = Object {
        id: ObjectId::new(sequence),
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
    let mut crc = Crc32c::new();
    let mut next_offset = end;
    let len = view.read(start..end, buffer.as_mut(), &mut |batch| {
        // The bucket may become the only copy.
        batch.check_crc()?;
        crc.update(batch.bytes);
        let header = batch.header;
        let last_epoch = object.epochs.last().map(|(epoch, _)| *epoch);
        if last_epoch != Some(header.leader_epoch) {
            object
                .epochs
                .push((header.leader_epoch, header.base_offset));
        }
        object.last_batch = Some((header.base_offset, header.crc));
        object.max_timestamp = object.max_timestamp.max(header.max_timestamp);
        next_offset = header.next_offset();
        Ok(())
    })?;
    object.bytes = len as u64;
    object.crc = crc.value();
    if object.bytes < gap.bytes {
        object.offsets.end = next_offset;
    }
    if object.max_timestamp < 0 && object.bytes > 0 {
        object.max_timestamp = now_ms;
    }
    let end = object.offsets.end;
    let aborts = &mut object.early_aborts;
    aborts.retain(|it| it.first_offset < start && (start..end).contains(&it.marker_offset));
    aborts.sort_by_key(|it| (it.marker_offset, it.first_offset));
    aborts.dedup_by_key(|it| it.marker_offset);
    view.check_current()?;
    Ok((object, buffer.into_bytes(len)))
}
