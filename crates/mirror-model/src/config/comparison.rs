//! Compares the effective configs of a topic on two clusters: the one that applications move
//! *from*, and the one that they move *to*. The same rules serve a failover and a failback.

mod broker;
mod defaults;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

pub use self::broker::{compare_broker, compared_broker_configs};
pub use self::defaults::{
    broker_synonyms, compare_defaults, default_broker_configs, topic_defaults,
};

const POLICY: &str = "cleanup.policy";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
/// Limits both directions before Kafka 4.0, unless the config of a direction is set.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const MESSAGE_BYTES: &str = "max.message.bytes";
const SEGMENT_BYTES: &str = "segment.bytes";
const UNLIMITED: i64 = i64::MAX;

/// The topic configs that [`compare_topic`] reads.
pub const COMPARED_TOPIC_CONFIGS: &[&str] = &[
    POLICY,
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    MESSAGE_BYTES,
    TIMESTAMP_AFTER,
    TIMESTAMP_BEFORE,
    TIMESTAMP_DIFFERENCE,
    TIMESTAMP_TYPE,
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
    SEGMENT_BYTES,
    "unclean.leader.election.enable",
];

/// A value of the source as Tarn writes it. Redpanda keeps tombstones for ever with -1, which is
/// outside Kafka's range for that config.
pub fn translated<'a>(name: &str, value: &'a str) -> &'a str {
    let is_negative = value.trim().parse().is_ok_and(|number: i64| number < 0);
    match name {
        "delete.retention.ms" if is_negative => "9223372036854775807",
        _ => value,
    }
}

/// The configs of one resource as DescribeConfigs reports them, defaults included. A config that
/// is missing or cannot be parsed is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EffectiveConfigs(BTreeMap<String, String>);

impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for EffectiveConfigs {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut configs = EffectiveConfigs::default();
        for (name, value) in entries {
            configs.set(name.as_ref(), value.as_ref());
        }
        configs
    }
}

impl EffectiveConfigs {
    /// Sets or replaces a value.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.trim().to_owned());
    }

    /// The value of a config. The timestamp limits are also found under their older name.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name);
        let is_unset = value.is_none_or(|value| value.parse() == Ok(UNLIMITED));
        if is_unset && [TIMESTAMP_AFTER, TIMESTAMP_BEFORE].contains(&name) {
            let older = self.0.get(TIMESTAMP_DIFFERENCE);
            return older.or(value).map(String::as_str);
        }
        value.map(String::as_str)
    }

    /// Whether the config has a default that Kafka 4.0 made stricter.
    pub fn has_older_default(&self, name: &str) -> bool {
        name == TIMESTAMP_AFTER
            && self.0.contains_key(TIMESTAMP_DIFFERENCE)
            && self.limit(name) == Some(UNLIMITED)
    }

    /// A numeric limit; a negative value means that there is none.
    fn limit(&self, name: &str) -> Option<i64> {
        let limit: i64 = self.get(name)?.parse().ok()?;
        Some(if limit < 0 { UNLIMITED } else { limit })
    }

    fn satisfies(&self, condition: Condition) -> Option<bool> {
        let mut values = self.get(condition.name)?.split(',');
        Some(values.any(|value| value.trim().eq_ignore_ascii_case(condition.value)))
    }

    /// A limit that has no effect unless `condition` holds.
    fn limit_if(&self, name: &str, condition: Condition) -> Option<i64> {
        match self.satisfies(condition) {
            Some(true) => self.limit(name),
            Some(false) => Some(UNLIMITED),
            None => self.limit(name).filter(|limit| *limit == UNLIMITED),
        }
    }
}

/// A config has a value, or has it in its list.
#[derive(Clone, Copy)]
struct Condition {
    name: &'static str,
    value: &'static str,
}

const DELETES: Condition = Condition {
    name: POLICY,
    value: "delete",
};
const COMPACTS: Condition = Condition {
    name: POLICY,
    value: "compact",
};
const CHECKS_TIMESTAMPS: Condition = Condition {
    name: TIMESTAMP_TYPE,
    value: "CreateTime",
};
const ELECTS_UNCLEANLY: Condition = Condition {
    name: "unclean.leader.election.enable",
    value: "true",
};

