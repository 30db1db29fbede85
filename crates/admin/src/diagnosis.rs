//! The problems in the status of a mirror, grouped by cause, and their remedies.

use std::collections::{BTreeMap, BTreeSet};

use tarn_mirror_model::notice::{Cause, PartitionRule};
use tarn_mirror_model::remedy::{Advice, AdviceList, Remedy, Scope};
use tarn_types::now_ms;

use crate::describe::{MirrorRow, NoticeRow, PartitionRow};
use crate::health::Health;
use crate::problems::{Problem, is_covered, source_fault};

/// Replaces the remedies that offer a failover, once no topic is left to fail over.
const RESTORE_AFTER_FAILOVER: &str = "The topics have failed over, and do not need the source. To \
                                      return to it, restore the source and the network to it.";

/// What needs attention, most serious first.
#[derive(Default)]
pub(crate) struct Diagnosis {
    pub problems: Vec<String>,
    /// The problems without grouping.
    pub details: Vec<String>,
    pub remedies: Vec<Advice>,
}

impl Diagnosis {
    /// `notices` are those that make the mirror unhealthy.
    pub(crate) fn new(
        mirror: &MirrorRow,
        rows: &[PartitionRow],
        notices: &[NoticeRow],
        old_format_topics: &BTreeSet<&str>,
    ) -> Self {
        let mut diagnosis = Diagnosis::default();
        let texts =
            |problems: Vec<Problem>| problems.into_iter().map(|problem| problem.text).collect();
        diagnosis.add(None, texts(Problem::of_source(rows, now_ms())));
        diagnosis.add(
            Some("Errors of failed partitions"),
            texts(Problem::failed(rows)),
        );
        diagnosis.add(None, texts(Problem::not_mirroring(rows)));
        diagnosis.add(
            Some("Errors of stalled partitions"),
            texts(Problem::stalled(rows)),
        );

        let reported: BTreeSet<(Cause, &str)> = notices
            .iter()
            .map(|row| (row.notice.cause, row.notice.item.as_str()))
            .collect();
        let mut by_cause = BTreeMap::<Cause, Vec<&NoticeRow>>::new();
        for row in notices.iter().filter(|row| !is_covered(row, rows)) {
            let cause = row.notice.cause;
            let is_reported = |other: Cause| reported.contains(&(other, row.notice.item.as_str()));
            if cause.rule().explained_by.is_some_and(is_reported) {
                diagnosis.details.push(row.to_string());
            } else {
                by_cause.entry(cause).or_default().push(row);
            }
        }
        let scope = |topic| Scope {
            mirror: &mirror.mirror,
            source: &mirror.source_bootstrap,
            topic,
        };
        let mut remedies = AdviceList::default();
        let advised = topics_with_own_remedy(notices);
        for row in rows
            .iter()
            .filter(|row| !advised.contains(row.topic.as_str()))
        {
            let (remedy, advice) = partition_remedy(row, old_format_topics);
            remedies.add(remedy, scope(Some(row.topic.as_str())), advice);
        }
        let is_after_failover = !rows.is_empty() && rows.iter().all(PartitionRow::is_removed);
        for (cause, alike) in by_cause {
            let rule = cause.rule();
            let advice = match is_after_failover && rule.remedy == Remedy::RestoreSource {
                true => RESTORE_AFTER_FAILOVER,
                false => rule.advice,
            };
            let title = rule
                .is_grouped
                .then_some(rule.summary.trim_end_matches(':'));
            diagnosis.add(title, alike.iter().map(ToString::to_string).collect());
            for row in alike {
                let topic = row.notice.subject.topic().map(|topic| topic.as_str());
                remedies.add(rule.remedy, scope(topic), advice);
            }
        }
        diagnosis.remedies = remedies.finish();
        diagnosis
    }

    /// Adds the lines of one cause. Without a title, they are never grouped.
    fn add(&mut self, title: Option<&str>, lines: Vec<String>) {
        match title.filter(|_| lines.len() > 1) {
            Some(title) => {
                self.problems
                    .push(format!("{title}: {}. The first: {}", lines.len(), lines[0]))
            }
            None => self.problems.extend_from_slice(&lines),
        }
        self.details.extend(lines);
    }
}

fn topics_with_own_remedy(notices: &[NoticeRow]) -> BTreeSet<&str> {
    let alike = notices
        .iter()
        .filter(|row| row.notice.cause.rule().replaces_partition_remedy);
    alike.map(|row| row.notice.item.as_str()).collect()
}

fn partition_remedy(
    row: &PartitionRow,
    old_format_topics: &BTreeSet<&str>,
) -> (Remedy<'static>, &'static str) {
    if let Some(fault) = source_fault(row) {
        let rule = fault.cause.rule();
        return (rule.remedy, rule.advice);
    }
    let rule = match row.health().0 {
        Health::Failed if old_format_topics.contains(row.topic.as_str()) => {
            let rule = Cause::OldFormat.rule();
            return (rule.remedy, rule.advice);
        }
        Health::Failed => PartitionRule::FAILED,
        Health::Paused => PartitionRule::PAUSED,
        Health::Stalled => return (Remedy::ResolveError, PartitionRule::STALLED_ADVICE),
        Health::Changing | Health::Ok | Health::FailedOver => return (Remedy::Nothing, ""),
    };
    (rule.check.remedy, rule.advice)
}
