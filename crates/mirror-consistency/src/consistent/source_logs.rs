//! The requests with which a mirror's coordinator follows the source: leaders, log bounds, and
//! records of the internal topics. They have their own connections. Each broker has a time limit,
//! and one that fails costs only its own partitions.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use tarn_client::{
    Bound, FetchOptions, FetchSize, Handle, LeaderView, MetadataTopics, PartitionKey, PerPartition,
    Read,
};
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::source::{SourceClient, is_denial};
use tarn_types::topics::is_internal;
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::messages::metadata_response::MetadataResponseTopic;
use tarn_wire::messages::{ListOffsetsRequest, MetadataRequest, MetadataResponse};
use tarn_wire::{ErrorCode, Str, Uuid, VersionRange};
use tokio::time::{Instant, timeout};

/// How long a broker has for one request, including the connection.
const REQUEST_LIMIT: Duration = Duration::from_secs(4);
/// The same for a list of all topics, which can be far larger than that of the mirrored ones.
const LISTING_LIMIT: Duration = Duration::from_secs(30);
/// A broker that has just started reports existing topics as unknown.
const ABSENCE_MIN: Duration = Duration::from_secs(5);
/// Metadata of Kafka 2.8 and later. Earlier brokers create an internal topic that is requested by
/// name, whatever the request and their config say.
const READ_ONLY_METADATA: VersionRange = VersionRange::new(10..=i16::MAX);
/// A broker rejects these versions of ListOffsets unless they have its leader epoch.
const FENCED_LIST_OFFSETS: VersionRange = VersionRange::new(4..=i16::MAX);
/// A list of all topics is reused for this time per partition in it, up to the maximum.
const LISTING_VALID_PER_PARTITION: Duration = Duration::from_millis(1);
const LISTING_VALID_MAX: Duration = Duration::from_secs(30);
/// Group offsets need a new list for each of their rounds, so they pause for less.
const GROUP_LISTING_PAUSE_PER_PARTITION: Duration = Duration::from_micros(50);
/// The size of a Fetch response adapts to the link within these bounds. The first one fits into one
/// round trip of a new connection, because parallel ranges begin only after it.
const FETCH_SIZE: FetchSize = FetchSize {
    bytes: 64 << 10,
    bytes_min: 16 << 10,
    ..FetchSize::up_to(4 << 20)
};
const NAMES_PER_REQUEST: usize = 1_000;
const PARTITIONS_MAX: usize = 100_000;

/// What the source has last said about a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Listed {
    /// Its id, or zero, and the leader of each partition.
    Present(Uuid, Vec<NodeId>),
    Absent(Instant),
    Denied,
}

/// The offsets that need a list of all topics. Neither kind uses up the lists of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListingFor {
    Connectors,
    Groups,
}

/// Offsets by topic and partition; `None` where no leader has responded.
#[derive(Clone, Debug, Default)]
pub(super) struct Ends(HashMap<Str, Vec<Option<i64>>>);

impl Ends {
    pub(super) fn of_topic(&self, topic: &str) -> Option<&[Option<i64>]> {
        self.0.get(topic).map(Vec::as_slice)
    }

    pub(super) fn of(&self, topic: &str, partition: i32) -> Option<i64> {
        *self.0.get(topic)?.get(usize::try_from(partition).ok()?)?
    }

    fn set(&mut self, (topic, partition): &PartitionKey, offset: i64) {
        let offsets = self.0.get_mut(topic);
        if let Some(end) = offsets.and_then(|offsets| offsets.get_mut(*partition as usize)) {
            *end = Some(offset);
        }
    }
}

/// How far the source's logs are replicated, and how far they are written.
pub(super) struct SourceEnds {
    pub high_watermarks: Ends,
    /// These cover `acks=1` writes too. The high watermark stands in for one that is not revealed.
    pub log_ends: Ends,
    /// The epochs with which the requests were fenced.
    pub leader_epochs: HashMap<PartitionKey, LeaderEpoch>,
}

impl SourceEnds {
    /// Adds the responses of one broker. It leads only where it has listed a high watermark.
    fn add(&mut self, log_ends: &PerPartition<i64>, high_watermarks: PerPartition<i64>) {
        for (key, listed) in high_watermarks {
            let Ok(high_watermark) = listed else {
                continue;
            };
            let log_end = match log_ends.get(&key) {
                Some(Ok(log_end)) => high_watermark.max(*log_end),
                _ => high_watermark,
            };
            self.high_watermarks.set(&key, high_watermark);
            self.log_ends.set(&key, log_end);
        }
    }
}

