//! Keeps synced offsets from expiring, by writing them again as they are. Until its topic fails
//! over, an offset expires only if the source has said that it is gone. A pause, a failed
//! partition, an outage and a missing permission say nothing about that.
//!
//! An offset that is gone is not deleted. The disaster itself can wipe the source's offsets, and a
//! group without one skips its whole backlog under the default `auto.offset.reset`. The offset that
//! stays is one that the group did reach, and a failover names the group.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_metadata::DesiredState;
use tarn_mirror_source::seam::groups::{SourceGroup, SourceGroups};
use tarn_wire::messages::read_group_offsets_response::StoredOffset;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tokio::time::sleep;

use super::plan;
use super::round::{Round, SOURCE_LIMIT, written};

/// This is half of the default `offsets.retention.check.interval.ms`, so that a cluster that was
/// down for longer than the retention renews its offsets before it first looks for expired ones.
const INTERVAL_MAX: Duration = Duration::from_secs(300);

/// Never ends. The next attempt repeats whatever has failed.
pub(super) async fn serve(mut round: Round<'_>) {
    round.finds_hidden = true;
    let interval = round.coordinators.local.renewal_age().min(INTERVAL_MAX);
    loop {
        sleep(interval).await;
        if round.sync.store.is_name_coordinator(round.mirror) {
            renew(&round).await;
        }
    }
}

async fn renew(round: &Round<'_>) {
    let image = round.broker.image();
    let topics = round.topics(&image, |member| member.desired != DesiredState::Stopped);
    let ids = Vec::from_iter(topics.values().copied());
    let here = round.coordinators.read(&ids).await;
    if !here.groups.values().flat_map(|it| &it.offsets).any(is_due) {
        return;
    }
    let problems = &mut BTreeSet::new();
    let Some((sides, bounds)) = round.gather(topics, SOURCE_LIMIT, problems).await else {
        return;
    };
    let mut groups = Vec::new();
    for (id, group) in &sides.here.groups {
        if group.has_members || sides.selection.rejects(id).is_some() {
            continue;
        }
        let due = group.offsets.iter().filter(|stored| is_due(stored));
        let kept = due.filter(|it| !is_gone(&sides.source, id, it, bounds.get(&plan::key(it))));
        groups.extend(written(id, false, kept.map(plan::unchanged)));
    }
    round.coordinators.write(image.offset(), groups).await;
}

fn is_due(stored: &StoredOffset) -> bool {
    stored.renewal_due && (stored.mirrored || stored.source_offset >= 0)
}

/// Whether the source has said that the group has no such offset. Unless the partition is being
/// mirrored, the source may have lost the topic or have another one of its name.
fn is_gone(
    source: &SourceGroups,
    group: &str,
    stored: &StoredOffset,
    log: Option<&MirrorBounds>,
) -> bool {
    let is_absent = match source.groups.get(group) {
        None => true,
        Some(SourceGroup::Offsets(offsets)) => !offsets.contains_key(&plan::key(stored)),
        Some(SourceGroup::NotSelected | SourceGroup::Denied | SourceGroup::Skipped(_)) => false,
    };
    is_absent && source.problems.is_empty() && log.is_some_and(|log| log.mirroring)
}

#[cfg(test)]
mod tests {
    use tarn_mirror_source::seam::groups::GroupOffset;
    use tarn_types::TopicIdPartition;
    use tarn_wire::Str;

    use super::*;

    #[test]
    fn an_offset_is_gone_only_if_the_source_of_a_mirrored_partition_says_so() {
        let stored = StoredOffset::default();
        let offset_of = |partition| {
            let offset = GroupOffset {
                offset: 5,
                leader_epoch: 0,
                metadata: Str::EMPTY,
            };
            let key = TopicIdPartition::new(stored.topic_id, partition);
            Some(SourceGroup::Offsets([(key, offset)].into()))
        };
        let skipped = SourceGroup::Skipped("it is loading".into());
        for (group, problem, mirroring, expected) in [
            (None, None, Some(true), true),
            (offset_of(1), None, Some(true), true),
            (offset_of(0), None, Some(true), false),
            (None, Some("the source is down"), Some(true), false),
            (None, None, Some(false), false),
            (None, None, None, false),
            (Some(SourceGroup::Denied), None, Some(true), false),
            (Some(skipped), None, Some(true), false),
        ] {
            let mut source = SourceGroups::default();
            source.groups.extend(group.map(|it| ("g".into(), it)));
            source.problems.extend(problem.map(String::from));
            let log = mirroring.map(|mirroring| MirrorBounds {
                mirroring,
                ..Default::default()
            });
            let found = is_gone(&source, "g", &stored, log.as_ref());
            assert_eq!(found, expected, "{source:?} {mirroring:?}");
        }
    }
}
