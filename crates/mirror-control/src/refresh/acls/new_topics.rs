//! The ACLs of a new copy arrive before its first record. A topic is not added while its copy would
//! be open to clients that the source does not allow.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_metadata::Image;
use tarn_metadata::acl::{Acl, AclResourceType};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::promotion::fence::drop_fences;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_wire::Str;

use super::withheld::{foreign_grants, moved_from_source};
use super::{Decider, PlannedSync};
use crate::commands::AddTopic;
use crate::commands::fence::own_denials;
use crate::error::MirrorError;
use crate::refresh::Refresher;
use crate::refresh::ask::{PREFLIGHT_MS_MAX, within};

/// The differences from the source that remain after its ACLs have been copied.
#[derive(Default)]
struct Differences {
    /// The source's ACLs that are not copied.
    withheld: Vec<Acl>,
    /// See [`foreign_grants`].
    foreign: Vec<Acl>,
}

/// Why `topic` may not be added. `is_open`: no ACL covers it, and everyone may use such a topic.
/// The text names no ACL, because the caller may not be allowed to list them.
fn refusal(
    topic: &str,
    is_open: bool,
    copied: &Result<Differences, SourceError>,
) -> Option<String> {
    let covers = |acl: &Acl| acl.resource_type == AclResourceType::Topic && acl.covers(topic);
    match copied {
        Ok(left) if left.foreign.iter().any(covers) => Some(format!(
            "an ACL that was copied from another source would grant access to it. Find it with \
             {}. Then leave it out of that mirror's mirror.acl.include, or accept it with \
             tarn acl create",
            Command::new(Subcommand::ListAcls).option("--topic", topic)
        )),
        Ok(left) if is_open && left.withheld.iter().any(covers) => Some(
            "every client could read it: the source's ACLs for it are not copied, because they \
             also concern other topics of this cluster. Restrict it with tarn acl create"
                .into(),
        ),
        Err(error) if is_open => Some(format!(
            "every client could read it: the source's ACLs cannot be copied ({error}). Correct \
             that, or restrict the topic with tarn acl create"
        )),
        _ => None,
    }
}

impl Refresher {
    /// Copies the source's new ACLs if one of `topics` is about to be created, and refuses each
    /// such topic that they would not protect.
    ///
    /// Guards M-94.
    pub async fn protect_new_topics(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        topics: &mut [AddTopic],
    ) {
        let (settings, config) = (&self.broker.settings, self.broker.config(mirror));
        let image = self.broker.image();
        let mut new = Vec::from_iter(topics);
        new.retain(|it| {
            it.refused.is_none() && it.source.is_some() && image.topic(&it.name).is_none()
        });
        if new.is_empty() || !settings.has_authorizer || config.acl_rules().is_none() {
            return;
        }
        let names = new.iter().map(|it| it.name.clone()).collect();
        let copied = self.copy_new_acls(mirror, source, &config, names);
        let copied = within(PREFLIGHT_MS_MAX, copied).await;
        let image = self.broker.image();
        for topic in new {
            let name = topic.name.clone();
            let mut covering = image.acls().covering(AclResourceType::Topic, &name);
            let is_open = settings.allows_without_acl && covering.next().is_none();
            topic.refused = refusal(&name, is_open, &copied).map(|reason| {
                let text = format!("Topic '{name}' was not added, because {reason}");
                MirrorError::InvalidRequest(text)
            });
        }
    }

    /// The part of a sync that adds ACLs, as if the `joining` topics were mirrored already.
    async fn copy_new_acls(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        joining: BTreeSet<Str>,
    ) -> Result<Differences, SourceError> {
        let mut acls = match source.acls().await {
            // The source has no authorizer.
            Err(SourceError::Unsupported(_)) => return Ok(Differences::default()),
            response => response?.valid,
        };
        let (image, settings) = (self.broker.image(), self.broker.settings.clone());
        drop_fences(&mut acls, &own_denials(&image, mirror));
        let name = mirror.clone();
        let (foreign, acls) =
            blocking(move || (foreign_grants(&image, &settings, &name, &acls), acls)).await;
        let planned = self.plan_acls(mirror, source, config, acls, (joining, BTreeSet::new()));
        let PlannedSync {
            plan,
            withheld,
            moved,
        } = planned.await?;
        let holds = move |image: &Image, mirror: &str| moved_from_source(image, mirror) == moved;
        self.change_acls(Decider::AnyBroker, mirror, config, &plan.changes, holds)
            .await?;
        self.check_applied(&plan.changes)?;
        let withheld = withheld.into_iter().map(|it| it.acl).collect();
        Ok(Differences { withheld, foreign })
    }
}
