//! Decides from fresh responses whether the source is quiet and the destination has everything.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use tarn_client::{PartitionEnd, Undrained};
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::state::MirrorState;
use tarn_types::NodeId;
use tarn_wire::messages::list_source_ends_response::SourcePartitionEnd;

use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::format::known;

/// The ends of the logs at the source, by topic and partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ends(pub BTreeMap<(String, i32), PartitionEnd>);

impl Ends {
    pub(super) fn new(response: &[SourcePartitionEnd]) -> Ends {
        let entry = |it: &SourcePartitionEnd| {
            let key = (it.topic_name.to_string(), it.partition_index);
            let end = PartitionEnd {
                log_end: known(it.log_end_offset),
                high_watermark: it.high_watermark,
                last_stable: it.last_stable_offset,
                leader: NodeId(it.leader_id),
                isr: it.isr_nodes.clone(),
            };
            (key, end)
        };
        Ends(response.iter().map(entry).collect())
    }

    /// A blocker if unreplicated records would go unnoticed.
    pub(super) fn unknown_log_end(&self) -> Option<Finding> {
        let ((topic, index), _) = self.0.iter().find(|(_, end)| end.log_end.is_none())?;
        let text = format!(
            "Cannot read the source's log end of {topic}-{index}: the source rejects that. \
             Records that the source has not replicated would be lost, so make sure that its \
             replicas are in sync"
        );
        Some(Finding::blocker(FindingKind::Other, text))
    }

    /// Fails with the first partition in which more records can become visible.
    fn check_drained(&self) -> Result<(), AdminError> {
        for ((topic, index), end) in &self.0 {
            let text = match end.undrained() {
                None => continue,
                Some(Undrained::Unreplicated) => format!(
                    "{topic}-{index} has records that the source has not replicated ({}): restore \
                     its replicas",
                    end.replication()
                ),
                Some(Undrained::OpenTransaction) => format!(
                    "{topic}-{index} has an open transaction at the source: end it, or wait for \
                     its transaction.timeout.ms"
                ),
            };
            return Err(AdminError::Retriable(text));
        }
        Ok(())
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
        for ((topic, index), end) in &self.0 {
            let stable = &end.last_stable;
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
        let moved = ends.0.iter().find(|(key, end)| {
            let earlier = self.ends.0.get(key);
            earlier.is_none_or(|earlier| end.has_moved(earlier))
        });
        if self.since.is_some() && (moved.is_some() || ends.0.len() != self.ends.0.len()) {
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
        self.ends.check_drained()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(high: i64, stable: i64) -> Ends {
        with_log_end(high, high, stable)
    }

    fn with_log_end(log_end_offset: i64, high_watermark: i64, last_stable_offset: i64) -> Ends {
        Ends::new(&[SourcePartitionEnd {
            topic_name: "t".into(),
            log_end_offset,
            high_watermark,
            last_stable_offset,
            isr_nodes: vec![1, 3],
            ..Default::default()
        }])
    }

    #[test]
    fn unreplicated_records_are_awaited_and_an_unknown_log_end_blocks() {
        let stalled = with_log_end(100, 0, 0);
        let reason = stalled.check_drained().unwrap_err().to_string();
        assert!(
            reason.contains("t-0") && reason.contains("ISR [1, 3]"),
            "{reason}"
        );
        assert_eq!(stalled.unknown_log_end(), None);
        let unknown = with_log_end(-1, 7, 7);
        assert!(unknown.unknown_log_end().is_some_and(|it| it.blocking));
        assert!(unknown.check_drained().is_ok(), "--force must get through");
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
