//! Administrators of mirrors, what they are shown, and whether the copies are what they should be.

use std::sync::Arc;

use parking_lot::Mutex;
use tarn_metadata::{DesiredState, Image, Membership};
use tarn_mirror::revision::{Caller, ConnectionRevision, RevisionSetting};
use tarn_mirror::service::{Body, MirrorService};
use tarn_replica::Partition;
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages as m;
use tarn_wire::{ApiKey, Message, Str, encode_body};

use crate::history::{Batch, content};
use crate::world::World;

const MIRROR: &str = "m";
/// Topics at the source, and the partitions of each.
const TOPICS: [(&str, usize); 4] = [
    ("mirrored-0", 1),
    ("mirrored-1", 2),
    ("mirrored-2", 1),
    ("mirrored-3", 1),
];

/// What describe said last: topic, partition, state.
#[derive(Default)]
pub(crate) struct Shown(Arc<Mutex<Vec<(Str, i32, Str)>>>);

/// A tool of this product, or another broker.
pub(crate) fn caller(client_id: &'static str) -> Caller {
    Caller {
        principal: "User:test".into(),
        address: [127, 0, 0, 1].into(),
        client_id: Str::from_static(client_id),
        rights: tarn_security::acl::Rights::ALL,
        is_broker: true,
        is_own_product: true,
    }
}

async fn ask<M: Message>(mirrors: &MirrorService, key: ApiKey, request: &M) -> Body {
    let body = encode_body(request, 0).expect("encodes").to_bytes();
    let mut connection = ConnectionRevision::new(RevisionSetting::Auto);
    let tool = caller("tarn-mirrors");
    let reply = mirrors.handle(key, body.unwrap_or_default(), &tool, &mut connection);
    reply.await.body().clone()
}

/// Some broker that runs, to which an administrator speaks.
fn some_service(world: &mut World) -> Option<(NodeId, Arc<MirrorService>)> {
    let running = world.brokers.iter().filter_map(|(id, broker)| {
        let running = broker.running.as_ref()?;
        Some((*id, running.mirrors.clone()))
    });
    let running: Vec<_> = running.collect();
    let at = world.random.roll(running.len() as u64) as usize;
    running.into_iter().nth(at)
}

pub(crate) fn begin(world: &World) {
    for (name, partitions) in TOPICS {
        world.source.create(name, partitions);
    }
}

/// Producers write at the source, whose leaders change now and then.
pub(crate) fn produce(world: &mut World) {
    let topic = world.random.roll(TOPICS.len() as u64) as usize;
    let (partition, count) = (world.random.next() as usize % 2, world.random.between(1, 4));
    let values: Vec<u64> = (0..count).map(|_| world.random.next()).collect();
    let elects = world.random.one_in(20);
    world
        .source
        .produce(TOPICS[topic].0, partition, &values, elects);
}

/// An administrator asks for something, which may be refused.
pub(crate) fn administer(world: &mut World) {
    let Some((id, mirrors)) = some_service(world) else {
        return;
    };
    let image = world.metadata.newest();
    let topic = TOPICS[world.random.roll(TOPICS.len() as u64) as usize].0;
    let patterns = vec![Str::from_static(topic)];
    let mirror_name = Str::from_static(MIRROR);
    let (kind, is_member) = (world.random.roll(8), image.membership(topic).is_some());
    let exists = image.mirror(MIRROR).is_some();
    let name = match (exists, is_member, kind) {
        (false, ..) => "create the mirror",
        (true, false, _) => "add",
        (true, true, 0) => "remove",
        (true, true, 1..=3) => "pause",
        _ => "resume",
    };
    world.tell(format_args!(
        "an administrator asks broker {id} to {name} {topic}"
    ));
    let posts = world.brokers.get_mut(&id).expect("known");
    posts.tasks.spawn(async move {
        let answer = match name {
            "create the mirror" => {
                let config = |(name, value)| m::create_mirror_request::MirrorConfig {
                    name: Str::from_static(name),
                    value: Some(Str::from_static(value)),
                    ..Default::default()
                };
                let configs = [
                    ("bootstrap.servers", "source:9092"),
                    // What was shown stays, then, even if the source is gone for ever.
                    ("mirror.visible.after", "durable"),
                ];
                let request = m::CreateMirrorRequest {
                    mirror_name,
                    config: configs.map(config).to_vec(),
                    ..Default::default()
                };
                ask(&mirrors, ApiKey::CREATE_MIRROR, &request).await
            }
            "add" => {
                let request = m::AddTopicsToMirrorRequest {
                    mirror_name,
                    patterns,
                    replication_factor: -1,
                    ..Default::default()
                };
                ask(&mirrors, ApiKey::ADD_TOPICS_TO_MIRROR, &request).await
            }
            "remove" => {
                let request = m::RemoveTopicsFromMirrorRequest {
                    mirror_name,
                    patterns,
                    ..Default::default()
                };
                ask(&mirrors, ApiKey::REMOVE_TOPICS_FROM_MIRROR, &request).await
            }
            "pause" => {
                let request = m::PauseMirrorTopicsRequest {
                    mirror_name,
                    patterns,
                    ..Default::default()
                };
                ask(&mirrors, ApiKey::PAUSE_MIRROR_TOPICS, &request).await
            }
            _ => {
                let request = m::ResumeMirrorTopicsRequest {
                    mirror_name,
                    patterns,
                    ..Default::default()
                };
                ask(&mirrors, ApiKey::RESUME_MIRROR_TOPICS, &request).await
            }
        };
        tracing::debug!(?answer, "an administrator is told");
    });
}

