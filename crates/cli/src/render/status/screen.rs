//! Fits the status of a mirror on a screen of 25 rows and 80 columns, so that its verdict does not
//! scroll away. Pure.
//!
//! The verdict comes first. The other parts get the remaining rows in this order: one row for each
//! problem and notice, the totals, the remedies, the rest of those lines, and the table. A command
//! is never cut.

use tarn_admin::MirrorVerdict;
use tarn_types::one_line;

/// The shell's prompt takes the last row.
const ROWS_MAX: usize = 24;
const COLUMNS: usize = 80;
const TABLE_ROWS_MAX: usize = 10;
/// Leaves room for the mirror's health, and for the line that names `--full`.
const VERDICT_ROWS_MAX: usize = ROWS_MAX - 4;
/// The most deletions whose commands are shown.
const DELETIONS_MAX: usize = 3;
const INDENT: &str = "  ";
const MORE: &str = "--full shows all";

/// The parts of a status. `totals` and `table` have several lines.
pub(super) struct Screen<'a> {
    pub verdict: &'a MirrorVerdict,
    pub totals: String,
    pub problems: Vec<String>,
    pub remedies: Vec<String>,
    pub notices: Vec<String>,
    pub table: String,
}

fn rows(text: &str) -> usize {
    let lines = text.lines().map(|line| line.chars().count());
    lines.map(|width| width.div_ceil(COLUMNS).max(1)).sum()
}

/// The line within `rows_max` rows. It ends before any command that does not fit.
fn cut(line: &str, rows_max: usize) -> String {
    if rows(line) <= rows_max {
        return line.to_owned();
    }
    let start = String::from_iter(line.chars().take(rows_max * COLUMNS - 4));
    let end = start.find(" tarn ").or(start.rfind(' '));
    format!("{} ...", &start[..end.unwrap_or(start.len())])
}

/// The verdict, and whether it fits. If it is too long, its longest lines are cut.
fn verdict_text(verdict: &MirrorVerdict) -> (String, bool) {
    let mut shown = verdict.clone();
    shown.deletions.truncate(DELETIONS_MAX);
    let mut text = shown.to_string();
    if let more @ 1.. = verdict.deletions.len() - shown.deletions.len() {
        text += &format!("... and {more} more with deletions ({MORE})\n");
    }
    let mut lines = Vec::from_iter(text.lines().map(String::from));
    while rows(&lines.join("\n")) > VERDICT_ROWS_MAX {
        let longest = lines.iter_mut().rev().max_by_key(|line| rows(line));
        let Some(line) = longest.filter(|line| rows(line) > 1) else {
            break;
        };
        *line = cut(line, rows(line) - 1);
    }
    (lines.join("\n") + "\n", rows(&text) <= VERDICT_ROWS_MAX)
}

/// A titled list, and what is shown of each of its lines.
struct Section {
    title: &'static str,
    lines: Vec<(String, Option<String>)>,
}

impl Section {
    fn new(title: &'static str, lines: &[String]) -> Section {
        let indented = |line: &String| (format!("{INDENT}{}", one_line(line)), None);
        Section {
            title,
            lines: lines.iter().map(indented).collect(),
        }
    }

    fn text(&self) -> String {
        let shown = Vec::from_iter(self.lines.iter().filter_map(|(_, shown)| shown.as_deref()));
        match shown.is_empty() {
            true => String::new(),
            false => format!("\n{}:\n{}\n", self.title, shown.join("\n")),
        }
    }

    fn is_whole(&self) -> bool {
        let mut lines = self.lines.iter();
        lines.all(|(line, shown)| shown.as_ref() == Some(line))
    }

    /// Shows up to `rows_max` rows of each line for which that many are `free`.
    fn grow(&mut self, rows_max: usize, free: &mut usize) {
        for index in 0..self.lines.len() {
            let before = rows(&self.text());
            let (line, shown) = &mut self.lines[index];
            let earlier = shown.replace(cut(line, rows_max));
            match (*free + before).checked_sub(rows(&self.text())) {
                Some(left) => *free = left,
                None => self.lines[index].1 = earlier,
            }
        }
    }
}

impl Screen<'_> {
    pub(super) fn render(&self) -> String {
        let (text, is_whole) = self.within(ROWS_MAX);
        match is_whole {
            true => text,
            false => format!("{}({MORE})\n", self.within(ROWS_MAX - 1).0),
        }
    }

    /// The text, and whether it leaves nothing out without saying so.
    fn within(&self, rows_max: usize) -> (String, bool) {
        let (mut text, mut is_whole) = verdict_text(self.verdict);
        let (health, totals) = self.totals.split_once('\n').unwrap_or_default();
        text += &format!("\n{}\n", cut(health, 2));
        let mut free = rows_max.saturating_sub(rows(&text));
        let mut problems = Section::new("Problems", &self.problems);
        let mut remedies = Section::new("Remedies", &self.remedies);
        let mut notices = Section::new("Notices", &self.notices);
        problems.grow(1, &mut free);
        notices.grow(1, &mut free);
        match free.checked_sub(rows(totals)) {
            Some(left) => (text, free) = (text + totals, left),
            None => is_whole = false,
        }
        for section in [&mut remedies, &mut problems, &mut notices] {
            section.grow(usize::MAX, &mut free);
        }
        for section in [problems, remedies, notices] {
            is_whole &= section.is_whole();
            text += &section.text();
        }
        match self.table_within(free) {
            Some(table) => (text + &table, is_whole),
            None => (text, false),
        }
    }

    /// `None` if not even one topic fits.
    fn table_within(&self, free: usize) -> Option<String> {
        let lines = Vec::from_iter(self.table.lines());
        let topics = lines.len().saturating_sub(1);
        if topics == 0 {
            return Some(String::new());
        }
        let with = |shown: usize| {
            let table = lines[..=shown].join("\n");
            match topics - shown {
                0 => format!("\n{table}\n"),
                more => format!("\n{table}\n... and {more} more ({MORE})\n"),
            }
        };
        let mut tables = (1..=topics.min(TABLE_ROWS_MAX)).rev().map(with);
        tables.find(|table| rows(table) <= free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_of_any_size_fits_and_has_no_cut_command() {
        let command = |topics: usize| format!("Run: tarn mirror add m{}", " topic".repeat(topics));
        for (lines, topics) in [(0, 0), (1, 1), (3, 30), (50, 1), (50, 1_000)] {
            let mut verdict = MirrorVerdict::new("m", &[], &[], "d:1");
            (verdict.advice, verdict.action) = (command(topics), None);
            let screen = Screen {
                verdict: &verdict,
                totals: "Mirror m: healthy\nTopics:     1\n".into(),
                problems: vec![command(topics); lines],
                remedies: vec![command(topics); lines],
                notices: vec![command(topics); lines],
                table: "TOPIC\n".to_owned() + &"t\n".repeat(topics),
            };
            let text = screen.render();
            assert!(rows(&text) <= ROWS_MAX, "{text}");
            assert!(text.starts_with("Mirror m has no topics.\nRun:"), "{text}");
            assert_eq!(text.contains(MORE), lines > 1, "{text}");
            let mut commands = text.lines().filter(|line| line.contains("tarn mirror"));
            assert!(
                commands.all(|line| line.trim() == command(topics)),
                "{text}"
            );
        }
    }
}
