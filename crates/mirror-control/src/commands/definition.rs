//! Creating, altering and deleting the definition of a mirror. A definition is a set of config
//! records; it exists while it has a key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use tarn_metadata::config::{ConfigType, split_list};
use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::accepted::ACCEPT_AFTER;
use tarn_mirror_model::config::acl_rules::ACL_SYNC;
use tarn_mirror_model::config::start::{self, LATEST_SET_AT, START_POSITION, StartPosition};
use tarn_mirror_model::config::{self, BOOTSTRAP_SERVERS, MirrorConfig, SOURCE_CLUSTER_ID};
use tarn_wire::messages::{ConfigRecord, FeatureLevelRecord};
use tarn_wire::{ProtocolRevision, Str};

use super::members;
use crate::error::MirrorError;
use crate::placement::validate_mirror_name;

/// The feature that says "this cluster mirrors".
pub(crate) const FEATURE: &str = "mirror.version";

/// Prefix of hidden keys that remember which topic configs this mirror has set (`.synced.<topic>` →
/// key list). Not part of any table, so never shown and never alterable.
const SYNCED_PREFIX: &str = ".synced.";

/// Hidden key that remembers which revision's tool created the mirror: after a restart it answers
/// for callers that have proven nothing.
const CREATOR: &str = ".creator";

/// Hidden key with the creation time, which distinguishes mirrors that had the same name.
const CREATED: &str = ".created";

/// A create request. It holds secrets, and so has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct CreateMirror {
    /// Name asked for.
    pub name: Str,
    /// Keys (any spelling) and values; null values are ignored.
    pub configs: Vec<(Str, Option<Str>)>,
    /// What the source said its id is; `None` when it was not reached and that was allowed.
    pub found_cluster_id: Option<Str>,
    /// This cluster's id: a mirror of oneself is refused.
    pub own_cluster_id: Str,
    /// The revision of the tool that asks, when it is not the default one.
    pub creator: Option<ProtocolRevision>,
    /// Whether this cluster has an authorizer, and the caller may alter its ACLs.
    pub may_sync_acls: bool,
    /// The time of the request.
    pub now_ms: i64,
}

pub(super) fn config_record(mirror: &str, key: &str, value: Option<&str>) -> Record {
    Record::Config(ConfigRecord {
        resource_type: config::RESOURCE_TYPE,
        resource_name: Str::from(mirror),
        name: Str::from(key),
        value: value.map(Str::from),
        ..Default::default()
    })
}

/// The hidden keys of a mirror that begin with `prefix`, without it, and their values.
pub(super) fn hidden_keys<'a>(
    image: &'a Image,
    mirror: &str,
    prefix: &'static str,
) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    let from = (Bound::Included(prefix), Bound::Unbounded);
    let stored = image.mirror(mirror).into_iter();
    let keys = stored.flat_map(move |keys| keys.range::<str, _>(from));
    keys.map_while(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_str())))
}

/// The part of create that needs no source: name, duplicates, keys. Gives the definition as it
/// would be stored.
pub fn check_create(image: &Image, request: &CreateMirror) -> Result<MirrorConfig, MirrorError> {
    validate_mirror_name(&request.name)?;
    if members::mirror_exists(image, &request.name) {
        return Err(MirrorError::AlreadyExists(request.name.to_string()));
    }
    let configs = request.configs.iter();
    let configs = configs
        .filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?)))
        .filter(|(key, _)| !config::unknown::is_client_setting(key));
    config::validate_all(configs.clone())?;
    let definition = MirrorConfig::new(configs);
    check_acceptance(&definition)?;
    if definition.get(BOOTSTRAP_SERVERS).is_none() {
        return Err(MirrorError::InvalidRequest(format!(
            "Missing required config {BOOTSTRAP_SERVERS} for mirror '{}'",
            request.name
        )));
    }
    Ok(definition)
}

