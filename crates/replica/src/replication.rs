//! Replication between brokers: the fetchers of the partitions that this broker follows, found from
//! the metadata, and the task that keeps the ISR of those that it leads.
//!
//! Not here: what a leader or a follower does with one partition (`partition/leader.rs`,
//! `partition/follower.rs`), the engine that fetches (`tarn_fetch`).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tarn_client::{ClientError, ConnectionOptions};
use tarn_fetch::{Ended, FetcherKey, FetcherManager, Outcome, Placement};
use tarn_types::{NodeId, defaults};
use tarn_wire::Str;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use crate::health::Reporter;
use crate::isr::{IsrProposer, IsrWriter};
use crate::manager::ReplicaManager;
use crate::partition::Partition;

mod lost;
mod policy;

pub(crate) use lost::LostLeaders;
use policy::FetcherError;
pub use policy::FollowerPolicy;

/// The first pause before a broker is connected to again.
const RECONNECT_FIRST: Duration = Duration::from_millis(20);
/// The fetchers of a small broker are compared with the metadata so often, whatever was heard.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
/// The same on the only broker of a cluster, which has nothing to follow.
const COMPARE_ALONE_EVERY: Duration = Duration::from_secs(60);

/// A comparison has every request rebuilt, so the pause grows with each thousand partitions.
fn compare_every(followed: usize) -> Duration {
    let thousands = u32::try_from(followed / 1_000).unwrap_or(u32::MAX);
    COMPARE_EVERY
        .saturating_mul(thousands)
        .clamp(COMPARE_EVERY, COMPARE_ALONE_EVERY)
}

