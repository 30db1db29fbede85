//! Brokers in one process, each with a log directory and a socket, and a controller that is a lock
//! around an image. The listener answers what a follower asks, and nothing else.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_log::{LogError, MetaProperties};
use tarn_metadata::{Image, Record, ReplicaReport};
use tarn_records::BatchBuilder;
use tarn_replica::{
    AppendOrigin, Durability, FetchData, FetchParams, FetchRead, Isolation, IsrError, IsrProposal,
    IsrWriter, Located, Partition, Reader, ReplicaConfig, ReplicaError, ReplicaManager,
    ReplicationConfig,
};
use tarn_types::{BoxFuture, LeaderEpoch, NodeId};
use tarn_wire::messages as m;
use tarn_wire::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, PartitionData,
};
use tarn_wire::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use tarn_wire::{
    ApiKey, Frame, Message, Records, Str, Uuid, decode_exact, decode_request_header, response_frame,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A time for records.
pub(crate) const NOW: i64 = 1_700_000_000_000;
/// Longest wait for a condition.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// "Unchanged" in the leader field of a partition change.
const UNCHANGED: i32 = -2;

/// The controller, and the brokers that hear of its decisions.
#[derive(Default)]
struct Controller {
    image: Image,
    listening: BTreeMap<i32, Arc<ReplicaManager>>,
    /// Proposals that were accepted.
    isr_changes: usize,
}

impl Controller {
    async fn decide(&mut self, records: &[Record]) {
        let offset = self.image.offset() + records.len() as i64;
        let (image, delta) = self.image.apply(records, offset, 1).expect("records fit");
        self.image = image.clone();
        let image = Arc::new(image);
        for replicas in self.listening.values() {
            replicas.apply(image.clone(), &delta).await;
        }
    }

    /// Compares and sets, as the controller does with AlterPartition.
    async fn change_isr(&mut self, proposal: &IsrProposal) -> Result<(), IsrError> {
        let refused = |why: &str| Err(IsrError::Refused(why.to_owned()));
        let found = self
            .image
            .partition_by_id(&proposal.topic_id, proposal.partition);
        let Some(partition) = found else {
            return refused("no such partition");
        };
        let epochs = (partition.leader_epoch, partition.partition_epoch);
        if epochs != (proposal.leader_epoch, proposal.partition_epoch) {
            return refused("other epochs");
        }
        let is_live = |(id, epoch): &(NodeId, i64)| {
            let broker = self.image.broker(*id).filter(|broker| broker.is_active());
            broker.is_some_and(|broker| *epoch == -1 || *epoch == broker.epoch)
        };
        if !proposal.isr.iter().all(is_live) {
            return refused("a broker is fenced or was registered anew");
        }
        let record = m::PartitionChangeRecord {
            topic_id: proposal.topic_id,
            partition_id: proposal.partition,
            isr: Some(proposal.isr.iter().map(|(id, _)| id.0).collect()),
            leader: UNCHANGED,
            ..Default::default()
        };
        self.isr_changes += 1;
        self.decide(&[record.into()]).await;
        Ok(())
    }
}

struct Writer(Arc<Mutex<Controller>>, NodeId);

impl IsrWriter for Writer {
    fn propose(
        &self,
        proposals: Vec<IsrProposal>,
    ) -> BoxFuture<'static, Vec<Result<(), IsrError>>> {
        let controller = self.0.clone();
        Box::pin(async move {
            let mut controller = controller.lock().await;
            let mut answers = Vec::new();
            for proposal in &proposals {
                answers.push(controller.change_isr(proposal).await);
            }
            answers
        })
    }

    fn report(&self, _: i64, _: Vec<ReplicaReport>) -> BoxFuture<'static, Result<(), IsrError>> {
        Box::pin(async {
            Err(IsrError::Refused(
                "these tests elect leaders themselves".to_owned(),
            ))
        })
    }

    fn place(&self, replicas: Vec<Located>) -> BoxFuture<'static, Result<(), IsrError>> {
        let (controller, node) = (self.0.clone(), self.1);
        Box::pin(async move {
            let mut controller = controller.lock().await;
            for replica in replicas {
                let (id, index) = (replica.topic_id, replica.partition);
                let partition = controller
                    .image
                    .partition_by_id(&id, index)
                    .expect("exists");
                let at = partition.replicas.iter().position(|id| *id == node);
                let mut directories = partition.directories.clone();
                directories[at.expect("a replica")] = replica.directory;
                let record = m::PartitionChangeRecord {
                    topic_id: id,
                    partition_id: index,
                    directories: Some(directories),
                    leader: UNCHANGED,
                    ..Default::default()
                };
                controller.decide(&[record.into()]).await;
            }
            Ok(())
        })
    }
}

