//! What the returned records mean for each synced group, and the offsets that it gets on the
//! target. Where there is a choice, a group reads a record twice rather than never.
//!
//! A group is changed only if it has no members, and is no share group:
//!
//! 1. Before the copy, a group without a valid offset gets the log start offset. So does a group
//!    whose offset in a recreated topic may be from the old topic. A kill leaves some groups moved.
//! 2. After the copy, a group whose next record is a returned one is moved past the returned
//!    records that it had read. A kill leaves some groups before those records.
//!
//! A group has one offset in a partition. So if it has yet to read a newer record that precedes the
//! returned ones, it cannot pass them. In a table, no group passes them, because they are the
//! current values.
//!
//! Nothing is stored. The next run decides again from the offsets on the target.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Group, Key, Offsets, Result};
use tarn_admin::overlap::overlap;
use tarn_wire::Str;

use crate::copy::batches::Batch;
use crate::copy::groups::{self, Groups, commit_unless_active};
use crate::copy::records;
use crate::undo::checkpoint::CopyState;
use crate::undo::checks::repeats;
use crate::undo::context::{Context, Ends, Logs, Step, TopicUndo, staging_key};
use crate::undo::reader::{Deleted, Reader};
use crate::undo::report::rows::{GroupEffect, Harm};
use crate::undo::run::log_copy;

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

    /// The offset from which it reads, once it has a valid one.
    fn next(self, log: &Range<i64>) -> i64 {
        self.valid(log).unwrap_or(log.start)
    }

    /// Takes what its committed offset says about the records that it has read.
    fn learn(&mut self, partition: &Partition<'_>, review: Review) {
        let log = &partition.log;
        let own = partition.own();
        // An earlier run has left the group there, or has moved it.
        let is_in_copy = !own.is_empty() && (own.start..=own.end).contains(&self.next(log));
        if !partition.topic.is_lost() {
            // A higher offset proves nothing, because a deletion can have reset the group to it.
            if let Some(offset) = self.committed.filter(|offset| *offset <= self.read_to) {
                self.read_to = offset;
                self.is_exact = !self.is_fixed;
            }
        } else if review != Review::AfterCopy && !is_in_copy && self.may_be_carried_over() {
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

/// What a review of the groups does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Review {
    /// It fails if a group would be harmed, and changes nothing.
    Plan,
    /// It then gives a valid offset to each group that lacks one.
    BeforeCopy,
    /// It moves groups past returned records that they have read.
    AfterCopy,
}

/// The synced groups that read the topics, by partition.
pub(crate) struct Readers {
    pub(crate) groups: Groups,
    /// The partitions in which another producer's record would harm a group, each with the log end
    /// that the last review before the copy has found.
    pub(crate) guarded: Ends,
    positions: BTreeMap<Key, BTreeMap<Str, Position>>,
}

impl Readers {
    pub(crate) fn new(groups: Groups) -> Readers {
        Readers {
            groups,
            guarded: Ends::new(),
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

    /// Takes a group that had read the records below `offset` before the mistake.
    pub(crate) fn add_earlier(&mut self, key: Key, group: &Str, offset: i64, is_share_group: bool) {
        if self.groups.includes(group) {
            let position = self.position(key, group);
            position.read_to = position.read_to.max(offset);
            position.is_fixed = is_share_group;
        }
    }

    /// It waits for the pending commits of the groups without members, and only in the topics
    /// with these sorted `names`.
    async fn refresh(&mut self, target: &Brokers, names: &[&Str]) -> Result<()> {
        let is_synced = |group: &Group| self.groups.includes(&group.id);
        let is_selected = |key: &Key| names.binary_search(&&key.0).is_ok();
        let committed = groups::read(target, &is_synced, &is_selected).await?;
        for (group, offsets) in committed {
            for (key, (offset, _)) in offsets {
                self.position(key, &group.id).committed = Some(offset);
            }
        }
        // A group can have members and no offset, because those of a deleted topic are gone.
        let listed = target.groups().await?.into_iter();
        let fixed =
            BTreeMap::from_iter(listed.map(|it| (it.id, it.has_members || it.is_share_group)));
        for (id, position) in self.positions.values_mut().flatten() {
            position.is_fixed = fixed.get(id).copied().unwrap_or(position.is_fixed);
        }
        Ok(())
    }

    /// A group reads all partitions of its topic. Where it has no offset, it would still get the
    /// returned records after the newer ones.
    fn add_other_partitions(&mut self, topic: &TopicUndo, logs: &Logs) {
        let keys = (topic.name.clone(), 0)..=(topic.name.clone(), i32::MAX);
        let groups = self.positions.range(keys).flat_map(|(_, all)| all.keys());
        let groups = BTreeSet::from_iter(groups.cloned());
        for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
            let has_newer = logs
                .get(&key)
                .is_some_and(|it| it.start < state.planned_end);
            for group in groups
                .iter()
                .filter(|_| has_newer && !state.lost.is_empty())
            {
                self.position(key.clone(), group);
            }
        }
    }

    pub(crate) async fn review(
        &mut self,
        context: &Context<'_>,
        topics: &[TopicUndo],
        review: Review,
    ) -> Result<Vec<GroupEffect>> {
        // After a verified copy, all groups keep their offsets.
        let unverified = topics.iter().filter(|topic| topic.step != Step::Verified);
        let open = BTreeMap::from_iter(unverified.map(|topic| (&topic.name, topic)));
        if open.is_empty() {
            return Ok(Vec::new());
        }
        let names = Vec::from_iter(open.keys().copied());
        self.refresh(&context.target, &names).await?;
        let logs = context.target_logs(&names).await?;
        if !context.options.accept_repeats {
            for topic in open.values().filter(|topic| !topic.task.is_table) {
                self.add_other_partitions(topic, &logs);
            }
        }
        let mut jobs = Vec::new();
        for (key, positions) in &mut self.positions {
            let Some(&topic) = open.get(&key.0) else {
                continue;
            };
            let Some(mut state) = topic.partitions.get(key.1 as usize).cloned() else {
                continue;
            };
            let log = logs.get(key).cloned().unwrap_or_default();
            if review != Review::AfterCopy && !topic.task.is_table {
                if topic.is_resumed && log.end > state.target_next {
                    log_copy::catch_up(context, &topic.task, key, &mut state).await;
                }
                let is_complete = topic.is_resumed && state.lost_from(state.next).is_none();
                if !is_complete && !context.options.accept_repeats {
                    self.guarded.insert(key.clone(), log.end);
                }
            }
            let is_guarded = self.guarded.contains_key(key);
            let partition = Partition {
                topic,
                key,
                log,
                state,
                is_guarded,
            };
            jobs.push(partition.review(context, positions, review));
        }
        let mut effects = overlap(jobs).await?.concat();
        effects.sort_by(|a, b| a.group.cmp(&b.group));
        if review != Review::AfterCopy {
            repeats::check(context, topics, &effects)?;
        }
        if review != Review::Plan {
            let by_group = effects.chunk_by_mut(|a, b| a.group == b.group);
            let commits = Vec::from_iter(by_group.map(|of_group| commit(context, of_group)));
            overlap(commits).await?;
        }
        Ok(effects)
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
            let unskipped = std::mem::take(&mut effect.skipped);
            effect.read_again_max += unskipped;
            effect.harm.repeated += unskipped * i64::from(!context.options.accept_repeats);
        }
    }
    Ok(())
}

struct Partition<'a> {
    topic: &'a TopicUndo,
    key: &'a Key,
    /// Its offsets on the target.
    log: Range<i64>,
    state: CopyState,
    /// No group may be harmed here, so the copy stops at another producer's record.
    is_guarded: bool,
}

