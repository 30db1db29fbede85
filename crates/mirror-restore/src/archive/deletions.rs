//! Notices when a log start offset passes records that the topic's configs would have kept. A
//! config that was just changed does not count, because changing it is one of the mistakes.

mod earlier;
mod limits;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tarn_log::{LogConfig, LogView, TimestampType};
use tarn_metadata::Image;
use tarn_mirror_control::commands::retention;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::accepted::Acceptance;
use tarn_mirror_model::archive::{DELETION_MEMORY_MS, undo_since_ms};
use tarn_mirror_model::compaction_pause::real_size_limit;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::task::blocking;
use tarn_mirror_model::undo::{self, Cause, Facts, Keeping, Loss};
use tarn_mirror_model::words::point_time;
use tarn_replica::{ArchiveBaseline, MirrorGuard, Partition, Revision};
use tarn_tiering::manifest_id;
use tarn_types::{TimeMs, TopicIdPartition};
use tarn_wire::messages::MirrorArchiveRequest;
use tarn_wire::{Str, Uuid};

use self::earlier::{EarlierLimits, EarlierPoints};
use self::limits::{BySize, Fetched, Highest, Sample};
use super::{Archive, since};

pub(super) const MEMORY_MS: i64 = DELETION_MEMORY_MS;
const MANIFEST_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(5);
/// The most deleted batches whose timestamps are read, besides that of the last one.
const SAMPLED_BATCHES: i64 = 16;

/// The unusual deletions of one topic on this broker.
#[derive(Clone, Debug)]
pub(super) struct Deletion {
    topic_id: Uuid,
    /// When the first was noticed, or when the retention that caused it was lowered.
    pub first_ms: i64,
    pub last_ms: i64,
    /// When the history last got an event for them.
    recorded_ms: i64,
    pub offsets: i64,
    /// For each partition, the offset below which records were deleted.
    ends: BTreeMap<i32, i64>,
    kept_by: KeptBy,
}

/// What would have kept the deleted records.
#[derive(Clone, Copy, Debug)]
enum KeptBy {
    Retention,
    FormerPolicy,
    FormerTimestampType,
}

impl KeptBy {
    fn words(self) -> &'static str {
        match self {
            KeptBy::Retention => "retention",
            KeptBy::FormerPolicy => "former cleanup.policy",
            KeptBy::FormerTimestampType => "former message.timestamp.type",
        }
    }
}

impl Deletion {
    /// Whether it is recent, neither accepted nor purged, and its topic still exists. Its time
    /// means nothing to a later topic of the same name, whose undo it would block. The history has
    /// older ones.
    pub(super) fn is_open(&self, image: &Image, mirror: &str, now_ms: i64) -> bool {
        let is_accepted = Acceptance::of(image, mirror, self.topic_id).is_some_and(|accepted| {
            let mut ends = self.ends.iter();
            ends.all(|(partition, end)| *end <= accepted.start_offset(*partition))
        });
        now_ms - self.last_ms < MEMORY_MS
            && !is_accepted
            && image.purged_ms(self.topic_id) < self.last_ms
            && image.topic_by_id(&self.topic_id).is_some()
    }

    fn event(&self, mirror: &Str, topic: &Str, time_ms: i64) -> Event {
        let event = Event::of_topic(mirror, topic, EventKind::Deletion, self.text(mirror, topic));
        let effect = Effect::new(Act::ReportDeletion, "").count(topic, self.first_ms);
        event.with_effect(effect).dated(time_ms).warning()
    }

    pub(super) fn text(&self, mirror: &str, topic: &str) -> String {
        let time = point_time(undo_since_ms(self.first_ms));
        let command = |subcommand| Command::mirror(subcommand, mirror).on_topics([topic]);
        format!(
            "at least {} deleted that the topic's {kept_by} would have kept. To see what an undo \
             would return: {undo} or, for a copy on this cluster: {restore}",
            tarn_mirror_model::words::subject(self.offsets, "offset", ["was", "were"]),
            kept_by = self.kept_by.words(),
            undo = command(Subcommand::Undo).since(&time),
            restore = command(Subcommand::Restore).since(&time)
        )
    }
}

