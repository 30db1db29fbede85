//! The history of mirrors: what happened, when and why.

use tarn_wire::Str;
use tracing::info;

use crate::seam::MirrorPartition;

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventKind {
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
    /// What a failover lost.
    Failover,
    /// The sync of group offsets.
    Groups,
    /// The result of a comparison with the source.
    Verify,
    /// A phase of a planned switch.
    Promote,
    /// A drill began or ended.
    Drill,
}

/// Something that happened to a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    mirror: Str,
    /// Empty: the mirror as a whole.
    topic: Str,
    /// −1: the topic as a whole.
    partition: i32,
    kind: EventKind,
    text: String,
}

impl Event {
    pub(crate) fn of_mirror(mirror: &str, kind: EventKind, text: impl Into<String>) -> Event {
        Event::of_topic(mirror, "", kind, text)
    }

    pub(crate) fn of_topic(
        mirror: &str,
        topic: &str,
        kind: EventKind,
        text: impl Into<String>,
    ) -> Event {
        Event {
            mirror: mirror.into(),
            topic: topic.into(),
            partition: -1,
            kind,
            text: text.into(),
        }
    }

    pub(crate) fn of_partition(
        of: &MirrorPartition,
        kind: EventKind,
        text: impl Into<String>,
    ) -> Event {
        Event {
            partition: of.partition,
            ..Event::of_topic(&of.mirror, &of.topic, kind, text)
        }
    }
}

/// Takes the events of this broker.
#[derive(Clone, Default)]
pub(crate) struct History {}

impl History {
    /// Writes the log line of an event. Never waits.
    pub(crate) fn record(&self, event: Event) {
        let Event {
            mirror,
            topic,
            partition,
            kind,
            text,
        } = event;
        info!(%mirror, %topic, partition, ?kind, "{text}");
    }
}
