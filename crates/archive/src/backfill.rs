//! Adds earlier states of a log to a manifest whose leaders did not have them. It changes nothing
//! about other times, or about the log as it is.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use tarn_log::{LogError, LogView};
use tarn_types::{TimeMs, now_ms};
use tokio::task::spawn_blocking;

use crate::buffers::UploadBuffers;
use crate::error::ArchiveError;
use crate::folder::PartitionFolder;
use crate::manifest::{Manifest, Object};
use crate::upload::read_object;
use crate::upload::state::{Gap, has_object};

/// The next manifest of a partition. It is valid after every step, also after one that fails.
#[derive(Debug)]
pub struct Backfill {
    /// What its uploads share.
    pub buffers: Arc<UploadBuffers>,
    /// Where the objects go.
    pub folder: PartitionFolder,
    /// The committed manifest, with what has been added.
    pub manifest: Manifest,
    /// Its sequence number.
    pub sequence: i64,
    /// Each step ends with the first object that is finished after this time.
    pub deadline: Instant,
}

fn overlap(first: &Range<i64>, second: &Range<i64>) -> Range<i64> {
    first.start.max(second.start)..first.end.min(second.end)
}

/// Those of `objects` that have the batches of `view`, with the last one first. Blocks on disk.
fn matching(view: &LogView, objects: Vec<Object>) -> Result<Vec<Object>, LogError> {
    let mut found = Vec::new();
    for object in objects {
        let is_comparable = object.compacted_to <= view.compacted_to()
            && (view.compacted_to() == 0 || object.offsets.start >= view.start_offset());
        if is_comparable && has_object(view, &object)? == Some(true) {
            found.push(object);
        }
    }
    found.sort_by_key(|object| -object.offsets.start);
    Ok(found)
}

impl Backfill {
    /// Makes `offsets` of `view` the log at `times`, unless the deadline comes first.
    pub async fn add_state(
        &mut self,
        view: &Arc<LogView>,
        offsets: Range<i64>,
        times: Range<i64>,
    ) -> Result<(), ArchiveError> {
        let mut stored = Vec::from_iter(self.manifest.objects().cloned());
        stored.retain(|object| !overlap(&object.offsets, &offsets).is_empty());
        let shared = view.clone();
        let mut stored = spawn_blocking(move || matching(&shared, stored)).await??;
        let mut state = Vec::new();
        let mut next = offsets.start;
        while next < offsets.end {
            let object = match stored.pop_if(|object| object.offsets.start <= next) {
                Some(object) if object.offsets.end <= next => continue,
                Some(object) => object,
                None => {
                    let end = stored
                        .last()
                        .map_or(offsets.end, |later| later.offsets.start);
                    let object = self.upload(view, next..end, times.end).await?;
                    if object.bytes > 0 && object.offsets.end < offsets.end && self.is_over() {
                        return Ok(());
                    }
                    object
                }
            };
            next = object.offsets.end;
            state.push(object);
        }
        view.check_current()?;
        self.manifest.overlay(&times, &offsets, state);
        Ok(())
    }

    /// Adds those of `offsets` that no object has. They were written and deleted within `times`.
    pub async fn add_deleted(
        &mut self,
        view: &Arc<LogView>,
        offsets: Range<i64>,
        times: Range<i64>,
    ) -> Result<(), ArchiveError> {
        while let Some(gap) = self.manifest.first_gap(offsets.clone(), times.start - 1) {
            self.upload(view, gap, times.end.max(times.start)).await?;
            if self.is_over() {
                break;
            }
        }
        Ok(())
    }

