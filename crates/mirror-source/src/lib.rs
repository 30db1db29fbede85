//! The data plane of mirroring: connections to a source (`source`), fetching (`fetcher`), and the
//! comparison and truncation that make a local log a prefix of the source's (`prepare`, `content`).
//! The control plane uses it through the traits of [`seam`].
//!
//! Invariants (docs/development/invariants.md):
//!
//! * M-1 a mirrored log is a byte-exact prefix of the source's log until the topic is stopped;
//! * M-4 nothing destructive happens on an absence (unknown topic, −1, coordinator loading);
//! * M-7 content decides between two histories, never numbers that another cluster can repeat.

mod chain;
pub mod claims;
pub mod content;
mod fetcher;
mod prepare;
pub mod seam;
pub mod source;
pub mod throttles;

pub use fetcher::FetchPlane;
pub use source::lookup::LookupAnswer;
