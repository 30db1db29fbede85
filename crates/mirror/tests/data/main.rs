//! The data plane against a scripted source over real sockets: what may be copied, what must not,
//! and what is done about it.

#[path = "../broker/mod.rs"]
mod broker;
mod content;
mod distant;
mod engine;
#[path = "../../../fetch/tests/fake/mod.rs"]
mod fake;
mod progress;
mod remote;
mod world;
