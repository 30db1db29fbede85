//! The configs of a drill's groups, which are those of the original groups.

use tarn_client::operations::{
    ConfigOperation, ConfigQuery, DescribedConfig, PerResource, ResourceError, ResourceResult,
    alter_configs, describe_configs,
};
use tarn_metadata::ResourceType;
use tarn_wire::Str;
use tarn_wire::messages::drill_mirror_topics_response::DrillGroup;

use crate::client::Admin;
use crate::error::AdminError;

const GROUPS_PER_REQUEST_MAX: usize = 100;
/// The source of a value that is set for the group itself.
const DYNAMIC_GROUP_CONFIG: i8 = 8;

type Described = PerResource<Vec<DescribedConfig>>;

async fn describe(admin: &Admin, groups: &[Str]) -> Result<Described, AdminError> {
    let query = ConfigQuery::all(ResourceType::GROUP);
    let described = describe_configs(&admin.cluster, &query, groups).await?;
    for (group, result) in &described {
        if let Err(error @ ResourceError::Omitted) = result {
            let text = format!("Cannot describe the configs of group {group:?}: {error}");
            return Err(AdminError::Retriable(text));
        }
    }
    Ok(described)
}

/// Applies `operation` with the configs of each described group to the group `<prefix>ID`.
async fn alter(
    admin: &Admin,
    described: Described,
    prefix: &str,
    operation: ConfigOperation,
) -> Result<(), AdminError> {
    let mut changes = Vec::new();
    for (group, result) in described {
        let Ok(mut configs) = result else {
            continue;
        };
        configs.retain(|config| config.config_source == DYNAMIC_GROUP_CONFIG);
        if !configs.is_empty() {
            let configs = configs.into_iter();
            let configs = configs.map(|config| operation.on(config.name, config.value));
            changes.push((format!("{prefix}{group}").into(), configs.collect()));
        }
    }
    if changes.is_empty() {
        return Ok(());
    }
    let results = alter_configs(&admin.cluster, ResourceType::GROUP, &changes, false);
    for (group, result) in results.await? {
        warn(admin, &group, &result);
    }
    Ok(())
}

fn warn<T>(admin: &Admin, group: &str, result: &ResourceResult<T>) {
    if let Err(error) = result {
        admin.events.warn(format!(
            "The configs of group {group:?} were not changed: {error}"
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
        let ids = Vec::from_iter(groups.iter().map(|group| group.group_id.clone()));
        let described = describe(admin, &ids).await?;
        for (id, result) in &described {
            // Most other groups are classic ones, on which configs have no effect.
            if groups
                .iter()
                .any(|group| group.is_share && group.group_id == *id)
            {
                warn(admin, &format!("{prefix}{id}"), result);
            }
        }
        alter(admin, described, prefix, ConfigOperation::Set).await?;
    }
    Ok(())
}

/// Deletes the configs of twins that the caller may describe.
pub(super) async fn delete(admin: &Admin, twins: &[Str]) -> Result<(), AdminError> {
    for twins in twins.chunks(GROUPS_PER_REQUEST_MAX) {
        let described = describe(admin, twins).await?;
        alter(admin, described, "", ConfigOperation::Delete).await?;
    }
    Ok(())
}