/// Settings of followers. The defaults are Kafka's.
#[derive(Clone, Debug)]
pub struct ReplicationConfig {
    /// Name of the listener between brokers, as they register it.
    pub listener: Str,
    /// How brokers are connected to; the client id is chosen here.
    pub connection: ConnectionOptions,
    /// `num.replica.fetchers`: for each broker.
    pub fetchers: i32,
    /// `replica.fetch.max.bytes`: for each partition.
    pub partition_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`; `None` if not set, which lets responses grow.
    pub response_bytes_max: Option<i32>,
    /// `replica.fetch.wait.max.ms`.
    pub wait_ms_max: i32,
    /// `replica.fetch.min.bytes`.
    pub min_bytes: i32,
    /// `replica.fetch.backoff.ms`: the longest pause after an error. The first ones are shorter.
    pub backoff: Duration,
}

impl Default for ReplicationConfig {
    fn default() -> Self {
        ReplicationConfig {
            listener: Str::from_static("PLAINTEXT"),
            connection: ConnectionOptions::default(),
            fetchers: defaults::NUM_REPLICA_FETCHERS,
            partition_bytes_max: defaults::REPLICA_FETCH_MAX_BYTES,
            response_bytes_max: None,
            wait_ms_max: defaults::REPLICA_FETCH_WAIT_MAX_MS,
            min_bytes: defaults::REPLICA_FETCH_MIN_BYTES,
            backoff: Duration::from_millis(defaults::REPLICA_FETCH_BACKOFF_MS),
        }
    }
}

impl ReplicaManager {
    /// Begins to follow other leaders, and to keep the ISR of the partitions led here. Call it
    /// once, when this broker is registered under `broker_epoch`; without it nothing is replicated.
    pub fn start_replication(
        self: &Arc<Self>,
        config: ReplicationConfig,
        broker_epoch: i64,
        isr: Arc<dyn IsrWriter>,
    ) {
        self.set_broker_epoch(broker_epoch);
        self.keep_isr(isr);
        let followers = Followers {
            manager: self.clone(),
            policy: self.follower_policy(config),
            fetchers: FetcherManager::default(),
            broker_epochs: HashMap::new(),
            refusal_told_at: None,
        };
        self.tasks.spawn(followers.run());
    }

    /// Begins to keep the ISR of the partitions led here, and to report the replicas here.
    pub fn keep_isr(self: &Arc<Self>, isr: Arc<dyn IsrWriter>) {
        // A second call is a defect of the server; the first writer stays.
        let _ = self.isr_writer.set(isr.clone());
        let reports = Reporter::new(self.clone(), isr.clone()).run();
        self.tasks
            .spawn(self.cancel.clone().run_until_cancelled_owned(reports));
        let epoch = self.broker_epoch.clone();
        self.tasks
            .spawn(IsrProposer::new(self.clone(), epoch, isr).run());
    }

    /// What this broker asks other leaders for, and makes of their answers.
    pub fn follower_policy(&self, config: ReplicationConfig) -> Arc<FollowerPolicy> {
        Arc::new(FollowerPolicy {
            config,
            shared: self.shared.clone(),
            dirs: self.log_dirs().iter().map(Arc::downgrade).collect(),
            broker_epoch: self.broker_epoch.clone(),
        })
    }

    /// This process was registered anew.
    pub fn set_broker_epoch(&self, epoch: i64) {
        self.broker_epoch.store(epoch, Ordering::Release);
    }

    /// Leaders that hung up a moment ago, before the metadata says that they are gone.
    pub fn lost_leaders(&self) -> Vec<NodeId> {
        self.shared.lost_leaders.at(Instant::now())
    }
}

/// How often the log says that TLS or the login fails; unlike a dead leader, nothing else tells it.
const REFUSAL_TOLD_EVERY: Duration = Duration::from_secs(60);

/// When the fetchers are compared with the metadata again if there is no news.
enum Comparison {
    At(Instant),
    /// Once a partition has been added or replaced, which is checked at this interval.
    AfterInsertion {
        seen: u64,
        every: Duration,
    },
}

impl Comparison {
    async fn wait(self, manager: &ReplicaManager) {
        match self {
            Comparison::At(at) => tokio::time::sleep_until(at).await,
            Comparison::AfterInsertion { seen, every } => {
                tokio::time::sleep(every).await;
                while manager.hosted.insertions() == seen {
                    tokio::time::sleep(every).await;
                }
            }
        }
    }
}

/// The task that keeps the fetchers in line with the metadata.
struct Followers {
    /// When the log last said that a leader and this broker do not trust each other.
    refusal_told_at: Option<Instant>,
    manager: Arc<ReplicaManager>,
    policy: Arc<FollowerPolicy>,
    fetchers: FetcherManager<FollowerPolicy>,
    /// Epochs of the brokers that are fetched from: a new one was started again.
    broker_epochs: HashMap<NodeId, i64>,
}

impl Followers {
    async fn run(mut self) {
        let cancel = self.manager.cancel.clone();
        cancel
            .run_until_cancelled(async {
                loop {
                    let next = self.assign();
                    let manager = &self.manager;
                    tokio::select! {
                        () = manager.next_pass(&manager.roles_changed) => {}
                        ended = self.fetchers.ended() => self.ended(ended),
                        () = next.wait(manager) => {}
                    }
                }
            })
            .await;
        self.fetchers.shutdown().await;
    }

    /// Has everything fetched that this broker follows. Gives the time of the next comparison.
    fn assign(&mut self) -> Comparison {
        let seen = self.manager.hosted.insertions();
        let mut followed = self.manager.hosted.online();
        followed.retain(|partition| partition.followed().is_some());
        let placement = Placement::new(&followed, self.policy.config.fetchers);
        let mut groups: BTreeMap<FetcherKey, Vec<Arc<Partition>>> = BTreeMap::new();
        for partition in followed {
            if let Some((leader, _)) = partition.followed() {
                let key = placement.fetcher(&*partition, leader);
                groups.entry(key).or_default().push(partition);
            }
        }
        self.greet(groups.keys().map(|key| key.broker));
        let is_alone = groups.is_empty() && self.manager.image().brokers().len() == 1;
        let every = if is_alone {
            COMPARE_ALONE_EVERY
        } else {
            compare_every(groups.values().map(Vec::len).sum())
        };
        let latest = Instant::now() + every;
        match self.fetchers.assign(&self.policy, groups) {
            Some(retry_at) => Comparison::At(retry_at.min(latest)),
            None if every > COMPARE_EVERY => Comparison::AfterInsertion { seen, every },
            None => Comparison::At(latest),
        }
    }

    /// A broker that registered again is tried at once.
    fn greet(&mut self, brokers: impl Iterator<Item = NodeId>) {
        let image = self.manager.image();
        for id in brokers {
            let epoch = image.broker(id).map_or(-1, |broker| broker.epoch);
            if self.broker_epochs.insert(id, epoch) != Some(epoch) {
                self.fetchers.resume(id);
            }
        }
    }

    fn ended(&mut self, ended: Ended<FollowerPolicy>) {
        let broker = ended.key.broker;
        if let Outcome::Ended(end) = &ended.outcome
            && let Some(FetcherError::Client(ClientError::Closed { .. })) = &end.error
        {
            let lost = &self.manager.shared.lost_leaders;
            lost.hung_up(broker, Instant::now());
        }
        match ended.outcome {
            Outcome::Panicked => {
                error!(broker = broker.0, "a replica fetcher panicked");
            }
            Outcome::Ended(end) => match end.error {
                None => return,
                Some(error) if end.answered => warn!(
                    broker = broker.0,
                    "the leader stopped responding to replica fetches: {error}"
                ),
                Some(FetcherError::Client(
                    error @ (ClientError::Tls { .. } | ClientError::Login { .. }),
                )) if self
                    .refusal_told_at
                    .is_none_or(|at| at.elapsed() > REFUSAL_TOLD_EVERY) =>
                {
                    self.refusal_told_at = Some(Instant::now());
                    warn!(broker = broker.0, "replica fetch failed; retrying: {error}");
                }
                Some(error) => debug!(broker = broker.0, "no response to a replica fetch: {error}"),
            },
        }
        let max = self.policy.config.backoff;
        self.fetchers.pause_up_to(broker, RECONNECT_FIRST, max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_followed_partitions_are_compared_less_often() {
        for (followed, seconds) in [(0, 5), (1_999, 5), (4_000, 20), (13_000, 60)] {
            assert_eq!(compare_every(followed).as_secs(), seconds);
        }
    }
}
