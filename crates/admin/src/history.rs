//! Reads the events of a mirror page by page, and orders them by time.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::effect::Effect;
use tarn_mirror_model::verify::{Share, VerifiedCounts};
use tarn_types::NodeId;
use tarn_wire::messages::{
    DescribeMirrorLossResponse, MirrorEventValue as Event, ReadMirrorHistoryRequest,
    ReadMirrorHistoryResponse,
};
use tarn_wire::{Str, decode_exact};

use crate::client::Admin;
use crate::error::AdminError;
use crate::format::known;
use crate::loss::Loss;
use crate::topics::Topics;

/// The kinds of events that this release records.
pub const EVENT_KINDS: [&str; 20] = [
    "command",
    "transition",
    "failure",
    "skip",
    "cut",
    "refresh",
    "acl",
    "failover",
    "loss",
    "repair",
    "groups",
    "verify",
    "promote",
    "drill",
    "failback",
    "deletion",
    "compaction",
    "archive",
    "split-brain",
    "dropped",
];
/// How often a page is asked for while brokers name other brokers as the leader.
const REDIRECTS_MAX: u32 = 10;
/// The pause before the next of these questions grows by this.
const REDIRECT_PAUSE: Duration = Duration::from_millis(50);
/// Parts of one table, from several brokers and rounds, follow each other within this time.
const SAME_TABLE_MS: i64 = 30_000;

/// Which events to read.
#[derive(Debug, Clone)]
pub struct HistoryQuery {
    /// Unless all topics are selected, events about the whole mirror are left out.
    pub topics: Topics,
    /// Some of [`EVENT_KINDS`]; empty for all.
    pub kinds: Vec<String>,
    /// The earliest time, in epoch ms.
    pub since_ms: Option<i64>,
    /// The latest time, in epoch ms.
    pub until_ms: Option<i64>,
    /// Only this many of the newest events are returned.
    pub limit: usize,
}

/// The newest events of a mirror.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// Oldest first.
    pub events: Vec<HistoryEvent>,
    /// Whether the limit has left older events out.
    pub has_older: bool,
    /// The number of events that could not be decoded.
    pub unreadable: usize,
    /// Retention may have deleted earlier events. `None` from a broker that does not report it.
    #[serde(skip)]
    pub retained_since_ms: Option<i64>,
    /// The loss reports of `events`, each assembled from its parts.
    #[serde(skip)]
    pub losses: Vec<RecordedLoss>,
}

/// One event.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryEvent {
    /// `time_ms` in RFC 3339 format.
    pub time: String,
    /// The broker's clock, in epoch ms.
    pub time_ms: i64,
    /// The broker that recorded it.
    pub broker: i32,
    /// One of [`EVENT_KINDS`], or a kind of a later release.
    pub kind: String,
    /// `None` if it concerns the whole mirror.
    pub topic: Option<String>,
    /// The partitions that it concerns.
    pub partitions: Vec<i32>,
    /// The broker's message.
    pub text: String,
    /// This event's part of a loss report.
    pub loss: Option<Loss>,
    /// The result of a verification, from format level 5.
    #[serde(skip)]
    pub verified: Option<VerifiedCounts>,
    /// What was done and by whom, from format level 6.
    #[serde(skip)]
    pub effect: Option<Effect>,
}

/// A loss report in the history.
#[derive(Debug)]
pub struct RecordedLoss {
    /// When its first part was recorded, in RFC 3339 format.
    pub time: String,
    /// Whether it is based on the source's first response after the failover.
    pub is_from_source: bool,
    /// The report.
    pub loss: Loss,
}

async fn page(
    admin: &Admin,
    request: &ReadMirrorHistoryRequest,
) -> Result<ReadMirrorHistoryResponse, AdminError> {
    let mut response = admin.call_own(request).await?;
    for attempt in 0..REDIRECTS_MAX {
        let Some(leader) = NodeId(response.leader_id).known() else {
            return Ok(response);
        };
        tokio::time::sleep(REDIRECT_PAUSE * attempt).await;
        admin.brokers().await?;
        response = admin.call_own_at(leader, request).await?;
    }
    Err(AdminError::Retriable(
        "The history is moving to another broker. Retry the command".into(),
    ))
}

