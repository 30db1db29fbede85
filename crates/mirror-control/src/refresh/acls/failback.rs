//! ACLs at a failback. The source copied this cluster's ACLs before it became the active side, and
//! may have revoked some since. So the originals become this mirror's copies and follow the source.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use tarn_metadata::acl::{Acl, AclResourceType};
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::acl_rules::{AclRules, Selection};
use tarn_mirror_model::promotion::fence::drop_fences;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError, SourceMirror};
use tarn_types::topics::is_internal;
use tarn_wire::{Str, Uuid};

use super::plan::{AclChange, AclSync};
use super::{Decider, members};
use crate::commands::{Decision, Planner, rejoin};
use crate::durable;
use crate::history::{Event, EventKind};
use crate::refresh::Refresher;

/// The rules by which the source's mirrors copy ACLs from this cluster.
pub(super) struct ReverseRules(Vec<AclRules>);

impl ReverseRules {
    /// Maximum number of mirrors whose rules are compiled.
    const MIRRORS_MAX: usize = 16;

    pub(super) fn new(mirrors: &[SourceMirror]) -> ReverseRules {
        let copying = mirrors.iter().filter(|it| !it.acl_rules.is_empty());
        let rules = copying
            .take(Self::MIRRORS_MAX)
            .flat_map(|it| AclRules::new(&it.acl_rules));
        ReverseRules(rules.collect())
    }

    pub(super) fn include(&self, acl: &Acl) -> bool {
        self.0
            .iter()
            .any(|it| it.select(acl) == Selection::Included)
    }
}

/// The application ACLs that concern `topics` and match the rules, but are not the mirror's copies.
pub(super) fn local_acls<'a>(
    sync: &AclSync<'_>,
    image: &'a Image,
    topics: &BTreeSet<Str>,
) -> Vec<(Uuid, &'a Acl)> {
    use AclResourceType::{Group, Topic, TransactionalId};
    let relevant = || image.acls().iter().filter(|(_, acl)| acl.concerns(topics));
    let mut unfenced = relevant().map(|(_, acl)| acl.clone()).collect();
    drop_fences(&mut unfenced, &BTreeSet::new());
    let unfenced: HashSet<Acl> = unfenced.into_iter().collect();
    relevant()
        .filter(|(_, acl)| matches!(acl.resource_type, Topic | Group | TransactionalId))
        .filter(|(id, acl)| unfenced.contains(*acl) && *id != sync.id(acl))
        .filter(|(_, acl)| sync.rules.select(acl) == Selection::Included)
        .collect()
}

/// An ACL that a topic outside the mirror may depend on stays under local control.
fn adoptions(sync: &AclSync<'_>, image: &Image, reverse: &ReverseRules) -> Vec<AclChange> {
    let mirrored = members(image, sync.mirror, DesiredState::Mirroring);
    let names = image.topics().iter().map(|topic| &topic.name);
    let others = names.filter(|it| !is_internal(it) && !mirrored.contains(*it));
    let others = others.cloned().collect();
    local_acls(sync, image, &rejoin::pending(image, sync.mirror))
        .into_iter()
        .filter(|(_, acl)| reverse.include(acl) && !acl.concerns(&others))
        .flat_map(|(id, acl)| sync.adopt(id, acl))
        .collect()
}

impl Refresher {
    /// Adopts the ACLs of topics that have rejoined, once. The history keeps those that the sync
    /// will remove as a result.
    pub(super) async fn adopt_acls(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        at_source: &[Acl],
    ) -> Result<(), SourceError> {
        let (image, name) = (self.broker.image(), mirror.clone());
        let topics = rejoin::pending(&image, mirror);
        let settings = config.acl_rules().zip(config.source_cluster_id());
        let Some((rules, source_cluster_id)) = settings.filter(|_| !topics.is_empty()) else {
            return Ok(());
        };
        let reverse = source
            .mirrors_from(self.broker.settings.cluster_id.clone())
            .await?;
        let changes = blocking(move || {
            let sync = AclSync {
                mirror: &name,
                source_cluster_id: &source_cluster_id,
                rules: &AclRules::new(&rules)?,
            };
            Ok(adoptions(&sync, &image, &ReverseRules::new(&reverse)))
        });
        let changes = changes.await.map_err(SourceError::Other)?;
        let planned = topics.clone();
        let holds =
            move |image: &Image, mirror: &str| planned.is_subset(&rejoin::pending(image, mirror));
        self.change_acls(Decider::Coordinator, mirror, config, &changes, holds)
            .await?;
        let at_source: HashSet<&Acl> = at_source.iter().collect();
        for change in changes
            .iter()
            .filter(|it| it.is_added && !at_source.contains(&it.acl))
        {
            let text = format!(
                "{}: removed by the failback, because the source does not have it",
                change.acl
            );
            self.history
                .record(Event::of_mirror(mirror, EventKind::Acl, text).warning());
        }
        let name = mirror.clone();
        let decide = move |image: &Image, _: &mut dyn Planner| {
            Ok(Decision::without_topics(rejoin::set_adopted(
                image, &name, &topics,
            )))
        };
        let decided = self.decide(durable::SYNC_ACLS, mirror, decide).await;
        // A removal needs a second response.
        self.refresh_soon(mirror);
        decided
            .map(drop)
            .map_err(|error| SourceError::Other(error.to_string()))
    }
}
