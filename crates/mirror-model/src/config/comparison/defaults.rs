//! Compares the configs that a topic gets from its brokers if it is created after a move.

use tarn_metadata::config::{BrokerSynonym, topic};

use super::{
    COMPARED_TOPIC_CONFIGS, Difference, EffectiveConfigs, POLICY, TIMESTAMP_DIFFERENCE,
    compare_topic,
};

/// Kafka 4.0 has removed it, so Tarn's table of topic configs does not have it.
const BROKER_TIMESTAMP_DIFFERENCE: &[BrokerSynonym] = &[BrokerSynonym::same(
    "log.message.timestamp.difference.max.ms",
)];

/// The broker configs that decide the default of a topic config. The first that is set applies.
pub fn broker_synonyms(name: &str) -> &'static [BrokerSynonym] {
    match name {
        TIMESTAMP_DIFFERENCE => BROKER_TIMESTAMP_DIFFERENCE,
        _ => topic::find(name).map_or(&[], |def| def.synonyms),
    }
}

/// The broker configs that [`topic_defaults`] reads.
pub fn default_broker_configs() -> impl Iterator<Item = &'static str> {
    let synonyms = COMPARED_TOPIC_CONFIGS.iter().copied();
    synonyms.flat_map(broker_synonyms).map(|it| it.name)
}

/// The values that a broker with these configs gives to the compared configs of a new topic.
pub fn topic_defaults(broker: &EffectiveConfigs) -> impl Iterator<Item = (&'static str, String)> {
    COMPARED_TOPIC_CONFIGS.iter().filter_map(|&name| {
        broker_synonyms(name).iter().find_map(|synonym| {
            let value = broker.get(synonym.name).filter(|value| !value.is_empty())?;
            Some((name, synonym.to_topic_value(value)))
        })
    })
}

/// The known differences between two clusters' defaults of topic configs, the most harmful first.
/// They cover a new topic that sets nothing, and one that only asks for compaction.
pub fn compare_defaults(from: &EffectiveConfigs, to: &EffectiveConfigs) -> Vec<Difference> {
    let [from_table, to_table] = [from, to].map(|defaults| {
        let mut table = defaults.clone();
        table.set(POLICY, "compact");
        table
    });
    let mut differences = compare_topic(from, to);
    differences.extend(compare_topic(&from_table, &to_table));
    differences.retain(Difference::is_known);
    differences.sort();
    differences.dedup();
    differences
}

#[cfg(test)]
mod tests {
    use super::super::Effect::{DeletesByTime, DropsTombstonesEarlier, RejectsWrites};
    use super::*;

    fn defaults(set: &[(&str, &str)]) -> EffectiveConfigs {
        let broker = [
            ("log.cleanup.policy", "delete"),
            ("log.cleaner.delete.retention.ms", "86400000"),
            ("log.retention.hours", "168"),
            ("log.retention.ms", ""),
            ("message.max.bytes", "1048588"),
        ];
        topic_defaults(&broker.iter().chain(set).copied().collect()).collect()
    }

    #[test]
    fn a_default_that_would_harm_a_new_topic_is_a_difference() {
        let retention = Some(("retention.ms", DeletesByTime));
        for (at_source, expected) in [
            (("log.retention.hours", "168"), None),
            (("log.retention.ms", "604800000"), None),
            (("log.retention.hours", "-1"), retention),
            (("log.retention.minutes", "10081"), retention),
            (
                ("message.max.bytes", "50000000"),
                Some(("max.message.bytes", RejectsWrites)),
            ),
            (
                ("log.cleaner.delete.retention.ms", "86400001"),
                Some(("delete.retention.ms", DropsTombstonesEarlier)),
            ),
        ] {
            let found = compare_defaults(&defaults(&[at_source]), &defaults(&[]));
            let found = Vec::from_iter(found.iter().map(|it| (it.name, it.effect)));
            assert_eq!(found, Vec::from_iter(expected), "{at_source:?}");
        }
    }

    #[test]
    fn an_unknown_default_is_no_difference() {
        let unknown = EffectiveConfigs::default();
        assert_eq!(compare_defaults(&unknown, &defaults(&[])), []);
    }
}
