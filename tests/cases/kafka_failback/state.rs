//! What changed on Tarn besides records returns with consent, or is named. Kafka's own configs,
//! quotas and expiries do not damage the copy.

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::PLAIN_MODULE;
use tarn_tests::segments;
use tarn_tests::tarn::run_mirror;

use super::guards::member;
use super::*;
use crate::archive::undo::{now_ms, set};
use crate::fixture::{mirrored, sample_topic, three_transactions};
use crate::quotas;
use crate::security::acls::{PASSWORD, acls_of, call, call_until, grant, guarded, produce};

const DAY_MS: i64 = 86_400_000;

fn produce_old(cluster: &Cluster, topic: &str, count: usize, age_ms: i64) {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let record = |index| json!({"value": format!("old-{index}"), "timestamp": now - age_ms});
    let records = (0..count).map(record).collect();
    cluster.produce(topic, records, json!({"linger.ms": "100"}));
}

fn config(cluster: &Cluster, topic: &str, name: &str) -> Value {
    cluster.call("topic_config", json!({"topic": topic}))["configs"][name].clone()
}

fn await_acls(port: u16, user: &str, count: usize) {
    let mut admin = RawClient::connect(port).unwrap();
    wait::until(SOON, "the ACLs", || {
        let found = call(&mut admin, "DescribeAcls", 3, acls_of(user))["Resources"].clone();
        let is_equal = found.as_array().unwrap().len() == count;
        is_equal.then_some(()).ok_or(found.to_string())
    });
}

fn changes_return_with_consent(kafka: &Kafka) {
    let tarn = Tarn::start_with(&guarded(&["unused"]).pairs());
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    let (topic, new) = (sample_topic(kafka, "t", 1, 10), unique("new"));
    let [mut on_kafka, mut on_tarn] =
        [kafka.port(), tarn.port()].map(|port| RawClient::connect(port).unwrap());
    for user in ["kept", "revoked"] {
        grant(&mut on_kafka, user, &["allow read topic t*"]);
    }
    await_acls(kafka.port(), "revoked", 1);
    let sync = [("mirror.acl.sync.enable", "true")];
    tarn.create_mirror("m", &kafka.bootstrap(), &sync);
    tarn.add_topics("m", &topic);
    await_acls(tarn.port(), "revoked", 1);
    tarn.await_caught_up(&target, &topic, 1, SOON);
    run(&tarn, "failover m --all --yes");

    dr.create_topic(&new, 2, json!({"segment.ms": "777000"}));
    dr.produce_many(&new, 2, 10, 10, json!({}));
    commit(&dr, &new, (&new, 1), 2);
    let set = json!({"retention.ms": "-1"});
    dr.call("alter_topic", json!({"topic": topic, "set": set}));
    produce_old(&dr, &topic, 10, 30 * DAY_MS);
    grant(&mut on_tarn, "granted", &["allow write topic t*"]);
    let filters = json!({"Filters": [acls_of("revoked")]});
    call_until(&mut on_tarn, 0, "DeleteAcls", 3, filters);

    changes_need_a_choice(&tarn, &topic, &new);
    assert_eq!(target.end_offset(&topic, 0), 10);
    changes_are_copied(kafka, &tarn, &topic, &new);

    // In the next outage, the operator keeps Kafka's ACLs.
    tarn.await_caught_up(&target, &topic, 1, SOON);
    dr.call("delete_topic", json!({"topic": new}));
    run(&tarn, "failover m --all --yes");
    grant(&mut on_tarn, "temporary", &["allow write topic t*"]);
    await_acls(tarn.port(), "temporary", 1);
    open_choices(&tarn, "--all", &["acls t"]);
    let report = failback(&tarn, "--all --copy-acls=false");
    assert_eq!(left_behind(&report), ["acl t"]);
    await_acls(kafka.port(), "temporary", 0);
}

