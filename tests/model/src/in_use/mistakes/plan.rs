//! Mistakes and intended deletions as plain data. Pure.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::in_use::shell::Stop;
use crate::in_use::topics::Topic;

/// What happens to the topics on Kafka, and how the applications and the operator behave.
///
/// Each side draws its own plans, because a change has an effect only in some of its topics.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan<S> {
    /// The clusters and the topics, in the terms of their side.
    pub setting: S,
    /// The operator answers the events of a stage after its last one. Events of one stage in one
    /// topic must have the same intent, and only the first can be anything but a deletion.
    pub stages: Vec<Vec<Event>>,
    /// The circumstances.
    pub features: BTreeSet<Feature>,
    /// It applies to the first undo, unless that ends earlier. The requests for its plan do not
    /// count.
    pub interruption: Option<(Stop, Sequel)>,
    /// An option that the operator adds to every undo, against the advice.
    pub extra_option: Option<String>,
}

/// A change of one topic on Kafka.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Event {
    /// One of those in which the change has an effect.
    pub topic: Topic,
    /// What is done.
    pub change: Change,
    /// Otherwise it is a mistake.
    pub is_intended: bool,
    /// The rounds of the applications before it.
    pub rounds_before: usize,
    /// The time between the last of those rounds and the change.
    pub pause_ms: u64,
    /// The link between the clusters is broken for one more round, and until the change is over.
    pub has_lag: bool,
}

/// What is done to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// DeleteRecords removes this percentage of its offsets.
    DeleteRecords(i64),
    /// It gets a `retention.ms` that removes records.
    LowerRetentionMs,
    /// It gets a `retention.bytes` that is far below its size.
    LowerRetentionBytes,
    /// The table inherits `cleanup.policy=delete`.
    LoseCleanupPolicy,
    /// It is deleted.
    DeleteTopic,
    /// It is deleted, and created with the same configs.
    RecreateTopic,
    /// It is deleted, and a producer creates it automatically, without its configs.
    RecreateWithDefaults,
}

/// A circumstance of the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Feature {
    /// A group keeps reading after an event, and has a member during each command.
    RunningGroup,
    /// The producers write between an event and its answer.
    NewerWrites,
    /// They also write while an undo runs, so the operator accepts repeats in a log. In a table,
    /// they write until an error says to stop them.
    WritesDuringUndo,
    /// The operator corrects a wrong config only when a rejection names it.
    LateCorrection,
    /// The operator waits or adds `--force` if an error says so. Otherwise that error is a failure.
    Persistence,
    /// Kafka does not compact the profiles of the last hour.
    CompactionLag,
    /// Each topic has two replicas and `min.insync.replicas=2`. Neither is Kafka's default.
    TwoReplicas,
}

/// What the operator does after an interruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sequel {
    /// The same command at once.
    Repeat,
    /// A round later, its dry run and then the command.
    Rerun,
    /// `--abandon`, and a round later the same command as a new undo.
    Abandon,
}

impl Change {
    /// Every kind. DeleteRecords removes all records, or a part of them.
    pub const ALL: [Self; 8] = [
        Self::RecreateTopic,
        Self::DeleteRecords(100),
        Self::LoseCleanupPolicy,
        Self::DeleteRecords(50),
        Self::LowerRetentionMs,
        Self::LowerRetentionBytes,
        Self::DeleteTopic,
        Self::RecreateWithDefaults,
    ];

    /// Whether the mirror loses the topic.
    pub fn deletes_topic(self) -> bool {
        matches!(
            self,
            Self::DeleteTopic | Self::RecreateTopic | Self::RecreateWithDefaults
        )
    }

    /// The config that it changes.
    pub fn config(self) -> Option<&'static str> {
        match self {
            Self::LowerRetentionMs => Some("retention.ms"),
            Self::LowerRetentionBytes => Some("retention.bytes"),
            Self::LoseCleanupPolicy => Some("cleanup.policy"),
            _ => None,
        }
    }
}

impl Event {
    /// A mistake one round after the previous event, while the mirror is up to date.
    pub const fn mistake(change: Change, topic: Topic) -> Self {
        Self {
            topic,
            change,
            is_intended: false,
            rounds_before: 1,
            pause_ms: 1_000,
            has_lag: false,
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let intent = match self.is_intended {
            true => "on purpose",
            false => "by mistake",
        };
        let lag = if self.has_lag { " with lag" } else { "" };
        let name = self.topic.name();
        write!(f, "{:?} in {name} {intent}{lag}", self.change)
    }
}

impl<S> Plan<S> {
    /// Whether it has a feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// The events of all stages.
    pub fn events(&self) -> impl Iterator<Item = Event> {
        self.stages.iter().flatten().copied()
    }
}