/// Stores a new mirror.
pub fn create_mirror(image: &Image, request: &CreateMirror) -> Result<Vec<Record>, MirrorError> {
    let mut definition = check_create(image, request)?;
    if let Some(found) = &request.found_cluster_id {
        if *found == request.own_cluster_id {
            return Err(MirrorError::InvalidRequest(format!(
                "The source of mirror '{}' is the destination cluster itself ({found}); check \
                 bootstrap.servers",
                request.name
            )));
        }
        if let Some(given) = definition
            .source_cluster_id()
            .filter(|given| given != found)
        {
            return Err(MirrorError::InvalidConfig(format!(
                "{SOURCE_CLUSTER_ID} is {given}, but the cluster at {} has id {found}",
                definition.get(BOOTSTRAP_SERVERS).unwrap_or_default()
            )));
        }
        definition.set(SOURCE_CLUSTER_ID, found);
    }
    if let Some(time) = latest_set_at(definition.get(START_POSITION), request.now_ms)? {
        definition.set(LATEST_SET_AT, &time);
    }
    if request.may_sync_acls && definition.get(ACL_SYNC).is_none() {
        definition.set(ACL_SYNC, "true");
    }
    let mut records = Vec::new();
    // Written at the first mirror and not before: until then a stock controller can read this log.
    if image.feature(FEATURE) == 0 {
        records.push(Record::FeatureLevel(FeatureLevelRecord {
            name: Str::from(FEATURE),
            feature_level: 1,
            ..Default::default()
        }));
    }
    records.extend(
        definition
            .iter()
            .map(|(key, value)| config_record(&request.name, key, Some(value))),
    );
    let (compacts, time) = (
        tarn_replica::COMPACTS_BY_DEFAULT,
        request.now_ms.to_string(),
    );
    records.push(config_record(&request.name, compacts, Some("true")));
    records.push(config_record(&request.name, CREATED, Some(&time)));
    if let Some(creator) = request.creator {
        records.push(config_record(
            &request.name,
            CREATOR,
            Some(creator.config_value()),
        ));
    }
    Ok(records)
}

/// When a mirror was created, in epoch ms; `None` if that was below format level 5.
pub fn created_ms(image: &Image, mirror: &str) -> Option<i64> {
    image.mirror(mirror)?.get(CREATED)?.parse().ok()
}

/// The value of [`LATEST_SET_AT`] for a start position that is set now.
fn latest_set_at(position: Option<&str>, now_ms: i64) -> Result<Option<String>, MirrorError> {
    let position = position.unwrap_or_default();
    start::check_not_in_future(position, now_ms)?;
    let is_latest = StartPosition::parse(position) == Some(StartPosition::Latest);
    Ok(is_latest.then(|| now_ms.to_string()))
}

/// The revision of the tool that created one of these mirrors (empty = any); `None` when that is
/// not on record.
pub fn creators_revision(image: &Image, mirrors: &[Str]) -> Option<ProtocolRevision> {
    image
        .mirrors()
        .filter(|(name, _)| mirrors.is_empty() || mirrors.contains(name))
        .find_map(|(_, configs)| configs.get(CREATOR))
        .and_then(|name| ProtocolRevision::from_config_value(name))
}

/// One operation of IncrementalAlterConfigs on a mirror.
#[derive(Clone, PartialEq, Eq)]
pub enum AlterOp {
    /// SET.
    Set(Str),
    /// DELETE: back to the default.
    Delete,
    /// APPEND to a list.
    Append(Str),
    /// SUBTRACT from a list.
    Subtract(Str),
}

/// Changes the definition. Gives the changed keys with their new values under their canonical
/// spelling, `None` = deleted.
pub fn alter_mirror(
    image: &Image,
    mirror: &str,
    ops: &[(Str, AlterOp)],
    now_ms: i64,
) -> Result<Vec<(Str, Option<Str>)>, MirrorError> {
    let Some(stored) = image.mirror(mirror).filter(|c| !c.is_empty()) else {
        return Err(MirrorError::UnknownMirror(mirror.to_owned()));
    };
    let before = MirrorConfig::new(stored.iter().map(|(k, v)| (k.as_str(), v.as_str())));
    config::validate_all(ops.iter().filter_map(|(key, op)| match op {
        AlterOp::Set(value) => Some((key.as_str(), value.as_str())),
        _ => None,
    }))?;
    let mut changes: BTreeMap<&'static str, Option<String>> = BTreeMap::new();
    for (key, op) in ops {
        let def = config::known(key)?;
        let current = || {
            before
                .get(def.name)
                .or(def.default)
                .unwrap_or_default()
                .to_owned()
        };
        let value = match op {
            AlterOp::Set(value) => Some(value.to_string()),
            AlterOp::Delete => None,
            AlterOp::Append(_) | AlterOp::Subtract(_) if def.kind != ConfigType::List => {
                return Err(MirrorError::InvalidConfig(format!(
                    "{key} is not a list: use SET or DELETE"
                )));
            }
            AlterOp::Append(value) => Some(merged(&current(), &split_list(value), &[])),
            AlterOp::Subtract(value) => Some(merged(&current(), &[], &split_list(value))),
        };
        if let Some(value) = &value {
            config::validate(key, value)?;
        }
        check_immutable(&before, def.name, value.as_deref())?;
        // A tool that sets all of its configs again must not move the position.
        let is_repeated = stored.get(LATEST_SET_AT).is_some()
            && value.as_deref().and_then(StartPosition::parse) == Some(StartPosition::Latest)
            && StartPosition::parse(&current()) == Some(StartPosition::Latest);
        if def.name == START_POSITION && !is_repeated {
            changes.insert(LATEST_SET_AT, latest_set_at(value.as_deref(), now_ms)?);
        }
        changes.insert(def.name, value);
    }
    let mut after = before.clone();
    for (key, value) in &changes {
        match value {
            Some(value) => after.set(key, value),
            None => after.remove(key),
        }
    }
    if changes.contains_key(ACCEPT_AFTER) {
        check_acceptance(&after)?;
    }
    check_secrets_given(&before, &after, |key| changes.contains_key(key))?;
    Ok(changes
        .into_iter()
        .map(|(k, v)| (Str::from(k), v.map(Str::from)))
        .collect())
}

