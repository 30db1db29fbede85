//! Reads the facts of a setup from both clusters, with requests that change nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_client::operations::{ConfigQuery, ResourceError, describe_configs, describe_resource};
use tarn_client::{ClientError, MetadataTopics};
use tarn_metadata::ResourceType;
use tarn_metadata::config::split_list;
use tarn_mirror_model::config::applications::{SPARK_GROUPS, flink_job};
use tarn_mirror_model::config::exclusions::MIN_ISR;
use tarn_mirror_model::config::message_format::{MESSAGE_FORMAT, is_old_format};
use tarn_mirror_model::lists;
use tarn_mirror_model::notice::Cause;
use tarn_security::acl::Operation;
use tarn_security::{REMOTE_PATHS, REMOTE_VARIABLES};
use tarn_wire::messages::describe_log_dirs_response::DescribeLogDirsResult;
use tarn_wire::{ErrorCode, Request, Str, VersionRange, messages as m};

use super::facts::{
    Authorizer, Destination, Facts, SetupRequest, Source, SourceTopic, Unknown, Users,
};
use super::permissions::{CLUSTER, FENCE, GROUPS, TOPICS, TRANSACTIONS};
use crate::administration::ClusterAdmin;
use crate::brokers::{Brokers, Result};
use crate::client::Admin;
use crate::error::AdminError;
use crate::overlap::overlap;

/// A name that only an ACL for all names covers. A broker hides what a user may not describe, so
/// its response about this name shows whether a list is complete.
const ANY_NAME: &str = "_tarn-setup-probe";
/// The versions of Metadata with the authorized operations of both topics and the cluster.
const WITH_OPERATIONS: VersionRange = VersionRange::new(8..=10);
/// The topic configs with which Kafka, Confluent and Redpanda move segments off their disks.
const TIERING: [&str; 3] = [
    "remote.storage.enable",
    "confluent.tier.enable",
    "redpanda.remote.write",
];
/// `config_source` of a default.
const DEFAULT_CONFIG: i8 = 5;

#[derive(Default)]
struct Unknowns(Vec<Unknown>);

impl Unknowns {
    fn add(&mut self, subject: &'static str, reason: impl ToString) {
        let reason = reason.to_string();
        self.0.push(Unknown { subject, reason });
    }

    fn known<T>(&mut self, subject: &'static str, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.add(subject, error)).ok()
    }
}

pub(super) async fn inspect(
    admin: &Admin,
    request: &SetupRequest,
    limit: Duration,
) -> Result<Facts> {
    let events = admin.events.clone();
    let source = ClusterAdmin::connect(&request.source, &request.security, limit, events).await?;
    admin.brokers().await?;
    if source.brokers.cluster.view().cluster_id == admin.cluster.view().cluster_id {
        let message = "--source names the destination cluster itself";
        return Err(AdminError::InvalidArgument(message.into()));
    }
    check_advertised_addresses(&source.brokers).await?;
    let mut unknowns = Unknowns::default();
    let source = inspect_source(&source, &mut unknowns).await?;
    let mut destination = inspect_destination(&admin.administration(limit), &mut unknowns).await;
    let mirrors = admin.list(None).await?;
    destination.has_mirror = mirrors.iter().any(|row| row.mirror == request.mirror);
    destination.taken_topics = taken_topics(admin, &request.mirror, &source).await?;
    Ok(Facts {
        source,
        destination,
        unknown: unknowns.0,
    })
}

/// The steps that need a broker report its other errors.
async fn check_advertised_addresses(brokers: &Brokers) -> Result<()> {
    let nodes = brokers.cluster.view().brokers.into_keys();
    let checks = nodes.map(|node| async move {
        match brokers.cluster.broker(node).await {
            Err(error @ ClientError::WrongCluster { .. }) => {
                let rule = Cause::WrongAdvertisedAddress.rule();
                let message = format!("{}: {error}. {}", rule.summary, rule.advice);
                Err(AdminError::Precondition(message))
            }
            _ => Ok(()),
        }
    });
    overlap(Vec::from_iter(checks)).await.map(drop)
}

