//! Lists open transactions, and completes those that their coordinator has left without a marker.

mod decision;
mod epochs;

use serde::Serialize;
use tarn_client::Bound;
use tarn_records::Record;
use tarn_types::partition_for_key;
use tarn_types::topics::TRANSACTION_STATE;
use tarn_wire::messages::describe_producers_response::ProducerState;
use tarn_wire::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use tarn_wire::messages::{TransactionLogValue, WriteTxnMarkersRequest};
use tarn_wire::{Message, Reader, Str};

use self::decision::{Decision, OpenRecords, Search};
pub(crate) use self::epochs::EpochUse;
use super::connection::ClusterAdmin;
use super::tail::{EndGap, read};
use crate::brokers::{Brokers, Key, Result, label};
use crate::error::AdminError;

/// The states in which a coordinator will write no marker.
const IDLE_STATES: [&str; 3] = ["Empty", "CompleteCommit", "CompleteAbort"];
/// How much of the end of a coordinator's log is searched.
const LOG_OFFSETS_MAX: i64 = 5_000_000;

/// How an open transaction must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// Its producer or its coordinator is still active.
    Pending,
    /// The coordinator has committed it.
    Commit,
    /// The coordinator has aborted it.
    Abort,
    /// The coordinator's log does not show it.
    Unknown,
}

/// A transaction that is open in one partition.
#[derive(Debug, PartialEq, Serialize)]
#[expect(missing_docs)]
pub struct OpenTransaction {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub producer: i64,
    /// The transactional id.
    pub id: Option<String>,
    /// The coordinator's state of that id, which can be about a later transaction.
    pub state: Option<String>,
    pub outcome: Outcome,
    #[serde(skip)]
    marker: Option<WritableTxnMarker>,
}

impl ClusterAdmin {
    /// The open transactions of these topics.
    pub async fn open_transactions(&self, topics: &[String]) -> Result<Vec<OpenTransaction>> {
        let leaders = self
            .leaders_of(topics.iter().map(Str::from).collect())
            .await;
        let mut keys = Vec::new();
        for (name, topic) in leaders.topics().await? {
            keys.extend((0..topic.partitions).map(|index| (name.clone(), index)));
        }
        let mut open = Vec::new();
        for (key, end) in keys.iter().zip(leaders.ends(&keys).await?) {
            if end.last_stable < end.high_watermark {
                for producer in leaders.retrying(|| leaders.open_producers(key)).await? {
                    open.push(self.examine(&leaders, key, &producer).await?);
                }
            }
        }
        Ok(open)
    }

    /// Writes the missing marker, if the outcome is known and a second examination agrees.
    pub async fn complete_transaction(&self, open: &OpenTransaction) -> Result<()> {
        let Some(marker) = &open.marker else {
            return Ok(());
        };
        let key = (Str::from(&open.topic), open.partition);
        let leaders = self.leaders_of(vec![key.0.clone()]).await;
        let producers = leaders.retrying(|| leaders.open_producers(&key)).await?;
        let is_same = |producer: &&ProducerState| producer.producer_id == open.producer;
        let what = format!(
            "the transaction at offset {} of {}",
            open.offset,
            label(&key)
        );
        let changed =
            || AdminError::NotReached(format!("Run the command again: {what} has changed"));
        let producer = producers.iter().find(is_same).ok_or_else(changed)?;
        if self.examine(&leaders, &key, producer).await? != *open {
            return Err(changed());
        }
        let request = WriteTxnMarkersRequest {
            markers: vec![marker.clone()],
            ..Default::default()
        };
        // A retry could end the producer's next transaction.
        let response = leaders
            .cluster
            .call_broker(leaders.leader(&key)?, &request)
            .await?;
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        let result = topics.flat_map(|topic| &topic.partitions).next();
        let result = result.ok_or_else(|| leaders.omitted(&key))?;
        leaders.check(result.error_code, None, || format!("complete {what}"))
    }

