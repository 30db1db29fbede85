//! `tarn mirror-acls`: adds, removes and lists the ACLs of mirrors, whose resource type the stock
//! `kafka-acls.sh` cannot name. The options have that tool's names. Not here: all other ACLs.
//!
//! A change has two steps: check all ACLs that the options name, and send them in one request. The
//! controller commits the changes of a request together, so a kill leaves all of them or none, and
//! `--list` shows which. Repeating `--add` is harmless. Repeating `--remove` reports the ACLs as
//! not found.

use std::path::PathBuf;
use std::process::ExitCode;

use tarn_client::Handle;
use tarn_client::operations::{
    ResourceError, ResourceResult, create_acls, delete_acls, describe_acls,
};
use tarn_security::acl::{
    ANY, Acl, AclFields, AclResourceType, MATCH, Operation, PatternType, Permission,
};
use tarn_wire::{ErrorCode, Str, messages as m};

use crate::console::name_cluster_of;
use crate::{CliError, mirrors};

const MIRROR: AclResourceType = AclResourceType::ClusterMirror;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("action").required(true))]
#[command(group = clap::ArgGroup::new("who").multiple(true))]
pub(crate) struct MirrorAclsArguments {
    /// Brokers of the cluster, as HOST:PORT.
    #[arg(long)]
    bootstrap_server: String,
    /// Client properties (TLS, SASL) for the cluster.
    #[arg(long)]
    command_config: Option<PathBuf>,
    /// Add one ACL for each principal and operation.
    #[arg(long, group = "action", requires_all = ["cluster_mirror", "who", "operation"])]
    add: bool,
    /// Remove the ACLs that --add creates with the same options.
    #[arg(long, group = "action", requires_all = ["cluster_mirror", "who", "operation"])]
    remove: bool,
    /// List the ACLs of all mirrors, or those that cover --cluster-mirror.
    #[arg(long, group = "action", conflicts_with_all = ["who", "operation"])]
    list: bool,
    /// Name of a mirror, a prefix, or * for all.
    #[arg(long)]
    cluster_mirror: Option<String>,
    /// literal or prefixed.
    #[arg(long, default_value = "literal", value_parser = pattern_type)]
    resource_pattern_type: PatternType,
    /// The principal to allow, such as User:alice.
    #[arg(long, group = "who")]
    allow_principal: Vec<String>,
    /// The principal to deny.
    #[arg(long, group = "who")]
    deny_principal: Vec<String>,
    /// The address of --allow-principal.
    #[arg(long, default_value = "*")]
    allow_host: String,
    /// The address of --deny-principal.
    #[arg(long, default_value = "*")]
    deny_host: String,
    /// Create, Alter, Delete, Describe, AlterConfigs, DescribeConfigs or All.
    #[arg(long, value_parser = operation)]
    operation: Vec<Operation>,
}

fn pattern_type(text: &str) -> Result<PatternType, String> {
    one_of(PatternType::VALUES, text)
}

fn operation(text: &str) -> Result<Operation, String> {
    use Operation::{All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs};
    one_of(
        &[
            Create,
            Alter,
            Delete,
            Describe,
            AlterConfigs,
            DescribeConfigs,
            All,
        ],
        text,
    )
}

/// `AlterConfigs` and `ALTER_CONFIGS` are the same.
pub(crate) fn one_of<T: Copy + ToString>(values: &[T], text: &str) -> Result<T, String> {
    let bare = |name: &str| name.replace('_', "").to_uppercase();
    let names: Vec<String> = values.iter().map(T::to_string).collect();
    let found = names.iter().position(|name| bare(name) == bare(text));
    found
        .map(|at| values[at])
        .ok_or_else(|| format!("use one of {}", names.join(", ")))
}

/// Runs the command.
pub(crate) fn main(arguments: &MirrorAclsArguments) -> ExitCode {
    mirrors::finish(crate::block_on(run(arguments)).and_then(|outcome| outcome))
}

async fn run(arguments: &MirrorAclsArguments) -> Result<(), CliError> {
    let cluster = crate::properties::client(
        &arguments.bootstrap_server,
        arguments.command_config.as_deref(),
    )?;
    let broker = cluster.any().await.map_err(CliError::failed)?;
    if arguments.list {
        return list(&broker, arguments.cluster_mirror.as_deref()).await;
    }
    name_cluster_of(&broker, &arguments.bootstrap_server).await;
    if arguments.add {
        add(&broker, &named(arguments)?).await
    } else {
        remove(&broker, &named(arguments)?).await
    }
}

