//! What clusters of the KIP-1279 prototype leave to their client: resolving patterns, asking the
//! source for its cluster ID, and creating topics. Both revisions of the prototype are supported.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_client::operations::{self, CreateOptions, ResourceError, new_topic};
use tarn_client::{Cluster, HostPort, MetadataTopics};
use tarn_security::{ClientSecurity, LoginRules, Properties};
use tarn_wire::messages as m;
use tarn_wire::{ErrorCode, ProtocolRevision, Str, Uuid};

use crate::action::{Action, TopicChange};
use crate::client::{self, Admin, Implementation};
use crate::error::AdminError;
use crate::topic_results::{TopicResult, topic_results};
use crate::{error_codes, patterns};

/// How long the source may take to respond to the first request.
const SOURCE_LIMIT: Duration = Duration::from_secs(15);
/// Pause between creating topics and adding them, so that all brokers have learned of them; the
/// tool of April 2026 waits as long.
const TOPIC_CREATION_WAIT: Duration = Duration::from_secs(1);
/// What a mirror logs in with that names no mechanism.
const DEFAULT_MECHANISM: (&str, &str) = ("sasl.mechanism", "PLAIN");
/// Mirror key with the addresses of the source.
const BOOTSTRAP_KEY: &str = "bootstrap.servers";
/// Mirror key with the cluster id of the source.
const CLUSTER_ID_KEY: &str = "mirror.source.cluster.id";

/// The configuration of a new mirror, completed with the cluster id of its source where the cluster
/// requires it: that is the prototype of July 2026 only.
pub(crate) async fn complete_config(
    admin: &Admin,
    mirror: &str,
    mut config: Vec<(String, String)>,
) -> Result<Vec<(String, String)>, AdminError> {
    if admin.implementation != Implementation::Prototype(ProtocolRevision::July2026)
        || config.iter().any(|(key, _)| key == CLUSTER_ID_KEY)
    {
        return Ok(config);
    }
    let source = connect_source(mirror, &config).await?;
    if let Some(id) = source.view().cluster_id {
        config.push((CLUSTER_ID_KEY.into(), id.to_string()));
    }
    Ok(config)
}

/// Connects to the source that a mirror's configuration names.
async fn connect_source(mirror: &str, config: &[(String, String)]) -> Result<Cluster, AdminError> {
    let unreachable = |reason: String| {
        AdminError::failed(format!(
            "Cannot reach the source of mirror '{mirror}': {reason}"
        ))
    };
    let value = |key: &str| {
        config
            .iter()
            .find(|(k, _)| k == key)
            .map(|(_, v)| v.as_str())
    };
    // Others may have written these keys: they get no reference resolved and no token of this user.
    let written = config.iter().map(|(key, value)| (&**key, &**value));
    let keys = [DEFAULT_MECHANISM].into_iter().chain(written).collect();
    let security = ClientSecurity::new(&keys, &LoginRules::of(&Properties::default()))
        .map_err(|error| unreachable(error.to_string()))?;
    let bootstrap = value(BOOTSTRAP_KEY).ok_or_else(|| {
        AdminError::failed(format!(
            "Mirror '{mirror}' not found or has no configuration"
        ))
    })?;
    let cluster = client::cluster(
        HostPort::parse_list(bootstrap).map_err(|e| unreachable(e.to_string()))?,
        &security,
    );
    match tokio::time::timeout(SOURCE_LIMIT, cluster.metadata(&MetadataTopics::None)).await {
        Ok(Ok(_)) => Ok(cluster),
        Ok(Err(e)) => Err(unreachable(e.to_string())),
        Err(_) => Err(unreachable(format!(
            "no response within {} s",
            SOURCE_LIMIT.as_secs()
        ))),
    }
}

/// A topic at the source.
struct SourceTopic {
    name: String,
    id: Uuid,
    partitions: i32,
}