fn changes_need_a_choice(tarn: &Tarn, topic: &str, new: &str) {
    let open = [format!("newTopics {new}"), format!("configs {topic}")];
    open_choices(tarn, "--all", &[&open[0], &open[1], "acls t"]);
    let leaving = "--all --copy-new-topics=false --copy-configs=false --copy-acls=false";
    for arguments in [leaving, &format!("{leaving} --dry-run")] {
        rejected(tarn, arguments, 1, "Kafka would remove the copied records");
    }
    let plan = failback(tarn, &format!("{leaving} --accept-removal --dry-run"));
    let [topic_item, config_item] = [format!("topic {new}"), format!("config {topic}")];
    assert_eq!(
        left_behind(&plan),
        [&topic_item, &config_item, "acl t", "acl t"]
    );
}

fn changes_are_copied(kafka: &Kafka, tarn: &Tarn, topic: &str, new: &str) {
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    let consent = "--all --copy-new-topics --copy-configs --copy-acls";
    let preview = failback_line(&format!("{consent} --full --dry-run"));
    let plan = run_mirror(&tarn.bootstrap(), &preview).stdout;
    for line in [
        format!("Append to {new}: up to "),
        format!("Reconfigure topic {new}: create it with 2 partitions"),
        format!("Reconfigure topic {topic}: set Tarn's value, since retention.ms"),
        format!("Reconfigure group {new}: commit its offsets in {new}."),
        "Reconfigure the ACLs of t: create ALLOW User:granted".to_owned(),
        "Delete ACL: ALLOW User:revoked".to_owned(),
    ] {
        assert!(plan.contains(&line), "{line}: {plan}");
    }
    let plan = failback(tarn, &format!("{consent} --dry-run"));
    assert_eq!(left_behind(&plan), [""; 0]);
    assert_eq!(plan["changes"].as_array().unwrap().len(), 3);
    cut_over(tarn, consent);
    for (user, count) in [("granted", 1), ("revoked", 0), ("kept", 1)] {
        await_acls(kafka.port(), user, count);
    }
    assert_eq!(config(&target, topic, "retention.ms"), "-1");
    assert_eq!(config(&target, new, "segment.ms"), "777000");
    for (name, partition) in [(topic, 0), (new, 0), (new, 1)] {
        let [here, there] = [&dr, &target].map(|cluster| read(cluster, name, partition, false));
        assert_eq!(here, there);
    }
    assert_eq!(committed(&target, new, (new, 1)), 2);
    let report = failback(tarn, consent);
    assert_eq!([&report["changes"], &report["leftBehind"]], [&json!([]); 2]);
}

/// Kafka has forgotten the producer of old records, and appends their batch a second time.
fn a_duplicate_is_reported_and_passed(kafka: &Kafka, tarn: &Tarn) {
    let (target, dr, topic) = (kafka.cluster(), tarn.cluster(), unique("twice"));
    target.create_topic(&topic, 1, json!({}));
    mirror_and_fail_over(&target, tarn, &topic, 1);
    produce_old(&dr, &topic, 3, 2 * DAY_MS);
    copy(tarn, &topic);
    let batch = segments::batches(&kafka.partition_dir(&topic, 0)).unwrap();
    let mut client = RawClient::connect(kafka.port()).unwrap();
    wait::until(SOON, "Kafka appends the batch again", || {
        call(&mut client, "Produce", 9, produce(&topic, &batch[0].bytes));
        let end = target.end_offset(&topic, 0);
        (end == 6).then_some(()).ok_or(end.to_string())
    });
    dr.produce_many(&topic, 1, 2, 10, json!({}));
    for _ in 0..2 {
        let report = copy(tarn, &topic);
        let figures = ["copiedRecords", "duplicateRecords"];
        assert_eq!(figures.map(|it| &report["partitions"][0][it]), [5, 3]);
        assert_eq!(target.end_offset(&topic, 0), 8);
        commit(&dr, CHECKPOINTS, (&topic, 0), 0);
    }
}

