//! The end offsets of a log that comes online before its records have been synced again.

use std::fs;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use tarn_records::Unpaced;
use tarn_replica::{Durability, Isolation, LATEST_TIMESTAMP, Partition};
use tarn_types::LeaderEpoch;
use tarn_wire::ErrorCode;

use crate::world::{NOW, World, batch, fetch_now, produce, sized};

const RECORDS: usize = 13;
const END: i64 = RECORDS as i64;
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Occupies the broker's only sync thread until the result is dropped.
async fn hold_syncs(world: &mut World) -> mpsc::Sender<()> {
    let (report_entry, entered) = mpsc::channel::<()>();
    let (hold, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let other = world.topic("other").await;
    other.log().on_durable(move || {
        let _ = report_entry.send(());
        let _ = released.lock().expect("not poisoned").recv();
    });
    // The journal would take less than this, and has a thread of its own.
    for _ in 0..3 {
        produce(&other, sized(1, 900_000));
    }
    drop(other.begin_wait(3, -1));
    entered.recv_timeout(WAIT_MAX).expect("the log is synced");
    hold
}

/// Gives `world` the log of topic `t` without a checkpoint, as a crash leaves it.
async fn place_log(world: &World) {
    let mut before = World::with(Durability::Disk).await;
    let partition = before.topic("t").await;
    produce(&partition, batch(RECORDS));
    partition.wait_committed(END, -1).await.expect("syncs");
    assert_eq!(partition.high_watermark(), END);
    before.replicas.shutdown(7).await.expect("closes cleanly");
    let from = before.dir.path().join("t-0");
    fs::rename(from, world.dir.path().join("t-0")).expect("moves the log");
}

fn list(partition: &Partition, timestamp: i64, isolation: Isolation) -> Result<i64, ErrorCode> {
    let listed = partition.list_offset(timestamp, isolation, LeaderEpoch::NONE, &mut Unpaced);
    listed.map(|it| it.offset).map_err(|error| error.code())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reopened_log_reports_no_end_offset_below_its_records() {
    let isolations = [Isolation::ReadUncommitted, Isolation::ReadCommitted];
    let mut world = World::with(Durability::Disk).await;
    let hold = hold_syncs(&mut world).await;
    place_log(&world).await;
    let partition = world.topic("t").await;
    assert_eq!(partition.log().log_end_offset(), END);
    assert_eq!(partition.high_watermark(), 0, "nothing is synced yet");

    for isolation in isolations {
        for timestamp in [LATEST_TIMESTAMP, NOW] {
            let listed = list(&partition, timestamp, isolation);
            assert_eq!(listed, Err(ErrorCode::OFFSET_NOT_AVAILABLE));
        }
    }
    let early = fetch_now(&partition, 0).await;
    assert_eq!(early.error, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!((early.high_watermark, early.last_stable_offset), (-1, -1));

    drop(hold);
    partition.wait_committed(END, -1).await.expect("syncs");
    let late = fetch_now(&partition, 0).await;
    assert_eq!((late.high_watermark, late.last_stable_offset), (END, END));
    // A new record that is not synced yet does not make the end unknown again.
    assert_eq!(produce(&partition, batch(1)), END);
    for isolation in isolations {
        let latest = list(&partition, LATEST_TIMESTAMP, isolation);
        assert!(latest.is_ok_and(|offset| offset >= END), "{latest:?}");
    }
}
