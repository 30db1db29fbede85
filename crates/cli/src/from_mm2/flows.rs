//! The flows in properties of MirrorMaker 2 (KIP-382), each with the keys that hold for it, named
//! as its connectors get them. Pure. Not here: what the keys mean.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::comma_list;

pub(super) type Keys = BTreeMap<String, String>;

pub(super) const CLASS: &str = "connector.class";

const CLUSTERS_MAX: usize = 100;
const FLOWS_MAX: usize = 1_000;
const FLOWS_BYTES_MAX: usize = 8 << 20;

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

/// The flows so far. Each has its own copy of the shared keys, so a small file can have huge ones.
#[derive(Default)]
pub(super) struct Total {
    flows: usize,
    bytes: usize,
}

impl Total {
    pub(super) fn add(&mut self, keys: &Keys) -> Result<(), String> {
        let sizes = keys.iter().map(|(key, value)| key.len() + value.len());
        self.bytes += sizes.sum::<usize>();
        self.flows += 1;
        if self.flows > FLOWS_MAX {
            return Err(format!(
                "There are more than {FLOWS_MAX} flows and connectors"
            ));
        }
        if self.bytes > FLOWS_BYTES_MAX {
            let limit = FLOWS_BYTES_MAX >> 20;
            return Err(format!(
                "The configs of all flows are larger than {limit} MiB"
            ));
        }
        Ok(())
    }
}

pub(super) fn check_clusters(count: usize) -> Result<(), String> {
    match count {
        ..=CLUSTERS_MAX => Ok(()),
        _ => Err(format!("A config lists more than {CLUSTERS_MAX} clusters")),
    }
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
fn of_config(config: Keys, total: &mut Total) -> Result<Vec<Flow>, String> {
    let has = |key| config.contains_key(key);
    let clusters = config.get("clusters");
    let flows = clusters.map(|clusters| dedicated(&config, &comma_list(clusters), total));
    let is_connector = has(CLASS) || has("source.cluster.bootstrap.servers");
    match flows.transpose()? {
        Some(flows) if !flows.is_empty() || !is_connector => return Ok(flows),
        None if !is_connector && !has("source.cluster.alias") => {
            return Err("Each file needs clusters or source.cluster.alias".into());
        }
        _ => {}
    }
    total.add(&config)?;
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
    let mut total = Total::default();
    for config in configs {
        for Flow {
            source,
            target,
            mut keys,
        } in of_config(config, &mut total)?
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
fn dedicated(file: &Keys, clusters: &[String], total: &mut Total) -> Result<Vec<Flow>, String> {
    check_clusters(clusters.len())?;
    let under = |prefix: String| {
        file.range(prefix.clone()..).map_while(move |(key, value)| {
            Some((key.strip_prefix(&prefix)?.to_owned(), value.clone()))
        })
    };
    let mut common = file.clone();
    common.retain(|key, _| !key.contains("->"));
    for alias in BTreeSet::from_iter(clusters) {
        let keys = under(format!("{alias}.")).map(|(key, _)| format!("{alias}.{key}"));
        // Clusters are often named `source` and `target`.
        for key in keys.filter(|key| !key.ends_with(".cluster.alias")) {
            common.remove(&key);
        }
    }
    let mut flows = Vec::new();
    for source in clusters {
        for target in clusters.iter().filter(|it| *it != source) {
            let enabled = file.get(&format!("{source}->{target}.enabled"));
            let enabled = enabled.or(file.get("enabled"));
            if !enabled.is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) {
                continue;
            }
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
            total.add(&keys)?;
            flows.push(Flow {
                source: source.clone(),
                target: target.clone(),
                keys,
            });
        }
    }
    Ok(flows)
}
