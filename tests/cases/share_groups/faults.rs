//! Share groups and their state through restarts, pruning, timeouts and lost nodes.

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::ports::free_port;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{Group, SETTINGS, STATE_TOPIC, errors, try_call};
use crate::combined::upgrade::features;
use crate::combined::upgrade::fixtures::{SECOND, open};
use crate::fixture::SOON;
use crate::quotas::metric;

fn await_value<T: PartialEq + std::fmt::Debug>(what: &str, expected: T, read: impl Fn() -> T) {
    wait::until(SOON, what, || match read() {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

#[test]
fn the_log_is_pruned_and_a_restart_keeps_members_and_state() {
    let metrics = free_port();
    let url = format!("http://127.0.0.1:{metrics}");
    let mut tarn = Tarn::start_with(&[
        ("metrics.listener", &url),
        ("share.coordinator.state.topic.num.partitions", "1"),
        (
            "share.coordinator.snapshot.update.records.per.snapshot",
            "4",
        ),
        ("share.coordinator.state.topic.prune.interval.ms", "100"),
        (
            "share.coordinator.cold.partition.snapshot.interval.ms",
            "200",
        ),
    ]);
    let (group, cluster) = (Group::with_topic(tarn.port(), "t", 2), tarn.cluster());
    let epoch = group.await_assignment("a", 0, 2);
    for n in 0..30 {
        let written = group.write(0, [-1, -1], n, &[[2 * n + 1, 2 * n + 1, 2, 1]]);
        assert!(errors(&written).is_empty(), "{written}");
    }
    await_value("only recent records remain", true, || {
        cluster.end_offset(STATE_TOPIC, 0) - cluster.start_offset(STATE_TOPIC, 0) <= 4
    });
    await_value("the pruning is counted", true, || {
        metric(metrics, "tarn_share_state_pruned_records_total") >= 28.0
    });
    assert_eq!(metric(metrics, "tarn_share_state_writes_total"), 32.0);
    let everything = || (group.read(0, -1), group.read(1, -1), group.describe());
    let before = everything();
    assert_eq!(before.0["StateBatches"].as_array().unwrap().len(), 16);

    tarn.kill();
    tarn.restart();
    assert_eq!(everything(), before);
    assert_eq!(group.heartbeat("a", epoch)["MemberEpoch"], epoch);
    group.grow(3);
    let epoch = group.await_assignment("a", epoch, 3);
    assert_eq!(group.offsets("StartOffset"), [29, -1, 0]);

    let request = json!({"TimeoutMs": 20_000, "TopicNames": ["t"]});
    assert!(errors(&try_call(group.port, "DeleteTopics", 5, &request).unwrap()).is_empty());
    await_value("the state is removed", 0.0, || {
        metric(metrics, "tarn_share_state_partitions")
    });
    let again = Group::with_topic(tarn.port(), "t", 1);
    again.await_assignment("a", epoch, 1);
    assert_eq!(again.offsets("StartOffset"), [-1]);
    tarn.check_healthy();
}

#[test]
fn members_time_out_and_a_full_group_rejects_more() {
    let own = [
        ("group.share.session.timeout.ms", "5000"),
        ("group.share.heartbeat.interval.ms", "500"),
        ("group.share.max.size", "2"),
    ];
    let mut tarn = Tarn::start_with(&[&SETTINGS[..], &own].concat());
    let group = Group::with_topic(tarn.port(), "t", 2);
    // As after a failover. Kafka returns GROUP_ID_NOT_FOUND, which is fatal for the consumer.
    assert_eq!(errors(&group.heartbeat("a", 7)), [25]);
    assert_eq!(errors(&group.heartbeat("a", -1)), [25]);
    assert_eq!(errors(&group.describe()), [69]);
    let epoch = group.await_assignment("a", 0, 2);
    let silent = group.await_assignment("b", 0, 1);
    assert_eq!(errors(&group.heartbeat("c", 0)), [81]);
    let epoch = group.await_assignment("a", epoch, 1);
    group.await_assignment("a", epoch, 2);
    assert_eq!(errors(&group.heartbeat("b", silent)), [25]);
    tarn.check_healthy();
}

#[test]
fn three_nodes_lose_the_group_coordinator_and_a_share_coordinator() {
    const PARTITIONS: i32 = 6;
    let mut nodes = TarnCluster::start(&SETTINGS);
    let mut group = Group::with_topic(nodes.node(1).port(), "t", PARTITIONS);
    nodes.await_in_sync("t");
    let records = (0..PARTITIONS * 10).map(|n| json!({"value": "v", "partition": n % PARTITIONS}));
    nodes
        .cluster()
        .produce("t", Value::from_iter(records), json!({}));
    for (round, key_type) in [(1, 0), (2, 2)] {
        let offsets = Vec::from_iter((0..PARTITIONS).map(|index| (index, round)));
        assert!(errors(&group.alter(&offsets)).is_empty());
        let epoch = group.await_assignment("a", 0, 6);
        assert!(errors(&group.write(0, [-1, -1], 5, &[[7, 8, 2, 1]])).is_empty());
        for topic in [STATE_TOPIC, "__consumer_offsets", "t"] {
            nodes.await_in_sync(topic);
        }
        let before = (group.read(0, 1), group.describe());
        let key = if key_type == 0 {
            group.id.clone()
        } else {
            group.state_key(0)
        };
        let (victim, _) = wait::until(SOON, "a coordinator", || group.find(key_type, &key));
        nodes.node(victim).kill();
        group.port = nodes.node(victim % 3 + 1).port();

        assert_eq!((group.read(0, -1), group.describe()), before);
        assert_eq!(errors(&group.read(0, 0)), [74]);
        let lags = Vec::from_iter([3].into_iter().chain([10 - round; 5]));
        await_value("the lag is known", lags, || group.offsets("Lag"));
        assert_eq!(group.heartbeat("a", epoch)["MemberEpoch"], epoch);
        assert!(errors(&group.heartbeat("a", -1)).is_empty());
        assert!(errors(&group.delete()).is_empty());
        for partition in 0..PARTITIONS {
            assert_eq!(errors(&group.read(partition, -1)), [42]);
        }
        nodes.restart(victim);
    }
    assert_eq!(
        nodes.partitions(STATE_TOPIC).unwrap()[0]
            .replica_nodes
            .len(),
        3
    );
    nodes.check_healthy();
}

#[test]
fn an_upgraded_cluster_says_that_they_are_disabled_until_they_are_enabled() {
    let mut tarn = open(SECOND, "source", &SETTINGS);
    let group = Group::with_topic(tarn.port(), "after", 1);
    let answers = [
        group.heartbeat("a", 0),
        group.describe(),
        group.describe_offsets(Value::Null),
        group.alter(&[(0, 0)]),
        group.delete_offsets(),
    ];
    for answer in answers {
        assert_eq!(errors(&answer), [35]);
        assert!(answer.to_string().contains("share.version=1"), "{answer}");
    }
    assert!(!tarn.partition_dir(STATE_TOPIC, 0).exists());
    assert_eq!(features(&tarn, "upgrade --feature share.version=1").code, 0);
    await_value("they are enabled", true, || {
        errors(&group.heartbeat("a", 0)).is_empty()
    });
    group.await_assignment("a", 0, 1);
    tarn.check_healthy();
}
