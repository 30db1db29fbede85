//! What the restore points of a partition need and its manifest lacks. Pure.

use std::ops::Range;

use tarn_archive::Manifest;
use tarn_archive::point::PointPartition;

use crate::archive::sources::named_objects;

/// Consecutive points in which a partition is the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub first_ms: i64,
    pub last_ms: i64,
    pub log: PointPartition,
}

/// Something that a manifest lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Need {
    /// It begins after the previous point.
    pub times: Range<i64>,
    pub records: Records,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Records {
    /// The log of some points.
    State(Run),
    /// Offsets that were written and deleted between two points, which an undo returns.
    Deleted(Range<i64>),
}

impl Run {
    /// Whether `manifest` has the log below `end_offset` at every time of the run.
    pub(super) fn is_in(&self, manifest: &Manifest, end_offset: i64) -> bool {
        let mut times = Vec::from_iter(manifest.removed.iter().map(|object| object.times.end));
        times.retain(|time_ms| (self.first_ms..=self.last_ms).contains(time_ms));
        times.push(self.first_ms);
        times.dedup();
        let has_log = |time_ms| named_objects(manifest, time_ms, &self.log, end_offset).is_ok();
        end_offset <= self.log.start_offset || times.into_iter().all(has_log)
    }
}

/// What `manifest` lacks of the ascending `runs`, and of the time after them until `end_ms`.
pub(super) fn find(manifest: &Manifest, runs: &[Run], end_ms: i64) -> Vec<Need> {
    let mut needs = Vec::new();
    for (index, run) in runs.iter().enumerate() {
        if !run.is_in(manifest, run.log.end_offset) {
            let previous = runs[..index].last();
            let start_ms = previous.map_or(run.first_ms, |previous| previous.last_ms + 1);
            needs.push(Need {
                times: start_ms..run.last_ms + 1,
                records: Records::State(run.clone()),
            });
        }
        let next = runs.get(index + 1);
        let next_start = next.map_or(manifest.start_offset(), |next| next.log.start_offset);
        let mut deleted = run.log.high_watermark..next_start;
        while let Some(gap) = manifest.first_gap(deleted.clone(), run.last_ms) {
            deleted.start = gap.end;
            needs.push(Need {
                times: run.last_ms + 1..next.map_or(end_ms, |next| next.first_ms),
                records: Records::Deleted(gap),
            });
        }
    }
    needs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(first_ms: i64, offsets: Range<i64>) -> Run {
        let log = PointPartition {
            start_offset: offsets.start,
            end_offset: offsets.end,
            high_watermark: offsets.end,
            compacted_to: offsets.end,
            ..PointPartition::default()
        };
        let last_ms = first_ms + 50;
        Run {
            first_ms,
            last_ms,
            log,
        }
    }

    #[test]
    fn a_manifest_must_have_each_point_and_what_was_deleted_between_them() {
        let runs = [run(100, 0..10), run(200, 20..20)];
        let state = Need {
            times: 100..151,
            records: Records::State(runs[0].clone()),
        };
        let deleted = |offsets| Need {
            times: 151..200,
            records: Records::Deleted(offsets),
        };
        // The offsets, the times and the compaction of the only object.
        let table = [
            (0..20, 0..190, 10, vec![]),
            (0..15, 0..190, 0, vec![deleted(15..20)]),
            (0..5, 0..190, 0, vec![state.clone(), deleted(10..20)]),
            (0..20, 101..190, 0, vec![state.clone()]),
            (0..20, 0..150, 0, vec![state.clone(), deleted(10..20)]),
            (0..20, 0..190, 11, vec![state.clone()]),
            (0..20, 0..190, i64::MAX, vec![state]),
        ];
        for (offsets, times, compacted_to, expected) in table {
            let mut manifest = Manifest::of_lost(offsets, &[], 0);
            let mut object = manifest.current.remove(0);
            object.times = times;
            object.compacted_to = compacted_to;
            manifest.removed.push(object);
            assert_eq!(find(&manifest, &runs, 300), expected, "{manifest:?}");
        }
    }
}
