//! Keys 94–96, 102–105: what changes something. Create and add ask the source first; the others
//! never do.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::config::split_list;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::access::need_topic;
use tarn_mirror_control::commands::{
    self, AddTopic, AddTopics, BumpRefusal, Change, ChangeTopics, CreateMirror, Decision,
    DryPlanner, EarlierParts, Planner, TopicResult, add_topics, bump_epochs, bump_members,
    change_topics, check_create, create_mirror, delete_mirror,
};
use tarn_mirror_control::durable;
use tarn_mirror_control::error::{MirrorError, wrong_cluster_text};
use tarn_mirror_control::history::commands::Command;
use tarn_mirror_control::refresh::ask::{self, NAMES_PER_REQUEST_MAX, PREFLIGHT_MS_MAX};
use tarn_mirror_control::replicas::may_have_data;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::acl_rules::ACL_SYNC;
use tarn_mirror_model::config::patterns::{PatternError, Patterns};
use tarn_mirror_model::effect::Act;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceAcls, SourceError, SourceTopic, TopicAnswer};
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::{LeaderEpoch, TopicIdPartition};
use tarn_wire::messages::BumpLeaderEpochsRequest;
use tarn_wire::{ApiKey, ProtocolRevision, Str, Uuid};

use super::requests::MirrorRequest;
use super::rights::{admit_found, refuse_members};
use super::{MirrorReply, MirrorService, reply};

/// Topics in one controller decision.
const TOPICS_PER_DECISION_MAX: usize = 500;

/// How long a delete waits for the last step of a failover.
const STOPPED_MARK_WAIT_MAX: Duration = Duration::from_secs(3);

/// How the checks of a create depend on the source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Required,
    Attempted,
    Skipped,
}

/// The patterns of a request, compiled away from the async workers.
async fn prepared(list: &[Str]) -> Result<Arc<Patterns>, MirrorError> {
    let list = list.iter().map(Str::to_string).collect();
    let refused = |error: PatternError| MirrorError::InvalidRequest(error.to_string());
    Patterns::prepared(list).await.map_err(refused)
}

/// Refuses patterns with which a stored list could not be compiled any more: that would end the
/// discovery of topics for all users of the mirror.
async fn check_stored(list: Vec<String>, more: &[Str]) -> Result<(), MirrorError> {
    if more.is_empty() {
        return Ok(());
    }
    let more = more.iter().flat_map(|pattern| split_list(pattern));
    let all: BTreeSet<Str> = more.chain(list).map(Str::from).collect();
    prepared(&Vec::from_iter(all)).await.map(drop)
}

/// Rejects a mirror that logs in from a cluster without an authorizer, unless the source is known
/// to have none either. `acls` is the source's response to DescribeAcls.
fn check_unrestricted(
    mirror: &str,
    acls: Result<SourceAcls, SourceError>,
) -> Result<(), MirrorError> {
    let has = match acls {
        Err(SourceError::Unsupported(_)) => return Ok(()),
        Ok(_) | Err(SourceError::Denied(_)) => "has",
        Err(_) => "may have",
    };
    Err(MirrorError::InvalidConfig(format!(
        "Mirror '{mirror}' would log in to a source that {has} an authorizer, but this cluster has \
         none, so every client could read the copies. Set authorizer.class.name on every node, or \
         accept that with the mirror config {ACL_SYNC}=false"
    )))
}

