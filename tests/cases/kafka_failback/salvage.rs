//! The salvage of the records that a failover has left on Kafka.

use std::process::Command;

use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::kafka_cluster::KafkaCluster;
use tarn_tests::raw::{self, RawClient, Topic, Writer};
use tarn_tests::sasl::PLAIN_MODULE;

use super::*;
use crate::fixture::{all_codecs, leave_open, mirrored, sample_topic, three_transactions};
use crate::security::acls::{PASSWORD, call_until, grant, guarded, log_in};

const SALVAGE: &str = "salvage m --all";

/// A salvage that must exit with `code`, and an error that contains `words`.
#[track_caller]
fn incomplete(tarn: &Cluster, line: &str, code: i32, words: &str) -> Value {
    let report = run_at(&tarn.bootstrap, line, code);
    let message = report["error"]["message"].as_str().unwrap();
    assert!(message.contains(words), "{report:#}");
    report
}

/// The exported offsets of a partition, other than the resent ones.
pub(super) fn exported(tarn: &Cluster, topic: &str, partition: i32) -> Vec<i64> {
    let line = format!("truncated export m {topic} --salvaged");
    let output = process::run(command(&tarn.bootstrap, &line), SOON * 6).unwrap();
    assert_eq!(output.code, 0, "{}", output.stderr);
    let lines = output.stdout.lines();
    let mut records = Vec::from_iter(lines.map(|line| line.parse::<Value>().unwrap()));
    records.retain(|record| record["partition"] == partition && record["status"] != "resent");
    Vec::from_iter(
        records
            .iter()
            .map(|record| record["offset"].as_i64().unwrap()),
    )
}

fn idempotent_batch(sequence: i32) -> bytes::Bytes {
    let writer = Writer {
        producer_id: 9_000_000,
        epoch: 0,
        sequence,
        transactional: false,
    };
    raw::batch(writer, &[&format!("sequence {sequence}")])
}

/// Appends to partition 0 on whichever broker leads it.
fn send(cluster: &Cluster, topic: &str, batch: &bytes::Bytes) {
    let topic = Topic::Name(topic.into());
    wait::until(SOON, "a leader accepts the batch", || {
        let codes = Vec::from_iter(cluster.bootstrap.split(',').map(|address| {
            let port = address.rsplit(':').next().unwrap().parse().unwrap();
            let mut client = RawClient::connect(port).unwrap();
            let produced = raw::produce(&mut client, &topic, 0, batch.clone(), -1, 7);
            produced.unwrap().unwrap().code
        }));
        codes.contains(&0).then_some(()).ok_or(format!("{codes:?}"))
    });
}

/// Loses every kind of record, and compares the salvage with what consumers read on both clusters.
fn lose_and_salvage(kafka: &Cluster, tarn: &Cluster, disturb: impl FnOnce(&str)) -> String {
    let run = |line: &str| run_at(&tarn.bootstrap, line, 0);
    let topic = unique("salvage");
    let replicas = kafka.bootstrap.split(',').count();
    let fields = json!({"topic": topic, "partitions": 3, "rf": replicas});
    kafka.call("create_topic", fields);
    kafka.produce_many(&topic, 3, 30, 10, json!({}));
    let [torn, aborted, late] = ["torn", "aborted", "late"].map(unique);
    leave_open(kafka, &topic, &torn, 3);
    leave_open(kafka, &topic, &aborted, 2);
    send(kafka, &topic, &idempotent_batch(0));
    run(&format!("create m --source {}", kafka.bootstrap));
    run(&format!("add m {topic}"));
    await_end(tarn, &topic, 16);
    incomplete(tarn, SALVAGE, 1, "No selected topic is failed over");
    run("failover m --all --offset-gap 1000 --consistent=false --yes");

    end_transaction(kafka, &topic, &torn, "txn_commit");
    end_transaction(kafka, &topic, &aborted, "txn_abort");
    send(kafka, &topic, &idempotent_batch(1));
    let resent = idempotent_batch(2);
    send(kafka, &topic, &resent);
    send(tarn, &topic, &resent);
    three_transactions(kafka, &topic, &unique("three"));
    all_codecs(kafka, &topic, &["gzip", "lz4"]);
    kafka.call("create_partitions", json!({"topic": topic, "count": 4}));
    kafka.produce_many(&topic, 4, 400, 1_000, json!({}));
    leave_open(kafka, &topic, &late, 2);
    let plan = incomplete(
        tarn,
        "salvage m --all --dry-run",
        2,
        "is open at the source",
    );
    assert_eq!(run("truncated list")["truncations"], json!([]));
    let first = incomplete(tarn, SALVAGE, 2, "is open at the source");
    for field in ["partitions", "newRecords", "newBytes"] {
        assert_eq!(plan[field], first[field]);
    }
    assert_eq!(first["partitions"][0]["firstOffset"], 10);
    end_transaction(kafka, &topic, &late, "txn_commit");
    assert_eq!(run(SALVAGE)["newRecords"], 2);
    disturb(&topic);
    assert_eq!(run(SALVAGE)["newTruncations"], json!([]));
    assert_exact(kafka, tarn, &topic);
    topic
}

