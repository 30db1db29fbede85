//! Tells which ACLs the members of groups need to join the twins of those groups.
//!
//! The ACLs are printed and not created, because the name of a twin could be that of a real group.
//! Not here: the ACLs of the copied topics, which the brokers create together with the topics.

use std::collections::BTreeSet;

use tarn_client::operations::{ResourceError, describe_acls};
use tarn_metadata::acl::{
    Acl, AclResourceType, EVERYBODY, Operation, PatternType, Permission, WILDCARD,
};
use tarn_mirror_model::archive::UNDO_TOPIC_PREFIX;
use tarn_mirror_model::remedy::Command;
use tarn_wire::ErrorCode;
use tarn_wire::messages::DescribeAclsRequest;
use tarn_wire::messages::drill_mirror_topics_response::DrillGroup;

use crate::client::Admin;

/// Maximum number of commands that are printed.
const PRINTED_MAX: usize = 10;

/// Warns of each missing ACL. The copies are complete without them, so nothing here is an error.
pub(super) async fn warn_of_missing(admin: &Admin, prefix: &str, groups: &[&DrillGroup]) {
    if groups.is_empty() || prefix.starts_with(UNDO_TOPIC_PREFIX) {
        return;
    }
    let filter = DescribeAclsRequest {
        resource_type_filter: AclResourceType::Group.code(),
        ..Acl::describe_all()
    };
    let acls = match describe_acls(admin, &filter).await {
        Ok(Ok(acls)) => Vec::from_iter(acls.into_iter().flatten()),
        Ok(Err(ResourceError::Rejected { code, .. })) if code == ErrorCode::SECURITY_DISABLED => {
            return;
        }
        _ => {
            admin.events.warn(format!(
                "The ACLs could not be listed. Check that the applications have READ on their \
                 groups under the prefix {prefix}"
            ));
            return;
        }
    };
    let mut needed = Vec::new();
    for group in groups {
        needed.extend(missing(&acls, prefix, &group.group_id));
    }
    for warning in warnings(&needed, prefix) {
        admin.events.warn(warning);
    }
}

/// Whether `wide` is about every client that `narrow` is about.
fn includes_clients(wide: &Acl, narrow: &Acl) -> bool {
    (wide.principal == EVERYBODY || wide.principal == narrow.principal)
        && (wide.host == WILDCARD || wide.host == narrow.host)
}

/// The ACLs that open the twin of `group` to exactly the clients that may read the group. The DENY
/// entries come first, so that the start of the list never allows too much.
fn missing(acls: &[Acl], prefix: &str, group: &str) -> Vec<Acl> {
    let twin = format!("{prefix}{group}");
    let entries = |name: &str, permission: Permission| {
        let applying = acls.iter().filter(|it| {
            it.permission == permission
                && matches!(it.operation, Operation::Read | Operation::All)
                && it.covers(name)
        });
        BTreeSet::from_iter(applying.map(|it| Acl {
            resource_name: twin.as_str().into(),
            pattern_type: PatternType::Literal,
            operation: Operation::Read,
            ..it.clone()
        }))
    };
    let lacking = |permission: Permission| {
        let present = entries(&twin, permission);
        let mut wanted = entries(group, permission);
        wanted.retain(|acl| !present.iter().any(|it| includes_clients(it, acl)));
        wanted
    };
    let allows = lacking(Permission::Allow);
    let mut denials = lacking(Permission::Deny);
    denials.retain(|denial| allows.iter().any(|it| it.shares_clients(denial)));
    Vec::from_iter(denials.into_iter().chain(allows))
}

fn warnings(needed: &[Acl], prefix: &str) -> Vec<String> {
    let printable = needed.iter().map_while(Command::create_acl_line);
    let mut warnings = Vec::new();
    for line in printable.take(PRINTED_MAX) {
        warnings.push(format!(
            "A copied group lacks an ACL of its original: {line}"
        ));
    }
    let rest = needed.len() - warnings.len();
    if rest > 0 {
        warnings.push(format!(
            "Missing ACLs that are not shown: {rest}. Grant each application READ on its groups \
             under the prefix {prefix}"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `allow|deny USER GROUP`, where a final `*` makes a group a prefix.
    fn acl(text: &str) -> Acl {
        let words = Vec::from_iter(text.split(' '));
        let prefix = words[2].strip_suffix('*').filter(|it| !it.is_empty());
        Acl {
            resource_type: AclResourceType::Group,
            resource_name: prefix.unwrap_or(words[2]).into(),
            pattern_type: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
            principal: format!("User:{}", words[1]).into(),
            host: WILDCARD.into(),
            operation: Operation::Read,
            permission: match words[0] {
                "allow" => Permission::Allow,
                _ => Permission::Deny,
            },
        }
    }

    fn acls(list: &str) -> Vec<Acl> {
        Vec::from_iter(list.split_terminator(", ").map(acl))
    }

    #[test]
    fn a_twin_needs_the_acls_of_its_group_that_it_lacks() {
        for (existing, expected) in [
            ("", ""),
            ("allow mirror *, allow other reports", ""),
            (
                "allow mirror *, allow shop billing",
                "allow shop drill.billing",
            ),
            (
                "allow shop bill*, allow shop billing",
                "allow shop drill.billing",
            ),
            ("allow shop billing, allow shop drill.*", ""),
            ("allow shop billing, allow * drill.billing", ""),
            (
                "allow shop billing, deny bob billing",
                "allow shop drill.billing",
            ),
            (
                "allow * billing, deny bob bill*",
                "deny bob drill.billing, allow * drill.billing",
            ),
        ] {
            let found = missing(&acls(existing), "drill.", "billing");
            assert_eq!(found, acls(expected), "{existing}");
        }
    }

    #[test]
    fn ten_commands_are_printed_and_the_rest_are_counted() {
        let printed = warnings(&vec![acl("allow shop drill.billing"); 12], "drill.");
        let command =
            "tarn acl create --group drill.billing --principal User:shop --operation read";
        assert_eq!(printed.len(), 11);
        assert!(printed[0].ends_with(command), "{printed:?}");
        assert!(printed[10].contains("not shown: 2."), "{printed:?}");
    }
}
