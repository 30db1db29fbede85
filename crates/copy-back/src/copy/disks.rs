//! The free space of the cluster that gets the records: whether a copy fits, and the guard that
//! stops a copy before a disk is full. Changes nothing.
//!
//! Guards M-44.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;
use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, Result};
use tarn_client::operations::{DiskSpace, LogDir};
use tarn_client::{Cluster, text_cut};
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tokio::sync::Mutex;

const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// A twentieth of a disk stays free, or this much of a larger disk.
const RESERVE_BYTES_MAX: i64 = 256 << 20;
/// What a copy writes before the guard first reads the free space. The plan has left more.
const FIRST_ALLOWANCE_BYTES: i64 = 1 << 20;
const ALLOWANCE_BYTES_MAX: i64 = 256 << 20;
/// Other topics fill the disks too, so an allowance expires.
const ALLOWANCE_TIME: Duration = Duration::from_secs(30);

/// A log directory whose free space is known.
struct Disk {
    broker: NodeId,
    path: String,
    space: DiskSpace,
    /// The size of each selected partition that has a replica here.
    sizes: BTreeMap<Key, i64>,
}

impl Disk {
    fn reserved_bytes(&self) -> i64 {
        (self.space.total_bytes / 20).min(RESERVE_BYTES_MAX)
    }

    fn spare_bytes(&self) -> i64 {
        (self.space.usable_bytes - self.reserved_bytes()).max(0)
    }
}

/// What a copy adds to a disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Growth {
    /// If retention deletes nothing during the copy.
    pub(crate) peak_bytes: i64,
    /// What is known to remain after the next retention check. Only this part rejects a plan.
    pub(crate) lasting_bytes: i64,
}

impl Growth {
    pub(crate) fn include(&mut self, other: Growth) {
        self.peak_bytes = self.peak_bytes.saturating_add(other.peak_bytes);
        self.lasting_bytes = self.lasting_bytes.saturating_add(other.lasting_bytes);
    }
}

/// What a copy needs of one log directory of Kafka. Each replica counts in its own directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskUse {
    /// The ID of the broker.
    pub broker: i32,
    /// The path on the broker.
    pub directory: String,
    /// The growth, with a margin for indexes, if retention deletes nothing during the copy.
    pub peak_bytes: i64,
    /// The part of that growth that is known to remain after the next retention check.
    pub lasting_bytes: i64,
    /// The free space that Kafka reports.
    pub usable_bytes: i64,
    /// The part of the free space that a copy never uses.
    pub reserved_bytes: i64,
}

impl DiskUse {
    pub(crate) fn has_room_for(&self, bytes: i64) -> bool {
        bytes <= self.usable_bytes - self.reserved_bytes
    }
}

/// The log directories of all running brokers.
#[derive(Default)]
pub(crate) struct Disks {
    known: Vec<Disk>,
    /// The size of the largest replica of each partition, without its remote segments.
    pub(crate) sizes: BTreeMap<Key, i64>,
    /// The brokers whose free space is unknown, by the reason.
    pub(crate) unknown: BTreeMap<String, Vec<NodeId>>,
}

impl Disks {
    /// Sends one request to each broker. A failure only makes the space of that broker unknown.
    pub(crate) async fn read(cluster: &Cluster, keys: &[Key]) -> Disks {
        let brokers = Vec::from_iter(cluster.view().brokers.into_keys());
        let mut requests = Vec::new();
        for broker in &brokers {
            requests.push(describe(cluster, *broker, keys));
        }
        let responses = join_all(requests).await;
        let mut disks = Disks::default();
        for (broker, response) in brokers.into_iter().zip(responses) {
            match response {
                Ok(dirs) => disks.add(broker, dirs),
                Err(reason) => disks.unknown.entry(reason).or_default().push(broker),
            }
        }
        disks
    }

    pub(super) fn add(&mut self, broker: NodeId, dirs: Vec<LogDir>) {
        if dirs.is_empty() || dirs.iter().any(|dir| dir.space.is_none()) {
            let reason = "Kafka does not report it before version 3.3".to_owned();
            self.unknown.entry(reason).or_default().push(broker);
        }
        for dir in dirs {
            for (key, size) in &dir.sizes {
                let largest = self.sizes.entry(key.clone()).or_default();
                *largest = (*largest).max(*size);
            }
            if let Some(space) = dir.space {
                self.known.push(Disk {
                    broker,
                    path: text_cut(&dir.path).to_owned(),
                    space,
                    sizes: dir.sizes,
                });
            }
        }
    }

