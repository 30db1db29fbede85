//! Keys 98–101: what changes nothing, and 101, by which other brokers write states.

use std::collections::{BTreeSet, HashSet};

use tarn_client::text_cut;
use tarn_metadata::failback::{FailbackPhase, FailbackState};
use tarn_metadata::{DesiredState, Image, Membership};
use tarn_mirror_control::access::need;
use tarn_mirror_control::commands::{new_topics, omissions, standby};
use tarn_mirror_control::describe::{self, DescribedPartition, DescribedTopic};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::store::table::{Entry, StateKey};
use tarn_mirror_model::check::CheckStatus;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_source::LookupAnswer;
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_wire::messages::{
    describe_cluster_mirrors_response as july, describe_mirrors_response as april,
    list_cluster_mirrors_response, list_mirrors_response,
};
use tarn_wire::{ApiKey, ProtocolRevision, Str, Uuid, messages as m};

use super::requests::MirrorRequest;
use super::{MirrorReply, MirrorService, reply, states};

/// Partitions, by topic id, of which the last mirror epoch is asked.
type Lookups = Vec<(Uuid, Vec<i32>)>;

/// What a describe asks of mirrors.
struct AskedMirrors {
    /// Empty = all.
    names: Vec<Str>,
    /// With the authorised operations.
    operations: bool,
    /// None is asked for, only look-ups are.
    none: bool,
    /// Another broker asks: only for what this one leads.
    led_here_only: bool,
}

/// One mirror of a describe: its topics, or why it cannot be described.
struct Described {
    name: Str,
    topics: Result<Vec<DescribedTopic>, MirrorError>,
    notices: Vec<Notice>,
}

impl MirrorService {
    pub(super) async fn answer(
        &self,
        key: ApiKey,
        revision: ProtocolRevision,
        rights: &Rights,
        request: MirrorRequest,
    ) -> MirrorReply {
        let image = self.broker.image();
        match request {
            MirrorRequest::List { names } => self.list(revision, rights, names),
            MirrorRequest::Describe {
                mirrors,
                operations,
                cluster_id,
                lookups,
                lookups_only,
                led_here_only,
            } => {
                let asked = AskedMirrors {
                    names: mirrors,
                    operations,
                    none: lookups_only,
                    led_here_only,
                };
                self.describe(revision, rights, asked, cluster_id, lookups)
                    .await
            }
            MirrorRequest::ReadStates(request) => {
                states::read(&self.store, &image, request, revision).await
            }
            MirrorRequest::WriteStates(request) => {
                let now_ms = self.broker.now_ms();
                states::write(&self.store, &image, request, revision, now_ms).await
            }
            _ => reply::refusal(
                key,
                revision,
                &MirrorError::InvalidRequest(
                    "this request is not supported by the mirror service".into(),
                ),
            ),
        }
    }

    fn list(&self, revision: ProtocolRevision, rights: &Rights, with_names: bool) -> MirrorReply {
        let image = self.broker.image();
        let product = self.broker.settings.product.clone();
        let mut mirrors = self.describer.list(&image);
        mirrors.retain(|mirror| is_visible(rights, &mirror.name));
        if revision == ProtocolRevision::April2026 {
            let mirrors = mirrors
                .into_iter()
                .map(|l| list_mirrors_response::ListedMirror {
                    mirror_name: l.name,
                    source_bootstrap: l.bootstrap,
                    source_cluster_id: l.cluster_id,
                    topic_count: l.topics.len() as i32,
                    ..Default::default()
                })
                .collect();
            let response = m::ListMirrorsResponse {
                mirrors,
                product,
                error_message: None,
                ..Default::default()
            };
            return MirrorReply::new(ApiKey::LIST_MIRRORS, response);
        }
        let acl_rules = |mirror: &str| {
            let rules = MirrorConfig::of(&image, mirror, &self.broker.settings).acl_rules();
            let is_shown = with_names
                && self.broker.settings.has_authorizer
                && rights.may(Operation::Describe, Resource::CLUSTER);
            rules
                .filter(|_| is_shown)
                .into_iter()
                .flatten()
                .map(Str::from)
                .collect()
        };
        let mirrors = mirrors
            .into_iter()
            .map(|l| list_cluster_mirrors_response::ListedMirror {
                acl_rules: acl_rules(&l.name),
                mirror_name: l.name,
                source_bootstrap: l.bootstrap,
                source_cluster_id: l.cluster_id,
                topic_count: l.topics.len() as i32,
                topic_names: if with_names { l.topics } else { Vec::new() },
                ..Default::default()
            })
            .collect();
        let response = m::ListClusterMirrorsResponse {
            mirrors,
            product,
            error_message: None,
            ..Default::default()
        };
        MirrorReply::new(ApiKey::LIST_MIRRORS, response)
    }

