//! Estimates what an export appends to each partition, for the space and the time of its plan.
//! Changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_admin::brokers::{Brokers, Result};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::{Admin, AdminError, Truncations};
use tarn_client::Cluster;
use tarn_wire::Str;

use crate::copy::addition::Addition;
use crate::copy::configs;
use crate::copy::limits::Limits;
use crate::copy::space::{self, Load};

const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// About the size of the header that each record gains, without the name of its topic.
const ORIGIN_BYTES: i64 = 32;

/// The size of the produced batches, by the partition of the target.
pub(super) type Measured = BTreeMap<i32, i64>;

pub(super) struct Sizes {
    tarn: Brokers,
    target: Brokers,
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
        let target = Brokers::new("the target", cluster, vec![topic.clone()], Duration::ZERO);
        let outcome = tokio::time::timeout(RESPONSE_WAIT, loads(&target, list, &topic)).await;
        let reason = match outcome {
            Ok(Ok(loads)) => {
                return Some(Sizes {
                    tarn,
                    target,
                    loads,
                });
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the request timed out".to_owned(),
        };
        let what = format!("the free disk space, and the time that the export takes: {reason}");
        plan.unchecked.push(what);
        None
    }

    /// Fails without changing the plan if these sizes would fill a disk.
    pub(super) async fn add_to(&self, plan: &mut ClusterPlan) -> Result<()> {
        space::add_to(plan, &self.loads, 1, &self.tarn, &self.target).await
    }

    /// Replaces the estimate. Without a measurement, the estimate only causes a warning.
    pub(super) fn correct(&mut self, measured: Option<&Measured>) {
        for load in &mut self.loads {
            correct_load(load, measured);
        }
    }
}

fn correct_load(load: &mut Load, measured: Option<&Measured>) {
    match measured {
        Some(sizes) => load.addition.record_bytes = sizes.get(&load.key.1).copied().unwrap_or(0),
        None => load.can_reject = false,
    }
}

async fn loads(target: &Brokers, list: &Truncations, topic: &Str) -> Result<Vec<Load>> {
    let info = target.topics().await?.remove(topic);
    let info = info.ok_or_else(|| AdminError::Failed(format!("topic {topic} does not exist")))?;
    // An export needs no permission to read the configs. Without them, every record counts.
    let configs = configs::read(target, vec![topic.clone()]).await.ok();
    let configs = configs.and_then(|mut found| found.remove(topic));
    let limits = Limits::of(&configs.unwrap_or_default());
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
    Ok(additions.into_iter().map(load).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_measured_size_of_an_export_can_reject_it() {
        for (measured, expected) in [
            (Some(Measured::from([(0, 5), (1, 70)])), (70, true)),
            (Some(Measured::from([(0, 5)])), (0, true)),
            (None, (1_000, false)),
        ] {
            let mut load = Load {
                key: ("t".into(), 1),
                addition: Addition {
                    record_bytes: 1_000,
                    ..Addition::default()
                },
                can_reject: true,
                limits: Limits::of(&configs::TopicConfigs::default()),
                replicas: 1,
            };
            correct_load(&mut load, measured.as_ref());
            assert_eq!((load.addition.bytes(), load.can_reject), expected);
        }
    }
}
