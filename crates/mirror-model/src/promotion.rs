//! The actions of PromoteMirrorTopics and the write fence, shared by brokers and tools.

pub mod fence;

pub use self::fence::manual_lift_command;

/// The actions of PromoteMirrorTopics, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum PromoteAction {
    /// Become the mirror's only promotion.
    Begin = 0,
    /// Renew the lease.
    Renew = 1,
    /// Deny writes at the source.
    Fence = 2,
    /// Fail over all the topics, or none.
    Commit = 3,
    /// End the promotion, unless it has been committed.
    Abort = 4,
    /// Remove fences, including those of promoted topics.
    Lift = 5,
    /// Refresh from the source, and report what a final sync could not make equal.
    Check = 6,
    /// As `Check`, and also lower the group offsets that are ahead of the source's.
    FinalSync = 7,
    /// Abort the source's open transactions on the topics.
    AbortTransactions = 8,
}

impl PromoteAction {
    /// `None` for an action of a later release.
    pub fn from_wire(number: i8) -> Option<PromoteAction> {
        use PromoteAction::*;
        let all = [
            Begin,
            Renew,
            Fence,
            Commit,
            Abort,
            Lift,
            Check,
            FinalSync,
            AbortTransactions,
        ];
        all.into_iter().find(|it| *it as i8 == number)
    }
}