/// Adds, removes, pauses or resumes topics at a prototype cluster.
pub(crate) async fn change_topics(
    admin: &Admin,
    change: &TopicChange,
) -> Result<Vec<TopicResult>, AdminError> {
    if change.action == Action::Add {
        return add_topics(admin, change).await;
    }
    let mirror = change.mirror.as_str();
    let rows = admin.describe(Some(mirror)).await?.rows;
    let members: BTreeSet<&str> = rows
        .iter()
        .filter(|r| r.mirror == mirror)
        .map(|r| r.topic.as_str())
        .collect();
    let names = patterns::select(members.into_iter(), &change.patterns(), &[]);
    if names.is_empty() || change.dry_run {
        return Ok(names
            .into_iter()
            .map(|topic| TopicResult { topic, error: None })
            .collect());
    }
    change_named(admin, change.action, mirror, &names).await
}

/// The requests of remove, pause and resume for named topics.
pub(crate) async fn change_named(
    admin: &Admin,
    action: Action,
    mirror: &str,
    names: &[String],
) -> Result<Vec<TopicResult>, AdminError> {
    let revision = admin.revision();
    macro_rules! send {
        ($request:ident, $nested:ident) => {{
            let topics = names
                .iter()
                .map(|n| m::$nested::MirrorTopic {
                    topic_name: n.as_str().into(),
                    ..Default::default()
                })
                .collect();
            let request = m::$request {
                mirror_name: mirror.into(),
                topics,
                ..Default::default()
            };
            let response = admin.call(&request).await?;
            let results = topic_results!(revision, mirror, response)?;
            // The prototype leaves out topics without an error.
            Ok(complete(names, results))
        }};
    }
    match (action, revision) {
        (Action::Failover, ProtocolRevision::April2026) => send!(
            RemoveTopicsFromMirrorRequest,
            remove_topics_from_mirror_request
        ),
        (Action::Failover, _) => {
            send!(StopMirrorTopicsRequest, stop_mirror_topics_request)
        }
        (Action::Pause, ProtocolRevision::April2026) => {
            send!(PauseMirrorTopicsRequest, pause_mirror_topics_request)
        }
        (Action::Pause, _) => send!(
            JulyPauseMirrorTopicsRequest,
            july_pause_mirror_topics_request
        ),
        (_, ProtocolRevision::April2026) => {
            send!(ResumeMirrorTopicsRequest, resume_mirror_topics_request)
        }
        _ => send!(
            JulyResumeMirrorTopicsRequest,
            july_resume_mirror_topics_request
        ),
    }
}

/// One result for every name in the request; one that the response leaves out has no error.
fn complete(names: &[String], results: Vec<TopicResult>) -> Vec<TopicResult> {
    let error_of = |name: &String| {
        results
            .iter()
            .find(|r| r.topic == *name)
            .and_then(|r| r.error.clone())
    };
    names
        .iter()
        .map(|name| TopicResult {
            topic: name.clone(),
            error: error_of(name),
        })
        .collect()
}

/// Adds the topics of the source that the patterns select; `store_patterns` also keeps the patterns
/// with the mirror, which only July 2026 can.
async fn add_topics(admin: &Admin, change: &TopicChange) -> Result<Vec<TopicResult>, AdminError> {
    let (mirror, revision, store_patterns) = (
        change.mirror.as_str(),
        admin.revision(),
        change.store_patterns,
    );
    let config = admin.mirror_config(mirror).await?;
    let source = connect_source(mirror, &config).await?;
    let chosen = source_topics(&source, mirror, change).await?;
    // July 2026 can store patterns that match nothing yet.
    let only_stores = store_patterns && revision == ProtocolRevision::July2026 && !change.dry_run;
    if (chosen.is_empty() && !only_stores) || change.dry_run {
        let unchanged = |t: SourceTopic| TopicResult {
            topic: t.name,
            error: None,
        };
        return Ok(chosen.into_iter().map(unchanged).collect());
    }
    let names: Vec<String> = chosen.iter().map(|t| t.name.clone()).collect();
    let results = match revision {
        ProtocolRevision::April2026 => add_april(change, admin, mirror, &chosen).await?,
        ProtocolRevision::July2026 => {
            let stored = store_patterns.then_some(change);
            add_july(admin, mirror, &chosen, stored).await?
        }
    };
    Ok(complete(&names, results))
}

