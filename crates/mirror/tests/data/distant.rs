//! A distant source, whose backlog is read in ranges over extra connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tarn_wire::{ErrorCode, Records};

use crate::fake::{Fake, batch};
use crate::world::World;

/// Small responses make a backlog of little data.
const CONFIGS: [(&str, &str); 2] = [
    ("mirror.fetch.max.bytes", "4000"),
    ("mirror.fetch.response.max.bytes", "4000"),
];

/// Batches of uneven sizes, with the gaps of a compacted log.
fn history(name: &str) -> Vec<Bytes> {
    let kept = (0..4_000).filter(|n| n % 7 != 3 && n % 1_000 < 900);
    kept.map(|n| batch(n * 20, 4, 1 + (n * n % 20) as usize, name))
        .collect()
}

async fn distant(fetch_version_max: i16) -> Fake {
    let source = Fake::start(fetch_version_max).await;
    source.put("t", 4, vec![batch(0, 4, 1, "old")]);
    source.state.lock().round_trip = Some(Duration::from_millis(12));
    source
}

/// Gives a settled mirror a backlog, and returns when it has requested some ranges.
async fn reading_ranges(source: &Fake) -> World {
    let world = World::start_with(source, &CONFIGS).await;
    world.mirrored("t").await;
    world.until_polling("t").await;
    source.put("t", 4, history("old"));
    let is_reading = |_: &World| source.state.lock().sessionless_fetches > 20;
    world.until("ranges are read", is_reading).await;
    world
}

async fn assert_exact_copy(world: World) {
    world.until_caught_up("t").await;
    assert!(world.bytes("t") == history("old").concat());
    world.stop().await;
}

#[tokio::test]
async fn the_copy_is_exact() {
    assert_exact_copy(reading_ranges(&distant(16).await).await).await;
}

#[tokio::test]
async fn a_source_without_topic_ids_gets_no_ranges() {
    let source = distant(10).await;
    let world = World::start_with(&source, &CONFIGS).await;
    world.mirrored("t").await;
    world.until_polling("t").await;
    let before = source.state.lock().sessionless_fetches;
    let history = &history("old")[..400];
    source.put("t", 4, history.to_vec());
    world.until_caught_up("t").await;
    assert!(world.bytes("t") == history.concat());
    assert_eq!(source.state.lock().sessionless_fetches, before);
    world.stop().await;
}

/// The linger is longer than the lapse after which records need our last batch in front.
#[tokio::test]
async fn a_busy_partition_without_a_topic_id_is_sent_little_more_than_once() {
    const BURST: i64 = 40;
    const BURSTS: i64 = 8;
    let source = distant(10).await;
    let world = World::start_with(&source, &[("mirror.fetch.linger.ms", "150")]).await;
    world.mirrored("t").await;
    world.until_polling("t").await;
    let sent = Arc::new(AtomicU64::new(0));
    let counter = sent.clone();
    source.lie(move |_, _, data| {
        let bytes = data.records.as_ref().map_or(0, Records::len);
        counter.fetch_add(bytes, Ordering::Relaxed);
    });
    for burst in 0..BURSTS {
        let batches = (0..BURST).map(|n| batch(1 + (burst * BURST + n) * 10, 4, 10, "old"));
        source.with("t", |it| it.batches.extend(batches));
        world.until_caught_up("t").await;
    }
    let percent = sent.load(Ordering::Relaxed) * 100 / world.bytes("t").len() as u64;
    assert!(percent <= 110, "{percent}% were sent");
    world.stop().await;
}

#[tokio::test]
async fn a_new_leader_and_a_pause_between_ranges_leave_the_copy_exact() {
    let source = distant(16).await;
    let world = reading_ranges(&source).await;
    source.with("t", |it| it.epoch += 1);
    world.pause("t").await;
    world.resume("t").await;
    assert_exact_copy(world).await;
}

#[tokio::test]
async fn a_fetcher_copies_what_ranges_cannot() {
    for code in [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE] {
        let source = distant(16).await;
        source.lie(move |_, asked, data| {
            if asked.last_fetched_epoch < 0 && (70_000..72_000).contains(&asked.fetch_offset) {
                data.error_code = code.0;
                data.records = Some(Records::EMPTY);
            }
        });
        assert_exact_copy(reading_ranges(&source).await).await;
    }
}

#[tokio::test]
async fn a_source_that_is_replaced_between_ranges_is_not_mixed_into_the_copy() {
    let source = distant(16).await;
    let replacement = history("new");
    let world = reading_ranges(&source).await;
    // The source runs on this thread, so it serves nothing in between.
    source.hang_up();
    source.put("t", 4, replacement);
    world.until_state("t", "FAILED").await;
    assert!(history("old").concat().starts_with(&world.bytes("t")));
    world.stop().await;
}
