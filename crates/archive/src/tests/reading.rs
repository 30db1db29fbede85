//! Reads of tiered logs: what they download, what they accept, and when they need the bucket.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use tarn_log::*;
use tarn_records::{BatchBuilder, EndTxnMarker, Unpaced, batches, end_transaction_marker};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition, now_ms};
use tarn_wire::Uuid;
use tokio::runtime::Runtime;

use super::replica::{Replica, consume, downloaded, read_all};
use crate::outline::{Outline, Verdict};
use crate::*;

/// Sizes are the defaults, divided by this.
const SCALE: usize = 256;
const FETCH_BYTES: u64 = (1 << 20) / SCALE as u64;
const CACHE_BYTES: u64 = (1 << 30) / SCALE as u64;
/// About two objects.
const BATCHES: i64 = 480;

struct Site {
    runtime: Runtime,
    bucket: Arc<Bucket>,
    replica: Replica,
    downloads: Arc<Downloads>,
}

impl Site {
    fn new(cache_bytes: u64) -> Site {
        let runtime = Runtime::new().unwrap();
        let replica = Replica::new(LogConfig {
            segment_bytes: 10_000,
            roll_interval_ms: 0,
            local_retention: Some(LocalRetention { ms: -1, bytes: 1 }),
            ..LogConfig::default()
        });
        Site {
            bucket: Arc::new(Bucket::new("memory", Arc::new(InMemory::new()), "".into())),
            downloads: Downloads::new(runtime.handle(), replica.root.path().into(), cache_bytes),
            runtime,
            replica,
        }
    }

    /// Each batch has its offset as its timestamp. Every other transaction is aborted.
    fn append(&self, count: i64, transaction_batches: Option<i64>) {
        let log = &self.replica.log;
        let first = log.log_end_offset();
        for offset in first..first + count {
            let mut builder = BatchBuilder::new();
            if let Some(size) = transaction_batches {
                builder = builder
                    .producer(offset / size, 0, (offset % size) as i32)
                    .transactional();
            }
            builder.add(offset, None, Some(&[offset as u8; 200]), &[]);
            let mut batch = builder.build().unwrap();
            let mut origin = AppendOrigin::Client;
            if let Some(size) = transaction_batches.filter(|size| (offset + 1) % size == 0) {
                let marker = EndTxnMarker {
                    committed: offset / size % 2 == 0,
                    coordinator_epoch: 0,
                };
                batch = end_transaction_marker(marker, offset / size, 0, offset).unwrap();
                origin = AppendOrigin::Coordinator;
            }
            log.append_as_leader(&mut batch, LeaderEpoch(0), origin, offset)
                .unwrap();
        }
        log.set_high_watermark(log.log_end_offset());
    }

    fn folder(&self, partition: i32) -> PartitionFolder {
        ArchiveFolder::named(&self.bucket, "a")
            .partition(TopicIdPartition::new(Uuid::ZERO, partition))
    }

    fn upload(&self, partition: i32, base: Manifest) -> Manifest {
        let upload = Upload {
            buffers: UploadBuffers::new(OBJECT_BYTES / SCALE),
            folder: self.folder(partition),
            log: self.replica.log.clone(),
            sequence: 1,
            keeps_history: false,
            erases_below: None,
            replaces: false,
            bytes_max: u64::MAX,
            now_ms: now_ms(),
        };
        self.runtime
            .block_on(upload.run(base, &mut Vec::new()))
            .unwrap()
            .manifest
    }

    /// Stores a manifest, and returns its reader.
    fn commit(&self, partition: i32, manifest: &Manifest) -> Arc<dyn RemoteReader> {
        let folder = self.folder(partition);
        let id = ObjectId::new(self.replica.log.log_end_offset());
        self.runtime
            .block_on(folder.put_manifest(id, manifest))
            .unwrap();
        self.downloads.reader(folder, id, Arc::new(|| ()))
    }

    /// Deletes the segments below `offset` from disk.
    fn tier(&self, offset: i64) {
        let log = &self.replica.log;
        log.set_remote(Some(RemoteLog {
            offsets: 0..log.log_end_offset(),
            epochs: Vec::new(),
            bytes: 0,
            timestamps: log.timestamp_bounds(-1).unwrap(),
            awaits_backfill: false,
            reader: Some(self.commit(0, &self.upload(0, Manifest::default()))),
        }));
        assert!(log.evict(log.generation(), offset, TimeMs(0)).unwrap());
    }
}

