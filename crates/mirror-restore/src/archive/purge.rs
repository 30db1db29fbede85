//! The commands that give up archived records: purges, and the replacement of a lost bucket. They
//! are recorded in the metadata, so a broker that is down follows when it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_metadata::Image;
use tarn_metadata::archive::{ArchiveChange, PartitionArchive, Purge};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::task::blocking;
use tarn_mirror_model::words;
use tarn_mirror_model::words::point_time;
use tarn_tiering::borrowed_manifests;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tarn_wire::{Str, Uuid};

use super::Archive;
use super::catalog::rejected;
use super::local::parse_key;

/// What the bucket has not erased yet of the topics with these ids.
fn pending_in_bucket(image: &Image, topics: &BTreeMap<Uuid, Str>) -> Vec<String> {
    let borrowed = BTreeSet::from_iter(borrowed_manifests(image).keys().map(|key| key.topic_id));
    let of_topic = |(id, name): (&Uuid, &Str)| {
        let late = image
            .archives_of(*id)
            .filter(|it| it.purged_ms < image.purged_ms(*id));
        let count = words::count(Some(late.count()).filter(|it| *it > 0)?, "partition");
        Some(match borrowed.contains(id) {
            true => format!("A drill reads the objects of {name}; delete it"),
            false => format!("{count} of {name} could not be purged in the bucket yet"),
        })
    };
    topics.iter().filter_map(of_topic).collect()
}

/// A first upload that is not committed may have stored objects, so a full purge also has the
/// partitions without a manifest cleared.
fn purge_changes(
    image: &Image,
    topic_id: Uuid,
    purge: Purge,
    has_bucket: bool,
) -> Vec<ArchiveChange> {
    let mut changes = vec![ArchiveChange::Purge(topic_id, purge)];
    let is_full = purge.erased_ms > image.purge(topic_id).erased_ms;
    let topic = image
        .topic_by_id(&topic_id)
        .filter(|_| is_full && has_bucket);
    for index in 0..topic.map_or(0, |topic| topic.partition_count()) {
        let key = TopicIdPartition::new(topic_id, index);
        if image.archive(key).is_none() {
            let unknown = PartitionArchive::with_garbage(key, purge.erased_ms);
            changes.push(ArchiveChange::Partition(unknown));
        }
    }
    changes
}

impl Archive {
    /// Serves [`ArchiveAction::PurgeBroker`].
    pub(super) async fn purge_broker(self: &Arc<Self>) -> Result<Response, MirrorError> {
        let (image, own) = (self.broker.latest_image().await?, self.clone());
        let purge = move || {
            own.tidy().map_err(unavailable)?;
            own.remote.iter().for_each(|it| it.downloads.clear());
            let mut is_left = own.online_dirs().count() < own.broker.replicas.log_dirs().len();
            for dir in own.online_dirs() {
                dir.removals().for_each(|key, all| {
                    let purged_ms = image.purged_ms(parse_key(key).topic_id);
                    is_left |= all.first().is_some_and(|it| it.time_ms <= purged_ms);
                });
            }
            match is_left {
                true => Err(unavailable(
                    "a log directory is offline or still has removed records",
                )),
                false => Ok(Response::default()),
            }
        };
        blocking(purge).await
    }

    /// Serves [`ArchiveAction::ReplaceBucket`].
    pub(super) async fn replace_bucket(&self, caller: &Caller) -> Result<Response, MirrorError> {
        let Some(remote) = &self.remote else {
            return Err(rejected(
                "archive.url is not set on this cluster".to_owned(),
            ));
        };
        remote
            .replace(&self.broker.controller)
            .await
            .map_err(unavailable)?;
        let url = remote.bucket.url();
        tracing::warn!(url, principal = %caller.principal, "the bucket was replaced");
        Ok(Response {
            bucket_url: url.into(),
            ..Default::default()
        })
    }

