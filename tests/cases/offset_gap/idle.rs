//! Partitions that nobody writes to after a failover with an offset gap.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{DEFAULT_GAP, GAP, append};
use crate::fixture::SOON;
use crate::subcommands::text;

pub(crate) const QUICK_RETENTION: (&str, &str) = ("log.retention.check.interval.ms", "100");

/// Lets retention delete all of partition 0, and then turns it off.
pub(crate) fn expire(cluster: &Cluster, topic: &str) {
    let retain = |ms: &str| {
        cluster.call(
            "alter_topic",
            json!({"topic": topic, "set": {"retention.ms": ms}}),
        );
    };
    retain("1");
    let end = cluster.end_offset(topic, 0);
    wait::until(SOON, "the records expire", || {
        let start = cluster.start_offset(topic, 0);
        (start == end).then_some(()).ok_or(start.to_string())
    });
    retain("-1");
}

/// Asserts that librdkafka and the Java client continue from `position` with the record at `next`.
#[track_caller]
pub(crate) fn assert_continues(cluster: &Cluster, topic: &str, position: i64, next: i64) {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &cluster.bootstrap)
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error")
        .set("check.crcs", "true")
        .create()
        .unwrap();
    let mut assignment = TopicPartitionList::new();
    assignment
        .add_partition_offset(topic, 0, Offset::Offset(position))
        .unwrap();
    consumer.assign(&assignment).unwrap();
    let received = consumer.poll(SOON).expect(topic).expect(topic);
    assert_eq!(received.offset(), next, "{topic} from {position}");

    let request = json!({"topic": topic, "from": position, "props": {"auto.offset.reset": "none"}});
    let consumed = cluster.call("consume", request);
    let first = consumed["records"][0].as_str().unwrap_or_default();
    assert!(first.starts_with(&format!("0:{next}:")), "{consumed}");
}

#[test]
fn an_idle_partition_keeps_its_end_and_no_stored_position_expires() {
    // The retention of each topic, and its end offset after the failover.
    let topics = [
        ("idle", "604800000", 10),
        ("busy", "604800000", 10 + GAP),
        ("listed", "604800000", 10 + GAP),
        ("lagging", "604800000", 10 + GAP),
        ("lagging-schemas", "-1", 10),
    ];
    let mut source = Tarn::start();
    let mut tarn = Tarn::start_with(&[QUICK_RETENTION]);
    let (there, here) = (source.cluster(), tarn.cluster());
    for (topic, retention, _) in topics {
        there.create_topic(topic, 1, json!({"retention.ms": retention}));
        let age_ms = if topic == "busy" { 0 } else { 3_600_000 };
        let timestamp = jiff::Timestamp::now().as_millisecond() - age_ms;
        let records = vec![json!({"value": "v", "timestamp": timestamp}); 10];
        there.produce(topic, records.into(), json!({}));
    }
    let listed = ("mirror.failover.offset.gap.immediate.topics", "list.*");
    tarn.create_mirror("m", &there.bootstrap, &[DEFAULT_GAP, listed]);
    text(&tarn, "add m --all");
    for (topic, ..) in topics {
        tarn.await_caught_up(&there, topic, 1, SOON);
    }
    text(&tarn, "pause m lagging lagging-schemas");
    for topic in ["lagging", "lagging-schemas"] {
        there.produce_many(topic, 1, 5, 10, json!({}));
    }
    source.kill();
    wait::until(SOON, "the mirror has lost contact", || {
        let status = crate::subcommands::json(&tarn, "status m busy");
        let is_unknown = status["mirrors"][0]["topics"][0]["lagUnknownSinceMs"].is_i64();
        is_unknown.then_some(()).ok_or(status.to_string())
    });
    text(&tarn, "failover m --all --yes");
    for (topic, _, end) in topics {
        assert_eq!(here.end_offset(topic, 0), end, "{topic}");
        expire(&here, topic);
    }

    text(&tarn, "delete m --yes");
    tarn.kill();
    tarn.restart();
    for (topic, ..) in topics {
        assert_eq!(append(&here, topic), 10 + GAP, "{topic}");
        assert_continues(&here, topic, 10, 10 + GAP);
    }
    assert_continues(&here, "lagging", 15, 10 + GAP);
    tarn.check_healthy();
}

#[test]
fn a_position_in_the_gap_stays_valid_after_a_switchover_back() {
    let [mut first, second] = [(); 2].map(|()| Tarn::start_with(&[QUICK_RETENTION]));
    let (home, standby) = (first.cluster(), second.cluster());
    let topics = ["copied", "expired"];
    second.create_mirror("m", &home.bootstrap, &[DEFAULT_GAP]);
    for topic in topics {
        home.create_topic(topic, 1, json!({}));
        home.produce_many(topic, 1, 10, 10, json!({}));
        second.add_topics("m", topic);
        second.await_caught_up(&home, topic, 1, SOON);
    }
    text(&second, "failover m --all --yes");
    // An application has read records that the mirror never heard of.
    let mut client = RawClient::connect(second.port()).unwrap();
    for topic in topics {
        home.produce_many(topic, 1, 5, 10, json!({}));
        let name = Topic::Name(topic.into());
        let fetched = raw::fetch_once(&mut client, &name, 0, 15, 1 << 20, false, 10_000).unwrap();
        assert_eq!((fetched.error_code, fetched.high_watermark), (0, 10 + GAP));
    }
    expire(&standby, "expired");

    first.create_mirror("back", &standby.bootstrap, &[]);
    text(&first, "add back copied expired --yes");
    for topic in topics {
        first.await_caught_up(&standby, topic, 1, SOON);
    }
    text(&first, "promote back copied --quiet-period 0s --yes");
    expire(&home, "copied");
    append(&home, "copied");
    assert_continues(&home, "copied", 15, 10 + GAP);
    first.check_healthy();
}
