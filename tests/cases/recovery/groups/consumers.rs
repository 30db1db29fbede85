//! Many groups between clusters of three nodes, real consumers that go on at the other side, and
//! what a round costs. Not here: the rules one by one (`groups.rs`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Direction, Link};
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{jars, librdkafka, process};

use super::client::{Groups, SESSION_MS};
use super::{LIMIT, NO_ROUNDS, long_form};
use crate::clients::command_of;
use crate::fixture::sample_topic;

/// Each is also the name of its group. The second speaks KIP-848 at the source.
const CONSUMERS: [&str; 5] = ["java", "java-848", "java-2.1.1", "librdkafka", "franz-go"];
/// The harness sets this for the refresh, and so for the sync.
const INTERVAL: Duration = Duration::from_secs(1);

/// Records as `PARTITION:OFFSET…`; `None` when this machine lacks the client's language.
fn consume(cluster: &Cluster, client: &str, protocol: &str, count: usize) -> Option<Vec<String>> {
    if client == "librdkafka" {
        return Some(librdkafka::subscribe(&cluster.bootstrap, client, "t", count, LIMIT).unwrap());
    }
    if let "java" | "java-848" = client {
        let protocol = if client == "java" {
            "classic"
        } else {
            protocol
        };
        let fields = json!({"topic": "t", "count": count, "timeout_ms": 60_000,
            "props": {"group.id": client, "group.protocol": protocol}});
        let records = cluster.call("subscribe", fields)["records"].take();
        return Some(serde_json::from_value(records).unwrap());
    }
    let mut words = command_of(client)?;
    let is_java = words.pop_if(|word| word == "Client").is_some();
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    command.arg(if is_java { "Resume" } else { "resume" });
    command.args([&cluster.bootstrap, client, "t", &count.to_string()]);
    let output = process::run(command, LIMIT).unwrap_or_else(|e| panic!("{client}: {e:#}"));
    assert_eq!(output.code, 0, "{client}: {}", output.stderr);
    let read = |line: &str| line.strip_prefix("read ").map(str::to_owned);
    Some(output.stdout.lines().filter_map(read).collect())
}

/// Each consumer reads exactly these offsets of these partitions.
fn assert_all_read(cluster: &Cluster, protocol: &str, ranges: &[(i64, Range<i64>)]) {
    let of = |(partition, range): (i64, Range<i64>)| range.map(move |it| vec![partition, it]);
    let expected: Vec<_> = ranges.iter().cloned().flat_map(of).collect();
    for client in CONSUMERS {
        let Some(records) = consume(cluster, client, protocol, expected.len()) else {
            continue;
        };
        let place = |it: &String| it.split(':').take(2).map(|n| n.parse().unwrap()).collect();
        let mut read: Vec<Vec<i64>> = records.iter().map(place).collect();
        read.sort();
        assert_eq!(read, expected, "{client}");
    }
}

fn named(stem: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{stem}-{n}")).collect()
}

/// Commits for the groups, waits for the offsets, and reports the delay relative to `within`
/// intervals.
fn assert_follow(there: &mut Groups, here: &mut Groups, groups: &[String], to: i64, within: f32) {
    groups.iter().for_each(|group| there.commit(group, to));
    let committed = Instant::now();
    // The last commits come last. To look at all groups takes longer than a round.
    let (earlier, last) = groups.split_at(groups.len() - 50);
    last.iter().for_each(|it| here.await_offset(it, to));
    let (count, took) = (groups.len(), committed.elapsed());
    earlier.iter().for_each(|it| here.await_offset(it, to));
    println!("the last 50 of {count} groups came within {took:.2?}; interval {INTERVAL:?}");
    tarn_tests::timing::report(
        "group-sync-delay-ratio",
        took.div_duration_f64(INTERVAL.mul_f32(within)),
    );
}

