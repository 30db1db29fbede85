//! The client of a destination cluster, and its single requests about mirrors.

mod contact;
mod own_requests;
mod parts;
mod release;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tarn_client::operations::{
    ConfigOperation, ConfigQuery, DescribedConfig, ResourceError, ResourceResult, Route,
    alter_configs, describe_resource,
};
use tarn_client::{
    ClientError, Cluster, ClusterOptions, ConnectionOptions, Handle, HostPort, MetadataTopics,
};
use tarn_metadata::ResourceType;
use tarn_mirror_model::config::MirrorConfig;
use tarn_security::{ClientSecurity, IdleLimit};
use tarn_types::NodeId;
use tarn_wire::ProtocolRevision::{April2026, July2026};
use tarn_wire::messages as m;
use tarn_wire::{Message, ProtocolRevision, Request, Str, decode_exact, encode_body};

pub(crate) use self::contact::contact_check;
pub(crate) use self::own_requests::call_own_on;
pub(crate) use self::release::check_release;
use crate::describe::{
    ConfigRow, Description, MirrorMemory, MirrorRow, NoticeRow, PartitionRow, TarnFields,
    last_known_lag, parse_state,
};
use crate::error::AdminError;
use crate::error_codes;
use crate::events::Events;
use crate::topics::{Selection, Topics};
use crate::units::without_unit;

/// How long the response to one request may take.
const RESPONSE_LIMIT: Duration = Duration::from_secs(60);
/// How long it may take to connect to one broker.
const CONNECT_LIMIT: Duration = Duration::from_secs(15);
/// Limit of retries to print when the broker does not say; the tool of July 2026 prints the same.
const RETRY_ATTEMPTS_MAX_DEFAULT: i64 = 10;

/// A client of one destination cluster.
pub struct Admin {
    pub(crate) events: Events,
    pub(crate) cluster: Cluster,
    /// The revision in which mirrors are created and deleted. It decides the names of their errors.
    /// All other requests are those of April 2026, which have the tagged fields of Tarn.
    revision: ProtocolRevision,
}

/// A change to one config of a mirror.
#[derive(Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets a config to a value.
    Set(String, String),
    /// Resets a config to its default.
    Unset(String),
}

/// A plain client of any Kafka cluster. An empty host in `bootstrap` means localhost.
pub fn cluster_client(bootstrap: &str, security: &ClientSecurity) -> Result<Cluster, AdminError> {
    Ok(cluster(addresses(bootstrap)?, security))
}

/// The same cluster through a client that avoids brokers without a controller.
pub fn with_contact_check(cluster: &Cluster, events: Events) -> Cluster {
    Cluster::new(ClusterOptions {
        contact_check: Some(contact_check(events)),
        ..cluster.options().clone()
    })
}

pub(crate) fn create_request(mirror: &str, config: &[(String, String)]) -> m::CreateMirrorRequest {
    let entry = |(name, value): &(String, String)| m::create_mirror_request::MirrorConfig {
        name: name.as_str().into(),
        value: Some(value.as_str().into()),
        ..Default::default()
    };
    m::CreateMirrorRequest {
        mirror_name: mirror.into(),
        config: config.iter().map(entry).collect(),
        ..Default::default()
    }
}

/// Addresses of `--bootstrap-server`; an empty host is this machine.
fn addresses(text: &str) -> Result<Vec<HostPort>, AdminError> {
    let with_host = |part: &str| {
        if part.starts_with(':') {
            format!("localhost{part}")
        } else {
            part.to_owned()
        }
    };
    let full: Vec<String> = text.split(',').map(|part| with_host(part.trim())).collect();
    HostPort::parse_list(&full.join(","))
        .map_err(|e| AdminError::InvalidArgument(format!("Invalid --bootstrap-server: {e}")))
}

