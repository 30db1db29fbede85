//! What happens to a run: clients, administrators, crashes, cuts; and what has to be true when the
//! faults are over.

use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use tarn_controller::ApiError;
use tarn_controller::plan::{
    ElectionType, NewTopic, plan_deletion, plan_election, plan_reassignment, plan_rebalance,
    plan_topic,
};
use tarn_metadata::{DesiredState, Image};
use tarn_records::BatchBuilder;
use tarn_replica::AppendOrigin;
use tarn_types::{NodeId, TopicIdPartition, topics};
use tarn_wire::Str;

use crate::chance;
use crate::cluster::Trace;
use crate::history::{Batch, Written};
use crate::mirroring;
use crate::posts::Post;
use crate::world::World;

/// Disturbances of a run, and the pause before each.
const DISTURBANCES: u32 = 16;
const PAUSE_MS: (i64, i64) = (10, 1_500);
/// The time before the first.
const CALM_MS: i64 = 5_000;
/// How long a healed cluster has until everything is in sync again.
const HEAL_MS_MAX: i64 = 60_000;
/// Longest wait of a producer.
const PRODUCE_WAIT_MAX: Duration = Duration::from_secs(5);
/// A time for records.
const NOW: i64 = 1_700_000_000_000;

/// What is done with a run besides judging it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Observed {
    Judged,
    /// Everything goes into [`Outcome::trace`].
    Traced,
    /// Everything is printed.
    Told,
}

/// A promise that is not kept on purpose, to see that the simulation notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// Appends are acknowledged from memory.
    Durability,
    /// Replicas that are not in sync are elected.
    Elections,
}

/// What a run was like.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// 0 = not asked for.
    pub(crate) trace: u64,
    pub(crate) acknowledged: u64,
    pub(crate) decisions: u64,
    pub(crate) healed_ms: u64,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome {
            trace,
            acknowledged,
            decisions,
            healed_ms,
        } = self;
        write!(
            f,
            "trace {trace} acknowledged {acknowledged} decisions {decisions} healed-ms {healed_ms}"
        )
    }
}

impl Outcome {
    /// Reads what [`Outcome`] is shown as.
    pub(crate) fn parse(text: &str) -> Option<Outcome> {
        let numbers = text.split(' ').skip(1).step_by(2);
        let mut numbers = numbers.map(|number| number.parse().ok());
        Some(Outcome {
            trace: numbers.next()??,
            acknowledged: numbers.next()??,
            decisions: numbers.next()??,
            healed_ms: numbers.next()??,
        })
    }
}

impl AddAssign for Outcome {
    fn add_assign(&mut self, other: Outcome) {
        self.acknowledged += other.acknowledged;
        self.decisions += other.decisions;
        self.healed_ms = self.healed_ms.max(other.healed_ms);
    }
}

/// Runs one seed.
pub(crate) fn run(seed: u64, observed: Observed, broken: Option<Broken>) -> Outcome {
    chance::run(live(seed, observed, broken))
}

async fn live(seed: u64, observed: Observed, broken: Option<Broken>) -> Outcome {
    let mut world = World::new(seed, 3, (seed % 2) as i32);
    world.broken = broken;
    match observed {
        Observed::Judged => {}
        Observed::Traced => world.trace = Some(Trace(0xcbf2_9ce4_8422_2325)),
        Observed::Told => world.is_told = true,
    }
    world.metadata.quorum.faulty = false;
    mirroring::begin(&world);
    world.advance(CALM_MS).await;
    for _ in 0..DISTURBANCES {
        let until_ms = world.now_ms + world.random.between(PAUSE_MS.0, PAUSE_MS.1);
        while world.now_ms < until_ms {
            let pause_ms = world.random.between(1, 60);
            world.advance(until_ms.min(world.now_ms + pause_ms)).await;
            produce(&mut world);
            mirroring::produce(&mut world);
        }
        administer(&mut world);
        mirroring::administer(&mut world);
        disturb(&mut world);
    }
    let healed_ms = heal(&mut world).await;
    Outcome {
        trace: world.trace.as_ref().map_or(0, |trace| trace.0),
        acknowledged: world.history.acknowledged,
        decisions: world.metadata.quorum.auditor.committed_end() as u64,
        healed_ms,
    }
}

fn ids(world: &World) -> Vec<NodeId> {
    world.brokers.keys().copied().collect()
}

/// The image of some broker, which may be an old one.
fn some_image(world: &mut World) -> Option<Arc<Image>> {
    let id = {
        let ids = ids(world);
        world.random.pick(&ids)
    };
    let running = world.brokers[&id].running.as_ref()?;
    Some(running.replicas.image())
}

