//! The boundary of the consistent point: what becomes of the source topics that it does not track.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_metadata::failback::FailbackState;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::refresh::MirrorStatus;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::failback::Omission;
use tarn_mirror_model::notice::Cause;
use tarn_types::topics::is_internal;
use tarn_wire::Str;

use super::Cycle;
use crate::consistent::source_logs::{Listed, ListingFor};
use crate::consistent::status::NoPoint;
use crate::consistent::tracker::Tracker;
use crate::offsets::round::Round;

/// The topic patterns of one mirror.
struct Selector {
    mirror: Str,
    include: Arc<Patterns>,
    exclude: Arc<Patterns>,
}

/// What the mirrors of one source select.
pub(super) struct Boundary {
    own: Selector,
    others: Vec<Selector>,
    /// `mirror.check.ignore.names`.
    ignored: Arc<Patterns>,
}

/// Which mirror has a source topic, or is about to discover it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place<'a> {
    ThisMirror,
    FailedOver,
    OtherMirror(&'a Str),
    NotMirrored,
}

/// Fails only for a list that another release has stored.
pub(super) async fn compiled(list: Vec<String>) -> Result<Arc<Patterns>, String> {
    Patterns::prepared(list).await.map_err(|e| e.to_string())
}

impl Selector {
    async fn new(mirror: &Str, config: &MirrorConfig) -> Selector {
        let (include, exclude) = config.topic_lists();
        let (include, exclude) = match (compiled(include).await, compiled(exclude).await) {
            (Ok(include), Ok(exclude)) => (include, exclude),
            // The metadata refresh discovers no topic while either list is invalid.
            _ => Default::default(),
        };
        Selector {
            mirror: mirror.clone(),
            include,
            exclude,
        }
    }
}

impl Boundary {
    pub(super) async fn new(
        round: &Round<'_>,
        image: &Image,
        own: &MirrorConfig,
    ) -> Result<Boundary, String> {
        let mut others = Vec::new();
        let names = image.mirrors().map(|(name, _)| name);
        for name in Vec::from_iter(names.filter(|name| *name != round.mirror)) {
            let config = MirrorConfig::of(image, name, &round.broker.settings);
            if config.source_cluster_id() == own.source_cluster_id() {
                others.push(Selector::new(name, &config).await);
            }
        }
        Ok(Boundary {
            own: Selector::new(round.mirror, own).await,
            others,
            ignored: compiled(own.check_settings().ignored_names).await?,
        })
    }

    /// Whether this cluster has no other mirror of the source.
    pub(super) fn is_only_mirror(&self) -> bool {
        self.others.is_empty()
    }

    pub(super) fn is_unmirrored(&self, image: &Image, topic: &str) -> bool {
        self.place(image, topic) == Place::NotMirrored
    }

    fn place(&self, image: &Image, topic: &str) -> Place<'_> {
        let member = image.membership(topic);
        let selects = |selector: &Selector| match member {
            Some(member) => member.mirror == selector.mirror,
            None => {
                !is_internal(topic)
                    && selector.include.matches(topic)
                    && !selector.exclude.matches(topic)
            }
        };
        if !selects(&self.own) {
            let other = self.others.iter().find(|other| selects(other));
            other.map_or(Place::NotMirrored, |it| Place::OtherMirror(&it.mirror))
        } else if member.is_some_and(|it| it.desired == DesiredState::Stopped) {
            Place::FailedOver
        } else {
            Place::ThisMirror
        }
    }
}

/// The included topics that cannot join the mirror.
fn rejected_topics(round: &Round<'_>) -> BTreeSet<Str> {
    rejected_in(&round.sync.refresher.status(round.mirror))
}

fn rejected_in(status: &MirrorStatus) -> BTreeSet<Str> {
    let keys = status.problems.iter().map(|(key, _)| key);
    let joins = keys.filter(|(kind, _)| *kind == Cause::Unjoined);
    // A wanted topic that the source lacked at the last refresh may exist by now.
    let wanted = status.wanted.iter();
    let refused = wanted.filter(|(_, it)| it.partitions.is_some() && it.error.is_some());
    let topics = joins.map(|it| &it.1).chain(refused.map(|it| it.0));
    topics.cloned().collect()
}

