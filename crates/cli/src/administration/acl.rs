//! `tarn acl`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Value, json};
use tarn_admin::AdminError;
use tarn_admin::effects::EffectKind;
use tarn_admin::setup::MIRROR_PERMISSIONS;
use tarn_mirror_model::words::count;
use tarn_security::acl::{Acl, AclFields, AclResourceType, Operation, PatternType, Permission};

use super::session::{Change, DELETE, Session, unasked, usage};
use crate::error::CliError;
use crate::literals::{self, Lookalike};
use crate::options::Confirm;

const LOCKOUT: &str = "If allow.everyone.if.no.acl.found is true, these ACLs lock out every client \
                       that relies on it. Make the mirror a super user instead";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create an ACL for each principal, operation and resource.
    Create {
        #[command(flatten)]
        acls: Acls,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// List all ACLs, or those that name a principal or cover a resource.
    List {
        /// Such as User:alice.
        #[arg(long)]
        principal: Option<String>,
        #[command(flatten)]
        resources: Resources,
    },
    /// Delete the ACLs that create makes with the same options.
    Delete {
        #[command(flatten)]
        acls: Acls,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Acls {
    /// Such as User:alice. Can be repeated.
    #[arg(long, required = true)]
    principal: Vec<String>,
    /// Such as read,describe or all.
    #[arg(long, required_unless_present = "for_mirror", value_delimiter = ',')]
    #[arg(value_parser = operation)]
    operation: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// What a mirror uses at its source: reading everything, and ALTER on the cluster to fence.
    #[arg(long, conflicts_with_all = ["operation", "Resources", "prefixed", "deny"])]
    for_mirror: bool,
    /// The names are prefixes.
    #[arg(long, conflicts_with = "cluster")]
    prefixed: bool,
    /// Deny the operations instead of allowing them.
    #[arg(long)]
    deny: bool,
    /// The IP address of the client.
    #[arg(long, default_value = "*")]
    host: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Resources {
    /// A topic, or * for all. Each kind of resource can be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// A group, or * for all.
    #[arg(long)]
    group: Vec<String>,
    /// A transactional ID, or * for all.
    #[arg(long)]
    transactional_id: Vec<String>,
    /// A mirror, or * for all.
    #[arg(long)]
    mirror: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
}

/// `AlterConfigs`, `alter-configs` and `ALTER_CONFIGS` are the same.
fn operation(text: &str) -> Result<Operation, String> {
    let bare = |name: &str| name.replace(['_', '-'], "").to_uppercase();
    let names = Vec::from_iter(Operation::VALUES.iter().map(ToString::to_string));
    let found = names.iter().position(|name| bare(name) == bare(text));
    found
        .map(|at| Operation::VALUES[at])
        .ok_or_else(|| format!("use one of {}", names.join(", ")))
}

impl Resources {
    fn named(&self) -> Vec<(AclResourceType, &str)> {
        let cluster = (AclResourceType::Cluster, "kafka-cluster");
        let mut named = Vec::from_iter(self.cluster.then_some(cluster));
        for (kind, names) in [
            (AclResourceType::Topic, &self.topic),
            (AclResourceType::Group, &self.group),
            (AclResourceType::TransactionalId, &self.transactional_id),
            (AclResourceType::ClusterMirror, &self.mirror),
        ] {
            named.extend(names.iter().map(|name| (kind, name.as_str())));
        }
        named
    }
}

impl Acls {
    /// The type and name of each resource, with its operations.
    fn grants(&self) -> Vec<(AclResourceType, &str, &[Operation])> {
        if self.for_mirror {
            let grants = MIRROR_PERMISSIONS.map(|needed| {
                let resource = needed.resource;
                (resource.kind, resource.name, needed.operations)
            });
            return grants.into();
        }
        let named = self.resources.named().into_iter();
        Vec::from_iter(named.map(|(kind, name)| (kind, name, self.operation.as_slice())))
    }

    fn resolve(&self) -> Result<Vec<Acl>, CliError> {
        let pattern = match self.prefixed {
            true => PatternType::Prefixed,
            false => PatternType::Literal,
        };
        let permission = match self.deny {
            true => Permission::Deny,
            false => Permission::Allow,
        };
        let mut acls = BTreeSet::new();
        for (kind, resource_name, operations) in self.grants() {
            for principal in &self.principal {
                for operation in operations {
                    let acl = Acl::new(AclFields {
                        resource_type: kind.code(),
                        resource_name,
                        pattern_type: pattern.code(),
                        principal,
                        host: &self.host,
                        operation: operation.code(),
                        permission: permission.code(),
                    });
                    acls.insert(acl.map_err(|error| usage(error.to_string()))?);
                }
            }
        }
        if acls.is_empty() {
            let message = "Add --topic, --group, --transactional-id, --mirror or --cluster";
            return Err(usage(message));
        }
        Ok(Vec::from_iter(acls))
    }
}

fn check_principal(principal: &str) -> Result<(), CliError> {
    match principal.split_once(':') {
        Some((kind, _)) if kind == "User" || !kind.eq_ignore_ascii_case("User") => Ok(()),
        _ => Err(usage(format!(
            "The principal {principal:?} must have the form User:NAME"
        ))),
    }
}

/// Brokers accept an ACL that no request can match. As a DENY, it would protect nothing.
fn check_can_match(acl: &Acl) -> Result<(), CliError> {
    check_principal(&acl.principal)?;
    if acl
        .principal
        .split_once(':')
        .is_some_and(|(kind, name)| kind.is_empty() || name.is_empty())
    {
        let principal = acl.principal.as_str();
        return Err(usage(format!(
            "The principal {principal:?} must have the form User:NAME"
        )));
    }
    let (name, host) = (acl.resource_name.as_str(), acl.host.as_str());
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let is_all = name == "*" && acl.pattern_type == PatternType::Literal;
    if acl.resource_type == AclResourceType::Topic && !is_all && !name.chars().all(is_legal) {
        return Err(usage(format!(
            "No topic can match {name:?}. Repeat --topic for several topics, or use --prefixed"
        )));
    }
    for (lookalike, name) in literals::in_acl(acl) {
        // A certificate's subject can contain a wildcard.
        if acl.permission == Permission::Deny
            && lookalike == Lookalike::Wildcard
            && !name.contains('=')
        {
            return Err(usage(format!(
                "{} with --prefixed",
                lookalike.explain(name)
            )));
        }
    }
    let address = host.split_once('/').map_or(host, |(address, _)| address);
    if host != "*" && address.parse::<IpAddr>().is_err() {
        return Err(usage(format!("The host {host:?} must be an IP address")));
    }
    Ok(())
}

fn fields(acls: &[Acl]) -> Value {
    let acls = acls.iter().map(|acl| {
        json!({
            "permission": acl.permission.to_string(),
            "principal": acl.principal.as_str(),
            "host": acl.host.as_str(),
            "operation": acl.operation.to_string(),
            "resourceType": acl.resource_type.to_string(),
            "patternType": acl.pattern_type.to_string(),
            "name": acl.resource_name.as_str(),
        })
    });
    json!({"acls": Vec::from_iter(acls)})
}

pub(super) async fn run(command: &Command, session: &Session<'_>) -> Result<(), CliError> {
    let lines = |acls: &[Acl]| String::from_iter(acls.iter().map(|acl| format!("{acl}\n")));
    let subject = |acls: &[Acl]| format!("{}:\n{}", count(acls.len(), "ACL"), lines(acls));
    let admin = session.connect().await?;
    let existing = admin.acls().await?;
    match command {
        Command::Create { acls, confirm } => {
            if !acls.resources.mirror.is_empty() && !admin.has_mirror_acls().await? {
                return Err(
                    AdminError::Precondition("ACLs on mirrors need a Tarn broker".into()).into(),
                );
            }
            let mut asked = unasked(confirm.dry_run);
            if acls.for_mirror && admin.may_allow_everyone().await {
                asked.yes = confirm.yes;
                let effect = EffectKind::Protection.with(LOCKOUT);
                session.console.add_effects([effect]);
            }
            let mut acls = acls.resolve()?;
            acls.iter().try_for_each(check_can_match)?;
            literals::warn_of_acls(&acls);
            acls.retain(|acl| !existing.contains(acl));
            let work = admin.create_acls(&acls);
            let change = Change::new(["create", "Created"], &subject(&acls), fields(&acls));
            session.run(&admin, &asked, change, work).await
        }
        Command::List {
            principal,
            resources,
        } => {
            principal.as_deref().map_or(Ok(()), check_principal)?;
            let (named, mut acls) = (resources.named(), Vec::from_iter(existing));
            acls.retain(|acl| principal.as_ref().is_none_or(|it| acl.principal == *it));
            acls.retain(|acl| {
                let mut of_type = named.iter().filter(|(kind, _)| *kind == acl.resource_type);
                named.is_empty() || of_type.any(|(_, name)| acl.covers(name))
            });
            session.console.report(fields(&acls), &lines(&acls));
            Ok(())
        }
        Command::Delete { acls, confirm } => {
            let acls = acls.resolve()?;
            // After a typo, the permission would still be in force.
            if let Some(acl) = acls.iter().find(|acl| !existing.contains(acl)) {
                return Err(AdminError::NotFound(format!("ACL '{acl}'")).into());
            }
            let denials = acls.iter().filter(|acl| acl.permission == Permission::Deny);
            let lifted = |acl| EffectKind::Protection.with(format!("This lifts a denial: {acl}"));
            session.console.add_effects(denials.map(lifted));
            session
                .console
                .add_effects(admin.mirrors().await.deleting_acls(&acls));
            let change = Change::new(DELETE, &subject(&acls), fields(&acls));
            session
                .run(&admin, confirm, change, admin.delete_acls(&acls))
                .await
        }
    }
}
