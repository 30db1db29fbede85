//! An undo with exactly the permissions that docs/security.md lists, on both clusters.

use tarn_mirror_model::archive::ArchiveAction::{Accept, FindEnds, Plan, Probe, TakePoint, Undone};
use tarn_mirror_model::archive::{PAUSED_COMPACTION_LAGS_MS, undo_since_ms};
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::PLAIN_MODULE;

use super::*;
use crate::fixture::open_transactional;
use crate::security::acls::{PASSWORD, call, call_until, error, grant, guarded, log_in};

const TOPIC_DENIED: i64 = 29;
const CLUSTER_DENIED: i64 = 31;
const MIRROR_DENIED: i64 = 143;
const TOPICS: [&str; 4] = ["t-emptied", "t-lost-deleted", "t-lost-recreated", "t-table"];
const ON_TARN: [&str; 7] = [
    "allow describe_configs mirror m",
    "allow describe_configs topic t-*",
    "allow read group tarn-undo-m",
    "allow describe group readers",
    "allow delete topic t-lost-*",
    "allow alter_configs topic t-lost-*",
    "allow all topic tarn-undo.*",
];
/// [`grant_on_kafka`] adds the others.
const ON_KAFKA: [&str; 6] = [
    "allow read topic t-*",
    "allow describe group readers",
    "allow create topic t-lost-deleted",
    "allow alter topic t-lost-recreated",
    "allow alter_configs topic t-lost-recreated",
    "allow describe_configs topic t-*",
];

/// Grants the permissions on Tarn in steps, and checks what is denied before each.
fn grant_on_tarn(tarn: &Tarn, port: u16) {
    let admin = &mut RawClient::connect(tarn.port()).unwrap();
    let ann = &mut log_in(port, "ann");
    let request = |action: i8| {
        json!({"MirrorName": "m", "Action": action,
            "Prefix": "tarn-undo.", "Topics": TOPICS})
    };
    for (acl, code) in [
        ("allow describe mirror m", MIRROR_DENIED),
        ("allow alter mirror m", TOPIC_DENIED),
        ("allow read topic t-*", TOPIC_DENIED),
    ] {
        grant(admin, "ann", &[acl]);
        for action in [Plan, Undone, Accept] {
            call_until(ann, code, "MirrorArchive", 0, request(action as i8));
        }
    }
    grant(admin, "ann", &ON_TARN);
    call_until(ann, 0, "MirrorArchive", 0, request(Undone as i8));
    for (topic, code) in [("t-emptied", TOPIC_DENIED), ("t-lost-deleted", 0)] {
        let preview = json!({"MirrorName": "m", "Action": Accept as i8, "IsDryRun": true,
            "Topics": [topic]});
        call_until(ann, code, "MirrorArchive", 0, preview);
    }
    for action in [TakePoint, FindEnds, Probe] {
        let response = call(ann, "MirrorArchive", 0, request(action as i8));
        assert_eq!(error(&response), CLUSTER_DENIED, "{action:?}: {response}");
    }
}

/// Waits, because a broker applies an ACL or a config after it has responded.
fn await_exit(at: &str, line: &str, code: i32, words: &str) {
    wait::until(2 * SOON, &format!("{line} reports {words:?}"), || {
        let output = run(at, line);
        let is_expected = output.code == code && output.stderr.contains(words);
        is_expected.then_some(()).ok_or(format!("{output:?}"))
    });
}

/// Grants the permissions that only a run uses, and checks that the plan is rejected before each.
fn grant_on_kafka(kafka: &Kafka, at: &str, as_ann: &str, before: &str) {
    let admin = &mut RawClient::connect(kafka.port()).unwrap();
    let table = format!("t-table --since {before}");
    for (selection, missing, acl) in [
        (
            "t-emptied",
            "WRITE on topic t-emptied",
            "allow write topic t-*",
        ),
        (
            "t-emptied",
            "READ on group readers",
            "allow read group readers",
        ),
        (
            table.as_str(),
            "ALTER_CONFIGS on topic t-table",
            "allow alter_configs topic t-table",
        ),
    ] {
        let line = format!("undo m {selection} {as_ann}");
        let words = format!("lacks these permissions on the source: {missing}");
        await_exit(at, &format!("{line} --dry-run"), 1, &words);
        fails(at, &format!("{line} --yes"), &words);
        grant(admin, "ann", &[acl]);
    }
    await_exit(at, &format!("undo m {table} {as_ann} --dry-run"), 0, "");
}

