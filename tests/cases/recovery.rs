//! What turns a copy into disaster recovery: group offsets, the way back, proof, and knowing what
//! would be lost (docs/runbook.md).

mod alerts;
mod conversion;
mod drained;
mod drill;
mod failback;
pub(crate) mod groups;
mod history;
mod isolation;
mod loss;
mod metrics;
mod new_topics;
mod promote;
pub(crate) mod runbook;
mod settings;
mod source_quotas;
mod throttles;
mod verify;
