//! Compares what a run will append with Kafka's disks and topic limits, and rejects a plan that
//! would harm Kafka or stop in the middle of the copy. Changes nothing.
//!
//! Only what remains to be copied counts, so the work of an earlier run never blocks a later one.

use std::collections::BTreeMap;

use tarn_admin::brokers::{Brokers, Result};
use tarn_admin::some_of;
use tarn_mirror_model::remedy::Command;
use tarn_mirror_model::words::count;
use tarn_types::now_ms;
use tarn_wire::Str;

use crate::copy::addition::Addition;
use crate::copy::disks::{DiskUse, Disks};
use crate::copy::limits::Limits;
use crate::copy::space::{self, Load, reject_if_any};
use crate::failback::checks::displacement::{SizeCheck, where_to_raise};
use crate::failback::context::{Context, Transfer};
use crate::failback::report::rows::{LimitsPlan, Removal, TopicAddition};
use crate::failback::run::partition::Partition;
use crate::failback::survey::pending::{self, Pending};

pub(crate) async fn plan(context: &Context<'_>, copy: &Transfer) -> Result<LimitsPlan> {
    let lanes = copy.lanes.lock_all().await;
    let mut check = Check {
        context,
        copy,
        pending: Vec::new(),
        copied: Vec::new(),
        plan: LimitsPlan::default(),
    };
    for lane in &lanes {
        check.select(&lane.partitions, &lane.tarn, &lane.kafka);
    }
    check.select(&copy.absent, &context.tarn, &copy.kafka);
    pending::measure(&mut check.pending, false).await?;
    check.pending.retain(Pending::appends);
    if !check.pending.is_empty() || !check.copied.is_empty() {
        check.run().await?;
    }
    Ok(check.plan)
}

struct Check<'a> {
    context: &'a Context<'a>,
    copy: &'a Transfer,
    pending: Vec<Pending<'a>>,
    /// Complete copies under a lower size limit than Tarn's, whose originals the run truncates.
    copied: Vec<Pending<'a>>,
    plan: LimitsPlan,
}

impl<'a> Check<'a> {
    fn select(&mut self, partitions: &'a [Partition], tarn: &'a Brokers, kafka: &'a Brokers) {
        for partition in partitions {
            let pending = Pending::new(self.context, self.copy, partition, (tarn, kafka));
            let is_truncated = self.context.can_mirror(&partition.key.0);
            if partition.is_behind() {
                self.pending.push(pending);
            } else if is_truncated && pending.keeps_less() && partition.state.copy.is_some() {
                self.copied.push(pending);
            }
        }
    }

    async fn run(&mut self) -> Result<()> {
        self.check_records()?;
        let all = self.pending.iter().chain(&self.copied);
        let keys = Vec::from_iter(all.map(|pending| pending.key().clone()));
        let disks = Disks::read(&self.copy.kafka.cluster, &keys).await;
        self.check_disks(&disks).await?;
        self.check_removals(&disks).await?;
        let mut estimated = Vec::new();
        for (topic, (addition, _)) in self.by_topic() {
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

    fn by_topic(&self) -> BTreeMap<Str, (Addition, Limits)> {
        let mut additions = BTreeMap::new();
        for pending in &self.pending {
            let empty = (Addition::default(), pending.limits);
            let (total, _) = additions.entry(pending.key().0.clone()).or_insert(empty);
            total.include(&pending.addition);
        }
        additions
    }

    /// Fails if Kafka would reject a record.
    fn check_records(&self) -> Result<()> {
        let mut lines = Vec::new();
        for (topic, (addition, limits)) in self.by_topic() {
            for (limit, fault) in limits.rejections(&addition, now_ms()) {
                lines.push(format!(
                    "{topic}: a record {fault}. Raise {} from {} to {} {}",
                    limit.name,
                    limit.value,
                    fault.sufficient_value(),
                    where_to_raise(self.context)
                ));
            }
        }
        reject_if_any("Kafka would reject records of the copy", &lines, &[])
    }

    fn disk_uses(&self, disks: &Disks) -> Vec<DiskUse> {
        let brokers = self.copy.kafka.cluster.view().brokers.len();
        let mut loads = Vec::new();
        for pending in &self.pending {
            let topic = &self.copy.known.topics[&pending.key().0];
            loads.push(Load {
                key: pending.key().clone(),
                addition: pending.addition,
                can_reject: true,
                limits: pending.limits,
                replicas: match pending.exists_on_kafka {
                    true => 0,
                    false => topic.new_replicas(brokers),
                },
            });
        }
        space::uses(&loads, disks)
    }

    /// Fails if the copy would fill a disk. No option overrides that.
    async fn check_disks(&mut self, disks: &Disks) -> Result<()> {
        let is_tight = |disk: &DiskUse| !disk.has_room_for(disk.lasting_bytes / 4 * 5);
        let has_estimate = self.pending.iter().any(|it| it.addition.is_estimate);
        if has_estimate && self.disk_uses(disks).iter().any(is_tight) {
            pending::measure(&mut self.pending, true).await?;
        }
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

    /// Fails if Kafka would remove records that are needed, unless that is accepted.
    async fn check_removals(&mut self, disks: &Disks) -> Result<()> {
        let context = self.context;
        let options = &context.options;
        let mirror = &context.mirror.mirror;
        let sizes = SizeCheck {
            context,
            copy: self.copy,
            disks,
        };
        let all = Vec::from_iter(self.pending.iter().chain(&self.copied));
        let findings = sizes.run(&all, &mut self.plan.unchecked).await?;
        for (topic, records) in &findings.salvaged {
            let detail = format!(
                "retention.bytes can make Kafka delete up to {} that a salvage has saved. That \
                 copy is not replicated, so run {} to export it",
                count(*records, "lost record"),
                Command::export_salvaged(mirror).full_line()
            );
            let removal = Removal::new(topic, *records, detail);
            self.plan.removals.push(removal);
        }
        let (harms, mut choices) = sizes.explain(findings.displaced);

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

pub(crate) const ACCEPT_REMOVAL: &str =
    "--accept-removal skips this check, and that data can then be lost";
