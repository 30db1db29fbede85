//! The ACL sync of a promote. It removes copies at once, and reports each difference that remains.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use tarn_metadata::Image;
use tarn_metadata::acl::Acl;
use tarn_mirror_model::config::acl_rules::AclRules;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::promotion::fence::drop_fences;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError, SourceMirror};
use tarn_wire::Str;

use super::Decider;
use super::failback::{ReverseRules, local_acls};
use super::plan::{AclChange, AclSync};
use super::withheld::{Scope, moved_from_source};
use crate::commands::fence::own_denials;
use crate::commands::rejoin::has_rejoined;
use crate::refresh::Refresher;

impl Refresher {
    /// Returns the differences that remain. `reverse`: the source's mirrors of this cluster.
    /// A preview changes nothing, and returns only what prevents the whole sync.
    pub async fn final_acl_sync(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        topics: &BTreeSet<Str>,
        reverse: Vec<SourceMirror>,
        is_preview: bool,
    ) -> Result<Vec<Finding>, SourceError> {
        let config = self.broker.config(mirror);
        let Some((rules, cluster_id)) = config.acl_rules().zip(config.source_cluster_id()) else {
            return Ok(Vec::new());
        };
        let mut first = match source.acls().await {
            // The source has no authorizer.
            Err(SourceError::Unsupported(_)) => return Ok(Vec::new()),
            Err(error @ SourceError::Denied(_)) => return unsynced(true, &error.to_string()),
            response => response?.valid,
        };
        if !self.broker.settings.has_authorizer {
            let reason = "this cluster has no authorizer.class.name";
            return unsynced(!first.is_empty(), reason);
        }
        if is_preview {
            return Ok(Vec::new());
        }
        self.adopt_acls(mirror, source, &config, &first).await?;
        let mut second = source.acls().await?;
        let (image, name, topics) = (self.broker.image(), mirror.clone(), topics.clone());
        let settings = self.broker.settings.clone();
        let planned = blocking(move || {
            let sync = AclSync {
                mirror: &name,
                source_cluster_id: &cluster_id,
                rules: &AclRules::new(&rules)?,
            };
            let own_topics = own_denials(&image, &name);
            drop_fences(&mut first, &own_topics);
            drop_fences(&mut second.valid, &own_topics);
            let mut findings = only_local(&sync, &image, &topics, &second.valid, &reverse);
            findings.extend(second.invalid.iter().map(|(acl, reason)| {
                Finding::warning(
                    FindingKind::Acl,
                    format!("ACL {acl} is not copied: {reason}"),
                )
            }));
            let missed = sync
                .plan(image.acls().iter(), first, &BTreeSet::new())
                .missing;
            let mut plan = sync.plan(image.acls().iter(), second.valid, &missed);
            if !plan.missing.is_empty() {
                return Err("its ACLs are changing".to_owned());
            }
            plan.changes.retain(|it| it.acl.concerns(&topics));
            // The applications need every ACL now, even one that the source has copied from here.
            let scope = Scope::new(&image, &settings, &name, topics, Vec::new());
            findings.extend(scope.withhold(&mut plan.changes).iter().map(withheld));
            Ok((plan.changes, findings, scope.moved))
        });
        let (changes, findings, moved) = planned.await.map_err(SourceError::Other)?;
        let holds = move |image: &Image, mirror: &str| moved_from_source(image, mirror) == moved;
        self.change_acls(Decider::Coordinator, mirror, &config, &changes, holds)
            .await?;
        self.check_applied(&changes)?;
        Ok(findings)
    }
}

fn unsynced(blocking: bool, reason: &str) -> Result<Vec<Finding>, SourceError> {
    let finding = Finding::warning(
        FindingKind::Access,
        format!("ACLs are not synced: {reason}"),
    );
    Ok(vec![Finding {
        blocking,
        ..finding
    }])
}

fn withheld(change: &AclChange) -> Finding {
    let side = match change.is_added {
        true => "source",
        false => "destination",
    };
    let text = format!(
        "ACL {} exists only on the {side}. Change it yourself, because it may affect other topics \
         of the destination",
        change.acl
    );
    Finding::blocker(FindingKind::Acl, text)
}

/// After a failback: the local ACLs that the source lacks. If the source copies such ACLs from this
/// cluster, it has probably revoked them.
fn only_local(
    sync: &AclSync<'_>,
    image: &Image,
    topics: &BTreeSet<Str>,
    at_source: &[Acl],
    reverse: &[SourceMirror],
) -> Vec<Finding> {
    let rejoined = topics
        .iter()
        .filter(|it| has_rejoined(image, sync.mirror, it));
    let at_source: HashSet<&Acl> = at_source.iter().collect();
    let reverse = ReverseRules::new(reverse);
    let finding = |acl: &Acl| {
        let text = format!("ACL {acl} exists only on the destination. Delete it if it was revoked");
        Finding {
            blocking: reverse.include(acl),
            ..Finding::warning(FindingKind::Acl, text)
        }
    };
    let local = local_acls(sync, image, &rejoined.cloned().collect()).into_iter();
    local
        .map(|it| it.1)
        .filter(|acl| !at_source.contains(acl))
        .map(finding)
        .collect()
}
