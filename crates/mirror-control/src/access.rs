//! Which rights a change of a mirror needs (docs/security.md). Pure.
//!
//! A mirror works with the broker's rights. So what makes it act later needs now the rights that
//! the act would need: a stored pattern those on every topic that it can ever match, the sync of
//! ACLs the right to change ACLs. Not here: which request needs which check (`service/rights.rs`).

use std::collections::{BTreeMap, BTreeSet};

use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::{Extractor, Literal};
use tarn_controller::{ApiError, ConfigChange, ConfigOp};
use tarn_metadata::config::split_list;
use tarn_metadata::{Configs, Image};
use tarn_mirror_model::config::acl_rules::{ACL_INCLUDE, ACL_SYNC};
use tarn_mirror_model::config::patterns::{EXPRESSIONS_LEN_MAX, LIST_LEN_MAX, Patterns};
use tarn_mirror_model::config::{self, MirrorConfig, TOPICS_EXCLUDE, TOPICS_INCLUDE};
use tarn_security::acl::Operation::{self, Alter, AlterConfigs};
use tarn_security::acl::{AclResourceType, Resource, Rights};
use tarn_wire::{ErrorCode, Request};

use crate::commands::merged;
use crate::error::{MirrorError, api_error};
use crate::revision::Caller;

/// It decides how long a revoked permission lasts.
const REFRESH_INTERVAL: &str = "mirror.metadata.refresh.interval.ms";
/// Most prefixes that are told apart in one expression; beyond it they get shorter.
const PREFIXES_MAX: usize = 16;

/// The error for a right that the caller lacks.
pub fn need(
    rights: &Rights,
    operation: Operation,
    resource: Resource<'_>,
) -> Result<(), MirrorError> {
    if rights.check(operation, resource) {
        return Ok(());
    }
    let text = format!("not authorized: this operation needs {operation} on {resource}");
    let code = match resource.kind {
        AclResourceType::ClusterMirror => return Err(MirrorError::NotAllowed(text)),
        AclResourceType::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        _ => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    };
    Err(MirrorError::Other { code, text })
}

/// The right to add, remove, pause or resume a topic.
pub fn need_topic(rights: &Rights, topic: &str) -> Result<(), MirrorError> {
    need(rights, AlterConfigs, Resource::topic(topic))
}

/// The right to put patterns on a stored list of a mirror, or to take them off.
pub fn need_patterns<'a>(
    rights: &Rights,
    patterns: impl Iterator<Item = &'a str>,
) -> Result<(), MirrorError> {
    if rights.are_all() {
        return Ok(());
    }
    let (mut prefixes, mut bytes) = (BTreeSet::new(), 0);
    // A comma in a pattern makes two of it once it is stored.
    for entry in patterns.flat_map(|it| it.split(',')).map(str::trim) {
        bytes += entry.len() + 1;
        let is_name = Patterns::are_plain(&[entry]) && !entry.contains('.');
        if bytes
            > if is_name {
                LIST_LEN_MAX
            } else {
                EXPRESSIONS_LEN_MAX
            }
        {
            // Too much to look into: only the right on all topics will do.
            prefixes.insert(String::new());
            break;
        }
        if entry.is_empty() {
            continue;
        }
        let found = if is_name {
            Some(vec![Literal::exact(entry)])
        } else {
            beginnings(entry)
        };
        for beginning in found.unwrap_or_else(|| vec![Literal::inexact("")]) {
            let text = String::from_utf8_lossy(beginning.as_bytes());
            if beginning.is_exact() {
                need_topic(rights, &text)?;
            } else {
                prefixes.insert(text.into_owned());
            }
        }
    }
    let mut prefixes = prefixes.iter().map(|prefix| Resource::topic(prefix));
    match prefixes.find(|prefix| !rights.check_prefix(AlterConfigs, *prefix)) {
        None => Ok(()),
        Some(prefix) => Err(MirrorError::Other {
            code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            text: format!(
                "not authorized: a stored pattern needs ALTER_CONFIGS on every topic that it can \
                 match, in this case every name that starts like {prefix} (write a literal dot as \
                 [.])"
            ),
        }),
    }
}

/// Whatever an expression matches is one of the exact literals, or begins with one of the others.
/// `None`: it may match anything.
fn beginnings(expression: &str) -> Option<Vec<Literal>> {
    // Flags can make an expression slow to read.
    if expression.contains("(?") {
        return None;
    }
    let mut parser = ParserBuilder::new().unicode(false).utf8(false).build();
    let read = parser.parse(expression).ok()?;
    let found = Extractor::new().limit_total(PREFIXES_MAX).extract(&read);
    found.literals().map(<[_]>::to_vec)
}

