//! `--cut export --to-topic`: produces records in their order, one batch at a time, with acks=all.
//! A batch whose answer is lost is sent again, so each record carries where it was cut from. Not
//! here: which records are produced.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use tarn_client::{Cluster, MetadataTopics};
use tarn_records::{BatchBuilder, BatchHeader, Header, Record};
use tarn_types::NodeId;
use tarn_wire::messages::ProduceRequest;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;
use tarn_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use tarn_wire::{ErrorCode, Records, Str, VersionRange};

use crate::CliError;
use crate::mirrors::destination::Destination;
use crate::mirrors::options::Options;

/// The header with `TOPIC:PARTITION:OFFSET:LEADER-EPOCH` of the record that was cut.
const ORIGIN_HEADER: &str = "tarn.cut.origin";
/// A batch of several records ends before it is larger than about this.
const BATCH_BYTES: usize = 256 << 10;
/// How long one batch of an export is tried.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const PRODUCE_TIMEOUT_MS: i32 = 15_000;
/// The versions of Produce that have record batches and name topics by name.
const BY_NAME: VersionRange = VersionRange::new(3..=12);

pub(super) struct Producer {
    cluster: Cluster,
    pub(super) topic: Str,
    leaders: BTreeMap<i32, NodeId>,
    /// As they were at first, so that the records of one partition stay together.
    partitions: i32,
    batch: BatchBuilder,
    /// Records that were acknowledged.
    pub(super) produced: usize,
}

impl Producer {
    /// `None` without `--to-topic`. The topic must exist.
    pub(super) async fn open(
        options: &Options,
        destination: &Destination,
    ) -> Result<Option<Producer>, CliError> {
        let Some(topic) = options.own.value("to-topic").map(Str::from) else {
            return Ok(None);
        };
        let config = options.own.value("to-command-config").map(Path::new);
        let cluster = match options.own.value("to-bootstrap-server") {
            Some(bootstrap) => crate::mirrors::client(bootstrap, config)?,
            None => destination.cluster.clone(),
        };
        let refused = |e| CliError::failed(format!("Cannot produce to topic {topic}: {e}"));
        let leaders = leaders(&cluster, &topic).await.map_err(refused)?;
        Ok(Some(Producer {
            cluster,
            topic,
            partitions: leaders.len() as i32,
            leaders,
            batch: BatchBuilder::new(),
            produced: 0,
        }))
    }

    /// [`Producer::flush`] must follow the last record of a cut.
    pub(super) async fn send(
        &mut self,
        cut: &ListedCut,
        header: &BatchHeader,
        mut record: Record,
    ) -> Result<(), CliError> {
        let (topic, partition) = (&cut.topic_name, cut.partition_index);
        let origin = format!(
            "{topic}:{partition}:{}:{}",
            record.offset, header.leader_epoch
        );
        record.headers.push(Header {
            key: ORIGIN_HEADER.into(),
            value: Some(origin.into()),
        });
        let values = record.headers.iter().map(|it| &it.value);
        let parts = values.chain([&record.key, &record.value]).flatten();
        if self.batch.size() + parts.map(|it| it.len()).sum::<usize>() > BATCH_BYTES {
            self.flush(cut).await?;
        }
        if self.batch.is_empty() {
            // A large record may fit its topic only when it is compressed.
            let compression = header.compression().map_err(CliError::failed)?;
            self.batch = BatchBuilder::new().compression(compression);
        }
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        self.batch
            .add(record.timestamp, key, value, &record.headers);
        Ok(())
    }

    pub(super) async fn flush(&mut self, cut: &ListedCut) -> Result<(), CliError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::replace(&mut self.batch, BatchBuilder::new());
        let index = cut.partition_index % self.partitions;
        let data = PartitionProduceData {
            index,
            records: Some(Records::Bytes(
                batch.build().map_err(CliError::failed)?.into(),
            )),
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: PRODUCE_TIMEOUT_MS,
            topic_data: vec![TopicProduceData {
                name: self.topic.clone(),
                partition_data: vec![data],
                ..Default::default()
            }],
            ..Default::default()
        };
        let deadline = Instant::now() + DELIVERY_TIME_MAX;
        while let Err((code, why)) = self.attempt(index, &request).await {
            if !code.is_retriable() || Instant::now() >= deadline {
                return Err(CliError::failed(format!(
                    "Cannot produce cut {} to {}-{index} after {} record(s) in all: {why}",
                    cut.cut_id, self.topic, self.produced
                )));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            if let Ok(fresh) = leaders(&self.cluster, &self.topic).await {
                self.leaders = fresh;
            }
        }
        self.produced += batch.len();
        Ok(())
    }

    async fn attempt(
        &self,
        index: i32,
        request: &ProduceRequest,
    ) -> Result<(), (ErrorCode, String)> {
        let lost = |why: String| (ErrorCode::NETWORK_EXCEPTION, why);
        let leader = self.leaders.get(&index).copied().unwrap_or(NodeId::NONE);
        let call = async {
            self.cluster
                .broker(leader)
                .await?
                .call_within(request, BY_NAME)
                .await
        };
        let answer = call.await.map_err(|e| lost(e.to_string()))?;
        let result = answer
            .responses
            .iter()
            .flat_map(|it| &it.partition_responses)
            .next();
        let result = result.ok_or_else(|| lost("the answer leaves the partition out".into()))?;
        match ErrorCode(result.error_code) {
            ErrorCode::NONE => Ok(()),
            code => Err((
                code,
                result
                    .error_message
                    .as_deref()
                    .unwrap_or(code.message())
                    .into(),
            )),
        }
    }
}

/// The leader of each partition; never empty.
async fn leaders(cluster: &Cluster, topic: &Str) -> Result<BTreeMap<i32, NodeId>, String> {
    let names = MetadataTopics::Names(vec![topic.clone()]);
    let answer = cluster.metadata(&names).await.map_err(|e| e.to_string())?;
    let found = answer.topics.first().ok_or("the answer leaves it out")?;
    if found.partitions.is_empty() {
        return Err(ErrorCode(found.error_code).message().to_owned());
    }
    let partitions = found.partitions.iter();
    Ok(partitions
        .map(|it| (it.partition_index, NodeId(it.leader_id)))
        .collect())
}
