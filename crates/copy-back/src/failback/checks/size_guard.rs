//! Stops the copy before records that Tarn has accepted since the plan make `retention.bytes`
//! delete records that are still needed. Changes nothing.
//!
//! The first such records of a partition repeat the check of the plan (`displacement.rs`), with the
//! present offsets of the groups. The room that the check finds is a budget for later records. If
//! the budget is used up, the check runs again, so groups that keep up do not stop the copy. The
//! check can read much of a log, so the other partitions get their budgets before the applications
//! are told to stop.
//!
//! The comparison of Kafka's retention and compaction with Tarn's (`state.rs`) needs a new record.
//! It is therefore repeated here until the copy has appended to the partition.
//!
//! Guards M-44.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, Result};
use tarn_admin::overlap::overlap;

use crate::copy::addition::{Addition, Depth, READ_BYTES};
use crate::copy::disks::Disks;
use crate::copy::space::first_lines;
use crate::failback::checks::displacement::{Displacement, SizeCheck, SizeFindings};
use crate::failback::checks::limits::{
    ACCEPT_REMOVAL, Check, displacement_removals, salvage_choice,
};
use crate::failback::context::{Context, Transfer};
use crate::failback::padding::slots::MARKER_BYTES;
use crate::failback::survey::pending::Pending;
use crate::failback::survey::state;

const STOPPED: &str = "\
The copy has stopped before it makes Kafka lose data. Applications have written more to Tarn since \
the plan:";

const CONTINUE: &str = "\
If the applications still write to Tarn, raise the limit further or stop them. Then run the \
command again to continue";

/// What can be appended to a partition without another check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Budget {
    /// The records below this offset on Tarn have been counted.
    end: i64,
    bytes: i64,
}

impl Budget {
    /// What remains after the `late` records up to `end`. `None` if they need a check. Pure.
    fn after(self, late: &Addition, end: i64) -> Option<Budget> {
        let bytes = self.bytes.saturating_sub(late.bytes_max());
        // Markers that Tarn's log does not have may displace no record at all.
        let is_padded = late.marker_bytes > late.skipped_bytes;
        (bytes >= 0 && !is_padded).then_some(Budget { end, bytes })
    }
}

/// What a [`SizeGuard`] keeps from one pass of the copy to the next.
#[derive(Default)]
pub(crate) struct Budgets {
    by_partition: BTreeMap<Key, Budget>,
    /// The partitions with a copied record whose configs have been compared.
    compared: BTreeSet<Key>,
    /// The limits of the checks that the operator was told of.
    warnings: BTreeSet<String>,
}

impl Budgets {
    fn renew(&mut self, checked: &[Pending<'_>], findings: &SizeFindings) {
        for pending in checked {
            let budget = Budget {
                end: pending.partition.end,
                bytes: findings.room[pending.key()],
            };
            self.by_partition.insert(pending.key().clone(), budget);
        }
    }
}

pub(crate) struct SizeGuard<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) copy: &'a Transfer,
}