    /// Whether the manifest should be committed now.
    pub fn is_over(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Stores the first object of `offsets`. Its times are empty, so it is a part of no state yet,
    /// and it expires like what was removed at `time_ms`.
    async fn upload(
        &mut self,
        view: &Arc<LogView>,
        offsets: Range<i64>,
        time_ms: i64,
    ) -> Result<Object, ArchiveError> {
        let view = view.clone();
        let buffers = self.buffers.clone();
        let sequence = self.sequence;
        let read = move || {
            let gap = Gap {
                bytes: view.size_bytes(offsets.clone())?,
                offsets,
                since_ms: time_ms,
                // Only the readers of a tier need them.
                early_aborts: Vec::new(),
            };
            read_object(&buffers, &view, &gap, sequence, TimeMs(now_ms()))
        };
        let (mut object, bytes) = spawn_blocking(read).await??;
        if object.bytes > 0 {
            self.folder.put_object(object.id, bytes).await?;
        }
        object.times.end = time_ms;
        self.manifest.removed.push(object.clone());
        Ok(object)
    }
}

impl Manifest {
    /// Makes `state` the only objects with `offsets` at `times`, which are in the past.
    fn overlay(&mut self, times: &Range<i64>, offsets: &Range<i64>, mut state: Vec<Object>) {
        let mut pieces = Vec::new();
        for object in self.current.iter_mut().chain(&mut self.removed) {
            let shared = overlap(&object.times, times);
            if shared.start > shared.end || overlap(&object.offsets, offsets).is_empty() {
                continue;
            }
            let is_same = |new: &Object| new.id == object.id && new.offsets == object.offsets;
            if let Some(index) = state.iter().position(is_same) {
                state.swap_remove(index);
                object.times = object.times.start.min(times.start)..object.times.end.max(times.end);
            } else if !shared.is_empty() {
                let mut earlier = object.clone();
                earlier.times.end = shared.start;
                pieces.extend(Some(earlier).filter(|earlier| !earlier.times.is_empty()));
                if let Some(mut front) = object.below(offsets.start) {
                    front.times = shared.clone();
                    pieces.push(front);
                }
                object.times.start = shared.end;
            }
        }
        for mut object in state {
            object.times = times.clone();
            pieces.push(object);
        }
        self.removed.extend(pieces);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(sequence: i64, offsets: Range<i64>, times: Range<i64>) -> Object {
        let mut object = Manifest::of_lost(offsets, &[], 0).current.remove(0);
        object.id.sequence = sequence;
        object.times = times;
        object
    }

    #[test]
    fn an_added_state_changes_only_its_own_times_and_offsets() {
        let last = object(2, 20..30, 150..i64::MAX);
        let mut manifest = Manifest {
            current: vec![object(1, 0..20, 0..i64::MAX), last.clone()],
            ..Manifest::default()
        };
        let state = vec![object(3, 10..20, 0..0), last];
        manifest.overlay(&(100..110), &(10..30), state.clone());
        manifest.overlay(&(110..120), &(10..30), state);
        let table = [
            (99, 20, Ok(vec![1])),
            (99, 30, Err(20)),
            (100, 30, Ok(vec![1, 3, 2])),
            (119, 30, Ok(vec![1, 3, 2])),
            (120, 20, Ok(vec![1])),
            (120, 30, Err(20)),
            (150, 30, Ok(vec![1, 2])),
        ];
        let names = |found: Vec<Object>| Vec::from_iter(found.iter().map(|part| part.id.sequence));
        for (time_ms, end, expected) in table {
            assert_eq!(
                manifest.at(time_ms, 0..end).map(names),
                expected,
                "{time_ms}"
            );
        }
        manifest.expire(120);
        assert_eq!(manifest.removed, []);
        assert_eq!(names(manifest.current), [1, 2]);
    }

    #[test]
    fn a_gap_ends_at_the_next_object() {
        let manifest = Manifest {
            current: vec![object(1, 30..40, 5..i64::MAX)],
            removed: vec![object(2, 10..20, 5..5), object(3, 12..15, 0..5)],
            ..Manifest::default()
        };
        let table = [
            (0..50, Some(0..10)),
            (10..20, None),
            (10..25, Some(20..25)),
            (15..50, Some(20..30)),
            (30..50, Some(40..50)),
        ];
        for (offsets, expected) in table {
            assert_eq!(manifest.first_gap(offsets, 4), expected);
        }
        assert_eq!(manifest.first_gap(10..40, 5), Some(10..30));
    }
}
