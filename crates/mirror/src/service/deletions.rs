//! Keeps a mirror from copying a topic again that an operator has deleted on this cluster.

use std::collections::BTreeMap;

use tarn_metadata::{Change, Delta, Image, Membership};
use tarn_mirror_control::{commands, durable};
use tarn_mirror_model::accepted::{Acceptance, AcceptedKind};
use tarn_mirror_model::config::{MirrorConfig, TOPICS_EXCLUDE, check_length};
use tarn_wire::{STRING_BYTES_MAX, Str};
use tracing::warn;

use super::MirrorService;

impl MirrorService {
    /// Those of `topics` that must not be deleted together, because the exclude list of their
    /// mirror has no room for them. Each comes with the reason.
    pub async fn rejected_deletions(&self, image: &Image, topics: &[Str]) -> BTreeMap<Str, Str> {
        let mut by_mirror: BTreeMap<&Str, Vec<Membership>> = BTreeMap::new();
        for member in topics.iter().filter_map(|topic| image.membership(topic)) {
            if self.could_return(image, member) {
                let members = by_mirror.entry(&member.mirror).or_default();
                members.push(Membership::clone(member));
            }
        }
        let mut rejected = BTreeMap::new();
        for (mirror, members) in by_mirror {
            if have_room(image, mirror, &members) {
                continue;
            }
            let members = self.refresher.without_lost(mirror, members).await;
            if have_room(image, mirror, &members) {
                continue;
            }
            let reason = Str::from(format!(
                "mirror {mirror} would copy the topic again, because {TOPICS_EXCLUDE} cannot grow \
                 beyond {STRING_BYTES_MAX} bytes. Replace names in that list with patterns"
            ));
            rejected.extend(members.into_iter().map(|it| (it.topic, reason.clone())));
        }
        rejected
    }

    /// Keeps the patterns from bringing back the mirror topics that an operator has deleted here.
    /// They cannot bring back one that the source has lost, and a later topic of its name is new.
    ///
    /// Guards M-98.
    pub(super) async fn exclude_deleted(&self, before: &Image, image: &Image, delta: &Delta) {
        let mut deleted: BTreeMap<&Str, Vec<Membership>> = BTreeMap::new();
        for change in delta.topics.values() {
            if change.change == Change::Deleted
                && let Some(member) = before.membership(&change.name)
                && image.topic(&change.name).is_none()
                && self.could_return(image, member)
            {
                let members = deleted.entry(&member.mirror).or_default();
                members.push(Membership::clone(member));
            }
        }
        for (mirror, members) in deleted {
            for member in self.refresher.without_lost(mirror, members).await {
                let decide = move |image: &Image| {
                    commands::exclude_topic(image, &member.mirror, &member.topic)
                };
                let decided = self.broker.decide_records(durable::EXCLUDE_DELETED, decide);
                if let Err(error) = decided.await {
                    warn!(%error, "cannot add a deleted mirror topic to the exclude list");
                }
            }
        }
    }

    /// Whether the patterns select a mirror topic whose loss at the source nobody has accepted.
    fn could_return(&self, image: &Image, member: &Membership) -> bool {
        let topic = &member.topic;
        let acceptance = Acceptance::of(image, &member.mirror, member.topic_id);
        let is_accepted = acceptance.is_some_and(|accepted| accepted.kind == AcceptedKind::Topic);
        if member.is_wanted() || is_accepted {
            return false;
        }
        let config = MirrorConfig::of(image, &member.mirror, &self.broker.settings);
        config
            .topic_patterns()
            .is_ok_and(|(include, exclude)| include.matches(topic) && !exclude.matches(topic))
    }
}

fn have_room(image: &Image, mirror: &str, members: &[Membership]) -> bool {
    let topics = members.iter().map(|member| member.topic.as_str());
    let list = commands::with_exclusions(image, mirror, topics);
    list.is_none_or(|list| check_length(TOPICS_EXCLUDE, &list).is_ok())
}