/// A client of the cluster at `addresses`.
pub(crate) fn cluster(addresses: Vec<HostPort>, security: &ClientSecurity) -> Cluster {
    let properties = &security.connection;
    let connection = ConnectionOptions {
        client_id: Str::from(properties.client_id.as_deref().unwrap_or("tarn-mirrors")),
        security: security.clone(),
        connect_timeout: properties.connect_timeout.unwrap_or(CONNECT_LIMIT),
        request_timeout: RESPONSE_LIMIT,
        ..ConnectionOptions::default()
    };
    let defaults = ClusterOptions::new(addresses);
    let idle_max = match properties.idle_limit {
        Some(IdleLimit::Never) => None,
        Some(IdleLimit::After(limit)) => Some(limit),
        None => defaults.idle_max,
    };
    Cluster::new(ClusterOptions {
        connection,
        idle_max,
        ..defaults
    })
}

/// Sends a request and gives the body of the response.
async fn call_raw<R: Request>(handle: &Handle, request: &R) -> Result<Bytes, AdminError> {
    let version = R::VERSIONS.max;
    let unsendable = || AdminError::failed(format!("cannot encode {}", R::NAME));
    let body = encode_body(request, version)
        .map_err(|_| unsendable())?
        .to_bytes()
        .ok_or_else(unsendable)?;
    handle
        .call_raw(R::KEY, version, version >= R::FLEXIBLE_FROM, body)
        .await
        .map_err(AdminError::from)
}

/// Decodes a response; bytes that are left over are an error.
fn decode<M: Message>(body: Bytes) -> Result<M, AdminError> {
    decode_exact::<M>(body, M::VERSIONS.max).map_err(|e| {
        AdminError::failed(format!(
            "Cannot decode the {} from the cluster: {e}",
            M::NAME
        ))
    })
}

/// Sends a request and decodes the response.
async fn call_on<R: Request>(handle: &Handle, request: &R) -> Result<R::Response, AdminError> {
    decode(call_raw(handle, request).await?)
}

/// Sends the list request, whose bytes differ between the revisions. From then on the broker reads
/// the requests of the connection in this revision, also those whose bytes do not differ.
async fn prove(handle: &Handle, revision: ProtocolRevision) -> Result<(), AdminError> {
    match revision {
        April2026 => call_raw(handle, &m::ListMirrorsRequest::default()).await?,
        July2026 => call_raw(handle, &m::ListClusterMirrorsRequest::default()).await?,
    };
    Ok(())
}

/// An error code other than 0 as an error.
fn check(revision: ProtocolRevision, code: i16, text: Option<&Str>) -> Result<(), AdminError> {
    match code {
        0 => Ok(()),
        _ => Err(error_codes::rejection(revision, code, text)),
    }
}

/// As [`check`] for a request about one mirror, which may not exist.
fn check_mirror(
    revision: ProtocolRevision,
    mirror: &str,
    code: i16,
    text: Option<&Str>,
) -> Result<(), AdminError> {
    if error_codes::is_unknown_mirror_code(revision, code) {
        return Err(AdminError::UnknownMirror(mirror.into()));
    }
    check(revision, code, text)
}

impl Route for Admin {
    type Error = AdminError;

    async fn send<R: Request>(&self, request: &R) -> Result<R::Response, AdminError> {
        self.call(request).await
    }
}

impl Admin {
    /// Connects, and fails unless the brokers run a release of Tarn that the tools support.
    pub async fn connect(
        bootstrap: &str,
        security: &ClientSecurity,
        revision: ProtocolRevision,
        events: Events,
    ) -> Result<Self, AdminError> {
        let addresses = addresses(bootstrap)?;
        let probe = cluster(addresses.clone(), security)
            .any()
            .await
            .map_err(|source| AdminError::Unreachable {
                bootstrap: bootstrap.into(),
                source: source.into(),
            })?;
        if !probe.versions().has_prototype_mirror_apis() {
            return Err(AdminError::Precondition(format!(
                "The cluster at {bootstrap} does not support mirrors. --bootstrap-server must name \
                 the destination, not the source"
            )));
        }
        check_release(&probe)?;
        Ok(Self {
            cluster: with_contact_check(&cluster(addresses, security), events.clone()),
            events,
            revision,
        })
    }

    /// A client of a cluster that is known to pass [`check_release`].
    pub(crate) fn of_tarn(cluster: Cluster, events: Events) -> Admin {
        Admin {
            events,
            cluster,
            revision: April2026,
        }
    }

