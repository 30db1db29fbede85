//! The lowest layer of cluster mirroring (KIP-1279): the states of a partition and their
//! transitions, the configs of a mirror, the types that brokers and tools share, and the task type
//! of all background work. It has no access to logs, sources or the controller.

pub mod accepted;
pub mod archive;
pub mod check;
pub mod compaction_pause;
pub mod config;
pub mod consistent;
pub mod counters;
pub mod drill;
pub mod effect;
pub mod failback;
pub mod findings;
pub mod limit;
pub mod lists;
pub mod notice;
pub mod partition;
pub mod promotion;
pub mod rate;
pub mod remedy;
pub mod salvage;
pub mod standby;
pub mod state;
pub mod stop_point;
pub mod task;
pub mod timeline;
pub mod topic_definition;
pub mod transition;
pub mod undo;
pub mod usage;
pub mod verify;
pub mod words;
