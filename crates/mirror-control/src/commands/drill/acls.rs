//! The ACLs that keep a drill topic from exposing the records of its original. They are created and
//! deleted together with the topic, and recognized by their ids. Pure.

use std::collections::BTreeSet;

use ring::digest::{SHA256, digest};
use tarn_metadata::acl::Operation::{All, Delete, Describe, DescribeConfigs, Read};
use tarn_metadata::acl::{Acl, AclResourceType, PatternType, Permission, WILDCARD, synced_id};
use tarn_metadata::{Image, Record};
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

/// Copies the ACLs that deny reading `original`. If no ACL covers the copy, which may leave it open
/// to everyone, it also gets the original's ALLOW entries, and its `creator` may delete it.
pub(super) fn create(image: &Image, original: &str, copy: &Str, creator: &Str) -> Vec<Record> {
    let is_covered = covering(image, copy).any(|(found, acl)| found != id(acl));
    let is_copied = |acl: &&Acl| match acl.permission {
        Permission::Deny => matches!(acl.operation, All | Read | Describe | DescribeConfigs),
        Permission::Allow => !is_covered,
    };
    let renamed = |acl: &Acl| Acl {
        resource_name: copy.clone(),
        pattern_type: PatternType::Literal,
        ..acl.clone()
    };
    let originals = || {
        covering(image, original)
            .map(|it| it.1)
            .filter(|it| !it.covers(copy))
    };
    let mut acls: BTreeSet<Acl> = originals().filter(is_copied).map(renamed).collect();
    acls.extend(originals().next().filter(|_| !is_covered).map(|any| Acl {
        principal: creator.clone(),
        host: WILDCARD.into(),
        operation: Delete,
        permission: Permission::Allow,
        ..renamed(any)
    }));
    // An earlier drill topic of this name may have been deleted as an ordinary topic.
    let mut records = delete(image, copy);
    records.extend(acls.iter().map(|acl| acl.to_record(id(acl))));
    records
}

pub(in crate::commands) fn delete(image: &Image, copy: &str) -> Vec<Record> {
    let own = covering(image, copy).filter(|(found, acl)| *found == id(acl));
    own.map(|(id, _)| Acl::removal(id)).collect()
}
