//! What the checks of a failover and a promote ask a source: its brokers and their configs, its
//! users, its transactional ids, and which groups have members.

use std::collections::BTreeSet;

use tarn_client::operations::{ConfigQuery, ResourceError, describe_resource};
use tarn_client::{HostPort, MetadataTopics, Versions, text_cut};
use tarn_metadata::ResourceType;
use tarn_metadata::acl::Operation;
use tarn_mirror_model::config::comparison::{
    EffectiveConfigs, compared_broker_configs, default_broker_configs,
};
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::messages::{
    DescribeGroupsRequest, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ListGroupsRequest, ListTransactionsRequest,
    MetadataRequest,
};
use tarn_wire::{ErrorCode, Message, Str, VersionRange};

use super::{SourceClient, is_denial, source_error};
use crate::seam::{ScramMechanisms, SourceError};

/// Maximum number of SCRAM users of a source.
const USERS_MAX: usize = 100_000;
/// Maximum length of a broker config's value. Kerberos rules can be long.
const VALUE_BYTES_MAX: usize = 32 * 1024;

pub(super) fn accepted(api: &str, code: i16) -> Result<(), SourceError> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(rejection(api, code)),
    }
}

fn rejection(api: &str, code: ErrorCode) -> SourceError {
    let text = format!("{api} returned {}", code.name());
    match is_denial(code) {
        true => SourceError::Denied(text),
        false => SourceError::Other(text),
    }
}

pub(super) async fn broker_ids(client: &SourceClient) -> Result<BTreeSet<NodeId>, SourceError> {
    let brokers = client.metadata(&MetadataTopics::None).await?.brokers;
    Ok(brokers.iter().map(|it| NodeId(it.node_id)).collect())
}

pub(super) async fn broker_addresses(client: &SourceClient) -> Result<Vec<HostPort>, SourceError> {
    let brokers = client.metadata(&MetadataTopics::None).await?.brokers;
    let addresses = brokers.iter().filter_map(|broker| {
        Some(HostPort {
            host: broker.host.detach(),
            port: broker.port.try_into().ok()?,
        })
    });
    Ok(addresses.collect())
}

pub(super) async fn api_versions(client: &SourceClient) -> Result<Versions, SourceError> {
    let broker = client.cluster()?.any().await;
    let broker = broker.map_err(|error| source_error(&error))?;
    Ok(Versions::clone(broker.versions()))
}

/// Asks the live broker with the lowest id.
pub(super) async fn broker_configs(client: &SourceClient) -> Result<EffectiveConfigs, SourceError> {
    let node = broker_ids(client).await?.pop_first();
    let node = node.ok_or_else(|| SourceError::Other("the source lists no broker".into()))?;
    let no_configs = || SourceError::Other("the response has no configs".into());
    let keys = Vec::from_iter(compared_broker_configs().chain(default_broker_configs()));
    let query = ConfigQuery::of_keys(ResourceType::BROKER, &keys);
    let broker = client.cluster()?.broker(node).await;
    let broker = broker.map_err(|error| source_error(&error))?;
    let result = describe_resource(&broker, &query, &node.to_string()).await;
    let entries = match result.map_err(|error| source_error(&error))? {
        Ok(entries) => entries,
        Err(ResourceError::Rejected { code, .. }) => {
            return Err(rejection("DescribeConfigs", code));
        }
        Err(ResourceError::Omitted) => return Err(no_configs()),
    };
    let mut configs = EffectiveConfigs::default();
    for name in keys {
        let entry = entries.iter().find(|entry| entry.name == name);
        if let Some(entry) = entry.filter(|entry| !entry.is_sensitive) {
            let value = entry.value.as_deref().unwrap_or_default();
            configs.set(name, &value[..value.floor_char_boundary(VALUE_BYTES_MAX)]);
        }
    }
    if configs == EffectiveConfigs::default() {
        return Err(no_configs());
    }
    Ok(configs)
}

/// The versions of Metadata that report the caller's operations on the cluster. Kafka has had them
/// since 2.3, and DescribeCluster only since 2.8.
pub(super) const WITH_OPERATIONS: VersionRange = VersionRange::new(8..=10);

pub(super) fn operations_request() -> MetadataRequest {
    MetadataRequest {
        topics: Some(Vec::new()),
        include_cluster_authorized_operations: true,
        ..Default::default()
    }
}

