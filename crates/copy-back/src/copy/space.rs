//! States the space and the time that a copy needs, and rejects a plan that would fill a disk of
//! its target. Changes nothing.
//!
//! Guards M-44.

use std::collections::BTreeMap;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::cluster_plan::{ClusterPlan, Space};
use tarn_admin::{AdminError, some_of};
use tarn_mirror_model::words::count;

use super::addition::Addition;
use super::batches::BATCH_BYTES;
use super::disks::{DiskUse, Disks, Growth};
use super::duration::Workload;
use super::limits::Limits;

/// The findings of one kind that are shown.
const LINES_MAX: usize = 10;

/// What a copy appends to one partition.
#[derive(Clone)]
pub(crate) struct Load {
    pub(crate) key: Key,
    pub(crate) addition: Addition,
    /// Whether the plan is rejected if the part that retention keeps does not fit. Otherwise the
    /// addition may be far too high, and the plan only warns.
    pub(crate) can_reject: bool,
    pub(crate) limits: Limits,
    /// It applies only if no log directory has the partition yet.
    pub(crate) replicas: usize,
}

/// Sets the space and the time of a plan whose copy writes to `lanes` partitions at a time.
pub(crate) async fn add_to(
    plan: &mut ClusterPlan,
    loads: &[Load],
    lanes: usize,
    tarn: &Brokers,
    target: &Brokers,
) -> Result<()> {
    if loads.is_empty() {
        return Ok(());
    }
    let keys = Vec::from_iter(loads.iter().map(|load| load.key.clone()));
    let disks = Disks::read(&target.cluster, &keys).await;
    add_space(plan, loads, &disks, target.name)?;
    let bytes: i64 = loads.iter().map(|load| load.addition.bytes()).sum();
    let largest = loads.iter().map(|load| load.addition.bytes()).max();
    let workload = Workload {
        records: loads.iter().map(|load| load.addition.records).sum(),
        bytes,
        largest_partition_bytes: largest.unwrap_or(0).max(bytes / lanes as i64),
        batch_bytes: BATCH_BYTES as i64,
        padding_seconds: 0,
    };
    plan.time = Some(workload.time(tarn, target).await);
    Ok(())
}

/// The log directories that grow.
pub(crate) fn uses(loads: &[Load], disks: &Disks) -> Vec<DiskUse> {
    let mut placed = BTreeMap::new();
    let mut unplaced = Growth::default();
    for load in loads {
        let size = disks.sizes.get(&load.key).copied();
        let growth = Growth {
            peak_bytes: load.addition.bytes(),
            lasting_bytes: match load.can_reject {
                true => load.limits.lasting_bytes(&load.addition, size.unwrap_or(0)),
                false => 0,
            },
        };
        if size.is_some() {
            placed.insert(load.key.clone(), growth);
            continue;
        }
        unplaced.include(disks.of_new_partition(growth, load.replicas));
    }
    disks.uses(&placed, unplaced)
}

fn add_space(plan: &mut ClusterPlan, loads: &[Load], disks: &Disks, cluster: &str) -> Result<()> {
    let uses = uses(loads, disks);
    for shortage in require_room(&uses, cluster)? {
        plan.unchecked.push(format!(
            "whether the copy fits. If it is as large as estimated and retention frees nothing in \
             time, {shortage}. The copy stops before the disk is full"
        ));
    }
    plan.space = summary(&uses);
    plan.unchecked.extend(unchecked(disks, cluster));
    if loads.iter().any(|load| load.limits.decompresses) {
        let what = "how much compressed records grow with compression.type=uncompressed";
        plan.unchecked.push(what.to_owned());
    }
    Ok(())
}

/// Fails if a disk has no room for what lasts. Otherwise it describes the first disks that have no
/// room for the peak.
pub(crate) fn require_room(uses: &[DiskUse], cluster: &str) -> Result<Vec<String>> {
    let mut full = Vec::new();
    let mut tight = Vec::new();
    for disk in uses {
        let describe = |bytes: i64| {
            format!(
                "{} on broker {} needs {bytes} bytes and a reserve of {}, and has {} free",
                disk.directory, disk.broker, disk.reserved_bytes, disk.usable_bytes
            )
        };
        if !disk.has_room_for(disk.lasting_bytes) {
            full.push(describe(disk.lasting_bytes));
        } else if !disk.has_room_for(disk.peak_bytes) {
            tight.push(describe(disk.peak_bytes));
        }
    }
    let problem = format!("The copy would fill a disk of {cluster}");
    let remedy = format!("Give {cluster} more disk space, or select fewer topics");
    reject_if_any(&problem, &full, &[remedy])?;
    Ok(first_lines(&tight))
}

