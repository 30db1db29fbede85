//! Logs and checkpoints that change under a failback, and topic configs that affect it.

use serde_json::json;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::segments;

use super::guards::member;
use super::*;
use crate::fixture::{mirrored, three_transactions};
use crate::security::acls::call_until;

fn failed_over(kafka: &Kafka, configs: Value) -> (Tarn, String) {
    let topic = unique("logs");
    kafka.cluster().create_topic(&topic, 1, configs);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    (tarn, topic)
}

pub(super) fn crash_and_truncate(kafka: &mut Kafka, topic: &str, end: i64) {
    kafka.kill();
    let dir = kafka.partition_dir(topic, 0);
    let mut kept = segments::batches(&dir).unwrap();
    kept.retain(|it| it.base_offset < end);
    let bytes = Vec::from_iter(kept.into_iter().flat_map(|it| it.bytes));
    std::fs::write(dir.join("00000000000000000000.log"), bytes).unwrap();
    kafka.restart();
}

/// Kafka crashes and loses the end of its log: first mirrored records, then copied ones.
pub(super) fn kafka_loses_records(kafka: &mut Kafka, tarn: &Tarn) {
    let (topic, target, dr) = (unique("lost"), kafka.cluster(), tarn.cluster());
    target.create_topic(&topic, 1, json!({}));
    for size in [10, 11] {
        target.produce_many(&topic, 1, 10, size, json!({}));
    }
    mirror_and_fail_over(&target, tarn, &topic, 1);
    dr.produce_many(&topic, 1, 3, 12, json!({}));
    commit(&target, &topic, (&topic, 0), 20);
    commit(&dr, &topic, (&topic, 0), 15);
    crash_and_truncate(kafka, &topic, 10);
    let plan = failback(tarn, &format!("{topic} --dry-run"));
    let lowering = format!("lower its offsets in {topic} to the log end");
    assert_planned(&plan, "reconfigures", &lowering);
    let assert_whole = || {
        assert_eq!(copy(tarn, &topic)["partitions"][0]["startOffset"], 10);
        assert_eq!(read(&target, &topic, 0, false), read(&dr, &topic, 0, false));
    };
    assert_whole();
    assert_eq!(committed(&target, &topic, (&topic, 0)), 10);
    commit(&dr, CHECKPOINTS, (&topic, 0), 0);
    assert_whole();
    if is_full() {
        dr.produce_many(&topic, 1, 5, 13, json!({}));
        assert_whole();
        crash_and_truncate(kafka, &topic, 23);
        assert_whole();
    }
    failback(tarn, &topic);
    assert_eq!(committed(&target, &topic, (&topic, 0)), 15);
    tarn.await_caught_up(&target, &topic, 1, SOON);
}

#[test]
fn progress_is_rebuilt_from_the_logs_and_of_two_commands_the_later_one_continues() {
    let kafka = Kafka::shared();
    let (tarn, topic) = failed_over(kafka, json!({"max.message.bytes": "2000"}));
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    commit(&dr, &topic, (&topic, 0), 0);
    for round in 0..2 {
        three_transactions(&dr, &topic, &format!("{topic}-{round}"));
        dr.produce_many(&topic, 1, 1000, 100 + round, json!({"batch.size": "1000"}));
        // The consumer keeps both runs from making the cutover.
        let consumer = member(&tarn.bootstrap(), &topic, &topic);
        let mut runs = [(); 2].map(|()| start_failback(&tarn, "--all"));
        let earlier = wait::until(SOON * 2, "one run stops", || {
            let mut running = runs.iter_mut().map(Process::check_running);
            running.position(|it| it.is_err()).ok_or("both run".into())
        });
        let output = runs[earlier].output();
        assert!(output.contains("a later run has taken over"), "{output}");
        await_end(&target, &topic, read(&dr, &topic, 0, true).len() as i64);
        runs[1 - earlier].check_running().unwrap();
        drop(runs);
        drop(consumer);
        // As if the checkpoint had expired.
        commit(&dr, CHECKPOINTS, (&topic, 0), 0);
    }
    let (here, there) = (read(&dr, &topic, 0, true), read(&target, &topic, 0, false));
    assert_same_content(&content(&there, 0), &content(&here, 0), &topic);

    // With neither a checkpoint nor the records to compare, nothing is proven.
    dr.call("delete_records", json!({"topic": topic, "before": 500}));
    rejected(&tarn, "--all", 3, "Nothing was truncated");
    assert_eq!(read(&target, &topic, 0, false), there);
}

#[test]
fn compaction_on_tarn_makes_no_group_skip_a_record() {
    let kafka = Kafka::shared();
    let configs = json!({"cleanup.policy": "compact"});
    let (topic, target) = (unique("compacted"), kafka.cluster());
    target.create_topic(&topic, 1, configs);
    let tarn = Tarn::start_with(&[("log.cleaner.backoff.ms", "100")]);
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    mirror_and_fail_over(&target, &tarn, &topic, 1);
    let (dr, first) = (tarn.cluster(), (topic.as_str(), 0));
    let write = |keys: &[u32]| {
        let record = |key| json!({"key": format!("{key}"), "value": unique("value")});
        let records = Value::from_iter(keys.iter().map(record));
        dr.produce(&topic, records, json!({"linger.ms": "100"}));
    };
    write(&[0, 1, 2, 3, 4, 5]);
    cut_over(&tarn, "--all");
    run(&tarn, "failback m --all --release --yes");
    let copied = read(&dr, &topic, 0, true);

    // Removes copied records, and leaves a gap in a batch that is not copied yet.
    write(&[1, 4, 6, 6, 7]);
    write(&[9]);
    let set = json!({"segment.ms": "100", "min.cleanable.dirty.ratio": "0.001"});
    dr.call("alter_topic", json!({"topic": topic, "set": set}));
    std::thread::sleep(std::time::Duration::from_millis(200));
    write(&[8]);
    let here = wait::until(SOON, "Tarn compacts", || {
        let here = read(&dr, &topic, 0, true);
        (here.len() == 10)
            .then(|| here.clone())
            .ok_or(format!("{here:?}"))
    });
    commit(&dr, &topic, first, 3);
    let report = failback(&tarn, "--all --copy-configs=false");
    let there = read(&target, &topic, 0, false);
    let expected = [content(&copied, 0), content(&here, 6)].concat();
    assert_same_content(&content(&there, 0), &expected, &topic);
    // The first run has copied at most three records from there on. The exact number is unknown.
    assert_eq!(committed(&target, &topic, first), 3, "{report:#}");
    assert_eq!(report["groups"][0]["exact"], false);
}

