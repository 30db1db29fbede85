//! `mirror.start.position`.

use tarn_tests::driver::Cluster;
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::PLAIN_MODULE;

use super::*;
use crate::fixture::leave_open;
use crate::security::acls::{PASSWORD, grant, guarded};

/// 2020-01-01T00:00:00Z.
const NEW_YEAR_MS: i64 = 1_577_836_800_000;

/// Produces a batch of one record for each of `seconds` after [`NEW_YEAR_MS`].
fn produce_at(cluster: &Cluster, topic: &str, seconds: &[i64]) {
    for second in seconds {
        let record = json!({"key": "k", "value": "v", "timestamp": NEW_YEAR_MS + second * 1000});
        cluster.produce(topic, json!([record]), json!({}));
    }
}

fn topic_with(cluster: &Cluster, stem: &str, policy: &str, seconds: &[i64]) -> String {
    let topic = unique(stem);
    let configs = json!({"retention.ms": "-1", "cleanup.policy": policy});
    cluster.create_topic(&topic, 1, configs);
    produce_at(cluster, &topic, seconds);
    topic
}

/// The copy must reach the source's end, and have the source's records from `start` on.
#[track_caller]
fn assert_starts_at(tarn: &Tarn, source: &Cluster, topic: &str, partition: i32, start: usize) {
    tarn.await_caught_up(source, topic, partition + 1, SOON);
    tarn.cluster()
        .await_start_offset(topic, partition, start as i64, SOON);
    let copy = tarn.cluster().consume(topic, partition, false);
    assert_eq!(copy, source.consume(topic, partition, false)[start..]);
}

fn starts_at_a_time(kafka: &Kafka) {
    let (source, mut tarn) = (&kafka.cluster(), Tarn::start());
    let events = topic_with(source, "events", "delete", &[-2, -1, 0, -3, 1]);
    let old = topic_with(source, "old", "delete", &[-2, -1]);
    let table = topic_with(source, "table", "compact", &[-2, -1, 1]);
    let group = json!({"group": unique("late"), "topic": events, "offset": 1});
    source.call("commit_offset", group.clone());
    let create = format!(
        "create m --source {} --set mirror.groups.sync.interval.ms=500 \
         --set mirror.start.position=2020-01-01T00:00:00",
        kafka.bootstrap()
    );
    let zoneless = shell(&tarn, &format!("tarn mirror {create}"));
    assert_has(&zoneless.stderr, "must be earliest, latest, or a time");
    text(&tarn, &format!("{create}Z"));
    let future = "config m --set mirror.start.position=2999-01-01T00:00:00Z";
    assert_has(
        &fails(&tarn, future, (1, "rejected")).to_string(),
        "in the future",
    );
    let preview = create.replace("create m", "create n --dry-run");
    let preview = format!("tarn mirror {}Z", preview.replace("=2020-", "=2999-"));
    assert_has(&shell(&tarn, &preview).stderr, "in the future");
    text(&tarn, &format!("add m {events} {old} {table}"));
    for (topic, start) in [(&events, 2), (&old, 2), (&table, 0)] {
        assert_starts_at(&tarn, source, topic, 0, start);
    }

    // A partition that has started skips nothing more, even if it is still empty.
    tarn.kill();
    produce_at(source, &old, &[-5]);
    tarn.restart();
    assert_starts_at(&tarn, source, &old, 0, 2);
    assert_has(&text(&tarn, "verify m"), "no difference");

    assert!(!tarn.process().output().contains("checkpoint is invalid"));
    wait::until(SOON, "the group in the preview of a failover", || {
        let preview = shell(&tarn, "tarn mirror failover m --all --dry-run");
        let preview = preview.stdout + &preview.stderr;
        let is_named = preview.contains("groups skip up to 1 offset before");
        is_named.then_some(()).ok_or(preview)
    });
    assert_has(
        &text(&tarn, "status m --groups"),
        "before the first copied record",
    );
    let promote = "promote m --all --yes --quiet-period 500ms";
    let behind = shell(&tarn, &format!("tarn mirror {promote}"));
    assert_ne!(behind.code, 0, "{behind:?}");
    let skips = "has not read records that only the source has";
    assert_has(&format!("{}{}", behind.stdout, behind.stderr), skips);
    let mut caught_up = group.clone();
    caught_up["offset"] = json!(2);
    source.call("commit_offset", caught_up);
    text(&tarn, promote);
    assert_eq!(tarn.cluster().call("group_offset", group)["offset"], 2);
    produce_at(&tarn.cluster(), &events, &[2]);
    assert_eq!(tarn.cluster().consume(&events, 0, true).len(), 4);
}

#[test]
fn a_mirror_starts_at_a_time_and_names_the_groups_that_would_skip_records() {
    starts_at_a_time(Kafka::shared());
}

#[test]
fn a_mirror_of_kafka_2_1_starts_at_a_time() {
    starts_at_a_time(&Kafka::start_with("2.1.1", &[]));
}

