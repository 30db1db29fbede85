//! Tables and figures in the output of the verbs that only Tarn has. Pure.
//!
//! Not here: the tables of Kafka's tools, whose columns have fixed widths (`report`).

/// Columns as wide as their widest cell, under their `heads`. A cell may hold text of another
/// cluster, so control characters become spaces.
pub(crate) fn table<const N: usize>(
    heads: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let lines: Vec<_> = [heads.map(String::from)].into_iter().chain(rows).collect();
    let widest = |column: usize| lines.iter().map(|it| it[column].chars().count()).max();
    let widths: [usize; N] = std::array::from_fn(|column| widest(column).unwrap_or(0));
    let mut out = String::new();
    for cells in &lines {
        for (cell, width) in cells.iter().zip(widths) {
            let printable = cell.chars().map(|c| if c.is_control() { ' ' } else { c });
            out.extend(printable.chain(std::iter::repeat(' ')).take(width + 2));
        }
        out.truncate(out.trim_end_matches(' ').len());
        out.push('\n');
    }
    out
}

/// Milliseconds as one word for people; `-` for a negative number, which means "not known".
pub(crate) fn span(ms: i64) -> String {
    let seconds = ms / 1000;
    match ms {
        ..0 => "-".into(),
        0..1000 => format!("{ms}ms"),
        1000..60_000 => format!("{seconds}.{}s", ms % 1000 / 100),
        60_000..3_600_000 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        _ => format!("{}h{:02}m", seconds / 3600, seconds % 3600 / 60),
    }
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
    fn a_span_is_one_word() {
        let words = [-1, 999, 1250, 61_000, 7_260_000].map(span);
        assert_eq!(words, ["-", "999ms", "1.2s", "1m01s", "2h01m"]);
    }
}
