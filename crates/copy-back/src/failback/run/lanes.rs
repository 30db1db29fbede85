//! Divides the partitions among the lanes, and runs the copy loop of one lane.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_admin::brokers::{Brokers, Key, Result, Retry};
use tarn_wire::Str;

use crate::copy::disks::DiskGuard;
use crate::copy::lanes::{self, LANES, Meter};
use crate::failback::run::connections::Connections;
use crate::failback::run::copier::{Copier, FETCH_PARTITIONS, select};
use crate::failback::run::fence::Fence;
use crate::failback::run::partition::Partition;

/// If no partition has more to copy, one round is tried before more connections are opened.
const SMALL_OFFSETS_MAX: i64 = 100;

pub(crate) struct Lane {
    pub(crate) tarn: Brokers,
    pub(crate) kafka: Brokers,
    /// The group that holds the checkpoints.
    group: Str,
    fence: Arc<Fence>,
    disks: Arc<DiskGuard>,
    pub(crate) partitions: Vec<Partition>,
}

pub(crate) type Lanes = lanes::Lanes<Lane>;

impl Lanes {
    pub(crate) fn by_leader(
        mut partitions: Vec<Partition>,
        tarn: &Brokers,
        kafka: &Brokers,
        group: &Str,
        fence: &Arc<Fence>,
    ) -> Lanes {
        let keys = Vec::from_iter(partitions.iter().map(|partition| partition.key.clone()));
        let disks = Arc::new(DiskGuard::new(kafka.cluster.clone(), keys));
        let mut lanes = Vec::from_iter((0..LANES).map(|_| Lane {
            tarn: tarn.with_own_connections(),
            kafka: kafka.with_own_connections(),
            group: group.clone(),
            fence: fence.clone(),
            disks: disks.clone(),
            partitions: Vec::new(),
        }));
        partitions.sort_by_key(|it| it.state.next.offset - it.end);
        // Every connection keeps a buffer, so a lane uses as few of Kafka's brokers as it can.
        let mut by_leader: BTreeMap<_, Vec<Partition>> = BTreeMap::new();
        for it in partitions {
            let leader = kafka.leader(&it.key).ok();
            by_leader.entry(leader).or_default().push(it);
        }
        let each = LANES.div_ceil(by_leader.len().max(1));
        for (leader, led) in by_leader.into_values().enumerate() {
            for (index, partition) in led.into_iter().enumerate() {
                let lane = (leader * each + index % each) % LANES;
                lanes[lane].partitions.push(partition);
            }
        }
        lanes.retain(|it| !it.partitions.is_empty());
        for lane in &mut lanes {
            lane.partitions.sort_by(|a, b| a.key.cmp(&b.key));
        }
        Lanes::new(lanes)
    }

    /// Fails if another producer has written to Kafka since the survey.
    pub(crate) async fn check_only_writer(&self) -> Result<()> {
        let check = self.each(|mut lane| async move {
            lane.read_new().await?;
            lane.check_only_writer()
        });
        check.await.map(drop)
    }

    pub(crate) async fn is_behind(&self) -> bool {
        let is_behind = self.map(|partition| partition.is_behind()).await;
        is_behind.into_values().any(|is_behind| is_behind)
    }

    /// The partitions of which nothing more is copied.
    pub(crate) async fn left(&self) -> BTreeSet<Key> {
        let left = self.filter_map(|partition| partition.is_left().then_some(()));
        left.await.into_keys().collect()
    }

    /// Stores the checkpoints of all partitions.
    pub(crate) async fn save(&self) -> Result<()> {
        let save = self.each(|mut lane| async move {
            let checkpoint = |it: &Partition| (it.key.clone(), it.state.to_commit());
            let checkpoints = lane.partitions.iter().map(checkpoint).collect();
            let (copier, _) = lane.split();
            copier.store(&checkpoints).await
        });
        save.await.map(drop)
    }

