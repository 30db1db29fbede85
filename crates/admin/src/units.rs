//! Durations and sizes with units. The tools convert them, so brokers store only integers.

use std::time::Duration;

use tarn_mirror_model::config;

const NANOS_PER_MS: u32 = 1_000_000;
const DURATIONS: &str = "whole numbers with the units ms, s, m, h and d, such as 7d or 1d12h";
const SECONDS: &str = "whole numbers with the units s, m, h and d, such as 90s or 1h30m";
const SIZES: &str = "a positive number with one of the units kB, MB, GB, TB, KiB, MiB, GiB and TiB";
const RATES: &str = "bytes per second such as 500kB or 50MiB. A lowercase b can mean bits or \
                     bytes: 50 megabytes are 50MB, and 50 megabits are 6.25MB";

/// Parses `500ms`, `1h30m`, `7d`, or the form of ISO 8601. A day has 24 hours.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.parse().ok()?;
    let signed = span.to_duration(jiff::SpanRelativeTo::days_are_24_hours());
    signed.ok()?.try_into().ok()
}

/// Parses a positive number of bytes per second, such as `500kB` or `1.5MiB/s`. A unit that ends in
/// a lowercase `b` is rejected, because it can mean bits.
pub fn parse_rate(text: &str) -> Option<i64> {
    let size = text.strip_suffix("/s").unwrap_or(text);
    parse_bytes(size).filter(|_| !size.ends_with('b'))
}

fn parse_bytes(text: &str) -> Option<i64> {
    let text = text.to_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = match &text[number.len()..] {
        "" | "b" => 1_i64,
        "k" | "kb" => 1_000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "t" | "tb" => 1_000_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        _ => return None,
    };
    let bytes = number.trim_end().parse::<f64>().ok()? * unit as f64;
    Some(bytes.round() as i64).filter(|bytes| *bytes > 0)
}

fn parse_whole_ms(text: &str) -> Option<i64> {
    let duration = parse_duration(text)?;
    match duration.subsec_nanos() % NANOS_PER_MS {
        0 => duration.as_millis().try_into().ok(),
        _ => None,
    }
}

/// The value in the unit of the config's name; `None` if either has no unit. The error says what
/// is accepted.
fn convert(key: &str, text: &str) -> Option<Result<i64, &'static str>> {
    if !text.ends_with(char::is_alphabetic) {
        return None;
    }
    let (number, expected) = match config::canonical(key).rsplit('.').next()? {
        "ms" => (parse_whole_ms(text), DURATIONS),
        "seconds" => {
            let ms = parse_whole_ms(text).filter(|ms| ms % 1000 == 0);
            (ms.map(|ms| ms / 1000), SECONDS)
        }
        "bytes" => (parse_bytes(text), SIZES),
        "rate" => (parse_rate(text), RATES),
        _ => return None,
    };
    // A comma may separate thousands or decimals.
    Some(number.filter(|_| !text.contains(',')).ok_or(expected))
}

/// Fails if the value of a config has a unit that cannot be converted.
pub(crate) fn check_unit(key: &str, value: &str) -> Result<(), String> {
    let text = value.trim();
    if let Some(Err(expected)) = convert(key, text) {
        return Err(format!(
            "Invalid value {text} for configuration {key}: must be an integer, or {expected}"
        ));
    }
    Ok(())
}

/// Converts the value of a mirror config to the unit of its name. Any other value is returned as it
/// is, and left to the validation.
pub(crate) fn without_unit(key: &str, value: &str) -> String {
    let number = convert(key, value.trim()).and_then(Result::ok);
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}

/// [`without_unit`] for several configs.
pub(crate) fn without_units(configs: &[(String, String)]) -> Vec<(String, String)> {
    let convert = |(key, value): &(String, String)| (key.clone(), without_unit(key, value));
    configs.iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: &str = "mirror.archive.retention.ms";

    #[test]
    fn a_unit_is_converted_to_that_of_the_config() {
        for (key, value, expected) in [
            (WINDOW, "7d", "604800000"),
            (WINDOW, " 7 days ", "604800000"),
            (WINDOW, "1h30m", "5400000"),
            (WINDOW, "7", "7"),
            ("mirror.cut.max.bytes", "2 GiB", "2147483648"),
            ("mirror.throttled.rate", "1.5MB/s", "1500000"),
            ("mirror.cut.max.bytes", "1TB", "1000000000000"),
            ("ssl.key.password", "7d", "7d"),
        ] {
            assert_eq!(without_unit(key, value), expected, "{key}={value}");
        }
    }

    #[test]
    fn the_error_about_a_unit_names_the_accepted_ones() {
        for (key, value, expected) in [
            (WINDOW, "1.5d", DURATIONS),
            (WINDOW, "7D", DURATIONS),
            (WINDOW, "1M", DURATIONS),
            (WINDOW, "1,000s", DURATIONS),
            ("sasl.login.refresh.buffer.seconds", "1500ms", SECONDS),
            ("mirror.cut.max.bytes", "7d", SIZES),
            ("mirror.throttled.rate", "50Mbps", RATES),
            ("mirror.throttled.rate", "50Mb", RATES),
            ("mirror.throttled.rate", "1Gb/s", RATES),
        ] {
            let error = check_unit(key, value).unwrap_err();
            assert!(error.contains(key) && error.ends_with(expected), "{error}");
        }
        assert_eq!(without_unit(WINDOW, "1d12h"), "129600000");
    }

    #[test]
    fn only_a_rate_can_be_mistaken_for_bits() {
        const RATE: &str = "mirror.throttled.rate";
        for (key, value) in [
            (RATE, "50MB"),
            (RATE, "50MiB/s"),
            (RATE, "-1"),
            ("mirror.cut.max.bytes", "1Gb"),
            ("ssl.key.password", "50Mb"),
        ] {
            assert_eq!(check_unit(key, value), Ok(()), "{key}={value}");
        }
    }

    #[test]
    fn every_duration_and_size_accepts_a_unit() {
        use tarn_metadata::config::ConfigType::{Int, Long};
        let numbers = config::KEYS.iter();
        for def in numbers.filter(|def| matches!(def.kind, Int | Long)) {
            let value = match def.name.rsplit('.').next().unwrap() {
                "ms" | "seconds" => "1s",
                "bytes" | "rate" => "1MiB",
                "connections" | "gap" | "percent" => continue,
                _ => panic!("the name {} does not end with its unit", def.name),
            };
            config::validate(def.name, &without_unit(def.name, value)).unwrap();
        }
    }

    #[test]
    fn an_ambiguous_value_stays_invalid() {
        for (key, value) in [
            (WINDOW, "1M"),
            (WINDOW, "1mo"),
            (WINDOW, "1,000s"),
            (WINDOW, "14:30:00"),
            (WINDOW, "-7d"),
            (WINDOW, "1us"),
            (WINDOW, "7GB"),
            ("mirror.cut.max.bytes", "1.5"),
            ("mirror.cut.max.bytes", "7d"),
            ("mirror.fetch.max.bytes", "8GB"),
        ] {
            let converted = without_unit(key, value);
            assert!(config::validate(key, &converted).is_err(), "{key}={value}");
        }
    }
}
