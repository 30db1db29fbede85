//! Keeps the archive on this broker's disks within its window and its bounds.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tarn_log::{LogDirState, LogKey, Removal};
use tarn_metadata::archive::{ArchiveChange, RETENTION_CONFIG, Retention};
use tarn_metadata::{Image, Record, ResourceType};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::task::{Task, blocking};
use tarn_tiering::{ExpiryLimit, Holder, is_released};
use tarn_types::{TimeMs, TopicIdPartition};
use tarn_wire::messages::ConfigRecord;
use tarn_wire::{Str, Uuid};

use super::Archive;
use super::deletions::Watch;
use super::grace::{Bounds, MAX_BYTES, MIN_FREE_PERCENT};
use super::recorded::Reader;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The history gets at most one event about a bound in this time.
const DISCARD_EVENT_EVERY_MS: i64 = 3_600_000;

pub(super) async fn run(archive: Arc<Archive>, task: Task) {
    let mut enabled = archive.enabled.subscribe();
    let mut watch = Watch::default();
    let mut history = Reader::default();
    let mut limit = ExpiryLimit::default();
    loop {
        let mut check = pin!(async {
            archive.record_windows().await;
            let broker = &archive.broker;
            limit
                .advance(&broker.controller, &broker.replicas, broker.now_ms())
                .await;
            watch.check(&archive).await;
            if let Err(error) = history.advance(&archive).await {
                tracing::debug!(%error, "cannot read the deletions in the history; retrying");
            }
        });
        // The check comes first, because it reads what may be discarded next. But the disk must
        // stay within its bounds while the check waits for the bucket or the controller.
        let mut is_checked = false;
        while !is_checked {
            is_checked = tokio::time::timeout(CHECK_EVERY, &mut check).await.is_ok();
            let own = archive.clone();
            task.report(blocking(move || own.tidy()).await.err());
        }
        let is_empty = |mirror: &Str| archive.local_bytes(mirror) == 0;
        if enabled.borrow_and_update().is_empty()
            && archive.broker.image().stored_retentions().is_empty()
            && archive.store.mirrors().iter().all(is_empty)
        {
            *archive.bounds.lock() = None;
            let _ = task.idle(enabled.changed()).await;
        } else {
            task.idle(tokio::time::sleep(CHECK_EVERY)).await;
        }
    }
}

/// The partition of some removals, also if they come from another broker.
pub(super) fn parse_key((name, partition): &LogKey) -> TopicIdPartition {
    let topic_id = name.split('@').next().and_then(|id| id.parse().ok());
    TopicIdPartition::new(topic_id.unwrap_or(Uuid::ZERO), *partition)
}

/// The mirrors that may have a window.
fn mirrors_of(image: &Image) -> BTreeSet<&Str> {
    let defined = image.mirrors().map(|(name, _)| name);
    defined.chain(image.stored_retentions().keys()).collect()
}

/// What brings the recorded windows up to date with the configs and the time.
fn window_changes(image: &Image, now_ms: i64) -> Vec<Record> {
    let departures = image.departure_changes(now_ms);
    let mut records = Vec::from_iter(departures.into_iter().map(Record::from));
    for mirror in mirrors_of(image) {
        let retention = image.archive_retention(mirror, now_ms);
        let stored = image.stored_retentions().get(mirror);
        if retention.as_ref() == stored {
            continue;
        }
        records
            .push(ArchiveChange::Retention(mirror.clone(), retention.unwrap_or_default()).into());
        let window = image.archive_window(mirror);
        if stored.is_none() && window.is_some_and(|window| window.is_default()) {
            records.push(config_reminder(mirror));
        }
    }
    records
}

/// Deletes the config that a mirror with the default window does not have. In a rolling upgrade, a
/// broker of 0.5.0 applies a new window to its logs only if the mirror's configs are written too.
fn config_reminder(mirror: &Str) -> Record {
    Record::Config(ConfigRecord {
        resource_type: ResourceType::MIRROR.0,
        resource_name: mirror.clone(),
        name: RETENTION_CONFIG.into(),
        value: None,
        ..Default::default()
    })
}

/// The oldest removal of a directory.
fn oldest(dir: &LogDirState) -> Option<(LogKey, Removal)> {
    let mut oldest: Option<(LogKey, Removal)> = None;
    dir.removals().for_each(|key, all| {
        if let Some(first) = all.first()
            && oldest
                .as_ref()
                .is_none_or(|it| first.time_ms < it.1.time_ms)
        {
            oldest = Some((key.clone(), first.clone()));
        }
    });
    oldest
}

