//! Model-based testing of two clusters that mirror a topic between them.
//!
//! A seed determines a [`Scenario`] and a sequence of commands, writes and faults. [`run`] applies
//! the sequence to any implementation of [`Cluster`] and compares the results with a model. Real
//! processes and the simulator both implement the trait. See `docs/fault-testing.md`.

mod cluster;
mod generator;
mod ledger;
mod random;
mod run;
mod scenario;
mod seeds;
mod state;

pub use cluster::{
    Admin, Batch, Cluster, Command, DRILL_TOPIC, Damage, Fault, Log, Outage, Produced, Producer,
    Result, Settings, TOPIC,
};
pub use generator::Operation;
pub use ledger::Record;
pub use run::run;
pub use scenario::{Scenario, Topology};
pub use seeds::run_seeds;
