//! What a mirror has truncated and not copied again. It is stored with the source's end offset,
//! so it survives restarts and leader changes.

use tarn_metadata::DesiredState;
use tarn_mirror_consistency::topics::in_time;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::words::count;
use tarn_mirror_source::seam::Shortfall;
use tarn_types::TimeMs;
use tarn_types::topics::MIRROR_SOURCE_ENDS;
use tarn_wire::Str;

use super::known::{Known, observed};
use super::{Losses, log_of, store};

/// The truncated offsets that a copy with this end still lacks.
pub(super) fn missing(known: &Known, local_end: i64) -> i64 {
    if local_end < 0 {
        return 0;
    }
    let lag = known.truncated_end.saturating_sub(local_end);
    lag.min(known.truncated_offsets).max(0)
}

fn note(known: &Known, shortfall: &Shortfall, now_ms: i64) -> Known {
    let (end, offsets) = if shortfall.has_local_writes {
        // A failback has copied them to the source, at other offsets.
        let offsets = &shortfall.offsets;
        (shortfall.source_end, offsets.end - offsets.start)
    } else {
        let end = shortfall.offsets.end + missing(known, shortfall.offsets.end);
        (end, end - shortfall.offsets.start)
    };
    Known {
        truncated_end: end,
        truncated_offsets: offsets - shortfall.gap_offsets,
        truncated_at_ms: now_ms.max(known.truncated_at_ms.saturating_add(1)),
        ..observed(shortfall.source_end, TimeMs(now_ms))
    }
}

impl Losses {
    /// Notes a truncation, which must not be made unless this succeeds.
    pub(crate) async fn note_truncation(
        &self,
        partition: &MirrorPartition,
        shortfall: &Shortfall,
    ) -> Result<(), MirrorError> {
        let stored = in_time(MIRROR_SOURCE_ENDS, self.store_note(partition, shortfall)).await;
        let news = stored.map_err(|error| unavailable(format!("{MIRROR_SOURCE_ENDS}: {error}")))?;
        self.learn(partition, &news);
        Ok(())
    }

    async fn store_note(
        &self,
        partition: &MirrorPartition,
        shortfall: &Shortfall,
    ) -> Result<Known, MirrorError> {
        // The note replaces that of an earlier leader, which no round may have read yet.
        for stored in store::read(self, std::slice::from_ref(partition)).await? {
            self.learn_stored(partition, stored);
        }
        let news = note(&self.known(partition), shortfall, self.broker.now_ms());
        store::write(self, &[(partition.clone(), news.clone())]).await?;
        Ok(news)
    }

    /// One notice for each topic that has yet to copy again what it truncated. What the source has
    /// lost cannot be copied again, so only the loss report counts that.
    pub(crate) fn incomplete_notices(&self, mirror: &Str) -> Vec<Notice> {
        let image = self.broker.image();
        let mut found = Vec::new();
        for (partition, tracked) in self.partitions.lock().iter() {
            let known = &tracked.known;
            if known.truncated_offsets > 0
                && partition.mirror == *mirror
                && tracked.left_ms.is_none()
                && let Some(member) = image.membership(&partition.topic)
                && member.desired != DesiredState::Stopped
                && let Some(log) = log_of(self, partition)
            {
                let end = log.log_end_offset();
                let offsets = missing(known, end).min(known.source_end.saturating_sub(end));
                found.extend((offsets > 0).then(|| (partition.topic.clone(), offsets)));
            }
        }
        let notice = |partitions: &[(Str, i64)]| {
            let offsets = partitions.iter().map(|(_, offsets)| *offsets);
            let text = format!(
                "the standby is incomplete until broker {} has copied {} again",
                self.broker.id(),
                count(offsets.fold(0, i64::saturating_add), "truncated offset")
            );
            Notice::of_topic(Cause::Incomplete, &partitions[0].0, text)
        };
        found.chunk_by(|a, b| a.0 == b.0).map(notice).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loss::known::merge;

    #[test]
    fn truncated_offsets_are_missing_until_the_copy_has_passed_them() {
        let copied = |offsets, source_end| Shortfall {
            offsets,
            gap_offsets: 0,
            source_end,
            has_local_writes: false,
        };
        let local = |offsets, source_end| Shortfall {
            has_local_writes: true,
            ..copied(offsets, source_end)
        };
        let after_gap = Shortfall {
            gap_offsets: 1_000,
            ..local(10..1_013, 100)
        };
        // What is missing while the copy ends at offset 10, 50 and 100.
        for (truncations, expected) in [
            (vec![], [0, 0, 0]),
            (vec![after_gap], [3, 3, 0]),
            (vec![copied(10..100, 10)], [90, 50, 0]),
            (vec![copied(10..100, 10); 2], [90, 50, 0]),
            (vec![copied(50..100, 50), copied(10..60, 10)], [90, 50, 0]),
            (vec![local(10..1_000_050, 50)], [40, 0, 0]),
            (vec![local(10..15, 100)], [5, 5, 0]),
            (vec![local(10..15, 10)], [0, 0, 0]),
        ] {
            let mut known = Known::default();
            for shortfall in &truncations {
                let news = note(&known, shortfall, 1_000);
                merge(&mut known, &news, 1_000);
            }
            merge(&mut known, &observed(10, TimeMs(2_000)), 2_000);
            let found = [10, 50, 100].map(|end| missing(&known, end));
            assert_eq!(found, expected, "{truncations:?}");
        }
    }
}
