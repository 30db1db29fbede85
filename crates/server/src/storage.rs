//! Formatting of log directories (`tarn storage format|info|random-uuid`) and the automatic format
//! of a one-node cluster.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use tarn_controller::{Endpoint, InitialVoter, write_initial_users, write_initial_voters};
use tarn_log::{LogError, MetaProperties};
use tarn_metadata::Record;
pub use tarn_metadata::{FORMAT_LATEST, FORMAT_VERSION};
use tarn_types::NodeId;
use tarn_wire::{Str, Uuid};

use crate::config::{Config, Listener};
use crate::error::StartError;

/// What `format` did with one directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormattedDir {
    /// The directory.
    pub path: PathBuf,
    /// It was formatted before and was left alone (`--ignore-formatted`).
    pub already: bool,
}

/// One directory as `storage info` reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirInfo {
    /// The directory.
    pub path: PathBuf,
    /// Key and value lines of its meta.properties; None = not formatted.
    pub meta: Option<Vec<(String, String)>>,
    /// What is wrong with it.
    pub problem: Option<String>,
}

/// Who votes in the metadata quorum at first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstVoters {
    /// Those of `controller.quorum.voters`; without any, this node alone.
    Configured,
    /// This node alone; others can join.
    Standalone,
    /// These, as `ID@HOST:PORT:DIRECTORY_ID,…`: the same text for all of them.
    Named(String),
    /// They exist already; this node follows them, and can become one of them.
    Joined,
}

/// The voters to be written into the metadata directory; none where it learns them otherwise.
fn first_voters(config: &Config, first: &FirstVoters) -> Result<Vec<InitialVoter>, String> {
    let is_alone = config.voters.iter().all(|voter| voter.id == config.node_id);
    let listener = config.advertised_controller_listeners.first();
    match first {
        FirstVoters::Configured => {
            let has_bootstrap =
                !config.bootstrap_controllers.is_empty() && !config.bootstraps_from_itself();
            if config.is_controller && config.voters.is_empty() && has_bootstrap {
                return Err(
                    "add --no-initial-controllers to join an existing metadata quorum, or \
                    --standalone or --initial-controllers to create one"
                        .to_owned(),
                );
            }
            return Ok(Vec::new());
        }
        _ if !is_alone => {
            return Err(
                "initial voters cannot be given when controller.quorum.voters lists other nodes; \
                 use controller.quorum.bootstrap.servers instead"
                    .to_owned(),
            );
        }
        FirstVoters::Joined
            if config.bootstrap_controllers.is_empty() || config.bootstraps_from_itself() =>
        {
            return Err(
                "the address of the metadata quorum to join is unknown; set \
                controller.quorum.bootstrap.servers"
                    .to_owned(),
            );
        }
        FirstVoters::Joined if config.voters.is_empty() => return Ok(Vec::new()),
        FirstVoters::Joined => {
            return Err(
                "controller.quorum.voters lists this node as the only voter; remove that config to \
                 join an existing quorum"
                    .to_owned(),
            );
        }
        _ if !config.is_controller => {
            return Err("a node without `controller` in process.roles accepts only \
                --no-initial-controllers"
                .to_owned());
        }
        FirstVoters::Standalone | FirstVoters::Named(_) => {}
    }
    let Some(listener) = listener else {
        return Err("this node has no controller listener".to_owned());
    };
    let FirstVoters::Named(text) = first else {
        return Ok(vec![InitialVoter {
            id: config.node_id,
            directory_id: Uuid::random(),
            endpoint: endpoint(listener, &listener.host, listener.port),
        }]);
    };
    let voters = parse_voters(text, listener)?;
    if !voters.iter().any(|voter| voter.id == config.node_id) {
        let id = config.node_id;
        return Err(format!(
            "the initial controllers do not include this node (node.id={id})"
        ));
    }
    Ok(voters)
}