/// The definition without its hidden keys, and what `ops` would make of it. Validates nothing.
fn before_and_after(stored: Option<&Configs>, ops: &[ConfigOp]) -> (MirrorConfig, MirrorConfig) {
    let keys = stored.into_iter().flatten();
    let keys = keys.filter(|(key, _)| !key.starts_with('.'));
    let before = MirrorConfig::new(keys.map(|(key, value)| (key.as_str(), value.as_str())));
    let mut after = before.clone();
    for ConfigOp { key, change } in ops {
        let default = config::definition(key).and_then(|def| def.default);
        let list = before.get(key).or(default).unwrap_or_default();
        match change {
            ConfigChange::Set(value) => after.set(key, value),
            ConfigChange::Delete => after.remove(key),
            ConfigChange::Append(more) => after.set(key, &merged(list, &split_list(more), &[])),
            ConfigChange::Subtract(less) => after.set(key, &merged(list, &[], &split_list(less))),
        }
    }
    (before, after)
}

/// Whether a change decides which ACLs this cluster gets. The choice of the source does that too.
///
/// Guards M-95.
fn changes_acl_sync(before: &MirrorConfig, after: &MirrorConfig) -> bool {
    let differs = |key| before.get(key) != after.get(key);
    let syncs = before.acl_rules().is_some() || after.acl_rules().is_some();
    let is_steered =
        differs(ACL_SYNC) || differs(REFRESH_INTERVAL) || before.redirected_by(after).is_some();
    differs(ACL_INCLUDE) || (syncs && is_steered)
}

/// The config by which a change lends credentials of the broker to a receiver of the caller's
/// choice. The address can come first and the credentials second, so both count.
fn lent_by(before: &MirrorConfig, after: &MirrorConfig) -> Option<&'static str> {
    let is_redirected = before.redirected_by(after).is_some();
    let mut borrowed = after.login_secrets().borrowed.into_iter();
    borrowed.find(|key| is_redirected || before.get(key) != after.get(key))
}

/// The rights for the keys of a definition, beyond CREATE or ALTER_CONFIGS on the mirror. `stored`
/// is `None` for a new one.
pub fn need_keys(
    rights: &Rights,
    mirror: &str,
    stored: Option<&Configs>,
    ops: &[ConfigOp],
) -> Result<(), MirrorError> {
    // Of two operations on one key the later one counts.
    let changes: BTreeMap<&str, &ConfigChange> = ops
        .iter()
        .map(|op| (config::canonical(&op.key), &op.change))
        .collect();
    let (before, after) = before_and_after(stored, ops);
    if changes_acl_sync(&before, &after) {
        need(rights, Alter, Resource::CLUSTER)?;
    }
    // Any key, because another address or trust store is another source of quotas.
    if changes.contains_key(config::QUOTAS_SYNC) || before.get(config::QUOTAS_SYNC).is_some() {
        need(rights, AlterConfigs, Resource::CLUSTER)?;
    }
    for key in [TOPICS_INCLUDE, TOPICS_EXCLUDE] {
        // A new mirror has no topic that an exclusion could fail over.
        let matters = key == TOPICS_INCLUDE || stored.is_some();
        let Some(change) = changes.get(key).filter(|_| matters) else {
            continue;
        };
        let default = config::definition(key)
            .and_then(|def| def.default)
            .unwrap_or_default();
        let before = stored
            .and_then(|keys| keys.get(key))
            .map_or(default, |list| list.as_str());
        let entries = |list: &str| BTreeSet::from_iter(split_list(list));
        let changed = match change {
            ConfigChange::Set(list) => &entries(before) ^ &entries(list),
            ConfigChange::Delete => &entries(before) ^ &entries(default),
            ConfigChange::Append(list) | ConfigChange::Subtract(list) => entries(list),
        };
        if !changed.is_empty() {
            need(rights, Alter, Resource::mirror(mirror))?;
            need_patterns(rights, changed.iter().map(String::as_str))?;
        }
    }
    Ok(())
}

