//! A compacted mirror gives the same key-value table as its source.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::{self, Topic};
use tarn_tests::records::digest;
use tarn_tests::settle::settle;
use tarn_tests::tarn::Tarn;
use tarn_tests::{segments, wait};

use crate::far_listener::FarListener;
use crate::fixture::{open_transactional, unique};

const EAGER: &[(&str, &str)] = &[("log.cleaner.backoff.ms", "200")];
const FULL_HISTORY: &[(&str, &str)] = &[("mirror.local.compaction", "false")];

/// Digests of keys and values.
type Table = BTreeMap<String, String>;

fn create(cluster: &Cluster, replicas: i32) -> String {
    let topic = unique("compaction");
    let configs = json!({"cleanup.policy": "compact", "segment.ms": "500",
        "delete.retention.ms": "1000", "min.cleanable.dirty.ratio": "0"});
    let request = json!({"topic": topic, "partitions": 1, "rf": replicas, "configs": configs});
    cluster.call("create_topic", request);
    topic
}

/// Returns the offset.
fn put(cluster: &Cluster, topic: &str, key: &str, value: Option<&str>) -> i64 {
    let records = json!([{"key": key, "value": value}]);
    let sent = cluster.produce(topic, records, json!({"enable.idempotence": "false"}));
    sent["last"].as_i64().unwrap()
}

fn begin_and_put(cluster: &Cluster, topic: &str, key: &str, value: &str) {
    cluster.call("txn_begin", json!({"name": topic}));
    let records = json!([{"key": key, "value": value}]);
    cluster.call(
        "produce",
        json!({"topic": topic, "name": topic, "records": records}),
    );
}

fn text(plain: &str) -> String {
    digest(Some(plain.as_bytes()))
}

fn table_of(records: &[String]) -> Table {
    let mut table = Table::new();
    for record in records {
        let fields: Vec<_> = record.split(':').collect();
        table.insert(fields[3].into(), fields[4].into());
    }
    table.retain(|key, value| value != "-" && *key != text("tick"));
    table
}

fn expect(pairs: &[(&str, &str)]) -> Table {
    pairs
        .iter()
        .map(|(key, value)| (text(key), text(value)))
        .collect()
}

/// Through Kafka's consumer.
fn table(cluster: &Cluster, topic: &str) -> Table {
    table_of(&cluster.consume(topic, 0, true))
}

