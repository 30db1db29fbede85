//! Serves MirrorArchive: checks the permissions of each action, and asks the other brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_controller::Ctx;
use tarn_metadata::Image;
use tarn_mirror_control::access::{need, need_broker};
use tarn_mirror_control::commands::restore;
use tarn_mirror_control::error::{MirrorError, unavailable, unknown_action};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::placement::validate_mirror_name;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::archive::{ArchiveAction, purge_resource};
use tarn_mirror_model::task::{blocking, join_all};
use tarn_mirror_model::words::point_time;
use tarn_security::acl::Operation::{Alter, Delete, Describe};
use tarn_security::acl::Resource;
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};

use super::Archive;
use super::catalog::{LoadedPoint, rejected};
use super::plan::{restored, topic_of};
use crate::drill;

const BROKER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Bounds on the topic configs of a restore, which are copied for each of its topics.
const CONFIGS_MAX: usize = 128;
const CONFIG_BYTES_MAX: usize = 16 << 10;

fn check_configs(request: &Request) -> Result<(), MirrorError> {
    let configs = request.configs.iter();
    let sizes = configs.map(|config| config.name.len() + config.value.len());
    if request.configs.len() > CONFIGS_MAX || sizes.sum::<usize>() > CONFIG_BYTES_MAX {
        return Err(rejected(format!(
            "a restore takes at most {CONFIGS_MAX} topic configs with {CONFIG_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

fn check_rights(
    caller: &Caller,
    action: ArchiveAction,
    request: &Request,
) -> Result<(), MirrorError> {
    use ArchiveAction::{BeginUndo, Build, Create, Discard, EndUndo, Plan, Purge};
    let (rights, mirror) = (&caller.rights, &request.mirror_name);
    let of_partitions = request.partitions.iter().map(|it| &it.topic_name);
    let topics = BTreeSet::from_iter(request.topics.iter().chain(of_partitions));
    match action {
        ArchiveAction::Describe => need(rights, Describe, Resource::mirror(mirror)),
        ArchiveAction::ListAccepted => need(rights, Describe, Resource::mirror(mirror)),
        Plan | Build | Create | Discard | ArchiveAction::Undone | BeginUndo | EndUndo => {
            need(rights, Alter, Resource::mirror(mirror))?;
            (topics.iter()).try_for_each(|it| drill::need_copy(rights, &request.prefix, it))
        }
        ArchiveAction::Accept => {
            need(rights, Alter, Resource::mirror(mirror))?;
            let accepted = request.deletions.iter().map(|it| &it.topic_name);
            let mut names = request.topics.iter().chain(accepted);
            names.try_for_each(|name| need(rights, Delete, Resource::topic(name)))
        }
        ArchiveAction::ReplaceBucket | ArchiveAction::Move => {
            need(rights, Alter, Resource::CLUSTER)
        }
        Purge | ArchiveAction::PurgeBefore => {
            need(rights, Delete, Resource::mirror(&purge_resource(mirror)))?;
            (topics.iter()).try_for_each(|it| need(rights, Describe, Resource::topic(it)))
        }
        _ => need_broker::<Request>(caller),
    }
}

impl Archive {
    /// Serves MirrorArchive.
    pub async fn serve(
        self: &Arc<Self>,
        caller: &Caller,
        request: Request,
    ) -> Result<Response, MirrorError> {
        let action = ArchiveAction::from_wire(request.action)
            .ok_or_else(|| unknown_action(request.action))?;
        check_rights(caller, action, &request)?;
        check_configs(&request)?;
        match action {
            ArchiveAction::ReplaceBucket => return self.replace_bucket(caller).await,
            ArchiveAction::Move => return self.hand_over(request.drained_brokers).await,
            // The name becomes a part of paths.
            _ => validate_mirror_name(&request.mirror_name)?,
        }
        let point = async || {
            let foreign = self.foreign(&caller.rights, &request.archive_id)?;
            self.planned_point(&request, foreign).await
        };
        match action {
            ArchiveAction::Describe => self.describe(&caller.rights, &request).await,
            ArchiveAction::ListAccepted => Ok(self.list_accepted(caller, &request.mirror_name)),
            ArchiveAction::Accept => self.accept(caller, &request).await,
            ArchiveAction::Plan => self.plan(&caller.rights, &request).await,
            ArchiveAction::Build => self.build(&point().await?, &request),
            ArchiveAction::Create => self.create(caller, point().await?, &request).await,
            ArchiveAction::Discard => {
                let undone = match request.topics.is_empty() {
                    true => Ok(()),
                    false => self.delete_restored(point().await?, &request).await,
                };
                self.give_up(request.restore_id).await;
                undone.map(|()| Response::default())
            }
            ArchiveAction::Purge | ArchiveAction::PurgeBefore => {
                self.purge(caller, action, &request).await
            }
            ArchiveAction::BeginUndo | ArchiveAction::EndUndo => {
                self.mark_undo(caller, action, &request).await
            }
            ArchiveAction::Undone => {
                self.note_undone(caller, &request);
                Ok(Response::default())
            }
            _ => self.serve_broker(request).await,
        }
    }

    /// Boxed, because a probe asks the brokers for its point.
    fn serve_broker(
        self: &Arc<Self>,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, MirrorError>> {
        let (own, mirror, time_ms) = (self.clone(), request.mirror_name.clone(), request.time_ms);
        Box::pin(async move {
            match ArchiveAction::from_wire(request.action) {
                Some(ArchiveAction::StorePoint) => {
                    let stored =
                        blocking(move || own.store.add(&mirror, time_ms, &request.point)).await;
                    stored
                        .map_err(|error| unavailable(format!("cannot store the point: {error}")))?;
                    Ok(Response::default())
                }
                Some(ArchiveAction::ReadPoint) => {
                    let read = blocking(move || own.store.read(&mirror, time_ms)).await;
                    let point = read.map_err(unavailable)?.0;
                    Ok(Response {
                        point,
                        ..Default::default()
                    })
                }
                Some(ArchiveAction::DescribeBroker) => {
                    Ok(blocking(move || own.describe_broker(&mirror)).await)
                }
                Some(ArchiveAction::TakePoint) => Ok(Response {
                    point_times: Vec::from_iter(own.take_requested_point(&mirror).await?),
                    ..Default::default()
                }),
                Some(ArchiveAction::Probe) => {
                    let loaded = own.planned_point(&request, None).await?;
                    Ok(blocking(move || own.probe(&loaded, &request)).await)
                }
                Some(ArchiveAction::CheckRoom) => {
                    Ok(blocking(move || own.check_room(&request)).await)
                }
                Some(ArchiveAction::FindEnds) => own.find_ends(request).await,
                Some(ArchiveAction::StoreRemoval) => {
                    blocking(move || own.store_removal(&request)).await
                }
                Some(ArchiveAction::PurgeBroker) => own.purge_broker().await,
                _ => Err(unknown_action(request.action)),
            }
        })
    }

    /// Sends a request to this broker and to every other one that is not fenced.
    pub(super) async fn ask_brokers(
        self: &Arc<Self>,
        request: &Request,
    ) -> BTreeMap<NodeId, Result<Response, MirrorError>> {
        let image = self.broker.image();
        let unfenced = image
            .brokers()
            .values()
            .filter(|it| !it.fenced)
            .map(|it| it.id);
        let ask = async |id: NodeId| {
            let response = match id == self.broker.id() {
                true => Ok(self.serve_broker(request.clone()).await),
                false => tokio::time::timeout(BROKER_WAIT_MAX, self.broker.call(id, request)).await,
            };
            (
                id,
                response.unwrap_or_else(|_| Err(unavailable("the request timed out"))),
            )
        };
        let ids = BTreeSet::from_iter(unfenced.chain([self.broker.id()]));
        join_all(Vec::from_iter(ids.into_iter().map(&ask)))
            .await
            .into_iter()
            .collect()
    }

    async fn create(
        &self,
        caller: &Caller,
        loaded: Arc<LoadedPoint>,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let (owned, point, creator) = (request.clone(), loaded.clone(), caller.principal.clone());
        let decide = move |image: &Image, ctx: &mut Ctx| {
            let mut records = Vec::new();
            for partitions in owned
                .partitions
                .chunk_by(|a, b| a.topic_name == b.topic_name)
            {
                let topic = restored(&owned, topic_of(image, &point, &partitions[0].topic_name)?);
                records.extend(restore::create(image, ctx, &topic, partitions, &creator)?);
            }
            let is_new = !records.is_empty();
            Ok::<_, MirrorError>((records, is_new))
        };
        if self
            .broker
            .controller
            .submit("create restored topics", decide)
            .await?
        {
            for topic in BTreeSet::from_iter(request.partitions.iter().map(|it| &it.topic_name)) {
                let text = format!(
                    "restored to {} as {}{topic} by {} from {}",
                    point_time(loaded.time_ms),
                    request.prefix,
                    caller.principal,
                    caller.address
                );
                (self.history).record(Event::of_topic(
                    &loaded.mirror,
                    topic,
                    EventKind::Archive,
                    text,
                ));
            }
        }
        drill::logs_followed(&self.broker).await;
        Ok(Response::default())
    }

    /// Deletes those of the request's topics that this restore has created.
    async fn delete_restored(
        &self,
        loaded: Arc<LoadedPoint>,
        request: &Request,
    ) -> Result<(), MirrorError> {
        let topics = request
            .topics
            .iter()
            .filter_map(|name| loaded.point.topic(name));
        let topics = Vec::from_iter(topics.map(|it| restored(request, it)));
        let decide = move |image: &Image, _: &mut Ctx| {
            let records = topics.iter().flat_map(|it| restore::delete(image, it));
            Ok((Vec::from_iter(records), ()))
        };
        self.broker
            .controller
            .submit("delete restored topics", decide)
            .await
    }
}
