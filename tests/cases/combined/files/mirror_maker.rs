//! The forms in which MirrorMaker 2 is deployed, and the topics it selects.

use regex::Regex;
use serde_json::{Value, json};
use tarn_tests::process::Output;

use super::{assert_output, run};

fn convert(file: &str) -> Output {
    run("mirror from-mm2 c", &[("c", file.as_bytes())], &[])
}

/// The expected values are those of `MirrorSourceConnector.shouldReplicateTopic` in Kafka 4.3.1.
#[test]
fn a_converted_mirror_excludes_the_topics_that_mirrormaker_excludes() {
    let topics = "orders drivers dr.a b.dr.a a.dr dr-a us-east-a .a a.checkpoints.internal \
        a-checkpoints-internal mm2-a-internal";
    for (separator, target, excluded) in [
        (".", "dr", "dr.a b.dr.a .a a.checkpoints.internal"),
        ("", "dr", ".a mm2-a-internal"),
        ("", "", ".a mm2-a-internal"),
        ("-", "dr", "dr-a .a a-checkpoints-internal mm2-a-internal"),
        ("-", "us-east", ".a a-checkpoints-internal mm2-a-internal"),
    ] {
        for form in [
            "clusters=a,dr\na.bootstrap.servers=a:9092\na->dr.enabled=true",
            "source.cluster.bootstrap.servers=a:9092",
        ] {
            let output = convert(&format!(
                "{form}\nsource.cluster.alias=\ntarget.cluster.alias={target}\n\
                 replication.policy.separator={separator}"
            ));
            assert_output(&output, 0, &[]);
            let mut lines = output.stdout.lines();
            let list = lines.find_map(|line| line.strip_prefix("mirror.topics.exclude="));
            let pattern = Regex::new(&format!("^({})$", list.unwrap().replace(',', "|"))).unwrap();
            let found: Vec<&str> = topics
                .split(' ')
                .filter(|it| pattern.is_match(it))
                .collect();
            assert_eq!(found.join(" "), excluded, "{pattern}");
            assert_eq!(
                output.stderr.contains("must read NAME"),
                !separator.is_empty()
            );
        }
    }
}

fn connector(kind: &str, key: &str, value: &str) -> Value {
    json!({"connector.class": format!("org.apache.kafka.connect.mirror.Mirror{kind}Connector"),
        "clusters": "a,dr", "source.cluster.alias": "a", "target.cluster.alias": "dr",
        "source.cluster.bootstrap.servers": "a:9092", "tasks.max": 4, key: value})
}

const CONVERTED: [&str; 3] = [
    "mirror create a-to-dr",
    "servers=a:9092\n",
    "topics.include=orders\n",
];

#[test]
fn connector_configs_convert_however_they_are_wrapped() {
    let source = connector("Source", "topics", "orders");
    let dedicated = "clusters=a,dr\na.bootstrap.servers=a:9092\na->dr.enabled=true\ntopics=orders";
    for document in [
        source.clone(),
        json!({"name": "mm2", "config": source}),
        json!({"mm2": {"info": {"config": source}, "status": {}}}),
        json!({"connectorName": "mm2", "connectorConfiguration": source}),
        json!({"kind": "KafkaConnector", "spec": {"class": "MirrorSource", "config": source}}),
        json!({"items": [{"kind": "ConfigMap", "data": {"mm2.properties": dedicated}}]}),
        json!({"kind": "KafkaMirrorMaker2", "spec": {"target": {"alias": "dr"}, "mirrors": [{
            "source": {"alias": "a", "bootstrapServers": "a:9092"},
            "sourceConnector": {}, "topicsPattern": "orders"}]}}),
    ] {
        assert_output(&convert(&format!("{document:#}")), 0, &CONVERTED);
    }
    let interval = connector("Source", "refresh.topics.interval.seconds", "10.0");
    assert_output(
        &convert(&interval.to_string()),
        0,
        &["not a positive integer"],
    );
    let heartbeat = connector("Heartbeat", "source.cluster.alias", "back");
    let all =
        convert(&json!([connector("Checkpoint", "groups", "g"), heartbeat, source]).to_string());
    assert_output(&all, 0, &CONVERTED);
    assert_output(
        &all,
        0,
        &["groups.include=g\n", "skipped the MirrorHeartbeat"],
    );
    assert_eq!(all.stdout.matches("mirror create").count(), 1);
    assert_output(
        &convert("{\n\"topics\": orders}"),
        1,
        &["invalid JSON", "line 2"],
    );
}

