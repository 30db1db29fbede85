//! Lists and accepts intended deletions, for an operator and for the mirror's policy.
//!
//! The copy of a lost topic is deleted only if the source has just confirmed the loss. With an
//! archive, a restore point must have the topic too. The policy also needs room in the archive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_controller::Ctx;
use tarn_metadata::{DesiredState, Image, Membership, Record};
use tarn_mirror_control::commands::accept::policy::{self, Mark, Observed};
use tarn_mirror_control::commands::accept::{self, Deletion, Loss};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::accepted::{ACCEPT_AFTER, Acceptance, Acceptances, Fate};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::words::point_time;
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::Resource;
use tarn_types::TimeMs;
use tarn_wire::messages::mirror_archive_response::TopicFate;
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tarn_wire::{Str, Uuid};

use super::Archive;
use super::catalog::rejected;

/// The topics of a mirror that have a copy, and have not failed over.
fn mirrored(image: &Image, mirror: &str) -> Vec<Membership> {
    let members = image.members_of(mirror);
    let mut members = Vec::from_iter(members.map(|(_, member)| Membership::clone(member)));
    members.retain(|member| member.desired != DesiredState::Stopped && !member.is_wanted());
    members
}

fn loss_of(fate: Fate) -> Option<Loss> {
    match fate {
        Fate::Deleted => Some(Loss::DeletedTopic),
        Fate::Recreated => Some(Loss::RecreatedTopic),
        Fate::Unchanged | Fate::Unknown => None,
    }
}

/// The facts from the source and from the archive, on which the policy decides.
struct Survey {
    fates: BTreeMap<Uuid, Result<Fate, String>>,
    confirmed: BTreeSet<Uuid>,
    archived: BTreeSet<Uuid>,
    without_room: BTreeSet<Str>,
    now_ms: i64,
}

/// What the policy has changed.
#[derive(Default)]
struct Changes {
    accepted: Vec<Deletion>,
    marked: Vec<(Str, Mark)>,
}

/// Applies the policy to the metadata that the controller has at the time of the commit.
fn follow_policy(
    image: &Image,
    mirror: &Str,
    survey: &Survey,
    delay_ms: i64,
) -> Result<(Vec<Record>, Changes), MirrorError> {
    accept::check_mirror(image, mirror)?;
    let members = mirrored(image, mirror);
    let mut marks = policy::marks(image, mirror);
    let mut topics = Vec::new();
    for member in &members {
        let topic_id = member.topic_id;
        let fate = survey.fates.get(&topic_id).cloned().and_then(Result::ok);
        topics.push(Observed {
            topic_id,
            fate: fate.unwrap_or(Fate::Unknown),
            is_confirmed: survey.confirmed.contains(&topic_id),
            is_paused: member.desired == DesiredState::Paused,
            is_archived: survey.archived.contains(&topic_id) && image.archives_topic(member),
            has_room: !survey.without_room.contains(&member.topic),
            has_undo: accept::has_unfinished_undo(image, &member.topic),
            mark: marks.remove(&topic_id),
        });
    }
    let expiry_ms = image.expiry_ms(survey.now_ms);
    let recent = policy::recent(image, mirror, expiry_ms);
    let outcome = policy::decide(&topics, recent, delay_ms, TimeMs(survey.now_ms), expiry_ms);
    let mut deletions = Vec::new();
    for (member, topic) in members.iter().zip(&topics) {
        if let Some(loss) = loss_of(topic.fate)
            && outcome.accepted.contains(&topic.topic_id)
        {
            deletions.push(Deletion {
                topic: member.topic.clone(),
                topic_id: topic.topic_id,
                loss,
            });
        }
    }
    let (mut records, accepted) = accept::accept(image, mirror, &deletions, survey.now_ms)?;
    records.extend(policy::retire(image, mirror, &outcome.accepted, expiry_ms));
    let mut changes = Changes {
        accepted,
        ..Changes::default()
    };
    // The remaining marks are of topics that are no longer mirrored.
    let stale = marks.into_keys().map(|topic_id| (topic_id, None));
    for (topic_id, mark) in outcome.marks.into_iter().chain(stale) {
        records.extend(policy::mark(image, mirror, topic_id, mark));
        let name = image.topic_by_id(&topic_id).map(|topic| topic.name.clone());
        changes.marked.extend(name.zip(mark));
    }
    Ok((records, changes))
}

