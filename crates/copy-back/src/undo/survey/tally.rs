//! Reads from the target what an unfinished undo has appended. Its checkpoints can be older than
//! its last batch, and the target can have lost or deleted records since. Changes nothing.

use std::ops::Range;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, Result};
use tarn_admin::overlap::overlap;

use crate::copy::batches::TopicRules;
use crate::copy::records::Uncommitted;
use crate::undo::checkpoint::{CopyState, Returned};
use crate::undo::context::{Context, Step, TopicUndo};
use crate::undo::producer::is_undo;
use crate::undo::reader::{Deleted, Reader};
use crate::undo::run::copy::{current_rules, is_truncated};
use crate::undo::run::log_copy::LogCopy;

/// What an undo has appended to a topic.
pub(crate) struct Tally {
    pub(crate) records: i64,
    /// For each partition, what a later undo must leave out. It is empty for a table, because a
    /// later undo compares the keys.
    pub(crate) returned: Vec<Returned>,
    /// Whether the target still has all records that the checkpoints show.
    pub(crate) is_intact: bool,
}

struct Partition<'a> {
    context: &'a Context<'a>,
    topic: &'a TopicUndo,
    key: Key,
    state: CopyState,
    /// The offsets that the target has.
    log: Range<i64>,
}

/// The target must have the topic that the undo has written to.
pub(crate) async fn tally(
    context: &Context<'_>,
    topic: &TopicUndo,
    has_staging: bool,
) -> Result<Tally> {
    let rules = current_rules(context, &topic.name).await?;
    let logs = context.target_logs(&[&topic.name]).await?;
    if has_staging {
        // The reads of the staging topic need its leaders.
        context.tarn.topics().await?;
    }
    let mut jobs = Vec::new();
    for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
        // The undo can have stopped before it added the last partitions.
        let Some(log) = logs.get(&key).cloned() else {
            break;
        };
        let partition = Partition {
            context,
            topic,
            key,
            state: state.clone(),
            log,
        };
        jobs.push(partition.tally(rules, has_staging));
    }
    let mut total = Tally {
        records: 0,
        returned: Vec::new(),
        is_intact: jobs.len() == topic.partitions.len(),
    };
    for part in overlap(jobs).await? {
        total.records += part.records;
        total.returned.extend(part.returned);
        total.is_intact &= part.is_intact;
    }
    Ok(total)
}

/// The undo without its progress in the partitions that the target has truncated. A run that
/// continues from it reads those partitions again, and appends what they lack.
pub(crate) async fn rewound(context: &Context<'_>, topic: &TopicUndo) -> Result<TopicUndo> {
    let logs = context.target_logs(&[&topic.name]).await?;
    let mut checked = topic.clone();
    for (key, state) in topic.keys().iter().zip(&mut checked.partitions) {
        let Some(log) = logs.get(key) else {
            break;
        };
        let is_truncated = is_truncated(&context.target, &topic.task, key, state, log).await?;
        if is_truncated || state.target_next > log.end {
            let target_next = state.planned_end.min(log.end);
            state.rewind(target_next);
            checked.step = Step::Staged;
        }
    }
    Ok(checked)
}

impl Partition<'_> {
    async fn tally(mut self, rules: TopicRules, has_staging: bool) -> Result<Tally> {
        let target = &self.context.target;
        let task = &self.topic.task;
        let is_truncated = is_truncated(target, task, &self.key, &self.state, &self.log).await?;
        let is_intact = !is_truncated && !self.has_deleted_records();
        if task.is_table {
            let mut records = 0;
            let offsets = self.state.planned_end..self.log.end;
            let reader = Reader::new(target, &self.key, offsets, Deleted::Skip);
            reader
                .for_each(|producer_id, _| records += i64::from(is_undo(producer_id)))
                .await?;
            return Ok(Tally {
                records,
                returned: Vec::new(),
                is_intact,
            });
        }
        if is_truncated || self.state.target_next > self.log.end {
            let target_next = self.state.planned_end.min(self.log.end);
            self.state.rewind(target_next);
        }
        match self.log_copy(rules, has_staging).settle().await {
            // What precedes records that differ has been verified.
            Ok(()) | Err(AdminError::Differs(_)) => {}
            Err(error) => return Err(error),
        }
        let mut first = self.state.span().start;
        // The mirror has not copied these records, so a later undo must return them again.
        let is_unmirrored = self.topic.is_lost() || self.topic.is_snapshot();
        if is_unmirrored && self.has_deleted_records() {
            first = match self.first_kept_sequence().await? {
                Some(records) => {
                    self.log_copy(rules, has_staging)
                        .offset_after(first, records)
                        .await?
                }
                None => self.state.next,
            };
        }
        let copy = self.state.copy.clone().unwrap_or_default();
        let returned = Returned {
            offsets: self.state.lost_within(first..self.state.next),
            copy: copy.start.max(self.log.start)..copy.end,
            log: self.log.clone(),
        };
        Ok(Tally {
            records: self.state.records,
            returned: vec![returned],
            is_intact,
        })
    }

    fn has_deleted_records(&self) -> bool {
        let copy = self.state.copy.as_ref();
        copy.is_some_and(|copy| copy.start < self.log.start)
    }

    fn log_copy(&mut self, rules: TopicRules, has_staging: bool) -> LogCopy<'_> {
        let (task, key) = (&self.topic.task, self.key.clone());
        let mut copy = LogCopy::new(self.context, task, key, rules, &mut self.state);
        copy.has_staging = has_staging;
        copy
    }

    /// The number of returned records before the first one that the target still has.
    async fn first_kept_sequence(&self) -> Result<Option<i32>> {
        let end = self.state.copy.as_ref().map_or(0, |copy| copy.end);
        let mut offset = self.log.start;
        while offset < end {
            let fetched = Uncommitted::read(&self.context.target, &self.key, offset).await?;
            let mut headers = fetched.batches.iter().map(|batch| batch.header);
            if let Some(own) = headers.find(|header| header.producer_id == self.state.producer_id) {
                let deleted = (self.log.start - own.base_offset).max(0);
                return Ok(Some(own.base_sequence.saturating_add(deleted as i32)));
            }
            offset = fetched
                .batches
                .last()
                .map_or(end, |last| last.header.next_offset());
        }
        Ok(None)
    }
}
