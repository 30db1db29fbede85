//! `history`: the life of a mirror of a real Kafka as events. Not here: the tables of failovers
//! (`loss`), and rights (`security::acls::mirrors`).

use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Output;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{Tarn, run_mirror};
use tarn_tests::wait;

use crate::fixture::{SOON, mirrored, sample_topic};

pub(super) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs a tool until it succeeds with the JSON that is wanted.
pub(super) fn await_json(run: impl Fn() -> Output, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait::until(SETTLE_LIMIT, "the tool prints it", || {
        let said = run();
        let json = serde_json::from_str(&said.stdout).ok();
        json.filter(|json| said.code == 0 && is_wanted(json))
            .ok_or_else(|| format!("{said:?}"))
    })
}

/// Reads the history of mirror `m` with `options`, until it has the events that are wanted.
pub(super) fn await_events(
    bootstrap: &str,
    options: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> Value {
    let read = || run_mirror(bootstrap, &format!("history m --json {options}"));
    await_json(read, |history| is_wanted(&history["events"]))["events"].take()
}

/// Whether events with these beginnings of `KIND TEXT` are there, in this order.
fn tell(events: &Value, story: &[&str]) -> bool {
    let line = |it: &Value| {
        [&it["kind"], &it["text"]]
            .map(|it| it.as_str().unwrap())
            .join(" ")
    };
    let mut lines = events.as_array().unwrap().iter().map(line);
    story
        .iter()
        .all(|wanted| lines.any(|line| line.starts_with(wanted)))
}

const STORY: [&str; 12] = [
    "command create by User:ANONYMOUS from 127.",
    "command add by",
    "transition PREPARING to MIRRORING",
    "command pause by",
    "transition MIRRORING to PAUSED",
    "command resume by",
    "skip 3 offsets skipped, 5 to 7",
    "command alter by",
    "failure MIRRORING to FAILED: not retried: The source topic is deleted",
    "refresh the refresh from the source failed",
    "command remove by",
    "transition STOPPING to STOPPED",
];

#[test]
fn the_life_of_a_mirror_is_told_in_order_and_outlives_a_kill() {
    let (source, kafka) = (Kafka::shared(), Kafka::shared().cluster());
    let topic = sample_topic(source, "history", 1, 5);
    let mut tarn = mirrored(source, &[(&topic, 1)]);
    let run = |line: &str| tarn.mirrors_ok(&words(&format!("--mirror m {line}")));

    run("--remove --all-topics --dry-run");
    run("--pause --all-topics --wait");
    // The archive would get the deleted records of a batch that the source still has.
    for count in [3, 2] {
        kafka.produce_many(&topic, 1, count, 10, json!({}));
    }
    kafka.call("delete_records", json!({"topic": topic, "before": 8}));
    run("--resume --all-topics");
    tarn.await_caught_up(&kafka, &topic, 1, SOON);
    run("--alter --add-config mirror.source.topic.deletion.after.ms=1234");
    kafka.call("delete_topic", json!({"topic": topic}));
    await_events(&tarn.bootstrap(), "", |events| tell(events, &STORY[..9]));
    run("--alter --add-config bootstrap.servers=127.0.0.1:1");
    await_events(&tarn.bootstrap(), "", |events| tell(events, &STORY[..10]));
    run("--remove --all-topics --wait");
    await_events(&tarn.bootstrap(), "", |events| tell(events, &STORY));
    tarn.kill();
    tarn.restart();
    // The kill came too early for the table, as a rule; then it is made from the stored state.
    await_events(&tarn.bootstrap(), "", |it| {
        tell(it, &STORY) && tell(it, &["failover"])
    });
    assert_filters(&tarn, &topic);
    // A broker that is stopped writes its queue first.
    tarn.mirrors_ok(&words("--delete --mirror m"));
    tarn.stop();
    tarn.restart();
    await_events(&tarn.bootstrap(), "", |it| tell(it, &["command delete"]));
}

fn assert_filters(tarn: &Tarn, topic: &str) {
    let run = |line: &str| tarn.subcommand(&format!("history {line}"));
    let events = |options: &str| await_events(&tarn.bootstrap(), options, |_| true);
    assert_eq!(
        events("--kind failover")[0]["loss"]["partitions"][0]["localEnd"],
        10
    );
    let commands = events("--kind command");
    let altered = commands[4]["text"].as_str().unwrap();
    assert!(
        altered.ends_with(": mirror.source.topic.deletion.after.ms"),
        "no value: {altered}"
    );
    let paused = commands[2]["time"].as_str().unwrap();
    for (filter, count) in [
        ("--since 1h".to_owned(), 7),
        ("--until 1h".to_owned(), 0),
        (format!("--since {paused}"), 5),
        (format!("--until {paused}"), 3),
        (topic.to_owned(), 4),
        ("--regex other.*".to_owned(), 0),
    ] {
        let found = events(&format!("--kind command {filter}"));
        assert_eq!(
            found.as_array().unwrap().len(),
            count,
            "{filter}: {found:#}"
        );
    }
    let newest = run("m --kind command --limit 1");
    assert!(
        newest.stdout.contains("remove by") && newest.stderr.contains("older"),
        "{newest:?}"
    );
    assert_eq!(run("nobody").stderr, "Error: Mirror 'nobody' not found\n");
    assert!(run("m --kind odd").stderr.contains("command, transition"));
}

/// Fails a topic of five records over while broker `away`, which alone has the history and the
/// source ends, is stopped.
fn fail_over_without_history(away: i32) -> (TarnCluster, String) {
    // Where the replication factor is set, internal topics get no more replicas by themselves.
    let settings = [
        ("mirror.state.topic.replication.factor", "3"),
        ("min.insync.replicas", "1"),
    ];
    let mut cluster = TarnCluster::start(&settings);
    let only_there = |name: &'static str| {
        let replicas = CreatableReplicaAssignment::default().with_broker_ids(vec![away.into()]);
        CreatableTopic::default()
            .with_name(TopicName(name.into()))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![replicas])
    };
    let topics = ["__mirror_history", "__mirror_source_ends"].map(only_there);
    let request = CreateTopicsRequest::default().with_topics(topics.into());
    let mut client = RawClient::connect(cluster.node(1).port()).unwrap();
    let created = client.call(7, &request).unwrap().topics;
    assert!(created.iter().all(|it| it.error_code == 0), "{created:?}");
    let source = Kafka::shared();
    let topic = sample_topic(source, "no-history", 1, 5);
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    cluster.node(away).stop();
    for verb in ["--add --replication-factor 2", "--remove"] {
        cluster.mirrors_ok(&words(&format!("{verb} --mirror m --topic {topic} --wait")));
    }
    (cluster, topic)
}