/// The offsets of the records that a `read_committed` consumer drops.
fn dropped(bytes: &[u8], aborted: &[AbortedTxn]) -> BTreeSet<i64> {
    let headers = batches(bytes).map(|batch| batch.unwrap().header);
    let offsets = headers
        .filter(|header| !header.is_control())
        .map(|header| header.base_offset);
    let is_aborted = |offset: &i64| {
        aborted
            .iter()
            .any(|txn| (txn.first_offset..txn.last_offset).contains(offset))
    };
    offsets.filter(is_aborted).collect()
}

#[test]
fn a_consumer_of_many_partitions_downloads_little_more_than_it_reads() {
    // The batches of a transaction, and the offset at which the consumer stops.
    let table = [
        (None, BATCHES),
        (None, 70),
        (Some(5), BATCHES),
        (Some(240), BATCHES),
    ];
    for (transaction_batches, stop) in table {
        let site = Site::new(CACHE_BYTES);
        site.append(BATCHES, transaction_batches);
        let (expected, aborted) = consume(&site.replica.log).unwrap();
        let upload =
            |partition| site.commit(partition, &site.upload(partition, Manifest::default()));
        let readers = Vec::from_iter((0..100).map(upload));
        let mut offsets = [0; 100];
        let mut positions = [0; 100];
        // The first fetch looks at all of its partitions before it waits.
        for reader in &readers {
            assert!(reader.read(0..BATCHES, FETCH_BYTES).is_err());
        }
        while offsets.iter().any(|offset| *offset < stop) {
            for (at, reader) in readers.iter().enumerate() {
                let read = downloaded(|| reader.read(offsets[at]..BATCHES, FETCH_BYTES));
                let Some(slice) = read.unwrap() else { continue };
                let bytes = slice.read().unwrap();
                let remote = slice.remote.unwrap();
                assert!(expected[positions[at]..].starts_with(&bytes));
                assert_eq!(dropped(&bytes, &remote.aborted), dropped(&bytes, &aborted));
                positions[at] += bytes.len();
                offsets[at] = remote.end_offset;
            }
        }
        let read: usize = positions.iter().sum();
        let ratio = site.bucket.stats().downloaded_bytes.get() as f64 / read as f64;
        println!("transactions of {transaction_batches:?} batches, up to {stop}: {ratio:.2}");
        assert!(ratio <= 1.5);
    }
}

#[test]
fn a_single_reader_needs_one_request_for_each_object() {
    let site = Site::new(CACHE_BYTES);
    site.append(BATCHES, None);
    let expected = read_all(&site.replica.log);
    site.tier(BATCHES);
    let before = site.bucket.stats().requests.get();
    assert!(read_all(&site.replica.log) == expected);
    assert_eq!(site.bucket.stats().requests.get() - before, 3);
}

#[test]
fn no_changed_byte_of_a_range_is_served() {
    let site = Site::new(CACHE_BYTES);
    site.append(20, Some(2));
    let object = &site.upload(0, Manifest::default()).current[0];
    let intact = read_all(&site.replica.log);
    let unknown = Outline::at_start_of(object);
    let Verdict::Usable(known) = unknown.check(object, &intact) else {
        panic!("the object is intact");
    };
    for outline in [&unknown, &*known] {
        for size in [intact.len() * 2 / 3, intact.len()] {
            let mut bytes = intact[outline.range(object, size)].to_vec();
            assert!(matches!(outline.check(object, &bytes), Verdict::Usable(_)));
            for position in 0..bytes.len() {
                bytes[position] ^= 1 << (position % 8);
                if let Verdict::Usable(checked) = outline.check(object, &bytes) {
                    assert!(checked.after(size).start.position <= position);
                }
                bytes[position] = intact[position];
            }
        }
    }
}

#[test]
fn only_a_search_for_a_remote_time_needs_the_bucket() {
    let site = Site::new(CACHE_BYTES);
    let log = &site.replica.log;
    site.append(BATCHES, None);
    site.tier(150);
    let start = log.local_start_offset();
    let search = |time| {
        Ok(log
            .offset_for_timestamp(time, &mut Unpaced)?
            .map(|found| found.offset))
    };
    assert!(matches!(search(start), Ok(Some(offset)) if offset == start));
    assert!(matches!(search(BATCHES), Ok(None)));
    assert_eq!(
        log.max_timestamp(&mut Unpaced).unwrap().unwrap().offset,
        BATCHES - 1
    );
    assert!(matches!(search(start - 1), Err(LogError::RemotePending(_))));
    assert_eq!(downloaded(|| search(start - 1)).unwrap(), Some(start - 1));
}

