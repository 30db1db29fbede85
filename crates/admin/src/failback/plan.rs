//! Plans a failback: selects its topics, checks its preconditions and surveys both clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::state::MirrorState;
use tarn_wire::Str;

use super::FailbackOptions;
use super::brokers::{Brokers, Key, Result, Retry, label};
use super::checkpoint::{self, Checkpoint};
use super::groups::Groups;
use super::lanes::Lanes;
use super::partition::{OtherWriter, Partition};
use super::report::FailbackReport;
use super::survey::{self, Known};
use super::target;
use crate::client::Admin;
use crate::describe::MirrorRow;
use crate::error::AdminError;
use crate::topics::Topics;

/// A failback that is planned, and has changed nothing until it runs.
pub struct Failback<'a> {
    pub(super) admin: &'a Admin,
    pub(super) mirror: MirrorRow,
    pub(super) options: FailbackOptions,
    pub(super) tarn: Brokers,
    /// Everything but the partitions.
    pub(super) report: FailbackReport,
    /// The checkpoints of topics that an interrupted run has added to the mirror.
    pub(super) resuming: BTreeMap<Key, Checkpoint>,
    /// An interrupted run may have left its consent to truncate.
    pub(super) may_have_consent: bool,
    /// `None` if no topic has failed over.
    pub(super) copy: Option<Transfer>,
}

pub(super) struct Transfer {
    pub(super) kafka: Brokers,
    pub(super) groups: Groups,
    pub(super) known: Arc<Known>,
    pub(super) lanes: Lanes,
    /// The partitions that Kafka does not have yet.
    pub(super) absent: Vec<Partition>,
    pub(super) surveyed_at: Instant,
}

impl Admin {
    /// Compares the topics that have failed over with Kafka. Changes nothing.
    pub async fn plan_failback(
        &self,
        mirror: &str,
        topics: &Topics,
        options: FailbackOptions,
    ) -> Result<Failback<'_>> {
        if !self.is_tarn() {
            return Err(AdminError::Unsupported("a failback"));
        }
        let row = self.list(Some(mirror)).await?.remove(0);
        let rows = self.partitions_of(mirror, topics).await?;
        let mut report = FailbackReport {
            target: (options.bootstrap.clone()).unwrap_or_else(|| row.source_bootstrap.clone()),
            ..FailbackReport::default()
        };
        let removed = rows.iter().filter(|it| it.is_removed());
        report.topics = Vec::from_iter(BTreeSet::from_iter(removed.map(|it| it.topic.clone())));
        let names = report.topics.iter().map(Str::from).collect();
        let tarn = Brokers::new("Tarn", self.cluster.clone(), names, options.retry_limit);
        let mut resuming = checkpoints(&tarn, mirror).await?;
        resuming.retain(|_, it| it.is_resuming);
        let may_have_consent = !resuming.is_empty();
        let mut resumed = BTreeSet::new();
        for rows in rows.chunk_by(|a, b| a.topic == b.topic) {
            let (row, name) = (&rows[0], Str::from(&rows[0].topic));
            let is_marked = resuming
                .range((name.clone(), 0)..=(name.clone(), i32::MAX))
                .next();
            if is_marked.is_some() && row.desired_state == Some(MirrorState::Mirroring) {
                report.resuming.push(row.topic.clone());
                resumed.insert(name);
            } else if !row.is_removed() {
                report.unchanged.push(row.topic.clone());
            }
        }
        resuming.retain(|key, _| resumed.contains(&key.0));
        let mut failback = Failback {
            admin: self,
            mirror: row,
            options,
            tarn,
            report,
            resuming,
            may_have_consent,
            copy: None,
        };
        if !failback.report.topics.is_empty() {
            failback.plan_copy().await?;
        }
        Ok(failback)
    }
}

async fn checkpoints(tarn: &Brokers, mirror: &str) -> Result<BTreeMap<Key, Checkpoint>> {
    let offsets = tarn.committed(&checkpoint::group_of(mirror)).await?;
    Ok(Checkpoint::parse_all(offsets))
}

