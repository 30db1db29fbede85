//! The tests of the server crate. They share one executable, which is built and linked once.

mod api_versions;
mod as_kafka;
mod data;
mod garbage;
mod log_dirs;
mod mirrors;
mod quorum;
mod start;
mod support;
mod topics;
mod versions;