#[test]
fn an_object_has_its_largest_timestamp_or_else_the_time_of_its_upload() {
    let began_ms = now_ms();
    for timestamp in [1, -1, began_ms + 1_800_000] {
        let site = Site::new(CACHE_BYTES);
        let log = &site.replica.log;
        let mut builder = BatchBuilder::new();
        builder.add(timestamp, None, Some(b"v"), &[]);
        let mut batch = builder.build().unwrap();
        log.append_as_leader(&mut batch, LeaderEpoch(0), AppendOrigin::Client, began_ms)
            .unwrap();
        log.set_high_watermark(1);
        let found = site.upload(0, Manifest::default()).current[0].max_timestamp;
        match timestamp {
            -1 => assert!(found >= began_ms, "{found}"),
            _ => assert_eq!(found, timestamp),
        }
    }
}

#[test]
fn a_recalled_log_needs_no_bucket_after_a_restart() {
    let mut site = Site::new(20_000);
    let log = site.replica.log.clone();
    site.append(BATCHES, Some(40));
    log.advance_log_start(3).unwrap();
    let (expected, aborted) = consume(&log).unwrap();
    site.tier(BATCHES);
    let across = downloaded(|| log.aborted_across(150)).unwrap();
    assert_eq!(
        Vec::from_iter(across.iter().map(|txn| txn.first_offset)),
        [120]
    );
    let copy = log.begin_recall(TimeMs(0)).unwrap();
    downloaded(|| copy.recall()).unwrap();
    drop(copy);
    site.replica.kill_and_restart();
    assert_eq!(site.replica.log.local_start_offset(), 3);
    let (bytes, found) = consume(&site.replica.log).unwrap();
    assert!(bytes == expected);
    assert_eq!(dropped(&bytes, &found), dropped(&bytes, &aborted));
}

#[test]
fn earlier_objects_stand_in_for_a_merged_one_that_has_not_arrived() {
    let site = Site::new(CACHE_BYTES);
    let folder = site.folder(0);
    let mut manifest = Manifest::default();
    for _ in 0..2 {
        site.append(10, None);
        manifest = site.upload(0, manifest);
        site.commit(0, &manifest);
    }
    assert_eq!(manifest.current.len(), 1);
    site.runtime
        .block_on(folder.release(&[], &[manifest.current[0].id]))
        .unwrap();
    for committed in [None, Some(ObjectId::new(30))] {
        let load = Restorable::load(&folder, committed, Duration::ZERO);
        let source = site.runtime.block_on(load).unwrap();
        let check = |end| source.check_present(&source.manifest.at(now_ms(), 0..end).unwrap());
        check(10).unwrap();
        assert!(matches!(check(11), Err(ArchiveError::Missing(_))));
    }
}

#[test]
fn a_copied_tier_has_only_its_offsets_and_leaves_open_transactions_to_the_disk() {
    let site = Site::new(CACHE_BYTES);
    site.append(BATCHES, Some(70));
    let manifest = site.upload(0, Manifest::default());
    let mut copy = TierCopy::new(ObjectId::new(1), 80);
    for mut object in manifest.at(now_ms(), 80..400).unwrap() {
        object.offsets.end = object.offsets.end.min(400);
        let bytes = site
            .runtime
            .block_on(site.folder(0).object(&object))
            .unwrap();
        let (id, bytes) = copy.add(&object, &bytes).unwrap().unwrap();
        assert_eq!(batches(&bytes).count(), object.offsets.count());
        site.runtime
            .block_on(site.folder(1).put_object(id, bytes))
            .unwrap();
    }
    assert_eq!(copy.local_start_offset(), 350);
    let reader = site.commit(1, &copy.manifest);
    let mut offset = 80;
    let mut found = BTreeSet::new();
    while let Some(slice) = downloaded(|| reader.read(offset..400, FETCH_BYTES)).unwrap() {
        let remote = slice.remote.as_ref().unwrap();
        found.extend(dropped(&slice.read().unwrap(), &remote.aborted));
        offset = remote.end_offset;
    }
    assert_eq!(offset, 400);
    assert_eq!(found, BTreeSet::from_iter((80..139).chain(210..279)));
}

#[test]
fn a_restored_log_keeps_its_start_offset_although_its_first_batches_are_gone() {
    let site = Site::new(CACHE_BYTES);
    let original = &site.replica.log;
    site.append(10, None);
    for first in [2, 7, 10] {
        let topic_id = Uuid::random().to_string();
        let mut log = RestoredLog::begin(original.dir_state(), "copy", &topic_id, 0).unwrap();
        log.add_batches(&read_all(original), first..10).unwrap();
        let check = |log: &PartitionLog| {
            assert_eq!(log.log_start_offset(), 2);
            assert_eq!(batches(&read_all(log)).count() as i64, 10 - first);
            Ok(())
        };
        log.finish(2..10, now_ms(), check).unwrap();
    }
}
