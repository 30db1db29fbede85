//! What the returned records mean for each group, and the offsets that it gets on the target.
//! Where there is a choice, a group reads a record twice rather than never.
//!
//! A group is changed only if the mirror syncs it, it has no members, and it is no share group:
//!
//! 1. Before the copy, a group without a valid offset gets the log start offset. So does a group
//!    whose offset in a recreated topic may be from the old topic. A kill leaves some groups moved.
//! 2. After the copy, a group whose next record is the first returned one is moved past the
//!    returned records that it had read. A kill leaves some groups before those records.
//!
//! A group has one offset in a partition. So if it has yet to read a newer record that precedes the
//! returned ones, it cannot pass them. That affects no other group, and no other partition.
//!
//! Nothing is stored. The next run decides again from the offsets on the target, so in a recreated
//! topic it can move a group back a second time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Group, Key, Offsets, Result};
use tarn_admin::overlap::overlap;
use tarn_wire::Str;

use crate::copy::batches::Batch;
use crate::copy::groups::{self, Groups, commit_unless_active};
use crate::copy::records;
use crate::undo::checkpoint::CopyState;
use crate::undo::context::{Context, Logs, Step, TopicUndo, staging_key};
use crate::undo::reader::{Deleted, Reader};
use crate::undo::report::rows::GroupEffect;

/// The most offsets of markers and aborted records that a group passes to reach the returned ones.
const PASSED_OFFSETS_MAX: i64 = 100;
/// The size of the one fetch that checks those offsets.
const PASSED_BYTES_MAX: i32 = 256 << 10;

