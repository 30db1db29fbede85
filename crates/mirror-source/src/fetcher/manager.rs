//! The task of one mirror that places partitions on fetchers: finds their leaders, keeps a fetcher
//! for each (source broker, index), and starts again what ended. Every pass visits all partitions,
//! so a missed event costs one pass and never a partition.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_client::MetadataTopics;
use tarn_fetch::{Ended, FetcherEnd, FetcherKey, FetcherManager, Outcome, Pause, Placement};
use tarn_mirror_model::partition::FailureKind;
use tarn_mirror_model::task::{Task, rest_after_pass};
use tarn_types::{NodeId, defaults, now_ms};
use tarn_wire::Str;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::checks::{self, Turn};
use super::demand::{Demand, may_use_one_fetcher};
use super::mirror::MirrorPlane;
use super::partition_state::PartitionFetchState;
use super::policy::MirrorPolicy;
use super::{ends, read_replica};
use crate::seam::{FetchFailure, Reachability, SourceTopic};
use crate::source::{AskError, FetcherError, SourceClient, source_topic};

/// How often partitions that are not open here yet are opened again.
const RESOLVE_EVERY: Duration = Duration::from_millis(200);
/// How often `mirror.disconnect.fail.after.ms` is checked.
const DISCONNECT_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Topics in one Metadata.
const NAMES_CHUNK: usize = 1_000;

/// Keeps a fetcher manager running until the mirror is cancelled; partitions say so after one that
/// panicked.
pub(super) async fn keep(mirror: Arc<MirrorPlane>) {
    let mut is_first = true;
    let cancel = mirror.cancel.clone();
    let begin = move || {
        if !std::mem::take(&mut is_first) {
            let text = "the fetcher manager panicked and is restarting; this is a bug (see the \
                broker log)";
            for partition in mirror.partitions() {
                partition.tracker.lock().set_error(text, now_ms());
            }
        }
        MirrorFetcherManager::new(mirror.clone()).run()
    };
    Task::new("fetcher-manager", cancel).supervise(begin).await;
}

/// The fetcher manager's own state; nothing of it is needed after the task ends.
struct MirrorFetcherManager {
    mirror: Arc<MirrorPlane>,
    source: Arc<SourceClient>,
    generation: u64,
    rebootstraps: usize,
    policy: Arc<MirrorPolicy>,
    fetchers: FetcherManager<MirrorPolicy>,
    is_demand_low: bool,
    /// Comparisons that are under way.
    asking: JoinSet<()>,
    metadata: Pause,
}

impl MirrorFetcherManager {
    fn new(mirror: Arc<MirrorPlane>) -> MirrorFetcherManager {
        let source = mirror.source();
        MirrorFetcherManager {
            metadata: Pause::new(first_pause(&mirror)),
            policy: MirrorPolicy::new(mirror.clone(), source.clone()),
            source,
            generation: mirror.generation(),
            rebootstraps: 0,
            mirror,
            fetchers: FetcherManager::default(),
            is_demand_low: false,
            asking: JoinSet::new(),
        }
    }

    /// Runs until the mirror is cancelled. All fetchers end with it.
    async fn run(mut self) {
        let cancel = self.mirror.cancel.clone();
        tokio::select! {
            () = cancel.cancelled() => {}
            () = ends::keep_fresh(self.mirror.clone()) => {}
            () = self.passes() => {}
        }
        self.source.close_pools();
        self.fetchers.shutdown().await;
        self.asking.shutdown().await;
    }

