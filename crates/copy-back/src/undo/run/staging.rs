//! The topics on Tarn: the staging topics that an undo copies from, and the mirror topics that it
//! replaces once the source has their records.
//!
//! [`stage`] takes steps 1 and 2, and [`acquire`] steps 3 and 4. They change nothing on the target:
//!
//! 1. Delete a staging topic that an earlier run has left without checkpoints (`claim.rs`).
//! 2. Create the staging topics, seal them, check their records and leave out the expired ones. A
//!    kill leaves topics without checkpoints, which the next run deletes in step 1.
//! 3. Store the checkpoints. After a kill, the next run continues with each staging topic that has
//!    the checkpoints of all partitions.
//! 4. Vote to keep each staging topic. After a kill, the next run votes.
//!
//! These steps follow the verified copy:
//!
//! 5. [`mirror_again`] deletes the mirror topic of a lost topic, adds the source's new topic, and
//!    sets its local configs. A kill after the deletion leaves the topic outside the mirror. The
//!    next run finds the topic through its checkpoints, and repeats the step.
//! 6. [`await_mirrored`] waits until Tarn has the returned records again. The staging topic keeps
//!    them on Tarn until then.
//! 7. [`remove`] deletes the staging topic, and with it the checkpoints.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Brokers, Result, Retry, label};
use tarn_admin::overlap::overlap;
use tarn_admin::{
    Action, Admin, AdminError, Cancellation, Event, Events, RestorePlan, TopicChange, Topics,
};
use tarn_client::Bound;
use tarn_client::operations::{delete_topics_by_id, has_code};
use tarn_mirror_model::drill::{copy_id, partitions_per_decision};
use tarn_wire::{ErrorCode, Str, Uuid};

use crate::copy::configs;
use crate::copy::records;
use crate::undo::checkpoint::{Mistake, Receipt};
use crate::undo::context::{
    Context, STAGING_CONFIGS, STAGING_PREFIX, Step, TopicUndo, parse, staging_key, staging_name,
};
use crate::undo::obstacle::Obstacle;
use crate::undo::run::claim::{self, Vote};
use crate::undo::survey::expiry;

/// Deletes the topic with this ID, and never a later one of its name.
pub(crate) async fn delete(tarn: &Brokers, name: &Str, topic_id: Uuid) -> Result<()> {
    delete_together(tarn, &[(name.clone(), topic_id)]).await
}

/// As [`delete`], with one request for several topics.
async fn delete_together(tarn: &Brokers, topics: &[(Str, Uuid)]) -> Result<()> {
    let ids = Vec::from_iter(topics.iter().map(|(_, id)| *id));
    let attempt = || async {
        let controller = tarn.cluster.controller().await?;
        let results = delete_topics_by_id(&controller, &ids).await?;
        for ((name, _), result) in topics.iter().zip(results) {
            if !has_code(&result, ErrorCode::UNKNOWN_TOPIC_ID) {
                tarn.accepted(result, &format!("delete topic {name}"))?;
            }
        }
        let names = topics.iter().map(|(name, _)| name.clone());
        let existing = tarn.metadata_of(names.collect()).await?;
        for (name, id) in topics {
            if existing.get(name).is_some_and(|info| info.id == *id) {
                let text = format!("Tarn still lists topic {name}");
                return Err(AdminError::Retriable(text));
            }
        }
        Ok(())
    };
    tarn.retrying(attempt).await
}

pub(crate) async fn set_configs(
    tarn: &Brokers,
    topic: &Str,
    values: &[(impl AsRef<str>, impl AsRef<str>)],
) -> Result<()> {
    let changes = Vec::from_iter(
        values
            .iter()
            .map(|(name, value)| (name.as_ref().into(), Some(value.as_ref().into()))),
    );
    match changes.is_empty() {
        true => Ok(()),
        false => configs::alter(tarn, topic, changes, false).await,
    }
}

