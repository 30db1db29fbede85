//! The group configs of a source. Not here: which of them are copied.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_client::operations::{
    ConfigQuery, DescribedConfig, Repeating, ResourceResult, describe_configs,
};
use tarn_client::{ClientError, Cluster};
use tarn_metadata::{Configs, GroupType, ResourceType};
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::messages::{ListConfigResourcesRequest, ListGroupsRequest};
use tarn_wire::{Str, VersionRange};
use tokio::time::timeout;

use super::{SourceClient, is_denial};
use crate::seam::SourceError;
use crate::seam::groups::{GroupConfigQuery, SourceGroupConfigs};

/// ListConfigResources for any type of resource, since Kafka 4.1.
const LIST_RESOURCES: VersionRange = VersionRange::new(1..=1);
/// ListGroups with the type of each group. A source without it has only classic groups.
const LIST_TYPES: VersionRange = VersionRange::new(5..=5);
/// The source of a value that is set for the group itself.
const DYNAMIC_GROUP_CONFIG: i8 = 8;
const GROUPS_MAX: usize = 20_000;
const GROUPS_PER_REQUEST_MAX: usize = 200;
const CONFIGS_PER_GROUP_MAX: usize = 64;
/// Longest name or value of a config.
const TEXT_BYTES_MAX: usize = 256;
/// How long one broker may take to list its groups.
const LIST_WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) async fn all(
    client: &SourceClient,
    query: GroupConfigQuery,
) -> Result<SourceGroupConfigs, SourceError> {
    let cluster = client.confirmed_cluster()?;
    let mut found = SourceGroupConfigs::default();
    let listed = client.note_answer(list(cluster, &mut found).await)?;
    let ids = select(query, listed)?;
    let all_configs = ConfigQuery::all(ResourceType::GROUP);
    for ids in Vec::from_iter(ids).chunks(GROUPS_PER_REQUEST_MAX) {
        let results = describe_configs(&Repeating(cluster), &all_configs, ids).await;
        for (id, result) in client.note_answer(results)? {
            found.groups.insert(id.detach(), configs_of(result));
        }
    }
    Ok(found)
}

/// The groups whose configs are read.
fn select(query: GroupConfigQuery, listed: BTreeSet<Str>) -> Result<BTreeSet<Str>, SourceError> {
    let mut ids = query.expected;
    ids.extend(listed.into_iter().filter(|id| (query.selects)(id)));
    if ids.len() > GROUPS_MAX {
        let text = format!("more than {GROUPS_MAX} groups match; narrow mirror.groups.include");
        return Err(SourceError::Other(text));
    }
    Ok(ids)
}

/// The groups that may have configs. Without ListConfigResources, or without DESCRIBE_CONFIGS on
/// the cluster, these are the existing groups that are not classic.
async fn list(
    cluster: &Cluster,
    found: &mut SourceGroupConfigs,
) -> Result<BTreeSet<Str>, ClientError> {
    let handle = cluster.any().await?;
    let versions = handle.versions();
    if versions
        .common::<ListConfigResourcesRequest>(LIST_RESOURCES)
        .is_some()
    {
        let request = ListConfigResourcesRequest {
            resource_types: vec![ResourceType::GROUP.0],
            ..Default::default()
        };
        let response = handle.call_within(&request, LIST_RESOURCES).await?;
        if response.error_code == 0 {
            let resources = response.config_resources.into_iter();
            return Ok(resources.map(|it| it.resource_name).collect());
        }
    }
    let mut ids = BTreeSet::new();
    if versions.common::<ListGroupsRequest>(LIST_TYPES).is_none() {
        return Ok(ids);
    }
    let request = &ListGroupsRequest::default();
    let ask = |node: NodeId| timeout(LIST_WAIT_MAX, cluster.call_broker(node, request));
    for response in join_all(Vec::from_iter(cluster.view().brokers.into_keys().map(ask))).await {
        let response = response.ok().and_then(Result::ok);
        found.is_incomplete |= response.as_ref().is_none_or(|it| it.error_code != 0);
        let groups = response.into_iter().flat_map(|it| it.groups);
        let managed = groups.filter(|it| GroupType::of(it) != GroupType::Classic);
        ids.extend(managed.map(|it| it.group_id));
    }
    Ok(ids)
}

fn configs_of(result: ResourceResult<Vec<DescribedConfig>>) -> Result<Configs, String> {
    let entries = result.map_err(|error| match error.code() {
        None => "the source omits them".to_owned(),
        Some(code) if is_denial(code) => {
            "the mirror lacks DESCRIBE_CONFIGS on them at the source".to_owned()
        }
        Some(code) => format!("the source returned {}", code.name()),
    })?;
    if entries.is_empty() {
        return Err("the source returned no configs".to_owned());
    }
    let entries = entries.iter();
    let own = entries.filter(|it| it.config_source == DYNAMIC_GROUP_CONFIG);
    let mut configs = Configs::new();
    for entry in own {
        let value = entry.value.as_ref().ok_or("the source hides a value")?;
        if entry.name.len().max(value.len()) > TEXT_BYTES_MAX
            || configs.len() >= CONFIGS_PER_GROUP_MAX
        {
            return Err("the source returned too many or too long configs".to_owned());
        }
        configs.insert(entry.name.detach(), value.detach());
    }
    Ok(configs)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_the_selected_groups_count_towards_the_limit() {
        let listed = BTreeSet::from_iter((0..=GROUPS_MAX).map(|it| Str::from(it.to_string())));
        let all_but = |excluded: &'static str| GroupConfigQuery {
            selects: Arc::new(move |id: &str| id != excluded),
            expected: BTreeSet::new(),
        };
        let selected = select(all_but("0"), listed.clone()).unwrap();
        assert_eq!(selected.len(), GROUPS_MAX);
        let error = select(all_but(""), listed).unwrap_err().to_string();
        assert!(error.contains("more than 20000 groups"), "{error}");
    }
}
