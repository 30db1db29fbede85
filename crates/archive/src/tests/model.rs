//! Two replicas go through appends, transactions, deletions, truncations, compactions, kills and
//! leader changes, while uploads fail or are not committed, and objects are damaged. Every earlier
//! state must then be found on each disk and in the bucket, and a tiered log must never differ from
//! one that is not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use object_store::{ObjectStore, ObjectStoreExt};
use tarn_log::*;
use tarn_model::{Random, numbers};
use tarn_records::{BatchBuilder, EndTxnMarker, batches, end_transaction_marker};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition, now_ms};
use tarn_wire::Uuid;
use tokio::runtime::Runtime;

use super::faulty::FaultyStore;
use super::replica::{Replica, consume, read_all};
use crate::*;

const STEPS: usize = 70;
const OBJECT_BYTES: usize = 3_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Plain,
    Compacted,
    Tiered,
}

/// The batches that end in `offsets`.
fn within(bytes: &[u8], offsets: &Range<i64>) -> Vec<u8> {
    let all = batches(bytes).map(Result::unwrap);
    let wanted = all.filter(|it| offsets.contains(&it.header.last_offset()));
    wanted.flat_map(|it| it.bytes.to_vec()).collect()
}

/// The last value of each key that has one.
fn table(bytes: &[u8]) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut table = BTreeMap::new();
    for batch in batches(bytes) {
        for record in batch.unwrap().records(1 << 20).unwrap().map(Result::unwrap) {
            let key = record.key.unwrap().to_vec();
            match record.value {
                Some(value) => table.insert(key, value.to_vec()),
                None => table.remove(&key),
            };
        }
    }
    table
}

/// The log at one time.
struct State {
    time_ms: i64,
    offsets: Range<i64>,
    bytes: Vec<u8>,
}

struct World {
    kind: Kind,
    random: Random,
    runtime: Runtime,
    replicas: [Replica; 2],
    /// It gets the same changes, but is neither archived nor tiered.
    plain: Replica,
    leader: usize,
    epoch: LeaderEpoch,
    next_producer: i64,
    store: FaultyStore,
    folder: PartitionFolder,
    downloads: Arc<Downloads>,
    /// What the metadata says.
    committed: Option<ObjectId>,
    tier: Range<i64>,
    states: Vec<State>,
}

impl World {
    fn new(seed: u64, kind: Kind) -> World {
        let config = |segment_bytes| LogConfig {
            segment_bytes,
            roll_interval_ms: 0,
            compact: kind == Kind::Compacted,
            delete_retention_ms: 0,
            archive: Some("m".into()),
            local_retention: (kind == Kind::Tiered).then_some(LocalRetention { ms: -1, bytes: 1 }),
            ..LogConfig::default()
        };
        let (store, runtime) = (FaultyStore::new(seed), Runtime::new().unwrap());
        let bucket = Arc::new(Bucket::new("memory", Arc::new(store.clone()), "".into()));
        let plain = Replica::new(LogConfig::default());
        World {
            kind,
            random: Random(seed),
            replicas: [config(1_500), config(2_600)].map(Replica::new),
            downloads: Downloads::new(runtime.handle(), plain.root.path().into(), 1 << 20),
            plain,
            runtime,
            leader: 0,
            epoch: LeaderEpoch(0),
            next_producer: 0,
            store,
            folder: ArchiveFolder::named(&bucket, "a")
                .partition(TopicIdPartition::new(Uuid::ZERO, 0)),
            committed: None,
            tier: 0..0,
            states: Vec::new(),
        }
    }

    fn logs(&self) -> impl Iterator<Item = &Arc<PartitionLog>> {
        self.replicas.iter().chain([&self.plain]).map(|it| &it.log)
    }

    fn offset_in(&mut self, offsets: Range<i64>) -> i64 {
        offsets.start
            + self
                .random
                .below((offsets.end - offsets.start).max(1) as usize) as i64
    }

