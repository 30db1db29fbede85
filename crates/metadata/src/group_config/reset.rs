//! The values of `share.auto.offset.reset`.

use crate::config::ConfigValue;

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    pub(super) const RULE: &str = "must be earliest, latest, or by_duration: followed by an \
        ISO 8601 duration (PnDTnHnMn.nS) that is not negative";

    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }

    pub(super) fn check(value: &ConfigValue) -> Result<(), String> {
        match value {
            ConfigValue::Text(text) if Self::parse(text).is_some() => Ok(()),
            _ => Err(Self::RULE.to_owned()),
        }
    }
}

const SECOND: i128 = 1_000_000_000;

/// Parses a duration in the syntax of Java's `Duration`, where every part can have a sign.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(&text);
    let parts = unsigned.strip_prefix('P')?;
    let (mut date, mut time) = parts.split_once('T').unwrap_or((parts, ""));
    if parts.is_empty() || parts.ends_with('T') {
        return None;
    }
    let mut nanos = take(&mut date, 'D')? * 86_400;
    for (unit, seconds) in [('H', 3600), ('M', 60), ('S', 1)] {
        nanos += take(&mut time, unit)? * seconds;
    }
    if text.starts_with('-') {
        nanos = -nanos;
    }
    let is_valid = date.is_empty() && time.is_empty() && nanos >= 0;
    is_valid.then(|| i64::try_from(nanos / 1_000_000).unwrap_or(i64::MAX))
}

/// Removes the leading number with this unit and returns it in billionths; 0 if there is none.
fn take(text: &mut &str, unit: char) -> Option<i128> {
    let Some((number, rest)) = text.split_once(unit) else {
        return Some(0);
    };
    *text = rest;
    let decimal = number.split_once(['.', ',']).filter(|_| unit == 'S');
    let (whole, fraction) = decimal.unwrap_or((number, ""));
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction: i128 = format!("{fraction:0<9}").parse().ok()?;
    let sign = if whole.starts_with('-') { -1 } else { 1 };
    Some(i128::from(whole.parse::<i64>().ok()?) * SECOND + sign * fraction)
}

#[cfg(test)]
mod tests {
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    #[test]
    fn durations_have_the_syntax_of_java() {
        let valid = [
            ("PT0S", 0),
            ("p2dt3h4m", 183_840_000),
            ("PT20.345S", 20_345),
            ("PT1,5S", 1500),
            ("PT1H-30M", 1_800_000),
            ("-PT-0.5S", 500),
            ("P9223372036854775807D", i64::MAX),
        ];
        for (text, ms) in valid {
            assert_eq!(duration_ms(text), Some(ms), "{text}");
        }
        for text in "P PT P1DT 1H P1H P1Y PT1S1M PT1.5H PT.5S PT-1S -P1D PT1SX PTS".split(' ') {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }

    proptest::proptest! {
        #![proptest_config(Config {
            rng_seed: RngSeed::Fixed(8601), failure_persistence: None, ..Config::default()
        })]

        #[test]
        fn no_text_panics_or_is_negative(text in "[-+]?P[-+0-9DTHMS.,é]{0,40}") {
            assert!(duration_ms(&text).is_none_or(|ms| ms >= 0));
        }
    }
}
