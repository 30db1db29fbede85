//! Decides how a missing topic is created, from the source's own definition of it, and states that
//! for a plan. Pure.
//!
//! The definition gives way only where the topic could not take the records otherwise, where the
//! target lacks the brokers or the tiered storage, or where a config was changed on Tarn. The plan
//! names each such value.

use tarn_client::text_cut;
use tarn_mirror_model::config::comparison::{Effect, compare_topic};
use tarn_mirror_model::config::exclusions::{Exclusions, MIN_ISR, is_tiering_config};
use tarn_mirror_model::topic_definition::TopicDefinition;
use tarn_wire::Str;

use super::configs::{self, TopicConfigs, is_same_value};

const TIERING: &str = "remote.storage.enable";
/// They reject a record for its age, and the copied records are older than when they were written.
const AGE_LIMITS: [&str; 2] = [
    "message.timestamp.before.max.ms",
    "message.timestamp.difference.max.ms",
];
/// A plan shows these even if the topic inherits them.
const ALWAYS_SHOWN: [&str; 4] = ["cleanup.policy", MIN_ISR, "retention.bytes", "retention.ms"];

/// What to do if the target cannot hold a topic as it was defined.
pub(super) const CREATE_IT_YOURSELF: &str = "To use other values, create the topic yourself with \
    the same number of partitions, and run the command again";

/// The warning for mirrored topics that are created without a definition.
pub(crate) fn unknown_definition(topics: &str) -> String {
    format!(
        "The source's own definition is unknown for: {topics}. Tarn remembers it from format level \
         6, if the mirror has DESCRIBE_CONFIGS on the topic. The values in the plan come from \
         Tarn's copy and the target's defaults instead, so the replication factor, \
         min.insync.replicas, tiering and the configs that the mirror excludes can differ from the \
         original"
    )
}

/// The warning for topics for which [`is_weaker`] holds.
pub(super) fn weaker_topics(topics: &str) -> String {
    format!(
        "the target has too few running brokers or does not accept tiered storage, so these topics \
         are created less durable than their originals, or untiered: {topics}. A topic that you \
         create first, with the same number of partitions, keeps the values that you give it"
    )
}

/// The configs of a definition, as far as a copy can write to a topic that has them.
pub(crate) fn configs_of(definition: &TopicDefinition) -> TopicConfigs {
    let mut configs = TopicConfigs::default();
    let replicas = definition.replication_factor;
    for (name, value) in definition.inherited.iter().chain(&definition.set) {
        let is_set = definition.set.contains_key(name);
        let is_unreachable =
            *name == *MIN_ISR && value.parse::<i16>().is_ok_and(|min_isr| min_isr > replicas);
        if AGE_LIMITS.contains(&name.as_str()) {
            configs.insert(name, &Str::from(i64::MAX.to_string()), false);
        } else if is_unreachable {
            configs.insert(name, &Str::from(replicas.to_string()), is_set);
        } else {
            configs.insert(name, value, is_set);
        }
    }
    configs
}

/// The effective configs of the new topic, given the target's `defaults` if they are known.
/// `copied` are the configs of the topic whose records it gets.
pub(super) fn configs_for(
    definition: &TopicDefinition,
    copied: &TopicConfigs,
    exclusions: &Exclusions,
    defaults: Option<TopicConfigs>,
) -> TopicConfigs {
    let is_synced = |name: &str| !configs::is_local(name) && exclusions.reason(name, &[]).is_none();
    let are_defaults_known = defaults.is_some();
    let mut created = defaults.unwrap_or_default();
    let mut wanted = configs_of(definition);
    for (name, value) in copied.overrides() {
        let equals = |other: Option<&str>| other.is_some_and(|it| is_same_value(&value, it));
        // The mirror also sets what the original inherits, and the target may inherit it as well.
        let is_inherited = equals(wanted.get(&name)) && equals(created.get(&name));
        if is_synced(&name) && !is_inherited {
            wanted.insert(&name, &value, true);
        }
    }
    for (name, value) in wanted.overrides() {
        if !are_defaults_known || created.get(&name).is_some() {
            created.insert(&name, &value, true);
        }
    }
    configs::override_harmful(&mut created, &wanted, |_| true);
    for difference in compare_topic(&wanted.effective(), &created.effective()) {
        if difference.effect == Effect::LessDurable
            && let Some(value) = difference.from
        {
            created.insert(&Str::from(difference.name), &Str::from(value), true);
        }
    }
    let follows_copy = |name: &str| is_synced(name) || definition.get(name).is_none();
    configs::override_harmful(&mut created, copied, follows_copy);
    created
}