fn a_dry_run_checks_the_retention_of_an_added_partition(kafka: &Kafka, tarn: &Tarn) {
    let dr = tarn.cluster();
    let topic = sample_topic(kafka, "grown", 1, 0);
    mirror_and_fail_over(&kafka.cluster(), tarn, &topic, 1);
    set(&dr, &topic, "retention.ms", -1);
    add_second_partition(&dr, &topic);
    let preview = format!("{topic} --copy-configs=false --dry-run");
    let changes = failback(tarn, &preview)["plan"]["reconfigures"].take();
    assert_eq!(changes[0]["detail"], "grow it from 1 to 2 partitions");

    let timestamp = now_ms() - 30 * DAY_MS;
    let record = json!({"partition": 1, "value": "old", "timestamp": timestamp});
    dr.produce(&topic, json!([record]), json!({}));
    let harm = format!("Kafka would remove the copied records of {topic}-1");
    rejected(tarn, &preview, 1, &harm);
}

fn add_second_partition(cluster: &Cluster, topic: &str) {
    cluster.call("create_partitions", json!({"topic": topic, "count": 2}));
    wait::until(SOON, "the cluster has the partition", || {
        let found = cluster.call("describe_topic", json!({"topic": topic}));
        let has_grown = found["partitions"] == 2;
        has_grown.then_some(()).ok_or(found.to_string())
    });
}

fn batches_fit_the_quotas_of_consumers(kafka: &Kafka, tarn: &Tarn) {
    let (target, dr, topic) = (kafka.cluster(), tarn.cluster(), unique("throttled"));
    target.create_topic(&topic, 1, json!({}));
    mirror_and_fail_over(&target, tarn, &topic, 1);
    let largest_batch = |from: i64| {
        let batches = segments::batches(&kafka.partition_dir(&topic, 0)).unwrap();
        let copied = batches.iter().filter(|batch| batch.base_offset >= from);
        copied.map(|batch| batch.bytes.len()).max().unwrap()
    };
    let props = json!({"batch.size": "64000", "linger.ms": "100"});
    dr.produce_many(&topic, 1, 1_000, 1_000, props.clone());
    copy(tarn, &format!("{topic} --max-batch-bytes 50000"));
    assert!((25_000..=50_000).contains(&largest_batch(0)));

    set_consumer_quota(kafka, "client-id", "runaway", 1_024.0);
    dr.produce_many(&topic, 1, 1_000, 1_000, props.clone());
    let report = copy(tarn, &topic);
    assert!(largest_batch(1_000) > 500_000);
    let ignored = json!([{"entity": "client-id runaway", "bytesPerSecond": 1_024}]);
    assert_eq!(report["batchLimit"]["ignoredQuotas"], ignored);

    set_consumer_quota(kafka, "user", "slow", 60_000.0);
    dr.produce_many(&topic, 1, 1_000, 1_000, props);
    let line = failback_line(&format!("{topic} --dry-run"));
    let plan = run_mirror(&tarn.bootstrap(), &line).stdout;
    assert!(plan.contains("120000 bytes, because user slow"), "{plan}");
    failback(tarn, &topic);
    assert!((60_000..=120_000).contains(&largest_batch(2_000)));
}

fn set_consumer_quota(kafka: &Kafka, entity_type: &str, name: &str, rate: f64) {
    let entity = format!("{entity_type}={name}");
    quotas::set(kafka.port(), &entity, "consumer_byte_rate", rate);
    let mut admin = RawClient::connect(kafka.port()).unwrap();
    wait::until(SOON, "the broker has the quota", || {
        let found = call(&mut admin, "DescribeClientQuotas", 1, json!({})).to_string();
        found.contains(name).then_some(()).ok_or(found)
    });
}

/// The options with which a failback connects to Kafka as `user`.
fn as_user(tarn: &Tarn, user: &str, listener: &str) -> String {
    let file = tarn.dir().join(format!("{user}.properties"));
    let login = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN_MODULE} \
         required username=\"{user}\" password=\"{PASSWORD}\";"
    );
    std::fs::write(&file, login).unwrap();
    format!(
        "--to-bootstrap-server {listener} --to-command-config {}",
        file.display()
    )
}