#[test]
fn kafkas_limits_stop_the_plan_with_a_remedy_and_its_conversions_do_not() {
    let kafka = Kafka::shared();
    let (tarn, topic) = failed_over(kafka, json!({}));
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    let alter = |set: Value| {
        target.call("alter_topic", json!({"topic": topic, "set": set}));
        wait::until(SOON, "the broker has the config", || {
            let found = target.call("topic_config", json!({"topic": topic}));
            let mut set = set.as_object().unwrap().iter();
            let is_set = set.all(|(key, value)| found["configs"][key] == *value);
            is_set.then_some(()).ok_or(found.to_string())
        });
    };
    let records = json!([{"size": 5000}, {"value": "old", "timestamp": 1000}]);
    dr.produce(&topic, records, json!({}));
    alter(json!({"max.message.bytes": "2000", "message.timestamp.before.max.ms": "3600000"}));
    let arguments = "--all --copy-configs=false";
    rejected(&tarn, arguments, 1, "Raise max.message.bytes");
    alter(json!({"max.message.bytes": "9000", "compression.type": "zstd"}));
    rejected(&tarn, arguments, 1, "message.timestamp");
    alter(json!({"message.timestamp.type": "LogAppendTime"}));
    cut_over(&tarn, arguments);
    let without_time = |cluster| {
        let records = read(cluster, &topic, 0, false).into_iter();
        Vec::from_iter(records.map(|it| it.1.split_once(':').unwrap().1.to_owned()))
    };
    assert_eq!(without_time(&target), without_time(&dr));
}

#[test]
fn expired_offsets_and_share_groups_are_reported() {
    let kafka = Kafka::shared();
    let (tarn, topic) = failed_over(kafka, json!({}));
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    dr.produce_many(&topic, 1, 10, 10, json!({"linger.ms": "100"}));
    dr.call("delete_records", json!({"topic": topic, "before": 4}));
    let partitions = json!([{"PartitionIndex": 0, "StartOffset": 7}]);
    let request =
        json!({"GroupId": topic, "Topics": [{"TopicName": topic, "Partitions": partitions}]});
    let mut client = RawClient::connect(tarn.port()).unwrap();
    // The first lookup creates the offsets topic.
    committed(&dr, CHECKPOINTS, (&topic, 0));
    call_until(&mut client, 0, "AlterShareGroupOffsets", 0, request);

    let here = read(&dr, &topic, 0, false);
    let report = failback(&tarn, "--all");
    assert_eq!(report["partitions"][0]["expiredOffsets"], 4);
    let there = read(&target, &topic, 0, false);
    assert_same_content(&content(&there, 0), &content(&here, 4), &topic);
    assert_eq!(report["groups"][0]["outcome"], "shareGroup");
    assert_eq!(report["groups"][0]["kafkaOffset"], 3);
}

#[test]
fn memory_does_not_grow_with_partitions_or_records() {
    let (partitions, records) = if is_full() {
        (2_000, 300_000)
    } else {
        (100, 20_000)
    };
    let (kafka, topic) = (Kafka::shared(), unique("wide"));
    let target = kafka.cluster();
    target.create_topic(&topic, partitions, json!({}));
    let tarn = Tarn::start();
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    run(&tarn, &format!("add m {topic}"));
    run(&tarn, "failover m --all --yes");
    // Half of the records are in a few partitions, which fills every fetch.
    for spread in [partitions, 12] {
        let props = json!({"linger.ms": "50"});
        tarn.cluster()
            .produce_many(&topic, spread, records / 2, 1_000, props);
    }
    let mut running = start_failback(&tarn, "--all --quiet-period 2s");
    let peak = peak_memory_kib(&mut running);
    let output = running.output();
    println!("peak {peak} KiB\n{output}");
    assert!(output.contains(&format!("Copied and verified {records} records")));
    assert!((1..MEMORY_KIB_MAX).contains(&peak));
}

/// The long form copies three times as much.
pub(super) const MEMORY_KIB_MAX: u64 = 100 << 10;

/// Waits until the command has ended. The pages of the executable do not count, because they depend
/// on the build and on the page cache.
pub(super) fn peak_memory_kib(running: &mut Process) -> u64 {
    let mut peak = 0;
    // The peak can be read only while the process runs.
    let status = format!("/proc/{}/status", running.id());
    wait::until(SOON * 10, "the command ends", || {
        let text = std::fs::read_to_string(&status).unwrap_or_default();
        let kib = |field: &str| {
            let line = text.lines().find_map(|it| it.strip_prefix(field));
            let kib = line.and_then(|it| it.trim_end_matches("kB").trim().parse().ok());
            kib.unwrap_or(0u64)
        };
        peak = peak.max(kib("VmHWM:").saturating_sub(kib("RssFile:")));
        running
            .check_running()
            .err()
            .map(drop)
            .ok_or("it runs".into())
    });
    peak
}