/// The response for one partition of a Fetch.
pub(super) struct Fetched {
    pub topic: Str,
    pub partition: i32,
    pub code: ErrorCode,
    pub high_watermark: i64,
    pub records: Bytes,
}

pub(super) struct SourceLogs {
    pub settings: SourceSettings,
    client: SourceClient,
    topics: HashMap<Str, Listed>,
    /// Until when the last list of all topics stands for the internal topics that it lacked.
    listing_valid_until: Instant,
    /// When [`SourceLogs::all_topics`] may ask again, by [`ListingFor`].
    next_listing: [Instant; 2],
    fetch_size: FetchSize,
    /// Rotates the partitions of a Fetch, so that all get a share of the response.
    turn: usize,
}

impl SourceLogs {
    pub(super) fn new(settings: SourceSettings, leaders: LeaderView) -> SourceLogs {
        SourceLogs {
            client: SourceClient::new(&settings, leaders),
            settings,
            topics: HashMap::new(),
            listing_valid_until: Instant::now(),
            next_listing: [Instant::now(); 2],
            fetch_size: FETCH_SIZE,
            turn: 0,
        }
    }

    pub(super) fn listed(&self, topic: &str) -> Option<&Listed> {
        self.topics.get(topic)
    }

    fn leaders(&self, topic: &str) -> &[NodeId] {
        match self.topics.get(topic) {
            Some(Listed::Present(_, leaders)) => leaders,
            _ => &[],
        }
    }

    pub(super) fn leader(&self, topic: &str, partition: i32) -> Option<NodeId> {
        self.leaders(topic).get(partition as usize)?.known()
    }

    /// The shared connection to a broker.
    pub(super) async fn broker(&self, node: NodeId) -> Option<Handle> {
        self.at(node, |broker| std::future::ready(Ok(broker))).await
    }

    pub(super) fn partition_count(&self, topic: &str) -> usize {
        self.leaders(topic).len()
    }

    /// Whether the source has deleted the topic with this id, which is zero if it has none.
    pub(super) fn is_deleted(&self, topic: &str, id: Uuid) -> bool {
        match self.topics.get(topic) {
            Some(Listed::Present(found, _)) => !found.is_zero() && !id.is_zero() && *found != id,
            Some(Listed::Absent(since)) => since.elapsed() >= ABSENCE_MIN,
            _ => false,
        }
    }

    /// Updates [`SourceLogs::listed`] for these topics. Returns whether the source has responded.
    pub(super) async fn refresh(&mut self, names: &[Str]) -> bool {
        let is_unconfirmed = |name: &Str| is_internal(name) && self.partition_count(name) == 0;
        let (mut unconfirmed, mut others): (Vec<_>, Vec<_>) =
            names.iter().cloned().partition(is_unconfirmed);
        if !unconfirmed.is_empty() {
            match self.creates_internal_topics().await {
                Some(false) => others.append(&mut unconfirmed),
                Some(true) if self.find_in_listing(unconfirmed).await.is_some() => {}
                _ => return false,
            }
        }
        for names in others.chunks(NAMES_PER_REQUEST) {
            let Some(response) = self.metadata(MetadataTopics::Names(names.into())).await else {
                return false;
            };
            let found = response
                .topics
                .iter()
                .filter_map(|it| Some((it.name.as_ref()?, it)));
            let found = HashMap::<_, _>::from_iter(found);
            for name in names {
                let before = self.topics.remove(name);
                let now = found.get(name).and_then(|it| listed(it, before));
                self.topics.extend(now.map(|it| (name.clone(), it)));
            }
        }
        true
    }

    /// Lists an existing topic after a poll of all brokers, which finds a deposed leader. Returns
    /// its partition count.
    pub(super) async fn confirm_leaders(&mut self, name: &Str) -> Option<i32> {
        let topics = MetadataTopics::Names(vec![name.clone()]);
        let response = self
            .client
            .cluster()
            .ok()?
            .confirmed_metadata(&topics)
            .await
            .ok()?;
        self.topics
            .insert(name.clone(), listed(response.topics.first()?, None)?);
        let count = self.partition_count(name) as i32;
        (count > 0 && !self.client.leaders().is_unconfirmed()).then_some(count)
    }