fn endpoint(listener: &Listener, host: &str, port: u16) -> Endpoint {
    Endpoint {
        name: Str::from(listener.name.as_str()),
        host: Str::from(host),
        port,
    }
}

/// Parses `ID@HOST:PORT:DIRECTORY_ID` items.
fn parse_voters(text: &str, listener: &Listener) -> Result<Vec<InitialVoter>, String> {
    let mut voters: Vec<InitialVoter> = Vec::new();
    for item in text.split(',').map(str::trim) {
        let parse = || {
            let (id, rest) = item.split_once('@')?;
            let (address, directory) = rest.rsplit_once(':')?;
            let (host, port) = tarn_client::HostPort::split(address)?;
            let id = NodeId(id.parse().ok()?).known()?;
            let directory_id: Uuid = directory.parse().ok()?;
            let is_whole = !host.is_empty() && port > 0 && !directory_id.is_zero();
            is_whole.then(|| InitialVoter {
                id,
                directory_id,
                endpoint: endpoint(listener, host, port),
            })
        };
        let voter = parse().ok_or_else(|| {
            format!("invalid initial controller `{item}`; use ID@HOST:PORT:DIRECTORY_ID")
        })?;
        if voters.iter().any(|other| other.id == voter.id) {
            return Err(format!("duplicate initial controller {}", voter.id));
        }
        voters.push(voter);
    }
    Ok(voters)
}

/// Every directory of a configuration: `log.dirs`, and the metadata directory when it is another
/// one.
fn directories(config: &Config) -> Vec<PathBuf> {
    let mut dirs = config.log_dirs.clone();
    if !dirs.contains(&config.metadata_log_dir) {
        dirs.push(config.metadata_log_dir.clone());
    }
    dirs
}

/// Formats every directory of `config` for `cluster_id` (22 characters). A directory that is
/// formatted already is an error unless `ignore_formatted`.
pub fn format(
    config: &Config,
    cluster_id: &str,
    first: &FirstVoters,
    ignore_formatted: bool,
) -> Result<Vec<FormattedDir>, StartError> {
    format_with_users(config, cluster_id, first, &[], ignore_formatted)
}

/// As [`format`]; a cluster that this node begins has these SCRAM credentials from its start.
pub fn format_with_users(
    config: &Config,
    cluster_id: &str,
    first: &FirstVoters,
    users: &[Record],
    ignore_formatted: bool,
) -> Result<Vec<FormattedDir>, StartError> {
    let dirs = directories(config);
    if Uuid::from_str(cluster_id).is_err() {
        let reason = format!(
            "`{cluster_id}` is not a cluster id; generate one with `tarn storage random-uuid`"
        );
        return Err(StartError::Format {
            path: dirs.into_iter().next().unwrap_or_default(),
            reason,
        });
    }
    let mut present = Vec::new();
    for path in dirs {
        let meta = read(&path)?;
        if let Some(meta) = &meta {
            if !ignore_formatted {
                let reason = "is already formatted; use --ignore-formatted to skip it".to_owned();
                return Err(StartError::Format { path, reason });
            }
            check_identity(&path, meta, cluster_id, config.node_id)?;
        }
        present.push((path, meta.is_some()));
    }
    let is_new = |(path, already): &(PathBuf, bool)| !already && *path == config.metadata_log_dir;
    let voters = match present.iter().any(is_new) {
        true => first_voters(config, first).map_err(|reason| StartError::Format {
            path: config.metadata_log_dir.clone(),
            reason,
        })?,
        false => Vec::new(),
    };
    let own = voters.iter().find(|voter| voter.id == config.node_id);
    let mut done = Vec::new();
    for (path, already) in present {
        if !already {
            let holds_metadata = path == config.metadata_log_dir;
            if holds_metadata {
                // Before the directory counts as formatted.
                let written = write_initial_voters(&path, &voters)
                    .and_then(|()| write_initial_users(&path, users));
                written.map_err(|error| StartError::LogDir {
                    path: path.clone(),
                    reason: error.to_string(),
                })?;
            }
            let own = own.filter(|_| holds_metadata);
            let directory_id = own.map_or_else(Uuid::random, |own| own.directory_id);
            let meta = MetaProperties {
                cluster_id: cluster_id.to_owned(),
                node_id: Some(config.node_id.0),
                directory_id: Some(directory_id.to_string()),
            };
            meta.write(&path).map_err(|error| unusable(&path, &error))?;
        }
        done.push(FormattedDir { path, already });
    }
    Ok(done)
}

