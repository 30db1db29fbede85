//! Group offsets follow the source (docs/mirroring.md): the rules, the failover, the way
//! back. Not here: clusters of several nodes, real consumers and the cost (`groups/consumers.rs`).

mod burrow;
pub(crate) mod client;
mod consumers;
mod members;
mod types;

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use self::client::Groups;
use crate::fixture::{mirrored, sample_topic};
use crate::subcommands::{shell, text};

const LIMIT: Duration = Duration::from_secs(90);
/// Then only a change of the mirror or a request starts a round.
const NO_ROUNDS: (&str, &str) = ("mirror.groups.sync.interval.ms", "3600000");

/// The number of groups of the long form, in which times are asserted.
fn long_form() -> Option<usize> {
    let groups = std::env::var("TARN_TEST_GROUPS").ok()?;
    Some(groups.parse().expect("TARN_TEST_GROUPS"))
}

/// Gives how long it took.
fn change(tarn: &Tarn, verb: &str, mirror: &str, topic: &str) -> Duration {
    let began = Instant::now();
    tarn.mirrors_ok(&[verb, "--mirror", mirror, "--topic", topic, "--wait"]);
    began.elapsed()
}

/// Waits until the table has this row, with one space between its cells.
fn await_row(tarn: &Tarn, row: &str) {
    wait::until(LIMIT, row, || {
        let table = tarn.subcommand_ok("status --groups --full");
        let is_it = |line: &str| line.split_whitespace().eq(row.split(' '));
        table.lines().any(is_it).then_some(()).ok_or(table)
    });
}

/// A topic of 100 records at the shared Kafka, its mirror `m`, and the groups there and here.
fn mirror_of_100() -> (String, Tarn, Groups, Groups) {
    let source = Kafka::shared();
    let topic = sample_topic(source, "offsets", 1, 100);
    let tarn = mirrored(source, &[(&topic, 1)]);
    let [there, here] = [source.port(), tarn.port()].map(|port| Groups::at(port, &topic));
    (topic, tarn, there, here)
}

#[test]
fn an_idle_group_follows_exactly_and_within_the_log_until_the_failover() {
    let (topic, mut tarn, mut there, mut here) = mirror_of_100();
    let (source, g) = (Kafka::shared().cluster(), "follows");
    for offset in [10, 20] {
        there.commit(g, offset);
        here.await_offset(g, offset);
    }
    let half = json!({"CommittedOffset": 50, "CommittedLeaderEpoch": 0, "CommittedMetadata": "½"});
    there.commit_all(g, json!([half]));
    here.await_offset(g, 50);
    assert_eq!(here.committed(g, 0), there.committed(g, 0));
    assert_eq!(here.sync("m")["OffsetsWritten"], 0);

    change(&tarn, "--pause", "m", &topic);
    source.produce_many(&topic, 1, 100, 100, json!({}));
    there.commit(g, 200);
    here.sync("m");
    await_row(
        &tarn,
        &format!("m {g} {topic} 0 200 50 100 the topic is paused"),
    );
    change(&tarn, "--resume", "m", &topic);
    here.await_offset(g, 200);

    change(&tarn, "--remove", "m", &topic);
    tarn.cluster().produce_many(&topic, 1, 300, 10, json!({}));
    here.commit(g, 500);
    there.commit(g, 10);
    here.sync("m");
    wait::stays(Duration::from_secs(3), "three intervals", || {
        let offset = here.offset(g);
        (offset == 500).then_some(()).ok_or(offset.to_string())
    });
    await_row(
        &tarn,
        &format!("m {g} {topic} 0 10 500 - the topic is failed over"),
    );
    tarn.check_healthy();
}

#[test]
fn metadata_appears_only_with_its_own_offset() {
    let (topic, tarn, mut there, mut here) = mirror_of_100();
    let group = "with-metadata";
    there.commit_all(
        group,
        json!([{"CommittedOffset": 130, "CommittedMetadata": "of 130"}]),
    );
    here.await_offset(group, 100);
    assert_eq!(here.committed(group, 0)["Metadata"], "");
    text(&tarn, "drill create m");
    let mut drill = Groups::at(tarn.port(), &format!("drill.{topic}"));
    let copy = drill.committed("drill.with-metadata", 0);
    assert_eq!(copy["CommittedOffset"], 100);
    assert_eq!(copy["Metadata"], "");

    Kafka::shared()
        .cluster()
        .produce_many(&topic, 1, 30, 10, json!({}));
    here.await_offset(group, 130);
    assert_eq!(here.committed(group, 0)["Metadata"], "of 130");
}

