//! The health of a cluster. Metadata stops changing when the quorum is lost, so each broker is
//! also probed.

use std::collections::BTreeSet;

use serde::Serialize;
use tarn_client::MetadataTopics;
use tarn_types::NodeId;

use super::connection::ClusterAdmin;
use super::layout::{Layout, layout_at, reassignments_at};
use super::quorum::{Quorum, quorum_at};
use crate::brokers::Result;
use crate::effects::listed;
use crate::error::AdminError;
use crate::overlap::overlap;

/// A broker in a [`ClusterStatus`].
#[derive(Debug, Serialize)]
#[expect(missing_docs)]
pub struct BrokerStatus {
    pub broker: i32,
    pub address: Option<String>,
    pub rack: Option<String>,
    /// It is not fenced, and accepts a connection.
    pub running: bool,
    pub replicas: usize,
    pub leaders: usize,
}

/// The brokers, the quorum and the number of unhealthy partitions.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs)]
pub struct ClusterStatus {
    pub cluster_id: String,
    /// A lost quorum, and the brokers that are down.
    pub problem: Option<String>,
    pub has_controller: bool,
    pub partitions: usize,
    pub offline: usize,
    pub under_replicated: usize,
    /// Only a controller knows it.
    pub reassigning: Option<usize>,
    pub brokers: Vec<BrokerStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<Quorum>,
}

/// What the cluster reports about itself.
struct Reported {
    layout: Layout,
    has_controller: bool,
    quorum: Option<Quorum>,
}

impl ClusterStatus {
    fn new(reported: Reported, silent: &BTreeSet<i32>) -> ClusterStatus {
        let mut layout = reported.layout;
        for partition in layout.partitions.values_mut() {
            partition.leader.take_if(|id| silent.contains(id));
            partition.isr.retain(|id| !silent.contains(id));
        }
        let partitions = || layout.partitions.values();
        let led_by = |id| {
            partitions()
                .filter(|partition| partition.leader == id)
                .count()
        };
        let brokers = Vec::from_iter(layout.brokers.iter().map(|(id, broker)| BrokerStatus {
            broker: *id,
            address: broker.address.clone(),
            rack: broker.rack.clone(),
            running: broker.is_running && !silent.contains(id),
            replicas: layout.hosted_by(*id).count(),
            leaders: led_by(Some(*id)),
        }));
        let moving = partitions().filter(|partition| partition.is_moving());
        let lagging = partitions().filter(|partition| partition.is_under_replicated());
        ClusterStatus {
            cluster_id: layout.cluster_id.clone(),
            problem: problem(reported.has_controller, &brokers),
            has_controller: reported.has_controller,
            partitions: layout.partitions.len(),
            offline: led_by(None),
            under_replicated: lagging.count(),
            reassigning: reported.has_controller.then(|| moving.count()),
            brokers,
            quorum: reported.quorum,
        }
    }
}

fn problem(has_controller: bool, brokers: &[BrokerStatus]) -> Option<String> {
    let mut sentences = Vec::new();
    if !has_controller {
        let text = "The quorum is lost: no controller responds, so no leader can be elected and \
                    no topic can fail over. Start a majority of the controllers.";
        sentences.push(text.to_owned());
    }
    let down = brokers.iter().filter(|broker| !broker.running);
    let down = Vec::from_iter(down.map(|broker| broker.broker));
    if !down.is_empty() {
        sentences.push(format!(
            "Brokers that are down or unreachable: {}.",
            listed(&down)
        ));
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

impl ClusterAdmin {
    /// Succeeds without a controller too.
    pub async fn status(&self) -> Result<ClusterStatus> {
        self.brokers.cluster.metadata(&MetadataTopics::None).await?;
        let probes = overlap(self.running().into_iter().map(|id| self.probe(id)));
        let read = self.briefly(self.brokers.retrying(|| self.reported()));
        let (silent, reported) = tokio::join!(probes, read);
        let reported = match reported {
            Err(error) if error.is_retriable() => self.without_controller().await?,
            other => other?,
        };
        let silent = silent?.into_iter().flatten().collect();
        Ok(ClusterStatus::new(reported, &silent))
    }

    /// Returns the ID of a broker that does not respond.
    async fn probe(&self, id: NodeId) -> Result<Option<i32>> {
        let cluster = &self.brokers.cluster;
        let client_id = cluster.options().connection.client_id.clone();
        let open = cluster.open_dedicated(id, client_id, self.brokers.retry_limit);
        let opened = self.briefly(async { Ok(open.await?) }).await;
        let is_silent = match opened {
            Ok(_) => false,
            Err(AdminError::Client(error)) => error.is_connectivity(),
            Err(_) => true,
        };
        Ok(is_silent.then_some(id.0))
    }

    async fn reported(&self) -> Result<Reported> {
        let cluster = &self.brokers.cluster;
        let mut broker = cluster.any().await?;
        if cluster.stale_broker().is_some() {
            return self.without_controller().await;
        }
        let mut quorum = None;
        match broker.versions().uses_zookeeper() {
            true => broker = cluster.controller().await?,
            false => quorum = Some(quorum_at(&broker).await?),
        }
        Ok(Reported {
            layout: layout_at(&broker, reassignments_at(&broker).await?).await?,
            has_controller: true,
            quorum,
        })
    }

    async fn without_controller(&self) -> Result<Reported> {
        // A request that waits for a controller blocks its connection.
        let brokers = self.brokers.with_own_connections();
        Ok(Reported {
            layout: layout_at(&brokers.cluster.any().await?, Default::default()).await?,
            has_controller: false,
            quorum: None,
        })
    }
}
