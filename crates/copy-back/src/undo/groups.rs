//! What the returned records mean for each group, and the offsets that it gets on the target.
//! Where there is a choice, a group reads a record twice rather than never.
//!
//! Only a group without members is changed, and no share group is:
//!
//! 1. Before the copy, a group without a valid offset gets the log start offset. So does a group
//!    whose offset in a recreated topic may be from the old topic. A kill leaves some groups moved.
//! 2. After the copy, a group whose next record is the first returned one is moved past the
//!    returned records that it had read. A kill leaves some groups before those records.
//!
//! Nothing is stored. The next run decides again from the offsets on the target, so in a recreated
//! topic it can move a group back a second time.

use std::collections::BTreeMap;
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Key, Offsets, Result};
use tarn_admin::overlap::overlap;
use tarn_wire::Str;

use super::checkpoint::{CopyState, Mistake};
use super::context::{Context, Step, TopicUndo, staging_key};
use super::reader::{Deleted, Reader};
use super::report::GroupEffect;
use crate::copy::groups::{Groups, commit_unless_active};

/// What is known of a group in one partition.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    /// Its committed offset on the target.
    committed: Option<i64>,
    /// It has read the original records below this offset, and perhaps more.
    read_to: i64,
    /// It has members, or is a share group.
    is_fixed: bool,
    /// It has stopped at `read_to`.
    is_exact: bool,
    /// The offsets of a recreated topic by which it is moved back.
    rewound: i64,
}

impl Position {
    /// Its offset, unless `auto.offset.reset` would replace it.
    fn valid(self, log: &Range<i64>) -> Option<i64> {
        self.committed
            .filter(|offset| log.start <= *offset && *offset <= log.end)
    }

    /// Takes what its committed offset says about the records that it has read.
    fn learn(&mut self, partition: &Partition<'_>, review: Review) {
        let log = &partition.log;
        if !partition.topic.is_lost() {
            // A higher offset can be the result of a reset after the deletion.
            if let Some(offset) = self.committed
                && offset < partition.state.span().end
            {
                self.read_to = offset;
                self.is_exact = !self.is_fixed;
            }
        } else if review != Review::AfterCopy && self.may_be_carried_over() {
            self.rewound = self.valid(log).map_or(0, |offset| offset - log.start);
            self.committed = None;
        }
    }

    /// Whether its offset in a recreated topic may have continued from the old topic. A consumer
    /// that kept its position has skipped the first records of the new one.
    fn may_be_carried_over(self) -> bool {
        self.committed
            .is_some_and(|offset| offset > 0 && offset >= self.read_to)
    }

    /// Whether it can pass the returned records that it has read, without passing any other.
    fn may_skip(self, log: &Range<i64>, state: &CopyState) -> bool {
        let first = state.copy.as_ref().map_or(log.end, |copy| copy.start);
        !self.is_fixed && self.valid(log).unwrap_or(log.start) == first
    }
}

/// What a review of the groups does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Review {
    /// It changes nothing.
    Plan,
    /// It gives a valid offset to each group that lacks one.
    BeforeCopy,
    /// It also moves groups past returned records that they have read.
    AfterCopy,
}

/// The groups that the mirror syncs, by partition.
pub(super) struct Readers {
    pub(super) groups: Groups,
    positions: BTreeMap<Key, BTreeMap<Str, Position>>,
}

impl Readers {
    pub(super) fn new(groups: Groups) -> Readers {
        Readers {
            groups,
            positions: BTreeMap::new(),
        }
    }

    fn position(&mut self, key: Key, group: &Str) -> &mut Position {
        self.positions
            .entry(key)
            .or_default()
            .entry(group.clone())
            .or_default()
    }

    /// Takes an offset that a group had before the mistake.
    pub(super) fn add_earlier(&mut self, key: Key, group: &Str, offset: i64, is_share_group: bool) {
        let position = self.position(key, group);
        position.read_to = offset;
        position.is_fixed = is_share_group;
    }

    async fn refresh(&mut self, target: &Brokers) -> Result<()> {
        for (group, offsets) in self.groups.read(target, &|_| true).await? {
            for (key, (offset, _)) in offsets {
                self.position(key, &group.id).committed = Some(offset);
            }
        }
        let listed = target.groups().await?;
        for (id, position) in self.positions.values_mut().flatten() {
            if let Ok(index) = listed.binary_search_by_key(&id, |group| &group.id) {
                position.is_fixed = listed[index].has_members || listed[index].is_share_group;
            }
        }
        Ok(())
    }

    pub(super) async fn review(
        &mut self,
        context: &Context<'_>,
        topics: &[TopicUndo],
        review: Review,
    ) -> Result<Vec<GroupEffect>> {
        self.refresh(&context.target).await?;
        let names = Vec::from_iter(topics.iter().map(|topic| &topic.name));
        let logs = context.target_logs(&names).await?;
        let mut effects = Vec::new();
        for topic in topics {
            if topic.step == Step::Verified
                || matches!(topic.task.mistake, Mistake::BadValues { .. })
            {
                continue;
            }
            for (index, key) in topic.keys().iter().enumerate() {
                let log = logs.get(key).cloned().unwrap_or_default();
                if let Some(positions) = self.positions.get_mut(key) {
                    let partition = Partition {
                        topic,
                        key,
                        log,
                        state: &topic.partitions[index],
                    };
                    effects.extend(partition.review(context, positions, review).await?);
                }
            }
        }
        effects.sort_by(|a, b| a.group.cmp(&b.group));
        if review != Review::Plan {
            let commits = Vec::from_iter(
                effects
                    .chunk_by_mut(|a, b| a.group == b.group)
                    .map(|of_group| commit(context, of_group)),
            );
            overlap(commits).await?;
        }
        Ok(effects)
    }
}