    fn append(&mut self) {
        let (open, mut origin) = (self.plain.log.open_transactions(), AppendOrigin::Client);
        let (mut builder, choice) = (BatchBuilder::new(), self.random.below(8));
        if choice == 0 && self.kind != Kind::Compacted {
            self.next_producer += 1;
            builder = builder.producer(self.next_producer, 0, 0).transactional();
        }
        for _ in 0..=self.random.below(3) {
            let value = vec![self.random.below(256) as u8; 1 + self.random.below(300)];
            let value = (self.random.below(5) > 0).then_some(&value[..]);
            builder.add(now_ms(), Some(&[self.random.below(12) as u8]), value, &[]);
        }
        let mut batch = builder.build().unwrap();
        if let Some(oldest) = open.first().filter(|_| choice >= 6) {
            let marker = EndTxnMarker {
                committed: self.random.below(3) == 0,
                coordinator_epoch: 0,
            };
            batch = end_transaction_marker(marker, oldest.producer_id, 0, now_ms()).unwrap();
            origin = AppendOrigin::Coordinator;
        }
        for log in self.logs() {
            log.append_as_leader(&mut batch.clone(), self.epoch, origin, now_ms())
                .unwrap();
            log.set_high_watermark(log.log_end_offset());
        }
    }

    fn delete_records(&mut self) {
        let log = self.plain.log.clone();
        let offset = self.offset_in(log.log_start_offset()..log.last_stable_offset() + 1);
        self.logs()
            .for_each(|it| _ = it.advance_log_start(offset).unwrap());
        self.tier.start = self.tier.start.max(offset);
    }

    /// Truncates committed records at the start of a batch that every disk has uncompacted.
    fn truncate(&mut self) {
        let floor = self
            .logs()
            .map(|it| it.local_start_offset().max(it.compaction_bound()));
        let (floor, bytes) = (floor.max().unwrap(), read_all(&self.plain.log));
        let bases = batches(&bytes).map(|it| it.unwrap().header.base_offset);
        let bases = Vec::from_iter(bases.filter(|it| *it > floor));
        let Some(&offset) = bases.get(self.random.below(bases.len() + 1)) else {
            return;
        };
        for log in self.logs() {
            assert_eq!(log.truncate_to(offset).unwrap(), offset);
            // No two replicas truncate at the same time.
            std::thread::sleep(Duration::from_millis(2));
        }
        self.tier.end = self.tier.end.min(offset);
        self.publish();
        self.epoch.0 += 1;
    }

    fn manifest(&self) -> Result<Manifest, ArchiveError> {
        let read = self
            .committed
            .map(|id| self.runtime.block_on(self.folder.manifest(id)));
        read.unwrap_or_else(|| Ok(Manifest::default()))
    }

    /// Tells the logs what the metadata says.
    fn publish(&self) {
        let Some(id) = self.committed.filter(|_| self.kind == Kind::Tiered) else {
            return;
        };
        let remote = RemoteLog {
            offsets: self.tier.clone(),
            epochs: Vec::new(),
            bytes: 0,
            timestamps: Vec::new(),
            awaits_backfill: false,
            reader: Some(
                self.downloads
                    .reader(self.folder.clone(), id, Arc::new(|| ())),
            ),
        };
        for replica in &self.replicas {
            replica
                .log
                .set_remote(Some(remote.clone()).filter(|it| !it.offsets.is_empty()));
        }
    }

    /// A leader that `is_deposed` stores its manifest, but cannot commit it.
    fn upload(&mut self, bytes_max: u64, is_deposed: bool) -> Result<(), ArchiveError> {
        let id = ObjectId::new(self.committed.map_or(1, |it| it.sequence + 1));
        let log = self.replicas[self.leader].log.clone();
        let upload = Upload {
            buffers: UploadBuffers::new(OBJECT_BYTES),
            folder: self.folder.clone(),
            log: log.clone(),
            sequence: id.sequence,
            keeps_history: true,
            erases_below: None,
            replaces: false,
            bytes_max,
            now_ms: now_ms(),
        };
        if self.kind == Kind::Compacted && self.random.below(3) == 0 {
            // The log changes after the upload has begun.
            std::thread::sleep(Duration::from_millis(2));
            (0..10).for_each(|_| self.append());
            log.flush().unwrap();
            log.clean(1 << 20, now_ms(), &mut |_| true).unwrap();
        }
        let (generation, uploaded) = (
            log.generation(),
            self.runtime
                .block_on(upload.run(self.manifest()?, &mut Vec::new()))?,
        );
        self.runtime
            .block_on(self.folder.put_manifest(id, &uploaded.manifest))?;
        if is_deposed {
            return Ok(());
        }
        let start = log.log_start_offset();
        self.tier = start..uploaded.tier_end(&self.tier, start);
        self.committed = Some(id);
        self.publish();
        if uploaded.is_compared && log.evict(generation, i64::MAX, TimeMs(now_ms()))? {
            let follower = &self.replicas[1 - self.leader].log;
            follower.advance_local_start(log.local_start_offset())?;
        }
        let mut manifests = self.runtime.block_on(self.folder.manifest_ids())?;
        manifests.retain(|other| *other != id);
        let stored = self.runtime.block_on(self.folder.object_sizes())?;
        let needed = uploaded.manifest.ids();
        let garbage = Vec::from_iter(stored.into_keys().filter(|id| !needed.contains(id)));
        self.runtime
            .block_on(self.folder.release(&manifests, &garbage))
    }

