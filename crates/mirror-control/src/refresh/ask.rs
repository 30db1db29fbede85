//! Questions to a source that both the refresh and the add command ask. Turns the answers into what
//! decisions of [`crate::commands`] take; decides nothing itself.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::config::{ConfigValue, topic as topic_keys};
use tarn_mirror_model::config::comparison::translated;
use tarn_mirror_model::config::exclusions::{Exclusions, MIN_ISR, MinIsrSync};
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::{CARRIED, MirrorConfig};
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceEntries, SourceError, SourceMirror, SourceTopic};
use tarn_replica::ReplicaManager;
use tarn_types::topics;
use tarn_wire::Str;

use super::definitions::Layout;
use super::loops;
use crate::broker::Broker;
use crate::commands::{TopicAtSource, retention};

/// How long create and add wait for a source before they give up (docs/mirroring.md).
pub const PREFLIGHT_MS_MAX: u64 = 15_000;

/// Most names in one request to the source, so that its answer stays small.
pub const NAMES_PER_REQUEST_MAX: usize = 1_000;

/// Bounds the wait for an answer of the source.
pub async fn within<T>(
    ms: u64,
    question: impl Future<Output = Result<T, SourceError>>,
) -> Result<T, SourceError> {
    match tokio::time::timeout(Duration::from_millis(ms), question).await {
        Ok(answer) => answer,
        Err(_) => Err(SourceError::Unreachable(format!(
            "no response within {} s",
            ms.div_ceil(1_000)
        ))),
    }
}

/// The configs of a source topic, sorted by what becomes of them here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsableConfigs {
    /// Set on the topic there, and valid here.
    pub own: Vec<(Str, Str)>,
    /// Decided by the source's brokers or defaults, and another value than a topic has here by
    /// itself.
    pub carried: Vec<(Str, Str)>,
    /// What is left out although it is not excluded, with the reason.
    pub skipped: Vec<String>,
    /// The source did not report them; `carried` keeps every record.
    pub unreadable: bool,
}

impl UsableConfigs {
    /// Lowers a `min.insync.replicas` with which a copy that has this many `replicas` would reject
    /// writes while a broker is down. The lower value is carried, so it replaces neither a higher
    /// default nor a value of the operator. A value that is not above the default here is left out,
    /// because it could only weaken the copy.
    pub(crate) fn leave_spare_replica(&mut self, replicas: usize, here: &InheritedConfigs) {
        self.own.retain(|(key, value)| {
            let count = value.trim().parse().map(ConfigValue::Integer);
            *key != *MIN_ISR || count.is_ok_and(|count| replaces_default(MIN_ISR, &count, here))
        });
        let highest = replicas.saturating_sub(1) as i64;
        let is_too_high = |(key, value): &mut (Str, Str)| {
            *key == *MIN_ISR && value.trim().parse().is_ok_and(|count: i64| count > highest)
        };
        let removed = self.own.extract_if(.., is_too_high).count()
            + self.carried.extract_if(.., is_too_high).count();
        if removed > 0 && replaces_default(MIN_ISR, &ConfigValue::Integer(highest), here) {
            let value = highest.to_string();
            self.carried.push((MIN_ISR.into(), value.into()));
        }
    }
}

/// The keys that a mirror carries, with the values that a topic here has when none is set on it.
pub(crate) type InheritedConfigs = BTreeMap<&'static str, ConfigValue>;

/// What a topic inherits from this broker.
pub(crate) fn inherited_configs(
    replicas: &ReplicaManager,
    excluded: &Exclusions,
) -> InheritedConfigs {
    let value = |key: &&'static str| Some((*key, replicas.inherited_topic_config(key)?));
    let min_isr = (excluded.min_isr() != MinIsrSync::Off).then_some(&MIN_ISR);
    CARRIED.iter().chain(min_isr).filter_map(value).collect()
}

/// Whether a default of the source replaces the one here. It never lowers the durability.
fn replaces_default(key: &str, at_source: &ConfigValue, here: &InheritedConfigs) -> bool {
    match here.get(key) {
        Some(local) if key == MIN_ISR => at_source.as_i64() > local.as_i64(),
        local => local != Some(at_source),
    }
}

