//! The requests with which a mirror's coordinator follows the source: leaders, log bounds, and
//! records of the internal topics. They have their own connections. Each broker has a time limit,
//! and one that fails costs only its own partitions.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use tarn_client::{Cluster, MetadataTopics};
use tarn_fetch::{fetch_name, push_partition};
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::source::{SourceClient, is_denial};
use tarn_types::NodeId;
use tarn_types::topics::is_internal;
use tarn_wire::messages::fetch_request::FetchPartition;
use tarn_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tarn_wire::messages::metadata_response::MetadataResponseTopic;
use tarn_wire::messages::{FetchRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse};
use tarn_wire::{ErrorCode, Message, Request, Str, Uuid, VersionRange};
use tokio::time::{Instant, timeout};

/// How long a broker has for one request, including the connection.
const REQUEST_LIMIT: Duration = Duration::from_secs(4);
/// A broker that has just started reports existing topics as unknown.
const ABSENCE_MIN: Duration = Duration::from_secs(5);
/// Every source has one of these, and they identify topics by name.
const FETCH_VERSIONS: VersionRange = VersionRange::new(4..=12);
/// Metadata of Kafka 2.8 and later. Earlier brokers create an internal topic that is requested by
/// name, whatever the request and their config say.
const READ_ONLY_METADATA: VersionRange = VersionRange::new(10..=i16::MAX);
/// A list of all topics is reused for this time per partition in it, up to the maximum.
const LISTING_VALID_PER_PARTITION: Duration = Duration::from_millis(1);
const LISTING_VALID_MAX: Duration = Duration::from_secs(30);
/// The size of a Fetch response adapts to the link within these bounds.
const FETCH_BYTES: (i32, i32) = (16 << 10, 4 << 20);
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

/// Which offset of a log is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bound {
    Start,
    LastStable,
    HighWatermark,
}

/// Offsets by topic and partition; `None` where no leader has responded.
#[derive(Debug, Default)]
pub(super) struct Ends(HashMap<Str, Vec<Option<i64>>>);

impl Ends {
    pub(super) fn of_topic(&self, topic: &str) -> Option<&[Option<i64>]> {
        self.0.get(topic).map(Vec::as_slice)
    }

