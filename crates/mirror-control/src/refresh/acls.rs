//! The step of a refresh that makes ACLs follow the source (docs/security.md). What changes
//! is decided in [`plan`], and what must stay in [`withheld`].

mod failback;
mod final_sync;
mod new_topics;
mod plan;
mod withheld;

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_metadata::acl::{Acl, AclResourceType};
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::acl_rules::{AclRules, foreign_syntax};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::promotion::fence::drop_fences;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_wire::{Str, Uuid};

use self::plan::{AclChange, AclPlan, AclSync};
use self::withheld::{Scope, is_copying, moved_from_source};
use super::Refresher;
use super::counting::ACLS_STEP;
use super::problems::Found;
use crate::commands::fence::own_denials;
use crate::commands::{Decision, Planner};
use crate::durable;

/// ACLs that one decision adds or removes; the longest of them fit one batch of the metadata log.
const CHANGES_PER_DECISION_MAX: usize = 500;

const NEEDS_OWN_RULE: &str = "not copied: it applies to the cluster or its mirrors; to copy it, \
    add a rule for its resource type to mirror.acl.include";

/// Which broker may change the copies.
#[derive(Clone, Copy)]
enum Decider {
    Coordinator,
    /// The broker that adds a topic. It only adds copies, and the coordinator removes a stale one.
    AnyBroker,
}

/// What follows from one response of the source.
struct PlannedSync {
    plan: AclPlan,
    /// See [`Scope::withhold`].
    withheld: Vec<AclChange>,
    /// The plan holds while these are the topics that have failed over.
    moved: BTreeSet<Str>,
}

impl Refresher {
    /// Makes ACLs follow the source, if the mirror asks for it; notes each one that is skipped.
    /// `missing`: copies that the source did not have in its last answer.
    pub(super) async fn sync_acls(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        missing: &mut BTreeSet<Uuid>,
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let missed_before = std::mem::take(missing);
        let Some((rules, _)) = config.acl_rules().zip(config.source_cluster_id()) else {
            return self.note_undecided(mirror, source, config, found).await;
        };
        if !is_copying(&self.broker.image(), mirror) {
            return Ok(());
        }
        for rule in &rules {
            if let Some(why) = foreign_syntax(rule) {
                found.note(Cause::Acl, &format!("rule {rule}"), why);
            }
        }
        let mut acls = match source.acls().await {
            // The source has no authorizer.
            Err(SourceError::Unsupported(_)) => return Ok(()),
            Ok(_) | Err(SourceError::Denied(_)) if !self.broker.settings.has_authorizer => {
                let text = "no ACLs are copied, because this broker has no authorizer.class.name";
                return Err(SourceError::Other(text.into()));
            }
            response => response?,
        };
        drop_fences(&mut acls.valid, &own_denials(&self.broker.image(), mirror));
        self.adopt_acls(mirror, source, config, &acls.valid).await?;
        for (acl, why) in &acls.invalid {
            found.note(Cause::Acl, acl, &format!("not copied: {why}"));
        }
        let known = (BTreeSet::new(), missed_before);
        let planned = self.plan_acls(mirror, source, config, acls.valid, known);
        let PlannedSync {
            plan,
            withheld,
            moved,
        } = planned.await?;
        note_withheld(&withheld, found);
        for acl in &plan.skipped {
            found.note(Cause::ClusterAcl, &acl.to_string(), NEEDS_OWN_RULE);
        }
        *missing = plan.missing;
        missing.extend(withheld.iter().filter(|it| !it.is_added).map(|it| it.id));
        let holds = move |image: &Image, mirror: &str| {
            is_copying(image, mirror) && moved_from_source(image, mirror) == moved
        };
        self.change_acls(Decider::Coordinator, mirror, config, &plan.changes, holds)
            .await
    }

    /// `joining` are topics that are about to be added. Only a copy that was `missed_before` is
    /// removed.
    async fn plan_acls(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        at_source: Vec<Acl>,
        (joining, missed_before): (BTreeSet<Str>, BTreeSet<Uuid>),
    ) -> Result<PlannedSync, SourceError> {
        let Some((rules, source_cluster_id)) = config.acl_rules().zip(config.source_cluster_id())
        else {
            let text = "the mirror has not stored the source's cluster id yet";
            return Err(SourceError::Other(text.into()));
        };
        let settings = self.broker.settings.clone();
        let reverse = source.mirrors_from(settings.cluster_id.clone()).await?;
        let (image, name) = (self.broker.image(), mirror.clone());
        let planned = blocking(move || {
            let sync = AclSync {
                mirror: &name,
                source_cluster_id: &source_cluster_id,
                rules: &AclRules::new(&rules)?,
            };
            let mut plan = sync.plan(image.acls().iter(), at_source, &missed_before);
            let mut following = unmoved_topics(&image, &name);
            following.extend(joining);
            let scope = Scope::new(&image, &settings, &name, following, reverse);
            let withheld = scope.withhold(&mut plan.changes);
            let moved = scope.moved;
            Ok(PlannedSync {
                plan,
                withheld,
                moved,
            })
        });
        planned.await.map_err(SourceError::Other)
    }

