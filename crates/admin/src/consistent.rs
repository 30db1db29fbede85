//! The consistent failover, and the transactions that a plain one tears. The mirror's coordinator
//! does the work.

use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::consistent::ConsistentAction;
use tarn_wire::Str;
use tarn_wire::messages::{ConsistentMirrorFailoverRequest, ConsistentMirrorFailoverResponse};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::client::Admin;
use crate::error::{AdminError, ErrorKind};
use crate::retry::POLL;

/// How long a coordinator has for one attempt. It may have died with its connection open.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(10);
/// The pause while a plain failover is still stopping its partitions.
const STOPPING_PAUSE: Duration = Duration::from_millis(50);
/// Topics that a warning names.
const NAMED_MAX: usize = 20;

/// What the consistent point truncates in one partition.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TruncatedPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset that is truncated.
    pub offset: i64,
    /// The end of the copy when the point was computed.
    pub end_offset: i64,
    /// When the first truncated transaction was committed, by the source's clock.
    pub time_ms: i64,
}

/// A transaction that is committed in only some of its partitions.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TornTransaction {
    /// `None` if the caller may not describe it.
    pub transactional_id: Option<String>,
    /// The producer.
    pub producer_id: i64,
    /// The epoch of its markers.
    pub producer_epoch: i16,
    /// Some partitions in which it is visible, as `TOPIC-PARTITION`.
    pub committed_in: Vec<String>,
    /// Some partitions in which it is aborted or was never copied.
    pub missing_in: Vec<String>,
}

/// What a failover does to transactions.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Consistency {
    /// There is a consistent point, or the topics have failed over at one.
    pub available: bool,
    /// Why there is none.
    pub unknown_because: Option<String>,
    /// When the oldest truncated transaction was committed, by the source's clock.
    pub point_time_ms: Option<i64>,
    /// From then to the newest commit that was copied.
    pub goes_back_ms: Option<i64>,
    /// The sum over `partitions`.
    pub truncated_offsets: i64,
    /// The partitions that the point truncates.
    pub partitions: Vec<TruncatedPartition>,
    /// How many transactions a plain failover tears; `None` if they are not tracked.
    pub torn_count: Option<i32>,
    /// The first of them.
    pub torn: Vec<TornTransaction>,
    /// Copied commits whose transaction is not known. Each may be torn too.
    pub unmatched_commits: i32,
    /// Topics that have transactions in common with the selected ones, and no part in the point.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub uncovered_topics: Vec<String>,
    /// Topics that have not joined the mirror yet. The point is before their transactions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaited_topics: Vec<String>,
}

impl From<ConsistentMirrorFailoverResponse> for Consistency {
    fn from(response: ConsistentMirrorFailoverResponse) -> Consistency {
        let names = |names: Vec<Str>| names.into_iter().map(String::from).collect();
        let torn = response.torn.into_iter().map(|it| TornTransaction {
            transactional_id: it.transactional_id.map(String::from),
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            committed_in: names(it.committed_in),
            missing_in: names(it.missing_in),
        });
        let rows = response.partitions.iter();
        let first = rows.clone().map(|it| it.timestamp_ms).min();
        let last = rows.clone().map(|it| it.end_timestamp_ms).max();
        let partitions = Vec::from_iter(rows.map(|it| TruncatedPartition {
            topic: it.topic.to_string(),
            partition: it.partition,
            offset: it.offset,
            end_offset: it.end_offset,
            time_ms: it.timestamp_ms,
        }));
        let lengths = partitions
            .iter()
            .map(|it| it.end_offset.saturating_sub(it.offset));
        Consistency {
            available: response.unknown_because.is_none(),
            unknown_because: response.unknown_because.map(String::from),
            point_time_ms: first,
            goes_back_ms: first
                .zip(last)
                .map(|(first, last)| last.saturating_sub(first).max(0)),
            truncated_offsets: lengths.fold(0, i64::saturating_add),
            partitions,
            torn_count: Some(response.torn_count).filter(|it| *it >= 0),
            torn: torn.collect(),
            unmatched_commits: response.unmatched_commits,
            uncovered_topics: names(response.uncovered_topics),
            awaited_topics: names(response.awaited_topics),
        }
    }
}