impl Admin {
    /// The history of a mirror, which may have been deleted.
    pub async fn history(&self, mirror: &str, query: &HistoryQuery) -> Result<History, AdminError> {
        let history = self.read_history(mirror, query).await?;
        if history.events.is_empty() && !history.has_older {
            self.list(Some(mirror)).await?;
        }
        let topics = history
            .events
            .iter()
            .map(|event| event.topic.as_deref().unwrap_or_default())
            .collect();
        let selection = self.select_recorded(&query.topics, topics).await?;
        selection.warn(&self.events);
        // Not an error: the topic may be deleted, and its events outside the other filters.
        if let Err(error) = selection.check() {
            self.events.warn(error.to_string());
        }
        Ok(history)
    }

    /// As [`Admin::history`], without checking that the mirror and the topics exist.
    pub async fn read_history(
        &self,
        mirror: &str,
        query: &HistoryQuery,
    ) -> Result<History, AdminError> {
        let limit = query.limit;
        let mut request = ReadMirrorHistoryRequest {
            mirror_name: mirror.into(),
            kinds: query.kinds.iter().map(Str::from).collect(),
            patterns: query.topics.patterns().iter().map(Str::from).collect(),
            since_ms: query.since_ms.map_or(-1, |ms| ms.max(0)),
            until_ms: query.until_ms.map_or(-1, |ms| ms.max(0)),
            ..Default::default()
        };
        // A write that was repeated left its events twice, under the same key here.
        let (mut events, mut unreadable) = (BTreeMap::new(), 0);
        let mut retained_since_ms = None;
        let progress = self.events.progress("events");
        while events.len() <= limit {
            // One more shows whether there are older ones.
            request.max_events = (limit - events.len())
                .saturating_add(1)
                .try_into()
                .unwrap_or(i32::MAX);
            let page = page(self, &request).await?;
            retained_since_ms = retained_since_ms.max(known(page.retained_since_ms));
            for entry in page.events {
                match decode_exact::<Event>(entry.value, 0) {
                    Ok(it) => events.extend([((it.time_ms, it.broker_id, it.sequence), it)]),
                    Err(_) => unreadable += 1,
                }
            }
            progress.of(limit as u64).set(events.len() as u64);
            if page.next_offset < 0 || (0..=page.next_offset).contains(&request.before_offset) {
                break;
            }
            request.before_offset = page.next_offset;
        }
        drop(progress);
        let older = events.len().saturating_sub(limit);
        let events: Vec<Event> = events.into_values().skip(older).collect();
        Ok(History {
            losses: losses(&events),
            events: events.into_iter().map(HistoryEvent::from).collect(),
            has_older: older > 0,
            unreadable,
            retained_since_ms,
        })
    }
}

fn loss_of(event: &Event) -> Option<DescribeMirrorLossResponse> {
    decode_exact(event.loss.clone(), 0).ok()
}

fn time(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms).map_or_else(|_| "-".into(), |time| format!("{time:.3}"))
}

impl From<Event> for HistoryEvent {
    fn from(event: Event) -> HistoryEvent {
        let loss = loss_of(&event).map(|response| {
            let mut loss = Loss::default();
            loss.add(response);
            loss
        });
        let counts = VerifiedCounts {
            equal: event.equal_partitions,
            partly_equal: event.partly_equal_partitions,
            different: event.different_partitions,
            uncompared: event.uncompared_partitions,
            share: Share {
                compared: event.compared_offsets,
                unsampled: event.unsampled_offsets,
            },
        };
        HistoryEvent {
            effect: Effect::from_wire(&event),
            time: time(event.time_ms),
            time_ms: event.time_ms,
            broker: event.broker_id,
            kind: event.kind.into(),
            topic: (!event.topic.is_empty()).then(|| event.topic.into()),
            partitions: event.partitions,
            text: event.text.into(),
            loss,
            verified: (counts != VerifiedCounts::default()).then_some(counts),
        }
    }
}

fn losses(events: &[Event]) -> Vec<RecordedLoss> {
    let mut tables: Vec<(&Event, Loss)> = Vec::new();
    for (event, part) in events
        .iter()
        .filter_map(|event| Some((event, loss_of(event)?)))
    {
        match tables
            .iter_mut()
            .rfind(|(first, _)| first.kind == event.kind)
        {
            Some((first, loss))
                if event.time_ms.saturating_sub(first.time_ms) <= SAME_TABLE_MS
                    && !loss.overlaps(&part) =>
            {
                loss.add(part)
            }
            _ => {
                let mut loss = Loss::default();
                loss.add(part);
                tables.push((event, loss));
            }
        }
    }
    let losses = tables.into_iter().map(|(first, loss)| RecordedLoss {
        time: time(first.time_ms),
        is_from_source: first.kind == "loss",
        loss,
    });
    losses.collect()
}
