//! The rows of the table of a loss, with the groups that point into it. Not here: how it is
//! printed; that is the tool's.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use tarn_mirror_consistency::offsets::{LastKnown, assumed_source_start};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words;
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_wire::Str;
use tarn_wire::messages::DescribeMirrorLossResponse as Table;
use tarn_wire::messages::describe_mirror_loss_response::MirrorLossTopic;

use super::known::{Known, complete_until_ms};
use super::{Losses, log_of, truncated};
pub(super) use tarn_wire::messages::describe_mirror_loss_response::MirrorLossPartition as Row;

/// Most groups that a row names; it counts all.
const GROUP_NAMES_MAX: usize = 5;
/// A longer name of a group is only counted.
const GROUP_NAME_BYTES_MAX: usize = 255;

pub(super) type Rows = [(MirrorPartition, Row)];

/// The row of a partition whose copy ends at `local_end`.
pub(super) fn row(known: &Known, state: MirrorState, local_end: i64) -> Row {
    Row {
        state: state.name().into(),
        local_end,
        // What was copied since the source told its end was there, too.
        source_end: if known.source_end < 0 {
            -1
        } else {
            known.source_end.max(local_end)
        },
        source_end_at_ms: known.source_end_at_ms,
        complete_until_ms: complete_until_ms(known, local_end),
        truncated_offsets: truncated::missing(known, local_end),
        ..Default::default()
    }
}

/// The row of the last failover.
pub(super) fn failover_row(known: &Known, state: MirrorState) -> Row {
    let mut row = row(known, state, known.last_mirror_offset);
    row.open_transactions = known.aborted_transactions;
    row.failed_over_at_ms = known.failed_over_at_ms;
    if (0..known.source_end_at_ms).contains(&known.failed_over_at_ms) {
        // It may have come back with less than is here.
        row.source_end = known.source_end;
    }
    row
}

/// The offsets that the source has before the start of the copy.
pub(super) fn left_out(losses: &Losses, of: &MirrorPartition) -> Option<Range<i64>> {
    let assumed = || {
        let image = losses.broker.image();
        let member = image.membership(&of.topic)?;
        let partition = image.partition_by_id(&of.topic_id, of.partition)?;
        // Retention has applied since an earlier failover.
        let was_writable = !member.stopped && partition.mirror.failover.is_some();
        assumed_source_start(&image, &of.mirror).or(was_writable.then_some(0))
    };
    let progress = losses.data.progress(of);
    let start = progress
        .and_then(|it| it.source_log_start)
        .or_else(assumed)?;
    Some(start..log_of(losses, of)?.log_start_offset())
}

/// A note if groups have not read records that the source has before the start of the copy.
pub(super) fn skipped_note(
    losses: &Losses,
    rows: &Rows,
    found: &LastKnown,
    rights: &Rights,
) -> Option<Str> {
    let at_failover = |of| losses.partitions.lock().get(of)?.left_out.clone();
    let ranges = rows.iter().filter_map(|(of, row)| {
        let noted = at_failover(of).filter(|_| row.state == MirrorState::Stopped.name());
        let range = noted.or_else(|| left_out(losses, of))?;
        (!range.is_empty()).then_some((of.key(), range))
    });
    let ranges = BTreeMap::from_iter(ranges);
    let mut groups = BTreeSet::new();
    let mut most = None;
    for (group, key, offset) in &found.offsets {
        if let Some(range) = ranges.get(key).filter(|range| *offset < range.end) {
            groups.insert(group.as_str());
            most = most.max(Some(range.end - range.start.max(*offset)));
        }
    }
    let most = words::count(most?, "offset");
    let shown = groups.iter().filter(|name| {
        name.len() <= GROUP_NAME_BYTES_MAX && rights.may(Operation::Describe, Resource::group(name))
    });
    let mut names = Vec::from_iter(shown.copied().take(GROUP_NAMES_MAX));
    if names.len() < groups.len() {
        names.push("the full list");
    }
    let note = format!(
        "In partitions led by broker {}, groups skip up to {most} before the first copied \
         record. That is not counted as lost; see tarn mirror status --groups for {}",
        losses.broker.id(),
        names.join(", ")
    );
    Some(note.into())
}

/// Fills in the groups, unless their coordinators take longer than `wait`. Returns their offsets.
pub(super) async fn add_groups(
    losses: &Losses,
    rows: &mut Rows,
    wait: Duration,
) -> Option<LastKnown> {
    let mut topics: Vec<_> = rows.iter().map(|(of, _)| of.topic_id).collect();
    topics.dedup();
    if topics.is_empty() {
        return None;
    }
    let found = tokio::time::timeout(wait, losses.groups.last_known(&topics)).await;
    let mut found = found.ok()?;
    let with_end = rows.iter_mut().filter(|(_, row)| row.local_end >= 0);
    let mut rows: BTreeMap<_, _> = with_end.map(|(of, row)| (of.key(), row)).collect();
    if found.problems.is_empty() {
        rows.values_mut().for_each(|row| row.group_count = 0);
    }
    found.offsets.sort();
    for (group, key, offset) in &found.offsets {
        if let Some(row) = rows.get_mut(key).filter(|row| *offset > row.local_end) {
            add_group(row, group.clone());
        }
    }
    Some(found)
}

fn add_group(row: &mut Row, group: Str) {
    row.group_count = row.group_count.max(0) + 1;
    if row.groups.len() < GROUP_NAMES_MAX && group.len() <= GROUP_NAME_BYTES_MAX {
        row.groups.push(group);
    }
}

/// The table of these rows. It also has the topics of `partition_counts` that have no row.
pub(super) fn table(rows: &Rows, partition_counts: Vec<(Str, i32)>, now_ms: i64) -> Table {
    let mut topics: BTreeMap<Str, MirrorLossTopic> = BTreeMap::new();
    for (name, count) in partition_counts {
        topics.entry(name).or_default().partition_count = count;
    }
    for (of, row) in rows {
        let row = Row {
            partition_index: of.partition,
            ..row.clone()
        };
        topics
            .entry(of.topic.clone())
            .or_default()
            .partitions
            .push(row);
    }
    let topics = topics
        .into_iter()
        .map(|(name, topic)| MirrorLossTopic { name, ..topic });
    Table {
        now_ms,
        topics: topics.collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_groups_are_counted_and_few_are_named() {
        let mut row = Row::default();
        add_group(&mut row, "g".repeat(GROUP_NAME_BYTES_MAX + 1).into());
        (0..9).for_each(|group: i32| add_group(&mut row, group.to_string().into()));
        assert_eq!(
            (row.group_count, row.groups.len(), &*row.groups[0]),
            (10, 5, "0")
        );
    }
}
