//! The runtime over a store in memory that can be told to fail: loading, order, durability,
//! resignation and change of the leadership, deadlines.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_types::{BoxFuture, Clock, LeaderEpoch};
use tarn_wire::{Str, Uuid};
use tokio::sync::Notify;

use crate::*;

/// One partition in memory.
#[derive(Default)]
struct MemoryStore {
    records: Mutex<Vec<LoadedRecord>>,
    fail_append: AtomicBool,
    fail_read: AtomicBool,
    hold_sync: AtomicBool,
    release: Notify,
    syncs: AtomicI64,
    /// The leader epoch of the log.
    epoch: AtomicI32,
}

impl MemoryStore {
    fn check(&self, led: LedPartition) -> Result<(), CoordinatorError> {
        if led.leader_epoch.0 == self.epoch.load(Ordering::Acquire) {
            return Ok(());
        }
        Err(CoordinatorError::NotCoordinator {
            topic: "__numbers".into(),
            partition: led.partition,
        })
    }
}

impl Store for Arc<MemoryStore> {
    fn bounds(&self, led: LedPartition) -> Result<(i64, i64), CoordinatorError> {
        self.check(led)?;
        Ok((0, self.records.lock().len() as i64))
    }

    fn read(&self, _: LedPartition, offset: i64, _: usize) -> Result<Chunk, CoordinatorError> {
        if self.fail_read.load(Ordering::Acquire) && offset > 0 {
            return Err(CoordinatorError::Log("unreadable".into()));
        }
        let records = self.records.lock();
        let record = records[offset as usize].clone();
        Ok(Chunk {
            records: vec![record],
            markers: Vec::new(),
            next_offset: offset + 1,
        })
    }

    fn append(
        &self,
        led: LedPartition,
        new: &[CoordinatorRecord],
        _: Option<&tarn_replica::VerificationGuard>,
        now: i64,
    ) -> Result<i64, CoordinatorError> {
        self.check(led)?;
        if self.fail_append.swap(false, Ordering::AcqRel) {
            return Err(CoordinatorError::Log("disk is broken".into()));
        }
        let mut records = self.records.lock();
        for record in new {
            let offset = records.len() as i64;
            let (key, value) = (record.key.clone(), record.value.clone());
            records.push(LoadedRecord {
                producer: None,
                offset,
                timestamp_ms: now,
                key,
                value,
            });
        }
        Ok(records.len() as i64)
    }

    fn append_marker(
        &self,
        _: LedPartition,
        _: &tarn_replica::Marker,
        _: i64,
    ) -> Result<i64, CoordinatorError> {
        unreachable!("markers are tested with the group coordinator, on real logs")
    }

    fn durable(&self, _: LedPartition, _: i64) -> BoxFuture<'static, Result<(), CoordinatorError>> {
        let store = self.clone();
        Box::pin(async move {
            while store.hold_sync.load(Ordering::Acquire) {
                store.release.notified().await;
            }
            store.syncs.fetch_add(1, Ordering::AcqRel);
            Ok(())
        })
    }
}

/// Sums its records; beats at a deadline.
#[derive(Default)]
struct Sum {
    total: i64,
    deadline: Option<i64>,
    fired: Arc<AtomicI64>,
}

impl Shard for Sum {
    fn replay(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        let text = std::str::from_utf8(&record.key).map_err(|e| ReplayError(e.to_string()))?;
        self.total += text
            .parse::<i64>()
            .map_err(|e| ReplayError(e.to_string()))?;
        Ok(())
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        self.deadline
    }

    fn on_deadline(&mut self, _: i64) -> Outcome {
        self.deadline = None;
        let fired = self.fired.clone();
        let after = Box::new(move || {
            fired.fetch_add(1, Ordering::AcqRel);
        });
        Outcome {
            records: vec![number(100)],
            after: Some(after),
        }
    }
}

