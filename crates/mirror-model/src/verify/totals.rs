//! The sum of the results of partitions, and its one line for the tool, describe and the history.
//! Pure. Not here: single differences.

use std::fmt;
use std::ops::Add;

use super::VerifiedPartition;
use crate::words::count;

/// The partitions of a verification by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifiedCounts {
    /// The whole log matches.
    pub equal: i32,
    /// A range or a sample matches.
    pub partly_equal: i32,
    /// A difference was found.
    pub different: i32,
    /// The comparison did not end, or the copy had not caught up.
    pub uncompared: i32,
    /// How much of the partitions was compared. It is stored from format level 6.
    pub share: Share,
}

/// The offsets inside and outside of a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Offsets that were compared.
    pub compared: i64,
    /// Offsets outside of the sample.
    pub unsampled: i64,
}

impl Add for Share {
    type Output = Share;

    fn add(self, other: Share) -> Share {
        Share {
            compared: self.compared.saturating_add(other.compared),
            unsampled: self.unsampled.saturating_add(other.unsampled),
        }
    }
}

impl Share {
    /// The compared share of the records, such as `at least 1.42%`. It is a lower bound, because
    /// offsets outside of the sample may have no record. `None` unless it is a sample.
    pub fn percentage(self) -> Option<String> {
        if self.unsampled <= 0 {
            return None;
        }
        let compared = i128::from(self.compared.max(0));
        let hundredths = compared * 10_000 / (compared + i128::from(self.unsampled));
        Some(match hundredths {
            0 => "possibly less than 0.01%".to_owned(),
            _ => format!("at least {}.{:02}%", hundredths / 100, hundredths % 100),
        })
    }
}

/// The results of partitions, added up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Totals {
    /// All partitions.
    pub partitions: usize,
    /// Partitions with a difference.
    pub different: usize,
    /// Partitions that could not be compared to their end.
    pub incomplete: usize,
    /// Batches that are equal byte for byte.
    pub batches: i64,
    /// Their bytes.
    pub bytes: i64,
    /// Batches that compaction dropped or rewrote on one side.
    pub compacted_batches: i64,
    /// Records of those of which it is not known whether they were rightly dropped.
    pub unchecked_records: i64,
    /// Offsets that were compared.
    pub compared_offsets: i64,
    /// Offsets below the log start of one side, and those of a sample that compaction has emptied.
    pub deleted_offsets: i64,
    /// Offsets outside of the sample.
    pub unsampled_offsets: i64,
    /// Offsets of the source behind the copy.
    pub uncopied_offsets: i64,
}

impl Totals {
    /// Adds these up.
    pub fn of(results: &[VerifiedPartition]) -> Totals {
        let sum =
            |of: fn(&VerifiedPartition) -> i64| results.iter().map(of).fold(0, i64::saturating_add);
        Totals {
            partitions: results.len(),
            different: results
                .iter()
                .filter(|it| !it.differences.is_empty())
                .count(),
            incomplete: results.iter().filter(|it| it.error_code != 0).count(),
            batches: sum(|it| it.batches),
            bytes: sum(|it| it.bytes),
            compacted_batches: sum(|it| it.compacted_batches),
            unchecked_records: sum(|it| it.unchecked_records),
            compared_offsets: sum(compared_offsets),
            deleted_offsets: sum(|it| it.deleted_offsets),
            unsampled_offsets: sum(|it| it.unsampled_offsets),
            uncopied_offsets: sum(|it| it.source_end_offset.saturating_sub(it.end_offset).max(0)),
        }
    }
}

fn compared_offsets(result: &VerifiedPartition) -> i64 {
    let passed = result.next_offset.saturating_sub(result.start_offset);
    let left_out = result
        .deleted_offsets
        .saturating_add(result.unsampled_offsets);
    passed.saturating_sub(left_out).max(0)
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = count(self.partitions, "partition");
        let differ = if self.different == 1 {
            "differs"
        } else {
            "differ"
        };
        match (self.different, self.incomplete) {
            (0, 0) if self.is_empty_sample() => write!(f, "no record was sampled in {all}"),
            (0, 0) if self.lacks_copy() => {
                write!(f, "nothing to compare yet in {all}")
            }
            (0, 0) => write!(f, "no difference in {all}"),
            (0, open) => write!(f, "{open} of {all} could not be compared"),
            (some, 0) => write!(f, "{some} of {all} {differ}"),
            (some, open) => write!(f, "{some} of {all} {differ}, {open} could not be compared"),
        }?;
        write!(f, "; {} batches ({} bytes) match", self.batches, self.bytes)?;
        if self.compacted_batches > 0 {
            write!(
                f,
                "; {} batches are compacted on one side",
                self.compacted_batches
            )?;
        }
        // A result does not show whether the copy lagged, or the source grew in the meantime.
        let uncopied = "offsets that arrived during the verification or were not copied yet";
        let left_out = [
            (self.unchecked_records, "records in compacted batches"),
            (self.deleted_offsets, "offsets that one side has deleted"),
            (self.unsampled_offsets, "offsets outside the sample"),
            (self.uncopied_offsets, uncopied),
        ];
        let mut before = "; not compared:";
        for (number, what) in left_out.into_iter().filter(|it| it.0 > 0) {
            write!(f, "{before} {number} {what}")?;
            before = ",";
        }
        let percentage = self
            .share()
            .percentage()
            .filter(|_| !self.is_empty_sample());
        if let Some(percentage) = percentage {
            write!(f, "; {percentage} of the records were compared")?;
        }
        Ok(())
    }
}

impl Totals {
    /// Whether nothing was compared, although the source has records.
    pub fn lacks_copy(&self) -> bool {
        self.batches == 0 && self.compacted_batches == 0 && self.uncopied_offsets > 0
    }

    /// Whether a sample has left out every record, as a round does that repays a debt.
    pub fn is_empty_sample(&self) -> bool {
        self.batches == 0 && self.compacted_batches == 0 && self.unsampled_offsets > 0
    }

    /// How much was compared.
    pub fn share(&self) -> Share {
        Share {
            compared: self.compared_offsets,
            unsampled: self.unsampled_offsets,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offsets_of_a_busy_source_do_not_read_like_a_loss() {
        let totals = Totals::of(&[VerifiedPartition {
            batches: 1,
            end_offset: 100,
            source_end_offset: 126,
            ..Default::default()
        }]);
        let text = totals.to_string();
        assert!(
            text.contains("26 offsets that arrived during the verification"),
            "{text}"
        );
    }

    #[test]
    fn only_a_sample_has_a_share_and_it_is_rounded_down() {
        for (unsampled_offsets, expected) in [
            (0, None),
            (1, Some("at least 99.99%")),
            (985_800, Some("at least 1.42%")),
            (999_999, Some("possibly less than 0.01%")),
        ] {
            let totals = Totals::of(&[VerifiedPartition {
                start_offset: 100,
                next_offset: 1_000_150,
                deleted_offsets: 50,
                unsampled_offsets,
                ..Default::default()
            }]);
            assert_eq!(totals.share().percentage().as_deref(), expected);
        }
    }
}