    /// An error code of April 2026 other than 0 as an error.
    pub(crate) fn check(&self, code: i16, text: Option<&Str>) -> Result<(), AdminError> {
        check(April2026, code, text)
    }

    /// Sends a request to any broker and decodes the response.
    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Response, AdminError> {
        self.call_in(April2026, request).await
    }

    async fn call_in<R: Request>(
        &self,
        revision: ProtocolRevision,
        request: &R,
    ) -> Result<R::Response, AdminError> {
        let proven = || async {
            let handle = self.cluster.any().await?;
            prove(&handle, revision).await?;
            Ok::<_, AdminError>(handle)
        };
        self.cluster.call_through(proven, request).await
    }

    /// The brokers that are alive now.
    pub async fn brokers(&self) -> Result<Vec<NodeId>, AdminError> {
        self.cluster.metadata(&MetadataTopics::None).await?;
        Ok(self.cluster.view().brokers.into_keys().collect())
    }

    /// Selects among the topics of records that outlive their topic. An entry that matches only a
    /// topic without such records is not a typo.
    pub(crate) async fn select_recorded(
        &self,
        topics: &Topics,
        recorded: Vec<&str>,
    ) -> Result<Selection, AdminError> {
        let mut selection = topics.select(recorded);
        if !selection.unmatched.is_empty() {
            let existing = self.cluster.metadata(&MetadataTopics::All).await?.topics;
            let names = existing.iter().filter_map(|it| it.name.as_deref());
            let unmatched = topics.select(names).unmatched;
            selection.unmatched.retain(|it| unmatched.contains(it));
        }
        Ok(selection)
    }

    /// The partitions of the selected topics. Selecting nothing is an error.
    pub async fn partitions_of(
        &self,
        mirror: &str,
        topics: &Topics,
    ) -> Result<Vec<PartitionRow>, AdminError> {
        let rows = self.describe_existing(mirror).await?.rows;
        self.select_partitions(mirror, rows, topics)
    }

    /// As [`Admin::partitions_of`], among the `rows` of a description.
    pub(crate) fn select_partitions(
        &self,
        mirror: &str,
        mut rows: Vec<PartitionRow>,
        topics: &Topics,
    ) -> Result<Vec<PartitionRow>, AdminError> {
        let topics = topics.choose(rows.iter().map(|row| row.topic.as_str()), &self.events)?;
        if topics.is_empty() {
            return Err(AdminError::Precondition(format!(
                "Mirror {mirror} has no topics"
            )));
        }
        rows.retain(|row| topics.contains(&row.topic));
        Ok(rows)
    }

    /// CreateMirror.
    pub(crate) async fn create(
        &self,
        mirror: &str,
        config: &[(String, String)],
        allow_unreachable: bool,
    ) -> Result<(), AdminError> {
        let request = m::CreateMirrorRequest {
            allow_unreachable,
            ..create_request(mirror, config)
        };
        self.send_create(&request).await
    }

    pub(crate) async fn send_create(
        &self,
        request: &m::CreateMirrorRequest,
    ) -> Result<(), AdminError> {
        let response = self.call_in(self.revision, request).await?;
        check(
            self.revision,
            response.error_code,
            response.error_message.as_ref(),
        )
    }

    /// DeleteMirror.
    pub(crate) async fn delete(&self, mirror: &str) -> Result<(), AdminError> {
        // The two requests have the same fields and two types.
        macro_rules! outcome {
            ($request:ident) => {{
                let request = m::$request {
                    mirror_name: mirror.into(),
                    ..Default::default()
                };
                let response = self.call_in(self.revision, &request).await?;
                (response.error_code, response.error_message)
            }};
        }
        let (code, text) = match self.revision {
            April2026 => outcome!(DeleteMirrorRequest),
            July2026 => {
                outcome!(DeleteClusterMirrorRequest)
            }
        };
        check_mirror(self.revision, mirror, code, text.as_ref())
    }

