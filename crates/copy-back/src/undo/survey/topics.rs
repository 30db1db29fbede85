//! Finds out what each topic has lost, and what earlier undos have returned. Changes nothing.

mod accepted;
mod archived;
mod candidate;
mod past;
mod tables;
mod tombstones;

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Key, Result, TopicInfo};
use tarn_admin::{AdminError, Description, Health, LogEnd, RestorePlan, Topics, some_of};
use tarn_client::Bound;
use tarn_mirror_model::accepted::Acceptances;
use tarn_mirror_model::archive::undo_since_ms;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::undo::{Keeping, Selected};
use tarn_wire::Str;
use tarn_wire::messages::mirror_archive_response::{ArchiveTopic, RestoredPartition};

use self::archived::Past;
use crate::copy::configs::{self, TopicConfigs};
use crate::copy::definitions::{self, Definitions};
use crate::undo::checkpoint::{Checkpoint, Extent, MirrorTopic, Mistake, Receipt, Task};
use crate::undo::context::{
    Context, Logs, Step, TopicUndo, UndoScope, keys_of, parse, staging_name,
};
use crate::undo::obstacle::Obstacle;
use crate::undo::run::groups::Readers;
use crate::undo::run::target;
use crate::undo::survey::losses::{Available, Former, restore_options};
use crate::undo::survey::remains;
use crate::undo::survey::selection::{Selection, Standing};

async fn failovers(context: &Context<'_>, selection: &Selection) -> Result<BTreeMap<Str, i64>> {
    let mut times = BTreeMap::new();
    if !matches!(selection.standing, Standing::FailedOver) {
        return Ok(times);
    }
    let topics = &Vec::from_iter(selection.names.iter().map(Str::to_string));
    let loss = context.admin.current_loss(&context.mirror, topics).await;
    for first in loss.partitions().filter(|loss| loss.partition == 0) {
        times.extend(
            first
                .failed_over_at_ms
                .map(|time_ms| (Str::from(&first.topic), time_ms)),
        );
    }
    match topics
        .iter()
        .find(|topic| !times.contains_key(topic.as_str()))
    {
        Some(topic) => Err(AdminError::Retriable(format!(
            "Tarn has not reported when {topic} failed over"
        ))),
        None => Ok(times),
    }
}

/// Where the records of a topic come from.
enum Origin {
    MirrorTopic(Mistake),
    /// From the point of this time.
    Archive(i64),
    Nothing,
}

#[derive(Default)]
pub(crate) struct Found {
    pub(crate) topics: Vec<TopicUndo>,
    pub(crate) restore: Option<RestorePlan>,
    pub(crate) warnings: Vec<String>,
    /// The topics with deleted records that do not return.
    left_out: Vec<String>,
    /// The topics that have lost data whose deletion is accepted.
    accepted: Vec<String>,
}

pub(crate) struct Survey<'a> {
    context: &'a Context<'a>,
    description: &'a Description,
    selection: &'a Selection,
    /// The time of each topic's failover; empty if they are being mirrored.
    failovers: BTreeMap<Str, i64>,
    /// A topic that was deleted on Tarn is here as in its last point, once that is known.
    on_tarn: BTreeMap<Str, TopicInfo>,
    on_target: BTreeMap<Str, TopicInfo>,
    tarn_configs: BTreeMap<Str, TopicConfigs>,
    target_configs: BTreeMap<Str, TopicConfigs>,
    /// Empty unless the topics are being mirrored.
    definitions: Definitions,
    accepted: Acceptances,
    /// `mirror.archive.expected.deletions`.
    expected: Patterns,
    has_archive: bool,
    past: Past,
    /// The configs that the lost topics had in an earlier point.
    formers: BTreeMap<Str, Former>,
    /// What their mirror topics have.
    lost_logs: Logs,
}

