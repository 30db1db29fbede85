//! The consistent failover, and the transactions that a plain one tears. The mirror's coordinator
//! does the work.

use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::consistent::ConsistentAction;
use tarn_wire::Str;
use tarn_wire::messages::consistent_mirror_failover_response as response;
use tarn_wire::messages::{ConsistentMirrorFailoverRequest, ConsistentMirrorFailoverResponse};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::action::{PointChoice, TopicChange};
use crate::client::Admin;
use crate::error::AdminError;
use crate::format::known;
use crate::retry::POLL;

/// How long a coordinator has for one attempt. It may have died with its connection open.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(10);
/// The pause while a plain failover is still stopping its partitions.
const STOPPING_PAUSE: Duration = Duration::from_millis(50);
/// How long a command waits until the transaction coordinators have stored what they adopt.
pub(crate) const ADOPTION_WAIT: Duration = Duration::from_secs(10);
/// The same for a plain failover, which does not depend on them.
pub(crate) const PLAIN_ADOPTION_WAIT: Duration = Duration::from_secs(2);
/// How long the mirror's coordinator has to say whether they have.
const DESCRIBE_LIMIT: Duration = Duration::from_secs(2);
/// Names that a warning lists.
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
    /// When the first truncated transaction was committed, by the source's clock; -1 for the
    /// offsets of connectors.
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

/// A group that resumes before its offset at the source, because that offset was held back.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct HeldGroup {
    /// `(hidden)` if the caller may not describe it.
    pub(crate) group: String,
    pub(crate) reason: String,
}

/// What a failover does to checkpoints and to the offsets of connectors.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApplicationEffects {
    /// A job of `mirror.transactions.two.phase.ids` has exact output if it is restored from the
    /// newest checkpoint that completed before this time, by the destination's clock.
    pub safe_checkpoint_ms: Option<i64>,
    /// The transactional ids whose transaction stays open.
    pub prepared_ids: Vec<String>,
    /// Those whose transaction is aborted.
    pub aborted_ids: Vec<String>,
    /// The commits that can be repeated on the destination.
    pub adopted_commits: i32,
    /// Offsets topics of Kafka Connect that may be ahead of their output.
    pub offsets_ahead: Vec<String>,
}

impl From<response::ApplicationEffects> for ApplicationEffects {
    fn from(effects: response::ApplicationEffects) -> ApplicationEffects {
        let names = |names: Vec<Str>| names.into_iter().map(String::from).collect();
        ApplicationEffects {
            safe_checkpoint_ms: known(effects.safe_checkpoint_ms),
            prepared_ids: names(effects.prepared_ids),
            aborted_ids: names(effects.aborted_ids),
            adopted_commits: effects.adopted_commits,
            offsets_ahead: names(effects.offsets_ahead),
        }
    }
}

/// The first few `names` as a list, followed by the number of the others.
pub fn some_of(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((named, more @ [_, ..])) => format!("{} and {} more", named.join(", "), more.len()),
        _ => names.join(", "),
    }
}

impl ApplicationEffects {
    pub(crate) fn adopts_any(&self) -> bool {
        self.adopted_commits > 0 || !self.prepared_ids.is_empty()
    }
}

/// What a failover does to transactions.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Consistency {
    /// There is a consistent point, or the topics have failed over at one.
    pub available: bool,
    /// Why there is none.
    pub unknown_because: Option<String>,
    /// Why a failover must ask for the point, such as a paused topic that holds it back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_because: Option<String>,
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
    /// What becomes of applications that keep their own checkpoints.
    #[serde(flatten)]
    pub applications: Option<ApplicationEffects>,
    /// The loss report shows these.
    #[serde(skip)]
    pub(crate) held_groups: Vec<HeldGroup>,
    /// No other group was held back.
    #[serde(skip)]
    pub(crate) held_groups_complete: bool,
    /// The offsets that are skipped for running consumers, unless an option decides the gap.
    #[serde(skip)]
    pub(crate) consumer_gap: i32,
}