#[test]
fn groups_of_an_emptied_partition_are_at_its_end() {
    let source = Kafka::shared();
    let topic = sample_topic(source, "emptied", 1, 100);
    let mut there = Groups::at(source.port(), &topic);
    let groups = [
        ("emptied-below", 30),
        ("emptied-at", 100),
        ("emptied-above", 130),
    ];
    for (group, offset) in groups {
        there.commit(group, offset);
    }
    let all = json!({"topic": topic, "before": 100});
    source.cluster().call("delete_records", all);
    let tarn = mirrored(source, &[(&topic, 1)]);
    for (group, _) in groups {
        Groups::at(tarn.port(), &topic).await_offset(group, 100);
    }
    assert_eq!(tarn.cluster().end_offset(&topic, 0), 100);
    await_row(&tarn, &format!("m emptied-above {topic} 0 130 100 30 -"));
}

#[test]
fn the_next_commit_at_the_source_undoes_a_trial_also_after_a_restart() {
    let (topic, mut tarn, mut there, mut here) = mirror_of_100();
    let g = "goes-back";
    there.commit(g, 40);
    here.await_offset(g, 40);
    here.commit(g, 80);
    here.sync("m");
    let why = "a client has committed a higher offset here";
    await_row(&tarn, &format!("m {g} {topic} 0 40 80 0 {why}"));
    there.commit(g, 50);
    here.await_offset(g, 50);
    for at_source in [45, 60] {
        here.commit(g, 90);
        tarn.kill();
        there.commit(g, at_source);
        tarn.restart();
        here.await_offset(g, at_source);
    }
}

#[test]
fn a_group_that_has_moved_stays_ahead_until_it_commits_at_the_source_again() {
    let (_, mut tarn, mut there, mut here) = mirror_of_100();
    let g = "moved-first";
    there.commit(g, 40);
    here.await_offset(g, 40);
    // The members arrive before their last commit at the source does.
    here.join(g);
    there.commit(g, 50);
    here.sync("m");
    here.commit(g, 80);
    here.leave(g);
    tarn.kill();
    tarn.restart();
    there.commit(g, 50);
    here.sync("m");
    assert_eq!(here.offset(g), 80);

    here.join(g);
    here.commit(g, 90);
    there.commit(g, 60);
    here.sync("m");
    assert_eq!(here.offset(g), 90);
    here.leave(g);
    here.await_offset(g, 60);
}

#[test]
fn offsets_advance_while_their_topic_is_written_without_a_break() {
    let (topic, _tarn, mut there, mut here) = mirror_of_100();
    let (source, g) = (Kafka::shared().cluster(), "steady");
    std::thread::scope(|scope| {
        let consumer = scope.spawn(|| {
            for _ in 0..5 {
                let end = Kafka::shared().cluster().end_offset(&topic, 0);
                there.commit(g, end);
                here.await_offset(g, end);
            }
        });
        while !consumer.is_finished() {
            source.produce_many(&topic, 1, 100, 10, json!({}));
        }
    });
}

#[test]
fn the_command_in_the_preview_restores_a_group_that_a_trial_has_moved_ahead() {
    let (_, tarn, mut there, mut here) = mirror_of_100();
    let group = "on-trial";
    there.commit(group, 50);
    here.await_offset(group, 50);
    here.commit(group, 100);
    let command = wait::until(LIMIT, "the preview names the group", || {
        let preview = text(&tarn, "failover m --all --dry-run");
        let mut lines = preview.lines();
        let command = lines.find_map(|line| Some(line.split_once("and run: tarn ")?.1.to_owned()));
        command.ok_or(preview)
    });
    text(&tarn, "failover m --all --yes");
    assert_eq!(here.offset(group), 100);
    let reset = shell(&tarn, &format!("$TARN {command} --yes"));
    assert_eq!(reset.code, 0, "{reset:?}");
    assert_eq!(here.offset(group), 50);
}