    /// Removes an object or a manifest, or changes it, and then puts it back.
    fn damage(&mut self) {
        let (store, manifest) = (self.store.inner.clone(), self.manifest().unwrap());
        let objects = Vec::from_iter(manifest.current.iter().filter(|it| it.bytes > 0));
        let object = objects.get(self.random.below(objects.len() + 1));
        let Some(id) = object.map(|it| it.id).or(self.committed) else {
            return;
        };
        let all = self.runtime.block_on(store.list(None).collect::<Vec<_>>());
        let mut paths = all.into_iter().map(|it| it.unwrap().location);
        let path = paths.find(|it| it.as_ref().contains(&id.file_name("")));
        let path = &path.unwrap();
        let get = async { store.get(path).await.unwrap().bytes().await };
        let original = self.runtime.block_on(get).unwrap();
        let put = |bytes: Vec<u8>| {
            self.runtime
                .block_on(store.put(path, bytes.into()))
                .unwrap()
        };
        let (mut bytes, at) = (original.to_vec(), self.random.below(original.len()));
        let is_missing = self.random.below(3) == 0;
        match self.random.below(2) == 0 {
            true => bytes[at] ^= 1 << self.random.below(8),
            false => bytes.truncate(at),
        }
        put(bytes);
        if is_missing {
            self.runtime.block_on(store.delete(path)).unwrap();
        }
        let error = match object {
            Some(object) => self.runtime.block_on(self.folder.object(object)).err(),
            None => self.manifest().err(),
        };
        match error {
            Some(ArchiveError::Missing(_)) if is_missing => {}
            Some(ArchiveError::Corrupt { .. }) if !is_missing => {}
            other => panic!("{path}: {other:?}"),
        }
        put(original.to_vec());
    }

    fn note_state(&mut self) {
        // Each removal gets a millisecond of its own, so without syncs they run ahead of the clock.
        let mut newest_ms = now_ms();
        for log in self.logs() {
            log.dir_state().removals().for_each(|_, all| {
                newest_ms = all.iter().fold(newest_ms, |ms, it| ms.max(it.time_ms));
            });
        }
        std::thread::sleep(Duration::from_millis(
            (newest_ms - now_ms()).max(0) as u64 + 3,
        ));
        let log = &self.plain.log;
        self.states.push(State {
            time_ms: now_ms(),
            offsets: log.log_start_offset()..log.log_end_offset(),
            bytes: read_all(log),
        });
        std::thread::sleep(Duration::from_millis(3));
    }

    fn step(&mut self) {
        match self.random.below(17) {
            0..=4 => (0..=self.random.below(10)).for_each(|_| self.append()),
            5 if self.kind != Kind::Compacted => self.delete_records(),
            5 | 6 if self.kind == Kind::Compacted => {
                let log = &self.replicas[self.random.below(2)].log;
                log.flush().unwrap();
                log.clean(1 << 20, now_ms(), &mut |_| true).unwrap();
            }
            7 => self.truncate(),
            8 => (self.leader, self.epoch.0) = (1 - self.leader, self.epoch.0 + 1),
            9 => {
                self.replicas[self.random.below(2)].kill_and_restart();
                self.publish();
            }
            10..=12 => {
                self.store.faults.lock().percent = self.random.pick([0, 0, 10, 60]);
                let bytes_max = self.random.pick([2_000, u64::MAX, u64::MAX]);
                let is_deposed = self.random.below(5) == 0;
                match self.upload(bytes_max, is_deposed) {
                    Ok(()) | Err(ArchiveError::Request(_)) => {}
                    Err(error) => panic!("{error}"),
                }
                self.store.faults.lock().percent = 0;
            }
            13 => self.runtime.block_on(self.store.apply_late_writes()),
            14 => self.damage(),
            _ => self.note_state(),
        }
    }