/// A producer writes a batch with `acks=all` where it takes the leader to be.
fn produce(world: &mut World) {
    let Some(image) = some_image(world) else {
        return;
    };
    let partitions: Vec<_> = image
        .topics()
        .iter()
        .filter(|topic| !topics::is_internal(&topic.name))
        .flat_map(|topic| {
            let partitions = topic.partitions.iter().enumerate();
            partitions.map(|(index, p)| (TopicIdPartition::new(topic.id, index as i32), p.leader))
        })
        .collect();
    if partitions.is_empty() {
        return;
    }
    let (key, leader) = world.random.pick(&partitions);
    let Some(partition) = world.replica(leader, key) else {
        return;
    };
    if partition.check_in_sync().is_err() {
        return;
    }
    let mut builder = BatchBuilder::new();
    for _ in 0..world.random.between(1, 4) {
        let value = world.random.next().to_be_bytes();
        builder.add(NOW, None, Some(&value), &[]);
    }
    let mut bytes = builder.build().expect("builds");
    let Ok(info) = partition.append(&mut bytes, AppendOrigin::Client, NOW) else {
        return;
    };
    let epoch = partition.leader_epoch();
    world.history.wrote(key, epoch.0, leader);
    let image = world.metadata.newest();
    let member = image
        .topic_by_id(&key.topic_id)
        .and_then(|t| image.membership(&t.name));
    assert!(
        member.is_none_or(|member| member.desired == DesiredState::Stopped),
        "M-2: {partition:?} takes a local write: {member:?}"
    );
    let end = info.last_offset + 1;
    let written = Written {
        leader,
        partition: key,
        offset: info.first_offset,
        batch: Batch::new(&bytes, end),
    };
    world.tell(format_args!("{leader} takes {written:?} in epoch {epoch}"));
    let posts = world.posts.clone();
    let broker = world.brokers.get_mut(&leader).expect("known");
    broker.tasks.spawn(async move {
        let committed = partition.wait_committed(end, -1);
        if let Ok(Ok(())) = tokio::time::timeout(PRODUCE_WAIT_MAX, committed).await {
            posts.send(Post::Acknowledged(written));
        }
    });
}

/// An administrator asks for something, which may be refused.
fn administer(world: &mut World) {
    let ids = ids(world);
    let from = world.random.pick(&ids);
    let (number, kind, choice) = (
        world.random.roll(6),
        world.random.roll(16),
        world.random.next(),
    );
    let name = Str::from(format!("topic-{number}"));
    let (mut wanted, count) = (ids, 1 + (choice >> 8) % 3);
    let first = choice as usize % wanted.len();
    wanted.rotate_left(first);
    wanted.truncate(count as usize);
    let Some((controller, _)) = &world.brokers[&from].controller else {
        return;
    };
    let controller = controller.clone();
    let broken = world.broken;
    let asked = async move {
        controller
            .submit("change topics", move |image, ctx| {
                let Some(topic) = image.topic(&name).cloned() else {
                    let live = image.active_brokers().count() as u64;
                    let new = NewTopic {
                        name: name.clone(),
                        id: None,
                        partitions: 1 + (choice % 3) as i32,
                        replication_factor: (1 + choice % live.clamp(1, 3)).max(2) as i16,
                        assignments: Vec::new(),
                        configs: vec![
                            (
                                Str::from_static("min.insync.replicas"),
                                Str::from(format!("{}", 1 + choice % 2)),
                            ),
                            (
                                Str::from_static("unclean.leader.election.enable"),
                                Str::from(format!("{}", broken == Some(Broken::Elections))),
                            ),
                        ],
                    };
                    return Ok((plan_topic(image, ctx, &new)?, ()));
                };
                let index = (choice % topic.partitions.len() as u64) as i32;
                let records = match kind {
                    0 => plan_deletion(&topic),
                    1..=4 => plan_reassignment(image, &topic, index, Some(&wanted))?
                        .into_iter()
                        .collect(),
                    5 => plan_reassignment(image, &topic, index, None)?
                        .into_iter()
                        .collect(),
                    6..=8 => vec![plan_election(
                        image,
                        &topic,
                        index,
                        ElectionType::Preferred,
                    )?],
                    _ => plan_rebalance(image, 10),
                };
                Ok::<_, ApiError>((records, ()))
            })
            .await
    };
    // Whatever comes of it.
    drop(tokio::spawn(asked));
}

