//! Decides from fresh responses whether the source is quiet and the destination has everything.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use tarn_mirror_model::state::MirrorState;
use tarn_wire::messages::list_source_ends_response::SourcePartitionEnd;

use crate::describe::PartitionRow;
use crate::error::AdminError;

/// High watermark and last stable offset at the source, by topic and partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ends(pub BTreeMap<(String, i32), (i64, i64)>);

impl Ends {
    pub(super) fn new(response: &[SourcePartitionEnd]) -> Ends {
        let entry = |it: &SourcePartitionEnd| {
            let key = (it.topic_name.to_string(), it.partition_index);
            (key, (it.high_watermark, it.last_stable_offset))
        };
        Ends(response.iter().map(entry).collect())
    }

    /// Why partitions are not ready: each must be MIRRORING, at a high watermark that `fits` the
    /// last stable offset of the source. A mirror may be set to copy no further than that.
    pub(super) fn lacking(
        &self,
        rows: &[PartitionRow],
        fits: fn(&i64, &i64) -> bool,
    ) -> Vec<String> {
        let here: BTreeMap<_, _> = rows
            .iter()
            .map(|it| ((&it.topic, it.partition), it))
            .collect();
        let mut lacking = Vec::new();
        for ((topic, index), (_, stable)) in &self.0 {
            let why = match here.get(&(topic, *index)) {
                None => "does not exist on the destination yet".to_owned(),
                Some(row) if row.state != MirrorState::Mirroring => format!("is {}", row.state),
                Some(row) if row.destination_offset < 0 => "has no leader that responds".to_owned(),
                Some(row) if fits(&row.destination_offset, stable) => continue,
                Some(row) => format!(
                    "ends at {} on the destination, at {stable} at the source",
                    row.destination_offset
                ),
            };
            lacking.push(format!("{topic}-{index} {why}"));
        }
        // A broker of the source with old metadata may leave new partitions out.
        let is_left_out =
            |row: &&PartitionRow| !self.0.contains_key(&(row.topic.clone(), row.partition));
        let left_out = rows.iter().filter(is_left_out);
        lacking.extend(
            left_out.map(|it| format!("the source left {}-{} out", it.topic, it.partition)),
        );
        lacking
    }
}

/// Since when the source has not moved.
#[derive(Default)]
pub(super) struct Quiet {
    pub ends: Ends,
    since: Option<Instant>,
    /// The partition that moved last.
    moved: Option<String>,
}

impl Quiet {
    /// Takes a response that was given at some time of `asked`. Only the time between two responses
    /// counts as quiet, never that since the last one.
    pub(super) fn observe(
        &mut self,
        ends: Ends,
        asked: Range<Instant>,
        period: Duration,
    ) -> Result<(), AdminError> {
        if self.since.is_some() && ends != self.ends {
            let moved = ends
                .0
                .iter()
                .find(|(key, end)| self.ends.0.get(key) != Some(end));
            self.moved = moved.map(|((topic, index), _)| format!("{topic}-{index}"));
            self.since = None;
        }
        self.ends = ends;
        let since = *self.since.get_or_insert(asked.end);
        if asked
            .start
            .checked_duration_since(since)
            .is_none_or(|quiet| quiet < period)
        {
            return Err(AdminError::Retriable(match &self.moved {
                Some(partition) => format!("{partition} is still written to at the source"),
                None => "the quiet period is not over".to_owned(),
            }));
        }
        match self
            .ends
            .0
            .iter()
            .find(|(_, (high, stable))| high != stable)
        {
            Some(((topic, index), _)) => Err(AdminError::Retriable(format!(
                "{topic}-{index} has an open transaction at the source: end it, or wait for its \
                 transaction.timeout.ms"
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(high: i64, stable: i64) -> Ends {
        Ends([(("t".to_owned(), 0), (high, stable))].into())
    }

    #[test]
    fn only_the_time_between_two_equal_responses_is_quiet() {
        let (zero, mut quiet) = (Instant::now(), Quiet::default());
        let at = |seconds| zero + Duration::from_secs(seconds);
        let mut is_quiet = |ends, from, to| {
            quiet
                .observe(ends, at(from)..at(to), Duration::from_secs(5))
                .is_ok()
        };
        assert!(!is_quiet(ends(7, 7), 0, 10));
        assert!(!is_quiet(ends(7, 7), 14, 60));
        assert!(is_quiet(ends(7, 7), 60, 61));
        assert!(!is_quiet(ends(8, 7), 62, 63));
        assert!(!is_quiet(ends(8, 7), 90, 91));
    }

    #[test]
    fn what_is_not_known_is_not_ready() {
        let row = |state, destination_offset| PartitionRow {
            state,
            destination_offset,
            ..PartitionRow::unknown("m", "t", 0)
        };
        assert!(
            ends(0, 0)
                .lacking(&[row(MirrorState::Mirroring, 0)], i64::eq)
                .is_empty()
        );
        for unfit in [
            row(MirrorState::Mirroring, -1),
            row(MirrorState::Mirroring, 1),
            row(MirrorState::Failed, 0),
        ] {
            assert_eq!(ends(0, 0).lacking(&[unfit], i64::eq).len(), 1);
        }
        assert_eq!(ends(0, 0).lacking(&[], i64::eq).len(), 1);
        assert_eq!(
            Ends::default()
                .lacking(&[row(MirrorState::Mirroring, 0)], i64::eq)
                .len(),
            1
        );
    }
}
