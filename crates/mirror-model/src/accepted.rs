//! The deletions that were accepted as intended, and how the metadata and MirrorArchive store them.
//! No notice offers an accepted deletion again, and only a forced undo returns its data.

use std::collections::BTreeMap;
use std::ops::Bound;

use tarn_metadata::Image;
use tarn_wire::messages::mirror_archive_response::StoredAcceptance;
use tarn_wire::{Str, Uuid};

/// The mirror config that accepts the loss of a topic after a delay.
pub const ACCEPT_AFTER: &str = "mirror.source.topic.deletion.accept.after.ms";

/// The hidden key of a mirror for each acceptance is this prefix and the topic ID.
const PREFIX: &str = ".accepted.";
/// The offsets of an acceptance have keys of their own, because the length of a value is limited.
const OFFSETS_PREFIX: &str = ".accepted-offsets.";
const OFFSETS_PER_KEY: usize = 1_000;

/// What has become of a mirrored topic at the source, with its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum Fate {
    /// The source has not reported on it.
    Unknown = 0,
    /// The source still has it.
    Unchanged = 1,
    /// The source has no topic of its name.
    Deleted = 2,
    /// The source has another topic of its name.
    Recreated = 3,
}

impl Fate {
    /// A number of a later release is unknown.
    pub fn from_code(code: i8) -> Fate {
        let known = [Fate::Unchanged, Fate::Deleted, Fate::Recreated];
        let found = known.into_iter().find(|fate| *fate as i8 == code);
        found.unwrap_or(Fate::Unknown)
    }

    /// Whether the source has confirmed that it no longer has the topic.
    pub fn is_lost(self) -> bool {
        matches!(self, Fate::Deleted | Fate::Recreated)
    }
}

/// What was deleted on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum AcceptedKind {
    /// The source has deleted or recreated the topic, and the mirror topic was deleted too.
    Topic = 0,
    /// The source has deleted records.
    Records = 1,
    /// Records were deleted on this cluster after a failover. A failback reuses their offsets.
    LocalRecords = 2,
}

impl AcceptedKind {
    fn from_code(code: i8) -> Option<AcceptedKind> {
        let all = [Self::Topic, Self::Records, Self::LocalRecords];
        all.into_iter().find(|kind| *kind as i8 == code)
    }
}

/// The latest accepted deletion of a topic. It includes all earlier deletions of that topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acceptance {
    /// The name of the topic.
    pub topic: Str,
    /// The ID of the mirror topic on this cluster. A later topic of the same name has another ID.
    pub topic_id: Uuid,
    /// What was deleted.
    pub kind: AcceptedKind,
    /// When the deletion was accepted, in epoch ms.
    pub time_ms: i64,
    /// For each partition, the offset below which the records were deleted on purpose. Empty for
    /// [`AcceptedKind::Topic`].
    pub start_offsets: Vec<i64>,
}

fn offsets_key(topic_id: Uuid, part: usize) -> String {
    format!("{OFFSETS_PREFIX}{topic_id}.{part}")
}

impl Acceptance {
    /// The acceptance of one topic, if it has any.
    pub fn of(image: &Image, mirror: &str, topic_id: Uuid) -> Option<Acceptance> {
        let keys = image.mirror(mirror)?;
        let value = keys.get(format!("{PREFIX}{topic_id}").as_str())?;
        let mut fields = value.split(' ');
        let kind = AcceptedKind::from_code(fields.next()?.parse().ok()?)?;
        // A source that was restored from a backup has the topic with its former ID.
        if kind == AcceptedKind::Topic && image.topic_by_id(&topic_id).is_some() {
            return None;
        }
        let time_ms = fields.next()?.parse().ok()?;
        let topic = Str::from(fields.next()?);
        let mut start_offsets = Vec::new();
        let mut part = 0;
        while let Some(offsets) = keys.get(offsets_key(topic_id, part).as_str()) {
            for offset in offsets.split(' ') {
                start_offsets.push(offset.parse().ok()?);
            }
            part += 1;
        }
        Some(Acceptance {
            topic,
            topic_id,
            kind,
            time_ms,
            start_offsets,
        })
    }

