//! Notices when a log start offset passes records that the topic's retention would have kept. A
//! retention that was just lowered does not count, because lowering it is one of the mistakes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tarn_metadata::DesiredState;
use tarn_mirror_control::commands::retention;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::blocking;
use tarn_replica::Partition;
use tarn_types::{TimeMs, TopicIdPartition};

use super::remote::manifest_id;
use super::{Archive, time_text};

/// For how long a deletion is reported, and for how long a lowered retention is remembered.
pub(super) const MEMORY_MS: i64 = 3_600_000;
/// Retention goes by segments and by another clock, so it may delete from this share of it on.
const TOLERANCE: f64 = 0.9;
/// How much earlier than it is noticed a deletion may have happened at the source.
const LEAD_MS: i64 = 5_000;
const MANIFEST_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(5);

/// The unusual deletions of one topic on this broker.
#[derive(Clone, Debug)]
pub(super) struct Deletion {
    pub first_ms: i64,
    pub last_ms: i64,
    pub offsets: i64,
}

impl Deletion {
    pub(super) fn text(&self, mirror: &str, topic: &str) -> String {
        format!(
            "the source has deleted {} that the topic's retention would have kept. To get them \
             back: tarn mirror restore {mirror} {topic} --to {}",
            tarn_mirror_model::words::count(self.offsets, "offset"),
            time_text(self.first_ms - LEAD_MS - 999)
        )
    }
}

/// The highest recent value of a limit.
#[derive(Clone, Copy, Debug, Default)]
struct Highest {
    value: i64,
    seen_ms: i64,
}

impl Highest {
    /// A negative `limit` means none.
    fn update(&mut self, limit: i64, TimeMs(now_ms): TimeMs) -> f64 {
        let value = if limit < 0 { i64::MAX } else { limit };
        if value >= self.value || now_ms - self.seen_ms > MEMORY_MS {
            (self.value, self.seen_ms) = (value, now_ms);
        }
        self.value as f64 * TOLERANCE
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    start_offset: i64,
    retention_ms: Highest,
    retention_bytes: Highest,
}

/// What is known of the archived partitions on this broker.
#[derive(Default)]
pub(super) struct Watch(BTreeMap<TopicIdPartition, Seen>);

impl Watch {
    pub(super) async fn check(&mut self, archive: &Archive) {
        let (before, now_ms) = (std::mem::take(&mut self.0), archive.broker.now_ms());
        if archive.enabled.borrow().is_empty() {
            return;
        }
        for partition in archive.broker.replicas.partitions() {
            let (log, config) = (partition.log(), partition.log().config());
            if config.archive.is_none() {
                continue;
            }
            let key = TopicIdPartition::new(partition.topic_id(), partition.index());
            let (known, start) = (before.get(&key), log.log_start_offset());
            let mut seen = known.copied().unwrap_or_default();
            let deleted = std::mem::replace(&mut seen.start_offset, start)..start;
            let ms = seen
                .retention_ms
                .update(config.retention_ms, TimeMs(now_ms));
            let bytes = seen
                .retention_bytes
                .update(config.retention_bytes, TimeMs(now_ms));
            self.0.insert(key, seen);
            if known.is_some() && !deleted.is_empty() && partition.is_leader() {
                archive.judge(&partition, deleted, ms, bytes).await;
            }
        }
    }
}

impl Archive {
    /// The timestamp of the newest deleted batch, or of an earlier one.
    async fn deleted_timestamp(&self, partition: &Partition, deleted: Range<i64>) -> Option<i64> {
        let (log, last, now) = (partition.log().clone(), deleted.end - 1, TimeMs(i64::MAX));
        let local = blocking(move || log.view(now, last).ok()?.batch_from(last).ok()?).await;
        if let Some(header) = local.filter(|it| it.base_offset <= last) {
            return Some(header.max_timestamp);
        }
        let (image, remote) = (self.broker.image(), self.remote.as_ref()?);
        let record = image.archive(TopicIdPartition::new(
            partition.topic_id(),
            partition.index(),
        ))?;
        let folder = remote.partition(&image, record);
        let manifest =
            tokio::time::timeout(MANIFEST_WAIT_MAX, folder.manifest(manifest_id(record)?));
        let manifest = manifest.await.ok()?.ok()?;
        let objects = manifest.current.iter().chain(&manifest.removed);
        let gone = objects.filter(|it| deleted.contains(&(it.offsets.end - 1)));
        gone.map(|it| it.max_timestamp).max()
    }

    /// Records a deletion, unless one of the limits explains it.
    async fn judge(&self, partition: &Arc<Partition>, deleted: Range<i64>, ms: f64, bytes: f64) {
        let Some(member) = partition
            .membership()
            .filter(|it| it.desired != DesiredState::Stopped)
        else {
            return;
        };
        let name = MirrorPartition {
            mirror: member.mirror.clone(),
            topic: partition.topic().clone(),
            topic_id: partition.topic_id(),
            partition: partition.index(),
        };
        let lag = self.groups.data.progress(&name).and_then(|it| it.lag_bytes);
        let size = partition.log().total_bytes() as f64 + lag.unwrap_or(0) as f64;
        let expected = Patterns::prepared(self.broker.config(&name.mirror).expected_deletions());
        if size >= bytes
            || retention::is_unknown(&self.broker.image(), &name.mirror, &name.topic)
            || expected.await.is_ok_and(|it| it.matches(&name.topic))
        {
            return;
        }
        let timestamp = self.deleted_timestamp(partition, deleted.clone()).await;
        let now_ms = self.broker.now_ms();
        if timestamp.is_none_or(|it| it < 0 || (now_ms - it) as f64 >= ms) {
            return;
        }
        let this = Deletion {
            first_ms: now_ms,
            last_ms: now_ms,
            offsets: deleted.end - deleted.start,
        };
        let mut all = self.deletions.lock();
        all.retain(|_, it| now_ms - it.last_ms < MEMORY_MS);
        let event = Event::of_topic(
            &name.mirror,
            &name.topic,
            EventKind::Deletion,
            this.text(&name.mirror, &name.topic),
        );
        match all.get_mut(&(name.mirror.clone(), name.topic.clone())) {
            Some(known) => (known.last_ms, known.offsets) = (now_ms, known.offsets + this.offsets),
            None => {
                self.history.record(event.warning());
                all.insert((name.mirror, name.topic), this);
            }
        }
    }
}
