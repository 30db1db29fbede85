//! Single requests. The first case runs the same scripts against Kafka and Tarn.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::tarn::Tarn;
use tarn_tests::{raw, wait};

use super::{
    ACCEPT, Acks, REJECT, RELEASE, RENEW, SETTINGS, Share, acquired, configure, partition_of,
};
use crate::combined::upgrade::fixtures::{SECOND, open};
use crate::fixture::{SOON, three_transactions, unique};
use crate::quotas::{self, metric};

const INVALID_REQUEST: i64 = 42;
const INVALID_RECORD_STATE: i64 = 121;
const SESSION_NOT_FOUND: i64 = 122;
const INVALID_SESSION_EPOCH: i64 = 123;

struct Broker(u16, Cluster);

impl Broker {
    /// A group at offset 0 of a new topic with batches of these sizes.
    fn share(&self, batches: &[usize], configs: &[(&str, &str)]) -> Share {
        let topic = unique("queue");
        let id = self.1.create_topic(&topic, 1, json!({}));
        let share = Share::new(&[self.0], &topic, &id, 0);
        batches.iter().for_each(|records| share.produce(*records));
        if !configs.is_empty() {
            configure(self.0, &share.group, configs);
        }
        share
    }
}

fn sessions(broker: &Broker) {
    let mut member = broker.share(&[], &[]).member();
    let mut code = |api: &str, acks: Acks<'_>, fields: Value| {
        member.send(api, acks, &fields)["ErrorCode"]
            .as_i64()
            .unwrap()
    };
    let (fetch, acknowledge) = ("ShareFetch", "ShareAcknowledge");
    let epoch = |epoch: i32| json!({"ShareSessionEpoch": epoch});
    for api in [fetch, acknowledge] {
        assert_eq!(code(api, &[], epoch(1)), SESSION_NOT_FOUND);
        assert_eq!(code(api, &[], epoch(-1)), SESSION_NOT_FOUND);
        for (field, value) in [
            ("GroupId", Value::Null),
            ("MemberId", json!("")),
            ("MemberId", json!("m".repeat(37))),
        ] {
            assert_eq!(code(api, &[], json!({field: value})), INVALID_REQUEST);
        }
    }
    assert_eq!(code(acknowledge, &[], epoch(0)), INVALID_SESSION_EPOCH);
    assert_eq!(code(fetch, &[(0, 0, &[ACCEPT])], epoch(0)), INVALID_REQUEST);
    assert_eq!(code(fetch, &[], epoch(0)), 0);
    for api in [fetch, acknowledge] {
        assert_eq!(code(api, &[], epoch(7)), INVALID_SESSION_EPOCH);
        assert_eq!(code(api, &[], json!({})), 0);
    }
    let renew = json!({"IsRenewAck": true});
    assert_eq!(code(fetch, &[], renew), INVALID_REQUEST);
    assert_eq!(code(fetch, &[], epoch(-1)), 0);
    assert_eq!(code(fetch, &[], epoch(1)), SESSION_NOT_FOUND);

    let topics = json!([{"TopicId": member.share.topic_id, "Partitions": [{"PartitionIndex": 9}]}]);
    let fields = json!({"ShareSessionEpoch": 0, "Topics": topics});
    let response = member.send(fetch, &[], &fields);
    assert_eq!(partition_of(&response)["ErrorCode"], 3, "{response}");
}

fn acquisition(broker: &Broker) {
    let share = broker.share(&[10; 14], &[("share.partition.max.record.locks", "100")]);
    let (mut a, mut b) = (share.member(), share.member());
    assert_eq!(a.take_with(&json!({"MaxRecords": 15})), [(0, 19, 1)]);
    let in_parts = json!({"MaxRecords": 30, "BatchSize": 15});
    assert_eq!(b.take_with(&in_parts), [(20, 39, 1), (40, 49, 1)]);
    assert_eq!(a.take_with(&json!({"MaxBytes": 1})), [(50, 59, 1)]);
    let strict = |records: i32| json!({"MaxRecords": records, "ShareAcquireMode": 1});
    assert_eq!(a.take_with(&strict(3)), [(60, 62, 1)]);
    assert_eq!(b.take_with(&strict(7)), [(63, 69, 1)]);
    assert_eq!(a.take(), [(70, 99, 1)]);
    b.assert_nothing();
    // The lock limit counts from the start offset, which only the first records move.
    assert_eq!(a.accept(&[(70, 99, 1)]), 0);
    b.assert_nothing();
    assert_eq!(a.accept(&[(0, 19, 1)]), 0);
    assert_eq!(b.take(), [(100, 119, 1)]);
}