/// The rights that these operations of AlterConfigs need, beyond ALTER_CONFIGS on the mirror.
/// `allowed_addresses` is `mirror.source.allowed.addresses`.
pub fn check_alteration(
    rights: &Rights,
    image: &Image,
    mirror: &str,
    ops: &[ConfigOp],
    allowed_addresses: &[String],
) -> Result<(), ApiError> {
    // Refused here: the controller may know the mirror a moment later, with keys that need more.
    let unknown = || api_error(MirrorError::UnknownMirror(mirror.to_owned()));
    let stored = image.mirror(mirror).ok_or_else(unknown)?;
    need_keys(rights, mirror, Some(stored), ops).map_err(api_error)?;
    let (before, after) = before_and_after(Some(stored), ops);
    match lent_by(&before, &after) {
        Some(key) if allowed_addresses.is_empty() && !rights.check(Alter, Resource::CLUSTER) => {
            let text = format!(
                "not authorized: {key} uses credentials that the brokers keep, so this change \
                 needs ALTER on the cluster, or mirror.source.allowed.addresses on every node"
            );
            Err(ApiError::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, text))
        }
        _ => Ok(()),
    }
}

/// Rejects a request that only brokers of this cluster may send.
pub fn need_broker<R: Request>(caller: &Caller) -> Result<(), MirrorError> {
    match caller
        .rights
        .check(Operation::ClusterAction, Resource::CLUSTER)
        && caller.is_broker
    {
        true => Ok(()),
        false => Err(MirrorError::BrokersOnly(R::KEY.name())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "bootstrap.servers=a:1";
    const SYNC: &str = "mirror.acl.sync.enable=true";
    const NO_SYNC: &str = "mirror.acl.sync.enable=false";
    const SASL: &str = "security.protocol=SASL_SSL";
    const INLINE: &str = "sasl.jaas.config=secret";
    const REFERENCE: &str = "sasl.jaas.config=${file:/p:k}";

    /// A change without a value is a deletion.
    fn altered(stored: &[&str], change: &str) -> (MirrorConfig, MirrorConfig) {
        let stored = stored.iter().chain([&ADDRESS]);
        let before = MirrorConfig::new(stored.map(|it| it.split_once('=').unwrap()));
        let mut after = before.clone();
        match change.split_once('=') {
            Some((key, value)) => after.set(key, value),
            None => after.remove(change),
        }
        (before, after)
    }

    #[test]
    fn only_a_change_that_steers_the_acl_sync_needs_the_permission_to_alter_acls() {
        let rows: &[(&[&str], &str, bool)] = &[
            (&[], SYNC, true),
            (&[], "acls.include=*", true),
            (&[], NO_SYNC, false),
            (&[], "bootstrap.servers=b:1", false),
            (&[SYNC], "bootstrap.servers=a:1,b:1", true),
            (&[SYNC], "security.protocol=SSL", true),
            (&[SYNC], "ssl.truststore.certificates=other", true),
            (&[SYNC], "ssl.endpoint.identification.algorithm=", true),
            (
                &[SYNC],
                "mirror.metadata.refresh.interval.ms=999999999",
                true,
            ),
            (&[SYNC], "mirror.acl.include=CLUSTER", true),
            (&[SYNC], "mirror.acl.sync.enable", true),
            (&[SYNC], NO_SYNC, true),
            (&[SYNC], ADDRESS, false),
            (&[SYNC], "mirror.throttled.rate=1", false),
            (&[SYNC, SASL], INLINE, false),
            (&[NO_SYNC], "mirror.acl.include=CLUSTER", true),
            (&[NO_SYNC], "mirror.acl.sync.enable", false),
            (&[NO_SYNC, "acls.include=*"], "mirror.acl.sync.enable", true),
            (&["acls.include=*"], "bootstrap.servers=b:1", true),
        ];
        for (stored, change, expected) in rows {
            let (before, after) = altered(stored, change);
            let found = changes_acl_sync(&before, &after);
            assert_eq!(found, *expected, "{stored:?} {change}");
        }
    }

    #[test]
    fn credentials_of_the_broker_are_lent_by_a_new_receiver_or_a_new_reference() {
        let rows: &[(&[&str], &str, bool)] = &[
            (&[SASL, REFERENCE], "bootstrap.servers=b:1", true),
            (&[SASL, REFERENCE], "sasl.mechanism=SCRAM-SHA-512", true),
            (&[SASL, REFERENCE], REFERENCE, false),
            (&[SASL, REFERENCE], "mirror.throttled.rate=1", false),
            (&[SASL, REFERENCE], "security.protocol=PLAINTEXT", false),
            (&[REFERENCE], SASL, true),
            (&[SASL, INLINE], REFERENCE, true),
            (&[SASL, INLINE], "ssl.keystore.location=/k", true),
            (&[SASL, INLINE], "bootstrap.servers=b:1", false),
        ];
        for (stored, change, expected) in rows {
            let (before, after) = altered(stored, change);
            let found = lent_by(&before, &after).is_some();
            assert_eq!(found, *expected, "{stored:?} {change}");
        }
    }
}