impl Partition<'_> {
    /// The offsets of the returned records up to the first record of another producer. Before the
    /// copy, the range is empty and begins at the log end.
    fn own(&self) -> Range<i64> {
        let copy = self.state.copy.as_ref();
        let first = copy.map_or(self.log.end, |copy| copy.start);
        first..first + self.state.contiguous
    }

    /// Extends [`Partition::own`] back over the offsets without a committed record. A group that
    /// has read every record of a transactional producer is often still before its marker.
    async fn read_passable(
        &self,
        target: &Brokers,
        positions: &BTreeMap<Str, Position>,
    ) -> Result<Range<i64>> {
        let own = self.own();
        let near = own.start - PASSED_OFFSETS_MAX..own.start;
        let offsets = positions.values().map(|position| position.next(&self.log));
        let Some(start) = offsets.filter(|offset| near.contains(offset)).min() else {
            return Ok(own);
        };
        let fetched = records::read(target, self.key, start, PASSED_BYTES_MAX).await?;
        Ok(passable(&fetched.batches, start..own.start).start..own.end)
    }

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
        self,
        context: &Context<'_>,
        positions: &mut BTreeMap<Str, Position>,
        review: Review,
    ) -> Result<Vec<GroupEffect>> {
        for position in positions.values_mut() {
            position.learn(&self, review);
        }
        let passable = self.read_passable(&context.target, positions).await?;
        let may_skip =
            |it: &Position| !self.topic.task.is_table && it.may_skip(&self.log, &passable);
        let lost_end = self.state.span().end;
        let mut counts = BTreeMap::new();
        if review == Review::AfterCopy {
            let skipping = positions.values().filter(|position| may_skip(position));
            counts.extend(skipping.map(|position| (position.read_to.min(lost_end), 0)));
            self.count_returned(context, &mut counts).await?;
        }
        let mut effects = Vec::new();
        for (group, position) in positions.iter() {
            // Only the staging topic shows which of the offsets have a record.
            let counted = counts.get(&position.read_to.min(lost_end)).copied();
            let read = counted.unwrap_or(self.state.lost_below(position.read_to));
            let skipped = match review {
                _ if !may_skip(position) => 0,
                Review::AfterCopy => read.min(self.state.contiguous),
                Review::Plan | Review::BeforeCopy => read,
            };
            let mut offset = position.next(&self.log);
            if skipped > 0 && review != Review::BeforeCopy {
                offset = offset.max(self.own().start + skipped);
            }
            let valid = position.valid(&self.log);
            let (read_again_max, harm) = self.judge(*position, read, review, skipped);
            effects.push(GroupEffect {
                group: group.to_string(),
                topic: self.key.0.to_string(),
                partition: self.key.1,
                new_offset: (!position.is_fixed && valid != Some(offset)).then_some(offset),
                skipped,
                read_again_max,
                unread: self.unread(*position),
                may_miss: position.is_fixed && valid.is_none(),
                harm: if self.is_guarded {
                    harm
                } else {
                    Harm::default()
                },
            });
        }
        Ok(effects)
    }

    /// The lost offsets that a group is not known to have read.
    fn unread(&self, position: Position) -> i64 {
        self.state.lost_below(i64::MAX) - self.state.lost_below(position.read_to)
    }

    /// The most offsets that a group reads twice, and its harm. It has `read` so many of the
    /// returned ones, and is moved past `skipped` of them.
    fn judge(&self, position: Position, read: i64, review: Review, skipped: i64) -> (i64, Harm) {
        let own = self.own();
        let (end, is_move_certain) = match review {
            Review::AfterCopy => (self.state.copy_end(), true),
            // Without the guard, a record of another producer can still prevent the move.
            _ => (self.log.end, self.is_guarded && own.end >= self.log.end),
        };
        let repeated = if is_move_certain {
            read - skipped
        } else {
            read
        };
        // The first run has judged the doubt, and its commit has replaced the evidence.
        let is_known = position.is_exact || (self.is_guarded && self.topic.step == Step::Staged);
        let unread = self.unread(position);
        let perhaps_read = if is_known { 0 } else { unread };
        let has_newer = self.log.start < own.start || own.end < end;
        let doubtful = position.rewound + if has_newer { unread } else { perhaps_read };
        let read_again_max = repeated + perhaps_read + position.rewound;
        (read_again_max, Harm { repeated, doubtful })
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