impl Consistency {
    fn new(response: ConsistentMirrorFailoverResponse, is_consistent: bool) -> Consistency {
        let mut effects = response.effects.into_iter();
        let effects = effects.find(|it| it.is_consistent == is_consistent);
        let names = |names: Vec<Str>| names.into_iter().map(String::from).collect();
        let torn = response.torn.into_iter().map(|it| TornTransaction {
            transactional_id: it.transactional_id.map(String::from),
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            committed_in: names(it.committed_in),
            missing_in: names(it.missing_in),
        });
        let held_groups = response.held_groups.into_iter().map(|held| HeldGroup {
            group: held.group_id.into(),
            reason: held.reason.into(),
        });
        let rows = response.partitions.iter();
        let first = rows.clone().filter_map(|it| known(it.timestamp_ms)).min();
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
            held_because: response.held_because.map(String::from),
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
            applications: effects.map(ApplicationEffects::from),
            held_groups: held_groups.collect(),
            held_groups_complete: response.held_groups_complete,
            consumer_gap: response.consumer_gap,
        }
    }
}

impl Admin {
    fn warn_of_boundary(&self, point: &Consistency) {
        if point.available && !point.uncovered_topics.is_empty() {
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
        change: Option<&TopicChange>,
    ) -> Result<ConsistentMirrorFailoverResponse, AdminError> {
        let request = ConsistentMirrorFailoverRequest {
            mirror_name: mirror.into(),
            action: action as i8,
            topics: topics.iter().map(Str::from).collect(),
            offset_gap: change.and_then(|it| it.offset_gap).unwrap_or(-1),
            is_unasked: change.is_some_and(|it| it.point_choice == PointChoice::Unasked),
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
        change: Option<&TopicChange>,
        limit: Duration,
    ) -> Result<Consistency, AdminError> {
        let began = Instant::now();
        loop {
            let late = |_| AdminError::Retriable("the mirror's coordinator did not respond".into());
            let attempt = self.ask_coordinator(target, action, change);
            let attempt = timeout(ATTEMPT_LIMIT, attempt).await;
            match attempt.map_err(late).flatten() {
                Err(e) if e.is_retriable() && began.elapsed() < limit => {
                    sleep(POLL).await;
                }
                done => {
                    let point = Consistency::new(done?, true);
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
        self.consistent((mirror, topics), ConsistentAction::Preview, None, limit)
            .await
    }

    /// What a failover of the mirrored `topics` would do to transactions, without any retry.
    pub(crate) async fn read_point(
        &self,
        mirror: &str,
        topics: &[String],
        limit: Duration,
    ) -> Result<Consistency, AdminError> {
        let response = self.ask_coordinator((mirror, topics), ConsistentAction::Preview, None);
        let late = |_| AdminError::Retriable("the mirror's coordinator did not respond".into());
        let response = timeout(limit, response).await.map_err(late)??;
        Ok(Consistency::new(response, false))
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
        if topics.is_empty() {
            return None;
        }
        loop {
            let response = self.ask_coordinator((mirror, topics), ConsistentAction::Preview, None);
            let Ok(Ok(response)) = timeout_at(until, response).await else {
                break;
            };
            let is_final = !response.is_stopping;
            known = Some(Consistency::new(response, false));
            if is_final || Instant::now() + STOPPING_PAUSE >= until {
                break;
            }
            sleep(STOPPING_PAUSE).await;
        }
        known
    }

    /// Lets producers without KIP-890 repeat their last commit after a switchover. Only warns if
    /// that fails, because the topics have moved.
    pub(crate) async fn adopt_final_commits(&self, mirror: &str, topics: &[String]) {
        let action = ConsistentAction::AdoptFinal;
        let adoption = self.consistent((mirror, topics), action, None, ADOPTION_WAIT);
        if let Err(error) = adoption.await {
            self.events.warn(format!(
                "Cannot adopt the last commits of the source: {error}. A producer that was cut off \
                 during a commit may write that transaction again. Run the command again before \
                 you move such producers."
            ));
        }
    }

    /// Waits until the commits of the source can be repeated on this cluster. Only warns if they
    /// cannot yet, because the topics have failed over.
    pub(crate) async fn await_adoption(&self, mirror: &str, limit: Duration) {
        let (until, mut is_adopting) = (Instant::now() + limit, false);
        loop {
            let response = self.ask_coordinator((mirror, &[]), ConsistentAction::Describe, None);
            // A failover must not wait for a coordinator that is down.
            match timeout(DESCRIBE_LIMIT, response).await {
                Ok(Ok(response)) => is_adopting = response.is_adopting,
                _ => break,
            }
            if !is_adopting || Instant::now() >= until {
                break;
            }
            sleep(STOPPING_PAUSE).await;
        }
        if is_adopting {
            self.events.warn(
                "The transactions of the source are not adopted yet. The brokers keep trying. \
                 Until then, a restored Flink job fails with InvalidPidMappingException.",
            );
        }
    }
}
