//! What the incidents on a Kafka in use share, whether that Kafka is real (`tests/cases/in_use`) or
//! simulated ([`crate::returns`]).
//!
//! The applications write what they do into a [`Ledger`]. The operator of an [`outage`] or of
//! [`mistakes`] follows the advice, and notes the [`Bounds`] that the plans print. The oracle then
//! [`judge`]s Kafka by these two alone. Each side implements [`Clusters`] and a `Scene`.

mod bounds;
mod ledger;
pub mod mistakes;
mod oracle;
pub mod outage;
mod shell;
mod topics;

pub use bounds::Bounds;
pub use ledger::{Definition, Ledger, Message, NO_TIMESTAMP, Side, now_ms, table_of};
pub use oracle::judge;
pub use shell::{Clusters, DRY_RUN, Outcome, SIZE_LIMIT, Status, Stop, Work, with_option};
pub use topics::{DAY_MS, HOUR_MS, Retention, Topic};

pub use crate::requests::Result;
