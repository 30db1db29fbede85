//! The network between nodes fails: it loses everything, one direction, or one of two peers, or
//! comes and goes. Clients write on every side of it. Needs root and the program `ip`.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use jiff::Timestamp;
use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster, partitions};
use tarn_tests::load::{IN_FLIGHT_MAX, Load, Plan, assert_sound};
use tarn_tests::network::Network;
use tarn_tests::ports::placements_at;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::run_under;
use tarn_tests::{not_run, timing, wait};

use super::kills::number_of;
use super::{await_more, create};

/// Faults in one run; `TARN_TEST_NETWORK_FAULTS` gives another number for the long form.
const FAULTS: usize = 5;
const PARTITIONS: i32 = 3;
/// Without a word of a node for so long, its leaderships go to others. A pause of the machine
/// is much shorter.
const SESSION: Duration = Duration::from_secs(9);
/// As with the defaults, a controller that is cut off resigns before the sessions of the other
/// brokers expire. It resigns after 1.5 fetch timeouts.
const FETCH_TIMEOUT_MS: &str = "1000";
/// The time from the end of a session until the metadata shows it.
const FENCING_DELAY: Duration = Duration::from_millis(500);
/// Longer than a session and an election.
const FAULT_TIME: Duration = Duration::from_secs(14);
/// A connection that takes longer is not made, and how long a flapping cable is in and out.
const CUT_FOR_SURE: Duration = Duration::from_millis(500);
/// How long a partition may take no writes after the repair.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);
/// A host that is cut off hangs up on nobody: with the 30 seconds of Kafka's clients this would be
/// what is measured.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// How long a partition without a replica on the faulty node may take no writes. If it waited for
/// that node's session to end, the pause would be longer.
const UNDISTURBED_LIMIT: Duration = Duration::from_secs(8);
/// A session starts again after each election, and after each pause of the controller.
const FAILOVER_LIMIT: Duration = Duration::from_secs(120);

/// What happens to the host of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// It reaches nobody, and nobody reaches it. Clients run there.
    Isolated,
    /// The other nodes get nothing from it. Clients reach it in this case and the next ones.
    Mute,
    /// It gets nothing from the other nodes.
    Deaf,
    /// It and one of the other nodes get nothing from each other; the third sees both.
    OnePeer,
    /// Its cable is out for half a second, again and again.
    Flapping,
}

const ROUNDS: [Fault; 5] = [
    Fault::Isolated,
    Fault::Mute,
    Fault::Deaf,
    Fault::OnePeer,
    Fault::Flapping,
];

/// From whom to whom packets are lost; 0 is the host of the clients.
fn losses(fault: Fault, host: i32) -> Vec<(i32, i32)> {
    let (next, last) = (host % 3 + 1, (host + 1) % 3 + 1);
    let both = |other: i32| [(host, other), (other, host)];
    match fault {
        Fault::Isolated => [both(next), both(last), both(0)].concat(),
        Fault::Mute => vec![(host, next), (host, last)],
        Fault::Deaf => vec![(next, host), (last, host)],
        Fault::OnePeer => both(next).to_vec(),
        Fault::Flapping => Vec::new(),
    }
}

/// Fails unless a connection between these hosts cannot be made; 0 is that of the clients.
fn assert_cut(network: &Network, from: i32, to: SocketAddr) {
    let connect = || RawClient::connect_within(to, CUT_FOR_SURE).is_ok();
    let connected = match from {
        0 => connect(),
        host => network.inside(host, connect),
    };
    assert!(!connected, "host {from} still reaches {to}");
}

/// Starts the fault, and returns after `FAULT_TIME`. Packets are lost until the network is healed.
fn inflict(network: &Network, cluster: &mut TarnCluster, fault: Fault, host: i32) {
    let losses = losses(fault, host);
    for (from, to) in &losses {
        network.lose(*from, *to);
    }
    for (from, to) in losses.iter().filter(|(_, to)| *to > 0) {
        assert_cut(network, *from, cluster.node(*to).address());
    }
    let until = Instant::now() + FAULT_TIME;
    while Instant::now() < until {
        if fault == Fault::Flapping {
            network.plug(host, false);
            assert_cut(network, 0, cluster.node(host).address());
            network.plug(host, true);
        }
        thread::sleep(CUT_FOR_SURE);
    }
}

