//! Previews and performs a consistent failover, between two steps of the loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{ConsistentPoint, DesiredState, Image};
use tarn_mirror_control::commands::consistent::{self, ConsistentFailover};
use tarn_mirror_control::durable;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::consistent::ConsistentAction;
use tarn_mirror_source::seam::groups::{SourceGroup, SourceGroups};
use tarn_types::TopicIdPartition;
use tarn_types::topics::MIRROR_CHECKPOINTS;
use tarn_wire::Str;
use tarn_wire::messages::ConsistentMirrorFailoverResponse;
use tarn_wire::messages::consistent_mirror_failover_response::{
    ConsistentPartition, TornTransaction,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::Cycle;
use super::local::CHECKPOINT_UNREAD;
use super::pace::Occasion;
use super::source::group_offset;
use crate::consistent::status::NoPoint;
use crate::consistent::tracker::handover::{Adoptions, Effects};
use crate::consistent::tracker::point::PartitionPoint;
use crate::consistent::tracker::{LogId, Tracker};
use crate::offsets::barrier::Offsets;
use crate::offsets::round::{BothSides, Summary};
use crate::offsets::{bounds, plan};
use crate::topics::naming_leader;

/// How long a source that was responding gets for a last step. The report of a plain failover
/// waits for a quarter of it.
const SOURCE_LIMIT: Duration = Duration::from_millis(500);
/// While previews keep interrupting the reads, one of them gives the source this long to respond,
/// and then this long for each read. It repeats reads of the history for the third duration.
const PROBE_LIMIT: Duration = Duration::from_secs(1);
const POLLED_SOURCE_LIMIT: Duration = Duration::from_secs(5);
const POLLED_LOADING: Duration = Duration::from_secs(2);
/// How long a backlog of markers is scanned before the point is taken as it is.
const SCAN_LIMIT: Duration = Duration::from_secs(5);
const TORN_MAX: usize = 100;
const PARTITIONS_NAMED_MAX: usize = 20;

/// An authorized preview or failover.
pub(in crate::consistent) struct Question {
    /// Members of the mirror.
    pub topics: BTreeSet<Str>,
    pub action: ConsistentAction,
    /// `None` if neither an option nor a config has decided it, and the cluster can skip offsets.
    pub offset_gap: Option<i32>,
    /// A failover must not accept a point that is held back.
    pub is_unasked: bool,
}

impl Question {
    pub(in crate::consistent) fn new(action: ConsistentAction, topics: BTreeSet<Str>) -> Question {
        Question {
            topics,
            action,
            offset_gap: Some(0),
            is_unasked: false,
        }
    }
}

pub(in crate::consistent) struct PointRequest {
    pub question: Question,
    pub done: oneshot::Sender<Result<ConsistentMirrorFailoverResponse, MirrorError>>,
}

fn describe_torn(tracker: &Tracker, topics: &BTreeSet<Str>) -> ConsistentMirrorFailoverResponse {
    let (torn, unmatched) = tracker.torn(&|topic| topics.contains(topic));
    let names = |logs: &[LogId]| {
        let named = logs.iter().take(PARTITIONS_NAMED_MAX);
        named.map(|it| tracker.name_of(*it).into()).collect()
    };
    let described = torn.iter().take(TORN_MAX).map(|it| TornTransaction {
        transactional_id: Some(it.id.into()),
        producer_id: it.producer.id,
        producer_epoch: it.producer.epoch,
        committed_in: names(&it.committed_in),
        missing_in: names(&it.missing_in),
        ..Default::default()
    });
    ConsistentMirrorFailoverResponse {
        torn: described.collect(),
        torn_count: if tracker.is_started() {
            torn.len() as i32
        } else {
            -1
        },
        unmatched_commits: unmatched as i32,
        is_stopping: !tracker.stopped_topics().1,
        ..Default::default()
    }
}

/// What the point truncates of a log that ends at `end_offset`. Offsets of connectors have no time.
fn truncated(point: &PartitionPoint<'_>, end_offset: i64) -> Option<ConsistentPartition> {
    let is_rewound = point.is_exact && point.offset < end_offset;
    let (first, last) = point.truncated_ms.or(is_rewound.then_some((-1, -1)))?;
    Some(ConsistentPartition {
        topic: point.topic.into(),
        partition: point.partition,
        offset: point.offset,
        end_offset,
        timestamp_ms: first,
        end_timestamp_ms: last,
        ..Default::default()
    })
}

/// Why the scan has no result for a partition.
fn unscanned(
    image: &Image,
    point: &PartitionPoint<'_>,
    problems: &BTreeSet<String>,
) -> MirrorError {
    let name = format!("{}-{}", point.topic, point.partition);
    let partition = image.partition(point.topic, point.partition);
    let Some(leader) = partition.and_then(|partition| partition.leader.known()) else {
        return unavailable(format!("{name} has no leader"));
    };
    let mut text = format!("broker {leader}, the leader of {name}, has not reported its log");
    for problem in problems {
        text.push_str("; ");
        text.push_str(problem);
    }
    unavailable(text)
}

impl Cycle<'_> {
    pub(super) async fn serve(&mut self, request: PointRequest) {
        // A caller that has given up must not cause a failover later.
        if !request.done.is_closed() {
            let mut response = self.respond(&request.question).await;
            // The caller may ask next whether the transactions are adopted.
            self.adopt();
            self.publish_adoption();
            if let Ok(response) = &mut response {
                let topics = &request.question.topics;
                response.held_groups = self.groups_left_behind(topics).await;
                response.held_groups_complete = self.knows_held_groups(topics);
            }
            let _ = request.done.send(response);
        }
    }

    /// Reads the source for a short time, unless it is down.
    async fn read_for(&mut self, request: &Question) {
        self.pace.unread_requests = self.pace.unread_requests.saturating_add(1);
        let mut topics = request.topics.iter();
        let is_over = topics.any(|it| !self.view.active.contains_key(it));
        let is_preview = request.action == ConsistentAction::Preview && !is_over;
        let has_responded = if is_preview && self.pace.is_starved() {
            self.pace.unread_requests = 0;
            self.read_for_polling().await
        } else if self.pace.is_source_down {
            return;
        } else if is_over {
            self.read_within(SOURCE_LIMIT / 4).await
        } else {
            self.read_within(SOURCE_LIMIT).await
        };
        if !has_responded {
            // The next step finds out whether the source was only slow.
            (self.pace.is_source_down, self.leaders_due) = (true, Instant::now());
        }
    }

    /// Returns whether the read has run to its end.
    async fn read_within(&mut self, limit: Duration) -> bool {
        self.pace.is_source_busy = true;
        let read = timeout(limit, self.read_source(Occasion::Event)).await;
        if read.is_ok() {
            self.pace.unread_requests = 0;
        }
        read.is_ok()
    }

    /// Gives a slow source the time that the previous requests have denied it. A source that hangs
    /// gets only a probe. Returns whether the source has responded.
    async fn read_for_polling(&mut self) -> bool {
        if timeout(PROBE_LIMIT, self.source_responds()).await != Ok(true) {
            return false;
        }
        let began = Instant::now();
        while self.read_within(POLLED_SOURCE_LIMIT).await {
            let is_loading = self.tracker().is_some_and(|it| !it.is_started());
            if !is_loading || !self.pace.has_backlog || began.elapsed() >= POLLED_LOADING {
                return true;
            }
        }
        false
    }

    /// Reads the source and scans the copied logs once more. Returns the failures of the scan.
    async fn catch_up(&mut self, request: &Question) -> BTreeSet<String> {
        self.read_for(request).await;
        let (began, mut problems) = (Instant::now(), BTreeSet::new());
        while self.tracker().is_some() {
            problems.clear();
            let has_more = self.scan(false, &mut problems).await;
            if !has_more || began.elapsed() > SCAN_LIMIT {
                break;
            }
        }
        problems
    }

    async fn respond(
        &mut self,
        request: &Question,
    ) -> Result<ConsistentMirrorFailoverResponse, MirrorError> {
        let topics = &request.topics;
        let commits = request.action == ConsistentAction::FailOver;
        if self.stored.is_restoring() {
            let error = unavailable(CHECKPOINT_UNREAD);
            return Err(naming_leader(&self.view.image, MIRROR_CHECKPOINTS, error));
        }
        if request.action == ConsistentAction::AdoptFinal {
            self.adopt_final(topics).await?;
            return Ok(ConsistentMirrorFailoverResponse::default());
        }
        if commits && self.is_undecided {
            // The last attempt may have been decided after all.
            self.round.broker.latest_image().await?;
            self.update_view().await.map_err(unavailable)?;
        }
        let problems = self.catch_up(request).await;
        if let Some(response) = self.describe_past(topics) {
            return Ok(response);
        }
        let tracker = self.tracker();
        let mut response = tracker
            .map(|it| describe_torn(it, topics))
            .unwrap_or_default();
        let plain = self.handover(topics, false).1;
        (response.effects).push(self.describe_effects(&plain, topics, false));
        let request = &self.without_stopped(request);
        let topics = &request.topics;
        let mut planned = self.plan(request, &problems, &mut response)?;
        if planned.is_ok()
            && let Some(lack) = self.lack_of_room(&response.partitions).await?
        {
            planned = Err(NoPoint::Unproven(lack));
        }
        let mut failover = match planned {
            Ok(failover) => failover,
            Err(why) => {
                response.unknown_because = Some(why.to_string().into());
                return Ok(response);
            }
        };
        response.held_because = self.needs_consent(topics, &response.partitions);
        if commits && request.is_unasked && response.held_because.is_some() {
            return Ok(response);
        }
        if request.offset_gap.is_none() {
            response.consumer_gap = self.consumer_gap(&response.partitions).await;
            failover.offset_gap = response.consumer_gap;
        }
        let handover = self.handover(topics, true);
        (response.effects).push(self.describe_effects(&handover.1, topics, true));
        if commits {
            self.hand_over(&mut failover, handover).await?;
        }
        if let Err(why) = self.write_kept_offsets(topics, commits).await? {
            response.unknown_because = Some(why.to_string().into());
        } else if commits {
            self.is_undecided = true;
            let decide = move |image: &_| failover.records(image);
            let (broker, step) = (self.round.broker, durable::CHANGE_TOPICS);
            broker.decide_records(step, decide).await?;
            (response.committed, response.torn_count) = (true, 0);
            (response.unmatched_commits, response.torn) = (0, Vec::new());
        }
        Ok(response)
    }

    /// A tool cannot tell which topics have failed over earlier while a broker hangs. Those must
    /// not block the others.
    fn without_stopped(&self, request: &Question) -> Question {
        let mut topics = request.topics.clone();
        if topics.iter().any(|it| self.view.active.contains_key(it)) {
            let member = |topic: &Str| self.view.image.membership(topic);
            topics.retain(|it| member(it).is_none_or(|it| it.desired != DesiredState::Stopped));
        }
        Question { topics, ..*request }
    }

    /// `None` unless all `topics` have had a consistent failover.
    fn describe_past(&self, topics: &BTreeSet<Str>) -> Option<ConsistentMirrorFailoverResponse> {
        let image = &self.view.image;
        for topic in topics {
            consistent::point(image, TopicIdPartition::new(image.topic(topic)?.id, 0))?;
        }
        let effects = self.past_effects(topics.first()?);
        let effects = effects.map(|it| self.describe_effects(it, &BTreeSet::new(), true));
        Some(ConsistentMirrorFailoverResponse {
            committed: true,
            torn_count: 0,
            effects: Vec::from_iter(effects),
            ..Default::default()
        })
    }

    /// Leaves the prepared transactions open, and remembers what is adopted after the decision.
    async fn hand_over(
        &mut self,
        failover: &mut ConsistentFailover,
        handover: (Adoptions, Effects),
    ) -> Result<(), MirrorError> {
        for open in handover.0.values().flat_map(|it| &it.open) {
            for (topic, partition) in &open.partitions {
                let id = self.view.active.get(topic.as_str());
                let key = id.map(|id| TopicIdPartition::new(*id, *partition));
                if let Some(point) = key.and_then(|key| failover.points.get_mut(&key)) {
                    point.prepared.push(open.producer.id);
                }
            }
        }
        let id = self.add_handover(handover).await?;
        (failover.points.values_mut()).for_each(|point| point.handover_id = id);
        Ok(())
    }

    /// The decision, or why there is no point. The outer error is worth a retry.
    fn plan(
        &self,
        request: &Question,
        problems: &BTreeSet<String>,
        response: &mut ConsistentMirrorFailoverResponse,
    ) -> Result<Result<ConsistentFailover, NoPoint>, MirrorError> {
        let topics = &request.topics;
        let (image, selected) = (&self.view.image, |topic: &str| topics.contains(topic));
        let mut members = topics.iter().filter_map(|it| image.membership(it));
        if let Some(stopped) = members.find(|it| it.desired == DesiredState::Stopped) {
            let text = format!(
                "topic {} has already failed over without one",
                stopped.topic
            );
            return Ok(Err(NoPoint::Unproven(text)));
        }
        let unrelated = self.unrelated(topics);
        let needs_point = |topic: &str| selected(topic) && !unrelated.topics.contains(topic);
        let tracker = match self.check(&needs_point) {
            Ok(tracker) => tracker,
            Err(why) => {
                let partners = self.tracker().map(|it| it.unselected_partners(&selected));
                let partners = partners.into_iter().flatten().map(Str::from);
                response.uncovered_topics = partners.collect();
                return Ok(Err(why));
            }
        };
        let awaited = BTreeSet::from_iter(tracker.awaited_topics());
        for partner in tracker.partners(&selected).into_keys() {
            match awaited.contains(partner) {
                true => response.awaited_topics.push(partner.into()),
                false => response.uncovered_topics.push(partner.into()),
            }
        }
        let mut points = BTreeMap::new();
        for it in tracker.point(&selected) {
            let id = self.view.active.get(it.topic).copied().unwrap_or_default();
            let key = TopicIdPartition::new(id, it.partition);
            if !unrelated.partitions.contains(&key) {
                let log = self.bounds.get(&key);
                let log = log.ok_or_else(|| unscanned(image, &it, problems))?;
                if bounds::stable_offset(log).is_none() {
                    let (topic, index) = (it.topic, it.partition);
                    let text = format!("{topic}-{index} is being compared with the source");
                    return Ok(Err(NoPoint::Unproven(text)));
                }
                (response.partitions).extend(truncated(&it, log.log_end_offset));
            }
            let point = ConsistentPoint {
                offset: it.offset,
                is_exact: it.is_exact,
                commits: it.commits,
                ..ConsistentPoint::default()
            };
            points.insert(key, point);
        }
        Ok(Ok(ConsistentFailover {
            mirror: self.round.mirror.clone(),
            coordinator: self.term,
            metadata_offset: image.offset(),
            topics: topics.clone(),
            points,
            offset_gap: request.offset_gap.unwrap_or(0),
        }))
    }

    /// The offsets of the point in `topics`, and those of them that are only a lower bound.
    pub(super) fn kept_offsets(
        &self,
        topics: &BTreeSet<Str>,
    ) -> (Offsets, Vec<(Str, TopicIdPartition)>) {
        let (mut offsets, mut lower_bounds) = (Offsets::new(), Vec::new());
        let Some(tracker) = self.tracker() else {
            return (offsets, lower_bounds);
        };
        for (group, input, kept) in tracker.kept_offsets() {
            let topic = tracker.topic_of(input);
            let Some(id) = self.view.active.get(topic) else {
                continue;
            };
            if topics.contains(topic) && self.view.selection.rejects(group).is_none() {
                let key = TopicIdPartition::new(*id, input.partition);
                lower_bounds.extend(kept.committed.is_replaced.then(|| (Str::from(group), key)));
                let of_group = offsets.entry(group.into()).or_default();
                of_group.insert(key, group_offset(&kept.committed));
            }
        }
        (offsets, lower_bounds)
    }

    /// Gives every transactional group exactly the offsets of the point; without `commits`, only
    /// checks that it can. Those offsets are right for a plain failover too.
    async fn write_kept_offsets(
        &mut self,
        topics: &BTreeSet<Str>,
        commits: bool,
    ) -> Result<Result<(), NoPoint>, MirrorError> {
        let (mut offsets, lower_bounds) = self.kept_offsets(topics);
        // A point that a preview has shown must survive a restart, if only as an earlier one.
        let stored = self.store_point(false).await;
        if commits || self.stored.bytes().is_empty() {
            stored.map_err(unavailable)?;
        }
        if offsets.is_empty() {
            return Ok(Ok(()));
        }
        let ids = Vec::from_iter(
            topics
                .iter()
                .filter_map(|it| self.view.active.get(it))
                .copied(),
        );
        let here = self.round.coordinators.read(&ids).await;
        for (group, key) in lower_bounds {
            let mut stored = here
                .groups
                .get(&group)
                .into_iter()
                .flat_map(|it| &it.offsets);
            let stored = stored.find(|it| plan::key(it) == key).map(|it| it.offset);
            let of_group = offsets.get_mut(&group).into_iter();
            of_group.for_each(|it| it.retain(|at, kept| *at != key || stored < Some(kept.offset)));
        }
        let groups = offsets
            .into_iter()
            .map(|(id, it)| (id, SourceGroup::Offsets(it)));
        let sides = BothSides {
            selection: self.view.selection.clone(),
            source: Arc::new(SourceGroups {
                groups: groups.collect(),
                ..Default::default()
            }),
            here,
        };
        if let Some(problem) = sides.here.problems.first() {
            return Err(unavailable(problem));
        }
        for id in sides.source.groups.keys() {
            let mut pairs = sides.pairs(id).into_values();
            let differs = pairs.any(|it| {
                it.source
                    .is_some_and(|source| Some(source.offset) != it.here.map(|it| it.offset))
            });
            if let Some(why) = sides.skipped_because(id).filter(|_| differs) {
                return Ok(Err(NoPoint::Unproven(format!(
                    "the offsets of a transactional group cannot be set, because {why}; see tarn \
                     mirror status --groups"
                ))));
            }
        }
        let groups = sides.writes(&mut Summary::default(), |key, pair| {
            plan::exact(pair.source?, pair.here, self.bounds.get(&key)?).filter(|_| commits)
        });
        let written = self
            .round
            .coordinators
            .write(self.view.image.offset(), groups);
        let mut problems = written.await.problems;
        problems
            .pop_first()
            .map_or(Ok(Ok(())), |it| Err(unavailable(it)))
    }
}