    fn add_verdict_facts(
        &self,
        image: &Image,
        rights: &Rights,
        mirror: &mut april::DescribedMirror,
    ) {
        let name = &mirror.mirror_name;
        if let Some(last) = self.recovery.checks.last(name) {
            let items = last.items.into_iter();
            let failing = items.filter(|(_, status)| *status == CheckStatus::Fail);
            mirror.failing_check_items = failing.map(|(id, _)| id).collect();
        }
        let former = self.refresher.former_bootstrap(image, name);
        mirror.former_bootstrap_servers = former.unwrap_or_default().into();
        mirror.is_switched_over = standby::is_switched_over(image, name);
        let members = image.members_of(name);
        let failed_over = members.filter(|(_, member)| member.desired == DesiredState::Stopped);
        let mut topics = Vec::from_iter(failed_over.map(|(topic, _)| topic));
        let created = new_topics::list(image, name).into_iter();
        let copied = image.topics().iter().filter(|topic| {
            let state = || FailbackState::of(image, name, &topic.name);
            image.membership(&topic.name).is_none()
                && state().phase == FailbackPhase::Finished
                && !state().is_released
        });
        let created = created.chain(copied.map(|topic| &**topic));
        let created = created.map(|topic| &topic.name);
        topics.extend(created.filter(|topic| is_topic_visible(rights, topic)));
        for topic in topics {
            mirror.records_steps = true;
            let state = FailbackState::of(image, name, topic);
            if state != FailbackState::default() {
                let omission = omissions::of(image, topic);
                mirror.recoveries.push(april::TopicRecovery {
                    topic_name: topic.clone(),
                    is_salvaged: state.salvaged_at_ms > 0,
                    options: state.options,
                    differences: omission.map_or(state.differences, |reason| reason as i16),
                    phase: state.phase as i8,
                    cutover: state.cutover as i8,
                    is_caught_up: state.is_caught_up,
                    rejected_at_ms: state.rejected_at_ms,
                    rejected_options: state.rejected_options,
                    ..Default::default()
                });
            }
        }
    }

    async fn describe(
        &self,
        revision: ProtocolRevision,
        rights: &Rights,
        asked: AskedMirrors,
        cluster_id: Option<Str>,
        lookups: Lookups,
    ) -> MirrorReply {
        let image = self.broker.image();
        let AskedMirrors {
            names,
            operations,
            none,
            led_here_only,
        } = asked;
        let names = if none {
            Vec::new()
        } else if names.is_empty() {
            let all = image.mirrors().map(|(n, _)| n.clone());
            all.filter(|name| is_visible(rights, name)).collect()
        } else {
            // Named again, a mirror is described once: each description costs what the mirror has
            // partitions.
            let mut seen = HashSet::new();
            let is_new = |name: &Str| seen.insert(name.clone());
            names.into_iter().filter(is_new).collect()
        };
        let mut mirrors = self.described(&image, rights, names, led_here_only).await;
        hide_acls(rights, &mut mirrors);
        hide_new_topics(rights, &mut mirrors);
        if revision == ProtocolRevision::April2026 {
            let name = |state: MirrorState| match led_here_only {
                true => state.name(),
                false => state.name_for(ProtocolRevision::April2026),
            };
            let mirror = |mirror| april_mirror(mirror, name);
            let mut mirrors = Vec::from_iter(mirrors.into_iter().filter_map(mirror));
            for mirror in mirrors.iter_mut().filter(|_| !led_here_only) {
                self.add_verdict_facts(&image, rights, mirror);
            }
            let response = m::DescribeMirrorsResponse {
                mirrors,
                error_message: None,
                ..Default::default()
            };
            return MirrorReply::new(ApiKey::DESCRIBE_MIRRORS, response);
        }
        let lookup_results = match cluster_id {
            Some(cluster) => self.look_up(rights, &cluster, lookups).await,
            None => Vec::new(),
        };
        let mirrors = mirrors
            .into_iter()
            .map(|mirror| july_mirror(mirror, revision, operations.then_some(rights)))
            .collect();
        let response = m::DescribeClusterMirrorsResponse {
            mirrors,
            lookup_results,
            error_message: None,
            ..Default::default()
        };
        MirrorReply::new(ApiKey::DESCRIBE_MIRRORS, response)
    }

