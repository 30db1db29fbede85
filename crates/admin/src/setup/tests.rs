//! The file that a setup writes, as `apply` reads it.

use serde_json::Value;
use tarn_mirror_model::config::applications::OFFSET_GAP;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::{MirrorConfig, policy};
use tarn_mirror_model::remedy::allow;
use tarn_security::acl::{Operation, Resource};
use tarn_types::topics::TRANSACTION_STATE;

use super::facts::{Authorizer, Facts, SetupRequest, SourceTopic};
use super::{MIRROR_PERMISSIONS, file, needs};
use crate::administration::EpochUse::{self, Continues, InitializesEach};

fn secured() -> Facts {
    let mut facts = Facts::default();
    for name in ["orders", TRANSACTION_STATE] {
        let topic = SourceTopic {
            partitions: 2,
            replicas: 3,
            is_readable: Some(true),
            bytes: Some(100),
        };
        facts.source.topics.insert(name.into(), topic);
    }
    let acl = allow("User:shop", Operation::Write, Resource::topic("orders"));
    facts.source.authorizer = Some(Authorizer::Enabled(vec![acl]));
    facts.source.granted = MIRROR_PERMISSIONS.into();
    facts.source.transactional_ids = Some(["shop".into()].into());
    facts.destination.authorizer = Some(Authorizer::Enabled(Vec::new()));
    facts.destination.brokers = 2;
    facts
}

fn configs(facts: &Facts) -> MirrorConfig {
    configs_for(&SetupRequest::default(), facts)
}

fn configs_for(request: &SetupRequest, facts: &Facts) -> MirrorConfig {
    fn text(node: &Value) -> String {
        match node {
            Value::Array(items) => Vec::from_iter(items.iter().map(text)).join(","),
            Value::Bool(_) | Value::Number(_) => node.to_string(),
            _ => node.as_str().unwrap().to_owned(),
        }
    }
    let file: Value = serde_saphyr::from_str(&file::yaml(request, facts)).unwrap();
    let entries = file["mirrors"][""]["configs"].as_object().unwrap().iter();
    MirrorConfig::new(entries.map(|(key, value)| (key.clone(), text(value))))
}

type Change = fn(&mut Facts);

#[test]
fn the_file_sets_only_what_describes_the_site() {
    let configs = configs(&secured());
    let keys = Vec::from_iter(configs.iter().map(|(key, _)| key));
    let expected = [
        policy::FENCE,
        "mirror.topics.include",
        "mirror.verify.budget.percent",
        "mirror.verify.continuous",
    ];
    assert_eq!(keys, expected);
}