async fn inspect_source(admin: &ClusterAdmin, unknowns: &mut Unknowns) -> Result<Source> {
    let brokers = &admin.brokers;
    let metadata = brokers.retrying(|| all_topics(brokers)).await?;
    let mut source = Source {
        authorizer: unknowns.known("the source's ACLs", authorizer(admin).await),
        users: unknowns.known("the source's users", users(admin).await),
        min_isr: min_isr(brokers).await,
        ..Source::default()
    };
    if !matches!(source.authorizer, Some(Authorizer::Disabled)) {
        let probed = probe_permissions(brokers, &metadata, &mut source).await;
        unknowns.known("the mirror's permissions", probed);
    }
    for (permission, subject) in [
        (TOPICS, "topics that the mirror may not read"),
        (GROUPS, "groups that the mirror may not describe"),
        (
            TRANSACTIONS,
            "transactional ids that the mirror may not describe",
        ),
    ] {
        if source.denied.contains(&permission) {
            unknowns.add(
                subject,
                "its principal lacks the permission for all of them",
            );
        }
    }
    let ids = transactional_ids(brokers).await;
    source.transactional_ids = unknowns.known("the source's transactional ids", ids);
    let mut flink_ids = source.transactional_ids.clone().unwrap_or_default();
    flink_ids.retain(|id| flink_job(id).is_some());
    // The file says so if no job could be confirmed, whatever the reason.
    source.epoch_uses = admin.epoch_uses(&flink_ids).await.unwrap_or_default();
    source.spark_inputs = unknowns.known("the source's groups", spark_inputs(brokers).await);
    let notable = unknowns.known("the message formats", notable(brokers, &metadata).await);
    let sizes = topic_sizes(brokers, &metadata).await;
    let sizes = sizes.and_then(|sizes| whole_sizes(sizes, notable.as_ref(), unknowns));
    let sizes = unknowns.known("the size of the topics", sizes);
    source.old_format_topics = notable.unwrap_or_default().old_format;
    for topic in metadata.topics {
        let name = topic.name.unwrap_or_default();
        let operations = topic.topic_authorized_operations;
        let may_read = operations & (1 << Operation::Read.code()) != 0;
        let first = topic.partitions.first();
        let found = SourceTopic {
            partitions: topic.partitions.len(),
            replicas: first.map_or(1, |partition| partition.replica_nodes.len()),
            is_readable: match source.authorizer {
                Some(Authorizer::Disabled) => Some(true),
                _ => (operations != i32::MIN).then_some(may_read),
            },
            bytes: sizes.as_ref().and_then(|sizes| sizes.get(&name).copied()),
        };
        source.topics.insert(name.into(), found);
    }
    Ok(source)
}

async fn inspect_destination(admin: &ClusterAdmin, unknowns: &mut Unknowns) -> Destination {
    let brokers = &admin.brokers;
    let mut destination = Destination {
        brokers: brokers.cluster.view().brokers.len(),
        authorizer: unknowns.known("the destination's ACLs", authorizer(admin).await),
        users: unknowns.known("the destination's users", users(admin).await),
        free_bytes: unknowns.known("the destination's free space", free_bytes(brokers).await),
        ..Destination::default()
    };
    let configs = brokers.broker_configs().await;
    let configs = unknowns.known("the destination's broker configs", configs);
    for config in configs.into_iter().flatten() {
        let value = config.value.unwrap_or_default();
        match config.name.as_str() {
            "auto.create.topics.enable" => destination.creates_topics = value.parse().ok(),
            REMOTE_PATHS => destination.allowed_paths = Some(split_list(&value)),
            REMOTE_VARIABLES => destination.allowed_variables = Some(split_list(&value)),
            MIN_ISR => destination.min_isr = value.parse().ok(),
            "default.replication.factor" if config.config_source != DEFAULT_CONFIG => {
                destination.replicas = value.parse().ok();
            }
            _ => {}
        }
    }
    destination
}

/// Fails at once if the cluster lacks the API, which a retry would only find out again.
async fn require<R: Request>(brokers: &Brokers) -> Result<()> {
    match brokers.cluster.any().await?.versions().range(R::KEY) {
        Some(_) => Ok(()),
        None => Err(AdminError::Precondition(format!(
            "the cluster does not support {}",
            R::KEY.name()
        ))),
    }
}

async fn all_topics(brokers: &Brokers) -> Result<m::MetadataResponse> {
    let broker = brokers.cluster.any().await?;
    let common = broker
        .versions()
        .common::<m::MetadataRequest>(WITH_OPERATIONS);
    if common.is_none() {
        return Ok(brokers.cluster.metadata(&MetadataTopics::All).await?);
    }
    let request = m::MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    Ok(broker.call_within(&request, WITH_OPERATIONS).await?)
}

