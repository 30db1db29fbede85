//! The step of a refresh that makes ACLs follow the source (docs/security.md). What changes
//! is decided in [`plan`].

mod failback;
mod final_sync;
mod plan;

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::acl_rules::{AclRules, joined_rules_warning};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::promotion::fence::drop_fences;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_wire::{Str, Uuid};

use self::plan::{AclChange, AclSync};
use super::Refresher;
use super::problems::Found;
use crate::commands::fence::own_denials;
use crate::commands::omissions::moved_topics;
use crate::commands::{Decision, Planner};
use crate::durable;

/// ACLs that one decision adds or removes; the longest of them fit one batch of the metadata log.
const CHANGES_PER_DECISION_MAX: usize = 500;

const NEEDS_OWN_RULE: &str = "not copied: it applies to the cluster or its mirrors; to copy it, \
    add a rule for its resource type to mirror.acl.include";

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
        let (Some(rules), Some(source_cluster_id)) =
            (config.acl_rules(), config.source_cluster_id())
        else {
            return Ok(());
        };
        if !self.broker.settings.has_authorizer {
            let text = "no ACLs are copied, because this broker has no authorizer.class.name";
            return Err(SourceError::Other(text.into()));
        }
        if !follows_source(&self.broker.image(), mirror)? {
            return Ok(());
        }
        for rule in &rules {
            if let Some(warning) = joined_rules_warning(rule) {
                found.note(Cause::Acl, &format!("rule {rule}"), &warning);
            }
        }
        let mut acls = source.acls().await?;
        drop_fences(&mut acls.valid, &own_denials(&self.broker.image(), mirror));
        self.adopt_acls(mirror, source, config, &acls.valid).await?;
        for (acl, why) in &acls.invalid {
            found.note(Cause::Acl, acl, &format!("not copied: {why}"));
        }
        let (image, name) = (self.broker.image(), mirror.clone());
        let plan = blocking(move || {
            let sync = AclSync {
                mirror: &name,
                source_cluster_id: &source_cluster_id,
                rules: &AclRules::new(&rules)?,
            };
            Ok(sync.plan(image.acls().iter(), acls.valid, &missed_before))
        });
        let plan = plan.await.map_err(SourceError::Other)?;
        for acl in &plan.skipped {
            found.note(Cause::ClusterAcl, &acl.to_string(), NEEDS_OWN_RULE);
        }
        *missing = plan.missing;
        let holds = |image: &Image, mirror: &str| follows_source(image, mirror) == Ok(true);
        self.change_acls(mirror, config, &plan.changes, holds).await
    }

    /// Applies `changes` while the rules are those of `config` and the condition `holds`.
    async fn change_acls(
        &self,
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
            let decided = self.decide(durable::SYNC_ACLS, mirror, decide).await;
            decided.map_err(|error| SourceError::Other(error.to_string()))?;
        }
        Ok(())
    }
}

fn members(image: &Image, mirror: &str, desired: DesiredState) -> BTreeSet<Str> {
    let members = image
        .members_of(mirror)
        .filter(|it| it.1.desired == desired);
    members.map(|(topic, _)| topic.clone()).collect()
}

/// From the first failover on, nothing that happens at the source changes a right: who locks
/// writers out there, or tidies up, must not reach applications that moved. That holds for all
/// ACLs, since a part of them could allow what the rest denies. The error is for describe.
fn follows_source(image: &Image, mirror: &str) -> Result<bool, SourceError> {
    let mut members = image.members_of(mirror).map(|(_, member)| member);
    let is_copying =
        members.any(|member| member.desired == DesiredState::Mirroring && !member.is_wanted());
    match (is_copying, !moved_topics(image, mirror).is_empty()) {
        (true, true) => Err(SourceError::Other(
            "ACLs are left unchanged, because topics of this mirror have failed over; the sync \
             resumes when those topics are deleted or mirrored again"
                .into(),
        )),
        (is_copying, _) => Ok(is_copying),
    }
}