fn assert_exact(kafka: &Cluster, tarn: &Cluster, topic: &str) {
    tarn.create_topic("replay", 4, json!({}));
    let replay = run_at(&tarn.bootstrap, "truncated export m --to-topic replay", 0);
    assert_eq!(replay["resent"], 1);
    for partition in 0..4 {
        let mut lacking = read(kafka, topic, partition, true);
        if partition < 3 {
            let kept = read(tarn, topic, partition, true);
            lacking.retain(|record| kept.iter().all(|other| other.1 != record.1));
        }
        let offsets = Vec::from_iter(lacking.iter().map(|record| record.0));
        assert!(offsets.len() >= 100);
        assert_eq!(exported(tarn, topic, partition), offsets);
        let replayed = read(tarn, "replay", partition, true);
        let without_origin = content(&replayed, 0).into_iter();
        let without_origin = without_origin.map(|text| text.rsplit_once(':').unwrap().0);
        assert_eq!(Vec::from_iter(without_origin), content(&lacking, 0));
    }
}

#[test]
fn exactly_the_lost_records_are_saved_and_outlast_a_restart_and_a_failback() {
    let kafka = Kafka::shared().cluster();
    let mut tarn = Tarn::start();
    let topic = lose_and_salvage(&kafka, &tarn.cluster(), |_| {
        tarn.kill();
        tarn.restart();
    });
    let arguments = "--all --keep-offsets=false --copy-new-topics=false";
    let preview = failback_line(&format!("{arguments} --dry-run"));
    let plan = command(&tarn.bootstrap(), &preview);
    let plan = process::run(plan, SOON).unwrap();
    assert!(plan.stdout.contains("on Kafka twice: up to"), "{plan:?}");
    cut_over(&tarn, arguments);
    kafka.produce_many(&topic, 3, 9, 10, json!({}));
    assert_eq!(run(&tarn, SALVAGE)["newRecords"], 0);
    let before = exported(&tarn.cluster(), &topic, 0);
    failback(&tarn, arguments);
    assert_eq!(exported(&tarn.cluster(), &topic, 0), before);
}

#[test]
#[ignore = "starts three Kafka brokers"]
fn three_nodes_salvage_from_three_brokers_while_one_of_each_is_down() {
    let mut kafka = KafkaCluster::start();
    let mut tarn = TarnCluster::start(&[]);
    lose_and_salvage(&kafka.cluster(), &tarn.cluster(), |topic| {
        let source_leader = kafka.leader(topic, 0);
        let leader = tarn.leader(topic, 0);
        kafka.node(source_leader).kill();
        tarn.node(leader).kill();
        let report = run_at(&tarn.bootstrap(), SALVAGE, 0);
        assert!(report["newRecords"].as_i64() > Some(0), "{report}");
        tarn.restart(leader);
        tarn.await_whole();
    });
}

