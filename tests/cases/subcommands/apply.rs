//! `tarn mirror apply`.

use tarn_tests::raw::RawClient;

use super::*;
use crate::security::acls::{PASSWORD, grant, guarded};

const APPLY: &str = "apply mirrors.yaml";

/// Writes a file with the mirror `m`, and any further `lines` of it.
fn write(tarn: &Tarn, source: &str, lines: &[&str]) {
    let lines = String::from_iter(lines.iter().map(|it| format!("    {it}\n")));
    let file = format!("mirrors:\n  m:\n    source: {source}\n{lines}");
    fs::write(tarn.dir().join("mirrors.yaml"), file).unwrap();
}

/// The apply must be rejected with `words`, and leave all mirrors and configs as they are.
#[track_caller]
fn assert_rejected(tarn: &Tarn, words: &str) {
    let state = || [text(tarn, "list"), text(tarn, "config m")];
    let before = state();
    let report = fails(tarn, APPLY, (1, "rejected"));
    assert_has(report["error"]["message"].as_str().unwrap(), words);
    assert_eq!(state(), before);
}

/// The apply must ask before it ends the copy of `topic`.
#[track_caller]
fn assert_asks_about(tarn: &Tarn, topic: &str) {
    let before = text(tarn, "config m");
    let report = fails(tarn, APPLY, (1, "notConfirmed"));
    assert_eq!(report["plan"]["mirrors"][0]["endedTopics"], json!([topic]));
    assert_eq!(text(tarn, "config m"), before);
}

fn assert_dry_run_checks_a_new_mirror(tarn: &Tarn, source: &str) {
    let reference =
        "security.protocol=SSL\nssl.key.password=${directory:/run/tarn-secrets:password}\n";
    fs::write(tarn.dir().join("reference.properties"), reference).unwrap();
    let absent = format!("topics: [{}]", unique("absent"));
    for (line, words) in [
        ("config-file: reference.properties", "remote.allowed.paths"),
        (absent.as_str(), "does not exist at the source"),
    ] {
        write(tarn, source, &[line]);
        let report = fails(tarn, &format!("{APPLY} --dry-run"), (1, "rejected"));
        assert_has(report["error"]["message"].as_str().unwrap(), words);
    }
}

#[test]
fn a_file_is_checked_whole_shown_as_a_diff_and_applied_once() {
    let (kafka, tarn) = (Kafka::shared(), &Tarn::start());
    let [first, second] = ["a.first", "b"].map(|it| sample_topic(kafka, it, 1, 10));
    let (source, secrets) = (kafka.bootstrap(), "config-file: secrets.properties");
    fs::write(
        tarn.dir().join("secrets.properties"),
        "ssl.key.password=s3cret\nacks=1\n",
    )
    .unwrap();
    assert_dry_run_checks_a_new_mirror(tarn, &source);
    let configs = "configs: {mirror.throttled.rate: 9000000, client.id: 007}";
    write(
        tarn,
        &source,
        &[secrets, configs, &format!("topics: [{first}]")],
    );
    let diff = format!(
        "Mirror m: create\n  + bootstrap.servers: {source}\n  + client.id: 007\n  \
         + mirror.throttled.rate: 9000000\n  + ssl.key.password: (hidden)\n  + topic {first}\n"
    );
    let dry_run = format!("{APPLY} --dry-run");
    assert_eq!(
        text(tarn, &dry_run),
        format!("{diff}Dry run: nothing was changed.\n")
    );
    assert!(!json(tarn, &dry_run).to_string().contains("s3cret"));
    assert_eq!(json(tarn, "list"), json!({"mirrors": []}));
    assert_eq!(text(tarn, APPLY), format!("{diff}Changed 1 mirror.\n"));
    assert_eq!(states(tarn), json!([{"MIRRORING": 1}]));
    tarn.await_caught_up(&kafka.cluster(), &first, 1, SOON);
    let secret = json!({"key": "ssl.key.password", "change": "rewrite", "from": null, "to": null,
        "sensitive": true});
    let mirror = json!({"mirror": "m", "create": false, "configs": [secret], "topics": [],
        "skipped": [], "applied": true});
    let again = json(tarn, APPLY);
    let expected = json!({"dryRun": false, "hasChanges": false, "mirrors": [mirror], "effects": [],
        "unlistedMirrors": [], "cluster": again["cluster"]});
    assert_eq!(again, expected);

    // The mirror `a` comes first, and is not created because `m` has an error.
    let file = format!(
        "mirrors:\n  a: {{source: '{source}'}}\n  m:\n    source: {source}\n    {secrets}\n    \
         {configs}\n    topics: [{first}-typo]\n"
    );
    fs::write(tarn.dir().join("mirrors.yaml"), file).unwrap();
    assert_rejected(tarn, "not found at the source");
    write(tarn, &source, &["configs: {mirror.throttled.rate: fast}"]);
    let invalid = fails(tarn, APPLY, (1, "usage"));
    assert_has(
        invalid["error"]["message"].as_str().unwrap(),
        "mirrors.yaml:4: ",
    );

    text(tarn, &format!("create other --source {source}"));
    let configs = "configs: {mirror.throttled.rate: 8000000}";
    write(tarn, &source, &[configs, &format!("topics: [{second}]")]);
    let rest = format!(
        "  ! topic {first} is not in the file and stays mirrored\n  \
         ! ssl.key.password is not in the file and stays set\n\
         Not in the file, and not changed: other\n"
    );
    let diff = format!(
        "Mirror m: alter\n  - client.id: 007\n  ~ mirror.throttled.rate: 9000000 -> 8000000\n  \
         + topic {second}\n"
    );
    assert_eq!(
        text(tarn, APPLY),
        format!("{diff}{rest}Changed 1 mirror.\n")
    );
    assert_eq!(
        text(tarn, APPLY),
        format!("Mirror m: unchanged\n{rest}No changes.\n")
    );
    assert_eq!(states(tarn), json!([{"MIRRORING": 1}, {"MIRRORING": 1}]));

    let quick =
        "mirror.metadata.refresh.interval.ms: 200, mirror.source.topic.deletion.after.ms: 0";
    write(tarn, &source, &[&format!("configs: {{{quick}}}")]);
    text(tarn, APPLY);
    kafka
        .cluster()
        .call("delete_topic", json!({"topic": second}));
    await_status(tarn, "1 FAILED");
    write(
        tarn,
        &source,
        &["configs: {mirror.source.topic.deletion.policy: stop}"],
    );
    assert_asks_about(tarn, &second);
    // Without the config, the mirror would inherit the brokers' policy.
    text(
        tarn,
        "config m --set mirror.source.topic.deletion.policy=fail",
    );
    write(tarn, &source, &[]);
    assert_asks_about(tarn, &second);
}

