//! The time at which a group coordinator planned a request, in a tagged field of each partition.
//!
//! A request that timed out, or that a previous group coordinator sent, can arrive after newer
//! ones. State epochs cannot order them: DeleteShareGroupState has none, and they start again after
//! a deletion. Initializations store their time as the creation time of the state.

use bytes::Bytes;

const TAG: u32 = 100;

/// The tagged fields that carry this time, in epoch milliseconds.
pub fn planned_tag(planned_ms: i64) -> Vec<(u32, Bytes)> {
    vec![(TAG, Bytes::copy_from_slice(&planned_ms.to_be_bytes()))]
}

pub(crate) fn planned_ms(tags: &[(u32, Bytes)]) -> Option<i64> {
    let (_, value) = tags.iter().find(|(tag, _)| *tag == TAG)?;
    Some(i64::from_be_bytes(value[..].try_into().ok()?))
}
