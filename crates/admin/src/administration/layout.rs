//! The brokers of a cluster, and where its replicas are.

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::{Handle, MetadataTopics};
use tarn_wire::{ErrorCode, Str, VersionRange, messages as m};

use super::connection::{ClusterAdmin, check};
use crate::brokers::Result;
use crate::error::AdminError;

/// A topic and a partition.
pub(super) type PartitionId = (String, i32);
/// The size in bytes of the replica of each partition on each broker.
pub(super) type Sizes = BTreeMap<PartitionId, BTreeMap<i32, i64>>;

/// A broker that is registered or has replicas.
#[derive(Debug, Clone, Default)]
#[expect(missing_docs)]
pub struct Broker {
    /// `None` if the cluster does not list the broker.
    pub address: Option<String>,
    pub rack: Option<String>,
    pub is_running: bool,
}

/// The replicas of a partition.
#[derive(Debug, Clone, Default)]
#[expect(missing_docs)]
pub struct Partition {
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

impl Partition {
    /// Whether a reassignment is in progress.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Replicas that a reassignment adds do not count.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() + self.adding.len() < self.replicas.len()
    }

    /// The replicas once a reassignment in progress has completed.
    pub(super) fn target(&self) -> Vec<i32> {
        without(&self.replicas, &self.removing)
    }
}

pub(super) fn without(brokers: &[i32], others: &[i32]) -> Vec<i32> {
    Vec::from_iter(brokers.iter().copied().filter(|id| !others.contains(id)))
}

/// A cluster as one broker sees it, without the topics that the client may not describe.
#[derive(Debug, Default)]
#[expect(missing_docs)]
pub struct Layout {
    pub cluster_id: String,
    pub brokers: BTreeMap<i32, Broker>,
    pub partitions: BTreeMap<PartitionId, Partition>,
}

impl Layout {
    pub(super) fn running(&self) -> Vec<i32> {
        let running = self.brokers.iter().filter(|(_, broker)| broker.is_running);
        running.map(|(id, _)| *id).collect()
    }

    /// The partitions that have a replica on a broker.
    pub fn hosted_by(&self, broker: i32) -> impl Iterator<Item = &Partition> {
        let partitions = self.partitions.values();
        partitions.filter(move |it| it.replicas.contains(&broker))
    }
}

/// The partitions in the metadata of one broker, without their reassignments.
pub(super) async fn partitions_at(broker: &Handle) -> Result<BTreeMap<PartitionId, Partition>> {
    let request = m::MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let response = broker.call(&request).await?;
    if response.brokers.is_empty() {
        let message = format!("{} is starting", broker.peer());
        return Err(AdminError::Retriable(message));
    }
    let mut partitions = BTreeMap::new();
    for topic in response.topics {
        let name = String::from(topic.name.unwrap_or_default());
        for it in topic.partitions {
            let partition = Partition {
                leader: (it.leader_id >= 0).then_some(it.leader_id),
                replicas: it.replica_nodes,
                isr: it.isr_nodes,
                ..Partition::default()
            };
            partitions.insert((name.clone(), it.partition_index), partition);
        }
    }
    Ok(partitions)
}

/// A layout without partitions. Kafka lists stopped brokers from 4.0 on.
pub(super) async fn registered_brokers(broker: &Handle) -> Result<Layout> {
    let with_fenced = VersionRange::new(2..=2);
    let version = broker
        .versions()
        .common::<m::DescribeClusterRequest>(with_fenced);
    let request = m::DescribeClusterRequest {
        include_fenced_brokers: version.is_some(),
        ..Default::default()
    };
    let response = broker.call(&request).await?;
    let what = "list the brokers";
    check(response.error_code, &response.error_message, what)?;
    let brokers = response.brokers.into_iter().map(|it| {
        let broker = Broker {
            address: Some(format!("{}:{}", it.host, it.port)),
            rack: it.rack.map(String::from),
            is_running: !it.is_fenced,
        };
        (it.broker_id, broker)
    });
    Ok(Layout {
        cluster_id: response.cluster_id.into(),
        brokers: brokers.collect(),
        partitions: BTreeMap::new(),
    })
}

/// The partitions that are being reassigned, without their leaders and ISRs. Needs a controller.
pub(super) async fn reassignments_at(broker: &Handle) -> Result<BTreeMap<PartitionId, Partition>> {
    let response = broker
        .call(&m::ListPartitionReassignmentsRequest::default())
        .await?;
    check(
        response.error_code,
        &response.error_message,
        "list the reassignments",
    )?;
    let mut moving = BTreeMap::new();
    for topic in response.topics {
        for listed in topic.partitions {
            let partition = Partition {
                replicas: listed.replicas,
                adding: listed.adding_replicas,
                removing: listed.removing_replicas,
                ..Partition::default()
            };
            moving.insert((topic.name.to_string(), listed.partition_index), partition);
        }
    }
    Ok(moving)
}

/// `moving` is read first, or a reassignment that ends in between looks like a longer replica list.
pub(super) async fn layout_at(
    broker: &Handle,
    moving: BTreeMap<PartitionId, Partition>,
) -> Result<Layout> {
    let mut layout = registered_brokers(broker).await?;
    layout.partitions = partitions_at(broker).await?;
    for (id, moving) in moving {
        layout.partitions.entry(id).and_modify(|partition| {
            partition.replicas = moving.replicas;
            partition.adding = moving.adding;
            partition.removing = moving.removing;
        });
    }
    for id in layout
        .partitions
        .values()
        .flat_map(|partition| &partition.replicas)
    {
        layout.brokers.entry(*id).or_default();
    }
    Ok(layout)
}

impl ClusterAdmin {
    /// The brokers, the partitions and the reassignments in progress.
    pub async fn layout(&self) -> Result<Layout> {
        self.retry(async || self.read_layout().await).await
    }

    pub(super) async fn read_layout(&self) -> Result<Layout> {
        self.brokers.refresh().await;
        let broker = self.broker().await?;
        layout_at(&broker, reassignments_at(&broker).await?).await
    }

    /// The replicas on the running brokers. Fails if one belongs to a topic that is hidden from
    /// this client, because a plan would leave it out.
    pub(super) async fn sizes(&self, layout: &Layout) -> Result<Sizes> {
        let cluster = &self.brokers.cluster;
        let request = m::DescribeLogDirsRequest {
            topics: None,
            ..Default::default()
        };
        let mut sizes = Sizes::new();
        for broker in self.running() {
            let response = cluster.call_broker(broker, &request).await?;
            check(response.error_code, &None, "describe the log directories")?;
            for topic in response.results.into_iter().flat_map(|dir| dir.topics) {
                for it in topic.partitions {
                    let replicas = sizes.entry((topic.name.to_string(), it.partition_index));
                    replicas.or_default().insert(broker.0, it.partition_size);
                }
            }
        }
        let unlisted = sizes
            .keys()
            .filter(|id| !layout.partitions.contains_key(id));
        let unlisted = BTreeSet::from_iter(unlisted.map(|(topic, _)| Str::from(topic)));
        let names = MetadataTopics::Names(Vec::from_iter(unlisted));
        for topic in cluster.metadata(&names).await?.topics {
            if topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED.0 {
                let what = format!("describe topic {}", topic.name.unwrap_or_default());
                check(topic.error_code, &None, &what)?;
            }
        }
        Ok(sizes)
    }
}
