//! Copies all partitions over a few connections, and checks that the target still has the copy.
//!
//! The lanes take one partition after the other. A kill leaves some partitions complete, one for
//! each lane partly copied, and the others unchanged. `log_copy.rs` and `table_copy.rs` have the
//! steps for one partition.

use std::collections::{BTreeMap, VecDeque};

use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::overlap::overlap;
use tarn_wire::{Str, Uuid};

use super::checkpoint::{CopyState, Mistake, Task, producer_id};
use super::context::{Context, Logs, Step, TopicUndo, keys_of, start_over};
use super::keys::Keys;
use super::log_copy::LogCopy;
use super::reader::Uncommitted;
use super::table_copy::TableCopy;
use crate::copy::batches::TopicRules;
use crate::copy::key_slices::KEYS_MAX;
use crate::copy::lanes::{LANES, Lanes, Meter};

struct Job<'a> {
    task: &'a Task,
    key: Key,
    partitions: i32,
    rules: TopicRules,
    state: &'a mut CopyState,
}

impl Job<'_> {
    async fn run(self, context: &Context<'_>, target: &Brokers) -> Result<()> {
        let Job {
            task,
            key,
            partitions,
            rules,
            state,
        } = self;
        if !task.is_table {
            let copy = LogCopy {
                context,
                target,
                task,
                key,
                rules,
                state,
            };
            return copy.run().await;
        }
        let mut misplaced = Vec::new();
        if task.mistake == Mistake::LostTopic && task.target_partitions != partitions {
            misplaced = keys_of(&key.0, task.target_partitions);
        }
        let copy = TableCopy {
            tarn: &context.tarn,
            keys: Keys::new(task.mistake, state.planned_end, KEYS_MAX),
            // Each run has its own producer, because it may write other keys than an earlier run.
            producer: (producer_id(&Uuid::random().0), 0),
            target,
            task,
            key,
            misplaced,
            rules,
            state,
        };
        copy.run().await
    }
}

/// An error lets the partitions that are under way finish, so that none is left between an append
/// and its repair.
pub(super) async fn run(
    context: &Context<'_>,
    topics: &mut [TopicUndo],
    rules: &BTreeMap<Str, TopicRules>,
) -> Result<()> {
    let mut jobs = VecDeque::new();
    for topic in topics.iter_mut().filter(|topic| topic.step == Step::Staged) {
        let partitions = topic.partitions.len() as i32;
        let is_rollback = matches!(topic.task.mistake, Mistake::BadValues { .. });
        for (key, state) in topic.keys().into_iter().zip(&mut topic.partitions) {
            let rules = *rules
                .get(&key.0)
                .ok_or_else(|| context.target.omitted(&key))?;
            if is_rollback || !state.lost.is_empty() {
                jobs.push_back(Job {
                    task: &topic.task,
                    key,
                    partitions,
                    rules,
                    state,
                });
            }
        }
    }
    let meter = &Meter::new(context.admin.events().progress("partitions returned"));
    meter.set_remaining(jobs.len() as u64);
    let lanes = Lanes::new((0..LANES).map(|_| context.target.with_own_connections()));
    let copies = lanes.share(jobs, |job, target| async move {
        job.run(context, &target).await?;
        meter.advance(1);
        Ok(())
    });
    copies.await
}

/// Fails if the target has lost or deleted returned records since they were read back.
pub(super) async fn confirm(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let names = Vec::from_iter(topics.iter().map(|topic| &topic.name));
    let logs = context.target_logs(&names).await?;
    let checks = Vec::from_iter(
        topics
            .iter()
            .map(|topic| confirm_topic(context, topic, &logs)),
    );
    overlap(checks).await.map(drop)
}

async fn confirm_topic(context: &Context<'_>, topic: &TopicUndo, logs: &Logs) -> Result<()> {
    let target = &context.target;
    for (key, state) in topic.keys().iter().zip(&topic.partitions) {
        let Some(copy) = &state.copy else {
            continue;
        };
        let log = logs.get(key).ok_or_else(|| target.omitted(key))?;
        if log.start > copy.start && !context.options.accept_removal {
            let reason = format!(
                "returned records of {} were deleted again (--accept-removal accepts that)",
                label(key)
            );
            return Err(start_over(&topic.name, &reason));
        }
        let mut is_intact = log.end >= copy.end;
        if is_intact && !topic.task.is_table && log.start < copy.end {
            let last = Uncommitted::read(target, key, copy.end - 1).await?.batches;
            is_intact = last
                .first()
                .is_some_and(|batch| batch.header.producer_id == state.producer_id);
        }
        if !is_intact {
            let reason = format!("{} has lost returned records", label(key));
            return Err(start_over(&topic.name, &reason));
        }
    }
    Ok(())
}
