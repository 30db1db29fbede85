//! Compares the broker configs that applications depend on. Defaults of topic configs are not among
//! them: they are compared as those of a new topic.

use tarn_metadata::config::split_list;
use tarn_security::sasl::KERBEROS_RULES;
use tarn_security::tls::CERTIFICATE_RULES;

use super::{Difference, Effect, EffectiveConfigs};

/// Which difference has the effect of a row. Any other has [`Effect::Other`].
#[derive(Clone, Copy)]
enum Trigger {
    Lower,
    Higher,
    Disabled,
    Enabled,
}

#[rustfmt::skip]
const HARMFUL: [(&str, Trigger, Effect); 14] = [
    ("auto.create.topics.enable", Trigger::Disabled, Effect::LacksFeature),
    ("group.consumer.max.size", Trigger::Lower, Effect::RejectsClients),
    ("group.max.session.timeout.ms", Trigger::Lower, Effect::RejectsClients),
    ("group.max.size", Trigger::Lower, Effect::RejectsClients),
    ("group.min.session.timeout.ms", Trigger::Higher, Effect::RejectsClients),
    ("group.share.max.size", Trigger::Lower, Effect::RejectsClients),
    ("group.streams.max.size", Trigger::Lower, Effect::RejectsClients),
    ("log.cleaner.enable", Trigger::Enabled, Effect::CompactsEarlier),
    ("offset.metadata.max.bytes", Trigger::Lower, Effect::RejectsClients),
    ("offsets.retention.minutes", Trigger::Lower, Effect::ExpiresStateEarlier),
    ("producer.id.expiration.ms", Trigger::Lower, Effect::ExpiresStateEarlier),
    ("transaction.max.timeout.ms", Trigger::Lower, Effect::RejectsClients),
    ("transaction.two.phase.commit.enable", Trigger::Disabled, Effect::LacksFeature),
    ("transactional.id.expiration.ms", Trigger::Lower, Effect::ExpiresStateEarlier),
];

/// Configs whose differences applications can observe, but usually tolerate.
const OBSERVABLE: &[&str] = &[
    "alter.config.policy.class.name",
    "create.topic.policy.class.name",
    "default.replication.factor",
    "delete.topic.enable",
    "group.consumer.assignors",
    "group.consumer.heartbeat.interval.ms",
    "group.consumer.migration.policy",
    "group.consumer.session.timeout.ms",
    "group.share.delivery.count.limit",
    "group.share.heartbeat.interval.ms",
    "group.share.max.share.sessions",
    "group.share.partition.max.record.locks",
    "group.share.record.lock.duration.ms",
    "group.share.session.timeout.ms",
    "group.streams.heartbeat.interval.ms",
    "group.streams.num.standby.replicas",
    "group.streams.session.timeout.ms",
    "max.connection.creation.rate",
    "max.connections",
    "max.connections.per.ip",
    "num.partitions",
    "replica.selector.class",
    "socket.request.max.bytes",
];

/// The broker configs that [`compare_broker`] reads.
pub fn compared_broker_configs() -> impl Iterator<Item = &'static str> {
    let harmful = HARMFUL.iter().map(|(name, ..)| *name);
    harmful
        .chain(OBSERVABLE.iter().copied())
        .chain([KERBEROS_RULES, CERTIFICATE_RULES])
}

impl Trigger {
    fn applies(self, from: &str, to: &str) -> bool {
        let numbers = from.parse::<i64>().ok().zip(to.parse::<i64>().ok());
        match self {
            Trigger::Lower => numbers.is_some_and(|(from, to)| to < from),
            Trigger::Higher => numbers.is_some_and(|(from, to)| to > from),
            Trigger::Disabled => to.eq_ignore_ascii_case("false"),
            Trigger::Enabled => to.eq_ignore_ascii_case("true"),
        }
    }
}

/// `None` if the two values mean the same.
fn effect_of(name: &str, from: &str, to: &str) -> Option<Effect> {
    if [KERBEROS_RULES, CERTIFICATE_RULES].contains(&name) {
        // A Tarn broker without such logins has no rules. Case matters in a rule.
        let differs = !from.is_empty() && !to.is_empty() && split_list(from) != split_list(to);
        return differs.then_some(Effect::RenamesUsers);
    }
    if from.eq_ignore_ascii_case(to) {
        return None;
    }
    match HARMFUL.iter().find(|(harmful, ..)| *harmful == name) {
        Some((_, trigger, effect)) if trigger.applies(from, to) => Some(*effect),
        _ => Some(Effect::Other),
    }
}

/// The differences between two sets of effective broker configs, the most harmful first. A config
/// that one broker does not report is left out, because its release does not have it.
pub fn compare_broker(from: &EffectiveConfigs, to: &EffectiveConfigs) -> Vec<Difference> {
    let difference = |name: &'static str| {
        let (from, to) = (from.get(name)?, to.get(name)?);
        let effect = effect_of(name, from, to)?;
        Some(Difference {
            effect,
            name,
            from: Some(from.to_owned()),
            to: Some(to.to_owned()),
        })
    };
    let mut differences = Vec::from_iter(compared_broker_configs().filter_map(difference));
    differences.sort();
    differences
}