fn a_dry_run_names_the_missing_permissions(kafka: &Kafka, tarn: &Tarn, listener: &str) {
    let target = kafka.cluster();
    let dr = tarn.cluster();
    let topic = sample_topic(kafka, "denied", 1, 10);
    let first = (topic.as_str(), 0);
    mirror_and_fail_over(&target, tarn, &topic, 1);
    dr.produce_many(&topic, 1, 5, 10, json!({}));
    for (group, offset_on_tarn) in [("moved", 12), ("idle", 10), ("unused", 10)] {
        commit(&target, group, first, 10);
        commit(&dr, group, first, offset_on_tarn);
    }
    // A group that has had a member on Tarn can read on until the cutover.
    drop(member(&tarn.bootstrap(), "idle", &topic));
    add_second_partition(&dr, &topic);

    let mut admin = RawClient::connect(kafka.port()).unwrap();
    let reading = [
        "allow read topic denied*",
        "allow describe_configs topic denied*",
        "allow describe group *",
    ];
    grant(&mut admin, "limited", &reading);
    await_acls(kafka.port(), "limited", 2);
    let arguments = format!("{topic} {}", as_user(tarn, "limited", listener));
    let missing = format!(
        "WRITE on topic {topic}, ALTER on topic {topic}, READ on group idle, READ on group moved. "
    );
    rejected(tarn, &format!("{arguments} --dry-run"), 1, &missing);

    let writing = [
        format!("allow all topic {topic}"),
        "allow read group moved".to_owned(),
        "allow read group idle".to_owned(),
    ];
    grant(&mut admin, "limited", &writing);
    await_acls(kafka.port(), "limited", 5);
    let output = run_mirror(&tarn.bootstrap(), &failback_line(&arguments));
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(committed(&target, "moved", first), 12);
}

fn padding_needs_a_permission_on_the_cluster(kafka: &Kafka, tarn: &Tarn, listener: &str) {
    let target = kafka.cluster();
    let topic = sample_topic(kafka, "padded", 1, 0);
    mirror_and_fail_over(&target, tarn, &topic, 1);
    three_transactions(&tarn.cluster(), &topic, &topic);
    let login = as_user(tarn, "copier", listener);
    let arguments = format!("{topic} --keep-offsets {login}");
    let mut admin = RawClient::connect(kafka.port()).unwrap();
    grant(&mut admin, "copier", &["allow all topic *"]);
    await_acls(kafka.port(), "copier", 1);
    rejected(
        tarn,
        &arguments,
        1,
        "WriteTxnMarkers: CLUSTER_AUTHORIZATION_FAILED",
    );
    assert_eq!(target.end_offset(&topic, 0), 0);
    grant(&mut admin, "copier", &["allow alter cluster"]);
    await_acls(kafka.port(), "copier", 2);
    cut_over(tarn, &arguments);
    super::offsets::assert_kept(&tarn.cluster(), &target, (&topic, 0), 0);
}

#[test]
fn topics_configs_and_acls_return_and_kafkas_quotas_and_expiries_are_respected() {
    let settings =
        guarded(&["copier", "limited"]).set("producer.id.expiration.check.interval.ms", "200");
    let (kafka, tarn) = (
        Kafka::start_with(KAFKA_CURRENT, &settings.pairs()),
        Tarn::start(),
    );
    changes_return_with_consent(&kafka);
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    a_duplicate_is_reported_and_passed(&kafka, &tarn);
    a_dry_run_checks_the_retention_of_an_added_partition(&kafka, &tarn);
    batches_fit_the_quotas_of_consumers(&kafka, &tarn);
    padding_needs_a_permission_on_the_cluster(&kafka, &tarn, &settings.bootstrap("USERS"));
    a_dry_run_names_the_missing_permissions(&kafka, &tarn, &settings.bootstrap("USERS"));
}

