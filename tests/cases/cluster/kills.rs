//! Nodes that are killed, stopped in order or frozen while producers and a group go on.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster, brokers};
use tarn_tests::load::assert_sound;

use super::{await_more, load};

/// Kills in one run; `TARN_TEST_KILLS` gives another number for the long form.
const KILLS: usize = 20;
const PARTITIONS: i32 = 3;

/// Who is killed in a round.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader,
    Controller,
    Coordinator,
    Follower,
    All,
}

/// In this order, again and again.
const ROUNDS: [Victim; 10] = [
    Victim::Leader,
    Victim::Controller,
    Victim::Coordinator,
    Victim::Follower,
    Victim::Leader,
    Victim::All,
    Victim::Controller,
    Victim::Leader,
    Victim::Follower,
    Victim::Coordinator,
];

/// What a variable of the environment says, for a long form of a case.
pub(crate) fn number_of(variable: &str, usual: usize) -> usize {
    let text = std::env::var(variable).ok();
    text.map_or(usual, |text| {
        text.parse()
            .unwrap_or_else(|e| panic!("{variable}={text}: {e}"))
    })
}

fn victims(cluster: &TarnCluster, victim: Victim, round: usize) -> Vec<i32> {
    let partition = i32::try_from(round).expect("a round") % PARTITIONS;
    match victim {
        Victim::Leader => vec![cluster.leader("killed", partition)],
        Victim::Controller => vec![cluster.controller()],
        Victim::Coordinator => vec![cluster.coordinator("killed-readers")],
        Victim::Follower => vec![cluster.leader("killed", partition) % 3 + 1],
        Victim::All => cluster.ids().collect(),
    }
}

/// Takes a few seconds a kill: an election, a start, and every second time a catch-up.
#[test]
fn kills_in_turn_lose_double_and_reorder_nothing() {
    let mut cluster = TarnCluster::start(&[("log.write.buffer.min.rate", "0")]);
    let load = load(&cluster, "killed", PARTITIONS);
    for round in 0..number_of("TARN_TEST_KILLS", KILLS) {
        let victim = ROUNDS[round % ROUNDS.len()];
        let ids = victims(&cluster, victim, round);
        println!("kill {round}: {victim:?} {ids:?}");
        for id in &ids {
            cluster.node(*id).kill();
        }
        // Half of them come back at once, half when the others have gone on without them.
        if ids.len() == 1 && round % 2 == 0 {
            await_more(&load, 100);
        }
        for id in &ids {
            cluster.node(*id).launch_again();
        }
        for id in &ids {
            cluster.node(*id).await_ready();
        }
        await_more(&load, 100);
        // The next kill may meet a replica that is still behind.
        if round % 2 == 1 {
            cluster.await_in_sync("killed");
        }
    }
    load.await_reads(1, GROUP_LIMIT);
    let history = load.stop();
    println!(
        "{} acknowledged, {} read by the group",
        history.acknowledgements(),
        history.reads()
    );
    assert_sound(&history);
    cluster.assert_same_bytes("killed", PARTITIONS);
    cluster.check_healthy();
}

/// How often all nodes are killed to catch one that answers before any broker is unfenced.
const STARTS: usize = 3;

/// librdkafka forgets every address when it is told that there is no broker, and never finds one
/// again.
#[test]
fn a_node_that_answers_tells_of_a_broker() {
    let mut cluster = TarnCluster::start(&[]);
    let addresses: Vec<SocketAddr> = cluster.ids().map(|id| cluster.node(id).address()).collect();
    for _ in 0..STARTS {
        for id in cluster.ids() {
            cluster.node(id).kill();
        }
        for id in cluster.ids() {
            cluster.node(id).launch_again();
        }
        thread::scope(|scope| {
            for address in &addresses {
                scope.spawn(move || {
                    let since = Instant::now();
                    // Asked all the time: the moment without a broker is short.
                    loop {
                        let told = brokers(*address);
                        match told {
                            Ok(0) => panic!("{address} tells of no broker"),
                            Ok(3) => return,
                            _ => assert!(since.elapsed() < SETTLE_LIMIT, "{address}: {told:?}"),
                        }
                        thread::sleep(Duration::from_millis(1));
                    }
                });
            }
        });
    }
    cluster.check_healthy();
}

/// For a member that has to notice that its coordinator is gone, and to rebalance.
pub(super) const GROUP_LIMIT: Duration = Duration::from_secs(90);
/// How often each way to go is measured.
const MEASURED: usize = 5;
/// The goals are 1 s and 100 ms at the 99th percentile; a machine that runs other tests beside gets
/// more.
const KILLED_LIMIT: Duration = Duration::from_secs(10);
const STOPPED_LIMIT: Duration = Duration::from_secs(5);

fn summary(way: &str, mut silences: Vec<Duration>) -> Duration {
    silences.sort();
    let at = |share: f64| silences[((silences.len() - 1) as f64 * share).round() as usize];
    println!(
        "leader {way}: without an acknowledgement for {:?} (p50), {:?} (p99), {:?} (max) of {}",
        at(0.5),
        at(0.99),
        at(1.0),
        silences.len()
    );
    at(1.0)
}

#[test(Sensitive)]
fn a_producer_waits_shortly_for_the_next_leader() {
    // No session expires during the case, so the controller must notice that the leader is gone.
    let mut cluster = TarnCluster::start(&[("broker.session.timeout.ms", "3600000")]);
    let load = load(&cluster, "waits", 1);
    let (mut killed, mut stopped) = (Vec::new(), Vec::new());
    for round in 0..2 * MEASURED {
        cluster.await_in_sync("waits");
        let leader = cluster.leader("waits", 0);
        let since = Instant::now();
        if round % 2 == 0 {
            cluster.node(leader).kill();
        } else {
            cluster.node(leader).stop();
        }
        await_more(&load, 100);
        let silence = load.longest_silence(0, since);
        [&mut killed, &mut stopped][round % 2].push(silence);
        cluster.restart(leader);
    }
    let (killed, stopped) = (summary("killed", killed), summary("stopped", stopped));
    assert!(killed < KILLED_LIMIT && stopped < STOPPED_LIMIT);
    assert_sound(&load.stop());
    cluster.check_healthy();
}

/// Without a word of a node for so long, its leaderships go to others.
const SESSION_MS: &str = "3000";
const FROZEN: Duration = Duration::from_secs(7);

/// A frozen node hangs up on nobody: only time tells that it is away. When it wakes, it believes
/// for a moment that it still leads.
#[test]
fn a_leader_that_was_frozen_acknowledges_nothing_that_is_lost() {
    let settings = [
        ("broker.session.timeout.ms", SESSION_MS),
        ("broker.heartbeat.interval.ms", "500"),
        ("replica.lag.time.max.ms", "3000"),
    ];
    let mut cluster = TarnCluster::start(&settings);
    let load = load(&cluster, "frozen", PARTITIONS);
    for partition in 0..PARTITIONS {
        let leader = cluster.leader("frozen", partition);
        cluster.node(leader).process().freeze(true);
        thread::sleep(FROZEN);
        await_more(&load, 50);
        cluster.node(leader).process().freeze(false);
        await_more(&load, 200);
        cluster.await_in_sync("frozen");
    }
    assert_sound(&load.stop());
    cluster.assert_same_bytes("frozen", PARTITIONS);
    cluster.check_healthy();
}
