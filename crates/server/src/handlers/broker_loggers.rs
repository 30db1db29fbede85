//! Resource type 8 of DescribeConfigs and IncrementalAlterConfigs: the levels of this broker's log,
//! by target.
//!
//! The levels themselves are [`crate::log_levels`]'s; here stand Kafka's error codes.

use tarn_controller::{ApiError, ConfigChange, ConfigOp, ConfigUpdate};
use tarn_types::NodeId;
use tarn_wire::messages::describe_configs_request::DescribeConfigsResource;
use tarn_wire::messages::describe_configs_response::DescribeConfigsResourceResult;
use tarn_wire::{ErrorCode, Str};

use crate::log_levels;
use crate::node::Node;

/// `config_source` of a logger.
const SOURCE: i8 = 6;

type Refused = (ErrorCode, String);

/// Only the broker that is asked knows its levels.
fn check_broker(node: &Node, name: &str) -> Result<(), Refused> {
    if name.parse().ok().map(NodeId) == Some(node.id()) {
        return Ok(());
    }
    let text = format!(
        "this is broker {}; send requests for the loggers of broker `{name}` to that broker",
        node.id()
    );
    Err((ErrorCode::INVALID_REQUEST, text))
}

/// The loggers that `is_asked` selects.
pub(crate) fn describe(
    node: &Node,
    resource: &DescribeConfigsResource,
    is_asked: impl Fn(&str) -> bool,
) -> Result<Vec<DescribeConfigsResourceResult>, Refused> {
    check_broker(node, &resource.resource_name)?;
    let asked = log_levels::all()
        .into_iter()
        .filter(|(name, _)| is_asked(name));
    Ok(asked
        .map(|(name, level)| DescribeConfigsResourceResult {
            name: Str::from(name),
            value: Some(Str::from_static(level)),
            config_source: SOURCE,
            documentation: None,
            ..DescribeConfigsResourceResult::default()
        })
        .collect())
}

/// Changes levels, all of one resource or none.
pub(crate) fn alter(
    node: &Node,
    update: &ConfigUpdate,
    validate_only: bool,
) -> Result<(), ApiError> {
    check_broker(node, &update.resource.name).map_err(|(code, text)| ApiError::new(code, text))?;
    update.check_well_formed()?;
    for op in &update.ops {
        log_levels::check(&op.key, level(op)?).map_err(invalid_config)?;
    }
    if validate_only {
        return Ok(());
    }
    for op in &update.ops {
        let level = level(op)?;
        log_levels::set(&op.key, level).map_err(invalid_config)?;
        tracing::info!(logger = %op.key, level = level.unwrap_or("as root"), "log level changed");
    }
    Ok(())
}

/// The level that an operation asks for; `None` = that of the root.
fn level(op: &ConfigOp) -> Result<Option<&str>, ApiError> {
    match &op.change {
        ConfigChange::Set(level) => Ok(Some(level)),
        ConfigChange::Delete => Ok(None),
        ConfigChange::Append(_) | ConfigChange::Subtract(_) => Err(ApiError::new(
            ErrorCode::INVALID_REQUEST,
            format!(
                "the level of logger {} supports only SET and DELETE",
                op.key
            ),
        )),
    }
}

fn invalid_config(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::INVALID_CONFIG, error.to_string())
}
