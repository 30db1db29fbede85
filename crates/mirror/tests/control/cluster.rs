//! Several brokers with mirroring in one process, over one controller. They ask each other by
//! function calls. Replication is done by hand: at the moment a test moves a leadership, the new
//! leader gets what the old one has.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_controller::{ApiError, Controller, Ctx};
use tarn_coordinator::{PeerError, PeerRequest, PeerTransport};
use tarn_metadata::{Image, Record};
use tarn_mirror::revision::{ConnectionRevision, RevisionSetting};
use tarn_mirror::service::{MirrorService, Seams};
use tarn_types::{BoxFuture, LeaderEpoch, NodeId, TimeMs, topics};
use tarn_wire::messages::PartitionChangeRecord;
use tarn_wire::messages::describe_mirrors_response::DescribedMirrorPartition;
use tarn_wire::{Str, Uuid};
use tokio::task::JoinHandle;

use crate::broker::{self, Broker, MIRROR, Node};
use crate::scripted::Scripted;
use crate::world::NOW;

/// How long a state may take to come.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The way from each broker to the others.
#[derive(Clone, Default)]
pub(crate) struct Links(Arc<Wires>);

#[derive(Default)]
struct Wires {
    services: Mutex<BTreeMap<NodeId, Weak<MirrorService>>>,
    /// Brokers that never answer.
    silent: Mutex<BTreeSet<NodeId>>,
}

impl Links {
    /// This broker answers nobody any more, or again.
    pub(crate) fn silence(&self, node: i32, is_silent: bool) {
        let mut silent = self.0.silent.lock();
        if is_silent {
            silent.insert(NodeId(node));
        } else {
            silent.remove(&NodeId(node));
        }
    }
}

impl PeerTransport for Links {
    fn send(
        &self,
        node: NodeId,
        PeerRequest { key, body, .. }: PeerRequest,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let found = self.0.services.lock().get(&node).and_then(Weak::upgrade);
        let is_silent = self.0.silent.lock().contains(&node);
        Box::pin(async move {
            if is_silent {
                std::future::pending::<()>().await;
            }
            let service = found.ok_or(PeerError::NotRegistered(node))?;
            let mut connection = ConnectionRevision::new(RevisionSetting::Auto);
            let caller = broker::own_tool();
            let reply = service.handle(key, body, &caller, &mut connection).await;
            Ok(reply.bytes().unwrap().to_bytes().unwrap())
        })
    }
}

/// Brokers 1, 2, … of one cluster.
pub(crate) struct Cluster {
    dir: PathBuf,
    pub(crate) controller: Controller,
    pub(crate) links: Links,
    brokers: BTreeMap<NodeId, (Broker, Scripted)>,
    isr: JoinHandle<()>,
}

impl Cluster {
    /// Brokers with the mirror `m`, which is created at the last of them.
    pub(crate) async fn start(dir: &Path, brokers: i32) -> Cluster {
        let controller = broker::controller(dir).await;
        let mut cluster = Cluster {
            dir: dir.to_owned(),
            isr: tokio::spawn(shrink_isr(controller.clone())),
            controller,
            links: Links::default(),
            brokers: BTreeMap::new(),
        };
        for node in 1..=brokers {
            cluster.start_broker(NodeId(node), Scripted::new()).await;
        }
        let configs = [
            ("bootstrap.servers", "source:9092"),
            ("mirror.topics.include", "found-.*"),
        ];
        let reply = cluster.broker(brokers).create(MIRROR, &configs).await;
        assert_eq!(reply.error_code, 0, "{:?}", reply.error_message);
        cluster
    }

    async fn start_broker(&mut self, node: NodeId, plane: Scripted) {
        let mut settings = broker::settings(100, 20);
        settings.broker_id = node;
        let logs = self.dir.join(format!("logs-{node}"));
        let joined = Node::join(self.controller.clone(), node, logs).await;
        let seams = Seams {
            peers: Some(Arc::new(self.links.clone())),
            ..Seams::default()
        };
        let broker = joined.with_seams(settings, Arc::new(plane.clone()), seams, |_| {});
        let service = Arc::downgrade(&broker.service);
        self.links.0.services.lock().insert(node, service);
        self.brokers.insert(node, (broker, plane));
    }

    pub(crate) fn broker(&self, node: i32) -> &Broker {
        &self.brokers[&NodeId(node)].0
    }

    /// What a broker mirrors through.
    pub(crate) fn plane(&self, node: i32) -> &Scripted {
        &self.brokers[&NodeId(node)].1
    }

    /// The source has this topic; every broker sees it.
    pub(crate) fn source_topic(&self, name: &str, partitions: i32) {
        let id = Uuid::random();
        for (_, plane) in self.brokers.values() {
            plane.put(name, Some(id), partitions, 0);
        }
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.controller.image()
    }