/// The ACLs that the options name.
fn named(arguments: &MirrorAclsArguments) -> Result<Vec<Acl>, CliError> {
    let mut acls = Vec::new();
    for (permission, principals, host) in [
        (
            Permission::Allow,
            &arguments.allow_principal,
            &arguments.allow_host,
        ),
        (
            Permission::Deny,
            &arguments.deny_principal,
            &arguments.deny_host,
        ),
    ] {
        for principal in principals {
            for operation in &arguments.operation {
                let acl = Acl::new(AclFields {
                    resource_type: MIRROR.code(),
                    resource_name: arguments.cluster_mirror.as_deref().unwrap_or_default(),
                    pattern_type: arguments.resource_pattern_type.code(),
                    principal,
                    host,
                    operation: operation.code(),
                    permission: permission.code(),
                });
                acls.push(acl.map_err(CliError::failed)?);
            }
        }
    }
    Ok(acls)
}

/// The error of a response, if it has one.
pub(crate) fn check(code: i16, text: Option<&str>) -> Result<(), CliError> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(rejection(code, text)),
    }
}

fn rejection(code: ErrorCode, text: Option<&str>) -> CliError {
    let text = text.unwrap_or(code.message());
    CliError::Failed(format!("{}: {text}", code.name()))
}

fn accepted<T>(result: ResourceResult<T>) -> Result<T, CliError> {
    result.map_err(|error| match error {
        ResourceError::Rejected { code, message } => rejection(code, message.as_deref()),
        ResourceError::Omitted => CliError::failed(error),
    })
}

fn check_count<T>(results: &[ResourceResult<T>]) -> Result<(), CliError> {
    let is_reported = |result: &&ResourceResult<T>| !matches!(result, Err(ResourceError::Omitted));
    let reported = results.iter().filter(is_reported).count();
    if reported == results.len() {
        return Ok(());
    }
    Err(CliError::failed(format!(
        "the response has {reported} results for {} ACLs; check with --list",
        results.len()
    )))
}

async fn add(broker: &Handle, acls: &[Acl]) -> Result<(), CliError> {
    crate::literals::warn_of_acls(acls);
    let results = create_acls(broker, acls).await.map_err(CliError::failed)?;
    check_count(&results)?;
    for (acl, result) in acls.iter().zip(results) {
        accepted(result)?;
        println!("Added {acl}");
    }
    Ok(())
}

/// An ACL that is not there is an error: after a typing mistake the right would still be in force.
async fn remove(broker: &Handle, acls: &[Acl]) -> Result<(), CliError> {
    let results = delete_acls(broker, acls).await.map_err(CliError::failed)?;
    report_removed(acls, results)
}

fn report_removed(acls: &[Acl], results: Vec<ResourceResult<bool>>) -> Result<(), CliError> {
    check_count(&results)?;
    let mut outcome = Ok(());
    for (acl, result) in acls.iter().zip(results) {
        let has_existed = accepted(result)?;
        if !has_existed {
            eprintln!("Not found, see --list: {acl}");
            outcome = Err(CliError::Partly);
        } else {
            println!("Removed {acl}");
        }
    }
    outcome
}

async fn list(broker: &Handle, mirror: Option<&str>) -> Result<(), CliError> {
    let request = m::DescribeAclsRequest {
        resource_type_filter: MIRROR.code(),
        resource_name_filter: mirror.map(Str::from),
        pattern_type_filter: MATCH,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let listed = describe_acls(broker, &request).await;
    for acl in accepted(listed.map_err(CliError::failed)?)? {
        println!("{}", acl.map_err(CliError::failed)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_succeeds_only_if_the_response_confirms_it() {
        let acls = [Acl {
            resource_type: MIRROR,
            resource_name: "dr".into(),
            pattern_type: PatternType::Literal,
            principal: "User:operator".into(),
            host: "*".into(),
            operation: Operation::Alter,
            permission: Permission::Allow,
        }];
        let rejected = ResourceError::Rejected {
            code: ErrorCode::UNKNOWN_SERVER_ERROR,
            message: None,
        };
        assert!(report_removed(&acls, vec![Ok(true)]).is_ok());
        for result in [Ok(false), Err(rejected), Err(ResourceError::Omitted)] {
            assert!(report_removed(&acls, vec![result]).is_err());
        }
    }
}