    async fn passes(&mut self) {
        loop {
            let until = self.pass().await;
            let partitions = self.mirror.assigned.lock().len();
            rest_after_pass(partitions).await;
            let sleep = async {
                match until {
                    Some(until) => tokio::time::sleep_until(until).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.mirror.woken() => {}
                ended = self.fetchers.ended() => self.fetcher_ended(ended),
                Some(_) = self.asking.join_next() => {}
                () = sleep => {}
            }
        }
    }

    /// Visits all partitions once; gives the time of the next pass, if one is due by itself.
    async fn pass(&mut self) -> Option<Instant> {
        if self.generation != self.mirror.generation() {
            self.start_over().await;
        }
        if let Some(until) = self.mirror.wrong_cluster_until() {
            self.fetchers.stop();
            return Some(until);
        }
        let unresolved = self.open_partitions();
        let partitions: Vec<Arc<PartitionFetchState>> = self
            .mirror
            .partitions()
            .into_iter()
            .filter(|s| s.is_live())
            .collect();
        let mut next: Option<Instant> = unresolved.then(|| Instant::now() + RESOLVE_EVERY);
        let mut at = |when: Instant| next = Some(next.map_or(when, |n| n.min(when)));
        let refreshed = self.mirror.take_log_ends_due();
        if refreshed {
            // The source answered somebody: no need to wait before it is asked.
            self.metadata.succeeded();
        }
        if let Some(when) = self.find_leaders(&partitions).await {
            at(when);
        }
        let rebootstraps = self.source.cluster().map_or(0, |it| it.rebootstraps());
        if std::mem::replace(&mut self.rebootstraps, rebootstraps) < rebootstraps {
            self.start_over().await;
            return Some(Instant::now() + first_pause(&self.mirror));
        }
        if let Some(when) = self.check_content(&partitions) {
            at(when);
        }
        let uses_followers = partitions
            .iter()
            .any(|p| p.with(|s| s.read_replica.is_some()));
        if uses_followers {
            at(Instant::now() + read_replica::CHECK_EVERY);
        }
        if refreshed || uses_followers {
            self.mirror.ends_wanted.notify_one();
        }
        if let Some(when) = self.review_demand(&partitions) {
            at(when);
        }
        if let Some(when) = self.place(&partitions) {
            at(when);
        }
        if self.fail_disconnected(&partitions) {
            at(Instant::now() + DISCONNECT_CHECK_EVERY);
        }
        next
    }

    /// The settings of the connection changed: everything is made anew, every partition goes on by
    /// itself.
    async fn start_over(&mut self) {
        self.source.close_pools();
        self.generation = self.mirror.generation();
        self.source = self.mirror.source();
        self.policy = MirrorPolicy::new(self.mirror.clone(), self.source.clone());
        self.fetchers.shutdown().await;
        self.metadata = Pause::new(first_pause(&self.mirror));
        self.asking.shutdown().await;
        for partition in self.mirror.partitions() {
            partition.with(|s| s.set_leader(None));
            partition.clear_error();
        }
        info!(mirror = %self.mirror.name(), "reconnecting to the source");
    }

    /// Opens partitions that this broker had not opened before; true when some are left.
    fn open_partitions(&self) -> bool {
        let mut left = false;
        for assigned in self.mirror.assigned.lock().values_mut() {
            if assigned.partition.is_none() {
                assigned.partition = self.mirror.open_partition(&assigned.assignment);
                left |= assigned.partition.is_none();
            }
        }
        left
    }

    fn fetcher_ended(&mut self, ended: Ended<MirrorPolicy>) {
        let error = match ended.outcome {
            Outcome::Panicked => return self.fetcher_panicked(ended.key),
            Outcome::Ended(FetcherEnd { error: None, .. }) => return,
            Outcome::Ended(FetcherEnd {
                error: Some(error), ..
            }) => error,
        };
        if let Some(pool) = self.source.existing_pool(ended.key.broker) {
            pool.close();
        }
        if let FetcherError::Ask(AskError::WrongCluster { found }) = &error {
            self.mirror.found_wrong_cluster(found);
            return;
        }
        let (text, now) = (error.to_string(), now_ms());
        let FetcherKey { broker, index } = ended.key;
        debug!(mirror = %self.mirror.name(), node = broker.0, fetcher = index, "{text}");
        for partition in &ended.partitions {
            self.mirror.return_to_leader(partition, &text);
            partition.with(|s| s.set_leader(None));
            partition.tracker.lock().set_error(&text, now);
        }
        self.fetchers.pause(broker, first_pause(&self.mirror));
    }

    /// A defect of ours: its partitions fail with a word, and are taken up again as other failures
    /// are.
    fn fetcher_panicked(&mut self, key: FetcherKey) {
        let text = format!(
            "the fetcher for source broker {} panicked and is restarting; this is a bug (see the \
             broker log)",
            key.broker
        );
        self.fetchers.pause(key.broker, first_pause(&self.mirror));
        // Not by the fetcher's assignment: what was given up meanwhile, with nobody told, has left
        // it.
        let partitions = self.mirror.partitions();
        let placement = self.placement(&partitions);
        for partition in partitions {
            let node = partition.with(|s| s.fetch_from());
            if node.is_some_and(|it| self.fetcher_of(&placement, &partition, it) == key) {
                let failure = FetchFailure {
                    kind: FailureKind::Limited,
                    text: text.clone(),
                };
                self.mirror.failed_unheard(&partition, failure);
            }
        }
    }

    /// Asks for the leaders of partitions that have none. Gives the time of the next try when some
    /// are left.
    async fn find_leaders(&mut self, partitions: &[Arc<PartitionFetchState>]) -> Option<Instant> {
        let now = Instant::now();
        let without = || partitions.iter().filter(|s| s.with(|s| s.leader.is_none()));
        let due: Vec<&Arc<PartitionFetchState>> =
            without().filter(|s| s.may_seek_leader(now)).collect();
        if now < self.metadata.until() && !due.is_empty() {
            return Some(self.metadata.until());
        }
        if !due.is_empty()
            && let Some(again) = self.ask_for(&due, partitions).await
        {
            return Some(again);
        }
        // A partition the source says nothing good about waits by itself, its neighbours do not.
        without().filter_map(|s| s.with(|s| s.blocked_until)).min()
    }

    /// Asks for the leaders of these; gives the time of the next try when the source could not be
    /// asked. What the answer tells of others among `all` ends their wait too.
    async fn ask_for(
        &mut self,
        due: &[&Arc<PartitionFetchState>],
        all: &[Arc<PartitionFetchState>],
    ) -> Option<Instant> {
        let names: HashSet<Str> = due.iter().map(|s| s.name().topic.clone()).collect();
        let names: Vec<Str> = names.into_iter().collect();
        match self.ask_leaders(&names).await {
            Ok(topics) => {
                for partition in due {
                    self.take_leader(partition, &topics);
                }
                for partition in all.iter().filter(|s| s.with(|s| s.leader.is_none())) {
                    if let Some(Ok(topic)) = topics.get(&partition.name().topic) {
                        self.mirror.learn_leader(partition, topic);
                    }
                }
                self.metadata.succeeded();
                None
            }
            Err(AskError::WrongCluster { found }) => {
                self.mirror.found_wrong_cluster(&found);
                Some(Instant::now())
            }
            Err(e) => {
                let (text, now) = (e.to_string(), now_ms());
                for partition in due {
                    partition.tracker.lock().set_error(&text, now);
                }
                if self.metadata.failures() == 0 {
                    warn!(mirror = %self.mirror.name(), "{text}");
                }
                self.metadata.failed();
                Some(self.metadata.until())
            }
        }
    }

    async fn ask_leaders(
        &self,
        names: &[Str],
    ) -> Result<HashMap<Str, Result<SourceTopic, String>>, AskError> {
        let mut topics = HashMap::new();
        for chunk in names.chunks(NAMES_CHUNK) {
            let response = self
                .source
                .metadata(&MetadataTopics::Names(chunk.to_vec()))
                .await?;
            for topic in &response.topics {
                if let Some(name) = &topic.name {
                    topics.insert(name.detach(), source_topic(topic));
                }
            }
        }
        Ok(topics)
    }

    /// Gives a partition its leader; without one it waits longer each time.
    fn take_leader(
        &self,
        partition: &Arc<PartitionFetchState>,
        topics: &HashMap<Str, Result<SourceTopic, String>>,
    ) {
        let name = partition.name();
        let text = match topics.get(&name.topic) {
            None => format!("the source returned no metadata for topic {}", name.topic),
            Some(Err(text)) => {
                self.mirror.refresh_wanted(&name.topic);
                text.clone()
            }
            Some(Ok(topic)) => match (partition.assignment.source_topic_id, topic.id) {
                (Some(ours), Some(theirs)) if ours != theirs => {
                    self.mirror.refresh_wanted(&name.topic);
                    format!(
                        "topic {} now has id {theirs} at the source, but the mirrored topic had \
                         id {ours}",
                        name.topic
                    )
                }
                _ if name.partition as usize >= topic.partitions.len() => {
                    self.mirror.refresh_wanted(&name.topic);
                    format!(
                        "the source has no partition {} of {}",
                        name.partition, name.topic
                    )
                }
                _ if self.mirror.learn_leader(partition, topic) => return,
                // Known already: the refresh told it meanwhile.
                _ if partition.with(|s| s.leader.is_some()) => return,
                _ => format!(
                    "partition {} of {} has no leader at the source",
                    name.partition, name.topic
                ),
            },
        };
        partition.back_off(&text, now_ms());
    }

    /// Compares the content of partitions whose turn it is, a task for each broker. Gives the time
    /// of the next turn.
    fn check_content(&mut self, partitions: &[Arc<PartitionFetchState>]) -> Option<Instant> {
        let now = Instant::now();
        let mut by_node: BTreeMap<NodeId, Vec<Turn>> = BTreeMap::new();
        let mut next: Option<Instant> = None;
        for partition in partitions {
            let Some(due) = partition.check_due() else {
                continue;
            };
            match Turn::begin(partition, now) {
                Some(turn) => {
                    if let Some(turn) = turn.or_settle() {
                        by_node.entry(turn.node()).or_default().push(turn);
                    }
                }
                None => next = Some(next.map_or(due, |n| n.min(due))),
            }
        }
        for (node, turns) in by_node {
            let (mirror, source) = (self.mirror.clone(), self.source.clone());
            self.asking.spawn(checks::run(mirror, source, node, turns));
        }
        next
    }

    /// Puts every partition with a leader on its fetcher. Gives the time at which a broker may be
    /// tried again.
    fn place(&mut self, partitions: &[Arc<PartitionFetchState>]) -> Option<Instant> {
        let placement = self.placement(partitions);
        let mut groups: BTreeMap<FetcherKey, Vec<Arc<PartitionFetchState>>> = BTreeMap::new();
        for partition in partitions {
            // One that is new to its fetcher waits outside: joining is what ends a long poll.
            let node = partition.with(|s| s.fetch_from().filter(|_| s.placed || !s.is_unchecked()));
            if let Some(node) = node {
                partition.with(|s| s.placed = true);
                let key = self.fetcher_of(&placement, partition, node);
                groups.entry(key).or_default().push(partition.clone());
            }
        }
        self.fetchers.assign(&self.policy, groups)
    }

    fn fetcher_of(
        &self,
        placement: &Placement,
        partition: &PartitionFetchState,
        leader: NodeId,
    ) -> FetcherKey {
        let plain = placement.fetcher(partition, leader);
        self.mirror
            .throttles
            .load()
            .fetcher(partition.name(), plain)
    }

    fn placement(&self, partitions: &[Arc<PartitionFetchState>]) -> Placement {
        let fetchers = self.mirror.settings().fetch.fetchers;
        let fetchers = fetchers.unwrap_or(defaults::MIRROR_NUM_REPLICA_FETCHERS);
        let mut placement = Placement::new(partitions, fetchers);
        if self.is_demand_low {
            placement.use_one_fetcher();
        }
        placement
    }

    /// Decides whether one fetcher is enough. If it is not yet, returns the time to look again.
    fn review_demand(&mut self, partitions: &[Arc<PartitionFetchState>]) -> Option<Instant> {
        self.is_demand_low = false;
        let is_configured = self.mirror.settings().fetch.fetchers.is_some();
        let cluster = self.source.cluster().ok();
        let round_trip = cluster.and_then(|it| it.round_trip_min());
        if is_configured || !may_use_one_fetcher(partitions.len(), round_trip) {
            return None;
        }
        let is_new = |it: &Arc<PartitionFetchState>| it.with(|s| !s.placed && s.leader.is_some());
        let has_new = partitions.iter().any(is_new);
        let (now, mut demand) = (Instant::now(), self.policy.demand.lock());
        if has_new {
            *demand = Demand::new(now);
        }
        self.is_demand_low = now >= demand.low_from();
        (!self.is_demand_low).then(|| demand.low_from())
    }

    /// `mirror.disconnect.fail.after.ms`. True when it has to be checked again.
    fn fail_disconnected(&self, partitions: &[Arc<PartitionFetchState>]) -> bool {
        let Some(limit) = self.mirror.settings().fetch.disconnect_fail_after_ms else {
            return false;
        };
        let Reachability::Unreachable {
            since_ms, reason, ..
        } = self.source.reach().get()
        else {
            return false;
        };
        if now_ms() - since_ms < limit {
            return true;
        }
        for partition in partitions {
            let text =
                format!("the source has been unreachable for more than {limit} ms: {reason}");
            self.mirror.failed(
                partition,
                FetchFailure {
                    kind: FailureKind::Connectivity,
                    text,
                },
            );
        }
        false
    }
}

/// The first pause before a source broker or its metadata is tried again.
fn first_pause(mirror: &MirrorPlane) -> Duration {
    let ms = u64::try_from(mirror.settings().fetch.backoff_ms).unwrap_or(0);
    Duration::from_millis(ms.clamp(1, 1_000))
}