/// Which of a source topic's configs may, can and must be set here.
pub(crate) fn usable_configs(
    entries: Option<&SourceEntries>,
    is_excluded: impl Fn(&str) -> bool,
    here: &InheritedConfigs,
) -> UsableConfigs {
    let mut usable = UsableConfigs::default();
    let Some(entries) = entries else {
        usable.carried = retention::unlimited(is_excluded);
        usable.unreadable = true;
        return usable;
    };
    let own = entries.own.iter().map(|entry| (entry, true));
    let inherited = entries.inherited.iter();
    let is_carried = |key: &str| CARRIED.contains(&key) || here.contains_key(key);
    let inherited = inherited.filter(|(key, _)| is_carried(key));
    let inherited = inherited.map(|entry| (entry, false));
    for ((key, value), is_own) in own.chain(inherited) {
        if is_excluded(key) || *key == topic_keys::MIRROR_NAME {
            continue;
        }
        let Some(def) = topic_keys::find(key) else {
            let text = format!("{key}: unknown to this broker");
            usable.skipped.push(text);
            continue;
        };
        let value = translated(key, value);
        match def.parse(value) {
            Ok(_) if is_own => usable.own.push((key.detach(), Str::from(value))),
            Ok(parsed) if replaces_default(key, &parsed, here) => {
                usable.carried.push((key.detach(), Str::from(value)));
            }
            Ok(_) => {}
            Err(error) => usable.skipped.push(format!("{key}: {error}")),
        }
    }
    usable
}

/// What a source says of topics that are to join, and those that would close a loop, with the
/// text of the refusal.
pub async fn joining(
    broker: &Broker,
    source: &Arc<dyn Source>,
    config: &MirrorConfig,
    topics: &[SourceTopic],
) -> Result<(BTreeMap<Str, TopicAtSource>, BTreeMap<Str, String>), SourceError> {
    let excluded = Exclusions::of(config).map_err(|e| SourceError::Other(e.to_string()))?;
    let here = inherited_configs(&broker.replicas, &excluded);
    let found = at_source(source, topics, &excluded, &here).await?;
    let cluster_id = broker.settings.cluster_id.clone();
    let names: Vec<Str> = found.keys().cloned().collect();
    let mut loops = loops::find(source, &cluster_id, config.source_cluster_id(), &names).await;
    loops.extend(looping(&source.mirrors_from(cluster_id).await?));
    Ok((found, loops))
}

/// Topics as the source has them: partitions, id, usable configs. A topic whose
/// configs cannot be read keeps every record until a refresh reads them.
async fn at_source(
    source: &Arc<dyn Source>,
    topics: &[SourceTopic],
    excluded: &Exclusions,
    here: &InheritedConfigs,
) -> Result<BTreeMap<Str, TopicAtSource>, SourceError> {
    let mut configs: BTreeMap<Str, SourceEntries> = BTreeMap::new();
    for names in topics.chunks(NAMES_PER_REQUEST_MAX) {
        let names = names.iter().map(|t| t.name.clone()).collect();
        let Ok(described) = source.topic_configs(names).await else {
            // A source may reject the request, even by disconnecting, and still serve its records.
            source.cluster().await?;
            break;
        };
        let described = described.into_iter();
        configs.extend(described.filter_map(|topic| Some((topic.name, topic.entries.ok()?))));
    }
    let one = |topic: &SourceTopic| {
        let is_excluded = |key: &str| excluded.reason(key, &[]).is_some();
        let entries = configs.get(&topic.name);
        let mut usable = usable_configs(entries, is_excluded, here);
        if excluded.min_isr() == MinIsrSync::WithSpareReplica {
            // The controller has yet to choose the replicas, so the next refresh sets the config.
            usable.leave_spare_replica(1, here);
        }
        let found = TopicAtSource {
            topic_id: topic.id.filter(|id| !id.is_zero()),
            partitions: topic.partitions.len() as i32,
            replication_factor: topic.replication_factor,
            configs: usable.own,
            carried: usable.carried,
            unreadable: usable.unreadable,
            definition: entries.and_then(|entries| Layout::of(topic).with_configs(entries)),
        };
        (topic.name.detach(), found)
    };
    Ok(topics.iter().map(one).collect())
}

/// Topics that the source itself mirrors from this cluster, with a text for each: adding them
/// here would close a loop.
fn looping(mirrors: &[SourceMirror]) -> BTreeMap<Str, String> {
    let pairs = mirrors.iter().flat_map(|m| {
        m.active_topics
            .iter()
            .map(|t| (t.clone(), loop_text(t, &m.name)))
    });
    pairs.collect()
}

/// Text of a refused loop.
fn loop_text(topic: &str, foreign_mirror: &str) -> String {
    format!(
        "Detected mirror loop: the source mirrors topic '{topic}' from this cluster with its \
         mirror '{foreign_mirror}'; fail it over (--remove) there first"
    )
}

