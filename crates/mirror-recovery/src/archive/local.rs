//! Keeps the archive on this broker's disks within its window and its bounds.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tarn_log::{LogDirState, LogKey, Removal, RemovalKind};
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::task::{Task, blocking};
use tarn_types::{TopicIdPartition, defaults};
use tarn_wire::{Str, Uuid};

use super::Archive;
use super::deletions::Watch;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How much the clock of a leader that uploads may be ahead of this broker's.
const CLOCK_SKEW_MS: i64 = 1_000;
/// The history gets at most one event about a bound in this time.
const DISCARD_EVENT_EVERY_MS: i64 = 3_600_000;

pub(super) async fn run(archive: Arc<Archive>, task: Task) {
    let (mut enabled, mut watch) = (archive.enabled.subscribe(), Watch::default());
    loop {
        // First, because it reads what may be discarded next.
        watch.check(&archive).await;
        let own = archive.clone();
        task.report(blocking(move || own.tidy()).await.err());
        let is_empty = |mirror: &Str| archive.local_bytes(mirror) == 0;
        if enabled.borrow_and_update().is_empty() && archive.store.mirrors().iter().all(is_empty) {
            let _ = task.idle(enabled.changed()).await;
        } else {
            task.idle(tokio::time::sleep(CHECK_EVERY)).await;
        }
    }
}

pub(super) fn parse_key((topic_id, partition): &LogKey) -> TopicIdPartition {
    TopicIdPartition::new(topic_id.parse().unwrap_or(Uuid::ZERO), *partition)
}

/// Whether the bucket has the state of the log before `removal`.
fn is_uploaded(image: &Image, key: TopicIdPartition, removal: &Removal) -> bool {
    let record = image.archive(key).filter(|it| !it.manifest_id.is_zero());
    record.is_some_and(|it| match removal.kind {
        RemovalKind::Deleted => removal.offsets.end <= it.end_offset,
        _ => it.window_ms > 0 && removal.time_ms + CLOCK_SKEW_MS <= it.captured_ms,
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

impl Archive {
    pub(super) fn online_dirs(&self) -> impl Iterator<Item = &Arc<LogDirState>> {
        let states = self.broker.replicas.log_dirs().iter().map(|it| it.state());
        states.filter(|it| it.offline_reason().is_none())
    }

    /// The disk space of a mirror's segments and points.
    pub(super) fn local_bytes(&self, mirror: &str) -> u64 {
        let mut bytes = self
            .store
            .with(mirror, |it| it.points.values().map(|it| it.1).sum());
        for dir in self.online_dirs() {
            dir.removals().for_each(|_, all| {
                let own = all.iter().filter(|it| *it.mirror == *mirror);
                // One without segments counts too, so that it is not forgotten.
                bytes += own.map(|it| it.bytes.max(1)).sum::<u64>();
            });
        }
        bytes
    }

    /// Whether a mirror's coordinator takes points.
    pub(super) fn takes_points(&self, image: &Image, mirror: &str) -> bool {
        let mut members = image.members_of(mirror);
        self.config(mirror).is_some() && members.any(|it| it.1.desired != DesiredState::Stopped)
    }

    /// Deletes what has expired, is purged, is in the bucket or exceeds a bound. Blocks on disk.
    pub(super) fn tidy(&self) -> io::Result<()> {
        self.store.load();
        let (image, now_ms) = (self.broker.image(), self.broker.now_ms());
        let enabled = self.enabled.borrow().clone();
        let mut result = Ok(());
        for (mirror, config) in &enabled {
            result = result.and(self.store.update(mirror, |summary| {
                (summary.retention_ms, summary.window_ms) =
                    (config.retention_ms, config.window_ms());
                let oldest_ms = now_ms.saturating_sub(config.window_ms().saturating_mul(2));
                (summary.topics).retain(|_, it| it.gone_ms.is_none_or(|ms| ms >= oldest_ms));
            }));
        }
        let mut windows = BTreeMap::new();
        for mirror in self.store.mirrors() {
            let is_active = self.takes_points(&image, &mirror);
            let (window_ms, needed_ms) = self.store.with(&mirror, |it| {
                let needed = it
                    .summary
                    .oldest_needed(it.points.keys().copied(), is_active, now_ms);
                (it.summary.window_ms, needed)
            });
            result = result.and(self.store.delete_before(&mirror, needed_ms));
            windows.extend((window_ms > 0).then_some((mirror, window_ms)));
        }
        for dir in self.online_dirs() {
            let mut due = Vec::new();
            dir.removals().for_each(|key, all| {
                let (id, window) = (parse_key(key), |it: &Removal| windows.get(&*it.mirror));
                let is_due = |it: &&Removal| {
                    window(it).is_some_and(|ms| now_ms - it.time_ms > *ms)
                        || it.time_ms <= image.purged_ms(id.topic_id)
                        || is_uploaded(&image, id, it)
                };
                let last = all.iter().take_while(is_due).last();
                due.extend(last.map(|it| (key.clone(), it.time_ms)));
            });
            for (key, time_ms) in due {
                result = result.and(dir.removals().discard(&key, time_ms));
            }
        }
        result.and(self.enforce_bounds(&image))
    }

    fn enforce_bounds(&self, image: &Image) -> io::Result<()> {
        let number = |key, default| self.broker.replicas.broker_number(image, key, default);
        let bytes_max = u64::try_from(number("archive.local.max.bytes", -1)).unwrap_or(u64::MAX);
        let free_min = number(
            "archive.local.min.free.percent",
            defaults::ARCHIVE_FREE_PERCENT,
        );
        for dir in self.online_dirs() {
            while dir.free_percent().is_some_and(|it| it < free_min as f64)
                && let Some((key, removal)) = oldest(dir)
            {
                self.discard(dir, &key, &removal, "archive.local.min.free.percent")?;
            }
        }
        let mirrors = self.store.mirrors();
        let total: u64 = mirrors.iter().map(|it| self.local_bytes(it)).sum();
        let mut excess = total.saturating_sub(bytes_max);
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
                    self.store.delete_before(mirror, time_ms + 1)?;
                    self.note_discarded(mirror, time_ms + 1, "archive.local.max.bytes")?;
                    bytes
                }
                (None, Some((dir, (key, removal)))) => {
                    self.discard(dir, key, removal, "archive.local.max.bytes")?;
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
