//! Reports of the `admin` crate, reduced to their totals and their worst rows.

use std::cmp::Reverse;

use serde_json::{Value, json};
use tarn_admin::{
    Archive, ChangeReport, Consistency, GroupOffsets, History, Loss, MirrorGroups, RecordedLoss,
    RestorePlan, TruncationPreview, Verdict, VerifyReport,
};

use crate::json::{Page, ROWS_MAX, first, merged};

pub(crate) fn loss(loss: &Loss) -> Value {
    let mut rows = Vec::from_iter(loss.partitions());
    rows.sort_by_key(|it| Reverse((it.lost.is_none(), it.lost, it.open_transactions)));
    let lost = rows
        .iter()
        .filter_map(|it| it.lost)
        .reduce(i64::saturating_add);
    let (harms, others) = loss.warning_lines();
    let notes = loss.notes.iter().cloned();
    let warnings = harms.into_iter().chain(notes).chain(others);
    json!({
        "lostAtLeast": lost,
        "unknownPartitions": rows.iter().filter(|it| it.lost.is_none()).count(),
        "partial": loss.is_partial,
        "denied": loss.is_denied(),
        "summary": loss.summary(),
        "warnings": first(warnings),
        "notes": first(&loss.notes),
        "offsetGap": loss.offset_gap,
        "reuseWarning": loss.reuse_warning,
        "partitions": first(rows),
    })
}

pub(crate) fn consistency(it: &Consistency) -> Value {
    merged(json!(it), json!({"partitions": first(&it.partitions)}))
}

pub(crate) fn truncation(it: &TruncationPreview) -> Value {
    let mut rows = Vec::from_iter(it.partitions.iter().filter(|it| it.records != Some(0)));
    rows.sort_by_key(|it| Reverse(it.records));
    json!({"records": it.records(), "partitions": first(rows)})
}

pub(crate) fn change(it: &ChangeReport) -> Value {
    let mut fences = Vec::from_iter(&it.fences);
    fences.sort_by_key(|fence| fence.reason.is_none());
    let report = json!({
        "verdict": it.verdict,
        "nextSteps": it.next_steps,
        "topics": first(&it.topics),
        "unchanged": first(&it.unchanged),
        "cutOver": first(&it.cut_over),
        "fences": first(fences),
        "failed": first(&it.failed),
        "loss": it.loss.as_ref().map(loss),
        "consistency": it.consistency.as_ref().map(consistency),
    });
    match &it.truncation {
        Some(preview) => merged(report, json!({"truncation": truncation(preview)})),
        None => report,
    }
}

pub(crate) fn verification(mut it: VerifyReport) -> Value {
    let (totals, total) = (it.totals(), it.partitions.len());
    let result = Verdict::of(&it.partitions).to_string();
    let rows = &mut it.partitions;
    rows.sort_by_key(|it| Reverse(Verdict::of(std::slice::from_ref(it))));
    rows.truncate(ROWS_MAX);
    json!({
        "result": result,
        "batches": totals.batches,
        "bytes": totals.bytes,
        "partitions": {"total": total, "rows": json!(it)["partitions"]},
    })
}

pub(crate) fn archive(it: &Archive) -> Value {
    json!({
        "retentionMs": it.retention_ms,
        "points": it.points_ms.len(),
        "firstMs": it.points_ms.first(),
        "lastMs": it.points_ms.last(),
        "topics": first(&it.topics),
        "brokers": it.brokers,
        "bucket": it.bucket,
        "warnings": it.warnings,
    })
}

pub(crate) fn restore(it: &RestorePlan) -> Value {
    let restore = json!({
        "pointMs": it.point_ms,
        "sinceMs": it.since_ms,
        "bytes": it.partitions.iter().map(|it| it.bytes).sum::<i64>(),
        "partitions": first(&it.partitions),
        "groups": first(&it.groups),
    });
    json!({"topics": first(&it.topics), "restore": restore})
}

fn held_back_by(group: &GroupOffsets) -> i64 {
    let held_back = group.offsets.iter().filter_map(|it| it.held_back_by);
    held_back.fold(0, i64::saturating_add)
}

fn skip_reason(group: &GroupOffsets) -> Option<&String> {
    let mut reasons = group
        .offsets
        .iter()
        .filter_map(|it| it.skipped_because.as_ref());
    group.skipped_because.as_ref().or_else(|| reasons.next())
}

/// Whether all offsets equal the source's; `None` if one of those is not known now.
fn is_equal(group: &GroupOffsets) -> Option<bool> {
    let mut offsets = group.offsets.iter();
    let is_equal = offsets.try_fold(true, |all, it| {
        let at_source = it.source_offset.filter(|_| !it.last_known)?;
        Some(all && it.offset == Some(at_source))
    });
    is_equal.filter(|_| !group.offsets.is_empty())
}

/// Groups that are not synced come first, then those that are held back.
pub(crate) fn groups(all: &[MirrorGroups], page: &Page) -> Value {
    let mut rows = Vec::from_iter(all.iter().flat_map(|it| &it.groups));
    rows.sort_by_key(|it| (skip_reason(it).is_none(), held_back_by(it) == 0, &it.group));
    let page = page.cut(
        rows,
        |it| it.group.clone(),
        |it| {
            json!({
                "group": it.group,
                "shareGroup": it.share_group,
                "skippedBecause": skip_reason(it),
                "heldBackBy": held_back_by(it),
                "equal": is_equal(it),
                "offsets": first(&it.offsets),
            })
        },
    );
    let problems = Vec::from_iter(all.iter().flat_map(|it| &it.problems));
    merged(page, json!({"problems": problems}))
}

/// Newest first.
pub(crate) fn history(history: &History) -> Value {
    // Each broker records the loss of its own partitions. The first event gets the sum.
    let mut losses = Vec::from_iter(&history.losses);
    let events = history.events.iter().map(|it| {
        let is_first = |table: &&RecordedLoss| it.loss.is_some() && table.time == it.time;
        let loss = losses.iter().position(is_first).map(|at| losses.remove(at));
        json!({
            "timeMs": it.time_ms,
            "broker": it.broker,
            "kind": it.kind,
            "topic": it.topic,
            "partitions": first(&it.partitions),
            "text": it.text,
            "loss": loss.map(|table| table.loss.summary()),
        })
    });
    let mut events = Vec::from_iter(events);
    events.reverse();
    let (has_older, unreadable) = (history.has_older, history.unreadable);
    json!({"events": events, "hasOlder": has_older, "unreadable": unreadable})
}

#[cfg(test)]
mod tests {
    use tarn_admin::GroupOffset;

    use super::*;

    #[test]
    fn a_group_is_equal_only_if_all_of_its_offsets_are_known_to_be() {
        let same = |_| GroupOffset {
            source_offset: Some(5),
            offset: Some(5),
            ..GroupOffset::default()
        };
        let mut group = GroupOffsets {
            group: "g".into(),
            share_group: false,
            skipped_because: None,
            offsets: Vec::new(),
        };
        assert_eq!(is_equal(&group), None);
        group.offsets.extend((0..=ROWS_MAX).map(same));
        assert_eq!(is_equal(&group), Some(true));
        group.offsets[ROWS_MAX].offset = Some(4);
        assert_eq!(is_equal(&group), Some(false));
        group.offsets[0].last_known = true;
        assert_eq!(is_equal(&group), None);
    }
}
