//! Reports the unusual deletions and the changes to `compact` that the history has, until they are
//! undone or accepted, or have left the archive's window.
//!
//! The leader of a partition records them. The leader of the history reads them back, so they
//! outlast every restart and election.

use std::ops::RangeInclusive;
use std::sync::Arc;

use tarn_coordinator::{CoordinatorError, LedPartition, ReplicaStore, Store};
use tarn_metadata::Image;
use tarn_mirror_consistency::topics::{PARTITION, decode};
use tarn_mirror_control::history::EventKind;
use tarn_mirror_model::accepted::Acceptance;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::effect::Act;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::task::blocking;
use tarn_types::TimeMs;
use tarn_types::topics::MIRROR_HISTORY;
use tarn_wire::messages::MirrorEventValue;
use tarn_wire::{Str, Uuid};

use super::Archive;
use super::deletions::MEMORY_MS;

const READ_BYTES: usize = 128 << 10;

/// A deletion or a change to `compact`. All times are in epoch ms.
#[derive(Clone, Debug)]
pub(super) struct Recorded {
    pub mirror: Str,
    topic_id: Uuid,
    pub notice: Notice,
    /// When it was noticed.
    pub time_ms: i64,
}

impl Recorded {
    /// Whether an undo of the deletions of these times has returned its records.
    pub(super) fn is_undone(&self, times_ms: &RangeInclusive<i64>) -> bool {
        self.notice.cause == Cause::Deletion
            && self.notice.since_ms >= Some(*times_ms.start())
            && self.time_ms <= *times_ms.end()
    }
}

/// The time at which a deletion began, or from which an undo has returned the deleted records.
fn since_ms(event: &MirrorEventValue) -> Option<i64> {
    let since_ms = event.affected_topics.first()?.count;
    (since_ms > 0).then_some(since_ms)
}

/// The notice that an event begins.
fn notice_of(event: &MirrorEventValue) -> Option<Notice> {
    let (cause, since_ms) = if event.kind == EventKind::Deletion.name() {
        (Cause::Deletion, since_ms(event)?)
    } else if event.kind == EventKind::Compaction.name() {
        (Cause::Compacted, event.time_ms)
    } else {
        return None;
    };
    let topic = event.topic.detach();
    Some(Notice::of_topic(cause, &topic, event.text.as_str()).since(since_ms))
}

/// Whether an event of its mirror ends an earlier notice.
fn ends(event: &MirrorEventValue, recorded: &Recorded) -> bool {
    match Act::from_wire(event.act) {
        Some(Act::DeleteMirror) => true,
        _ if event.topic != recorded.notice.item => false,
        Some(Act::Accept) => recorded.time_ms <= event.time_ms,
        Some(Act::FinishUndo) => {
            since_ms(event).is_some_and(|since_ms| recorded.is_undone(&(since_ms..=event.time_ms)))
        }
        _ => false,
    }
}

/// The events from `offset` on that can begin or end a notice, each with its mirror, and the offset
/// after them. Blocks on disk.
fn read_events(
    store: &dyn Store,
    led: LedPartition,
    offset: i64,
) -> Result<(Vec<(Str, MirrorEventValue)>, i64), CoordinatorError> {
    let (start, end) = store.bounds(led)?;
    let kinds = [
        EventKind::Deletion,
        EventKind::Compaction,
        EventKind::Archive,
    ]
    .map(EventKind::name);
    let mut events = Vec::new();
    let mut offset = offset.max(start);
    while offset < end {
        let chunk = store.read(led, offset, READ_BYTES)?;
        for record in chunk.records {
            if let Ok(mirror) = str::from_utf8(&record.key)
                && let Some(event) = record.value.as_ref().and_then(decode::<MirrorEventValue>)
                && (kinds.contains(&event.kind) || event.act == Act::DeleteMirror as i8)
            {
                events.push((Str::from(mirror), event));
            }
        }
        offset = chunk.next_offset.max(offset + 1);
    }
    Ok((events, offset))
}

/// How far this broker has read the history.
#[derive(Default)]
pub(super) struct Reader {
    led: Option<LedPartition>,
    offset: i64,
}

impl Reader {
    /// Follows the new events, and forgets what is no longer reported.
    pub(super) async fn advance(&mut self, archive: &Arc<Archive>) -> Result<(), CoordinatorError> {
        let replicas = &archive.broker.replicas;
        let history = replicas.partition(MIRROR_HISTORY, PARTITION).ok();
        let Some(history) = history.filter(|it| it.is_leader()) else {
            self.led = None;
            archive.recorded.lock().clear();
            return Ok(());
        };
        let led = LedPartition {
            topic_id: history.topic_id(),
            partition: PARTITION,
            leader_epoch: history.leader_epoch(),
        };
        let offset = if self.led == Some(led) {
            self.offset
        } else {
            0
        };
        let mut events = Vec::new();
        if offset < history.log().log_end_offset() {
            let store = ReplicaStore::new(replicas.clone(), MIRROR_HISTORY.into());
            let own = archive.clone();
            let read = move || {
                own.store.load();
                read_events(&*store, led, offset)
            };
            (events, self.offset) = blocking(read).await?;
            self.led = Some(led);
        }
        archive.follow(events, offset == 0);
        archive.forget_expected().await;
        Ok(())
    }
}

