//! The metadata of the cluster: real decisions, as records in the log of the simulated quorum.
//!
//! An entry of that log is named by the chain of everything before it, so that the image behind it
//! is computed once, whoever holds it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_controller::plan::{METADATA_VERSION_LEVEL, plan_fencing};
use tarn_controller::{ApiError, ControllerError, Ctx, QueuedDecision, Rules};
use tarn_metadata::{Delta, Image, METADATA_VERSION, Record, ResourceType};
use tarn_mirror::service::alter_hook;
use tarn_raft::Core;
use tarn_types::{NodeId, TimeMs};
use tarn_wire::{Str, Uuid};

use crate::cluster::Cluster;

/// How the product names the decision about a heartbeat.
const HEARTBEAT: &str = "broker heartbeat";
/// How long a node waits until its decision is in its own copy of the log.
const DECISION_MS_MAX: i64 = 5_000;
/// When a run begins, epoch ms.
pub(crate) const TIME: i64 = 1_700_000_000_000;
/// `broker.session.timeout.ms`.
const SESSION_MS: i64 = 1_500;

/// What an entry of the metadata log makes of the image.
struct Decided {
    image: Arc<Image>,
    delta: Delta,
}

/// A decision on its way from a process, or to its commit.
pub(crate) struct Asked {
    pub(crate) from: NodeId,
    pub(crate) decision: QueuedDecision,
}

impl Asked {
    /// It is not known whether the decision becomes true.
    pub(crate) fn give_up(self) {
        let error = ControllerError::Undecided { waited_ms: 0 };
        self.decision.finish(Err(error));
    }
}

/// A decision that was made, and where its record stands.
struct Pending {
    asked: Asked,
    offset: i64,
    chain: u64,
    until_ms: i64,
}

pub(crate) struct Metadata {
    pub(crate) quorum: Cluster,
    decided: BTreeMap<u64, Decided>,
    committed: Arc<Image>,
    pending: Vec<Pending>,
    rules: Arc<Rules>,
    /// When the active controller last heard each broker, and the epoch that it leads.
    heard: BTreeMap<NodeId, i64>,
    heard_in: (NodeId, i32),
}

impl Metadata {
    pub(crate) fn new(quorum: Cluster) -> Metadata {
        Metadata {
            quorum,
            decided: BTreeMap::new(),
            committed: Arc::default(),
            pending: Vec::new(),
            rules: Arc::new(Rules {
                default_replication_factor: 3,
                alter_hooks: vec![(ResourceType::MIRROR, alter_hook())],
                ..Rules::default()
            }),
            heard: BTreeMap::new(),
            heard_in: (NodeId::NONE, -1),
        }
    }

    /// The image behind what the log of a node holds below `end`.
    fn image_at(&self, node: NodeId, end: i64) -> Arc<Image> {
        let disk = &self.quorum.node(node).disk;
        let mut below = (disk.start..end).rev().filter_map(|at| disk.entry(at));
        // Entries that are not here begin an epoch, and change no image.
        let newest = below.find_map(|entry| self.decided.get(&entry.chain));
        newest.map_or_else(Arc::default, |decided| decided.image.clone())
    }

    /// What a node has committed behind `from`: the end, the image there, and what changed.
    pub(crate) fn news(&self, node: NodeId, from: i64) -> Option<(i64, Arc<Image>, Delta)> {
        let node = self.quorum.node(node);
        let (disk, end) = (&node.disk, node.applied.end);
        let mut news: Option<(Arc<Image>, Delta)> = None;
        for at in from..end {
            let decided = disk.entry(at).and_then(|e| self.decided.get(&e.chain));
            let Some(decided) = decided else { continue };
            let (image, delta) = news.get_or_insert_default();
            *image = decided.image.clone();
            delta.merge(decided.delta.clone());
        }
        news.map(|(image, delta)| (end, image, delta))
    }

    /// The image with everything that anybody knows to be committed.
    pub(crate) fn newest(&self) -> Arc<Image> {
        let nodes = self.quorum.nodes.iter();
        let furthest = nodes.max_by_key(|(_, node)| node.applied.end);
        furthest.map_or_else(Arc::default, |(id, node)| {
            self.image_at(*id, node.applied.end)
        })
    }

    /// As [`Metadata::newest`], but it does not go back when all who knew of a commit have crashed.
    pub(crate) fn committed(&mut self) -> Arc<Image> {
        let newest = self.newest();
        if newest.offset() > self.committed.offset() {
            self.committed = newest;
        }
        self.committed.clone()
    }

    pub(crate) fn leader(&self) -> Option<(i32, NodeId)> {
        let leads = |(id, node): (&NodeId, &crate::cluster::Node)| {
            let core = node.core.as_ref().filter(|core| core.is_leader())?;
            Some((core.epoch(), *id))
        };
        self.quorum.nodes.iter().filter_map(leads).max()
    }

