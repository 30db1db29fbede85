//! `__mirror_history` and `__mirror_source_ends`: their creation, and the way of records to their
//! leaders. They are apart from `__mirror_state`, so that a failover never waits behind their
//! writes or their loading. Not here: what the records mean.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_coordinator::{CoordinatorRecord, InternalTopic, LedPartition, ReplicaStore, Store};
use tarn_security::acl::{Operation, Resource};
use tarn_types::NodeId;
use tarn_types::topics::{MIRROR_HISTORY, MIRROR_SOURCE_ENDS};
use tarn_wire::messages::write_mirror_records_request::WrittenMirrorRecord;
use tarn_wire::messages::{WriteMirrorRecordsRequest, WriteMirrorRecordsResponse};
use tarn_wire::{ErrorCode, Message, Outcome, Request, Str, decode_exact, encode_body};

use crate::config::BrokerSettings;
use crate::error::MirrorError;
use crate::lifecycle::Tools;
use crate::revision::Caller;
use crate::service::MirrorService;
use crate::service::own::OwnRequest;
use crate::{loss, peers};

/// The one partition of each topic.
pub(crate) const PARTITION: i32 = 0;
/// How long a read or a write may take.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// 90 days or 256 MiB. Retention deletes whole segments, so they are small.
const HISTORY_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("retention.ms", "7776000000"),
    ("retention.bytes", "268435456"),
    ("segment.ms", "604800000"),
];
const SOURCE_ENDS_CONFIGS: &[(&str, &str)] = &[("cleanup.policy", "compact")];
/// The newest segment is never compacted, and a new leader reads all of it.
const COMMON_CONFIGS: &[(&str, &str)] = &[
    ("segment.bytes", "8388608"),
    ("compression.type", "producer"),
    ("max.message.bytes", "2097152"),
];

/// One of the two topics, as it is created.
pub(crate) fn definition(settings: &BrokerSettings, topic: &str) -> InternalTopic {
    let own = match topic {
        MIRROR_HISTORY => HISTORY_CONFIGS,
        _ => SOURCE_ENDS_CONFIGS,
    };
    let configs = own.iter().chain(COMMON_CONFIGS);
    InternalTopic {
        name: Str::from(topic),
        partitions: 1,
        replication_factor: settings.state_topic_replication_factor.unwrap_or(-1),
        configs: configs
            .map(|&(key, value)| (key.into(), value.into()))
            .collect(),
    }
}

/// Creates both. A mirror works without them, and each write tries it again.
pub(crate) async fn create(tools: &Tools) {
    let (history, ends) = (
        ensure(tools, MIRROR_HISTORY),
        ensure(tools, MIRROR_SOURCE_ENDS),
    );
    let _ = tokio::join!(history, ends);
}

async fn ensure(tools: &Tools, topic: &str) -> Result<(), MirrorError> {
    if tools.metadata.image().topic(topic).is_some() {
        return Ok(());
    }
    let created = (tools.creator)(definition(&tools.settings, topic));
    in_time(topic, async { created.await.map_err(unavailable) }).await
}

pub(crate) fn unavailable(reason: impl ToString) -> MirrorError {
    MirrorError::Other {
        code: ErrorCode::COORDINATOR_NOT_AVAILABLE,
        text: reason.to_string(),
    }
}

pub(crate) async fn in_time<T>(
    topic: &str,
    work: impl Future<Output = Result<T, MirrorError>>,
) -> Result<T, MirrorError> {
    let late = |_| unavailable(format!("{topic} did not answer in {WAIT_MAX:?}; try again"));
    tokio::time::timeout(WAIT_MAX, work).await.map_err(late)?
}

pub(crate) fn encode(message: &impl Message) -> Result<Bytes, MirrorError> {
    let bytes = encode_body(message, 0)
        .ok()
        .and_then(|frame| frame.to_bytes());
    bytes.ok_or_else(|| MirrorError::InvalidRequest("a record cannot be encoded".into()))
}