    /// Mirrors with their topics: what this broker leads, and unless `led_here_only` what the
    /// others say of theirs.
    async fn described(
        &self,
        image: &Image,
        rights: &Rights,
        names: Vec<Str>,
        led_here_only: bool,
    ) -> Vec<Described> {
        let exists = |name: &Str| image.mirror(name).is_some_and(|c| !c.is_empty());
        let (describer, losses) = (&self.describer, &self.recovery.losses);
        let until = describe::stored_until();
        let mut mirrors = Vec::with_capacity(names.len());
        for name in names {
            let allowed = need(rights, Operation::Describe, Resource::mirror(&name));
            let (topics, notices) = if let Err(error) = allowed {
                (Err(error), Vec::new())
            } else if exists(&name) {
                let topics = describer
                    .topics(&name, until, &|shown, of, progress| {
                        losses.complete(shown, of, progress)
                    })
                    .await;
                (Ok(topics), self.recovery.readiness.notices(&name))
            } else {
                let unknown = MirrorError::UnknownMirror(name.to_string());
                (Err(unknown), Vec::new())
            };
            mirrors.push(Described {
                name,
                topics,
                notices,
            });
        }
        if led_here_only {
            return mirrors;
        }
        let existing = mirrors.iter().filter(|mirror| mirror.topics.is_ok());
        let existing: Vec<Str> = existing.map(|mirror| mirror.name.clone()).collect();
        let mut elsewhere = describer.ask_others(&existing).await;
        let until = describe::stored_until();
        for mirror in &mut mirrors {
            if let Ok(topics) = &mut mirror.topics {
                elsewhere
                    .complete(describer, &mirror.name, topics, until)
                    .await;
                elsewhere.take_notices(&mirror.name, &mut mirror.notices);
            }
        }
        mirrors
    }

    /// Topics of a mirror that have a FAILED partition, whoever leads it.
    pub(super) async fn failed_topics(&self, mirror: &Str) -> BTreeSet<Str> {
        let image = self.broker.image();
        let described = self
            .described(&image, &Rights::ALL, vec![mirror.clone()], false)
            .await;
        let topics = described.into_iter().flat_map(|m| m.topics).flatten();
        let is_failed = |p: &DescribedPartition| p.state == MirrorState::Failed;
        let failed = topics.filter(|topic| topic.partitions.iter().any(is_failed));
        failed.map(|topic| topic.name).collect()
    }

    /// Last mirror epochs for a cluster that we mirror(ed) from, with one read of the store for
    /// all. Nothing if no mirror of ours has it as its source.
    async fn look_up(
        &self,
        rights: &Rights,
        cluster: &str,
        lookups: Vec<(Uuid, Vec<i32>)>,
    ) -> Vec<july::LookupResult> {
        let image = self.broker.image();
        let from_there = |name: &Str| {
            let config = MirrorConfig::of(&image, name, &self.broker.settings);
            config.source_cluster_id().is_some_and(|id| *id == *cluster)
        };
        let (mirrors, hidden): (Vec<Str>, Vec<Str>) = image
            .mirrors()
            .map(|(n, _)| n.clone())
            .filter(from_there)
            .partition(|name| is_visible(rights, name));
        if mirrors.is_empty() {
            return Vec::new();
        }
        let each = |(topic_id, partitions): &(Uuid, Vec<i32>)| {
            let topic_id = *topic_id;
            let of_topic = [0].iter().chain(partitions).flat_map(|partition| {
                mirrors.iter().map(move |mirror| StateKey {
                    mirror: mirror.clone(),
                    topic_id,
                    partition: *partition,
                })
            });
            of_topic.collect::<Vec<_>>()
        };
        let keys: Vec<StateKey> = lookups.iter().flat_map(each).collect();
        let mut stored = self.store.read(keys).await.into_iter();
        let mut results = Vec::with_capacity(lookups.len());
        for (topic_id, partitions) in lookups {
            let member = image
                .topic_by_id(&topic_id)
                .and_then(|topic| image.membership(&topic.name));
            // What the caller may not know must not read as "never mirrored".
            let least = match member.is_some_and(|m| hidden.contains(&m.mirror)) {
                true => LookupAnswer::Unknown,
                false => LookupAnswer::None,
            };
            let members = members_with_states(member.map(|m| &**m), &mirrors, &mut stored);
            let answer = |partition: i32| {
                let answers = members.iter().map(|it| answer_of(*it, stored.next()));
                let answer = answers.fold(least, worse);
                let local = image.partition_by_id(&topic_id, partition);
                let failover = local.and_then(|it| it.mirror.failover);
                // The latest failover belongs to the mirror that the topic was last in.
                let failover =
                    failover.filter(|_| member.is_some_and(|m| mirrors.contains(&m.mirror)));
                july::LookupPartition {
                    source_leader_epoch: failover.map_or(-1, |it| it.source_epoch.0),
                    partition_index: partition,
                    last_mirror_epoch: answer.epoch(),
                    answer: answer.byte(),
                    ..Default::default()
                }
            };
            results.push(july::LookupResult {
                topic_id,
                partitions: partitions.into_iter().map(answer).collect(),
                ..Default::default()
            });
        }
        results
    }
}