/// The last sample of a partition.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    /// The deletions below this offset have been judged.
    start_offset: i64,
    /// When a deletion was noticed that is not judged yet.
    waiting_since_ms: Option<i64>,
    is_leader: bool,
    retention_ms: Highest,
    retention_bytes: Highest,
    /// When `cleanup.policy` last lacked `delete`.
    undeleting_ms: Option<i64>,
    /// When `message.timestamp.type` was last `LogAppendTime`.
    append_time_ms: Option<i64>,
    /// When `cleanup.policy` last had `compact`.
    compacting_ms: Option<i64>,
}

/// A limit has no effect unless `cleanup.policy` has `delete`.
fn effective(limit: i64, deletes: bool) -> i64 {
    if deletes { limit } else { -1 }
}

/// The last time of a state that has ended within the memory of the watch.
fn recently_ended(last_ms: Option<i64>, now_ms: i64) -> Option<i64> {
    last_ms.filter(|last_ms| (1..MEMORY_MS).contains(&(now_ms - last_ms)))
}

impl Seen {
    fn begin(&mut self, baseline: ArchiveBaseline, earlier: EarlierLimits, sample: &Sample) {
        let deletes = baseline.delete;
        self.retention_ms.begin(
            effective(baseline.retention_ms, deletes),
            earlier.retention_ms.filter(|_| deletes),
            sample,
        );
        self.retention_bytes.begin(
            effective(real_size_limit(baseline.retention_bytes), deletes),
            earlier.retention_bytes.filter(|_| deletes),
            sample,
        );
        self.undeleting_ms = (!deletes).then_some(sample.now_ms);
    }

    fn update(&mut self, config: &LogConfig, sample: &Sample) {
        let retention_ms = effective(config.retention_ms, config.delete);
        let retention_bytes = effective(real_size_limit(config.retention_bytes), config.delete);
        self.retention_ms.update(retention_ms, sample);
        self.retention_bytes.update(retention_bytes, sample);
        if !config.delete {
            self.undeleting_ms = Some(sample.now_ms);
        }
        if config.compact {
            self.compacting_ms = Some(sample.now_ms);
        }
        if config.timestamp_type == TimestampType::LogAppendTime {
            self.append_time_ms = Some(sample.now_ms);
        }
    }

    /// The limits from before any recent change.
    fn former(&self, sample: &Sample) -> Keeping {
        Keeping {
            retention_ms: self.retention_ms.limit(sample),
            retention_bytes: self.retention_bytes.limit(sample),
            ..Keeping::default()
        }
    }
}

/// A deletion that is to be judged.
struct Suspect {
    offsets: Range<i64>,
    noticed_ms: i64,
    seen: Seen,
    sample: Sample,
}

/// What is known of the newest deleted batch, or of an earlier one.
#[derive(Clone, Copy)]
struct LastDeleted {
    /// The latest timestamp of this batch and of a sample of the others. Negative without any.
    timestamp_ms: i64,
    /// It is known to have the timestamp of its producer.
    has_create_time: bool,
}

