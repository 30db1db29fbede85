//! The consistent point, and the transactions that a plain failover tears.

use std::collections::BTreeMap;

use tarn_admin::{Consistency, TornTransaction, TruncatedPartition, span, utc};
use tarn_mirror_model::words;

use super::Layout;

/// How far a consistent failover goes back.
pub(crate) fn consistent_point(it: &Consistency, layout: Layout) -> String {
    if it.partitions.is_empty() {
        return "Consistent point: the end of the copy. Every copied commit is kept.\n".into();
    }
    let when = match it.point_time_ms.zip(it.goes_back_ms) {
        Some((time_ms, back_ms)) => {
            format!(
                "{}, {} before the newest copied commit",
                utc(time_ms),
                span(back_ms)
            )
        }
        None => "before the offsets of connectors whose output may not be copied".into(),
    };
    let when = match &it.held_because {
        Some(reason) => format!("{when}, because {reason}"),
        None => when,
    };
    let length = |it: &&TruncatedPartition| it.end_offset.saturating_sub(it.offset);
    let heads = [
        "TOPIC",
        "PARTITION",
        "TRUNCATE-TO",
        "COPIED-TO",
        "FIRST-LOST-COMMIT",
    ];
    let table = layout.table(heads, &it.partitions, length, |it| {
        [
            it.topic.clone(),
            it.partition.to_string(),
            it.offset.to_string(),
            it.end_offset.to_string(),
            if it.time_ms < 0 {
                "-".into()
            } else {
                utc(it.time_ms)
            },
        ]
    });
    format!(
        "Consistent point: {when}.\nIt truncates {} in {}. The \
         records are saved: see 'tarn mirror truncated'.\nA transaction that starts \
         before TRUNCATE-TO and is not kept is aborted. If it was committed, OPEN-TXNS counts it \
         only after the failover.\n\n\
         {table}\n",
        words::count(it.truncated_offsets, "offset"),
        words::count(it.partitions.len(), "partition")
    )
}

/// One line for the transactions of a producer that are torn in the same way.
fn torn_lines(torn: &[TornTransaction]) -> impl Iterator<Item = String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for it in torn {
        let id = it.transactional_id.as_deref().unwrap_or("(hidden)");
        let key = (id, it.producer_id, &it.committed_in, &it.missing_in);
        *counts.entry(key).or_default() += 1;
    }
    let counts = counts.into_iter();
    counts.map(|((id, producer, committed, missing), count)| {
        let (committed, missing) = (committed.join(", "), missing.join(", "));
        let owner = format!("{id} (producer {producer})");
        format!("{count} of {owner}: committed in {committed}; missing in {missing}")
    })
}

/// Warnings about a plain failover; nothing if it tears no transaction.
pub(crate) fn torn_transactions(it: Option<&Consistency>, layout: Layout) -> String {
    let Some(it) = it else { return String::new() };
    let mut text = String::new();
    if let Some(count @ 1..) = it.torn_count {
        let transactions = words::count(count, "transaction");
        text += &format!("Warning: a plain failover tears {transactions}:\n");
        text += &layout.lines("  ", torn_lines(&it.torn));
    }
    if it.unmatched_commits > 0 {
        text += &format!(
            "Warning: the transactions of {} are unknown and may be torn.\n",
            words::count(it.unmatched_commits, "copied commit marker")
        );
    }
    if !text.is_empty() && it.available {
        text += "With --consistent, every transaction is kept whole or not at all.\n";
    }
    text
}