/// A stored secret goes only where someone who knew it has sent it.
///
/// Guards M-97.
fn check_secrets_given(
    before: &MirrorConfig,
    after: &MirrorConfig,
    is_given: impl Fn(&str) -> bool,
) -> Result<(), MirrorError> {
    let Some(changed) = before.redirected_by(after) else {
        return Ok(());
    };
    let mut kept = after.login_secrets().inline;
    kept.retain(|key| !is_given(key));
    if kept.is_empty() {
        return Ok(());
    }
    Err(MirrorError::InvalidConfig(format!(
        "The new {changed} changes where or how the mirror sends its stored credentials. Give {} \
         again in the same change",
        kept.join(" and ")
    )))
}

/// Without an archive, an acceptance deletes the last copy of a topic.
fn check_acceptance(config: &MirrorConfig) -> Result<(), MirrorError> {
    if config.number(ACCEPT_AFTER) > 0 && config.archive_retention_ms() == 0 {
        return Err(MirrorError::InvalidConfig(format!(
            "{ACCEPT_AFTER} needs an archive, but mirror.archive.retention.ms is 0"
        )));
    }
    Ok(())
}

fn check_immutable(
    before: &MirrorConfig,
    key: &str,
    value: Option<&str>,
) -> Result<(), MirrorError> {
    if key == BOOTSTRAP_SERVERS && value.is_none() {
        return Err(MirrorError::InvalidConfig(format!(
            "{BOOTSTRAP_SERVERS} cannot be deleted; delete the mirror instead"
        )));
    }
    if key == SOURCE_CLUSTER_ID
        && let Some(known) = before.source_cluster_id()
        && value != Some(known.as_str())
    {
        return Err(MirrorError::InvalidConfig(format!(
            "{SOURCE_CLUSTER_ID} is {known} and cannot be changed; create a new mirror for a \
             different cluster"
        )));
    }
    Ok(())
}

/// A list value with entries added (once) and taken away.
pub(crate) fn merged(current: &str, add: &[String], remove: &[String]) -> String {
    let remove = BTreeSet::from_iter(remove);
    let mut list = split_list(current);
    list.retain(|entry| !remove.contains(entry));
    let mut known = BTreeSet::from_iter(list.iter().cloned());
    for entry in add {
        if known.insert(entry.clone()) {
            list.push(entry.clone());
        }
    }
    list.join(",")
}

/// Fills in the source's cluster id at the first contact of a mirror that was created without one.
/// Never replaces a known one.
pub(crate) fn set_cluster_id(
    image: &Image,
    mirror: &str,
    found: &str,
) -> Result<Vec<Record>, MirrorError> {
    let Some(stored) = image.mirror(mirror).filter(|c| !c.is_empty()) else {
        return Err(MirrorError::UnknownMirror(mirror.to_owned()));
    };
    match stored.get(SOURCE_CLUSTER_ID) {
        Some(known) if !known.is_empty() => Ok(Vec::new()),
        _ => Ok(vec![config_record(mirror, SOURCE_CLUSTER_ID, Some(found))]),
    }
}

/// Deletes a mirror: its keys and the memberships of its topics, all or nothing. Only when every
/// topic has been failed over.
///
/// `state_validation_offset`: see [`check_unchanged`](super::members::check_unchanged).
pub(super) fn remove_definition(
    image: &Image,
    mirror: &str,
    state_validation_offset: Option<i64>,
) -> Result<Vec<Record>, MirrorError> {
    let Some(stored) = image.mirror(mirror).filter(|c| !c.is_empty()) else {
        return Err(MirrorError::UnknownMirror(mirror.to_owned()));
    };
    let mut records = Vec::new();
    for (topic, member) in image.members_of(mirror) {
        if member.desired != DesiredState::Stopped {
            return Err(MirrorError::NotEmpty {
                mirror: mirror.to_owned(),
                topic: topic.to_string(),
            });
        }
        if !member.stopped && image.topic_by_id(&member.topic_id).is_some() {
            return Err(MirrorError::InvalidStates(format!(
                "Topic '{topic}' of mirror '{mirror}' is still stopping; retry shortly"
            )));
        }
        members::check_unchanged(member, state_validation_offset)?;
        records.extend(keep_tiering(image, mirror, topic));
        records.push(members::cleared(member));
    }
    records.extend(stored.keys().map(|key| config_record(mirror, key, None)));
    Ok(records)
}