/// Notices of the sync of ACLs quote ACLs, so they need what DescribeAcls needs.
fn hide_acls(rights: &Rights, mirrors: &mut [Described]) {
    if !rights.may(Operation::Describe, Resource::CLUSTER) {
        for mirror in mirrors {
            let quoting = [Cause::Acl, Cause::AclRevocation, Cause::ClusterAcl];
            mirror.notices.retain(|it| !quoting.contains(&it.cause));
        }
    }
}

/// These topics are not in the mirror, so the permission on the mirror does not cover their names.
fn hide_new_topics(rights: &Rights, mirrors: &mut [Described]) {
    for mirror in mirrors {
        mirror.notices.retain(|notice| {
            notice.cause != Cause::NewTopic || is_topic_visible(rights, &notice.item)
        });
    }
}

fn is_topic_visible(rights: &Rights, topic: &str) -> bool {
    rights.may(Operation::Describe, Resource::topic(topic))
}

fn is_visible(rights: &Rights, mirror: &str) -> bool {
    rights.may(Operation::Describe, Resource::mirror(mirror))
}

/// For each of `mirrors`, the membership by which a partition without a state has lost it. Takes
/// their states of partition 0: where that of a finished failover is there, a partition without one
/// was added afterwards and never mirrored.
fn members_with_states<'a>(
    member: Option<&'a Membership>,
    mirrors: &[Str],
    of_first: &mut impl Iterator<Item = Result<Option<Entry>, MirrorError>>,
) -> Vec<Option<&'a Membership>> {
    let one = |mirror: &Str| {
        let is_on_record = matches!(of_first.next(), Some(Ok(Some(_))));
        member.filter(|m| m.mirror == *mirror && !(m.stopped && is_on_record))
    };
    mirrors.iter().map(one).collect()
}

/// What one mirror says of one partition: its membership if it is a member, and what the store
/// answered.
fn answer_of(
    member: Option<&Membership>,
    stored: Option<Result<Option<Entry>, MirrorError>>,
) -> LookupAnswer {
    let Some(Ok(entry)) = stored else {
        return LookupAnswer::Unknown;
    };
    let record = entry.map(|e| e.record);
    match (member, record) {
        (Some(m), _) if m.desired != DesiredState::Stopped => LookupAnswer::Mirrored,
        (_, Some(record)) if record.state == MirrorState::Stopped => record
            .last_mirror_epoch
            .map_or(LookupAnswer::None, LookupAnswer::Known),
        // On its way to STOPPED, or a state that was lost: not none.
        (_, Some(_)) | (Some(_), None) => LookupAnswer::Unknown,
        (None, None) => LookupAnswer::None,
    }
}

/// Of the answers of two mirrors, the one that decides.
fn worse(a: LookupAnswer, b: LookupAnswer) -> LookupAnswer {
    use LookupAnswer::{Known, Mirrored, None, Unknown};
    match (a, b) {
        (Mirrored, _) | (_, Mirrored) => Mirrored,
        (Unknown, _) | (_, Unknown) => Unknown,
        (Known(a), Known(b)) => Known(a.max(b)),
        (Known(epoch), None) | (None, Known(epoch)) => Known(epoch),
        (None, None) => None,
    }
}

/// An April caller takes an error for "not yet" and asks for ever: a mirror that does not exist, or
/// has nothing to show, is left out.
fn april_mirror(
    mirror: Described,
    state_name: impl Fn(MirrorState) -> &'static str,
) -> Option<april::DescribedMirror> {
    let partition = |p| april_partition(p, &state_name);
    let topic = |t: DescribedTopic| april::DescribedMirrorTopic {
        topic_name: t.name,
        partitions: t.partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };
    let topics: Vec<_> = mirror
        .topics
        .ok()?
        .into_iter()
        .filter(|t| !t.partitions.is_empty())
        .map(topic)
        .collect();
    let notices: Vec<_> = mirror.notices.into_iter().map(Into::into).collect();
    (!topics.is_empty() || !notices.is_empty()).then(|| april::DescribedMirror {
        notices,
        mirror_name: mirror.name,
        topics,
        ..Default::default()
    })
}

