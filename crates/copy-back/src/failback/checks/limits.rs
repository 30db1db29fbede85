//! Compares what a run will append with Kafka's disks and topic limits, and rejects a plan that
//! would harm Kafka or stop in the middle of the copy. Changes nothing.
//!
//! Only what remains to be copied counts, so the work of an earlier run never blocks a later one.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_admin::some_of;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;
use tarn_types::now_ms;
use tarn_wire::Str;

use crate::copy::addition::{Addition, Depth, READ_BYTES};
use crate::copy::disks::{DiskUse, Disks, Growth};
use crate::copy::limits::Limits;
use crate::copy::space::{self, reject_if_any};
use crate::failback::checks::displacement::{Displacement, Need, SizeCheck};
use crate::failback::context::{Context, Transfer};
use crate::failback::report::rows::{LimitsPlan, Removal, Removed, TopicAddition};
use crate::failback::run::partition::Partition;
use crate::failback::survey::pending::Pending;
use crate::failback::survey::supersession::{self, Superseded, Table};

pub(crate) async fn plan(context: &Context<'_>, copy: &Transfer) -> Result<LimitsPlan> {
    let lanes = copy.lanes.lock_all().await;
    let mut check = Check::new(context, copy);
    for lane in &lanes {
        check.note_ends(&lane.partitions);
        check.select(&lane.partitions, &lane.tarn, &lane.kafka);
    }
    check.note_ends(&copy.absent);
    check.select(&copy.absent, &context.tarn, &copy.kafka);
    check.measure().await?;
    check.compare_tables().await?;
    if !check.pending.is_empty() {
        check.run().await?;
    }
    Ok(check.plan)
}

pub(crate) struct Check<'a> {
    context: &'a Context<'a>,
    copy: &'a Transfer,
    pub(crate) pending: Vec<Pending<'a>>,
    tables: Vec<Table<'a>>,
    superseded: BTreeMap<Str, Superseded>,
    plan: LimitsPlan,
}

impl<'a> Check<'a> {
    pub(crate) fn new(context: &'a Context<'a>, copy: &'a Transfer) -> Check<'a> {
        Check {
            context,
            copy,
            pending: Vec::new(),
            tables: Vec::new(),
            superseded: BTreeMap::new(),
            plan: LimitsPlan::default(),
        }
    }

    fn note_ends(&mut self, partitions: &[Partition]) {
        for partition in partitions {
            if self.limits_of(&partition.key.0).retention_bytes.is_some() {
                let ends = &mut self.plan.size_limited_ends;
                ends.insert(partition.key.clone(), partition.end);
            }
        }
    }

    fn limits_of(&self, topic: &Str) -> Limits {
        let limits = &self.copy.known.topics[topic].limits;
        match self.context.options.copy_configs {
            true => limits.with_copied_configs,
            false => limits.on_kafka,
        }
    }

    /// Where a limit must be raised. `--copy-configs` would overwrite a value that only Kafka has.
    pub(crate) fn where_to_raise(&self) -> &'static str {
        match self.context.options.copy_configs {
            true => "on both clusters",
            false => "on Kafka",
        }
    }

    pub(crate) fn add(&mut self, partition: &'a Partition, tarn: &'a Brokers, kafka: &'a Brokers) {
        let (topic, index) = &partition.key;
        self.pending.push(Pending {
            partition,
            tarn,
            kafka,
            exists_on_kafka: *index < self.copy.known.topics[topic].kafka_partitions,
            limits: self.limits_of(topic),
            depth: Depth::Whole,
            addition: Addition::default(),
        });
    }

    pub(crate) fn select(
        &mut self,
        partitions: &'a [Partition],
        tarn: &'a Brokers,
        kafka: &'a Brokers,
    ) {
        for partition in partitions.iter().filter(|partition| partition.is_behind()) {
            self.add(partition, tarn, kafka);
        }
        // A partition that has nothing to copy now can get records during the run.
        for partition in partitions.iter().filter(|it| !it.has_returned()) {
            let has_own_records = partition.state.kafka_only.records > 0;
            if has_own_records && self.limits_of(&partition.key.0).compacts {
                self.tables.push(Table {
                    partition,
                    tarn,
                    kafka,
                });
            }
        }
    }

    async fn compare_tables(&mut self) -> Result<()> {
        let context = self.context;
        let mirror = &context.mirror.mirror;
        let find = supersession::find(context.admin, mirror, &context.options, &self.tables);
        self.superseded = find.await?;
        let open = self.superseded.iter().filter(|(_, found)| found.may_grow);
        let topics = Vec::from_iter(open.map(|(topic, _)| topic.to_string()));
        if !topics.is_empty() {
            self.plan.unchecked.push(format!(
                "the records that Tarn accepts after this plan. They can supersede further values \
                 that only Kafka has, in: {}",
                some_of(&topics)
            ));
        }
        Ok(())
    }

