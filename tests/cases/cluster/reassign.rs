//! Kafka's own tool moves a partition to other brokers, at the rate that it asks for.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::load::{Load, Plan, assert_sound};
use tarn_tests::process::Scratch;
use tarn_tests::{tools, wait};

use super::{await_acknowledged, await_more};

const TOOL: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const RECORD_BYTES: usize = 50_000;
/// As much as one response holds: it is sent at once, and paid for by a wait.
const RECORDS: usize = 200;
const BYTES_PER_SECOND: i32 = 1_000_000;
/// Both new replicas are filled by one leader, the second one after the first is paid for.
const MOVED_MIN: Duration = Duration::from_secs(5);
/// Shorter than what a replica waits for after its first response.
const SILENCE_MAX: Duration = Duration::from_secs(6);
const MOVED_MAX: Duration = Duration::from_secs(60);

#[test(Sensitive)]
fn a_partition_is_moved_at_the_rate_that_the_tool_asks_for() {
    let mut cluster = TarnCluster::start(&[]);
    let bootstrap = cluster.bootstrap();
    let at = ["--bootstrap-server", &bootstrap];
    let create = [
        "--create",
        "--topic",
        "moved",
        "--replica-assignment",
        "1",
        "--config",
        "min.insync.replicas=1",
    ];
    let output = tools::run(
        "org.apache.kafka.tools.TopicCommand",
        &[&at[..], &create].concat(),
    );
    assert_eq!(output.code, 0, "{output:?}");
    let filler = Load::start(Plan {
        producers: 1,
        records_max: RECORDS as u64,
        value_bytes: RECORD_BYTES,
        members: 0,
        ..Plan::of(cluster.bootstrap(), "moved", 1)
    });
    await_acknowledged(&filler, RECORDS);
    assert_sound(&filler.stop());
    let load = Load::start(Plan {
        first_producer: 2,
        ..Plan::of(cluster.bootstrap(), "moved", 1)
    });
    await_more(&load, 100);

    let scratch = Scratch::new("reassign");
    let file = scratch.path().join("plan.json").display().to_string();
    let plan = json!({"version": 1, "partitions": [
        {"topic": "moved", "partition": 0, "replicas": [2, 3]}
    ]});
    fs::write(&file, plan.to_string()).unwrap();
    let plan = ["--reassignment-json-file", &file];
    let rate = BYTES_PER_SECOND.to_string();
    let execute = [&at[..], &plan, &["--execute", "--throttle", &rate]].concat();
    let output = tools::run(TOOL, &execute);
    assert_eq!(output.code, 0, "{output:?}");
    let started = Instant::now();
    wait::until(MOVED_MAX, "the partition is moved", || {
        let partitions = cluster.partitions("moved")?;
        let replicas: Vec<i32> = partitions[0].replica_nodes.iter().map(|id| id.0).collect();
        if replicas == [2, 3] {
            Ok(())
        } else {
            Err(format!("{replicas:?}"))
        }
    });
    let took = started.elapsed();
    await_more(&load, 100);
    let silence = load.longest_silence(0, started);
    println!("moved in {took:?}, without an acknowledgement for {silence:?}");
    assert!(
        took >= MOVED_MIN,
        "moved in {took:?}, as if nothing bounded it"
    );
    assert!(silence <= SILENCE_MAX, "writers waited for {silence:?}");

    let output = tools::run(TOOL, &[&at[..], &plan, &["--verify"]].concat());
    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.stdout.contains("is completed"), "{output:?}");
    assert_sound(&load.stop());
    cluster.check_healthy();
}
