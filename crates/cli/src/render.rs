//! The admin reports as text, for both mirror front ends. Kafka's fixed-width tables are in
//! `kip_scripts::report`.

pub(crate) mod apply;
pub(crate) mod check;
pub(crate) mod failback;
pub(crate) mod failover;
mod history;
mod recovery;
pub(crate) mod restore;
pub(crate) mod setup;
mod status;
pub(crate) mod undo;

pub(crate) use history::{history, history_notes};
pub(crate) use recovery::{drills, phase, truncation_preview, truncations, verify, verify_summary};
pub(crate) use status::{group_notes, groups, status};
pub(crate) use tarn_admin::layout::{Layout, number, or_dash, table};
