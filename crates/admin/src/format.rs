//! Times and durations as they appear in messages and tables.

pub use tarn_mirror_model::words::{point_time, span, utc};

/// As [`utc`], with the milliseconds.
pub fn utc_ms(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms).map_or_else(|_| format!("{ms} ms"), |t| format!("{t:.3}"))
}

/// The protocol encodes an unknown number as -1.
pub(crate) fn known(number: impl Into<i64>) -> Option<i64> {
    Some(number.into()).filter(|number| *number >= 0)
}

/// Serializes a value as its text.
pub(crate) fn as_text<S: serde::Serializer>(
    value: &impl std::fmt::Display,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}
