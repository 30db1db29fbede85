//! The protections that a change of a mirror's configs removes.

use std::collections::BTreeSet;

use tarn_mirror_model::config;
use tarn_mirror_model::config::acl_rules::{ACL_INCLUDE, ACL_SYNC};
use tarn_mirror_model::words::count;

use self::Weakening::{Becomes, GainsEntry, LosesEntry, Lowered};
use super::effect::{Effect, EffectKind};
use crate::client::Admin;
use crate::patterns::comma_list;
use crate::units::without_unit;

const SAVED_BYTES_MAX: &str = "mirror.cut.max.bytes";

/// The change of a value that removes a protection.
#[derive(Clone, Copy)]
enum Weakening {
    Becomes(&'static str),
    Lowered,
    LosesEntry,
    GainsEntry,
}

#[rustfmt::skip]
const PROTECTIONS: &[(&str, Weakening, &str)] = &[
    (ACL_INCLUDE, LosesEntry, "some ACLs may no longer be synced"),
    (ACL_SYNC, Becomes("false"), "ACLs may no longer be synced"),
    ("mirror.allow.adopting.topics", Becomes("true"), "an add can replace a topic's records"),
    ("mirror.allow.full.truncation", Becomes("true"), "whole logs can be truncated"),
    ("mirror.archive.expected.deletions", GainsEntry, "more deletions go unreported"),
    ("mirror.archive.retention.ms", Lowered, "restores will not reach as far back"),
    ("mirror.check.ignore.items", GainsEntry, "more items of the check always pass"),
    ("mirror.check.ignore.names", GainsEntry, "the check ignores more names"),
    ("mirror.check.interval.ms", Becomes("0"), "the check no longer updates its metrics"),
    (SAVED_BYTES_MAX, Becomes("0"), "truncated records are no longer saved"),
    ("mirror.failback.tombstone.retention.ms", Lowered, "a late failback can miss deletions"),
    ("mirror.failover.consistent", Becomes("false"), "a failover can tear transactions"),
    ("mirror.failover.fence", Becomes("false"), "a failover leaves the source writable"),
    ("mirror.failover.offset.gap", Lowered, "a failover can reuse stored offsets"),
    ("mirror.groups.exclude", GainsEntry, "some groups may no longer be synced"),
    ("mirror.groups.include", LosesEntry, "some groups may no longer be synced"),
    ("mirror.local.compaction", Becomes("true"), "compaction removes mirrored records"),
    ("mirror.local.retention", Becomes("true"), "local retention deletes mirrored records"),
    ("mirror.min.isr.sync.enable", Becomes("false"), "topics can require fewer in-sync replicas"),
    ("mirror.promote.require.check", Becomes("false"), "a failing check does not stop a promote"),
    ("mirror.source.topic.deletion.policy", Becomes("stop"), "a deleted topic's copy can expire"),
    ("mirror.topics.exclude", GainsEntry, "the topics that it matches are not mirrored"),
    ("mirror.topics.include", LosesEntry, "some new topics may no longer be mirrored"),
    ("mirror.transactions.tracking.enable", Becomes("false"), "no failover can be consistent"),
    ("mirror.transactions.two.phase.ids", LosesEntry, "a failover can abort prepared transactions"),
    ("mirror.verify.continuous", Becomes("false"), "the copy is no longer verified"),
    ("security.protocol", Becomes("PLAINTEXT"), "records are copied without encryption"),
    ("security.protocol", Becomes("SASL_PLAINTEXT"), "records are copied without encryption"),
];

impl Weakening {
    fn applies(self, from: &str, to: &str) -> bool {
        let has_more = |list: &str, other: &str| {
            let other = BTreeSet::from_iter(comma_list(other));
            !other.contains(".*") && comma_list(list).iter().any(|entry| !other.contains(entry))
        };
        match self {
            Becomes(value) => to.eq_ignore_ascii_case(value) && !from.eq_ignore_ascii_case(value),
            Lowered => match (from.parse::<i64>(), to.parse::<i64>()) {
                (Ok(from), Ok(to)) => to < from,
                _ => false,
            },
            LosesEntry => has_more(from, to),
            GainsEntry => has_more(to, from),
        }
    }
}

impl Effect {
    /// The effect of changing one config of a mirror. `None` stands for its default.
    pub fn of_mirror_config(
        mirror: &str,
        key: &str,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Option<Effect> {
        let definition = config::definition(config::canonical(key))?;
        let key = definition.name;
        // The default of the ACL sync applies only when a mirror is created.
        let default = match key {
            ACL_SYNC => Some("false"),
            _ => definition.default,
        };
        let from = from
            .or(default.filter(|_| key != ACL_SYNC || to.is_none()))
            .unwrap_or_default();
        let to = without_unit(key, to.or(default).unwrap_or_default());
        let (_, _, result) = PROTECTIONS.iter().find(|(name, weakening, _)| {
            *name == key && weakening.applies(from.trim(), to.trim())
        })?;
        let text = format!("With the new {key} of mirror {mirror}, {result}");
        Some(EffectKind::Protection.with(text))
    }
}

impl Admin {
    /// The effects of setting configs of a mirror, or with `None` of unsetting them.
    pub async fn config_effects(
        &self,
        mirror: &str,
        changes: &[(String, Option<String>)],
    ) -> Vec<Effect> {
        let rows = match self.config_rows(mirror).await {
            Ok(rows) => rows,
            Err(error) => {
                let text = format!("Cannot compare with the configs of mirror {mirror}: {error}");
                return vec![EffectKind::Unknown.with(text)];
            }
        };
        let effects = changes.iter().filter_map(|(key, to)| {
            let row = rows.iter().find(|row| row.key == config::canonical(key));
            let from = row
                .filter(|row| row.is_set)
                .and_then(|row| row.value.as_deref());
            Effect::of_mirror_config(mirror, key, from, to.as_deref())
        });
        effects.collect()
    }