/// Reads this node's replica, leader or not.
fn await_table(node: &Tarn, topic: &str, expected: &Table) {
    wait::until(SETTLE_LIMIT, "the replica has the expected table", || {
        let records = raw::consume(node.port(), &Topic::Name(topic.into()), 0, true);
        let found = table_of(&records.map_err(|e| e.to_string())?);
        (found == *expected)
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
}

/// Whether the batch that ends at `offset` has records. Fails if a cleaner swaps files meanwhile.
fn has_batch(dir: &Path, offset: i64) -> Result<bool, String> {
    let read = || segments::batches(dir).map_err(|e| e.to_string());
    let batches = read()?;
    let found = batches
        .iter()
        .any(|it| it.next_offset() == offset + 1 && it.record_count() > 0);
    std::thread::sleep(std::time::Duration::from_millis(100));
    (batches == read()?)
        .then_some(found)
        .ok_or("the log is changing".into())
}

/// Keeps rolling segments until the log in `dir` has dropped the batch that ends at `offset`.
fn await_dropped(writer: &Cluster, topic: &str, dir: &Path, offset: i64) {
    wait::until(SETTLE_LIMIT, "the cleaner drops a batch", || {
        put(writer, topic, "tick", Some("x"));
        (!has_batch(dir, offset)?)
            .then_some(())
            .ok_or(format!("{offset} is in {dir:?}"))
    });
}

fn mirror(source: &Cluster, topic: &str, properties: &[(&str, &str)]) -> Tarn {
    let tarn = Tarn::start_with(EAGER);
    tarn.create_mirror("m", &source.bootstrap, properties);
    tarn.add_topics("m", topic);
    tarn.await_caught_up(source, topic, 1, SETTLE_LIMIT);
    tarn
}

fn change(tarn: &Tarn, verb: &str) {
    let mut words = vec![verb, "--mirror", "m", "--all-topics", "--wait"];
    words.extend((verb == "--remove").then_some("--consistent=false"));
    tarn.mirrors_ok(&words);
}

fn alter(tarn: &Tarn, config: &str) {
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", config]);
}

fn repair_notice(tarn: &Tarn) -> Option<String> {
    let mut notices = tarn.notices().into_iter();
    notices.find(|notice| notice.contains("until it is repaired"))
}

fn await_repaired(tarn: &Tarn, source: &Cluster, topic: &str) {
    tarn.await_caught_up(source, topic, 1, SETTLE_LIMIT);
    wait::until(SETTLE_LIMIT, "the repair finishes", || {
        repair_notice(tarn).map_or(Ok(()), Err)
    });
}

fn verify(tarn: &Tarn) {
    tarn.subcommand_ok("verify m");
}

/// Deletes `key` at the source, and waits until the tombstone has expired there.
fn delete_without_trace(kafka: &Kafka, topic: &str, key: &str) {
    let tombstone = put(&kafka.cluster(), topic, key, None);
    await_dropped(
        &kafka.cluster(),
        topic,
        &kafka.partition_dir(topic, 0),
        tombstone,
    );
}

fn log_bytes(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).unwrap().flatten();
    let logs = files.filter(|it| it.path().extension().is_some_and(|it| it == "log"));
    logs.filter_map(|it| Some(it.metadata().ok()?.len())).sum()
}

#[test]
fn a_mirror_is_compacted_like_its_source_unless_it_keeps_the_history() {
    let kafka = Kafka::shared();
    let source = kafka.cluster();
    let topic = &create(&source, 1);
    let set_lag = |ms| {
        source.call(
            "alter_topic",
            json!({"topic": topic, "set": {"min.compaction.lag.ms": ms}}),
        );
    };
    let [mut compacted, history] = [&[][..], FULL_HISTORY].map(|it| mirror(&source, topic, it));
    // Both mirrors get every record, so only their own cleaners can shrink them.
    set_lag("3600000");
    alter(&compacted, "mirror.metadata.refresh.interval.ms=1000");
    open_transactional(&source, topic);
    for seed in 0..20 {
        source.call("txn_begin", json!({"name": topic}));
        source.call(
            "produce",
            json!({"topic": topic, "name": topic, "count": 1000, "seed": seed}),
        );
        source.call(
            if seed == 5 { "txn_abort" } else { "txn_commit" },
            json!({"name": topic}),
        );
    }
    source.call("producer_close", json!({"name": topic}));
    let deletes = (0..100).map(|it| json!({"key": format!("k{it}"), "value": null}));
    let last = source.produce(topic, deletes.collect(), json!({}))["last"]
        .as_i64()
        .unwrap();
    for tarn in [&compacted, &history] {
        tarn.await_caught_up(&source, topic, 1, SETTLE_LIMIT);
    }
    set_lag("0");
    let (theirs, ours) = (
        kafka.partition_dir(topic, 0),
        compacted.partition_dir(topic, 0),
    );
    await_dropped(&source, topic, &theirs, last);
    // The last tombstone, the first COMMIT marker and the ABORT marker.
    for offset in [last, 1000, 6005] {
        await_dropped(&source, topic, &ours, offset);
    }
    wait::until(
        SETTLE_LIMIT,
        "the copy is within twice the source's size",
        || {
            let sizes = (log_bytes(&ours), log_bytes(&theirs));
            (sizes.0 <= 2 * sizes.1)
                .then_some(())
                .ok_or(format!("{sizes:?}"))
        },
    );
    let expected = table(&source, topic);
    assert_eq!(expected.len(), 900);
    let erased = |tarn: &Tarn| {
        let records = tarn.cluster().consume(topic, 0, false);
        records.iter().filter(|it| it.contains(&text("k7"))).count()
    };
    assert_eq!([erased(&compacted), erased(&history)], [0, 21]);
    compacted.kill();
    compacted.restart();
    put(&source, topic, "tick", Some("x"));
    for mut tarn in [compacted, history] {
        await_repaired(&tarn, &source, topic);
        assert_eq!(table(&tarn.cluster(), topic), expected);
        verify(&tarn);
        tarn.check_healthy();
    }
}

#[test]
fn a_repair_in_parallel_ranges_gives_the_table_of_the_source() {
    const KEYS: u32 = 1_200;
    let far = FarListener::new();
    let node = Tarn::start_with(&[EAGER, &far.settings.pairs()].concat());
    let source = node.cluster();
    let topic = &create(&source, 1);
    put(&source, topic, "deleted", Some("old"));
    source.produce_many(topic, 1, KEYS, 10_000, json!({}));
    let tarn = mirror(&source, topic, &[("bootstrap.servers", &far.bootstrap())]);
    change(&tarn, "--pause");
    let tombstone = put(&source, topic, "deleted", None);
    await_dropped(&source, topic, &node.partition_dir(topic, 0), tombstone);
    far.take_ranges();
    change(&tarn, "--resume");
    await_repaired(&tarn, &source, topic);
    assert!(far.take_ranges() > 1);
    let expected = table(&source, topic);
    assert_eq!(expected.len(), KEYS as usize);
    assert_eq!(table(&tarn.cluster(), topic), expected);
    verify(&tarn);
}

/// Returns the topic, its leader, a repaired follower, and a stopped one that missed the repair.
fn repair_with_a_replica_down() -> (TarnCluster, String, [i32; 3]) {
    let kafka = Kafka::shared();
    let source = kafka.cluster();
    let topic = &create(&source, 1);
    put(&source, topic, "deleted", Some("old"));
    put(&source, topic, "kept", Some("old"));
    let mut cluster = TarnCluster::start(EAGER);
    cluster.node(1).create_mirror("m", &kafka.bootstrap(), &[]);
    cluster.mirrors_ok(&[
        "--add",
        "--mirror",
        "m",
        "--topic",
        topic,
        "--replication-factor",
        "3",
        "--wait",
    ]);
    for id in cluster.ids() {
        await_table(
            cluster.node(id),
            topic,
            &expect(&[("deleted", "old"), ("kept", "old")]),
        );
    }
    let leader = cluster.leader(topic, 0);
    let (down, follower) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    change(cluster.node(leader), "--pause");
    cluster.node(down).stop();
    delete_without_trace(kafka, topic, "deleted");
    change(cluster.node(leader), "--resume");
    await_repaired(cluster.node(leader), &source, topic);
    for id in [leader, follower] {
        let records = raw::consume(
            cluster.node(id).port(),
            &Topic::Name(topic.clone()),
            0,
            true,
        );
        assert_eq!(table_of(&records.unwrap()), expect(&[("kept", "old")]));
    }
    verify(cluster.node(leader));
    (cluster, topic.clone(), [leader, follower, down])
}

#[test]
fn a_follower_that_missed_a_repair_is_reported_until_its_table_is_right() {
    let (mut cluster, topic, [leader, _, down]) = repair_with_a_replica_down();
    cluster.restart(down);
    cluster.await_in_sync(&topic);
    await_repaired(cluster.node(leader), &Kafka::shared().cluster(), &topic);
    let records = raw::consume(cluster.node(down).port(), &Topic::Name(topic), 0, true);
    assert_eq!(table_of(&records.unwrap()), expect(&[("kept", "old")]));
}

#[test]
fn a_key_deleted_during_a_pause_disappears_from_every_replica() {
    let (mut cluster, topic, [leader, follower, down]) = repair_with_a_replica_down();
    let topic = &topic;
    // The third replica returns after the failover, and loses its leader as soon as it is in sync.
    change(cluster.node(leader), "--remove");
    put(&cluster.cluster(), topic, "local", Some("new"));
    cluster.restart(down);
    cluster.await_in_sync(topic);
    cluster.node(leader).kill();
    for id in [down, follower] {
        await_table(
            cluster.node(id),
            topic,
            &expect(&[("kept", "old"), ("local", "new")]),
        );
        cluster.node(id).check_healthy();
    }
}

#[test]
fn transactions_whose_markers_expired_during_an_outage_end_as_at_the_source() {
    let kafka = Kafka::shared();
    let source = kafka.cluster();
    let (aborted, committed) = (&create(&source, 1), &create(&source, 1));
    for topic in [aborted, committed] {
        put(&source, topic, "a", Some("before"));
        open_transactional(&source, topic);
        begin_and_put(&source, topic, "a", "inside");
    }
    let mut tarn = mirror(&source, aborted, &[]);
    tarn.add_topics("m", committed);
    tarn.await_caught_up(&source, committed, 1, SETTLE_LIMIT);
    tarn.stop();
    // This one does not know that the topic is compacted, so it repairs nothing.
    let unaware = [("mirror.topic.properties.exclude", "cleanup.policy")];
    let unaware = mirror(&source, committed, &unaware);
    change(&unaware, "--pause");
    // Without the ABORT marker, this producer's next COMMIT would cover both transactions.
    source.call("txn_abort", json!({"name": aborted}));
    begin_and_put(&source, aborted, "b", "later");
    for topic in [aborted, committed] {
        source.call("txn_commit", json!({"name": topic}));
        source.call("producer_close", json!({"name": topic}));
    }
    settle(&[kafka.address()]);
    put(&source, committed, "a", Some("after"));
    for topic in [aborted, committed] {
        await_dropped(&source, topic, &kafka.partition_dir(topic, 0), 2);
    }
    tarn.restart();
    for (topic, expected) in [
        (aborted, expect(&[("a", "before"), ("b", "later")])),
        (committed, expect(&[("a", "after")])),
    ] {
        await_repaired(&tarn, &source, topic);
        assert_eq!(table(&source, topic), expected);
        assert_eq!(table(&tarn.cluster(), topic), expected);
        let stable = tarn
            .cluster()
            .call("offset", json!({"topic": topic, "committed": true}));
        assert_eq!(stable["offset"], source.end_offset(topic, 0));
    }
    verify(&tarn);
    tarn.subcommand_ok(&format!("promote m {aborted} --yes"));
    assert_eq!(table(&tarn.cluster(), aborted), table(&source, aborted));
    tarn.check_healthy();

    change(&unaware, "--resume");
    unaware.await_caught_up(&source, committed, 1, SETTLE_LIMIT);
    let verified = unaware.subcommand("verify m --json");
    assert!(
        verified.code == 3 && verified.stdout.contains("the marker"),
        "{verified:?}"
    );
    // The promote finds the difference by itself too.
    alter(&unaware, "mirror.promote.require.check=false");
    let promoted = unaware.subcommand("promote m --all --timeout 20s --yes");
    assert!(
        promoted.code != 0 && promoted.stderr.contains("marker"),
        "{promoted:?}"
    );
}

#[test]
fn failback_restores_a_value_that_a_truncated_record_had_replaced() {
    restore_replaced_value("compact");
}

#[test]
fn a_log_is_repaired_although_its_topic_is_no_longer_compacted() {
    restore_replaced_value("delete");
}

fn restore_replaced_value(later_policy: &str) {
    let mut a = Tarn::start_with(EAGER);
    let topic = &create(&a.cluster(), 1);
    put(&a.cluster(), topic, "alice", Some("old"));
    put(&a.cluster(), topic, "bob", Some("old"));
    let b = mirror(&a.cluster(), topic, &[]);
    change(&b, "--remove");
    put(&b.cluster(), topic, "carol", Some("new"));
    put(&a.cluster(), topic, "alice", Some("new"));
    await_dropped(&a.cluster(), topic, &a.partition_dir(topic, 0), 0);
    for node in [&a, &b] {
        let policy = json!({"topic": topic, "set": {"cleanup.policy": later_policy}});
        node.cluster().call("alter_topic", policy);
    }
    a.kill();
    a.restart();
    a.create_mirror("m", &b.bootstrap(), &[]);
    a.add_topics("m", topic);
    await_table(
        &a,
        topic,
        &expect(&[("alice", "old"), ("bob", "old"), ("carol", "new")]),
    );
    verify(&a);
    a.check_healthy();
}

#[test]
fn a_transaction_that_a_failover_aborted_and_the_source_committed_is_copied_again() {
    let source = Kafka::shared().cluster();
    let topic = &unique("reopened");
    source.create_topic(topic, 1, json!({"cleanup.policy": "compact"}));
    open_transactional(&source, topic);
    source.call("txn_begin", json!({"name": topic}));
    // It is so old that the ABORT marker begins a segment, which the cleaner does not reach.
    let records = json!([{"key": "a", "value": "inside", "timestamp": 1}]);
    source.call(
        "produce",
        json!({"topic": topic, "name": topic, "records": records}),
    );
    let mut tarn = mirror(&source, topic, &[]);
    change(&tarn, "--remove");
    wait::until(SETTLE_LIMIT, "the cleaner drops the record", || {
        let is_there = has_batch(&tarn.partition_dir(topic, 0), 0)?;
        (!is_there).then_some(()).ok_or("it is there".to_owned())
    });
    source.call("txn_commit", json!({"name": topic}));
    source.call("producer_close", json!({"name": topic}));
    tarn.add_topics("m", topic);
    await_table(&tarn, topic, &expect(&[("a", "inside")]));
    tarn.check_healthy();
}

#[test]
fn a_tombstone_outlives_the_outage_of_a_replica() {
    let mut cluster = TarnCluster::start(EAGER);
    let client = cluster.cluster();
    let topic = &create(&client, 3);
    cluster.await_in_sync(topic);
    put(&client, topic, "deleted", Some("old"));
    put(&client, topic, "kept", Some("old"));
    let down = cluster.leader(topic, 0);
    cluster.node(down).stop();
    let others = cluster.ids().filter(|id| *id != down);
    let dirs: Vec<_> = others
        .map(|id| cluster.partition_dir(id, topic, 0))
        .collect();
    let tombstone = put(&client, topic, "deleted", None);
    // Each round takes at least segment.ms, so later ones clean after the delete horizon.
    for _ in 0..5 {
        let tick = put(&client, topic, "tick", Some("x"));
        dirs.iter()
            .for_each(|dir| await_dropped(&client, topic, dir, tick));
    }
    for dir in &dirs {
        assert!(wait::until(SETTLE_LIMIT, "the log is read", || has_batch(
            dir, tombstone
        )));
    }
    cluster.restart(down);
    cluster.await_in_sync(topic);
    for id in cluster.ids() {
        await_dropped(
            &client,
            topic,
            &cluster.partition_dir(id, topic, 0),
            tombstone,
        );
        await_table(cluster.node(id), topic, &expect(&[("kept", "old")]));
    }
    cluster.check_healthy();
}

#[test]
fn an_unfinished_repair_is_reported_survives_a_crash_and_does_not_block_a_failover() {
    let kafka = Kafka::shared();
    let source = kafka.cluster();
    let topic = &create(&source, 1);
    source.produce_many(topic, 1, 100, 10_000, json!({}));
    let mut tarn = mirror(&source, topic, &[]);
    let old = table(&source, topic);
    change(&tarn, "--pause");
    delete_without_trace(kafka, topic, "k0");
    // Enough to catch up, but the repair would take minutes.
    alter(&tarn, "mirror.throttled.rate=2000");
    change(&tarn, "--resume");
    let await_download = |tarn: &Tarn| {
        wait::until(SETTLE_LIMIT, "the repair reads the source", || {
            let notice = repair_notice(tarn).unwrap_or_default();
            let is_reading = notice.contains("reading offset") && notice.contains(topic);
            is_reading.then_some(()).ok_or(notice)
        });
    };
    await_download(&tarn);
    tarn.kill();
    tarn.restart();
    await_download(&tarn);
    let verified = tarn.subcommand("verify m --timeout 2s --json");
    assert!(
        verified.code == 1 && verified.stdout.contains("is waiting for repair"),
        "{verified:?}"
    );

    change(&tarn, "--remove");
    assert_eq!(table(&tarn.cluster(), topic), old);
    wait::until(SETTLE_LIMIT, "the history warns", || {
        let events = tarn.subcommand("history m --full").stdout;
        events
            .contains("no replica can confirm")
            .then_some(())
            .ok_or(events)
    });
    alter(&tarn, "mirror.throttled.rate=1000000000");
    tarn.add_topics("m", topic);
    await_table(&tarn, topic, &table(&source, topic));
    tarn.check_healthy();
}

#[test]
fn a_table_that_may_show_aborted_records_fails_over_only_by_choice() {
    let kafka = Kafka::shared();
    let source = kafka.cluster();
    let topic = &create(&source, 1);
    source.produce_many(topic, 1, 100, 10_000, json!({}));
    open_transactional(&source, topic);
    begin_and_put(&source, topic, "a", "aborted");
    let tarn = mirror(&source, topic, &[]);
    change(&tarn, "--pause");
    source.call("txn_abort", json!({"name": topic}));
    begin_and_put(&source, topic, "b", "committed");
    source.call("txn_commit", json!({"name": topic}));
    source.call("producer_close", json!({"name": topic}));
    // The ABORT marker.
    await_dropped(&source, topic, &kafka.partition_dir(topic, 0), 101);
    // Enough to catch up, but the repair would take minutes.
    alter(&tarn, "mirror.throttled.rate=2000");
    change(&tarn, "--resume");
    tarn.await_caught_up(&source, topic, 1, SETTLE_LIMIT);
    let failover = ["--remove", "--mirror", "m", "--all-topics"];
    let is_rejected = |more: &[&str]| {
        let output = tarn.mirrors(&[&failover, more].concat());
        let is_it = output.code == 1 && output.stderr.contains("waits for a repair");
        is_it.then_some(()).ok_or(format!("{output:?}"))
    };
    wait::until(SETTLE_LIMIT, "the dry run names the repair", || {
        is_rejected(&["--dry-run"])
    });
    is_rejected(&[]).unwrap();
    let output = tarn.mirrors(&[&failover[..], &["--consistent", "--wait"]].concat());
    let has_warned = output.stderr.contains("repair");
    assert!(output.code == 0 && has_warned, "{output:?}");
}

#[test]
fn a_full_history_is_replaced_only_if_its_table_is_wrong_and_is_then_saved() {
    let kafka = Kafka::shared();
    let source = kafka.cluster();
    let topic = &create(&source, 1);
    put(&source, topic, "a", Some("old"));
    put(&source, topic, "b", Some("old"));
    let mut tarn = mirror(&source, topic, FULL_HISTORY);
    let dir = tarn.partition_dir(topic, 0);
    let delete_while_paused = |key| {
        change(&tarn, "--pause");
        put(&source, topic, "a", Some("new"));
        delete_without_trace(kafka, topic, key);
        change(&tarn, "--resume");
        await_repaired(&tarn, &source, topic);
        table(&tarn.cluster(), topic)
    };
    assert_eq!(
        delete_while_paused("never written"),
        expect(&[("a", "new"), ("b", "old")])
    );
    assert_eq!(has_batch(&dir, 0), Ok(true));
    assert_eq!(delete_while_paused("b"), expect(&[("a", "new")]));
    tarn.stop();
    tarn.restart();
    let mut siblings = std::fs::read_dir(dir.parent().unwrap()).unwrap().flatten();
    let saved = siblings.find(|it| it.file_name().to_string_lossy().ends_with("-stray"));
    assert_eq!(has_batch(&saved.unwrap().path(), 0), Ok(true));
    tarn.check_healthy();
}