#[test]
fn consumers_go_on_at_three_nodes_where_they_were_at_three_dead_ones() {
    let session = SESSION_MS.to_string();
    let sessions = [
        "group.consumer.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
    ];
    let mut sources = Kafka::start_cluster(3, &sessions.map(|key| (key, &*session)));
    let source = sources[0].cluster();
    source.call(
        "create_topic",
        json!({"topic": "t", "partitions": 3, "rf": 3}),
    );
    source.produce_many("t", 1, 30, 10, json!({}));
    let mut cluster = TarnCluster::start(&[]);
    cluster.node(1).create_mirror("m", &source.bootstrap, &[]);
    // One replica: no broker has all logs.
    let add = "--add --mirror m --topic t --replication-factor 1 --wait";
    cluster.mirrors_ok(&add.split(' ').collect::<Vec<_>>());
    let mut there = Groups::at(sources[0].port(), "t");
    let mut here = Groups::at(cluster.node(2).port(), "t");
    let (idle, active, local) = (named("idle", 1000), named("active", 50), named("local", 50));
    for group in &local {
        here.join(group);
        here.commit(group, 3);
        there.commit(group, 25);
    }
    for side in [&mut there, &mut here] {
        let ports: BTreeSet<_> = local.iter().flat_map(|it| side.coordinator(it)).collect();
        assert!(ports.len() > 1, "several coordinators");
    }
    assert_follow(&mut there, &mut here, &idle, 17, 2.0);
    for pair in active.chunks(2) {
        there.join(&pair[0]);
        there.join_by_heartbeat(&pair[1]);
    }
    for offset in [10, 20, 30] {
        // The half is for the round itself and for looking.
        assert_follow(&mut there, &mut here, &active, offset, 1.5);
    }
    assert_all_read(&source, "consumer", &[(0, 0..30)]);
    source.produce_many("t", 3, 30, 10, json!({}));
    cluster.node(1).await_caught_up(&source, "t", 3, LIMIT);
    // As after elections at the source whose records never came here.
    let ahead = json!([
        {"PartitionIndex": 1, "CommittedOffset": 50, "CommittedLeaderEpoch": 500},
        {"PartitionIndex": 2, "CommittedOffset": 4, "CommittedLeaderEpoch": 500}]);
    for group in CONSUMERS {
        there.commit_all(group, ahead.clone());
    }
    assert_eq!(here.sync("m")["SkippedGroups"], local.len());
    sources.iter_mut().for_each(Kafka::kill);
    cluster.mirrors_ok(&["--remove", "--mirror", "m", "--topic", "t", "--wait"]);
    cluster.cluster().produce_many("t", 3, 6, 10, json!({}));
    let rest = [(0, 30..42), (1, 10..12), (2, 4..12)];
    assert_all_read(&cluster.cluster(), "consumer", &rest);
    for (groups, offset) in [(&idle, 17), (&active, 30), (&local, 3)] {
        assert!(groups.iter().all(|group| here.offset(group) == offset));
    }
    let described = cluster.node(3).subcommand_ok("status --groups --json");
    let described: Value = serde_json::from_str(&described).unwrap();
    let first = json!({"topic": "t", "partition": 0, "sourceOffset": 30, "lastKnown": true,
        "offset": 30, "heldBackBy": null, "skippedBecause": "the topic is failed over"});
    assert_eq!(described["mirrors"][0]["groups"][0]["offsets"][0], first);
    cluster.check_healthy();
}

#[test]
fn another_node_takes_the_rounds_over_and_each_leader_syncs_at_the_failover() {
    let (source, mut cluster) = (Tarn::start(), TarnCluster::start(&[]));
    source.cluster().create_topic("t", 3, json!({}));
    source.cluster().produce_many("t", 3, 30, 10, json!({}));
    let keys = [NO_ROUNDS, ("mirror.groups.final.sync.timeout.ms", "60000")];
    cluster
        .node(1)
        .create_mirror("m", &source.bootstrap(), &keys);
    cluster.node(1).add_topics("m", "t");
    cluster
        .node(1)
        .await_caught_up(&source.cluster(), "t", 3, LIMIT);
    // Java's hash of a name of one letter is that letter.
    let states = cluster.partitions("__mirror_state").unwrap().len() as i32;
    let coordinator = cluster.leader("__mirror_state", i32::from(b'm') % states);
    let mut here = Groups::at(cluster.node(coordinator % 3 + 1).port(), "t");
    let (mut there, groups) = (Groups::at(source.port(), "t"), named("g", 10));
    let mut commit = |offset: i64| {
        let one = |partition| json!({"PartitionIndex": partition, "CommittedOffset": offset});
        for group in &groups {
            there.commit_all(group, (0..3).map(one).collect());
        }
    };
    commit(1);
    here.sync("m");
    commit(2);
    cluster.node(coordinator).stop();
    groups.iter().for_each(|group| here.await_offset(group, 2));
    here.sync("m");
    commit(3);
    cluster.mirrors_ok(&["--remove", "--mirror", "m", "--topic", "t", "--wait"]);
    for (group, partition) in groups.iter().flat_map(|it| [(it, 0), (it, 1), (it, 2)]) {
        assert_eq!(here.committed(group, partition)["CommittedOffset"], 3);
    }
}