/// Gives a new directory an id, as formatting does; gives the id that it has.
fn format(dir: &std::path::Path, node: i32) -> Uuid {
    let known = MetaProperties::read(dir).expect("readable");
    let known = known.unwrap_or_else(|| {
        let new = MetaProperties {
            cluster_id: "test".to_owned(),
            node_id: Some(node),
            directory_id: Some(Uuid::random().to_string()),
        };
        new.write(dir).expect("formats");
        new
    });
    let id = known.directory_id.expect("has one");
    id.parse().expect("an id")
}

struct Broker {
    dir: tempfile::TempDir,
    replicas: Option<Arc<ReplicaManager>>,
    /// The listener and its connections.
    sockets: JoinSet<()>,
}

pub(crate) struct Cluster {
    controller: Arc<Mutex<Controller>>,
    brokers: BTreeMap<i32, Broker>,
    durability: Durability,
    lag_max: Duration,
}

impl Cluster {
    /// Brokers 1 to `brokers`.
    pub(crate) async fn start(brokers: i32, durability: Durability) -> Cluster {
        Cluster::with_lag(brokers, durability, Duration::from_secs(30)).await
    }

    pub(crate) async fn with_lag(
        brokers: i32,
        durability: Durability,
        lag_max: Duration,
    ) -> Cluster {
        let mut cluster = Cluster {
            controller: Arc::default(),
            brokers: BTreeMap::new(),
            durability,
            lag_max,
        };
        for id in 1..=brokers {
            let broker = Broker {
                dir: tempfile::tempdir().expect("a temporary directory"),
                replicas: None,
                sockets: JoinSet::new(),
            };
            cluster.brokers.insert(id, broker);
            cluster.start_broker(id).await;
        }
        cluster
    }

