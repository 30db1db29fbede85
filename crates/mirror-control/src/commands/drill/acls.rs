//! The ACLs that let the clients of a topic use its drill copy, and no other clients. They are
//! created and deleted together with the copy, and recognized by their ids. Pure.

use std::collections::BTreeSet;

use ring::digest::{SHA256, digest};
use tarn_metadata::acl::Operation::{self, All, Delete, Describe, DescribeConfigs, Read};
use tarn_metadata::acl::{Acl, AclResourceType, PatternType, Permission, WILDCARD, synced_id};
use tarn_metadata::{Image, Record};
use tarn_mirror_model::archive::UNDO_TOPIC_PREFIX;
use tarn_security::acl::Resource;
use tarn_wire::{Str, Uuid};

/// Stored in the metadata log, so the computation must not change.
fn id(acl: &Acl) -> Uuid {
    let (name, principal, host) = (&acl.resource_name, &acl.principal, &acl.host);
    let (operation, permission) = (acl.operation.code(), acl.permission.code());
    let text = format!(
        "drill {name} {operation} {permission} {} {host}{principal}",
        host.len()
    );
    let hash = digest(&SHA256, text.as_bytes());
    synced_id(std::array::from_fn(|at| hash.as_ref()[at]))
}

fn covering<'a>(image: &'a Image, topic: &'a str) -> impl Iterator<Item = (Uuid, &'a Acl)> {
    image
        .acls()
        .covering(AclResourceType::Topic, topic)
        .flat_map(|it| it.iter())
}

/// Whether a copy takes over this ACL as it is. Other DENY entries could stop the drill itself.
fn denies_reading(acl: &Acl) -> bool {
    acl.permission == Permission::Deny
        && matches!(acl.operation, All | Read | Describe | DescribeConfigs)
}

/// The operations of an ALLOW entry, without those that one of `denials` takes from a client of it.
fn granted(allow: &Acl, denials: &[&Acl]) -> Vec<Operation> {
    let applying = denials.iter().filter(|it| it.shares_clients(allow));
    let denied = BTreeSet::from_iter(applying.map(|it| it.operation));
    let mut operations = match allow.operation {
        All if !denied.is_empty() => Resource::topic(&allow.resource_name).operations().to_vec(),
        operation => vec![operation],
    };
    operations.retain(|it| !denied.contains(it));
    operations
}

/// Gives the copy the access rules of `original`, and never allows what the original denies. If no
/// ACL covers the copy, which may have left it open to everyone, its `creator` may delete it.
pub(super) fn create(image: &Image, original: &str, copy: &Str, creator: &Str) -> Vec<Record> {
    let is_covered = covering(image, copy).any(|(found, acl)| found != id(acl));
    // No application uses the staging topic of an undo.
    let takes_allows = !is_covered || !copy.starts_with(UNDO_TOPIC_PREFIX);
    let renamed = |acl: &Acl| Acl {
        resource_name: copy.clone(),
        pattern_type: PatternType::Literal,
        ..acl.clone()
    };
    let originals = covering(image, original).map(|it| it.1);
    let originals = Vec::from_iter(originals.filter(|it| !it.covers(copy)));
    let mut omitted_denials = originals.clone();
    omitted_denials.retain(|it| it.permission == Permission::Deny && !denies_reading(it));
    let mut acls = BTreeSet::new();
    for &acl in &originals {
        if denies_reading(acl) {
            acls.insert(renamed(acl));
        } else if acl.permission == Permission::Allow && takes_allows {
            for operation in granted(acl, &omitted_denials) {
                acls.insert(Acl {
                    operation,
                    ..renamed(acl)
                });
            }
        }
    }
    if !is_covered && let Some(&any) = originals.first() {
        acls.insert(Acl {
            principal: creator.clone(),
            host: WILDCARD.into(),
            operation: Delete,
            permission: Permission::Allow,
            ..renamed(any)
        });
    }
    // An earlier drill topic of this name may have been deleted as an ordinary topic.
    let mut records = delete(image, copy);
    records.extend(acls.iter().map(|acl| acl.to_record(id(acl))));
    records
}

