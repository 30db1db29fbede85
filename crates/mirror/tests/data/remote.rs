//! Many small partitions in the source's remote storage, where Kafka has room for 110 reads.

use std::time::Duration;

use tarn_mirror::service::own::OwnRequest;
use tarn_wire::messages::VerifyMirrorRequest;
use tarn_wire::messages::verify_mirror_request::VerifyTopic;

use crate::broker::{MIRROR, own_tool};
use crate::fake::{Fake, Partition, batch};
use crate::world::World;

const PARTITIONS: i32 = 200;
/// They have about 30 kB, so that all partitions together are worth ranges.
const RECORDS: usize = 1_500;
const REMOTE_READS_MAX: usize = 110 / 2;

async fn mirrored(local_start: i64, round_trip: Option<Duration>) -> World {
    let source = Fake::start(16).await;
    source.put("t", 4, Vec::new());
    let partition = Partition {
        batches: vec![batch(0, 4, RECORDS, "history")],
        epoch: 4,
        start: 0,
        local_start,
    };
    {
        let mut state = source.state.lock();
        state.topics.get_mut("t").unwrap().1 = vec![partition; PARTITIONS as usize];
        state.round_trip = round_trip;
    }
    let world = World::start(&source).await;
    world.add("t").await;
    let is_copied = |world: &World, index| {
        let partition = world.broker.replicas.partition("t", index);
        partition.is_ok_and(|it| it.log().log_end_offset() > 0 && it.leader_epoch().0 > 4)
    };
    let are_copied = |world: &World| (0..PARTITIONS).all(|index| is_copied(world, index));
    world.until("all partitions are copied", are_copied).await;
    world
}

async fn verify(world: &World, sample_ppm: i32) {
    let mut request = VerifyMirrorRequest {
        mirror_name: MIRROR.into(),
        topics: vec![VerifyTopic {
            name: "t".into(),
            partitions: (0..PARTITIONS).collect(),
            ..Default::default()
        }],
        sample_ppm,
        ..Default::default()
    };
    let mut equal = 0;
    loop {
        let step = request
            .clone()
            .serve(&world.broker.service, &own_tool())
            .await;
        let step = step.unwrap();
        let results = step.partitions.iter();
        equal += results
            .filter(|it| it.error_code == 0 && it.next_offset > 0)
            .count();
        if step.pass_id.is_zero() {
            return assert_eq!(equal, PARTITIONS as usize);
        }
        request.pass_id = step.pass_id;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_its_checks_and_a_verification_leave_most_remote_reads_to_others() {
    for round_trip in [None, Some(Duration::from_millis(12))] {
        let world = mirrored(RECORDS as i64, round_trip).await;
        verify(&world, 1_000_000).await;
        verify(&world, 100_000).await;
        let reads = world.source.state.lock().remote_reads_max;
        println!("{reads} remote reads at a round trip of {round_trip:?}");
        assert!((1..=REMOTE_READS_MAX).contains(&reads));
        world.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_local_partitions_are_verified_in_one_fetch() {
    let world = mirrored(0, None).await;
    world.pause("t").await;
    world.source.state.lock().named.clear();
    verify(&world, 1_000_000).await;
    let named = world.source.state.lock().named.clone();
    assert!(named.contains(&(PARTITIONS as usize)), "{named:?}");
    world.stop().await;
}