/// Whether a removal is purged or outside the windows of its own mirror.
fn is_beyond_horizon(
    removal: &Removal,
    retentions: &BTreeMap<Str, Retention>,
    purged_ms: i64,
    expiry: TimeMs,
) -> bool {
    let horizon_ms = match retentions.get(&*removal.mirror) {
        Some(retention) => retention.horizon_ms(purged_ms, expiry),
        None => purged_ms,
    };
    removal.time_ms <= horizon_ms
}

/// No removal after this time is beyond its horizon, if no topic is purged beyond `purged_ms`.
fn latest_horizon_ms(retentions: &BTreeMap<Str, Retention>, purged_ms: i64, expiry: TimeMs) -> i64 {
    let horizons = retentions
        .values()
        .map(|it| it.horizon_ms(purged_ms, expiry));
    horizons.fold(purged_ms, i64::max)
}

/// The logs that may have needless removals. Removals are discarded from the oldest on, and only if
/// they are beyond the horizon or in the bucket.
fn logs_to_tidy(
    image: &Image,
    retentions: &BTreeMap<Str, Retention>,
    dir: &LogDirState,
    expiry: TimeMs,
) -> Vec<LogKey> {
    let horizon_ms = latest_horizon_ms(retentions, image.latest_purged_ms(), expiry);
    if image.archives().next().is_none() && dir.removals().oldest_ms() > horizon_ms {
        return Vec::new();
    }
    let mut names = Vec::new();
    let mut topic = String::new();
    let mut purged_ms = 0;
    let mut is_uploaded = false;
    dir.removals().for_each(|name, all| {
        // The logs of a topic follow each other.
        if topic != name.0 {
            topic.clone_from(&name.0);
            let topic_id = parse_key(name).topic_id;
            purged_ms = image.purged_ms(topic_id);
            is_uploaded = image.archives_of(topic_id).next().is_some();
        }
        let is_old = |oldest: &Removal| is_beyond_horizon(oldest, retentions, purged_ms, expiry);
        if is_uploaded || all.first().is_some_and(is_old) {
            names.push(name.clone());
        }
    });
    names
}

fn lacks_space(dir: &LogDirState, bounds: Bounds) -> bool {
    let limit = bounds.free_percent_min as f64;
    dir.free_percent().is_some_and(|free| free < limit)
}

impl Archive {
    pub(super) fn online_dirs(&self) -> impl Iterator<Item = &Arc<LogDirState>> {
        let states = self.broker.replicas.log_dirs().iter().map(|it| it.state());
        states.filter(|it| it.offline_reason().is_none())
    }

    /// The disk space of a mirror's segments and points.
    pub(super) fn local_bytes(&self, mirror: &str) -> u64 {
        let points: u64 = self
            .store
            .with(mirror, |it| it.points.values().map(|it| it.1).sum());
        let removals = self
            .online_dirs()
            .map(|dir| dir.removals().bytes_of(mirror));
        points + removals.sum::<u64>()
    }

    /// Whether a mirror's coordinator takes points.
    pub(super) fn takes_points(&self, image: &Image, mirror: &str) -> bool {
        let mut members = image.members_of(mirror);
        members.any(|(_, member)| image.archives_topic(member))
    }

    /// Records the windows in the metadata, so that they outlast a change of the config.
    pub(super) async fn record_windows(&self) {
        let image = self.broker.image();
        let clock = self.broker.clock.clone();
        if window_changes(&image, clock()).is_empty() {
            return;
        }
        let decide = move |image: &Image| window_changes(image, clock());
        if let Err(error) = tarn_tiering::commit(&self.broker.controller, decide).await {
            tracing::warn!(%error, "cannot record the window of an archive; retrying");
        }
    }

    /// The windows of a mirror, or the last one that this broker knows. Without any, nothing
    /// expires.
    pub(super) fn retention(&self, image: &Image, mirror: &str, now_ms: i64) -> Option<Retention> {
        image.archive_retention(mirror, now_ms).or_else(|| {
            self.store.with(mirror, |stored| {
                let last = &stored.summary;
                (last.window_ms > 0).then(|| Retention::fixed(last.window_ms))
            })
        })
    }