    /// Starts a broker over its directory, registers and unfences it.
    pub(crate) async fn start_broker(&mut self, id: i32) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let port = listener.local_addr().expect("bound").port();
        let directory = format(self.brokers[&id].dir.path(), id);
        let mut controller = self.controller.lock().await;
        let epoch = controller.image.offset() + 1;
        let registration = m::RegisterBrokerRecord {
            broker_id: id,
            broker_epoch: epoch,
            end_points: vec![m::register_broker_record::BrokerEndpoint {
                name: "PLAINTEXT".into(),
                host: "127.0.0.1".into(),
                port,
                ..Default::default()
            }],
            fenced: false,
            log_dirs: vec![directory],
            rack: Some(Str::from(format!("rack {id}"))),
            ..Default::default()
        };
        controller.decide(&[registration.into()]).await;
        let image = Arc::new(controller.image.clone());
        let broker = self.brokers.get_mut(&id).expect("known");
        let config = ReplicaConfig {
            durability: self.durability,
            sync_threads: 2,
            replica_lag_max: self.lag_max,
            selects_by_rack: true,
            ..ReplicaConfig::new(NodeId(id), vec![broker.dir.path().to_owned()])
        };
        let replicas = start_replicas(config, image).await;
        let writer = Arc::new(Writer(self.controller.clone(), NodeId(id)));
        replicas.start_replication(ReplicationConfig::default(), epoch, writer);
        let serving = replicas.clone();
        broker.sockets.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                connections.spawn(serve(serving.clone(), socket));
            }
        });
        broker.replicas = Some(replicas.clone());
        controller.listening.insert(id, replicas);
    }

    /// Ends a broker as a crash would. Nobody is told.
    pub(crate) async fn kill(&mut self, id: i32) {
        self.controller.lock().await.listening.remove(&id);
        let broker = self.brokers.get_mut(&id).expect("known");
        broker.sockets.shutdown().await;
        if let Some(replicas) = broker.replicas.take() {
            replicas.halt().await;
        }
    }

    /// Ends a broker as a power failure would: what was not synced is lost. Needs that nobody holds
    /// one of its partitions. Gives the number of bytes that were lost.
    pub(crate) async fn cut_power(&mut self, id: i32) -> usize {
        let replicas = self.replicas(id);
        self.kill(id).await;
        let synced = |partition: Arc<Partition>| {
            let log = partition.log();
            (
                log.dir().join("00000000000000000000.log"),
                log.durable_end(),
            )
        };
        let logs: Vec<_> = replicas.partitions().into_iter().map(synced).collect();
        until("its tasks are gone", || Arc::strong_count(&replicas) == 1).await;
        drop(replicas);
        let mut lost = 0;
        for (path, durable_end) in logs {
            let Ok(bytes) = std::fs::read(&path) else {
                continue;
            };
            let is_synced = |h: &tarn_records::BatchHeader| h.next_offset() <= durable_end;
            let kept: usize = tarn_records::batches(&bytes)
                .map_while(Result::ok)
                .take_while(|batch| is_synced(&batch.header))
                .map(|batch| batch.bytes.len())
                .sum();
            let file = std::fs::File::options().write(true).open(&path);
            let cut = file.and_then(|file| file.set_len(kept as u64));
            cut.expect("the log is there");
            lost += bytes.len() - kept;
        }
        lost
    }

    /// Empties the disk of a broker that does not run.
    pub(crate) fn wipe(&mut self, id: i32) {
        let broker = self.brokers.get_mut(&id).expect("known");
        broker.dir = tempfile::tempdir().expect("a temporary directory");
    }

    /// The broker goes on, but hears nothing from the controller any more.
    pub(crate) async fn cut_off(&self, id: i32) {
        self.controller.lock().await.listening.remove(&id);
    }

    /// It hears of everything that it missed.
    pub(crate) async fn catch_up(&self, id: i32) {
        let mut controller = self.controller.lock().await;
        let replicas = self.replicas(id);
        let image = Arc::new(controller.image.clone());
        let everything = tarn_metadata::Delta::everything(&image);
        replicas.apply(image, &everything).await;
        controller.listening.insert(id, replicas);
    }

    pub(crate) fn replicas(&self, id: i32) -> Arc<ReplicaManager> {
        let replicas = self.brokers[&id].replicas.as_ref();
        replicas.expect("the broker runs").clone()
    }

    pub(crate) fn partition(&self, broker: i32, topic: &str) -> Arc<Partition> {
        let partition = self.replicas(broker).partition(topic, 0);
        partition.expect("the partition is open")
    }

    pub(crate) async fn decide(&self, records: &[Record]) {
        self.controller.lock().await.decide(records).await;
    }

    pub(crate) async fn broker_epoch(&self, id: i32) -> i64 {
        let controller = self.controller.lock().await;
        controller
            .image
            .broker(NodeId(id))
            .expect("registered")
            .epoch
    }

    pub(crate) async fn isr_changes(&self) -> usize {
        self.controller.lock().await.isr_changes
    }

    /// The ISR in the metadata.
    pub(crate) async fn isr(&self, topic: &str) -> Vec<i32> {
        let controller = self.controller.lock().await;
        let partition = controller.image.partition(topic, 0).expect("exists");
        let mut isr: Vec<i32> = partition.isr.iter().map(|id| id.0).collect();
        isr.sort_unstable();
        isr
    }

    /// A topic with one partition, led by the first of `replicas`, all in sync.
    pub(crate) async fn topic(&self, name: &str, replicas: &[i32]) {
        let topic = m::TopicRecord {
            name: Str::from(name),
            topic_id: id(name),
            ..Default::default()
        };
        let directory = |id: &i32| format(self.brokers[id].dir.path(), *id);
        let partition = m::PartitionRecord {
            partition_id: 0,
            directories: replicas.iter().map(directory).collect(),
            topic_id: id(name),
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            leader: replicas[0],
            leader_epoch: 0,
            partition_epoch: 0,
            ..Default::default()
        };
        self.decide(&[topic.into(), partition.into()]).await;
    }

    /// Elects a leader, and says who is in sync.
    pub(crate) async fn elect(&self, topic: &str, leader: i32, isr: &[i32]) {
        let record = m::PartitionChangeRecord {
            partition_id: 0,
            topic_id: id(topic),
            leader,
            isr: Some(isr.to_vec()),
            ..Default::default()
        };
        self.decide(&[record.into()]).await;
    }

    pub(crate) async fn configure(&self, topic: &str, key: &str, value: &str) {
        let record = m::ConfigRecord {
            resource_type: tarn_metadata::ResourceType::TOPIC.0,
            resource_name: Str::from(topic),
            name: Str::from(key),
            value: Some(Str::from(value)),
            ..Default::default()
        };
        self.decide(&[record.into()]).await;
    }

    /// Waits until the logs of these brokers are byte for byte equal to that of the first, and all
    /// of it is visible on it.
    pub(crate) async fn until_equal(&self, topic: &str, brokers: &[i32]) {
        let logs: Vec<_> = brokers
            .iter()
            .map(|&id| self.partition(id, topic))
            .collect();
        until("the logs are equal", || {
            let ends = logs.iter().map(|p| p.log().log_end_offset());
            let first = logs[0].log().log_end_offset();
            ends.into_iter().all(|end| end == first) && logs[0].high_watermark() == first
        })
        .await;
        let bytes: Vec<Bytes> = logs.iter().map(|p| content(p)).collect();
        for (id, other) in brokers.iter().zip(&bytes) {
            assert!(*other == bytes[0], "the log of broker {id} differs");
        }
    }
}

