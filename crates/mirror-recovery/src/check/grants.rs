//! The ACLs that the mirror's own principal lacks at the source.

use tarn_metadata::acl::{Acl, Operation, Permission};
use tarn_mirror_model::remedy::{Remedy, allow};
use tarn_security::acl::Resource;

use super::facts::Facts;

/// The mirror's principal at the source. The user of another mechanism than SCRAM may be an API
/// key, which is neither a principal nor public, so an ACL must confirm it.
pub(super) fn own_principal(facts: &Facts) -> Option<String> {
    let user = facts.config.own_user(&facts.broker.settings)?;
    let principal = format!("User:{user}");
    let mechanism = facts.config.get("sasl.mechanism").unwrap_or_default();
    let mut acls = facts.survey.acls.last().into_iter().flatten();
    let is_confirmed =
        mechanism.starts_with("SCRAM-") || acls.any(|acl| acl.principal == principal);
    is_confirmed.then_some(principal)
}

/// The source's ACLs that cover `resource`.
pub(super) fn covering<'a>(
    facts: &'a Facts,
    resource: Resource<'a>,
) -> impl Iterator<Item = &'a Acl> {
    let acls = facts.survey.acls.last().into_iter().flatten();
    acls.filter(move |acl| acl.resource_type == resource.kind && acl.covers(resource.name))
}

/// The ACL that would allow the operation. `None` if one allows or denies it already.
pub(super) fn missing(
    facts: &Facts,
    principal: Option<&str>,
    operation: Operation,
    resource: Resource<'_>,
) -> Option<Acl> {
    let principal = principal?;
    let is_decided = covering(facts, resource).any(|acl| {
        [principal, "User:*"].contains(&acl.principal.as_str())
            && [operation, Operation::All].contains(&acl.operation)
            && (acl.host == "*" || acl.permission == Permission::Deny)
    });
    (!is_decided).then(|| allow(principal, operation, resource))
}

/// The command that creates `acl`. Without one, the operator must look at the source's ACLs.
pub(super) fn remedy(acl: Option<&Acl>) -> Remedy<'_> {
    acl.map_or(Remedy::ConfigureSource, Remedy::GrantAtSource)
}