#[test]
fn skipped_groups_are_left_alone_and_shown_with_the_reason() {
    let (topic, tarn, mut there, mut here) = mirror_of_100();
    let alter = |keys| tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", keys]);
    alter("mirror.groups.include=skip-.*,mirror.groups.exclude=.*-excluded");
    here.join("skip-busy");
    // Once this one has come, no round with the former lists is under way.
    for offset in [1, 2] {
        there.commit("skip-not", offset);
        here.await_offset("skip-not", offset);
    }
    for group in ["skip-busy", "skip-excluded", "not-included"] {
        there.commit(group, 7);
        here.sync("m");
        assert_eq!(here.offset(group), -1, "{group}");
    }
    for row in [
        &format!("m skip-busy {topic} 0 7 - 0 it has members here"),
        "m skip-excluded - - - - - it matches mirror.groups.exclude",
        "m not-included - - - - - it does not match mirror.groups.include",
    ] {
        await_row(&tarn, row);
    }
    here.leave("skip-busy");
    here.await_offset("skip-busy", 7);
    alter("mirror.groups.exclude=none");
    here.await_offset("skip-excluded", 7);
}

/// The first offset of a group, as another broker reads it.
fn stored(here: &mut Groups, group: &str, topic_id: &str) -> Value {
    let partitions: Vec<i32> = (0..50).collect();
    let fields = json!({"CoordinatorPartitions": partitions, "TopicIds": [topic_id]});
    let answer = here.call(group, ("ReadGroupOffsets", 0), fields);
    let mut groups = answer["Groups"].as_array().unwrap().iter();
    groups.find(|it| it["GroupId"] == group).unwrap()["Offsets"][0].clone()
}

/// The case plays a broker whose write is held up between its read and its arrival.
#[test]
fn a_write_in_flight_loses_against_a_member_a_failover_and_a_commit() {
    const NON_EMPTY_GROUP: i64 = 68;
    const CHANGED: i64 = 95;
    let (topic, tarn, _, mut here) = mirror_of_100();
    let (id, g) = (tarn.cluster().topic_id(&topic), "in-flight");
    let refusal = |read: &Value, metadata_offset: i64| {
        let offset = json!({"TopicId": id, "Offset": 90, "ExpectedOffset": read["Offset"],
            "ExpectedCommitTimestamp": read["CommitTimestamp"]});
        let fields = json!({"MetadataOffset": metadata_offset,
            "Groups": [{"GroupId": g, "Offsets": [offset]}]});
        let mut broker = RawClient::connect(tarn.port()).unwrap();
        let answer = broker.call_json("WriteGroupOffsets", 0, &fields).unwrap();
        answer["Refused"][0]["ErrorCode"].as_i64()
    };
    here.commit(g, 10);
    let read = stored(&mut here, g, &id);
    here.join(g);
    assert_eq!(refusal(&read, i64::MAX), Some(NON_EMPTY_GROUP));
    here.leave(g);
    change(&tarn, "--remove", "m", &topic);
    assert_eq!(refusal(&read, 0), Some(CHANGED));
    // As at a coordinator that has not heard of the failover, and with the very same offset.
    here.commit(g, 10);
    assert_eq!(refusal(&read, i64::MAX), Some(CHANGED));
    assert_eq!(here.offset(g), 10);
    assert_eq!(refusal(&stored(&mut here, g, &id), i64::MAX), None);
    assert_eq!(here.offset(g), 90);
}

#[test]
fn the_retention_begins_anew_only_for_offsets_that_the_source_still_has() {
    let source = Kafka::shared();
    let topic = sample_topic(source, "expiry", 1, 10);
    let tarn = Tarn::start_with(&[("offsets.retention.minutes", "1")]);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    let id = tarn.cluster().topic_id(&topic);
    let [mut there, mut here] = [source.port(), tarn.port()].map(|it| Groups::at(it, &topic));
    there.commit("expires", 5);
    here.await_offset("expires", 5);
    there.call(
        "expires",
        ("DeleteGroups", 1),
        json!({"GroupsNames": ["expires"]}),
    );
    there.commit("lasts", 5);
    here.await_offset("lasts", 5);
    let mut time = |group| stored(&mut here, group, &id)["CommitTimestamp"].take();
    let before = [time("expires"), time("lasts")];
    wait::until(LIMIT, "a renewal", || {
        (time("lasts") != before[1])
            .then_some(())
            .ok_or(String::new())
    });
    assert_eq!(time("expires"), before[0]);
}

