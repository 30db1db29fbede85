//! The harness's barrier waits for the conditions that apply, and for no others.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;
use tarn_tests::settle::settle;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::archive::succeeds;
use crate::fixture::open_transactional;

/// A source with topic `t`, which tells its clients to connect through the link.
fn source_behind_link() -> (Tarn, Link) {
    let (front, back) = (free_port(), free_port());
    let settings = Settings::default();
    let settings = settings.listener_at("LINKED", "PLAINTEXT", back, front);
    let source = Tarn::start_with(&settings.pairs());
    source.cluster().create_topic("t", 1, json!({}));
    (source, Link::start(front, back))
}

#[test]
fn the_barrier_waits_for_markers_lag_and_the_point_of_a_mirror_that_copies() {
    let (mut source, link) = source_behind_link();
    let (tarn, producers) = (Tarn::start(), source.cluster());
    let running = [tarn.address(), source.address()];
    tarn.create_mirror("m", &link.bootstrap(), &[]);
    tarn.mirrors_ok(&["--add", "--mirror", "m", "--topic", "t"]);
    settle(&running);
    assert_eq!(tarn.describe("m")[0]["state"], "MIRRORING");

    link.set(Condition::Closed);
    let name = json!({"name": "settled"});
    open_transactional(&producers, "settled");
    producers.call("txn_begin", name.clone());
    let records = json!({"topic": "t", "name": "settled", "count": 3, "size": 50});
    producers.call("produce", records);
    producers.call("txn_commit", name.clone());
    let barrier = thread::spawn(move || settle(&running));
    wait::stays(Duration::from_secs(1), "the barrier waits for lag", || {
        let is_waiting = !barrier.is_finished();
        is_waiting.then_some(()).ok_or("it has returned".into())
    });
    link.set(Condition::Up(Duration::ZERO));
    barrier.join().unwrap();
    producers.call("producer_close", name);

    source.kill();
    settle(&[tarn.address()]);
    let report = succeeds(&tarn.bootstrap(), "failover m --all --consistent --yes");
    assert_eq!(report["consistency"]["truncatedOffsets"], 0, "{report}");
    assert_eq!(tarn.cluster().consume("t", 0, true).len(), 3);
}

#[test]
fn the_barrier_leaves_out_what_a_pause_a_config_or_a_stopped_broker_prevents() {
    let (source, mut nodes) = (Tarn::start(), TarnCluster::start(&[]));
    for topic in ["copied", "paused"] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    let mut running: Vec<SocketAddr> = vec![source.address()];
    running.extend(nodes.ids().map(|id| nodes.node(id).address()));
    let tarn = nodes.node(1);
    let untracked = [("mirror.transactions.tracking.enable", "false")];
    tarn.create_mirror("untracked", &source.bootstrap(), &untracked);
    tarn.add_topics("untracked", "copied");
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", "paused");
    settle(&running);

    tarn.mirrors_ok(&["--pause", "--mirror", "m", "--topic", "paused", "--wait"]);
    for topic in ["copied", "paused"] {
        source.cluster().produce_many(topic, 1, 5, 50, json!({}));
    }
    settle(&running);
    assert_eq!(tarn.cluster().end_offset("copied", 0), 5);
    assert_eq!(tarn.cluster().end_offset("paused", 0), 0);

    // The quorum is lost with these two.
    for id in [3, 2] {
        nodes.node(id).kill();
        running.pop();
    }
    settle(&running);
}
