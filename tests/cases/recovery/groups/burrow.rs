//! Burrow, which reads `__consumer_offsets` itself, shows the lag of groups after a failover.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::ports::free_port;
use tarn_tests::process::{Process, Scratch};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::Tarn;
use tarn_tests::{http, not_run, wait};

use super::client::Groups;
use super::{LIMIT, change};

struct Burrow {
    port: u16,
    process: Process,
    /// Burrow needs the address of a ZooKeeper, but only its notifiers need a response.
    _zookeeper: TcpListener,
    _scratch: Scratch,
}

impl Burrow {
    /// `kafka_version` selects the request versions.
    fn start(tarn: &Tarn, kafka_version: &str) -> Burrow {
        let zookeeper = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = free_port();
        let config = json!({
            "zookeeper": {
                "servers": [zookeeper.local_addr().unwrap().to_string()],
                "root-path": "/",
            },
            "client-profile": {"site": {"kafka-version": kafka_version}},
            "cluster": {"dr": {
                "class-name": "kafka",
                "servers": [tarn.bootstrap()],
                "client-profile": "site",
                "offset-refresh": 1,
            }},
            "consumer": {"dr": {
                "class-name": "kafka",
                "cluster": "dr",
                "servers": [tarn.bootstrap()],
                "client-profile": "site",
            }},
            "httpserver": {"default": {"address": format!("127.0.0.1:{port}")}},
            // Several workers can see a commit before the end of its partition, and drop it.
            "storage": {"default": {"class-name": "inmemory", "workers": 1, "queue-depth": 100}},
        });
        let scratch = Scratch::new("burrow");
        fs::write(scratch.path().join("burrow.json"), config.to_string()).unwrap();
        let mut command = Command::new("Burrow");
        command.current_dir(scratch.path());
        let process = Process::spawn("Burrow", command, &scratch.path().join("log"));
        Burrow {
            port,
            process: process.unwrap(),
            _zookeeper: zookeeper,
            _scratch: scratch,
        }
    }

    fn await_lag(&self, group: &str, lag: i64) {
        let path = format!("/v3/kafka/dr/consumer/{group}");
        wait::until(LIMIT, &format!("{group} has a lag of {lag}"), || {
            let body = http::get(self.port, &path).map_or_else(|error| error, |it| it.body);
            let shown: Value = serde_json::from_str(&body).unwrap_or_default();
            match shown["topics"]["t"][0]["current-lag"].as_i64() == Some(lag) {
                true => Ok(()),
                false => Err(format!("{body}\n{}", self.process.tail(20))),
            }
        });
    }
}

/// Returns the end offset.
fn append_ten(node: &Tarn) -> i64 {
    let mut client = RawClient::connect(node.port()).unwrap();
    wait::until(LIMIT, "the partition accepts records", || {
        let batch = raw::batch(raw::PLAIN, &["x"; 10]);
        let appended = client.append("t", 0, batch, -1, 7);
        let base_offset = appended.map_err(|rejected| format!("error {}", rejected.code))?;
        Ok(base_offset + 10)
    })
}

#[test]
fn burrow_shows_lag_after_a_failover() {
    if Command::new("Burrow").arg("-help").output().is_err() {
        not_run::note("no Burrow");
        return;
    }
    let one_partition = ("offsets.topic.num.partitions", "1");
    let mut source = Tarn::start_with(&[one_partition, ("mirror.enable", "false")]);
    let topic = json!({"Name": "t", "NumPartitions": 1, "ReplicationFactor": 1});
    let request = json!({"Topics": [topic], "timeoutMs": 60_000});
    let mut client = RawClient::connect(source.port()).unwrap();
    let created = client.call_json("CreateTopics", 4, &request).unwrap();
    assert_eq!(created["Topics"][0]["ErrorCode"], 0, "{created}");
    append_ten(&source);
    let mut there = Groups::at(source.port(), "t");
    there.commit("idle", 3);
    there.commit("moved", 4);

    let tarn = Tarn::start_with(&[one_partition]);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", "t");
    let mut here = Groups::at(tarn.port(), "t");
    here.await_offset("idle", 3);
    here.await_offset("moved", 4);
    wait::until(LIMIT, "the topic is copied", || {
        let rows = tarn.describe("m");
        let is_copied = rows.iter().any(|row| row["destinationOffset"] == 10);
        is_copied.then_some(()).ok_or(format!("{rows:?}"))
    });
    source.kill();
    change(&tarn, "--remove", "m", "t");
    let end = append_ten(&tarn);
    here.commit("moved", end - 5);
    here.commit("new", end - 2);

    // Burrow's default, the version in Debian's config, and the latest that Burrow 1.2.1 knows.
    for kafka_version in ["0.8", "0.10.0", "2.1.0"] {
        let burrow = Burrow::start(&tarn, kafka_version);
        for (group, lag) in [("idle", end - 3), ("moved", 5), ("new", 2)] {
            burrow.await_lag(group, lag);
        }
    }
}