impl Consistency {
    /// Fails unless there is a consistent point.
    pub fn outcome(&self) -> Result<(), AdminError> {
        self.unknown_because.as_ref().map_or(Ok(()), |reason| {
            Err(AdminError::Precondition(format!(
                "The consistent point is unknown: {reason}.\nNothing was changed. A failover \
                 without --consistent is always possible."
            )))
        })
    }
}

fn some_of(topics: &[String]) -> String {
    match topics.split_at_checked(NAMED_MAX) {
        Some((named, more @ [_, ..])) => format!("{} and {} more", named.join(", "), more.len()),
        _ => topics.join(", "),
    }
}

impl Admin {
    fn warn_of_boundary(&self, point: &Consistency) {
        if !point.uncovered_topics.is_empty() {
            self.events.warn(format!(
                "The consistent point does not cover these topics, which have transactions in \
                 common with the selected ones: {}",
                some_of(&point.uncovered_topics)
            ));
        }
        if !point.awaited_topics.is_empty() {
            self.events.warn(format!(
                "The consistent point is before the transactions of these topics, which have not \
                 joined the mirror yet: {}",
                some_of(&point.awaited_topics)
            ));
        }
    }

    async fn ask_coordinator(
        &self,
        (mirror, topics): (&str, &[String]),
        action: ConsistentAction,
    ) -> Result<ConsistentMirrorFailoverResponse, AdminError> {
        let request = ConsistentMirrorFailoverRequest {
            mirror_name: mirror.into(),
            action: action as i8,
            topics: topics.iter().map(Str::from).collect(),
            ..Default::default()
        };
        self.call_coordinator(&request, |response| response.coordinator_id)
            .await
    }

    /// Retries for `limit` while the cluster is unavailable. Repeating a failover is harmless.
    pub(crate) async fn consistent(
        &self,
        target: (&str, &[String]),
        action: ConsistentAction,
        limit: Duration,
    ) -> Result<Consistency, AdminError> {
        let began = Instant::now();
        loop {
            let late = |_| AdminError::Retriable("the mirror's coordinator did not respond".into());
            let attempt = timeout(ATTEMPT_LIMIT, self.ask_coordinator(target, action)).await;
            match attempt.map_err(late).flatten() {
                Err(e) if e.kind() == ErrorKind::Unavailable && began.elapsed() < limit => {
                    sleep(POLL).await;
                }
                done => {
                    let point = Consistency::from(done?);
                    self.warn_of_boundary(&point);
                    return Ok(point);
                }
            }
        }
    }

    /// The point at which a consistent failover of `topics` would happen now.
    pub(crate) async fn preview_consistent(
        &self,
        mirror: &str,
        topics: &[String],
        limit: Duration,
    ) -> Result<Consistency, AdminError> {
        self.consistent((mirror, topics), ConsistentAction::Preview, limit)
            .await
    }

    /// What a plain failover of `topics` tears, or has torn. `None` unless it is known within
    /// `limit`, because a plain failover never depends on it.
    pub(crate) async fn torn_transactions(
        &self,
        mirror: &str,
        topics: &[String],
        limit: Duration,
    ) -> Option<Consistency> {
        let (until, mut known) = (Instant::now() + limit, None);
        while !topics.is_empty() && self.is_tarn() {
            let response = self.ask_coordinator((mirror, topics), ConsistentAction::Preview);
            let Ok(Ok(response)) = timeout_at(until, response).await else {
                break;
            };
            let is_final = !response.is_stopping;
            known = Some(response.into());
            if is_final || Instant::now() + STOPPING_PAUSE >= until {
                break;
            }
            sleep(STOPPING_PAUSE).await;
        }
        known
    }
}
