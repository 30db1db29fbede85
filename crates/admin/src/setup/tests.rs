//! The file that a setup writes, as `apply` reads it.

use tarn_mirror_model::config::exclusions::MIN_ISR_SYNC;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::{MirrorConfig, policy};
use tarn_mirror_model::remedy::allow;
use tarn_security::acl::{Operation, Resource};
use tarn_types::topics::TRANSACTION_STATE;
use yaml_rust2::{Yaml, YamlLoader};

use super::facts::{Authorizer, Facts, SetupRequest, SourceTopic};
use super::{MIRROR_PERMISSIONS, file, needs};
use crate::administration::EpochUse::{self, Continues, InitializesEach};

const ACL_SYNC: &str = "mirror.acl.sync.enable";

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
    facts.destination.format_level = 5;
    facts.destination.brokers = 2;
    facts
}

fn configs(facts: &Facts) -> MirrorConfig {
    fn text(node: &Yaml) -> String {
        match node {
            Yaml::Array(items) => Vec::from_iter(items.iter().map(text)).join(","),
            Yaml::Boolean(flag) => flag.to_string(),
            Yaml::Integer(number) => number.to_string(),
            _ => node.as_str().unwrap().to_owned(),
        }
    }
    let file = YamlLoader::load_from_str(&file::yaml(&SetupRequest::default(), facts)).unwrap();
    let entries = file[0]["mirrors"][""]["configs"].as_hash().unwrap().iter();
    MirrorConfig::new(entries.map(|(key, value)| (text(key), text(value))))
}

#[test]
fn a_config_is_set_only_if_it_is_known_to_work() {
    type Change = fn(&mut Facts);
    let cases: [(Change, &[&str]); 9] = [
        (|_| {}, &[]),
        (
            |facts| facts.source.authorizer = None,
            &[ACL_SYNC, policy::FENCE],
        ),
        (
            |facts| facts.source.authorizer = Some(Authorizer::Disabled),
            &[ACL_SYNC, policy::FENCE],
        ),
        (
            |facts| facts.destination.authorizer = Some(Authorizer::Disabled),
            &[ACL_SYNC],
        ),
        (|facts| facts.source.granted.clear(), &[policy::FENCE]),
        (
            |facts| {
                _ = facts
                    .source
                    .topics
                    .insert("no-acl".into(), SourceTopic::default())
            },
            &[policy::FENCE],
        ),
        (
            |facts| _ = facts.source.topics.remove(TRANSACTION_STATE),
            &[policy::CONSISTENT],
        ),
        (
            |facts| {
                facts
                    .source
                    .topics
                    .get_mut(TRANSACTION_STATE)
                    .unwrap()
                    .is_readable = None
            },
            &[policy::CONSISTENT],
        ),
        (|facts| facts.destination.format_level = 4, &policy::KEYS),
    ];
    for (index, (change, expected)) in cases.into_iter().enumerate() {
        let mut facts = secured();
        change(&mut facts);
        let configs = configs(&facts);
        let keys = [ACL_SYNC].into_iter().chain(policy::KEYS);
        let unset = Vec::from_iter(keys.filter(|key| !configs.flag(key)));
        assert_eq!(unset, expected, "case {index}");
    }
}

#[test]
fn the_file_offers_a_linger_and_from_level_6_sets_a_budget_with_their_costs() {
    for (format_level, budget_percent) in [(5, None), (6, Some(10))] {
        let mut facts = secured();
        facts.destination.format_level = format_level;
        let configs = configs(&facts);
        let schedule = configs.verify_schedule().unwrap();
        assert_eq!(schedule.budget_percent, budget_percent);
        assert_eq!(configs.get("mirror.fetch.linger.ms"), None);
        let text = file::yaml(&SetupRequest::default(), &facts);
        assert!(text.contains("# mirror.fetch.linger.ms: 250\n"), "{text}");
        assert_eq!(text.matches("# Cost: ").count(), 2);
    }
}

#[test]
fn min_isr_is_synced_unless_a_smaller_destination_would_need_every_replica() {
    for (source_replicas, min_isr, brokers, replicas, is_synced, warns) in [
        (3, Some(2), 3, None, true, false),
        (3, None, 3, None, true, false),
        (5, Some(2), 3, None, true, false),
        (2, Some(2), 2, None, true, false),
        (5, None, 3, None, false, false),
        (3, Some(1), 2, None, false, false),
        (3, Some(2), 2, None, false, true),
        (3, Some(2), 3, Some(2), false, true),
        (3, Some(2), 1, None, false, false),
    ] {
        let mut facts = secured();
        facts.source.topics.get_mut("orders").unwrap().replicas = source_replicas;
        facts.source.min_isr = min_isr;
        facts.destination.brokers = brokers;
        facts.destination.replicas = replicas;
        facts.destination.min_isr = Some(1);
        let warnings = needs::warnings(&SetupRequest::default(), &facts).concat();
        let case = format!("{source_replicas} {min_isr:?} {brokers} {replicas:?}");
        assert_eq!(configs(&facts).flag(MIN_ISR_SYNC), is_synced, "{case}");
        assert_eq!(warnings.contains(MIN_ISR_SYNC), warns, "{case}");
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
