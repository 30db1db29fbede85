//! Who wants a mirror to be refreshed before its time: an operator (everything, at once) or the
//! data plane (one topic, limited in rate). Pure but for the lock and the notification
//! around it.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tarn_types::TimeMs;
use tarn_wire::Str;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Shortest time between two refreshes of one topic that the data plane asks for; doubled with each
/// that follows at once, up to the refresh interval.
const TOPIC_PAUSE_MS_MIN: i64 = 1_000;

/// Most topics that are remembered, to bound memory; the next refresh of everything serves those
/// beyond it.
const TOPICS_MAX: usize = 100_000;

/// The refreshes of one mirror that somebody waits for.
#[derive(Debug, Default)]
pub(super) struct Triggers {
    wanted: Mutex<Wanted>,
    notify: Notify,
    /// When the last finished refresh of everything began.
    refreshed: watch::Sender<Option<Instant>>,
}

#[derive(Debug, Default)]
struct Wanted {
    everything: bool,
    topics: BTreeMap<Str, Topic>,
}

/// When a topic may be refreshed again, and whether somebody waits for it.
#[derive(Debug, Default)]
struct Topic {
    is_wanted: bool,
    not_before_ms: i64,
    pause_ms: i64,
}

impl Triggers {
    /// Asks for a refresh of everything, at once.
    pub(super) fn everything(&self) {
        self.wanted.lock().everything = true;
        self.notify.notify_one();
    }

    /// As [`Triggers::everything`], and waits for the end of that refresh.
    pub(super) async fn everything_and_wait(&self) {
        let (asked, mut refreshed) = (Some(Instant::now()), self.refreshed.subscribe());
        self.everything();
        // The sender is a part of `self`, so this cannot fail.
        let _ = refreshed.wait_for(|begun| *begun >= asked).await;
    }

    pub(super) fn refreshed_everything(&self, begun: Instant) {
        self.refreshed.send_replace(Some(begun));
    }

    /// Asks for a refresh of this topic, as soon as its pause is over.
    pub(super) fn topic(&self, topic: &Str) {
        let mut wanted = self.wanted.lock();
        if wanted.topics.len() >= TOPICS_MAX && !wanted.topics.contains_key(topic) {
            return;
        }
        let entry = wanted.topics.entry(topic.clone()).or_default();
        if !std::mem::replace(&mut entry.is_wanted, true) {
            self.notify.notify_one();
        }
    }

    /// Resolves when something new is wanted.
    pub(super) async fn triggered(&self) {
        self.notify.notified().await;
    }

    /// Whether a refresh of everything was asked for; it is not afterwards.
    pub(super) fn take_everything(&self) -> bool {
        std::mem::take(&mut self.wanted.lock().everything)
    }

    /// Takes the topics whose pause is over, `limit` at most. `pause_ms_max` is the refresh
    /// interval.
    pub(super) fn take_topics(&self, now: TimeMs, pause_ms_max: i64, limit: usize) -> Vec<Str> {
        let now_ms = now.0;
        let mut wanted = self.wanted.lock();
        // Quiet for long enough: forgotten, so that the next request is served at once.
        wanted
            .topics
            .retain(|_, t| t.is_wanted || now_ms < t.not_before_ms.saturating_add(t.pause_ms));
        let due = wanted
            .topics
            .iter_mut()
            .filter(|(_, t)| t.is_wanted && now_ms >= t.not_before_ms);
        due.take(limit)
            .map(|(topic, t)| {
                let pause = t.pause_ms.saturating_mul(2);
                t.pause_ms = pause.max(TOPIC_PAUSE_MS_MIN).min(pause_ms_max.max(1));
                t.not_before_ms = now_ms + t.pause_ms;
                t.is_wanted = false;
                topic.clone()
            })
            .collect()
    }

    /// When the pause of the next wanted topic is over, epoch ms.
    pub(super) fn due_ms(&self) -> Option<i64> {
        let wanted = self.wanted.lock();
        let due = wanted.topics.values().filter(|t| t.is_wanted);
        due.map(|t| t.not_before_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A topic somebody asks for all the time is refreshed ever more rarely, and its neighbours are
    /// not held up by it.
    #[test]
    fn requests_of_the_data_plane_are_limited_by_topic() {
        let (triggers, t, u) = (Triggers::default(), Str::from("t"), Str::from("u"));
        let mut refreshes = 0;
        for now_ms in (0..60_000).step_by(10) {
            triggers.topic(&t);
            refreshes += triggers.take_topics(TimeMs(now_ms), 30_000, 10).len();
        }
        assert!(
            (5..=8).contains(&refreshes),
            "{refreshes} refreshes in a minute"
        );
        triggers.topic(&u);
        assert_eq!(triggers.take_topics(TimeMs(60_000), 30_000, 10), [u]);
        // The last request is not lost, it waits for its turn.
        assert!(triggers.due_ms().is_some_and(|due| due > 60_000));
        let waited = triggers.take_topics(TimeMs(600_000), 30_000, 10);
        assert_eq!(waited, std::slice::from_ref(&t));
        // After a quiet time it is served at once again.
        assert!(
            triggers
                .take_topics(TimeMs(6_000_000), 30_000, 10)
                .is_empty()
        );
        triggers.topic(&t);
        assert_eq!(triggers.take_topics(TimeMs(6_000_000), 30_000, 10), [t]);
        assert!(!triggers.take_everything());
        triggers.everything();
        assert!(triggers.take_everything() && !triggers.take_everything());
    }
}
