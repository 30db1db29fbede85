//! Numbers with their nouns, and times, for messages.

use std::fmt::Display;

/// A number and its noun, such as `1 topic` or `2 topics`.
pub fn count<N: Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    let ending = if number == N::from(1) { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

/// A number with its noun and the verb that agrees with it, such as `1 topic is`.
pub fn subject<N: Display + PartialEq + From<u8>>(
    number: N,
    noun: &str,
    [singular, plural]: [&str; 2],
) -> String {
    let verb = if number == N::from(1) {
        singular
    } else {
        plural
    };
    format!("{} {verb}", count(number, noun))
}

/// Epoch milliseconds as `YYYY-MM-DDTHH:MM:SSZ`. A time outside the calendar stays a number.
pub fn utc(ms: i64) -> String {
    jiff::Timestamp::from_second(ms.div_euclid(1000))
        .map_or_else(|_| format!("{ms} ms"), |t| t.to_string())
}

/// The time of a restore point. It is rounded up, so that a restore to it finds the point.
pub fn point_time(ms: i64) -> String {
    utc(ms.saturating_add(999))
}

/// Milliseconds as one word, or `-` for a negative number, which means unknown.
pub fn span(ms: i64) -> String {
    let (seconds, hours) = (ms / 1000, ms / 3_600_000);
    match ms {
        ..0 => "-".into(),
        0..1000 => format!("{ms}ms"),
        1000..60_000 => format!("{seconds}.{}s", ms % 1000 / 100),
        60_000..3_600_000 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3_600_000..172_800_000 => format!("{hours}h{:02}m", seconds % 3600 / 60),
        _ => format!("{}d{:02}h", hours / 24, hours % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_one_word() {
        let words = [-1, 999, 1250, 61_000, 7_260_000, 183_600_000].map(span);
        assert_eq!(words, ["-", "999ms", "1.2s", "1m01s", "2h01m", "2d03h"]);
    }

    #[test]
    fn nouns_and_verbs_agree_with_their_number() {
        let plain = [0, 1, 2].map(|number| subject(number, "topic", ["is", "are"]));
        assert_eq!(plain, ["0 topics are", "1 topic is", "2 topics are"]);
    }
}