impl MirrorService {
    pub(super) async fn serve(
        &self,
        key: ApiKey,
        revision: ProtocolRevision,
        rights: &Rights,
        request: MirrorRequest,
        command: Command<'_>,
    ) -> MirrorReply {
        match request {
            MirrorRequest::Create {
                mirror,
                configs,
                allow_unreachable,
                validation,
            } => {
                let request = CreateMirror {
                    now_ms: self.broker.now_ms(),
                    name: mirror,
                    configs,
                    found_cluster_id: None,
                    own_cluster_id: self.broker.settings.cluster_id.clone(),
                    creator: (revision == ProtocolRevision::July2026).then_some(revision),
                    may_sync_acls: self.broker.settings.has_authorizer
                        && rights.may(Operation::Alter, Resource::CLUSTER),
                };
                let result = self
                    .create_or_validate(rights, request, allow_unreachable, validation, command)
                    .await;
                reply::plain(key, revision, result.err().as_ref())
            }
            MirrorRequest::Delete {
                mirror,
                state_validation_offset,
            } => {
                let result = self.delete(mirror.clone(), state_validation_offset).await;
                let command = command.doing(Some(Act::DeleteMirror));
                command.of_mirror(&mirror, "delete", &result);
                reply::plain(key, revision, result.err().as_ref())
            }
            MirrorRequest::Bump(request) => reply::bumped(revision, self.bump(&request).await),
            MirrorRequest::Add(request) => {
                let name = request.mirror.clone();
                let verb = (!request.validate_only).then_some("add");
                let is_by_name = request.patterns.is_empty();
                let command = command.doing(Some(Act::Add));
                let result = self.add(rights, request).await;
                command.of_topics(&name, verb, &result);
                match result {
                    Ok(topics) if is_by_name => reply::added_by_name(revision, &name, &topics),
                    result => topics_reply(key, revision, &name, result),
                }
            }
            MirrorRequest::Change(mut request) => {
                let name = request.mirror.clone();
                request.resume_always = revision == ProtocolRevision::July2026;
                let verb = (!request.validate_only).then_some(request.change.verb());
                let command = command.doing(request.act());
                let result = self.change(rights, request).await;
                command.of_topics(&name, verb, &result);
                topics_reply(key, revision, &name, result)
            }
            other => self.answer(key, revision, rights, other).await,
        }
    }

    async fn delete(
        &self,
        mirror: Str,
        state_validation_offset: Option<i64>,
    ) -> Result<(), MirrorError> {
        self.wait_marked_stopped(&mirror).await;
        let mut listeners = self.broker.settings.standby_listeners.iter();
        let has_listener = listeners.any(|listener| listener.mirror == mirror);
        let decide = move |image: &Image, _: &mut dyn Planner| {
            let mut records = delete_mirror(image, &mirror, state_validation_offset)?;
            if has_listener {
                records.extend(commands::standby::before_deletion(image, &mirror));
            }
            Ok(Decision::without_topics(records))
        };
        let result = self.broker.decide(durable::DELETE_MIRROR, decide).await;
        result.map(drop)
    }

    /// Describe shows STOPPED a moment before the metadata says so. A delete that follows at once
    /// waits for that, and is refused only if the failover takes longer.
    async fn wait_marked_stopped(&self, mirror: &str) {
        let is_stopping = |image: &Image| {
            let members = || image.members_of(mirror).map(|(_, member)| member);
            members().all(|it| it.desired == DesiredState::Stopped)
                && members().any(|it| !it.stopped)
        };
        self.wait_while(is_stopping).await;
    }

    /// The same for an add of topics that have just been removed from another mirror.
    async fn wait_released(&self, request: &AddTopics) {
        let is_stopping = |image: &Image| {
            let mut members = request
                .topics
                .iter()
                .filter_map(|it| image.membership(&it.name));
            members.any(|it| {
                it.mirror != request.mirror
                    && it.desired == DesiredState::Stopped
                    && !it.stopped
                    && !it.is_wanted()
            })
        };
        self.wait_while(is_stopping).await;
    }

    async fn wait_while(&self, is_stopping: impl Fn(&Image) -> bool) {
        let mut progress = self.broker.replicas.progress();
        let marked = progress.wait_for(|_| !is_stopping(&self.broker.image()));
        let _ = tokio::time::timeout(STOPPED_MARK_WAIT_MAX, marked).await;
    }

