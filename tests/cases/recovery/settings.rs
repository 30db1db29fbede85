//! Which topics join by pattern, and which settings of a real Kafka follow; what does not is on
//! show with its reason.

use std::collections::BTreeSet;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::fixture::SOON;

const REFRESH: &str = "mirror.metadata.refresh.interval.ms";
const QUOTAS: &str = "mirror.quotas.sync.enable";

/// One Kafka of its own for all of them: patterns and quotas concern a whole cluster.
#[test]
fn patterns_configs_and_quotas_follow_a_newer_kafka_and_the_rest_is_named() {
    let source = Kafka::start_with("4.4.0", &[]);
    patterns_choose_what_java_chooses(&source);
    altered_patterns_hold_at_once(&source);
    an_unknown_config_spoils_no_other(&source);
    quotas_follow_on_request(&source);
}

fn await_notice(tarn: &Tarn, subject: &str, text: &str) {
    wait::until(SOON, text, || {
        let all = tarn.notices();
        let mut about = all
            .iter()
            .filter_map(|it| it.strip_prefix(subject)?.strip_prefix(':'));
        let is_there = about.any(|it| it.contains(text));
        is_there.then_some(()).ok_or(all.join("\n"))
    });
}

fn alter(tarn: &Tarn, setting: &str) {
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", setting]);
}

fn patterns_choose_what_java_chooses(source: &Kafka) {
    let names = [
        "Orders-TMP",
        "_schemas",
        "orders",
        "orders-eu",
        "orders-eu-dlq",
        "orders-tmp",
        "tmp",
    ];
    for name in names {
        source.cluster().create_topic(name, 1, json!({}));
    }
    let tarn = Tarn::start();
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    for pattern in [
        "^(?!_).*$",
        "(?!orders$|tmp$).+",
        "orders-(?!tmp).*",
        "(?i)orders-(?=tmp).*",
        "(?!.*tmp)(?=.*-).*",
        ".*(?<!-dlq)$",
        "(?i).*(?<!tmp|dlq)",
        r"(?!O).+(?<=s)-\w{3}",
    ] {
        let java = source
            .cluster()
            .call("matching", json!({"pattern": pattern, "names": names}));
        let chosen = tarn.mirrors_ok(&["--add", "--dry-run", "--mirror", "m", "--topic", pattern]);
        assert_eq!(
            chosen.lines().collect::<Value>(),
            java["names"],
            "{pattern}"
        );
    }
    let setting = "mirror.topics.include=.*-(?!tmp).*";
    let refused = tarn.mirrors(&["--alter", "--mirror", "m", "--add-config", setting]);
    assert!(
        refused.stderr.contains("look-around at position 4"),
        "{}",
        refused.stderr
    );
}

fn altered_patterns_hold_at_once(source: &Kafka) {
    let tarn = Tarn::start();
    tarn.cluster().create_topic("orders-eu-dlq", 1, json!({}));
    tarn.create_mirror("m", &source.bootstrap(), &[(REFRESH, "3600000")]);
    let states_become = |expected: Value| {
        wait::until(SOON, "the patterns hold", || {
            let rows = tarn
                .describe("m")
                .into_iter()
                .filter(|it| it["partition"] == 0);
            let states: Value = rows.map(|it| json!([it["topic"], it["state"]])).collect();
            (states == expected).then_some(()).ok_or(states.to_string())
        });
    };
    alter(&tarn, "mirror.topics.include=orders(?!-tmp).*");
    states_become(json!([["orders", "MIRRORING"], ["orders-eu", "MIRRORING"]]));
    await_notice(&tarn, "Topic orders-eu-dlq", "has id");
    alter(&tarn, "mirror.topics.exclude=.*-eu");
    states_become(json!([["orders", "MIRRORING"], ["orders-eu", "STOPPED"]]));
}

fn an_unknown_config_spoils_no_other(source: &Kafka) {
    const UNKNOWN: &str = "max.decompressed.message.bytes";
    const EXCLUDED: &str = "unclean.leader.election.enable";
    let known = json!({"retention.ms": "7654321", "segment.ms": "765432", "flush.ms": "76543"});
    let mut all = known.clone();
    (all[UNKNOWN], all[EXCLUDED]) = (json!("50000000"), json!("false"));
    source.cluster().create_topic("configured", 1, all);
    let tarn = Tarn::start();
    tarn.create_mirror("m", &source.bootstrap(), &[(REFRESH, "300")]);
    tarn.add_topics("m", "configured");
    await_notice(&tarn, "Topic configured", &format!("{UNKNOWN}: unknown"));
    await_notice(
        &tarn,
        &format!("Config {EXCLUDED}"),
        "mirror.topic.properties.exclude",
    );
    let here = tarn
        .cluster()
        .call("topic_config", json!({"topic": "configured"}));
    for (key, value) in known.as_object().unwrap() {
        assert_eq!(here["configs"][key], *value, "{key}");
    }
}