impl Archive {
    /// Serves [`tarn_mirror_model::archive::ArchiveAction::ListAccepted`].
    pub(super) fn list_accepted(&self, caller: &Caller, mirror: &str) -> Response {
        let accepted = Acceptances::of(&self.broker.image(), mirror);
        let is_visible =
            |entry: &&Acceptance| caller.rights.may(Describe, Resource::topic(&entry.topic));
        Response {
            acceptances: accepted.iter().filter(is_visible).map(Into::into).collect(),
            ..Default::default()
        }
    }

    /// Asks the source about those of the topics that are mirrored.
    async fn fates_of(
        &self,
        mirror: &Str,
        names: BTreeSet<&Str>,
    ) -> BTreeMap<Uuid, Result<Fate, String>> {
        let mut members = mirrored(&self.broker.image(), mirror);
        members.retain(|member| names.contains(&member.topic));
        self.groups.refresher.fates(mirror, &members).await
    }

    /// The IDs of the topics in a restore point.
    async fn topics_of_point(
        self: &Arc<Self>,
        mirror: &Str,
        time_ms: i64,
    ) -> Result<BTreeSet<Uuid>, MirrorError> {
        let point = self.point_of_brokers(mirror, time_ms).await;
        let topics = point.map_err(unavailable)?.topics;
        Ok(topics.iter().map(|topic| Uuid(topic.id)).collect())
    }

    /// What the source says about each of the request's topics that has a copy in the mirror.
    async fn plan_acceptance(self: &Arc<Self>, request: &Request) -> Result<Response, MirrorError> {
        let mirror = &request.mirror_name;
        let image = self.broker.image();
        let names = BTreeSet::from_iter(&request.topics);
        let mut fates = self.fates_of(mirror, names.clone()).await;
        let mut response = Response {
            retention_ms: self.config(mirror).map_or(0, |config| config.retention_ms),
            ..Default::default()
        };
        let mut lost = Vec::new();
        for name in names {
            let member = image.membership(name);
            let Some(member) = member.filter(|it| it.mirror == *mirror && !it.is_wanted()) else {
                continue;
            };
            accept::check_no_undo(&image, mirror, name)?;
            // The source no longer matters to a topic that has failed over.
            let fate = fates.remove(&member.topic_id);
            let fate = fate.unwrap_or(Ok(Fate::Unchanged));
            if matches!(fate, Ok(known) if known.is_lost()) {
                lost.push(name.clone());
            }
            response.fates.push(TopicFate {
                topic_name: name.clone(),
                topic_id: member.topic_id,
                fate: *fate.as_ref().unwrap_or(&Fate::Unknown) as i8,
                reason: fate.err().unwrap_or_default().into(),
                ..Default::default()
            });
        }
        if response.retention_ms > 0 {
            let without_room = self.topics_without_room(mirror, lost).await;
            response.topics_without_room.extend(without_room);
        }
        Ok(response)
    }

    /// The deletions of a request, with the loss of each whole topic as the source confirms it now.
    async fn confirmed(&self, request: &Request) -> Result<Vec<Deletion>, MirrorError> {
        let mirror = &request.mirror_name;
        let whole = request.deletions.iter().filter(|it| it.is_whole_topic);
        let names = BTreeSet::from_iter(whole.map(|it| &it.topic_name));
        let fates = self.fates_of(mirror, names).await;
        let accepted = Acceptances::of(&self.broker.image(), mirror);
        let mut deletions = Vec::new();
        for asked in &request.deletions {
            let name = &asked.topic_name;
            let loss = match fates.get(&asked.topic_id) {
                _ if accepted.has_topic(asked.topic_id) => continue,
                _ if !asked.is_whole_topic => Some(Loss::Records(asked.start_offsets.clone())),
                Some(Ok(fate)) => loss_of(*fate),
                Some(Err(reason)) => {
                    return Err(unavailable(format!(
                        "The source has not confirmed the deletion of {name}: {reason}"
                    )));
                }
                None => None,
            };
            let text = format!("Topic {name} has changed since the plan. Run the command again");
            deletions.push(Deletion {
                topic: name.detach(),
                topic_id: asked.topic_id,
                loss: loss.ok_or_else(|| rejected(text))?,
            });
        }
        Ok(deletions)
    }

    /// Takes a point that has the lost topics, and returns its time. `None` if none is needed.
    async fn archive_copies(
        self: &Arc<Self>,
        request: &Request,
        deletions: &[Deletion],
    ) -> Result<Option<i64>, MirrorError> {
        let mut lost = Vec::from_iter(deletions);
        lost.retain(|deletion| !matches!(deletion.loss, Loss::Records(_)));
        if lost.is_empty() || !request.keeps_archived {
            return Ok(None);
        }
        let Some(time_ms) = self.fresh_point(request).await? else {
            let text = "The archive was disabled since the plan. Run the command again";
            return Err(rejected(text.to_owned()));
        };
        let archived = self.topics_of_point(&request.mirror_name, time_ms).await?;
        match lost.iter().find(|it| !archived.contains(&it.topic_id)) {
            Some(deletion) => Err(unavailable(format!(
                "No restore point can be taken of {}, so its copy was not deleted. Each of its \
                 partitions needs a leader on this cluster",
                deletion.topic
            ))),
            None => Ok(Some(time_ms)),
        }
    }