    /// Raises leader epochs of mirror topics; gives what was refused, and how many were asked for.
    async fn bump(
        &self,
        request: &BumpLeaderEpochsRequest,
    ) -> Result<(Vec<BumpRefusal>, usize), MirrorError> {
        let partition = |t: &tarn_wire::messages::bump_leader_epochs_request::BumpTopic| {
            let id = t.topic_id;
            t.partitions
                .iter()
                .map(move |p| {
                    let key = TopicIdPartition::new(id, p.partition_index);
                    (key, LeaderEpoch(p.min_leader_epoch))
                })
                .collect::<Vec<_>>()
        };
        let wanted: Vec<(TopicIdPartition, LeaderEpoch)> =
            request.topics.iter().flat_map(partition).collect();
        let (_, refused) = bump_members(&self.broker.image(), &wanted);
        let asked = wanted.len();
        let decide = move |image: &Image, _: &mut dyn Planner| {
            let (granted, _) = bump_members(image, &wanted);
            Ok(Decision::without_topics(bump_epochs(image, &granted)))
        };
        self.broker
            .decide(durable::BUMP_EPOCHS, decide)
            .await
            .map(|_| (refused, asked))
    }

    /// A validation changes nothing, and so is not in the history.
    async fn create_or_validate(
        &self,
        rights: &Rights,
        request: CreateMirror,
        allow_unreachable: bool,
        validation: Option<Vec<Str>>,
        command: Command<'_>,
    ) -> Result<(), MirrorError> {
        if let Some(topics) = validation {
            return self
                .validate_create(rights, request, allow_unreachable, &topics)
                .await;
        }
        let mirror = request.name.clone();
        let result = self.create(request, allow_unreachable).await;
        command.of_mirror(&mirror, "create", &result);
        result
    }

    /// The checks of a create. Returns the request with the source's cluster id, and the source.
    async fn preflight(
        &self,
        request: CreateMirror,
        contact: Contact,
    ) -> Result<(CreateMirror, Arc<dyn Source>), MirrorError> {
        let name = request.name.clone();
        let image = self.broker.image();
        let (definition, mut request) = blocking(move || {
            check_create(&image, &request).map(|definition| (definition, request))
        })
        .await?;
        let began = tokio::time::Instant::now();
        definition.check_security(&self.broker.settings).await?;
        let left_ms = PREFLIGHT_MS_MAX.saturating_sub(began.elapsed().as_millis() as u64);
        let source = self
            .data
            .probe(definition.source_settings(&name, &self.broker.settings));
        if contact != Contact::Skipped {
            match ask::within(left_ms, source.cluster()).await {
                Ok(cluster) => request.found_cluster_id = cluster.cluster_id.map(|id| id.detach()),
                Err(_) if contact == Contact::Attempted => {}
                Err(error) => return Err(unreachable(&name, &error)),
            }
        }
        create_mirror(&self.broker.image(), &request)?;
        if contact != Contact::Skipped && self.lacks_authorizer(&definition) {
            let left_ms = PREFLIGHT_MS_MAX.saturating_sub(began.elapsed().as_millis() as u64);
            check_unrestricted(&name, ask::within(left_ms, source.acls()).await)?;
        }
        Ok((request, source))
    }

    fn lacks_authorizer(&self, config: &MirrorConfig) -> bool {
        !self.broker.settings.has_authorizer && config.needs_authorizer()
    }

    /// Rejects what a create would, and the `topics` that an add would not find or not allow.
    async fn validate_create(
        &self,
        rights: &Rights,
        request: CreateMirror,
        allow_unreachable: bool,
        topics: &[Str],
    ) -> Result<(), MirrorError> {
        if allow_unreachable {
            return self.preflight(request, Contact::Skipped).await.map(drop);
        }
        let (request, source) = self.preflight(request, Contact::Required).await?;
        if !rights.are_all() {
            topics
                .iter()
                .try_for_each(|topic| need_topic(rights, topic))?;
        }
        let lookup = async {
            for names in topics.chunks(NAMES_PER_REQUEST_MAX) {
                let answers = source.topics(names.to_vec()).await?;
                let absent = answers.iter().position(|it| *it == TopicAnswer::Absent);
                if let Some(name) = absent.and_then(|index| names.get(index)) {
                    return Ok(Some(name.to_string()));
                }
            }
            Ok::<_, SourceError>(None)
        };
        match ask::within(PREFLIGHT_MS_MAX, lookup).await {
            Ok(None) => Ok(()),
            // The code of a missing topic would make a client retry.
            Ok(Some(topic)) => Err(MirrorError::InvalidRequest(
                MirrorError::NotAtSource(topic).to_string(),
            )),
            Err(error) => Err(unreachable(&request.name, &error)),
        }
    }