/// Source topics that patterns name: matched by `wanted` and not by `without`; internal topics
/// never.
pub async fn select(
    mut topics: Vec<SourceTopic>,
    wanted: &Arc<Patterns>,
    without: &Arc<Patterns>,
) -> Vec<SourceTopic> {
    let (wanted, without) = (wanted.clone(), without.clone());
    blocking(move || {
        topics.retain(|t| {
            let name = &t.name;
            !topics::is_internal(name) && wanted.matches(name) && !without.matches(name)
        });
        topics
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(list: &[(&str, &str)]) -> Vec<(Str, Str)> {
        list.iter()
            .map(|(k, v)| (Str::from(*k), Str::from(*v)))
            .collect()
    }

    /// What the source's broker decides is carried where this broker would decide otherwise, and
    /// only there.
    #[test]
    fn an_inherited_value_is_carried_only_where_it_differs_from_what_holds_here() {
        let entries = SourceEntries {
            has_old_format: false,
            own: pairs(&[("segment.ms", "5000"), ("retention.bytes", "many")]),
            inherited: pairs(&[
                ("retention.ms", "-1"),
                ("cleanup.policy", "delete"),
                ("segment.bytes", "2000000"),
                ("max.message.bytes", "1048588"),
                ("message.timestamp.type", "LogAppendTime"),
            ]),
        };
        let by_default = |key: &&'static str| {
            let def = topic_keys::find(key)?;
            Some((*key, def.parse(def.default?).ok()?))
        };
        let here: InheritedConfigs = CARRIED.iter().filter_map(by_default).collect();
        let usable = usable_configs(Some(&entries), |_| false, &here);
        assert_eq!(usable.own, pairs(&[("segment.ms", "5000")]));
        let carried = [
            ("retention.ms", "-1"),
            ("message.timestamp.type", "LogAppendTime"),
        ];
        assert_eq!(usable.carried, pairs(&carried));
        assert!(usable.skipped[0].starts_with("retention.bytes:"));
        let usable = usable_configs(Some(&entries), |key| key.starts_with("retention"), &here);
        assert_eq!(usable.carried, pairs(&[carried[1]]));
    }

    #[test]
    fn an_inherited_min_isr_is_carried_only_on_request_and_only_upward() {
        let entries = SourceEntries {
            has_old_format: false,
            own: Vec::new(),
            inherited: pairs(&[(MIN_ISR, "2")]),
        };
        for (local, carried) in [(None, 0), (Some(1), 1), (Some(2), 0), (Some(3), 0)] {
            let here = local.map(|count| (MIN_ISR, ConfigValue::Integer(count)));
            let usable = usable_configs(Some(&entries), |_| false, &here.into_iter().collect());
            assert_eq!(usable.carried.len(), carried, "{local:?}");
        }
    }

    #[test]
    fn tombstones_that_the_source_keeps_for_ever_are_kept_here() {
        let (key, max) = ("delete.retention.ms", i64::MAX.to_string());
        let here = InheritedConfigs::from([(key, ConfigValue::Integer(86_400_000))]);
        let entries = SourceEntries {
            inherited: pairs(&[(key, "-1")]),
            ..SourceEntries::default()
        };
        let usable = usable_configs(Some(&entries), |_| false, &here);
        assert_eq!(usable.carried, pairs(&[(key, &max)]));
        assert!(usable.skipped.is_empty());
        let entries = SourceEntries {
            own: entries.inherited,
            ..SourceEntries::default()
        };
        let usable = usable_configs(Some(&entries), |_| false, &here);
        assert_eq!(usable.own, pairs(&[(key, &max)]));
    }

    #[test]
    fn a_min_isr_leaves_the_copy_a_replica_to_spare() {
        // The source's value, whether its topic sets it, the default here, the replicas here, and
        // the values that are synced and carried.
        for (at_source, is_own, local, replicas, synced, carried) in [
            ("2", true, 1, 3, Some("2"), None),
            ("1", true, 2, 3, None, None),
            ("1", true, 1, 3, None, None),
            ("2", false, 1, 3, None, Some("2")),
            ("3", true, 1, 3, None, Some("2")),
            ("3", false, 1, 3, None, Some("2")),
            ("3", true, 2, 3, None, None),
            ("2", true, 1, 2, None, None),
            ("2", false, 1, 2, None, None),
            ("2", true, 1, 1, None, None),
        ] {
            let mut entries = SourceEntries::default();
            match is_own {
                true => entries.own = pairs(&[(MIN_ISR, at_source)]),
                false => entries.inherited = pairs(&[(MIN_ISR, at_source)]),
            }
            let here = InheritedConfigs::from([(MIN_ISR, ConfigValue::Integer(local))]);
            let mut usable = usable_configs(Some(&entries), |_| false, &here);
            usable.leave_spare_replica(replicas, &here);
            let expected = [synced, carried].map(|value| match value {
                Some(value) => pairs(&[(MIN_ISR, value)]),
                None => Vec::new(),
            });
            let case = format!("{at_source} {is_own} {local} {replicas}");
            assert_eq!([usable.own, usable.carried], expected, "{case}");
        }
    }
}
