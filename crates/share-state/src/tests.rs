//! Properties of merging, replay and pruning, checked against a model that stores each offset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tarn_coordinator::{CoordinatorRecord, LoadedRecord, Shard};
use tarn_metadata::group_config::{GroupDefaults, ShareCoordinatorDefaults};
use tarn_wire::messages::{DeleteShareGroupStateRequest, InitializeShareGroupStateRequest};
use tarn_wire::{ErrorCode, Str, Uuid, decode_exact, encode_body};

use crate::api::{Item, StateRequest};
use crate::batches::{Batch, merge};
use crate::lane::{IN_FLIGHT_MAX, Lane};
use crate::records;
use crate::shard::{Host, StateShard};
use crate::state::{BATCHES_MAX, Change, Key, Progress, State};

const INTERVAL_MS: i32 = 1_000;

#[derive(Default)]
struct Broker {
    log_start: AtomicI64,
    topic_deleted: AtomicBool,
}

impl Host for Broker {
    fn has_topic(&self, _: &Uuid) -> bool {
        !self.topic_deleted.load(Relaxed)
    }

    fn prune(&self, _: i32, offset: i64) {
        self.log_start.fetch_max(offset, Relaxed);
    }
}

struct World {
    broker: Arc<Broker>,
    log: Vec<LoadedRecord>,
    shard: StateShard,
    now_ms: i64,
}

fn load(broker: &Arc<Broker>, log: &[LoadedRecord], now_ms: i64) -> StateShard {
    let config = ShareCoordinatorDefaults {
        updates_per_snapshot: 3,
        prune_interval_ms: INTERVAL_MS,
        cold_snapshot_interval_ms: INTERVAL_MS,
        ..GroupDefaults::default().share_coordinator
    };
    let mut shard = StateShard::new(0, config, Arc::default(), broker.clone());
    for record in &log[broker.log_start.load(Relaxed) as usize..] {
        shard.replay(record.clone()).unwrap();
    }
    shard.loaded(now_ms);
    shard
}

impl World {
    fn new() -> World {
        let broker = Arc::default();
        World {
            shard: load(&broker, &[], 0),
            broker,
            log: Vec::new(),
            now_ms: 0,
        }
    }

    fn append(&mut self, record: CoordinatorRecord) {
        let record = LoadedRecord {
            offset: self.log.len() as i64,
            timestamp_ms: self.now_ms,
            key: record.key,
            value: record.value,
            producer: None,
        };
        self.shard.replay(record.clone()).unwrap();
        self.log.push(record);
    }

    fn change(&mut self, key: &Key, change: Change) {
        self.append(self.shard.record(key, change, self.now_ms).unwrap());
    }

    /// Applies a request of a group coordinator for `key(0)`, as received from another broker.
    fn request<R: StateRequest>(&mut self, start: i64, planned_ms: i64) -> Result<(), ErrorCode> {
        let item = Item {
            topic_id: key(0).topic_id,
            partition: 0,
            state_epoch: 1,
            progress: progress(-1, start, Vec::new()),
            planned_ms: Some(planned_ms),
        };
        let sent = encode_body(&R::from_items(key(0).group, &[item]), 0).unwrap();
        let received: R = decode_exact(sent.to_bytes().unwrap(), 0).unwrap();
        let (item, state) = (received.items().remove(0), self.shard.state(&key(0)));
        if let (Some(change), _) = R::OPERATION.decide(item, state, self.now_ms)? {
            self.change(&key(0), change);
        }
        Ok(())
    }

    fn tick(&mut self) {
        self.now_ms += i64::from(INTERVAL_MS);
        for record in self.shard.on_deadline(self.now_ms).records {
            self.append(record);
        }
        self.shard.follow_up().unwrap()();
    }
}

fn key(partition: i32) -> Key {
    Key {
        group: "a:b".into(),
        topic_id: Uuid([7; 16]),
        partition,
    }
}

fn initialized(state_epoch: i32, start_offset: i64) -> State {
    match State::initialize(None, start_offset, state_epoch, None, 0) {
        Ok(Some(Change::Snapshot(state))) => state,
        other => panic!("{other:?}"),
    }
}

fn progress(leader_epoch: i32, start_offset: i64, batches: Vec<Batch>) -> Progress {
    Progress {
        leader_epoch,
        start_offset,
        complete: 0,
        batches,
    }
}

fn batches() -> impl Strategy<Value = Vec<Batch>> {
    let batch =
        (0..60i64, 0..12i64, 0..3i16, 0..3i8).prop_map(|(first, more, count, state)| Batch {
            first,
            last: first + more,
            count,
            state: state * 2,
        });
    vec(batch, 0..8)
}