/// The type of an entity, and its name; `None` is the default.
type Part = (&'static str, Option<&'static str>);

fn set_quota(source: &Kafka, entity: &[Part], key: &'static str, value: Option<f64>) {
    let part = |&(kind, name): &Part| {
        EntityData::default()
            .with_entity_type(kind.into())
            .with_entity_name(name.map(Into::into))
    };
    let op = OpData::default()
        .with_key(key.into())
        .with_value(value.unwrap_or(0.0))
        .with_remove(value.is_none());
    let entry = EntryData::default()
        .with_entity(entity.iter().map(part).collect())
        .with_ops(vec![op]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let answer = RawClient::connect(source.port()).unwrap().call(1, &request);
    assert_eq!(answer.unwrap().entries[0].error_code, 0);
}

fn quotas(port: u16, filter: &DescribeClientQuotasRequest) -> BTreeSet<String> {
    let answer = RawClient::connect(port).unwrap().call(1, filter).unwrap();
    let mut lines = BTreeSet::new();
    for mut entry in answer.entries.unwrap() {
        entry.entity.sort_by_key(|it| it.entity_type.clone());
        lines.extend(
            entry
                .values
                .iter()
                .map(|it| format!("{:?} {it:?}", entry.entity)),
        );
    }
    lines
}

fn quotas_follow_on_request(source: &Kafka) {
    let (alice, all) = (
        ("user", Some("alice")),
        DescribeClientQuotasRequest::default(),
    );
    set_quota(source, &[alice], "producer_byte_rate", Some(1e6));
    set_quota(
        source,
        &[alice, ("client-id", None)],
        "request_percentage",
        Some(12.5),
    );
    set_quota(source, &[("user", None)], "consumer_byte_rate", Some(1e9));
    set_quota(
        source,
        &[("ip", Some("192.0.2.1"))],
        "connection_creation_rate",
        Some(5.0),
    );
    let tarn = Tarn::start();
    tarn.create_mirror("m", &source.bootstrap(), &[(REFRESH, "300")]);
    tarn.add_topics("m", "configured");
    await_notice(&tarn, "Topic configured", "unknown to this broker");
    assert!(
        quotas(tarn.port(), &all).is_empty(),
        "nobody asked for them"
    );
    let copies_are = |count: usize| {
        wait::until(SOON, "the quotas follow", || {
            let here = quotas(tarn.port(), &all);
            let follow = here.len() == count && here.is_subset(&quotas(source.port(), &all));
            follow.then_some(()).ok_or(format!("{here:?}"))
        });
    };
    alter(&tarn, &format!("{QUOTAS}=true"));
    copies_are(4);
    await_notice(&tarn, "Config quotas", "does not enforce");
    for (match_type, name) in [(0, Some("alice".into())), (1, None), (2, None)] {
        let user = ComponentData::default()
            .with_entity_type("user".into())
            .with_match_type(match_type)
            .with_match(name);
        for strict in [false, true] {
            let filter = all
                .clone()
                .with_components(vec![user.clone()])
                .with_strict(strict);
            assert_eq!(
                quotas(tarn.port(), &filter),
                quotas(source.port(), &filter),
                "{filter:?}"
            );
        }
    }
    set_quota(source, &[alice], "producer_byte_rate", Some(2e6));
    set_quota(source, &[("user", None)], "consumer_byte_rate", None);
    copies_are(3);
    // A mirror that copies nothing more keeps its copies, also against another mirror.
    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--all-topics", "--wait"]);
    tarn.create_mirror(
        "other",
        &source.bootstrap(),
        &[(REFRESH, "300"), (QUOTAS, "true")],
    );
    tarn.add_topics("other", "tmp");
    set_quota(source, &[alice], "producer_byte_rate", Some(3e6));
    await_notice(
        &tarn,
        "Quota user=\"alice\" producer_byte_rate",
        "mirror m has copied",
    );
    tarn.mirrors_ok(&["--alter", "--mirror", "other", "--delete-config", QUOTAS]);
    alter(&tarn, &format!("{QUOTAS}=false"));
    copies_are(0);
}