    async fn metadata(&self, topics: MetadataTopics) -> Option<MetadataResponse> {
        let cluster = self.client.cluster().ok()?;
        let leaders = self.client.leaders();
        let request = async {
            match leaders.is_unconfirmed() {
                true => cluster.confirmed_metadata(&topics).await,
                false => cluster.metadata(&topics).await,
            }
        };
        let limit = match topics {
            MetadataTopics::All => LISTING_LIMIT,
            _ => REQUEST_LIMIT,
        };
        let response = timeout(limit, request).await.ok()?.ok();
        // The epochs of the internal topics are not stored, so nothing else shows a deposed leader.
        response.filter(|_| !leaders.is_unconfirmed())
    }

    async fn creates_internal_topics(&self) -> Option<bool> {
        let broker = timeout(REQUEST_LIMIT, self.client.cluster().ok()?.any()).await;
        let broker = broker.ok()?.ok()?;
        let version = broker
            .versions()
            .common::<MetadataRequest>(READ_ONLY_METADATA);
        Some(version.is_none())
    }

    /// Makes the next refresh look for missing internal topics, however expensive that is.
    pub(super) fn expire_listing(&mut self) {
        self.listing_valid_until = Instant::now();
    }

    /// Looks for topics in the list of all topics. `None` unless the source responds.
    async fn find_in_listing(&mut self, names: Vec<Str>) -> Option<()> {
        let are_known = names.iter().all(|name| self.topics.contains_key(name));
        if are_known && Instant::now() < self.listing_valid_until {
            return self.metadata(MetadataTopics::None).await.map(drop);
        }
        let all = self.metadata(MetadataTopics::All).await?.topics;
        for name in names {
            let found = all.iter().find(|topic| topic.name.as_ref() == Some(&name));
            let topic = match found {
                Some(topic) => topic.clone(),
                None => MetadataResponseTopic {
                    error_code: self.why_unlisted(&name).await?.0,
                    ..Default::default()
                },
            };
            let now = listed(&topic, self.topics.remove(&name));
            self.topics.extend(now.map(|it| (name, it)));
        }
        self.listing_valid_until = valid_until(&all, LISTING_VALID_PER_PARTITION);
        Some(())
    }

    /// `None` unless the source responds, and while the last list is too recent for its size.
    pub(super) async fn all_topics(&mut self, purpose: ListingFor) -> Option<Vec<Str>> {
        if Instant::now() < self.next_listing[purpose as usize] {
            return None;
        }
        let began = Instant::now();
        let all = self.metadata(MetadataTopics::All).await?.topics;
        let pause_per_partition = match purpose {
            ListingFor::Connectors => LISTING_VALID_PER_PARTITION,
            ListingFor::Groups => GROUP_LISTING_PAUSE_PER_PARTITION,
        };
        // Nothing else is read meanwhile, so a slow link must leave time for the transactions.
        let rested = Instant::now() + began.elapsed();
        self.next_listing[purpose as usize] = valid_until(&all, pause_per_partition).max(rested);
        // A topic without partitions, such as one whose deletion is stuck, never joins.
        let usable = (all.into_iter()).filter(|it| !it.is_internal && !it.partitions.is_empty());
        Some(usable.filter_map(|topic| topic.name).collect())
    }

    /// Lets the next [`SourceLogs::all_topics`] ask the source.
    pub(super) fn allow_listing(&mut self, purpose: ListingFor) {
        self.next_listing[purpose as usize] = Instant::now();
    }

