//! The one form that AlterConfigs and IncrementalAlterConfigs have after decoding, and its
//! conversions from and to the wire messages. Authorization, validation and the controller see only
//! this form.

use std::borrow::Cow;
use std::collections::BTreeSet;

use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_wire::messages::{self as m, AlterConfigsRequest, IncrementalAlterConfigsRequest};
use tarn_wire::{ErrorCode, Str};

use crate::error::code_and_text;
use crate::{ApiError, ConfigChange, ConfigOp};

// `ConfigOperation` of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// A request to change configs. Each resource succeeds or fails on its own.
#[derive(Debug)]
pub struct ConfigUpdates {
    /// In request order.
    pub updates: Vec<ConfigUpdate>,
    /// Check the changes, but do not apply them.
    pub validate_only: bool,
}

/// What happens to the stored configs that an update does not name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// They are kept (IncrementalAlterConfigs).
    Incremental,
    /// They are deleted (AlterConfigs).
    Replace,
}

/// The changes to one resource.
#[derive(Debug)]
pub struct ConfigUpdate {
    /// The resource to change.
    pub resource: ConfigResource,
    /// Which API the update came from.
    pub mode: UpdateMode,
    /// The operations named in the request. See also [`ConfigUpdate::effective_ops`].
    pub ops: Vec<ConfigOp>,
    /// Reported only when the update is applied, so that authorization errors take precedence.
    malformed: Option<ApiError>,
}

/// The outcome of one [`ConfigUpdate`].
#[derive(Debug)]
pub struct ConfigUpdateResult {
    /// The resource of the update.
    pub resource: ConfigResource,
    /// Whether it was accepted.
    pub outcome: Result<(), ApiError>,
}

impl ConfigUpdate {
    fn decode(
        resource: ConfigResource,
        mode: UpdateMode,
        entries: impl Iterator<Item = (Str, i8, Option<Str>)>,
    ) -> Self {
        let (mut ops, mut malformed) = (Vec::new(), None);
        for (key, operation, value) in entries {
            let change = match (operation, value) {
                (SET, Some(value)) => ConfigChange::Set(value),
                (DELETE, _) => ConfigChange::Delete,
                (APPEND, Some(value)) => ConfigChange::Append(value),
                (SUBTRACT, Some(value)) => ConfigChange::Subtract(value),
                _ => {
                    malformed.get_or_insert_with(|| malformed_entry(&key, operation));
                    match mode {
                        UpdateMode::Incremental => continue,
                        // Authorized like a config that the request leaves out.
                        UpdateMode::Replace => ConfigChange::Delete,
                    }
                }
            };
            ops.push(ConfigOp { key, change });
        }
        ConfigUpdate {
            resource,
            mode,
            ops,
            malformed,
        }
    }

    /// Fails if the request had an unknown operation, or a null where a value is required.
    pub fn check_well_formed(&self) -> Result<(), ApiError> {
        self.malformed.clone().map_or(Ok(()), Err)
    }

    /// The named operations, and the deletions that [`UpdateMode::Replace`] implies in `image`.
    pub fn effective_ops(&self, image: &Image) -> Cow<'_, [ConfigOp]> {
        let (UpdateMode::Replace, Some(stored)) = (self.mode, image.configs(&self.resource)) else {
            return Cow::Borrowed(&self.ops);
        };
        let named: BTreeSet<&Str> = self.ops.iter().map(|op| &op.key).collect();
        // Names with a leading dot are internal state, which clients can neither set nor delete.
        let omitted = stored
            .keys()
            .filter(|key| !key.starts_with('.') && !named.contains(key));
        let deletions = omitted.map(|key| ConfigOp {
            key: key.clone(),
            change: ConfigChange::Delete,
        });
        self.ops.iter().cloned().chain(deletions).collect()
    }

    /// The result of this update with the given outcome.
    pub fn result(&self, outcome: Result<(), ApiError>) -> ConfigUpdateResult {
        ConfigUpdateResult {
            resource: self.resource.clone(),
            outcome,
        }
    }
}

fn malformed_entry(key: &str, operation: i8) -> ApiError {
    let message = match operation {
        SET | APPEND | SUBTRACT => format!("null value not supported for config {key}"),
        _ => format!("unknown operation {operation} for config {key}"),
    };
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

impl From<IncrementalAlterConfigsRequest> for ConfigUpdates {
    fn from(request: IncrementalAlterConfigsRequest) -> Self {
        let updates = request.resources.into_iter().map(|it| {
            let resource = ConfigResource::new(ResourceType(it.resource_type), it.resource_name);
            let configs = it.configs.into_iter();
            let entries = configs.map(|c| (c.name, c.config_operation, c.value));
            ConfigUpdate::decode(resource, UpdateMode::Incremental, entries)
        });
        ConfigUpdates {
            updates: updates.collect(),
            validate_only: request.validate_only,
        }
    }
}

impl From<AlterConfigsRequest> for ConfigUpdates {
    fn from(request: AlterConfigsRequest) -> Self {
        let updates = request.resources.into_iter().map(|it| {
            let resource = ConfigResource::new(ResourceType(it.resource_type), it.resource_name);
            let entries = it.configs.into_iter().map(|c| (c.name, SET, c.value));
            ConfigUpdate::decode(resource, UpdateMode::Replace, entries)
        });
        ConfigUpdates {
            updates: updates.collect(),
            validate_only: request.validate_only,
        }
    }
}

/// The two responses are separate generated types with the same fields.
macro_rules! response_from_results {
    ($response:ident, $module:ident) => {
        impl FromIterator<ConfigUpdateResult> for m::$response {
            fn from_iter<I: IntoIterator<Item = ConfigUpdateResult>>(results: I) -> Self {
                let responses = results.into_iter().map(|result| {
                    let (error_code, error_message) = code_and_text(result.outcome);
                    m::$module::AlterConfigsResourceResponse {
                        error_code,
                        error_message,
                        resource_type: result.resource.kind.0,
                        resource_name: result.resource.name,
                        ..Default::default()
                    }
                });
                Self {
                    responses: responses.collect(),
                    ..Default::default()
                }
            }
        }
    };
}

response_from_results!(AlterConfigsResponse, alter_configs_response);
response_from_results!(
    IncrementalAlterConfigsResponse,
    incremental_alter_configs_response
);

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(mode: UpdateMode, entries: &[(&str, i8, Option<&str>)]) -> ConfigUpdate {
        let entries = entries.iter();
        let entries = entries.map(|&(key, op, value)| (key.into(), op, value.map(Str::from)));
        ConfigUpdate::decode(ConfigResource::topic("t"), mode, entries)
    }

    #[test]
    fn a_malformed_entry_fails_the_update_but_the_rest_is_still_authorized() {
        for operation in [SET, APPEND, SUBTRACT, 4, -1] {
            let entries = [("a", operation, None), ("b", DELETE, None)];
            let update = decode(UpdateMode::Incremental, &entries);
            let error = update.check_well_formed().unwrap_err();
            assert_eq!(error.code, ErrorCode::INVALID_REQUEST);
            assert!(error.message.ends_with("config a"), "{error}");
            assert!(matches!(&update.ops[..], [op] if op.key == "b"));
        }
    }

    #[test]
    fn a_null_value_of_the_legacy_api_is_authorized_as_a_deletion_and_then_rejected() {
        let update = decode(UpdateMode::Replace, &[("a", SET, None)]);
        assert_eq!(update.ops[0].change, ConfigChange::Delete);
        assert!(update.check_well_formed().is_err());
    }
}