    /// Measures the partitions, and drops those to which nothing is appended.
    async fn measure(&mut self) -> Result<()> {
        let share = READ_BYTES / self.pending.len().max(1) as i64;
        let topics = &self.copy.known.topics;
        let mut jobs = Vec::new();
        for pending in &mut self.pending {
            let state = &pending.partition.state;
            let on_tarn = &topics[&pending.key().0].limits.on_tarn;
            // Markers and a replacement are hard to take back, so they get exact figures.
            let is_plain = state.kept.is_none() && state.replacement.is_none();
            if is_plain && !pending.limits.can_reject(on_tarn) {
                pending.depth = Depth::Sample(share.max(1));
            }
            jobs.push(pending.measure());
        }
        overlap(jobs).await?;
        self.pending
            .retain(|pending| pending.addition.bytes() > 0 || pending.addition.is_estimate);
        Ok(())
    }

    async fn run(&mut self) -> Result<()> {
        self.check_records()?;
        let keys = Vec::from_iter(self.pending.iter().map(|pending| pending.key().clone()));
        let disks = Disks::read(&self.copy.kafka.cluster, &keys).await;
        self.check_disks(&disks).await?;
        self.check_removals(&disks).await?;
        let mut estimated = Vec::new();
        for (topic, addition) in self.by_topic() {
            if addition.is_estimate {
                estimated.push(topic.to_string());
            }
            self.plan.topics.push(TopicAddition {
                topic: topic.to_string(),
                records: addition.records,
                bytes: addition.bytes(),
                estimated: addition.is_estimate,
                addition,
            });
        }
        if !estimated.is_empty() {
            self.plan.unchecked.push(format!(
                "the copy of these topics was estimated from samples: {}. It stops if a disk of \
                 Kafka is too small after all, or if Kafka rejects a record",
                some_of(&estimated)
            ));
        }
        let sizes = self.pending.iter().map(|pending| pending.addition.bytes());
        self.plan.largest_partition_bytes = sizes.max().unwrap_or(0);
        Ok(())
    }

    fn by_topic(&self) -> BTreeMap<Str, Addition> {
        let mut additions: BTreeMap<Str, Addition> = BTreeMap::new();
        for pending in &self.pending {
            let total = additions.entry(pending.key().0.clone()).or_default();
            total.include(&pending.addition);
        }
        additions
    }

    /// Fails if Kafka would reject a record.
    fn check_records(&self) -> Result<()> {
        let mut lines = Vec::new();
        for (topic, addition) in self.by_topic() {
            for (limit, fault) in self.limits_of(&topic).rejections(&addition, now_ms()) {
                lines.push(format!(
                    "{topic}: a record {fault}. Raise {} from {} to {} {}",
                    limit.name,
                    limit.value,
                    fault.sufficient_value(),
                    self.where_to_raise()
                ));
            }
        }
        reject_if_any("Kafka would reject records of the copy", &lines, &[])
    }

    fn disk_uses(&self, disks: &Disks) -> Vec<DiskUse> {
        let brokers = self.copy.kafka.cluster.view().brokers.len();
        let mut placed = BTreeMap::new();
        let mut unplaced = Growth::default();
        for pending in &self.pending {
            let addition = &pending.addition;
            let size = disks.sizes.get(pending.key()).copied().unwrap_or(0);
            let topic = &self.copy.known.topics[&pending.key().0];
            let growth = Growth {
                peak_bytes: addition.bytes(),
                lasting_bytes: match pending.partition.state.replacement {
                    // Kafka must hold both logs until a replacement has deleted the old one.
                    Some(_) => pending.limits.known_bytes(addition),
                    None => pending.limits.lasting_bytes(addition, size),
                },
            };
            if pending.exists_on_kafka {
                placed.insert(pending.key().clone(), growth);
                continue;
            }
            unplaced.include(disks.of_new_partition(growth, topic.new_replicas(brokers)));
        }
        disks.uses(&placed, unplaced)
    }

    /// Reads the whole of each estimated log that goes to a disk with little room to spare.
    /// Returns whether there was such a log.
    async fn measure_near_full_disks(&mut self, disks: &Disks) -> Result<bool> {
        let mut tight = self.disk_uses(disks);
        tight.retain(|disk| !disk.has_room_for(disk.lasting_bytes.saturating_mul(5) / 4));
        let on_tight: BTreeSet<&Key> = tight.iter().flat_map(|disk| &disk.partitions).collect();
        let mut jobs = Vec::new();
        for pending in &mut self.pending {
            let is_near = match pending.exists_on_kafka {
                true => on_tight.contains(pending.key()),
                false => !tight.is_empty(),
            };
            if is_near && pending.addition.is_estimate {
                pending.depth = Depth::Whole;
                jobs.push(pending.measure());
            }
        }
        let measured = overlap(jobs).await?;
        Ok(!measured.is_empty())
    }