#[test]
fn a_confirmed_exclusion_ends_the_copy() {
    let (kafka, tarn) = (Kafka::shared(), &Tarn::start());
    let topic = sample_topic(kafka, "scratch", 1, 10);
    write(tarn, &kafka.bootstrap(), &[&format!("topics: [{topic}]")]);
    text(tarn, APPLY);
    let exclude = format!("configs: {{mirror.topics.exclude: {topic}}}");
    write(tarn, &kafka.bootstrap(), &[&exclude]);
    let applied = text(tarn, "apply mirrors.yaml --yes");
    assert_has(&applied, &format!("- topic {topic}: its copy ends"));
    await_status(tarn, "has ended the copy of all its topics");
}

#[test]
fn no_topic_is_failed_over_resumed_or_added_again() {
    let (kafka, tarn) = (Kafka::shared(), &Tarn::start());
    let [failed, paused, promoted] = ["a", "b", "c"].map(|it| sample_topic(kafka, it, 1, 10));
    let (source, topics) = (
        kafka.bootstrap(),
        format!("topics: [{failed}, {paused}, {promoted}]"),
    );
    let include = format!("configs: {{mirror.topics.include: {promoted}}}");
    write(tarn, &source, &[&topics, &include]);
    text(tarn, APPLY);
    tarn.await_caught_up(&kafka.cluster(), &failed, 1, SOON);
    write(
        tarn,
        &source,
        &[&format!("configs: {{mirror.topics.exclude: {paused}}}")],
    );
    assert_asks_about(tarn, &paused);

    text(tarn, &format!("failover m {failed} --yes"));
    text(tarn, &format!("pause m {paused}"));
    text(
        tarn,
        &format!("promote m {promoted} --quiet-period 100ms --yes"),
    );
    tarn.cluster().produce_many(&failed, 1, 5, 20, json!({}));
    // With this, an add would truncate the new records.
    text(tarn, "config m --set mirror.allow.full.truncation=true");
    write(tarn, &source, &[&topics, &include]);
    let skipped = |reason: &str, name: &str| json!({"reason": reason, "name": name});
    let expected = [
        skipped("consent", "mirror.allow.full.truncation"),
        skipped("failedOver", &failed),
        skipped("failedOver", &promoted),
        skipped("paused", &paused),
    ];
    assert_eq!(json(tarn, APPLY)["mirrors"][0]["skipped"], json!(expected));
    assert_eq!(
        states(tarn),
        json!([{"STOPPED": 1}, {"PAUSED": 1}, {"STOPPED": 1}])
    );

    // Once the mirror is deleted, nothing marks its topics as failed over.
    text(tarn, &format!("failover m {paused} --yes"));
    text(tarn, "delete m --yes");
    let report = fails(tarn, APPLY, (1, "rejected"));
    let message = report["error"]["message"].as_str().unwrap();
    assert_has(message, &format!("writable on the destination: {promoted}"));
    write(tarn, &source, &[&topics]);
    let expected = [&failed, &paused, &promoted].map(|it| skipped("localTopic", it));
    assert_eq!(json(tarn, APPLY)["mirrors"][0]["skipped"], json!(expected));
    assert_eq!(states(tarn), json!([]));
    tarn.cluster().produce_many(&failed, 1, 5, 20, json!({}));
    assert_eq!(tarn.cluster().consume(&failed, 0, true).len(), 20);
}