pub(in crate::commands) fn delete(image: &Image, copy: &str) -> Vec<Record> {
    let own = covering(image, copy).filter(|(found, acl)| *found == id(acl));
    own.map(|(id, _)| Acl::removal(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `allow|deny USER[@HOST] OPERATION TOPIC`, where a final `*` makes a topic a prefix.
    fn acl(text: &str) -> Acl {
        let words = Vec::from_iter(text.split(' '));
        let (user, host) = words[1].split_once('@').unwrap_or((words[1], WILDCARD));
        let mut operations = Operation::VALUES.iter().copied();
        let prefix = words[3].strip_suffix('*').filter(|it| !it.is_empty());
        Acl {
            resource_type: AclResourceType::Topic,
            resource_name: prefix.unwrap_or(words[3]).into(),
            pattern_type: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
            principal: format!("User:{user}").into(),
            host: host.into(),
            operation: operations.find(|it| it.to_string() == words[2]).unwrap(),
            permission: match words[0] {
                "allow" => Permission::Allow,
                _ => Permission::Deny,
            },
        }
    }

    fn acls_of(image: &Image) -> BTreeSet<Acl> {
        BTreeSet::from_iter(image.acls().iter().map(|it| it.1.clone()))
    }

    /// Checks the ACLs that a copy of topic `orders` gets, and that they are deleted with it.
    #[track_caller]
    fn check(existing: &[&str], copy: &str, expected: &[&str]) {
        let mut records = Vec::new();
        for (number, text) in (1..).zip(existing) {
            records.push(acl(text).to_record(Uuid([number; 16])));
        }
        let before = Image::default().apply(&records, 100, 1).unwrap().0;
        let records = create(&before, "orders", &copy.into(), &"User:ops".into());
        let mut after = before.clone();
        if !records.is_empty() {
            after = before.apply(&records, 200, 1).unwrap().0;
        }
        let mut all = acls_of(&before);
        all.extend(expected.iter().map(|it| acl(&format!("{it} {copy}"))));
        assert_eq!(acls_of(&after), all);
        assert_eq!(delete(&after, copy).len(), expected.len());
    }

    const MIRROR: &str = "allow mirror READ *";

    #[test]
    fn the_clients_of_a_topic_may_use_its_copy_whatever_else_covers_the_copy() {
        let shop = "allow shop READ orders";
        let copy = "drill.orders";
        check(&[shop], copy, &["allow shop READ", "allow ops DELETE"]);
        check(&[shop, MIRROR], copy, &["allow shop READ"]);
        check(&[shop, "allow ops ALL drill.*"], copy, &["allow shop READ"]);
        let existing = [
            MIRROR,
            "allow shop@10.0.0.1 ALL ord*",
            "allow other READ invoices",
        ];
        check(&existing, copy, &["allow shop@10.0.0.1 ALL"]);
        check(&[shop, MIRROR], "tarn-undo.orders", &[]);
    }

    #[test]
    fn a_copy_allows_nothing_that_its_original_denies() {
        let copy = "drill.orders";
        let existing = [MIRROR, "allow * READ orders", "deny bob READ ord*"];
        check(&existing, copy, &["allow * READ", "deny bob READ"]);
        for (denial, expected) in [
            ("deny shop WRITE orders", &[][..]),
            ("deny * WRITE ord*", &[][..]),
            ("deny shop@0:0:0:0:0:0:0:1 WRITE orders", &[][..]),
            (
                "deny shop@10.0.0.1 WRITE orders",
                &["allow shop@::1 WRITE"][..],
            ),
            ("deny bob WRITE orders", &["allow shop@::1 WRITE"][..]),
        ] {
            check(
                &[MIRROR, "allow shop@::1 WRITE orders", denial],
                copy,
                expected,
            );
        }
        let existing = [
            MIRROR,
            "allow shop ALL orders",
            "deny * DELETE orders",
            "deny shop ALTER orders",
            "deny shop ALTER_CONFIGS orders",
        ];
        let expected = [
            "allow shop READ",
            "allow shop WRITE",
            "allow shop CREATE",
            "allow shop DESCRIBE",
            "allow shop DESCRIBE_CONFIGS",
        ];
        check(&existing, copy, &expected);
    }
}