impl SizeGuard<'_> {
    /// Call it before the partitions are copied up to their `end`.
    pub(crate) async fn admit(&self, budgets: &mut Budgets) -> Result<()> {
        if self.context.options.accept_removal {
            return Ok(());
        }
        match self.check_removal(&mut budgets.compared).await {
            Err(AdminError::Precondition(reason)) => {
                return Err(AdminError::NotReached(format!("{STOPPED}\n{reason}")));
            }
            outcome => outcome?,
        }
        let planned_ends = &self.context.report.limits.size_limited_ends;
        if planned_ends.is_empty() {
            return Ok(());
        }
        let lanes = self.copy.lanes.lock_all().await;
        let mut check = Check::new(self.context, self.copy);
        for lane in &lanes {
            check.select(&lane.partitions, &lane.tarn, &lane.kafka);
        }
        let mut grown = std::mem::take(&mut check.pending);
        grown.retain(|pending| {
            let planned_end = planned_ends.get(pending.key());
            planned_end.is_some_and(|end| pending.partition.end > *end)
        });
        let mut jobs = Vec::new();
        for pending in &grown {
            jobs.push(spend(pending, budgets.by_partition.remove(pending.key())));
        }
        let remaining = overlap(jobs).await?;
        let mut due = Vec::new();
        for (pending, budget) in grown.into_iter().zip(remaining) {
            if let Some(budget) = budget {
                budgets.by_partition.insert(pending.key().clone(), budget);
            } else {
                due.push(pending);
            }
        }
        measure(&mut due).await?;
        if due.is_empty() {
            return Ok(());
        }
        let findings = self.check_sizes(&due, &mut budgets.warnings).await?;
        if !findings.displaced.is_empty() {
            return Err(self.stop(findings.displaced, check.where_to_raise()));
        }
        budgets.renew(&due, &findings);
        Ok(())
    }

    /// Gives a budget to each partition that has none. Call it when they are copied up to their
    /// `end`. A partition without room stops the copy only if it gets another record.
    pub(crate) async fn fill(&self, budgets: &mut Budgets) -> Result<()> {
        let limited = &self.context.report.limits.size_limited_ends;
        let lanes = self.copy.lanes.lock_all().await;
        let mut check = Check::new(self.context, self.copy);
        for lane in &lanes {
            for partition in lane.partitions.iter().filter(|it| !it.has_returned()) {
                let key = &partition.key;
                if limited.contains_key(key) && !budgets.by_partition.contains_key(key) {
                    check.add(partition, &lane.tarn, &lane.kafka);
                }
            }
        }
        let mut due = check.pending;
        if due.is_empty() || self.context.options.accept_removal {
            return Ok(());
        }
        choose_depth(&mut due);
        let findings = self.check_sizes(&due, &mut budgets.warnings).await?;
        budgets.renew(&due, &findings);
        Ok(())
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
            state::check_partitions(due, &lane.tarn, &self.copy.known, false).await?;
        }
        Ok(())
    }

    async fn check_sizes(
        &self,
        due: &[Pending<'_>],
        warnings: &mut BTreeSet<String>,
    ) -> Result<SizeFindings> {
        let context = self.context;
        let keys = Vec::from_iter(due.iter().map(|pending| pending.key().clone()));
        let disks = Disks::read(&self.copy.kafka.cluster, &keys).await;
        let sizes = SizeCheck {
            admin: context.admin,
            mirror: &context.mirror.mirror,
            tarn: &context.tarn,
            kafka: &self.copy.kafka,
            groups: &self.copy.groups,
            sizes: &disks.sizes,
        };
        let mut unchecked = Vec::new();
        let findings = sizes.run(due, &mut unchecked).await?;
        for line in unchecked {
            let is_in_plan = context.report.limits.unchecked.contains(&line);
            if !is_in_plan && warnings.insert(line.clone()) {
                context.admin.events().warn(line);
            }
        }
        Ok(findings)
    }

    fn stop(&self, displaced: Vec<Displacement>, where_to_raise: &str) -> AdminError {
        let salvage = salvage_choice(&self.context.mirror.mirror, &displaced);
        let mut harms = Vec::new();
        for harm in displacement_removals(displaced, where_to_raise) {
            harms.push(format!("{}: {}", harm.topic, harm.detail));
        }
        let mut lines = vec![STOPPED.to_owned()];
        lines.extend(first_lines(&harms));
        lines.extend(salvage);
        lines.push(CONTINUE.to_owned());
        lines.push(ACCEPT_REMOVAL.to_owned());
        AdminError::NotReached(lines.join("\n"))
    }
}

/// Takes the records that follow `budget` out of it. `None` if the partition needs a check.
async fn spend(pending: &Pending<'_>, budget: Option<Budget>) -> Result<Option<Budget>> {
    let Some(budget) = budget else {
        return Ok(None);
    };
    let mut late = pending.copy_from(budget.end, Depth::Whole).await?;
    late.marker_bytes = padding_bytes(pending, budget.end, &late);
    Ok(budget.after(&late, pending.partition.end))
}

fn choose_depth(due: &mut [Pending<'_>]) {
    let share = READ_BYTES / due.len().max(1) as i64;
    for pending in due {
        if pending.partition.state.kept.is_none() {
            pending.depth = Depth::Sample(share.max(1));
        }
    }
}

/// Measures what remains to be copied, and drops the partitions to which nothing is appended.
async fn measure(due: &mut Vec<Pending<'_>>) -> Result<()> {
    choose_depth(due);
    let mut jobs = Vec::new();
    for pending in due.iter_mut() {
        jobs.push(pending.measure());
    }
    overlap(jobs).await?;
    // The forecast of the markers is that of the plan, and some of them are written by now.
    for pending in due.iter_mut() {
        let kafka_end = pending.partition.state.kafka_next.get();
        pending.addition.marker_bytes = padding_bytes(pending, kafka_end, &pending.addition);
    }
    due.retain(|pending| pending.addition.bytes() > 0 || pending.addition.is_estimate);
    Ok(())
}

/// The markers that keep the offsets of `addition` between `from` and the partition's end.
fn padding_bytes(pending: &Pending<'_>, from: i64, addition: &Addition) -> i64 {
    let partition = pending.partition;
    let records = addition.records;
    match partition.state.kept {
        Some(_) => MARKER_BYTES.saturating_mul((partition.end - from - records).max(0)),
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_records_need_another_check_once_they_exceed_the_room_or_need_padding() {
        for (room, record_bytes, marker_bytes, skipped_bytes, expected) in [
            (1_010, 1_000, 0, 0, Some(0)),
            (1_009, 1_000, 0, 0, None),
            (500, 100, 0, 900, Some(399)),
            (500, 100, 78, 78, Some(321)),
            (500, 100, 156, 78, None),
            (-1, 0, 0, 0, None),
        ] {
            let budget = Budget {
                end: 10,
                bytes: room,
            };
            let late = Addition {
                record_bytes,
                marker_bytes,
                skipped_bytes,
                ..Addition::default()
            };
            let expected = expected.map(|bytes| Budget { end: 20, bytes });
            assert_eq!(budget.after(&late, 20), expected, "{room} {late:?}");
        }
    }
}
