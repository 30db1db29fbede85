//! The syntax of option values that both mirror front ends accept.

use std::time::Duration;

use tarn_admin::VerifyStart;
use tarn_admin::units::{self, parse_duration};
use tarn_mirror_model::verify::ALL_PPM;
use tarn_types::now_ms;

/// How to parse a value, and what to tell a user who got it wrong.
pub(crate) struct Syntax<T> {
    pub(crate) expected: &'static str,
    pub(crate) parse: fn(&str) -> Option<T>,
}

impl<T: 'static> Syntax<T> {
    /// As a `value_parser` for clap.
    pub(crate) fn parser(self) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync {
        let Syntax { expected, parse } = self;
        move |text| parse(text).ok_or_else(|| format!("expected {expected}"))
    }
}

pub(crate) const DURATION: Syntax<Duration> = Syntax {
    expected: "a duration such as 500ms, 30s, 5m, 2h or 7d",
    parse: parse_duration,
};
/// In epoch ms.
pub(crate) const TIME: Syntax<i64> = Syntax {
    expected: "an age such as 2h, or a time with its date and zone such as 2026-12-24T18:00:00Z",
    parse: time_ms,
};
/// In millionths.
pub(crate) const SHARE: Syntax<i32> = Syntax {
    expected: "a share from 0.0001% to 100%",
    parse: parse_ppm,
};
/// In bytes per second; -1 for no limit.
pub(crate) const RATE: Syntax<i64> = Syntax {
    expected: "bytes per second such as 500kB or 50MB, or unlimited. A lowercase b can mean bits \
               or bytes: 50 megabytes are 50MB, and 50 megabits are 6.25MB",
    parse: parse_rate,
};
pub(crate) const OFFSET: Syntax<i64> = Syntax {
    expected: "an offset",
    parse: |text| text.parse().ok().filter(|it| *it >= 0),
};
pub(crate) const VERIFY_START: Syntax<VerifyStart> = Syntax {
    expected: "an offset, -N for the last N offsets, an age such as 2h, or a time such as \
               2026-05-01T12:00:00Z",
    parse: |text| match text.parse::<i64>() {
        Ok(offset @ 0..) => Some(VerifyStart::Offset(offset)),
        Ok(tail) => tail.checked_neg().map(VerifyStart::Tail),
        Err(_) => time_ms(text).map(VerifyStart::Time),
    },
};

/// An age such as `2h`, or a time, as epoch ms.
fn time_ms(text: &str) -> Option<i64> {
    match text.parse::<jiff::Timestamp>() {
        Ok(time) => Some(time.as_millisecond()),
        // A time of day, such as `14:30:00`, is also a valid duration.
        Err(_) if text.contains(':') => None,
        Err(_) => Some(now_ms() - i64::try_from(parse_duration(text)?.as_millis()).ok()?),
    }
}

pub(crate) fn key_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.trim().into(), value.into()))
}

fn parse_ppm(text: &str) -> Option<i32> {
    let percent: f64 = text.strip_suffix('%')?.parse().ok()?;
    let ppm = (percent / 100.0 * f64::from(ALL_PPM)).round() as i32;
    (1..=ALL_PPM).contains(&ppm).then_some(ppm)
}

fn parse_rate(text: &str) -> Option<i64> {
    match text {
        "unlimited" => Some(-1),
        _ => units::parse_rate(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_is_not_read_as_an_age() {
        for (text, is_valid) in [
            ("14:30:00", false),
            ("2h", true),
            ("2026-12-24T18:00:00Z", true),
        ] {
            assert_eq!((TIME.parse)(text).is_some(), is_valid, "{text}");
            assert_eq!((VERIFY_START.parse)(text).is_some(), is_valid, "{text}");
        }
    }

    #[test]
    fn shares_and_rates_are_read_or_refused() {
        let shares = ["1%", "0.0001%", "1", "0%", "101%"].map(parse_ppm);
        assert_eq!(shares, [Some(10_000), Some(1), None, None, None]);
        let rates = ["1.5MB/s", "2KiB", "unlimited", "0", "5x", "5Mb"].map(parse_rate);
        assert_eq!(
            rates,
            [Some(1_500_000), Some(2048), Some(-1), None, None, None]
        );
    }
}
