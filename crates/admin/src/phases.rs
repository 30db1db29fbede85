//! The phases that a promote, a drill, a restore and a failback report when they complete.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::words::{count, subject};

use crate::format::span;
use crate::verify_report::VerifyReport;

/// A completed phase. It serializes as its figures.
#[derive(Debug, Clone, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
#[expect(missing_docs, reason = "its text explains the fields")]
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
    /// The source's open transactions are aborted.
    Transactions { aborted_ids: BTreeSet<String> },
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
    /// The mirror's fences are removed. Denials that may have another owner remain.
    Lift { still_denied: Vec<String> },
    /// The replicas have the logs of a drill or a restore.
    Snapshot {
        partitions: usize,
        linked_bytes: i64,
        copied_bytes: i64,
        aborted_transactions: i32,
    },
    /// Their topics accept writes.
    Topics {
        topics: Vec<String>,
        #[serde(skip)]
        prefix: String,
    },
    /// Their groups have their offsets.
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
    /// The report of this phase, `elapsed` after the start of its workflow.
    pub fn report(self, elapsed: Duration) -> PhaseReport {
        let phase = match self {
            Phase::Begin { .. } => "begin",
            Phase::CatchUp { .. } => "catch-up",
            Phase::Fence { .. } => "fence",
            Phase::Transactions { .. } => "transactions",
            Phase::Quiet { .. } => "quiet",
            Phase::GroupsSynced { .. }
            | Phase::GroupsCopied { .. }
            | Phase::GroupsTranslated { .. } => "groups",
            Phase::Commit { .. } => "commit",
            Phase::Abort { .. } => "abort",
            Phase::Writable { .. } => "writable",
            Phase::Verify { .. } => "verify",
            Phase::Lift { .. } => "lift",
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
            text: self.text(),
            figures: self,
        }
    }
}

impl Phase {
    /// What the phase has done, in one line.
    fn text(&self) -> String {
        use Phase::*;
        let of_topics = |topics: usize| count(topics, "topic");
        let (accept, have) = (["accepts", "accept"], ["has its", "have their"]);
        match self {
            Begin { topics, mirror } => format!("{} of mirror {mirror}", of_topics(topics.len())),
            CatchUp {
                partitions,
                lag_max,
            } => {
                let partitions = count(*partitions, "partition");
                format!("{partitions} at most {lag_max:?} behind the source")
            }
            Fence {
                fenced,
                topics,
                problem,
            } => fence_text(*fenced, &of_topics(*topics), problem.as_deref()),
            Transactions { aborted_ids } => {
                count(aborted_ids.len(), "open transaction") + " aborted at the source"
            }
            Quiet { quiet_ms } => quiet_text(*quiet_ms),
            GroupsSynced { groups, skipped } => {
                count(*groups, "group") + &format!(" synced, {skipped} skipped")
            }
            Commit { topics, earlier } => commit_text(&of_topics(topics.len()), *earlier),
            Abort { problem, .. } => abort_text(problem.as_deref()),
            Writable { partitions } => subject(*partitions, "partition", accept) + " writes",
            Verify { tails, late } => verify_text(tails, late),
            Lift { still_denied } => lift_text(still_denied.len()),
            Snapshot {
                partitions,
                linked_bytes,
                copied_bytes,
                aborted_transactions,
            } => format!(
                "{}, {linked_bytes} bytes linked, {copied_bytes} bytes copied, {} aborted",
                count(*partitions, "partition"),
                count(*aborted_transactions, "open transaction")
            ),
            Topics { topics, prefix } => {
                let topics = subject(topics.len(), "topic", accept);
                format!("{topics} writes as {prefix}TOPIC")
            }
            GroupsCopied { groups, prefix, .. } => {
                count(*groups, "group") + &format!(" copied as {prefix}GROUP")
            }
            Run { status, .. } => status.to_string(),
            Delete {
                topics,
                groups,
                prefix,
            } => {
                let groups = count(*groups, "group");
                format!("{} and {groups} under {prefix}", of_topics(*topics))
            }
            Created { topics } => of_topics(topics.len()) + " created or extended on Kafka",
            Copied { records, .. } => count(*records, "record") + " copied and read back",
            GroupsTranslated { groups } => subject(*groups, "group", have) + " offsets on Kafka",
            Resumed { topics } => subject(topics.len(), "topic", ["is", "are"]) + " mirrored again",
        }
    }
}

fn fence_text(fenced: usize, topics: &str, problem: Option<&str>) -> String {
    let text = format!("{fenced} of {topics} fenced at the source");
    match problem {
        Some(problem) => format!("{text}; stop the producers yourself: {problem}"),
        None => text,
    }
}

fn quiet_text(quiet_ms: i64) -> String {
    let period = span(quiet_ms);
    format!("no writes at the source for {period}, no open transactions, lag 0")
}

fn commit_text(topics: &str, is_earlier: bool) -> String {
    let when = if is_earlier {
        " by an earlier command"
    } else {
        ""
    };
    format!("{topics} removed from the mirror{when}")
}

fn abort_text(problem: Option<&str>) -> String {
    match problem {
        None => "this run removed no topic and leaves no fence".into(),
        Some(problem) => format!("this run removed no topic; {}", still_fenced(problem)),
    }
}

/// The brokers read the ACLs only of topics with a stored fence, so others can have a denial too.
fn lift_text(still_denied: usize) -> String {
    if still_denied == 0 {
        return "no fence of this mirror remains on the topics".into();
    }
    format!(
        "the source still denies all writes to {} with ACLs that may have another owner",
        count(still_denied, "topic")
    )
}

fn verify_text(tails: &VerifyReport, late: &[LateRange]) -> String {
    match (late.len(), tails.totals().unchecked_records) {
        (0, 0) => {
            "the last 1,000 offsets of each partition match; the source has no newer records".into()
        }
        (0, unchecked) => format!(
            "no difference in the last 1,000 offsets, but {} could not be compared; the source \
             has no newer records",
            count(unchecked, "compacted record")
        ),
        (partitions, _) => {
            let partitions = subject(partitions, "partition", ["has", "have"]);
            format!("{partitions} records that only the source has")
        }
    }
}

pub(crate) fn still_fenced(reason: &str) -> String {
    format!("the source may still be fenced, and the brokers keep trying to lift that: {reason}")
}