#[test]
fn a_group_that_would_skip_records_is_named_after_a_restart_without_the_source() {
    let (mut origin, mut tarn) = (Tarn::start(), Tarn::start());
    let source = &origin.cluster();
    let events = topic_with(source, "events", "delete", &[-2, -1, 0]);
    let group = json!({"group": "late", "topic": events, "offset": 1});
    source.call("commit_offset", group);
    let configs = [
        ("mirror.start.position", "2020-01-01T00:00:00Z"),
        ("mirror.groups.sync.interval.ms", "500"),
    ];
    tarn.create_mirror("m", &origin.bootstrap(), &configs);
    tarn.add_topics("m", &events);
    assert_starts_at(&tarn, source, &events, 0, 2);
    let await_group = |tarn: &Tarn| {
        wait::until(SOON, "the group in the status", || {
            let status = shell(tarn, "tarn mirror status m --groups").stdout;
            let is_named = status.contains("before the first copied record");
            is_named.then_some(()).ok_or(status)
        });
    };
    await_group(&tarn);
    wait::until(SOON, "the group is synced", || {
        let found =
            (tarn.cluster()).call("group_offset", json!({"group": "late", "topic": events}));
        (found["offset"] == 2)
            .then_some(())
            .ok_or(found.to_string())
    });
    origin.kill();
    tarn.stop();
    tarn.restart();
    await_group(&tarn);
}

#[test]
fn latest_splits_no_open_transaction_and_skips_nothing_that_is_written_later() {
    let (kafka, tarn) = (Kafka::shared(), &Tarn::start());
    let source = &kafka.cluster();
    let [plain, open, unset] = ["plain", "open", "unset"].map(|it| sample_topic(kafka, it, 1, 10));
    leave_open(source, &open, &open, 3);
    let apply = |position: &str, topics: &str| {
        let file = format!(
            "mirrors:\n  m:\n    source: {}\n    topics: [{topics}]\n    configs: \
             {{mirror.metadata.refresh.interval.ms: 500, {position}}}\n",
            kafka.bootstrap()
        );
        fs::write(tarn.dir().join("mirrors.yaml"), file).unwrap();
        json(tarn, "apply mirrors.yaml")["hasChanges"].clone()
    };
    let (latest, topics) = ("mirror.start.position: latest", format!("{plain}, {open}"));
    assert_eq!(apply("", ""), true);
    assert_eq!(apply(latest, &topics), true);
    assert_eq!(apply(latest, &topics), false);
    assert_starts_at(tarn, source, &plain, 0, 10);
    assert_starts_at(tarn, source, &open, 0, 10);
    source.call("txn_commit", json!({"name": open}));
    source.call("producer_close", json!({"name": open}));

    // These records are written later, but have old timestamps.
    let later = topic_with(source, "later", "delete", &[0, 1, 2]);
    assert_eq!(apply(latest, &format!("{topics}, {later}")), true);
    assert_starts_at(tarn, source, &later, 0, 0);
    assert_eq!(apply("", &format!("{topics}, {later}, {unset}")), true);
    assert_starts_at(tarn, source, &unset, 0, 0);

    wait::until(SOON, "a consistent point with the transaction", || {
        let visible = tarn.cluster().consume(&open, 0, true).len();
        let preview = shell(tarn, "tarn mirror failover m --all --consistent --dry-run");
        let is_ready = visible == 3 && preview.stdout.contains("Every copied commit is kept");
        is_ready.then_some(()).ok_or(format!("{preview:?}"))
    });
    text(tarn, "failover m --all --consistent --yes");
    assert_eq!(tarn.cluster().consume(&open, 0, true).len(), 3);
}

/// A second Tarn stands in for Kafka.
#[test]
fn a_topic_that_may_be_compacted_and_a_truncated_partition_are_copied_whole() {
    let settings = guarded(&["mirror"]);
    let (home, tarn) = (Tarn::start_with(&settings.pairs()), &Tarn::start());
    let source = &home.cluster();
    let [truncated, excluded, unreadable] =
        ["known", "known", "unreadable"].map(|stem| topic_with(source, stem, "delete", &[]));
    let acls = ["allow read topic *", "allow describe_configs topic known*"];
    grant(
        &mut RawClient::connect(home.port()).unwrap(),
        "mirror",
        &acls,
    );
    let jaas = format!("{PLAIN_MODULE} required username=\"mirror\" password=\"{PASSWORD}\";");
    let configs = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &jaas),
        ("mirror.acl.sync.enable", "false"),
        ("mirror.start.position", "latest"),
        ("mirror.allow.full.truncation", "true"),
    ];
    tarn.create_mirror("m", &settings.bootstrap("USERS"), &configs);
    text(tarn, &format!("add m {truncated}"));
    text(tarn, &format!("failover m {truncated} --yes"));
    produce_at(&tarn.cluster(), &truncated, &[0]);
    for topic in [&truncated, &excluded, &unreadable] {
        produce_at(source, topic, &[1, 2]);
    }
    // A position applies only to the records that exist when it is set.
    let position = "config m --set mirror.start.position=2021-01-01T00:00:00Z";
    text(tarn, position);
    text(tarn, &format!("add m {truncated} {unreadable} --yes"));
    text(
        tarn,
        "config m --set mirror.topic.properties.exclude=cleanup.policy",
    );
    text(tarn, &format!("add m {excluded}"));
    for topic in [&truncated, &excluded, &unreadable] {
        assert_starts_at(tarn, source, topic, 0, 0);
    }
}
