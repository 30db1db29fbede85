//! The tests of the controller crate. They share one executable, which is built and linked once.

mod configs;
mod decisions;
mod durability;
mod quorum;
mod support;
mod topics;
mod voters;
