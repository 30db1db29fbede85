//! The steps of an undo that write to its target or to Tarn.

pub(crate) mod abandon;
pub(crate) mod claim;
pub(crate) mod compaction;
pub(crate) mod copy;
pub(crate) mod groups;
pub(crate) mod log_copy;
pub(crate) mod marks;
pub(crate) mod staging;
pub(crate) mod table_copy;
pub(crate) mod target;
