//! The lines about a mirror that does not progress, or has lost records. Each cause has one.

use std::collections::BTreeMap;
use std::fmt;

use tarn_mirror_model::notice::{Attention, Cause, Notice, SourceRule, Subject};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words::subject;
use tarn_types::one_line;

use crate::describe::{NoticeRow, PartitionRow};
use crate::format::{known, utc};
use crate::health::Health;

/// One line. It displays with the name of its mirror.
#[derive(Debug, Clone)]
pub struct Problem {
    mirror: String,
    pub(crate) text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Mirror {}: {}", self.mirror, self.text)
    }
}

/// The error message of a partition that has not failed.
fn hindrance(row: &PartitionRow) -> Option<&str> {
    match row.state {
        MirrorState::Failed | MirrorState::Stopped => None,
        _ => row.error_message.as_deref(),
    }
}

/// The rule for the fault of the source, if that fault is what holds the partition up.
pub(crate) fn source_fault(row: &PartitionRow) -> Option<&'static SourceRule> {
    let is_copied = row
        .desired_state
        .is_none_or(|state| state == MirrorState::Mirroring);
    if is_copied && hindrance(row).is_some() {
        row.tarn.source_fault.map(SourceRule::of)
    } else {
        None
    }
}

/// Whether [`Problem::of_source`] says the same as the notice, or has its cause.
pub(crate) fn is_covered(notice: &NoticeRow, rows: &[PartitionRow]) -> bool {
    let rule = notice.notice.cause.rule();
    let mut rows = rows.iter().filter(|row| row.mirror == notice.mirror);
    rule.follows_source_fault && rows.any(|row| source_fault(row).is_some())
}

/// A notice for the skipped and one for the truncated offsets of a partition, if it has any.
pub(crate) fn lost_offsets(row: &PartitionRow) -> Vec<NoticeRow> {
    let skipped = "deleted at the source before they could be mirrored";
    let truncated = "truncated to match the source, which is expected after a failback";
    let counts = [
        (Cause::Skipped, row.tarn.skipped_offsets, skipped),
        (Cause::Truncated, row.tarn.truncated_offsets, truncated),
    ];
    let lost = counts.into_iter().filter(|(_, offsets, _)| *offsets > 0);
    let notices = lost.map(|(cause, offsets, what)| {
        let text = format!("{} {what}", subject(offsets, "offset", ["was", "were"]));
        let partition = Subject::Partition(row.topic.as_str().into(), row.partition);
        NoticeRow {
            mirror: row.mirror.clone(),
            notice: Notice::new(cause, partition, text),
        }
    });
    notices.collect()
}

impl Problem {
    fn new(mirror: &str, text: &str) -> Problem {
        Problem {
            mirror: mirror.into(),
            text: one_line(text),
        }
    }

    /// One for each mirror that cannot use its source, dated by its latest successful fetch.
    pub fn of_source(rows: &[PartitionRow], now_ms: i64) -> Vec<Problem> {
        let of_mirror = |rows: &[PartitionRow]| {
            let faulty = rows.iter().filter(|row| source_fault(row).is_some());
            let age = |row: &PartitionRow| known(row.last_fetch_age_ms);
            let row = faulty.min_by_key(|row| age(row).unwrap_or(i64::MAX))?;
            let since = age(row).map_or("the first attempt".into(), |age| utc(now_ms - age));
            let prefix = source_fault(row)?.partition_error;
            let reason = hindrance(row)?.trim_start_matches(&format!("{prefix}: "));
            let text = format!("{prefix} since {since}: {reason}");
            Some(Problem::new(&row.mirror, &text))
        };
        let mirrors = rows.chunk_by(|a, b| a.mirror == b.mirror);
        mirrors.filter_map(of_mirror).collect()
    }

    /// One for each other reason why partitions that have not failed make no progress.
    pub fn stalled(rows: &[PartitionRow]) -> Vec<Problem> {
        Problem::by_reason(rows, |row| match source_fault(row) {
            None => hindrance(row).map(String::from),
            Some(_) => None,
        })
    }

    /// One for each error of failed partitions.
    pub(crate) fn failed(rows: &[PartitionRow]) -> Vec<Problem> {
        Problem::by_reason(rows, |row| match row.health() {
            (Health::Failed, error) => Some(format!("FAILED: {}", error.unwrap_or("-"))),
            _ => None,
        })
    }

    /// One for each reason why partitions are not protected, where none of the above says so.
    pub(crate) fn not_mirroring(rows: &[PartitionRow]) -> Vec<Problem> {
        Problem::by_reason(rows, |row| match row.health() {
            (Health::Paused, _) => Some("paused".into()),
            (Health::Stalled, reason) if hindrance(row).is_none() => reason.map(String::from),
            _ => None,
        })
    }

    /// One for each reason, naming the first partition that has it.
    fn by_reason(
        rows: &[PartitionRow],
        reason: impl Fn(&PartitionRow) -> Option<String>,
    ) -> Vec<Problem> {
        let mut reasons: BTreeMap<(&str, String), (&PartitionRow, usize)> = BTreeMap::new();
        for (row, text) in rows.iter().filter_map(|row| Some((row, reason(row)?))) {
            reasons.entry((&row.mirror, text)).or_insert((row, 0)).1 += 1;
        }
        let problems = reasons.into_iter().map(|((mirror, text), (row, count))| {
            let more = match count - 1 {
                0 => String::new(),
                others => format!(" and {others} more"),
            };
            let text = format!("{}-{}{more}: {text}", row.topic, row.partition);
            Problem::new(mirror, &text)
        });
        problems.collect()
    }

    /// The lines of the scripts for notices, and for offsets that were skipped or truncated.
    pub fn of_notices(notices: &[NoticeRow], rows: &[PartitionRow]) -> Vec<Problem> {
        let shown = notices.iter().filter(|row| {
            let rule = row.notice.cause.rule();
            let is_shown = rule.is_in_scripts && rule.attention != Attention::Routine;
            is_shown && !is_covered(row, rows)
        });
        let shown = shown.map(|NoticeRow { mirror, notice }| {
            let since = notice.since_ms.map(|ms| format!(" since {}", utc(ms)));
            let (kind, item, since) = (&notice.kind, &notice.item, since.unwrap_or_default());
            Problem::new(mirror, &format!("{kind} of {item}{since}: {}", notice.text))
        });
        let lost = rows.iter().flat_map(lost_offsets);
        let lost = lost.map(|NoticeRow { mirror, notice }| {
            Problem::new(&mirror, &format!("{}: {}", notice.item, notice.text))
        });
        shown.chain(lost).collect()
    }
}
