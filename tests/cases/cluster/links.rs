//! Failovers and commands while the destination is half connected: two brokers cannot reach each
//! other, or one has lost the controller. Needs root and the program `ip`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster, brokers};
use tarn_tests::driver::Cluster;
use tarn_tests::network::Network;
use tarn_tests::ports::{Placement, placements_at};
use tarn_tests::process::{self, Output};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program, run_under};
use tarn_tests::{not_run, wait};

use super::mirror::mirror;
use crate::fixture::open_transactional;

/// Every broker leads partitions whose state each other broker stores, almost certainly.
const PARTITIONS: i32 = 12;
const TOPICS: [&str; 3] = ["plain", "exact", "late"];
/// Consecutive names have different coordinators.
const GROUPS: [&str; 3] = ["g0", "g1", "g2"];
const COMMAND_LIMIT: Duration = Duration::from_secs(150);

fn network() -> Option<Network> {
    let note = |e: &_| not_run::note(&format!("device: no network namespaces here: {e:#}"));
    Network::make(3).inspect_err(note).ok()
}

/// With these, a partition accepts writes soon after it has lost one replica.
fn settings(brokers: usize) -> Settings {
    let min_in_sync = brokers.div_ceil(2);
    Settings::default()
        .set("broker.session.timeout.ms", 4000)
        .set("broker.heartbeat.interval.ms", 300)
        .set("replica.lag.time.max.ms", 3000)
        .set("default.replication.factor", brokers)
        .set("offsets.topic.replication.factor", brokers)
        .set("min.insync.replicas", min_in_sync)
        .set("transaction.state.log.min.isr", min_in_sync)
        .set("offsets.topic.num.partitions", 3)
        .set("transaction.state.log.num.partitions", 3)
        .set("mirror.state.topic.num.partitions", 7)
}

fn on_hosts(network: &Network, brokers: usize) -> impl Fn(&Placement, &Path) -> Settings {
    move |placement, dir| {
        run_under(dir, &network.launcher(placement.id));
        settings(brokers)
    }
}

