//! `tarn features`: shows and raises feature levels, with the options of `kafka-features.sh`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use tarn_client::Handle;
use tarn_server::storage::{FORMAT_LATEST, FORMAT_VERSION};
use tarn_wire::messages::update_features_request::FeatureUpdateKey;
use tarn_wire::messages::{ApiVersionsRequest, ApiVersionsResponse, UpdateFeaturesRequest};
use tarn_wire::{ErrorCode, Str};

use crate::console::name_cluster_of;
use crate::options::variable;
use crate::{CliError, kip_scripts};

#[derive(Debug, clap::Args)]
pub(crate) struct FeaturesArguments {
    /// Brokers of the cluster, as HOST:PORT [env: TARN_BOOTSTRAP_SERVER]
    #[arg(short, long, global = true)]
    bootstrap_server: Option<String>,
    /// Client properties (TLS, SASL) for the cluster [env: TARN_COMMAND_CONFIG]
    #[arg(long, global = true)]
    command_config: Option<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show the supported and the finalized level of each feature.
    Describe,
    /// Finalize an upgrade. A rollback to the previous release is impossible afterwards.
    Upgrade {
        /// The feature to raise. Default: tarn.format.version, to the newest supported level.
        #[arg(long, value_name = "NAME=LEVEL", value_parser = feature_level)]
        feature: Option<(String, i16)>,
        /// Only check that every node supports the level.
        #[arg(long)]
        dry_run: bool,
    },
}

fn feature_level(text: &str) -> Result<(String, i16), &'static str> {
    let parse = |(name, level): (&str, &str)| Some((name.to_owned(), level.parse().ok()?));
    text.split_once('=')
        .and_then(parse)
        .ok_or("expected NAME=LEVEL")
}

/// Runs the command.
pub(crate) fn main(arguments: &FeaturesArguments) -> ExitCode {
    let mut bootstrap = arguments.bootstrap_server.clone();
    let mut config = arguments.command_config.clone();
    // Releases ignored the environment, so it applies only to what they rejected.
    if bootstrap.is_none() {
        bootstrap = variable("TARN_BOOTSTRAP_SERVER");
        config = config.or_else(|| variable("TARN_COMMAND_CONFIG").map(PathBuf::from));
    }
    let Some(bootstrap) = bootstrap else {
        let message = "add --bootstrap-server, or set TARN_BOOTSTRAP_SERVER\n";
        clap::Error::raw(clap::error::ErrorKind::MissingRequiredArgument, message).exit();
    };
    let work = run(arguments, &bootstrap, config.as_deref());
    kip_scripts::finish(crate::block_on(work).and_then(|outcome| outcome))
}

async fn run(
    arguments: &FeaturesArguments,
    bootstrap: &str,
    config: Option<&Path>,
) -> Result<(), CliError> {
    let cluster = crate::properties::client(bootstrap, config)?;
    let broker = cluster.any().await.map_err(CliError::failed)?;
    let request = ApiVersionsRequest {
        client_software_name: Str::from_static("tarn"),
        client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
        ..ApiVersionsRequest::default()
    };
    let features = broker.call(&request).await.map_err(CliError::failed)?;
    check(features.error_code, None)?;
    let text = match &arguments.action {
        Action::Describe => describe(&features),
        Action::Upgrade { feature, dry_run } => {
            name_cluster_of(&broker, bootstrap).await;
            let (name, level) = match feature {
                Some((name, level)) => (name.as_str(), *level),
                None => (FORMAT_VERSION, newest_format(&features)?),
            };
            upgrade(&broker, name, level, *dry_run).await?
        }
    };
    writeln!(std::io::stdout(), "{text}").map_err(CliError::failed)
}

/// The error of a response, if it has one.
fn check(code: i16, text: Option<&str>) -> Result<(), CliError> {
    let code = ErrorCode(code);
    if code == ErrorCode::NONE {
        return Ok(());
    }
    let text = text.unwrap_or(code.message());
    Err(CliError::Failed(format!("{}: {text}", code.name())))
}

fn describe(features: &ApiVersionsResponse) -> String {
    let mut lines = Vec::new();
    for feature in &features.supported_features {
        lines.push(format!(
            "Feature: {}\tSupportedMinVersion: {}\tSupportedMaxVersion: {}\t\
             FinalizedVersionLevel: {}",
            feature.name,
            feature.min_version,
            feature.max_version,
            finalized_level(features, &feature.name)
        ));
    }
    lines.sort();
    lines.join("\n")
}

/// The newest level of the broker. A broker of an earlier release may have that level already, and
/// confirming it would look as if the upgrade were finalized.
fn newest_format(features: &ApiVersionsResponse) -> Result<i16, CliError> {
    let mut supported = features.supported_features.iter();
    let format = supported.find(|feature| feature.name == FORMAT_VERSION);
    let newest = format.map_or(0, |feature| feature.max_version);
    if newest < FORMAT_LATEST && newest <= finalized_level(features, FORMAT_VERSION) {
        return Err(CliError::Failed(format!(
            "The broker does not support {FORMAT_VERSION} {FORMAT_LATEST}: upgrade every node first"
        )));
    }
    Ok(newest)
}

fn finalized_level(features: &ApiVersionsResponse, name: &str) -> i16 {
    let mut finalized = features.finalized_features.iter();
    let found = finalized.find(|feature| feature.name == name);
    found.map_or(0, |feature| feature.max_version_level)
}

async fn upgrade(
    broker: &Handle,
    name: &str,
    level: i16,
    dry_run: bool,
) -> Result<String, CliError> {
    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: Str::from(name),
            max_version_level: level,
            ..FeatureUpdateKey::default()
        }],
        validate_only: dry_run,
        ..UpdateFeaturesRequest::default()
    };
    let response = broker.call(&request).await.map_err(CliError::failed)?;
    check(response.error_code, response.error_message.as_deref())?;
    for result in &response.results {
        check(result.error_code, result.error_message.as_deref())?;
    }
    let verb = if dry_run { "can be" } else { "was" };
    Ok(format!("{name} {verb} upgraded to {level}."))
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};

    use super::*;

    #[test]
    fn the_level_of_an_earlier_release_does_not_pass_for_a_finalized_upgrade() {
        let level = |max_version, max_version_level| {
            let features = ApiVersionsResponse {
                supported_features: vec![SupportedFeatureKey {
                    name: FORMAT_VERSION.into(),
                    max_version,
                    ..Default::default()
                }],
                finalized_features: vec![FinalizedFeatureKey {
                    name: FORMAT_VERSION.into(),
                    max_version_level,
                    ..Default::default()
                }],
                ..Default::default()
            };
            newest_format(&features).ok()
        };
        assert_eq!([level(3, 3), level(3, 0)], [None, Some(3)]);
        assert_eq!(level(FORMAT_LATEST, FORMAT_LATEST), Some(FORMAT_LATEST));
    }
}