/// One mirror and topic for each way in which a source can be at a failover.
#[test]
fn the_final_sync_takes_what_a_kafka_2_1_tells_and_waits_for_no_dead_one() {
    const PARTITIONS: i32 = 30;
    let (mut source, mut tarn) = (Kafka::start_with("2.1.1", &[]), Tarn::start());
    let (cluster, port) = (source.cluster(), tarn.port());
    for (name, timeout_ms) in [("alive", "60000"), ("silent", "1000"), ("dead", "60000")] {
        cluster.create_topic(name, PARTITIONS, json!({}));
        cluster.produce_many(name, 1, 100, 10, json!({}));
        let timeout = ("mirror.groups.final.sync.timeout.ms", timeout_ms);
        tarn.create_mirror(name, &source.bootstrap(), &[NO_ROUNDS, timeout]);
        tarn.add_topics(name, name);
        tarn.await_caught_up(&cluster, name, 1, LIMIT);
        Groups::at(source.port(), name).commit("g", 200);
        assert_eq!(Groups::at(port, name).sync(name)["OffsetsHeldBack"], 1);
        assert_eq!(Groups::at(port, name).offset("g"), 100);
    }
    let mut there = Groups::at(source.port(), "alive");
    // More than are asked for at a time.
    let groups = (0..300).map(|n| (format!("new-{n}"), n % 100));
    for (group, offset) in groups.clone() {
        there.commit(&group, offset);
    }
    let alive = change(&tarn, "--remove", "alive", "alive");
    let mut here = Groups::at(port, "alive");
    for (group, offset) in groups {
        assert_eq!(here.offset(&group), offset, "{group}");
    }
    for name in ["silent", "dead"] {
        cluster.produce_many(name, 1, 50, 10, json!({}));
        tarn.await_caught_up(&cluster, name, 1, LIMIT);
    }
    source.process().freeze(true);
    let silent = change(&tarn, "--remove", "silent", "silent");
    source.kill();
    let dead = change(&tarn, "--remove", "dead", "dead");
    println!(
        "failover with a source that is alive {alive:.2?}, silent {silent:.2?}, dead {dead:.2?}"
    );
    tarn_tests::timing::report("failover-silent-source-s", silent.as_secs_f64());
    tarn_tests::timing::report("failover-dead-source-s", dead.as_secs_f64());
    // One timeout for each partition would take 30 s, and waiting for the dead source 60 s.
    assert!(silent.max(dead) < Duration::from_secs(8));
    for name in ["silent", "dead"] {
        Groups::at(port, name).await_offset("g", 150);
    }
    tarn.kill();
    tarn.restart();
    await_row(&tarn, "dead g dead 0 200* 150 - the topic is failed over");
}

/// A preparation that waits for room stands for one that a failover interrupts.
#[test]
fn a_failover_out_of_a_preparation_leaves_no_offset_beyond_the_log() {
    let (topic, tarn, _, mut here) = mirror_of_100();
    change(&tarn, "--remove", "m", &topic);
    tarn.cluster().produce_many(&topic, 1, 5, 10, json!({}));
    here.commit("beyond", 150);
    let no_room = "mirror.allow.full.truncation=true,mirror.cut.max.bytes=1";
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", no_room]);
    tarn.mirrors_ok(&["--add", "--mirror", "m", "--topic", &topic]);
    tarn.await_state("m", "PREPARING", LIMIT, |_| true);
    change(&tarn, "--remove", "m", &topic);
    here.await_offset("beyond", 105);
}

#[test]
fn after_a_failback_no_offset_points_past_records_that_replaced_cut_ones() {
    let (a, b) = (Tarn::start(), Tarn::start());
    let [mut at_a, mut at_b] = [&a, &b].map(|it| Groups::at(it.port(), "t"));
    a.cluster().create_topic("t", 1, json!({}));
    a.cluster().produce_many("t", 1, 100, 10, json!({}));
    b.create_mirror("out", &a.bootstrap(), &[]);
    b.add_topics("out", "t");
    b.await_caught_up(&a.cluster(), "t", 1, LIMIT);
    change(&b, "--remove", "out", "t");
    // The old side goes on for a while, and its groups read what will be cut.
    a.cluster().produce_many("t", 1, 50, 10, json!({}));
    at_a.join("has-member");
    for (group, offset) in [
        ("moved", 150),
        ("stayed", 140),
        ("has-member", 130),
        ("slow", 60),
    ] {
        at_a.commit(group, offset);
    }
    b.cluster().produce_many("t", 1, 100, 10, json!({}));
    at_b.commit("moved", 120);
    a.create_mirror("back", &b.bootstrap(), &[]);
    a.add_topics("back", "t");
    a.await_caught_up(&b.cluster(), "t", 1, LIMIT);
    at_a.sync("back");
    let offsets = ["moved", "stayed", "has-member", "slow"].map(|group| at_a.offset(group));
    assert_eq!(offsets, [120, 100, 100, 60]);
}