#[test]
#[ignore = "starts old Kafka brokers"]
fn old_sources_are_salvaged() {
    for version in ["2.1.1", "2.8.2", "3.9.1"] {
        let kafka = Kafka::start_with(version, &[]);
        let tarn = Tarn::start();
        lose_and_salvage(&kafka.cluster(), &tarn.cluster(), |_| ());
    }
}

#[test]
fn removed_records_and_a_lack_of_room_are_reported() {
    let kafka = Kafka::shared().cluster();
    let topics = ["expired", "purged", "recreated"];
    let topics = topics.map(|stem| sample_topic(Kafka::shared(), stem, 1, 10));
    let [expired, purged, recreated] = topics.each_ref().map(String::as_str);
    leave_open(&kafka, purged, purged, 3);
    let tarn = mirrored(
        Kafka::shared(),
        &[(expired, 1), (purged, 1), (recreated, 1)],
    );
    let dr = tarn.cluster();
    run(&tarn, "failover m --all --consistent=false --yes");
    let delete = |cluster: &Cluster, topic: &str, offset: i64| {
        cluster.call("delete_records", json!({"topic": topic, "before": offset}));
    };

    let line = format!("salvage m {expired}");
    assert_eq!(run(&tarn, &line)["records"], 0);
    kafka.produce_many(expired, 1, 500, 1_000, json!({"linger.ms": "50"}));
    run(&tarn, "config m --set mirror.cut.max.bytes=100000");
    incomplete(&dr, &format!("{line} --dry-run"), 1, "mirror.cut.max.bytes");
    let part = incomplete(&dr, &line, 1, "mirror.cut.max.bytes");
    let saved_end = 10 + part["records"].as_i64().unwrap();
    assert!(saved_end > 10, "{part}");
    run(&tarn, "config m --unset mirror.cut.max.bytes");
    delete(&kafka, expired, 201);
    for _ in 0..2 {
        let words = format!("has deleted offsets {saved_end} to 200");
        let report = incomplete(&dr, &line, 3, &words);
        let expected = Vec::from_iter((10..saved_end).chain(201..510));
        assert_eq!(report["records"], expected.len());
        assert_eq!(exported(&dr, expired, 0), expected);
    }

    // Tarn no longer has the failover's marker, nor what a producer has resent.
    end_transaction(&kafka, purged, purged, "txn_commit");
    send(&kafka, purged, &idempotent_batch(0));
    send(&dr, purged, &idempotent_batch(0));
    delete(&dr, purged, -1);
    for _ in 0..2 {
        incomplete(&dr, &format!("salvage m {purged}"), 3, "resent 1 record");
        assert_eq!(exported(&dr, purged, 0), [10, 11, 12, 14]);
    }

    kafka.call("delete_topic", json!({"topic": recreated}));
    wait::until(SOON, "the topic is created again", || {
        let created = kafka.try_call("create_topic", json!({"topic": recreated}));
        created.map_err(|error| format!("{error:?}"))
    });
    kafka.produce_many(recreated, 1, 20, 10, json!({}));
    let report = incomplete(
        &dr,
        &format!("salvage m {recreated}"),
        3,
        "created it again",
    );
    assert_eq!(report["records"], 0);
}

