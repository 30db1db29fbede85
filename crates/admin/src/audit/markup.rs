//! Builds HTML in which only literals can be markup, and formats the values of a report.

use std::cmp::Reverse;
use std::ops::Range;

use tarn_mirror_model::timeline::{DAY_MS, HOUR_MS, MINUTE_MS, step_start};
use tarn_types::TimeMs;

const ROWS_MAX: usize = 100;
pub(super) const NOTE: &str = "p class='note'";
pub(super) const CAVEAT: &str = "p class='caveat'";

/// A page. Tags are `'static`, and every other text is escaped.
#[derive(Default)]
pub(super) struct Html(String);

impl Html {
    pub(super) fn markup(&mut self, literal: &'static str) {
        self.0.push_str(literal);
    }

    fn text(&mut self, text: &str) {
        for character in text.chars() {
            match character {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                // These would reorder the text around them.
                '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => self.0.push('\u{fffd}'),
                _ if character.is_control() => self.0.push(' '),
                _ => self.0.push(character),
            }
        }
    }

    /// `tag` is a name, optionally followed by attributes.
    pub(super) fn element(&mut self, tag: &'static str, text: &str) {
        self.shape(tag, &[], text);
    }

    /// An element with coordinates.
    pub(super) fn shape(&mut self, tag: &'static str, numbers: &[(&'static str, f64)], text: &str) {
        self.0.push_str(&format!("<{tag}"));
        for (attribute, number) in numbers {
            self.0.push_str(&format!(" {attribute}=\"{number:.1}\""));
        }
        self.0.push('>');
        self.text(text);
        let name = tag.split(' ').next().unwrap_or(tag);
        self.0.push_str(&format!("</{name}>\n"));
    }

    /// Writes nothing without rows.
    pub(super) fn table<const N: usize>(&mut self, heads: [&str; N], rows: Vec<[Cell; N]>) {
        let Some(first) = rows.first() else { return };
        self.markup("<table><thead><tr>");
        for (head, cell) in heads.into_iter().zip(first) {
            match cell {
                Cell::Number(_) => self.element("th class='number'", head),
                _ => self.element("th", head),
            }
        }
        self.markup("</tr></thead><tbody>");
        for row in rows {
            self.markup("<tr>");
            for cell in row {
                match cell {
                    Cell::Time(ms) => self.element("td class='time'", &time(ms)),
                    Cell::Number(text) => self.element("td class='number'", &text),
                    Cell::Text(text) => self.element("td", &text),
                    Cell::Alarm(text) => self.element("td class='alarm'", text),
                }
            }
            self.markup("</tr>");
        }
        self.markup("</tbody></table>\n");
    }

    pub(super) fn finish(self) -> String {
        self.0
    }
}

pub(super) enum Cell {
    Time(i64),
    Number(String),
    Text(String),
    Alarm(&'static str),
}

/// The [`ROWS_MAX`] rows that rank highest, in their order. The page says if there are more.
pub(super) fn select<'a, T, R: Ord>(
    html: &mut Html,
    rows: &'a [T],
    superlative: &str,
    rank: impl Fn(&T) -> R,
) -> Vec<&'a T> {
    let mut indexes = Vec::from_iter(0..rows.len());
    if rows.len() > ROWS_MAX {
        indexes.sort_by_key(|index| Reverse(rank(&rows[*index])));
        indexes.truncate(ROWS_MAX);
        indexes.sort_unstable();
        let all = number(rows.len() as i64);
        let text =
            format!("These are the {ROWS_MAX} {superlative} of {all}. The JSON report has all.");
        html.element(CAVEAT, &text);
    }
    indexes.into_iter().map(|index| &rows[index]).collect()
}

pub(super) fn time(ms: i64) -> String {
    time_as("%Y-%m-%d %H:%M:%S", ms)
}

pub(super) fn time_as(format: &str, ms: i64) -> String {
    match jiff::Timestamp::from_millisecond(ms) {
        Ok(time) => time.strftime(format).to_string(),
        Err(_) => format!("{ms} ms"),
    }
}

/// Rounded up, so that a miss never reads as its target.
pub(super) fn duration(ms: i64) -> String {
    let precision_ms = match ms {
        1..1_000 => return format!("{ms} ms"),
        ..MINUTE_MS => return format!("{} s", (ms as f64 / 100.0).ceil() / 10.0),
        MINUTE_MS..HOUR_MS => 1_000,
        HOUR_MS.. => MINUTE_MS,
    };
    let mut rest_ms = step_start(TimeMs(ms.saturating_add(precision_ms - 1)), precision_ms);
    let mut parts = Vec::new();
    for (unit_ms, unit) in [
        (DAY_MS, "d"),
        (HOUR_MS, "h"),
        (MINUTE_MS, "min"),
        (1_000, "s"),
    ] {
        if rest_ms >= unit_ms {
            parts.push(format!("{} {unit}", rest_ms / unit_ms));
            rest_ms %= unit_ms;
        }
    }
    parts.join(" ")
}

/// Rounded down, so that only the whole is 100%.
pub(super) fn percent(part_ms: i64, whole: Range<i64>) -> String {
    let whole_ms = whole.end - whole.start;
    format!("{}%", (part_ms * 10_000 / whole_ms.max(1)) as f64 / 100.0)
}

pub(super) fn byte_rate(bytes_per_second: f64) -> String {
    let mut units = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")].into_iter();
    let (size, unit) = units
        .find(|(size, _)| bytes_per_second >= *size)
        .unwrap_or((1.0, "B"));
    format!(
        "{} {unit}/s",
        (bytes_per_second / size * 10.0).round() / 10.0
    )
}

/// With separators of thousands.
pub(super) fn number(value: i64) -> String {
    match value {
        ..1_000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1_000), value % 1_000),
    }
}
