//! What a throttle does to a connection: muting, acks=0, fetch sessions and new connections.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{
    CONNECTION, FETCH, PRODUCE, REQUEST, alter, batch, connect, fetch, produce, set, throttle_ms,
};
use crate::fixture::SOON;
use crate::security::acls::{call, create_topic};

fn millis(ms: i64) -> Duration {
    Duration::from_millis(ms.unsigned_abs())
}

fn metadata(client: &mut RawClient) -> i64 {
    throttle_ms(&call(client, "Metadata", 12, json!({})))
}

fn produce_unacknowledged(client: &mut RawClient, bytes: usize) {
    raw::produce(client, &Topic::Name("t".into()), 0, batch(bytes), 0, 9).unwrap();
}

#[test]
fn a_throttled_connection_is_answered_and_then_muted() {
    // A burst of one second.
    let mut tarn = Tarn::start_with(&[("quota.window.num", "2")]);
    let port = tarn.port();
    create_topic(&mut connect(port, "admin"), "t");
    set(port, "client-id", PRODUCE, 100_000.0);
    set(port, "client-id", FETCH, 100_000.0);
    std::thread::scope(|scope| {
        producers(port);
        scope.spawn(|| consumers(port));
        scope.spawn(|| request_time(port));
    });
    // A muted connection does not hold up a shutdown, and the quotas survive it.
    set(port, "client-id=slow", PRODUCE, 1.0);
    let mut slow = connect(port, "slow");
    assert!(produce(&mut slow, 10_000) > 9_000_000);
    tarn.stop();
    tarn.restart();
    create_topic(&mut connect(port, "admin"), "after-restart");
    assert!(produce(&mut connect(port, "slow"), 10_000) > 9_000_000);
    assert_eq!(alter(port, "client-id=slow", PRODUCE, None), 0);
    assert_eq!(produce(&mut connect(port, "slow"), 10_000), 0);
    mirror_of(&tarn);
    connection_rate(&tarn);
    tarn.check_healthy();
}

fn producers(port: u16) {
    let (mut client, begun) = (connect(port, "impatient"), Instant::now());
    let throttle = produce(&mut client, 200_000);
    assert!((1..1_010).contains(&throttle), "{throttle}");
    assert_eq!(metadata(&mut client), 0);
    assert!(begun.elapsed() >= millis(1_000));
    assert!(produce(&mut client, 1) < 10, "the debt is paid once");

    let (mut client, begun) = (connect(port, "unacknowledged"), Instant::now());
    produce_unacknowledged(&mut client, 200_000);
    metadata(&mut client);
    assert!(begun.elapsed() >= millis(1_000));

    // What a muted client sent before it closed is not lost.
    for bytes in [200_000, 1, 1] {
        produce_unacknowledged(&mut client, bytes);
    }
    drop(client);
    wait::until(SOON, "all records are written", || {
        let response = fetch(&mut connect(port, "end"), (0, -1));
        let end = &response["Responses"][0]["Partitions"][0]["HighWatermark"];
        (*end == 6).then_some(()).ok_or(response.to_string())
    });
}

/// The first batch of `t` has 200,000 bytes, which is more than the whole burst.
fn consumers(port: u16) {
    let records = |response: &serde_json::Value| {
        let partition = &response["Responses"][0]["Partitions"][0];
        partition["Records"].as_i64().unwrap_or(0)
    };
    let (mut client, begun) = (connect(port, "consumer"), Instant::now());
    let first = fetch(&mut client, (0, 0));
    assert!(throttle_ms(&first) == 0 && records(&first) > 200_000);
    let session = first["SessionId"].as_i64().unwrap();
    assert_ne!(session, 0);
    let mut epochs = 1..;
    let mut next = || fetch(&mut client, (session, epochs.next().unwrap()));
    let responses = std::iter::repeat_with(&mut next);
    let empty = responses.take(20).find(|it| throttle_ms(it) > 0).unwrap();
    assert_eq!(empty["Responses"], json!([]));
    assert_eq!(empty["SessionId"], session);
    sleep(millis(throttle_ms(&empty)));
    let served = next();
    assert!(throttle_ms(&served) == 0 && records(&served) > 200_000);
    assert!(begun.elapsed() >= millis(1_000));
}

/// The quota allows 10 ns a second, which any request exceeds.
fn request_time(port: u16) {
    set(port, "client-id=busy", REQUEST, 1e-6);
    let mut client = connect(port, "busy");
    let begun = Instant::now();
    let configs = json!({"Resources": [{"ResourceType": 2, "ResourceName": "t"}]});
    let describe = || throttle_ms(&call(&mut client, "DescribeConfigs", 4, configs.clone()));
    let throttles = std::iter::repeat_with(describe);
    let throttle = throttles.take(20).find(|ms| *ms > 0).unwrap();
    assert!((1..=1_000).contains(&throttle), "{throttle}");
    metadata(&mut client);
    assert!(begun.elapsed() >= millis(throttle - 1));
}

/// A mirror is an ordinary consumer of its source, and gets everything at the quota's rate.
fn mirror_of(source: &Tarn) {
    let (destination, begun) = (Tarn::start(), Instant::now());
    destination.create_mirror("m", &source.bootstrap(), &[("client.id", "mirror")]);
    destination.add_topics("m", "t");
    destination.await_caught_up(&source.cluster(), "t", 1, SOON);
    assert!(begun.elapsed() >= millis(2_000));
}

fn connection_rate(tarn: &Tarn) {
    set(tarn.port(), "ip=127.0.0.1", CONNECTION, 1.0);
    let is_served = || raw::api_versions(tarn.port()).is_ok();
    assert!(is_served());
    assert!((0..20).any(|_| !is_served()));
    for _ in 0..5 {
        raw::api_versions_of(tarn.controller_address()).unwrap();
    }
    wait::until(SOON, "the address is admitted again", || {
        is_served().then_some(()).ok_or("closed".to_owned())
    });
}
