//! Serves ConsistentMirrorFailover: checks permissions, and hands the work to the mirror's loop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::access::{need, need_broker, need_topic};
use tarn_mirror_control::commands::{TopicResult, offset_gap, standby};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::commands::Command;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::config::applications::OFFSET_GAP;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::consistent::ConsistentAction;
use tarn_mirror_model::effect::Act;
use tarn_security::acl::Operation::{Alter, Describe};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;
use tarn_wire::messages::consistent_mirror_failover_response::HeldMirrorGroup;
use tarn_wire::messages::{
    ConsistentMirrorFailoverRequest as Request, ConsistentMirrorFailoverResponse as Response,
};
use tokio::sync::oneshot;

use super::ConsistentPoints;
use super::cycle::failover::{PointRequest, Question};
use super::signs::{self, Sign};

const REQUEST_LIMIT: Duration = Duration::from_secs(25);
/// How long another broker waits for what the coordinator knew at its last step.
const DESCRIBE_LIMIT: Duration = Duration::from_secs(1);
const HELD_GROUPS_MAX: usize = 100_000;
/// The most uncovered topics in a response, and the most awaited ones.
const PARTNERS_MAX: usize = 1_000;

/// Removes the names that the caller may not describe.
fn hide(response: &mut Response, action: ConsistentAction, rights: &Rights) {
    let hide_all = |names: &mut Vec<Str>, resource: fn(&str) -> Resource<'_>| {
        names.truncate(PARTNERS_MAX);
        for name in names {
            if !rights.may(Describe, resource(name)) {
                *name = Str::from_static("(hidden)");
            }
        }
    };
    response.held_groups.truncate(HELD_GROUPS_MAX);
    response.held_groups.retain_mut(|held| {
        if rights.may(Describe, Resource::group(&held.group_id)) {
            return true;
        }
        held.group_id = Str::from_static("(hidden)");
        // The report of a failover still counts the group.
        action != ConsistentAction::Describe
    });
    hide_all(&mut response.uncovered_topics, |it| Resource::topic(it));
    hide_all(&mut response.awaited_topics, |it| Resource::topic(it));
    for effects in &mut response.effects {
        hide_all(&mut effects.offsets_ahead, |it| Resource::topic(it));
        for ids in [&mut effects.prepared_ids, &mut effects.aborted_ids] {
            hide_all(ids, |it| Resource::transactional_id(it));
        }
    }
    for it in &mut response.torn {
        let id = &mut it.transactional_id;
        id.take_if(|id| !rights.may(Describe, Resource::transactional_id(id)));
    }
}

/// The topics of the mirror that the names or patterns of a request select.
async fn matching_members(image: &Image, request: &Request) -> Result<BTreeSet<Str>, MirrorError> {
    if request.topics.is_empty() {
        return Ok(BTreeSet::new());
    }
    let names = BTreeSet::from_iter(&request.topics);
    let patterns = Vec::from_iter(request.topics.iter().map(Str::to_string));
    let are_names = Patterns::are_plain(&patterns);
    let patterns = match Patterns::prepared(patterns).await {
        Ok(patterns) => patterns,
        // A request may have more names than a list of patterns may.
        Err(_) if are_names => Arc::default(),
        Err(error) => return Err(MirrorError::InvalidRequest(error.to_string())),
    };
    let members = image.members_of(&request.mirror_name).map(|it| it.0);
    let selected = members.filter(|it| names.contains(it) || patterns.matches(it));
    Ok(selected.cloned().collect())
}