/// Deletes the staging topics of the topics at this step, and with them their checkpoints.
pub(crate) async fn remove(context: &Context<'_>, topics: &[TopicUndo], step: Step) -> Result<()> {
    let mut staged = topics
        .iter()
        .filter(|topic| topic.step == step)
        .filter_map(|topic| Some((topic, topic.task.staging_id?)))
        .peekable();
    let partitions_max = partitions_per_decision(topics.iter().map(|it| it.partitions.len()).sum());
    let (mut part, mut partitions) = (Vec::new(), 0);
    while let Some((topic, id)) = staged.next() {
        part.push((staging_name(&topic.name), Uuid(id)));
        partitions += topic.partitions.len();
        if partitions >= partitions_max || staged.peek().is_none() {
            delete_together(&context.tarn, &part).await?;
            (part, partitions) = (Vec::new(), 0);
        }
    }
    Ok(())
}

/// Deletes the staging topics that other runs have not begun to copy from.
async fn remove_unused(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let tarn = &context.tarn;
    let existing = tarn.topics().await?;
    for topic in topics.iter().filter(|topic| topic.step == Step::Planned) {
        let name = staging_name(&topic.name);
        let Some(info) = existing.get(&name) else {
            continue;
        };
        if claim::decide(tarn, &topic.name, info.id, Vote::Discard).await? == Vote::Keep {
            let is_resumable = tarn
                .committed(&context.group)
                .await?
                .contains_key(&(name, 0));
            claim::check(context, topics).await?;
            return Err(match is_resumable {
                true => claim::overtaken(&topic.name),
                false => Obstacle::DeletedProgress.error(&context.mirror, &topic.name),
            });
        }
        delete(tarn, &name, info.id).await?;
    }
    Ok(())
}

fn unstaged(topic: &TopicUndo) -> AdminError {
    AdminError::Failed(format!("The plan has no staging topic for {}", topic.name))
}

async fn keep(tarn: &Brokers, topic: &TopicUndo) -> Result<()> {
    let id = Uuid(topic.task.staging_id.ok_or_else(|| unstaged(topic))?);
    if claim::decide(tarn, &topic.name, id, Vote::Keep).await? == Vote::Discard {
        delete(tarn, &staging_name(&topic.name), id).await?;
        return Err(claim::overtaken(&topic.name));
    }
    Ok(())
}

/// Gives each planned topic a staging topic, which has no checkpoints yet.
pub(crate) async fn stage(
    context: &Context<'_>,
    topics: &mut [TopicUndo],
    restore: Option<RestorePlan>,
) -> Result<()> {
    claim::check(context, topics).await?;
    remove_unused(context, topics).await?;
    if let Err(error) = create(context, topics, restore).await {
        // Otherwise the next undo deletes them.
        let _ = remove(context, topics, Step::Planned).await;
        return Err(error);
    }
    Ok(())
}

/// Gives each staging topic its checkpoints, after which no other undo can replace it.
pub(crate) async fn acquire(context: &Context<'_>, topics: &mut [TopicUndo]) -> Result<()> {
    for topic in topics
        .iter_mut()
        .filter(|topic| topic.step == Step::Planned)
    {
        topic.step = Step::Staged;
        context.save(topic).await?;
    }
    // The vote follows the checkpoints, so a staging topic that is kept can always be continued.
    let votes = Vec::from_iter(topics.iter().map(|topic| keep(&context.tarn, topic)));
    overlap(votes).await?;
    claim::check(context, topics).await
}