/// The winning delivery count and state of each offset.
fn offsets(batches: &[Batch], start_offset: i64) -> BTreeMap<i64, (i16, i8)> {
    let mut offsets = BTreeMap::new();
    for it in batches {
        for offset in it.first.max(start_offset)..=it.last {
            let best = offsets.entry(offset).or_insert((it.count, it.state));
            *best = (it.count, it.state).max(*best);
        }
    }
    offsets
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(932), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn merging_keeps_the_winner_of_each_offset_in_the_fewest_batches(
        input in batches(), start in -1..40i64,
    ) {
        let merged = merge(input.clone(), start);
        prop_assert_eq!(offsets(&merged, -1), offsets(&input, start));
        for pair in merged.windows(2) {
            let (a, b) = (pair[0], pair[1]);
            let differs = (a.count, a.state) != (b.count, b.state);
            prop_assert!(a.last + 1 < b.first || a.last < b.first && differs);
        }
    }

    #[test]
    fn a_pruned_log_replays_to_the_same_state_and_stays_short(
        steps in vec((0..10u8, 0..3i32, -1..40i64, batches()), 0..60),
    ) {
        let mut world = World::new();
        let mut model: BTreeMap<i32, (i64, Vec<Batch>)> = BTreeMap::new();
        for (epoch, (kind, partition, start, batches)) in (1..).zip(steps) {
            let key = key(partition);
            match (kind, world.shard.state(&key)) {
                (0, _) => world.tick(),
                (1, Some(_)) => {
                    world.change(&key, Change::Delete);
                    model.remove(&partition);
                }
                (3.., Some(state)) => {
                    let write = state.write(-1, progress(-1, start, batches.clone()));
                    world.change(&key, write.unwrap());
                    let expected = model.get_mut(&partition).unwrap();
                    expected.0 = expected.0.max(start);
                    expected.1.extend(batches);
                }
                (_, state) => {
                    let change = State::initialize(state, start, epoch, None, world.now_ms);
                    world.change(&key, change.unwrap().unwrap());
                    model.insert(partition, (start, Vec::new()));
                }
            }
            let reloaded = load(&world.broker, &world.log, world.now_ms);
            for partition in 0..3 {
                let state = world.shard.state(&self::key(partition));
                prop_assert_eq!(reloaded.state(&self::key(partition)), state);
                let found = state.map(|it| &it.progress);
                prop_assert_eq!(
                    found.map(|it| (it.start_offset, offsets(&it.batches, -1))),
                    model.get(&partition).map(|(start, all)| (*start, offsets(all, *start)))
                );
            }
        }
        world.tick();
        let length = world.log.len();
        prop_assert!(length - world.broker.log_start.load(Relaxed) as usize <= 2 * model.len());
        world.tick();
        prop_assert_eq!(world.log.len(), length, "an idle shard writes nothing");
    }

    #[test]
    fn a_damaged_record_is_rejected_or_read_without_a_panic(
        input in batches(), damage in vec((any::<usize>(), any::<u8>()), 1..6), cut in 0..3usize,
    ) {
        let mut world = World::new();
        let state = initialized(1, 0);
        let update = state.write(-1, progress(0, 0, input.clone())).unwrap();
        for change in [state.snapshot(Some(progress(0, 0, input)), 0), update] {
            let record = records::encode(&key(0), &change).unwrap();
            let parsed = records::parse(record.key.clone(), record.value.clone());
            prop_assert_eq!(parsed, Ok((key(0), change)));
            let mut value = record.value.unwrap().to_vec();
            value.truncate(value.len() - cut);
            for (at, byte) in &damage {
                let at = at % value.len();
                value[at] = *byte;
            }
            let value = Some(Bytes::from(value));
            if records::parse(record.key.clone(), value.clone()).is_ok() {
                world.append(CoordinatorRecord { key: record.key, value });
            }
        }
        let mut stored = world.shard.state(&key(0)).into_iter().flat_map(|it| &it.progress.batches);
        prop_assert!(stored.all(Batch::is_valid));
    }
}

#[test]
fn old_epochs_are_fenced() {
    let mut state = initialized(5, 10);
    let Ok(Some(Change::Update { progress: read, .. })) = state.read(3) else {
        panic!("a new leader epoch is stored");
    };
    state.apply(read);
    assert_eq!((state.read(3), state.read(-1)), (Ok(None), Ok(None)));
    assert_eq!(state.read(2), Err(ErrorCode::FENCED_LEADER_EPOCH));
    let write = |epoch, leader| state.write(epoch, progress(leader, 10, Vec::new())).err();
    assert_eq!(write(5, 2), Some(ErrorCode::FENCED_LEADER_EPOCH));
    assert_eq!(write(4, 3), Some(ErrorCode::FENCED_STATE_EPOCH));
    assert_eq!(write(5, 3), None);
    let initialize = |epoch, start| State::initialize(Some(&state), start, epoch, None, 0);
    assert_eq!(initialize(4, 0), Err(ErrorCode::FENCED_STATE_EPOCH));
    assert_eq!(initialize(5, -1), Ok(None), "a delayed duplicate");
    for (epoch, start) in [(5, 2), (6, -1)] {
        let Ok(Some(Change::Snapshot(next))) = initialize(epoch, start) else {
            panic!("epoch {epoch} replaces the state");
        };
        let next = next.progress;
        assert_eq!((next.start_offset, next.leader_epoch), (start, -1));
    }
}