    /// The windows without those whose points are purged for every topic.
    pub(super) fn without_purged(&self, image: &Image, mirror: &str, all: &Retention) -> Retention {
        if image.latest_purged_ms() == 0 {
            return all.after(0);
        }
        let purged_ms = self.store.with(mirror, |stored| {
            let ids = stored.summary.topics.keys();
            // A broker that was added later does not know the topics that were deleted before.
            let uploaded = image
                .archives()
                .filter(|archive| archive.mirror_name == *mirror);
            let ids = ids
                .copied()
                .map(Uuid)
                .chain(uploaded.map(|archive| archive.key.topic_id));
            ids.map(|id| image.purged_ms(id)).min()
        });
        all.after(purged_ms.unwrap_or(0))
    }

    /// Deletes what has expired, is purged, is in the bucket or exceeds a bound. Blocks on disk.
    pub(super) fn tidy(&self) -> io::Result<()> {
        self.store.load();
        let image = self.broker.image();
        let now_ms = self.broker.now_ms();
        let mut result = Ok(());
        for mirror in mirrors_of(&image) {
            result = result.and(self.update_summary(&image, mirror, now_ms));
        }
        let expiry_ms = image.expiry_ms(now_ms);
        let mut retentions = BTreeMap::new();
        for mirror in self.store.mirrors() {
            let Some(retention) = self.retention(&image, &mirror, now_ms) else {
                continue;
            };
            let of_points = self.without_purged(&image, &mirror, &retention);
            let being_taken = self.takes_points(&image, &mirror);
            let expired = self.store.with(&mirror, |stored| {
                of_points.expired_points(stored.points.keys().copied(), being_taken, expiry_ms)
            });
            for time_ms in expired {
                result = result.and(self.store.delete(&mirror, time_ms));
            }
            retentions.insert(mirror, retention);
        }
        for dir in self.online_dirs() {
            for name in logs_to_tidy(&image, &retentions, dir, TimeMs(expiry_ms)) {
                if let Some(time_ms) = self.needless_until(&image, &retentions, dir, &name) {
                    result = result.and(dir.removals().discard(&name, time_ms));
                }
            }
        }
        result.and(self.enforce_bounds(&image))
    }

    /// The time up to which the removals of a log have expired or are in the bucket.
    fn needless_until(
        &self,
        image: &Image,
        retentions: &BTreeMap<Str, Retention>,
        dir: &LogDirState,
        name: &LogKey,
    ) -> Option<i64> {
        let key = parse_key(name);
        let now_ms = self.broker.now_ms();
        let purged_ms = image.purged_ms(key.topic_id);
        let former_ms = image.former_horizon_ms(key.topic_id, now_ms);
        let expiry_ms = image.expiry_ms(now_ms);
        let has_expired = |removal: &Removal| {
            is_beyond_horizon(removal, retentions, purged_ms, TimeMs(expiry_ms))
                && removal.time_ms <= former_ms.unwrap_or(i64::MAX)
        };
        let log = self.live_log(key);
        let assigned = image.partition_by_id(&key.topic_id, key.partition);
        let is_replica =
            assigned.is_some_and(|assigned| assigned.replicas.contains(&self.broker.id()));
        // Without the log, it is unknown which states its removals give.
        let uploaded = image.archive(key).filter(|_| log.is_some() || !is_replica);
        let finding = uploaded.and_then(|uploaded| self.finding(image, uploaded));
        let is_suspect = log.as_ref().is_some_and(|log| log.is_suspect());
        dir.removals().with(name, |all| {
            let holder = Holder {
                log_start_offset: log.as_ref().map_or(0, |log| log.log_start_offset()),
                has_backfilled: finding.is_some_and(|finding| !finding.can_supply),
                replaced_ms: image.bucket_replaced_ms(),
            };
            let is_needless = |removal: &&Removal| {
                has_expired(removal)
                    || uploaded.is_some_and(|uploaded| is_released(uploaded, holder, removal))
            };
            let mut count = all.iter().take_while(is_needless).count();
            // A state that awaits a repair is recognized only by the removal before it.
            let awaits_repair = all
                .get(count)
                .map_or(is_suspect, |next| next.compacted_to == i64::MAX);
            if awaits_repair && !has_expired(all[..count].last()?) {
                count -= 1;
            }
            Some(all[..count].last()?.time_ms)
        })
    }