impl Suspect {
    /// The deletion, if an undo of all topics would return its records. Pure.
    fn unusual(
        &self,
        topic_id: Uuid,
        last: LastDeleted,
        accepted_below: i64,
        TimeMs(now_ms): TimeMs,
    ) -> Option<Deletion> {
        let Suspect { seen, sample, .. } = self;
        // Such a batch was written after the change, whatever its timestamp.
        let retyped_ms =
            recently_ended(seen.append_time_ms, sample.now_ms).filter(|_| last.has_create_time);
        let loss = Loss {
            cause: Cause::Deletion {
                bytes_left: sample.bytes as i64,
            },
            offsets: vec![self.offsets.clone()],
            first_ms: None,
            last_ms: retyped_ms.or((last.timestamp_ms >= 0).then_some(last.timestamp_ms)),
            bytes: 0,
        };
        let partition = undo::Partition {
            losses: vec![loss],
            accepted_below,
            ..undo::Partition::default()
        };
        let facts = Facts {
            former: seen.former(sample),
            now_ms,
            partitions: vec![partition],
            ..Facts::default()
        };
        let returned = undo::decide(&facts).returned.concat().pop()?;
        let policy_ms = recently_ended(seen.undeleting_ms, sample.now_ms);
        let kept_by = if policy_ms.is_some() {
            KeptBy::FormerPolicy
        } else if retyped_ms.is_some() {
            KeptBy::FormerTimestampType
        } else {
            KeptBy::Retention
        };
        // A point from before the configs were changed has the right ones.
        let limits_ms = seen.retention_ms.seen_ms.min(seen.retention_bytes.seen_ms);
        let changes = [policy_ms, retyped_ms].into_iter().flatten();
        let configs_ms = changes.fold(limits_ms, i64::min);
        Some(Deletion {
            topic_id,
            first_ms: configs_ms.min(self.noticed_ms),
            last_ms: now_ms,
            recorded_ms: now_ms,
            offsets: returned.end - returned.start,
            ends: BTreeMap::new(),
            kept_by,
        })
    }
}

/// What the last sample of a partition has left.
struct Sampled {
    seen: Seen,
    sample: Sample,
    /// `None` while the retention is unknown.
    config: Option<Arc<LogConfig>>,
}

impl Sampled {
    /// Whether further samples would differ only in their time, until the log start or the metadata
    /// changes. Otherwise a response of the source can decide something.
    fn is_settled(&self) -> bool {
        let Sampled { seen, sample, .. } = self;
        let awaits_fetch =
            seen.retention_ms.has_open_raise() || seen.retention_bytes.has_open_raise();
        seen.waiting_since_ms.is_none() && !(sample.is_leader && awaits_fetch)
    }

    /// The result of the samples that were left out, the last of which was due at `now_ms`.
    fn seen_at(&self, now_ms: i64) -> Seen {
        let mut seen = self.seen;
        if let Some(config) = &self.config
            && now_ms != self.sample.now_ms
        {
            seen.update(
                config,
                &Sample {
                    now_ms,
                    ..self.sample
                },
            );
        }
        seen
    }
}

/// An archived partition.
struct Watched {
    partition: Arc<Partition>,
    /// The log start offset at which the partition needs no sample.
    settled_at: Option<i64>,
    has_remote_part: bool,
    last: Option<Sampled>,
}

impl Watched {
    fn key(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.partition.topic_id(), self.partition.index())
    }

    /// Runs for every replica in a round, so it reads one number unless the log is tiered.
    fn is_due(&self) -> bool {
        let start_offset = match self.has_remote_part {
            true => self.partition.log().log_start_offset(),
            false => self.partition.log().local_start_offset(),
        };
        self.settled_at != Some(start_offset)
    }

    /// Whether the config and the role of the replica are as they were in the last sample.
    fn has_same_metadata(&self) -> bool {
        let Some(Sampled {
            sample,
            config: Some(config),
            ..
        }) = &self.last
        else {
            return false;
        };
        let partition = &self.partition;
        Arc::ptr_eq(config, &partition.log().config())
            && sample.is_leader == partition.is_leader()
            && sample.is_mirrored == is_mirrored(partition)
            && self.has_remote_part == partition.log().has_remote_part()
    }
}

/// What is known of the archived partitions on this broker. A partition is sampled when its log
/// start has moved, when its metadata has changed, and while a judgement waits for the source.
#[derive(Default)]
pub(super) struct Watch {
    watched: Vec<Watched>,
    /// The revision of the replicas when they were listed.
    listed_at: Option<Revision>,
    checked_ms: i64,
    /// The moves of local log starts before a round that found no partition due or tiered. Until
    /// another move or new metadata, each further round would find the same.
    quiet_at: Option<u64>,
}