#[test]
fn delayed_requests_of_a_group_coordinator_do_not_change_newer_state() {
    let initialize = World::request::<InitializeShareGroupStateRequest>;
    let delete = World::request::<DeleteShareGroupStateRequest>;
    let mut world = World::new();
    initialize(&mut world, 0, 10).unwrap();
    // One job deletes the old state and creates the new one.
    delete(&mut world, -1, 20).unwrap();
    initialize(&mut world, 5, 20).unwrap();
    let state = world.shard.state(&key(0)).unwrap();
    let write = state.write(-1, progress(-1, 9, Vec::new())).unwrap();
    world.change(&key(0), write);
    world.tick();
    world.shard = load(&world.broker, &world.log, world.now_ms);
    for planned_ms in [19, 20] {
        let result = delete(&mut world, -1, planned_ms);
        assert_eq!(result, Err(ErrorCode::FENCED_STATE_EPOCH));
    }
    initialize(&mut world, 5, 20).unwrap();
    assert_eq!(world.shard.state(&key(0)).unwrap().progress.start_offset, 9);
    delete(&mut world, -1, 21).unwrap();
    assert_eq!(world.shard.state(&key(0)), None);
}

#[test]
fn a_leader_cannot_write_the_progress_of_deleted_state_to_new_state() {
    let mut state = initialized(2, 0);
    let write = |state: &State, epoch| state.write(epoch, progress(3, 100, Vec::new())).err();
    let fenced = Some(ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!([write(&state, 2), write(&state, 7)], [fenced; 2]);
    let Ok(Some(Change::Update { progress: read, .. })) = state.read(3) else {
        panic!("a new leader epoch is stored");
    };
    state.apply(read);
    assert_eq!([write(&state, 2), write(&state, 7)], [None, fenced]);
}

#[test]
fn a_full_state_accepts_only_writes_that_make_room() {
    let single = |at: i64| Batch {
        first: 2 * at,
        last: 2 * at,
        count: 1,
        state: 2,
    };
    let (mut state, full) = (initialized(1, 0), BATCHES_MAX as i64);
    state.apply(progress(0, 0, (0..full).map(single).collect()));
    let write = |start| state.write(1, progress(0, start, vec![single(full)])).err();
    assert_eq!(write(0), Some(ErrorCode::INVALID_REQUEST));
    assert_eq!(write(1), None);
}

#[test]
fn the_cleanup_removes_only_old_state_of_a_missing_topic() {
    let mut world = World::new();
    world.change(&key(0), Change::Snapshot(initialized(1, 0)));
    world.change(&key(1), initialized(1, 0).snapshot(None, 1));
    world.broker.topic_deleted.store(true, Relaxed);
    world.tick();
    let is_kept = |partition| world.shard.state(&key(partition)).is_some();
    assert_eq!((is_kept(0), is_kept(1)), (false, true));
}

#[test]
fn a_coordinator_key_has_a_group_a_topic_id_and_a_partition() {
    assert_eq!(key(3).to_string(), "a:b:BwcHBwcHBwcHBwcHBwcHBw:3");
    assert_eq!(Key::parse(&key(3).to_string()), Some(key(3)));
    for bad in [
        "",
        "a",
        "a:b:3",
        ":BwcHBwcHBwcHBwcHBwcHBw:3",
        "a:BwcHBwcHBwcHBwcHBwcHBw:x",
    ] {
        assert_eq!(Key::parse(bad), None, "{bad}");
    }
}

#[tokio::test]
async fn requests_beyond_the_window_are_combined_by_group() {
    let (lane, sizes) = (Arc::new(Lane::default()), Arc::new(Mutex::new(Vec::new())));
    let (open, gate) = tokio::sync::watch::channel(false);
    let first = (0..IN_FLIGHT_MAX as i32).map(|partition| ("a", partition));
    let mut calls = tokio::task::JoinSet::new();
    for (group, partition) in first.chain([("a", 0), ("b", 1), ("a", 1), ("a", 0), ("a", 2)]) {
        let (lane, sizes, gate) = (lane.clone(), sizes.clone(), gate.clone());
        let send = move |group: Str, items: Vec<Item>| {
            sizes.lock().push((group.to_string(), items.len()));
            let mut gate = gate.clone();
            async move {
                gate.wait_for(|it| *it).await.unwrap();
                let answer = |it: &Item| (it.topic_id, it.partition, Err(ErrorCode::NONE));
                items.iter().map(answer).collect()
            }
        };
        let item = Item {
            topic_id: Uuid([7; 16]),
            partition,
            state_epoch: 1,
            progress: progress(0, 0, Vec::new()),
            planned_ms: None,
        };
        calls.spawn(async move {
            let answers = lane.call(group.into(), vec![item], send).await;
            assert_eq!(Vec::from_iter(answers.iter().map(|it| it.1)), [partition]);
        });
        tokio::task::yield_now().await;
    }
    assert_eq!(sizes.lock().len(), IN_FLIGHT_MAX);
    open.send_replace(true);
    calls.join_all().await;
    let expected = [("a", 3), ("b", 1), ("a", 1)].map(|(group, size)| (group.to_owned(), size));
    assert_eq!(sizes.lock()[IN_FLIGHT_MAX..], expected);
}