    /// A list also omits the topics that the mirror may not describe. ListOffsets needs the same
    /// permission, and any broker checks it first.
    async fn why_unlisted(&self, name: &Str) -> Option<ErrorCode> {
        let ask = async {
            let broker = self.client.cluster().ok()?.any().await.ok()?;
            let keys = [(name.clone(), 0)];
            broker.list_offsets(&keys, Bound::HighWatermark).await.ok()
        };
        let results = timeout(REQUEST_LIMIT, ask).await.ok()??;
        let mut codes = results
            .into_values()
            .filter_map(|result| Some(result.err()?.code));
        let denial = codes.find(|code| is_denial(*code));
        Some(denial.unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
    }

    /// Whether the source has the topic and lets the mirror read it.
    pub(super) async fn is_readable(&mut self, topic: &Str) -> bool {
        // Permissions are checked before the offset.
        self.refresh(std::slice::from_ref(topic)).await
            && (self.fetch(vec![(topic.clone(), 0, i64::MAX)]).await.first())
                .is_some_and(|it| !is_denial(it.code))
    }

    /// Forgets the topics that are not `needed`, unless the mirror may not describe them.
    pub(super) fn retain(&mut self, needed: impl Fn(&Str) -> bool) {
        self.topics
            .retain(|name, listed| needed(name) || *listed == Listed::Denied);
    }

    /// Runs `operation` at one broker. `None` unless it responds in time.
    async fn at<T, F>(&self, node: NodeId, operation: impl FnOnce(Handle) -> F) -> Option<T>
    where
        F: Future<Output = tarn_client::Result<T>>,
    {
        let call = async {
            let broker = self.client.cluster().ok()?.broker(node).await.ok()?;
            operation(broker).await.ok()
        };
        timeout(REQUEST_LIMIT, call).await.ok()?
    }

    /// The partitions of these topics: without offsets, and by leader.
    fn partitions(&self, names: &[Str]) -> (Ends, BTreeMap<NodeId, Vec<PartitionKey>>) {
        let mut ends = Ends::default();
        let mut led: BTreeMap<NodeId, Vec<PartitionKey>> = BTreeMap::new();
        for name in names {
            let leaders = self.leaders(name);
            if !leaders.is_empty() {
                ends.0.insert(name.clone(), vec![None; leaders.len()]);
            }
            for (partition, leader) in (0..).zip(leaders) {
                if leader.is_known() {
                    led.entry(*leader)
                        .or_default()
                        .push((name.clone(), partition));
                }
            }
        }
        (ends, led)
    }

    /// One bound of every partition of these topics.
    pub(super) async fn bounds(&self, names: &[Str], bound: Bound) -> Ends {
        let (mut ends, led) = self.partitions(names);
        let calls = Vec::from_iter(led.into_iter().map(|(node, keys)| {
            self.at(node, move |broker| async move {
                broker.list_offsets(&keys, bound).await
            })
        }));
        for (key, listed) in join_all(calls).await.into_iter().flatten().flatten() {
            if let Ok(offset) = listed {
                ends.set(&key, offset);
            }
        }
        ends
    }

    /// Both ends of every partition of these topics, in one round trip.
    pub(super) async fn ends(&self, names: &[Str]) -> SourceEnds {
        let (unknown, led) = self.partitions(names);
        let calls = Vec::from_iter(led.into_iter().map(|(node, keys)| {
            self.at(node, move |broker| async move {
                // Coordinators acknowledge only what is replicated.
                let outputs = keys.iter().filter(|(topic, _)| !is_internal(topic));
                let epochs = outputs.map(|key| (key.clone(), broker.leader_epoch(&key.0, key.1).0));
                let epochs = Vec::from_iter(epochs);
                let high_watermarks = broker.list_offsets(&keys, Bound::HighWatermark);
                let listed = tokio::try_join!(biased; broker.log_ends(&epochs), high_watermarks);
                listed.map(|listed| (listed, fenced_epochs(&broker, &epochs)))
            })
        }));
        let mut ends = SourceEnds {
            high_watermarks: unknown.clone(),
            log_ends: unknown,
            leader_epochs: HashMap::new(),
        };
        for ((log_ends, high_watermarks), epochs) in join_all(calls).await.into_iter().flatten() {
            let is_listed = |key: &PartitionKey| matches!(high_watermarks.get(key), Some(Ok(_)));
            let confirmed = epochs.into_iter().filter(|(key, _)| is_listed(key));
            ends.leader_epochs.extend(confirmed);
            ends.add(&log_ends, high_watermarks);
        }
        ends
    }

    /// Reads from these offsets without waiting for new records.
    pub(super) async fn fetch(&mut self, mut wanted: Vec<(Str, i32, i64)>) -> Vec<Fetched> {
        self.turn = self.turn.wrapping_add(1);
        let first = self.turn % wanted.len().max(1);
        wanted.rotate_left(first);
        let mut led: BTreeMap<NodeId, Vec<Read>> = BTreeMap::new();
        for (topic, partition, offset) in wanted {
            let Some(leader) = self.leader(&topic, partition) else {
                continue;
            };
            led.entry(leader).or_default().push(Read {
                key: (topic, partition),
                offset,
                max_bytes: self.fetch_size.bytes,
            });
        }
        let began = Instant::now();
        let options = FetchOptions::new(self.fetch_size.bytes);
        let calls = Vec::from_iter(led.into_iter().map(|(node, reads)| {
            self.at(node, move |broker| async move {
                broker.fetch(&reads, options).await
            })
        }));
        let responses = join_all(calls).await;
        let is_throttled = responses.iter().flatten().any(|it| it.throttle_ms > 0);
        match is_throttled || began.elapsed() > REQUEST_LIMIT / 2 {
            true => self.fetch_size.shrink(),
            false => self.fetch_size.grow(),
        }
        let partitions = responses.into_iter().flatten().flat_map(|it| it.partitions);
        let fetched = partitions.map(|((topic, partition), result)| {
            let code = result
                .as_ref()
                .err()
                .map_or(ErrorCode::NONE, |error| error.code);
            let data = result.unwrap_or_default();
            Fetched {
                topic,
                partition,
                code,
                high_watermark: data.high_watermark,
                records: data.records,
            }
        });
        fetched.collect()
    }
}

/// The epochs from `before` a ListOffsets request that the request must have had.
fn fenced_epochs(
    broker: &Handle,
    before: &[(PartitionKey, i32)],
) -> Vec<(PartitionKey, LeaderEpoch)> {
    let version = broker
        .versions()
        .common::<ListOffsetsRequest>(FENCED_LIST_OFFSETS);
    if version.is_none() {
        return Vec::new();
    }
    let unchanged = before
        .iter()
        .filter(|(key, epoch)| broker.leader_epoch(&key.0, key.1).0 == *epoch);
    Vec::from_iter(unchanged.map(|(key, epoch)| (key.clone(), LeaderEpoch(*epoch))))
}

fn valid_until(all: &[MetadataResponseTopic], per_partition: Duration) -> Instant {
    let partitions: usize = all.iter().map(|topic| topic.partitions.len()).sum();
    Instant::now() + LISTING_VALID_MAX.min(per_partition * partitions as u32)
}

fn listed(topic: &MetadataResponseTopic, before: Option<Listed>) -> Option<Listed> {
    let (code, count) = (ErrorCode(topic.error_code), topic.partitions.len());
    match before {
        _ if is_denial(code) => return Some(Listed::Denied),
        Some(Listed::Absent(_)) if code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => return before,
        _ if code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            return Some(Listed::Absent(Instant::now()));
        }
        _ if !(1..=PARTITIONS_MAX).contains(&count) => return None,
        _ => {}
    }
    let mut leaders = vec![NodeId::NONE; count];
    for it in &topic.partitions {
        *leaders.get_mut(it.partition_index as usize)? = NodeId(it.leader_id);
    }
    Some(Listed::Present(topic.topic_id, leaders))
}

#[cfg(test)]
mod tests {
    use tarn_client::PartitionError;

    use super::*;

    #[test]
    fn a_log_end_counts_only_from_a_leader_and_defaults_to_the_high_watermark() {
        let response = |listed: Result<i64, ErrorCode>| {
            let listed = listed.map_err(|code| PartitionError {
                code,
                message: None,
            });
            PerPartition::from([(("t".into(), 0), listed)])
        };
        for (log_end, high_watermark, expected) in [
            (Ok(9), Ok(5), Some(9)),
            (Ok(4), Ok(5), Some(5)),
            (Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED), Ok(5), Some(5)),
            (Ok(9), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER), None),
        ] {
            let unknown = Ends([("t".into(), vec![None])].into());
            let mut ends = SourceEnds {
                high_watermarks: unknown.clone(),
                log_ends: unknown,
                leader_epochs: HashMap::new(),
            };
            ends.add(&response(log_end), response(high_watermark));
            assert_eq!(ends.log_ends.of("t", 0), expected);
            assert_eq!(ends.high_watermarks.of("t", 0), high_watermark.ok());
        }
    }
}