impl ConsistentPoints {
    /// Serves ConsistentMirrorFailover.
    pub async fn fail_over(
        &self,
        caller: &Caller,
        request: Request,
    ) -> Result<Response, MirrorError> {
        let action = ConsistentAction::from_code(request.action);
        let action = action.ok_or_else(|| MirrorError::InvalidRequest("unknown action".into()))?;
        let is_peer = caller.is_broker && need_broker::<Request>(caller).is_ok();
        let is_forwarded = is_peer && request.is_forwarded;
        let rights = match is_forwarded || (is_peer && action == ConsistentAction::Describe) {
            true => &Rights::ALL,
            false => &caller.rights,
        };
        let (mirror, commits) = (&request.mirror_name, action == ConsistentAction::FailOver);
        let changes = commits || action == ConsistentAction::AdoptFinal;
        let operation = if changes { Alter } else { Describe };
        need(rights, operation, Resource::mirror(mirror))?;
        let image = self.sync.broker.image();
        if image.mirror(mirror).is_none() {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        if action == ConsistentAction::Assess {
            let topics = matching_members(&image, &request).await?;
            return Ok(Response {
                needs_point: self.needs_point(mirror, &topics, request.is_unasked).await,
                ..Default::default()
            });
        }
        let coordinator = self.sync.store.name_coordinator(&image, mirror);
        if let Some(other) = coordinator.filter(|it| *it != self.sync.broker.id()) {
            return Ok(Response {
                coordinator_id: other.0,
                ..Default::default()
            });
        }
        let mut response = match action {
            ConsistentAction::Describe => self.last_known_point(&request)?,
            _ => {
                let command = Command::begin(&self.sync.history, caller).doing(Some(Act::FailOver));
                let topics = self.members(&request, changes.then_some(rights))?;
                let done = Vec::from_iter(topics.iter().map(TopicResult::done));
                let question = self.question(&request, action, topics)?;
                let response = self.in_loop(mirror, question).await?;
                let is_recorded = commits && response.committed && !is_forwarded;
                let verb = is_recorded.then_some("consistent remove");
                command.of_topics(mirror, verb, &Ok(done));
                response
            }
        };
        hide(&mut response, action, rights);
        Ok(response)
    }

    /// Whether there is a sign of transactions or of Kafka Connect that a failover of `topics` must
    /// heed. An empty set means all topics.
    pub async fn needs_point(
        &self,
        mirror: &Str,
        topics: &BTreeSet<Str>,
        is_unasked: bool,
    ) -> bool {
        match signs::find(&self.sync, mirror, is_unasked).await {
            Sign::Found => true,
            Sign::Irrelevant => false,
            Sign::Absent if is_unasked => self.divides_transactions(mirror, topics).await,
            // The coordinator also knows of transactions that have not been copied at all.
            Sign::Absent | Sign::Unanswered => {
                (self.last_known(mirror).await).is_some_and(|it| it.needs_point)
            }
            // Every leader responds, so a point that exists can be used.
            Sign::Unsupported => (self.last_known(mirror).await)
                .is_some_and(|it| it.needs_point || it.unknown_because.is_none()),
        }
    }

    /// Whether the coordinator knows of transactions that connect `topics` with one that stays in
    /// the mirror. That topic could still copy its part of them.
    async fn divides_transactions(&self, mirror: &Str, topics: &BTreeSet<Str>) -> bool {
        let image = self.sync.broker.image();
        let stays = |topic: &Str| {
            let member = image.membership(topic).filter(|it| it.mirror == *mirror);
            !topics.contains(topic) && member.is_some_and(|it| it.desired != DesiredState::Stopped)
        };
        if topics.is_empty() || !image.members_of(mirror).any(|it| stays(it.0)) {
            return false;
        }
        let active = topics.iter().filter(|topic| {
            let member = image.membership(topic);
            member.is_some_and(|it| it.desired != DesiredState::Stopped)
        });
        let active = Vec::from_iter(active.cloned());
        let response = self.last_known_of(mirror, active).await;
        response.is_some_and(|it| it.uncovered_topics.iter().any(stays))
    }

    /// Has the mirror's coordinator perform a failover that this broker has authorized. An error is
    /// worth a retry.
    pub async fn forward(&self, request: &Request) -> Result<Response, MirrorError> {
        let (broker, mirror) = (&self.sync.broker, &request.mirror_name);
        let response = match self.sync.store.name_coordinator(&broker.image(), mirror) {
            Some(node) if node != broker.id() => broker.call(node, request).await?,
            _ => {
                let topics = self.members(request, None)?;
                let question = self.question(request, ConsistentAction::FailOver, topics)?;
                self.in_loop(mirror, question).await?
            }
        };
        match response.coordinator_id {
            -1 => Ok(response),
            _ => Err(unavailable("the mirror's coordinator is moving")),
        }
    }

    fn question(
        &self,
        request: &Request,
        action: ConsistentAction,
        topics: BTreeSet<Str>,
    ) -> Result<Question, MirrorError> {
        let broker = &self.sync.broker;
        let config = broker.config(&request.mirror_name);
        let requested = Some(request.offset_gap).filter(|gap| *gap != -1);
        let is_decided = requested.is_some() || config.is_set(OFFSET_GAP);
        Ok(Question {
            offset_gap: is_decided.then_some(offset_gap(&config, requested)?),
            is_unasked: request.is_unasked,
            ..Question::new(action, topics)
        })
    }

    /// The topics of a request. `rights` are those of a caller who wants to fail them over.
    fn members(
        &self,
        request: &Request,
        rights: Option<&Rights>,
    ) -> Result<BTreeSet<Str>, MirrorError> {
        let (image, mirror) = (self.sync.broker.image(), &request.mirror_name);
        let mut topics = BTreeSet::from_iter(request.topics.iter().map(Str::detach));
        if topics.is_empty() {
            let members = image.members_of(mirror);
            let active = members.filter(|it| it.1.desired != DesiredState::Stopped);
            topics.extend(active.map(|it| it.0.clone()));
        }
        for topic in &topics {
            rights.map_or(Ok(()), |rights| need_topic(rights, topic))?;
            if image
                .membership(topic)
                .is_none_or(|it| it.mirror != *mirror)
            {
                return Err(MirrorError::TopicNotInMirror(format!(
                    "Topic '{}' is not in mirror '{mirror}'",
                    tarn_client::text_cut(topic)
                )));
            }
        }
        Ok(topics)
    }

    async fn in_loop(&self, mirror: &str, question: Question) -> Result<Response, MirrorError> {
        let (done, response) = oneshot::channel();
        let request = PointRequest { question, done };
        let requests = self
            .shared(mirror)
            .and_then(|shared| shared.lock().requests.clone());
        let sent = requests.and_then(|it| it.try_send(request).ok());
        sent.ok_or_else(|| unavailable("the mirror's coordinator is loading or busy"))?;
        match tokio::time::timeout(REQUEST_LIMIT, response).await {
            Ok(Ok(response)) => response,
            _ => Err(unavailable(
                "the mirror's coordinator did not finish the request",
            )),
        }
    }

    fn last_known_point(&self, request: &Request) -> Result<Response, MirrorError> {
        let mirror = &request.mirror_name;
        let status = self.status(mirror);
        let status = status.ok_or_else(|| unavailable("the mirror's coordinator is loading"))?;
        let selected = BTreeSet::from_iter(&request.topics);
        let tied = status.tied_topics.into_iter();
        let tied = tied.filter(|topics| topics.iter().any(|it| selected.contains(it)));
        let partners = tied.flatten().filter(|it| !selected.contains(it));
        let held = status.held_groups.into_iter().take(HELD_GROUPS_MAX);
        let held = held.map(|it| HeldMirrorGroup {
            group_id: it.group,
            reason: it.reason.into(),
            ..Default::default()
        });
        Ok(Response {
            unknown_because: status.point.err().map(|it| it.to_string().into()),
            held_groups: held.collect(),
            uncovered_topics: partners.collect(),
            is_adopting: self.is_adopting(mirror),
            needs_point: status.has_transactions,
            ..Default::default()
        })
    }

    /// Has the loop read the ends of the topics that have failed over, and after a switchover the
    /// source's final state. Returns whether it has.
    pub async fn begin_adoption(&self, mirror: &str) -> bool {
        if self.sync.local.is_none() {
            return true;
        }
        let image = self.sync.broker.image();
        let stopped = image
            .members_of(mirror)
            .filter(|(_, member)| member.stopped);
        let topics = stopped.map(|(topic, _)| topic.clone()).collect();
        let preview = self.in_loop(mirror, Question::new(ConsistentAction::Preview, topics));
        let is_scanned = preview.await.is_ok_and(|response| !response.is_stopping);
        match standby::switched_topics(&image, mirror) {
            Some(topics) if is_scanned => {
                let question = Question::new(ConsistentAction::AdoptFinal, topics);
                self.in_loop(mirror, question).await.is_ok()
            }
            _ => is_scanned,
        }
    }

    /// Also true until the loop has seen the latest failover.
    pub fn is_adopting(&self, mirror: &str) -> bool {
        let image = self.sync.broker.image();
        let changed = image.members_of(mirror).map(|it| it.1.change_offset).max();
        let adoption = self.shared(mirror).and_then(|it| it.lock().adoption);
        adoption.is_some_and(|(is_adopting, seen)| is_adopting || Some(seen) < changed)
    }

    /// The groups that the mirror's coordinator holds back; none if it does not respond.
    pub async fn held_groups(&self, mirror: &Str) -> Vec<HeldMirrorGroup> {
        let response = self.last_known(mirror).await;
        response.map(|it| it.held_groups).unwrap_or_default()
    }

    /// What the mirror's coordinator knew at its last step, if it responds.
    async fn last_known(&self, mirror: &Str) -> Option<Response> {
        self.last_known_of(mirror, Vec::new()).await
    }

    /// The same, with the other topics that transactions connect with `topics`.
    async fn last_known_of(&self, mirror: &Str, topics: Vec<Str>) -> Option<Response> {
        let request = Request {
            mirror_name: mirror.clone(),
            topics,
            action: ConsistentAction::Describe as i8,
            ..Default::default()
        };
        match self
            .sync
            .store
            .name_coordinator(&self.sync.broker.image(), mirror)
        {
            Some(node) if node != self.sync.broker.id() => {
                let call = self.sync.broker.call(node, &request);
                let response = tokio::time::timeout(DESCRIBE_LIMIT, call).await;
                response.ok().and_then(Result::ok)
            }
            _ => self.last_known_point(&request).ok(),
        }
    }
}