    async fn create(
        &self,
        request: CreateMirror,
        allow_unreachable: bool,
    ) -> Result<(), MirrorError> {
        let contact = match allow_unreachable {
            true => Contact::Attempted,
            false => Contact::Required,
        };
        let (request, source) = self.preflight(request, contact).await?;
        drop(source);
        let name = request.name.clone();
        // First the internal topic, so that a mirror never exists without it.
        self.store.ensure_topic().await?;
        self.recovery.topics.create().await;
        let is_reachable = request.found_cluster_id.is_some();
        let decide = move |image: &Image, _: &mut dyn Planner| {
            Ok(Decision::without_topics(create_mirror(image, &request)?))
        };
        self.broker.decide(durable::CREATE_MIRROR, decide).await?;
        if is_reachable && commands::start::is_outdated(&self.broker.image(), &name) {
            self.store_start_ends(&name).await;
        }
        Ok(())
    }

    /// Makes the start position of a new mirror skip nothing that is written after the response.
    /// If this fails, the refresh repeats it and reports the error.
    async fn store_start_ends(&self, mirror: &Str) {
        let config = self.broker.config(mirror);
        let settings = config.source_settings(mirror, &self.broker.settings);
        let source = self.data.probe(settings);
        let stored = self.refresher.store_start_ends(mirror, &source);
        let _ = ask::within(PREFLIGHT_MS_MAX, stored).await;
    }

    /// Refuses a change after which this broker could not use the security keys of a mirror, and a
    /// first login that a create would refuse. A change that leaves those keys alone always passes:
    /// a failover changes patterns.
    pub async fn check_security(
        &self,
        mirror: &str,
        change: impl FnOnce(&mut MirrorConfig),
    ) -> Result<(), MirrorError> {
        let broker = &self.broker.settings;
        let before = MirrorConfig::of(&self.broker.image(), mirror, broker);
        let mut after = before.clone();
        change(&mut after);
        if before.is_empty() || before.credentials(broker) == after.credentials(broker) {
            return Ok(());
        }
        after.check_security(broker).await?;
        if !self.lacks_authorizer(&after) || self.lacks_authorizer(&before) {
            return Ok(());
        }
        // With the stored configs, because the new ones may not send a stored secret anywhere yet.
        let settings = before.source_settings(&Str::from(mirror), broker);
        let source = self.data.probe(settings);
        let acls = async {
            source.cluster().await?;
            source.acls().await
        };
        check_unrestricted(mirror, ask::within(PREFLIGHT_MS_MAX, acls).await)
    }