/// The source is a Tarn, which restarts and compacts quickly.
#[test]
fn a_source_that_truncates_compacts_or_mirrors_back_is_reported() {
    let mut source = Tarn::start_with(&[("log.cleaner.backoff.ms", "100")]);
    let tarn = Tarn::start();
    let old = source.cluster();
    let dr = tarn.cluster();
    let write = |count: usize, value: &str| {
        (0..count).for_each(|_| send(&old, "t", &raw::batch(raw::PLAIN, &[value])));
    };
    let compact = json!({"cleanup.policy": "compact", "segment.ms": "100",
        "min.cleanable.dirty.ratio": "0.001"});
    old.create_topic("table", 1, compact);
    old.create_topic("t", 1, json!({}));
    write(3, "kept");
    source.stop();
    let backup = source.dir().join("backup");
    let data = source.partition_dir("t", 0).parent().unwrap().to_owned();
    let copied = Command::new("cp").arg("-a").args([&data, &backup]).status();
    assert!(copied.unwrap().success());
    source.restart();
    write(7, "mirrored");
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    mirror_and_fail_over(&old, &tarn, "t", 1);
    mirror_and_fail_over(&old, &tarn, "table", 1);
    write(2, "lost");
    assert_eq!(run(&tarn, SALVAGE)["records"], 2);

    let mut list = std::process::Command::new(tarn_tests::tarn::program());
    list.args(["mirror", "truncated", "list", "-b", &dr.bootstrap]);
    let listed = tarn_tests::process::run(list, tarn_tests::cluster::SETTLE_LIMIT).unwrap();
    assert!(listed.stdout.contains(" (salvaged)\n"), "{listed:?}");
    incomplete(
        &dr,
        "truncated export m --to-topic absent",
        1,
        "tarn topic create absent",
    );

    source.process().freeze(true);
    incomplete(&dr, "salvage m t --timeout 3s", 2, "no response within 3");
    source.process().freeze(false);
    source.stop();
    incomplete(&dr, "salvage m t --timeout 1s", 2, "cannot read the source");
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(backup, data).unwrap();
    source.restart();
    write(10, "rewritten");
    let report = incomplete(&dr, "salvage m t", 3, "lost its log from offset 3 on");
    assert_eq!(report["records"], 10);
    assert_eq!(exported(&dr, "t", 0), Vec::from_iter((3..13).chain(10..12)));

    wait::until(SOON, "the source compacts", || {
        old.produce("table", json!([{"key": "k", "value": "v"}]), json!({}));
        let first = read(&old, "table", 0, true)[0].0;
        (first > 0).then_some(()).ok_or(String::new())
    });
    for _ in 0..2 {
        incomplete(&dr, "salvage m table", 3, "compaction at the source");
    }

    let consent = [(CONSENT, "true")];
    source.create_mirror("back", &tarn.bootstrap(), &consent);
    run(&source, "add back table --yes");
    incomplete(&dr, "salvage m table", 1, "has mirrored the topic back");
}

#[test]
fn a_salvage_needs_read_on_its_topics_and_saving_needs_alter_on_the_mirror() {
    const TOPIC_DENIED: i64 = 29;
    const MIRROR_DENIED: i64 = 143;
    let settings = guarded(&["ann"]);
    let tarn = Tarn::start_with(&settings.pairs());
    tarn.create_mirror("m", &Kafka::shared().bootstrap(), &[]);
    let admin = &mut RawClient::connect(tarn.port()).unwrap();
    let ann = &mut log_in(settings.port("USERS"), "ann");
    for (acl, codes) in [
        ("allow describe topic t", [MIRROR_DENIED, MIRROR_DENIED]),
        ("allow describe mirror m", [TOPIC_DENIED, MIRROR_DENIED]),
        ("allow read topic t", [0, MIRROR_DENIED]),
        ("allow alter mirror m", [0, 0]),
    ] {
        grant(admin, "ann", &[acl]);
        for (dry_run, code) in [true, false].into_iter().zip(codes) {
            let request = json!({"MirrorName": "m", "DryRun": dry_run, "Topics": ["t"]});
            call_until(ann, code, "SalvageMirrorTopics", 0, request);
        }
    }
}

