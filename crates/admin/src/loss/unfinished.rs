//! What a failover loses besides uncopied records: open transactions, and group offsets that were
//! held back.

use std::collections::BTreeMap;

use tarn_mirror_model::words::count;

use crate::consistent::HeldGroup;

/// The part of a loss report that its offsets do not show.
#[derive(Debug, Default)]
pub(super) struct Unfinished<'a> {
    pub(super) has_failed_over: bool,
    /// The partitions with transactions that the failover aborts.
    pub(super) aborting_partitions: usize,
    /// The partitions with transactions that it has left open.
    pub(super) prepared_partitions: usize,
    pub(super) held_groups: &'a [HeldGroup],
    /// Other groups may have been held back too.
    pub(super) may_lack_groups: bool,
}

impl Unfinished<'_> {
    /// Qualifies a sentence which says that no offset is lost.
    pub(super) fn qualify(&self, sentence: String) -> String {
        let has_transactions = self.aborting_partitions + self.prepared_partitions > 0;
        let exceptions = match (has_transactions, !self.held_groups.is_empty()) {
            (false, false) => return sentence,
            (true, false) => "open transactions",
            (false, true) => "held group offsets",
            (true, true) => "open transactions and held group offsets",
        };
        format!(
            "{}, except for {exceptions}.",
            sentence.trim_end_matches('.')
        )
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.aborting_partitions > 0 {
            let verb = if self.has_failed_over { "were" } else { "are" };
            lines.push(format!(
                "Transactions {verb} open in {}. The records of those that the failover aborts \
                 are lost too, even if the source commits them.",
                count(self.aborting_partitions, "partition")
            ));
        }
        if self.prepared_partitions > 0 {
            lines.push(format!(
                "Prepared transactions were left open in {}. Their records are lost unless their \
                 jobs commit them.",
                count(self.prepared_partitions, "partition")
            ));
        }
        let mut by_reason = BTreeMap::<&str, Vec<&str>>::new();
        for held in self.held_groups {
            by_reason.entry(&held.reason).or_default().push(&held.group);
        }
        for (reason, groups) in by_reason {
            lines.push(format!(
                "These groups resume before their offsets at the source, which were held back \
                 ({reason}): {}",
                groups.join(", ")
            ));
        }
        if self.may_lack_groups {
            lines.push(
                "Groups that are not named here may resume before their offsets at the source: the \
                 mirror's coordinator could not confirm which offsets were held back."
                    .into(),
            );
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_lost_only_without_open_transactions_and_held_groups() {
        let groups = ["a", "b"].map(|group| HeldGroup {
            group: group.into(),
            reason: "topic t is paused".into(),
        });
        let both = "None, except for open transactions and held group offsets.";
        let table = [
            (0, 0, 0, "None.", 0),
            (1, 0, 0, "None, except for open transactions.", 1),
            (0, 1, 0, "None, except for open transactions.", 1),
            (0, 0, 2, "None, except for held group offsets.", 1),
            (1, 1, 2, both, 3),
        ];
        for (aborting_partitions, prepared_partitions, held, sentence, line_count) in table {
            let unfinished = Unfinished {
                has_failed_over: true,
                aborting_partitions,
                prepared_partitions,
                held_groups: &groups[..held],
                may_lack_groups: false,
            };
            assert_eq!(unfinished.qualify("None.".into()), sentence);
            let lines = unfinished.lines();
            assert_eq!(lines.len(), line_count);
            assert_eq!(lines.concat().ends_with("is paused): a, b"), held > 0);
        }
    }
}