    /// Alters the configs of a mirror. With `dry_run`, the broker only validates the changes.
    pub async fn alter_config(
        &self,
        mirror: &str,
        changes: Vec<ConfigChange>,
        dry_run: bool,
    ) -> Result<(), AdminError> {
        let set = changes.iter().filter_map(|change| match change {
            ConfigChange::Set(name, value) => Some((name.clone(), value.clone())),
            ConfigChange::Unset(_) => None,
        });
        let warnings = self.check_values(mirror, &Vec::from_iter(set)).await?;
        for warning in warnings.into_iter().filter(|_| !dry_run) {
            self.events.warn(warning);
        }
        let configs = changes.into_iter().map(|change| match change {
            ConfigChange::Set(name, value) => {
                let value = without_unit(&name, &value);
                ConfigOperation::Set.on(name.into(), Some(value.into()))
            }
            ConfigChange::Unset(name) => ConfigOperation::Delete.on(name.into(), None),
        });
        let changes = [(mirror.into(), configs.collect())];
        for (_, result) in alter_configs(self, ResourceType::MIRROR, &changes, dry_run).await? {
            if let Err(ResourceError::Rejected { code, message }) = &result {
                // This API of Kafka has no error code for a missing mirror.
                if *code == tarn_wire::ErrorCode::INVALID_REQUEST
                    && let Err(error @ AdminError::UnknownMirror(_)) = self.find(Some(mirror)).await
                {
                    return Err(error);
                }
                check_mirror(April2026, mirror, code.0, message.as_ref())?;
            }
            self.accepted(result, mirror)?;
        }
        Ok(())
    }

    /// The keys that are set for the mirror, without values that the cluster does not disclose.
    pub async fn mirror_config(&self, mirror: &str) -> Result<Vec<(String, String)>, AdminError> {
        let query = ConfigQuery::all(ResourceType::MIRROR);
        let configs = self.configs(&query, mirror).await?;
        let pair = |c: DescribedConfig| Some((c.name.to_string(), c.value?.to_string()));
        Ok(configs.into_iter().filter_map(pair).collect())
    }

    /// Those of `keys` that are set on the mirror.
    pub(crate) async fn mirror_config_of(
        &self,
        mirror: &str,
        keys: &[&str],
    ) -> Result<MirrorConfig, AdminError> {
        let query = ConfigQuery::of_keys(ResourceType::MIRROR, keys);
        let configs = self.configs(&query, mirror).await?;
        let pair = |config: DescribedConfig| Some((config.name.to_string(), config.value?));
        Ok(MirrorConfig::new(configs.into_iter().filter_map(pair)))
    }

    /// The value of one config, if it is set on the mirror.
    pub(crate) async fn mirror_config_value(
        &self,
        mirror: &str,
        key: &str,
    ) -> Result<Option<Str>, AdminError> {
        let config = self.mirror_config_of(mirror, &[key]).await?;
        Ok(config.get(key).map(Str::from))
    }

    /// The whole configuration of a mirror, defaults and secret keys included where the cluster
    /// names them; sorted by key.
    pub async fn config_rows(&self, mirror: &str) -> Result<Vec<ConfigRow>, AdminError> {
        /// `config_source` of a default.
        const DEFAULT: i8 = 5;
        let query = ConfigQuery {
            include_mirror_defaults: true,
            ..ConfigQuery::all(ResourceType::MIRROR)
        };
        let configs = self.configs(&query, mirror).await?;
        let row = |c: DescribedConfig| ConfigRow {
            mirror: mirror.to_owned(),
            key: c.name.to_string(),
            value: c.value.map(|v| v.to_string()),
            is_set: c.config_source != DEFAULT,
            is_secret: c.is_sensitive,
        };
        let mut rows: Vec<ConfigRow> = configs.into_iter().map(row).collect();
        rows.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(rows)
    }

    /// DescribeConfigs of one resource.
    async fn configs(
        &self,
        query: &ConfigQuery,
        name: &str,
    ) -> Result<Vec<DescribedConfig>, AdminError> {
        self.accepted(describe_resource(self, query, name).await?, name)
    }

