//! Model-based testing of two clusters that mirror a topic between them.
//!
//! A seed determines a [`Scenario`] and a sequence of commands, writes and faults. [`run`] applies
//! the sequence to two clusters on a [`Host`], using only the Kafka protocol, the command line and
//! the data directories, and compares the results with a model. An [`incident`] runs the commands
//! during partial failures, which need a simulator. So does [`archive`], which restores earlier
//! states over a failing bucket, and [`returns`], which follows the advice after a failover or a
//! mistake. See `docs/development/testing.md`.

pub mod archive;
mod cluster;
mod generator;
mod host;
pub mod in_use;
pub mod incident;
mod ledger;
mod operations;
pub mod operator;
mod random;
pub mod recorded;
mod requests;
pub mod returns;
mod run;
mod scenario;
mod seeds;
mod state;
mod transfers;

pub use cluster::can_fill_disks;
pub use host::{ADDRESSES, Background, Host, Output, Server, scratch};
pub use random::Random;
pub use run::run;
pub use scenario::Scenario;
pub use seeds::{numbers, run_seeds};
pub use state::Side;
