//! The alert rules and the dashboard in a real Prometheus: planned faults fire their alerts and no
//! others, and quiet fires none. Not here: the listener by itself (`metrics.rs`).

mod watched;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt;
use std::time::{Duration, UNIX_EPOCH};

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use regex::{Captures, Regex};
use serde_json::{Value, json};
use tarn_tests::pki::Store;
use tarn_tests::process::Scratch;
use tarn_tests::prometheus::{self, Prometheus};
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::{http, wait};

use super::metrics::{DASHBOARD, PAGE, RULES, documented};
use watched::Watched;

const MINUTE_MS: u64 = 200;
const SCRAPE_INTERVAL_MS: u64 = 1_000;
const CHECK_INTERVAL: &str = "mirror.check.interval.ms";

/// Alerts whose faults are made of numbers only: series, and their values for `promtool`.
#[rustfmt::skip]
const SYNTHETIC: &[(&str, &[(&str, &str)])] = &[
    ("TarnMirrorPartitionsStuck", &[
        (r#"tarn_mirror_partitions{mirror="m",state="STOPPING"}"#, "1x30"),
        (r#"tarn_mirror_missing_topics{mirror="m"}"#, "0x30"),
    ]),
    ("TarnMirrorGroupSyncFailing", &[("tarn_mirror_group_sync_failing", "1x30")]),
    ("TarnMirrorRestorePointsStale",
        &[("tarn_mirror_archive_newest_point_timestamp_seconds", "1x30")]),
    ("TarnMirrorDiscardPending", &[("tarn_mirror_archive_discard_pending", "1x30")]),
    ("TarnMirrorUploadsFailing", &[("tarn_mirror_archive_failing_uploads", "1x30")]),
    ("TarnMirrorSplitBrain", &[("tarn_mirror_split_brain_partitions", "1x30")]),
    ("TarnMirrorGroupsSkipped", &[("tarn_mirror_skipped_groups", "1x30")]),
    ("TarnMirrorNotVerified", &[("tarn_mirror_verify_incomplete_partitions", "1x30")]),
    ("TarnMirrorReadinessUnknown", &[(r#"tarn_mirror_check_status{status="unknown"}"#, "1x30")]),
    ("TarnBucketFailing", &[("tarn_bucket_failing_operations", "1x30")]),
    ("TarnBucketObjectsLost", &[("tarn_bucket_lost_objects", "1x30")]),
    ("TarnBucketSecondWriter", &[("tarn_bucket_second_writer", "1x30")]),
    ("TarnLogsOffline", &[("tarn_log_dir_offline", "1x30")]),
    ("TarnDiskAlmostFull",
        &[("tarn_disk_available_bytes", "9x30"), ("tarn_disk_size_bytes", "100x30")]),
    ("TarnSlowSyncs", &[
        (r#"tarn_log_sync_duration_seconds_bucket{le="2.5"}"#, "0+9x30"),
        (r#"tarn_log_sync_duration_seconds_bucket{le="+Inf"}"#, "0+9x30"),
    ]),
    ("TarnSlowProduce", &[
        (r#"tarn_request_duration_seconds_bucket{api="Produce",le="2.5"}"#, "0+9x30"),
        (r#"tarn_request_duration_seconds_bucket{api="Produce",le="+Inf"}"#, "0+9x30"),
    ]),
    ("TarnInvariantBroken", &[("tarn_invariants_broken_total", "1x30")]),
];

fn number_from(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().expect(variable))
}

fn alerts_in(text: &str) -> BTreeSet<String> {
    let name = Regex::new(r"\bTarn[A-Z]\w+").unwrap();
    name.find_iter(text).map(|m| m.as_str().into()).collect()
}

/// The rules with a shorter minute. A range keeps room for three scrapes.
fn scaled(minute_ms: u64) -> String {
    let minutes = Regex::new(r"\b(\d+)(m\]|m\b| \* 60\b)").unwrap();
    let scale = |found: &Captures<'_>| {
        let ms = found[1].parse::<u64>().unwrap() * minute_ms;
        match &found[2] {
            "m]" => format!("{}ms]", ms.max(3 * SCRAPE_INTERVAL_MS)),
            "m" => format!("{ms}ms"),
            _ => format!("{ms} / 1000"),
        }
    };
    minutes.replace_all(RULES, scale).into_owned()
}

#[test(Sensitive)]
fn planned_faults_fire_their_alerts_and_no_others() {
    if !prometheus::is_installed() {
        return;
    }
    let long = number_from("TARN_TEST_ALERT_MINUTE_MS");
    let rules = scaled(long.unwrap_or(MINUTE_MS));
    // Most faults would also fail a readiness check, so it runs only in a step of its own.
    let bucket = Scratch::new("bucket");
    let url = format!("file://{}", bucket.path().display());
    let extra = [
        ("log.scrub.interval.ms", "1000"),
        (CHECK_INTERVAL, "0"),
        ("archive.url", &url),
    ];
    let mut watched = Watched::start(&rules, Duration::from_millis(SCRAPE_INTERVAL_MS), &extra);
    watched.is_strict = long.is_some();
    println!("| fault | begins to fire | settled after | others on the way |\n|---|---|---|---|");
    watched.expect("none", &[]);
    faults_of_listeners(&mut watched);
    fault_of_readiness(&mut watched);
    faults_that_pass(&mut watched);
    let damaged = faults_that_stay(&mut watched);
    faults_of_nodes(&mut watched, damaged);
    watched.nodes.check_healthy();
    let mut tested = watched.fired.clone();
    tested.extend(SYNTHETIC.iter().map(|(name, _)| name.to_string()));
    assert_eq!(tested, alerts_in(RULES), "every rule has its fault");
    assert_eq!(tested, alerts_in(PAGE), "docs/metrics.md has every rule");
    assert_dashboard_has_data(&watched.prometheus);
    assert_labels_are_documented(&watched.prometheus);
}

fn faults_of_listeners(watched: &mut Watched) {
    let file = watched.identity.keystore_file(Store::Pem);
    let good = fs::read(&file).unwrap();
    let in_a_week = UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(7 * 86_400);
    let expiring = watched.authority.issue_with("nodes", |own| {
        own.not_after = rcgen::date_time_ymd(1970, 1, 1) + in_a_week;
    });
    fs::copy(expiring.keystore_file(Store::Pem), &file).unwrap();
    watched.expect("a certificate has a week left", &["CertificateExpires"]);
    fs::write(file, good).unwrap();

    let mut batch = raw::batch(raw::PLAIN, &["value"]).to_vec();
    *batch.last_mut().unwrap() ^= 1;
    let ports = [1, 2, 3].map(|id| watched.nodes.node(id).port());
    let mut clients = ports.map(|port| RawClient::connect(port).unwrap());
    let (full, local) = (watched.full_port, Topic::Name("local".into()));
    let fault = "connections beyond the limit, and corrupt batches";
    watched.expect_while(fault, &["BudgetRefusals", "RequestErrors"], || {
        http::connect(full).unwrap();
        for client in &mut clients {
            raw::produce(client, &local, 0, batch.clone().into(), 1, 9).unwrap();
        }
    });
}

fn fault_of_readiness(watched: &mut Watched) {
    watched.mirrors("--alter --add-config mirror.topics.exclude=_.*");
    watched.mirrors(&format!("--alter --add-config {CHECK_INTERVAL}=1000"));
    watched.await_true("tarn_mirror_ready == 1");
    let source = watched.source.cluster();
    source.create_topic("_schemas", 1, json!({}));
    watched.expect("the schemas are not mirrored", &["MirrorNotReady"]);
    watched.mirrors(&format!("--alter --add-config {CHECK_INTERVAL}=0"));
    watched.expect("none: the check is disabled", &[]);
}

/// Allows everybody an operation on `idle`. The first ACL of a topic forbids all others.
fn allow(watched: &Watched, operation: i8) {
    let acl = AclCreation::default()
        .with_resource_type(2)
        .with_resource_name("idle".into())
        .with_resource_pattern_type(3)
        .with_principal("User:*".into())
        .with_host("*".into())
        .with_operation(operation)
        .with_permission_type(3);
    let request = CreateAclsRequest::default().with_creations(vec![acl]);
    let mut client = RawClient::connect(watched.source.port()).unwrap();
    assert_eq!(client.call(2, &request).unwrap().results[0].error_code, 0);
}

fn faults_that_pass(watched: &mut Watched) {
    const ALL: i8 = 2;
    const READ: i8 = 3;
    allow(watched, READ);
    watched.expect("the source denies DescribeConfigs", &["MirrorProblems"]);
    watched.await_true("tarn_mirror_topic_config_sync_errors_total > 0");
    allow(watched, ALL);

    let here = watched.nodes.cluster();
    let throttle = |rate: i64| {
        let set = json!({"mirror.topic.throttled.rate": rate.to_string()});
        here.call("alter_topic", json!({"topic": "busy", "set": set}));
    };
    throttle(10);
    watched.expect("a throttle is below the load", &["MirrorLagging"]);
    watched.await_true("tarn_mirror_throttled_partitions > 0");
    throttle(i64::MAX);
    watched.loads.clear();

    watched
        .source
        .cluster()
        .call("delete_topic", json!({"topic": "deleted"}));
    watched.expect(
        "a topic is deleted at the source",
        &["MirrorPartitionsFailed"],
    );
    watched.mirrors("--remove --topic deleted --wait");
    watched.expect("a topic has failed over", &["MirrorNoStandby"]);
    here.call("delete_topic", json!({"topic": "deleted"}));

    watched.source.process().freeze(true);
    watched.expect("the source is silent", &["MirrorLagUnknown"]);
    watched.source.process().freeze(false);
}

/// Gives the node whose disk is damaged.
fn faults_that_stay(watched: &mut Watched) -> i32 {
    let (source, here) = (watched.source.cluster(), watched.nodes.cluster());
    watched.mirrors("--pause --topic purged --wait");
    watched.expect("a topic stays paused", &["MirrorPaused"]);
    source.produce_many("purged", 1, 10, 100, json!({}));
    source.call("delete_records", json!({"topic": "purged", "before": 17}));
    watched.mirrors("--resume --topic purged");
    let mut alerts = vec!["MirrorOffsetsSkipped"];
    watched.expect("the source deletes records before they are copied", &alerts);
    watched.await_true("sum(tarn_mirror_skipped_offsets_total) == 7");

    watched.mirrors("--remove --topic idle --wait");
    here.produce_many("idle", 1, 3, 100, json!({}));
    watched.mirrors("--add --topic idle --wait");
    alerts.push("MirrorOffsetsCut");
    watched.expect("a topic with records of its own is mirrored again", &alerts);
    watched.await_true("sum(tarn_mirror_kept_cut_bytes) > 300");

    let archive = "mirror.archive.retention.ms=3600000,mirror.archive.point.interval.ms=200";
    watched.mirrors(&format!("--alter --add-config {archive}"));
    watched.await_true("tarn_mirror_archive_newest_point_timestamp_seconds > 0");
    watched.await_true("tarn_mirror_archive_bucket_bytes > 0");
    source.call("delete_records", json!({"topic": "purged", "before": 20}));
    alerts.push("MirrorUnusualDeletion");
    watched.expect("the source deletes records before their retention", &alerts);
    watched.mirrors("--alter --add-config mirror.archive.retention.ms=0");

    let damaged = watched.nodes.leader("rotten", 0);
    let dir = watched.nodes.partition_dir(damaged, "rotten", 0);
    let segment = fs::File::options()
        .write(true)
        .open(dir.join(format!("{:020}.log", 0)));
    segment.unwrap().write_all_at(b"rotten", 100).unwrap();
    watched.verify_every(1_000);
    alerts.extend(["MirrorCopyDiffers", "LogDamaged"]);
    watched.expect("bytes change on a disk", &alerts);

    watched.source.kill();
    alerts.push("MirrorSourceUnreachable");
    watched.expect("the source is killed", &alerts);
    watched.mirrors("--remove --topic busy|idle|purged|rotten --wait");
    watched.await_true("absent(tarn_mirror_source_reachable)");
    watched.await_true(r#"ALERTS{alertname="TarnMirrorNoStandby",alertstate="firing"}"#);
    watched.mirrors("--delete");
    here.call("delete_topic", json!({"topic": "rotten"}));
    watched.expect("none: failed over, and the mirror deleted", &["LogDamaged"]);
    damaged
}

fn faults_of_nodes(watched: &mut Watched, first: i32) {
    let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);
    for (topic, replicas) in [("single", vec![first]), ("pair", vec![second, first])] {
        let topic = json!({"topic": topic, "assignment": [replicas]});
        watched.nodes.cluster().call("create_topic", topic);
    }
    watched.nodes.node(first).kill();
    let alerts = [
        "NodeDown",
        "BrokersFenced",
        "OfflinePartitions",
        "UnderMinIsrPartitions",
        "UnderReplicatedPartitions",
    ];
    watched.expect("a node is killed; topics have 1, 2 and 3 replicas", &alerts);
    watched.nodes.node(second).kill();
    watched.nodes.node(third).kill();
    watched.nodes.node(first).launch_again();
    let alerts = ["NodeDown", "NodeNotReady", "NoQuorumLeader"];
    watched.expect("all are killed, and one starts again", &alerts);
    watched.nodes.node(second).launch_again();
    watched.nodes.node(third).launch_again();
    watched.expect("none: all are back", &[]);
}

/// Each query has given a number at some time of the case.
fn assert_dashboard_has_data(prometheus: &Prometheus) {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let panels = panels.filter(|panel| panel["type"] != "row");
    for target in panels.flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let query = target["expr"].as_str().unwrap().replace("$job", "tarn");
        let query = query
            .replace("$mirror", ".*")
            .replace("$__rate_interval", "15s");
        let found = prometheus.query(&format!("max_over_time(({query})[30m:2s]) >= 0"));
        assert!(!found.is_empty(), "no data: {query}");
    }
}

fn assert_labels_are_documented(prometheus: &Prometheus) {
    // This source has no TLS; `metrics.rs` has one that does.
    let has_series = |row: &[&str; 4]| !row[0].starts_with("tarn_mirror_tls");
    for [name, kind, labels, _] in documented().into_iter().filter(has_series) {
        let suffix = if kind == "histogram" { "_count" } else { "" };
        let series = prometheus.api(&format!("series?match[]={name}{suffix}"));
        let found = series[0]
            .as_object()
            .unwrap_or_else(|| panic!("{name} never had a value"));
        let found: BTreeSet<&str> = found.keys().map(String::as_str).collect();
        let labels = labels.split([',', ' ']).filter(|label| !label.is_empty());
        assert_eq!(
            found,
            labels.chain(["__name__", "instance", "job"]).collect(),
            "{name}"
        );
    }
}

#[test]
fn the_other_rules_fire_on_series_that_are_made_up() {
    if !prometheus::is_installed() {
        return;
    }
    let test = |(alert, series): &(&str, &[(&str, &str)])| {
        let series = series
            .iter()
            .map(|(name, values)| json!({"series": name, "values": values}));
        json!({
            "interval": "1m",
            "input_series": Value::from_iter(series),
            "promql_expr_test": [{
                "expr": "count by (alertname) (ALERTS{alertstate='firing'})",
                "eval_time": "25m",
                "exp_samples": [{"labels": format!("{{alertname={alert:?}}}"), "value": 1}],
            }],
        })
    };
    let tests = Value::from_iter(SYNTHETIC.iter().map(test));
    let file = json!({"rule_files": ["alerts.yml"], "tests": tests}).to_string();
    prometheus::promtool(
        "test rules tests.yml",
        &[("tests.yml", &file), ("alerts.yml", RULES)],
    );
}

#[test]
#[ignore = "takes an hour; see docs/development/testing.md"]
fn an_hour_of_quiet_fires_no_alert() {
    let seconds = number_from("TARN_TEST_QUIET_SECONDS").unwrap_or(3_600);
    let usual = [("mirror.metadata.refresh.interval.ms", "30000")];
    let mut watched = Watched::start(RULES, Duration::from_secs(15), &usual);
    let prometheus = &watched.prometheus;
    let ever = |state| {
        prometheus.alerts(&format!(
            "last_over_time(ALERTS{{alertstate={state:?}}}[1d])"
        ))
    };
    println!(
        "{seconds} s of quiet begin, under {} rules",
        alerts_in(RULES).len()
    );
    wait::stays(Duration::from_secs(seconds), "no alert fires", || {
        std::thread::sleep(Duration::from_secs(10));
        watched.assert_rules_work();
        let fired = ever("firing");
        fired
            .is_empty()
            .then_some(())
            .ok_or_else(|| format!("{fired:?}"))
    });
    println!("fired: none; pending for a while: {:?}", ever("pending"));
    watched.await_true("sum(rate(tarn_mirror_copied_bytes_total[1m])) > 0");
    for figure in [
        "sum(count_over_time(up[1d]))",
        "sum(sum_over_time(up[1d]))",
        "max(scrape_samples_scraped)",
        "sum(tarn_mirror_copied_bytes_total)",
        "sum(tarn_requests_total{api='Produce'})",
        "max(max_over_time(tarn_mirror_lag_seconds[1d]))",
    ] {
        println!("{figure} = {}", prometheus.query(figure)[0]["value"][1]);
    }
    watched.nodes.check_healthy();
}
