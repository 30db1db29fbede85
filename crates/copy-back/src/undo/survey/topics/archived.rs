//! What the archive and the history show of the earlier topics and their deletions.

use std::collections::BTreeMap;
use std::ops::Range;

use tarn_admin::brokers::Result;
use tarn_admin::{ArchivedTopic, HistoryQuery, Topics};
use tarn_mirror_model::archive::{DELETION_MEMORY_MS, undo_since_ms};

use crate::undo::context::Context;

const EVENTS_MAX: usize = 100_000;

/// An unusual deletion in the history. All times are in epoch ms.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordedDeletion {
    /// When it was noticed.
    pub(super) time_ms: i64,
    /// The `--since` that undoes it. It precedes the change of a config that has caused it.
    pub(super) since_ms: i64,
    /// The topic had lost the `cleanup.policy` of a table.
    pub(super) was_table: bool,
}

impl RecordedDeletion {
    pub(super) fn noticed_at(time_ms: i64) -> RecordedDeletion {
        RecordedDeletion {
            time_ms,
            since_ms: undo_since_ms(time_ms),
            was_table: false,
        }
    }

    /// Whether one of the undos in a receipt has covered it.
    pub(super) fn is_undone(&self, covered_ms: &[Range<i64>]) -> bool {
        let mut undos = covered_ms.iter().filter(|it| !it.is_empty());
        undos.any(|it| undo_since_ms(it.start) <= self.since_ms && self.time_ms <= it.end)
    }
}

/// Empty without an archive.
#[derive(Default)]
pub(super) struct Past {
    /// Ascending.
    pub(super) points_ms: Vec<i64>,
    /// By name. The latest topic of a name comes last.
    archived: BTreeMap<String, Vec<ArchivedTopic>>,
    /// By name, oldest first.
    pub(super) recorded: BTreeMap<String, Vec<RecordedDeletion>>,
    /// Why deletions may be missing.
    pub(super) gap: Option<String>,
}

impl Past {
    pub(super) async fn read(context: &Context<'_>) -> Past {
        let mut past = Past::default();
        if let Err(error) = past.fill(context).await {
            past.gap = Some(error.to_string());
        }
        past
    }

    async fn fill(&mut self, context: &Context<'_>) -> Result<()> {
        let Context { admin, mirror, .. } = context;
        let archive = admin.archive(mirror, None, i64::MAX).await?;
        self.points_ms = archive.points_ms;
        for topic in archive.topics {
            let of_name = self.archived.entry(topic.topic.clone()).or_default();
            of_name.push(topic);
        }
        let query = HistoryQuery {
            topics: Topics::All,
            kinds: vec!["deletion".into()],
            since_ms: None,
            until_ms: None,
            limit: EVENTS_MAX,
        };
        let history = admin.read_history(mirror, &query).await?;
        for event in history.events {
            if let Some(topic) = event.topic {
                let recorded = self.recorded.entry(topic).or_default();
                recorded.push(RecordedDeletion::noticed_at(event.time_ms));
            }
        }
        let first_ms = self.points_ms.first().copied().unwrap_or(i64::MAX);
        if history.has_older || history.unreadable > 0 || history.retained_since_ms > Some(first_ms)
        {
            self.gap = Some("the history does not reach back as far as the archive".into());
        }
        Ok(())
    }

    pub(super) fn topics(&self, name: &str) -> &[ArchivedTopic] {
        self.archived.get(name).map_or(&[], Vec::as_slice)
    }

    pub(super) fn deletions(&self, name: &str) -> &[RecordedDeletion] {
        self.recorded.get(name).map_or(&[], Vec::as_slice)
    }

    /// The points that show which configs can have caused a deletion of this time. The last one
    /// follows it, if the topic has lasted that long.
    pub(super) fn points_around(&self, name: &str, time_ms: i64) -> &[i64] {
        let mut topics = self.topics(name).iter().rev();
        let range = topics.find_map(|it| it.first_ms.filter(|ms| *ms <= time_ms).zip(it.last_ms));
        let Some((first_ms, last_ms)) = range else {
            return &[];
        };
        let up_to = |limit_ms: i64| self.points_ms.partition_point(|ms| *ms <= limit_ms);
        let start = up_to(first_ms.max(time_ms - DELETION_MEMORY_MS)).saturating_sub(1);
        let end = up_to(last_ms).min(up_to(time_ms) + 1);
        self.points_ms.get(start..end).unwrap_or_default()
    }
}
