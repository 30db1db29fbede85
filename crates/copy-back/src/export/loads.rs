//! Estimates what an export appends to each partition, for the space and the time of its plan.
//! Changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_admin::brokers::{Brokers, Result};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::{Admin, AdminError, Truncations};
use tarn_client::Cluster;
use tarn_wire::Str;

use super::room::Room;
use crate::copy::addition::Addition;
use crate::copy::space::{self, Load, reject_if_any};

const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// About the size of the header that each record gains, without the name of its topic.
const ORIGIN_BYTES: i64 = 32;

/// The batches that an export would produce now.
pub(super) struct Measured {
    /// By the partition of the target.
    pub(super) additions: BTreeMap<i32, Addition>,
    /// Otherwise some records could not be read, and the additions are lower bounds.
    pub(super) is_complete: bool,
}

pub(super) struct Sizes {
    tarn: Brokers,
    room: Room,
    loads: Vec<Load>,
}

impl Sizes {
    /// Estimates from the sizes of the files, which include the records that an export leaves out.
    /// A target that cannot be read is only named in the plan.
    pub(super) async fn estimate(
        plan: &mut ClusterPlan,
        admin: &Admin,
        list: &Truncations,
        topic: Str,
        cluster: Cluster,
    ) -> Option<Sizes> {
        let tarn = Brokers::new("Tarn", admin.cluster().clone(), Vec::new(), Duration::ZERO);
        let outcome = tokio::time::timeout(RESPONSE_WAIT, loads(cluster, list, &topic)).await;
        let reason = match outcome {
            Ok(Ok((room, loads))) => return Some(Sizes { tarn, room, loads }),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the request timed out".to_owned(),
        };
        let what = format!("the free disk space, and the time that the export takes: {reason}");
        plan.unchecked.push(what);
        None
    }

    /// See [`Room::check_policy`].
    pub(super) fn check_policy(&self, topic: &str) -> Result<()> {
        self.room.check_policy(topic)
    }

    /// Whether the codec of a topic with a size limit can make the estimate too low.
    pub(super) fn may_grow(&self) -> bool {
        self.room.limits.size.is_some() && self.room.limits.stored_codec.is_some()
    }

    /// Fails without changing the plan if these sizes would exceed the size limit or fill a disk.
    pub(super) async fn add_to(&mut self, plan: &mut ClusterPlan) -> Result<()> {
        let room = &mut self.room;
        room.reset();
        let mut shortages = Vec::new();
        for load in self.loads.iter().filter(|load| load.addition.bytes() > 0) {
            shortages.extend(room.take(&load.key, 0, load.addition.bytes()).await?);
        }
        if let Some(largest) = shortages.iter().max_by_key(|it| it.needed_bytes) {
            let summary = "retention.bytes can delete exported records, or a group's unread ones";
            let finding = largest.sentence(&room.target);
            reject_if_any(summary, &[finding], &[largest.commands(&room.target, 0)])?;
        }
        space::add_to(plan, &self.loads, 1, &self.tarn, &room.target).await
    }

    /// Replaces the estimate, and then does the same as [`Sizes::add_to`].
    pub(super) async fn add_measured_to(
        mut self,
        plan: &mut ClusterPlan,
        measured: &Measured,
    ) -> Result<()> {
        correct(&mut self.loads, measured, &mut plan.unchecked);
        self.add_to(plan).await
    }
}

fn correct(loads: &mut [Load], measured: &Measured, unchecked: &mut Vec<String>) {
    for load in loads {
        let found = measured.additions.get(&load.key.1);
        load.addition = found.copied().unwrap_or_default();
    }
    if !measured.is_complete {
        unchecked.push("the space for the saved records that cannot be read now".to_owned());
    }
}

async fn loads(cluster: Cluster, list: &Truncations, topic: &Str) -> Result<(Room, Vec<Load>)> {
    let room = Room::open(cluster, topic).await;
    let info = room.target.metadata().await?.remove(topic);
    let info = info.ok_or_else(|| AdminError::Failed(format!("topic {topic} does not exist")))?;
    let limits = room.limits;
    let mut additions: BTreeMap<i32, Addition> = BTreeMap::new();
    for saved in &list.truncations {
        let header_bytes = saved.records * (ORIGIN_BYTES + saved.topic.len() as i64);
        let index = saved.partition % info.partitions.max(1);
        let addition = additions.entry(index).or_default();
        addition.records += saved.records;
        addition.record_bytes += saved.bytes + header_bytes;
    }
    let load = |(index, addition): (i32, Addition)| Load {
        key: (topic.clone(), index),
        addition,
        can_reject: true,
        limits,
        replicas: info.replicas,
    };
    Ok((room, additions.into_iter().map(load).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::configs;
    use crate::copy::limits::Limits;

    fn addition(record_bytes: i64) -> Addition {
        Addition {
            record_bytes,
            ..Addition::default()
        }
    }

    #[test]
    fn the_readable_records_of_an_export_replace_its_estimate() {
        for (partition, is_complete, expected) in [
            (1, true, (70, 0)),
            (0, true, (0, 0)),
            (1, false, (70, 1)),
            (0, false, (0, 1)),
        ] {
            let measured = Measured {
                additions: BTreeMap::from([(partition, addition(70))]),
                is_complete,
            };
            let mut loads = [Load {
                key: ("t".into(), 1),
                addition: addition(1_000),
                can_reject: true,
                limits: Limits::of(&configs::TopicConfigs::default()),
                replicas: 1,
            }];
            let mut unchecked = Vec::new();
            correct(&mut loads, &measured, &mut unchecked);
            assert_eq!((loads[0].addition.bytes(), unchecked.len()), expected);
            assert!(loads[0].can_reject);
        }
    }
}
