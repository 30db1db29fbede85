//! Which ACLs at the source are a fence, and whose. Pure.
//!
//! ACLs have no owner. So each fence (DENY WRITE for `User:*`) comes and goes together with a mark:
//! the same ACL for a principal that names this cluster and the mirror. A fence without our mark is
//! somebody else's. Not here: when fences are set and lifted.

use std::collections::{BTreeSet, HashSet};

use tarn_metadata::acl::{Acl, AclResourceType, Operation, PatternType, Permission, WILDCARD};
use tarn_metadata::{Image, Record};
use tarn_wire::Str;

use crate::remedy::{Remedy, Scope};

const EVERYBODY: &str = "User:*";
const MARK_PREFIX: &str = "User:tarn-promote-";

fn deny_write(principal: &str, topic: &Str) -> Acl {
    Acl {
        resource_type: AclResourceType::Topic,
        resource_name: topic.clone(),
        pattern_type: PatternType::Literal,
        principal: principal.into(),
        host: WILDCARD.into(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}

/// The ACL that denies all writes to the topic.
pub fn fence_of(topic: &Str) -> Acl {
    deny_write(EVERYBODY, topic)
}

/// The command that lifts a fence directly at the source, for use after its mirror is deleted.
pub fn manual_lift_command(cluster_id: &str, mirror: &str, topic: &str) -> String {
    let fences = SourceFences::new(cluster_id, mirror, Vec::new());
    let acls = fences.acls_of([Str::from(topic)].iter());
    let scope = Scope {
        mirror,
        source: "SOURCE",
        topic: None,
    };
    let advice = Remedy::DeleteFence(&acls).advice(scope);
    advice.command().unwrap_or(advice.text)
}

/// Whether an ACL of this cluster denies all writes to the topic.
pub fn denies_all_writes(image: &Image, topic: &Str) -> bool {
    image
        .acls()
        .ids_of(&deny_write(EVERYBODY, topic))
        .next()
        .is_some()
}

/// Takes out the fences of every promotion, also those of other mirrors and clusters: a copy would
/// lock producers out of the side that they move to.
pub fn drop_fences(acls: &mut Vec<Acl>) {
    let is_mark = |acl: &mut Acl| {
        acl.principal.starts_with(MARK_PREFIX)
            && *acl == deny_write(&acl.principal, &acl.resource_name)
    };
    let marks = acls.extract_if(.., is_mark);
    let fences: HashSet<Acl> = marks
        .map(|it| deny_write(EVERYBODY, &it.resource_name))
        .collect();
    acls.retain(|acl| !fences.contains(acl));
}

/// Removes the fences that cluster `source` has set on topics of this one, when they begin to
/// follow it. They are read-only from then on, and their next failover must make them writable.
pub fn lift_here(image: &Image, source: &str, topics: &BTreeSet<&Str>) -> Vec<Record> {
    let prefix = format!("{MARK_PREFIX}{source}-");
    let mut lifted = HashSet::new();
    for (_, acl) in image.acls().iter() {
        let (principal, topic) = (&acl.principal, &acl.resource_name);
        if principal.starts_with(&prefix)
            && topics.contains(topic)
            && *acl == deny_write(principal, topic)
        {
            lifted.extend([acl.clone(), deny_write(EVERYBODY, topic)]);
        }
    }
    let found = image.acls().iter().filter(|(_, acl)| lifted.contains(*acl));
    found.map(|(id, _)| Acl::removal(id)).collect()
}

/// The ACLs of the source, as one mirror sees them.
pub struct SourceFences {
    mark: String,
    acls: HashSet<Acl>,
}

impl SourceFences {
    /// The fences of a mirror of cluster `cluster_id`, among the source's `acls`.
    pub fn new(cluster_id: &str, mirror: &str, acls: Vec<Acl>) -> SourceFences {
        SourceFences {
            mark: format!("{MARK_PREFIX}{cluster_id}-{mirror}"),
            acls: acls.into_iter().collect(),
        }
    }

    /// The two ACLs of each fence, the mark first.
    pub fn acls_of<'a>(&self, topics: impl Iterator<Item = &'a Str>) -> Vec<Acl> {
        let both = |topic| [deny_write(&self.mark, topic), deny_write(EVERYBODY, topic)];
        topics.flat_map(both).collect()
    }

    /// Whether the source denies all writes to the topic.
    pub fn is_fenced(&self, topic: &Str) -> bool {
        self.acls.contains(&deny_write(EVERYBODY, topic))
    }

    /// Whether this mirror set the fence of the topic.
    pub fn is_ours(&self, topic: &Str) -> bool {
        self.acls.contains(&deny_write(&self.mark, topic))
    }

    /// The topics that some ACL is about. Any other topic is used by super users only, whom no
    /// fence stops, or by everybody through `allow.everyone.if.no.acl.found`, and then its first
    /// ACL would lock out its consumers and the mirror.
    pub fn fenceable(&self, topics: &BTreeSet<Str>) -> BTreeSet<Str> {
        let of_topics = self
            .acls
            .iter()
            .filter(|it| it.resource_type == AclResourceType::Topic);
        let patterns: HashSet<(PatternType, &str)> = of_topics
            .map(|it| (it.pattern_type, it.resource_name.as_str()))
            .collect();
        let has_acl = |topic: &&Str| {
            let mut prefixes = (1..=topic.len()).filter_map(|len| topic.as_str().get(..len));
            patterns.contains(&(PatternType::Literal, WILDCARD))
                || patterns.contains(&(PatternType::Literal, topic.as_str()))
                || prefixes.any(|prefix| patterns.contains(&(PatternType::Prefixed, prefix)))
        };
        topics.iter().filter(has_acl).cloned().collect()
    }
}