    fn update_summary(&self, image: &Image, mirror: &Str, now_ms: i64) -> io::Result<()> {
        let Some(retention) = image.archive_retention(mirror, now_ms) else {
            return Ok(());
        };
        // A topic can be purged by its name until its objects are surely deleted.
        let expiry_ms = image.expiry_ms(now_ms);
        let kept_ms = expiry_ms.saturating_sub(retention.horizon_ms(0, TimeMs(expiry_ms)));
        let oldest_ms = expiry_ms.saturating_sub(kept_ms.saturating_mul(2));
        let newest = retention.newest();
        let is_current = self.store.with(mirror, |stored| {
            let known = (stored.summary.retention_ms, stored.summary.window_ms);
            newest.is_none_or(|window| (window.retention_ms, window.records_ms) == known)
                && stored.first_gone_ms.is_none_or(|ms| ms >= oldest_ms)
        });
        if is_current {
            return Ok(());
        }
        self.store.update(mirror, |summary| {
            if let Some(window) = newest {
                summary.retention_ms = window.retention_ms;
                summary.window_ms = window.records_ms;
            }
            summary
                .topics
                .retain(|_, topic| topic.gone_ms.is_none_or(|ms| ms >= oldest_ms));
        })
    }

    pub(super) fn is_low_on_space(&self, dir: &LogDirState) -> bool {
        lacks_space(dir, self.configured_bounds(&self.broker.image()))
    }

    fn enforce_bounds(&self, image: &Image) -> io::Result<()> {
        let bounds = self.applied_bounds(image);
        for dir in self.online_dirs() {
            while lacks_space(dir, bounds)
                && let Some((key, removal)) = oldest(dir)
            {
                self.discard(dir, &key, &removal, MIN_FREE_PERCENT)?;
            }
        }
        if bounds.bytes_max == i64::MAX {
            return Ok(());
        }
        let mirrors = self.store.mirrors();
        let bytes_max = bounds.bytes_max.unsigned_abs();
        let mut excess = self.total_bytes().saturating_sub(bytes_max);
        while excess > 0 {
            let removals = self
                .online_dirs()
                .filter_map(|dir| Some((dir, oldest(dir)?)));
            let removal = removals.min_by_key(|it| it.1.1.time_ms);
            // The newest point of each mirror stays.
            let points = mirrors.iter().filter_map(|mirror| {
                let first = self.store.with(mirror, |it| {
                    let first = it.points.first_key_value().filter(|_| it.points.len() > 1);
                    first.map(|it| (*it.0, it.1.1))
                });
                Some((first?, mirror))
            });
            let is_older = |ms| removal.as_ref().is_none_or(|it| ms < it.1.1.time_ms);
            let freed = match (points.min().filter(|it| is_older(it.0.0)), &removal) {
                (Some(((time_ms, bytes), mirror)), _) => {
                    self.store.delete(mirror, time_ms)?;
                    self.note_discarded(mirror, time_ms + 1, MAX_BYTES)?;
                    bytes
                }
                (None, Some((dir, (key, removal)))) => {
                    self.discard(dir, key, removal, MAX_BYTES)?;
                    removal.bytes
                }
                (None, None) => break,
            };
            excess = excess.saturating_sub(freed);
        }
        Ok(())
    }

    fn discard(
        &self,
        dir: &LogDirState,
        key: &LogKey,
        removal: &Removal,
        bound: &str,
    ) -> io::Result<()> {
        dir.removals().note_loss(removal.time_ms);
        dir.removals().discard(key, removal.time_ms)?;
        self.note_discarded(&Str::from(&*removal.mirror), removal.time_ms, bound)
    }

    fn note_discarded(&self, mirror: &Str, time_ms: i64, bound: &str) -> io::Result<()> {
        self.store.update(mirror, |summary| {
            if time_ms / DISCARD_EVENT_EVERY_MS > summary.discarded_ms / DISCARD_EVENT_EVERY_MS {
                let id = self.broker.id();
                let text =
                    format!("broker {id} discards its oldest restore points because of {bound}");
                (self.history).record(Event::of_mirror(mirror, EventKind::Archive, text).warning());
            }
            summary.discarded_ms = summary.discarded_ms.max(time_ms);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_window_or_the_latest_purge_bounds_what_expires() {
        let table: [(&[i64], i64, i64); 5] = [
            (&[], 0, 0),
            (&[], 40, 40),
            (&[300], 0, 700),
            (&[300, 100], 0, 900),
            (&[300, 100], 950, 950),
        ];
        for (windows, purged_ms, expected) in table {
            let retention = |ms: &i64| (Str::from(ms.to_string().as_str()), Retention::fixed(*ms));
            let retentions = BTreeMap::from_iter(windows.iter().map(retention));
            let found = latest_horizon_ms(&retentions, purged_ms, TimeMs(1_000));
            assert_eq!(found, expected, "{windows:?} {purged_ms}");
        }
    }
}