impl Cycle<'_> {
    /// The topics that the source has now and the mirror has yet to discover, if that is known.
    pub(super) async fn undiscovered_topics(&mut self, purpose: ListingFor) -> Option<Vec<Str>> {
        if self.view.boundary.own.include.is_empty() {
            return Some(Vec::new());
        }
        let mut topics = self.logs.all_topics(purpose).await?;
        let (round, view) = (self.round, &self.view);
        let rejected = LazyCell::new(|| rejected_topics(round));
        topics.retain(|topic| {
            !view.active.contains_key(topic)
                && view.boundary.place(&view.image, topic) == Place::ThisMirror
                && !rejected.contains(topic)
        });
        Some(topics)
    }

    /// An application can have created the topic of its output just before its commit. Returns
    /// whether the barrier knows every topic that its offsets must wait for.
    pub(super) async fn await_new_outputs(&mut self) -> bool {
        if !self.offsets.barrier.needs_source() {
            return true;
        }
        let Some(topics) = self.undiscovered_topics(ListingFor::Groups).await else {
            return false;
        };
        if self.offsets.barrier.set_undiscovered(topics) {
            self.round.sync.refresher.refresh_soon(self.round.mirror);
        }
        true
    }

    /// Tells the tracker which topics and groups count. A topic counts from its creation, unless it
    /// is known that it cannot join.
    pub(super) fn apply_boundary(&mut self) {
        self.select_applications();
        let Some(follower) = self.follower.as_mut().filter(|it| it.tracks) else {
            return;
        };
        let (round, view, logs) = (self.round, &self.view, &self.logs);
        let rejected = LazyCell::new(|| rejected_topics(round));
        let tracker = &mut follower.tracker;
        tracker.set_lost(|topic| {
            FailbackState::of(&view.image, round.mirror, topic).differences == Omission::Lost as i16
        });
        tracker.await_topics(|topic| {
            view.boundary.place(&view.image, topic) == Place::ThisMirror
                && logs.listed(topic) != Some(&Listed::Denied)
                && !rejected.contains(topic)
        });
        tracker.exclude_groups(|group| view.selection.rejects(group).is_some());
        let awaited = tracker.awaited_topics().map(Str::from);
        self.offsets.barrier.set_awaited(awaited.collect());
    }

    /// Fails if this cluster has a copy of a partner of the `selected` topics, which would then end
    /// at another point.
    pub(super) fn check_partners(
        &self,
        tracker: &Tracker,
        selected: &impl Fn(&str) -> bool,
    ) -> Result<(), NoPoint> {
        let boundary = &self.view.boundary;
        for (partner, topic) in tracker.partners(selected) {
            let problem = match boundary.place(&self.view.image, partner) {
                Place::ThisMirror | Place::NotMirrored => continue,
                _ if boundary.ignored.matches(partner) => continue,
                Place::FailedOver => "has already failed over".to_owned(),
                Place::OtherMirror(mirror) => {
                    format!("is in mirror {mirror}, and a point covers only one mirror")
                }
            };
            return Err(NoPoint::Unproven(format!(
                "topic {topic} has transactions in common with topic {partner}, which {problem}. \
                 To accept that these transactions can be torn, add {partner} to \
                 mirror.check.ignore.names"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tarn_mirror_control::refresh::WantedStatus;

    use super::*;

    #[test]
    fn nothing_waits_for_a_wanted_topic_whose_creation_was_refused() {
        let wanted = [
            ("refused", Some(1), Some("it would close a loop")),
            ("absent", None, Some("the source has no such topic")),
            ("due", Some(1), None),
        ];
        let wanted = wanted.map(|(topic, partitions, error)| {
            let error = error.map(String::from);
            (Str::from(topic), WantedStatus { partitions, error })
        });
        let status = MirrorStatus {
            wanted: wanted.into(),
            ..Default::default()
        };
        assert_eq!(rejected_in(&status), [Str::from("refused")].into());
    }
}
