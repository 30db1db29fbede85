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
    /// Fence topics that have failed over, as soon as the source responds.
    RequestLateFence = 9,
    /// Report what would prevent that, as far as it is known without the source.
    PreviewLateFence = 10,
    /// Report what has become of the request.
    DescribeLateFence = 11,
    /// Reject what `Begin` would reject, and report what `Check` finds without a sync. It changes
    /// nothing.
    Validate = 12,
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
            RequestLateFence,
            PreviewLateFence,
            DescribeLateFence,
            Validate,
        ];
        all.into_iter().find(|it| *it as i8 == number)
    }
}

/// What has become of the fence of a failover, with its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum FenceState {
    /// The brokers set it when the source responds.
    Pending = 0,
    /// The source has confirmed it.
    Set = 1,
    /// The brokers do not try to set it.
    Impossible = 2,
}

impl FenceState {
    /// `None` for a state of a later release.
    pub fn from_wire(number: i8) -> Option<FenceState> {
        let all = [Self::Pending, Self::Set, Self::Impossible];
        all.into_iter().find(|state| *state as i8 == number)
    }
}