#[test]
fn an_excluded_retention_is_named_as_lost_behavior() {
    let config = connector("Source", "config.properties.exclude", "retention.ms");
    let remarks = [
        "retention.ms: excluded, but",
        "mirror.topic.properties.include",
    ];
    assert_output(&convert(&config.to_string()), 0, &remarks);
}

#[test]
fn the_groups_of_sinks_are_synced_and_every_implied_exclusion_is_named() {
    let output = convert(&connector("Source", "topics.exclude", "tmp-.*").to_string());
    let expected = [
        "\nmirror.groups.exclude=console-consumer-.*,__.*\n",
        "mirror.groups.exclude: added, as MirrorMaker 2 implies them: console-consumer-.*,__.*\n",
        "mirror.topics.exclude: added, as MirrorMaker 2 implies them: __.*,[.].*,",
    ];
    assert_output(&output, 0, &expected);
    let written = convert(&connector("Source", "groups.exclude", "connect-.*").to_string());
    assert_output(&written, 0, &["\nmirror.groups.exclude=connect-.*\n"]);
    assert!(!written.stderr.contains("groups.exclude"), "{written:?}");
}

#[test]
fn a_pattern_that_cannot_match_is_not_converted() {
    let output = convert(&connector("Source", "topics", "orders payments").to_string());
    assert_output(&output, 1, &["not converted", "cannot match"]);
}

#[test]
fn a_disabled_config_sync_excludes_no_config() {
    let output = convert(&connector("Source", "sync.topic.configs.enabled", "false").to_string());
    assert_output(&output, 0, &["also follow later changes"]);
    assert!(!output.stdout.contains("properties.exclude"), "{output:?}");
}

const STRIMZI: &str = "apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaMirrorMaker2
spec:
  clusters:
    - alias: dr
      bootstrapServers: dr:9092
      config: &common
        request.timeout.ms: 45000
    - alias: a
      bootstrapServers: a:9092
      tls: {}
      authentication: {type: scram-sha-512, username: mm2}
      config:
        <<: *common
  mirrors:
    - sourceCluster: a
      targetCluster: dr
      sourceConnector: {}
      checkpointConnector:
        config:
          sync.group.offsets.interval.seconds: 5
      topicsPattern: orders
";

#[test]
fn a_strimzi_resource_converts_and_its_secrets_are_named_as_missing() {
    let unlisted_target = STRIMZI.replace("alias: dr", "alias: other");
    assert_output(&convert(&unlisted_target), 0, &CONVERTED);
    let output = convert(STRIMZI);
    assert_output(&output, 0, &CONVERTED);
    assert_output(
        &output,
        0,
        &["=SASL_SSL", "=SCRAM-SHA-512", "secrets are not read"],
    );
    assert_output(
        &output,
        0,
        &["request.timeout.ms=45000", "sync.interval.ms=5000"],
    );
    assert_output(&convert(&STRIMZI.replace("{}", "{")), 1, &["invalid YAML"]);
}

/// Strimzi sets `topics` last, and only if the pattern is not null. MirrorMaker 2 then copies all
/// topics by default, and none for an empty list.
#[test]
fn a_strimzi_resource_selects_the_topics_that_strimzi_selects() {
    for (pattern, connector, expected) in [
        ("", "{}", ".*"),
        ("topicsPattern:", "{}", ".*"),
        ("topicsPattern: ''", "{}", ""),
        ("", "{config: {topics: own}}", "own"),
        ("topicsPattern: orders", "{config: {topics: own}}", "orders"),
    ] {
        let resource = STRIMZI.replace("topicsPattern: orders", pattern);
        let connector = format!("sourceConnector: {connector}");
        let output = convert(&resource.replace("sourceConnector: {}", &connector));
        assert_output(
            &output,
            0,
            &[&format!("\nmirror.topics.include={expected}\n")],
        );
    }
}

#[test]
fn json_may_have_127_levels() {
    let source = connector("Source", "topics", "orders");
    let nested = |levels: usize| {
        let (open, close) = ("[".repeat(levels - 1), "]".repeat(levels - 1));
        convert(&format!("{open}{source}{close}"))
    };
    assert_output(&nested(127), 0, &CONVERTED);
    assert_output(&nested(128), 1, &["more than 127 levels of nesting"]);
}
