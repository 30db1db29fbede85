//! The configs of a drill's groups, which are those of the original groups.

use tarn_wire::messages::describe_configs_request::DescribeConfigsResource;
use tarn_wire::messages::describe_configs_response::DescribeConfigsResult;
use tarn_wire::messages::drill_mirror_topics_response::DrillGroup;
use tarn_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use tarn_wire::{ErrorCode, Str, messages as m};

use crate::client::Admin;
use crate::error::AdminError;

const GROUPS_PER_REQUEST_MAX: usize = 100;
const GROUP_RESOURCE: i8 = 32;
/// The source of a value that is set for the group itself.
const DYNAMIC_GROUP_CONFIG: i8 = 8;
const SET: i8 = 0;
const DELETE: i8 = 1;

async fn describe(
    admin: &Admin,
    groups: impl Iterator<Item = &Str>,
) -> Result<Vec<DescribeConfigsResult>, AdminError> {
    let resources = groups.map(|id| DescribeConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: id.clone(),
        configuration_keys: None,
        ..Default::default()
    });
    let request = m::DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    };
    Ok(admin.cluster.call_any(&request).await?.results)
}

/// Applies `operation` with the configs of each described group to the group `<prefix>ID`.
async fn alter(
    admin: &Admin,
    described: &[DescribeConfigsResult],
    prefix: &str,
    operation: i8,
) -> Result<(), AdminError> {
    let mut request = m::IncrementalAlterConfigsRequest::default();
    for group in described {
        let own = group
            .configs
            .iter()
            .filter(|it| it.config_source == DYNAMIC_GROUP_CONFIG);
        let configs = own.map(|it| AlterableConfig {
            name: it.name.clone(),
            config_operation: operation,
            value: it.value.clone(),
            ..Default::default()
        });
        request.resources.push(AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: format!("{prefix}{}", group.resource_name).into(),
            configs: configs.collect(),
            ..Default::default()
        });
    }
    request.resources.retain(|it| !it.configs.is_empty());
    if request.resources.is_empty() {
        return Ok(());
    }
    for result in admin.cluster.call_any(&request).await?.responses {
        warn(admin, &result.resource_name, result.error_code);
    }
    Ok(())
}

fn warn(admin: &Admin, group: &str, code: i16) {
    if code != 0 {
        let code = ErrorCode(code).name();
        admin.events.warn(format!(
            "The configs of group {group:?} were not changed: {code}"
        ));
    }
}

/// Gives each twin the configs of its group. A group that is rejected is only a warning.
pub(super) async fn copy(
    admin: &Admin,
    prefix: &str,
    groups: &[&DrillGroup],
) -> Result<(), AdminError> {
    for groups in groups.chunks(GROUPS_PER_REQUEST_MAX) {
        let described = describe(admin, groups.iter().map(|it| &it.group_id)).await?;
        // Most other groups are classic ones, on which configs have no effect.
        for group in groups.iter().filter(|it| it.is_share) {
            let result = described
                .iter()
                .find(|it| it.resource_name == group.group_id);
            let twin = format!("{prefix}{}", group.group_id);
            warn(admin, &twin, result.map_or(0, |it| it.error_code));
        }
        alter(admin, &described, prefix, SET).await?;
    }
    Ok(())
}

/// Deletes the configs of twins that the caller may describe.
pub(super) async fn delete(admin: &Admin, twins: &[Str]) -> Result<(), AdminError> {
    for twins in twins.chunks(GROUPS_PER_REQUEST_MAX) {
        alter(admin, &describe(admin, twins.iter()).await?, "", DELETE).await?;
    }
    Ok(())
}