    /// The effect of an add that truncates `records`, unless they are known to be saved first.
    pub async fn truncation_effect(&self, mirror: &str, records: i64) -> Option<Effect> {
        if records == 0 {
            return None;
        }
        let records = count(records, "record");
        match self.mirror_config_value(mirror, SAVED_BYTES_MAX).await {
            Ok(value) => (value?.trim().parse() == Ok(0_i64)).then(|| {
                let text = format!("{SAVED_BYTES_MAX} is 0, so no copy of {records} remains");
                EffectKind::LastCopy.with(text)
            }),
            Err(error) => {
                let text = format!("Cannot check that a copy of {records} is saved: {error}");
                Some(EffectKind::Unknown.with(text))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_protection_is_reported_when_it_is_removed_and_not_when_it_is_added() {
        for (key, weakening, _) in PROTECTIONS {
            let [strong, weak] = match weakening {
                Becomes(value) => ["other", *value],
                Lowered => ["10", "9"],
                LosesEntry => ["a, b", "b"],
                GainsEntry => ["b", "a, b"],
            };
            let effect = |from, to| Effect::of_mirror_config("m", key, Some(from), Some(to));
            assert!(effect(strong, weak).is_some(), "{key}");
            assert_eq!(effect(weak, strong), None);
            assert_eq!(effect(weak, weak), None);
        }
    }

    #[test]
    fn units_and_defaults_are_compared_by_their_values() {
        let key = "mirror.archive.retention.ms";
        for (from, to, is_weaker) in [
            (Some("86400000"), Some("2d"), false),
            (Some("86400000"), Some("2h"), true),
            (Some("86400000"), None, false),
            (Some("86400001"), None, true),
            (None, Some("0"), true),
            (None, Some("1d"), false),
        ] {
            let effect = Effect::of_mirror_config("m", key, from, to);
            assert_eq!(effect.is_some(), is_weaker, "{from:?} {to:?}");
        }
    }
}
