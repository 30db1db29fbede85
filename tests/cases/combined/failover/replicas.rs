//! Mirror topics with offline replicas, and their replication factor.

use std::fs;

use serde_json::json;
use tarn_tests::ports::placements;
use tarn_tests::settings::Settings;

use super::*;

fn last_epoch(tarn: &Tarn) -> i32 {
    let batches = segments::batches(&tarn.partition_dir("t", 0)).unwrap();
    batches.last().unwrap().leader_epoch()
}

/// Fails over, writes offsets 10 to 19 and stops a follower. Returns the leader and that follower.
fn write_and_stop_follower(cluster: &mut TarnCluster) -> (i32, i32) {
    fail_over(cluster.node(1), "m");
    write(&ports(cluster), "t", "truncated", 10..20);
    cluster.assert_same_bytes("t", 1);
    let leader = cluster.leader("t", 0);
    let follower = leader % 3 + 1;
    cluster.node(follower).stop();
    (leader, follower)
}

#[test]
fn a_second_failover_does_not_reuse_the_leader_epoch_of_truncated_records() {
    let (source, mut cluster) = (source(), TarnCluster::start(&SMALL));
    follow(cluster.node(1), "m", &source, &[CONSENT]);
    let (leader, follower) = write_and_stop_follower(&mut cluster);
    run(cluster.node(leader), "--add --mirror m --topic t");
    await_copy(&source, cluster.node(leader));
    fail_over(cluster.node(leader), "m");
    write(&ports(&cluster), "t", "kept", 10..20);
    write(&ports(&cluster), "t", "kept", 20..30);
    assert!(last_epoch(cluster.node(leader)) > last_epoch(cluster.node(follower)));
    cluster.restart(follower);
    cluster.assert_same_bytes("t", 1);
    write(&ports(&cluster), "t", "next", 30..31);
    cluster.check_healthy();
}

#[test]
fn mirroring_does_not_wait_for_a_follower_that_missed_a_truncation() {
    let (origin, peer, mut cluster) = (
        source(),
        Tarn::start_with(&SMALL),
        TarnCluster::start(&SMALL),
    );
    // Both copies fail over into the same leader epoch, so epochs cannot reveal the divergence.
    let bump = json!({"Topics": [{"TopicId": origin.cluster().topic_id("t"),
        "Partitions": [{"PartitionIndex": 0, "MinLeaderEpoch": 100}]}]});
    for copy in [&peer, &*cluster.node(1)] {
        follow(copy, "m", &origin, &[]);
        let mut client = RawClient::connect(copy.port()).unwrap();
        client.call_json("BumpLeaderEpochs", 0, &bump).unwrap();
    }
    fail_over(&peer, "m");
    write(&[peer.port()], "t", "kept", 10..20);
    write(&[peer.port()], "t", "kept", 20..30);
    let (leader, follower) = write_and_stop_follower(&mut cluster);
    assert_eq!(last_epoch(&peer), last_epoch(cluster.node(follower)));

    follow(cluster.node(leader), "peer", &peer, &[CONSENT]);
    // The follower returns to a leader that knows of the truncation only from the metadata.
    cluster.node(leader).stop();
    for id in [leader, follower] {
        cluster.node(id).launch_again();
    }
    cluster.await_whole();
    cluster.assert_same_bytes("t", 1);
    await_copy(&peer, cluster.node(follower));
    cluster.check_healthy();
}

#[test]
fn two_nodes_fail_over_without_the_one_that_stopped_last() {
    let (mut source, mut cluster) = (source(), TarnCluster::start(&SMALL));
    follow(cluster.node(1), "m", &source, &[]);
    cluster.assert_same_bytes("t", 1);
    source.kill();
    for id in cluster.ids() {
        cluster.node(id).stop();
    }
    for id in [1, 2] {
        cluster.node(id).launch_again();
    }
    cluster.node(1).await_ready();
    fail_over(cluster.node(1), "m");
    write(&ports(&cluster), "t", "new", 10..20);
}

#[test]
fn a_copy_gets_the_replication_factor_of_its_source_or_a_notice() {
    let settings = Settings::default().with("", SMALL);
    let mut source = TarnCluster::start_as("black-box-cluster-east", placements(3), |_, _| {
        settings.clone()
    });
    create_topic(source.node(1).port(), "t");
    source.await_in_sync("t");
    write(&ports(&source), "t", "mirrored", 0..10);

    let single = Tarn::start_with(&SMALL);
    follow(&single, "m", source.node(1), &[]);
    await_notice(&single, "replication factor 1 instead of 3");

    let mut cluster = TarnCluster::start(&SMALL);
    for id in cluster.ids() {
        let node = cluster.node(id);
        node.stop();
        let file = node.dir().join("server.properties");
        let config = fs::read_to_string(&file).unwrap();
        fs::write(file, config.replace("default.replication.factor", "#")).unwrap();
        node.restart();
    }
    cluster.await_whole();
    follow(cluster.node(1), "m", source.node(1), &[]);
    assert_eq!(cluster.partitions("t").unwrap()[0].replica_nodes.len(), 3);
}
