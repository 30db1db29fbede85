//! The requests of share groups.

mod jobs;
mod membership;
mod offsets;
