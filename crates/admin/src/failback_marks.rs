//! What a failback stores with its topics, so that a later verdict can continue it. The brokers
//! keep each set as a number, so a bit never changes its meaning.

use tarn_metadata::failback::{Cutover, FailbackPhase};

/// The bit among the options of a run of 0.5.0 or earlier that could replace logs on Kafka.
pub(crate) const REPLACES_LOGS: i16 = 128;

/// The bit among the options of each topic that `--skip-lost` names.
pub const SKIPS_LOST: i16 = 8_192;
/// The bit among the differences of a topic for which Kafka has a new one. Releases up to 0.5.0
/// have also stored the four lower bits.
pub const OTHER_TOPIC_ID: i16 = 16;

/// An option of `tarn mirror failback`, with its bit. Releases up to 0.5.0 have also stored 32.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i16)]
pub enum StoredOption {
    /// `--reconcile-tables`.
    ReconcileTables = 1,
    /// `--copy-new-topics`.
    CopyNewTopics = 2,
    /// `--copy-configs`.
    CopyConfigs = 4,
    /// `--copy-acls`.
    CopyAcls = 8,
    /// `--accept-removal`.
    AcceptRemoval = 16,
    /// `--to-bootstrap-server`. The address is not stored.
    OtherAddress = 64,
    /// `--reconcile-tables=false`.
    KeepTables = 256,
    /// `--copy-new-topics=false`.
    LeaveNewTopics = 512,
    /// `--copy-configs=false`.
    KeepConfigs = 1_024,
    /// `--copy-acls=false`.
    KeepAcls = 2_048,
    /// `--keep-offsets=false`.
    ChangeOffsets = 4_096,
}

impl StoredOption {
    /// All options, in the order in which commands list them.
    pub const ALL: [StoredOption; 11] = [
        Self::ReconcileTables,
        Self::KeepTables,
        Self::ChangeOffsets,
        Self::CopyNewTopics,
        Self::LeaveNewTopics,
        Self::CopyConfigs,
        Self::KeepConfigs,
        Self::CopyAcls,
        Self::KeepAcls,
        Self::AcceptRemoval,
        Self::OtherAddress,
    ];

    /// The option as it is typed.
    pub fn flag(self) -> &'static str {
        match self {
            Self::ReconcileTables => "--reconcile-tables",
            Self::CopyNewTopics => "--copy-new-topics",
            Self::CopyConfigs => "--copy-configs",
            Self::CopyAcls => "--copy-acls",
            Self::AcceptRemoval => "--accept-removal",
            Self::KeepTables => "--reconcile-tables=false",
            Self::LeaveNewTopics => "--copy-new-topics=false",
            Self::KeepConfigs => "--copy-configs=false",
            Self::KeepAcls => "--copy-acls=false",
            Self::ChangeOffsets => "--keep-offsets=false",
            Self::OtherAddress => "--to-bootstrap-server HOST:PORT",
        }
    }

    /// What the option deletes or replaces on Kafka. No advised command has such an option.
    pub(crate) fn destructive_effect(self) -> Option<&'static str> {
        match self {
            Self::ReconcileTables => Some("replaces Kafka's values in compacted topics"),
            Self::CopyConfigs => Some("replaces Kafka's topic configs"),
            Self::CopyAcls => Some("deletes the applications' ACLs that only Kafka has"),
            _ => None,
        }
    }
}

/// The options of a topic's latest run, and what the latest finished one has left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FailbackMarks {
    /// A set of [`StoredOption`] bits.
    pub options: i16,
    /// It can have [`OTHER_TOPIC_ID`].
    pub differences: i16,
}

impl FailbackMarks {
    pub(crate) fn has(self, option: StoredOption) -> bool {
        self.options & option as i16 != 0
    }

    /// Those of the `candidates` that the run had.
    pub(crate) fn options_among(self, candidates: &[StoredOption]) -> Vec<StoredOption> {
        let options = candidates.iter().copied();
        options.filter(|option| self.has(*option)).collect()
    }

    pub(crate) fn has_other_topic_id(self) -> bool {
        self.differences & OTHER_TOPIC_ID != 0
    }
}

/// How far the failback of a topic has got.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FailbackProgress {
    pub(crate) phase: FailbackPhase,
    pub(crate) cutover: Cutover,
    /// Whether the copy of the latest run has caught up with the applications.
    pub(crate) is_caught_up: bool,
    /// `None` if a run has begun since the latest rejection.
    pub(crate) rejection: Option<Rejection>,
}

/// A run that its plan has rejected, or whose copy a guard has stopped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rejection {
    /// In epoch ms.
    pub(crate) at_ms: i64,
    /// A set of [`StoredOption`] bits.
    pub(crate) options: i16,
}

impl Rejection {
    /// Whether a run with these options would meet the same obstacle. The obstacle of a run that
    /// had another option may be that option's.
    pub(crate) fn applies_to(self, options: &[StoredOption]) -> bool {
        let bits = options.iter().map(|option| *option as i16);
        self.options & !bits.fold(0, |all, bit| all | bit) == 0
    }
}