/// Adapts `created` to a target with this many running `brokers`, and returns the replication
/// factor.
pub(super) fn fit(definition: &TopicDefinition, created: &mut TopicConfigs, brokers: usize) -> i16 {
    let brokers = i16::try_from(brokers.max(1)).unwrap_or(i16::MAX);
    let replicas = definition.replication_factor.min(brokers);
    let number = |value: Option<&str>| value.and_then(|it| it.parse::<i16>().ok());
    let capped = match number(created.get(MIN_ISR)) {
        Some(min_isr) => (min_isr > replicas).then_some(replicas),
        // The target's default is unknown, and could exceed the replicas.
        None => (replicas < definition.replication_factor)
            .then(|| number(definition.get(MIN_ISR)).unwrap_or(1).min(replicas)),
    };
    if let Some(min_isr) = capped {
        created.insert(&Str::from(MIN_ISR), &Str::from(min_isr.to_string()), true);
    }
    if loses_tiering(definition, created) {
        created.remove_tiering();
    }
    replicas
}

fn loses_tiering(definition: &TopicDefinition, created: &TopicConfigs) -> bool {
    let is_true = |value: Option<&str>| value.is_some_and(|it| is_same_value(it, "true"));
    is_true(definition.get(TIERING)) && !is_true(created.get(TIERING))
}

/// Whether the new topic has fewer `replicas` than the original, or lacks its tiering.
pub(super) fn is_weaker(
    definition: &TopicDefinition,
    replicas: i16,
    created: &TopicConfigs,
) -> bool {
    replicas < definition.replication_factor || loses_tiering(definition, created)
}

fn pair(name: &str, value: &str) -> String {
    format!("{}={}", text_cut(name), text_cut(value))
}

/// Completes "create it with". A `replication_factor` of -1 is the controller's default.
pub(super) fn values(
    replication_factor: i16,
    created: &TopicConfigs,
    definition: Option<&TopicDefinition>,
) -> String {
    let replicas = match replication_factor {
        ..=0 => "the default replication factor".to_owned(),
        factor => format!("a replication factor of {factor}"),
    };
    let mut set = Vec::new();
    for (name, value) in created.overrides() {
        set.push(pair(&name, &value));
    }
    let mut sentences = vec![match set.is_empty() {
        true => format!("{replicas} and no configs of its own"),
        false => format!("{replicas} and {}", set.join(", ")),
    }];
    let mut inherited = Vec::new();
    for name in ALWAYS_SHOWN {
        let value = created.get(name).filter(|_| !created.is_set(name));
        inherited.extend(value.map(|value| pair(name, value)));
    }
    if !inherited.is_empty() {
        sentences.push(format!("It inherits {}", inherited.join(", ")));
    }
    match definition {
        Some(definition) => {
            sentences.push("The values come from the source's own definition".to_owned());
            sentences.extend(deviations(definition, replication_factor, created));
        }
        None => sentences.push("The values come from the topic on Tarn".to_owned()),
    }
    sentences.join(". ")
}

/// One sentence for each value of the definition that the new topic does not get.
fn deviations(definition: &TopicDefinition, replicas: i16, created: &TopicConfigs) -> Vec<String> {
    let mut sentences = Vec::new();
    let factor = definition.replication_factor;
    if replicas < factor {
        sentences.push(format!(
            "The original had a replication factor of {factor}, which exceeds the target's running \
             brokers"
        ));
    }
    for (name, value) in definition.set.iter().chain(&definition.inherited) {
        let reason = match created.get(name) {
            Some(new) if is_same_value(new, value) => continue,
            None if !definition.set.contains_key(name) => continue,
            _ if AGE_LIMITS.contains(&name.as_str()) => {
                "which could reject the copied records, so set it once the copy is complete"
            }
            None if is_tiering_config(name) => {
                "which the target does not accept, so it is left out"
            }
            None => "which the target does not know, so it is left out",
            Some(_) if *name == *MIN_ISR && value.parse::<i16>().is_ok_and(|it| it > replicas) => {
                "which exceeds the replication factor"
            }
            Some(_) if !created.is_set(name) || *name == *MIN_ISR => {
                "but the target has another default"
            }
            Some(_) => "but the topic on Tarn has another value",
        };
        sentences.push(format!("The original had {}, {reason}", pair(name, value)));
    }
    sentences
}

