//! The workflows that copy records from Tarn to a live cluster, which is usually the production
//! Kafka:
//!
//! * [`failback`] returns the records that were written to Tarn after a failover.
//! * [`undo`] returns the records that a mistake has removed.
//! * [`export`] writes out the records that Tarn saved before a truncation or in a salvage.
//!
//! As in `tarn-admin`, a workflow returns a serializable report, sends its progress as events and
//! prints nothing.

mod copy;
pub mod export;
pub mod failback;
pub mod undo;

use tarn_admin::{Admin, Truncations};

/// A server can run an export on a multi-threaded runtime, so its future must be `Send`.
#[expect(dead_code, reason = "checked by the compiler")]
fn workflows_are_send(
    admin: &Admin,
    list: &mut Truncations,
    target: export::ExportTarget<'_>,
) -> impl Send {
    export::export_truncated(admin, list, target)
}