/// This broker's leadership, with the epochs of leader and partition.
fn led(leader_epoch: i32, partition_epoch: i32) -> Option<Leadership> {
    Some(Leadership {
        topic_id: Uuid([1; 16]),
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch,
    })
}

/// A leadership that has not changed yet.
fn first() -> Option<Leadership> {
    led(0, 0)
}

fn number(value: i64) -> CoordinatorRecord {
    CoordinatorRecord {
        key: Bytes::from(value.to_string()),
        value: None,
    }
}

struct Bench {
    store: Arc<MemoryStore>,
    runtime: Arc<Runtime<Sum>>,
    fired: Arc<AtomicI64>,
    /// Shards that were made.
    made: Arc<AtomicI64>,
}

fn bench() -> Bench {
    let store = Arc::new(MemoryStore::default());
    let (fired, made) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicI64::new(0)));
    let topic = InternalTopic {
        name: Str::from("__numbers"),
        partitions: 2,
        replication_factor: 1,
        configs: vec![],
    };
    let started = tokio::time::Instant::now();
    let clock: Clock = Arc::new(move || started.elapsed().as_millis() as i64);
    let creator: TopicCreator = Arc::new(|_| Box::pin(async { Ok(()) }));
    let (count, count_made) = (fired.clone(), made.clone());
    let factory = move |_| {
        count_made.fetch_add(1, Ordering::AcqRel);
        Sum {
            fired: count.clone(),
            ..Sum::default()
        }
    };
    let runtime = Runtime::new(
        RuntimeConfig::new(topic),
        Arc::new(store.clone()),
        creator,
        clock,
        factory,
    );
    Bench {
        store,
        runtime,
        fired,
        made,
    }
}

impl Bench {
    async fn add(&self, value: i64) -> Result<i64, CoordinatorError> {
        let add = move |shard: &mut Sum, _| Ok((vec![number(value)], shard.total));
        self.runtime.write(0, add).await
    }

    async fn total(&self) -> Result<i64, CoordinatorError> {
        self.runtime.read(0, |shard, _| shard.total).await
    }