pub(super) async fn may_alter(client: &SourceClient) -> Result<Option<bool>, SourceError> {
    let request = operations_request();
    let response = client.note(client.cluster()?.ask_any(&request, WITH_OPERATIONS).await)?;
    let operations = response.cluster_authorized_operations;
    Ok((operations >= 0).then_some(operations & (1 << Operation::Alter.code()) != 0))
}

pub(super) async fn scram_users(client: &SourceClient) -> Result<ScramMechanisms, SourceError> {
    // Both null and an empty list mean all users. But if Kafka denies the request with null, it
    // throws an exception and never responds, which blocks the connection.
    let request = DescribeUserScramCredentialsRequest {
        users: Some(Vec::new()),
        ..Default::default()
    };
    let versions = DescribeUserScramCredentialsRequest::VERSIONS;
    users_of(&client.note(client.cluster()?.ask_any(&request, versions).await)?)
}

fn users_of(
    response: &DescribeUserScramCredentialsResponse,
) -> Result<ScramMechanisms, SourceError> {
    accepted("DescribeUserScramCredentials", response.error_code)?;
    if response.results.len() > USERS_MAX {
        let text = format!("the source has more than {USERS_MAX} SCRAM users");
        return Err(SourceError::Other(text));
    }
    let users = response.results.iter().filter(|it| it.error_code == 0);
    let users = users.map(|it| {
        let mechanisms = it.credential_infos.iter().map(|it| it.mechanism);
        (Str::from(text_cut(&it.user)), mechanisms.collect())
    });
    Ok(users.collect())
}

pub(super) async fn transactional_ids(client: &SourceClient) -> Result<BTreeSet<Str>, SourceError> {
    let (cluster, request) = (client.cluster()?, &ListTransactionsRequest::default());
    let ask = |node| async move {
        let response = cluster.call_broker(node, request).await;
        let response = response.map_err(|error| source_error(&error))?;
        accepted("ListTransactions", response.error_code)?;
        Ok::<_, SourceError>(response.transaction_states)
    };
    let asked = Vec::from_iter(broker_ids(client).await?.into_iter().map(ask));
    let mut ids = BTreeSet::new();
    for states in join_all(asked).await {
        ids.extend(states?.iter().map(|it| it.transactional_id.detach()));
    }
    Ok(ids)
}

pub(super) async fn groups_with_members(
    client: &SourceClient,
    wanted: BTreeSet<Str>,
) -> Result<BTreeSet<Str>, SourceError> {
    let nodes = broker_ids(client).await?.into_iter();
    let asked = Vec::from_iter(nodes.map(|node| group_states(client, node, &wanted)));
    let mut active = BTreeSet::new();
    for states in join_all(asked).await {
        for (group, state) in states? {
            let mut idle = ["Empty", "Dead"].iter();
            if !idle.any(|name| state.eq_ignore_ascii_case(name)) {
                active.insert(group.detach());
            }
        }
    }
    Ok(active)
}

/// The id and state of each `wanted` group that this broker coordinates.
async fn group_states(
    client: &SourceClient,
    node: NodeId,
    wanted: &BTreeSet<Str>,
) -> Result<Vec<(Str, Str)>, SourceError> {
    let (cluster, request) = (client.cluster()?, ListGroupsRequest::default());
    let listed = cluster.call_broker(node, &request).await;
    let listed = listed.map_err(|error| source_error(&error))?;
    accepted("ListGroups", listed.error_code)?;
    let groups = listed.groups.into_iter();
    let mut states = Vec::from_iter(groups.map(|group| (group.group_id, group.group_state)));
    states.retain(|(group, _)| wanted.contains(group));
    // The list has had the state since Kafka 2.6.
    let unknown = states.extract_if(.., |(_, state)| state.is_empty());
    let request = DescribeGroupsRequest {
        groups: unknown.map(|(group, _)| group).collect(),
        ..Default::default()
    };
    if !request.groups.is_empty() {
        let described = cluster.call_broker(node, &request).await;
        for group in described.map_err(|error| source_error(&error))?.groups {
            accepted("DescribeGroups", group.error_code)?;
            states.push((group.group_id, group.group_state));
        }
    }
    Ok(states)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_or_too_many_users_is_not_an_empty_list() {
        let mut response = DescribeUserScramCredentialsResponse::default();
        assert_eq!(users_of(&response), Ok(ScramMechanisms::new()));
        response.results = vec![Default::default(); USERS_MAX + 1];
        assert!(matches!(users_of(&response), Err(SourceError::Other(_))));
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        assert!(matches!(users_of(&response), Err(SourceError::Denied(_))));
    }
}