/// Lets the source decide, because its ACLs do not show super users or other authorizers.
async fn probe_permissions(
    brokers: &Brokers,
    metadata: &m::MetadataResponse,
    source: &mut Source,
) -> Result<()> {
    let mut note = |permission, is_granted| match is_granted {
        true => source.granted.push(permission),
        false => source.denied.push(permission),
    };
    for permission in [CLUSTER, FENCE] {
        let is_granted = permission.is_in(metadata.cluster_authorized_operations);
        let unreported = || AdminError::failed("the source does not report them");
        note(permission, is_granted.ok_or_else(unreported)?);
    }
    let mut topics = metadata.topics.iter();
    let reads_listed =
        topics.all(|topic| TOPICS.is_in(topic.topic_authorized_operations) != Some(false));
    let any_topic = MetadataTopics::Names(vec![ANY_NAME.into()]);
    let topics = brokers.cluster.metadata(&any_topic).await?.topics;
    let denial = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
    note(
        TOPICS,
        reads_listed && topics.iter().all(|topic| topic.error_code != denial),
    );
    note(GROUPS, may_describe_groups(brokers).await?);
    require::<m::DescribeTransactionsRequest>(brokers).await?;
    let request = m::DescribeTransactionsRequest {
        transactional_ids: vec![ANY_NAME.into()],
        ..Default::default()
    };
    let states = brokers.cluster.call_any(&request).await?.transaction_states;
    let denial = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.0;
    note(
        TRANSACTIONS,
        states.iter().all(|state| state.error_code != denial),
    );
    Ok(())
}

async fn may_describe_groups(brokers: &Brokers) -> Result<bool> {
    let request = m::DescribeGroupsRequest {
        groups: vec![ANY_NAME.into()],
        ..Default::default()
    };
    let groups = brokers.cluster.call_any(&request).await?.groups;
    let mut codes = Vec::from_iter(groups.iter().map(|group| group.error_code));
    // Earlier releases have no group configs.
    if require::<m::ConsumerGroupDescribeRequest>(brokers)
        .await
        .is_ok()
    {
        let query = ConfigQuery::all(ResourceType::GROUP);
        match describe_resource(&brokers.cluster, &query, ANY_NAME).await? {
            Err(ResourceError::Rejected { code, .. }) => codes.push(code.0),
            result => drop(brokers.accepted(result, "describe a group")?),
        }
    }
    Ok(!codes.contains(&ErrorCode::GROUP_AUTHORIZATION_FAILED.0))
}

async fn authorizer(admin: &ClusterAdmin) -> Result<Authorizer> {
    require::<m::DescribeAclsRequest>(&admin.brokers).await?;
    match admin.acls().await {
        Err(AdminError::Rejected {
            code: ErrorCode::SECURITY_DISABLED,
            ..
        }) => Ok(Authorizer::Disabled),
        acls => Ok(Authorizer::Enabled(Vec::from_iter(acls?))),
    }
}

async fn users(admin: &ClusterAdmin) -> Result<Users> {
    require::<m::DescribeUserScramCredentialsRequest>(&admin.brokers).await?;
    admin.users().await
}

async fn transactional_ids(brokers: &Brokers) -> Result<BTreeSet<String>> {
    require::<m::ListTransactionsRequest>(brokers).await?;
    let request = m::ListTransactionsRequest::default();
    let list = || async {
        let mut ids = BTreeSet::new();
        for node in brokers.cluster.view().brokers.into_keys() {
            let response = brokers.cluster.call_broker(node, &request).await?;
            brokers.check(response.error_code, None, || "list the transactions".into())?;
            let states = response.transaction_states.into_iter();
            ids.extend(states.map(|state| String::from(state.transactional_id)));
        }
        Ok(ids)
    };
    brokers.retrying(list).await
}

async fn spark_inputs(brokers: &Brokers) -> Result<BTreeSet<String>> {
    let mut groups = brokers.groups().await?;
    groups.retain(|group| group.id.starts_with(SPARK_GROUPS));
    let offsets = overlap(groups.iter().map(|group| brokers.committed(&group.id)));
    let offsets = offsets.await?.into_iter().flatten();
    Ok(offsets.map(|((topic, _), _)| topic.into()).collect())
}

/// The topics whose configs matter to a setup.
#[derive(Default)]
struct Notable {
    old_format: BTreeSet<String>,
    /// Those that are tiered, or whose configs are denied.
    may_be_tiered: BTreeSet<Str>,
}

/// A topic whose configs are denied is not named for its format: the missing permission is.
async fn notable(brokers: &Brokers, metadata: &m::MetadataResponse) -> Result<Notable> {
    let topics = metadata.topics.iter().filter(|topic| !topic.is_internal);
    let names = Vec::from_iter(topics.filter_map(|topic| topic.name.clone()));
    let keys = [&TIERING[..], &[MESSAGE_FORMAT]].concat();
    let query = ConfigQuery::of_keys(ResourceType::TOPIC, &keys);
    let mut notable = Notable::default();
    for (topic, configs) in describe_configs(&brokers.cluster, &query, &names).await? {
        let Ok(configs) = configs else {
            notable.may_be_tiered.insert(topic);
            continue;
        };
        for config in configs {
            let (name, value) = (config.name.as_str(), config.value.as_deref());
            if name == MESSAGE_FORMAT && value.is_some_and(is_old_format) {
                notable.old_format.insert(topic.to_string());
            }
            if TIERING.contains(&name) && value.is_some_and(|it| it.eq_ignore_ascii_case("true")) {
                notable.may_be_tiered.insert(topic.clone());
            }
        }
    }
    Ok(notable)
}