    /// The hidden keys of the mirror that store it, with their values.
    pub fn keys(&self) -> Vec<(String, String)> {
        let value = format!("{} {} {}", self.kind as i8, self.time_ms, self.topic);
        let mut keys = vec![(format!("{PREFIX}{}", self.topic_id), value)];
        for (part, offsets) in self.start_offsets.chunks(OFFSETS_PER_KEY).enumerate() {
            let offsets = Vec::from_iter(offsets.iter().map(i64::to_string));
            keys.push((offsets_key(self.topic_id, part), offsets.join(" ")));
        }
        keys
    }

    /// The offset below which the records of a partition were deleted on purpose.
    pub fn start_offset(&self, partition: i32) -> i64 {
        if self.kind == AcceptedKind::Topic {
            return i64::MAX;
        }
        let index = usize::try_from(partition).unwrap_or(usize::MAX);
        self.start_offsets.get(index).copied().unwrap_or(0)
    }
}

/// The accepted deletions of a mirror, by the ID of the mirror topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acceptances(BTreeMap<Uuid, Acceptance>);

impl FromIterator<Acceptance> for Acceptances {
    fn from_iter<I: IntoIterator<Item = Acceptance>>(all: I) -> Acceptances {
        let entries = all.into_iter().map(|entry| (entry.topic_id, entry));
        Acceptances(entries.collect())
    }
}

impl Acceptances {
    /// Reads them on a broker. A tool calls `Admin::acceptances`.
    pub fn of(image: &Image, mirror: &str) -> Acceptances {
        let from = (Bound::Included(PREFIX), Bound::Unbounded);
        let stored = image.mirror(mirror).into_iter();
        let keys = stored.flat_map(|keys| keys.range::<str, _>(from));
        let ids = keys.map_while(|(key, _)| key.strip_prefix(PREFIX));
        ids.filter_map(|id| Acceptance::of(image, mirror, id.parse().ok()?))
            .collect()
    }

    /// From a response. A kind of a later release is left out.
    pub fn from_wire(stored: &[StoredAcceptance]) -> Acceptances {
        let known = stored.iter().filter_map(|entry| {
            Some(Acceptance {
                topic: entry.topic_name.detach(),
                topic_id: entry.topic_id,
                kind: AcceptedKind::from_code(entry.kind)?,
                time_ms: entry.time_ms,
                start_offsets: entry.start_offsets.clone(),
            })
        });
        known.collect()
    }

    /// The acceptance of one topic.
    pub fn get(&self, topic_id: Uuid) -> Option<&Acceptance> {
        self.0.get(&topic_id)
    }

    /// All of them, in the order of their IDs.
    pub fn iter(&self) -> impl Iterator<Item = &Acceptance> {
        self.0.values()
    }

    /// Whether the whole topic with this ID was deleted on purpose.
    pub fn has_topic(&self, topic_id: Uuid) -> bool {
        self.get(topic_id)
            .is_some_and(|entry| entry.kind == AcceptedKind::Topic)
    }

    /// The offset below which the records of a partition were deleted on purpose. It is 0 without
    /// an acceptance, and `i64::MAX` if the whole topic was deleted.
    pub fn start_offset(&self, topic_id: Uuid, partition: i32) -> i64 {
        self.get(topic_id)
            .map_or(0, |entry| entry.start_offset(partition))
    }
}

impl From<&Acceptance> for StoredAcceptance {
    fn from(acceptance: &Acceptance) -> StoredAcceptance {
        StoredAcceptance {
            topic_name: acceptance.topic.clone(),
            topic_id: acceptance.topic_id,
            kind: acceptance.kind as i8,
            time_ms: acceptance.time_ms,
            start_offsets: acceptance.start_offsets.clone(),
            ..Default::default()
        }
    }
}
