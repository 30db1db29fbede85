//! The actions of PromoteMirrorTopics and the write fence, shared by brokers and tools.

pub mod fence;

pub use self::fence::manual_lift_command;

/// Action of PromoteMirrorTopics: become the one promotion of the mirror.
pub const BEGIN: i8 = 0;
/// Action: renew the lease.
pub const RENEW: i8 = 1;
/// Action: deny writes at the source.
pub const FENCE: i8 = 2;
/// Action: remove all the topics from the mirror, or none.
pub const COMMIT: i8 = 3;
/// Action: end without a commit, unless that has happened.
pub const ABORT: i8 = 4;
/// Action: lift fences, also those of topics that have moved.
pub const LIFT: i8 = 5;
/// Action: refresh from the source, and report what a final sync could not make equal.
pub const CHECK: i8 = 6;
/// Action: as [`CHECK`], and also lower the group offsets that are ahead of the source's.
pub const FINAL_SYNC: i8 = 7;
/// Kind of the notice about a topic that is fenced at the source.
pub const FENCE_NOTICE: &str = "fence";