#[test]
fn a_followed_commit_never_replaces_a_newer_sync() {
    /// The group and the topic in a key of `__consumer_offsets`.
    const KEY: &[u8] = b"\0\x04late\0\x01t";
    let (port, front) = (free_port(), free_port());
    let settings = Settings::default().listener_at("RELAYED", "PLAINTEXT", port, front);
    let source = Kafka::start_with(jars::KAFKA_CURRENT, &settings.pairs());
    let (held_sender, held) = mpsc::channel();
    let _link = Link::tapping(front, port, Direction::Responses, move |frame| {
        if frame.windows(KEY.len()).any(|it| it == KEY) {
            let (hold, released) = mpsc::channel::<()>();
            held_sender.send(hold).ok();
            released.recv_timeout(LIMIT).ok();
        }
    });
    source.cluster().create_topic("t", 1, json!({}));
    source.cluster().produce_many("t", 1, 10, 10, json!({}));
    let tarn = Tarn::start();
    tarn.create_mirror("m", &settings.bootstrap("RELAYED"), &[NO_ROUNDS]);
    tarn.add_topics("m", "t");
    tarn.await_caught_up(&source.cluster(), "t", 1, LIMIT);
    let [mut there, mut here] = [source.port(), tarn.port()].map(|it| Groups::at(it, "t"));
    for offset in [1, 2] {
        there.commit("other", offset);
        here.await_offset("other", offset);
    }
    there.commit("late", 1);
    let first = held.recv_timeout(LIMIT).unwrap();
    there.commit("late", 2);
    here.sync("m");
    assert_eq!(here.offset("late"), 2);
    drop(first);
    // The mirror reads the second commit only after it has processed the first.
    let _second = held.recv_timeout(LIMIT).unwrap();
    assert_eq!(here.offset("late"), 2);
}

#[test]
fn a_round_writes_nothing_when_nothing_changed() {
    const PARTITIONS: usize = 100;
    const IDLE_ROUNDS: u32 = 5;
    const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
    // Every mirror of the shared Kafka would fetch so many offsets each second.
    let own = long_form().map(|_| Kafka::start_with(jars::KAFKA_CURRENT, &[]));
    let source = own.as_ref().unwrap_or_else(|| Kafka::shared());
    let groups = named("cost", long_form().unwrap_or(20));
    let topic = sample_topic(source, "cost", PARTITIONS as i32, 2 * PARTITIONS as u32);
    let mut tarn = Tarn::start();
    tarn.create_mirror("m", &source.bootstrap(), &[NO_ROUNDS]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&source.cluster(), &topic, PARTITIONS as i32, LIMIT);
    let [mut there, mut here] = [source.port(), tarn.port()].map(|it| Groups::at(it, &topic));
    let mut slowest = Duration::ZERO;
    for offset in [1, 2] {
        let one = |partition| json!({"PartitionIndex": partition, "CommittedOffset": offset});
        for group in &groups {
            there.commit_all(group, (0..PARTITIONS).map(one).collect());
        }
        let began = Instant::now();
        let written = here.sync("m")["OffsetsWritten"].take();
        println!(
            "a round that wrote {written} offsets: {:.2?}",
            began.elapsed()
        );
        slowest = slowest.max(began.elapsed());
        for group in &groups {
            assert_eq!(here.committed(group, 99)["CommittedOffset"], offset);
        }
    }
    let (began, before) = (Instant::now(), tarn.process().processor_time());
    for _ in 0..IDLE_ROUNDS {
        assert_eq!(here.sync("m")["OffsetsWritten"], 0);
    }
    let processor = (tarn.process().processor_time() - before) / IDLE_ROUNDS;
    let percent = 100.0 * processor.div_duration_f64(DEFAULT_INTERVAL);
    println!(
        "{} groups x {PARTITIONS} partitions, nothing changed: {:.2?} a round, {processor:.2?} of \
         processor, {percent:.2} % of a core at the default interval",
        groups.len(),
        began.elapsed() / IDLE_ROUNDS
    );
    there.call(
        &groups[0],
        ("DeleteGroups", 1),
        json!({"GroupsNames": groups}),
    );
    tarn_tests::timing::report("group-sync-round-s", slowest.as_secs_f64());
    tarn_tests::timing::report("group-sync-idle-cpu-percent", percent);
}