async fn start_replicas(config: ReplicaConfig, image: Arc<Image>) -> Arc<ReplicaManager> {
    let started = Instant::now();
    loop {
        match ReplicaManager::start(config.clone(), image.clone()).await {
            Ok(replicas) => return replicas,
            // The one before lets go of its directory with the last that holds it.
            Err(ReplicaError::Log(LogError::Locked { .. })) => {
                assert!(started.elapsed() < WAIT_MAX, "the directory stays locked");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Err(error) => panic!("starts: {error}"),
        }
    }
}

pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < WAIT_MAX, "not within time: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// A stable id for a name.
pub(crate) fn id(name: &str) -> Uuid {
    let mut bytes = [7u8; 16];
    for (at, byte) in name.bytes().enumerate() {
        bytes[at % 16] ^= byte;
    }
    Uuid(bytes)
}

/// All that a log holds.
pub(crate) fn content(partition: &Partition) -> Bytes {
    let log = partition.log();
    let (mut offset, mut all) = (log.log_start_offset(), Vec::new());
    while let Some(slice) = log
        .read(offset, u64::MAX, log.log_end_offset(), true)
        .expect("reads")
    {
        let bytes = slice.read().expect("reads");
        for batch in tarn_records::batches(&bytes) {
            offset = batch.expect("a good batch").header.next_offset();
        }
        all.extend_from_slice(&bytes);
    }
    Bytes::from(all)
}

/// A batch of `count` records that say who wrote them.
pub(crate) fn batch(count: usize, by: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    for at in 0..count {
        builder.add(NOW + at as i64, None, Some(by.as_bytes()), &[]);
    }
    builder.build().expect("builds")
}

/// Appends as a producer and gives the offset that follows.
pub(crate) fn produce(partition: &Partition, count: usize, by: &str) -> i64 {
    let info = partition.append(&mut batch(count, by), AppendOrigin::Client, NOW);
    info.expect("appends").last_offset + 1
}

/// Appends and waits as `acks=all` does.
pub(crate) async fn produce_to_all(partition: &Arc<Partition>, by: &str) -> i64 {
    let end = produce(partition, 3, by);
    let acknowledged = tokio::time::timeout(WAIT_MAX, partition.wait_committed(end, -1));
    acknowledged.await.expect("in time").expect("acknowledged");
    end
}

async fn serve(replicas: Arc<ReplicaManager>, mut socket: TcpStream) {
    let _ = socket.set_nodelay(true);
    while answer(&replicas, &mut socket).await.is_some() {}
}

async fn answer(replicas: &ReplicaManager, socket: &mut TcpStream) -> Option<()> {
    let len = usize::try_from(socket.read_i32().await.ok()?).ok()?;
    let mut frame = vec![0; len];
    socket.read_exact(&mut frame).await.ok()?;
    let (head, body) = decode_request_header(frame.into()).ok()?;
    let (key, version, id) = (head.key, head.version, head.correlation_id);
    fn frame_of<M: Message>(key: ApiKey, id: i32, version: i16, message: &M) -> Option<Frame> {
        response_frame(key, id, version, message).ok()
    }
    let frame = match key {
        ApiKey::API_VERSIONS => frame_of(key, id, version, &versions())?,
        ApiKey::LIST_OFFSETS => {
            let request = decode_exact::<m::ListOffsetsRequest>(body, version).ok()?;
            frame_of(key, id, version, &list_offsets(replicas, &request))?
        }
        ApiKey::FETCH => {
            let request = decode_exact::<m::FetchRequest>(body, version).ok()?;
            // A follower that hangs up waits no more.
            let mut byte = [0];
            let response = tokio::select! {
                response = fetch(replicas, &request) => response,
                _ = socket.peek(&mut byte) => return None,
            };
            frame_of(key, id, version, &response)?
        }
        _ => return None,
    };
    socket.write_all(&frame.to_bytes()?).await.ok()
}

fn versions() -> m::ApiVersionsResponse {
    let range = |(key, min, max): (ApiKey, i16, i16)| m::api_versions_response::ApiVersion {
        api_key: key.0,
        min_version: min,
        max_version: max,
        ..Default::default()
    };
    let all = [
        (ApiKey::FETCH, 4, 17),
        (ApiKey::LIST_OFFSETS, 1, 8),
        (ApiKey::API_VERSIONS, 0, 4),
    ];
    m::ApiVersionsResponse {
        api_keys: all.map(range).to_vec(),
        ..Default::default()
    }
}

fn list_offsets(
    replicas: &ReplicaManager,
    request: &m::ListOffsetsRequest,
) -> m::ListOffsetsResponse {
    assert!(request.replica_id > 0, "a follower names itself");
    let topic = |topic: &m::list_offsets_request::ListOffsetsTopic| {
        let partition = |asked: &m::list_offsets_request::ListOffsetsPartition| {
            let epoch = LeaderEpoch(asked.current_leader_epoch);
            let found = replicas
                .partition(&topic.name, asked.partition_index)
                .and_then(|partition| partition.bound_for_replica(asked.timestamp, epoch));
            ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                error_code: found.as_ref().map_or_else(|error| error.code().0, |_| 0),
                offset: found.map_or(-1, |found| found.offset),
                ..Default::default()
            }
        };
        ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        }
    };
    m::ListOffsetsResponse {
        topics: request.topics.iter().map(topic).collect(),
        ..Default::default()
    }
}

