//! No false differences: compaction, retention, lag, transactions, failover, and logs and leaders
//! that move during a pass.

use std::path::Path;
use std::{fs, thread};

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::tarn::{Tarn, run_mirror};
use tarn_tests::wait;

use super::{filled, offline, online, verify_continuously};
use crate::fixture::{SOON, leave_open, mirrored, sample_topic, three_transactions, unique};
use crate::quotas::metric;

fn change(tarn: &Tarn, verb: &str) {
    let mut words = vec![verb, "--mirror", "m", "--all-topics", "--wait"];
    words.extend((verb == "--remove").then_some("--consistent=false"));
    tarn.mirrors_ok(&words);
}

#[test]
fn retention_lag_transactions_and_a_failover_are_no_difference() {
    let source = Kafka::shared();
    let (topic, cluster) = (
        sample_topic(source, "verify-life", 1, 100),
        source.cluster(),
    );
    three_transactions(&cluster, &topic, &topic);
    leave_open(&cluster, &topic, &topic, 5);
    let mut tarn = mirrored(source, &[(&topic, 1)]);
    let (at, copied) = (tarn.bootstrap(), cluster.end_offset(&topic, 0));
    change(&tarn, "--pause");
    cluster.produce_many(&topic, 1, 30, 100, json!({}));
    cluster.call("delete_records", json!({"topic": topic, "before": 50}));
    let range = || {
        let row = &online(&at, &[], 0)["partitions"][0];
        json!([
            row["startOffset"],
            row["deletedOffsets"],
            row["nextOffset"],
            row["sourceEndOffset"]
        ])
    };
    assert_eq!(range(), json!([0, 50, copied, copied + 30]));
    let roots = [&*source.data_dir(), &*tarn.dir().join("data")];
    let longer = || {
        let row = &offline(roots, &topic, 0)["partitions"][0];
        let side = |it: &Value| json!([it["longerOffsets"], it["longerRecords"], it["failedOver"]]);
        json!([side(&row["first"]), side(&row["second"])])
    };
    assert_eq!(longer(), json!([[30, 30, false], [0, 0, false]]));

    change(&tarn, "--remove");
    tarn.cluster().produce_many(&topic, 1, 7, 100, json!({}));
    tarn.cluster()
        .call("delete_records", json!({"topic": topic, "before": 102}));
    tarn.stop();
    assert_eq!(longer(), json!([[30, 30, false], [8, 7, true]]));
    tarn.restart();
    assert_eq!(range(), json!([102, 0, copied, copied + 30]));
    cluster.call("txn_abort", json!({"name": topic}));
    cluster.call("producer_close", json!({"name": topic}));
}

/// Writes a record for each letter, which is its key.
fn write(cluster: &Cluster, topic: &str, keys: &str, value: Option<&str>) {
    let records = keys.chars().map(|key| json!({"key": key, "value": value}));
    let props = json!({"linger.ms": "50", "compression.type": "lz4"});
    cluster.produce(topic, records.collect(), props);
}

/// Closes segments until the cleaner has dropped these offsets.
fn await_cleaned(cluster: &Cluster, topic: &str, offsets: &[i64]) {
    wait::until(4 * SOON, "the log is compacted", || {
        write(cluster, topic, "z", Some("closes a segment"));
        let left = cluster.consume(topic, 0, false);
        let is_left = |offset| {
            left.iter()
                .any(|it| it.starts_with(&format!("0:{offset}:")))
        };
        (!offsets.iter().any(is_left))
            .then_some(())
            .ok_or(format!("{left:?}"))
    });
}

