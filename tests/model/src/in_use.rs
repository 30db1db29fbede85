//! What the incidents on a Kafka in use share, whether that Kafka is real (`tests/cases/in_use`) or
//! simulated ([`crate::returns`]).
//!
//! The applications write what they do into a [`Ledger`]. An operator follows the advice, and notes
//! the [`Bounds`] that the plans print. The [`Oracle`] then judges Kafka by these two alone.

mod bounds;
mod ledger;
mod oracle;
mod topics;

pub use bounds::Bounds;
pub use ledger::{Ledger, Message, NO_TIMESTAMP, Side, now_ms, table_of};
pub use oracle::{Definition, Harm, Oracle, definition_harms};
pub use topics::{DAY_MS, HOUR_MS, Retention, Topic};