    async fn add(
        &self,
        rights: &Rights,
        mut request: AddTopics,
    ) -> Result<Vec<TopicResult>, MirrorError> {
        let patterns = prepared(&request.patterns).await?;
        let exclude = prepared(&request.exclude_patterns).await?;
        // What the decision matches against.
        let _compiled = (
            prepared(&request.stored_include).await?,
            prepared(&request.stored_exclude).await?,
        );
        let image = self.broker.image();
        let mirror = request.mirror.clone();
        if image.mirror(&mirror).is_none_or(|c| c.is_empty()) {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let config = MirrorConfig::of(&image, &mirror, &self.broker.settings);
        let _compiled_before = config.prepare_patterns().await;
        let (included, excluded) = config.topic_lists();
        check_stored(included, &request.stored_include).await?;
        check_stored(excluded, &request.stored_exclude).await?;
        // Patterns that are only to be stored need no source: discovery looks for their topics.
        if !request.topics.is_empty() || !patterns.is_empty() {
            let (found, source) = self.ask_source(&request, (&patterns, &exclude)).await?;
            admit_found(rights, &mut request, found);
            if !request.validate_only {
                let topics = &mut request.topics;
                self.refresher
                    .protect_new_topics(&mirror, &source, topics)
                    .await;
            }
        }
        self.wait_released(&request).await;
        if request.validate_only {
            return add_topics(&self.broker.image(), &mut DryPlanner, &request).map(|d| d.topics);
        }
        self.store.ensure_topic().await?;
        self.truncations.reject_unsafe(&mut request).await;
        let results = self.decide_adds(request).await?;
        self.refresher.refresh_soon(&mirror);
        Ok(results)
    }

    /// Large requests are decided in parts; each topic is all or nothing anyway, and the last part
    /// stores the patterns.
    async fn decide_adds(&self, mut add: AddTopics) -> Result<Vec<TopicResult>, MirrorError> {
        let mut results = Vec::new();
        let topics = std::mem::take(&mut add.topics);
        let mut parts: Vec<Vec<AddTopic>> = topics
            .chunks(TOPICS_PER_DECISION_MAX)
            .map(<[_]>::to_vec)
            .collect();
        if parts.is_empty() {
            parts.push(Vec::new());
        }
        let count = parts.len();
        for (index, topics) in parts.into_iter().enumerate() {
            let part = AddTopics {
                topics,
                more_follow: index + 1 < count,
                ..add.clone()
            };
            let decide =
                move |image: &Image, planner: &mut dyn Planner| add_topics(image, planner, &part);
            let decided = self.broker.decide(durable::ADD_TOPICS, decide).await?;
            for result in &decided {
                let EarlierParts { done, refused } = &mut add.earlier;
                match result.error {
                    None => done.push(result.name.clone()),
                    Some(_) => refused.push(result.name.clone()),
                }
            }
            results.extend(decided);
        }
        Ok(results)
    }

    /// Asks the source about everything that the request names; gives its topics with the answers,
    /// and the source that has answered. Nothing has been changed when it cannot be reached.
    async fn ask_source(
        &self,
        request: &AddTopics,
        patterns: (&Arc<Patterns>, &Arc<Patterns>),
    ) -> Result<(Vec<AddTopic>, Arc<dyn Source>), MirrorError> {
        let mirror = &request.mirror;
        let image = self.broker.image();
        let config = MirrorConfig::of(&image, mirror, &self.broker.settings);
        let probe = || {
            let settings = config.source_settings(mirror, &self.broker.settings);
            self.data.probe(settings)
        };
        let source = self.refresher.source(mirror).unwrap_or_else(probe);
        // What the mirror's own connections know may be of the past (a source that was away, an
        // address that was another cluster's): only a source that is asked afresh may be called
        // unreachable.
        let questions = async {
            if let Ok(topics) = self.questions(request, patterns, &config, &source).await {
                return Ok((topics, source.clone()));
            }
            let fresh = probe();
            let topics = self.questions(request, patterns, &config, &fresh).await?;
            Ok((topics, fresh))
        };
        ask::within(PREFLIGHT_MS_MAX, questions)
            .await
            .map_err(|e| unreachable(mirror, &e))
    }

    async fn questions(
        &self,
        request: &AddTopics,
        (patterns, exclude): (&Arc<Patterns>, &Arc<Patterns>),
        config: &MirrorConfig,
        source: &Arc<dyn Source>,
    ) -> Result<Vec<AddTopic>, SourceError> {
        let cluster = source.cluster().await?;
        if let (Some(stored), Some(found)) = (config.source_cluster_id(), &cluster.cluster_id)
            && stored != *found
        {
            return Err(SourceError::Other(wrong_cluster_text(&stored, found)));
        }
        let image = self.broker.image();
        let mut present: Vec<SourceTopic> = Vec::new();
        let mut topics: Vec<AddTopic> = Vec::new();
        let mut seen = BTreeSet::new();
        for chunk in request.topics.chunks(NAMES_PER_REQUEST_MAX) {
            let names = chunk.iter().map(|t| t.name.clone()).collect();
            for (topic, answer) in chunk.iter().zip(source.topics(names).await?) {
                if !seen.insert(topic.name.clone()) {
                    continue;
                }
                let mut topic = topic.clone();
                match answer {
                    TopicAnswer::Present(found) => present.push(found),
                    TopicAnswer::Unknown(reason) if image.topic(&topic.name).is_some() => {
                        topic.refused = Some(MirrorError::SourceUndecided {
                            topic: topic.name.to_string(),
                            reason,
                        });
                    }
                    TopicAnswer::Absent | TopicAnswer::Unknown(_) => {}
                }
                topics.push(topic);
            }
        }
        if !patterns.is_empty() {
            let all = source.all_topics().await?;
            for topic in ask::select(all, patterns, exclude).await {
                let name = topic.name.detach();
                if seen.insert(name.clone()) {
                    topics.push(AddTopic {
                        name,
                        ..AddTopic::default()
                    });
                    present.push(topic);
                }
            }
        }
        if topics.is_empty() {
            return Ok(topics);
        }
        let (mut found, loops) = ask::joining(&self.broker, source, config, &present).await?;
        for topic in &mut topics {
            topic.source = found.remove(&topic.name);
            topic.fresh_id = Uuid::random();
            topic.has_local_data = may_have_data(&self.broker, &image, &topic.name);
            if let Some(text) = loops.get(&topic.name) {
                topic.refused = Some(MirrorError::Loop(text.clone()));
            }
        }
        Ok(topics)
    }

    async fn change(
        &self,
        rights: &Rights,
        mut request: ChangeTopics,
    ) -> Result<Vec<TopicResult>, MirrorError> {
        request.now_ms = self.broker.now_ms();
        let literal: BTreeSet<Str> = request.patterns.iter().cloned().collect();
        let patterns = prepared(&request.patterns).await?;
        // Only a resume looks at it.
        if request.change == Change::Resume {
            request.failed = self.failed_topics(&request.mirror).await;
        }
        let image = self.broker.image();
        let (of_image, of_request) = (image.clone(), request.clone());
        let members = blocking(move || {
            let all = of_request.all_topics;
            let is_chosen = |topic: &Str| all || patterns.matches(topic);
            commands::choose(&of_image, &of_request, &literal, &is_chosen)
        });
        request.topics.extend(members.await);
        let refused = refuse_members(rights, &image, &mut request);
        let config = MirrorConfig::of(&image, &request.mirror, &self.broker.settings);
        let requested_gap = request.offset_gap;
        request.offset_gap = Some(commands::offset_gap(&config, requested_gap)?);
        if let Err(error) = check_stored(config.topic_lists().1, &request.stored_patterns).await {
            if request.topics.is_empty() {
                return Err(error);
            }
            tracing::warn!(%error, "failing over the topics without storing the patterns");
            request.stored_patterns.clear();
        }
        let with_refused = |results| [results, refused].concat();
        if request.validate_only {
            return change_topics(&image, &request).map(|d| with_refused(d.topics));
        }
        let mut results = Vec::new();
        if request.change == Change::Remove && !request.is_plain {
            results = self
                .fail_over_by_config(&mut request, requested_gap)
                .await?;
        }
        // No later error may hide that the topics have failed over.
        if !results.is_empty() && request.topics.is_empty() && request.stored_patterns.is_empty() {
            return Ok(with_refused(results));
        }
        let decide = move |image: &Image, _: &mut dyn Planner| change_topics(image, &request);
        results.extend(self.broker.decide(durable::CHANGE_TOPICS, decide).await?);
        Ok(with_refused(results))
    }
}

fn unreachable(mirror: &Str, error: &SourceError) -> MirrorError {
    MirrorError::SourceUnreachable {
        mirror: mirror.to_string(),
        reason: error.to_string(),
    }
}

fn topics_reply(
    key: ApiKey,
    revision: ProtocolRevision,
    mirror: &Str,
    result: Result<Vec<TopicResult>, MirrorError>,
) -> MirrorReply {
    match result {
        Ok(topics) => reply::topics(key, revision, mirror, None, &topics),
        Err(error) => reply::topics(key, revision, mirror, Some(&error), &[]),
    }
}