    /// As [`Admin::check`], for the result of the resource `name`.
    fn accepted<T>(&self, result: ResourceResult<T>, name: &str) -> Result<T, AdminError> {
        result.map_err(|error| match error {
            ResourceError::Rejected { code, message } => {
                error_codes::rejection(April2026, code.0, message.as_ref())
            }
            ResourceError::Omitted => {
                AdminError::Retriable(format!("The response has no result for '{name}'"))
            }
        })
    }

    /// `mirror.failed.retry.max.attempts` of the first broker.
    pub async fn retry_attempts_max(&self) -> i64 {
        const KEY: &str = "mirror.failed.retry.max.attempts";
        let Some(broker) = self.cluster.view().brokers.keys().next().copied() else {
            return RETRY_ATTEMPTS_MAX_DEFAULT;
        };
        let query = ConfigQuery::of_keys(ResourceType::BROKER, &[KEY]);
        let found = self.configs(&query, &broker.to_string()).await;
        found
            .ok()
            .and_then(|list| {
                let config = list.into_iter().find(|c| c.name.as_str() == KEY)?;
                config.value?.as_str().parse().ok()
            })
            .unwrap_or(RETRY_ATTEMPTS_MAX_DEFAULT)
    }

    /// The named mirror, which must exist, or all mirrors sorted by name.
    pub async fn list(&self, mirror: Option<&str>) -> Result<Vec<MirrorRow>, AdminError> {
        let handle = self.cluster.any().await?;
        let response = call_on(&handle, &m::ListMirrorsRequest::default()).await?;
        self.check(response.error_code, response.error_message.as_ref())?;
        let mut rows = Vec::from_iter(response.mirrors.into_iter().map(|listed| MirrorRow {
            mirror: listed.mirror_name.to_string(),
            topics: listed.topic_count,
            source_cluster_id: listed.source_cluster_id.to_string(),
            source_bootstrap: listed.source_bootstrap.to_string(),
        }));
        rows.sort_by(|a, b| a.mirror.cmp(&b.mirror));
        if let Some(mirror) = mirror {
            rows.retain(|row| row.mirror == mirror);
            if rows.is_empty() {
                return Err(AdminError::UnknownMirror(mirror.into()));
            }
        }
        Ok(rows)
    }

    /// DescribeMirrors at every broker, for one mirror or for all.
    pub async fn describe(&self, mirror: Option<&str>) -> Result<Description, AdminError> {
        self.cluster.metadata(&MetadataTopics::None).await?;
        let (mut rows, mut notices) = (BTreeMap::new(), Vec::new());
        let mut unreachable_brokers = Vec::new();
        let mut memories = BTreeMap::<String, MirrorMemory>::new();
        for (id, node) in self.cluster.view().brokers {
            let handle = match self.cluster.broker(id).await {
                Ok(handle) => handle,
                Err(error @ ClientError::NoController(_)) => {
                    unreachable_brokers.push(format!("Broker {id} is cut off: {error}"));
                    continue;
                }
                Err(e) => {
                    unreachable_brokers.push(format!(
                        "Broker {id} at {} did not respond: {e}",
                        node.address
                    ));
                    continue;
                }
            };
            prove(&handle, April2026).await?;
            let names: Vec<Str> = mirror.into_iter().map(Str::from).collect();
            let request = m::DescribeMirrorsRequest {
                mirror_names: names,
                ..Default::default()
            };
            let response = call_on(&handle, &request).await?;
            for described in &response.mirrors {
                let name = described.mirror_name.to_string();
                memories.entry(name).or_default().add(described);
            }
            merge(&mut rows, self.rows(response, mirror, &mut notices)?);
        }
        // Each leader notices a deletion at its own time, and an undo must begin at the first.
        notices.sort_by_key(|row: &NoticeRow| {
            let is_deletion = row.notice.cause == tarn_mirror_model::notice::Cause::Deletion;
            row.notice.since_ms.filter(|_| is_deletion)
        });
        // Each Tarn broker reports what all of them know.
        let mut seen = BTreeSet::new();
        notices.retain(|n: &NoticeRow| {
            seen.insert((
                n.mirror.clone(),
                n.notice.kind.clone(),
                n.notice.item.clone(),
            ))
        });
        let description = Description {
            rows: rows.into_values().collect(),
            notices,
            unreachable_brokers,
            memories,
        };
        Ok(description.with_lost_records().with_omissions())
    }