/// Adds topics in April 2026: the tool creates them, waits until the brokers know them, and then
/// adds them to the mirror.
async fn add_april(
    change: &TopicChange,
    admin: &Admin,
    mirror: &str,
    chosen: &[SourceTopic],
) -> Result<Vec<TopicResult>, AdminError> {
    use m::add_topics_to_mirror_request::MirrorTopic;
    let rejected = create_topics(admin, chosen, change.replication_factor).await?;
    tokio::time::sleep(TOPIC_CREATION_WAIT).await;
    let created = chosen
        .iter()
        .filter(|t| !rejected.iter().any(|r| r.topic == t.name));
    let topics = created.map(|t| MirrorTopic {
        topic_name: t.name.as_str().into(),
        ..Default::default()
    });
    let request = m::AddTopicsToMirrorRequest {
        mirror_name: mirror.into(),
        topics: topics.collect(),
        ..Default::default()
    };
    let response = admin.call(&request).await?;
    let mut results = topic_results!(admin.revision(), mirror, response)?;
    results.extend(rejected);
    Ok(results)
}

/// Adds topics in July 2026: the controller creates missing ones with the ids and partition counts
/// in the request, and stores the patterns of `stored`.
async fn add_july(
    admin: &Admin,
    mirror: &str,
    chosen: &[SourceTopic],
    stored: Option<&TopicChange>,
) -> Result<Vec<TopicResult>, AdminError> {
    use m::start_mirror_topics_request::MirrorTopic;
    let topics = chosen.iter().map(|t| MirrorTopic {
        topic_id: t.id,
        topic_name: t.name.as_str().into(),
        num_partitions: t.partitions,
        ..Default::default()
    });
    let list = |patterns: &[String]| patterns.iter().map(|p| Str::from(p.as_str())).collect();
    let request = m::StartMirrorTopicsRequest {
        mirror_name: mirror.into(),
        topics: topics.collect(),
        include_patterns: stored.map_or_else(Vec::new, |o| list(&o.patterns())),
        exclude_patterns: stored.map_or_else(Vec::new, |o| list(&o.exclude)),
        ..Default::default()
    };
    let response = admin.call(&request).await?;
    topic_results!(admin.revision(), mirror, response)
}

/// The topics of the source that the patterns select, without internal ones.
async fn source_topics(
    source: &Cluster,
    mirror: &str,
    change: &TopicChange,
) -> Result<Vec<SourceTopic>, AdminError> {
    let response = source.metadata(&MetadataTopics::All).await.map_err(|e| {
        AdminError::failed(format!("Cannot reach the source of mirror '{mirror}': {e}"))
    })?;
    let all: Vec<SourceTopic> = response
        .topics
        .into_iter()
        .filter(|t| !t.is_internal)
        .filter_map(|t| {
            let partitions = i32::try_from(t.partitions.len()).ok()?;
            Some(SourceTopic {
                name: t.name?.to_string(),
                id: t.topic_id,
                partitions,
            })
        })
        .collect();
    let names = patterns::select(
        all.iter().map(|t| t.name.as_str()),
        &change.patterns(),
        &change.exclude,
    );
    Ok(all
        .into_iter()
        .filter(|t| names.contains(&t.name))
        .collect())
}

/// Creates topics with the source's ids (CreateTopics version 8) and gives those that could not be
/// created. A topic that exists already is no error.
async fn create_topics(
    admin: &Admin,
    topics: &[SourceTopic],
    replication_factor: Option<i16>,
) -> Result<Vec<TopicResult>, AdminError> {
    use m::create_topics_request::{CreatableTopic, MirrorInfo};
    let replicas = replication_factor.unwrap_or(-1);
    let wanted = Vec::from_iter(topics.iter().map(|topic| CreatableTopic {
        mirror_info: Some(MirrorInfo {
            topic_id: topic.id,
            ..Default::default()
        }),
        ..new_topic(topic.name.as_str().into(), topic.partitions, replicas, &[])
    }));
    let mut failed = Vec::new();
    for (topic, result) in
        operations::create_topics(admin, wanted, CreateOptions::default()).await?
    {
        let error = match result {
            Ok(_) => continue,
            Err(ResourceError::Rejected {
                code: ErrorCode::TOPIC_ALREADY_EXISTS,
                ..
            }) => continue,
            Err(ResourceError::Rejected { code, message }) => {
                error_codes::topic_text(admin.revision(), code.0, message.as_ref())
            }
            Err(error) => error.to_string(),
        };
        failed.push(TopicResult {
            error: Some(error),
            topic: topic.into(),
        });
    }
    Ok(failed)
}
