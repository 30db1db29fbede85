//! The `server` crate: configuration, listeners, dispatch, handlers, and the wiring of every other
//! crate.
//!
//! It may use every crate of an earlier layer; only `console` and `cli` know it. It owns the
//! process-wide decisions only: which keys the broker understands, in which order things start and
//! stop, which API versions are announced, and how errors become Kafka error codes.
//!
//! Invariants: a frame is never trusted with memory before its length was checked; no input of a
//! client makes a task panic; answers of one connection leave in the order of its requests; every
//! task belongs to the server and ends with it.

mod access;
mod config;
mod console;
mod decompression;
mod dispatch;
mod error;
pub mod fetch_session;
mod follower_session;
mod handlers;
mod live;
mod log_levels;
mod log_limit;
mod memory_limit;
mod metrics;
mod net;
mod node;
pub mod quorum_recovery;
mod quotas;
mod server;
pub mod storage;
mod tls;
mod turn;
mod wiring;

pub use config::{Config, ConfigError, ConfigSources, ConfigWarning, configuration_page};
pub use console::{ConsoleListener, ConsoleSettings};
pub use error::StartError;
pub use log_levels::install as install_log_levels;
pub use net::http::HttpListener;
pub use server::{BoundListener, Server, ShutdownReport};
pub use tarn_replica::SpareWorkers;
