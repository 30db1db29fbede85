//! What a failback stores with its topics, so that a later verdict can continue it. The brokers
//! keep each set as a number, so a bit never changes its meaning.

/// An option of `tarn mirror failback`, with its bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i16)]
pub(crate) enum StoredOption {
    ReconcileTables = 1,
    CopyNewTopics = 2,
    CopyConfigs = 4,
    CopyAcls = 8,
    AcceptRemoval = 16,
    ResumeMirroring = 32,
    OtherAddress = 64,
    DeleteLostRecords = 128,
}

impl StoredOption {
    pub(crate) const ALL: [StoredOption; 8] = [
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
}

/// What differs between the clusters after a failback, with its bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i16)]
pub(crate) enum Difference {
    Tables = 1,
    Topics = 2,
    Configs = 4,
    Acls = 8,
    /// Kafka has new topics in place of the mirrored ones.
    TopicIds = 16,
}

/// The options of a topic's latest run, and what the latest finished one has left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FailbackMarks {
    pub(crate) options: i16,
    pub(crate) differences: i16,
}

impl FailbackMarks {
    pub(crate) fn has(self, option: StoredOption) -> bool {
        self.options & option as i16 != 0
    }

    pub(crate) fn left(self, difference: Difference) -> bool {
        self.differences & difference as i16 != 0
    }
}
