//! The history of mirrors (docs/monitoring.md): what an event is, its log line, and the bounded
//! queue in which it waits. Who records an event never waits.
//!
//! The events of commands and states are built in [`commands`] and `transitions`. The recovery
//! layer writes them to their topic and reads them back.

pub mod commands;

pub(crate) mod transitions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_client::text_cut;
use tarn_mirror_model::effect::Effect;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::verify::VerifiedCounts;
use tarn_types::{Clock, NodeId, system_clock};
use tarn_wire::Str;
use tarn_wire::messages::MirrorEventValue;
use tokio::sync::Notify;
use tracing::{info, warn};

/// Most bytes of events that wait to be written.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The part of the queue that events of partitions cannot fill: they come by the thousand.
const RESERVED_BYTES: usize = 2 << 20;
/// Most mirrors whose histories are told how many events they lack.
const GAPS_MAX: usize = 1_000;

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// An operator changed something.
    Command,
    /// A partition entered a state.
    Transition,
    /// Offsets were gone at the source before they could be copied.
    Skip,
    /// Offsets were cut from the log here.
    Cut,
    /// A partition cannot go on.
    Failure,
    /// A step of the refresh fails, or works again.
    Refresh,
    /// An ACL does not follow the source, or does again. Only for who may read ACLs.
    Acl,
    /// What a failover lost, as far as it was known then.
    Failover,
    /// What a failover lost, by the first answer of the source after it.
    Loss,
    /// Events are missing, because the queue was full.
    Dropped,
    /// The sync of group offsets.
    Groups,
    /// The result of a comparison with the source.
    Verify,
    /// A phase of a planned switch.
    Promote,
    /// A drill began or ended.
    Drill,
    /// The source accepts writes to a topic that has failed over.
    SplitBrain,
    /// A compacted partition was repaired, or failed over without its repair.
    Repair,
    /// A failback to Apache Kafka entered a phase, or was released.
    Failback,
    /// The source deleted records that their retention would have kept.
    Deletion,
    /// The source's `cleanup.policy` of a log has gained `compact`.
    Compaction,
    /// Topics were restored or purged, or the archive discarded points to stay within its bounds.
    Archive,
}

impl EventKind {
    /// As it is stored and shown.
    pub fn name(self) -> Str {
        match self {
            EventKind::SplitBrain => Str::from_static("split-brain"),
            _ => Str::from(format!("{self:?}").to_lowercase()),
        }
    }
}

/// Something that happened to a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    mirror: Str,
    /// Empty: the mirror as a whole.
    topic: Str,
    /// Empty: the topic as a whole.
    partitions: Vec<i32>,
    kind: EventKind,
    text: String,
    /// The encoded table of a failover, or nothing.
    table: Bytes,
    verified: VerifiedCounts,
    effect: Option<Box<Effect>>,
    is_warning: bool,
    /// Epoch ms; `None`: when it is recorded.
    time_ms: Option<i64>,
    /// Orders the events of one millisecond.
    sequence: i64,
}

impl Event {
    /// An event about a whole mirror.
    pub fn of_mirror(mirror: &str, kind: EventKind, text: impl Into<String>) -> Event {
        Event::of_topic(mirror, "", kind, text)
    }

    /// An event about one topic.
    pub fn of_topic(mirror: &str, topic: &str, kind: EventKind, text: impl Into<String>) -> Event {
        use EventKind::{Cut, Dropped, Failure, Skip};
        Event {
            mirror: mirror.into(),
            topic: topic.into(),
            partitions: Vec::new(),
            kind,
            // It may quote another cluster, and every reader of the history gets it as stored.
            text: tarn_types::one_line(text_cut(&text.into())),
            table: Bytes::new(),
            verified: VerifiedCounts::default(),
            effect: None,
            is_warning: matches!(kind, Skip | Cut | Failure | Dropped),
            time_ms: None,
            sequence: 0,
        }
    }

    /// An event about one partition.
    pub fn of_partition(of: &MirrorPartition, kind: EventKind, text: impl Into<String>) -> Event {
        Event {
            partitions: vec![of.partition],
            ..Event::of_topic(&of.mirror, &of.topic, kind, text)
        }
    }

