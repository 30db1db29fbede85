//! The brokers of a source, the nodes that mirror them, and the link between them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_fetch::{FetchedPartition, FetcherKey, FetcherManager, SharedRate, Throttle};
use tarn_types::NodeId;
use tokio::time::Instant;

use super::Random;
use super::mirror::{Mirror, Partition};
use super::quota::{Quota, Rule};
use super::source::{Broker, Link, Log};

/// The partitions of one kind on one broker, and the average size of their batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Topic {
    pub(super) partitions: u32,
    pub(super) batch_bytes: usize,
    pub(super) is_uneven: bool,
}

impl Topic {
    pub(super) fn drawn(random: &mut Random, partitions: &[u32]) -> Topic {
        let is_uneven = random.pick(&[false, true]);
        let largest = if is_uneven { 770_000 } else { 1_000_000 };
        Topic {
            partitions: random.pick(partitions),
            batch_bytes: random.pick(&[16_000, 50_000, 200_000, 550_000, largest]),
            is_uneven,
        }
    }

    fn log(self, number: u32) -> Log {
        Log {
            broker: 0,
            node: 0,
            batch_bytes: self.batch_bytes,
            uneven_from: self.is_uneven.then_some(number as usize),
            old_batches: 0,
            writes: None,
        }
    }

    /// Partitions that are written in turn from now on.
    pub(super) fn live(self, bytes_per_second: f64) -> impl Iterator<Item = Log> {
        let apart = Duration::from_secs_f64(self.batch_bytes as f64 / bytes_per_second);
        (1..=self.partitions).map(move |turn| Log {
            writes: Some((Instant::now() + apart * turn, apart * self.partitions)),
            ..self.log(turn)
        })
    }

    pub(super) fn backlog(self, bytes: f64) -> impl Iterator<Item = Log> {
        let batches = (bytes / self.batch_bytes as f64) as u32;
        (0..self.partitions).map(move |number| Log {
            old_batches: ((batches + number) / self.partitions).into(),
            ..self.log(number)
        })
    }
}

/// What both sides have beside their limits and their topics.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) brokers: usize,
    pub(super) nodes: usize,
    pub(super) fetchers: i32,
    pub(super) round_trip_ms: u64,
    pub(super) linger_ms: u64,
}

impl Setup {
    pub(super) fn drawn(random: &mut Random) -> Setup {
        Setup {
            brokers: random.pick(&[1, 1, 2, 3]),
            nodes: random.pick(&[1, 2, 3, 3]),
            fetchers: random.pick(&[1, 2, 2, 4]),
            round_trip_ms: random.pick(&[0, 4, 30, 70]),
            linger_ms: random.pick(&[0, 25, 250]),
        }
    }
}

/// In bytes per second.
pub(super) struct Limits {
    pub(super) link: f64,
    pub(super) throttle: Option<f64>,
    /// By broker.
    pub(super) quotas: Vec<Option<Rule>>,
}

pub(super) struct Site {
    pub(super) brokers: Vec<Arc<Broker>>,
    pub(super) live: Vec<Arc<Partition>>,
    pub(super) backlog: Vec<Arc<Partition>>,
    nodes: Vec<(Arc<Mirror>, FetcherManager<Mirror>)>,
    fetchers: i32,
}

impl Site {
    /// Begins to mirror the live partitions.
    pub(super) async fn start(setup: Setup, limits: Limits, logs: &[Log]) -> Site {
        let link = Link::start(Duration::from_millis(setup.round_trip_ms), limits.link);
        let mut brokers = Vec::new();
        for rule in limits.quotas {
            brokers.push(Broker::start(logs, &link, rule.map(Quota::new)).await);
        }
        let node = |_| {
            let link = SharedRate::default();
            let with_rate = |it: &Arc<Broker>| (it.clone(), link.on_same_link());
            let throttle = |rate| Throttle::new(rate as i64, Instant::now());
            let mirror = Mirror {
                brokers: brokers.iter().map(with_rate).collect(),
                linger: Duration::from_millis(setup.linger_ms),
                throttle: limits.throttle.map(throttle),
            };
            (Arc::new(mirror), FetcherManager::default())
        };
        let all = (0..).zip(logs).map(|(at, log)| Partition::new(at, *log));
        let (live, backlog) = all.partition(|it| it.log.writes.is_some());
        let mut site = Site {
            nodes: (0..setup.nodes).map(node).collect(),
            brokers,
            live,
            backlog,
            fetchers: setup.fetchers,
        };
        // A mirror that keeps up uses one fetcher.
        site.assign(&site.live.clone(), 1);
        site
    }

    pub(super) fn add_backlog(&mut self) {
        self.assign(&[&self.live[..], &self.backlog].concat(), self.fetchers);
    }

    pub(super) async fn stop(&mut self) {
        for (_, fetchers) in &mut self.nodes {
            fetchers.shutdown().await;
        }
    }

    fn assign(&mut self, all: &[Arc<Partition>], fetchers: i32) {
        for (node, (mirror, manager)) in self.nodes.iter_mut().enumerate() {
            let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for partition in all.iter().filter(|it| it.log.node == node) {
                let key = FetcherKey {
                    broker: NodeId(partition.log.broker as i32),
                    index: partition.partition() % fetchers,
                };
                groups.entry(key).or_default().push(partition.clone());
            }
            manager.assign(mirror, groups);
        }
    }
}

pub(super) fn in_virtual_time<T>(run: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().unwrap();
    runtime.block_on(run)
}