    /// The leader of a partition.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> i32 {
        let image = self.image();
        let found = image.topic(topic).and_then(|t| t.partition(partition));
        found.expect("the partition exists").leader.0
    }

    /// A broker that does not lead the partition.
    pub(crate) fn follower(&self, topic: &str, partition: i32) -> i32 {
        let leader = self.leader(topic, partition);
        let mut others = self.brokers.keys().filter(|node| node.0 != leader);
        others.next_back().expect("there are others").0
    }

    async fn change(&self, topic: &str, partition: i32, leader: NodeId) {
        let name = Str::from(topic);
        let decide = move |image: &Image, _: &mut Ctx| {
            let record = PartitionChangeRecord {
                topic_id: image.topic(&name).expect("exists").id,
                partition_id: partition,
                leader: leader.0,
                isr: leader.known().map(|leader| vec![leader.0]),
                ..unchanged()
            };
            Ok::<_, ApiError>((vec![Record::PartitionChange(record)], ()))
        };
        let changed = self.controller.submit("move a leadership", decide).await;
        changed.expect("the leadership moves");
        let offset = self.image().offset();
        for (broker, _) in self.brokers.values() {
            let mut progress = broker.replicas.progress();
            let applied = progress.wait_for(|p| p.complete >= offset).await;
            applied.expect("the partitions follow");
        }
    }

    /// Moves the leadership of a partition: the old leader stops, the new one gets its log.
    pub(crate) async fn lead(&self, topic: &str, partition: i32, to: i32) {
        let from = self.leader(topic, partition);
        self.change(topic, partition, NodeId::NONE).await;
        self.copy(topic, partition, from, to);
        self.change(topic, partition, NodeId(to)).await;
    }

    /// Moves all partitions of `__mirror_state`.
    pub(crate) async fn coordinate(&self, to: i32) {
        let image = self.image();
        let states = image.topic(topics::MIRROR_STATE).expect("exists");
        for partition in 0..states.partition_count() {
            if self.leader(topics::MIRROR_STATE, partition) != to {
                self.lead(topics::MIRROR_STATE, partition, to).await;
            }
        }
    }

    fn copy(&self, topic: &str, partition: i32, from: i32, to: i32) {
        let log = |node| self.broker(node).partition(topic, partition).log().clone();
        let (from, to) = (log(from), log(to));
        let end = from.log_end_offset();
        to.truncate_to(end).expect("truncates");
        while to.log_end_offset() < end {
            let at = to.log_end_offset();
            let slice = from.read(at, 1 << 20, end, true).expect("reads");
            let bytes = slice.expect("there is more").read().expect("reads");
            let mut append = to.mirror_append(at, TimeMs(NOW)).expect("appends");
            append.push(&bytes).expect("pushes");
            append.finish().expect("finishes");
        }
    }

    /// A partition as this broker describes it.
    pub(crate) async fn shown(
        &self,
        at: i32,
        topic: &str,
        partition: i32,
    ) -> Option<DescribedMirrorPartition> {
        self.broker(at).partition_of(topic, partition).await
    }

    /// Waits until each broker shows this state of the partition.
    pub(crate) async fn until(&self, topic: &str, partition: i32, state: &str) {
        let started = Instant::now();
        for node in self.brokers.keys() {
            loop {
                let now = self.shown(node.0, topic, partition).await;
                if now.as_ref().is_some_and(|p| p.state == *state) {
                    break;
                }
                assert!(
                    started.elapsed() < WAIT_MAX,
                    "broker {node}: {topic}-{partition} does not become {state}: {now:?}"
                );
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// Waits for something else.
    pub(crate) async fn eventually(&self, what: &str, mut holds: impl FnMut(&Cluster) -> bool) {
        let started = Instant::now();
        while !holds(self) {
            assert!(started.elapsed() < WAIT_MAX, "never: {what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Ends a broker without any farewell; its leaderships stay with nobody.
    pub(crate) async fn stop_broker(&mut self, node: i32) -> Scripted {
        let (broker, plane) = self.brokers.remove(&NodeId(node)).expect("it runs");
        self.links.0.services.lock().remove(&NodeId(node));
        broker.service.shutdown().await;
        broker.leave().await;
        plane
    }

    /// Starts a broker again on its directory.
    pub(crate) async fn restart_broker(&mut self, node: i32) {
        let plane = self.stop_broker(node).await;
        self.start_broker(NodeId(node), plane).await;
    }

    pub(crate) async fn stop(mut self) {
        let nodes: Vec<i32> = self.brokers.keys().map(|node| node.0).collect();
        for node in nodes {
            self.stop_broker(node).await;
        }
        self.isr.abort();
        self.controller.shutdown().await.expect("controller stops");
    }
}

fn unchanged() -> PartitionChangeRecord {
    PartitionChangeRecord::default()
}

/// Leaves only the leader in the ISR: nobody fetches from it here.
async fn shrink_isr(controller: Controller) {
    let mut images = controller.subscribe();
    while images.next().await.is_some() {
        let decide = |image: &Image, _: &mut Ctx| {
            let mut records = Vec::new();
            for topic in image.topics().iter() {
                for (index, partition) in (0..).zip(&topic.partitions) {
                    if partition.isr.len() > 1 && partition.leader.known().is_some() {
                        records.push(Record::PartitionChange(PartitionChangeRecord {
                            topic_id: topic.id,
                            partition_id: index,
                            isr: Some(vec![partition.leader.0]),
                            ..unchanged()
                        }));
                    }
                }
            }
            Ok::<_, ApiError>((records, ()))
        };
        if controller.submit("shrink the ISR", decide).await.is_err() {
            return;
        }
    }
}

/// The published leader epoch of a partition on a broker.
pub(crate) fn leader_epoch(broker: &Broker, topic: &str, partition: i32) -> LeaderEpoch {
    broker.partition(topic, partition).leader_epoch()
}
