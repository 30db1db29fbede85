//! What the plan of an undo reads from both clusters. Changes nothing.

pub(crate) mod expiry;
pub(crate) mod loads;
pub(crate) mod losses;
pub(crate) mod remains;
pub(crate) mod selection;
pub(crate) mod tally;
pub(crate) mod topics;
