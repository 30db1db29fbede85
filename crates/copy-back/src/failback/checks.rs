//! What rejects the plan of a failback, or stops its run before a harmful write. Changes nothing.

pub(crate) mod choices;
pub(crate) mod displacement;
pub(crate) mod limits;
mod lost_records;
pub(crate) mod permissions;
pub(crate) mod recheck;
pub(crate) mod size_guard;
pub(crate) mod size_watch;