    pub(super) fn of(&self, topic: &str, partition: i32) -> Option<i64> {
        *self.0.get(topic)?.get(usize::try_from(partition).ok()?)?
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
    fetch_bytes: i32,
    /// Rotates the partitions of a Fetch, so that all get a share of the response.
    turn: usize,
}

impl SourceLogs {
    pub(super) fn new(settings: SourceSettings) -> SourceLogs {
        SourceLogs {
            client: SourceClient::new(&settings),
            settings,
            topics: HashMap::new(),
            listing_valid_until: Instant::now(),
            fetch_bytes: FETCH_BYTES.1 / 8,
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

    async fn metadata(&self, topics: MetadataTopics) -> Option<MetadataResponse> {
        let response = self.client.cluster().ok()?.metadata(&topics);
        timeout(REQUEST_LIMIT, response).await.ok()?.ok()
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
        let partitions: usize = all.iter().map(|topic| topic.partitions.len()).sum();
        let valid = LISTING_VALID_PER_PARTITION * partitions as u32;
        self.listing_valid_until = Instant::now() + valid.min(LISTING_VALID_MAX);
        Some(())
    }

    /// A list also omits the topics that the mirror may not describe. ListOffsets needs the same
    /// permission, and any broker checks it first.
    async fn why_unlisted(&self, name: &Str) -> Option<ErrorCode> {
        let partition = ListOffsetsPartition {
            current_leader_epoch: -1,
            timestamp: -1,
            ..Default::default()
        };
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: name.clone(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.client.cluster().ok()?.call_any(&request);
        let response = timeout(REQUEST_LIMIT, response).await.ok()?.ok()?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut codes = partitions.map(|partition| ErrorCode(partition.error_code));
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

    /// Sends one request to each broker, and returns the responses that arrive.
    async fn ask<R: Request>(
        &self,
        requests: BTreeMap<NodeId, R>,
        versions: VersionRange,
    ) -> Vec<Option<R::Response>> {
        let call = async |cluster: &Cluster, node, request: &R| {
            let handle = cluster.broker(node).await.ok()?;
            handle.call_within(request, versions).await.ok()
        };
        let asked = requests.iter().map(|(node, request)| async move {
            let response = call(self.client.cluster().ok()?, *node, request);
            timeout(REQUEST_LIMIT, response).await.ok()?
        });
        join_all(Vec::from_iter(asked)).await
    }

    /// One bound of every partition of these topics.
    pub(super) async fn bounds(&self, names: &[Str], bound: Bound) -> Ends {
        let (mut ends, mut requests) = (Ends::default(), BTreeMap::new());
        for name in names {
            let leaders = self.leaders(name);
            if !leaders.is_empty() {
                ends.0.insert(name.clone(), vec![None; leaders.len()]);
            }
            for (partition_index, leader) in (0..).zip(leaders).filter(|it| it.1.is_known()) {
                let request = requests
                    .entry(*leader)
                    .or_insert_with(|| ListOffsetsRequest {
                        replica_id: -1,
                        isolation_level: i8::from(bound == Bound::LastStable),
                        ..Default::default()
                    });
                if request.topics.last().is_none_or(|it| it.name != *name) {
                    request.topics.push(ListOffsetsTopic {
                        name: name.clone(),
                        ..Default::default()
                    });
                }
                let topic = request.topics.last_mut().into_iter();
                topic.for_each(|it| {
                    it.partitions.push(ListOffsetsPartition {
                        partition_index,
                        current_leader_epoch: -1,
                        timestamp: if bound == Bound::Start { -2 } else { -1 },
                        ..Default::default()
                    });
                });
            }
        }
        let responses = self.ask(requests, ListOffsetsRequest::VERSIONS).await;
        for topic in responses.into_iter().flatten().flat_map(|it| it.topics) {
            let Some(offsets) = ends.0.get_mut(&topic.name) else {
                continue;
            };
            for it in &topic.partitions {
                if let Some(offset) = offsets.get_mut(it.partition_index as usize) {
                    *offset = Some(it.offset).filter(|offset| it.error_code == 0 && *offset >= 0);
                }
            }
        }
        ends
    }

    /// Reads from these offsets without waiting for new records.
    pub(super) async fn fetch(&mut self, mut wanted: Vec<(Str, i32, i64)>) -> Vec<Fetched> {
        self.turn = self.turn.wrapping_add(1);
        let first = self.turn % wanted.len().max(1);
        wanted.rotate_left(first);
        let mut requests = BTreeMap::new();
        for (topic, partition, fetch_offset) in wanted {
            let leader = self.leaders(&topic).get(partition as usize);
            let Some(leader) = leader.and_then(|it| it.known()) else {
                continue;
            };
            let request = requests.entry(leader).or_insert_with(|| FetchRequest {
                replica_id: -1,
                max_bytes: self.fetch_bytes,
                session_epoch: -1,
                ..Default::default()
            });
            let partition = FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: self.fetch_bytes,
                ..Default::default()
            };
            let name = fetch_name(&topic, None, false);
            push_partition(&mut request.topics, name, partition);
        }
        let began = Instant::now();
        let responses = self.ask(requests, FETCH_VERSIONS).await;
        let is_throttled = responses.iter().flatten().any(|it| it.throttle_time_ms > 0);
        self.fetch_bytes = match is_throttled || began.elapsed() > REQUEST_LIMIT / 2 {
            true => (self.fetch_bytes / 4).max(FETCH_BYTES.0),
            false => (self.fetch_bytes * 2).min(FETCH_BYTES.1),
        };
        let mut fetched = Vec::new();
        for topic in responses.into_iter().flatten().flat_map(|it| it.responses) {
            fetched.extend(topic.partitions.into_iter().map(|it| {
                Fetched {
                    topic: topic.topic.clone(),
                    partition: it.partition_index,
                    code: ErrorCode(it.error_code),
                    high_watermark: it.high_watermark,
                    records: (it.records.as_ref())
                        .and_then(|it| it.as_bytes().cloned())
                        .unwrap_or_default(),
                }
            }));
        }
        fetched
    }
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