#[test]
fn a_reader_can_export_but_only_alter_on_the_mirror_ends_the_notice() {
    const WARNING: &str = "the status will still report";
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "notice", 1, 1);
    let settings = guarded(&["ann"]);
    let tarn = Tarn::start_with(&settings.pairs());
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    mirror_and_fail_over(&kafka.cluster(), &tarn, &topic, 1);
    kafka.cluster().produce_many(&topic, 1, 2, 10, json!({}));
    assert_eq!(run(&tarn, SALVAGE)["records"], 2);
    let on_terminal = "script -qec \"tarn mirror salvage m --all --dry-run\" /dev/null";
    let screen = crate::subcommands::shell(&tarn, on_terminal).stdout;
    let by_topic = format!("Lost records: 2 in {topic}.");
    assert!(screen.contains(&by_topic), "{screen}");

    let file = tarn.dir().join("ann.properties");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN_MODULE} \
         required username=\"ann\" password=\"{PASSWORD}\";\n"
    );
    std::fs::write(&file, properties).unwrap();
    let line = format!("truncated export m --command-config {}", file.display());
    // Brokers apply ACLs a moment after they are created.
    let await_export = |warns: bool| {
        wait::until(SOON, "the permissions apply", || {
            let export = command(&settings.bootstrap("USERS"), &line);
            let output = process::run(export, SOON).unwrap();
            let is_expected = output.code == 0
                && output.stdout.lines().count() == 2
                && output.stderr.contains(WARNING) == warns;
            is_expected.then_some(()).ok_or(format!("{output:?}"))
        });
    };
    let dry_run_warns = || {
        let line = format!(
            "salvage m --all --dry-run --command-config {}",
            file.display()
        );
        let output = process::run(command(&settings.bootstrap("USERS"), &line), SOON).unwrap();
        assert_eq!(output.code, 0, "{output:?}");
        output.stderr.contains("needs ALTER on mirror m")
    };
    let admin = &mut RawClient::connect(tarn.port()).unwrap();
    let on_topic = format!("allow read topic {topic}");
    grant(admin, "ann", &["allow describe mirror m", &on_topic]);
    await_export(true);
    assert!(dry_run_warns());
    assert_eq!(notices(&tarn, "salvaged").len(), 1);
    grant(admin, "ann", &["allow alter mirror m"]);
    await_export(false);
    assert!(!dry_run_warns());
    assert!(notices(&tarn, "salvaged").is_empty());
}

#[test]
fn a_fenced_source_is_salvaged_with_read_alone() {
    let settings = guarded(&["ann"]);
    let source = Tarn::start_with(&settings.pairs());
    let admin = &mut RawClient::connect(source.port()).unwrap();
    grant(
        admin,
        "ann",
        &["allow read topic t", "allow describe topic t"],
    );
    source.cluster().create_topic("t", 1, json!({}));
    let tarn = Tarn::start();
    let login = format!("{PLAIN_MODULE} required username=\"ann\" password=\"{PASSWORD}\";");
    let properties = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &login),
        ("mirror.acl.sync.enable", "false"),
    ];
    tarn.create_mirror("m", &settings.bootstrap("USERS"), &properties);
    mirror_and_fail_over(&source.cluster(), &tarn, "t", 1);
    send(&source.cluster(), "t", &idempotent_batch(0));
    grant(admin, "*", &["deny write topic t"]);
    assert_eq!(run(&tarn, SALVAGE)["records"], 1);
    grant(admin, "ann", &["deny read topic t"]);
    incomplete(&tarn.cluster(), SALVAGE, 1, "lacks READ");
}

#[test]
#[ignore = "writes 400 MB"]
fn a_large_salvage_continues_after_its_broker_is_killed() {
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "large", 1, 0);
    let mut tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    let props = json!({"batch.size": "500000"});
    kafka
        .cluster()
        .produce_many(&topic, 1, 40_000, 10_000, props);
    let salvage = command(&tarn.bootstrap(), SALVAGE);
    let mut running = Process::spawn("salvage", salvage, &tarn.dir().join("salvage.log")).unwrap();
    let saved = |tarn: &Tarn| -> i64 {
        let list = run(tarn, "truncated list");
        let files = list["truncations"].as_array().unwrap().iter();
        files.map(|file| file["records"].as_i64().unwrap()).sum()
    };
    let before_kill = wait::until(SOON, "a file is saved", || {
        let records = saved(&tarn);
        (records > 0).then_some(records).ok_or(String::new())
    });
    tarn.kill();
    tarn.restart();
    let status = running.wait(SOON * 6).unwrap();
    println!("killed after {before_kill} records\n{}", running.output());
    assert!(status.success());
    assert_eq!(saved(&tarn), 40_000);
    let status = std::fs::read_to_string(format!("/proc/{}/status", tarn.process().id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak_kib: u64 = peak.unwrap().trim_end_matches("kB").trim().parse().unwrap();
    assert!(peak_kib < 150 << 10, "{peak_kib} KiB");
}