/// The permissions are those in docs/security.md. A second Tarn stands in for Kafka.
#[test]
fn a_pattern_that_cannot_match_is_rejected_unless_it_is_stored() {
    let (source, tarn) = (Tarn::start(), &Tarn::start());
    let source = source.bootstrap();
    write(tarn, &source, &[]);
    text(tarn, APPLY);
    let block = [
        "configs:",
        "  mirror.topics.include: |",
        "    a.*",
        "    b.*",
    ];
    write(tarn, &source, &block);
    assert_rejected(tarn, r#""a.*\nb.*" in mirror.topics.include cannot match"#);
    let start = "$TARN cluster-mirrors --bootstrap-server $TARN_BOOTSTRAP_SERVER --mirror m \
                 --start --topics 'a b'";
    let started = shell(tarn, start);
    assert_eq!(started.code, 1);
    assert_has(&started.stderr, "cannot match");

    // The tools of an earlier release have stored such patterns.
    let request = json!({"Resources": [{"ResourceType": 64, "ResourceName": "m",
        "Configs": [{"Name": "mirror.topics.include", "Value": "a.*\nb.*"}]}]});
    let mut client = RawClient::connect(tarn.port()).unwrap();
    let response = client.call_json("IncrementalAlterConfigs", 1, &request);
    assert_eq!(response.unwrap()["Responses"][0]["ErrorCode"], 0);
    for line in [
        "config m",
        "config m --set mirror.topics.include=$'a.*\\nb.*,c'",
        APPLY,
    ] {
        let output = shell(tarn, &format!("tarn mirror {line}"));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        assert_has(&output.stderr, "cannot match");
    }
    assert_has(&shell(tarn, "tarn mirror check m").stdout, "cannot match");
}

#[test]
fn the_documented_permissions_are_enough_and_a_file_can_correct_a_password() {
    let (primary, standby) = (guarded(&["super"]), guarded(&["ci"]));
    let (home, tarn) = (
        Tarn::start_with(&primary.pairs()),
        &Tarn::start_with(&standby.pairs()),
    );
    for topic in ["team-a", "team-b"] {
        home.cluster().create_topic(topic, 1, json!({}));
    }
    let log_in = |user: &str, password: &str| {
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=org.apache.\
             kafka.common.security.plain.PlainLoginModule required username=\"{user}\" \
             password=\"{password}\";\n"
        );
        fs::write(tarn.dir().join(format!("{user}.properties")), text).unwrap();
    };
    log_in("ci", PASSWORD);
    log_in("super", PASSWORD);
    let list = |topics: &str| {
        write(
            tarn,
            &primary.bootstrap("USERS"),
            &["config-file: super.properties", topics],
        );
    };
    let allow = |acls: &[&str]| grant(&mut RawClient::connect(tarn.port()).unwrap(), "ci", acls);
    // Brokers apply ACLs a moment after they are created.
    let await_output = |code, words: &str| {
        let users = standby.bootstrap("USERS");
        let line = format!("tarn mirror {APPLY} -b {users} --command-config ci.properties");
        wait::until(SOON, words, || {
            let output = shell(tarn, &line);
            let text = output.stdout + &output.stderr;
            assert!(!text.contains(PASSWORD));
            (output.code == code && text.contains(words))
                .then_some(())
                .ok_or(text)
        });
    };
    list("topics: [team-a]");
    await_output(1, "Cannot describe topic team-a");
    allow(&["allow describe topic team-*"]);
    await_output(1, "needs CREATE");
    assert_eq!(json(tarn, "list"), json!({"mirrors": []}));
    allow(&[
        "allow create mirror m",
        "allow alter mirror m",
        "allow alter_configs mirror m",
    ]);
    await_output(1, "Cannot add topic team-a");
    allow(&["allow alter_configs topic team-*"]);
    await_output(0, "+ topic team-a");

    log_in("super", "expired");
    await_output(0, "? sasl.jaas.config");
    await_status(tarn, "cannot authenticate with the source");
    log_in("super", PASSWORD);
    list("topics: [team-a, team-b]");
    await_output(0, "+ topic team-b");
    assert_eq!(states(tarn), json!([{"MIRRORING": 1}, {"MIRRORING": 1}]));
}
