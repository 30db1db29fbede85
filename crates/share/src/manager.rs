//! The share sessions and share partitions of a broker, and the timer that maintains them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_metadata::group_config::{GroupDefaults, ShareSettings};
use tarn_replica::{Partition, ReplicaManager};
use tarn_share_state::StateClient;
use tarn_wire::Str;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::PartitionKey;
use crate::partition::SharePartition;
use crate::session::{Member, Sessions};
use crate::stats::ShareStats;
use crate::store::{Backend, Store, TimestampSearch};

/// The precision of lock expiry.
const TICK: Duration = Duration::from_millis(250);

/// What a [`ShareManager`] is built from.
pub struct ShareParts {
    /// The broker's group configs.
    pub defaults: GroupDefaults,
    /// The broker's partitions.
    pub replicas: Arc<ReplicaManager>,
    /// Reaches the share coordinators.
    pub client: StateClient,
    /// For `share.auto.offset.reset=by_duration`.
    pub search: TimestampSearch,
    /// Ends all waits and tasks.
    pub stop: CancellationToken,
}

/// Serves share consumers.
pub struct ShareManager {
    pub(crate) defaults: GroupDefaults,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) sessions: Mutex<Sessions>,
    pub(crate) stop: CancellationToken,
    backend: Arc<Backend>,
    groups: Mutex<HashMap<Str, HashMap<PartitionKey, Arc<SharePartition>>>>,
    /// Restarts the timer, which stops while there are no share partitions.
    added: Notify,
    connections: AtomicU64,
}

/// Belongs to a client connection. Dropping it closes the connection's share sessions.
#[derive(Debug, Default)]
pub struct Connection(OnceLock<(Weak<ShareManager>, u64)>);

impl Connection {
    pub(crate) fn id(&self, manager: &Arc<ShareManager>) -> u64 {
        let next = || manager.connections.fetch_add(1, Ordering::Relaxed);
        self.0.get_or_init(|| (Arc::downgrade(manager), next())).1
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some((manager, id)) = self.0.get()
            && let Some(manager) = manager.upgrade()
        {
            let members = manager.sessions.lock().disconnect(*id);
            members.iter().for_each(|member| manager.release(member));
        }
    }
}

impl ShareManager {
    /// Starts the timer, which runs until `parts.stop`.
    pub fn start(parts: ShareParts) -> Arc<ShareManager> {
        let manager = Arc::new(ShareManager {
            sessions: Mutex::new(Sessions::new(parts.defaults.share.max_share_sessions)),
            defaults: parts.defaults,
            replicas: parts.replicas,
            stop: parts.stop,
            backend: Arc::new(Backend {
                client: parts.client,
                search: parts.search,
                stats: ShareStats::default(),
            }),
            groups: Mutex::default(),
            added: Notify::new(),
            connections: AtomicU64::new(0),
        });
        let this = manager.clone();
        tokio::spawn(async move { this.stop.run_until_cancelled(this.maintain()).await });
        manager
    }

    /// The counters.
    pub fn stats(&self) -> &ShareStats {
        &self.backend.stats
    }

    /// The number of share sessions.
    pub fn session_count(&self) -> usize {
        self.sessions.lock().count()
    }

    /// The number of share partitions in memory.
    pub fn partition_count(&self) -> usize {
        self.groups.lock().values().map(HashMap::len).sum()
    }

    /// The number of records that consumers hold.
    pub fn locked_records(&self) -> i64 {
        self.all().iter().map(|it| it.locked_records()).sum()
    }

    fn all(&self) -> Vec<Arc<SharePartition>> {
        let groups = self.groups.lock();
        groups.values().flat_map(HashMap::values).cloned().collect()
    }

    pub(crate) fn find(&self, group: &Str, key: &PartitionKey) -> Option<Arc<SharePartition>> {
        self.groups.lock().get(group)?.get(key).cloned()
    }

    pub(crate) fn find_or_add(
        &self,
        group: &Str,
        replica: Arc<Partition>,
        settings: ShareSettings,
    ) -> Arc<SharePartition> {
        let key = (replica.topic_id(), replica.index());
        let mut groups = self.groups.lock();
        let partitions = groups.entry(group.clone()).or_default();
        match partitions.get(&key) {
            Some(found) if Arc::ptr_eq(found.replica(), &replica) => return found.clone(),
            Some(of_removed_replica) => of_removed_replica.close(),
            None => {}
        }
        let store = Store {
            backend: self.backend.clone(),
            group: group.clone(),
            replica,
        };
        let added = SharePartition::new(store, settings, self.stop.clone());
        partitions.insert(key, added.clone());
        self.added.notify_one();
        added
    }

    /// Releases all records of a member.
    pub(crate) fn release(&self, member: &Member) {
        let groups = self.groups.lock();
        let partitions = groups.get(&member.group).into_iter();
        let partitions: Vec<_> = partitions.flat_map(HashMap::values).cloned().collect();
        drop(groups);
        for partition in partitions {
            partition.release(&member.id);
        }
    }

    async fn maintain(&self) {
        loop {
            if self.groups.lock().is_empty() {
                self.added.notified().await;
            }
            tokio::time::sleep(TICK).await;
            let now = Instant::now();
            self.evict(now);
            for partition in self.all() {
                partition.tick(now);
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    fn evict(&self, now: Instant) {
        let is_enabled = self.defaults.share_enabled(&self.replicas.image());
        let is_obsolete = |partition: &Arc<SharePartition>| {
            let is_unused = Arc::strong_count(partition) == 1 && partition.is_idle(now);
            is_unused || !is_enabled || !partition.replica().is_leader()
        };
        self.groups.lock().retain(|_, partitions| {
            let evicted = partitions.extract_if(|_, partition| is_obsolete(partition));
            evicted.for_each(|(_, partition)| partition.close());
            !partitions.is_empty()
        });
    }
}
