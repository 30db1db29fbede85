//! The benchmark harness: scenarios that measure Tarn beside a real Kafka and beside MirrorMaker 2
//! in one run, the rounds they are measured in, the table of goals, and the report made from the
//! figures.
//!
//! It starts systems as black boxes through the harness of the tests and never links the server.
//! What is measured is said by the files in `scenarios`; nothing here bends a figure on its way to
//! the report.

// Modules in the order of the alphabet, one line each.
pub mod busy;
pub mod disk;
pub mod goals;
pub mod log_files;
pub mod machine;
pub mod mirroring;
pub mod mm2;
pub mod process;
pub mod profile;
pub mod report;
pub mod runner;
pub mod scenario;
pub mod scenarios;
pub mod settings;
pub mod stats;
pub mod store;
pub mod table;
pub mod wan;
pub mod warm_cache;
