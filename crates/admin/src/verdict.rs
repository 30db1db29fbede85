//! The verdict on a mirror, with which the status, the check, the previews and the console lead:
//! what is the case, what would be lost, and the next command.
//!
//! `gather` collects the `facts`. They give one `diagnosis`, which decides the `advice`. After a
//! failover, the `usage` of both clusters decides the `way_back`.

mod advice;
mod deletions;
mod diagnosis;
mod facts;
mod gather;
mod report;
mod sentences;
mod situation;
mod steps;
mod usage;
mod way_back;

pub use self::advice::AdvisedAction;
pub(crate) use self::advice::NO_POINT;
pub use self::deletions::{ReportedDeletion, UndoOffer};
pub use self::diagnosis::Diagnosis;
pub(crate) use self::facts::{FailingItem, FailoverCost};
pub use self::report::MirrorVerdict;
pub use self::situation::Situation;
pub(crate) use self::steps::{NextSteps, REWIND_STEP, fence_step};
pub use self::usage::{TopicUsage, UsedSide};

#[cfg(test)]
mod tests;