impl Archive {
    /// The ID of the present topic of this name, unless an earlier one still existed at `time_ms`.
    fn topic_at(&self, image: &Image, mirror: &str, name: &str, time_ms: i64) -> Option<Uuid> {
        let topic_id = image.topic(name)?.id;
        let has_predecessor = self.store.with(mirror, |stored| {
            stored.summary.topics.iter().any(|(id, topic)| {
                let existed = topic.gone_ms.is_none_or(|gone_ms| time_ms < gone_ms);
                topic.name == name && *id != topic_id.0 && existed
            })
        });
        (!has_predecessor).then_some(topic_id)
    }

    fn follow(&self, events: Vec<(Str, MirrorEventValue)>, is_whole_history: bool) {
        let image = self.broker.image();
        let mut all = self.recorded.lock();
        if is_whole_history {
            all.clear();
        }
        for (mirror, event) in events {
            all.retain(|it| it.mirror != mirror || !ends(&event, it));
            if let Some(notice) = notice_of(&event)
                && let Some(topic_id) = self.topic_at(&image, &mirror, &event.topic, event.time_ms)
            {
                let recorded = Recorded {
                    mirror,
                    topic_id,
                    notice,
                    time_ms: event.time_ms,
                };
                if self.is_reported(&image, &recorded) {
                    all.push(recorded);
                }
            }
        }
        all.retain(|it| self.is_reported(&image, it));
    }

    /// Forgets the deletions in topics that were declared as routine afterwards.
    async fn forget_expected(&self) {
        let mut mirrors = Vec::from_iter(self.recorded.lock().iter().map(|it| it.mirror.clone()));
        mirrors.sort();
        mirrors.dedup();
        for mirror in mirrors {
            let expected = Patterns::prepared(self.broker.config(&mirror).expected_deletions());
            if let Ok(expected) = expected.await {
                self.recorded.lock().retain(|it| {
                    let is_deletion = it.mirror == mirror && it.notice.cause == Cause::Deletion;
                    !(is_deletion && expected.matches(&it.notice.item))
                });
            }
        }
    }

    /// Even with a short window, the operator has [`MEMORY_MS`] to learn of it.
    fn is_reported(&self, image: &Image, recorded: &Recorded) -> bool {
        let Recorded {
            mirror,
            topic_id,
            time_ms,
            ..
        } = recorded;
        let now_ms = self.broker.now_ms();
        let expiry = TimeMs(image.expiry_ms(now_ms));
        let is_archived = self
            .retention(image, mirror, now_ms)
            .is_some_and(|windows| {
                windows.horizon_ms(image.purged_ms(*topic_id), expiry) < *time_ms
            });
        let accepted = Acceptance::of(image, mirror, *topic_id);
        (is_archived || now_ms - time_ms < MEMORY_MS)
            && image.purged_ms(*topic_id) < *time_ms
            && accepted.is_none_or(|accepted| accepted.time_ms < *time_ms)
            && image.topic_by_id(topic_id).is_some()
    }

    /// What this broker reports of a mirror. It is empty unless the broker leads the history.
    pub(super) fn recorded_of(&self, image: &Image, mirror: &Str) -> Vec<Recorded> {
        let all = self.recorded.lock();
        let is_own = |it: &&Recorded| it.mirror == *mirror && self.is_reported(image, it);
        all.iter().filter(is_own).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::effect::Effect;

    use super::*;

    fn event(kind: EventKind, act: Act, since_ms: i64, time_ms: i64) -> MirrorEventValue {
        let mut event = MirrorEventValue {
            kind: kind.name(),
            topic: "t".into(),
            time_ms,
            ..Default::default()
        };
        let effect = Effect::new(act, "").count("t", since_ms);
        effect.write_to(&mut event);
        event
    }

    #[test]
    fn a_recorded_deletion_keeps_its_start_and_ends_only_with_an_undo_that_covers_it() {
        const FIRST_MS: i64 = 100_500;
        let deletion =
            |first_ms| event(EventKind::Deletion, Act::ReportDeletion, first_ms, 200_000);
        assert!(notice_of(&deletion(0)).is_none());
        let recorded = Recorded {
            mirror: "m".into(),
            topic_id: Uuid::ZERO,
            notice: notice_of(&deletion(FIRST_MS)).unwrap(),
            time_ms: 200_000,
        };
        assert_eq!(recorded.notice.since_ms, Some(FIRST_MS));
        for (since_ms, finished_ms, is_ended) in [
            (FIRST_MS, 300_000, true),
            (150_000, 300_000, false),
            (FIRST_MS, 150_000, false),
            (i64::MAX, 300_000, false),
            (0, 300_000, false),
        ] {
            let undo = event(EventKind::Archive, Act::FinishUndo, since_ms, finished_ms);
            assert_eq!(ends(&undo, &recorded), is_ended, "{undo:?}");
        }
    }
}
