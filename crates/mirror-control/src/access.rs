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
use tarn_mirror_model::config::patterns::{EXPRESSIONS_LEN_MAX, LIST_LEN_MAX, Patterns};
use tarn_mirror_model::config::{self, TOPICS_EXCLUDE, TOPICS_INCLUDE};
use tarn_security::acl::Operation::{self, Alter, AlterConfigs};
use tarn_security::acl::{AclResourceType, Resource, Rights};
use tarn_wire::{ErrorCode, Request};

use crate::error::MirrorError;
use crate::revision::Caller;

/// How the keys of the sync of ACLs begin, in their stored spelling.
const ACL_KEYS: &str = "mirror.acl.";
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
    // Any key, because another address or trust store is another source of ACLs and quotas.
    let present = stored
        .into_iter()
        .flat_map(Configs::keys)
        .map(|key| key.as_str());
    for key in changes.keys().copied().chain(present) {
        if key.starts_with(ACL_KEYS) {
            need(rights, Alter, Resource::CLUSTER)?;
        } else if key == config::QUOTAS_SYNC {
            need(rights, AlterConfigs, Resource::CLUSTER)?;
        }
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
pub fn check_alteration(
    rights: &Rights,
    image: &Image,
    mirror: &str,
    ops: &[ConfigOp],
) -> Result<(), ApiError> {
    // Refused here: the controller may know the mirror a moment later, with keys that need more.
    let unknown = || MirrorError::UnknownMirror(mirror.to_owned());
    image
        .mirror(mirror)
        .ok_or_else(unknown)
        .and_then(|stored| need_keys(rights, mirror, Some(stored), ops))
        .map_err(crate::error::api_error)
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
