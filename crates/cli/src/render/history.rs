//! The history of a mirror as text.

use tarn_admin::{History, HistoryEvent};

use super::recovery::loss;
use tarn_admin::layout::{Layout, or_dash, table};

/// Maximum number of partition ranges in a line; the JSON has all.
const RANGES_MAX: usize = 4;

/// The events, and below them the loss reports of failovers.
pub(crate) fn history(history: &History, layout: Layout) -> String {
    let cells = |event: &HistoryEvent| {
        [
            event.time.clone(),
            event.broker.to_string(),
            event.kind.clone(),
            event.topic.as_deref().unwrap_or("-").into(),
            or_dash(&ranges(&event.partitions)).into(),
            event.text.clone(),
        ]
    };
    let heads = ["TIME", "BROKER", "KIND", "TOPIC", "PARTITIONS", "EVENT"];
    let mut text = table(heads, history.events.iter().map(cells));
    for it in &history.losses {
        let title = match it.is_from_source {
            true => "Exact loss reported by the source",
            false => "Failover",
        };
        text += &format!(
            "\n{title}, recorded at {}:\n{}",
            it.time,
            loss(&it.loss, layout)
        );
    }
    text
}

/// What the history leaves out, for standard error.
pub(crate) fn history_notes(history: &History) -> String {
    let (mut text, shown) = (String::new(), history.events.len());
    if history.has_older {
        text +=
            &format!("These are the newest {shown} events; --limit or --kind shows older ones\n");
    }
    if let count @ 1.. = history.unreadable {
        text += &format!("{count} events cannot be read; a newer release may have written them\n");
    }
    text
}

/// Such as `0-3,7`.
fn ranges(partitions: &[i32]) -> String {
    let mut runs = partitions.chunk_by(|a, b| a.checked_add(1) == Some(*b));
    let range = |run: &[i32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    let mut parts: Vec<_> = runs.by_ref().take(RANGES_MAX).map(range).collect();
    if let more @ 1.. = runs.flatten().count() {
        parts.push(format!("+{more}"));
    }
    parts.join(",")
}

#[cfg(test)]
mod tests {
    #[test]
    fn partitions_are_ranges_and_few() {
        assert_eq!(
            super::ranges(&[0, 1, 2, 4, 6, 7, 9, 11, 12]),
            "0-2,4,6-7,9,+2"
        );
    }
}
