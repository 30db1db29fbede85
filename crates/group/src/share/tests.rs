//! Properties of the assignor, and of a group under random heartbeats, jobs and reloads.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tarn_metadata::Image;
use tarn_wire::{ErrorCode, Str, Uuid};

use super::assignor::{Subscriber, assign};
use super::*;
use crate::config::GroupConfig;
use crate::managed::test_metadata::add_partition;

fn name(topic: u8) -> Str {
    format!("t{topic}").into()
}

fn id(topic: u8) -> Uuid {
    Uuid([topic + 1; 16])
}

fn topics(counts: &[i32]) -> BTreeMap<Str, Assignment> {
    let topic =
        |(topic, count): (u8, &i32)| (name(topic), (0..*count).map(|it| (id(topic), it)).collect());
    (0..).zip(counts).map(topic).collect()
}

fn run(subscribed: &[BTreeSet<Str>], previous: &[Assignment], counts: &[i32]) -> Vec<Assignment> {
    let none = Assignment::new();
    let members = subscribed
        .iter()
        .enumerate()
        .map(|(at, topics)| Subscriber {
            topics,
            previous: previous.get(at).unwrap_or(&none),
        });
    assign(&Vec::from_iter(members), &topics(counts))
}

fn spread(loads: impl Iterator<Item = usize> + Clone) -> usize {
    loads.clone().max().unwrap_or(0) - loads.min().unwrap_or(0)
}

/// A group with its log, its cluster and a model of the share coordinators.
struct World {
    group: ShareGroup,
    stored: Stored,
    image: Image,
    config: GroupConfig,
    now_ms: i64,
    job: Option<Job>,
    states: ByPartition<i64>,
}

impl World {
    fn new() -> World {
        let mut world = World {
            group: ShareGroup::new(),
            stored: Stored::default(),
            image: Image::default(),
            config: GroupConfig::default(),
            now_ms: 1_000_000,
            job: None,
            states: ByPartition::new(),
        };
        (0..2).for_each(|topic| world.grow(topic));
        world
    }

    fn grow(&mut self, topic: u8) {
        add_partition(&mut self.image, name(topic), id(topic));
    }