fn acknowledgements(broker: &Broker) {
    let share = broker.share(&[10], &[("share.delivery.count.limit", "2")]);
    let (mut a, mut b) = (share.member(), share.member());
    assert_eq!(a.take(), [(0, 9, 1)]);
    b.assert_nothing();
    assert_eq!(b.acknowledge(&[(0, 9, &[ACCEPT])]), INVALID_RECORD_STATE);
    let invalid: [Acks<'_>; 6] = [
        &[(5, 4, &[ACCEPT])],
        &[(0, 1, &[])],
        &[(0, 2, &[ACCEPT, ACCEPT])],
        &[(0, 0, &[5])],
        &[(4, 5, &[ACCEPT]), (0, 1, &[ACCEPT])],
        &[(0, 1, &[ACCEPT]), (9, 10, &[ACCEPT])],
    ];
    for acks in invalid {
        assert_eq!(a.acknowledge(acks), INVALID_REQUEST, "{acks:?}");
    }
    let unannounced = a.send("ShareAcknowledge", &[(0, 9, &[RENEW])], &json!({}));
    assert_eq!(partition_of(&unannounced)["ErrorCode"], INVALID_REQUEST);
    let mixed: Acks<'_> = &[(0, 4, &[ACCEPT, RELEASE, REJECT, 0, RENEW])];
    assert_eq!(a.acknowledge(mixed), 0);
    assert_eq!(a.acknowledge(&[(0, 0, &[REJECT])]), 0);
    assert_eq!(a.acknowledge(&[(2, 2, &[ACCEPT])]), INVALID_RECORD_STATE);
    assert_eq!(b.take(), [(1, 1, 2)]);
    // The second release archives the record.
    let response = b.send("ShareFetch", &[(1, 1, &[RELEASE])], &json!({}));
    assert_eq!(partition_of(&response)["AcknowledgeErrorCode"], 0);
    assert_eq!(response["AcquisitionLockTimeoutMs"], 30_000);
    b.assert_nothing();
    configure(
        broker.0,
        &share.group,
        &[("share.renew.acknowledge.enable", "false")],
    );
    assert_eq!(a.acknowledge(&[(4, 4, &[RENEW])]), INVALID_RECORD_STATE);
}

fn close_and_disconnect(broker: &Broker) {
    // A lock lasts longer than a member waits for records, so that no expiry can release them.
    let share = broker.share(&[4], &[("share.record.lock.duration.ms", "60000")]);
    let (mut a, mut b, mut c) = (share.member(), share.member(), share.member());
    assert_eq!(a.take(), [(0, 3, 1)]);
    b.assert_nothing();
    c.assert_nothing();
    let close = json!({"ShareSessionEpoch": -1});
    let response = a.send("ShareAcknowledge", &[(0, 1, &[ACCEPT])], &close);
    assert_eq!(partition_of(&response)["ErrorCode"], 0);
    assert_eq!(b.take(), [(2, 3, 2)]);
    drop(b);
    c.consume(&[(2, 3, 3)]);
}

fn start_offsets(broker: &Broker) {
    let first = broker.share(&[], &[]);
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let old = json!([{"value": "old", "timestamp": now_ms - 7_200_000}]);
    broker.1.produce(&first.topic, old, json!({}));
    first.produce(5);
    let by = |reset: &str| {
        let share = Share::new(&[broker.0], &first.topic, &first.topic_id, -1);
        configure(
            broker.0,
            &share.group,
            &[("share.auto.offset.reset", reset)],
        );
        share.member()
    };
    assert_eq!(by("earliest").take(), [(0, 5, 1)]);
    assert_eq!(by("by_duration:PT1H").take(), [(1, 5, 1)]);
    let mut latest = by("latest");
    let start = wait::until(SOON, "a new record is acquired", || {
        let ranges = latest.poll(&json!({}));
        first.produce(1);
        ranges.first().map(|it| it.0).ok_or(String::new())
    });
    assert!(start >= 6, "{start}");

    deleted_records(broker, &[5, 2, 3]);
}

