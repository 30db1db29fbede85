//! The comparison of effective topic configs.

use super::Effect::*;
use super::*;

type Entries<'a> = &'a [(&'a str, &'a str)];

const MAX: &str = "9223372036854775807";
const DEFAULTS: Entries<'static> = &[
    (POLICY, "delete"),
    ("delete.retention.ms", "86400000"),
    (MESSAGE_BYTES, "1048588"),
    (TIMESTAMP_AFTER, "3600000"),
    (TIMESTAMP_BEFORE, MAX),
    (TIMESTAMP_TYPE, "CreateTime"),
    ("min.compaction.lag.ms", "0"),
    ("min.insync.replicas", "1"),
    ("retention.bytes", "-1"),
    ("retention.ms", "604800000"),
    (SEGMENT_BYTES, "1073741824"),
    ("unclean.leader.election.enable", "false"),
];

fn configs(set: Entries<'_>) -> EffectiveConfigs {
    DEFAULTS.iter().chain(set).copied().collect()
}

fn effects(from: Entries<'_>, to: Entries<'_>) -> Vec<(&'static str, Effect)> {
    let differences = compare_topic(&configs(from), &configs(to));
    assert!(differences.iter().all(Difference::is_known));
    let effect = |difference: Difference| (difference.name, difference.effect);
    differences.into_iter().map(effect).collect()
}

#[test]
fn retention_is_compared_by_its_effect() {
    let (forever, compact) = (("retention.ms", "-1"), (POLICY, "compact"));
    assert_eq!(effects(&[], &[]), []);
    assert_eq!(effects(&[forever], &[]), [(forever.0, DeletesByTime)]);
    assert_eq!(effects(&[], &[forever]), [(forever.0, KeepsLonger)]);
    let size = ("retention.bytes", "1000");
    assert_eq!(effects(&[], &[size]), [(size.0, DeletesBySize)]);
    assert_eq!(effects(&[compact, forever], &[compact, size]), []);
    assert_eq!(effects(&[compact], &[])[0], (POLICY, DeletesByTime));
    assert_eq!(effects(&[(POLICY, "")], &[]), [(POLICY, DeletesByTime)]);
    assert_eq!(effects(&[compact], &[forever]), [(POLICY, KeepsLonger)]);
}

#[test]
fn compaction_is_compared_only_where_it_runs() {
    let both = (POLICY, "compact,delete");
    assert_eq!(effects(&[], &[both]), [(POLICY, Compacts)]);
    assert_eq!(effects(&[both], &[(POLICY, "delete, compact")]), []);
    let lag = ("min.compaction.lag.ms", "5");
    let tombstones = ("delete.retention.ms", "5");
    assert_eq!(effects(&[lag], &[tombstones]), []);
    assert_eq!(
        effects(&[both, lag], &[both, tombstones]),
        [
            (lag.0, CompactsEarlier),
            (tombstones.0, DropsTombstonesEarlier)
        ]
    );
}

#[test]
fn lower_limits_reject_writes() {
    let large = (MESSAGE_BYTES, "9000000");
    assert_eq!(effects(&[large], &[]), [(MESSAGE_BYTES, RejectsWrites)]);
    assert_eq!(effects(&[], &[large]), []);
    let segment = (SEGMENT_BYTES, "2000000");
    assert_eq!(effects(&[], &[segment]), []);
    assert_eq!(
        effects(&[large], &[large, segment]),
        [(SEGMENT_BYTES, RejectsWrites)]
    );
    let ahead = (TIMESTAMP_AFTER, "86400000");
    assert_eq!(effects(&[ahead], &[]), [(TIMESTAMP_AFTER, RejectsWrites)]);
    let append_time = (TIMESTAMP_TYPE, "LogAppendTime");
    assert_eq!(effects(&[ahead, append_time], &[append_time]), []);
}

