//! Which replica leads after brokers were stopped or killed, or came back with another disk.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{ElectLeadersRequest, IncrementalAlterConfigsRequest};
use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, TarnCluster, brokers, storage_format, wipe};
use tarn_tests::settings::Settings;
use tarn_tests::wait;

use super::{
    TOPIC, assert_complete, await_isr, await_records, back_up, call, name, restore, separate,
    start, with_topic, write,
};

/// Checks that these live brokers elect no leader among themselves.
fn assert_no_leader(cluster: &mut TarnCluster, live: &[i32]) {
    assert_no_leader_for(cluster, live, Duration::from_secs(1));
}

fn assert_no_leader_for(cluster: &mut TarnCluster, live: &[i32], span: Duration) {
    for id in live {
        let address = cluster.node(*id).address();
        wait::until(
            SETTLE_LIMIT,
            "the live brokers are unfenced",
            || match brokers(address) {
                Ok(count) if count == live.len() => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
    }
    let is_leaderless = || match cluster.partitions(TOPIC)?[0].leader_id.0 {
        -1 => Ok(()),
        leader => Err(format!("broker {leader} leads")),
    };
    wait::until(SETTLE_LIMIT, "no leader", is_leaderless);
    wait::stays(span, "no leader", is_leaderless);
}

/// Kills the brokers so that none of them can shrink the ISR after another has died.
fn kill_together(cluster: &mut TarnCluster, ids: &[i32]) {
    for id in ids {
        cluster.node(*id).process().freeze(true);
    }
    for id in ids {
        cluster.node(*id).kill();
    }
}

#[test]
fn brokers_of_one_separate_controller_outlast_their_session_timeout() {
    let mut cluster = with_topic(TarnCluster::start_separate(3, 1, |_| {
        Settings::default()
            .set("broker.session.timeout.ms", 3000)
            .set("broker.heartbeat.interval.ms", 200)
    }));
    std::thread::sleep(Duration::from_secs(4));
    write(&cluster, 5..6);
    assert_complete(&mut cluster, 6);
}

#[test]
fn a_lower_min_isr_on_one_broker_loses_nothing() {
    let mut cluster = with_topic(TarnCluster::start_separate(3, 1, |id| {
        Settings::default().set("min.insync.replicas", id.min(2))
    }));
    let config = AlterableConfig::default()
        .with_name("min.insync.replicas".into())
        .with_value(Some("1".into()));
    let broker = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name("2".into())
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![broker]);
    assert_eq!(call(&cluster, 2, 1, &request).responses[0].error_code, 40);
    cluster.node(2).stop();
    cluster.node(3).stop();
    write(&cluster, 5..15);
    cluster.node(1).stop();
    start(&mut cluster, &[2, 3]);
    assert_no_leader(&mut cluster, &[2, 3]);
    start(&mut cluster, &[1]);
    assert_complete(&mut cluster, 15);
}

/// Stops the brokers in turn. Broker 1 misses ten records, and broker 3 gets a copy of its disk
/// without them and without a clean-shutdown marker.
fn stop_with_a_stale_disk(cluster: &mut TarnCluster) {
    cluster.node(3).kill();
    back_up(cluster.node(3).dir());
    start(cluster, &[3]);
    cluster.await_in_sync(TOPIC);
    cluster.node(1).stop();
    write(cluster, 5..15);
    cluster.node(2).stop();
    cluster.node(3).kill();
    restore(cluster.node(3).dir());
}

#[test]
fn a_disk_restored_from_an_earlier_run_is_not_elected() {
    let mut cluster = separate();
    stop_with_a_stale_disk(&mut cluster);
    start(&mut cluster, &[3, 1]);
    assert_no_leader(&mut cluster, &[1, 3]);
    let log = cluster.node(3).process().output();
    assert!(log.contains("older than this broker's last run"), "{log}");
    start(&mut cluster, &[2]);
    assert_complete(&mut cluster, 15);
}

/// Flips a bit in the last frame of the journal, and removes the segment's last record as a power
/// loss would.
fn corrupt_last_write(data: &Path, sequence: i32) {
    let value = format!("{sequence:100}");
    let find = |bytes: &[u8]| {
        bytes
            .windows(value.len())
            .rposition(|window| window == value.as_bytes())
    };
    let mut flipped = 0;
    for name in ["journal.0", "journal.1"] {
        let mut journal = fs::read(data.join(name)).unwrap();
        if let Some(position) = find(&journal) {
            journal[position] ^= 1;
            fs::write(data.join(name), journal).unwrap();
            flipped += 1;
        }
    }
    assert_eq!(flipped, 1);
    let path = data.join(format!("{TOPIC}-0/{:020}.log", 0));
    let segment = fs::read(&path).unwrap();
    if find(&segment).is_some() {
        let batch_bytes = segment.len() / usize::try_from(sequence + 1).unwrap();
        fs::write(&path, &segment[..segment.len() - batch_bytes]).unwrap();
    }
}

/// Replicas derive their wait from their own session timeout. The controller keeps the default, so
/// a short wait does not get a slow broker fenced.
fn with_recovery_wait(wait: Duration) -> TarnCluster {
    with_topic(TarnCluster::start_separate(3, 1, |id| {
        let settings = Settings::default().set("broker.heartbeat.interval.ms", 200);
        match id {
            1..=3 => settings.set("broker.session.timeout.ms", wait.as_millis()),
            _ => settings,
        }
    }))
}

#[test]
fn a_majority_that_dropped_journal_frames_waits_for_an_intact_candidate() {
    let mut cluster = with_recovery_wait(SETTLE_LIMIT * 2);
    kill_together(&mut cluster, &[1, 2, 3]);
    for id in [1, 2] {
        corrupt_last_write(&cluster.node(id).dir().join("data"), 4);
    }
    start(&mut cluster, &[1, 2]);
    assert_no_leader_for(&mut cluster, &[1, 2], Duration::from_secs(2));

    // One intact log in a majority ends the wait, even if it was reported first.
    kill_together(&mut cluster, &[1, 2]);
    start(&mut cluster, &[3]);
    start(&mut cluster, &[1]);
    await_records(&cluster, 5);
}

#[test]
fn a_replica_that_dropped_a_journal_frame_waits_longer_for_the_other_candidate() {
    const SESSION: Duration = Duration::from_secs(2);
    let mut cluster = with_recovery_wait(SESSION);
    let data = cluster.node(1).dir().join("data");
    cluster.node(3).stop();
    write(&cluster, 5..15);
    kill_together(&mut cluster, &[1, 2]);
    corrupt_last_write(&data, 14);
    // A dead broker can lead until the controller has fenced it.
    start(&mut cluster, &[3]);
    assert_no_leader(&mut cluster, &[3]);
    start(&mut cluster, &[1]);
    // The second start finds no journal.
    cluster.node(1).kill();
    start(&mut cluster, &[1]);
    assert_no_leader_for(&mut cluster, &[1, 3], SESSION * 5 / 2);
    start(&mut cluster, &[2]);
    assert_complete(&mut cluster, 15);
    wait::until(SETTLE_LIMIT, "the marker is removed", || {
        (!data.join(".dropped-data").exists())
            .then_some(())
            .ok_or_else(String::new)
    });

    // The wait has a bound.
    write(&cluster, 15..20);
    kill_together(&mut cluster, &[1, 2, 3]);
    corrupt_last_write(&data, 19);
    start(&mut cluster, &[1]);
    assert_no_leader(&mut cluster, &[1]);
    assert_eq!(cluster.leader(TOPIC, 0), 1);
}

#[test]
fn a_stale_voter_that_starts_with_the_others_loses_nothing() {
    let mut cluster = with_topic(TarnCluster::start(&[]));
    stop_with_a_stale_disk(&mut cluster);
    start(&mut cluster, &[2, 3, 1]);
    assert_complete(&mut cluster, 15);
}

#[test]
fn a_disk_restored_from_a_snapshot_of_the_last_run_loses_to_a_longer_log() {
    let patient = |_| Settings::default().set("broker.session.timeout.ms", 30_000);
    let mut cluster = with_topic(TarnCluster::start_separate(3, 1, patient));
    cluster.node(1).process().freeze(true);
    back_up(cluster.node(1).dir());
    cluster.node(1).process().freeze(false);
    write(&cluster, 5..15);
    cluster.node(3).kill();
    cluster.node(2).kill();
    await_isr(&cluster, &[1]);
    cluster.node(1).kill();
    restore(cluster.node(1).dir());
    start(&mut cluster, &[1]);
    assert_no_leader(&mut cluster, &[1]);
    start(&mut cluster, &[2, 3]);
    assert_complete(&mut cluster, 15);
}

#[test]
fn three_of_five_nodes_recover_without_the_leader_after_all_were_killed() {
    let mut cluster = with_topic(TarnCluster::start_of(5, &[("min.insync.replicas", "1")]));
    kill_together(&mut cluster, &[1, 2, 3, 4, 5]);
    start(&mut cluster, &[3, 4, 5]);
    write(&cluster, 5..10);
    start(&mut cluster, &[1, 2]);
    assert_complete(&mut cluster, 10);
}

#[test]
fn an_unclean_election_prefers_the_most_complete_log() {
    let lone = |_| Settings::default().set("min.insync.replicas", 1);
    let mut cluster = with_topic(TarnCluster::start_separate(4, 1, lone));
    cluster.node(1).stop();
    cluster.node(2).stop();
    write(&cluster, 5..10);
    cluster.node(3).stop();
    write(&cluster, 10..15);
    cluster.node(4).kill();
    wipe(cluster.node(1));
    assert_eq!(storage_format(cluster.node(1).dir(), CLUSTER_ID).code, 0);
    start(&mut cluster, &[1, 2, 3]);
    assert_no_leader(&mut cluster, &[1, 2, 3]);
    let partition = TopicPartitions::default()
        .with_topic(name())
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(Some(vec![partition]));
    let results = call(&cluster, 1, 2, &request).replica_election_results;
    assert_eq!(results[0].partition_result[0].error_code, 0);
    assert_eq!(cluster.leader(TOPIC, 0), 3);
    await_isr(&cluster, &[1, 2, 3]);
    await_records(&cluster, 10);
    let log = cluster.node(3).process().output();
    assert!(log.contains("won an unclean election"), "{log}");
}