    async fn active(&self) {
        while !self.runtime.is_active(0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_decided_appended_replayed_and_then_answered() {
    let bench = bench();
    bench.runtime.reconcile(&[first(), None]);
    bench.active().await;
    assert_eq!(
        bench.add(3).await,
        Ok(0),
        "the decision sees the state before its own records"
    );
    assert_eq!(bench.add(4).await, Ok(3));
    assert_eq!(bench.total().await, Ok(7));
    assert_eq!(bench.store.records.lock().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_loads_says_so_and_one_that_is_not_led_says_that() {
    let bench = bench();
    let not_led = bench.add(1).await;
    assert!(
        matches!(not_led, Err(CoordinatorError::NotCoordinator { .. })),
        "{not_led:?}"
    );
    let partition = LedPartition {
        topic_id: Uuid([1; 16]),
        partition: 0,
        leader_epoch: LeaderEpoch(0),
    };
    bench
        .store
        .append(partition, &[number(1), number(2)], None, 0)
        .expect("appends");
    bench.store.fail_read.store(true, Ordering::Release);
    bench.runtime.reconcile(&[first()]);
    tokio::time::sleep(Duration::from_secs(3)).await;
    let loading = bench.total().await;
    assert!(
        matches!(loading, Err(CoordinatorError::Loading { .. })),
        "{loading:?}"
    );
    // A load that failed half-way is not served; it is done again from the start.
    bench.store.fail_read.store(false, Ordering::Release);
    bench.active().await;
    assert_eq!(bench.total().await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn replies_and_reads_wait_until_what_they_show_is_durable() {
    let bench = bench();
    bench.runtime.reconcile(&[first()]);
    bench.active().await;
    bench.store.hold_sync.store(true, Ordering::Release);
    let (runtime, store) = (bench.runtime.clone(), bench.store.clone());
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..50 {
        let runtime = runtime.clone();
        waiting.spawn(async move {
            let add = |_: &mut Sum, _| Ok::<_, CoordinatorError>((vec![number(1)], 0));
            runtime.write(0, add).await
        });
    }
    let read = tokio::spawn(async move { runtime.read(0, |shard, _| shard.total).await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(
        store.records.lock().len(),
        50,
        "appends go on while a sync runs"
    );
    assert!(waiting.try_join_next().is_none());
    assert!(!read.is_finished());
    store.hold_sync.store(false, Ordering::Release);
    store.release.notify_waiters();
    while let Some(done) = waiting.join_next().await {
        assert_eq!(done.expect("no panic"), Ok(0));
    }
    assert_eq!(read.await.expect("no panic"), Ok(50));
    assert!(
        store.syncs.load(Ordering::Acquire) <= 3,
        "one sync serves many"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_append_leaves_the_state_of_the_log() {
    let bench = bench();
    bench.runtime.reconcile(&[first()]);
    bench.active().await;
    bench.add(5).await.expect("appends");
    bench.store.fail_append.store(true, Ordering::Release);
    let failed = bench.add(6).await;
    assert!(
        matches!(failed, Err(CoordinatorError::Log(_))),
        "{failed:?}"
    );
    bench.active().await;
    assert_eq!(bench.total().await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn losing_a_partition_drops_only_its_shard_and_answers_who_waits() {
    let bench = bench();
    bench.runtime.reconcile(&[first(), first()]);
    bench.active().await;
    bench.store.hold_sync.store(true, Ordering::Release);
    let runtime = bench.runtime.clone();
    let waiting = tokio::spawn(async move {
        let add = |_: &mut Sum, _| Ok::<_, CoordinatorError>((vec![number(1)], 0));
        runtime.write(0, add).await
    });
    tokio::time::sleep(Duration::from_millis(100)).await;
    bench.runtime.reconcile(&[None, first()]);
    let answer = waiting.await.expect("no panic");
    assert!(
        matches!(answer, Err(CoordinatorError::NotCoordinator { .. })),
        "{answer:?}"
    );
    assert_eq!(bench.runtime.led(), [1]);
    assert!(bench.runtime.is_active(1));
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_stays_keeps_its_shard() {
    let bench = bench();
    bench.runtime.reconcile(&[first()]);
    bench.active().await;
    assert_eq!(bench.add(1).await, Ok(0));
    bench.runtime.reconcile(&[first()]);
    assert!(bench.runtime.is_active(0));
    assert_eq!(bench.made.load(Ordering::Acquire), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_acts_at_its_time_and_its_answers_follow_its_records() {
    let bench = bench();
    bench.runtime.reconcile(&[first()]);
    bench.active().await;
    let set = |shard: &mut Sum, now: i64| {
        shard.deadline = Some(now + 90_000);
        Ok::<_, CoordinatorError>((Vec::new(), ()))
    };
    bench.runtime.write(0, set).await.expect("decides");
    tokio::time::sleep(Duration::from_secs(89)).await;
    assert_eq!(bench.fired.load(Ordering::Acquire), 0);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(bench.fired.load(Ordering::Acquire), 1);
    assert_eq!(bench.total().await, Ok(100));
}

#[tokio::test(start_paused = true)]
async fn keys_follow_the_partition_count_of_the_topic_not_of_the_settings() {
    let bench = bench();
    assert_eq!(bench.runtime.partition_for("hello"), None);
    bench.runtime.reconcile(&[None; 50]);
    assert_eq!(bench.runtime.partition_for("hello"), Some(22));
    bench.runtime.shutdown().await;
}

/// One record that the shard cannot take is skipped, and the partition loads with all the others.
#[tokio::test(start_paused = true)]
async fn a_bad_record_is_skipped_and_the_partition_loads() {
    let bench = bench();
    for (offset, key) in ["3", "", "no number", "4"].iter().enumerate() {
        bench.store.records.lock().push(LoadedRecord {
            producer: None,
            offset: offset as i64,
            timestamp_ms: 0,
            key: Bytes::from_static(key.as_bytes()),
            value: Some(Bytes::new()),
        });
    }
    bench.runtime.reconcile(&[first()]);
    tokio::time::timeout(Duration::from_secs(5), bench.active())
        .await
        .expect("the partition loads");
    assert_eq!(bench.total().await, Ok(7));
    assert_eq!(bench.add(1).await, Ok(7));
}

impl Bench {
    /// The log is led under this epoch, and the runtime is told this leadership.
    fn lead(&self, leadership: Option<Leadership>) {
        if let Some(leadership) = leadership {
            let epoch = leadership.leader_epoch.0;
            self.store.epoch.store(epoch, Ordering::Release);
        }
        self.runtime.reconcile(&[leadership]);
    }

    /// What another leader writes in the meantime.
    fn written_elsewhere(&self, value: i64) {
        let mut records = self.store.records.lock();
        let (offset, key) = (records.len() as i64, number(value).key);
        records.push(LoadedRecord {
            producer: None,
            offset,
            timestamp_ms: 0,
            key,
            value: None,
        });
    }
}

/// An epoch that rose without a change of the leader costs nothing, and appends go on under it.
#[tokio::test(start_paused = true)]
async fn an_epoch_that_rises_under_the_same_leader_keeps_the_shard() {
    let bench = bench();
    bench.lead(led(3, 5));
    bench.active().await;
    assert_eq!(bench.add(1).await, Ok(0));
    for leadership in [led(4, 6), led(14, 7), led(14, 30)] {
        bench.lead(leadership);
        assert!(bench.runtime.is_active(0), "{leadership:?}");
    }
    assert_eq!(bench.add(1).await, Ok(1));
    assert_eq!(bench.made.load(Ordering::Acquire), 1);
}

/// Lost and regained between two looks at the metadata: another leader may have written.
#[tokio::test(start_paused = true)]
async fn a_leadership_that_was_lost_and_regained_unseen_loads_again() {
    let bench = bench();
    bench.lead(led(3, 5));
    bench.active().await;
    assert_eq!(bench.add(1).await, Ok(0));
    bench.written_elsewhere(10);
    bench.lead(led(5, 7));
    assert!(!bench.runtime.is_active(0), "nothing old is served");
    bench.active().await;
    assert_eq!(bench.total().await, Ok(11));
    assert_eq!(bench.made.load(Ordering::Acquire), 2);
}

/// The log has another leader epoch than the shard was loaded for: nothing is written, and the
/// client looks for the coordinator.
#[tokio::test(start_paused = true)]
async fn an_append_under_an_epoch_of_the_past_is_refused() {
    let bench = bench();
    bench.lead(led(3, 5));
    bench.active().await;
    bench.store.epoch.store(5, Ordering::Release);
    let refused = bench.add(1).await;
    assert!(
        matches!(refused, Err(CoordinatorError::NotCoordinator { .. })),
        "{refused:?}"
    );
    assert!(bench.store.records.lock().is_empty());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(
        !bench.runtime.is_active(0),
        "the metadata of the new epoch is not here yet"
    );
    bench.written_elsewhere(10);
    bench.lead(led(5, 7));
    bench.active().await;
    assert_eq!(bench.total().await, Ok(10));
}

/// The end of the log may hold what an earlier leader wrote and nobody was told of.
#[tokio::test(start_paused = true)]
async fn a_partition_is_served_once_all_of_it_is_below_the_high_watermark() {
    let bench = bench();
    bench.written_elsewhere(10);
    bench.store.hold_sync.store(true, Ordering::Release);
    bench.lead(first());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let loading = bench.total().await;
    assert!(
        matches!(loading, Err(CoordinatorError::Loading { .. })),
        "{loading:?}"
    );
    bench.store.hold_sync.store(false, Ordering::Release);
    bench.store.release.notify_waiters();
    bench.active().await;
    assert_eq!(bench.total().await, Ok(10));
}
