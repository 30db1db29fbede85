//! Copies all partitions over a few connections, and checks that the target still has the copy.
//!
//! The lanes take one partition after the other. A kill leaves some partitions complete, one for
//! each lane partly copied, and the others unchanged. `log_copy.rs` and `table_copy.rs` have the
//! steps for one partition. The copy stops before it fills a disk of the target, or displaces
//! newer records (`size_guard.rs`).
//!
//! Guards M-44.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_mirror_model::undo::Keeping;
use tarn_wire::{Str, Uuid};

use crate::copy::batches::TopicRules;
use crate::copy::configs::{self, TopicConfigs};
use crate::copy::disks::DiskGuard;
use crate::copy::key_slices::KEYS_MAX;
use crate::copy::lanes::{LANES, Lanes, Meter};
use crate::copy::records::Uncommitted;
use crate::copy::size_meter::{Protected, SizeMeter};
use crate::copy::target::rules;
use crate::undo::checkpoint::{CopyState, Task};
use crate::undo::checks::regular_expiry::Deletion;
use crate::undo::checks::size_guard::{CurrentLimit, SizeGuard};
use crate::undo::context::{Context, Displaced, Ends, Loads, Logs, Step, TopicUndo};
use crate::undo::keys::Keys;
use crate::undo::obstacle::Obstacle;
use crate::undo::producer::{own, producer_id};
use crate::undo::run::log_copy::LogCopy;
use crate::undo::run::table_copy::{Repair, TableCopy};

struct Job<'a> {
    task: &'a Task,
    key: Key,
    rules: TopicRules,
    limit: CurrentLimit,
    planned_bytes: i64,
    /// The log end up to which the plan has counted the records as displaced.
    displaced_end: Option<i64>,
    /// The log end from which only the undo may write.
    guarded_from: Option<i64>,
    state: &'a mut CopyState,
}

impl<'a> Job<'a> {
    fn size_guard(&self) -> SizeGuard {
        let own = own(self.state.planned_end);
        let protected = match self.displaced_end {
            None if self.task.is_table => Protected::From(0),
            end => Protected::Foreign(end.unwrap_or(0), own),
        };
        SizeGuard {
            key: self.key.clone(),
            limit: self.limit.clone(),
            meter: SizeMeter::new(self.key.clone(), protected),
            planned_bytes: self.planned_bytes,
        }
    }

    async fn run(
        self,
        context: &'a Context<'a>,
        target: &'a Brokers,
        disks: &'a DiskGuard,
    ) -> Result<()> {
        if self.task.is_table {
            return self.into_table_copy(context, target, disks).run().await;
        }
        let meter = self.size_guard();
        let mut copy = LogCopy::new(context, self.task, self.key, self.rules, self.state);
        copy.target = target;
        copy.guarded_from = self.guarded_from;
        copy.run(disks, meter).await
    }

    fn into_table_copy(
        self,
        context: &'a Context<'a>,
        target: &'a Brokers,
        disks: &'a DiskGuard,
    ) -> TableCopy<'a> {
        let meter = self.size_guard();
        TableCopy {
            tarn: &context.tarn,
            keys: Keys::new(self.state.planned_end, KEYS_MAX),
            // Each run has its own producer, because it may write other keys than an earlier run.
            producer: (producer_id(&Uuid::random().0), 0),
            own_end: self.guarded_from.unwrap_or(0),
            target,
            key: self.key,
            rules: self.rules,
            state: self.state,
            disks,
            meter,
        }
    }
}

/// What the configs that the topic has on the target mean for its batches.
pub(crate) async fn current_rules(context: &Context<'_>, name: &Str) -> Result<TopicRules> {
    let mut found = configs::read(&context.target, vec![name.clone()]).await?;
    let omitted = || context.target.omitted(&(name.clone(), 0));
    let current = found.remove(name).ok_or_else(omitted)?;
    Ok(rules(&current, &current, None))
}

/// Counts the newer records that the undo of a table has overtaken, or appends them again. It
/// appends no old value. Returns an upper bound of their number.
pub(crate) async fn repair(
    context: &Context<'_>,
    topic: &TopicUndo,
    repair: Repair,
) -> Result<i64> {
    let rules = current_rules(context, &topic.name).await?;
    let logs = context.target_logs(&[&topic.name]).await?;
    let disks = DiskGuard::new(context.target.cluster.clone(), Vec::new());
    let mut keys = 0;
    for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
        if logs
            .get(&key)
            .is_some_and(|log| log.end > state.planned_end)
        {
            let mut state = state.clone();
            state.rewind(state.planned_end);
            let job = Job {
                task: &topic.task,
                key,
                rules,
                limit: CurrentLimit::default(),
                planned_bytes: 0,
                displaced_end: None,
                guarded_from: None,
                state: &mut state,
            };
            let mut copy = job.into_table_copy(context, &context.target, &disks);
            keys += copy.run_repair(repair).await?;
        }
    }
    Ok(keys)
}

