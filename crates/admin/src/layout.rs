//! Tables and lists, and how many of their rows are shown.

use tarn_mirror_model::lists;
use tarn_types::one_line;

/// Maximum number of rows of a table in a summary.
const SUMMARY_ROWS_MAX: usize = 10;

/// How many rows a report has. Its sentences are the same in both layouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Totals first, then a few rows with the exceptions on top.
    Summary,
    /// Totals first, then every row, as with `--full` and in the scripts.
    Full,
}

impl Layout {
    /// The table of `items`. A summary shows those with the highest `urgency`.
    pub fn table<T, K: Ord, const N: usize>(
        self,
        heads: [&str; N],
        items: impl IntoIterator<Item = T>,
        urgency: impl Fn(&T) -> K,
        cells: impl Fn(&T) -> [String; N],
    ) -> String {
        let mut items = Vec::from_iter(items);
        if self == Layout::Summary {
            items.sort_by_key(|it| std::cmp::Reverse(urgency(it)));
        }
        let more = self.truncate(&mut items);
        table(heads, items.iter().map(cells)) + &more
    }

    /// As [`Layout::table`], but the rows that are shown keep the order of `items`.
    pub fn ordered_table<T, K: Ord, const N: usize>(
        self,
        heads: [&str; N],
        items: impl IntoIterator<Item = T>,
        urgency: impl Fn(&T) -> K,
        cells: impl Fn(&T) -> [String; N],
    ) -> String {
        let mut items = Vec::from_iter(items.into_iter().enumerate());
        items.sort_by_key(|it| std::cmp::Reverse(urgency(&it.1)));
        let more = self.truncate(&mut items);
        items.sort_by_key(|it| it.0);
        table(heads, items.iter().map(|it| cells(&it.1))) + &more
    }

    /// One line for each item, beginning with `lead`.
    pub fn lines(self, lead: &str, items: impl IntoIterator<Item = impl ToString>) -> String {
        let mut items = Vec::from_iter(items);
        let more = self.truncate(&mut items);
        let line = |it: String| format!("{lead}{}\n", one_line(&it));
        String::from_iter(items.iter().map(|it| line(it.to_string()))) + &more
    }

    /// The names on one line. A summary has only the first ones.
    pub fn names(self, names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
        match self {
            Layout::Summary => lists::names(names),
            Layout::Full => {
                let names = names.into_iter().map(|name| name.as_ref().to_owned());
                Vec::from_iter(names).join(", ")
            }
        }
    }

    /// The most rows of one kind that are shown.
    pub fn rows_max(self) -> usize {
        match self {
            Layout::Summary => SUMMARY_ROWS_MAX,
            Layout::Full => usize::MAX,
        }
    }

    /// Drops what does not fit in a summary, and returns a line that says so.
    fn truncate<T>(self, items: &mut Vec<T>) -> String {
        if self != Layout::Summary || items.len() <= SUMMARY_ROWS_MAX {
            return String::new();
        }
        let more = items.split_off(SUMMARY_ROWS_MAX).len();
        format!("... and {more} more (--full shows all)\n")
    }
}

/// A number, or `-` if it is unknown.
pub fn number(number: impl Into<Option<i64>>) -> String {
    let known = number.into().filter(|it| *it >= 0);
    known.map_or("-".into(), |it| it.to_string())
}

/// The text, or `-` if it is empty.
pub fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// Columns as wide as their widest cell, under their `heads`. A cell may hold text of another
/// cluster, so control characters become spaces.
pub fn table<const N: usize>(
    heads: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let lines: Vec<_> = [heads.map(String::from)].into_iter().chain(rows).collect();
    let widest = |column: usize| lines.iter().map(|it| it[column].chars().count()).max();
    let widths: [usize; N] = std::array::from_fn(|column| widest(column).unwrap_or(0));
    let mut out = String::new();
    for cells in &lines {
        for (cell, width) in cells.iter().zip(widths) {
            out.extend(
                one_line(cell)
                    .chars()
                    .chain(std::iter::repeat(' '))
                    .take(width + 2),
            );
        }
        out.truncate(out.trim_end_matches(' ').len());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_fit_and_foreign_text_stays_on_its_line() {
        let rows = [["orders".into(), "a\nb\x1b".into()]];
        assert_eq!(table(["T", "TEXT"], rows), "T       TEXT\norders  a b\n");
    }

    #[test]
    fn a_summary_keeps_the_exception_and_counts_the_rest() {
        let render =
            |layout: Layout| layout.table(["N"], 0..500, |n| *n == 499, |n| [n.to_string()]);
        let summary = render(Layout::Summary);
        assert!(summary.starts_with("N\n499\n0\n"));
        assert!(summary.ends_with("8\n... and 490 more (--full shows all)\n"));
        assert_eq!(render(Layout::Full).lines().count(), 501);
    }

    #[test]
    fn an_ordered_summary_keeps_the_exception_in_its_place() {
        let text = Layout::Summary.ordered_table(["N"], 0..500, |n| *n == 499, |n| [n.to_string()]);
        assert!(text.starts_with("N\n0\n1\n"));
        assert!(text.ends_with("8\n499\n... and 490 more (--full shows all)\n"));
    }
}