/// Leaves out the topics that may be tiered, because brokers report only their local segments.
fn whole_sizes(
    mut sizes: BTreeMap<Str, i64>,
    notable: Option<&Notable>,
    unknowns: &mut Unknowns,
) -> Result<BTreeMap<Str, i64>> {
    let unread = || AdminError::failed("the source did not report which topics are tiered");
    let tiered = &notable.ok_or_else(unread)?.may_be_tiered;
    sizes.retain(|topic, _| !tiered.contains(topic));
    if !tiered.is_empty() {
        let names = lists::names(tiered.iter().map(Str::as_str));
        let reason = format!(
            "the source reports only the segments on its disks, and these topics are or may be \
             tiered: {names}"
        );
        unknowns.add("the size of tiered topics", reason);
    }
    Ok(sizes)
}

/// The log directories of each running broker.
async fn log_dirs(brokers: &Brokers) -> Result<Vec<Vec<DescribeLogDirsResult>>> {
    let request = m::DescribeLogDirsRequest {
        topics: None,
        ..Default::default()
    };
    let mut dirs = Vec::new();
    for node in brokers.cluster.view().brokers.into_keys() {
        let response = brokers.cluster.call_broker(node, &request).await?;
        brokers.check(response.error_code, None, || {
            "describe the log directories".into()
        })?;
        dirs.push(response.results);
    }
    Ok(dirs)
}

/// The bytes of each topic, by the largest replica of each partition.
async fn topic_sizes(
    brokers: &Brokers,
    metadata: &m::MetadataResponse,
) -> Result<BTreeMap<Str, i64>> {
    let mut largest = BTreeMap::<(Str, i32), i64>::new();
    let dirs = log_dirs(brokers).await?.into_iter().flatten();
    for topic in dirs.flat_map(|dir| dir.topics) {
        for replica in topic.partitions {
            let key = (topic.name.clone(), replica.partition_index);
            let bytes = largest.entry(key).or_default();
            *bytes = replica.partition_size.max(*bytes);
        }
    }
    let mut sizes = BTreeMap::new();
    for topic in metadata.topics.iter().filter(|topic| !topic.is_internal) {
        let name = topic.name.clone().unwrap_or_default();
        let mut total = 0_i64;
        for index in topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index)
        {
            let unreported = || AdminError::Failed(format!("no broker reports {name}-{index}"));
            let bytes = largest.get(&(name.clone(), index)).ok_or_else(unreported)?;
            total = total.saturating_add(*bytes);
        }
        sizes.insert(name, total);
    }
    Ok(sizes)
}

async fn free_bytes(brokers: &Brokers) -> Result<i64> {
    let mut free = 0_i64;
    for dirs in log_dirs(brokers).await? {
        // Directories with equal figures are taken to share a file system.
        let disks = dirs.iter().map(|dir| (dir.total_bytes, dir.usable_bytes));
        for (_, usable) in BTreeSet::from_iter(disks) {
            if usable < 0 {
                return Err(AdminError::failed("a log directory does not report it"));
            }
            free = free.saturating_add(usable);
        }
    }
    Ok(free)
}

/// Hosted services often withhold it.
async fn min_isr(brokers: &Brokers) -> Option<usize> {
    let configs = brokers.broker_configs().await.ok()?;
    let config = configs.into_iter().find(|config| config.name == MIN_ISR)?;
    config.value?.parse().ok()
}

impl ClusterAdmin {
    /// Whether clients may depend on a resource having no ACL. Kafka shows that the config for
    /// that is set, but not its value.
    pub async fn may_allow_everyone(&self) -> bool {
        let Ok(configs) = self.brokers.broker_configs().await else {
            return true;
        };
        configs.iter().any(|config| {
            config.name == "allow.everyone.if.no.acl.found"
                && config.value.as_deref() != Some("false")
        })
    }
}

async fn taken_topics(admin: &Admin, mirror: &str, source: &Source) -> Result<BTreeSet<String>> {
    let topics = admin.cluster.metadata(&MetadataTopics::All).await?.topics;
    let description = admin.describe(None).await?;
    // A topic of this mirror must never be excluded: that would fail it over.
    AdminError::unless_empty(description.unreachable_brokers)?;
    let rows = description.rows.into_iter();
    let owners = BTreeMap::from_iter(rows.map(|row| (row.topic, row.mirror)));
    let is_taken = |name: &String| match owners.get(name) {
        Some(owner) => owner != mirror && source.topics.contains_key(name),
        None => !name.starts_with("__"),
    };
    let names = topics.into_iter().filter_map(|topic| topic.name);
    Ok(names.map(String::from).filter(is_taken).collect())
}