#[test]
fn a_truncation_waits_until_it_is_stored_for_the_loss_report() {
    let away = 3;
    let (mut cluster, topic) = fail_over_without_history(away);
    let standby = cluster.node(1).cluster();
    standby.produce_many(&topic, 1, 2, 8, json!({}));
    let consent = "--alter --mirror m --add-config mirror.allow.full.truncation=true";
    cluster.mirrors_ok(&words(consent));
    cluster.mirrors_ok(&["--add", "--mirror", "m", "--topic", &topic]);
    let describe = words("--describe --mirror m --json");
    await_json(
        || cluster.mirrors(&describe),
        |rows| rows[0].to_string().contains("__mirror_source_ends"),
    );
    assert_eq!(standby.end_offset(&topic, 0), 7);
    cluster.restart(away);
    await_json(
        || cluster.mirrors(&describe),
        |rows| rows[0]["state"] == "MIRRORING",
    );
    assert_eq!(standby.end_offset(&topic, 0), 5);
}

#[test]
fn a_failover_needs_no_history_and_its_events_come_when_there_is_one_again() {
    let away = 3;
    let (mut cluster, _) = fail_over_without_history(away);

    assert_eq!(cluster.subcommand("history m").code, 1);
    cluster.restart(away);
    for id in cluster.ids() {
        let node = cluster.node(id);
        await_events(&node.bootstrap(), "", |it| {
            tell(it, &STORY[10..]) && tell(it, &["failover"])
        });
    }
}
