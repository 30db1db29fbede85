//! Plans a failback: selects its topics, checks its preconditions and surveys both clusters.
//!
//! Only [`Context::prepare_topics`] changes Kafka, and only a run calls it:
//!
//! 1. Create the missing topics and partitions. A kill leaves some of them, without records.
//! 2. With `--copy-configs`, set Tarn's values. A kill leaves some topics changed. Kafka's former
//!    values are not saved.
//! 3. Wait until Kafka shows the changes, and survey both clusters again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tarn_admin::brokers::{Brokers, Key, OPEN_TRANSACTION_REMEDY, Result, Retry, label};
use tarn_admin::failback_marks::StoredOption;
use tarn_admin::failback_state::checkpoint_group;
use tarn_admin::{Admin, AdminError, PartitionRow, Topics, some_of};
use tarn_client::{Cluster, text_cut};
use tarn_metadata::failback::{Cutover, FailbackPhase};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::exclusions::Exclusions;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::state::MirrorState;
use tarn_wire::Str;

use crate::copy::batch_limit::BatchLimit;
use crate::copy::groups::Groups;
use crate::copy::target::{self, Comparison, Topic};
use crate::copy::{configs, definitions};
use crate::failback::checkpoint::Checkpoint;
use crate::failback::checks::{choices, limits, permissions};
use crate::failback::context::{Context, Failback, Leftover, PlannedEnds, Transfer, checkpoints};
use crate::failback::options::FailbackOptions;
use crate::failback::padding::keeping;
use crate::failback::padding::markers::check_markers_allowed;
use crate::failback::report::rows::{FailbackReport, PaddingPlan};
use crate::failback::run::fence::Fence;
use crate::failback::run::lanes::Lanes;
use crate::failback::run::partition::{Course, OtherWriter, Partition};
use crate::failback::run::tables;
use crate::failback::survey::partitions::{self, Known};
use crate::failback::survey::{state, unmirrored};

/// Compares the topics that have failed over with Kafka. Changes nothing.
pub async fn plan<'a>(
    admin: &'a Admin,
    mirror: &str,
    topics: &Topics,
    options: FailbackOptions,
) -> Result<Failback<'a>> {
    let row = admin.find(Some(mirror)).await?.remove(0);
    let tarn = Brokers::new(
        "Tarn",
        admin.cluster().with_leader_view(),
        vec![],
        options.retry_limit,
    );
    tarn.retrying(|| admin.check_listeners_for_failback(mirror))
        .await?;
    let fence = Fence::plan(admin, &tarn, mirror, &options).await?;
    let (mut rows, has_new_topics) = select(admin, mirror, topics, &fence, &options).await?;
    admin.leave_out_omitted(mirror, topics, &mut rows).await?;
    let mut report = FailbackReport {
        mirror: mirror.to_owned(),
        target: (options.bootstrap.clone()).unwrap_or_else(|| row.source_bootstrap.clone()),
        ..FailbackReport::default()
    };
    report.plan.target.clone_from(&report.target);
    let removed = rows.iter().filter(|it| it.is_removed());
    report.topics = Vec::from_iter(BTreeSet::from_iter(removed.map(|it| it.topic.clone())));
    let leftover = find_leftover(checkpoints(&tarn, mirror).await?, &rows, &mut report);
    let mut context = Context {
        admin,
        mirror: row,
        planned_ends: PlannedEnds::list(&tarn, &rows).await,
        options,
        tarn,
        fence: Arc::new(fence),
        report,
        open_differences: Vec::new(),
        left_topics: Vec::new(),
    };
    let mut copy = None;
    if !context.report.topics.is_empty() || has_new_topics {
        let kafka = context.plan_topics(topics).await?;
        context.check_skipped_topics()?;
        if !context.report.topics.is_empty() {
            let changed = [context.report.topics.as_slice(), &context.left_topics].concat();
            Box::pin(context.fence.check_steps(&context.tarn, &changed)).await?;
            copy = Some(Box::pin(context.plan_copy(kafka)).await?);
        } else if !context.open_differences.is_empty() {
            return Err(AdminError::OpenChoices(context.open_differences));
        }
    }
    if let Some(copy) = &copy {
        let is_cut_over = |topic: &Str| context.fence.is_cut_over(topic);
        context.report.cut_over = copy.topics.iter().all(is_cut_over);
        context.forecast_resumption(copy).await;
        Box::pin(context.announce(copy)).await;
        Box::pin(permissions::check(&context, copy)).await?;
    }
    Ok(Failback {
        context,
        leftover,
        copy,
        began: Instant::now(),
    })
}