#[test]
#[ignore = "needs three Kafka nodes; a soak test"]
fn a_new_topic_follows_the_defaults_of_the_brokers_and_not_of_the_controller() {
    let controller = Kafka::start_with(KAFKA_CURRENT, &[("node.id", "9")]);
    let defaults = [
        ("default.replication.factor", "2"),
        ("log.retention.hours", "24"),
    ];
    let brokers = [1, 2].map(|id| controller.join_with(id, &defaults));
    let kafka = &brokers[0];
    let target = kafka.cluster();
    let topic = sample_topic(kafka, "mirrored", 1, 1);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    tarn.cluster().create_topic("new", 1, json!({}));
    produce_old(&tarn.cluster(), "new", 1, 2 * DAY_MS);

    failback(&tarn, "--all --copy-new-topics");
    let mut admin = RawClient::connect(kafka.port()).unwrap();
    let request = json!({"Topics": [{"Name": "new"}]});
    let metadata = call_until(&mut admin, 0, "Metadata", 12, request);
    let replicas = &metadata["Topics"][0]["Partitions"][0]["ReplicaNodes"];
    assert_eq!(replicas.as_array().unwrap().len(), 2, "{metadata}");
    let described = target.call("topic_config", json!({"topic": "new"}));
    assert_eq!(described["configs"]["retention.ms"], "604800000");
    assert_eq!(described["sources"]["retention.ms"], "DYNAMIC_TOPIC_CONFIG");
    assert_eq!(read(&target, "new", 0, false).len(), 1);
}

#[test]
fn a_topic_that_is_created_on_kafka_keeps_what_tarns_default_retention_keeps() {
    let forever = [("log.retention.ms", "-1")];
    let (mut source, tarn) = (Tarn::start_with(&forever), Tarn::start_with(&forever));
    let (kafka, topic) = (Kafka::shared(), unique("forever"));
    source.cluster().create_topic(&topic, 1, json!({}));
    produce_old(&source.cluster(), &topic, 10, 30 * DAY_MS);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    mirror_and_fail_over(&source.cluster(), &tarn, &topic, 1);
    source.kill();
    // Whatever the mirror has carried, only Tarn's broker default remains.
    let unset = json!({"topic": topic, "delete": ["retention.ms"]});
    tarn.cluster().call("alter_topic", unset);

    let to = format!("--all --to-bootstrap-server {}", kafka.bootstrap());
    assert_eq!(left_behind(&failback(&tarn, &to)), [""; 0]);
    assert_eq!(config(&kafka.cluster(), &topic, "retention.ms"), "-1");
    assert_eq!(read(&kafka.cluster(), &topic, 0, false).len(), 10);
}

#[test]
#[ignore = "waits for a produce request to time out; a soak test"]
fn a_batch_of_old_records_is_not_sent_again_while_its_outcome_is_unknown() {
    // The follower fetches every 28 s, so a produce request just after a fetch times out.
    let settings = [
        ("producer.id.expiration.check.interval.ms", "200"),
        ("replica.fetch.min.bytes", "100000000"),
        ("replica.fetch.wait.max.ms", "28000"),
    ];
    let (brokers, tarn) = (Kafka::start_cluster(2, &settings), Tarn::start());
    let (target, topic) = (brokers[0].cluster(), unique("stalled"));
    let fields = json!({"topic": topic, "partitions": 1, "rf": 2, "configs": {}});
    target.call("create_topic", fields);
    tarn.create_mirror("m", &brokers[0].bootstrap(), &[]);
    mirror_and_fail_over(&target, &tarn, &topic, 1);
    produce_old(&tarn.cluster(), &topic, 3, 2 * DAY_MS);
    let patient = json!({"request.timeout.ms": "60000", "delivery.timeout.ms": "120000"});
    target.produce(&topic, json!([{"value": "replicated"}]), patient);

    let report = failback(&tarn, "--all");
    assert_eq!(report["partitions"][0]["duplicateRecords"], 0);
    assert_eq!(target.end_offset(&topic, 0), 4);
}
