//! What a failback and an undo share: batches, requests for records, topic configs, groups and
//! tables of keys. Each of the two has its own appender and its own checkpoints, because only a
//! failback is the only writer of its partitions.

pub(crate) mod batches;
pub(crate) mod configs;
pub(crate) mod groups;
pub(crate) mod intent;
pub(crate) mod key_slices;
pub(crate) mod records;
pub(crate) mod target;
