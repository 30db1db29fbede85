//! The flows in properties of MirrorMaker 2 (KIP-382), each with the keys that hold for it, named
//! as its connectors get them. Pure. Not here: what the keys mean.

use std::collections::BTreeMap;

use crate::mirrors::comma_list;

type Keys = BTreeMap<String, String>;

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

/// The flows that are switched on. Files of several connectors of one flow are one flow.
pub(super) fn of_files(files: Vec<Vec<(String, String)>>) -> Result<Vec<Flow>, String> {
    let mut found: BTreeMap<(String, String), Keys> = BTreeMap::new();
    for file in files {
        let file: Keys = file.into_iter().collect();
        let flows = match (file.get("clusters"), file.get("source.cluster.alias")) {
            (Some(clusters), _) => dedicated(&file, &comma_list(clusters)),
            (None, Some(source)) => {
                let target = file
                    .get("target.cluster.alias")
                    .map_or("target", |it| it.trim());
                let (source, target) = (source.trim().to_owned(), target.to_owned());
                vec![Flow {
                    source,
                    target,
                    keys: file,
                }]
            }
            (None, None) => return Err("Each file needs clusters or source.cluster.alias".into()),
        };
        for Flow {
            source,
            target,
            keys,
        } in flows
        {
            let flow = format!("{source}->{target}");
            let known = found.entry((source, target)).or_default();
            let differs = |key: &&str| !known.is_empty() && known.get(*key) != keys.get(*key);
            if let Some(key) = SAME_IN_ALL_FILES.into_iter().find(differs) {
                return Err(format!(
                    "Two files give {flow} different {key}: make them equal, or convert one"
                ));
            }
            known.extend(keys);
        }
    }
    if found.is_empty() {
        return Err("No flow is switched on: the files have no SOURCE->TARGET.enabled=true".into());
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
        !key.contains("->") && !clusters.iter().any(|it| key.starts_with(&format!("{it}.")))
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