    /// Applies `see` to every partition.
    pub(crate) async fn map<T>(
        &self,
        mut see: impl FnMut(&mut Partition) -> T,
    ) -> BTreeMap<Key, T> {
        let mut results = BTreeMap::new();
        for mut lane in self.lock_all().await {
            for partition in &mut lane.partitions {
                results.insert(partition.key.clone(), see(partition));
            }
        }
        results
    }

    pub(crate) async fn filter_map<T>(
        &self,
        see: impl Fn(&Partition) -> Option<T>,
    ) -> BTreeMap<Key, T> {
        let all = self.map(|partition| see(partition)).await.into_iter();
        all.filter_map(|(key, found)| Some((key, found?))).collect()
    }
}

impl Lane {
    /// Its connections and its partitions.
    pub(crate) fn split(&mut self) -> (Copier<'_>, Vec<&mut Partition>) {
        let copier = Copier {
            tarn: &self.tarn,
            kafka: &self.kafka,
            group: &self.group,
            fence: &self.fence,
            disks: &self.disks,
        };
        (copier, self.partitions.iter_mut().collect())
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        self.partitions.iter().map(|it| it.key.clone()).collect()
    }

    /// Reads what Kafka has appended to any partition that is still copied.
    pub(crate) async fn read_new(&mut self) -> Result<()> {
        let ends = self.kafka.replicated_ends(&self.keys()).await?;
        let (copier, mut partitions) = self.split();
        let moved = select(&mut partitions, |index, partition| {
            !partition.is_left() && ends[index] != partition.state.kafka_next.get()
        });
        copier.read_back(moved).await
    }

    pub(crate) fn check_only_writer(&self) -> Result<()> {
        let mut partitions = self.partitions.iter().filter(|it| !it.is_left());
        partitions.try_for_each(Partition::check_only_writer)
    }

    /// Copies each partition up to its `end`.
    pub(crate) async fn copy(&mut self, meter: &Meter) -> Result<()> {
        self.check_only_writer()?;
        let (copier, mut partitions) = self.split();
        // An earlier run may have been killed with a batch in flight for these partitions.
        let mut in_doubt = select(&mut partitions, |_, partition| {
            !partition.is_left() && partition.state.intent.is_some()
        });
        copier.settle(&mut in_doubt).await?;
        let mut retry = Retry::new(copier.kafka.retry_limit);
        let mut connections = Connections::new(copier);
        let mut is_small = partitions.iter().all(|partition| {
            partition.used_offsets(partition.state.next.offset..partition.end) <= SMALL_OFFSETS_MAX
        });
        loop {
            partitions.retain(|partition| partition.is_behind());
            let Some(behind) = partitions.chunks_mut(FETCH_PARTITIONS).next() else {
                return Ok(());
            };
            let before = sum_of_offsets(behind);
            let before_on_kafka = sum_on_kafka(behind);
            let is_single = is_small || connections.is_single();
            let outcome = match is_small {
                true => copier.round(behind).await,
                false => connections.round(behind).await,
            };
            // The time for retries begins once nothing advances and fewer connections cannot help.
            if outcome.is_ok() || !is_single || sum_on_kafka(behind) != before_on_kafka {
                retry = Retry::new(copier.kafka.retry_limit);
            }
            if let Err(error) = outcome {
                retry.after(error).await?;
                copier.kafka.refresh().await;
                // Kafka may have appended a batch whose request has failed.
                copier.settle(behind).await?;
            }
            is_small &= !behind.iter().any(|partition| partition.is_behind());
            meter.advance(sum_of_offsets(behind).wrapping_sub(before));
        }
    }
}

fn sum_on_kafka(partitions: &[&mut Partition]) -> i64 {
    let offsets = partitions
        .iter()
        .map(|partition| partition.state.kafka_next.get());
    offsets.fold(0, i64::wrapping_add)
}

fn sum_of_offsets(partitions: &[&mut Partition]) -> u64 {
    let offsets = partitions
        .iter()
        .map(|partition| partition.used_offsets(0..partition.state.next.offset));
    offsets.fold(0, u64::wrapping_add_signed)
}