/// What the directories say they belong to.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) cluster_id: String,
    /// Directory id of the metadata directory.
    pub(crate) metadata_directory_id: Uuid,
    /// Empty directories beside formatted ones: new, or not mounted. The metadata tells, so they
    /// are left alone here.
    pub(crate) unformatted: Vec<PathBuf>,
}

/// Reads the identity of the directories; formats them when all are empty and the node is a cluster
/// of its own, or was given `CLUSTER_ID`.
pub(crate) fn identity(config: &Config) -> Result<Identity, StartError> {
    let dirs = directories(config);
    let mut cluster_id: Option<String> = None;
    let mut unformatted = Vec::new();
    for path in &dirs {
        match read(path)? {
            Some(meta) => {
                let expected = config.cluster_id.as_ref().or(cluster_id.as_ref());
                let expected = expected.unwrap_or(&meta.cluster_id);
                check_identity(path, &meta, expected, config.node_id)?;
                cluster_id = Some(meta.cluster_id);
            }
            None if is_empty(path)? => unformatted.push(path.clone()),
            None => {
                let reason = "has files but no meta.properties; format it with `tarn storage \
                    format`, or use a different directory"
                    .to_owned();
                return Err(StartError::Format {
                    path: path.clone(),
                    reason,
                });
            }
        }
    }
    let may_have_peers = config.has_peers() && !config.bootstraps_from_itself();
    let cluster_id = match cluster_id {
        Some(id) if unformatted.contains(&config.metadata_log_dir) => {
            let mut reason = format!(
                "is empty, but should contain the metadata log, because other log directories \
                 belong to cluster {id}; mount it, or correct metadata.log.dir"
            );
            if may_have_peers {
                reason.push_str(
                    ". If its disk was replaced and a majority of the voters is intact, format it \
                     with `tarn storage format --ignore-formatted`",
                );
            }
            let path = config.metadata_log_dir.clone();
            return Err(StartError::Format { path, reason });
        }
        Some(id) => id,
        None if may_have_peers && config.cluster_id.is_none() => {
            let reason =
                "is not formatted, and this node may belong to an existing cluster; run `tarn \
                 storage format --cluster-id ID --config FILE`. If controller.quorum.voters is not \
                 set, add --no-initial-controllers to join a cluster or --standalone to create one"
                    .to_owned();
            let path = config.metadata_log_dir.clone();
            return Err(StartError::Format { path, reason });
        }
        None => {
            let id = config.cluster_id.clone().unwrap_or_else(random_cluster_id);
            format(config, &id, &FirstVoters::Configured, true)?;
            tracing::info!(
                cluster_id = %id, dirs = ?unformatted,
                "formatted empty log directories"
            );
            unformatted.clear();
            id
        }
    };
    give_ids(&dirs, &unformatted)?;
    let metadata_directory_id = directory_id(&config.metadata_log_dir).unwrap_or(Uuid::ZERO);
    Ok(Identity {
        cluster_id,
        metadata_directory_id,
        unformatted,
    })
}

