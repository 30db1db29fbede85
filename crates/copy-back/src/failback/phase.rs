//! The phases of a run, and what a run is waiting for. The message at the deadline names that.

use std::fmt;

use parking_lot::Mutex;

/// The phases between the registration of a run and the resumption of mirroring, in their order.
/// The deadline applies to them. None is stored: every run begins with the first phase, and a phase
/// that has nothing left to do ends at once.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum RunPhase {
    #[default]
    PrepareTopics,
    Copy,
    CutOver,
    CompareTables,
    /// If a transaction has ended on Tarn meanwhile, the run returns to [`RunPhase::Copy`].
    TranslateGroups,
    /// Copies the ACLs, and records on Tarn that the failback has finished.
    Finish,
}

/// A condition that the operator or the applications must bring about.
#[derive(Debug, Clone)]
pub(crate) enum Wait {
    QuietKafka,
    /// With the groups.
    MembersOnKafka(Vec<String>),
    QuietTarn,
    /// With the partition on Tarn.
    Producers(String),
    /// With the group on Tarn.
    Consumers(String),
    Replication {
        partition: String,
        state: String,
    },
    Transaction {
        partition: String,
        transactional_id: Option<String>,
    },
}

/// Where a run is. The phases update it, and it outlives them when the deadline ends the run.
#[derive(Default)]
pub(crate) struct Activity {
    phase: Mutex<RunPhase>,
    wait: Mutex<Option<Wait>>,
}

impl Activity {
    pub(crate) fn enter(&self, phase: RunPhase) {
        *self.phase.lock() = phase;
        self.end_wait();
    }

    pub(crate) fn wait_for(&self, wait: Wait) {
        *self.wait.lock() = Some(wait);
    }

    pub(crate) fn end_wait(&self) {
        *self.wait.lock() = None;
    }
}

/// It completes the words "waiting for".
impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(wait) = &*self.wait.lock() {
            return wait.fmt(f);
        }
        f.write_str(match *self.phase.lock() {
            RunPhase::PrepareTopics => "the topics on Kafka",
            RunPhase::Copy => "the copy",
            RunPhase::CutOver => "the cutover",
            RunPhase::CompareTables => "the comparison of the compacted topics",
            RunPhase::TranslateGroups => "the translation of group offsets",
            RunPhase::Finish => "the ACLs on Kafka",
        })
    }
}

/// It completes the words "waiting for".
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::QuietKafka => f.write_str("the quiet period on Kafka"),
            Wait::MembersOnKafka(groups) => {
                let groups = groups.join(", ");
                write!(f, "the members of these groups to leave Kafka: {groups}")
            }
            Wait::QuietTarn => f.write_str("the quiet period on Tarn"),
            Wait::Producers(partition) => {
                write!(f, "producers to stop writing to {partition} on Tarn")
            }
            Wait::Consumers(group) => write!(f, "the consumers of group {group} to stop on Tarn"),
            Wait::Replication { partition, state } => {
                write!(f, "the replication of {partition} ({state}) on Tarn")
            }
            Wait::Transaction {
                partition,
                transactional_id,
            } => {
                write!(f, "the open transaction of {partition}")?;
                if let Some(id) = transactional_id {
                    write!(f, " (transactional id {id:?})")?;
                }
                f.write_str(" on Tarn")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_named_until_it_ends_or_the_next_phase_begins() {
        let activity = Activity::default();
        assert_eq!(activity.to_string(), "the topics on Kafka");
        activity.enter(RunPhase::Copy);
        activity.wait_for(Wait::Transaction {
            partition: "t-0".into(),
            transactional_id: Some("pay".into()),
        });
        let expected = r#"the open transaction of t-0 (transactional id "pay") on Tarn"#;
        assert_eq!(activity.to_string(), expected);
        activity.end_wait();
        assert_eq!(activity.to_string(), "the copy");
        activity.wait_for(Wait::QuietTarn);
        activity.enter(RunPhase::TranslateGroups);
        assert_eq!(activity.to_string(), "the translation of group offsets");
    }
}
