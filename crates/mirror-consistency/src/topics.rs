//! Creates `__mirror_history`, `__mirror_source_ends`, `__mirror_checkpoints` and
//! `__mirror_timeline`, and routes records to their leaders. They are separate from
//! `__mirror_state`, so that a plain failover never waits for their writes or their loading.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_coordinator::{InternalTopic, TopicCreator};
use tarn_metadata::Image;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::config::BrokerSettings;
use tarn_types::NodeId;
use tarn_types::topics::{MIRROR_CHECKPOINTS, MIRROR_HISTORY, MIRROR_SOURCE_ENDS, MIRROR_TIMELINE};
use tarn_wire::messages::WriteMirrorRecordsRequest;
use tarn_wire::messages::write_mirror_records_request::WrittenMirrorRecord;
use tarn_wire::{Message, Str, Writer, decode_exact};

/// The one partition of each topic.
pub const PARTITION: i32 = 0;
/// How long a read or a write may take.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// Most keys and values fit in this many bytes.
const RECORD_CAPACITY: usize = 128;

/// 90 days or 256 MiB. Retention deletes whole segments, so they are small.
const HISTORY_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("retention.ms", "7776000000"),
    ("retention.bytes", "268435456"),
    ("segment.ms", "604800000"),
    ("max.message.bytes", "2097152"),
];
const TABLE_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("max.message.bytes", "2097152"),
];
/// A checkpoint is one record.
const CHECKPOINTS_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("max.message.bytes", "8388608"),
];
/// The newest segment is never compacted, and a new leader reads all of it.
const COMMON_CONFIGS: &[(&str, &str)] = &[
    ("segment.bytes", "8388608"),
    ("compression.type", "producer"),
];

/// One of the topics, as it is created.
pub fn definition(settings: &BrokerSettings, topic: &str) -> InternalTopic {
    let own = match topic {
        MIRROR_HISTORY => HISTORY_CONFIGS,
        MIRROR_CHECKPOINTS => CHECKPOINTS_CONFIGS,
        _ => TABLE_CONFIGS,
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

/// Limits the time of a read or a write of `topic`.
pub async fn in_time<T>(
    topic: &str,
    work: impl Future<Output = Result<T, MirrorError>>,
) -> Result<T, MirrorError> {
    let late = |_| {
        unavailable(format!(
            "{topic} did not respond within {WAIT_MAX:?}; retry"
        ))
    };
    tokio::time::timeout(WAIT_MAX, work).await.map_err(late)?
}

/// Adds the leader of `topic` to an error of that topic, if another live broker could replace it.
pub(crate) fn naming_leader(image: &Image, topic: &str, mut error: MirrorError) -> MirrorError {
    let Some(partition) = image.partition(topic, PARTITION) else {
        return error;
    };
    let leader = partition.leader;
    let is_live = |id: NodeId| image.broker(id).is_some_and(|it| it.is_active());
    let has_successor = partition.candidates().any(|id| id != leader && is_live(id));
    if let MirrorError::Other { text, .. } = &mut error
        && leader.is_known()
        && has_successor
    {
        text.push_str(&format!(
            " (broker {leader} leads {topic}; stop that broker if the others cannot connect to it)"
        ));
    }
    error
}

/// The bytes of a stored key or value.
pub fn encode(message: &impl Message) -> Result<Bytes, MirrorError> {
    let mut writer = Writer::with_capacity(RECORD_CAPACITY);
    let written = message.encode(&mut writer, 0);
    let bytes = written.ok().and_then(|()| writer.into_bytes());
    bytes.ok_or_else(|| MirrorError::InvalidRequest("a record cannot be encoded".into()))
}

/// Reverses [`encode`]. Returns `None` if the bytes are not such a message.
pub fn decode<M: Message>(bytes: &Bytes) -> Option<M> {
    decode_exact(bytes.clone(), 0).ok()
}

/// Creates the topics and routes writes to their leaders.
#[derive(Clone)]
pub struct RecordTopics {
    /// This broker.
    pub broker: Arc<Broker>,
    /// Creates an internal topic.
    pub creator: TopicCreator,
}

impl RecordTopics {
    /// Creates the topics that every mirror uses. It works without them, and each write retries.
    pub async fn create(&self) {
        let _ = tokio::join!(
            self.ensure(MIRROR_HISTORY),
            self.ensure(MIRROR_SOURCE_ENDS),
            self.ensure_timeline()
        );
    }

    /// Creates the topic of the timeline, unless it exists.
    pub async fn ensure_timeline(&self) -> Result<(), MirrorError> {
        self.ensure(MIRROR_TIMELINE).await
    }

    pub(crate) async fn ensure(&self, topic: &str) -> Result<(), MirrorError> {
        if self.broker.image().topic(topic).is_some() {
            return Ok(());
        }
        let created = (self.creator)(definition(&self.broker.settings, topic));
        in_time(topic, async { created.await.map_err(unavailable) }).await
    }

    /// The broker that leads the one partition of `topic`.
    pub fn leader(&self, topic: &str) -> Result<NodeId, MirrorError> {
        let image = self.broker.image();
        let leader = image
            .topic(topic)
            .and_then(|it| it.partition(PARTITION)?.leader.known());
        leader.ok_or_else(|| unavailable(format!("{topic} currently has no leader; retry")))
    }

    /// Writes keys and values durably: with `local` if this broker leads the topic, otherwise by a
    /// request to the leader.
    pub async fn write<F: Future<Output = Result<(), MirrorError>>>(
        &self,
        topic: &str,
        records: Vec<(Bytes, Bytes)>,
        local: impl FnOnce(Vec<WrittenMirrorRecord>) -> F,
    ) -> Result<(), MirrorError> {
        self.ensure(topic).await?;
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
        match self.leader(topic)? {
            node if node == self.broker.id() => local(request.records).await,
            node => in_time(topic, self.broker.call(node, &request))
                .await
                .map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_metadata::Record;
    use tarn_wire::Uuid;
    use tarn_wire::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;

    /// Broker 1 leads alone. Broker 2 is eligible to lead.
    fn image(is_follower_fenced: bool) -> Image {
        let topic_id = Uuid([7; 16]);
        let broker = |broker_id, fenced| {
            Record::from(RegisterBrokerRecord {
                broker_id,
                fenced,
                cordoned_log_dirs: None,
                ..Default::default()
            })
        };
        let topic = TopicRecord {
            name: MIRROR_CHECKPOINTS.into(),
            topic_id,
            ..Default::default()
        };
        let partition = PartitionRecord {
            topic_id,
            partition_id: PARTITION,
            replicas: vec![1, 2],
            isr: vec![1],
            eligible_leader_replicas: Some(vec![2]),
            leader: 1,
            ..Default::default()
        };
        let records = [
            broker(1, false),
            broker(2, is_follower_fenced),
            topic.into(),
            partition.into(),
        ];
        Image::default().apply(&records, 100, 1).unwrap().0
    }

    #[test]
    fn an_error_names_the_leader_to_stop_only_if_another_broker_can_lead() {
        let error = |image: Image| naming_leader(&image, MIRROR_CHECKPOINTS, unavailable("late"));
        let named = error(image(false)).to_string();
        assert!(named.starts_with("late (broker 1 leads"), "{named}");
        assert_eq!(error(image(true)), unavailable("late"));
    }
}