impl Watch {
    pub(super) async fn check(&mut self, archive: &Arc<Archive>) {
        let broker = &archive.broker;
        let now_ms = broker.now_ms();
        let checked_ms = std::mem::replace(&mut self.checked_ms, now_ms);
        let current = broker.replicas.revision();
        if self.listed_at.replace(current) != Some(current) {
            self.quiet_at = None;
            self.list(&broker.image(), broker.replicas.partitions());
        }
        // Read before the offsets, so that a move during this round causes another round.
        let dirs = broker.replicas.log_dirs();
        let start_moves: u64 = dirs.iter().map(|dir| dir.state().start_moves()).sum();
        if self.quiet_at == Some(start_moves) {
            return;
        }
        let mut is_quiet = true;
        let mut points = EarlierPoints::default();
        for watched in &mut self.watched {
            let is_due = watched.is_due();
            is_quiet &= !is_due && !watched.has_remote_part;
            if !is_due {
                continue;
            }
            let partition = &watched.partition;
            let previous = watched.last.as_ref().map(|last| last.seen_at(checked_ms));
            let was_known = watched.last.as_ref().is_some_and(|it| it.config.is_some());
            // A table that gets back its policy has been corrected.
            let compacting_ms = previous.and_then(|seen| seen.compacting_ms);
            let was_log = was_known && compacting_ms.is_none_or(|ms| checked_ms - ms >= MEMORY_MS);
            let sampled = inspect(archive, partition, previous, &mut points, now_ms).await;
            if was_log && sampled.seen.compacting_ms.is_some_and(|ms| ms == now_ms) {
                archive.note_compaction(partition, checked_ms);
            }
            watched.has_remote_part = partition.log().has_remote_part();
            watched.settled_at = sampled.is_settled().then_some(sampled.sample.start_offset);
            watched.last = Some(sampled);
        }
        self.quiet_at = is_quiet.then_some(start_moves);
    }

    /// Makes the partitions due whose metadata has changed, or all if the list has changed.
    fn list(&mut self, image: &Image, mut partitions: Vec<Arc<Partition>>) {
        partitions.retain(|partition| partition.log().config().archive.is_some());
        let listed = self.watched.iter().map(|it| Arc::as_ptr(&it.partition));
        if listed.eq(partitions.iter().map(Arc::as_ptr)) {
            let is_any_unknown = retention::is_any_unknown(image);
            for watched in &mut self.watched {
                let is_unknown = is_any_unknown && !knows_retention(image, &watched.partition);
                if is_unknown || !watched.has_same_metadata() {
                    watched.settled_at = None;
                }
            }
            return;
        }
        let known = self.watched.drain(..);
        let mut known = BTreeMap::from_iter(known.map(|it| (it.key(), it.last)));
        for partition in partitions {
            let mut watched = Watched {
                partition,
                settled_at: None,
                has_remote_part: false,
                last: None,
            };
            watched.last = known.remove(&watched.key()).flatten();
            self.watched.push(watched);
        }
    }
}

/// An unknown retention is unlimited here, so the real one would pass for a lowered one.
fn knows_retention(image: &Image, partition: &Partition) -> bool {
    partition
        .membership()
        .is_none_or(|member| !retention::is_unknown(image, &member.mirror, partition.topic()))
}

fn is_mirrored(partition: &Partition) -> bool {
    matches!(partition.guard(), MirrorGuard::ReadOnly { .. })
}

