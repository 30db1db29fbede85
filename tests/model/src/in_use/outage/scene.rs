//! The steps of an outage, and what its operator can do to the applications and the clusters.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::verdicts::offered_failback;
use crate::in_use::ledger::{Ledger, Message, Side};
use crate::in_use::shell::{Outcome, Work, advised_line};
use crate::in_use::topics::Topic;
use crate::operator::{CtrlC, Milestone};
use crate::requests::Result;

/// The kind of an advised command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// `failover`.
    Failover,
    /// `salvage`.
    Salvage,
    /// `unfence`.
    Unfence,
    /// `add`.
    Add,
    /// `failback`.
    Failback,
    /// The rest of a failback from this request on. No step has this phase.
    After(Milestone),
    /// Any other. A Ctrl-C of this phase hits any command of the way back but a failback.
    Other,
}

impl Phase {
    /// The phase of the command that has this one as its part.
    #[must_use]
    pub fn command(self) -> Self {
        match self {
            Self::After(_) => Self::Failback,
            whole => whole,
        }
    }

    /// The request from which the requests of this phase are counted.
    pub fn milestone(self) -> Option<Milestone> {
        match self {
            Self::After(milestone) => Some(milestone),
            _ => None,
        }
    }
}

/// An advised command.
pub struct Step {
    /// Its kind.
    pub phase: Phase,
    /// It begins with `tarn mirror`.
    pub line: String,
}

impl Step {
    pub(super) fn of(verdict: &Value) -> Option<Self> {
        if let Some(line) = offered_failback(verdict) {
            let (phase, line) = (Phase::Failback, line.to_owned());
            return Some(Self { phase, line });
        }
        let line = advised_line(verdict);
        let phase = match verdict["action"]["kind"].as_str()? {
            "failover" => Phase::Failover,
            "salvage" => Phase::Salvage,
            "unfence" => Phase::Unfence,
            "add" => Phase::Add,
            "failback" => Phase::Failback,
            _ => Phase::Other,
        };
        Some(Self { phase, line })
    }
}

/// What the operator can do to the applications and the clusters.
pub trait Scene: Work {
    /// Runs a command while the applications work.
    fn run(&mut self, line: &str) -> Result<Outcome>;
    /// The same for a step that changes something. `watch` follows each round of the applications.
    fn take(
        &mut self,
        step: &Step,
        ctrl_c: Option<(Phase, CtrlC)>,
        watch: impl FnMut(&mut Self) -> Result,
    ) -> Result<Outcome>;
    /// Whether the next step of this phase will meet a second failure.
    fn fails_during(&self, _phase: Phase) -> bool {
        false
    }
    /// Whether a command can still fail because of that failure.
    fn is_recovering(&self) -> bool {
        false
    }
    /// Whether a group has been so far behind in the metrics that a copy can displace its records.
    fn has_had_backlog(&self) -> bool {
        false
    }
    /// Waits for the next round of the applications.
    fn finish_round(&mut self) -> Result;
    /// Whether any application runs on Tarn.
    fn uses_tarn(&self) -> bool;
    /// Whether the applications have been started on Kafka since the failover.
    fn has_returned(&self) -> bool;
    /// Stops the forgotten producer, and the applications of these topics that have stayed on
    /// Kafka. Returns whether any of them was running.
    fn stop_on_kafka(&mut self, topics: &[&str]) -> Result<bool>;
    /// Stops all applications on Tarn.
    fn stop_on_tarn(&mut self) -> Result;
    /// Starts the applications on Kafka, unless they have returned already.
    fn return_to_kafka(&mut self) -> Result;
    /// Deletes a topic on Tarn.
    fn delete_on_tarn(&mut self, topic: &str) -> Result;
    /// What the applications have written and read.
    fn ledger(&mut self) -> &mut Ledger;
    /// The committed records of a topic on one cluster.
    fn messages(&self, side: Side, topic: Topic) -> Result<Vec<Message>>;
    /// A replay has appended so many records on Tarn.
    fn note_replay(&mut self, topic: Topic, records: usize) {
        self.ledger().replayed(topic, records);
    }
}
