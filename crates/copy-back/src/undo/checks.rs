//! What rejects the plan of an undo, or stops its run before a harmful write. Changes nothing.

pub(crate) mod limits;
pub(crate) mod permissions;
pub(crate) mod reconfiguration;
pub(crate) mod regular_expiry;
pub(crate) mod repeats;
pub(crate) mod retention;
pub(crate) mod size_guard;
pub(crate) mod tables;