/// Samples a partition, and judges what has been deleted since the `previous` sample.
async fn inspect(
    archive: &Arc<Archive>,
    partition: &Arc<Partition>,
    previous: Option<Seen>,
    points: &mut EarlierPoints,
    now_ms: i64,
) -> Sampled {
    let config = partition.log().config();
    // In this order, because the baseline moves first.
    let mut sample = archive.sample(partition, now_ms);
    let start_offset = sample.start_offset;
    let baseline = partition.archive_baseline();
    let is_first_sample = previous.is_none();
    let previous = previous.unwrap_or(Seen {
        start_offset: baseline.start_offset,
        ..Seen::default()
    });
    let mut seen = Seen {
        start_offset,
        waiting_since_ms: None,
        is_leader: sample.is_leader,
        ..previous
    };
    let is_retention_known = knows_retention(&archive.broker.image(), partition);
    if is_retention_known {
        if is_first_sample {
            let earlier = points.limits(archive, partition, now_ms).await;
            seen.begin(baseline, earlier.unwrap_or_default(), &sample);
        }
        seen.update(&config, &sample);
    }
    let deleted = previous.start_offset.max(baseline.start_offset)..start_offset;
    // The next leader may have taken its sample while it was still a follower.
    if is_retention_known && !deleted.is_empty() && (seen.is_leader || previous.is_leader) {
        let noticed_ms = previous.waiting_since_ms.unwrap_or(now_ms);
        sample.bytes += underestimated_bytes(partition).await as f64;
        match BySize::of(seen.retention_bytes, &sample, now_ms - noticed_ms) {
            BySize::Explained => {}
            BySize::Unknown => {
                seen.start_offset = deleted.start;
                seen.waiting_since_ms = Some(noticed_ms);
            }
            BySize::Unexplained => {
                let suspect = Suspect {
                    offsets: deleted,
                    noticed_ms,
                    seen,
                    sample,
                };
                archive.judge(partition, &suspect).await;
            }
        }
    }
    Sampled {
        seen,
        sample,
        config: is_retention_known.then_some(config),
    }
}

/// By how much the log's estimate of its size is too low. The estimate assumes that all offsets of
/// a segment take the same space, but offsets that the mirror has skipped take almost none.
async fn underestimated_bytes(partition: &Partition) -> u64 {
    let log = partition.log().clone();
    let difference = blocking(move || {
        let start = log.local_start_offset();
        let estimated = log.local_bytes_from(start);
        let view = log.view(TimeMs(i64::MAX), start).ok()?;
        let measured = view.size_bytes(start..view.end_offset()).ok()?;
        Some(measured.saturating_sub(estimated))
    });
    difference.await.unwrap_or(0)
}

/// The latest timestamp of some evenly spaced batches that begin below the end of `offsets`, or -1.
/// Retention goes by the latest timestamp of a segment, which its last batch need not have.
fn sampled_timestamp_ms(view: &LogView, offsets: Range<i64>) -> i64 {
    let step = (offsets.end - offsets.start) / SAMPLED_BATCHES + 1;
    let mut offset = offsets.start;
    let mut latest_ms = -1;
    while offset < offsets.end
        && let Ok(Some(header)) = view.batch_from(offset)
        && header.base_offset < offsets.end
    {
        latest_ms = header.max_timestamp.max(latest_ms);
        offset = header.next_offset().max(offset + step);
    }
    latest_ms
}

fn mirror_partition(mirror: &Str, partition: &Partition) -> MirrorPartition {
    MirrorPartition {
        mirror: mirror.clone(),
        topic: partition.topic().clone(),
        topic_id: partition.topic_id(),
        partition: partition.index(),
    }
}

impl Archive {
    /// Serves [`tarn_mirror_model::archive::ArchiveAction::Undone`].
    pub(super) fn note_undone(&self, caller: &Caller, request: &MirrorArchiveRequest) {
        let mirror = &request.mirror_name;
        let mut later = Vec::new();
        self.deletions.lock().retain(|(of, topic), deletion| {
            let is_undone = of == mirror
                && request.topics.contains(topic)
                && request.since_ms <= deletion.first_ms;
            let has_continued = is_undone && deletion.last_ms > request.time_ms;
            later.extend(has_continued.then(|| deletion.event(mirror, topic, deletion.last_ms)));
            !is_undone || has_continued
        });
        self.recorded.lock().retain(|it| {
            let is_covered = it.is_undone(&(request.since_ms..=request.time_ms));
            !(it.mirror == *mirror && is_covered && request.topics.contains(&it.notice.item))
        });
        if self.groups.store.is_name_coordinator(mirror) {
            for topic in &request.topics {
                let author = caller.author();
                let text = format!("undo finished by {author}");
                let event = Event::of_topic(mirror, topic, EventKind::Archive, text);
                let since_ms = request.since_ms.max(1);
                let effect = Effect::new(Act::FinishUndo, &author).count(topic, since_ms);
                self.history.record(event.with_effect(effect));
            }
        }
        // That event ends all earlier ones, although the undo covers nothing from after its plan.
        for event in later {
            self.history.record(event);
        }
    }

