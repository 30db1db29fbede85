//! The kinds of problems in SalvageMirrorTopics.

/// Why the salvage of a partition is incomplete, with its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ProblemKind {
    /// The next attempt may succeed.
    Retriable = 0,
    /// An operator must act first.
    Failed = 1,
    /// A transaction must end first.
    OpenTransaction = 2,
    /// One of the clusters no longer has records that are needed.
    Removed = 3,
}

impl ProblemKind {
    /// A kind of a later release counts as a failure.
    pub fn from_wire(number: i8) -> ProblemKind {
        use ProblemKind::{Failed, OpenTransaction, Removed, Retriable};
        let mut kinds = [Retriable, OpenTransaction, Removed].into_iter();
        kinds.find(|kind| *kind as i8 == number).unwrap_or(Failed)
    }

    /// Its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            ProblemKind::Retriable => "unavailable",
            ProblemKind::Failed => "failed",
            ProblemKind::OpenTransaction => "openTransaction",
            ProblemKind::Removed => "removed",
        }
    }
}