fn april_partition(
    p: DescribedPartition,
    state_name: impl Fn(MirrorState) -> &'static str,
) -> april::DescribedMirrorPartition {
    april::DescribedMirrorPartition {
        partition_index: p.partition,
        source_offset: p.source_offset,
        destination_offset: p.destination_offset,
        lag: p.lag,
        state: Str::from(state_name(p.state)),
        last_mirror_epoch: p.last_mirror_epoch,
        lag_ms: p.lag_ms,
        leader: p.leader.0,
        desired_state: Str::from(p.desired.name()),
        retry_attempt: p.retry_attempt,
        error_message: p.error.map(|e| Str::from(text_cut(&e))),
        last_fetch_age_ms: p.last_fetch_age_ms,
        durable_offset: p.durable_offset,
        log_start_offset: p.log_start_offset,
        skipped_offsets: p.skipped_offsets,
        truncated_offsets: p.truncated_offsets,
        error_since_ms: p.error_since_ms,
        source_fault: p.source_fault.map_or(0, |fault| fault as i8),
        ..p.lag_detail.into_wire()
    }
}

fn july_mirror(
    mirror: Described,
    revision: ProtocolRevision,
    operations_of: Option<&Rights>,
) -> july::DescribedMirror {
    let exists = mirror.topics.is_ok();
    let (error_code, topics) = match mirror.topics {
        Ok(topics) => (0, topics),
        Err(error) => (error.code(revision), Vec::new()),
    };
    let partition = |p: DescribedPartition| july::DescribedMirrorPartition {
        partition_index: p.partition,
        source_offset: p.source_offset,
        destination_offset: p.destination_offset,
        lag: p.lag,
        state_value: Str::from(p.state.name_for(revision)),
        retry_attempt: p.retry_attempt,
        error_message: p.error.map(|e| Str::from(text_cut(&e))),
        ..Default::default()
    };
    let topic = |t: DescribedTopic| july::DescribedMirrorTopic {
        topic_name: t.name,
        partitions: t.partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };
    july::DescribedMirror {
        error_code,
        authorized_operations: match operations_of.filter(|_| exists) {
            Some(rights) => rights.operations(Resource::mirror(&mirror.name)),
            None => july::DescribedMirror::default().authorized_operations,
        },
        mirror_name: mirror.name,
        topics: topics
            .into_iter()
            .filter(|t| !t.partitions.is_empty())
            .map(topic)
            .collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tarn_mirror_model::transition::PartitionRecord;

    fn member(desired: DesiredState) -> Membership {
        Membership {
            topic: Str::from("t"),
            topic_id: Uuid([1; 16]),
            mirror: Str::from("m"),
            desired,
            source_topic_id: Uuid::ZERO,
            stopped: desired == DesiredState::Stopped,
            change_offset: 1,
            offset_gap: 0,
        }
    }

    fn stored(
        state: MirrorState,
        epoch: Option<i32>,
    ) -> Option<Result<Option<Entry>, MirrorError>> {
        let record = PartitionRecord {
            state,
            last_mirror_epoch: epoch,
            ..Default::default()
        };
        Some(Ok(Some(Entry {
            record,
            ..Default::default()
        })))
    }

    /// "nothing was mirrored" is an answer, "cannot say" is another one.
    #[test]
    fn known_none_and_unknown_are_three_answers() {
        use LookupAnswer::{Known, Mirrored, None as Nothing, Unknown};
        let (gone, stopped) = (None, Some(member(DesiredState::Stopped)));
        let active = Some(member(DesiredState::Mirroring));
        let loading = Some(Err(MirrorError::CoordinatorLoading));
        assert_eq!(answer_of(gone.as_ref(), Some(Ok(None))), Nothing);
        assert_eq!(answer_of(gone.as_ref(), loading.clone()), Unknown);
        assert_eq!(answer_of(active.as_ref(), loading), Unknown);
        let of = |m: &Option<Membership>, s| answer_of(m.as_ref(), s);
        assert_eq!(
            of(&stopped, stored(MirrorState::Stopped, Some(4))),
            Known(4)
        );
        assert_eq!(of(&stopped, stored(MirrorState::Stopped, None)), Nothing);
        assert_eq!(
            of(&stopped, stored(MirrorState::Stopping, Some(4))),
            Unknown
        );
        assert_eq!(of(&stopped, Some(Ok(None))), Unknown);
        assert_eq!(of(&active, Some(Ok(None))), Mirrored);
        assert_eq!(worse(Known(3), worse(Nothing, Known(5))), Known(5));
        assert_eq!(worse(Known(3), Unknown), Unknown);
    }
}
