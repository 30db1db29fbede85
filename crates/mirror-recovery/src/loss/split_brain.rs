//! Detects a source that keeps accepting writes to a topic after its failover. The baseline is the
//! source's first response after the failover, which is stored; the rest is in memory.

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::PartitionKey;
use tarn_metadata::failback::FailbackState;
use tarn_mirror_control::commands::fence::is_in_force;
use tarn_mirror_control::commands::omissions::is_excluded;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_wire::Str;

use super::known::{Known, SETTLED};
use super::markers::{Examined, with_only_markers};
use super::{Losses, Tracked};
use crate::failback::has_returned;

/// How long a partition counts as being written to after its log at the source has grown.
const ACTIVE_MS: i64 = 600_000;

#[derive(Clone, Copy)]
pub(super) struct SplitBrain {
    /// Identifies the failover.
    change_offset: i64,
    /// Offsets beyond the baseline.
    offsets: i64,
    since_ms: i64,
    grown_ms: i64,
}

fn growth(baseline: &Known, now: &Known) -> i64 {
    let before = |index| {
        let all = &baseline.missing_partitions;
        let found = all.binary_search_by_key(&index, |it| it.partition_index);
        found.map_or(0, |at| all[at].source_end)
    };
    let missing = now.missing_partitions.iter();
    missing
        .map(|it| it.source_end.saturating_sub(before(it.partition_index)))
        .chain([now.source_end.saturating_sub(baseline.source_end)])
        .fold(0, |sum, grown| sum.saturating_add(grown.max(0)))
}

fn text(offsets: i64, is_fenced: bool) -> String {
    let remedy = match is_fenced {
        true => "it is now fenced, except for super users",
        false => "if the applications have moved, stop its producers or point them at this cluster",
    };
    format!(
        "split brain: the source has accepted at least {offsets} more offsets since the failover, \
         and they are not mirrored; {remedy}"
    )
}

fn examined(tracked: &Tracked) -> Examined {
    let change_offset = tracked.known.change_offset;
    let current = tracked
        .examined
        .filter(|last| last.change_offset == change_offset);
    current.unwrap_or(Examined {
        change_offset,
        end: tracked.known.source_end,
        markers: 0,
    })
}

/// The offsets beyond the baseline of the latest failover. A salvage does not reset them.
pub(super) fn offsets(tracked: &Tracked) -> i64 {
    let change_offset = tracked.known.change_offset;
    let split = tracked
        .split_brain
        .filter(|split| split.change_offset == change_offset);
    split.map_or(0, |split| split.offsets)
}

/// The partitions of one mirror that have grown only by markers since the last round.
async fn grown_by_markers(
    losses: &Losses,
    ends: &[(MirrorPartition, Known)],
) -> BTreeSet<PartitionKey> {
    let mut ranges = BTreeMap::new();
    for (partition, now) in ends {
        let last = losses.partitions.lock().get(partition).map(examined);
        if let Some(last) = last.filter(|last| last.end < now.source_end) {
            ranges.insert(
                (partition.topic.clone(), partition.partition),
                last.end..now.source_end,
            );
        }
    }
    let first = ends.first().filter(|_| !ranges.is_empty());
    match first.and_then(|(partition, _)| losses.refresher.source(&partition.mirror)) {
        Some(source) => BTreeSet::from_iter(with_only_markers(&*source, ranges).await),
        None => BTreeSet::new(),
    }
}

/// Takes the current ends at the source. Records an event when writes begin or resume.
pub(super) async fn observe(losses: &Losses, ends: &[(MirrorPartition, Known)]) {
    let (now_ms, mut begun) = (losses.broker.now_ms(), BTreeMap::<_, i64>::new());
    let only_markers = grown_by_markers(losses, ends).await;
    for (partition, now) in ends {
        let mut partitions = losses.partitions.lock();
        let Some(tracked) = partitions.get_mut(partition) else {
            continue;
        };
        let mut examined = examined(tracked);
        if only_markers.contains(&(partition.topic.clone(), partition.partition)) {
            examined.markers += now.source_end - examined.end;
        }
        examined.end = examined.end.max(now.source_end);
        tracked.examined = Some(examined);
        let offsets = growth(&tracked.known, now) - examined.markers;
        let change_offset = tracked.known.change_offset;
        let last = tracked
            .split_brain
            .filter(|it| it.change_offset == change_offset);
        if offsets <= last.map_or(0, |it| it.offsets) {
            continue;
        }
        if last.is_none_or(|it| now_ms - it.grown_ms >= ACTIVE_MS) {
            let sum = begun
                .entry((&partition.mirror, &partition.topic))
                .or_default();
            *sum = sum.saturating_add(offsets);
        }
        tracked.split_brain = Some(SplitBrain {
            change_offset,
            offsets,
            since_ms: last.map_or(now_ms, |it| it.since_ms),
            grown_ms: now_ms,
        });
    }
    begun.retain(|(_, topic), _| !is_excluded(&losses.broker.image(), topic));
    for ((mirror, topic), offsets) in begun {
        let event = Event::of_topic(mirror, topic, EventKind::SplitBrain, text(offsets, false));
        losses.history.record(event.warning());
    }
}

/// One entry for each affected partition that this broker leads, sorted by topic.
fn current(losses: &Losses, mirror: &Str) -> Vec<(Str, SplitBrain)> {
    let (image, partitions) = (losses.broker.image(), losses.partitions.lock());
    let found = partitions.iter().filter_map(|(of, tracked)| {
        let split = tracked.split_brain.filter(|_| of.mirror == *mirror)?;
        let is_current = image.membership(&of.topic)?.change_offset <= split.change_offset;
        let is_unexpected = tracked.known.reported == SETTLED
            && !has_returned(&image, mirror, &of.topic)
            && !is_excluded(&image, &of.topic);
        (is_current && is_unexpected).then(|| (of.topic.clone(), split))
    });
    found.collect()
}

impl Losses {
    /// A salvage ends the notice, until the source accepts more.
    pub(crate) fn split_brain_notices(&self, mirror: &Str) -> Vec<Notice> {
        let image = self.broker.image();
        let notice = |all: &[(Str, SplitBrain)]| {
            let offsets = all.iter().map(|(_, split)| split.offsets);
            let since_ms = all.iter().map(|(_, split)| split.since_ms).min();
            let is_fenced = is_in_force(&image, mirror, &all[0].0);
            let text = text(offsets.fold(0, i64::saturating_add), is_fenced);
            Notice::of_topic(Cause::SplitBrain, &all[0].0, text).since(since_ms.unwrap_or(-1))
        };
        let mut splits = current(self, mirror);
        splits.retain(|(topic, split)| {
            split.grown_ms >= FailbackState::of(&image, mirror, topic).salvaged_at_ms
        });
        splits.chunk_by(|a, b| a.0 == b.0).map(notice).collect()
    }
}

impl Losses {
    /// The number of partitions whose log at the source has grown recently.
    pub fn split_brain_partitions(&self, mirror: &Str) -> usize {
        let now_ms = self.broker.now_ms();
        current(self, mirror)
            .iter()
            .filter(|it| now_ms - it.1.grown_ms < ACTIVE_MS)
            .count()
    }
}