    fn turn<R>(&mut self, decide: impl FnOnce(&mut ShareGroup, &mut Turn<'_>) -> R) -> R {
        self.now_ms += 2_000;
        let mut turn = Turn {
            group_id: &"g".into(),
            now_ms: self.now_ms,
            image: &self.image,
            topics_changed_at: self.image.offset(),
            config: &self.config,
            records: Vec::new(),
        };
        let result = decide(&mut self.group, &mut turn);
        turn.records.iter().for_each(|it| self.stored.apply(it));
        result
    }

    /// Joins if the member is unknown.
    fn beat(&mut self, member: u8, epoch: Option<i32>, topics: &[u8]) -> Result<(), ErrorCode> {
        let known = self.group.members.get(&name(member)).map(|it| it.epoch);
        let beat = Heartbeat {
            member_id: name(member),
            epoch: epoch.or(known).unwrap_or(JOIN_EPOCH),
            topics: Some(topics.iter().copied().map(name).collect()),
            ..Heartbeat::default()
        };
        let reply = self.turn(|group, turn| group.heartbeat(beat, turn));
        if let Some(job) = reply.map_err(|it| it.code)?.job {
            assert!(self.job.replace(job).is_none(), "one job at a time");
        }
        Ok(())
    }

    fn complete(&mut self, succeeds: bool) {
        let Some(job) = self.job.take() else { return };
        let (mut failures, code) = (Failures::default(), ErrorCode::COORDINATOR_NOT_AVAILABLE);
        if succeeds {
            self.states.retain(|it, _| !job.delete.contains(it));
            for (it, offset) in &job.initialize {
                if job.replaces || !self.states.contains_key(it) {
                    self.states.insert(*it, *offset);
                }
            }
        } else {
            failures.delete = job.delete.iter().map(|it| (it.0, code)).collect();
            failures.initialize = job.initialize.keys().map(|it| (*it, code)).collect();
        }
        self.turn(|group, turn| group.finish(job, &failures, turn))
            .unwrap();
    }

    fn reloaded(&mut self) -> ShareGroup {
        let stored = self.stored.clone();
        self.turn(|_, turn| ShareGroup::restore(&stored, turn))
    }

    fn step(&mut self, kind: u8, member: u8, topics: &[u8]) {
        match kind {
            0 => self.grow(member % 3),
            1 => drop(self.beat(member, Some(LEAVE_EPOCH), &[])),
            2 => self.complete(false),
            3 | 4 => self.complete(true),
            5 => (self.group, self.job) = (self.reloaded(), None),
            6 => {
                self.now_ms += 100_000;
                self.turn(|group, turn| group.on_deadline(turn));
                assert_eq!(self.group.state_name(), "Empty");
                if self.job.is_none() {
                    let ids = &self.group.topics.ids() & &[id(member % 2)].into();
                    self.job = Some(self.turn(|group, turn| group.topics.delete(&ids, turn)));
                }
            }
            _ => self.beat(member, None, topics).unwrap(),
        }
    }
}

fn durable(group: &ShareGroup) -> String {
    let topics = &group.topics;
    let epochs = (
        group.epoch,
        group.metadata_hash,
        group.target_epoch,
        group.target_ms,
    );
    let topics = (&topics.initializing, &topics.initialized, &topics.deleting);
    format!("{epochs:?} {topics:?} {:?}", group.members)
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(932), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn every_partition_has_a_member_and_every_member_a_partition(
        counts in vec(1..8i32, 3), subscribed in vec(btree_set(0..3u8, 1..3), 1..12),
    ) {
        let subscribed = subscribed.iter().map(|it| it.iter().copied().map(name).collect());
        let subscribed: Vec<BTreeSet<Str>> = subscribed.collect();
        let (result, all) = (run(&subscribed, &[], &counts), topics(&counts));
        let mut wanted = Assignment::new();
        for (topics, assigned) in subscribed.iter().zip(&result) {
            let own: Assignment = topics.iter().flat_map(|it| all[it].clone()).collect();
            prop_assert!(!assigned.is_empty() && assigned.is_subset(&own));
            wanted.extend(own);
        }
        prop_assert_eq!(Assignment::from_iter(result.iter().flatten().copied()), wanted);
        prop_assert_eq!(run(&subscribed, &result, &counts), result);
    }

    #[test]
    fn equal_subscriptions_are_balanced_and_a_new_member_moves_little(
        counts in vec(1..12i32, 2), members in 1..30usize,
    ) {
        let subscribed = vec![BTreeSet::from([name(0), name(1)]); members + 1];
        let before = run(&subscribed[1..], &[], &counts);
        let after = run(&subscribed, &before, &counts);
        prop_assert!(spread(after.iter().map(BTreeSet::len)) <= 1);
        let partitions = Vec::from_iter(topics(&counts).into_values().flatten());
        let sharing = |it| after.iter().filter(|assigned| assigned.contains(it)).count();
        prop_assert!(spread(partitions.iter().map(sharing)) <= 1);
        let pairs: usize = after.iter().map(BTreeSet::len).sum();
        prop_assert_eq!(pairs, partitions.len().max(members + 1));
        prop_assert!(before.iter().zip(&after).all(|(old, new)| new.is_subset(old)));
    }

    #[test]
    fn only_partitions_with_state_are_assigned_and_a_reload_changes_nothing(
        steps in vec((0..12u8, 0..4u8, vec(0..3u8, 1..3)), 0..50),
    ) {
        let mut world = World::new();
        for (kind, member, topics) in steps {
            world.step(kind, member, &topics);
            let reloaded = world.reloaded();
            prop_assert_eq!(durable(&reloaded), durable(&world.group));
            let mut assigned = world.group.members.values().flat_map(|it| &it.assigned);
            prop_assert!(assigned.all(|it| world.states.contains_key(it)));
            let known = world.group.topics.ids();
            prop_assert!(world.states.keys().all(|it| known.contains(&it.0)));
        }
        for _ in 0..3 {
            world.complete(true);
            (0..4).for_each(|member| world.beat(member, None, &[0, 1]).unwrap());
        }
        let assigned = world.group.members.values().flat_map(|it| it.assigned.clone());
        let counts = [0, 1].map(|it| world.image.topic(&name(it)).unwrap().partition_count());
        let all = Assignment::from_iter(topics(&counts).into_values().flatten());
        prop_assert_eq!(Assignment::from_iter(assigned), all);
        prop_assert!(world.job.is_none());
    }
}

#[test]
fn only_partitions_that_were_added_later_start_at_zero() {
    let mut world = World::new();
    world.grow(0);
    let offsets = ByPartition::from([((id(0), 0), 7)]);
    world.job = Some(world.turn(|group, turn| group.alter(offsets, turn)));
    world.complete(true);
    world.grow(0);
    for succeeds in [false, true] {
        world.group = world.reloaded();
        world.beat(0, None, &[0]).unwrap();
        world.complete(succeeds);
    }
    assert_eq!(
        Vec::from_iter(world.states.into_values()),
        [7, NO_OFFSET, 0]
    );
}

#[test]
fn lost_state_is_created_again_when_the_first_member_joins() {
    let mut world = World::new();
    for _ in 0..2 {
        world.states.clear();
        world.beat(0, None, &[0]).unwrap();
        world.complete(true);
        assert_eq!(world.states.len(), 1);
        world.beat(0, Some(LEAVE_EPOCH), &[]).unwrap();
    }
}

#[test]
fn a_job_from_before_a_reload_changes_nothing() {
    let mut world = World::new();
    world.beat(0, None, &[0]).unwrap();
    let job = world.job.take().unwrap();
    world.group = world.reloaded();
    let result = world.turn(|group, turn| group.finish(job, &Failures::default(), turn));
    assert_eq!(result, Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    assert!(world.group.topics.initialized.is_empty());
}

#[test]
fn the_limits_reject_a_member_and_change_nothing() {
    let mut world = World::new();
    world.config.defaults.share.max_size = 1;
    world.config.group_bytes_max = 2 * size_of::<Str>();
    world.beat(0, None, &[0]).unwrap();
    let (before, full) = (
        durable(&world.group),
        Err(ErrorCode::GROUP_MAX_SIZE_REACHED),
    );
    assert_eq!(world.beat(1, None, &[]), full);
    assert_eq!(world.beat(0, None, &[0, 1]), full);
    assert_eq!(durable(&world.group), before);
}