pub(crate) fn decode<M: Message>(bytes: &Bytes) -> Option<M> {
    decode_exact(bytes.clone(), 0).ok()
}

pub(crate) fn leader(tools: &Tools, topic: &str) -> Result<NodeId, MirrorError> {
    let image = tools.metadata.image();
    let leader = image
        .topic(topic)
        .and_then(|it| it.partition(PARTITION)?.leader.known());
    leader.ok_or_else(|| unavailable(format!("no broker leads {topic} at the moment; try again")))
}

/// Asks another broker; its refusal is an error.
pub(crate) async fn ask<R: Request<Response: Outcome>>(
    tools: &Tools,
    node: NodeId,
    request: &R,
) -> Result<R::Response, MirrorError> {
    let answer = peers::ask(&tools.peers, node, request)
        .await
        .map_err(unavailable)?;
    match answer.error() {
        (0, _) => Ok(answer),
        (code, text) => Err(unavailable(
            text.map_or(ErrorCode(code).name(), |text| text),
        )),
    }
}

pub(crate) fn need_broker<R: Request>(caller: &Caller) -> Result<(), MirrorError> {
    match caller
        .rights
        .check(Operation::ClusterAction, Resource::CLUSTER)
        && caller.is_broker
    {
        true => Ok(()),
        false => Err(MirrorError::BrokersOnly(R::KEY.name())),
    }
}

/// The history on this broker. The store refuses every call unless this broker leads it.
pub(super) fn history_here(
    tools: &Tools,
) -> Result<(Arc<ReplicaStore>, LedPartition), MirrorError> {
    let found = tools
        .replicas
        .partition(MIRROR_HISTORY, PARTITION)
        .map_err(unavailable)?;
    let led = LedPartition {
        topic_id: found.topic_id(),
        partition: PARTITION,
        leader_epoch: found.leader_epoch(),
    };
    Ok((
        ReplicaStore::new(tools.replicas.clone(), MIRROR_HISTORY.into()),
        led,
    ))
}

/// Writes keys with their values, whoever leads the topic; resolves when they are durable.
pub(crate) async fn write(
    tools: &Tools,
    topic: &str,
    records: Vec<(Bytes, Bytes)>,
) -> Result<(), MirrorError> {
    ensure(tools, topic).await?;
    let record = |(key, value)| WrittenMirrorRecord {
        key,
        value,
        ..Default::default()
    };
    let request = WriteMirrorRecordsRequest {
        topic: topic.into(),
        records: records.into_iter().map(record).collect(),
        ..Default::default()
    };
    match leader(tools, topic)? {
        node if node == tools.settings.broker_id => write_here(tools, request).await,
        node => in_time(topic, ask(tools, node, &request)).await.map(drop),
    }
}

async fn write_here(tools: &Tools, request: WriteMirrorRecordsRequest) -> Result<(), MirrorError> {
    match request.topic.as_str() {
        _ if request.records.is_empty() => Ok(()),
        MIRROR_SOURCE_ENDS => loss::store::write_here(tools, request.records).await,
        MIRROR_HISTORY => {
            let record = |it: WrittenMirrorRecord| CoordinatorRecord {
                key: it.key,
                value: Some(it.value),
            };
            let records: Vec<_> = request.records.into_iter().map(record).collect();
            let (store, led) = history_here(tools)?;
            let end = store.append(led, &records, (tools.clock)())?;
            in_time(MIRROR_HISTORY, async { Ok(store.durable(led, end).await?) }).await
        }
        _ => Err(MirrorError::InvalidRequest(format!(
            "only {MIRROR_HISTORY} and {MIRROR_SOURCE_ENDS} are written this way"
        ))),
    }
}

impl OwnRequest for WriteMirrorRecordsRequest {
    async fn serve(
        self,
        service: &MirrorService,
        caller: &Caller,
    ) -> Result<WriteMirrorRecordsResponse, MirrorError> {
        need_broker::<Self>(caller)?;
        write_here(&service.tools, self).await?;
        Ok(WriteMirrorRecordsResponse::default())
    }
}