/// Creates the staging topics of the planned topics, and checks that they have the lost records.
async fn create(
    context: &Context<'_>,
    topics: &mut [TopicUndo],
    mut restore: Option<RestorePlan>,
) -> Result<()> {
    let snapshots = planned_names(topics, TopicUndo::is_snapshot);
    let restored = planned_names(topics, |topic| !topic.is_snapshot());
    let drill_id = Uuid::random();
    if let Some(restore) = &mut restore {
        restore.narrow(&restored, STAGING_PREFIX);
    }
    assign_ids(topics, drill_id, restore.as_ref())?;
    let admin = without_phases(context.admin);
    if !snapshots.is_empty() {
        let mut drill = admin.drill(&context.mirror, STAGING_PREFIX);
        drill.snapshot(drill_id, &snapshots).await?;
    }
    for name in &snapshots {
        set_configs(&context.tarn, &staging_name(name), &STAGING_CONFIGS).await?;
    }
    if let Some(restore) = &restore
        && !restored.is_empty()
    {
        // The undo is cancelled as a whole. The next run deletes what the restore has left.
        admin.restore(restore, &Cancellation::default()).await?;
    }
    claim::check(context, topics).await?;
    for topic in topics.iter().filter(|topic| topic.step == Step::Planned) {
        let ends = mirrored_ends(context, topic, restore.as_ref()).await?;
        seal(context, topic).await?;
        check(context, topic, &ends).await?;
    }
    expiry::leave_out(context, topics).await?;
    claim::check(context, topics).await
}

fn planned_names(topics: &[TopicUndo], is_wanted: fn(&TopicUndo) -> bool) -> BTreeSet<Str> {
    let planned = topics.iter().filter(|topic| topic.step == Step::Planned);
    let wanted = planned.filter(|topic| is_wanted(topic));
    wanted.map(|topic| topic.name.clone()).collect()
}

/// Derives the IDs of the staging topics before they exist. After an error, the run can then delete
/// its own staging topics, and never those of another run.
fn assign_ids(
    topics: &mut [TopicUndo],
    drill_id: Uuid,
    restore: Option<&RestorePlan>,
) -> Result<()> {
    for topic in topics
        .iter_mut()
        .filter(|topic| topic.step == Step::Planned)
    {
        let original_id = Uuid(topic.task.mirror_topic.id);
        let id = match topic.is_snapshot() {
            true => Some(copy_id(drill_id, original_id, &staging_name(&topic.name))),
            false => restore.and_then(|plan| plan.copy_id(&topic.name)),
        };
        topic.task.staging_id = Some(id.ok_or_else(|| unstaged(topic))?.0);
    }
    Ok(())
}

/// A client that does not report the phases of a drill or a restore, which the operator has not
/// requested.
fn without_phases(admin: &Admin) -> Admin {
    let events = admin.events().clone();
    admin.with_events(Events::new(move |event| {
        if !matches!(event, Event::Phase(_)) {
            events.send(event);
        }
    }))
}

/// Where the mirrored records of each partition end: on the mirror topic for a snapshot, and
/// otherwise in the plan of the restore.
async fn mirrored_ends(
    context: &Context<'_>,
    topic: &TopicUndo,
    restore: Option<&RestorePlan>,
) -> Result<Vec<i64>> {
    if topic.is_snapshot() {
        let keys = topic.keys();
        return context.tarn.offsets(&keys, Bound::HighWatermark).await;
    }
    let logs = restore.iter().flat_map(|plan| &plan.logs);
    let of_topic = logs.filter(|log| log.topic_name == topic.name);
    Ok(of_topic.map(|log| log.end_offset).collect())
}

/// Appends an empty record to each partition. A log can end with offsets that were never mirrored,
/// and an empty fetch would not tell those from records that are still being downloaded.
async fn seal(context: &Context<'_>, topic: &TopicUndo) -> Result<()> {
    let batch = claim::marker(None)?;
    let batches = BTreeMap::from_iter(
        topic
            .keys()
            .iter()
            .map(|key| (staging_key(key), batch.clone())),
    );
    // A snapshot rejects a record without a key until its leader has seen the staging configs.
    let attempt = || async {
        records::produce(&context.tarn, &batches)
            .await
            .map_err(|error| match error {
                AdminError::Rejected {
                    code: ErrorCode::INVALID_RECORD,
                    ..
                } => error.into_retriable(),
                error => error,
            })
    };
    context.tarn.retrying(attempt).await
}