impl<'a> Survey<'a> {
    pub(crate) async fn new(
        context: &'a Context<'a>,
        description: &'a Description,
        selection: &'a Selection,
        config: &MirrorConfig,
        has_archive: bool,
    ) -> Result<Survey<'a>> {
        let on_tarn = context.tarn.topics().await?;
        let accepted = context.admin.acceptances(&context.mirror).await?;
        let mut definitions = match selection.standing {
            Standing::Mirrored => definitions::read(&context.tarn, &selection.names).await?,
            _ => Definitions::new(),
        };
        for (name, definition) in &mut definitions {
            let acceptance = on_tarn.get(name).and_then(|info| accepted.get(info.id));
            // The operator has accepted what a lowered retention has deleted, so it was intended.
            if acceptance.is_some_and(|it| it.time_ms >= definition.lowered_ms) {
                definition.former.clear();
            }
        }
        let past = match has_archive {
            true => Past::read(context).await,
            false => Past::default(),
        };
        Ok(Survey {
            definitions,
            accepted,
            expected: Patterns::new(&config.expected_deletions()).map_err(AdminError::failed)?,
            has_archive,
            past,
            formers: BTreeMap::new(),
            lost_logs: Logs::new(),
            on_target: context.target.topics().await?,
            tarn_configs: configs::read(&context.tarn, on_tarn.keys().cloned().collect()).await?,
            target_configs: target::read_configs(context).await?,
            context,
            description,
            selection,
            failovers: context
                .tarn
                .retrying(|| failovers(context, selection))
                .await?,
            on_tarn,
        })
    }

    pub(crate) async fn run(&mut self) -> Result<Found> {
        Box::pin(self.find_changed_configs()).await;
        let mut found = Found::default();
        let mut archived = BTreeMap::new();
        let mut mirrored = BTreeMap::new();
        for name in &self.selection.names {
            if let Some(topic) = self.unfinished(name)? {
                self.check_continued(&mut found, &topic)?;
                found.topics.push(topic);
                continue;
            }
            match self.origin(name)? {
                Origin::MirrorTopic(mistake) => {
                    mirrored.insert(name.clone(), mistake);
                }
                Origin::Archive(time_ms) => {
                    archived.insert(name.clone(), time_ms);
                }
                Origin::Nothing => {}
            }
        }
        self.drop_untouched(&mut archived).await?;
        self.drop_purged(&mut found, &mut archived).await;
        let shortened = self.look_back(&mut found, &mirrored).await?;
        for (name, time_ms) in shortened {
            mirrored.remove(&name);
            archived.insert(name, time_ms);
        }
        self.add_mirrored(&mut found, &mirrored).await?;
        if let Some(&time_ms) = archived.values().min() {
            let names = Vec::from_iter(archived.keys().map(Str::to_string));
            self.add_archived(&mut found, names, time_ms).await?;
        }
        Box::pin(self.settle_policies(&mut found)).await?;
        Box::pin(self.check_tombstones(&found)).await?;
        self.warn_of_earlier_deletions(&mut found);
        Box::pin(self.warn_of_former_topics(&mut found)).await;
        if !found.left_out.is_empty() {
            let topics = some_of(&found.left_out);
            found.warnings.push(format!(
                "Deleted records of {topics} do not return, because their deletion is expected \
                 or explained by the retention. They return if the topic is named with --since"
            ));
        }
        let mut names = self.selection.names.iter();
        let is_reported = names.any(|name| self.notice(name, Cause::Compacted).is_some());
        let has_time = matches!(self.context.options.scope, UndoScope::Since(_));
        if is_reported || (has_time && found.topics.is_empty()) {
            let text = "An undo cannot return records that compaction has removed. tarn mirror \
                        restore with --to copies them into a new topic";
            found.warnings.push(text.to_owned());
        }
        found.warn_of_accepted(self.selection.selected);
        found.topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(found)
    }

    /// A topic that was not named, and whose logs have never been deleted from, must not make the
    /// plan of the others fail.
    async fn drop_untouched(&self, archived: &mut BTreeMap<Str, i64>) -> Result<()> {
        if self.selection.selected != Selected::WithOthers || self.is_deleted_on_tarn() {
            return Ok(());
        }
        let names = Vec::from_iter(archived.keys());
        let mut logs = self.context.target_logs(&names).await?;
        logs.retain(|_, log| log.start > 0);
        let touched = BTreeSet::from_iter(logs.into_keys().map(|(name, _)| name));
        archived.retain(|name, _| touched.contains(name));
        Ok(())
    }

    /// Nor must a topic that has been purged since the earliest of the `times`.
    async fn drop_purged(&self, found: &mut Found, times: &mut BTreeMap<Str, i64>) {
        let Some(time_ms) = times.values().copied().min() else {
            return;
        };
        if self.selection.selected != Selected::WithOthers {
            return;
        }
        let Context { admin, mirror, .. } = self.context;
        // The plan of the restore reports what is wrong with the archive.
        let Ok(archive) = admin.archive(mirror, None, time_ms).await else {
            return;
        };
        let points = &archive.points_ms;
        let before = points.iter().rfind(|point_ms| **point_ms <= time_ms);
        let point_ms = before.or(points.first()).copied().unwrap_or(time_ms);
        let mut purged = Vec::new();
        for topic in &archive.topics {
            let name = topic.topic.as_str();
            let on_tarn = self.on_tarn.get(name);
            let is_current = on_tarn.is_some_and(|info| info.id.to_string() == topic.topic_id);
            if is_current && topic.purged_ms >= Some(point_ms) && times.remove(name).is_some() {
                purged.push(name.to_owned());
            }
        }
        if !purged.is_empty() {
            found.warnings.push(format!(
                "Deleted records of {} do not return from the archive, because it was purged after \
                 that time. To undo a later deletion, name the topic with a later --since",
                some_of(&purged)
            ));
        }
    }

    /// The `--since` that covers the open deletions which a notice or the history reports.
    fn reported_since_ms(&self, name: &Str) -> Option<i64> {
        let notice = self.notice(name, Cause::Deletion);
        let noticed_ms = notice.and_then(|it| it.since_ms).map(undo_since_ms);
        let recorded_ms = self.recorded_since_ms(name);
        noticed_ms.into_iter().chain(recorded_ms).min()
    }

    /// The time from which the undo of a lost topic returns deleted records.
    fn look_back_ms(&self, name: &Str) -> Option<i64> {
        match self.context.options.scope {
            UndoScope::Since(time_ms) => Some(time_ms),
            UndoScope::Reported => self.reported_since_ms(name),
        }
    }

    /// Finds what had happened to the lost topics before their deletion. Returns those that need
    /// the archive, with the time from which they do.
    async fn look_back(
        &mut self,
        found: &mut Found,
        mirrored: &BTreeMap<Str, Mistake>,
    ) -> Result<BTreeMap<Str, i64>> {
        let context = self.context;
        let mut times: BTreeMap<Str, i64> = BTreeMap::new();
        for (name, mistake) in mirrored {
            if *mistake == Mistake::LostTopic && self.has_archive {
                let since_ms = self.look_back_ms(name);
                times.extend(since_ms.map(|time_ms| (name.clone(), time_ms)));
            }
        }
        self.drop_purged(found, &mut times).await;
        let Some(time_ms) = times.values().copied().min() else {
            return Ok(times);
        };
        let names = Vec::from_iter(times.keys().map(Str::to_string));
        let has_reported = times
            .keys()
            .any(|name| self.reported_since_ms(name) >= Some(time_ms));
        let plan = match self.plan_restore(names.clone(), time_ms).await {
            Ok((plan, _)) => plan,
            Err(error) if has_reported && !context.options.force => {
                return Err(AdminError::Precondition(format!(
                    "Records of {} were deleted before the topic was, and cannot be returned now: \
                     {error}. --force returns only what the topic had at its deletion",
                    some_of(&names)
                )));
            }
            Err(error) => {
                found.warnings.push(format!(
                    "Only what {} had at its deletion returns, and no earlier deletion is undone: \
                     {error}",
                    some_of(&names)
                ));
                return Ok(BTreeMap::new());
            }
        };
        let shortened = self.compare_lost(&plan).await?;
        times.retain(|name, _| shortened.contains(name));
        Ok(times)
    }

    /// Returns the lost topics of which `plan` has earlier records than their mirror topics.
    async fn compare_lost(&mut self, plan: &RestorePlan) -> Result<BTreeSet<Str>> {
        for original in &plan.originals {
            let former = self.former_in(original);
            self.formers.insert(original.topic_name.clone(), former);
        }
        let mut keys: Vec<Key> = Vec::new();
        for log in &plan.logs {
            keys.push((log.topic_name.clone(), log.partition_index));
        }
        let context = self.context;
        let starts = context.tarn.offsets(&keys, Bound::LogStart).await?;
        let ends = context.tarn.replicated_ends(&keys).await?;
        let mut shortened = BTreeSet::new();
        let mut outdated = BTreeSet::new();
        for (index, (key, log)) in keys.into_iter().zip(&plan.logs).enumerate() {
            if log.start_offset < starts[index] {
                shortened.insert(key.0.clone());
            }
            if log.end_offset < ends[index] && context.options.force {
                outdated.insert(key.0.clone());
            }
            self.lost_logs.insert(key, starts[index]..ends[index]);
        }
        Ok(&shortened - &outdated)
    }

    /// Fails if the archive lacks the last records of a lost topic, whose copy the undo deletes.
    fn in_archive(&self, log: &RestoredPartition) -> Result<Available> {
        let mut available = Available::in_archive(log);
        let name = &log.topic_name;
        if let Some(copy) = self.lost_logs.get(&(name.clone(), log.partition_index)) {
            if log.end_offset < copy.end {
                return Err(AdminError::Precondition(format!(
                    "No restore point has the last records of {name}. Run the command again when \
                     one has. --force returns only what the topic had at its deletion"
                )));
            }
            available.deleted_below = available.deleted_below.max(copy.start);
        }
        Ok(available)
    }

    fn former_in(&self, point: &ArchiveTopic) -> Former {
        let name = &point.topic_name;
        let copy = self.tarn_configs.get(name).cloned().unwrap_or_default();
        Former::of_point(point, self.definitions.get(name), &copy)
    }

    fn is_deleted_on_tarn(&self) -> bool {
        let standing = &self.selection.standing;
        matches!(standing, Standing::DeletedOnTarn(_) | Standing::Retired(_))
    }

    fn is_retired(&self) -> bool {
        matches!(self.selection.standing, Standing::Retired(_))
    }

    fn last_point_ms(&self, name: &str) -> Option<i64> {
        self.context.last_points_ms.get(name).copied()
    }

    fn notice(&self, name: &Str, cause: Cause) -> Option<&Notice> {
        let mut notices = self.description.notices.iter().map(|row| &row.notice);
        notices.find(|notice| notice.cause == cause && notice.item == *name)
    }

    fn receipt(&self, key: &Key) -> Result<Receipt> {
        let failover_ms = self.failovers.get(&key.0).copied();
        Ok(Receipt::current(
            parse(&self.context.stored, key)?,
            failover_ms,
        ))
    }

    fn unfinished(&self, name: &Str) -> Result<Option<TopicUndo>> {
        let staging = staging_name(name);
        let partitions = self.on_tarn.get(&staging).map_or(0, |info| info.partitions);
        let mut checkpoints: Vec<Checkpoint> = Vec::new();
        for key in keys_of(&staging, partitions) {
            match parse(&self.context.stored, &key)? {
                Some(checkpoint) => checkpoints.push(checkpoint),
                None => return Ok(None),
            }
        }
        let Some(mut task) = checkpoints.first().map(|first| first.task.clone()) else {
            return Ok(None);
        };
        if matches!(task.mistake, Mistake::BadValues { .. }) {
            return Err(Obstacle::Rollback.error(&self.context.mirror, name));
        }
        let staging_id = self.on_tarn[&staging].id.0;
        let mut ids = checkpoints
            .iter()
            .filter_map(|checkpoint| checkpoint.task.staging_id);
        if ids.any(|id| id != staging_id) {
            return Err(Obstacle::OverwrittenProgress.error(&self.context.mirror, name));
        }
        task.staging_id = Some(staging_id);
        if task.failover_ms != self.failovers.get(name).copied() {
            return Err(Obstacle::ChangedTarget.error(&self.context.mirror, name));
        }
        let mut topic = TopicUndo::resumed(name, task, checkpoints);
        // A checkpoint from below format level 6 does not say what the topic had kept.
        topic.task.extent.awaits_retention |= topic.task.extent.former.is_none();
        if topic.task.extent.former.is_none()
            && topic.is_snapshot()
            && let Some(copy) = self.tarn_configs.get(name)
        {
            topic.task.extent.former = Some(Keeping {
                compacts: topic.task.is_table,
                ..Former::last_known(self.definitions.get(name), copy).keeping
            });
        }
        Ok(Some(topic))
    }

    fn origin(&self, name: &Str) -> Result<Origin> {
        let reject = |text: &str| Err(AdminError::Precondition(format!("Topic {name} {text}")));
        let replaced_ms = self.receipt(&(name.clone(), 0))?.replaced_ms;
        if let Some(time_ms) = self.last_point_ms(name) {
            return Ok(match replaced_ms {
                Some(_) => Origin::Nothing,
                None => Origin::Archive(time_ms),
            });
        }
        let Some(on_tarn) = self.on_tarn.get(name) else {
            return Ok(Origin::Nothing);
        };
        let mut rows = self
            .description
            .rows
            .iter()
            .filter(|row| row.topic == **name);
        let is_following =
            self.failovers.contains_key(name) || rows.all(|row| row.health().0 == Health::Ok);
        let is_lost = match self.on_target.get(name) {
            None => true,
            Some(info) if info.id == on_tarn.id => false,
            Some(_) if self.notice(name, Cause::LostTopic).is_some() => true,
            // The IDs also differ if the source had none when the topic was added.
            Some(_) if is_following => false,
            Some(_) => {
                return reject(
                    "may have been recreated, but the mirror has not confirmed that. Resume it if \
                     it is paused, and run the command again",
                );
            }
        };
        let noticed_ms = self
            .notice(name, Cause::Deletion)
            .and_then(|notice| notice.since_ms);
        Ok(match self.context.options.scope {
            _ if is_lost => Origin::MirrorTopic(Mistake::LostTopic),
            UndoScope::Since(time_ms) if replaced_ms > Some(time_ms) && noticed_ms.is_none() => {
                Origin::Nothing
            }
            UndoScope::Since(time_ms) => Origin::Archive(time_ms),
            UndoScope::Reported => match noticed_ms {
                Some(time_ms) => Origin::Archive(undo_since_ms(time_ms)),
                None if is_following => Origin::Nothing,
                None => Origin::MirrorTopic(Mistake::Deletion { since_ms: None }),
            },
        })
    }

    async fn add_mirrored(&self, found: &mut Found, topics: &BTreeMap<Str, Mistake>) -> Result<()> {
        let names = Vec::from_iter(topics.keys());
        let on_target = self.context.target_logs(&names).await?;
        for (name, mistake) in topics {
            let topic = self.planned(name, *mistake)?;
            let definition = self.definitions.get(name);
            let last_known = Former::last_known(definition, &self.tarn_configs[name]);
            let keys = keys_of(name, self.on_tarn[name].partitions);
            let candidate = Candidate {
                topic,
                former: self.formers.get(name).copied().unwrap_or(last_known),
                logs: Available::on_mirror_topic(&self.context.tarn, &keys).await?,
            };
            self.add(found, candidate, &on_target).await?;
        }
        Ok(())
    }

    async fn plan_restore(
        &self,
        names: Vec<String>,
        time_ms: i64,
    ) -> Result<(RestorePlan, Mistake)> {
        let context = self.context;
        let is_deleted = self.is_deleted_on_tarn();
        let mut restore = match context.options.scope {
            _ if !is_deleted => restore_options(i64::MAX, Some(time_ms)),
            UndoScope::Since(since_ms) => restore_options(time_ms, Some(since_ms.min(time_ms))),
            _ => restore_options(time_ms, Some(time_ms)),
        };
        restore.force = context.options.force;
        let end = match self.selection.standing {
            Standing::DeletedOnTarn(_) => LogEnd::Deletion,
            Standing::Retired(_) => LogEnd::MirrorDeletion,
            Standing::Mirrored | Standing::FailedOver => LogEnd::HighWatermark,
        };
        let topics = Topics::Names(names);
        let attempt = || {
            context
                .admin
                .plan_logs(&context.mirror, &topics, &restore, end)
        };
        let plan = context.tarn.retrying(attempt).await?;
        let mistake = match is_deleted {
            true => Mistake::LostTopic,
            false => Mistake::Deletion {
                since_ms: plan.since_ms,
            },
        };
        Ok((plan, mistake))
    }

    async fn add_archived(
        &mut self,
        found: &mut Found,
        names: Vec<String>,
        time_ms: i64,
    ) -> Result<()> {
        let context = self.context;
        let (plan, mistake) = self.plan_restore(names, time_ms).await?;
        found.warnings.extend_from_slice(&plan.warnings);
        let names = Vec::from_iter(plan.originals.iter().map(|original| &original.topic_name));
        let on_target = context.target_logs(&names).await?;
        let by_topic = Vec::from_iter(plan.logs.chunk_by(|a, b| a.topic_name == b.topic_name));
        for (original, logs) in plan.originals.iter().zip(by_topic) {
            let name = &original.topic_name;
            if self.is_deleted_on_tarn() {
                self.add_deleted(original, logs[0].replicas.len())?;
            }
            let is_lost_at_source = self.formers.contains_key(name) || self.is_retired();
            let partitions = self.on_tarn.get(name).map_or(0, |info| info.partitions);
            if is_lost_at_source && original.partitions < partitions {
                let text = format!("The last restore point lacks partitions of {name}");
                return Err(AdminError::Retriable(text));
            }
            let of_topic = match is_lost_at_source {
                true => Mistake::LostTopic,
                false => mistake,
            };
            let mut topic = self.planned(name, of_topic)?;
            topic.task.restored_since_ms = plan.since_ms.filter(|_| is_lost_at_source);
            let mut available = Vec::new();
            for log in logs {
                available.push(self.in_archive(log)?);
            }
            let candidate = Candidate {
                topic,
                former: self.former_in(original),
                logs: available,
            };
            self.add(found, candidate, &on_target).await?;
        }
        found.restore = Some(plan);
        Ok(())
    }

    /// Lets a topic of a point stand for the mirror topic, which was deleted.
    fn add_deleted(&mut self, original: &ArchiveTopic, replicas: usize) -> Result<()> {
        let name = &original.topic_name;
        let on_target = self.on_target.get(name);
        if self.is_retired() && on_target.is_some_and(|info| info.id == original.topic_id) {
            return Err(AdminError::Precondition(format!(
                "Topic {name} was deleted on Tarn, but the source still has it. Add it to the \
                 mirror again, or use tarn mirror restore"
            )));
        }
        let mut configs = TopicConfigs::default();
        for config in original
            .configs
            .iter()
            .filter(|config| !config.name.starts_with("mirror."))
        {
            configs.insert(&config.name, &config.value, true);
        }
        let info = TopicInfo {
            id: original.topic_id,
            partitions: original.partitions,
            replicas,
        };
        self.on_tarn.insert(name.clone(), info);
        self.tarn_configs.insert(name.clone(), configs);
        Ok(())
    }

    /// The undo of a topic, without its partitions.
    fn planned(&self, name: &Str, mistake: Mistake) -> Result<TopicUndo> {
        let omitted = || AdminError::Retriable(format!("Tarn did not report topic {name}"));
        let on_tarn = self.on_tarn.get(name).ok_or_else(omitted)?;
        let original = self.tarn_configs.get(name).ok_or_else(omitted)?;
        let on_target = self.on_target.get(name);
        let is_table = match self.target_configs.get(name) {
            Some(current) if mistake != Mistake::LostTopic => current.has_policy("compact"),
            Some(current) if current.is_set("cleanup.policy") && current.has_policy("compact") => {
                true
            }
            _ => original.has_policy("compact"),
        };
        let last_point_ms = self.last_point_ms(name);
        let mut local_configs = original.overrides();
        local_configs.retain(|(name, _)| {
            (last_point_ms.is_some() || configs::is_local(name)) && !name.contains("replication")
        });
        let task = Task {
            mistake,
            planned_ms: tarn_types::now_ms(),
            is_table,
            failover_ms: self.failovers.get(name).copied(),
            target_id: on_target.map(|info| info.id.0),
            target_partitions: on_target.map_or(0, |info| info.partitions),
            mirror_topic: MirrorTopic {
                id: on_tarn.id.0,
                replicas: on_tarn.replicas as i16,
                configs: local_configs
                    .into_iter()
                    .map(|(name, value)| (name.into(), value.into()))
                    .collect(),
            },
            extent: Extent::default(),
            last_point_ms: last_point_ms.filter(|_| !self.is_retired()),
            restored_since_ms: None,
            staging_id: None,
        };
        Ok(TopicUndo {
            name: name.clone(),
            task,
            step: Step::Planned,
            is_resumed: false,
            partitions: Vec::new(),
        })
    }

    /// Adds the groups that Tarn knows, and what shows which of the lost records they have read.
    pub(crate) async fn add_readers(&self, found: &mut Found, readers: &mut Readers) -> Result<()> {
        let topics = BTreeMap::from_iter(found.topics.iter().map(|topic| (&topic.name, topic)));
        let mut snapshots = BTreeSet::new();
        for topic in found.topics.iter().filter(|topic| topic.is_snapshot()) {
            // In a checkpoint from below format level 6, a restored topic looks like a snapshot.
            let is_doubtful = topic.is_lost() && topic.step == Step::Staged;
            if !is_doubtful
                || remains::has_original(self.context, topic, &self.on_tarn, None).await?
            {
                snapshots.insert(&topic.name);
            }
        }
        let is_lost = |name: &Str| topics.get(name).is_some_and(|topic| topic.is_lost());
        let tarn = &self.context.tarn;
        for (group, offsets) in readers.groups.read_latest(tarn, &|_| true).await? {
            for (key, (offset, _)) in offsets {
                if snapshots.contains(&key.0) {
                    readers.add_earlier(key, &group.id, offset, group.is_share_group);
                } else if is_lost(&key.0) {
                    // The deletion of records that preceded the loss can have raised this offset.
                    readers.add_earlier(key, &group.id, 0, group.is_share_group);
                }
            }
        }
        for group in found.restore.iter().flat_map(|plan| &plan.offsets) {
            for offset in group.offsets.iter().filter(|it| is_lost(&it.topic_name)) {
                let key = (offset.topic_name.clone(), offset.partition_index);
                readers.add_earlier(key, &group.group_id, 0, group.is_share);
            }
        }
        self.add_earlier_offsets(found, readers).await;
        Ok(())
    }

    /// Adds the offsets that groups had in the restore point before the mistake.
    async fn add_earlier_offsets(&self, found: &mut Found, readers: &mut Readers) {
        let Context { admin, mirror, .. } = self.context;
        let mut by_point = BTreeMap::<i64, Vec<String>>::new();
        for topic in &found.topics {
            if let Some(time_ms) = topic.point_ms() {
                by_point
                    .entry(time_ms)
                    .or_default()
                    .push(topic.name.to_string());
            }
        }
        let ids = BTreeSet::from_iter(found.topics.iter().map(|it| it.task.mirror_topic.id));
        for (time_ms, names) in by_point {
            let topics = Topics::Names(names);
            let options = restore_options(time_ms, None);
            let plan = match admin.plan_restore(mirror, &topics, &options).await {
                Ok(plan) => plan,
                Err(error) => {
                    found.warnings.push(format!(
                        "The earlier offsets of groups are unknown: {error}"
                    ));
                    continue;
                }
            };
            // The point can have an earlier topic of the same name, with other records.
            let mut same_topics = BTreeSet::new();
            for original in &plan.originals {
                if ids.contains(&original.topic_id.0) {
                    same_topics.insert(&original.topic_name);
                }
            }
            for group in &plan.offsets {
                for offset in &group.offsets {
                    if same_topics.contains(&offset.topic_name) {
                        let key = (offset.topic_name.clone(), offset.partition_index);
                        readers.add_earlier(key, &group.group_id, offset.offset, group.is_share);
                    }
                }
            }
        }
    }
}

/// A topic whose records have yet to be selected.
pub(super) struct Candidate {
    /// It has no partitions yet.
    pub(super) topic: TopicUndo,
    pub(super) former: Former,
    pub(super) logs: Vec<Available>,
}