/// The options of a user who has the permissions of ann, except ALTER on the mirror.
fn without_alter(tarn: &Tarn, file_of_ann: &Path, as_ann: &str) -> String {
    let admin = &mut RawClient::connect(tarn.port()).unwrap();
    let reading = ["allow describe mirror m", "allow read topic t-*"];
    grant(admin, "bob", &[&ON_TARN[..], &reading].concat());
    let properties = std::fs::read_to_string(file_of_ann).unwrap();
    let file = file_of_ann.with_file_name("bob.properties");
    std::fs::write(file, properties.replace("\"ann\"", "\"bob\"")).unwrap();
    // The first file is the one for Tarn.
    as_ann.replacen("ann.properties", "bob.properties", 1)
}

/// Leaves an offset of the group `readers` pending in a topic that no undo selects. Returns the
/// name of the producer.
fn leave_unrelated_offset_pending(source: &Cluster) -> String {
    let topic = "t-unrelated";
    let name = unique("pending");
    source.create_topic(topic, 1, json!({}));
    let fields = json!({"name": name, "group": "readers", "topic": topic, "offset": 0});
    source.call("commit_offset", fields.clone());
    open_transactional(source, &name);
    source.call("txn_begin", json!({"name": name}));
    source.call("txn_offset", fields);
    name
}

fn group_commands_succeed(source: &Cluster) {
    for line in [
        "describe readers",
        "reset readers --topic t-table --to earliest --dry-run",
    ] {
        let mut command = Command::new(tarn::program());
        command.arg("group").args(line.split(' '));
        command.args(["--bootstrap-server", source.bootstrap.as_str()]);
        let output = process::run(command, 4 * SOON).unwrap();
        assert_eq!(output.code, 0, "{line}: {output:?}");
    }
}

#[test]
fn the_documented_permissions_allow_each_undo() {
    let kafka_settings = guarded(&["ann"]);
    let kafka = own_kafka(&kafka_settings);
    let source = &kafka.cluster();
    grant(
        &mut RawClient::connect(kafka.port()).unwrap(),
        "ann",
        &ON_KAFKA,
    );
    let [emptied, deleted, recreated, prices] = TOPICS;
    for topic in TOPICS {
        let policy = if topic == prices {
            "compact,delete"
        } else {
            "delete"
        };
        source.create_topic(
            topic,
            2,
            json!({"cleanup.policy": policy, "segment.ms": "3600000"}),
        );
        write(source, topic, "old", 0..10);
    }
    let logs = &TOPICS[..3];
    for topic in logs {
        source.call(
            "commit_offset",
            json!({"group": "readers", "topic": topic, "offset": 4}),
        );
    }
    let settings = guarded(&["ann", "bob"]);
    let mut tarn = mirror_of(&kafka, settings.clone(), ARCHIVE, &TOPICS);
    grant_on_tarn(&tarn, settings.port("USERS"));
    for topic in logs {
        await_offset(&tarn.cluster(), "readers", topic, 4);
    }
    let point_ms = next_point(&tarn.bootstrap());
    let before = time_text(point_ms);
    // An undo begins a little before its deletion, and trusts only the offsets of that point.
    wait::until(2 * SOON, "an undo would begin after the point", || {
        let last_ms = points(&tarn.bootstrap()).pop().unwrap_or(0);
        let is_after = undo_since_ms(last_ms) > point_ms;
        is_after.then_some(()).ok_or(last_ms.to_string())
    });

    delete_records(source, emptied, 0, -1);
    source.call("delete_topic", json!({"topic": deleted}));
    recreate(source, recreated);
    let undo_of_logs = offered(&tarn.bootstrap(), logs);
    delete_records(source, prices, 0, -1);
    offered(&tarn.bootstrap(), &TOPICS);

    let file = tarn.dir().join("ann.properties");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={PLAIN_MODULE} required username=\"ann\" password=\"{PASSWORD}\";\n"
    );
    std::fs::write(&file, properties).unwrap();
    let as_ann = format!(
        "--command-config {0} --to-command-config {0} --to-bootstrap-server {1}",
        file.display(),
        kafka_settings.bootstrap("USERS")
    );
    let lines = [
        format!("{undo_of_logs} --accept-repeats"),
        format!("undo m {prices} --since {before} --yes"),
    ];
    let at = &settings.bootstrap("USERS");
    grant_on_kafka(&kafka, at, &as_ann, &before);
    let as_bob = without_alter(&tarn, &file, &as_ann);
    let dry_run = format!("undo m {deleted} --accept-repeats --dry-run {as_bob}");
    await_exit(at, &dry_run, 1, "needs ALTER on");
    let abandon = format!("undo m {prices} --abandon --dry-run");
    succeeds(at, &format!("{abandon} {as_bob}"));
    let producer = leave_unrelated_offset_pending(source);
    let undo = |line: &str| succeeds(at, &format!("{line} {as_ann}"));
    let announced = [
        [
            "create it with 2 partitions",
            "grow it to 2 partitions",
            "set segment.ms=3600000",
            "commit its offsets in t-",
        ]
        .as_slice(),
        ["pause its compaction"].as_slice(),
    ];
    for (line, changes) in lines.iter().zip(announced) {
        let report = undo(line);
        assert_eq!(report["verified"], true);
        assert_ne!(report["plan"]["appends"], json!([]));
        let plan = report["plan"].to_string();
        for change in changes {
            assert!(plan.contains(change), "{change}: {plan}");
        }
        assert_eq!(undo(line)["topics"], json!([]));
    }
    // An abandoned undo leaves this value behind.
    let lag = "min.compaction.lag.ms";
    set(source, prices, lag, *PAUSED_COMPACTION_LAGS_MS.start());
    await_exit(at, &format!("{abandon} {as_bob}"), 1, "needs ALTER on");
    undo(&abandon);
    let plan = undo(&lines[1])["plan"].to_string();
    assert!(plan.contains("resume its compaction"), "{plan}");
    await_config(source, prices, lag, "0");
    group_commands_succeed(source);
    source.call("txn_abort", json!({"name": producer}));
    for (topic, offset) in logs.iter().zip([14, 4, 4]) {
        await_offset(source, "readers", topic, offset);
    }
    for topic in TOPICS {
        assert_eq!(table(source, topic), numbered("old", 0..10), "{topic}");
        await_config(source, topic, "segment.ms", "3600000");
    }
    await_output(
        &tarn.bootstrap(),
        "status m",
        "is up to date with its source",
    );

    // The new topic is younger than this time.
    let copy = succeeds(
        &tarn.bootstrap(),
        &format!("restore m {recreated} --since {before} --dry-run"),
    );
    assert!(
        copy["warnings"].to_string().contains("The first point"),
        "{copy}"
    );
    tarn.check_healthy();
}

