//! What an undo records on Tarn apart from its checkpoints, so that it outlives its staging topic.
//!
//! 1. [`begin`] tells the brokers of the undo, before its first change to the target. They report
//!    it as unfinished from then on.
//! 2. [`store_beginnings`] copies the checkpoints into the receipts, before the first record is
//!    appended. A kill leaves some partitions without that copy, and the next run stores it.
//! 3. [`store_finished`] or [`store_abandoned`] replaces that copy with what has returned.
//! 4. [`end`] tells the brokers that the undo is over. After a kill before that, they report it
//!    until the command is repeated.
//!
//! Guards A-13.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tarn_admin::archive::request;
use tarn_admin::brokers::{Offsets, Result};
use tarn_admin::{Admin, AdminError, Description};
use tarn_client::Bound;
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::notice::Cause;
use tarn_wire::messages::MirrorArchiveRequest;
use tarn_wire::{Str, Uuid};

use crate::undo::checkpoint::{Checkpoint, Mistake, Receipt, Returned};
use crate::undo::context::{
    Context, STAGING_PREFIX, Step, TopicUndo, parse, staging_key, staging_name,
};
use crate::undo::obstacle::Obstacle;

/// Announces an undo of no topics. Returns the denial that a run would get, if the caller lacks
/// ALTER on the mirror.
pub(crate) async fn probe(admin: &Admin, mirror: &str) -> Option<AdminError> {
    let request = request(mirror, ArchiveAction::Undone);
    let outcome = admin.call_own(&request).await;
    outcome.err().filter(AdminError::is_denial)
}

/// The topics whose undo the brokers report as unfinished.
pub(crate) fn reported(description: &Description) -> BTreeSet<Str> {
    let notices = description.notices.iter().map(|row| &row.notice);
    let unfinished = notices.filter(|notice| notice.cause == Cause::UndoUnfinished);
    unfinished.map(|notice| notice.item.clone()).collect()
}

/// Removes the checkpoints of abandoned undos, and returns the topics of those undos.
pub(crate) fn remove_abandoned(stored: &mut Offsets) -> Result<BTreeSet<Str>> {
    let mut staging_topics = BTreeSet::new();
    for key in stored
        .keys()
        .filter(|key| key.0.starts_with(STAGING_PREFIX))
    {
        if parse::<Checkpoint>(stored, key)?.is_some_and(|checkpoint| checkpoint.is_abandoned) {
            staging_topics.insert(key.0.clone());
        }
    }
    stored.retain(|key, _| !staging_topics.contains(&key.0));
    let names = staging_topics.iter();
    let names = names.filter_map(|name| name.strip_prefix(STAGING_PREFIX));
    Ok(names.map(Str::from).collect())
}

/// Fails if an undo of one of the topics may have appended records, and has lost its checkpoints.
pub(crate) async fn check_continuable(context: &Context<'_>, names: &[Str]) -> Result<()> {
    for name in names {
        let receipt = parse::<Receipt>(&context.stored, &(name.clone(), 0))?;
        if receipt.is_none_or(|receipt| receipt.begun.is_none()) {
            continue;
        }
        let staging = staging_name(name);
        let has_staging = context.tarn.topics().await?.contains_key(&staging);
        if !has_staging || !context.stored.contains_key(&(staging, 0)) {
            return Err(Obstacle::DeletedStaging.error(&context.mirror, name));
        }
    }
    Ok(())
}

async fn send(context: &Context<'_>, request: MirrorArchiveRequest) -> Result<()> {
    if request.topics.is_empty() {
        return Ok(());
    }
    let attempt = || context.admin.call_own(&request);
    context.tarn.retrying(attempt).await.map(drop)
}

fn mark(context: &Context<'_>, action: ArchiveAction, topics: Vec<Str>) -> MirrorArchiveRequest {
    MirrorArchiveRequest {
        topics,
        prefix: STAGING_PREFIX.into(),
        ..request(&context.mirror, action)
    }
}

/// An abandoned undo that continues is no longer abandoned.
pub(crate) async fn begin(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    for topic in topics {
        let stored = parse::<Checkpoint>(&context.stored, &(staging_name(&topic.name), 0))?;
        if stored.is_some_and(|checkpoint| checkpoint.is_abandoned) {
            context.save(topic).await?;
        }
    }
    let names = topics.iter().map(|topic| topic.name.clone()).collect();
    send(context, mark(context, ArchiveAction::BeginUndo, names)).await
}

/// The staging topics must have been deleted.
pub(crate) async fn end(context: &Context<'_>, names: Vec<Str>) -> Result<()> {
    send(context, mark(context, ArchiveAction::EndUndo, names)).await
}