/// What a difference means on the cluster that applications move to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// Retention deletes records at a lower age.
    DeletesByTime,
    /// Retention deletes records at a lower partition size.
    DeletesBySize,
    /// Compaction removes records that were never compacted.
    Compacts,
    /// Both clusters compact, but this one may remove younger records.
    CompactsEarlier,
    /// Tombstones are removed earlier, so a slow reader can miss a deletion.
    DropsTombstonesEarlier,
    /// Writes that were accepted are rejected.
    RejectsWrites,
    /// Producers or consumers with settings that were accepted are rejected.
    RejectsClients,
    /// Kerberos principals or certificates are mapped to user names by other rules.
    RenamesUsers,
    /// The committed offsets or the producer state of an idle client are removed earlier.
    ExpiresStateEarlier,
    /// A feature that was enabled is disabled.
    LacksFeature,
    /// An acknowledged write survives fewer broker failures.
    LessDurable,
    /// Records or tombstones are kept longer.
    KeepsLonger,
    /// Any other change that applications can observe.
    Other,
}

impl Effect {
    /// Whether records are removed that the other cluster guarantees to keep.
    pub fn removes_records(self) -> bool {
        use Effect::{Compacts, CompactsEarlier, DeletesBySize, DeletesByTime};
        matches!(
            self,
            DeletesByTime | DeletesBySize | Compacts | CompactsEarlier
        )
    }
}

/// Completes "the cluster will".
impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Effect::DeletesByTime => "delete records at a lower age",
            Effect::DeletesBySize => "delete records at a lower partition size",
            Effect::Compacts => "keep only the latest record of each key",
            Effect::CompactsEarlier => "compact records earlier",
            Effect::DropsTombstonesEarlier => "remove tombstones earlier",
            Effect::RejectsWrites => "reject writes that were accepted",
            Effect::RejectsClients => "reject clients that rely on the other value",
            Effect::RenamesUsers => "name users by other rules than their ACLs assume",
            Effect::ExpiresStateEarlier => "expire the state of idle clients earlier",
            Effect::LacksFeature => "lack a feature that applications can rely on",
            Effect::LessDurable => "protect acknowledged writes against fewer failures",
            Effect::KeepsLonger => "keep records longer",
            Effect::Other => "behave differently",
        })
    }
}

/// A config whose values have different effects on the two clusters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    /// What changes for applications. Only a possibility unless [`Difference::is_known`].
    pub effect: Effect,
    /// The config's name in Kafka 4.
    pub name: &'static str,
    /// The value on the cluster that applications move from; `None` if it is unknown.
    pub from: Option<String>,
    /// The value on the cluster that they move to; `None` if it is unknown.
    pub to: Option<String>,
}

impl Difference {
    /// Whether both values are known.
    pub fn is_known(&self) -> bool {
        self.from.is_some() && self.to.is_some()
    }

    /// The difference as a sentence without a final period, given the names of the clusters.
    pub fn display<'a>(&'a self, from: &'a str, to: &'a str) -> impl fmt::Display + 'a {
        Sentence {
            difference: self,
            from_cluster: from,
            to_cluster: to,
        }
    }
}

struct Sentence<'a> {
    difference: &'a Difference,
    from_cluster: &'a str,
    to_cluster: &'a str,
}

impl fmt::Display for Sentence<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn shown(value: &Option<String>) -> &str {
            match value.as_deref() {
                None => "unknown",
                Some("") => "empty",
                Some(value) => value,
            }
        }
        let (difference, to_cluster) = (self.difference, self.to_cluster);
        let modal = if difference.is_known() { "will" } else { "may" };
        write!(
            f,
            "{} is {} on {} and {} on {to_cluster}, so {to_cluster} {modal} {}",
            difference.name,
            shown(&difference.from),
            self.from_cluster,
            shown(&difference.to),
            difference.effect
        )
    }
}

/// The differences between two sets of effective topic configs, the most harmful first.
///
/// A config that has no effect is not reported, such as `retention.ms` of a topic that is only
/// compacted. An unknown value is reported if records or tombstones may be removed earlier or
/// writes may be rejected because of it. One config can appear with several effects.
pub fn compare_topic(from: &EffectiveConfigs, to: &EffectiveConfigs) -> Vec<Difference> {
    let mut comparison = Comparison {
        from,
        to,
        differences: Vec::new(),
    };
    comparison.retention();
    comparison.compaction();
    comparison.writes();
    comparison.durability();
    comparison.finish()
}

struct Comparison<'a> {
    from: &'a EffectiveConfigs,
    to: &'a EffectiveConfigs,
    differences: Vec<Difference>,
}

