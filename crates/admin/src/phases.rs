//! The phases that a promote, a drill and a failback report when they complete.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::format::span;
use crate::verify_report::VerifyReport;

/// A completed phase. It serializes as its figures, and displays as one sentence.
#[derive(Debug, Clone, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
#[expect(
    missing_docs,
    reason = "the Display implementation explains the fields"
)]
pub enum Phase {
    /// The promotion is registered.
    Begin {
        topics: BTreeSet<String>,
        #[serde(skip)]
        mirror: String,
    },
    /// The lag is small enough to fence the producers.
    CatchUp {
        partitions: usize,
        #[serde(skip)]
        lag_max: Duration,
    },
    /// The source denies writes, unless there is a `problem`.
    Fence {
        fenced: usize,
        #[serde(skip)]
        topics: usize,
        #[serde(skip)]
        problem: Option<String>,
    },
    /// The source is quiet and the lag is 0.
    Quiet { quiet_ms: i64 },
    /// Consumer groups have had their final sync.
    GroupsSynced { groups: i32, skipped: i32 },
    /// The topics have left the mirror, in this run or an `earlier` one.
    Commit {
        topics: BTreeSet<String>,
        #[serde(skip)]
        earlier: bool,
    },
    /// The promotion ended before its commit.
    Abort {
        fenced: bool,
        #[serde(skip)]
        problem: Option<String>,
    },
    /// The partitions accept writes.
    Writable { partitions: usize },
    /// The ends of the logs were compared after the commit.
    Verify {
        tails: VerifyReport,
        late: Vec<LateRange>,
    },
    /// The fences are removed.
    Lift {},
    /// The replicas have taken a drill's snapshots.
    Snapshot {
        partitions: usize,
        linked_bytes: i64,
        copied_bytes: i64,
        aborted_transactions: i32,
    },
    /// A drill's topics accept writes.
    Topics {
        topics: Vec<String>,
        #[serde(skip)]
        prefix: String,
    },
    /// A drill's groups have their offsets.
    GroupsCopied {
        groups: usize,
        refused: usize,
        #[serde(skip)]
        prefix: String,
    },
    /// The command of a drill has ended.
    Run {
        exit_code: Option<i32>,
        #[serde(skip)]
        status: std::process::ExitStatus,
    },
    /// A drill is deleted.
    Delete {
        topics: usize,
        groups: usize,
        #[serde(skip)]
        prefix: String,
    },
    /// A failback has created topics or partitions on Kafka.
    Created { topics: Vec<String> },
    /// Kafka has every committed record of a failback.
    Copied { records: i64, partitions: usize },
    /// Groups have their translated offsets on Kafka.
    GroupsTranslated { groups: usize },
    /// The topics of a failback are mirrored again.
    Resumed { topics: BTreeSet<String> },
}

/// Offsets that were written at the source after a promote was committed.
#[derive(Debug, Clone, Serialize)]
pub struct LateRange {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub first: i64,
    /// The last offset, inclusive.
    pub last: i64,
}

/// A [`Phase`] with its name, time and text.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PhaseReport {
    /// The figures.
    #[serde(flatten)]
    pub figures: Phase,
    /// The stable name.
    pub phase: &'static str,
    /// The time since the workflow started.
    pub elapsed_ms: i64,
    /// The figures as a sentence.
    pub text: String,
}

impl Phase {
    pub(crate) fn report(self, elapsed: Duration) -> PhaseReport {
        let phase = match self {
            Phase::Begin { .. } => "begin",
            Phase::CatchUp { .. } => "catch-up",
            Phase::Fence { .. } => "fence",
            Phase::Quiet { .. } => "quiet",
            Phase::GroupsSynced { .. }
            | Phase::GroupsCopied { .. }
            | Phase::GroupsTranslated { .. } => "groups",
            Phase::Commit { .. } => "commit",
            Phase::Abort { .. } => "abort",
            Phase::Writable { .. } => "writable",
            Phase::Verify { .. } => "verify",
            Phase::Lift {} => "lift",
            Phase::Snapshot { .. } => "snapshot",
            Phase::Topics { .. } | Phase::Created { .. } => "topics",
            Phase::Copied { .. } => "copy",
            Phase::Resumed { .. } => "resume",
            Phase::Run { .. } => "run",
            Phase::Delete { .. } => "delete",
        };
        PhaseReport {
            phase,
            elapsed_ms: elapsed.as_millis() as i64,
            text: self.to_string(),
            figures: self,
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Phase::*;
        f.write_str(&match self {
            Begin { topics, mirror } => format!("{} topic(s) of mirror {mirror}", topics.len()),
            CatchUp {
                partitions,
                lag_max,
            } => {
                format!("{partitions} partition(s) at most {lag_max:?} behind the source")
            }
            Fence {
                fenced,
                topics,
                problem,
            } => {
                let advice = problem
                    .as_ref()
                    .map(|it| format!("; stop the producers yourself: {it}"));
                let advice = advice.unwrap_or_default();
                format!("{fenced} of {topics} topic(s) fenced at the source{advice}")
            }
            Quiet { quiet_ms } => {
                let period = span(*quiet_ms);
                format!("no writes at the source for {period}, no open transactions, lag 0")
            }
            GroupsSynced { groups, skipped } => {
                format!("{groups} group(s) synced, {skipped} skipped")
            }
            Commit { topics, earlier } => {
                let when = earlier.then_some(" by an earlier command");
                let when = when.unwrap_or_default();
                format!("{} topic(s) removed from the mirror{when}", topics.len())
            }
            Abort { problem, .. } => match problem {
                None => "this run removed no topic and leaves no fence".into(),
                Some(problem) => format!("this run removed no topic; {}", still_fenced(problem)),
            },
            Writable { partitions } => format!("{partitions} partition(s) accept writes"),
            Verify { tails, late } => verify_text(tails, late),
            Lift {} => "the topics are no longer fenced at the source".into(),
            Snapshot {
                partitions,
                linked_bytes,
                copied_bytes,
                aborted_transactions,
            } => format!(
                "{partitions} partition(s), {linked_bytes} bytes linked, {copied_bytes} bytes \
                 copied, {aborted_transactions} open transaction(s) aborted"
            ),
            Topics { topics, prefix } => {
                format!("{} topic(s) accept writes as {prefix}TOPIC", topics.len())
            }
            GroupsCopied { groups, prefix, .. } => {
                format!("{groups} group(s) copied as {prefix}GROUP")
            }
            Run { status, .. } => status.to_string(),
            Delete {
                topics,
                groups,
                prefix,
            } => {
                format!("{topics} topic(s) and {groups} group(s) under {prefix}")
            }
            Created { topics } => format!("{} topic(s) created or extended on Kafka", topics.len()),
            Copied { records, .. } => format!("{records} record(s) copied and read back"),
            GroupsTranslated { groups } => format!("{groups} group(s) have their offsets on Kafka"),
            Resumed { topics } => format!("{} topic(s) are mirrored again", topics.len()),
        })
    }
}

fn verify_text(tails: &VerifyReport, late: &[LateRange]) -> String {
    match (late.len(), tails.totals().unchecked_records) {
        (0, 0) => {
            "the last 1,000 offsets of each partition match; the source has no newer records".into()
        }
        (0, unchecked) => format!(
            "no difference in the last 1,000 offsets, but {unchecked} compacted record(s) could \
             not be compared; the source has no newer records"
        ),
        (count, _) => format!("{count} partition(s) have records that only the source has"),
    }
}

pub(crate) fn still_fenced(reason: &str) -> String {
    format!("the source may still be fenced, and the brokers keep trying to lift that: {reason}")
}