async fn fetch(replicas: &ReplicaManager, request: &m::FetchRequest) -> m::FetchResponse {
    let state = &request.replica_state;
    let mut params = FetchParams {
        max_wait_ms: request.max_wait_ms,
        min_bytes: request.min_bytes,
        max_bytes: request.max_bytes,
        isolation: Isolation::ReadUncommitted,
        may_copy: true,
        reader: Reader::from_wire(state.replica_id, state.replica_epoch),
        rack: None,
    };
    let (mut keys, mut reads, mut responses) = (Vec::new(), Vec::new(), Vec::new());
    for topic in &request.topics {
        for asked in &topic.partitions {
            match replicas.partition_by_id(&topic.topic_id, asked.partition) {
                Ok(partition) => {
                    keys.push((topic.topic_id, asked.partition));
                    reads.push(FetchRead {
                        partition,
                        fetch_offset: asked.fetch_offset,
                        max_bytes: asked.partition_max_bytes,
                        current_leader_epoch: LeaderEpoch(asked.current_leader_epoch),
                        last_fetched_epoch: LeaderEpoch(asked.last_fetched_epoch),
                        log_start_offset: asked.log_start_offset,
                    });
                }
                Err(error) => {
                    params.max_wait_ms = 0;
                    let data = FetchData {
                        error: error.code(),
                        ..Default::default()
                    };
                    responses.push(topic_response(topic.topic_id, asked.partition, data));
                }
            }
        }
    }
    let answers = tarn_replica::fetch(&params, &reads).await;
    for ((id, index), data) in keys.into_iter().zip(answers) {
        responses.push(topic_response(id, index, data));
    }
    m::FetchResponse {
        responses,
        ..Default::default()
    }
}