/// The brokers whose free space is unknown, with one line for each reason.
pub(crate) fn unchecked(disks: &Disks, cluster: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (reason, brokers) in &disks.unknown {
        let ids = Vec::from_iter(brokers.iter().map(ToString::to_string));
        lines.push(format!(
            "the free disk space of {} of {cluster} ({}): {reason}",
            count(ids.len(), "broker"),
            some_of(&ids)
        ));
    }
    lines
}

pub(crate) fn summary(disks: &[DiskUse]) -> Option<Space> {
    let room = |disk: &&DiskUse| disk.usable_bytes - disk.peak_bytes;
    let tightest = disks.iter().min_by_key(room)?;
    Some(Space {
        bytes: disks.iter().map(|disk| disk.peak_bytes).sum(),
        broker: tightest.broker,
        needed_bytes: tightest.peak_bytes,
        usable_bytes: tightest.usable_bytes,
    })
}

pub(crate) fn first_lines(findings: &[String]) -> Vec<String> {
    at_most(LINES_MAX, findings)
}

/// The first findings, and a line that counts the others.
pub(crate) fn at_most(lines_max: usize, findings: &[String]) -> Vec<String> {
    let mut lines = Vec::from_iter(findings.iter().take(lines_max).cloned());
    if findings.len() > lines_max {
        lines.push(format!("and {} more", findings.len() - lines_max));
    }
    lines
}

pub(crate) fn reject_if_any(summary: &str, findings: &[String], choices: &[String]) -> Result<()> {
    if findings.is_empty() {
        return Ok(());
    }
    let mut lines = vec![format!("{summary}, so this run has changed nothing:")];
    lines.extend(first_lines(findings));
    lines.extend_from_slice(choices);
    Err(AdminError::Precondition(lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use tarn_client::operations::{DiskSpace, LogDir};
    use tarn_types::NodeId;

    use super::*;
    use crate::copy::configs::TopicConfigs;

    /// A load of 1,000 bytes.
    fn load(partition: i32, can_reject: bool) -> Load {
        let addition = Addition {
            record_bytes: 1_000,
            ..Addition::default()
        };
        Load {
            key: ("t".into(), partition),
            addition,
            can_reject,
            limits: Limits::of(&TopicConfigs::default()),
            replicas: 2,
        }
    }

    /// The plan for one partition. The only disk has `t-0`, and a reserve of 500 bytes.
    fn plan(load: Load, usable_bytes: Option<i64>) -> Result<ClusterPlan> {
        let dir = LogDir {
            path: "/data".into(),
            space: usable_bytes.map(|usable_bytes| DiskSpace {
                total_bytes: 10_000,
                usable_bytes,
            }),
            sizes: BTreeMap::from([(("t".into(), 0), 7)]),
        };
        let mut disks = Disks::default();
        disks.add(NodeId(1), vec![dir]);
        let mut plan = ClusterPlan::new("k");
        add_space(&mut plan, &[load], &disks, "the source")?;
        Ok(plan)
    }

    #[test]
    fn a_plan_is_rejected_only_if_the_expected_records_are_known_not_to_fit() {
        let measured = |partition: i32| load(partition, true);
        let bound = |partition: i32| load(partition, false);
        // A plan that passes has its space, and the start of what it has not checked.
        for (load, usable_bytes, expected) in [
            (measured(0), Some(1_550), Some((Some(1_050), ""))),
            (measured(0), Some(1_549), None),
            (measured(1), Some(2_600), Some((Some(2_100), ""))),
            (measured(1), Some(2_599), None),
            (bound(0), Some(1_550), Some((Some(1_050), ""))),
            (bound(0), Some(600), Some((Some(1_050), "whether"))),
            (bound(1), Some(600), Some((Some(2_100), "whether"))),
            // A disk without its reserve has no room for any size.
            (bound(0), Some(499), None),
            (measured(0), None, Some((None, "the free disk space"))),
        ] {
            let partition = load.key.1;
            match (plan(load, usable_bytes), expected) {
                (Ok(plan), Some((space, words))) => {
                    assert_eq!(plan.space.map(|space| space.bytes), space);
                    let unchecked = plan.unchecked.concat();
                    assert!(unchecked.starts_with(words), "{unchecked}");
                    assert_eq!(unchecked.is_empty(), words.is_empty(), "{unchecked}");
                }
                (Err(error), None) => {
                    let text = error.to_string();
                    assert!(text.contains("would fill a disk of the source"), "{text}");
                }
                (outcome, _) => panic!("{partition} {usable_bytes:?}: {outcome:?}"),
            }
        }
    }
}