/// Turns the tiering that a topic has from its mirror into a config of the topic.
fn keep_tiering(image: &Image, mirror: &str, topic: &Str) -> Option<Record> {
    const KEY: &str = "remote.storage.enable";
    let default = image.mirror(mirror)?.get("mirror.remote.storage.enable")?;
    let is_set = image
        .topic_configs(topic)
        .is_some_and(|it| it.contains_key(KEY));
    let record = ConfigRecord {
        resource_type: tarn_metadata::ResourceType::TOPIC.0,
        resource_name: topic.clone(),
        name: KEY.into(),
        value: Some(default.clone()),
        ..Default::default()
    };
    (!is_set && image.topic(topic).is_some()).then_some(Record::Config(record))
}

/// Topic configs this mirror has set on a topic.
pub fn synced_keys(image: &Image, mirror: &str, topic: &str) -> Vec<String> {
    let key = synced_key(topic);
    image
        .mirror(mirror)
        .and_then(|c| c.get(key.as_str()))
        .map(|list| split_list(list))
        .unwrap_or_default()
}

pub(super) fn synced_key(topic: &str) -> String {
    format!("{SYNCED_PREFIX}{topic}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const JAAS: &str = "sasl.jaas.config";
    const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
    const KEY: &str = "ssl.keystore.key";
    const ADDRESS: (&str, &str) = (BOOTSTRAP_SERVERS, "other:1");
    const PASSWORD: &[(&str, &str)] = &[("security.protocol", "SASL_SSL"), (JAAS, "stored")];
    const CERTIFICATE: &[(&str, &str)] = &[("security.protocol", "SSL"), (KEY, "stored")];
    const OAUTH: &[(&str, &str)] = &[
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", "OAUTHBEARER"),
        (CLIENT_SECRET, "stored"),
    ];

    #[test]
    fn a_change_of_where_or_how_a_mirror_logs_in_needs_its_secrets_again() {
        type Pairs = &'static [(&'static str, &'static str)];
        let rows: &[(Pairs, Pairs, bool)] = &[
            (&[], &[ADDRESS], true),
            (PASSWORD, &[ADDRESS], false),
            (PASSWORD, &[ADDRESS, (JAAS, "given")], true),
            (PASSWORD, &[(BOOTSTRAP_SERVERS, "b:1")], true),
            (PASSWORD, &[("security.protocol", "SASL_PLAINTEXT")], false),
            (PASSWORD, &[ADDRESS, ("security.protocol", "SSL")], true),
            (PASSWORD, &[("sasl.mechanism", "SCRAM-SHA-256")], false),
            (PASSWORD, &[("ssl.truststore.location", "/other")], false),
            (PASSWORD, &[("ssl.truststore.certificates", "other")], false),
            (
                PASSWORD,
                &[("ssl.endpoint.identification.algorithm", "")],
                false,
            ),
            (PASSWORD, &[(KEY, "renewed")], true),
            (PASSWORD, &[("sasl.login.read.timeout.ms", "1")], true),
            (PASSWORD, &[("mirror.throttled.rate", "1")], true),
            (
                &[(JAAS, "stored")],
                &[("security.protocol", "SASL_SSL")],
                false,
            ),
            (CERTIFICATE, &[ADDRESS], false),
            (CERTIFICATE, &[ADDRESS, (KEY, "given")], true),
            (OAUTH, &[ADDRESS, (JAAS, "given")], false),
            (OAUTH, &[(JAAS, "with another truststore")], false),
            (
                OAUTH,
                &[("sasl.oauthbearer.token.endpoint.url", "https://other")],
                false,
            ),
            (OAUTH, &[ADDRESS, (CLIENT_SECRET, "given")], true),
        ];
        for (stored, given, is_accepted) in rows {
            let stored = [&[(BOOTSTRAP_SERVERS, "a:1,b:1")], *stored].concat();
            let before = MirrorConfig::new(stored.iter().copied());
            let after = MirrorConfig::new(stored.iter().chain(*given).copied());
            let is_given = |key: &str| given.iter().any(|it| it.0 == key);
            let outcome = check_secrets_given(&before, &after, is_given);
            assert_eq!(outcome.is_ok(), *is_accepted, "{stored:?} {given:?}");
        }
    }
}
