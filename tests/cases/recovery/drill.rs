//! Drills on mirrors of a real Kafka: the drill topics are what a failover would leave, and the
//! mirror does not notice them. Not here: truncations of linked segments (tests of the log).

use std::os::unix::fs::MetadataExt;
use std::time::Instant;

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::kafka::Kafka;
use tarn_tests::segments::{self, Batch};
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::{librdkafka, process, wait};

use super::promote::scene::{ALLOW_ALL, DENY_READ, Producer, RIGHTS, TOPIC, create_acl};
use crate::cluster::kills::number_of;
use crate::cluster::mirror::assert_replicas;
use crate::fixture::{SOON, batches, leave_open, sample_topic, three_transactions};
use crate::subcommands::shell;

const GROUP: i8 = 3;
const ABORT: i16 = 0;

/// Commits an offset at the source for the group named like the topic, and waits until it is here.
fn sync_group(cluster: &TarnCluster, topic: &str, offset: i64) {
    let group = json!({"group": topic, "topic": topic, "offset": offset});
    Kafka::shared()
        .cluster()
        .call("commit_offset", group.clone());
    wait::until(SETTLE_LIMIT, "the group is synced", || {
        match cluster.cluster().try_call("group_offset", group.clone()) {
            Ok(found) if found["offset"] == offset => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// After a kill, the high watermark is back only when the followers have fetched.
fn await_committed(cluster: &TarnCluster, topic: &str, count: usize) {
    wait::until(SETTLE_LIMIT, &format!("{count} records are read"), || {
        let found = cluster.cluster().consume(topic, 0, true).len();
        (found == count).then_some(()).ok_or(found.to_string())
    });
}

fn assert_first_segments_are_one_file(cluster: &TarnCluster, [topic, copy]: [&str; 2]) {
    for id in cluster.ids() {
        let first = |topic| {
            cluster
                .partition_dir(id, topic, 0)
                .join(format!("{:020}.log", 0))
        };
        let inode = |topic| first(topic).metadata().unwrap().ino();
        assert_eq!(inode(copy), inode(topic), "node {id}");
    }
}

#[test]
fn a_drill_is_a_failover_of_linked_snapshots_while_mirroring_goes_on() {
    let (source, mut cluster) = (Kafka::shared(), TarnCluster::start(&[]));
    let (there, here) = (source.cluster(), cluster.cluster());
    let topic = sample_topic(source, "drilled", 2, 0);
    three_transactions(&there, &topic, &topic);
    there.produce_many(&topic, 1, 40, 10_000, json!({}));
    leave_open(&there, &topic, &topic, 3);
    there.call("delete_records", json!({"topic": topic, "before": 1}));
    // Without the rule, the group's offset would wait for the open transaction.
    let keys = [
        ("mirror.groups.sync.interval.ms", "500"),
        ("mirror.groups.outputs", ".*;"),
    ];
    cluster
        .node(1)
        .create_mirror("m", &source.bootstrap(), &keys);
    cluster.node(1).add_topics("m", &topic);
    cluster.node(1).await_caught_up(&there, &topic, 2, SOON);
    cluster.await_in_sync(&topic);
    // It stands inside the first batch, and no further record comes that would move it.
    wait::until(SOON, "the log start follows", || {
        let start = here.start_offset(&topic, 0);
        (start == 1).then_some(()).ok_or(start.to_string())
    });
    sync_group(&cluster, &topic, 20);
    let committed = there.consume(&topic, 0, true);

    let producer = Producer::start(source, &topic);
    println!("{}", cluster.subcommand_ok("drill create m"));
    producer.stop();
    let copy = format!("drill.{topic}");
    assert_ne!(here.topic_id(&copy), here.topic_id(&topic));
    cluster.assert_same_bytes(&copy, 2);
    let mut taken = segments::batches(&cluster.partition_dir(1, &copy, 0)).unwrap();
    let markers = taken.split_off(taken.len() - 1);
    let kinds: Vec<_> = markers.iter().map(Batch::control_type).collect();
    assert_eq!(kinds, [Some(ABORT)]);
    segments::prefix_of(&taken, &batches(source, &topic, 0)).unwrap();
    assert_first_segments_are_one_file(&cluster, [&topic, &copy]);
    let read = here.consume(&copy, 0, true);
    assert!(read.starts_with(&committed));
    assert_eq!(here.consume(&copy, 0, false).len(), read.len() + 2 + 3);
    let resumed = librdkafka::subscribe(&cluster.bootstrap(), &copy, &copy, 1, SOON).unwrap();
    assert_eq!(resumed[0], committed[committed.len() - 30], "offset 20");
    here.produce_many(&copy, 1, 5, 10, json!({}));

    cluster.ids().for_each(|id| cluster.node(id).kill());
    cluster.ids().for_each(|id| cluster.node(id).launch_again());
    cluster.await_whole();
    cluster.assert_same_bytes(&copy, 2);
    await_committed(&cluster, &copy, read.len() + 5);
    there.call("txn_commit", json!({"name": topic}));
    there.call("producer_close", json!({"name": topic}));
    sync_group(&cluster, &topic, 30);
    let said = cluster.subcommand_ok("drill delete m --yes");
    assert!(said.contains("Deleted 1 topic "), "{said}");
    wait::until(SOON, "the files of the drill go", || {
        let left = cluster
            .ids()
            .find(|id| cluster.partition_dir(*id, &copy, 0).exists());
        left.map_or(Ok(()), |id| Err(format!("node {id}")))
    });
    assert_replicas(&cluster, &batches(source, &topic, 0), (&topic, 0), |_| true);
    cluster.check_healthy();
}

/// Of a command that has passed, one that has failed, and one that was interrupted.
fn await_test_results(tarn: &Tarn) {
    wait::until(SOON, "the report has the results of the tests", || {
        let report = shell(tarn, "tarn mirror report m --json").stdout;
        let report: Value = serde_json::from_str(&report).unwrap();
        let entries = report["entries"].as_array().unwrap().iter();
        let drills = entries.filter(|entry| entry["kind"] == "drill");
        let outcomes = Value::from_iter(drills.map(|entry| entry["outcome"].clone()));
        let is_complete = outcomes == json!(["testPassed", "testFailed", "untested"]);
        is_complete.then_some(()).ok_or(outcomes.to_string())
    });
}

/// `TARN_TEST_DRILL` gives another number of partitions.
#[test]
fn a_drill_runs_a_command_and_deletes_only_its_own_topics() {
    let (source, mut tarn) = (Kafka::shared(), Tarn::start_with(&RIGHTS));
    let partitions = number_of("TARN_TEST_DRILL", 50);
    let topic = sample_topic(source, "tried", partitions as i32, partitions as u32);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    // It comes second, and the first fills a decision.
    let small = sample_topic(source, "very-small", 1, 1);
    tarn.add_topics("m", &format!("{topic}|{small}"));
    let drill = |more: &[&str]| {
        let mut command = tarn::mirror_command(&tarn.bootstrap(), "drill create m");
        command.args(more);
        process::run(command, 4 * SOON).unwrap()
    };
    let listed = || crate::subcommands::json(&tarn, "drill list m")["drills"].take();
    let refused = |more: &[&str], words: &str| {
        let said = drill(more);
        assert!(said.code == 1 && said.stderr.contains(words), "{said:?}");
    };
    let (here, copy, began) = (tarn.cluster(), format!("drill.{topic}"), Instant::now());
    here.call(
        "commit_offset",
        json!({"group": "g", "topic": topic, "offset": 0}),
    );
    here.call(
        "commit_offset",
        json!({"group": "foreign", "topic": topic, "offset": 0}),
    );
    create_acl(tarn.port(), GROUP, "drill.foreign", DENY_READ);
    let command = format!(
        "'{}' mirror drill list m -b $TARN_DRILL_BOOTSTRAP_SERVER | grep ^$TARN_DRILL_PREFIX",
        tarn::program().display()
    );
    let said = drill(&["--force", "--run", &command]);
    println!(
        "{}{partitions} partitions in {:?}",
        said.stdout,
        began.elapsed()
    );
    assert!(said.code == 0 && said.stdout.contains(&copy), "{said:?}");
    assert!(said.stderr.contains("2 topics and 1 group under"));
    assert!(said.stderr.contains("drill.foreign"), "{said:?}");
    // The rest needs no large topic.
    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--topic", &topic, "--wait"]);
    let topic = small;
    let copy = format!("drill.{topic}");
    refused(&["--run", "exit 7"], "exit status: 7");
    refused(&["--run", "kill -INT $PPID; exec sleep 100"], "interrupted");
    refused(&["--prefix", "../"], "another prefix");
    assert_eq!(listed(), json!([]));
    await_test_results(&tarn);

    assert_eq!(drill(&[]).code, 0);
    refused(&[], "drill. exists. Delete it");
    assert_eq!(listed()[0]["topic"], copy);
    here.call("delete_topic", json!({"topic": copy}));
    let own = here.create_topic(&copy, 1, json!({}));
    refused(&[], "already exists");
    let deleted = tarn.subcommand_ok("drill delete m --yes");
    assert_eq!(deleted, "No drill with the prefix drill. found\n");
    assert_eq!(here.topic_id(&copy), own);

    create_acl(tarn.port(), TOPIC, &topic, ALLOW_ALL);
    create_acl(tarn.port(), TOPIC, &topic, DENY_READ);
    refused(&["--prefix", "mine."], "needs READ");
    tarn.check_healthy();
}
