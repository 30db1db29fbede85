//! Stops the copy before records that Tarn has accepted since the plan make `retention.bytes`
//! delete records that are still needed. Changes nothing.
//!
//! If the meter of a partition is not known to have room for such records, the check of the plan
//! (`displacement.rs`) runs again with the present offsets of the groups. So groups that keep up do
//! not stop the copy. The check can read much of a log, so the other partitions get their meters
//! before the applications are told to stop.
//!
//! The comparison of Kafka's retention and compaction with Tarn's (`state.rs`) needs a new record.
//! It is therefore repeated here until the copy has appended to the partition.
//!
//! Guards M-44.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, Result};

use crate::copy::configs;
use crate::copy::disks::Disks;
use crate::copy::limits::Limits;
use crate::copy::space::first_lines;
use crate::failback::checks::displacement::SizeCheck;
use crate::failback::checks::limits::ACCEPT_REMOVAL;
use crate::failback::checks::size_watch::Watch;
use crate::failback::context::{Context, Transfer};
use crate::failback::survey::pending::{self, Pending};
use crate::failback::survey::state;

/// A pass of the copy reads older limits again.
const LIMITS_AGE_MAX: Duration = Duration::from_secs(5);

const STOPPED: &str = "\
The copy has stopped before it makes Kafka lose data. Applications have written more to Tarn since \
the plan:";

const CONTINUE: &str = "\
If the applications still write to Tarn, raise the limit further or stop them. Then run the \
command again to continue";

/// What a [`SizeGuard`] keeps from one pass of the copy to the next.
#[derive(Default)]
pub(crate) struct Checked {
    /// The partitions with a copied record whose configs have been compared.
    compared: BTreeSet<Key>,
    /// The limits of the checks that the operator was told of.
    warnings: BTreeSet<String>,
    /// `None` before the first pass, which has the limits of the plan.
    limits_read_at: Option<Instant>,
}

pub(crate) struct SizeGuard<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) copy: &'a Transfer,
}

