//! The leader epoch of a failover exceeds those that clients have seen on the other cluster.

use serde_json::{Value, json};
use tarn_tests::cluster::partitions;
use tarn_tests::driver::Cluster;
use tarn_tests::link::Link;
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;

use super::*;

/// Far more elections than an outage of a mirror is likely to hide.
const UNSEEN_ELECTIONS: i32 = 50_000;

fn published_epoch(tarn: &Tarn) -> i32 {
    wait::until(SETTLE_LIMIT, "the partition has a leader", || {
        let described = partitions(tarn.address(), "t").map_err(|error| format!("{error:#}"))?;
        match described.first() {
            Some(partition) if partition.leader_id.0 > 0 => Ok(partition.leader_epoch),
            other => Err(format!("{other:?}")),
        }
    })
}

/// Restarts a single node until its leader epoch has reached `epoch`.
fn elect_until(tarn: &mut Tarn, epoch: i32) {
    while published_epoch(tarn) < epoch {
        tarn.stop();
        tarn.restart();
    }
}

/// A node with a listener on `port`, which it advertises as `shared_port`.
fn with_shared_name(port: u16, shared_port: u16) -> Tarn {
    let settings = Settings::default().with("", SMALL);
    let settings = settings.listener_at("CLIENTS", "PLAINTEXT", port, shared_port);
    Tarn::start_with(&settings.pairs())
}

/// The next records of the running consumer must have this value and these offsets.
fn assert_polls(clients: &Cluster, value: &str, offsets: Range<i64>) {
    let expected = Vec::from_iter(offsets.map(|offset| format!("{offset} {value}")));
    let request = json!({"name": "running", "count": expected.len(), "timeout_ms": 120_000});
    let response = clients.call("consumer_poll", request);
    assert_eq!(response["records"], Value::from(expected));
}

#[test]
fn a_running_consumer_follows_a_failover_after_unseen_elections() {
    let [shared_port, source_port, standby_port] = [(); 3].map(|()| free_port());
    let shared_name = Link::start(shared_port, source_port);
    let mut source = with_shared_name(source_port, shared_port);
    let mut standby = with_shared_name(standby_port, shared_port);
    create_topic(source.port(), "t");
    write(&[source.port()], "t", "mirrored", 0..10);
    follow(&standby, "m", &source, &[]);
    let clients = Cluster {
        bootstrap: shared_name.bootstrap(),
    };
    // This is the default of Java 3. A client that bootstraps again may forget its epochs.
    let props = json!({"metadata.recovery.strategy": "none"});
    let consumer = json!({"name": "running", "topic": "t", "props": props});
    clients.call("consumer_open", consumer);
    assert_polls(&clients, "mirrored", 0..10);

    let standby_epoch = wait::until(SETTLE_LIMIT, "the standby's epoch is raised", || {
        let epoch = published_epoch(&standby);
        (epoch > 0).then_some(epoch).ok_or(epoch.to_string())
    });
    standby.stop();
    elect_until(&mut source, standby_epoch + 8);
    write(&[source.port()], "t", "lost", 10..12);
    assert_polls(&clients, "lost", 10..12);
    let seen_epoch = published_epoch(&source);
    source.kill();

    standby.restart();
    let epoch_before = published_epoch(&standby);
    assert!(
        epoch_before + 1 < seen_epoch,
        "the next epoch after {epoch_before} would reach {seen_epoch}"
    );
    fail_over(&standby, "m");
    write(&[standby.port()], "t", "new", 10..15);
    shared_name.to(standby_port);
    assert_polls(&clients, "new", 10..15);
    clients.call("consumer_close", json!({"name": "running"}));
}

fn assert_far_ahead(active: &Tarn, former: &Tarn) {
    let active_epoch = published_epoch(active);
    let former_epoch = published_epoch(former);
    assert!(
        active_epoch > former_epoch + UNSEEN_ELECTIONS,
        "{active_epoch} is too close to {former_epoch}"
    );
}

#[test]
fn each_failover_of_a_round_trip_and_of_a_chain_leaves_room_for_unseen_elections() {
    let [home, standby, third] = [source(), Tarn::start_with(&SMALL), Tarn::start_with(&SMALL)];
    follow(&standby, "out", &home, &[]);
    follow(&third, "chain", &standby, &[]);
    fail_over(&standby, "out");
    assert_far_ahead(&standby, &home);
    write(&[standby.port()], "t", "outage", 10..15);

    follow(&home, "back", &standby, &[]);
    fail_over(&home, "back");
    assert_far_ahead(&home, &standby);
    write(&[home.port()], "t", "returned", 15..20);

    standby.add_topics("out", "t");
    await_copy(&home, &standby);
    fail_over(&standby, "out");
    assert_far_ahead(&standby, &home);
    write(&[standby.port()], "t", "second outage", 20..25);

    await_copy(&standby, &third);
    fail_over(&third, "chain");
    assert_far_ahead(&third, &standby);
}

/// As after a false alarm, or after a failback to Kafka.
#[test]
fn a_source_far_below_the_local_epoch_is_mirrored_again_through_its_elections() {
    let mut source = source();
    let standby = Tarn::start_with(&SMALL);
    follow(&standby, "m", &source, &[CONSENT]);
    fail_over(&standby, "m");
    write(&[standby.port()], "t", "truncated", 10..20);
    assert_far_ahead(&standby, &source);
    let first_failover = published_epoch(&standby);

    elect_until(&mut source, 1);
    write(&[source.port()], "t", "kept", 10..15);
    standby.add_topics("m", "t");
    await_copy(&source, &standby);
    assert_eq!(
        standby.subcommand_ok("truncated export").lines().count(),
        10
    );

    let next_epoch = published_epoch(&source) + 1;
    elect_until(&mut source, next_epoch);
    write(&[source.port()], "t", "kept", 15..20);
    await_copy(&source, &standby);
    fail_over(&standby, "m");
    assert!(published_epoch(&standby) > first_failover);
    write(&[standby.port()], "t", "new", 20..25);
}
