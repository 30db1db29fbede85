//! Lists that fit on one line of a report, however many topics there are.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::words::count;

/// How many topics or other names a summary lists before it sums the rest.
pub const LISTED_MAX: usize = 4;

/// The first names, and the number of the others: `a, b, c, d and 8 more`.
pub fn names(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = Vec::from_iter(names.into_iter().map(|name| name.as_ref().to_owned()));
    let others = names.split_off(names.len().min(LISTED_MAX));
    match others.len() {
        0 => names.join(", "),
        others => format!("{} and {others} more", names.join(", ")),
    }
}

/// The sum of each topic, the largest first: `90 in a, 8 in b, 7 in c, 6 in d, 11 in 3 other
/// topics`. A topic may have several rows. A row without a positive amount is left out.
pub fn by_topic<'a>(rows: impl IntoIterator<Item = (&'a str, i64)>) -> String {
    let mut sums = BTreeMap::<&str, i64>::new();
    for (topic, amount) in rows.into_iter().filter(|(_, amount)| *amount > 0) {
        let sum = sums.entry(topic).or_default();
        *sum = sum.saturating_add(amount);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, sum)| Reverse(*sum));
    let others = sums.split_off(sums.len().min(LISTED_MAX));
    let mut parts = Vec::from_iter(sums.iter().map(|(topic, sum)| format!("{sum} in {topic}")));
    if !others.is_empty() {
        let rest = others.iter().map(|it| it.1).fold(0, i64::saturating_add);
        parts.push(format!("{rest} in {}", count(others.len(), "other topic")));
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_accounts_for_what_it_leaves_out() {
        assert_eq!(names(["a", "b", "c", "d"]), "a, b, c, d");
        assert_eq!(names(["a", "b", "c", "d", "e"]), "a, b, c, d and 1 more");
        assert_eq!(by_topic([("a", 0), ("b", -1)]), "");
        assert_eq!(by_topic([("a", 1), ("b", 2), ("a", 4)]), "5 in a, 2 in b");
        let rows = ["a", "b", "c", "d", "e", "f"].into_iter().zip(1..);
        let expected = "6 in f, 5 in e, 4 in d, 3 in c, 3 in 2 other topics";
        assert_eq!(by_topic(rows), expected);
    }
}
