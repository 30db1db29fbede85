//! Checks the offsets that would move a group backward.
//!
//! The coordinator's loop reads the source before it reads the offsets here, so the compare-and-set
//! does not protect what a switchover has synced in between. An older commit would then look like a
//! reset. Resets are rare, so the source is asked again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_mirror_source::seam::groups::{GroupQuery, SourceGroup, SourceGroups};
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tokio::time::{Instant, timeout_at};

use super::barrier::Offsets;
use super::coordinators::GroupsHere;
use super::plan;
use super::round::{Round, Topics};

/// A consistent failover can wait this long behind the check.
const SOURCE_WAIT: Duration = Duration::from_secs(2);

/// By group, the partitions that would move backward, each with its last synced source offset.
type Rewinds = BTreeMap<Str, Vec<(TopicIdPartition, i64)>>;

fn find(offsets: &Offsets, here: &GroupsHere) -> Rewinds {
    let mut rewinds = Rewinds::new();
    for (id, offsets) in offsets {
        let Some(group) = here.groups.get(id).filter(|it| !it.has_members) else {
            continue;
        };
        for stored in &group.offsets {
            let key = plan::key(stored);
            let synced = stored.source_offset;
            if offsets.get(&key).is_some_and(|new| new.offset < synced) {
                rewinds.entry(id.clone()).or_default().push((key, synced));
            }
        }
    }
    rewinds
}

/// Without a response the offset stays, because a record is better read twice than never.
fn remove_outdated(offsets: &mut Offsets, rewinds: &Rewinds, source: &SourceGroups) {
    for (id, offsets) in offsets.iter_mut() {
        let Some(SourceGroup::Offsets(current)) = source.groups.get(id) else {
            continue;
        };
        for (key, synced) in rewinds.get(id).into_iter().flatten() {
            if current.get(key).is_some_and(|it| it.offset >= *synced) {
                offsets.remove(key);
            }
        }
    }
    offsets.retain(|_, offsets| !offsets.is_empty());
}

impl Round<'_> {
    /// Removes the offsets that are older than those `here`.
    pub(crate) async fn check_rewinds(
        &self,
        offsets: &mut Offsets,
        here: &GroupsHere,
        topics: &Topics,
    ) {
        let rewinds = Arc::new(find(offsets, here));
        if rewinds.is_empty() {
            return;
        }
        let Some(source) = self.sync.refresher.source(self.mirror) else {
            return;
        };
        let selected = Arc::clone(&rewinds);
        let deadline = Instant::now() + SOURCE_WAIT;
        let query = GroupQuery {
            selects: Arc::new(move |group| selected.contains_key(group)),
            topics: topics.clone(),
            expected: Vec::new(),
            deadline,
        };
        if let Ok(current) = timeout_at(deadline, source.groups(query)).await {
            remove_outdated(offsets, &rewinds, &current);
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_mirror_source::seam::groups::GroupOffset;
    use tarn_wire::messages::read_group_offsets_response::{StoredGroup, StoredOffset};

    use super::*;

    #[test]
    fn a_group_moves_backward_unless_the_source_is_known_to_be_ahead() {
        let stored = StoredOffset {
            offset: 15,
            source_offset: 20,
            mirrored: true,
            ..Default::default()
        };
        let key = plan::key(&stored);
        let group = StoredGroup {
            offsets: vec![stored],
            ..Default::default()
        };
        let mut here = GroupsHere::default();
        here.groups.insert("g".into(), group);
        let at = |offset| {
            let committed = GroupOffset {
                offset,
                leader_epoch: 0,
                metadata: Str::EMPTY,
            };
            BTreeMap::from([(key, committed)])
        };
        for (released, at_source, is_written) in [
            (10, Some(20), false),
            (17, Some(30), false),
            (10, Some(10), true),
            (10, Some(19), true),
            (10, None, true),
            (20, Some(30), true),
            (25, Some(30), true),
        ] {
            let mut offsets = Offsets::from([("g".into(), at(released))]);
            let mut source = SourceGroups::default();
            let current = at_source.map(|it| ("g".into(), SourceGroup::Offsets(at(it))));
            source.groups.extend(current);
            let rewinds = find(&offsets, &here);
            remove_outdated(&mut offsets, &rewinds, &source);
            assert_eq!(!offsets.is_empty(), is_written, "{released} {at_source:?}");
        }
    }
}