    /// Fails if the copy would fill a disk. No option overrides that.
    async fn check_disks(&mut self, disks: &Disks) -> Result<()> {
        // A log that is larger than its estimate can leave little room on further disks.
        while self.measure_near_full_disks(disks).await? {}
        self.plan.disks = self.disk_uses(disks);
        for shortage in space::require_room(&self.plan.disks, "Kafka")? {
            self.context.admin.events().warn(format!(
                "{shortage}. Unless Kafka's retention or compression saves enough space, the copy \
                 stops before the disk is full, and the command must be repeated"
            ));
        }
        self.plan.unchecked.extend(space::unchecked(disks, "Kafka"));
        Ok(())
    }

    /// Fails if Kafka would remove records or values that are needed, unless that is accepted.
    async fn check_removals(&mut self, disks: &Disks) -> Result<()> {
        let context = self.context;
        let options = &context.options;
        let mirror = &context.mirror.mirror;
        let sizes = SizeCheck {
            admin: context.admin,
            mirror,
            tarn: &context.tarn,
            kafka: &self.copy.kafka,
            groups: &self.copy.groups,
            sizes: &disks.sizes,
        };
        let findings = sizes.run(&self.pending, &mut self.plan.unchecked).await?;
        for (topic, records) in findings.salvaged {
            let detail = format!(
                "retention.bytes can make Kafka delete up to {} that a salvage has saved. That \
                 copy is not replicated, so run {} to export it",
                count(records, "lost record"),
                Command::export_salvaged(mirror).full_line()
            );
            let removal = Removal::new(&topic, Removed::Records(records), detail);
            self.plan.removals.push(removal);
        }
        let mut choices = Vec::from_iter(salvage_choice(mirror, &findings.displaced));
        let mut harms = displacement_removals(findings.displaced, self.where_to_raise());
        let mut supersedes = false;
        for (topic, found) in std::mem::take(&mut self.superseded) {
            if found.undated > 0 {
                let removal = Removal::superseded(&topic, found.undated, UNDATED);
                self.plan.removals.push(removal);
            }
            if found.after_failover == 0 {
                continue;
            }
            let removal = Removal::superseded(&topic, found.after_failover, AFTER_FAILOVER);
            if options.reconcile_tables && !found.has_returned {
                self.plan.removals.push(removal);
            } else {
                harms.push(removal);
                supersedes = true;
            }
        }
        if supersedes {
            choices.push(KEEP_VALUES.to_owned());
        }
        if !options.accept_removal {
            choices.push(ACCEPT_REMOVAL.to_owned());
            let line = |harm: &Removal| format!("{}: {}", harm.topic, harm.detail);
            let lines = Vec::from_iter(harms.iter().map(line));
            reject_if_any("The copy can make Kafka lose data", &lines, &choices)?;
        }
        self.plan.removals.extend(harms);
        Ok(())
    }
}

const UNDATED: &str = "\
Tarn's values can lack the effect of lost records. Kafka's values may be from before the failover, \
which Tarn cannot confirm";

const AFTER_FAILOVER: &str = "\
Kafka accepted those values after the failover, so they can be newer than Tarn's";

const KEEP_VALUES: &str = "\
To keep Kafka's value of a key, first write that value to the topic on Tarn, or leave the topic \
out of the failback. tarn mirror salvage saves Kafka's values for an export. --reconcile-tables \
chooses Tarn's values for all keys, until applications have returned to Kafka";

pub(crate) const ACCEPT_REMOVAL: &str =
    "--accept-removal skips this check, and that data can then be lost";

/// `None` if a salvage would change nothing.
pub(crate) fn salvage_choice(mirror: &str, displaced: &[Displacement]) -> Option<String> {
    let mut topics = BTreeSet::new();
    for found in displaced {
        if found.need == Need::OnlyOnKafka {
            topics.insert(found.topic.as_str());
        }
    }
    if topics.is_empty() {
        return None;
    }
    let salvage = Command::mirror(Subcommand::Salvage, mirror).on_topics(topics);
    Some(format!(
        "Records that only Kafka has may also expire once they are saved: {}",
        salvage.full_line()
    ))
}

/// One for each topic, with the limit that suffices for all of its partitions.
pub(crate) fn displacement_removals(
    mut displaced: Vec<Displacement>,
    where_to_raise: &str,
) -> Vec<Removal> {
    displaced.sort_by_key(|found| (found.topic.clone(), found.sufficient_bytes));
    let mut removals = Vec::new();
    for of_topic in displaced.chunk_by(|one, other| one.topic == other.topic) {
        let largest = &of_topic[of_topic.len() - 1];
        let records: i64 = of_topic.iter().map(|found| found.records).sum();
        let reason = match &largest.need {
            Need::OnlyOnKafka => "including some that only Kafka has".to_owned(),
            Need::Unread(group) => format!("including some that group {group} has not read"),
            Need::Overhead => "to make room for markers".to_owned(),
        };
        let detail = format!(
            "Kafka can delete up to {}, {reason}. Raise retention.bytes from {} to {} \
             {where_to_raise}",
            count(records, "record"),
            largest.retention_bytes,
            largest.sufficient_bytes
        );
        let removed = Removed::Records(records);
        removals.push(Removal::new(&largest.topic, removed, detail));
    }
    removals
}
