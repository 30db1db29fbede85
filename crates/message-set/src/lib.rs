//! Converts between record batches and the message sets of formats v0 and v1, which clients use
//! with Produce v0 to v2 and Fetch v0 to v3. Message sets are never stored.
//!
//! Does no I/O, and never panics, whatever the bytes. A conversion reserves its memory from a
//! [`tarn_records::StreamPace`], and pauses there regularly.

mod budget;
mod down;
mod lz4;
mod message;
mod up;

pub use budget::DECOMPRESSED_BYTES_MAX;
pub use down::{Converted, DownConversion};
pub use message::{ConversionError, Format};
pub use up::UpConversion;