impl Comparison<'_> {
    fn retention(&mut self) {
        let longer = Some(Effect::KeepsLonger);
        self.conditional_limit("retention.ms", DELETES, Effect::DeletesByTime, longer);
        self.conditional_limit("retention.bytes", DELETES, Effect::DeletesBySize, longer);
    }

    fn compaction(&mut self) {
        match (self.from.satisfies(COMPACTS), self.to.satisfies(COMPACTS)) {
            (Some(true), Some(false)) => self.report(POLICY, Effect::KeepsLonger),
            (_, Some(false)) => {}
            (Some(true), _) => {
                let longer = Some(Effect::KeepsLonger);
                self.limit("min.compaction.lag.ms", Effect::CompactsEarlier, longer);
                self.limit(
                    "delete.retention.ms",
                    Effect::DropsTombstonesEarlier,
                    longer,
                );
                self.equality("max.compaction.lag.ms");
            }
            _ => self.report(POLICY, Effect::Compacts),
        }
    }

    fn writes(&mut self) {
        self.limit(MESSAGE_BYTES, Effect::RejectsWrites, None);
        // A batch must also fit into one segment.
        let accepted = [MESSAGE_BYTES, SEGMENT_BYTES].map(|name| self.from.limit(name));
        if let Some(segment) = self.to.limit(SEGMENT_BYTES)
            && accepted.iter().all(|limit| *limit > Some(segment))
        {
            self.report(SEGMENT_BYTES, Effect::RejectsWrites);
        }
        for name in [TIMESTAMP_AFTER, TIMESTAMP_BEFORE] {
            self.conditional_limit(name, CHECKS_TIMESTAMPS, Effect::RejectsWrites, None);
        }
        self.equality(TIMESTAMP_TYPE);
        self.equality("compression.type");
    }

    fn durability(&mut self) {
        let name = "min.insync.replicas";
        match (self.from.limit(name), self.to.limit(name)) {
            (Some(from), Some(to)) if to < from => self.report(name, Effect::LessDurable),
            _ => self.equality(name),
        }
        let unclean = ELECTS_UNCLEANLY;
        match (self.from.satisfies(unclean), self.to.satisfies(unclean)) {
            (Some(false), Some(true)) => self.report(unclean.name, Effect::LessDurable),
            _ => self.equality(unclean.name),
        }
    }

    /// Reports `lower` if the limit is lower or may be, and `higher` if it is higher.
    fn limit(&mut self, name: &'static str, lower: Effect, higher: Option<Effect>) {
        let (from, to) = (self.from.limit(name), self.to.limit(name));
        if let Some(effect) = effect_of_limits(from, to, lower, higher) {
            self.report_numbers(name, effect);
        }
    }

    /// As [`Comparison::limit`]. Names the config of the condition if that is the cause.
    fn conditional_limit(
        &mut self,
        name: &'static str,
        condition: Condition,
        lower: Effect,
        higher: Option<Effect>,
    ) {
        let from = self.from.limit_if(name, condition);
        let to = self.to.limit_if(name, condition);
        let Some(effect) = effect_of_limits(from, to, lower, higher) else {
            return;
        };
        let applies = [self.from, self.to].map(|configs| configs.satisfies(condition));
        if applies != [Some(true); 2] {
            self.report(condition.name, effect);
        }
        // With an unknown condition, the limit itself may be the cause too.
        if !applies.contains(&Some(false)) {
            self.limit(name, lower, higher);
        }
    }

    fn equality(&mut self, name: &'static str) {
        if let (Some(from), Some(to)) = (self.from.get(name), self.to.get(name))
            && !from.eq_ignore_ascii_case(to)
        {
            self.report(name, Effect::Other);
        }
    }

    fn report(&mut self, name: &'static str, effect: Effect) {
        self.differences.push(Difference {
            effect,
            name,
            from: self.from.get(name).map(str::to_owned),
            to: self.to.get(name).map(str::to_owned),
        });
    }

    /// As [`Comparison::report`]; a value that is not a number is unknown.
    fn report_numbers(&mut self, name: &'static str, effect: Effect) {
        let number = |configs: &EffectiveConfigs| {
            configs.limit(name)?;
            configs.get(name).map(str::to_owned)
        };
        self.differences.push(Difference {
            effect,
            name,
            from: number(self.from),
            to: number(self.to),
        });
    }

    fn finish(mut self) -> Vec<Difference> {
        self.differences.sort();
        self.differences.dedup();
        self.differences
    }
}

fn effect_of_limits(
    from: Option<i64>,
    to: Option<i64>,
    lower: Effect,
    higher: Option<Effect>,
) -> Option<Effect> {
    match (from, to) {
        (Some(from), Some(to)) => match to.cmp(&from) {
            Ordering::Less => Some(lower),
            Ordering::Equal => None,
            Ordering::Greater => higher,
        },
        (None, Some(UNLIMITED)) | (Some(0), None) => None,
        _ => Some(lower),
    }
}

#[cfg(test)]
mod tests;