/// What a recreated topic with these `replicas` and `configs` lacks, and no copy gives to it.
/// Changing these values can stop the topic's producers, or move its data.
pub(super) fn shortcomings(
    definition: &TopicDefinition,
    replicas: usize,
    configs: &TopicConfigs,
) -> Vec<String> {
    let mut lacking = Vec::new();
    let factor = definition.replication_factor;
    if replicas < factor as usize {
        lacking.push(format!("a replication factor of {factor}"));
    }
    for (name, value) in &definition.set {
        let differs = configs
            .get(name)
            .is_some_and(|it| !is_same_value(it, value));
        if (*name == *MIN_ISR || is_tiering_config(name)) && differs && !configs.is_set(name) {
            lacking.push(pair(name, value));
        }
    }
    lacking
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::config::MirrorConfig;

    use super::*;

    const DEFAULTS: &str = "cleanup.policy=delete retention.ms=700 retention.bytes=-1 \
        max.message.bytes=1000 segment.bytes=9000 segment.ms=5 min.insync.replicas=1 \
        message.timestamp.type=CreateTime message.timestamp.after.max.ms=9 \
        message.timestamp.before.max.ms=9223372036854775807 remote.storage.enable=false \
        local.retention.ms=-2 unclean.leader.election.enable=false";

    /// A name that starts with `!` is set on the topic.
    fn entries(changes: &str) -> Vec<(Str, Str, bool)> {
        let mut entries = Vec::new();
        for entry in format!("{DEFAULTS} {changes}").split_whitespace() {
            let (name, value) = entry.split_once('=').unwrap();
            let is_set = name.starts_with('!');
            let name = Str::from(name.trim_start_matches('!'));
            entries.push((name, Str::from(value), is_set));
        }
        entries
    }

    fn topic(changes: &str) -> TopicConfigs {
        let mut configs = TopicConfigs::default();
        for (name, value, is_set) in entries(changes) {
            configs.insert(&name, &value, is_set);
        }
        configs
    }

    /// A topic with two replicas.
    fn original(changes: &str) -> TopicDefinition {
        let mut definition = TopicDefinition {
            partitions: 1,
            replication_factor: 2,
            ..TopicDefinition::default()
        };
        for (name, value, is_set) in entries(changes) {
            if is_set {
                definition.inherited.remove(&name);
                definition.set.insert(name, value);
            } else {
                definition.inherited.insert(name, value);
            }
        }
        definition
    }

    /// The mirror also excludes `retention.bytes`.
    fn create(at_source: &str, on_tarn: &str, defaults: &str) -> TopicConfigs {
        let config = MirrorConfig::new([("mirror.topic.properties.exclude", "retention.bytes")]);
        let exclusions = Exclusions::of(&config).unwrap();
        let defaults = Some(topic(defaults));
        configs_for(&original(at_source), &topic(on_tarn), &exclusions, defaults)
    }

    fn overrides(configs: &TopicConfigs) -> String {
        let entries = configs.overrides().into_iter();
        Vec::from_iter(entries.map(|(name, value)| format!("{name}={value}"))).join(" ")
    }

    #[test]
    fn a_topic_gets_the_sources_configs_and_not_the_standbys() {
        let min_isr = "min.insync.replicas=2";
        let tiered = "!local.retention.ms=7 !remote.storage.enable=true";
        for (at_source, on_tarn, defaults, expected) in [
            ("", "", "", ""),
            ("!min.insync.replicas=2", "", "", min_isr),
            ("!min.insync.replicas=3", "", "", min_isr),
            (min_isr, "!min.insync.replicas=2", min_isr, ""),
            (min_isr, "", "", min_isr),
            ("", "!min.insync.replicas=2", "", ""),
            (
                tiered,
                "",
                "",
                "local.retention.ms=7 remote.storage.enable=true",
            ),
            ("", tiered, "", ""),
            (
                "!retention.bytes=5",
                "!retention.bytes=-1",
                "",
                "retention.bytes=5",
            ),
            ("", "!retention.bytes=5", "", ""),
            // The mirror has set what the original inherits.
            ("retention.ms=9", "!retention.ms=9", "retention.ms=9", ""),
            ("retention.ms=9", "!retention.ms=9", "", "retention.ms=9"),
            // A default has changed.
            ("", "", "retention.ms=9", "retention.ms=700"),
            ("", "", "retention.ms=-1", ""),
            // The topic was changed on Tarn after a failover.
            ("!segment.ms=6", "!segment.ms=7", "", "segment.ms=7"),
            ("!retention.ms=9", "", "", "retention.ms=700"),
            // The topic would reject the records.
            ("!message.timestamp.before.max.ms=9", "", "", ""),
            ("!vendor.rule=1", "", "", ""),
        ] {
            let found = overrides(&create(at_source, on_tarn, defaults));
            assert_eq!(found, expected, "{at_source}; {on_tarn}; {defaults}");
        }
    }

    #[test]
    fn a_plan_has_every_value_and_each_deviation_from_the_definition() {
        let at_source = "!min.insync.replicas=2 !message.timestamp.before.max.ms=9 !vendor.rule=1 \
            !segment.ms=6";
        let created = create(at_source, "!segment.ms=7", "retention.ms=-1");
        let expected = [
            "a replication factor of 2 and min.insync.replicas=2, segment.ms=7",
            "It inherits cleanup.policy=delete, retention.bytes=-1, retention.ms=-1",
            "The values come from the source's own definition",
            "The original had message.timestamp.before.max.ms=9, which could reject the copied \
             records, so set it once the copy is complete",
            "The original had segment.ms=6, but the topic on Tarn has another value",
            "The original had vendor.rule=1, which the target does not know, so it is left out",
            "The original had retention.ms=700, but the target has another default",
        ];
        let found = values(2, &created, Some(&original(at_source)));
        assert_eq!(found, expected.join(". "));
        assert_eq!(
            values(-1, &TopicConfigs::default(), None),
            "the default replication factor and no configs of its own. The values come from the \
             topic on Tarn"
        );
    }

    #[test]
    fn a_topic_gets_no_more_replicas_than_the_target_has_brokers() {
        let (one, two) = ("min.insync.replicas=1", "min.insync.replicas=2");
        for (at_source, defaults, brokers, replicas, expected) in [
            ("!min.insync.replicas=2", "", 3, 2, two),
            ("!min.insync.replicas=2", "", 1, 1, one),
            (two, two, 1, 1, one),
            ("", two, 1, 1, one),
            ("", "min.insync.replicas=3", 2, 2, two),
            ("", "", 1, 1, ""),
        ] {
            let definition = original(at_source);
            let mut created = create(at_source, "", defaults);
            assert_eq!(fit(&definition, &mut created, brokers), replicas);
            assert_eq!(overrides(&created), expected, "{at_source}; {defaults}");
            assert_eq!(is_weaker(&definition, replicas, &created), brokers == 1);
        }
    }

    #[test]
    fn a_plan_names_what_a_smaller_target_without_tiering_leaves_out() {
        let at_source = "!min.insync.replicas=2 !local.retention.ms=7 !remote.storage.enable=true";
        let definition = original(at_source);
        let mut created = create(at_source, "", "");
        assert_eq!(fit(&definition, &mut created, 2), 2);
        assert!(created.sets_tiering() && !is_weaker(&definition, 2, &created));

        // The target knows only the dependent config.
        let mut created = TopicConfigs::default();
        created.insert(&Str::from("local.retention.ms"), &Str::from("7"), true);
        assert_eq!(fit(&definition, &mut created, 1), 1);
        assert!(is_weaker(&definition, 2, &created));
        let expected = [
            "a replication factor of 1 and min.insync.replicas=1",
            "The values come from the source's own definition",
            "The original had a replication factor of 2, which exceeds the target's running \
             brokers",
            "The original had local.retention.ms=7, which the target does not accept, so it is \
             left out",
            "The original had min.insync.replicas=2, which exceeds the replication factor",
            "The original had remote.storage.enable=true, which the target does not accept, so it \
             is left out",
        ];
        assert_eq!(values(1, &created, Some(&definition)), expected.join(". "));
    }

    #[test]
    fn a_recreated_topic_that_is_less_durable_is_named() {
        let definition = original("!min.insync.replicas=2 !segment.ms=6");
        let lacking = shortcomings(&definition, 1, &topic(""));
        assert_eq!(
            lacking,
            ["a replication factor of 2", "min.insync.replicas=2"]
        );
        for configs in ["min.insync.replicas=2", "!min.insync.replicas=1"] {
            assert_eq!(shortcomings(&definition, 2, &topic(configs)), [""; 0]);
        }
    }
}
