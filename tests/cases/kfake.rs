//! A source that speaks Kafka's protocol but shares no code with it: franz-go's kfake.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::ports::free_port;
use tarn_tests::process::{Process, Scratch};
use tarn_tests::tarn::Tarn;
use tarn_tests::{librdkafka, wait};

use crate::clients::command_of;
use crate::fixture::{all_codecs, headers_and_nulls};
use crate::subcommands::{json, text};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";
const GROUP: &str = "billing";
const PARTITIONS: i32 = 4;

/// Starts three brokers in one process.
fn start_kfake(program: &str, scratch: &Scratch) -> (Process, Cluster) {
    let ports = [free_port(), free_port(), free_port()];
    let mut command = Command::new(program);
    command.args([TOPIC, &PARTITIONS.to_string()]);
    command.args(ports.map(|it| it.to_string()));
    let mut kfake = Process::spawn("kfake", command, &scratch.path().join("kfake.log")).unwrap();
    wait::until(LIMIT, "kfake listens", || {
        kfake.check_running().unwrap();
        let output = kfake.output();
        output.contains("listening on").then_some(()).ok_or(output)
    });
    let bootstrap = format!("127.0.0.1:{}", ports[0]);
    (kfake, Cluster { bootstrap })
}

fn records(cluster: &Cluster) -> Vec<Vec<String>> {
    Vec::from_iter((0..PARTITIONS).map(|it| cluster.consume(TOPIC, it, true)))
}

#[test]
fn a_mirror_of_kfake_is_verified_and_fails_over() {
    let Some(program) = command_of("kfake") else {
        return;
    };
    let scratch = Scratch::new("kfake");
    let (mut kfake, there) = start_kfake(&program[0], &scratch);
    there.produce_many(TOPIC, PARTITIONS, 200, 100, json!({}));
    let mut tarn = Tarn::start();
    let here = tarn.cluster();
    let interval = [("mirror.groups.sync.interval.ms", "500")];
    tarn.create_mirror("m", &there.bootstrap, &interval);
    tarn.add_topics("m", TOPIC);
    tarn.await_caught_up(&there, TOPIC, PARTITIONS, LIMIT);

    // The group reads what is there so far, and the mirror follows what comes afterwards.
    librdkafka::subscribe(&there.bootstrap, GROUP, TOPIC, 200, LIMIT).unwrap();
    let committed = Vec::from_iter((0..PARTITIONS).map(|it| there.end_offset(TOPIC, it)));
    all_codecs(&there, TOPIC, &["gzip", "snappy", "lz4", "zstd"]);
    headers_and_nulls(&there, TOPIC);
    tarn.await_caught_up(&there, TOPIC, PARTITIONS, LIMIT);
    for (partition, offset) in committed.iter().enumerate() {
        wait::until(LIMIT, "the group's offset is synced", || {
            let request = json!({"group": GROUP, "topic": TOPIC, "partition": partition});
            let synced = here.call("group_offset", request);
            (synced["offset"] == *offset)
                .then_some(())
                .ok_or(synced.to_string())
        });
    }
    assert_eq!(json(&tarn, "verify m")["result"], "NO_DIFFERENCE");
    let original = records(&there);

    kfake.kill();
    text(&tarn, "failover m --all --yes");
    assert_eq!(records(&here), original);
    here.produce_many(TOPIC, PARTITIONS, 40, 100, json!({}));
    let all = records(&here).into_iter().zip(committed);
    let mut unread = Vec::from_iter(all.flat_map(|(mut it, at)| it.split_off(at as usize)));
    assert_eq!(unread.len(), original.concat().len() - 200 + 40);
    let mut read =
        librdkafka::subscribe(&here.bootstrap, GROUP, TOPIC, unread.len(), LIMIT).unwrap();
    read.sort();
    unread.sort();
    assert_eq!(read, unread);
    tarn.check_healthy();
}