    /// The growth of all replicas of a partition that has yet to be created. Each broker whose
    /// space is unknown can take one replica, which then only counts for the peak.
    pub(crate) fn of_new_partition(&self, of_replica: Growth, replicas: usize) -> Growth {
        let unknown_brokers: usize = self.unknown.values().map(Vec::len).sum();
        let on_known = replicas.saturating_sub(unknown_brokers);
        Growth {
            peak_bytes: of_replica.peak_bytes.saturating_mul(replicas as i64),
            lasting_bytes: of_replica.lasting_bytes.saturating_mul(on_known as i64),
        }
    }

    /// The directories that grow. `placed` has the growth of one replica of each partition that
    /// exists. `unplaced` is that of all replicas that have yet to be created, which are assumed to
    /// be spread in proportion to the free space.
    pub(crate) fn uses(&self, placed: &BTreeMap<Key, Growth>, unplaced: Growth) -> Vec<DiskUse> {
        // A full cluster has no proportions, so every disk has a weight of at least 1.
        let weight = |disk: &Disk| i128::from(disk.spare_bytes()) + 1;
        let all_weights: i128 = self.known.iter().map(weight).sum();
        let with_indexes = |bytes: i64| bytes.saturating_add(bytes / 20);
        let mut uses = Vec::new();
        for disk in &self.known {
            let share = |bytes: i64| (i128::from(bytes) * weight(disk) / all_weights) as i64;
            let mut growth = Growth {
                peak_bytes: share(unplaced.peak_bytes),
                lasting_bytes: share(unplaced.lasting_bytes),
            };
            for key in disk.sizes.keys() {
                if let Some(of_replica) = placed.get(key) {
                    growth.include(*of_replica);
                }
            }
            if growth.peak_bytes > 0 {
                uses.push(DiskUse {
                    broker: disk.broker.0,
                    directory: disk.path.clone(),
                    peak_bytes: with_indexes(growth.peak_bytes),
                    lasting_bytes: with_indexes(growth.lasting_bytes),
                    usable_bytes: disk.space.usable_bytes,
                    reserved_bytes: disk.reserved_bytes(),
                });
            }
        }
        uses
    }

    /// How much may be written before the free space is read again. Fails if a disk with one of
    /// `keys` has no room for `bytes`.
    fn allowance(&self, keys: &[&Key], bytes: i64) -> Result<i64> {
        let mut allowance = ALLOWANCE_BYTES_MAX;
        for disk in self.known.iter().filter(|disk| !disk.sizes.is_empty()) {
            let is_written = keys.iter().any(|key| disk.sizes.contains_key(*key));
            if is_written && disk.spare_bytes() < bytes {
                return Err(AdminError::NotReached(format!(
                    "The copy has stopped before it fills a disk of its target: {} on broker {} \
                     has {} bytes free. Run the command again when that disk has more space",
                    disk.path, disk.broker, disk.space.usable_bytes
                )));
            }
            allowance = allowance.min(disk.spare_bytes() / 2);
        }
        Ok(allowance)
    }
}

/// The error is the reason why the space is unknown.
async fn describe(
    cluster: &Cluster,
    broker: NodeId,
    keys: &[Key],
) -> std::result::Result<Vec<LogDir>, String> {
    let request = async { cluster.broker(broker).await?.log_dirs(keys).await };
    match tokio::time::timeout(RESPONSE_WAIT, request).await {
        Ok(Ok(dirs)) => Ok(dirs),
        Ok(Err(error)) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            Err("the check needs DESCRIBE on the cluster".to_owned())
        }
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("the request timed out".to_owned()),
    }
}

/// What may be written without reading the free space.
struct Allowance {
    bytes: i64,
    granted_at: Instant,
}

/// Reads the free space during a copy, more often the less there is. All lanes share it.
pub(crate) struct DiskGuard {
    cluster: Cluster,
    keys: Vec<Key>,
    allowance: Mutex<Allowance>,
}

impl DiskGuard {
    pub(crate) fn new(cluster: Cluster, keys: Vec<Key>) -> DiskGuard {
        let allowance = Allowance {
            bytes: FIRST_ALLOWANCE_BYTES,
            granted_at: Instant::now(),
        };
        DiskGuard {
            cluster,
            keys,
            allowance: Mutex::new(allowance),
        }
    }

    /// Call it before appending a total of `bytes` to `keys`. Fails if that could fill a disk.
    pub(crate) async fn admit(&self, keys: &[&Key], bytes: i64) -> Result<()> {
        let mut allowance = self.allowance.lock().await;
        if allowance.bytes < bytes || allowance.granted_at.elapsed() >= ALLOWANCE_TIME {
            let disks = Disks::read(&self.cluster, &self.keys).await;
            allowance.bytes = disks.allowance(keys, bytes)?;
            allowance.granted_at = Instant::now();
        }
        allowance.bytes -= bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: i32) -> Key {
        ("t".into(), partition)
    }