/// Has some broker describe all mirrors; the answer is there after a while.
pub(crate) fn describe(world: &mut World) {
    let Some((id, mirrors)) = some_service(world) else {
        return;
    };
    let shown = world.shown.0.clone();
    shown.lock().clear();
    let broker = world.brokers.get_mut(&id).expect("known");
    broker.tasks.spawn(async move {
        let request = m::DescribeMirrorsRequest::default();
        let Body::DescribeMirrorsResponse(answer) =
            ask(&mirrors, ApiKey::DESCRIBE_MIRRORS, &request).await
        else {
            return;
        };
        let topics = answer.mirrors.into_iter().flat_map(|mirror| mirror.topics);
        let partitions = topics.flat_map(|topic| {
            let name = topic.topic_name;
            let partitions = topic.partitions.into_iter();
            partitions.map(move |p| (name.clone(), p.partition_index, p.state))
        });
        *shown.lock() = partitions.collect();
    });
}

/// Each mirrored partition of an image, with its membership.
fn members(image: &Image) -> Vec<(Arc<Membership>, TopicIdPartition, NodeId)> {
    let memberships = image.memberships().values();
    let known = memberships.filter_map(|member| Some((member, image.topic(&member.topic)?)));
    let partitions = known.flat_map(|(member, topic)| {
        let partitions = topic.partitions.iter().enumerate();
        partitions.map(|(index, partition)| {
            let key = TopicIdPartition::new(topic.id, index as i32);
            (member.clone(), key, partition.leader)
        })
    });
    partitions.collect()
}

/// What is not as the administrators want it, or not copied yet.
pub(crate) fn unsettled(world: &World) -> Option<String> {
    let image = world.metadata.newest();
    let shown = world.shown.0.lock();
    for (member, key, leader) in members(&image) {
        let name = format!("{}-{}", member.topic, key.partition);
        let wanted = member.desired.name();
        let state = shown
            .iter()
            .find(|(topic, index, _)| *topic == member.topic && *index == key.partition);
        match state {
            Some((.., state)) if *state == *wanted => {}
            state => return Some(format!("{name} is to be {wanted}, shown is {state:?}")),
        }
        let Some(replica) = world.replica(leader, key) else {
            return Some(format!("{name} has no leader"));
        };
        let end = replica.log().log_end_offset();
        let source_end = world.source.end(&member.topic, key.partition);
        if member.desired == DesiredState::Mirroring && end != source_end {
            return Some(format!("{name} ends at {end}, its source at {source_end}"));
        }
    }
    None
}

/// M-1: each copy is what the source has; after a failover, up to the control batches that the stop
/// wrote.
pub(crate) fn check(world: &World) {
    let image = world.metadata.newest();
    for (member, key, leader) in members(&image) {
        let replica = world.replica(leader, key).expect("has a leader");
        let ours = content(&replica, 0, replica.log().log_end_offset());
        let theirs = world.source.log(&member.topic, key.partition);
        let theirs = theirs.batches.iter();
        let theirs = theirs.map(|b| (b.offset, Batch::new(&b.bytes, b.next_offset)));
        let same = ours.iter().copied().zip(theirs).take_while(|(a, b)| a == b);
        let own = ours.get(same.count());
        let is_stopped = member.desired == DesiredState::Stopped;
        assert!(
            own.is_none_or(|(offset, _)| is_stopped && is_control(&replica, *offset)),
            "M-1: {}-{} is no prefix of its source's log: {own:?}",
            member.topic,
            key.partition
        );
    }
}

fn is_control(partition: &Partition, offset: i64) -> bool {
    let log = partition.log();
    let found = log.read(offset, 1, log.log_end_offset(), true);
    let bytes = found.expect("can be read").expect("a batch").read();
    let bytes = bytes.expect("can be read");
    let mut batches = tarn_records::batches(&bytes);
    let first = batches.next().expect("a batch").expect("a good batch");
    first.header.is_control()
}
