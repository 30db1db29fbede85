//! Tests of the precedence, limits and validation of group configs.

use tarn_wire::Str;
use tarn_wire::messages::ConfigRecord;

use super::*;
use crate::Record;

fn defaults(file: &[(&str, &'static str)]) -> GroupDefaults {
    let value_of = |name: &str| Some(file.iter().find(|(key, _)| *key == name)?.1);
    GroupDefaults::new(NodeId(1), value_of)
}

fn image(configs: &[(ResourceType, &str, &str, &str)]) -> Image {
    let records = configs.iter().map(|&(kind, resource, name, value)| {
        Record::from(ConfigRecord {
            resource_type: kind.0,
            resource_name: Str::from(resource),
            name: Str::from(name),
            value: Some(Str::from(value)),
            ..ConfigRecord::default()
        })
    });
    let records = Vec::from_iter(records);
    Image::default().apply(&records, 1, 1).unwrap().0
}

#[test]
fn a_group_config_has_the_default_of_its_broker_config() {
    for def in GROUP_CONFIGS {
        for synonym in def.synonyms {
            let broker = config::find(BROKER_CONFIGS, synonym.name).unwrap();
            assert_eq!(broker.default, def.default, "{}", def.name);
        }
    }
    assert_eq!(GroupDefaults::default().warnings(), []);
}

#[test]
fn every_config_changes_the_defaults_or_the_settings() {
    let shown = |defaults: GroupDefaults, image: &Image| {
        let consumer = defaults.consumer_settings(image, "g");
        let streams = defaults.streams_settings(image, "g");
        let share = defaults.share_settings(image, "g");
        let values = BrokerValues::new(|_| None);
        format!(
            "{:?}",
            (
                consumer,
                streams,
                share,
                GroupDefaults { values, ..defaults }
            )
        )
    };
    let unchanged = shown(defaults(&[]), &Image::default());
    let others = "1 3 6 1500 3000 7000 50000 range upgrade classic earliest read_committed false";
    for def in BROKER_CONFIGS {
        let changed = |value| shown(defaults(&[(def.name, value)]), &Image::default()) != unchanged;
        assert!(others.split(' ').any(changed), "{}", def.name);
    }
    for def in GROUP_CONFIGS {
        let with = |value| image(&[(ResourceType::GROUP, "g", def.name, value)]);
        let changed = |value| shown(defaults(&[]), &with(value)) != unchanged;
        assert!(others.split(' ').any(changed), "{}", def.name);
    }
}

#[test]
fn the_group_wins_over_the_broker_the_cluster_and_the_file() {
    let key = "group.share.assignment.interval.ms";
    let defaults = defaults(&[(key, "1")]);
    let layers = [
        (ResourceType::BROKER, "2", key, "9"),
        (ResourceType::BROKER, "", key, "2"),
        (ResourceType::BROKER, "1", key, "3"),
        (
            ResourceType::GROUP,
            "g",
            "share.assignment.interval.ms",
            "4",
        ),
    ];
    for count in 1..=4 {
        let settings = defaults.share_settings(&image(&layers[..count]), "g");
        assert_eq!(settings.assignment_interval_ms, count as i32);
    }
}

#[test]
fn a_stored_value_is_clamped_to_the_current_limits() {
    let image = image(&[
        (
            ResourceType::GROUP,
            "g",
            "streams.num.standby.replicas",
            "2",
        ),
        (ResourceType::GROUP, "g", "streams.session.timeout.ms", "1"),
    ]);
    let defaults = defaults(&[("group.streams.max.standby.replicas", "1")]);
    let settings = defaults.streams_settings(&image, "g");
    assert_eq!(settings.num_standby_replicas, 1);
    assert_eq!(settings.session_timeout_ms, 45_000);
}

#[test]
fn the_session_timeout_must_exceed_the_heartbeat_interval() {
    let defaults = defaults(&[("group.consumer.min.session.timeout.ms", "1")]);
    let check = |value: &str| {
        let configs = [(Str::from("consumer.session.timeout.ms"), Str::from(value))];
        defaults.validate(&configs.into()).is_ok()
    };
    assert_eq!(["5000", "5001", "60001"].map(check), [false, true, false]);
}

#[test]
fn values_that_kafka_rejects_at_startup_are_warnings() {
    let defaults = defaults(&[
        ("group.consumer.assignors", "com.example.Custom,range"),
        ("group.consumer.migration.policy", "sideways"),
        ("group.share.session.timeout.ms", "10"),
    ]);
    assert_eq!(defaults.warnings().len(), 4);
    assert_eq!(defaults.consumer.assignors, [ConsumerAssignor::Range]);
    assert_eq!(defaults.share.settings.session_timeout_ms, 10);
}