/// Waits until another node reports that `host` leads no partition.
fn await_other_leaders(cluster: &mut TarnCluster, host: i32) {
    let other = cluster.node(host % 3 + 1).address();
    wait::until(FAILOVER_LIMIT, "other nodes lead", || {
        let all = partitions(other, "net").map_err(|error| format!("{error:#}"))?;
        let mut leaders = all.iter().map(|partition| partition.leader_id.0);
        let has_moved = leaders.all(|leader| leader > 0 && leader != host);
        has_moved.then_some(()).ok_or_else(|| format!("{all:?}"))
    });
}

/// Waits until each partition has acknowledged another record.
fn await_writes(load: &Load) {
    let since = Instant::now();
    wait::until(SETTLE_LIMIT, "every partition takes writes", || {
        let is_silent = |partition: &i32| !load.is_acknowledged_since(*partition, since);
        match (0..PARTITIONS).find(is_silent) {
            Some(partition) => Err(format!("not {partition}\n{}", load.described())),
            None => Ok(()),
        }
    });
}

/// The longest time for which any partition has taken no writes.
fn longest_silence(load: &Load, since: Instant) -> Duration {
    let silences = (0..PARTITIONS).map(|partition| load.longest_silence(partition, since));
    silences.max().unwrap()
}

fn plan(cluster: &TarnCluster, topic: &str, partitions: i32) -> Plan {
    Plan {
        interval: Duration::from_millis(20),
        unacknowledged_max: IN_FLIGHT_MAX,
        ..Plan::of(cluster.bootstrap(), topic, partitions)
    }
}

/// Starts a producer and a consumer on the host itself.
fn load_on(network: &Network, cluster: &TarnCluster, host: i32, round: usize) -> Load {
    let plan = Plan {
        producers: 1,
        first_producer: 100 + u32::try_from(round).unwrap(),
        members: 1,
        group: format!("isolated-{round}"),
        ..plan(cluster, "net", PARTITIONS)
    };
    let load = network.inside(host, || Load::start(plan));
    await_more(&load, 50);
    load
}

/// Writes to a partition that has no replica on this node. It is a load of its own, because Kafka
/// answers the requests of a connection in order: one partition can hold up another.
fn load_without(cluster: &TarnCluster, node: i32) -> Load {
    let topic = format!("without-{node}");
    let replicas: Vec<i32> = cluster.ids().filter(|id| *id != node).collect();
    let configs = json!({"min.insync.replicas": "2"});
    cluster.cluster().call(
        "create_topic",
        json!({"topic": topic, "assignment": [replicas], "configs": configs}),
    );
    cluster.await_in_sync(&topic);
    let load = Load::start(Plan {
        producers: 1,
        members: 0,
        ..plan(cluster, &topic, 1)
    });
    await_more(&load, 10);
    load
}

fn start_cluster(network: &Network) -> TarnCluster {
    let session_ms = SESSION.as_millis().to_string();
    let settings = [
        ("broker.session.timeout.ms", session_ms.as_str()),
        ("broker.heartbeat.interval.ms", "300"),
        ("controller.quorum.fetch.timeout.ms", FETCH_TIMEOUT_MS),
        ("replica.lag.time.max.ms", &session_ms),
    ];
    let places = placements_at(&network.addresses());
    TarnCluster::start_at(places, &settings, |placement, dir| {
        run_under(dir, &network.launcher(placement.id));
    })
}

/// Checks that every node reports every replica as in sync.
fn check_in_sync(cluster: &mut TarnCluster) -> anyhow::Result<()> {
    for id in cluster.ids() {
        let address = cluster.node(id).address();
        for topic in ["net", "without-1", "without-2", "without-3"] {
            // A late response says nothing about the replicas.
            let described = wait::until(SETTLE_LIMIT, "the node responds", || {
                partitions(address, topic).map_err(|error| format!("{error:#}"))
            });
            for partition in described {
                let is_in_sync = partition.isr_nodes.len() == partition.replica_nodes.len();
                ensure!(is_in_sync, "{topic} on node {id}: {partition:?}");
            }
        }
    }
    Ok(())
}