    /// Reports a mirror that has no sync although nobody has switched it off, unless this cluster
    /// has every ACL that the source has on the mirrored topics.
    async fn note_undecided(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let topics = unmoved_topics(&self.broker.image(), mirror);
        let is_needed = self.broker.settings.has_authorizer && !topics.is_empty();
        if !is_needed || !config.is_acl_sync_undecided() {
            return Ok(());
        }
        let reason = match source.acls().await {
            Ok(mut acls) => {
                let image = self.broker.image();
                drop_fences(&mut acls.valid, &own_denials(&image, mirror));
                let is_lacking = |acl: &Acl| {
                    acl.resource_type == AclResourceType::Topic
                        && acl.concerns(&topics)
                        && image.acls().ids_of(acl).next().is_none()
                };
                if !acls.valid.iter().any(is_lacking) {
                    return Ok(());
                }
                "this cluster lacks ACLs that the source has on mirrored topics"
            }
            Err(SourceError::Unsupported(_)) => return Ok(()),
            Err(SourceError::Denied(_)) => "the mirror may not read the ACLs of the source",
            Err(error) => return Err(error),
        };
        let text = format!("mirror.acl.sync.enable is not set, and {reason}");
        found.note(Cause::AclUndecided, ACLS_STEP, &text);
        Ok(())
    }

    /// Applies `changes` while the rules are those of `config` and the condition `holds`.
    async fn change_acls(
        &self,
        decider: Decider,
        mirror: &Str,
        config: &MirrorConfig,
        changes: &[AclChange],
        holds: impl Fn(&Image, &str) -> bool + Clone + Send + Sync + 'static,
    ) -> Result<(), SourceError> {
        for changes in changes.chunks(CHANGES_PER_DECISION_MAX) {
            let (name, changes, holds) = (mirror.clone(), changes.to_vec(), holds.clone());
            let (settings, planned_for) = (self.broker.settings.clone(), config.acl_rules());
            let decide = move |image: &Image, _: &mut dyn Planner| {
                let rules = MirrorConfig::of(image, &name, &settings).acl_rules();
                if rules != planned_for || !holds(image, &name) {
                    return Ok(Decision::without_topics(Vec::new()));
                }
                let records = changes.iter().filter_map(|change| change.record(image));
                Ok(Decision::without_topics(records.collect()))
            };
            let decided = match decider {
                Decider::Coordinator => self.decide(durable::SYNC_ACLS, mirror, decide).await,
                Decider::AnyBroker => self.broker.decide(durable::SYNC_ACLS, decide).await,
            };
            decided.map_err(|error| SourceError::Other(error.to_string()))?;
        }
        Ok(())
    }

    /// Fails if [`Refresher::change_acls`] has left out one of `changes`.
    fn check_applied(&self, changes: &[AclChange]) -> Result<(), SourceError> {
        let image = self.broker.image();
        match changes.iter().any(|it| it.record(&image).is_some()) {
            true => Err(SourceError::Other(
                "the mirror changed during the ACL sync".into(),
            )),
            false => Ok(()),
        }
    }
}

fn members(image: &Image, mirror: &str, desired: DesiredState) -> BTreeSet<Str> {
    let members = image
        .members_of(mirror)
        .filter(|it| it.1.desired == desired);
    members.map(|(topic, _)| topic.clone()).collect()
}

/// The topics that are mirrored or paused.
fn unmoved_topics(image: &Image, mirror: &str) -> BTreeSet<Str> {
    let members = image.members_of(mirror);
    let unmoved = members.filter(|(_, member)| member.desired != DesiredState::Stopped);
    unmoved.map(|(topic, _)| topic.clone()).collect()
}

/// A DENY that only this cluster still has is left to the readiness check.
fn note_withheld(changes: &[AclChange], found: &mut Found) {
    for change in changes {
        let (cause, state) = match (change.restricts(), change.is_added) {
            (true, false) => (Cause::AclRevocation, "deleted only on the source"),
            (true, true) => (Cause::AclRevocation, "not copied"),
            (false, true) => (Cause::Acl, "not copied"),
            (false, false) => continue,
        };
        let text = format!("{state}, because that may affect other topics of this cluster");
        found.note(cause, &change.acl.to_string(), &text);
    }
}
