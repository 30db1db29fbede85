//! The flows in properties of MirrorMaker 2 (KIP-382), each with the keys that hold for it, named
//! as its connectors get them. Pure. Not here: what the keys mean.

use std::collections::BTreeMap;

use tarn_admin::comma_list;

pub(super) type Keys = BTreeMap<String, String>;

pub(super) const CLASS: &str = "connector.class";

/// What the files of one flow must agree on: the last one must not make a mirror copy less.
const SAME_IN_ALL_FILES: [&str; 4] = [
    "topics",
    "topics.exclude",
    "topics.blacklist",
    "source.cluster.bootstrap.servers",
];

/// Copying from one cluster to another.
pub(super) struct Flow {
    /// Alias of the source.
    pub source: String,
    /// Alias of the target.
    pub target: String,
    /// The keys of the two clusters begin with `source.` and `target.`.
    pub keys: Keys,
}

/// Connect accepts a class with or without its package and the suffix `Connector`.
fn class(config: &Keys) -> Option<&str> {
    let name = config.get(CLASS)?.trim().rsplit('.').next()?;
    Some(name.trim_end_matches("Connector"))
}

/// What a config is, if it is deployed with MirrorMaker 2 and says nothing about a flow.
pub(super) fn irrelevance(config: &Keys) -> Option<String> {
    let has = |key| config.contains_key(key);
    match class(config) {
        Some("MirrorSource" | "MirrorCheckpoint") => None,
        Some(other) => Some(format!("the {other} connector: it replicates no topics")),
        None => (has("key.converter") && !has("clusters") && !has("source.cluster.alias"))
            .then(|| "the config of a Connect worker".to_owned()),
    }
}

/// Either form may have keys of the other, which MirrorMaker 2 accepts.
fn of_config(config: Keys) -> Result<Vec<Flow>, String> {
    let has = |key| config.contains_key(key);
    let clusters = config.get("clusters");
    let flows = clusters.map(|clusters| dedicated(&config, &comma_list(clusters)));
    let is_connector = has(CLASS) || has("source.cluster.bootstrap.servers");
    match flows {
        Some(flows) if !flows.is_empty() || !is_connector => return Ok(flows),
        None if !is_connector && !has("source.cluster.alias") => {
            return Err("Each file needs clusters or source.cluster.alias".into());
        }
        _ => {}
    }
    let [source, target] = ["source", "target"].map(|side| {
        let alias = config
            .get(&format!("{side}.cluster.alias"))
            .map(|it| it.trim());
        alias.filter(|it| !it.is_empty()).unwrap_or(side).to_owned()
    });
    Ok(vec![Flow {
        source,
        target,
        keys: config,
    }])
}

/// The flows that are switched on. Several connectors of one flow are one flow.
pub(super) fn of_configs(mut configs: Vec<Keys>) -> Result<Vec<Flow>, String> {
    let is_checkpoint = |config: &Keys| class(config) == Some("MirrorCheckpoint");
    configs.sort_by_key(is_checkpoint);
    let mut found: BTreeMap<(String, String), Keys> = BTreeMap::new();
    for config in configs {
        for Flow {
            source,
            target,
            mut keys,
        } in of_config(config)?
        {
            let flow = format!("{source}->{target}");
            let known = found.entry((source, target)).or_default();
            let differs = |key: &&str| !known.is_empty() && known.get(*key) != keys.get(*key);
            if is_checkpoint(&keys) && !known.is_empty() {
                // It selects the groups; the source connector selects the topics.
                keys.retain(|key, _| {
                    key.contains("group") || !key.starts_with("topics") && !known.contains_key(key)
                });
            } else if let Some(key) = SAME_IN_ALL_FILES.into_iter().find(differs) {
                return Err(format!(
                    "Two files give {flow} different {key}: make them equal, or convert one"
                ));
            }
            known.extend(keys);
        }
    }
    if found.is_empty() {
        return Err(
            "No flow is enabled: the files have no SOURCE->TARGET.enabled=true and no \
                    MirrorSourceConnector"
                .into(),
        );
    }
    let flow = |((source, target), keys)| Flow {
        source,
        target,
        keys,
    };
    Ok(found.into_iter().map(flow).collect())
}

/// The flows of a file for `connect-mirror-maker.sh`. A key of a flow wins over one of a cluster,
/// and that over one without a prefix.
fn dedicated(file: &Keys, clusters: &[String]) -> Vec<Flow> {
    let under = |prefix: String| {
        let all = file.iter();
        all.filter_map(move |(key, value)| {
            Some((key.strip_prefix(&prefix)?.to_owned(), value.clone()))
        })
    };
    let mut common = file.clone();
    common.retain(|key, _| {
        let is_of_cluster = clusters.iter().any(|it| key.starts_with(&format!("{it}.")));
        // Clusters are often named `source` and `target`.
        !key.contains("->") && (!is_of_cluster || key.ends_with(".cluster.alias"))
    });
    let mut flows = Vec::new();
    for source in clusters {
        for target in clusters.iter().filter(|it| *it != source) {
            let mut keys = common.clone();
            for (side, alias) in [("source", source), ("target", target)] {
                keys.extend(under(format!("{alias}.")).map(|(key, value)| {
                    match key.split('.').next() {
                        Some("consumer" | "producer" | "admin") => (format!("{side}.{key}"), value),
                        _ => (format!("{side}.cluster.{key}"), value),
                    }
                }));
            }
            keys.extend(under(format!("{source}->{target}.")));
            if keys
                .get("enabled")
                .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
            {
                flows.push(Flow {
                    source: source.clone(),
                    target: target.clone(),
                    keys,
                });
            }
        }
    }
    flows
}