/// Gives an id to directories of a version that knew none, and refuses two with the same: one is a
/// copy.
fn give_ids(dirs: &[PathBuf], unformatted: &[PathBuf]) -> Result<(), StartError> {
    let mut known: Vec<(String, &PathBuf)> = Vec::new();
    for path in dirs.iter().filter(|path| !unformatted.contains(path)) {
        let Some(mut meta) = read(path)? else {
            continue;
        };
        let id = match meta.directory_id.clone() {
            Some(id) => id,
            None => {
                let id = Uuid::random().to_string();
                meta.directory_id = Some(id.clone());
                meta.write(path).map_err(|error| unusable(path, &error))?;
                id
            }
        };
        if let Some((_, other)) = known.iter().find(|(other, _)| *other == id) {
            let reason = format!(
                "has the same directory id {id} as {}, so one is a copy of the other; remove one \
                 from log.dirs",
                other.display()
            );
            let path = path.clone();
            return Err(StartError::Format { path, reason });
        }
        known.push((id, path));
    }
    Ok(())
}

/// Directory id of a formatted directory.
pub(crate) fn directory_id(path: &Path) -> Option<Uuid> {
    let meta = MetaProperties::read(path).ok()??;
    Uuid::from_str(&meta.directory_id?).ok()
}

fn check_identity(
    path: &Path,
    meta: &MetaProperties,
    cluster_id: &str,
    node_id: NodeId,
) -> Result<(), StartError> {
    if meta.cluster_id != cluster_id {
        let reason = format!(
            "belongs to cluster {}, not to {cluster_id}",
            meta.cluster_id
        );
        return Err(StartError::Format {
            path: path.to_owned(),
            reason,
        });
    }
    match meta.node_id {
        Some(found) if NodeId(found) != node_id => {
            let reason = format!(
                "belongs to node {found}, but node.id is {node_id}: give each node its own disks, \
                 or correct node.id"
            );
            Err(StartError::Format {
                path: path.to_owned(),
                reason,
            })
        }
        _ => Ok(()),
    }
}

fn read(path: &Path) -> Result<Option<MetaProperties>, StartError> {
    MetaProperties::read(path).map_err(|error| match error {
        LogError::BadFile { .. } | LogError::Damaged { .. } => StartError::Corrupt {
            what: path.join("meta.properties").display().to_string(),
            reason: error.to_string(),
        },
        error => unusable(path, &error),
    })
}

pub(crate) fn unusable(path: &Path, error: &LogError) -> StartError {
    StartError::LogDir {
        path: path.to_owned(),
        reason: error.to_string(),
    }
}

/// No file in it but what a file system puts there itself.
fn is_empty(path: &Path) -> Result<bool, StartError> {
    let entries = match std::fs::read_dir(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(true),
        Err(error) => {
            return Err(StartError::LogDir {
                path: path.to_owned(),
                reason: error.to_string(),
            });
        }
        Ok(entries) => entries,
    };
    let mut names = entries
        .filter_map(|entry| entry.ok())
        .map(|entry| entry.file_name());
    Ok(names.all(|name| name == "lost+found" || name == ".lock"))
}

/// Describes every directory of `config`.
pub fn info(config: &Config) -> Vec<DirInfo> {
    directories(config)
        .into_iter()
        .map(|path| match MetaProperties::read(&path) {
            Ok(Some(meta)) => {
                let mut lines = vec![
                    ("version".to_owned(), "1".to_owned()),
                    ("cluster.id".to_owned(), meta.cluster_id),
                ];
                lines.extend(
                    meta.node_id
                        .map(|id| ("node.id".to_owned(), id.to_string())),
                );
                lines.extend(meta.directory_id.map(|id| ("directory.id".to_owned(), id)));
                DirInfo {
                    path,
                    meta: Some(lines),
                    problem: None,
                }
            }
            Ok(None) => DirInfo {
                path,
                meta: None,
                problem: Some("is not formatted".to_owned()),
            },
            Err(error) => DirInfo {
                path,
                meta: None,
                problem: Some(error.to_string()),
            },
        })
        .collect()
}

/// A new random cluster id.
pub fn random_cluster_id() -> String {
    Uuid::random().to_string()
}
