//! What a failback stores with its topics, so that a later verdict can continue it. The brokers
//! keep each set as a number, so a bit never changes its meaning.

/// An option of `tarn mirror failback`, with its bit.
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
    /// `--resume-mirroring`.
    ResumeMirroring = 32,
    /// `--to-bootstrap-server`. The address is not stored.
    OtherAddress = 64,
    /// `--delete-lost-records`.
    DeleteLostRecords = 128,
}

impl StoredOption {
    /// All options, in the order in which commands list them.
    pub const ALL: [StoredOption; 8] = [
        Self::DeleteLostRecords,
        Self::ReconcileTables,
        Self::CopyNewTopics,
        Self::CopyConfigs,
        Self::CopyAcls,
        Self::AcceptRemoval,
        Self::ResumeMirroring,
        Self::OtherAddress,
    ];

    pub(crate) fn flag(self) -> &'static str {
        match self {
            Self::ReconcileTables => "--reconcile-tables",
            Self::DeleteLostRecords => "--delete-lost-records",
            Self::CopyNewTopics => "--copy-new-topics",
            Self::CopyConfigs => "--copy-configs",
            Self::CopyAcls => "--copy-acls",
            Self::AcceptRemoval => "--accept-removal",
            Self::ResumeMirroring => "--resume-mirroring",
            Self::OtherAddress => "--to-bootstrap-server HOST:PORT",
        }
    }

    /// What the option deletes or replaces on Kafka. No advised command has such an option.
    pub(crate) fn destructive_effect(self) -> Option<&'static str> {
        match self {
            Self::DeleteLostRecords => {
                Some("saves the records that only Kafka has, and then deletes them on Kafka")
            }
            Self::ReconcileTables => Some("replaces Kafka's values in compacted topics"),
            Self::CopyConfigs => Some("replaces Kafka's topic configs"),
            Self::CopyAcls => Some("deletes the applications' ACLs that only Kafka has"),
            Self::CopyNewTopics
            | Self::AcceptRemoval
            | Self::ResumeMirroring
            | Self::OtherAddress => None,
        }
    }
}

/// What differs between the clusters after a failback, with its bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i16)]
pub enum Difference {
    /// Keys of compacted topics have different values.
    Tables = 1,
    /// Topics that were created on Tarn were not copied.
    Topics = 2,
    /// Topic configs differ.
    Configs = 4,
    /// ACLs differ.
    Acls = 8,
    /// Kafka has new topics in place of the mirrored ones.
    TopicIds = 16,
}

/// The options of a topic's latest run, and what the latest finished one has left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FailbackMarks {
    /// A set of [`StoredOption`] bits.
    pub options: i16,
    /// A set of [`Difference`] bits.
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

    pub(crate) fn left(self, difference: Difference) -> bool {
        self.differences & difference as i16 != 0
    }
}