    /// Its log line is a warning, whatever its kind.
    pub fn warning(mut self) -> Event {
        self.is_warning = true;
        self
    }

    /// It has happened at this time, in epoch ms, and not when it is recorded.
    pub fn dated(mut self, time_ms: i64) -> Event {
        self.time_ms = Some(time_ms);
        self
    }

    /// Attaches an encoded loss table.
    pub fn with_table(self, table: Bytes) -> Event {
        Event { table, ..self }
    }

    /// Attaches the result of a verification.
    pub fn with_counts(self, verified: VerifiedCounts) -> Event {
        Event { verified, ..self }
    }

    /// Attaches what the audit report needs. The effect includes the topic of the event.
    pub fn with_effect(mut self, mut effect: Effect) -> Event {
        if !self.topic.is_empty() {
            effect = effect.count(&self.topic, 0);
        }
        self.effect = Some(Box::new(effect));
        self
    }

    /// It is not part of [`Event::to_record`].
    pub fn effect(&self) -> Option<&Effect> {
        self.effect.as_deref()
    }

    /// The mirror's name, which is the key of the stored record, and the record's value.
    pub fn to_record(&self, broker: NodeId) -> (&Str, MirrorEventValue) {
        let value = MirrorEventValue {
            time_ms: self.time_ms.unwrap_or(-1),
            broker_id: broker.0,
            sequence: self.sequence,
            kind: self.kind.name(),
            topic: self.topic.clone(),
            partitions: self.partitions.clone(),
            text: self.text.as_str().into(),
            loss: self.table.clone(),
            equal_partitions: self.verified.equal,
            partly_equal_partitions: self.verified.partly_equal,
            different_partitions: self.verified.different,
            uncompared_partitions: self.verified.uncompared,
            compared_offsets: self.verified.share.compared,
            unsampled_offsets: self.verified.share.unsampled,
            ..Default::default()
        };
        (&self.mirror, value)
    }

    fn size_bytes(&self) -> usize {
        let texts = self.mirror.len() + self.topic.len() + self.text.len();
        let attached = self.table.len() + self.effect().map_or(0, Effect::size_bytes);
        size_of::<Event>() + texts + size_of_val(&self.partitions[..]) + attached
    }

    /// Writes the event to the broker's log.
    pub fn log(&self) {
        let (mirror, event, text) = (&self.mirror, self.kind.name(), &self.text);
        let topic = (!self.topic.is_empty()).then(|| tracing::field::display(&self.topic));
        let partitions = Some(&self.partitions).filter(|all| !all.is_empty());
        let partitions = partitions.map(tracing::field::debug);
        if self.is_warning {
            warn!(%event, %mirror, topic, partitions, "{text}");
        } else {
            info!(%event, %mirror, topic, partitions, "{text}");
        }
    }
}

/// Events that are not written yet, oldest first. Pure.
#[derive(Default)]
struct Queue {
    events: VecDeque<Event>,
    bytes: usize,
    sequence: i64,
    dropped: u64,
    /// Dropped events of each mirror that its history does not tell of yet.
    gaps: BTreeMap<Str, u64>,
}

impl Queue {
    fn stamp(&mut self, event: &mut Event, now_ms: i64) {
        self.sequence += 1;
        event.sequence = self.sequence;
        event.time_ms.get_or_insert(now_ms);
    }

    /// Drops the new event, not an old one: the beginning of trouble tells its cause.
    fn push(&mut self, mut event: Event, now_ms: i64) {
        let limit = match event.partitions.is_empty() {
            true => QUEUE_BYTES_MAX,
            false => QUEUE_BYTES_MAX - RESERVED_BYTES,
        };
        if self.bytes + event.size_bytes() > limit {
            self.dropped += 1;
            if self.gaps.len() < GAPS_MAX || self.gaps.contains_key(&event.mirror) {
                *self.gaps.entry(event.mirror).or_default() += 1;
            }
            return;
        }
        self.stamp(&mut event, now_ms);
        self.bytes += event.size_bytes();
        self.events.push_back(event);
    }