fn deleted_records(broker: &Broker, batches: &[usize]) {
    let share = broker.share(batches, &[]);
    let mut member = share.member();
    assert_eq!(member.take_with(&json!({"MaxRecords": 5})), [(0, 4, 1)]);
    let fields = json!({"topic": share.topic, "before": 7});
    broker.1.call("delete_records", fields);
    assert_eq!(member.take(), [(7, 9, 1)]);
    assert_eq!(member.accept(&[(0, 4, 1), (7, 9, 1)]), 0);
}

/// Kafka delivers the deleted part of a batch, and fails a whole request for an unknown topic ID.
fn deletions(broker: &Broker) {
    deleted_records(broker, &[5, 5]);
    let mut share = broker.share(&[], &[]);
    share.topic_id = raw::id_text([7; 16]);
    let response = share.member().send("ShareFetch", &[], &json!({}));
    assert_eq!(partition_of(&response)["ErrorCode"], 100, "{response}");
}

#[test]
fn requests_have_the_outcomes_that_they_have_in_kafka() {
    let (kafka, mut tarn) = (Kafka::shared(), Tarn::start_with(&SETTINGS));
    let tarn_side = Broker(tarn.port(), tarn.cluster());
    for (name, broker) in [
        ("Tarn", tarn_side),
        ("Kafka", Broker(kafka.port(), kafka.cluster())),
    ] {
        println!("{name}");
        let scripts = [
            sessions,
            acquisition,
            acknowledgements,
            close_and_disconnect,
            start_offsets,
        ];
        std::thread::scope(|scope| {
            for script in scripts {
                let broker = &broker;
                scope.spawn(move || script(broker));
            }
        });
    }
    tarn.check_healthy();
}

/// `wake` ends a fetch whose `MaxWaitMs` is longer than the client waits for a response.
fn wakes(member: &mut super::Member, wake: impl FnOnce()) -> Vec<super::Acquired> {
    member.assert_nothing();
    std::thread::scope(|scope| {
        let fetch = scope.spawn(|| member.poll(&json!({"MaxWaitMs": 60_000})));
        // The fetch should be waiting by then, but the outcome is the same if it is not.
        std::thread::sleep(Duration::from_millis(200));
        wake();
        fetch.join().unwrap()
    })
}

fn waiting_and_expiry(broker: &Broker) {
    let share = broker.share(&[], &[("share.partition.max.record.locks", "100")]);
    let (mut a, mut b) = (share.member(), share.member());
    assert_eq!(wakes(&mut a, || share.produce(100)), [(0, 99, 1)]);
    let release = || assert_eq!(a.acknowledge(&[(0, 9, &[RELEASE])]), 0);
    assert_eq!(wakes(&mut b, release), [(0, 9, 2)]);
    share.produce(1);
    let accept = || assert_eq!(b.accept(&[(0, 9, 2)]), 0);
    assert_eq!(wakes(&mut a, accept), [(100, 100, 1)]);

    // A renewal gives the lock the duration that the group has then.
    configure(
        broker.0,
        &share.group,
        &[("share.record.lock.duration.ms", "1000")],
    );
    assert_eq!(a.acknowledge(&[(100, 100, &[RENEW])]), 0);
    assert_eq!(b.poll(&json!({"MaxWaitMs": 20_000})), [(100, 100, 2)]);
    assert_eq!(a.accept(&[(100, 100, 1)]), INVALID_RECORD_STATE);
}

/// Markers are never acquired, and aborted records only under `read_uncommitted`.
fn transactions(broker: &Broker) {
    let committed = broker.share(&[], &[("share.isolation.level", "read_committed")]);
    let all = Share::new(&[broker.0], &committed.topic, &committed.topic_id, 0);
    three_transactions(&broker.1, &all.topic, &all.topic);
    committed.member().consume(&[(0, 2, 1), (7, 8, 1)]);
    all.member().consume(&[(0, 2, 1), (4, 5, 1), (7, 8, 1)]);
    committed.await_start(10);
    all.await_start(10);
}