fn topic_response(topic_id: Uuid, index: i32, data: FetchData) -> FetchableTopicResponse {
    let mut partition = PartitionData {
        partition_index: index,
        error_code: data.error.0,
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        log_start_offset: data.log_start_offset,
        records: Some(Records::Bytes(bytes_of(&data.records))),
        ..Default::default()
    };
    if let Some(end) = data.diverging_epoch {
        partition.diverging_epoch = EpochEndOffset {
            epoch: end.epoch.0,
            end_offset: end.end_offset,
            ..Default::default()
        };
    }
    if let Some((leader, epoch)) = data.current_leader {
        partition.current_leader = LeaderIdAndEpoch {
            leader_id: leader.0,
            leader_epoch: epoch.0,
            ..Default::default()
        };
    }
    FetchableTopicResponse {
        topic_id,
        partitions: vec![partition],
        ..Default::default()
    }
}

fn bytes_of(records: &Records) -> Bytes {
    let Records::File(range) = records else {
        return records.as_bytes().cloned().unwrap_or_default();
    };
    let mut bytes = vec![0; range.len as usize];
    // A cut in between leaves less, as for a broker that sends the file.
    let mut read = 0;
    while read < bytes.len() {
        match range
            .file
            .read_at(&mut bytes[read..], range.offset + read as u64)
        {
            Ok(0) | Err(_) => break,
            Ok(n) => read += n,
        }
    }
    Bytes::from(bytes)
}

/// Waits for records of a partition as a consumer in this rack.
pub(crate) async fn fetch_in(partition: &Arc<Partition>, rack: &str, offset: i64) -> FetchData {
    let params = FetchParams {
        max_wait_ms: 20_000,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        may_copy: true,
        reader: Reader::Consumer,
        rack: Some(Str::from(rack)),
    };
    let read = FetchRead {
        partition: partition.clone(),
        fetch_offset: offset,
        max_bytes: 1 << 20,
        current_leader_epoch: partition.leader_epoch(),
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start_offset: -1,
    };
    tarn_replica::fetch(&params, &[read]).await.remove(0)
}

/// Reads a partition from its start as the follower `id`.
pub(crate) async fn fetch_as(partition: &Arc<Partition>, id: i32, epoch: i64) -> FetchData {
    let params = FetchParams {
        max_wait_ms: 0,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        may_copy: true,
        reader: Reader::from_wire(id, epoch),
        rack: None,
    };
    let read = FetchRead {
        partition: partition.clone(),
        fetch_offset: 0,
        max_bytes: 1 << 20,
        current_leader_epoch: partition.leader_epoch(),
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start_offset: 0,
    };
    tarn_replica::fetch(&params, &[read]).await.remove(0)
}