/// Waits until the previous fault can have no further effect. A broker can be fenced up to a
/// session timeout after the repair, and a node that was cut off reports outdated metadata.
fn await_recovery(cluster: &mut TarnCluster) {
    let mut since = Instant::now();
    wait::until(FAILOVER_LIMIT, "all replicas stay in sync", || {
        // Each check makes twelve connections.
        thread::sleep(FENCING_DELAY);
        let stable_for = since.elapsed();
        if let Err(error) = check_in_sync(cluster) {
            since = Instant::now();
            return Err(format!("{error:#}"));
        }
        let is_stable = stable_for > SESSION + FENCING_DELAY;
        is_stable
            .then_some(())
            .ok_or_else(|| format!("in sync for {stable_for:?}"))
    });
}

/// The last brokers that each node fenced, for the message of a failure.
fn fencings(cluster: &mut TarnCluster) -> String {
    let mut report = format!("the time is {}", Timestamp::now());
    for id in cluster.ids() {
        let log = cluster.node(id).process().output();
        let lines = log
            .lines()
            .filter(|line| line.contains("fencing the broker"));
        for line in lines.rev().take(2) {
            report.push_str(&format!("\nnode {id}: {line}"));
        }
    }
    report
}

/// The node that has the fault: the leader of a partition and the active controller in turn.
fn victim(cluster: &TarnCluster, round: usize) -> i32 {
    let partition = i32::try_from(round).unwrap() % PARTITIONS;
    match round % 2 {
        0 => cluster.leader("net", partition),
        _ => cluster.controller(),
    }
}

#[test(Long)]
fn faults_of_the_network_lose_nothing_and_leave_other_partitions_alone() {
    let network = match Network::make(3) {
        Ok(network) => network,
        Err(e) => return not_run::note(&format!("device: no network namespaces here: {e:#}")),
    };
    let mut cluster = start_cluster(&network);
    create(&cluster, "net", PARTITIONS, 3);
    let everywhere = Load::start(Plan {
        answer_limit: Some(ANSWER_LIMIT),
        interval: Duration::from_millis(10),
        ..plan(&cluster, "net", PARTITIONS)
    });
    let ids = cluster.ids();
    let without: Vec<Load> = ids.map(|id| load_without(&cluster, id)).collect();
    await_more(&everywhere, 100);
    let mut isolated = Vec::new();
    for round in 0..number_of("TARN_TEST_NETWORK_FAULTS", FAULTS) {
        // A partition that still suffers from the last fault says nothing about the next one.
        if round > 0 {
            await_recovery(&mut cluster);
        }
        for load in &without {
            await_more(load, 10);
        }
        let fault = ROUNDS[round % ROUNDS.len()];
        let host = victim(&cluster, round);
        let is_isolated = fault == Fault::Isolated;
        let on_its_side = is_isolated.then(|| load_on(&network, &cluster, host, round));
        let since = Instant::now();
        inflict(&network, &mut cluster, fault, host);
        if is_isolated {
            await_other_leaders(&mut cluster, host);
            await_writes(&everywhere);
        }
        network.heal();
        let repaired = Instant::now();
        let other = without[usize::try_from(host - 1).unwrap()].longest_silence(0, since);
        await_more(&everywhere, 200);
        await_writes(&everywhere);
        cluster.await_in_sync("net");
        let longest = longest_silence(&everywhere, since);
        let late = longest_silence(&everywhere, repaired);
        let outcome = format!(
            "fault {round}: node {host} {fault:?}, a partition took no writes for {longest:?} \
             ({late:?} after the repair), one without the node for {other:?}"
        );
        println!("{outcome}");
        assert!(late < SILENCE_LIMIT, "{outcome}");
        // The active controller fences a node that it does not hear, whoever else does, and then
        // two replicas are not in sync any more.
        if fault != Fault::OnePeer {
            timing::report("network-bystander-pause-s", other.as_secs_f64());
            let fenced = fencings(&mut cluster);
            assert!(other < UNDISTURBED_LIMIT, "{outcome}; {fenced}");
        }
        if let Some(mut load) = on_its_side {
            await_more(&load, 50);
            load.end();
            isolated.push(load);
        }
    }
    assert_sound(&everywhere.stop());
    for load in without.into_iter().chain(isolated) {
        assert_sound(&load.stop());
    }
    cluster.assert_same_bytes("net", PARTITIONS);
    cluster.check_healthy();
}