/// Another session has the old state in memory.
fn altered_offset(broker: &Broker) {
    let share = broker.share(&[6], &[]);
    let mut old = share.member();
    assert_eq!(old.take(), [(0, 5, 1)]);
    assert_eq!(old.accept(&[(0, 3, 1)]), 0);
    share.initialize(&[broker.0], 2, 1);
    let mut new = share.member();
    assert_eq!(new.take(), [(1, 5, 1)]);
    assert_eq!(old.accept(&[(4, 5, 1)]), INVALID_RECORD_STATE);
    // A write that is fenced finds the change too.
    share.initialize(&[broker.0], 3, 0);
    assert_eq!(new.accept(&[(1, 5, 1)]), 6);
    new.consume(&[(0, 5, 1)]);
}

/// A throttled fetch acknowledges, but locks nothing.
fn quota(broker: &Broker) {
    let share = broker.share(&[2_000, 1], &[]);
    quotas::set(broker.0, "client-id=slow", "consumer_byte_rate", 1_000.0);
    let mut slow = share.member();
    slow.client = quotas::connect(broker.0, "slow");
    assert_eq!(slow.take(), [(0, 1_999, 1)]);
    let response = slow.send("ShareFetch", &[(0, 1_999, &[ACCEPT])], &json!({}));
    assert!(response["ThrottleTimeMs"].as_i64() > Some(0), "{response}");
    assert_eq!(partition_of(&response)["AcknowledgeErrorCode"], 0);
    assert_eq!(acquired(&response), []);
    share.member().consume(&[(2_000, 2_000, 1)]);
}

#[test]
fn fetches_wait_and_follow_locks_transactions_resets_and_quotas() {
    let metrics = free_port();
    let url = format!("http://127.0.0.1:{metrics}");
    let mut tarn = Tarn::start_with(&[&SETTINGS[..], &[("metrics.listener", &url)]].concat());
    let broker = Broker(tarn.port(), tarn.cluster());
    for script in [
        waiting_and_expiry,
        transactions,
        altered_offset,
        deletions,
        quota,
    ] {
        script(&broker);
    }
    assert!(metric(metrics, "tarn_share_records_expired_total") >= 1.0);
    assert_eq!(metric(metrics, "tarn_share_records_released_total"), 10.0);
    wait::until(SOON, "closed connections have left nothing", || {
        let left =
            ["tarn_share_sessions", "tarn_share_locked_records"].map(|it| metric(metrics, it));
        (left == [0.0; 2]).then_some(()).ok_or(format!("{left:?}"))
    });
    tarn.check_healthy();
}

#[test]
fn sessions_are_limited_and_the_state_survives_a_restart() {
    let limits = [
        ("group.share.max.share.sessions", "1"),
        ("group.share.max.size", "1"),
    ];
    let mut tarn = Tarn::start_with(&[&SETTINGS[..], &limits].concat());
    let share = Broker(tarn.port(), tarn.cluster()).share(&[6], &[]);
    let mut member = share.member();
    assert_eq!(member.take(), [(0, 5, 1)]);
    assert_eq!(
        share.member().send("ShareFetch", &[], &json!({}))["ErrorCode"],
        133
    );
    assert_eq!(
        member.acknowledge(&[(1, 4, &[ACCEPT, RELEASE, REJECT, ACCEPT])]),
        0
    );
    tarn.kill();
    tarn.restart();
    share.member().consume(&[(0, 0, 1), (2, 2, 2), (5, 5, 1)]);
    share.await_start(6);
    tarn.check_healthy();
}

#[test]
fn an_upgraded_cluster_says_that_share_groups_are_disabled() {
    let mut tarn = open(SECOND, "source", &[]);
    let request = json!({"GroupId": "g", "MemberId": "m"});
    for api in ["ShareFetch", "ShareAcknowledge"] {
        let response = super::call(tarn.port(), api, 1, &request);
        assert_eq!(response["ErrorCode"], 35);
        assert!(response.to_string().contains("share.version"), "{response}");
    }
    tarn.check_healthy();
}