/// An error lets the partitions that are under way finish, so that none is left between an append
/// and its repair.
pub(crate) async fn run(
    context: &Context<'_>,
    topics: &mut [TopicUndo],
    topic_rules: &BTreeMap<Str, TopicRules>,
    loads: &Loads,
    displaced: &Displaced,
    guarded: &Ends,
) -> Result<()> {
    let mut jobs = VecDeque::new();
    for topic in topics.iter_mut().filter(|topic| topic.step == Step::Staged) {
        let limit = CurrentLimit::default();
        for (key, state) in topic.keys().into_iter().zip(&mut topic.partitions) {
            let rules = *topic_rules
                .get(&key.0)
                .ok_or_else(|| context.target.omitted(&key))?;
            let displaced_end = displaced.get(&key).copied();
            let planned_bytes = loads.get(&key).map_or(0, |load| load.addition.bytes());
            if !state.lost.is_empty() {
                jobs.push_back(Job {
                    task: &topic.task,
                    guarded_from: guarded.get(&key).copied(),
                    key,
                    rules,
                    limit: limit.clone(),
                    planned_bytes,
                    displaced_end,
                    state,
                });
            }
        }
    }
    let meter = &Meter::new(context.admin.events().progress("partitions returned"));
    meter.set_remaining(jobs.len() as u64);
    let keys = Vec::from_iter(jobs.iter().map(|job| job.key.clone()));
    context.target.replicated_ends(&keys).await?;
    let disks = &DiskGuard::new(context.target.cluster.clone(), keys);
    let lanes = Lanes::new((0..LANES).map(|_| context.target.with_own_connections()));
    let copies = lanes.share(jobs, |job, target| async move {
        job.run(context, &target, disks).await?;
        meter.advance(1);
        Ok(())
    });
    copies.await
}

/// Fails if the target has lost returned records since they were read back, or has deleted some
/// that its retention would have kept. `checked` has its configs from before the copy.
pub(crate) async fn confirm(
    context: &Context<'_>,
    topics: &[TopicUndo],
    checked: &BTreeMap<Str, TopicConfigs>,
) -> Result<()> {
    let names = Vec::from_iter(topics.iter().map(|topic| &topic.name));
    let logs = context.target_logs(&names).await?;
    let mut checks = Vec::new();
    for topic in topics {
        let configs = checked.get(&topic.name);
        let keeping = configs.map(TopicConfigs::keeping).unwrap_or_default();
        checks.push(confirm_topic(context, topic, &logs, keeping));
    }
    overlap(checks).await.map(drop)
}

async fn confirm_topic(
    context: &Context<'_>,
    topic: &TopicUndo,
    logs: &Logs,
    keeping: Keeping,
) -> Result<()> {
    for (key, state) in topic.keys().iter().zip(&topic.partitions) {
        let Some(copy) = &state.copy else {
            continue;
        };
        let log = logs.get(key).ok_or_else(|| context.target.omitted(key))?;
        if log.start > copy.start && !context.options.accept_removal {
            let deletion = Deletion {
                task: &topic.task,
                key,
                state,
                log: log.clone(),
                keeping,
            };
            if !deletion.is_regular(context).await? {
                return Err(Obstacle::DeletedAgain(key.clone()).error(&context.mirror, &topic.name));
            }
        }
        if is_truncated(&context.target, &topic.task, key, state, log).await? {
            return Err(Obstacle::LostRecords(key.clone()).error(&context.mirror, &topic.name));
        }
    }
    Ok(())
}

/// Whether the target's `log` has lost the last records that were read back.
pub(crate) async fn is_truncated(
    target: &Brokers,
    task: &Task,
    key: &Key,
    state: &CopyState,
    log: &Range<i64>,
) -> Result<bool> {
    let Some(copy) = &state.copy else {
        return Ok(false);
    };
    if log.end < copy.end {
        return Ok(true);
    }
    if task.is_table || log.start >= copy.end {
        return Ok(false);
    }
    let last = Uncommitted::read(target, key, copy.end - 1).await?.batches;
    let is_own = last
        .first()
        .is_some_and(|batch| batch.header.producer_id == state.producer_id);
    Ok(!is_own)
}
