//! What the options of `--verify` ask for. Not here: `--topic`.

use std::collections::BTreeMap;

use tarn_mirror::verify::ALL_PPM;
use tarn_types::now_ms;
use tarn_wire::messages::VerifyMirrorRequest;

use crate::CliError;
use crate::mirrors::options::{Options, own};

/// What each broker reads from the source without `--rate`.
const BYTES_PER_SECOND_DEFAULT: i64 = 100_000_000;

/// The request that begins a pass, without topics.
pub(super) fn of(options: &Options, mirror: &str) -> Result<VerifyMirrorRequest, CliError> {
    refuse(options, &["interval"], "without --continuous")?;
    let mut scope = VerifyMirrorRequest {
        mirror_name: mirror.into(),
        sample_ppm: sample_ppm(options)?.unwrap_or(ALL_PPM),
        bytes_per_second: rate(options)?.unwrap_or(BYTES_PER_SECOND_DEFAULT),
        compacted: options.own.has("compacted"),
        ..Default::default()
    };
    if let Some(timeout) = options.own.duration("timeout")? {
        scope.timeout_ms = timeout.as_millis().try_into().unwrap_or(i32::MAX);
    }
    let expected = "an offset, -N for the last N offsets, an age such as 2h, or a time such as \
                    2026-05-01T12:00:00Z";
    options.own.parsed("from", expected, |text| {
        match text.parse::<i64>() {
            Ok(offset @ 0..) => scope.from_offset = offset,
            Ok(tail) => scope.tail_offsets = tail.checked_neg()?,
            Err(_) => scope.from_timestamp_ms = own::time_ms(text, now_ms())?,
        }
        Some(())
    })?;
    Ok(scope)
}

/// The keys of the mirror that `--continuous` sets.
pub(super) fn continuous_keys(
    options: &Options,
) -> Result<BTreeMap<&'static str, String>, CliError> {
    refuse(
        options,
        &["from", "timeout", "compacted"],
        "with --continuous",
    )?;
    if !options.topics.is_empty() {
        return Err(CliError::failed(
            "--continuous verifies all topics: leave out --topic",
        ));
    }
    let is_on = options.own.value("continuous") == Some("on");
    let interval = options.own.duration("interval")?;
    let ratio = sample_ppm(options)?.map(|ppm| f64::from(ppm) / f64::from(ALL_PPM));
    let keys = [
        ("mirror.verify.continuous", Some(is_on.to_string())),
        (
            "mirror.verify.interval.ms",
            interval.map(|it| it.as_millis().to_string()),
        ),
        (
            "mirror.verify.rate",
            rate(options)?.map(|it| it.to_string()),
        ),
        ("mirror.verify.sample.ratio", ratio.map(|it| it.to_string())),
    ];
    Ok(keys
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect())
}

/// Refuses options that would have no effect.
pub(super) fn refuse(options: &Options, names: &[&str], when: &str) -> Result<(), CliError> {
    match names.iter().find(|name| options.own.has(name)) {
        Some(name) => Err(CliError::Failed(format!("--{name} is not valid {when}"))),
        None => Ok(()),
    }
}

fn sample_ppm(options: &Options) -> Result<Option<i32>, CliError> {
    options
        .own
        .parsed("sample", "a share from 0.0001% to 100%", parse_ppm)
}

fn rate(options: &Options) -> Result<Option<i64>, CliError> {
    options.own.parsed(
        "rate",
        "bytes a second such as 500kB or 50MB, or unlimited",
        parse_rate,
    )
}

fn parse_ppm(text: &str) -> Option<i32> {
    let percent: f64 = text.strip_suffix('%')?.parse().ok()?;
    let ppm = (percent / 100.0 * f64::from(ALL_PPM)).round() as i32;
    (1..=ALL_PPM).contains(&ppm).then_some(ppm)
}

fn parse_rate(text: &str) -> Option<i64> {
    if text == "unlimited" {
        return Some(-1);
    }
    let text = text.strip_suffix("/s").unwrap_or(text).to_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = match &text[number.len()..] {
        "" | "b" => 1,
        "k" | "kb" => 1_000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        _ => return None,
    };
    Some((number.parse::<f64>().ok()? * f64::from(unit)) as i64).filter(|rate| *rate > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_and_rates_are_read_or_refused() {
        let shares = ["1%", "0.0001%", "1", "0%", "101%"].map(parse_ppm);
        assert_eq!(shares, [Some(10_000), Some(1), None, None, None]);
        let rates = ["1.5MB/s", "2KiB", "unlimited", "0", "5x"].map(parse_rate);
        assert_eq!(rates, [Some(1_500_000), Some(2048), Some(-1), None, None]);
    }
}