    /// The rows in a response, and its notices. `requested` is the name in the request; an error
    /// about the mirror names it.
    fn rows(
        &self,
        response: m::DescribeMirrorsResponse,
        requested: Option<&str>,
        notices: &mut Vec<NoticeRow>,
    ) -> Result<Vec<PartitionRow>, AdminError> {
        self.check(response.error_code, response.error_message.as_ref())?;
        let mut rows = Vec::new();
        for mirror in response.mirrors {
            check_mirror(
                April2026,
                requested.unwrap_or(&mirror.mirror_name),
                mirror.error_code,
                None,
            )?;
            notices.extend(mirror.notices.iter().map(|n| NoticeRow {
                mirror: mirror.mirror_name.to_string(),
                notice: n.into(),
            }));
            for topic in mirror.topics {
                rows.extend(topic.partitions.into_iter().map(|p| PartitionRow {
                    mirror: mirror.mirror_name.to_string(),
                    topic: topic.topic_name.to_string(),
                    partition: p.partition_index,
                    source_offset: p.source_offset,
                    destination_offset: p.destination_offset,
                    lag: last_known_lag(&p),
                    state: parse_state(&p.state),
                    last_mirror_epoch: p.last_mirror_epoch,
                    retry_attempt: p.retry_attempt,
                    error_message: p.error_message.as_ref().map(|t| t.to_string()),
                    lag_ms: p.lag_ms,
                    leader: NodeId(p.leader),
                    desired_state:
                        (!p.desired_state.is_empty()).then(|| parse_state(&p.desired_state)),
                    last_fetch_age_ms: p.last_fetch_age_ms,
                    tarn: TarnFields::of(&p),
                }));
            }
        }
        Ok(rows)
    }
}

/// Mirror, topic and partition.
type RowKey = (String, String, i32);

/// Adds the rows of one more broker. Several brokers may describe a partition; the one that gives
/// offsets leads it, so its row stays.
fn merge(rows: &mut BTreeMap<RowKey, PartitionRow>, more: Vec<PartitionRow>) {
    for row in more {
        let key = (row.mirror.clone(), row.topic.clone(), row.partition);
        let known = rows.get(&key);
        if known.is_none_or(|known| known.destination_offset < 0 && known.source_offset < 0) {
            rows.insert(key, row);
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_security::{LoginRules, Properties};

    use super::*;

    #[test]
    fn a_tool_obeys_the_connection_properties_of_its_file() {
        let options = |keys: &[(&str, &str)]| {
            let keys = Properties::from_iter(keys.iter().copied());
            let security = ClientSecurity::new(&keys, &LoginRules::default()).unwrap();
            let cluster = cluster_client("localhost:1", &security).unwrap();
            cluster.options().clone()
        };
        assert_eq!(options(&[]).idle_max, Some(Duration::from_secs(180)));
        assert_eq!(options(&[("connections.max.idle.ms", "-1")]).idle_max, None);
        let set = options(&[
            ("client.id", "site"),
            ("connections.max.idle.ms", "10000"),
            ("socket.connection.setup.timeout.ms", "40000"),
        ]);
        assert_eq!(set.connection.client_id.as_str(), "site");
        assert_eq!(set.idle_max, Some(Duration::from_secs(10)));
        assert_eq!(set.connection.connect_timeout, Duration::from_secs(40));
    }

    #[test]
    fn rows_are_sorted_by_partition_number_not_by_text() {
        let mut rows = BTreeMap::new();
        let row = |(topic, partition)| PartitionRow::unknown("m", topic, partition);
        merge(&mut rows, [("t", 10), ("t", 9), ("a", 11)].map(row).into());
        assert_eq!(
            Vec::from_iter(rows.values().map(|it| it.partition)),
            [11, 9, 10]
        );
    }

    #[test]
    fn an_empty_host_is_this_machine() {
        let list: Vec<String> = addresses(":9094, b:1")
            .unwrap()
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(list, ["localhost:9094", "b:1"]);
        assert!(addresses("nonsense").is_err());
    }
}