    fn check_readers(&self) {
        let (plain, log) = (&self.plain.log, &self.replicas[self.leader].log);
        let offsets = plain.log_start_offset()..plain.log_end_offset();
        assert_eq!(log.log_start_offset(), offsets.start);
        assert!(read_all(log) == read_all(plain));
        let markers = |all: Vec<AbortedTxn>| {
            BTreeSet::from_iter(all.iter().map(|it| (it.producer_id, it.last_offset)))
        };
        // An abort matters to a reader only if it has records there.
        let bytes = read_all(plain);
        let data = batches(&bytes)
            .map(|it| it.unwrap().header)
            .filter(|it| !it.is_control());
        let producers = BTreeSet::from_iter(data.map(|it| it.producer_id));
        let found = [
            consume(log).map(|(_, aborted)| aborted),
            plain.aborted_transactions(offsets),
        ];
        let [found, expected] = found.map(|it| {
            Vec::from_iter(
                markers(it.unwrap())
                    .into_iter()
                    .filter(|it| producers.contains(&it.0)),
            )
        });
        assert_eq!(found, expected);
    }

    fn assert_same(&self, found: &[u8], state: &State, place: &str) {
        let is_same = match self.kind {
            Kind::Compacted => table(found) == table(&state.bytes),
            _ => found == state.bytes,
        };
        assert!(
            is_same,
            "{place} differs at {} in {:?}",
            state.time_ms, state.offsets
        );
    }

    fn check_states(&self) {
        let manifest = self.manifest().unwrap();
        for state in self.states.iter().filter(|it| !it.offsets.is_empty()) {
            let objects = manifest.at(state.time_ms, state.offsets.clone());
            let mut bytes = Vec::new();
            for object in objects.unwrap_or_else(|at| panic!("no offset {at} at {}", state.time_ms))
            {
                let all = self.runtime.block_on(self.folder.object(&object)).unwrap();
                bytes.extend(within(&within(&all, &object.offsets), &state.offsets));
            }
            self.assert_same(&bytes, state, "the bucket");
            for replica in self.replicas.iter().filter(|_| self.kind != Kind::Tiered) {
                let view = replica
                    .log
                    .view(TimeMs(state.time_ms), state.offsets.start)
                    .unwrap();
                let offsets = state.offsets.clone();
                let mut bytes = vec![0; view.read_size(offsets.clone(), usize::MAX).unwrap()];
                let read = view.read(offsets, &mut bytes, &mut |_| Ok(())).unwrap();
                assert_eq!(read, bytes.len());
                self.assert_same(&bytes, state, "a disk");
            }
        }
        let stored = self.runtime.block_on(self.store.inner.list(None).count());
        assert_eq!(
            stored,
            manifest.ids().len() + 1,
            "the sweep has left garbage"
        );
    }
}

#[test]
fn every_state_is_restored_from_the_disks_and_from_a_faulty_bucket() {
    let seeds = numbers("TARN_ARCHIVE_SEEDS").map_or(15, |it| it[0]);
    let mut evictions = 0;
    // Seed 47 truncates the marker of a transaction whose records are remote.
    let first = numbers("TARN_ARCHIVE_FIRST_SEED").map_or(33, |it| it[0]);
    for seed in first..first + seeds {
        let kind = [Kind::Plain, Kind::Compacted, Kind::Tiered][seed as usize % 3];
        println!("seed {seed}: {kind:?}");
        let mut world = World::new(seed, kind);
        for _ in 0..STEPS {
            world.step();
            if kind == Kind::Tiered {
                world.check_readers();
                evictions += usize::from(world.replicas[0].log.has_remote_part());
            }
        }
        world.note_state();
        world.runtime.block_on(world.store.apply_late_writes());
        world.upload(u64::MAX, false).unwrap();
        world.check_states();
    }
    assert!(evictions > 0 || seeds < 3);
}