#[test]
fn the_older_timestamp_limit_applies_to_a_direction_without_its_own() {
    let older = (TIMESTAMP_DIFFERENCE, "60000");
    let kafka_2 = EffectiveConfigs::from_iter([older]);
    assert_eq!(kafka_2.get(TIMESTAMP_AFTER), Some("60000"));
    assert_eq!(effects(&[], &[older]), [(TIMESTAMP_BEFORE, RejectsWrites)]);
}

#[test]
fn weaker_replication_settings_are_less_durable() {
    let two = ("min.insync.replicas", "2");
    let unclean = ("unclean.leader.election.enable", "true");
    assert_eq!(
        effects(&[two], &[unclean]),
        [(two.0, LessDurable), (unclean.0, LessDurable)]
    );
    assert_eq!(effects(&[], &[two]), [(two.0, Other)]);
}

#[test]
fn an_unknown_value_is_reported_unless_nothing_can_be_lost() {
    let removals = |from: &EffectiveConfigs, to: Entries<'_>| {
        let mut differences = compare_topic(from, &configs(to));
        differences.retain(|difference| difference.effect.removes_records());
        assert!(!differences.iter().any(Difference::is_known));
        Vec::from_iter(differences.iter().map(|difference| difference.name))
    };
    let unknown = EffectiveConfigs::default();
    assert_eq!(removals(&unknown, &[]), [POLICY, "retention.ms"]);
    assert!(removals(&unknown, &[("retention.ms", "-1")]).is_empty());
    let invalid = configs(&[("retention.ms", "long")]);
    assert_eq!(removals(&invalid, &[]), ["retention.ms"]);
}

#[test]
fn a_difference_is_a_sentence() {
    let mut found = compare_topic(&configs(&[("retention.ms", "-1")]), &configs(&[])).remove(0);
    assert_eq!(
        found.display("Tarn", "Kafka").to_string(),
        "retention.ms is -1 on Tarn and 604800000 on Kafka, so Kafka will delete records at a \
         lower age"
    );
    found.from = None;
    assert_eq!(
        found.display("Tarn", "Kafka").to_string(),
        "retention.ms is unknown on Tarn and 604800000 on Kafka, so Kafka may delete records at a \
         lower age"
    );
}

#[test]
fn only_an_unlimited_timestamp_of_an_older_release_is_its_default() {
    let is_default = |set| configs(set).has_older_default(TIMESTAMP_AFTER);
    assert!(is_default(&[
        (TIMESTAMP_AFTER, MAX),
        (TIMESTAMP_DIFFERENCE, MAX)
    ]));
    assert!(!is_default(&[(TIMESTAMP_AFTER, MAX)]));
    assert!(!is_default(&[
        (TIMESTAMP_AFTER, "86400000"),
        (TIMESTAMP_DIFFERENCE, MAX)
    ]));
}

#[test]
fn a_broker_config_is_harmful_in_one_direction() {
    let effect = |name: &str, from: &str, to: &str| {
        let [from, to] = [from, to].map(|value| EffectiveConfigs::from_iter([(name, value)]));
        assert_eq!(compare_broker(&from, &from), []);
        assert_eq!(compare_broker(&EffectiveConfigs::default(), &to), []);
        compare_broker(&from, &to)[0].effect
    };
    for (name, from, to, harm) in [
        (
            "transaction.max.timeout.ms",
            "3600000",
            "900000",
            RejectsClients,
        ),
        (
            "group.min.session.timeout.ms",
            "100",
            "6000",
            RejectsClients,
        ),
        (
            "offsets.retention.minutes",
            "20000",
            "10080",
            ExpiresStateEarlier,
        ),
        ("auto.create.topics.enable", "true", "false", LacksFeature),
        ("log.cleaner.enable", "false", "true", CompactsEarlier),
    ] {
        assert_eq!(
            [effect(name, from, to), effect(name, to, from)],
            [harm, Other]
        );
    }
}

/// The sync reads only the compared configs from the source.
#[test]
fn every_carried_config_is_compared() {
    for name in crate::config::CARRIED {
        assert!(COMPARED_TOPIC_CONFIGS.contains(name), "{name}");
    }
}