/// What is known of a group in one partition.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    /// Its committed offset on the target.
    committed: Option<i64>,
    /// It has read the original records below this offset, and perhaps more.
    read_to: i64,
    /// It has members, is a share group, or is not synced.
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

    /// The offset from which it reads, once it has a valid one.
    fn next(self, log: &Range<i64>) -> i64 {
        self.valid(log).unwrap_or(log.start)
    }

    /// Takes what its committed offset says about the records that it has read.
    fn learn(&mut self, partition: &Partition<'_>, review: Review) {
        let log = &partition.log;
        if !partition.topic.is_lost() {
            // A higher offset proves nothing, because a deletion can have reset the group to it.
            if let Some(offset) = self.committed.filter(|offset| *offset <= self.read_to) {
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
    fn may_skip(self, log: &Range<i64>, passable: &Range<i64>) -> bool {
        !self.is_fixed && (passable.start..=passable.end).contains(&self.next(log))
    }
}

/// The offset of the first returned record. Before the copy, it is the lowest possible one.
fn first_returned(log: &Range<i64>, state: &CopyState) -> i64 {
    state.copy.as_ref().map_or(log.end, |copy| copy.start)
}

/// The last of `offsets` that are proven to have no committed record. `batches` begin at the first.
fn passable(batches: &[Batch], offsets: Range<i64>) -> Range<i64> {
    let mut start = offsets.start;
    let mut read_to = offsets.start;
    for batch in batches {
        if batch.header.base_offset < offsets.end {
            read_to = batch.header.next_offset();
            if batch.is_visible {
                start = read_to;
            }
        }
    }
    if read_to < offsets.end {
        start = offsets.end;
    }
    start.min(offsets.end)..offsets.end
}

/// After a failed read no offset is passable, so a group reads records twice rather than never.
async fn read_passable(
    target: &Brokers,
    key: Key,
    offsets: Range<i64>,
) -> Result<(Key, Range<i64>)> {
    let fetched = records::read(target, &key, offsets.start, PASSED_BYTES_MAX).await;
    let batches = fetched.unwrap_or_default().batches;
    Ok((key, passable(&batches, offsets)))
}

/// After a verified copy, all groups keep their offsets.
fn is_reviewed(topic: &TopicUndo) -> bool {
    topic.step != Step::Verified
}

/// What a review of the groups does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Review {
    /// It changes nothing.
    Plan,
    /// It gives a valid offset to each group that lacks one.
    BeforeCopy,
    /// It also moves groups past returned records that they have read.
    AfterCopy,
}

/// The groups that read the topics, by partition.
pub(crate) struct Readers {
    pub(crate) groups: Groups,
    /// The groups of the target whose offsets the last review could not read.
    pub(crate) unreadable: Vec<String>,
    /// The groups that had no valid offset in a partition at some review.
    pub(crate) without_valid_offset: BTreeSet<Str>,
    positions: BTreeMap<Key, BTreeMap<Str, Position>>,
}

impl Readers {
    pub(crate) fn new(groups: Groups) -> Readers {
        Readers {
            groups,
            unreadable: Vec::new(),
            without_valid_offset: BTreeSet::new(),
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
    pub(crate) fn add_earlier(&mut self, key: Key, group: &Str, offset: i64, is_share_group: bool) {
        let position = self.position(key, group);
        position.read_to = offset;
        position.is_fixed = is_share_group;
    }

    /// Takes a group whose offset does not show which records it has read.
    pub(crate) fn add_reader(&mut self, key: Key, group: &Str, is_share_group: bool) {
        self.position(key, group).is_fixed = is_share_group;
    }

    fn add_committed(&mut self, group: &Str, offsets: Offsets) {
        for (key, (offset, _)) in offsets {
            self.position(key, group).committed = Some(offset);
        }
    }

    /// Reads the offsets of all groups. It waits for no pending commit.
    async fn refresh(&mut self, target: &Brokers) -> Result<()> {
        let mut fixed = BTreeMap::new();
        self.unreadable.clear();
        for (group, offsets) in self.groups.read_all(target).await? {
            match offsets {
                Some(offsets) => self.add_committed(&group.id, offsets),
                None => self.unreadable.push(group.id.to_string()),
            }
            let is_fixed = !self.may_move(&group);
            fixed.insert(group.id, is_fixed);
        }
        for (id, position) in self.positions.values_mut().flatten() {
            if let Some(is_fixed) = fixed.get(id) {
                position.is_fixed = *is_fixed;
            }
        }
        Ok(())
    }

    fn may_move(&self, group: &Group) -> bool {
        !group.has_members && !group.is_share_group && self.groups.includes(&group.id)
    }

    /// Waits for the pending commits of the groups that can be moved, and only in these topics.
    async fn stabilize(&mut self, target: &Brokers, topics: &[&TopicUndo]) -> Result<()> {
        let names = BTreeSet::from_iter(topics.iter().map(|topic| topic.name.clone()));
        let is_wanted = |group: &Group| self.may_move(group);
        let is_selected = |key: &Key| names.contains(&key.0);
        let stable = groups::read(target, &is_wanted, &is_selected).await?;
        for (group, offsets) in stable {
            self.add_committed(&group.id, offsets);
        }
        Ok(())
    }

    /// The offsets between the returned records and each group that is just before them. A group
    /// that has read every record of a transactional producer is often still before its marker.
    fn offsets_to_pass(&self, topics: &[&TopicUndo], logs: &Logs) -> Vec<(Key, Range<i64>)> {
        let mut ranges = Vec::new();
        for topic in topics.iter().filter(|topic| !topic.task.is_table) {
            for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
                let (Some(log), Some(positions)) = (logs.get(&key), self.positions.get(&key))
                else {
                    continue;
                };
                let first = first_returned(log, state);
                let near = first - PASSED_OFFSETS_MAX..first;
                let movable = positions.values().filter(|position| !position.is_fixed);
                let offsets = movable.map(|position| position.next(log));
                if let Some(start) = offsets.filter(|offset| near.contains(offset)).min() {
                    ranges.push((key, start..first));
                }
            }
        }
        ranges
    }

    pub(crate) async fn review(
        &mut self,
        context: &Context<'_>,
        topics: &[TopicUndo],
        review: Review,
    ) -> Result<Vec<GroupEffect>> {
        let topics = Vec::from_iter(topics.iter().filter(|topic| is_reviewed(topic)));
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        self.refresh(&context.target).await?;
        if review != Review::Plan {
            self.stabilize(&context.target, &topics).await?;
        }
        let names = Vec::from_iter(topics.iter().map(|topic| &topic.name));
        let logs = context.target_logs(&names).await?;
        let mut reads = Vec::new();
        if review != Review::BeforeCopy {
            for (key, offsets) in self.offsets_to_pass(&topics, &logs) {
                reads.push(read_passable(&context.target, key, offsets));
            }
        }
        let mut passable = BTreeMap::from_iter(overlap(reads).await?);
        let mut effects = Vec::new();
        for topic in topics {
            for (key, state) in topic.keys().iter().zip(&topic.partitions) {
                let log = logs.get(key).cloned().unwrap_or_default();
                let first = first_returned(&log, state);
                if let Some(positions) = self.positions.get_mut(key) {
                    let partition = Partition {
                        topic,
                        key,
                        log,
                        passable: passable.remove(key).unwrap_or(first..first),
                        state,
                    };
                    effects.extend(partition.review(context, positions, review).await?);
                    let invalid = positions
                        .iter()
                        .filter(|(_, position)| position.valid(&partition.log).is_none());
                    self.without_valid_offset
                        .extend(invalid.map(|(group, _)| group.clone()));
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
pub(crate) fn merge(effects: &mut [GroupEffect], before: &[GroupEffect]) {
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
    /// The offsets without a committed record that end at the first returned record.
    passable: Range<i64>,
    state: &'a CopyState,
}

impl Partition<'_> {
    /// Counts the returned records below each of these original offsets.
    async fn count_returned(
        &self,
        context: &Context<'_>,
        counts: &mut BTreeMap<i64, i64>,
    ) -> Result<()> {
        let Some(&end) = counts.keys().last() else {
            return Ok(());
        };
        let staging = staging_key(self.key);
        let offsets = self.state.span().start..end;
        let reader = Reader::new(&context.tarn, &staging, offsets, Deleted::Fail);
        let count = |_, record: &tarn_records::Record| {
            for (_, count) in counts.range_mut(record.offset + 1..) {
                *count += i64::from(self.state.is_lost(record.offset));
            }
        };
        reader.for_each(count).await
    }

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
                && position.may_skip(&self.log, &self.passable)
            {
                skips.insert(group.clone(), position.read_to.min(lost.end));
            }
        }
        let mut counts = BTreeMap::from_iter(skips.values().map(|offset| (*offset, 0)));
        if review == Review::AfterCopy {
            self.count_returned(context, &mut counts).await?;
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
            let offset = match skipped {
                0 => position.next(&self.log),
                _ => self.passable.end + skipped,
            };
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
        for (log_start, passable_start, committed, is_fixed, expected) in [
            (100, 100, Some(60), false, true),
            (100, 100, None, false, true),
            (90, 100, Some(100), false, true),
            (90, 100, Some(99), false, false),
            (90, 100, Some(60), false, false),
            (90, 100, Some(900), false, false),
            (100, 100, Some(101), false, false),
            (100, 100, Some(100), true, false),
            (90, 98, Some(98), false, true),
            (90, 98, Some(97), false, false),
            (90, 98, Some(99), true, false),
        ] {
            let position = Position {
                committed,
                read_to: 60,
                is_fixed,
                ..Position::default()
            };
            assert_eq!(
                position.may_skip(&(log_start..150), &(passable_start..100)),
                expected,
                "{position:?}"
            );
        }
    }

    #[test]
    fn only_offsets_that_were_read_and_have_no_committed_record_are_passable() {
        // A letter is an offset from 10 on: `r` is a committed record, and `m` a marker.
        for (letters, expected) in [
            ("rrm", 12..13),
            ("rmm", 11..13),
            ("mmm", 10..13),
            ("mmr", 13..13),
            ("mmmr", 10..13),
            ("mm", 13..13),
            ("", 13..13),
        ] {
            let mut batches = Vec::new();
            for (letter, base_offset) in letters.chars().zip(10..) {
                batches.push(Batch {
                    is_visible: letter == 'r',
                    ..Batch::of_key(base_offset, None)
                });
            }
            assert_eq!(passable(&batches, 10..13), expected, "{letters}");
        }
    }
}
