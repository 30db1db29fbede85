//! What only `--keep-offsets` needs. It pads logs on Kafka with abort markers.

pub(crate) mod alignment;
pub(crate) mod allowance;
pub(crate) mod forecast;
pub(crate) mod keeping;
pub(crate) mod markers;
pub(crate) mod slots;
