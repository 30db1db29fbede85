//! The assignor, topologies and the group, by example and under seeded random sequences.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use tarn_metadata::Image;
use tarn_wire::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, Subtopology, TaskIds, TopicInfo, Topology as SentTopology,
};
use tarn_wire::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use tarn_wire::{ErrorCode, Str, Uuid};

use super::StreamsGroup;
use super::assignor::{Candidate, Work, assign};
use super::layout::{Layout, NotReady};
use super::request::Heartbeat;
use super::tasks::{Task, Tasks, task_ids, task_set};
use super::topology::Topology;
use crate::managed::test_metadata::add_partition;
use crate::managed::{Managed, ManagedType, Stored, Turn};
use crate::{GroupConfig, RequestContext};

fn list<T>(random: &mut Rng, bound: usize, item: impl Fn(&mut Rng) -> T) -> Vec<T> {
    (0..random.usize(..bound)).map(|_| item(random)).collect()
}

fn for_seeds(count: u64, run: fn(&mut Rng)) {
    for seed in 0..count {
        let result = std::panic::catch_unwind(|| run(&mut Rng::with_seed(seed)));
        assert!(result.is_ok(), "seed {seed}");
    }
}

fn run_assignor(members: &[(Str, Tasks)], work: &[Work<'_>], standbys: usize) -> Vec<Tasks> {
    let members = members
        .iter()
        .map(|(process, previous)| Candidate { process, previous });
    assign(&Vec::from_iter(members), work, standbys)
}

#[test]
fn assignments_are_complete_balanced_and_sticky() {
    for_seeds(200, |random| {
        let ids = ["0", "1", "2"].map(Str::from);
        let work = ids.each_ref().map(|subtopology| Work {
            subtopology,
            tasks: 1 + random.usize(..9) as i32,
            stateful: random.usize(..3) > 0,
        });
        let (standbys, mut members) = (random.usize(..3), Vec::<(Str, Tasks)>::new());
        for _ in 0..12 {
            let joins = members.len() < 2 || random.usize(..3) > 0;
            match joins {
                true => members.push((random.usize(..4).to_string().into(), Tasks::default())),
                false => drop(members.remove(random.usize(..members.len()))),
            }
            let targets = run_assignor(&members, &work, standbys);
            let processes: BTreeSet<&Str> = members.iter().map(|it| &it.0).collect();
            for it in &work {
                for partition in 0..it.tasks {
                    let task = Task {
                        subtopology: it.subtopology.clone(),
                        partition,
                    };
                    assert_eq!(
                        targets
                            .iter()
                            .filter(|it| it.active.contains(&task))
                            .count(),
                        1
                    );
                    let all = members.iter().zip(&targets);
                    let holders = all
                        .filter(|(_, it)| it.active.contains(&task) || it.standby.contains(&task));
                    let holders: Vec<&Str> = holders.map(|(member, _)| &member.0).collect();
                    let copies = if it.stateful {
                        processes.len().min(standbys + 1)
                    } else {
                        1
                    };
                    assert_eq!(
                        (holders.len(), BTreeSet::from_iter(holders).len()),
                        (copies, copies)
                    );
                }
            }
            let loads: BTreeSet<usize> = targets.iter().map(|it| it.active.len()).collect();
            assert!(loads.last().unwrap() - loads.first().unwrap() <= 1);
            for ((_, previous), target) in members.iter_mut().zip(&targets) {
                // A member gains tasks or loses some, never both.
                assert!(
                    previous.active.is_subset(&target.active)
                        || target.active.is_subset(&previous.active)
                );
                *previous = target.clone();
            }
            assert_eq!(run_assignor(&members, &work, standbys), targets);
        }
    });
}

#[test]
fn the_task_of_a_lost_member_moves_to_its_standby() {
    let id = Str::from("0");
    let work = [Work {
        subtopology: &id,
        tasks: 3,
        stateful: true,
    }];
    let mut members = ["a", "b", "c"].map(|it| (Str::from(it), Tasks::default()));
    let targets = run_assignor(&members, &work, 1);
    members
        .iter_mut()
        .zip(targets)
        .for_each(|(member, target)| member.1 = target);
    for lost in 0..3 {
        let mut rest = members.to_vec();
        rest.remove(lost);
        for ((_, previous), target) in rest.iter().zip(run_assignor(&rest, &work, 1)) {
            assert!(
                target
                    .active
                    .is_subset(&(&previous.active | &previous.standby))
            );
        }
    }
}

fn random_topology(random: &mut Rng) -> SentTopology {
    let name = |prefix: &str, random: &mut Rng| Str::from(format!("{prefix}{}", random.usize(..3)));
    let index = |random: &mut Rng| [0, 0, 0, 0, 1, -1][random.usize(..6)];
    let subtopologies = list(random, 4, |random| Subtopology {
        subtopology_id: random.usize(..30).to_string().into(),
        source_topics: list(random, 3, |random| name("s", random)),
        repartition_sink_topics: list(random, 4, |random| name("r", random)),
        repartition_source_topics: list(random, 3, |random| TopicInfo {
            name: name("r", random),
            partitions: [0, 0, 0, 0, 2, 3, -1, i32::MAX][random.usize(..8)],
            ..Default::default()
        }),
        state_changelog_topics: list(random, 2, |random| TopicInfo {
            name: name("c", random),
            ..Default::default()
        }),
        copartition_groups: list(random, 2, |random| CopartitionGroup {
            source_topics: list(random, 3, index),
            repartition_source_topics: list(random, 3, index),
            ..Default::default()
        }),
        ..Default::default()
    });
    SentTopology {
        subtopologies,
        ..Default::default()
    }
}

#[test]
fn a_random_topology_is_rejected_or_gets_its_topics_in_one_round() {
    let (mut random, mut ready) = (Rng::with_seed(1), 0);
    for _ in 0..20_000 {
        let Ok(topology) = Topology::from_request(&random_topology(&mut random)) else {
            continue;
        };
        let mut topics: BTreeMap<Str, i32> = ["s0", "s1", "s2"]
            .map(|it| (it.into(), 2 + random.usize(..2) as i32))
            .into();
        if let Err(NotReady::MissingInternal(missing)) = Layout::new(&topology, topics.clone()) {
            assert!(
                missing.iter().all(|it| it.num_partitions > 0),
                "{topology:?}"
            );
            topics.extend(missing.into_iter().map(|it| (it.name, it.num_partitions)));
            let layout = Layout::new(&topology, topics);
            assert!(
                !matches!(layout, Err(NotReady::MissingInternal(_))),
                "{topology:?}"
            );
            ready += usize::from(layout.is_ok());
        }
    }
    assert!(ready > 500, "{ready}");
}

/// One group, its log, and a clock.
struct World {
    config: GroupConfig,
    image: Image,
    group: StreamsGroup,
    stored: Stored,
    now_ms: i64,
}

impl World {
    fn new() -> World {
        let mut image = Image::default();
        for _ in 0..6 {
            add_partition(&mut image, "in".into(), Uuid([1; 16]));
            add_partition(&mut image, "changelog".into(), Uuid([2; 16]));
        }
        let mut config = GroupConfig::default();
        config.defaults.streams.settings.num_standby_replicas = 1;
        World {
            config,
            image,
            group: StreamsGroup::new(),
            stored: Stored::default(),
            now_ms: 1_000_000,
        }
    }

    /// Returns the result, and the number of records written.
    fn turn<R>(
        &mut self,
        decide: impl FnOnce(&mut StreamsGroup, &mut Turn<'_>) -> R,
    ) -> (R, usize) {
        let mut turn = Turn {
            group_id: &"g".into(),
            now_ms: self.now_ms,
            image: &self.image,
            topics_changed_at: 0,
            config: &self.config,
            records: Vec::new(),
        };
        let result = decide(&mut self.group, &mut turn);
        turn.records
            .iter()
            .for_each(|record| self.stored.apply(record));
        (result, turn.records.len())
    }

    fn send(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, ErrorCode> {
        let beat = Heartbeat::new(request, &RequestContext::default()).map_err(|it| it.code)?;
        let (result, written) = self.turn(|group, turn| group.heartbeat(&beat, turn));
        assert!(result.is_ok() || written == 0);
        result.map(|it| it.response).map_err(|it| it.code)
    }

    fn reload(&mut self) {
        let stored = self.stored.clone();
        let (restored, _) = self.turn(|_, turn| StreamsGroup::restore(&stored, turn));
        assert_eq!(restored.state, self.group.state);
        self.group = restored;
    }
}

/// A stream thread.
#[derive(Default)]
struct Client {
    id: usize,
    epoch: i32,
    running: Tasks,
    /// The latest assignment, which it may not have applied yet.
    told: Tasks,
}

impl Client {
    fn process(&self) -> usize {
        self.id % 3
    }

    fn request(&self) -> StreamsGroupHeartbeatRequest {
        let subtopology = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["in".into()],
            state_changelog_topics: vec![TopicInfo {
                name: "changelog".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: self.id.to_string().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 20_000,
            process_id: Some(self.process().to_string().into()),
            user_endpoint: Some(Endpoint {
                port: self.process() as u16,
                ..Default::default()
            }),
            topology: (self.epoch == 0).then(|| SentTopology {
                subtopologies: vec![subtopology],
                ..Default::default()
            }),
            active_tasks: Some(task_ids!(TaskIds, &self.running.active)),
            standby_tasks: Some(task_ids!(TaskIds, &self.running.standby)),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        }
    }

    fn reset(&mut self) {
        *self = Client {
            id: self.id,
            ..Client::default()
        };
    }

    /// It starts new tasks at once, but keeps revoked ones until it applies the assignment.
    fn beat(&mut self, world: &mut World) {
        let Ok(response) = world.send(&self.request()) else {
            return self.reset();
        };
        self.epoch = response.member_epoch;
        if let Some((active, standby)) = response.active_tasks.zip(response.standby_tasks) {
            self.told = Tasks {
                active: task_set!(active),
                standby: task_set!(standby),
            };
            self.running.active.extend(self.told.active.iter().cloned());
            self.running
                .standby
                .extend(self.told.standby.iter().cloned());
        }
    }
}

fn check_owners(world: &World, clients: &[Client]) {
    let (mut active, mut copies) = (BTreeSet::new(), BTreeSet::new());
    let members = &world.group.state.members;
    for client in clients
        .iter()
        .filter(|it| members.contains_key(it.id.to_string().as_str()))
    {
        assert!(
            client.running.active.iter().all(|task| active.insert(task)),
            "two owners"
        );
        let mut all = client.running.active.iter().chain(&client.running.standby);
        assert!(
            all.all(|task| copies.insert((client.process(), task))),
            "two copies in a process"
        );
    }
}

#[test]
fn no_task_has_two_owners_and_the_group_converges() {
    for_seeds(100, |random| {
        let mut world = World::new();
        let mut clients = Vec::from_iter((0..5).map(|id| Client {
            id,
            ..Client::default()
        }));
        for _ in 0..300 {
            let client = &mut clients[random.usize(..5)];
            match random.usize(..20) {
                0 => {
                    client.reset();
                    let request = StreamsGroupHeartbeatRequest {
                        member_epoch: -1,
                        topology: None,
                        ..client.request()
                    };
                    drop(world.send(&request));
                }
                1 => client.reset(),
                2 => world.reload(),
                3 | 4 => drop(world.send(&client.request())),
                5..=7 => {
                    world.now_ms += random.usize(..8_000) as i64;
                    world.turn(|group, turn| group.on_deadline(turn));
                    assert!(
                        world
                            .group
                            .next_deadline_ms()
                            .is_none_or(|at| at > world.now_ms)
                    );
                }
                8..=11 => client.running = client.told.clone(),
                _ => client.beat(&mut world),
            }
            check_owners(&world, &clients);
        }
        for index in 0..50 {
            world.now_ms += 500;
            clients[index % 5].running = clients[index % 5].told.clone();
            clients[index % 5].beat(&mut world);
            check_owners(&world, &clients);
        }
        assert_eq!(world.group.state_name(), "Stable");
        let total =
            |count: fn(&Tasks) -> usize| clients.iter().map(|it| count(&it.running)).sum::<usize>();
        assert_eq!(
            [total(|it| it.active.len()), total(|it| it.standby.len())],
            [6, 6]
        );
        world.reload();
        let beat = Heartbeat::new(&clients[0].request(), &RequestContext::default()).unwrap();
        assert_eq!(
            world.turn(|group, turn| group.heartbeat(&beat, turn).is_ok()),
            (true, 0)
        );
    });
}

#[test]
fn the_first_assignment_waits_and_the_size_is_limited() {
    let mut world = World::new();
    world.config.defaults.streams.max_size = 2;
    let mut clients = [0, 1, 2].map(|id| Client {
        id,
        ..Client::default()
    });
    clients[0].beat(&mut world);
    world.now_ms += 2_999;
    clients[1].beat(&mut world);
    assert_eq!(
        world.send(&clients[2].request()),
        Err(ErrorCode::GROUP_MAX_SIZE_REACHED)
    );
    let response = world.send(&clients[0].request()).unwrap();
    assert_eq!(
        (
            response.status.unwrap()[0].status_code,
            response.member_epoch
        ),
        (5, 1)
    );
    world.now_ms += 1;
    clients[0].beat(&mut world);
    assert_eq!(
        (clients[0].told.active.len(), clients[0].told.standby.len()),
        (3, 3)
    );
}

#[test]
fn endpoints_are_sent_once_after_each_change_even_across_a_reload() {
    let mut world = World::new();
    let mut client = Client::default();
    client.beat(&mut world);
    let mut endpoint_information_epoch = 0;
    let mut sent = |world: &mut World, client: &Client| {
        let request = StreamsGroupHeartbeatRequest {
            endpoint_information_epoch,
            ..client.request()
        };
        let response = world.send(&request).unwrap();
        endpoint_information_epoch = response.endpoint_information_epoch;
        response.partitions_by_user_endpoint.map(|it| it.len())
    };
    assert_eq!(sent(&mut world, &client), Some(1));
    assert_eq!(sent(&mut world, &client), None);
    Client {
        id: 1,
        ..Client::default()
    }
    .beat(&mut world);
    assert_eq!(sent(&mut world, &client), Some(2));
    world.now_ms += 3_000;
    client.beat(&mut world);
    assert_eq!(sent(&mut world, &client), Some(2));
    world.reload();
    assert_eq!(sent(&mut world, &client), None);
}

#[test]
fn the_metadata_of_the_members_is_limited() {
    let mut world = World::new();
    world.config.group_bytes_max = 10_000;
    let request = |id, rack_bytes| StreamsGroupHeartbeatRequest {
        rack_id: Some("r".repeat(rack_bytes).into()),
        ..Client {
            id,
            ..Client::default()
        }
        .request()
    };
    let full = Err(ErrorCode::GROUP_MAX_SIZE_REACHED);
    world.send(&request(0, 6_000)).unwrap();
    assert_eq!(world.send(&request(1, 6_000)), full);
    world.send(&request(1, 1)).unwrap();
    assert_eq!(world.send(&request(1, 6_000)), full);
    // A lower limit does not affect the existing members.
    world.config.group_bytes_max = 1;
    world.reload();
    world.send(&request(0, 6_000)).unwrap();
}

#[test]
fn a_long_subtopology_id_is_rejected() {
    let join = |bytes| {
        let mut request = Client::default().request();
        let subtopology = &mut request.topology.as_mut().unwrap().subtopologies[0];
        subtopology.subtopology_id = "0".repeat(bytes).into();
        World::new().send(&request).err()
    };
    assert_eq!(join(64), None);
    assert_eq!(join(65), Some(ErrorCode::STREAMS_INVALID_TOPOLOGY));
}

/// A topology whose subtopologies each read `topics` topics of their own.
fn topology_of(subtopologies: usize, topics: usize, name_bytes: usize) -> SentTopology {
    let subtopology = |index: usize| Subtopology {
        subtopology_id: index.to_string().into(),
        source_topics: (index * topics..(index + 1) * topics)
            .map(|number| format!("{number:0name_bytes$}").into())
            .collect(),
        ..Default::default()
    };
    SentTopology {
        subtopologies: (0..subtopologies).map(subtopology).collect(),
        ..Default::default()
    }
}

#[test]
fn a_topology_is_rejected_only_past_its_limits() {
    let rejected = Some(ErrorCode::STREAMS_INVALID_TOPOLOGY);
    for (subtopologies, topics, name_bytes, expected) in [
        (1_000, 10, 5, None),
        (1_001, 1, 5, rejected),
        (1, 10_001, 5, rejected),
        (1, 5_000, 200, None),
        (1, 5_000, 210, rejected),
    ] {
        let request = StreamsGroupHeartbeatRequest {
            topology: Some(topology_of(subtopologies, topics, name_bytes)),
            ..Client::default().request()
        };
        let mut world = World::new();
        world.config.group_bytes_max = usize::MAX;
        let error = world.send(&request).err();
        assert_eq!(error, expected, "{subtopologies} {topics} {name_bytes}");
    }
}

#[test]
fn a_group_with_too_many_tasks_is_not_ready_and_names_the_limit() {
    let topology = Topology::from_request(&topology_of(1, 1, 1)).unwrap();
    let layout = |partitions| Layout::new(&topology, [("0".into(), partitions)].into());
    layout(50_000).unwrap();
    let reason = layout(50_001).unwrap_err().to_string();
    assert!(reason.ends_with("the limit is 50000"), "{reason}");
}

#[test]
fn an_endpoint_lists_a_repeated_source_topic_once() {
    let mut world = World::new();
    world
        .config
        .defaults
        .streams
        .settings
        .initial_rebalance_delay_ms = 0;
    let mut request = Client::default().request();
    request.topology.as_mut().unwrap().subtopologies[0].source_topics = vec!["in".into(); 3];
    let endpoints = world.send(&request).unwrap().partitions_by_user_endpoint;
    let topics = endpoints.unwrap().remove(0).active_partitions;
    let counts = Vec::from_iter(topics.iter().map(|it| it.partitions.len()));
    assert_eq!(counts, [6]);
}