/// Adds what the review before the copy has done and found.
pub(super) fn merge(effects: &mut [GroupEffect], before: &[GroupEffect]) {
    let place =
        |effect: &GroupEffect| (effect.group.clone(), effect.topic.clone(), effect.partition);
    let before = BTreeMap::from_iter(before.iter().map(|effect| (place(effect), effect)));
    for effect in effects {
        if let Some(earlier) = before.get(&place(effect)) {
            effect.new_offset = effect.new_offset.or(earlier.new_offset);
            effect.may_miss |= earlier.may_miss;
        }
    }
}

async fn commit(context: &Context<'_>, effects: &mut [GroupEffect]) -> Result<()> {
    let mut offsets = Offsets::new();
    for effect in effects.iter() {
        let key = (Str::from(&effect.topic), effect.partition);
        offsets.extend(effect.new_offset.map(|offset| (key, (offset, Str::EMPTY))));
    }
    if !commit_unless_active(&context.target, &Str::from(&effects[0].group), &offsets).await? {
        for effect in effects {
            effect.new_offset = None;
            effect.read_again_max += effect.skipped;
            effect.read_again += std::mem::take(&mut effect.skipped);
        }
    }
    Ok(())
}

struct Partition<'a> {
    topic: &'a TopicUndo,
    key: &'a Key,
    /// Its offsets on the target.
    log: Range<i64>,
    state: &'a CopyState,
}

impl Partition<'_> {
    async fn review(
        &self,
        context: &Context<'_>,
        positions: &mut BTreeMap<Str, Position>,
        review: Review,
    ) -> Result<Vec<GroupEffect>> {
        let lost = self.state.span();
        let mut skips = BTreeMap::new();
        for (group, position) in positions.iter_mut() {
            position.learn(self, review);
            if review != Review::BeforeCopy
                && !self.topic.task.is_table
                && position.may_skip(&self.log, self.state)
            {
                skips.insert(group.clone(), position.read_to.min(lost.end));
            }
        }
        let mut counts = BTreeMap::from_iter(skips.values().map(|offset| (*offset, 0)));
        if review == Review::AfterCopy
            && let Some(&end) = counts.keys().last()
        {
            let staging = staging_key(self.key);
            let reader = Reader::new(&context.tarn, &staging, lost.start..end, Deleted::Fail);
            let count = |_, record: &tarn_records::Record| {
                for (_, count) in counts.range_mut(record.offset + 1..) {
                    *count += i64::from(self.state.is_lost(record.offset));
                }
            };
            reader.for_each(count).await?;
        }
        let mut effects = Vec::new();
        for (group, position) in positions.iter() {
            let offsets_read = self.state.lost_below(position.read_to);
            let (read, skipped) = match skips.get(group) {
                None => (offsets_read, 0),
                Some(_) if review == Review::Plan => (offsets_read, offsets_read),
                Some(offset) => (counts[offset], counts[offset].min(self.state.contiguous)),
            };
            let valid = position.valid(&self.log);
            let offset = valid.unwrap_or(self.log.start) + skipped;
            let unread = self.state.lost_below(lost.end) - offsets_read;
            let perhaps_read = if position.is_exact { 0 } else { unread };
            // A record of another producer can still prevent the move.
            let surely_skipped = if review == Review::AfterCopy {
                skipped
            } else {
                0
            };
            effects.push(GroupEffect {
                group: group.to_string(),
                topic: self.key.0.to_string(),
                partition: self.key.1,
                new_offset: (!position.is_fixed && valid != Some(offset)).then_some(offset),
                skipped,
                read_again: if self.topic.task.is_table {
                    0
                } else {
                    read - skipped
                },
                read_again_max: read - surely_skipped + perhaps_read + position.rewound,
                unread,
                may_miss: position.is_fixed && valid.is_none(),
            });
        }
        Ok(effects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_offset_shows_that_a_group_has_restarted_in_a_recreated_topic() {
        for (read_to, committed, expected) in [
            (100, None, false),
            (100, Some(99), false),
            (100, Some(100), true),
            (100, Some(500), true),
            (0, Some(0), false),
            (0, Some(1), true),
        ] {
            let position = Position {
                committed,
                read_to,
                ..Position::default()
            };
            assert_eq!(position.may_be_carried_over(), expected, "{position:?}");
        }
    }

    #[test]
    fn a_group_is_never_moved_past_a_later_record() {
        let state = CopyState {
            copy: Some(100..150),
            ..CopyState::default()
        };
        for (log_start, committed, is_fixed, expected) in [
            (100, Some(60), false, true),
            (100, None, false, true),
            (90, Some(100), false, true),
            (90, Some(99), false, false),
            (90, Some(60), false, false),
            (90, Some(900), false, false),
            (100, Some(101), false, false),
            (100, Some(100), true, false),
        ] {
            let position = Position {
                committed,
                read_to: 60,
                is_fixed,
                ..Position::default()
            };
            assert_eq!(
                position.may_skip(&(log_start..150), &state),
                expected,
                "{position:?}"
            );
        }
    }
}