    /// The topics that have had the names of a request, by ID.
    async fn topics_to_purge(
        self: &Arc<Self>,
        request: &Request,
    ) -> Result<BTreeMap<Uuid, Str>, MirrorError> {
        let mirror = &request.mirror_name;
        let mut topics = BTreeMap::new();
        for (id, topic) in self.local_catalog(mirror).await.topics {
            topics.insert(id, topic.topic_name);
        }
        let image = self.broker.image();
        let members = image
            .members_of(mirror)
            .filter(|(_, member)| !member.is_wanted());
        topics.extend(members.map(|(name, member)| (member.topic_id, name.clone())));
        let names = BTreeSet::from_iter(&request.topics);
        if let Some(name) = names.difference(&topics.values().collect()).next() {
            let name = tarn_client::text_cut(name);
            return Err(rejected(format!(
                "the archive of mirror {mirror} has no topic {name}"
            )));
        }
        topics.retain(|_, name| names.contains(&*name));
        Ok(topics)
    }

    /// Records a purge, unless it changes nothing. `what` is for the history.
    async fn begin_purge(
        &self,
        mirror: &Str,
        topics: &BTreeMap<Uuid, Str>,
        what: &str,
        caller: &Caller,
        change: impl Fn(Purge) -> Purge + Send + 'static,
    ) -> Result<(), MirrorError> {
        let image = self.broker.image();
        let mut ids = Vec::from_iter(topics.keys().copied());
        ids.retain(|id| change(image.purge(*id)) != image.purge(*id));
        let names = BTreeSet::from_iter(ids.iter().map(|id| &topics[id]));
        let has_bucket = self.remote.is_some() && image.archive_id().is_some();
        let decide = move |image: &Image| {
            let purge = |id: &Uuid| purge_changes(image, *id, change(image.purge(*id)), has_bucket);
            Vec::from_iter(ids.iter().flat_map(purge))
        };
        tarn_tiering::commit(&self.broker.controller, decide)
            .await
            .map_err(unavailable)?;
        for name in names {
            let author = caller.author();
            let text = format!("{what} by {author}");
            let event = Event::of_topic(mirror, name, EventKind::Archive, text);
            let effect = Effect::new(Act::Purge, &author);
            self.history.record(event.with_effect(effect));
        }
        Ok(())
    }

    /// Serves [`ArchiveAction::Purge`] and [`ArchiveAction::PurgeBefore`]. A full purge begins with
    /// a request without a time, and one with the time of the response asks about it.
    pub(super) async fn purge(
        self: &Arc<Self>,
        caller: &Caller,
        action: ArchiveAction,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let mirror = &request.mirror_name;
        let topics = self.topics_to_purge(request).await?;
        let mut time_ms = request.time_ms;
        if action == ArchiveAction::PurgeBefore {
            let time = point_time(time_ms);
            if time_ms > self.broker.now_ms() {
                return Err(rejected(format!("{time} is in the future")));
            }
            let what = format!("purged before {time}");
            let change = move |purge: Purge| purge.expire(time_ms);
            self.begin_purge(mirror, &topics, &what, caller, change)
                .await?;
        } else if time_ms <= 0 {
            time_ms = self.broker.now_ms();
            let change = move |purge: Purge| purge.erase(time_ms);
            self.begin_purge(mirror, &topics, "purged", caller, change)
                .await?;
        }
        let of_brokers = Request {
            mirror_name: mirror.clone(),
            action: ArchiveAction::PurgeBroker as i8,
            ..Default::default()
        };
        let mut results = self.ask_brokers(&of_brokers).await;
        let image = self.broker.image();
        let mut pending = pending_in_bucket(&image, &topics);
        pending.extend(
            image
                .brokers()
                .keys()
                .filter_map(|id| match results.remove(id) {
                    Some(Ok(_)) => None,
                    Some(Err(error)) => {
                        Some(format!("Broker {id} has not erased its copy: {error}"))
                    }
                    None => Some(format!(
                        "Broker {id} is down, and erases its copy when it returns"
                    )),
                }),
        );
        Ok(Response {
            point_times: vec![time_ms],
            pending: pending.into_iter().map(Str::from).collect(),
            ..Default::default()
        })
    }
}
