//! Which topics and topic configs of the source are deliberately not copied.

use std::sync::Arc;

use tarn_types::topics::is_internal;

use super::keys::EXCLUDED_PROPERTIES;
use super::patterns::{PatternError, Patterns};
use super::{MirrorConfig, PROPERTIES_EXCLUDE};

/// The mirror config that includes [`MIN_ISR`], also where the source's brokers decide it.
pub const MIN_ISR_SYNC: &str = "mirror.min.isr.sync.enable";
/// The topic config. The KIP's default list excludes it, and [`MIN_ISR_SYNC`] overrides that list.
pub const MIN_ISR: &str = "min.insync.replicas";

const TIERING: [&str; 4] = [
    "remote.",
    "local.retention.",
    "retention.local.",
    "initial.retention.local.",
];

/// Whether the default of `mirror.topics.exclude` matches the topic, although it is not a broker's
/// own. An application may need such a topic.
pub fn is_excluded_by_default(topic: &str) -> bool {
    topic.starts_with("__") && !is_internal(topic) && topic != "__remote_log_metadata"
}

/// Whether a topic config is about tiered storage, which each cluster configures for itself.
pub fn is_tiering_config(key: &str) -> bool {
    TIERING.iter().any(|it| key.starts_with(it))
}

/// Prefixes of configs that cannot have an effect on Tarn, with the reason.
const INAPPLICABLE: [(&[&str], &str); 3] = [
    (&TIERING, "each cluster has its own tiered storage"),
    (
        &[
            "automq.",
            "confluent.",
            "diskless.",
            "redpanda.",
            "warpstream.",
            "write.caching",
        ],
        "it is a vendor's extension",
    ),
    (
        &["message.downconversion.enable", "message.format.version"],
        "Kafka 4.0 removed it",
    ),
];

/// What [`MIN_ISR_SYNC`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MinIsrSync {
    /// Only the two lists decide, and the default of the source's brokers is not copied.
    Off,
    /// The value is limited, so that the copy accepts writes with a broker down.
    WithSpareReplica,
    /// The operator has set the config, and so accepts the source's value whatever it is.
    Exact,
}

/// `mirror.topic.properties.exclude` and `mirror.topic.properties.include` of one mirror.
pub struct Exclusions {
    exclude: Arc<Patterns>,
    include: Vec<String>,
    min_isr: MinIsrSync,
}

impl Exclusions {
    /// The exclusions of a mirror.
    pub fn of(config: &MirrorConfig) -> Result<Exclusions, PatternError> {
        let exclude = config.excluded_properties()?;
        let mut include = config.list("mirror.topic.properties.include");
        let is_listed = include.iter().any(|key| key == MIN_ISR)
            || (config.is_set(PROPERTIES_EXCLUDE) && exclude.matches(MIN_ISR));
        let min_isr = match (config.flag(MIN_ISR_SYNC), config.is_set(MIN_ISR_SYNC)) {
            (true, true) => MinIsrSync::Exact,
            // A default gives way to what the operator has written.
            (true, false) if !is_listed => MinIsrSync::WithSpareReplica,
            _ => MinIsrSync::Off,
        };
        if min_isr != MinIsrSync::Off {
            include.push(MIN_ISR.to_owned());
        }
        Ok(Exclusions {
            exclude,
            include,
            min_isr,
        })
    }

    /// How [`MIN_ISR`] is synced.
    pub fn min_isr(&self) -> MinIsrSync {
        self.min_isr
    }

    /// Why `key` is not copied to a topic to which the mirror already copies the keys `synced`.
    ///
    /// The exclude list adds to its default. In earlier releases it replaced the default, and an
    /// upgrade must not remove a config that was copied that way.
    pub fn reason(&self, key: &str, synced: &[String]) -> Option<&'static str> {
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|it| key.starts_with(it));
        if let Some((_, reason)) = INAPPLICABLE.iter().find(|(it, _)| has_prefix(it)) {
            return Some(reason);
        }
        let is_in = |keys: &[String]| keys.iter().any(|it| it == key);
        if is_in(&self.include) {
            return None;
        }
        if self.exclude.matches(key) {
            return Some("it is in mirror.topic.properties.exclude");
        }
        (EXCLUDED_PROPERTIES.split(',').any(|it| it == key) && !is_in(synced))
            .then_some("it is excluded by default; mirror.topic.properties.include copies it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_that_is_already_copied_stays_until_the_list_names_it() {
        let key = "unclean.leader.election.enable";
        let is_excluded = |list, synced: &[String]| {
            let config = MirrorConfig::new([("mirror.topic.properties.exclude", list)]);
            Exclusions::of(&config)
                .unwrap()
                .reason(key, synced)
                .is_some()
        };
        assert!(is_excluded("flush.ms", &[]));
        assert!(!is_excluded("flush.ms", &[key.to_owned()]));
        assert!(is_excluded("unclean.*", &[key.to_owned()]));
    }

    #[test]
    fn min_isr_is_synced_with_a_spare_replica_unless_the_operator_has_chosen() {
        use MinIsrSync::{Exact, Off, WithSpareReplica};
        const INCLUDE: &str = "mirror.topic.properties.include";
        let (excluded, exact) = ((PROPERTIES_EXCLUDE, "min.*"), (MIN_ISR_SYNC, "true"));
        for (configs, sync, is_copied) in [
            (vec![], WithSpareReplica, true),
            (vec![(PROPERTIES_EXCLUDE, "a")], WithSpareReplica, true),
            (vec![excluded], Off, false),
            (vec![(INCLUDE, MIN_ISR)], Off, true),
            (vec![(MIN_ISR_SYNC, "false")], Off, false),
            (vec![exact], Exact, true),
            (vec![exact, excluded], Exact, true),
        ] {
            let exclusions = Exclusions::of(&MirrorConfig::new(configs.clone())).unwrap();
            let found = (exclusions.min_isr(), exclusions.reason(MIN_ISR, &[]));
            assert_eq!(
                (found.0, found.1.is_none()),
                (sync, is_copied),
                "{configs:?}"
            );
        }
    }
}