    /// A disk of 10,000 bytes, of which 500 are reserved.
    fn dir(usable_bytes: i64, partitions: &[i32]) -> LogDir {
        LogDir {
            path: "/data".into(),
            space: Some(DiskSpace {
                total_bytes: 10_000,
                usable_bytes,
            }),
            sizes: partitions.iter().map(|index| (key(*index), 7)).collect(),
        }
    }

    /// One broker for each directory.
    fn disks(dirs: Vec<LogDir>) -> Disks {
        let mut disks = Disks::default();
        for (dir, broker) in dirs.into_iter().zip(1..) {
            disks.add(NodeId(broker), vec![dir]);
        }
        disks
    }

    fn growth(bytes: i64) -> Growth {
        Growth {
            peak_bytes: bytes,
            lasting_bytes: bytes,
        }
    }

    /// Each broker that grows, by how much, and whether that fits.
    fn outcome(uses: &[DiskUse]) -> Vec<(i32, i64, bool)> {
        let row = |disk: &DiskUse| {
            let bytes = disk.lasting_bytes;
            (disk.broker, bytes, disk.has_room_for(bytes))
        };
        uses.iter().map(row).collect()
    }

    #[test]
    fn each_replica_needs_room_in_its_own_directory() {
        let placed = BTreeMap::from([(key(0), growth(1_000)), (key(1), growth(3_000))]);
        let disks = disks(vec![
            dir(4_700, &[0, 1]),
            dir(4_699, &[0, 1]),
            dir(1_550, &[0]),
            dir(0, &[2]),
        ]);
        let expected = [(1, 4_200, true), (2, 4_200, false), (3, 1_050, true)];
        assert_eq!(outcome(&disks.uses(&placed, growth(0))), expected);
    }

    #[test]
    fn new_partitions_need_room_in_the_whole_cluster() {
        for (usable_bytes, bytes, fits) in [
            ([1_500, 3_500], 3_000, true),
            ([1_500, 3_500], 4_000, false),
            ([0, 0], 100, false),
        ] {
            let disks = disks(Vec::from(usable_bytes.map(|bytes| dir(bytes, &[]))));
            let found = outcome(&disks.uses(&BTreeMap::new(), growth(bytes)));
            assert_eq!([found[0].2, found[1].2], [fits; 2], "{found:?}");
        }
    }

    #[test]
    fn each_broker_whose_space_is_unknown_may_take_one_new_replica() {
        let unknown = || LogDir {
            space: None,
            ..dir(0, &[])
        };
        for (unknown_brokers, replicas, expected) in [
            (0, 1, (1, 2_100, false)),
            (1, 1, (1, 0, true)),
            (1, 2, (1, 2_100, false)),
            (2, 2, (1, 0, true)),
            (2, 3, (1, 2_100, false)),
        ] {
            let mut dirs = vec![dir(1_500, &[])];
            dirs.resize_with(1 + unknown_brokers, unknown);
            let disks = disks(dirs);
            let unplaced = disks.of_new_partition(growth(2_000), replicas);
            let uses = disks.uses(&BTreeMap::new(), unplaced);
            assert_eq!(outcome(&uses), [expected], "{unknown_brokers} {replicas}");
            assert_eq!(uses[0].peak_bytes, 2_100 * replicas as i64);
        }
    }

    #[test]
    fn unknown_space_is_named_and_stops_nothing() {
        let disks = disks(vec![LogDir {
            space: None,
            ..dir(0, &[0])
        }]);
        assert_eq!(Vec::from_iter(disks.unknown.values()), [&[NodeId(1)]]);
        assert_eq!(disks.sizes[&key(0)], 7);
        let placed = BTreeMap::from([(key(0), growth(1))]);
        assert!(disks.uses(&placed, growth(1)).is_empty());
        assert_eq!(
            disks.allowance(&[&key(0)], 1).ok(),
            Some(ALLOWANCE_BYTES_MAX)
        );
    }

    #[test]
    fn a_copy_stops_only_for_a_disk_that_it_writes_to() {
        let disks = disks(vec![dir(2_500, &[0]), dir(900, &[1]), dir(0, &[])]);
        for (partition, bytes, expected) in [
            (0, 2_000, Some(200)),
            (0, 2_001, None),
            (1, 400, Some(200)),
            (1, 401, None),
        ] {
            let allowance = disks.allowance(&[&key(partition)], bytes);
            assert_eq!(allowance.ok(), expected, "{partition} {bytes}");
        }
    }
}
