//! What a failback and an undo share: lanes, batches, requests for records, topic configs, groups
//! and tables of keys. Each workflow has its own appender and its own checkpoints. A failback must
//! be the only writer of its partitions, and an undo appends while applications write.

pub(crate) mod access;
pub(crate) mod addition;
pub(crate) mod batch_limit;
pub(crate) mod batches;
pub(crate) mod configs;
pub(crate) mod creation;
mod defaults;
pub(crate) mod definitions;
pub(crate) mod disks;
pub(crate) mod duration;
pub(crate) mod groups;
pub(crate) mod intent;
pub(crate) mod key_slices;
pub(crate) mod lanes;
pub(crate) mod limits;
pub(crate) mod records;
pub(crate) mod size_meter;
pub(crate) mod space;
pub(crate) mod target;