    fn record_acceptances(&self, mirror: &Str, accepted: &[Deletion], by: &str) {
        for deletion in accepted {
            let what = match deletion.loss {
                Loss::DeletedTopic => "the deletion of the topic",
                Loss::RecreatedTopic => "the recreation of the topic",
                Loss::Records(_) => "the deletion of records",
            };
            let text = format!("{what} was accepted by {by}");
            let event = Event::of_topic(mirror, &deletion.topic, EventKind::Archive, text);
            let effect = Effect::new(Act::Accept, by);
            self.history.record(event.with_effect(effect));
        }
    }

    /// Serves [`tarn_mirror_model::archive::ArchiveAction::Accept`].
    pub(super) async fn accept(
        self: &Arc<Self>,
        caller: &Caller,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let mirror = request.mirror_name.detach();
        let image = self.broker.latest_image().await?;
        accept::check_mirror(&image, &mirror)?;
        if request.is_dry_run {
            return self.plan_acceptance(request).await;
        }
        let deletions = self.confirmed(request).await?;
        let point_ms = self.archive_copies(request, &deletions).await?;
        let now_ms = self.broker.now_ms();
        let name = mirror.clone();
        let decide =
            move |image: &Image, _: &mut Ctx| accept::accept(image, &name, &deletions, now_ms);
        let controller = &self.broker.controller;
        let accepted = controller.submit("accept deletions", decide).await?;
        let by = format!("{} from {}", caller.principal, caller.address);
        self.record_acceptances(&mirror, &accepted, &by);
        Ok(Response {
            point_times: Vec::from_iter(point_ms),
            ..Default::default()
        })
    }

    /// Runs on the mirror's coordinator, which has just taken the point of `point_ms`.
    pub(super) async fn accept_by_policy(
        self: &Arc<Self>,
        mirror: &Str,
        point_ms: i64,
    ) -> Result<(), MirrorError> {
        let image = self.broker.image();
        let delay_ms = self.broker.config(mirror).number(ACCEPT_AFTER);
        if delay_ms == 0 || accept::check_mirror(&image, mirror).is_err() {
            return Ok(());
        }
        let refresher = &self.groups.refresher;
        let confirmed = BTreeSet::from_iter(refresher.lost_topics(mirror));
        let is_idle = confirmed.is_empty() && policy::marks(&image, mirror).is_empty();
        // A source that does not respond must not delay the next point.
        if is_idle || refresher.status(mirror).error.is_some() {
            return Ok(());
        }
        let members = mirrored(&image, mirror);
        let archived = self.topics_of_point(mirror, point_ms).await?;
        let mut lost = Vec::new();
        for member in &members {
            if confirmed.contains(&member.topic_id) {
                lost.push(member.topic.clone());
            }
        }
        let without_room = self.topics_without_room(mirror, lost).await;
        let fates = refresher.fates(mirror, &members).await;
        let survey = Survey {
            fates,
            confirmed,
            archived,
            without_room,
            now_ms: self.broker.now_ms(),
        };
        let broker = self.broker.clone();
        let name = mirror.clone();
        let decide = move |image: &Image, _: &mut Ctx| {
            let config = MirrorConfig::of(image, &name, &broker.settings);
            follow_policy(image, &name, &survey, config.number(ACCEPT_AFTER))
        };
        let controller = &self.broker.controller;
        let changes = controller.submit("accept deletions", decide).await?;
        self.record_acceptances(mirror, &changes.accepted, ACCEPT_AFTER);
        for (topic, mark) in changes.marked {
            let text = match mark {
                Mark::Waiting(since_ms) => format!(
                    "{ACCEPT_AFTER} accepts the loss of the topic at {}, unless it is undone",
                    point_time(since_ms.saturating_add(delay_ms))
                ),
                Mark::Held => format!(
                    "{ACCEPT_AFTER} does not accept the loss of the topic, because it is part of \
                     a mass deletion or has had an undo"
                ),
            };
            let event = Event::of_topic(mirror, &topic, EventKind::Archive, text);
            self.history.record(event.warning());
        }
        Ok(())
    }
}