/// Also reports the topics among `rows` that are being mirrored, as resuming or unchanged.
fn find_leftover(
    mut checkpoints: BTreeMap<Key, Checkpoint>,
    rows: &[PartitionRow],
    report: &mut FailbackReport,
) -> Option<Leftover> {
    checkpoints.retain(|_, checkpoint| checkpoint.is_resuming);
    let mut added = BTreeSet::new();
    for rows in rows.chunk_by(|a, b| a.topic == b.topic) {
        let row = &rows[0];
        let name = Str::from(&row.topic);
        let keys = (name.clone(), 0)..=(name.clone(), i32::MAX);
        let is_marked = checkpoints.range(keys).next().is_some();
        if is_marked && row.desired_state == Some(MirrorState::Mirroring) {
            report.resuming.push(row.topic.clone());
            added.insert(name);
        } else if !row.is_removed() {
            report.unchanged.push(row.topic.clone());
        }
    }
    if added.is_empty() {
        return (!checkpoints.is_empty()).then_some(Leftover::Consent);
    }
    checkpoints.retain(|(topic, _), _| added.contains(topic));
    Some(Leftover::Added(checkpoints))
}

/// The partitions of the selected mirror topics, and whether other topics are selected too.
async fn select(
    admin: &Admin,
    mirror: &str,
    topics: &Topics,
    fence: &Fence,
    options: &FailbackOptions,
) -> Result<(Vec<PartitionRow>, bool)> {
    let is_named = matches!(topics, Topics::Names(_));
    let is_new = |name: &String| fence.unmirrored_topics().any(|it| it == name);
    let names_new_topic = is_named && topics.entries().iter().any(is_new);
    if !options.has(StoredOption::CopyNewTopics) && !names_new_topic {
        return Ok((admin.partitions_of(mirror, topics).await?, false));
    }
    let mut rows = admin.describe(Some(mirror)).await?.rows;
    let members = rows.iter().map(|row| row.topic.as_str());
    let known = members.chain(fence.unmirrored_topics());
    let chosen = topics.choose(known, admin.events())?;
    rows.retain(|row| chosen.contains(&row.topic));
    let mut unmirrored = fence.unmirrored_topics();
    Ok((rows, unmirrored.any(|name| chosen.contains(name))))
}

/// Adds the owner of the partition's open transaction, if it has one, and the remedy.
async fn explain_open_transaction(error: AdminError, kafka: &Brokers, key: &Key) -> AdminError {
    let producers = kafka.open_producers(key).await.unwrap_or_default();
    let Some(producer) = producers.first() else {
        return error;
    };
    let owner = match kafka.transaction_of(producer.producer_id).await {
        Ok(Some(listed)) => format!(
            "Its transactional id {:?} is in state {}",
            text_cut(&listed.transactional_id),
            text_cut(&listed.transaction_state)
        ),
        _ => "No coordinator shows its transactional id".into(),
    };
    AdminError::Precondition(format!("{error}. {owner}.\n{OPEN_TRANSACTION_REMEDY}"))
}

