//! The verdict as a value and as text. Pure.

use std::fmt;

use serde::Serialize;

use super::advice::{AdvisedAction, advice_line};
use super::deletions::{ReportedDeletion, UndoOffer, write_answers};
use super::diagnosis::Diagnosis;
use super::facts::Facts;
use super::situation::Situation;
use super::usage::TopicUsage;
use crate::describe::{NoticeRow, PartitionRow};

/// The verdict on one mirror. `state`, `loss` and `advice` are only for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MirrorVerdict {
    /// The class of the state.
    pub situation: Situation,
    /// What decides the advice.
    pub diagnosis: Diagnosis,
    /// What is the case.
    pub state: String,
    /// What the previewed or else the advised failover would lose, or what one has lost.
    pub loss: Option<String>,
    /// The figure in `loss`. It is a lower bound.
    pub lost_offsets: Option<i64>,
    /// The items of the readiness check that fail.
    pub failing_items: Vec<String>,
    /// What to do: a line for each fact or risk, and then the next step. It ends with a colon if
    /// there is an action.
    pub advice: String,

    /// The next command.
    pub action: Option<AdvisedAction>,

    /// What could be undone. Its preview is the next command, unless an undo is unfinished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoOffer>,
    /// Both answers to each reported deletion, if one of them is the next step. The first entry
    /// is that of `action`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<ReportedDeletion>,
    /// How each failed-over topic has been used since its failover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub usage: Vec<TopicUsage>,
    /// What remains to be done for the topics that have failed over.
    #[serde(skip)]
    pub next_steps: Vec<String>,
    /// Whether a salvage has saved what their failover has lost.
    #[serde(skip)]
    pub is_salvaged: bool,
}

impl fmt::Display for MirrorVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.state)?;
        if let Some(loss) = &self.loss {
            writeln!(f, "{loss}")?;
        }
        writeln!(f, "{}", advice_line(&self.advice, self.action.as_ref()))?;
        write_answers(f, &self.deletions)
    }
}

impl MirrorVerdict {
    /// The verdict from the sorted `rows` and the `notices` alone. Clients use `address`.
    pub fn new(
        mirror: &str,
        rows: &[PartitionRow],
        notices: &[NoticeRow],
        address: &str,
    ) -> MirrorVerdict {
        let mut facts = Facts::new(mirror, rows, notices);
        facts.clients.address = address.to_owned();
        MirrorVerdict::of(&facts)
    }

    pub(super) fn of(facts: &Facts<'_>) -> MirrorVerdict {
        let diagnosis = Diagnosis::of(facts);
        let situation = Situation::of(facts, diagnosis);
        let advice = facts.advice(diagnosis);
        let loss = facts.loss(diagnosis);
        MirrorVerdict {
            situation,
            diagnosis,
            state: facts.state(diagnosis),
            lost_offsets: facts.lost_offsets().filter(|_| loss.is_some()),
            loss,
            failing_items: facts.failing_ids(),
            advice: advice.text,

            action: advice.action,

            undo: facts.undo(),
            deletions: match diagnosis {
                Diagnosis::Deletion => facts.deletions(),
                _ => Vec::new(),
            },
            usage: facts.usage(),
            next_steps: facts.next_steps(),
            is_salvaged: facts.is_salvaged(),
        }
    }

    /// The lines of the advice. The last one ends with its command.
    pub fn advice_lines(&self) -> Vec<String> {
        let text = advice_line(&self.advice, self.action.as_ref());
        Vec::from_iter(text.lines().map(String::from))
    }

    /// Whether a broker of the source may still respond to this cluster.
    pub(crate) fn may_reach_source(&self) -> bool {
        let is_gone = matches!(self.situation, Situation::Empty | Situation::SourceDown);
        !is_gone && !self.situation.is_after_failover()
    }

    /// What the fence of a failover does to a source that is not known to be down.
    pub(crate) fn fence_warning(verdict: Option<&MirrorVerdict>) -> Option<String> {
        let (is, alternative) = match verdict.map(|it| (it.diagnosis, it.situation)) {
            Some((Diagnosis::SourceDown | Diagnosis::NoQuorum, _)) => return None,
            Some((_, Situation::Healthy | Situation::NeedsAttention | Situation::Lagging)) => {
                ("is", " To move them without loss, use tarn mirror promote.")
            }
            _ => ("may be", ""),
        };
        Some(format!(
            "The source {is} up, and this failover will stop its producers, because the fence \
             denies their writes. If the applications stay on the source, use \
             --fence=false.{alternative}"
        ))
    }

    /// Why a failover without a fence may be a mistake.
    pub(crate) fn failover_warning(&self) -> Option<String> {
        const SPLIT: &str = "Its producers can keep writing after a failover, and those records \
                             stay at the source (a split brain).";
        let is = match (self.diagnosis, self.situation) {
            (Diagnosis::WrongAddress, _) => "may be",
            _ if !self.may_reach_source() => return None,
            (Diagnosis::NoQuorum, _) => return None,
            (Diagnosis::SourceDegraded, _) => {
                return Some(format!(
                    "A part of the source is up. {SPLIT} Stop them, or add --fence."
                ));
            }
            (Diagnosis::Deletion, _) => {
                return Some(format!(
                    "The source is up. {SPLIT} tarn mirror undo --dry-run shows which deleted \
                     records can return without a failover."
                ));
            }
            (_, Situation::Paused | Situation::Stalled | Situation::CredentialsUnusable) => {
                "may be"
            }
            _ => "is",
        };
        Some(format!(
            "The source {is} up. {SPLIT} tarn mirror promote waits for them, and loses nothing."
        ))
    }
}