    async fn examine(
        &self,
        leaders: &Brokers,
        key: &Key,
        producer: &ProducerState,
    ) -> Result<OpenTransaction> {
        let ask_coordinator = || leaders.transaction_of(producer.producer_id);
        let mut open = OpenTransaction {
            topic: key.0.to_string(),
            partition: key.1,
            offset: producer.current_txn_start_offset,
            producer: producer.producer_id,
            id: None,
            state: None,
            outcome: Outcome::Unknown,
            marker: None,
        };
        let Some(listed) = leaders.retrying(ask_coordinator).await? else {
            return Ok(open);
        };
        open.id = Some(listed.transactional_id.to_string());
        open.state = Some(listed.transaction_state.to_string());
        if !IDLE_STATES.contains(&listed.transaction_state.as_str()) {
            open.outcome = Outcome::Pending;
            return Ok(open);
        }
        let search = async {
            let records = open_records(leaders, key, producer).await?;
            self.search_log(&listed.transactional_id, records).await
        };
        let decision = search.await.unwrap_or_else(|error| {
            self.events.warn(error.to_string());
            None
        });
        let is_idle = leaders.retrying(ask_coordinator).await? == Some(listed);
        let producers = leaders.retrying(|| leaders.open_producers(key)).await?;
        if !is_idle || !producers.contains(producer) {
            open.outcome = Outcome::Pending;
        } else if let Some(decision) = decision {
            open.outcome = match decision.is_commit {
                true => Outcome::Commit,
                false => Outcome::Abort,
            };
            open.marker = Some(marker(key, producer, decision));
        }
        Ok(open)
    }

    async fn search_log(&self, id: &str, records: OpenRecords) -> Result<Option<Decision>> {
        let leaders = self.leaders_of(vec![TRANSACTION_STATE.into()]).await;
        let Some((name, topic)) = leaders.topics().await?.pop_first() else {
            return Ok(None);
        };
        let keys = [(name, partition_for_key(id, topic.partitions))];
        let start = leaders.offsets(&keys, Bound::LogStart).await?[0];
        let end = leaders.offsets(&keys, Bound::HighWatermark).await?[0];
        let mut next = start.max(end.saturating_sub(LOG_OFFSETS_MAX));
        let mut search = Search::new(records);
        let scan = read(
            &leaders,
            &keys[0],
            next..end,
            EndGap::Reject,
            |_, record| {
                let value = log_value(&record);
                if record.offset != next || value.is_some() != record.value.is_some() {
                    search.skip_gap();
                }
                if let Some(value) = value {
                    search.add(&value);
                }
                next = record.offset + 1;
            },
        );
        scan.await?;
        Ok(search.decision.filter(|_| next == end))
    }
}

fn log_value(record: &Record) -> Option<TransactionLogValue> {
    let mut reader = Reader::new(record.value.clone()?);
    let version = reader.i16().ok()?;
    if !TransactionLogValue::VERSIONS.contains(version) {
        return None;
    }
    TransactionLogValue::decode(&mut reader, version).ok()
}

async fn open_records(
    leaders: &Brokers,
    key: &Key,
    producer: &ProducerState,
) -> Result<OpenRecords> {
    let offset = producer.current_txn_start_offset;
    let mut found = None;
    let first = read(
        leaders,
        key,
        offset..offset.saturating_add(1),
        EndGap::Reject,
        |header, record| {
            found = Some(OpenRecords {
                key: key.clone(),
                producer_id: producer.producer_id,
                first_epoch: header.producer_epoch,
                last_epoch: producer.producer_epoch,
                first_timestamp: record.timestamp,
                last_timestamp: producer.last_timestamp,
            });
        },
    );
    first.await?;
    found.ok_or_else(|| AdminError::NotFound(format!("Offset {offset} of {}", label(key))))
}

fn marker(key: &Key, producer: &ProducerState, decision: Decision) -> WritableTxnMarker {
    WritableTxnMarker {
        producer_id: producer.producer_id,
        producer_epoch: decision.producer_epoch,
        transaction_result: decision.is_commit,
        // A higher epoch would fence the coordinator.
        coordinator_epoch: producer.coordinator_epoch.max(0),
        topics: vec![WritableTxnMarkerTopic {
            name: key.0.clone(),
            partition_indexes: vec![key.1],
            ..Default::default()
        }],
        ..Default::default()
    }
}