    fn sample(&self, partition: &Partition, now_ms: i64) -> Sample {
        // The fetcher records the source's offsets before it moves the log start.
        let start_offset = partition.log().log_start_offset();
        let progress = partition.membership().and_then(|member| {
            let name = mirror_partition(&member.mirror, partition);
            self.groups.data.position(&name)
        });
        let progress = progress.unwrap_or_default();
        let fetched = progress.last_fetch_ms.zip(progress.source_log_start);
        let lag_bytes = progress.lag_bytes.unwrap_or(0);
        Sample {
            now_ms,
            start_offset,
            is_leader: partition.is_leader(),
            is_mirrored: is_mirrored(partition),
            fetched: fetched.map(|(at_ms, start_offset)| Fetched {
                at_ms,
                start_offset,
            }),
            bytes: partition.log().total_bytes() as f64 + lag_bytes as f64,
            is_lag_current: progress.lag_bytes.is_some()
                && progress.lag_unknown_since_ms.is_none()
                && progress.source_high_watermark >= Some(start_offset),
        }
    }

    /// `None` if no deleted batch is found.
    async fn last_deleted(
        &self,
        partition: &Partition,
        deleted: Range<i64>,
    ) -> Option<LastDeleted> {
        let log = partition.log().clone();
        let Range { start, end } = deleted;
        let local = blocking(move || {
            let view = log.view_across_gaps(TimeMs(i64::MAX), start).ok()?;
            let header = since::last_deleted_batch(&view, end)?;
            let sampled_ms = sampled_timestamp_ms(&view, start..header.base_offset);
            Some(LastDeleted {
                timestamp_ms: header.max_timestamp.max(sampled_ms),
                has_create_time: !header.is_log_append_time(),
            })
        });
        if let Some(last) = local.await {
            return Some(last);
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
        Some(LastDeleted {
            timestamp_ms: gone.map(|it| it.max_timestamp).max()?,
            has_create_time: false,
        })
    }

    /// Records a deletion if it is unusual.
    async fn judge(&self, partition: &Arc<Partition>, suspect: &Suspect) {
        let Some(member) = partition
            .membership()
            .filter(|member| self.broker.image().archives_topic(member))
        else {
            return;
        };
        let name = mirror_partition(&member.mirror, partition);
        let expected = Patterns::prepared(self.broker.config(&name.mirror).expected_deletions());
        // Such topics delete all the time, so their logs are not read.
        if expected.await.is_ok_and(|it| it.matches(&name.topic)) {
            return;
        }
        let Some(last) = self.last_deleted(partition, suspect.offsets.clone()).await else {
            return;
        };
        let now_ms = self.broker.now_ms();
        let image = self.broker.image();
        let accepted = Acceptance::of(&image, &name.mirror, name.topic_id);
        let accepted_below = accepted.map_or(0, |it| it.start_offset(name.partition));
        let Some(mut this) = suspect.unusual(name.topic_id, last, accepted_below, TimeMs(now_ms))
        else {
            return;
        };
        this.ends.insert(name.partition, suspect.offsets.end);
        let mut all = self.deletions.lock();
        all.retain(|(mirror, _), it| it.is_open(&image, mirror, now_ms));
        // An undo begins before this time, and the judgement can have waited.
        let event = this.event(&name.mirror, &name.topic, suspect.noticed_ms);
        match all.get_mut(&(name.mirror.clone(), name.topic.clone())) {
            Some(known) => {
                known.last_ms = now_ms;
                known.offsets += this.offsets;
                known.ends.extend(this.ends);
                // The first event leaves the archive's window before these records do.
                if now_ms - known.recorded_ms >= MEMORY_MS {
                    known.recorded_ms = now_ms;
                    self.history.record(event);
                }
            }
            None => {
                self.history.record(event);
                all.insert((name.mirror, name.topic), this);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const NOW_MS: i64 = 1_000 * DAY_MS;

    fn log(retention_ms: i64, delete: bool, timestamp_type: TimestampType) -> LogConfig {
        LogConfig {
            retention_ms,
            retention_bytes: -1,
            delete,
            timestamp_type,
            ..LogConfig::default()
        }
    }

    /// The notice of a deletion ten seconds after the configs were last `before`.
    fn notice(before: &LogConfig, after: &LogConfig, timestamp_ms: i64) -> Option<String> {
        let at = |now_ms| Sample {
            now_ms,
            is_mirrored: true,
            ..Sample::default()
        };
        let mut seen = Seen::default();
        seen.update(before, &at(NOW_MS - 10_000));
        seen.update(after, &at(NOW_MS));
        let suspect = Suspect {
            offsets: 0..100,
            noticed_ms: NOW_MS,
            seen,
            sample: at(NOW_MS),
        };
        let last = LastDeleted {
            timestamp_ms,
            has_create_time: true,
        };
        let deletion = suspect.unusual(Uuid::ZERO, last, 0, TimeMs(NOW_MS))?;
        Some(deletion.text("m", "t"))
    }

    #[test]
    fn leaving_out_the_samples_of_a_settled_partition_changes_nothing() {
        let configs = [
            log(DAY_MS, true, TimestampType::CreateTime),
            log(-1, true, TimestampType::CreateTime),
            log(DAY_MS, false, TimestampType::CreateTime),
            log(7 * DAY_MS, true, TimestampType::LogAppendTime),
        ];
        let pairs = configs
            .iter()
            .flat_map(|a| configs.iter().map(move |b| (a, b)));
        for ((before, after), is_leader) in pairs.flat_map(|it| [(it, true), (it, false)]) {
            let at = |minute: i64| {
                let now_ms = NOW_MS + minute * 60_000;
                let fetched = Fetched {
                    at_ms: now_ms,
                    start_offset: 0,
                };
                Sample {
                    now_ms,
                    is_leader,
                    is_mirrored: true,
                    fetched: is_leader.then_some(fetched),
                    ..Sample::default()
                }
            };
            let mut always = Seen::default();
            always.update(before, &at(0));
            always.update(after, &at(0));
            let mut last = Sampled {
                seen: always,
                sample: at(0),
                config: Some(Arc::new(after.clone())),
            };
            // Beyond the memory of the watch.
            for minute in 1..150 {
                let sample = at(minute);
                always.update(after, &sample);
                if !last.is_settled() {
                    assert_eq!(minute, 1, "only a raise needs another sample");
                    last.seen.update(after, &sample);
                    last.sample = sample;
                }
                let replayed = last.seen_at(sample.now_ms);
                assert_eq!(format!("{replayed:?}"), format!("{always:?}"), "{minute}");
            }
        }
    }

    #[test]
    fn a_notice_names_the_config_that_would_have_kept_the_records() {
        let week = log(7 * DAY_MS, true, TimestampType::CreateTime);
        let forever = log(-1, true, TimestampType::CreateTime);
        let table = log(7 * DAY_MS, false, TimestampType::CreateTime);
        let stamped = log(7 * DAY_MS, true, TimestampType::LogAppendTime);
        let old_ms = NOW_MS - 30 * DAY_MS;
        for (before, after, timestamp_ms, expected) in [
            (&week, &week, old_ms, None),
            (&week, &week, NOW_MS, Some("retention")),
            (&week, &week, -1, None),
            (&forever, &forever, -1, Some("retention")),
            (&forever, &week, old_ms, Some("retention")),
            (&table, &week, old_ms, Some("former cleanup.policy")),
            (&stamped, &week, old_ms, Some("timestamp.type")),
            (&week, &stamped, old_ms, None),
        ] {
            let text = notice(before, after, timestamp_ms);
            assert_eq!(text.is_some(), expected.is_some(), "{text:?} {expected:?}");
            if let Some((text, words)) = text.zip(expected) {
                assert!(text.contains(&format!("{words} would have kept")), "{text}");
            }
        }
    }
}
