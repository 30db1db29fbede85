//! The actions of FailbackMirrorTopics and the names that brokers and tools share.

/// The start of the names of the groups that hold the checkpoints of failbacks.
pub const CHECKPOINT_GROUP_PREFIX: &str = "tarn-failback-";

/// The upper half of the producer IDs that copy records: "tarn" in ASCII.
pub const COPYING_PRODUCERS: i64 = 0x7461_726e;
/// The upper half of the producer IDs that reconcile tables: "tarr" in ASCII.
pub const RECONCILING_PRODUCERS: i64 = 0x7461_7272;

/// Whether a failback writes records with this producer ID.
pub fn is_failback_producer(producer_id: i64) -> bool {
    matches!(producer_id >> 32, COPYING_PRODUCERS | RECONCILING_PRODUCERS)
}

/// Whether a group holds the progress of a failback or an undo, and not that of an application.
pub fn is_checkpoint_group(group: &str) -> bool {
    group.starts_with(CHECKPOINT_GROUP_PREFIX)
        || group.starts_with(crate::archive::UNDO_GROUP_PREFIX)
}

/// Why only a failback that names a failed-over topic returns it. Until such a failback begins, the
/// brokers report this number in place of the topic's differences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum Omission {
    /// The source had deleted or recreated it before the failover. This is the bit of the
    /// difference that says that Kafka's topic is not the mirrored one.
    Lost = 16,
    /// It is released, and `mirror.topics.exclude` matches it. This number is never stored.
    Excluded = 32,
}

impl Omission {
    /// `None` for a topic that is not omitted.
    pub fn from_differences(differences: i16) -> Option<Omission> {
        let mut omissions = [Omission::Lost, Omission::Excluded].into_iter();
        omissions.find(|omission| *omission as i16 == differences)
    }
}

/// The actions of FailbackMirrorTopics, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum FailbackAction {
    /// List the topics that a failback can return. Changes nothing.
    Describe = 0,
    /// Become the only run that may write the topics, which fences an earlier one.
    Begin = 1,
    /// Confirm that the run is not fenced. Changes nothing.
    Confirm = 2,
    /// Record that the run is about to write records to Kafka.
    Copy = 3,
    /// Record that the copy is verified and the groups are translated.
    Finish = 4,
    /// Fence any run, and stop keeping tombstones.
    Release = 5,
    /// Record that a salvage has saved all that it can.
    Salvaged = 6,
    /// Record that the copy has caught up with the applications.
    CaughtUp = 7,
    /// Record that the plan of a run was rejected.
    Rejected = 8,
    /// Change the consent to truncate the topics, as a [`ConsentChange`] says.
    Consent = 9,
    /// Record a change of the source in the history.
    Record = 10,
    /// Stop accepting writes to the topics.
    CutOver = 11,
}

impl FailbackAction {
    /// `None` for an action of a later release.
    pub fn from_wire(number: i8) -> Option<FailbackAction> {
        let actions = [
            FailbackAction::Describe,
            FailbackAction::Begin,
            FailbackAction::Confirm,
            FailbackAction::Copy,
            FailbackAction::Finish,
            FailbackAction::Release,
            FailbackAction::Salvaged,
            FailbackAction::CaughtUp,
            FailbackAction::Rejected,
            FailbackAction::Consent,
            FailbackAction::Record,
            FailbackAction::CutOver,
        ];
        actions.into_iter().find(|action| *action as i8 == number)
    }
}

/// What [`FailbackAction::Consent`] does, with the numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConsentChange {
    /// Let the leaders truncate what was written to the topics since their failover.
    Give = 0,
    /// Remove the consent of the topics that are not added. The leaders of the others need it.
    Withdraw = 1,
    /// Remove the consent of the topics that are added, because their truncation is complete.
    End = 2,
}

impl ConsentChange {
    /// `None` for a change of a later release.
    pub fn from_wire(number: i8) -> Option<ConsentChange> {
        let mut changes = [Self::Give, Self::Withdraw, Self::End].into_iter();
        changes.find(|change| *change as i8 == number)
    }
}