    /// Where a node believes the active controller to be.
    pub(crate) fn leader_known_to(&self, node: NodeId) -> Option<NodeId> {
        let core = self.quorum.node(node).core.as_ref()?;
        core.status(0).leader
    }

    /// Whether a node has everything that was committed when it heard of its leader.
    pub(crate) fn has_caught_up(&self, node: NodeId) -> bool {
        let node = self.quorum.node(node);
        let last = node.disk.entry(node.applied.end - 1);
        let core = node.core.as_ref();
        core.is_some_and(|core| last.is_some_and(|last| last.epoch == core.epoch()))
    }

    /// Makes a decision on a node, if it leads.
    pub(crate) fn decide(&mut self, node: NodeId, mut asked: Asked) {
        let Some(epoch) = self.leads(node) else {
            let error = ControllerError::NotLeader {
                epoch: 0,
                leader: NodeId::NONE,
            };
            return asked.decision.finish(Err(error));
        };
        if asked.decision.name() == HEARTBEAT {
            self.heard.insert(asked.from, self.quorum.now_ms);
        }
        let end = self.quorum.node(node).disk.end();
        let image = self.image_at(node, end);
        let now = TimeMs(TIME + self.quorum.now_ms);
        let mut ctx = Ctx::new(now, end, self.rules.clone(), Uuid::random);
        let records = asked.decision.decide(&image, &mut ctx);
        if records.is_empty() {
            return asked.decision.finish(Ok(()));
        }
        match self.write(node, epoch, &image, &records) {
            Ok((offset, chain)) => self.pending.push(Pending {
                asked,
                offset,
                chain,
                until_ms: self.quorum.now_ms + DECISION_MS_MAX,
            }),
            Err(error) => panic!("a decision does not fit its image: {error}: {records:?}"),
        }
    }

    fn leads(&self, node: NodeId) -> Option<i32> {
        let core = self.quorum.node(node).core.as_ref();
        core.filter(|core| core.is_leader()).map(Core::epoch)
    }

    fn write(
        &mut self,
        node: NodeId,
        epoch: i32,
        before: &Image,
        records: &[Record],
    ) -> Result<(i64, u64), ApiError> {
        let offset = self.quorum.node(node).disk.end();
        let (image, delta) = before.apply(records, offset, epoch)?;
        let value = self.quorum.random.next();
        let disk = &mut self.quorum.node_mut(node).disk;
        disk.append_new(epoch, value);
        let chain = disk.entry(offset).expect("just appended").chain;
        let image = Arc::new(image);
        self.decided.insert(chain, Decided { image, delta });
        // Tells the core, and begins the sync.
        self.quorum.append(node, epoch, 0);
        Ok((offset, chain))
    }

    /// Answers a node about the decisions that it has asked for, as far as its own copy of the log
    /// tells.
    pub(crate) fn answer(&mut self, node: NodeId) {
        let (disk, end) = {
            let node = self.quorum.node(node);
            (&node.disk, node.applied.end)
        };
        let mut waiting = Vec::new();
        for pending in self.pending.drain(..) {
            if pending.asked.from != node {
                waiting.push(pending);
            } else if end > pending.offset {
                let is_true = disk.entry(pending.offset).map(|e| e.chain) == Some(pending.chain);
                match is_true {
                    true => pending.asked.decision.finish(Ok(())),
                    false => pending.asked.give_up(),
                }
            } else if self.quorum.now_ms >= pending.until_ms {
                pending.asked.give_up();
            } else {
                waiting.push(pending);
            }
        }
        self.pending = waiting;
    }

    /// The process that asked is gone.
    pub(crate) fn forget(&mut self, node: NodeId) {
        let of_node = self
            .pending
            .extract_if(.., |pending| pending.asked.from == node);
        of_node.for_each(|pending| pending.asked.give_up());
    }

    /// What the active controller does by itself: the first records of a cluster, and fencing.
    pub(crate) fn lead(&mut self) {
        let Some((epoch, leader)) = self.leader() else {
            return;
        };
        let now_ms = self.quorum.now_ms;
        let end = self.quorum.node(leader).disk.end();
        let image = self.image_at(leader, end);
        if self.heard_in != (leader, epoch) {
            self.heard_in = (leader, epoch);
            self.heard = image.brokers().keys().map(|id| (*id, now_ms)).collect();
        }
        if image.feature(METADATA_VERSION) == 0 {
            let level = tarn_wire::messages::FeatureLevelRecord {
                name: Str::from_static(METADATA_VERSION),
                feature_level: METADATA_VERSION_LEVEL,
                ..Default::default()
            };
            self.write(leader, epoch, &image, &[level.into()])
                .expect("fits");
            return;
        }
        for (id, broker) in image.brokers() {
            let heard_ms = self.heard.get(id).copied().unwrap_or(now_ms);
            if !broker.fenced && heard_ms + SESSION_MS < now_ms {
                let records = plan_fencing(&image, &self.rules, *id);
                self.write(leader, epoch, &image, &records).expect("fits");
                return;
            }
        }
    }
}