#[test]
fn the_fence_is_set_only_if_it_is_known_to_work() {
    let changes: [Change; 4] = [
        |facts| facts.source.authorizer = None,
        |facts| facts.source.authorizer = Some(Authorizer::Disabled),
        |facts| facts.source.granted.clear(),
        |facts| {
            let topics = &mut facts.source.topics;
            topics.insert("no-acl".into(), SourceTopic::default());
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut facts = secured();
        change(&mut facts);
        assert!(!configs(&facts).flag(policy::FENCE), "case {index}");
    }
}

#[test]
fn a_warning_names_what_the_defaults_need_and_the_site_lacks() {
    const READ: &str = "needs READ on __transaction_state";
    let cases: [(Change, &str); 3] = [
        (
            |facts| facts.destination.authorizer = Some(Authorizer::Disabled),
            "authorizer.class.name",
        ),
        (
            |facts| _ = facts.source.topics.remove(TRANSACTION_STATE),
            READ,
        ),
        (
            |facts| {
                let topic = facts.source.topics.get_mut(TRANSACTION_STATE);
                topic.unwrap().is_readable = Some(false);
            },
            READ,
        ),
    ];
    for (change, text) in cases {
        let warnings = |facts: &Facts| needs::warnings(&SetupRequest::default(), facts).concat();
        let mut facts = secured();
        assert!(!warnings(&facts).contains(text), "{text}");
        change(&mut facts);
        assert!(warnings(&facts).contains(text), "{text}");
    }
}

#[test]
fn the_offset_gap_is_undecided_unless_the_operator_or_an_application_decides_it() {
    for (option, is_in_config_file, has_spark, written, warns) in [
        (None, false, false, None, true),
        (Some(0), false, false, Some("0"), false),
        (Some(50), false, true, Some("50"), false),
        (None, false, true, Some("1000000"), false),
        (None, true, true, None, false),
    ] {
        let mut facts = secured();
        facts.source.spark_inputs = has_spark.then(|| ["orders".into()].into());
        let config = (OFFSET_GAP.to_owned(), "7".to_owned());
        let request = SetupRequest {
            offset_gap: option,
            configs: Vec::from_iter(is_in_config_file.then_some(config)),
            ..SetupRequest::default()
        };
        assert_eq!(configs_for(&request, &facts).get(OFFSET_GAP), written);
        let warnings = needs::warnings(&request, &facts).concat();
        assert_eq!(warnings.contains(OFFSET_GAP), warns, "{warnings}");
    }
}

#[test]
fn the_file_offers_a_linger_and_sets_a_budget_with_their_costs() {
    let facts = secured();
    let configs = configs(&facts);
    let schedule = configs.verify_schedule().unwrap();
    assert_eq!(schedule.budget_percent, Some(10));
    assert_eq!(configs.get("mirror.fetch.linger.ms"), None);
    let text = file::yaml(&SetupRequest::default(), &facts);
    assert!(text.contains("# mirror.fetch.linger.ms: 250\n"), "{text}");
    assert_eq!(text.matches("# Cost: ").count(), 2);
}

#[test]
fn a_lower_default_of_min_isr_is_named_with_the_cost_of_raising_it() {
    for (min_isr, brokers, replicas, warns, has_cost) in [
        (None, 3, None, false, false),
        (Some(1), 3, None, false, false),
        (Some(2), 3, None, true, false),
        (Some(2), 2, None, true, true),
        (Some(2), 3, Some(2), true, true),
        (Some(2), 1, None, false, false),
    ] {
        let mut facts = secured();
        facts.source.min_isr = min_isr;
        facts.destination.brokers = brokers;
        facts.destination.replicas = replicas;
        facts.destination.min_isr = Some(1);
        let warnings = needs::warnings(&SetupRequest::default(), &facts).concat();
        let found = ["--set min.insync.replicas=2", "reject writes"];
        let found = found.map(|text| warnings.contains(text));
        assert_eq!(
            found,
            [warns, has_cost],
            "{min_isr:?} {brokers} {replicas:?}"
        );
    }
}

#[test]
fn names_stay_text_and_match_only_themselves() {
    for job in [
        "job",
        "a.b",
        ".*",
        "a,.*",
        " \"]\n      client.id: x #",
        "\\",
        "ü\u{2028}\0",
    ] {
        let mut facts = secured();
        let ids = [7, 8].map(|number| format!("{job}-0-{number}"));
        facts.source.epoch_uses = [(ids[0].clone(), InitializesEach)].into();
        facts.source.transactional_ids = Some(ids.into());
        facts.source.spark_inputs = Some(["in.1".into()].into());
        let configs = configs(&facts);
        let ids = Patterns::new(&configs.two_phase_ids()).unwrap();
        assert!(ids.matches(&format!("{job}-12-345")), "{job:?}");
        assert!(
            !ids.matches("axb-0-7") && configs.get("client.id").is_none(),
            "{job:?}"
        );
        assert!(configs.is_gap_immediate("in.1") && !configs.is_gap_immediate("in-1"));
        assert_eq!(configs.get("mirror.failover.offset.gap"), Some("1000000"));
    }
}

#[test]
fn ids_are_listed_only_if_their_epochs_behave_like_those_of_flink() {
    let table: [(&[Option<EpochUse>], bool, bool); 6] = [
        (&[Some(InitializesEach), None], true, true),
        (&[Some(InitializesEach)], false, true),
        (&[None, None], false, true),
        (&[Some(Continues)], false, false),
        (&[Some(Continues), Some(InitializesEach)], false, false),
        (&[Some(InitializesEach), Some(Continues)], false, false),
    ];
    for (epoch_uses, is_listed, has_gap) in table {
        let mut facts = secured();
        for (number, epoch_use) in epoch_uses.iter().enumerate() {
            let id = format!("tx-orders-0-{number}");
            if let Some(epoch_use) = epoch_use {
                facts.source.epoch_uses.insert(id.clone(), *epoch_use);
            }
            let ids = facts.source.transactional_ids.get_or_insert_default();
            ids.insert(id);
        }
        let configs = configs(&facts);
        let is_set = |key| configs.get(key).is_some();
        let keys = [
            "mirror.transactions.two.phase.ids",
            "mirror.failover.offset.gap",
        ];
        assert_eq!(keys.map(is_set), [is_listed, has_gap], "{epoch_uses:?}");
    }
}

#[test]
fn an_unknown_size_or_list_of_users_is_not_an_empty_one() {
    let mut facts = secured();
    assert_eq!(needs::disk_space(&facts).needed_bytes, Some(200));
    facts
        .source
        .topics
        .insert("new".into(), SourceTopic::default());
    assert_eq!(needs::disk_space(&facts).needed_bytes, None);
    let request = SetupRequest::default();
    assert_eq!(needs::missing_users(&request, &facts), None);
    assert_eq!(needs::other_users(&request, &facts), ["shop"]);
}

#[test]
fn a_topic_in_an_old_format_is_named_with_a_line_that_keeps_the_other_exclusions() {
    let mut facts = secured();
    facts.source.old_format_topics = ["orders".into()].into();
    facts.destination.taken_topics = ["local".into()].into();
    let warnings = needs::warnings(&SetupRequest::default(), &facts).concat();
    let line = r#"mirror.topics.exclude: ["__.*", "local", "orders"]"#;
    assert!(warnings.contains(line), "{warnings}");
}

#[test]
fn a_topic_that_the_default_excludes_is_named_unless_it_is_kafkas_own() {
    let mut facts = secured();
    let warnings = |facts: &Facts| needs::warnings(&SetupRequest::default(), facts).concat();
    assert!(!warnings(&facts).contains("__"));
    for name in ["__debezium-heartbeat.shop", "__remote_log_metadata"] {
        let topic = facts.source.topics.remove("orders").unwrap_or_default();
        facts.source.topics.insert(name.into(), topic);
    }
    let warnings = warnings(&facts);
    let named = "begin with __: __debezium-heartbeat.shop. If";
    assert!(warnings.contains(named), "{warnings}");
}