/// The source is a Tarn, which starts quickly.
#[test]
fn a_retention_that_becomes_readable_was_not_lowered() {
    let settings = guarded(&["ann"]);
    let server = Tarn::start_with(&settings.pairs());
    let source = &server.cluster();
    let admin = &mut RawClient::connect(server.port()).unwrap();
    let permissions = [
        "allow read topic t-*",
        "allow describe_configs topic t-readable",
    ];
    grant(admin, "ann", &permissions);
    let tarn = Tarn::start_with(&quick(Settings::default()).pairs());
    let at = &tarn.bootstrap();
    let login = format!("{PLAIN_MODULE} required username=\"ann\" password=\"{PASSWORD}\";");
    let properties = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &login),
        ("mirror.acl.sync.enable", "false"),
    ];
    tarn.create_mirror("m", &settings.bootstrap("USERS"), &properties);
    succeeds(at, &format!("config m {REFRESH} {ARCHIVE}"));
    let topics = ["t-expired", "t-mistake", "t-readable"];
    let [expired, mistake, readable] = topics;
    let retention_ms = DAY_MS.to_string();
    for topic in topics {
        source.create_topic(topic, 1, json!({"retention.ms": retention_ms}));
        write(source, topic, "new", 0..1);
        write_at(source, topic, "old", 1..2, now_ms() - 2 * DAY_MS);
        write(source, topic, "new", 2..3);
        // The first record has kept the retention from deleting the second.
        delete_records(source, topic, 0, 1);
        tarn.add_topics("m", topic);
        tarn.await_caught_up(source, topic, 1, SOON);
    }
    next_point(at);
    // This notice shows that the archive has sampled the logs.
    delete_records(source, readable, 0, -1);
    offered(at, &[readable]);

    grant(admin, "ann", &["allow describe_configs topic t-*"]);
    for topic in [expired, mistake] {
        await_config(&tarn.cluster(), topic, "retention.ms", &retention_ms);
    }
    delete_records(source, expired, 0, 2);
    await_start(&tarn.cluster(), expired, 0, 2);
    delete_records(source, mistake, 0, -1);
    offered(at, &[mistake, readable]);
}