/// Adds an authorizer, and a SASL listener for the brokers. The port is free in a new namespace.
fn with_broker_login(settings: Settings, placement: &Placement) -> Settings {
    let host = &placement.host;
    let advertised = format!(
        "PLAINTEXT://{host}:{},SASL_PLAINTEXT://{host}:9094",
        placement.port
    );
    let listeners = format!(
        "{advertised},CONTROLLER://{host}:{}",
        placement.controller_port
    );
    let protocols = "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required \
        username=\"node\" password=\"secret\" user_node=\"secret\";";
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    settings
        .set("listeners", listeners)
        .set("advertised.listeners", advertised)
        .set("listener.security.protocol.map", protocols)
        .set("inter.broker.listener.name", "SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("sasl.mechanism.inter.broker.protocol", "PLAIN")
        .set("listener.name.sasl_plaintext.plain.sasl.jaas.config", login)
        .set("authorizer.class.name", authorizer)
        .set("super.users", "User:node;User:ANONYMOUS")
}

fn tarn(bootstrap: &str, line: &str) -> Output {
    let mut command = Command::new(program());
    command.args(line.split(' ')).args(["-b", bootstrap]);
    process::run(command, COMMAND_LIMIT).unwrap()
}

#[track_caller]
fn tarn_ok(bootstrap: &str, line: &str) -> Output {
    let output = tarn(bootstrap, line);
    assert_eq!(output.code, 0, "{line}: {output:?}");
    output
}

/// Writes one record to each partition, in a transaction that also commits the offset of `group`.
fn transact(cluster: &Cluster, topic: &str, group: &str) {
    let name = format!("{}-{topic}-{group}", cluster.bootstrap);
    open_transactional(cluster, &name);
    cluster.call("txn_begin", json!({"name": name}));
    let records = json!({"topic": topic, "name": name, "partitions": PARTITIONS,
        "count": PARTITIONS, "size": 50});
    cluster.call("produce", records);
    let offset = json!({"name": name, "group": group, "topic": topic, "partition": 0, "offset": 1});
    cluster.call("txn_offset", offset);
    cluster.call("txn_commit", json!({"name": name}));
    cluster.call("producer_close", json!({"name": name}));
}

/// Waits until each partition has exactly so many committed records.
fn await_committed(cluster: &Cluster, topic: &str, count: usize) {
    for partition in 0..PARTITIONS {
        wait::until(SETTLE_LIMIT, &format!("{topic}-{partition}"), || {
            let found = cluster.consume(topic, partition, true).len();
            (found == count)
                .then_some(())
                .ok_or(format!("{found} of {count} records"))
        });
    }
}

/// Mirrors the topics, with transactions in `exact`, and then kills the source.
fn mirror_and_lose_source(network: &Network, cluster: &mut TarnCluster) {
    let place = placements_at(&[network.address(0)]);
    let mut source = TarnCluster::start_as("black-box-cluster-from", place, |_, _| settings(1));
    for topic in TOPICS {
        source.cluster().create_topic(topic, PARTITIONS, json!({}));
    }
    for group in GROUPS {
        transact(&source.cluster(), "exact", group);
    }
    mirror(cluster, &source.bootstrap(), &TOPICS.join("|"));
    await_committed(&cluster.cluster(), "exact", GROUPS.len());
    wait::until(SETTLE_LIMIT, "a consistent point at the log ends", || {
        let line = "mirror failover m exact --consistent --dry-run --json";
        let output = tarn(&cluster.bootstrap(), line);
        let report: Value = serde_json::from_str(&output.stdout).unwrap();
        let is_whole = output.code == 0 && report["consistency"]["truncatedOffsets"] == 0;
        is_whole.then_some(()).ok_or(format!("{output:?}"))
    });
    source.node(1).kill();
}

/// Both kinds of failover complete, and applications carry on.
fn fail_over_both_ways(cluster: &TarnCluster) {
    tarn_ok(
        &cluster.bootstrap(),
        "mirror failover m plain --consistent=false --yes",
    );
    tarn_ok(
        &cluster.bootstrap(),
        "mirror failover m exact --consistent --yes",
    );
    let clients = cluster.cluster();
    clients.produce_many("plain", PARTITIONS, 24, 50, json!({"acks": "all"}));
    for group in GROUPS {
        let position = json!({"group": group, "topic": "exact", "partition": 0});
        assert_eq!(
            clients.call("group_offset", position)["offset"],
            1,
            "{group}"
        );
        transact(&clients, "exact", group);
    }
    await_committed(&clients, "exact", 2 * GROUPS.len());
}

/// The partitions of `topic` that the script reports as STOPPED.
fn stopped(node: &Tarn, topic: &str) -> i32 {
    let rows = node.describe("m").into_iter();
    let stopped = rows.filter(|row| row["topic"] == topic && row["state"] == "STOPPED");
    stopped.count().try_into().unwrap()
}

/// A request with the header that brokers send, in this epoch of one stream.
fn is_served(address: SocketAddr, epoch: u8) -> bool {
    // ListGroups v3 without a client id, and tag 10000 with 24 bytes.
    let header = [0, 16, 0, 3, 0, 0, 0, 1, 0, 0, 1, 0x90, 0x4e, 24];
    let frame = [&[0, 0, 0, 39][..], &header, &[7; 23], &[epoch, 0]].concat();
    let mut client = RawClient::connect_to(address).unwrap();
    client.send_bytes(&frame).unwrap();
    client.read_frame().is_ok()
}

#[test(Long)]
fn neither_a_broken_link_nor_a_node_without_a_quorum_blocks_a_failover() {
    let Some(network) = network() else { return };
    let places = placements_at(&network.addresses());
    let mut cluster = TarnCluster::start_each(places, |placement, dir| {
        with_broker_login(on_hosts(&network, 3)(placement, dir), placement)
    });
    mirror_and_lose_source(&network, &mut cluster);
    let first = cluster.controller() % 3 + 1;
    let second = first % 3 + 1;
    network.lose(first, second);
    network.lose(second, first);
    fail_over_both_ways(&cluster);
    network.deliver(first, second);
    network.deliver(second, first);
    let address = cluster.node(2).address();
    assert_eq!(
        [1, 2, 1, 2].map(|epoch| is_served(address, epoch)),
        [true, true, false, true]
    );

    for topic in ["late", "__mirror_state"] {
        cluster.await_in_sync(topic);
    }
    for other in [2, 3] {
        network.lose(1, other);
        network.lose(other, 1);
    }
    // Node 1 is the only address, and has not noticed anything yet.
    let cut_off = cluster.node(1).bootstrap();
    tarn_ok(&cut_off, "mirror failover m late --consistent=false --yes");
    assert_eq!(brokers(address).unwrap(), 2);
    assert_eq!(stopped(cluster.node(1), "late"), PARTITIONS);
    tarn_ok(&cluster.bootstrap(), "topic delete plain --yes");
    let listed = tarn_ok(&cut_off, "topic list");
    assert!(
        listed.stdout.contains("late")
            && !listed.stdout.contains("plain")
            && listed.stderr.is_empty(),
        "{listed:?}"
    );
    cluster.check_healthy();
}

#[test(Long)]
fn a_separate_controller_relays_around_a_one_way_loss_and_its_restart_is_ridden_out() {
    let Some(network) = network() else { return };
    let places = placements_at(&network.addresses());
    let mut cluster = TarnCluster::start_separate_at(places, 2, on_hosts(&network, 2));
    mirror_and_lose_source(&network, &mut cluster);
    network.lose(1, 2);
    fail_over_both_ways(&cluster);

    cluster.node(3).kill();
    let bootstrap = cluster.bootstrap();
    wait::until(SETTLE_LIMIT, "a report warns of stale metadata", || {
        let listed = tarn_ok(&bootstrap, "topic list");
        assert!(listed.stdout.contains("late"), "{listed:?}");
        let warns = listed.stderr.contains("may be out of date");
        warns.then_some(()).ok_or(listed.stderr)
    });
    thread::scope(|scope| {
        scope.spawn(|| {
            tarn_ok(
                &bootstrap,
                "mirror failover m late --consistent=false --yes",
            )
        });
        cluster.node(3).launch_again();
    });
    assert_eq!(stopped(cluster.node(1), "late"), PARTITIONS);
    cluster.check_healthy();
}
