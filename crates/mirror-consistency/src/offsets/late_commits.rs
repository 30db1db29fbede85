//! Finds the groups that have advanced on this cluster since their topic was failed back. A
//! read-only topic still accepts commits, and the source never learns of them.
//!
//! A group that reads the standby on purpose looks the same, so each is reported for only a day.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tarn_metadata::DesiredState;
use tarn_mirror_control::commands::rejoin::has_rejoined;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::words::subject;
use tarn_wire::Str;
use tarn_wire::messages::read_group_offsets_response::StoredOffset;

use super::round::Round;

const REPORTED_MS_MAX: i64 = 86_400_000;

/// For each topic and group, when this broker first saw its commit, in epoch ms.
#[derive(Default)]
pub(super) struct LateCommits(Mutex<BTreeMap<Str, BTreeMap<Str, i64>>>);

/// The truncation marks every earlier commit as synced, so a client has made this one since then.
fn is_late(stored: &StoredOffset) -> bool {
    !stored.mirrored && (0..stored.offset).contains(&stored.source_offset)
}

impl LateCommits {
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Keeps the earlier result if a coordinator does not respond.
    pub(super) async fn update(&self, round: &Round<'_>) {
        let image = round.broker.image();
        let returned = round.topics(&image, |it| {
            it.desired != DesiredState::Stopped && has_rejoined(&image, round.mirror, &it.topic)
        });
        if returned.is_empty() {
            return self.clear();
        }
        let ids = Vec::from_iter(returned.into_values());
        let (Ok(selection), Ok(groups)) = (round.selection().await, round.sync.stored(&ids).await)
        else {
            return;
        };
        let mut known = self.0.lock();
        let earlier = std::mem::take(&mut *known);
        for group in groups {
            let id = &group.group_id;
            if group.is_share || selection.rejects(id).is_some() {
                continue;
            }
            let late = group.offsets.iter().filter(|stored| is_late(stored));
            for topic in late.filter_map(|stored| image.topic_by_id(&stored.topic_id)) {
                let seen_ms = earlier.get(&topic.name).and_then(|groups| groups.get(id));
                let seen_ms = seen_ms.copied().unwrap_or(round.broker.now_ms());
                let groups = known.entry(topic.name.clone()).or_default();
                groups.insert(id.detach(), seen_ms);
            }
        }
    }

    /// They name no group, because the caller may not be allowed to describe it.
    pub(super) fn notices(&self, now_ms: i64) -> Vec<Notice> {
        let mut notices = Vec::new();
        for (topic, groups) in self.0.lock().iter() {
            let recent = groups.values().filter(|ms| now_ms - **ms < REPORTED_MS_MAX);
            if let count @ 1.. = recent.count() {
                let groups = subject(count, "group", ["has", "have"]);
                let text = format!("{groups} advanced on this cluster since the failback");
                notices.push(Notice::of_topic(Cause::LateCommit, topic, text));
            }
        }
        notices
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clients_commit_beyond_the_sources_offset_is_late() {
        for (mirrored, source_offset, expected) in [
            (false, 21, true),
            (true, 21, false),
            (false, 101, false),
            (false, -1, false),
        ] {
            let stored = StoredOffset {
                offset: 101,
                source_offset,
                mirrored,
                ..Default::default()
            };
            assert_eq!(is_late(&stored), expected, "{stored:?}");
        }
    }

    #[test]
    fn a_group_that_keeps_reading_the_standby_is_reported_for_a_day() {
        let groups = BTreeMap::from([("audit".into(), 0)]);
        let commits = LateCommits(Mutex::new(BTreeMap::from([("jobs".into(), groups)])));
        assert_eq!(commits.notices(REPORTED_MS_MAX - 1).len(), 1);
        assert_eq!(commits.notices(REPORTED_MS_MAX), []);
    }
}
