//! Erases what has been removed from topics. The purge is recorded in the metadata, so a broker
//! that is down and a bucket that is unreachable follow when they return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_metadata::{Image, NO_PARTITION};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::task::blocking;
use tarn_mirror_model::words;
use tarn_wire::messages::ArchiveRecord;
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tarn_wire::{Str, Uuid};

use super::Archive;
use super::catalog::rejected;
use super::local::parse_key;
use super::remote::{self, borrowed_topics};

/// What the bucket has not erased yet of the topics with these ids.
fn pending_in_bucket(image: &Image, topics: &BTreeMap<Uuid, Str>) -> Vec<String> {
    let borrowed = borrowed_topics(image);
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

    /// Serves [`ArchiveAction::Purge`]. A request without a time begins a purge, and one with the
    /// time of the response asks about it.
    pub(super) async fn purge(
        self: &Arc<Self>,
        caller: &Caller,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let (mirror, image) = (&request.mirror_name, self.broker.image());
        let archived = self.local_catalog(mirror).await.topics.into_values();
        let members = image.members_of(mirror).filter(|it| !it.1.is_wanted());
        let mut topics = BTreeMap::from_iter(archived.map(|it| (it.topic_id, it.topic_name)));
        topics.extend(members.map(|(name, it)| (it.topic_id, name.clone())));
        let (known, names) = (
            BTreeSet::from_iter(topics.values().cloned()),
            BTreeSet::from_iter(&request.topics),
        );
        if let Some(name) = names.iter().find(|it| !known.contains(**it)) {
            let name = tarn_client::text_cut(name);
            return Err(rejected(format!(
                "the archive of mirror {mirror} has no topic {name}"
            )));
        }
        topics.retain(|_, name| names.contains(&*name));
        let mut time_ms = request.time_ms;
        if time_ms <= 0 {
            time_ms = self.broker.now_ms();
            let ids = Vec::from_iter(topics.keys().copied());
            let mark = move |image: &Image| {
                Vec::from_iter(ids.iter().map(|id| ArchiveRecord {
                    topic_id: *id,
                    partition_id: NO_PARTITION,
                    purged_ms: time_ms.max(image.purged_ms(*id) + 1),
                    ..Default::default()
                }))
            };
            remote::commit(&self.broker, mark).await?;
            for name in names {
                let text = format!("purged by {} from {}", caller.principal, caller.address);
                self.history
                    .record(Event::of_topic(mirror, name, EventKind::Archive, text));
            }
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