#[test]
fn compaction_on_either_side_is_no_difference_and_a_missed_tombstone_is_one() {
    let source = Kafka::shared();
    let (topic, cluster) = (unique("verify-compacted"), source.cluster());
    let eager = json!({"min.cleanable.dirty.ratio": "0.001", "segment.ms": "100"});
    cluster.create_topic(&topic, 1, eager);
    for keys in ["abc", "de", "fg"] {
        write(&cluster, &topic, keys, Some("old"));
    }
    let tarn = Tarn::start_with(&[
        ("log.cleaner.backoff.ms", "200"),
        ("log.roll.min.interval.ms", "0"),
    ]);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&cluster, &topic, 1, SOON);
    change(&tarn, "--pause");
    // Neither the new policy nor the new records come here.
    let compact = json!({"topic": topic, "set": {"cleanup.policy": "compact"}});
    cluster.call("alter_topic", compact.clone());
    write(&cluster, &topic, "ade", Some("new"));
    await_cleaned(&cluster, &topic, &[0, 3, 4]);
    let all = online(&tarn.bootstrap(), &[], 0);
    assert!(all["compactedBatches"].as_i64() >= Some(2), "{all}");
    assert_eq!(all["uncheckedRecords"], 0, "{all}");

    // The key b is deleted at the source, and would live on here.
    let tombstone = cluster.end_offset(&topic, 0);
    cluster.call(
        "alter_topic",
        json!({"topic": topic, "set": {"delete.retention.ms": "0"}}),
    );
    write(&cluster, &topic, "b", None);
    await_cleaned(&cluster, &topic, &[1, tombstone]);
    let found = &online(&tarn.bootstrap(), &[], 3)["partitions"][0]["difference"];
    assert_eq!(
        json!([found["offset"], found["side"]]),
        json!([1, "source"])
    );

    change(&tarn, "--remove");
    tarn.cluster().call("alter_topic", compact);
    write(&tarn.cluster(), &topic, "cf", Some("local"));
    await_cleaned(&tarn.cluster(), &topic, &[2, 5]);
    let all = online(&tarn.bootstrap(), &[], 0);
    assert_eq!(all["uncheckedRecords"], 6, "{all}");
    // Both cleaners may still be replacing segments, which two copies would not do.
    let roots = [source.data_dir(), tarn.dir().join("data")];
    let roots = roots.each_ref().map(|it| it.to_str().unwrap());
    wait::until(SOON, "the directories have no difference", || {
        let said = super::run(&[&["verify-dirs"], &roots, &[&topic]]);
        let is_told = said.code == 0 && said.stdout.contains("the second was failed over");
        is_told
            .then(|| print!("{}", said.stdout))
            .ok_or(format!("{said:?}"))
    });
}

