//! A request to change topics of a mirror.

use std::fmt;

use tarn_mirror_model::state::MirrorState;

use crate::topics::Topics;

/// What the operator has said about the consistent point of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointChoice {
    /// An option or the mirror's config has switched it off.
    Declined,
    /// Nothing. The failover uses it, unless a paused or FAILED topic holds it back.
    Unasked,
    /// An option, the mirror's config or the approval of a plan has asked for it.
    Asked,
}

/// What to do with topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Start mirroring them.
    Add,
    /// Stop mirroring them and make them writable.
    Failover,
    /// Suspend mirroring.
    Pause,
    /// Continue mirroring.
    Resume,
    /// Retry those with a FAILED partition.
    Recover,
}

impl Action {
    /// The state that the partitions reach.
    pub fn target_state(self) -> MirrorState {
        match self {
            Action::Failover => MirrorState::Stopped,
            Action::Pause => MirrorState::Paused,
            Action::Add | Action::Resume | Action::Recover => MirrorState::Mirroring,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Action::Add => "add",
            Action::Failover => "fail over",
            Action::Pause => "pause",
            Action::Resume => "resume",
            Action::Recover => "recover",
        })
    }
}

/// An [`Action`] on topics of one mirror.
#[derive(Debug, Clone)]
pub struct TopicChange {
    /// The mirror.
    pub mirror: String,
    /// The action.
    pub action: Action,
    /// Topics of the source for an add, and of the mirror otherwise.
    pub topics: Topics,
    /// Patterns of topics that an add skips.
    pub exclude: Vec<String>,
    /// For the topics that an add creates.
    pub replication_factor: Option<i16>,
    /// Whether an add also stores its patterns, so that future topics join, and a failover removes
    /// them, as in the KIP.
    pub store_patterns: bool,
    /// Whether a failover goes back to the consistent point.
    pub consistent: bool,
    /// What the operator has said about that point.
    pub point_choice: PointChoice,
    /// Whether an option has asked for it, instead of the mirror's config.
    pub has_consistent_option: bool,
    /// Whether the copy has anything for the point to protect. If not, a missing point blocks
    /// nothing.
    pub needs_point: bool,
    /// The offsets that each partition skips in a failover; `None` for the mirror's default.
    pub offset_gap: Option<i32>,
    /// Whether a failover has the source fenced as soon as it responds.
    pub fence: bool,
    /// The option that has decided `fence`, unless the mirror's config has.
    pub fence_option: Option<bool>,
    /// Only report what would be done.
    pub dry_run: bool,
}

impl TopicChange {
    /// A change without further options.
    pub fn new(mirror: &str, action: Action, topics: Topics) -> TopicChange {
        TopicChange {
            mirror: mirror.into(),
            action,
            topics,
            exclude: Vec::new(),
            replication_factor: None,
            store_patterns: false,
            consistent: false,
            point_choice: PointChoice::Declined,
            has_consistent_option: false,
            needs_point: false,
            offset_gap: None,
            fence: false,
            fence_option: None,
            dry_run: false,
        }
    }

    /// The topics as a list of patterns, which for all topics is not empty.
    pub(crate) fn patterns(&self) -> Vec<String> {
        match self.topics {
            Topics::All => vec![".*".into()],
            _ => self.topics.patterns(),
        }
    }
}