    /// The oldest events, about `bytes` of them. They stay until they are [`Queue::written`].
    fn oldest(&self, bytes: usize) -> Vec<Event> {
        let mut taken = 0;
        let fits = |event: &&Event| {
            let has_room = taken < bytes;
            taken += event.size_bytes();
            has_room
        };
        self.events.iter().take_while(fits).cloned().collect()
    }

    /// Removes the oldest events. When there is room again, gives the events that tell of gaps.
    fn written(&mut self, count: usize) -> Vec<Event> {
        for event in self.events.drain(..count) {
            self.bytes -= event.size_bytes();
        }
        if self.bytes > QUEUE_BYTES_MAX / 2 {
            return Vec::new();
        }
        let tell = |(mirror, count): (Str, u64)| {
            let text = format!(
                "{count} earlier events are only in this broker's log: the history could not be \
                 written in time"
            );
            Event::of_mirror(&mirror, EventKind::Dropped, text)
        };
        std::mem::take(&mut self.gaps)
            .into_iter()
            .map(tell)
            .collect()
    }
}

/// Takes the events of this broker.
#[derive(Clone)]
pub struct History {
    queue: Arc<Mutex<Queue>>,
    recorded: Arc<Notify>,
    clock: Clock,
}

impl Default for History {
    fn default() -> History {
        History::new(system_clock())
    }
}

impl History {
    /// An empty queue.
    pub fn new(clock: Clock) -> History {
        History {
            queue: Arc::default(),
            recorded: Arc::default(),
            clock,
        }
    }

    /// Writes the log line of an event and queues it for the topic. Never waits.
    pub fn record(&self, event: Event) {
        event.log();
        self.queue.lock().push(event, (self.clock)());
        self.recorded.notify_one();
    }

    /// Resolves when an event was recorded since the last call.
    pub async fn recorded(&self) {
        self.recorded.notified().await;
    }

    /// The oldest queued events, about `bytes` of them. They stay until [`History::written`].
    pub fn oldest(&self, bytes: usize) -> Vec<Event> {
        self.queue.lock().oldest(bytes)
    }

    /// Removes the `count` oldest events from the queue.
    pub fn written(&self, count: usize) {
        let gaps = self.queue.lock().written(count);
        gaps.into_iter().for_each(|gap| self.record(gap));
    }

    /// Gives an event that bypasses the queue its time and sequence number.
    pub fn stamp(&self, event: &mut Event) {
        self.queue.lock().stamp(event, (self.clock)());
    }

    /// How many events found the queue full since this broker started.
    pub fn dropped(&self) -> u64 {
        self.queue.lock().dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_counts_what_it_drops_and_has_room_for_commands() {
        let mut failure = Event::of_topic("m", "t", EventKind::Failure, "a\n".repeat(5_000));
        assert!(failure.text.len() <= 1024 && !failure.text.contains('\n'));
        failure.partitions.push(0);
        let mut queue = Queue::default();
        (0..20_000).for_each(|now_ms| queue.push(failure.clone(), now_ms));
        let dropped = 20_000 - queue.events.len() as u64;
        assert!(dropped > 0 && queue.bytes <= QUEUE_BYTES_MAX);
        queue.push(
            Event::of_mirror("m", EventKind::Command, "x".repeat(1_024)),
            0,
        );
        assert_eq!(queue.dropped, dropped);
        let mut gaps = Vec::new();
        while !queue.events.is_empty() {
            let batch = queue.oldest(100_000);
            assert!((1..100).contains(&batch.len()));
            gaps.extend(queue.written(batch.len()));
        }
        assert_eq!((gaps.len(), queue.bytes), (1, 0));
        assert!(
            gaps[0]
                .text
                .starts_with(&format!("{dropped} earlier events"))
        );
    }

    #[test]
    fn the_count_of_gaps_is_bounded_too() {
        let mut queue = Queue {
            bytes: QUEUE_BYTES_MAX,
            ..Queue::default()
        };
        for mirror in 0..=GAPS_MAX {
            queue.push(
                Event::of_mirror(&mirror.to_string(), EventKind::Command, ""),
                0,
            );
        }
        assert_eq!(
            (queue.gaps.len(), queue.dropped),
            (GAPS_MAX, GAPS_MAX as u64 + 1)
        );
    }
}
