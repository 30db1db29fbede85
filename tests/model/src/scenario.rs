//! Everything a seed fixes before the first step: topologies, the topic, and operation weights.

use std::fmt;
use std::ops::RangeInclusive;

use crate::operations::{OPERATIONS, Operation};
use crate::random::Random;

/// The maximum number of idempotent producers.
pub(crate) const PRODUCERS: usize = 3;

/// The nodes of one cluster. Node ids count from 1, controllers first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Topology {
    /// Number of brokers, which is also the replication factor.
    pub(crate) brokers: i32,
    /// Number of controllers.
    pub(crate) controllers: i32,
    /// Controllers are nodes of their own; otherwise they are brokers too.
    pub(crate) separate_roles: bool,
    /// The metadata log names the voters (KIP-853), not `controller.quorum.voters`.
    pub(crate) dynamic_quorum: bool,
}

impl Topology {
    fn draw(random: &mut Random, sizes: [i32; 10]) -> Self {
        let brokers = random.pick(sizes);
        let separate_roles = random.percent(20);
        let controllers = if random.percent(10) { 1 } else { 3 };
        let controllers = match separate_roles {
            true => random.pick([1, 3]),
            false => controllers.min(brokers),
        };
        // A single static voter that is also a broker accepts no other nodes.
        let needs_dynamic = !separate_roles && controllers == 1 && brokers > 1;
        Self {
            brokers,
            controllers,
            separate_roles,
            dynamic_quorum: random.percent(40) || needs_dynamic,
        }
    }

    /// The ids of all nodes.
    pub(crate) fn node_ids(&self) -> RangeInclusive<i32> {
        1..=*self.broker_ids().end()
    }

    /// The ids of the controllers.
    pub(crate) fn controller_ids(&self) -> RangeInclusive<i32> {
        1..=self.controllers
    }

    /// The ids of the brokers.
    pub(crate) fn broker_ids(&self) -> RangeInclusive<i32> {
        let before = if self.separate_roles {
            self.controllers
        } else {
            0
        };
        before + 1..=before + self.brokers
    }

    /// `min.insync.replicas`. It is a majority, so any majority includes a complete replica.
    pub(crate) fn min_isr(&self) -> usize {
        self.brokers as usize / 2 + 1
    }
}

/// The fixed parameters of one sequence.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Cluster A, where the topic is created, and cluster B.
    pub(crate) topologies: [Topology; 2],
    /// More lines for the broker configs of each cluster.
    pub(crate) configs: [String; 2],
    pub(crate) partitions: usize,
    pub(crate) producers: usize,
    pub(crate) compacted: bool,
    /// Both clusters have a bucket, and keep as little as possible on their disks.
    pub(crate) tiered: bool,
    /// The brokers of cluster B have a standby listener.
    pub(crate) has_standby: bool,
    /// Transactions, group members, transfers and readiness checks are added between the other
    /// steps, and some failovers are consistent ones.
    pub(crate) transactional: bool,
    pub(crate) weights: Vec<(Operation, usize)>,
    /// Percentage of the steps that are aimed at cluster B.
    pub(crate) focus: usize,
    /// Percentage of the adds that allow truncation.
    pub(crate) consent: usize,
    /// Percentage of the commands that are followed by the next step without waiting.
    pub(crate) haste: usize,
    pub(crate) random: Random,
}

impl Scenario {
    /// Each seed omits some operations and favours others (swarm testing), which reaches long
    /// chains of a few operations that uniform weights would almost never produce.
    pub fn new(seed: u64, can_fill_disks: bool) -> Self {
        let mut random = Random(seed);
        let topologies = [
            [1, 1, 1, 1, 1, 1, 3, 3, 3, 5],
            [1, 1, 3, 3, 3, 3, 3, 3, 3, 5],
        ]
        .map(|sizes| Topology::draw(&mut random, sizes));
        let weights = OPERATIONS.iter().filter_map(|&(operation, share, weight)| {
            let weight = weight * random.pick([1, 2, 4]);
            let is_possible = can_fill_disks || operation != Operation::FillDisk;
            (random.percent(share) && is_possible).then_some((operation, weight))
        });
        let mut scenario = Self {
            topologies,
            configs: Default::default(),
            weights: weights.collect(),
            partitions: random.pick([1, 1, 2, 3]),
            producers: random.pick([1, PRODUCERS]),
            compacted: false,
            tiered: false,
            has_standby: false,
            transactional: seed % 4 == 3,
            focus: random.pick([50, 50, 90]),
            consent: random.pick([0, 50, 100]),
            haste: random.pick([0, 30, 80]),
            random,
        };
        scenario.compacted = scenario.uses(Operation::Clean);
        scenario
    }

    /// Only two clusters, without steps.
    pub(crate) fn of_clusters(topologies: [Topology; 2], configs: [String; 2]) -> Self {
        Self {
            topologies,
            configs,
            weights: Vec::new(),
            ..Self::new(0, false)
        }
    }

    /// The same steps, with an archive and tiering on both clusters.
    #[must_use]
    pub fn with_tiering(self, tiered: bool) -> Self {
        Self { tiered, ..self }
    }

    /// Whether the sequence may contain this operation.
    pub(crate) fn uses(&self, operation: Operation) -> bool {
        self.weights.iter().any(|(used, _)| *used == operation)
    }

    pub(crate) fn topic_configs(&self) -> &'static [(&'static str, &'static str)] {
        match self.compacted {
            false if self.tiered => &[("remote.storage.enable", "true"), ("segment.ms", "200")],
            false => &[],
            true => &[
                ("cleanup.policy", "compact"),
                ("segment.ms", "200"),
                ("delete.retention.ms", "1000"),
                ("min.cleanable.dirty.ratio", "0"),
            ],
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b] = self.topologies;
        writeln!(f, "A: {a:?}\nB: {b:?}")?;
        write!(
            f,
            "partitions: {}, compacted: {}, tiered: {}",
            self.partitions, self.compacted, self.tiered
        )
    }
}