/// Nearly all offsets are in the cleaned part, and nearly all bytes are after it. The second round
/// exceeds its budget, so the third one reads nothing.
#[test]
fn a_round_claims_neither_emptied_offsets_nor_records_that_its_debt_left_out() {
    let source = Kafka::shared();
    let (topic, cluster) = (unique("verify-share"), source.cluster());
    let eager = json!({
        "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.001", "segment.ms": "100",
    });
    cluster.create_topic(&topic, 1, eager);
    write(&cluster, &topic, &"a".repeat(20_000), Some("old"));
    await_cleaned(&cluster, &topic, &[0, 19_998]);
    let value = "v".repeat(1_000);
    let records = (0..1_000).map(|key| json!({"key": key.to_string(), "value": value}));
    cluster.produce(&topic, records.collect(), json!({"batch.size": "16384"}));
    let port = free_port();
    let tarn = Tarn::start_with(&[("metrics.listener", &format!("http://127.0.0.1:{port}"))]);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    let begin_round = |settings: &str| {
        tarn.await_caught_up(&cluster, &topic, 1, SOON);
        let changed = run_mirror(&tarn.bootstrap(), &format!("config m {settings} --yes"));
        assert_eq!(changed.code, 0, "{changed:?}");
    };
    begin_round("--set mirror.verify.continuous=true --set mirror.verify.budget.percent=10");
    let share = wait::until(SOON, "the report has a sample", || {
        let page = run_mirror(&tarn.bootstrap(), "report m").stdout;
        let (_, rest) = page
            .split_once("Samples equal: at least ")
            .ok_or(page.clone())?;
        Ok::<_, String>(rest.split('%').next().unwrap().to_owned())
    });
    // The log has about 1 MB, so 10 kB are one percent. The share omits the leader changes.
    let of_bytes = metric(port, r#"tarn_mirror_verified_bytes_total{mirror="m"}"#) / 10_000.0;
    let share: f64 = share.parse().unwrap();
    assert!(5.0 < share && share < of_bytes + 0.5, "{share} {of_bytes}");

    let series = r#"tarn_mirror_last_verified_timestamp_seconds{mirror="m"}"#;
    let first_at = metric(port, series);
    let large = json!({"key": "y", "value": value.repeat(50)});
    cluster.produce(&topic, json!([large]), json!({}));
    begin_round("--set mirror.verify.interval.ms=3600000");
    let verified_at = wait::until(SOON, "the second round has ended", || {
        let at = metric(port, series);
        (at > first_at).then_some(at).ok_or(at.to_string())
    });
    write(&cluster, &topic, "z", Some("small"));
    begin_round("--set mirror.verify.interval.ms=7200000");
    wait::until(SOON, "a round has read nothing", || {
        let status = tarn.mirrors(&["--describe"]).stderr;
        let is_shown = status.contains("no record was sampled in 1 partition");
        is_shown.then_some(()).ok_or(status)
    });
    assert_eq!(metric(port, series).to_bits(), verified_at.to_bits());
}

fn remove_second_batch(partition_dir: &Path) {
    let file = |extension| partition_dir.join(format!("{:020}.{extension}", 0));
    let mut segment = fs::read(file("log")).unwrap();
    let batch_end = |start: usize| {
        let length = segment[start + 8..start + 12].try_into().unwrap();
        start + 12 + u32::from_be_bytes(length) as usize
    };
    let start = batch_end(0);
    let end = batch_end(start);
    segment.drain(start..end);
    fs::write(file("log"), segment).unwrap();
    fs::remove_file(file("index")).unwrap();
}

/// The sample reads every batch, but it cannot judge a record that one side lacks.
#[test]
fn a_sample_does_not_clear_a_lost_key() {
    let source = Kafka::shared();
    let topic = unique("verify-sampled");
    let cluster = source.cluster();
    cluster.create_topic(&topic, 1, json!({"cleanup.policy": "compact"}));
    for key in ["a", "b", "c"] {
        write(&cluster, &topic, key, Some("only"));
    }
    let mut tarn = mirrored(source, &[(&topic, 1)]);
    tarn.stop();
    remove_second_batch(&tarn.partition_dir(&topic, 0));
    tarn.restart();
    tarn.await_caught_up(&cluster, &topic, 1, SOON);

    let bootstrap = tarn.bootstrap();
    let assert_check_fails = || {
        let check = run_mirror(&bootstrap, "check m");
        assert!(check.stdout.contains("1 partition differs"), "{check:?}");
    };
    online(&bootstrap, &[], 3);
    assert_check_fails();

    let sampled = online(&bootstrap, &["--sample", "99%"], 0);
    assert_eq!(sampled["unsampledOffsets"], 0, "{sampled}");
    assert_check_fails();

    let await_status = |text: &str| {
        wait::until(SOON, text, || {
            let status = tarn.mirrors(&["--describe"]).stderr;
            status
                .contains(text)
                .then_some(status.clone())
                .ok_or(status)
        })
    };
    verify_continuously(&tarn, 1.0);
    await_status("1 of 1 partition differs");
    verify_continuously(&tarn, 0.99);
    let status = await_status("records in compacted batches");
    assert!(status.contains("1 of 1 partition differs"), "{status}");
    assert_check_fails();
}

/// The three nodes in the middle of a chain are the destination of one pass and the source of
/// another.
#[test]
fn passes_outlast_a_leader_on_either_side_and_a_dead_source_proves_nothing() {
    let source = Kafka::shared();
    let (topic, _) = filled(source, 3, 20);
    let mut middle = TarnCluster::start(&[]);
    middle.node(1).create_mirror("m", &source.bootstrap(), &[]);
    let add = [
        "--add",
        "--mirror",
        "m",
        "--topic",
        &topic,
        "--replication-factor",
        "3",
        "--wait",
    ];
    middle.mirrors_ok(&add);
    let mut last = Tarn::start();
    last.create_mirror("m", &middle.bootstrap(), &[]);
    last.add_topics("m", &topic);
    last.await_caught_up(&source.cluster(), &topic, 3, SETTLE_LIMIT);
    middle.await_in_sync(&topic);
    let leader = middle.leader(&topic, 0);
    let other = middle.node(leader % 3 + 1).bootstrap();
    thread::scope(|threads| {
        // A command fails if a broker dies during its first requests, so both passes begin first.
        let begin = |at: String, rate: &'static str, node: &mut Tarn| {
            let sockets = node.process().sockets();
            let pass = threads.spawn(move || online(&at, &["--rate", rate, "--timeout", "2m"], 0));
            wait::until(SETTLE_LIMIT, "a pass has connected to its source", || {
                let has_begun = node.process().sockets() >= sockets + 3 || pass.is_finished();
                has_begun.then_some(()).ok_or(String::new())
            });
            pass
        };
        let passes = [
            begin(other, "700kB", middle.node(leader)),
            begin(last.bootstrap(), "1MB", &mut last),
        ];
        source
            .cluster()
            .produce_many(&topic, 3, 300, 100, json!({}));
        middle.node(leader).kill();
        for all in passes.map(|it| it.join().unwrap()) {
            assert!(all["batches"].as_i64() >= Some(60), "{all}");
        }
    });
    for id in middle.ids().filter(|id| *id != leader) {
        middle.node(id).kill();
    }
    let all = online(&last.bootstrap(), &["--timeout", "2s"], 1);
    assert_eq!(
        json!([all["result"], all["batches"]]),
        json!(["INCOMPLETE", 0])
    );
}