/// As [`end`], for an undo that was given up. Its staging topic stays if it has the ID `kept_id`.
pub(crate) async fn end_abandoned(
    context: &Context<'_>,
    name: &Str,
    kept_id: Option<Uuid>,
) -> Result<()> {
    let request = MirrorArchiveRequest {
        restore_id: kept_id.unwrap_or(Uuid::ZERO),
        is_abandoned: true,
        ..mark(context, ArchiveAction::EndUndo, vec![name.clone()])
    };
    send(context, request).await
}

pub(crate) async fn store_beginnings(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let staged = Vec::from_iter(topics.iter().filter(|topic| topic.step == Step::Staged));
    if staged.is_empty() {
        return Ok(());
    }
    let on_tarn = context.tarn.topics().await?;
    let mut receipts = BTreeMap::new();
    // Only a topic that Tarn has can have receipts.
    for topic in staged
        .into_iter()
        .filter(|topic| on_tarn.contains_key(&topic.name))
    {
        for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
            let mut receipt: Receipt = parse(&context.stored, &key)?.unwrap_or_default();
            let mut checkpoint = Checkpoint::new(&topic.task, state);
            // A receipt has no room for them. They are set only on a topic that is mirrored again.
            checkpoint.task.mirror_topic.configs.clear();
            receipt.begun = Some(Box::new(checkpoint));
            receipts.insert(key, json!(receipt));
        }
    }
    context.store(receipts).await
}

/// `restored_ms` is the first point of the restore that this run has planned for the topic.
pub(crate) async fn store_finished(
    context: &Context<'_>,
    topic: &TopicUndo,
    restored_ms: Option<i64>,
) -> Result<()> {
    let task = &topic.task;
    let covered_ms = |since_ms: Option<i64>| {
        let times = since_ms.into_iter().chain(restored_ms);
        times.fold(task.planned_ms, i64::min)..task.planned_ms
    };
    let mut receipts = BTreeMap::new();
    for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
        let earlier: Option<Receipt> = parse(&context.stored, &key)?;
        let mut receipt = Receipt::current(earlier, task.failover_ms).without_beginning();
        match task.mistake {
            Mistake::Deletion { since_ms } => {
                receipt.add_returned(&state.lost);
                if since_ms.is_some() {
                    receipt.add_covered(covered_ms(since_ms));
                }
            }
            Mistake::LostTopic => {
                receipt = receipt.of_successor(covered_ms(task.restored_since_ms))
            }
            // No later undo depends on what a rollback has written.
            Mistake::BadValues { .. } => {}
        }
        receipts.insert(key, json!(receipt));
    }
    context.store(receipts).await
}

/// An undo from a paused topic is planned before the mirror follows the deletion. If the mirror has
/// since followed no more than the undo has returned, its `announcement` covers that time.
pub(crate) async fn cover_followed(
    context: &Context<'_>,
    topic: &TopicUndo,
    announcement: &mut MirrorArchiveRequest,
) {
    if !topic.is_snapshot() || topic.is_lost() {
        return;
    }
    let now_ms = tarn_types::now_ms();
    let keys = topic.keys();
    let staged = Vec::from_iter(keys.iter().map(staging_key));
    let before = context.tarn.list_offsets(&staged, Bound::LogStart).await;
    let after = context.tarn.list_offsets(&keys, Bound::LogStart).await;
    let (Ok(before), Ok(after)) = (before, after) else {
        return;
    };
    let mut logs = topic.partitions.iter().zip(before).zip(after);
    if logs.all(|((state, before), after)| after <= state.lost.last().map_or(before, |it| it.end)) {
        announcement.since_ms = topic.task.planned_ms;
        announcement.time_ms = now_ms;
    }
}

/// `returned` is for the first partitions. Only the first `partitions_on_tarn` can have a receipt.
pub(crate) async fn store_abandoned(
    context: &Context<'_>,
    topic: &TopicUndo,
    returned: &[Returned],
    partitions_on_tarn: i32,
) -> Result<()> {
    let task = &topic.task;
    let mut receipts = BTreeMap::new();
    let keys = topic.keys().into_iter();
    for (index, key) in keys.take(partitions_on_tarn as usize).enumerate() {
        let earlier: Option<Receipt> = parse(&context.stored, &key)?;
        let receipt = match returned.get(index).filter(|part| !part.offsets.is_empty()) {
            Some(part) => {
                let mut receipt = Receipt::current(earlier, task.failover_ms);
                match task.target_id.filter(|_| topic.is_lost()) {
                    Some(target_id) => receipt.add_partly_replaced(target_id, part),
                    None => receipt.add_returned(&part.offsets),
                }
                Some(receipt)
            }
            None => earlier,
        };
        if let Some(receipt) = receipt {
            receipts.insert(key, json!(receipt.without_beginning()));
        }
    }
    context.store(receipts).await
}
