//! The same scripts run against Kafka and Tarn, and every response must be the same.

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{Group, SETTINGS, errors, try_call};
use crate::fixture::{SOON, unique};

type Transcript = Vec<(&'static str, Value)>;

/// Removes what may differ: the wording of messages, topic ids, and the order of lists.
fn normalize(value: &mut Value, topic_id: &str) {
    match value {
        Value::Object(fields) => {
            fields.shift_remove("ErrorMessage");
            fields.values_mut().for_each(|it| normalize(it, topic_id));
        }
        Value::Array(items) => {
            items.iter_mut().for_each(|it| normalize(it, topic_id));
            items.sort_by_key(Value::to_string);
        }
        Value::String(text) => *text = text.replace(topic_id, "ID"),
        _ => {}
    }
}

fn compare(stem: &str, script: fn(&Group) -> Transcript) {
    let (kafka, mut tarn, name) = (Kafka::shared(), Tarn::start_with(&SETTINGS), unique(stem));
    let run = |port: u16, cluster: Cluster| {
        let group = Group::with_topic(port, &name, 2);
        let records = vec![json!({"value": "v", "partition": 0}); 20];
        cluster.produce(&name, json!(records), json!({}));
        let mut transcript = script(&group);
        for (_, answer) in &mut transcript {
            normalize(answer, &group.topic_id);
        }
        transcript
    };
    let expected = run(kafka.port(), kafka.cluster());
    let steps = expected.iter().zip(run(tarn.port(), tarn.cluster()));
    let differences = steps.filter(|(kafka, tarn)| *kafka != tarn);
    let differences =
        differences.map(|((step, a), (_, b))| format!("{step}\nKafka {a}\nTarn  {b}\n"));
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");
    tarn.check_healthy();
}

fn invalid_heartbeats(group: &Group) -> Transcript {
    let with = |field: &str, value: Value| {
        let mut request = json!({"GroupId": group.id, "MemberId": "a",
            "SubscribedTopicNames": [group.topic]});
        request[field] = value;
        group.call("ShareGroupHeartbeat", 1, request)
    };
    vec![
        ("no group id", with("GroupId", json!(""))),
        ("no member id", with("MemberId", json!(""))),
        ("long member id", with("MemberId", json!("m".repeat(37)))),
        ("empty rack", with("RackId", json!(""))),
        ("no topics", with("SubscribedTopicNames", json!([]))),
        ("null topics", with("SubscribedTopicNames", Value::Null)),
        ("static leave", with("MemberEpoch", json!(-2))),
        ("nothing was created", group.describe()),
        ("describe without an id", group.named("").describe()),
    ]
}

/// Requests of the other group protocols.
fn other_protocols(group: &Group) -> Transcript {
    let id = &group.id;
    let topics = json!([{"Name": group.topic, "Partitions": [{}]}]);
    let commit = |id: &str| group.call("OffsetCommit", 9, json!({"GroupId": id, "Topics": topics}));
    let join = json!({"GroupId": id, "SessionTimeoutMs": 10_000, "ProtocolType": "consumer",
        "Protocols": [{"Name": "range"}]});
    let consumer = json!({"GroupId": id, "MemberId": "c", "RebalanceTimeoutMs": 10_000,
        "SubscribedTopicNames": [group.topic], "TopicPartitions": []});
    let code = |answer: Value| json!(errors(&answer));
    let classic = group.named(&format!("{id}-classic"));
    let request = json!({"GroupId": classic.id, "Topics": topics});
    assert!(errors(&classic.call("OffsetCommit", 9, request)).is_empty());
    let listed = group.call("ListGroups", 5, json!({"TypesFilter": ["share"]}));
    let mut listed = listed["Groups"].as_array().unwrap().iter();
    vec![
        ("list", json!(listed.find(|it| it["GroupId"] == *id))),
        ("commit", commit(id)),
        (
            "fetch",
            group.call("OffsetFetch", 8, json!({"Groups": [{"GroupId": id}]})),
        ),
        (
            "delete offsets",
            group.call("OffsetDelete", 0, json!({"GroupId": id, "Topics": topics})),
        ),
        ("join", code(group.call("JoinGroup", 3, join))),
        (
            "consumer",
            code(group.call("ConsumerGroupHeartbeat", 1, consumer)),
        ),
        (
            "describe",
            group.call("DescribeGroups", 6, json!({"Groups": [id]})),
        ),
        ("heartbeat of a classic group", classic.heartbeat("a", 0)),
        ("describe a classic group", classic.describe()),
        ("alter a classic group", classic.alter(&[(0, 1)])),
        (
            "offsets of a classic group",
            classic.describe_offsets(Value::Null),
        ),
        (
            "delete offsets of a classic group",
            classic.delete_offsets(),
        ),
    ]
}

fn membership(group: &Group) -> Transcript {
    let mut all = invalid_heartbeats(group);
    all.push(("join", group.heartbeat("a", 0)));
    let epoch = group.await_assignment("a", 2, 2);
    all.extend([
        ("steady", group.heartbeat("a", epoch)),
        ("stable", group.describe()),
        ("future epoch", group.heartbeat("a", epoch + 1)),
        ("old epoch", group.heartbeat("a", 1)),
        ("unknown member", group.heartbeat("x", epoch)),
        ("unknown member leaves", group.heartbeat("x", -1)),
        ("rejoin", group.heartbeat("a", 0)),
        ("unset offsets", group.describe_offsets(Value::Null)),
        ("alter while stable", group.alter(&[(0, 1)])),
        ("delete offsets while stable", group.delete_offsets()),
        ("delete while stable", group.delete()),
    ]);
    let epochs = [
        group.await_assignment("b", 0, 1),
        group.await_assignment("a", epoch, 1),
    ];
    all.extend([
        ("epochs of two", json!(epochs)),
        ("b leaves", group.heartbeat("b", -1)),
    ]);
    group.await_assignment("a", epochs[1], 2);
    all.extend([
        ("a leaves", group.heartbeat("a", -1)),
        ("empty", group.describe()),
    ]);
    all.extend(other_protocols(group));
    all.extend([
        ("delete", group.delete()),
        ("delete again", group.delete()),
        ("deleted", group.describe()),
        ("deleted state", group.read(0, -1)),
    ]);
    all
}

#[test]
fn heartbeats_and_other_protocols_get_kafkas_responses() {
    compare("members", membership);
}

fn offsets(group: &Group) -> Transcript {
    let absent = Group {
        topic: "absent".to_owned(),
        ..group.clone()
    };
    let named = json!([{"TopicName": group.topic, "Partitions": [0, 1]},
        {"TopicName": absent.topic, "Partitions": [0]}]);
    // Kafka's group coordinator learns of a topic after the partitions accept records.
    wait::until(SOON, "the coordinator knows the topic", || {
        let answer = group.describe_offsets(named.clone()).to_string();
        answer.contains(&group.topic_id).then_some(()).ok_or(answer)
    });
    let mut all = vec![
        ("all of no group", group.describe_offsets(Value::Null)),
        ("some of no group", group.describe_offsets(named.clone())),
        ("delete of no group", group.delete_offsets()),
        ("alter an absent topic", absent.alter(&[(0, 1)])),
        ("nothing was created", group.describe()),
        ("alter without an id", group.named("").alter(&[(0, 1)])),
        ("alter", group.alter(&[(0, 5), (5, 1)])),
    ];
    // Kafka responds before it records the partitions.
    wait::until(SOON, "the offset is listed", || {
        match &group.offsets("Lag")[..] {
            [15] => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    all.extend([
        ("created", group.describe()),
        ("all", group.describe_offsets(Value::Null)),
        ("none", group.describe_offsets(json!([]))),
        ("progress", group.write(0, [-1, -1], 7, &[[9, 11, 2, 1]])),
        ("some", group.describe_offsets(named.clone())),
        ("lower", group.alter(&[(0, 2)])),
        ("lowered", group.describe_offsets(Value::Null)),
        (
            "no batches are left",
            group.read(0, -1)["StateBatches"].clone(),
        ),
        ("delete an absent topic", absent.delete_offsets()),
        ("delete", group.delete_offsets()),
        ("delete again", group.delete_offsets()),
        ("all deleted", group.describe_offsets(Value::Null)),
        ("some deleted", group.describe_offsets(named)),
    ]);
    all
}

#[test]
fn offsets_are_described_altered_and_deleted_as_by_kafka() {
    compare("offsets", offsets);
}

fn state(group: &Group) -> Transcript {
    let initialize = |partition, epoch: i32, start: i64| {
        let fields = json!({"StateEpoch": epoch, "StartOffset": start});
        group.state("InitializeShareGroupState", partition, fields)
    };
    let summary = |partition| group.state("ReadShareGroupStateSummary", partition, json!({}));
    // Until the first read, Kafka reports leader epoch 0 and Tarn reports -1.
    let unread = |mut summary: Value| {
        assert!(summary["LeaderEpoch"].take().as_i64() <= Some(0));
        summary
    };
    let delete = |partition| group.state("DeleteShareGroupState", partition, json!({}));
    let find = |version, key: &str| {
        let request = json!({"KeyType": 2, "CoordinatorKeys": [key]});
        json!(errors(
            &try_call(group.port, "FindCoordinator", version, &request).unwrap()
        ))
    };
    // Kafka's share coordinator learns of a topic after the partitions accept records.
    wait::until(SOON, "the coordinator knows the topic", || {
        let answer = summary(0);
        errors(&answer)
            .is_empty()
            .then_some(())
            .ok_or(answer.to_string())
    });
    vec![
        ("read nothing", group.read(0, 0)),
        ("write to nothing", group.write(0, [1, 0], 0, &[])),
        ("summary of nothing", summary(0)),
        ("delete nothing", delete(0)),
        ("unknown partition", initialize(2, 1, 0)),
        ("negative partition", initialize(-1, 1, 0)),
        ("invalid key", find(6, "group:topic:0")),
        ("key in an old version", find(5, &group.state_key(0))),
        ("initialize", initialize(0, 5, -1)),
        ("initialized", unread(summary(0))),
        ("old initialization", initialize(0, 4, 0)),
        ("first read", group.read(0, 3)),
        ("old reader", group.read(0, 2)),
        ("old writer", group.write(0, [5, 2], 0, &[])),
        ("old state", group.write(0, [4, 3], 0, &[])),
        (
            "write",
            group.write(0, [5, 3], 2, &[[0, 9, 0, 1], [12, 14, 2, 1]]),
        ),
        (
            "overlap",
            group.write(
                0,
                [5, 3],
                -1,
                &[[4, 5, 2, 1], [8, 11, 0, 2], [15, 16, 2, 1]],
            ),
        ),
        ("merged", group.read(0, 4)),
        ("advance", group.write(0, [5, 4], 9, &[[9, 13, 4, 1]])),
        ("advanced", group.read(0, -1)),
        ("summary", summary(0)),
        ("reset", initialize(0, 6, 1)),
        ("was reset", unread(summary(0))),
        ("delete", delete(0)),
        ("deleted", group.read(0, 4)),
    ]
}

#[test]
fn the_share_coordinator_merges_and_fences_as_kafkas_does() {
    compare("state", state);
}