impl Failback<'_> {
    async fn plan_copy(&mut self) -> Result<()> {
        let (options, report) = (&self.options, &self.report);
        let cluster = target::connect(&report.target, &options.security, &self.mirror).await?;
        let id = cluster.options().cluster_id.as_ref().map(Str::to_string);
        let names = Vec::from_iter(report.topics.iter().map(Str::from));
        let kafka = Brokers::new("Kafka", cluster, names.clone(), options.retry_limit);
        let config = || self.admin.mirror_config(&self.mirror.mirror);
        let config = MirrorConfig::new(self.tarn.retrying(config).await?);
        self.report.target_cluster_id = id;
        let known = self.compare(&kafka).await?;
        for (name, topic) in &known.topics {
            let list = |is_listed: bool| is_listed.then(|| name.to_string());
            self.report.rebuilt.extend(list(topic.is_new));
            let is_missing = topic.kafka_partitions < topic.partitions;
            self.report.created.extend(list(is_missing));
            if !topic.rules.keeps_timestamps {
                self.admin.events.warn(format!(
                    "{name} has message.timestamp.type=LogAppendTime, so Kafka replaces the \
                     timestamps of the copied records"
                ));
            }
        }
        self.check_preconditions(&config).await?;
        let (lanes, absent) = self.survey(&kafka, &known).await?;
        self.copy = Some(Transfer {
            kafka,
            groups: Groups::new(&config, names)?,
            known,
            lanes,
            absent,
            surveyed_at: Instant::now(),
        });
        Ok(())
    }

    async fn compare(&self, kafka: &Brokers) -> Result<Arc<Known>> {
        let (mirror, report) = (&self.mirror, &self.report);
        let is_same = report.target_cluster_id.as_ref() == Some(&mirror.source_cluster_id);
        let topics = target::compare(&self.tarn, kafka, is_same).await?;
        if let Some(name) = report
            .topics
            .iter()
            .find(|it| !topics.contains_key(it.as_str()))
        {
            return Err(AdminError::UnknownTopics(vec![name.clone()]));
        }
        let failovers = || survey::failovers(self.admin, &mirror.mirror, &report.topics);
        Ok(Arc::new(Known {
            topics,
            failovers: self.tarn.retrying(failovers).await?,
            checkpoints: checkpoints(&self.tarn, &mirror.mirror).await?,
        }))
    }

    async fn check_preconditions(&self, config: &MirrorConfig) -> Result<()> {
        let (mirror, report) = (&self.mirror.mirror, &self.report);
        let topics = Topics::Names(report.topics.clone());
        let fenced = || self.admin.fenced_topics(mirror, &topics);
        let mut fenced = self.tarn.retrying(fenced).await?;
        fenced.retain(|it| !report.rebuilt.contains(it));
        let resumes = self.options.resume_mirroring;
        Err(AdminError::Precondition(if !fenced.is_empty() {
            format!(
                "Kafka denies writes to topics that a promote has fenced. Make sure that their \
                 old producers are stopped, and run: tarn mirror unfence {mirror} {}",
                fenced.join(" ")
            )
        } else if resumes && !report.rebuilt.is_empty() {
            format!(
                "Mirroring cannot resume, because these are new topics on Kafka: {}. Run the \
                 command without --resume-mirroring; it prints the steps that mirror them again",
                report.rebuilt.join(", ")
            )
        } else if resumes && config.cut_bytes_max() == 0 {
            "--resume-mirroring needs mirror.cut.max.bytes above 0. Otherwise a record that is \
             written after the verification would be truncated unnoticed"
                .into()
        } else {
            return Ok(());
        }))
    }

    /// Returns the partitions that Kafka has, with their progress, and the others.
    async fn survey(&self, kafka: &Brokers, known: &Arc<Known>) -> Result<(Lanes, Vec<Partition>)> {
        let all = survey::partitions((&self.tarn, kafka), &known.topics, &known.failovers).await?;
        let exists = |it: &Partition| it.key.1 < known.topics[&it.key.0].kafka_partitions;
        let (present, absent): (Vec<_>, Vec<_>) = all.into_iter().partition(exists);
        let group = checkpoint::group_of(&self.mirror.mirror);
        let lanes = Lanes::new(present, &self.tarn, kafka, &group);
        let restore = lanes.each(|mut lane| {
            let known = known.clone();
            async move { survey::restore(&mut lane, &known).await }
        });
        // After a complete copy, applications may be running on Kafka. Their records do not matter.
        if restore.await?.contains(&false) || !absent.is_empty() {
            let read = lanes.each(|mut lane| async move { lane.read_new().await });
            read.await?;
        }
        let check = lanes.map(|it| {
            let writer = it
                .other_writer
                .take_if(|it| matches!(it, OtherWriter::Appended(_)));
            let is_unrelated = known.topics[&it.key.0].is_new && it.state.copy.is_none();
            match writer.is_some() && is_unrelated {
                true => Err(AdminError::Precondition(format!(
                    "{} on Kafka has records, but is not the topic that was mirrored. Check the \
                     address, or delete the topic on Kafka",
                    label(&it.key)
                ))),
                false => it.check_only_writer(),
            }
        });
        check.await.into_values().collect::<Result<()>>()?;
        Ok((lanes, absent))
    }

    /// Creates what Kafka lacks, and surveys again.
    pub(super) async fn create_topics(&mut self) -> Result<()> {
        let Some(copy) = &self.copy else {
            return Ok(());
        };
        // The second survey must not hide a producer that has written since the first.
        let check = copy.lanes.each(|mut lane| async move {
            lane.read_new().await?;
            lane.check_only_writer()
        });
        check.await?;
        target::create_missing(&copy.kafka, &copy.known.topics).await?;
        let mut retry = Retry::new(self.options.retry_limit);
        let known = loop {
            let known = self.compare(&copy.kafka).await?;
            let missing = known
                .topics
                .iter()
                .find(|it| it.1.kafka_partitions < it.1.partitions);
            let Some((name, _)) = missing else {
                break known;
            };
            let error = format!("Kafka does not list all partitions of {name}");
            retry.after(AdminError::Retriable(error)).await?;
        };
        let (lanes, absent) = self.survey(&copy.kafka, &known).await?;
        if let Some(copy) = &mut self.copy {
            (copy.known, copy.lanes, copy.absent) = (known, lanes, absent);
            copy.surveyed_at = Instant::now();
        }
        Ok(())
    }
}
