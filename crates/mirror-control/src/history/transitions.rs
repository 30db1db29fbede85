//! The events of states that were stored together: partitions of a topic that went the same way
//! share one. Pure. Not here: which state follows which (`crate::transition`).

use std::collections::BTreeMap;

use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::transition::PartitionRecord;
use tarn_wire::Str;

use super::{Event, EventKind};

/// Most partitions of one event.
const PARTITIONS_MAX: usize = 1_000;

/// Partitions by mirror, topic, whether they failed, and text.
#[derive(Default)]
pub(crate) struct Transitions(BTreeMap<(Str, Str, bool, String), Vec<i32>>);

impl Transitions {
    /// `stored` has replaced a record with the state `from`.
    pub(crate) fn note(
        &mut self,
        of: &MirrorPartition,
        from: MirrorState,
        stored: &PartitionRecord,
    ) {
        let has_failed = stored.state == MirrorState::Failed;
        if from == stored.state && !has_failed {
            return;
        }
        let text = format!(
            "{} to {}: {}",
            from.name(),
            stored.state.name(),
            cause(from, stored)
        );
        let key = (of.mirror.clone(), of.topic.clone(), has_failed, text);
        self.0.entry(key).or_default().push(of.partition);
    }

    pub(crate) fn into_events(self) -> Vec<Event> {
        let mut events = Vec::new();
        for ((mirror, topic, has_failed, text), partitions) in self.0 {
            let kind = if has_failed {
                EventKind::Failure
            } else {
                EventKind::Transition
            };
            events.extend(partitions.chunks(PARTITIONS_MAX).map(|partitions| Event {
                partitions: partitions.to_vec(),
                ..Event::of_topic(&mirror, &topic, kind, &text)
            }));
        }
        events
    }
}

fn cause(from: MirrorState, stored: &PartitionRecord) -> String {
    use MirrorState::*;
    let error = stored.error.as_deref().unwrap_or_default();
    match (from, stored.state) {
        (_, Failed) if stored.retry_attempt < 0 => format!("not retried: {error}"),
        (_, Failed) => format!("attempt {}: {error}", stored.retry_attempt),
        (_, Stopping) => "removed from the mirror; fetching has stopped".into(),
        (_, Stopped) => "failed over; the partition is writable".into(),
        (_, Pausing | Paused) => "paused".into(),
        (_, UleRecovery) => "the log diverged from the source".into(),
        (Failed, _) => "retrying".into(),
        (Pausing | Paused, _) => "resumed".into(),
        (_, Preparing) => "added to the mirror".into(),
        _ => "the destination log is a prefix of the source log".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_thousand_partitions_of_a_topic_are_ten_events() {
        let mut transitions = Transitions::default();
        let stored = PartitionRecord {
            state: MirrorState::Paused,
            ..Default::default()
        };
        for partition in 0..10_000 {
            let (mirror, topic, topic_id) = ("m".into(), "t".into(), tarn_wire::Uuid::ZERO);
            let of = MirrorPartition {
                mirror,
                topic,
                topic_id,
                partition,
            };
            transitions.note(&of, MirrorState::Mirroring, &stored);
            transitions.note(&of, MirrorState::Paused, &stored);
        }
        assert_eq!(transitions.into_events().len(), 10);
    }
}
