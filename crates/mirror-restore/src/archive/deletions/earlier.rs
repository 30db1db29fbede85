//! Finds the limits that a topic had before this broker began to watch it, in its restore points.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_archive::point::Point;
use tarn_mirror_model::compaction_pause::real_size_limit;
use tarn_mirror_model::task::blocking;
use tarn_replica::Partition;
use tarn_wire::Str;

use super::{Archive, MEMORY_MS};

/// The values that were set on a topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EarlierLimits {
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<i64>,
}

/// By topic ID.
type PointLimits = BTreeMap<[u8; 16], EarlierLimits>;

fn limits_in(point: &Point) -> PointLimits {
    let mut limits = PointLimits::new();
    for topic in &point.topics {
        let number = |wanted: &str| -> Option<i64> {
            let (_, value) = topic.configs.iter().find(|(name, _)| name == wanted)?;
            value.trim().parse().ok()
        };
        let of_topic = EarlierLimits {
            retention_ms: number("retention.ms"),
            retention_bytes: number("retention.bytes").map(real_size_limit),
        };
        limits.insert(topic.id, of_topic);
    }
    limits
}

/// The points that one round of samples has read.
#[derive(Default)]
pub(super) struct EarlierPoints {
    is_store_loaded: bool,
    /// By mirror and time.
    read: BTreeMap<(Str, i64), PointLimits>,
}

impl EarlierPoints {
    /// Uses the topic's oldest point within the memory of the watch, or else the last point.
    pub(super) async fn limits(
        &mut self,
        archive: &Arc<Archive>,
        partition: &Partition,
        now_ms: i64,
    ) -> Option<EarlierLimits> {
        let mirror = partition.membership()?.mirror.clone();
        let topic_id = partition.topic_id().0;
        if !self.is_store_loaded {
            let own = archive.clone();
            blocking(move || own.store.load()).await;
            self.is_store_loaded = true;
        }
        let time_ms = archive.store.with(&mirror, |stored| {
            let joined_ms = stored.summary.topics.get(&topic_id)?.first_ms;
            let mut recent = stored.points.range(joined_ms.max(now_ms - MEMORY_MS)..);
            let (time_ms, _) = recent.next().or(stored.points.last_key_value())?;
            Some(*time_ms)
        })?;
        let key = (mirror.clone(), time_ms);
        if let Some(limits) = self.read.get(&key) {
            return limits.get(&topic_id).copied();
        }
        let own = archive.clone();
        let read = blocking(move || {
            let (_, point) = own.store.read(&mirror, time_ms).ok()?;
            Some(limits_in(&point))
        });
        let limits = read.await.unwrap_or_default();
        let found = limits.get(&topic_id).copied();
        self.read.insert(key, limits);
        found
    }
}
