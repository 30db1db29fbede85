//! The unusual deletions of a topic, as the history has them. Unlike their notices, these events
//! outlive an hour and a restart. Brokers write their words, and an undo reads them. Pure.

use crate::archive::undo_since_ms;
use crate::words::utc;

/// In the event of a deletion, it says that a table would have kept the records.
pub const FORMER_POLICY: &str = "former cleanup.policy";
const SINCE_OPTION: &str = " --since ";
const FINISHED: &str = "undo finished by ";
const COVERED: &str = ", for the deletions since ";

/// The event of an undo. `since_ms` is `i64::MAX` if it has taken nothing from the archive.
pub fn finished_text(caller: &str, since_ms: i64) -> String {
    match since_ms {
        i64::MAX => format!("{FINISHED}{caller}"),
        _ => format!("{FINISHED}{caller}{COVERED}{}", utc(since_ms)),
    }
}

fn time_after(text: &str, words: &str) -> Option<i64> {
    let (_, rest) = text.rsplit_once(words)?;
    let time: jiff::Timestamp = rest.split(' ').next()?.parse().ok()?;
    Some(time.as_millisecond())
}

/// One unusual deletion. All times are in epoch ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedDeletion {
    /// When it was noticed.
    pub time_ms: i64,
    /// The `--since` that undoes it. It precedes the change of a config that has caused it.
    pub since_ms: i64,
    /// The topic had lost the `cleanup.policy` of a table.
    pub was_table: bool,
    /// A later undo has covered it.
    pub is_undone: bool,
}

/// The events of one topic name.
#[derive(Clone, Debug, Default)]
pub struct Recorded {
    /// Oldest first.
    pub deletions: Vec<RecordedDeletion>,
    /// When each undo from the archive has finished, and the time of its first point.
    undos: Vec<(i64, i64)>,
}

impl Recorded {
    /// Adds the next event. Other events than deletions and undos are ignored.
    pub fn add(&mut self, kind: &str, time_ms: i64, text: &str) {
        if kind == "deletion" {
            self.deletions.push(RecordedDeletion {
                time_ms,
                since_ms: time_after(text, SINCE_OPTION).unwrap_or(undo_since_ms(time_ms)),
                was_table: text.contains(FORMER_POLICY),
                is_undone: false,
            });
        } else if text.starts_with(FINISHED)
            && let Some(since_ms) = time_after(text, COVERED)
        {
            for deletion in &mut self.deletions {
                deletion.is_undone |= undo_since_ms(since_ms) <= deletion.since_ms;
            }
            self.undos.push((time_ms, since_ms));
        }
    }

    /// The deletions after this time that no undo has covered.
    pub fn open_after(&self, time_ms: i64) -> impl Iterator<Item = &RecordedDeletion> {
        let deletions = self.deletions.iter();
        deletions.filter(move |it| it.time_ms > time_ms && !it.is_undone)
    }

    /// The first point of the undo that was planned at this time and has replaced the topic, if it
    /// has taken records from the archive.
    pub fn replaced_since_ms(&self, planned_ms: i64) -> Option<i64> {
        let mut undos = self.undos.iter();
        let (_, since_ms) = undos.find(|(finished_ms, _)| *finished_ms >= planned_ms)?;
        (*since_ms <= planned_ms).then_some(*since_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_deletion(text: &str) -> Recorded {
        let mut recorded = Recorded::default();
        recorded.add("deletion", 100_000, text);
        recorded
    }

    #[test]
    fn a_deletion_has_the_time_of_its_command() {
        for (text, since_ms, was_table) in [
            ("t --since 1970-01-01T00:00:20Z --dry-run", 20_000, false),
            ("former cleanup.policy would have kept", 95_000, true),
        ] {
            let found = with_deletion(text).deletions[0];
            assert_eq!((found.since_ms, found.was_table), (since_ms, was_table));
        }
    }

    #[test]
    fn a_deletion_is_open_until_an_undo_covers_it_or_it_is_accepted() {
        for (undone_since_ms, accepted_ms, is_open) in [
            (None, 0, true),
            (None, 99_000, true),
            (None, 101_000, false),
            (Some(90_000), 0, false),
            (Some(100_000), 0, false),
            (Some(110_000), 0, true),
            (Some(i64::MAX), 0, true),
        ] {
            let mut recorded = with_deletion("");
            if let Some(since_ms) = undone_since_ms {
                recorded.add("archive", 200_000, &finished_text("a from b", since_ms));
            }
            let found = recorded.open_after(accepted_ms).next().is_some();
            assert_eq!(found, is_open, "{undone_since_ms:?} {accepted_ms}");
        }
    }
}
