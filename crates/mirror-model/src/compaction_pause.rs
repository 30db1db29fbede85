//! The topic configs with which an undo pauses compaction, and suspends the size limit. Pure.
//!
//! A paused config has its earlier value in its last digits. So pausing twice changes nothing, and
//! the value alone says how to resume.

use crate::archive::PAUSED_COMPACTION_LAGS_MS;

/// The config that every pause sets.
pub const MIN_LAG: &str = "min.compaction.lag.ms";
/// It is raised too, because Kafka rejects a minimum above the maximum.
pub const MAX_LAG: &str = "max.compaction.lag.ms";
/// Without compaction, a table would outgrow this limit and lose keys.
pub const SIZE_LIMIT: &str = "retention.bytes";
/// A lag from this one on needs no change. It also stands for one that is not set on the topic.
const FOREVER_MS: i64 = *PAUSED_COMPACTION_LAGS_MS.end() - *PAUSED_COMPACTION_LAGS_MS.start();

/// A size limit from this one on needs no change.
const UNLIMITED_BYTES: i64 = 100_000_000_000_000_000;
/// What a pause adds to a size limit that is set on the topic.
const ADDED_TO_OWN_BYTES: i64 = 15 * UNLIMITED_BYTES;
/// What it adds to the broker's default, which the topic's configs then no longer show.
const ADDED_TO_DEFAULT_BYTES: i64 = 16 * UNLIMITED_BYTES;

/// The earlier size limit, and whether it was set on the topic. `None` unless it is suspended.
fn suspended(bytes: i64) -> Option<(i64, bool)> {
    let range = ADDED_TO_OWN_BYTES..ADDED_TO_DEFAULT_BYTES + UNLIMITED_BYTES;
    let earlier = (bytes % UNLIMITED_BYTES, bytes < ADDED_TO_DEFAULT_BYTES);
    range.contains(&bytes).then_some(earlier)
}

/// The value that this `retention.bytes` has without a pause.
pub fn real_size_limit(bytes: i64) -> i64 {
    suspended(bytes).map_or(bytes, |(earlier, _)| earlier)
}

/// What a pause adds to a lag, and the lag. `None` for any other config.
fn parse(name: &str, value: &str) -> Option<(i64, i64)> {
    let added_ms = match name {
        MIN_LAG => *PAUSED_COMPACTION_LAGS_MS.start(),
        MAX_LAG => 13 * FOREVER_MS,
        _ => return None,
    };
    Some((added_ms, value.parse().ok()?))
}

/// The value during a pause; `None` if this config needs no change.
pub fn paused(name: &str, value: &str, is_set_on_topic: bool) -> Option<i64> {
    if name == SIZE_LIMIT {
        let bytes: i64 = value.parse().ok()?;
        let added = match is_set_on_topic {
            true => ADDED_TO_OWN_BYTES,
            false => ADDED_TO_DEFAULT_BYTES,
        };
        return (0..UNLIMITED_BYTES).contains(&bytes).then(|| added + bytes);
    }
    let (added_ms, lag_ms) = parse(name, value)?;
    let earlier_ms = if is_set_on_topic { lag_ms } else { FOREVER_MS };
    (lag_ms < FOREVER_MS).then(|| added_ms + earlier_ms)
}

/// `None` unless a pause has set this value. Otherwise the earlier value, if the topic had one.
pub fn resumed(name: &str, value: &str) -> Option<Option<i64>> {
    if name == SIZE_LIMIT {
        let (bytes, was_set) = suspended(value.parse().ok()?)?;
        return Some(was_set.then_some(bytes));
    }
    let (added_ms, lag_ms) = parse(name, value)?;
    let earlier_ms = lag_ms.checked_sub(added_ms)?;
    let was_set = earlier_ms != FOREVER_MS;
    (0..=FOREVER_MS)
        .contains(&earlier_ms)
        .then_some(was_set.then_some(earlier_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_size_limit_has_its_earlier_value_and_its_origin() {
        for bytes in [0, 1, 1 << 40, UNLIMITED_BYTES - 1] {
            for is_set in [false, true] {
                let during = paused(SIZE_LIMIT, &bytes.to_string(), is_set).unwrap();
                let text = during.to_string();
                assert!(during > UNLIMITED_BYTES);
                assert_eq!(real_size_limit(during), bytes);
                assert_eq!(paused(SIZE_LIMIT, &text, true), None);
                assert_eq!(resumed(SIZE_LIMIT, &text), Some(is_set.then_some(bytes)));
                assert_eq!(resumed(SIZE_LIMIT, &bytes.to_string()), None);
            }
        }
        for bytes in [i64::MIN, -1, UNLIMITED_BYTES, 1 << 60, 1 << 62, i64::MAX] {
            assert_eq!(paused(SIZE_LIMIT, &bytes.to_string(), true), None);
            assert_eq!(resumed(SIZE_LIMIT, &bytes.to_string()), None);
            assert_eq!(real_size_limit(bytes), bytes);
        }
    }
}