/// Accepts the records that the survey has found on Kafka, unless they are in an unrelated topic or
/// in an open transaction.
fn check_own_records(
    partition: &mut Partition,
    known: &Known,
    comparison: &Comparison,
) -> Result<()> {
    let (topic, state) = (&partition.key.0, &mut partition.state);
    let writer = &mut partition.other_writer;
    let has_records = writer
        .take_if(|it| matches!(it, OtherWriter::Appended(_)))
        .is_some();
    let is_appended = comparison.is_same_cluster && comparison.new_topics.contains(topic);
    let has_begun = state.copy.is_some() || state.returned_at.is_some();
    if has_records && known.topics[topic].is_new && !is_appended && !has_begun {
        let hint = match comparison.is_same_cluster {
            true => "",
            false => "Check the address. ",
        };
        return Err(AdminError::Precondition(format!(
            "{} on Kafka has records, but is not the topic that was mirrored. {hint}A failback \
             does not write to such a topic",
            label(&partition.key)
        )));
    }
    partitions::infer_return(state, partition.phase);
    partition.check_only_writer()
}

impl Context<'_> {
    fn brokers(&self, name: &'static str, cluster: Cluster) -> Brokers {
        let topics = self.report.topics.iter().map(Str::from).collect();
        Brokers::new(name, cluster, topics, self.options.retry_limit)
    }

    /// The selected topics that have failed over.
    fn members(&self) -> Vec<String> {
        let mut members = self.report.topics.clone();
        members.retain(|name| self.report.new_topics.binary_search(name).is_err());
        members
    }

    /// A misspelled topic must not look like a decision.
    fn check_skipped_topics(&self) -> Result<()> {
        let selected = [
            &self.report.topics,
            &self.report.resuming,
            &self.report.unchanged,
        ];
        let mut skipped = self.options.skip_lost.iter();
        match skipped.find(|topic| !selected.iter().any(|list| list.contains(topic))) {
            Some(topic) => Err(AdminError::InvalidArgument(format!(
                "--skip-lost names {topic}, which is not a topic of this failback"
            ))),
            None => Ok(()),
        }
    }

    /// Connects to Kafka, and adds the topics that were created on Tarn.
    async fn plan_topics(&mut self, selection: &Topics) -> Result<Brokers> {
        let (target, security) = (&self.report.target, &self.options.security);
        let cluster = target::connect(
            target,
            security,
            &self.options.allowed_addresses,
            &self.mirror,
        )
        .await?;
        let id = cluster.options().cluster_id.as_ref();
        self.report.target_cluster_id = id.map(Str::to_string);
        let kafka = self.brokers("Kafka", cluster);
        self.plan_new_topics(&kafka, selection).await?;
        let report = &mut self.report;
        report.topics.extend(report.new_topics.iter().cloned());
        report.topics.sort();
        self.tarn = self.brokers("Tarn", self.tarn.cluster.clone());
        Ok(self.brokers("Kafka", kafka.cluster))
    }

    async fn plan_copy(&mut self, kafka: Brokers) -> Result<Transfer> {
        let config = self.mirror_config().await?;
        let comparison = self.comparison(&kafka, &config).await?;
        let known = self.compare(&kafka, &comparison).await?;
        self.report
            .unmirrored_partitions
            .clone_from(&known.unmirrored);
        let excluded = config.failover_patterns().map_err(AdminError::failed)?;
        for (name, topic) in &known.topics {
            let list = |is_listed: bool| is_listed.then(|| name.to_string());
            self.report.rebuilt.extend(list(topic.is_new));
            self.report
                .excluded
                .extend(list(!topic.is_new && excluded.matches(name)));
            self.report.created.extend(list(topic.lacks_partitions()));
            if !topic.rules.keeps_timestamps {
                self.admin.events().warn(format!(
                    "{name} has message.timestamp.type=LogAppendTime, so Kafka replaces the \
                     timestamps of the copied records"
                ));
            }
        }
        self.check_preconditions().await?;
        self.plan_configs(&kafka, &known).await?;
        let acls = self.plan_acls(&kafka, &config).await?;
        let (lanes, absent) = self.survey(&kafka, &known, &comparison).await?;
        let topics = Vec::from_iter(self.report.topics.iter().map(Str::from));
        let mut copy = Transfer {
            groups: Groups::new(&config, topics.clone())?,
            kafka,
            topics,
            comparison,
            known,
            lanes,
            absent,
            acls,
            surveyed_at: Instant::now(),
            has_offset_gap: config.offset_gap() > 0,
            replayed: Mutex::default(),
        };
        choices::check(self, &copy).await?;
        self.check_offsets_can_be_kept(&copy).await?;
        self.report.padding = self.plan_padding(&mut copy).await?;
        // A run that sets configs checks the removal once Kafka shows their effective values.
        let has_settable_configs = copy.known.topics.values().any(Topic::has_settable_configs);
        if !(self.options.copies_configs() && has_settable_configs) {
            self.check_removal(&copy).await?;
        }
        self.check_kafka_accepts(&copy).await?;
        self.report.weaker_topics = target::weaker_topics(&copy.known.topics);
        self.report.limits = limits::plan(self, &copy).await?;
        if copy.has_records_to_copy().await {
            let clusters = (&self.tarn, &copy.kafka);
            self.report.active_on_kafka =
                copy.groups.active_on_kafka(clusters, &copy.lanes).await?;
        }
        Ok(copy)
    }

    /// Fails if Kafka would reject the creation of a topic.
    async fn check_kafka_accepts(&self, copy: &Transfer) -> Result<()> {
        let topics = &copy.known.topics;
        target::validate_creation(&copy.kafka, topics).await?;
        let unknown = topics
            .iter()
            .filter(|(_, topic)| topic.has_unknown_defaults());
        let unknown = Vec::from_iter(unknown.map(|(name, _)| name.to_string()));
        if !unknown.is_empty() {
            self.admin.events().warn(format!(
                "Kafka's brokers do not show their defaults, which needs DESCRIBE_CONFIGS on the \
                 cluster. A dedicated controller can have other defaults, so check the \
                 replication factor and the configs of these topics once they are created: {}",
                some_of(&unknown)
            ));
        }
        Ok(())
    }

    /// Also reports the size up to which batches are merged.
    async fn comparison(&mut self, kafka: &Brokers, config: &MirrorConfig) -> Result<Comparison> {
        let batch_limit = BatchLimit::choose(kafka, self.options.max_batch_bytes).await;
        let members = Vec::from_iter(self.members().into_iter().map(Str::from));
        let definitions = definitions::read(&self.tarn, &members).await?;
        let source_id = &self.mirror.source_cluster_id;
        let comparison = Comparison {
            is_same_cluster: self.report.target_cluster_id.as_ref() == Some(source_id),
            new_topics: self.report.new_topics.iter().map(Str::from).collect(),
            exclusions: Exclusions::of(config).map_err(AdminError::failed)?,
            definitions,
            merged_bytes_max: Some(batch_limit.bytes),
        };
        self.report.batch_limit = Some(batch_limit);
        Ok(comparison)
    }

    async fn compare(&self, kafka: &Brokers, comparison: &Comparison) -> Result<Arc<Known>> {
        let mirror = &self.mirror.mirror;
        let topics = async {
            let here = self.tarn.topics().await?;
            let local = configs::read(&self.tarn, here.keys().cloned().collect()).await?;
            let topics = target::compare(here, local, kafka, comparison).await?;
            let mut selected = self.report.topics.iter();
            match selected.find(|name| !topics.contains_key(name.as_str())) {
                Some(name) => Err(AdminError::UnknownTopics(vec![name.clone()])),
                None => Ok(topics),
            }
        };
        let members = self.members();
        let failovers = || partitions::failovers(self.admin, mirror, &members);
        let failovers = self.tarn.retrying(failovers);
        let (topics, mut failovers) = tokio::try_join!(biased; topics, failovers)?;
        for name in &comparison.new_topics {
            let keys = (0..topics[name].partitions).map(|index| (name.clone(), index));
            failovers.extend(keys.map(|key| (key, partitions::Failover::none())));
        }
        let epochs = Vec::from_iter(
            failovers
                .iter()
                .map(|(key, failover)| (key, failover.epoch)),
        );
        target::confirm_leaders(kafka, &topics, epochs).await?;
        let mut unfinished = BTreeSet::from_iter(topics.keys().cloned());
        unfinished.retain(|name| self.fence.candidate(name).phase != FailbackPhase::Finished);
        Ok(Arc::new(Known {
            unmirrored: unmirrored::find(kafka, &topics, &unfinished).await?,
            unrepaired: partitions::unrepaired_tables(self.admin, mirror, &topics, &failovers)
                .await,
            topics,
            failovers,
            checkpoints: checkpoints(&self.tarn, mirror).await?,
        }))
    }

    async fn check_preconditions(&self) -> Result<()> {
        let (mirror, report) = (&self.mirror.mirror, &self.report);
        let mut fenced = Vec::new();
        let members = Topics::Names(self.members());
        if !members.entries().is_empty() {
            let list = || self.admin.fenced_topics(mirror, &members);
            fenced.extend(self.tarn.retrying(list).await?);
        }
        fenced.retain(|it| !report.rebuilt.contains(it));
        if fenced.is_empty() {
            return Ok(());
        }
        let unfence = Command::mirror(Subcommand::Unfence, mirror).on_topics(fenced);
        Err(AdminError::Precondition(format!(
            "Kafka denies writes to topics that a failover or a promote has fenced. Make sure that \
             their old producers are stopped, and run: {}",
            unfence.full_line()
        )))
    }

    async fn check_offsets_can_be_kept(&self, copy: &Transfer) -> Result<()> {
        let Transfer {
            kafka,
            known,
            lanes,
            ..
        } = copy;
        let mut topics = Vec::from_iter(known.topics.keys());
        topics.retain(|topic| self.fence.keeps_offsets(topic));
        if topics.is_empty() {
            return Ok(());
        }
        let is_finished = topics
            .iter()
            .all(|topic| self.fence.candidate(topic).phase == FailbackPhase::Finished);
        // A run that only resumes mirroring no longer needs the permission.
        if is_finished && !lanes.is_behind().await {
            return Ok(());
        }
        check_markers_allowed(kafka, topics[0]).await
    }

    async fn plan_padding(&self, copy: &mut Transfer) -> Result<Option<PaddingPlan>> {
        let mut topics = self.report.topics.iter();
        if !topics.any(|topic| self.fence.keeps_offsets(topic)) {
            return Ok(None);
        }
        let limit = self.options.max_padding;
        match keeping::plan(&copy.lanes, &mut copy.absent, (&self.tarn, &copy.kafka)).await? {
            plan if plan.markers > limit => Err(AdminError::Precondition(format!(
                "{} That exceeds --max-padding {limit}. Raise it, select fewer topics, or use \
                 --keep-offsets=false",
                plan.cost()
            ))),
            plan => Ok(Some(plan)),
        }
    }

    async fn check_removal(&self, copy: &Transfer) -> Result<()> {
        let Transfer {
            lanes,
            absent,
            known,
            ..
        } = copy;
        if self.options.accept_removal {
            return Ok(());
        }
        state::check_removal(lanes, known).await?;
        // Without a definition, a missing topic is created with configs that keep its records.
        let mut added = Vec::from_iter(absent);
        added.retain(|partition| !known.topics[&partition.key.0].is_created_without_definition());
        state::check_partitions(added, &self.tarn, known).await
    }

    /// Returns the partitions that Kafka has, with their progress, and the others.
    async fn survey(
        &self,
        kafka: &Brokers,
        known: &Arc<Known>,
        comparison: &Comparison,
    ) -> Result<(Lanes, Vec<Partition>)> {
        let all = partitions::partitions(
            (&self.tarn, kafka),
            known,
            &self.fence,
            self.options.max_padding,
        )
        .await?;
        let exists = |it: &Partition| it.key.1 < known.topics[&it.key.0].kafka_partitions;
        let (present, mut absent): (Vec<_>, Vec<_>) = all.into_iter().partition(exists);
        let group = checkpoint_group(&self.mirror.mirror);
        let lanes = Lanes::by_leader(present, &self.tarn, kafka, &group, &self.fence);
        let restore = lanes.each(|mut lane| {
            let known = known.clone();
            async move { partitions::restore(&mut lane, &known).await }
        });
        let mut incomplete = BTreeSet::from_iter(restore.await?.into_iter().flatten());
        incomplete.extend(absent.iter().map(|partition| partition.key.0.clone()));
        let keeps_tables = self.options.has(StoredOption::KeepTables);
        let leave_returned = lanes.map(|it| {
            let is_kept = keeps_tables && it.rules.is_table && !known.topics[&it.key.0].is_new;
            let has_returned = it.phase == FailbackPhase::Finished && it.cutover == Cutover::Done;
            if has_returned && (is_kept || !incomplete.contains(&it.key.0)) {
                it.leave(Course::Returned);
            }
        });
        leave_returned.await;
        // After a complete copy, applications may be running on Kafka. Their records do not matter.
        if !incomplete.is_empty() {
            let read = lanes.each(|mut lane| async move { lane.read_new().await });
            read.await?;
        }
        let check = lanes.map(|partition| check_own_records(partition, known, comparison));
        for (key, result) in check.await {
            if let Err(error) = result {
                return Err(explain_open_transaction(error, kafka, &key).await);
            }
        }
        let reconciles = self.options.reconciles();
        let compare =
            lanes.each(|mut lane| async move { tables::survey(&mut lane, reconciles).await });
        compare.await?;
        if keeps_tables {
            tables::keep_kafkas(&lanes, &mut absent, known).await;
        }
        Ok((lanes, absent))
    }

    /// Creates what Kafka lacks and sets its configs. If that changes anything, surveys again.
    pub(crate) async fn prepare_topics(&mut self, copy: &mut Transfer) -> Result<()> {
        let copies_configs = self.options.copies_configs();
        let is_pending = |topic: &Topic| {
            topic.lacks_partitions() || (copies_configs && topic.has_settable_configs())
        };
        if copy.known.topics.values().any(is_pending) {
            // The second survey must not hide a producer that has written since the first.
            if copy.has_records_to_copy().await {
                copy.lanes.check_only_writer().await?;
            }
            self.fence.confirm(&copy.topics).await?;
            target::create_missing(&copy.kafka, &copy.known.topics).await?;
            if copies_configs {
                target::set_configs(&copy.kafka, &copy.known.topics, false).await?;
            }
            let mut retry = Retry::new(self.options.retry_limit);
            let known = loop {
                let known = self.compare(&copy.kafka, &copy.comparison).await?;
                let Some((name, _)) = known.topics.iter().find(|it| is_pending(it.1)) else {
                    break known;
                };
                let error = format!("Kafka does not show the changes to topic {name}");
                retry.after(AdminError::Retriable(error)).await?;
            };
            (copy.lanes, copy.absent) = self.survey(&copy.kafka, &known, &copy.comparison).await?;
            copy.known = known;
            copy.surveyed_at = Instant::now();
            choices::check(self, copy).await?;
            self.report.padding = self.plan_padding(copy).await?;
        }
        self.check_removal(copy).await
    }
}

impl Transfer {
    /// The sorted topics with a partition that is still copied, and meets the `condition`.
    pub(crate) async fn topics_where(&self, condition: impl Fn(&Partition) -> bool) -> Vec<String> {
        let matches = |it: &Partition| !it.is_left() && condition(it);
        let present = self.lanes.filter_map(|it| matches(it).then_some(()));
        let mut topics = BTreeSet::from_iter(present.await.into_keys().map(|key| key.0));
        let absent = self.absent.iter().filter(|it| matches(it));
        topics.extend(absent.map(|partition| partition.key.0.clone()));
        topics.iter().map(ToString::to_string).collect()
    }

    pub(crate) async fn has_records_to_copy(&self) -> bool {
        !self.absent.is_empty() || self.lanes.is_behind().await
    }
}