/// Things go wrong, or right again.
fn disturb(world: &mut World) {
    let ids = ids(world);
    let quorum = &mut world.metadata.quorum;
    for id in &ids {
        // The whole node has ended before it starts again.
        let is_down = !quorum.is_up(*id) && !world.brokers[id].is_up;
        if is_down && world.random.one_in(2) {
            quorum.start(*id);
        }
    }
    if world.random.one_in(3) {
        quorum.network.join();
    }
    // Nodes crash between any two actions of their quorum core.
    quorum.faulty = world.random.one_in(4);
    let victim = world.random.pick(&ids);
    let what = world.random.roll(24);
    match what {
        0..=3 if quorum.is_up(victim) => quorum.crash(victim),
        4 | 5 => quorum.network.part(&ids, &mut world.random),
        6 => quorum.step(victim, tarn_raft::Event::Resign, None),
        7 | 8 => {
            // Some, or all.
            let all = what == 8;
            for id in &ids {
                if quorum.is_up(*id) && (all || world.random.one_in(2)) {
                    quorum.crash(*id);
                }
            }
        }
        9 | 10 => world.source.0.lock().is_down = what == 9,
        _ => {}
    }
    world.tell(format_args!("disturbance {what} of {victim}"));
}

/// Ends all faults, and waits until everything is in sync. Gives how long that took.
async fn heal(world: &mut World) -> u64 {
    world.tell(format_args!("all faults end"));
    world.source.0.lock().is_down = false;
    world.metadata.quorum.network.heal();
    world.metadata.quorum.faulty = false;
    world.advance(world.now_ms + 50).await;
    for id in ids(world) {
        if !world.metadata.quorum.is_up(id) {
            world.metadata.quorum.start(id);
        }
    }
    let healed_ms = world.now_ms;
    while let Some(why) = unsettled(world).or_else(|| mirroring::unsettled(world)) {
        assert!(
            world.now_ms < healed_ms + HEAL_MS_MAX,
            "{HEAL_MS_MAX} ms after all faults have ended: {why}"
        );
        mirroring::describe(world);
        world.advance(world.now_ms + 300).await;
    }
    mirroring::check(world);
    let took_ms = world.now_ms - healed_ms;
    let image = world.metadata.newest();
    for topic in image.topics().iter() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let key = TopicIdPartition::new(topic.id, index as i32);
            for id in &partition.replicas {
                let replica = world.replica(*id, key).expect("is there");
                world.history.compare(*id, &replica, 0);
                world.history.is_complete(*id, &replica);
            }
        }
    }
    took_ms as u64
}

/// What is not as it should be in a healthy cluster.
fn unsettled(world: &World) -> Option<String> {
    let Some(_) = world.metadata.leader() else {
        return Some("no active controller".to_owned());
    };
    let image = world.metadata.newest();
    for id in world.brokers.keys() {
        if !image.broker(*id).is_some_and(|broker| broker.is_active()) {
            return Some(format!("broker {id} is fenced"));
        }
    }
    for topic in image.topics().iter() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let key = TopicIdPartition::new(topic.id, index as i32);
            let name = format!("{}-{index}", topic.name);
            let Some(leader) = world.replica(partition.leader, key) else {
                let offline = offline(world);
                return Some(format!("{name} has no leader: {partition:?}, {offline:?}"));
            };
            if partition.isr.len() != partition.replicas.len() {
                let ends = partition.replicas.iter().filter_map(|id| {
                    let replica = world.replica(*id, key)?;
                    let log = replica.log();
                    Some((
                        *id,
                        log.durable_end(),
                        log.log_end_offset(),
                        replica.leader_epoch(),
                    ))
                });
                let why = (ends.collect::<Vec<_>>(), leader.followers(), offline(world));
                return Some(format!("{name} is not in sync: {partition:?}, {why:?}"));
            }
            let end = leader.log().log_end_offset();
            for id in &partition.replicas {
                let Some(replica) = world.replica(*id, key) else {
                    return Some(format!("{name} is not open at broker {id}"));
                };
                let there = (replica.log().log_end_offset(), replica.high_watermark());
                if there != (end, end) {
                    return Some(format!("{name} ends at {end}, at broker {id}: {there:?}"));
                }
            }
        }
    }
    None
}

/// Partitions that cannot be opened, and why.
fn offline(world: &World) -> Vec<(NodeId, Str, i32, Arc<str>)> {
    let running = world
        .brokers
        .iter()
        .filter_map(|(id, b)| Some((*id, b.running.as_ref()?)));
    let offline = running.flat_map(|(id, running)| {
        let offline = running.replicas.offline_partitions().into_iter();
        offline.map(move |(topic, index, why)| (id, topic, index, why))
    });
    offline.collect()
}