impl SizeGuard<'_> {
    /// Call it before the partitions are copied up to their `end`.
    pub(crate) async fn admit(&self, checked: &mut Checked) -> Result<()> {
        if self.context.options.accept_removal {
            return Ok(());
        }
        let read_at = checked.limits_read_at.get_or_insert(self.copy.surveyed_at);
        if read_at.elapsed() > LIMITS_AGE_MAX {
            *read_at = Instant::now();
            self.check_limits().await?;
        }
        match self.check_removal(&mut checked.compared).await {
            Err(AdminError::Precondition(reason)) => {
                return Err(AdminError::NotReached(format!("{STOPPED}\n{reason}")));
            }
            outcome => outcome?,
        }
        // Any table can get the records that reconcile its keys.
        self.check_sizes(self.context.options.reconciles(), checked)
            .await
    }

    /// Fails if a size limit on Kafka is lower than the one that the checks have used. Call it also
    /// before the copy counts as complete, because Tarn may then truncate the originals.
    pub(crate) async fn check_limits(&self) -> Result<()> {
        if self.context.options.accept_removal {
            return Ok(());
        }
        let bytes = |limits: Limits| limits.size.map_or(i64::MAX, |limit| limit.bytes);
        let planned = &self.copy.known.topics;
        let names = planned.keys().cloned().collect();
        for (name, configs) in configs::read(&self.copy.kafka, names).await? {
            let limit = bytes(Limits::of(&configs));
            if planned
                .get(&name)
                .is_some_and(|it| limit < bytes(it.limits.on_kafka))
            {
                return Err(AdminError::NotReached(format!(
                    "The failback has stopped, because retention.bytes of {name} was lowered to \
                     {limit} on Kafka since the plan. Kafka may have deleted copied records, which \
                     Tarn still has. Raise that config, and run the command again"
                )));
            }
        }
        Ok(())
    }

    /// Gives a meter to each partition that has none. Call it when they are copied up to their
    /// `end`. A partition without room stops the copy only if it gets another record.
    pub(crate) async fn watch_all(&self, checked: &mut Checked) -> Result<()> {
        match self.context.options.accept_removal {
            true => Ok(()),
            false => self.check_sizes(true, checked).await,
        }
    }

    /// Sends no request for a topic whose configs on Kafka keep all that Tarn keeps.
    async fn check_removal(&self, compared: &mut BTreeSet<Key>) -> Result<()> {
        let lanes = self.copy.lanes.lock_all().await;
        for lane in &lanes {
            let mut due = Vec::new();
            for partition in &lane.partitions {
                if !partition.is_behind() || compared.contains(&partition.key) {
                    continue;
                }
                if partition.state.copy.is_some() {
                    compared.insert(partition.key.clone());
                }
                due.push(partition);
            }
            state::check_partitions(due, &lane.tarn, &self.copy.known).await?;
        }
        Ok(())
    }

    async fn check_sizes(&self, watches_all: bool, checked: &mut Checked) -> Result<()> {
        let SizeGuard { context, copy } = *self;
        let lanes = copy.lanes.lock_all().await;
        let mut grown = Vec::new();
        for lane in &lanes {
            for partition in lane.partitions.iter().filter(|it| !it.is_left()) {
                let pending = Pending::new(context, copy, partition, (&lane.tarn, &lane.kafka));
                let is_unchecked = match partition.watch.lock().await.as_ref() {
                    Some(watch) => partition.is_behind() && partition.end > watch.checked_end,
                    None => partition.is_behind() || watches_all,
                };
                if is_unchecked && pending.limits.size.is_some() {
                    grown.push(pending);
                }
            }
        }
        pending::measure(&mut grown, false).await?;
        let mut due = Vec::new();
        for pending in &mut grown {
            // The forecast of the markers is that of the plan, and some of them are written by now.
            let kafka_end = pending.partition.state.kafka_next.get();
            let marker_bytes = pending.padding_bytes(kafka_end, &pending.addition);
            pending.addition.marker_bytes = marker_bytes;
            if !has_room(pending).await {
                due.push(&*pending);
            }
        }
        if due.is_empty() {
            return Ok(());
        }
        let keys = Vec::from_iter(due.iter().map(|pending| pending.key().clone()));
        let disks = &Disks::read(&copy.kafka.cluster, &keys).await;
        let sizes = SizeCheck {
            context,
            copy,
            disks,
        };
        let mut unchecked = Vec::new();
        let mut displaced = sizes.run(&due, &mut unchecked).await?.displaced;
        for line in unchecked {
            let is_in_plan = context.report.limits.unchecked.contains(&line);
            if !is_in_plan && checked.warnings.insert(line.clone()) {
                context.admin.events().warn(line);
            }
        }
        due.retain(|pending| pending.appends());
        displaced.retain(|found| due.iter().any(|it| *it.key() == found.shortage.key));
        if displaced.is_empty() {
            return Ok(());
        }
        let (harms, choices) = sizes.explain(displaced);
        let harms = Vec::from_iter(
            harms
                .iter()
                .map(|it| format!("{}: {}", it.topic, it.detail)),
        );
        let mut lines = vec![STOPPED.to_owned()];
        lines.extend(first_lines(&harms));
        lines.extend(choices);
        lines.extend([CONTINUE, ACCEPT_REMOVAL].map(String::from));
        Err(AdminError::NotReached(lines.join("\n")))
    }
}

/// Whether the meter of the partition is known to have room for its addition.
async fn has_room(pending: &Pending<'_>) -> bool {
    let addition = &pending.addition;
    // Markers that Tarn's log does not have may displace no record at all.
    let is_plain = !addition.is_estimate && addition.marker_bytes <= addition.skipped_bytes;
    let end = pending.partition.state.kafka_next.get();
    let watch = pending.partition.watch.lock().await;
    let fits = |watch: &Watch| watch.meter.has_room(end, watch.limit, addition.bytes_max());
    is_plain && watch.as_ref().is_some_and(fits)
}