/// Fails unless the staging topic has all lost records. Its mirrored records end at `ends`.
async fn check(context: &Context<'_>, topic: &TopicUndo, ends: &[i64]) -> Result<()> {
    let keys = topic.keys();
    let staged = Vec::from_iter(keys.iter().map(staging_key));
    let starts = context.tarn.offsets(&staged, Bound::LogStart).await?;
    for (index, state) in topic.partitions.iter().enumerate() {
        let partition = label(&keys[index]);
        let lost = state.span();
        let has_shrunk = !lost.is_empty() && starts[index] > lost.start;
        let is_whole_copy = topic.is_lost() && topic.is_snapshot();
        let receipt: Receipt = parse(&context.stored, &keys[index])?.unwrap_or_default();
        let replaced = receipt.replaced_in(topic.task.target_id).last();
        let known_end = lost.end.max(replaced.map_or(0, |offsets| offsets.end));
        let has_grown = is_whole_copy && ends[index] > known_end.max(starts[index]);
        if has_shrunk || has_grown {
            return Err(AdminError::NotReached(format!(
                "{partition} has changed on Tarn since the plan. Run the command again"
            )));
        }
        if matches!(topic.task.mistake, Mistake::Deletion { .. }) && !context.options.force {
            // The staging topic ends with an abort marker for each open transaction.
            let aborted = records::read(&context.tarn, &staged[index], ends[index], 1)
                .await?
                .aborted;
            if aborted
                .iter()
                .any(|(_, first_offset)| *first_offset < lost.end)
            {
                return Err(AdminError::Precondition(format!(
                    "A transaction with deleted records of {partition} is still open on Tarn. Run \
                     the command again when it has ended, or add --force to leave it out"
                )));
            }
        }
    }
    Ok(())
}

/// Replaces the old copy of a lost topic with a mirror of the new one.
pub(crate) async fn mirror_again(context: &Context<'_>, topic: &TopicUndo) -> Result<()> {
    let admin = context.admin;
    let old = &topic.task.mirror_topic;
    let rows = admin.describe(Some(&context.mirror)).await?.rows;
    let is_read_only = rows
        .iter()
        .any(|row| row.topic == *topic.name && row.desired_state.is_some() && !row.is_removed());
    if context.tarn.topics().await?.contains_key(&topic.name) && !is_read_only {
        return Err(AdminError::NotReached(format!(
            "The source has the records of {}, but the topic on Tarn has failed over and may have \
             others. It was not replaced",
            topic.name
        )));
    }
    // The ID protects the new mirror topic, if an interrupted run has added it already.
    delete(&context.tarn, &topic.name, Uuid(old.id)).await?;
    let change = TopicChange {
        replication_factor: Some(old.replicas),
        ..TopicChange::new(
            &context.mirror,
            Action::Add,
            Topics::Names(vec![topic.name.to_string()]),
        )
    };
    let plan = context.tarn.retrying(|| admin.plan(change.clone())).await?;
    admin
        .apply(&plan, Some(context.tarn.retry_limit))
        .await
        .outcome(Action::Add)?;
    let mut local_configs = old.configs.clone();
    local_configs.retain(|(name, _)| configs::is_local(name));
    set_configs(&context.tarn, &topic.name, &local_configs).await
}

/// Waits, for as long as the mirror makes progress, until it has copied the returned records.
pub(crate) async fn await_mirrored(context: &Context<'_>, topic: &TopicUndo) -> Result<()> {
    let mut retry = Retry::new(context.tarn.retry_limit);
    let mut least_missing = i64::MAX;
    loop {
        let ends = context
            .tarn
            .offsets(&topic.keys(), Bound::HighWatermark)
            .await?;
        let mut missing = 0;
        for (state, end) in topic.partitions.iter().zip(ends) {
            // An abandoned undo can have returned all records of the partition.
            missing += (state.copy_end() - end).max(0);
        }
        if missing == 0 {
            break;
        }
        if missing < least_missing {
            least_missing = missing;
            retry = Retry::new(context.tarn.retry_limit);
        }
        let text = format!(
            "The source has the records of {}, but the mirror is not copying them. Check tarn \
             mirror status, and run the command again",
            topic.name
        );
        retry.after(AdminError::Retriable(text)).await?;
    }
    Ok(())
}
