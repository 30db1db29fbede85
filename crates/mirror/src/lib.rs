//! Cluster mirroring (KIP-1279) as the server sees it: [`service::MirrorService`] assembles the
//! layers, follows the metadata and serves the mirror APIs. The layers, lowest first:
//!
//! * `tarn_mirror_model`: states, configs and the types shared with tools;
//! * `tarn_mirror_source`: the data plane, which talks to source clusters;
//! * `tarn_mirror_control`: the control plane, which decides and stores states;
//! * `tarn_mirror_consistency`: group offsets and the consistent point;
//! * `tarn_mirror_restore`: the archive, restores and drills;
//! * `tarn_mirror_recovery`: loss, salvage, history, verification, repair, the check and promotion.

pub mod service;

pub use tarn_mirror_control::access::check_alteration;
pub use tarn_mirror_control::commands::synced_keys;
pub use tarn_mirror_control::durable::{DURABLE_WRITES, DurableWrites, Moment};
pub use tarn_mirror_control::placement::validate_mirror_name;
pub use tarn_mirror_control::{revision, standby};
pub use tarn_mirror_model::state::MirrorState;
pub use tarn_mirror_model::transition::RetryPolicy;
pub use tarn_mirror_model::{archive, config, drill, failback, findings, partition, promotion};
pub use tarn_mirror_recovery::{ArchiveMetrics, GroupSyncStats, LocalGroups, LocalTransactions};
pub use tarn_mirror_source::{FetchPlane, seam};

/// Verification: results, continuous rounds and the offline comparison.
pub mod verify {
    pub use tarn_mirror_model::verify::*;
    pub use tarn_mirror_recovery::verify::{ComparedLogs, Directories, LogExtent, Verification};
}
