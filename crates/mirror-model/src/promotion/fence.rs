//! Which ACLs at the source are a fence, and whose. Pure.
//!
//! ACLs have no owner. So the denial of each fence (DENY WRITE for `User:*`) is created together
//! with a mark: the same ACL for a principal that names this cluster and the mirror. Programs that
//! manage the source's ACLs can delete either one, so the mirror also stores a [`Denial`] for each
//! fence. Not here: when fences are set and lifted.
//!
//! Guards M-67: a mirror lifts only its own denial.

use std::collections::{BTreeSet, HashSet};

use tarn_metadata::acl::{Acl, AclResourceType, Operation, PatternType, Permission, WILDCARD};
use tarn_metadata::{Image, Record};
use tarn_wire::Str;

use crate::remedy::{Remedy, Scope};

const EVERYBODY: &str = "User:*";
const MARK_PREFIX: &str = "User:tarn-promote-";

/// What is known about the ACL that denies all writes to a fenced topic at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// It exists, and this mirror created it.
    Own,
    /// It exists, and may belong to the source's operator or to another mirror.
    Foreign,
    /// It existed, and has been deleted.
    Vanished,
}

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

fn is_mark(acl: &Acl) -> bool {
    acl.principal.starts_with(MARK_PREFIX) && *acl == deny_write(&acl.principal, &acl.resource_name)
}

/// Whether the ACL has the form of a fence's denial or mark. Its owner is not checked.
pub fn has_fence_form(acl: &Acl) -> bool {
    is_mark(acl) || *acl == fence_of(&acl.resource_name)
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
/// lock producers out of the side that they move to. The denials of `own_topics` need no mark.
pub fn drop_fences(acls: &mut Vec<Acl>, own_topics: &BTreeSet<Str>) {
    let marks = acls.extract_if(.., |acl| is_mark(acl));
    let mut fences: HashSet<Acl> = marks.map(|mark| fence_of(&mark.resource_name)).collect();
    fences.extend(own_topics.iter().map(fence_of));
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
    /// The topics that have the mark of another mirror or cluster.
    marked_by_others: HashSet<Str>,
}

impl SourceFences {
    /// The fences of a mirror of cluster `cluster_id`, among the source's `acls`.
    pub fn new(cluster_id: &str, mirror: &str, acls: Vec<Acl>) -> SourceFences {
        let mark = format!("{MARK_PREFIX}{cluster_id}-{mirror}");
        let marked_by_others = acls
            .iter()
            .filter(|acl| is_mark(acl) && acl.principal.as_str() != mark)
            .map(|acl| acl.resource_name.clone())
            .collect();
        SourceFences {
            mark,
            acls: acls.into_iter().collect(),
            marked_by_others,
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

    fn has_own_mark(&self, topic: &Str) -> bool {
        self.acls.contains(&deny_write(&self.mark, topic))
    }

    /// The denial of a topic now, given what the mirror has `stored`. `None` if nothing shows that
    /// the topic ever had one.
    pub fn denial(&self, topic: &Str, stored: Option<Denial>) -> Option<Denial> {
        let has_own_mark = self.has_own_mark(topic);
        if !self.is_fenced(topic) {
            return (has_own_mark || stored.is_some()).then_some(Denial::Vanished);
        }
        let was_created = has_own_mark || stored == Some(Denial::Own);
        // Of two mirrors that have marked one denial, the last one to lift its fence deletes it.
        match was_created && !self.marked_by_others.contains(topic) {
            true => Some(Denial::Own),
            false => Some(Denial::Foreign),
        }
    }

    /// Whether setting a fence creates its ACLs. Those of the mirror are created again even if they
    /// are listed, because a broker of the source still lists them just after their deletion.
    pub fn needs_acls(&self, topic: &Str, stored: Option<Denial>) -> bool {
        self.denial(topic, stored) != Some(Denial::Foreign)
    }

    /// The ACLs that lifting this mirror's fence deletes. The mark comes last, because it may be
    /// the only proof that the denial is the mirror's own.
    pub fn acls_to_lift(&self, topic: &Str, stored: Option<Denial>) -> Vec<Acl> {
        let mut acls = Vec::new();
        if self.denial(topic, stored) == Some(Denial::Own) {
            acls.push(fence_of(topic));
        }
        if self.has_own_mark(topic) {
            acls.push(deny_write(&self.mark, topic));
        }
        acls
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

#[cfg(test)]
mod tests {
    use super::Denial::{Foreign, Own, Vanished};
    use super::*;

    const DENIAL: &str = "User:*";
    const MARK: &str = "User:tarn-promote-cluster-m";
    const OTHER: &str = "User:tarn-promote-elsewhere-m";

    fn acls(principals: &[&str]) -> Vec<Acl> {
        let acl = |principal: &&str| deny_write(principal, &"t".into());
        principals.iter().map(acl).collect()
    }

    #[test]
    fn a_mirror_lifts_only_its_own_denial() {
        /// The source's ACLs, the stored denial, the expected one, and the deleted ACLs.
        type Case<'a> = (&'a [&'a str], Option<Denial>, Option<Denial>, &'a [&'a str]);
        let cases: [Case<'_>; 13] = [
            (&[DENIAL, MARK], None, Some(Own), &[DENIAL, MARK]),
            (&[DENIAL, MARK], Some(Vanished), Some(Own), &[DENIAL, MARK]),
            (&[DENIAL], Some(Own), Some(Own), &[DENIAL]),
            (&[DENIAL], None, Some(Foreign), &[]),
            (&[DENIAL], Some(Foreign), Some(Foreign), &[]),
            (&[DENIAL], Some(Vanished), Some(Foreign), &[]),
            (&[DENIAL, OTHER], Some(Own), Some(Foreign), &[]),
            (&[DENIAL, MARK, OTHER], Some(Own), Some(Foreign), &[MARK]),
            (&[MARK], None, Some(Vanished), &[MARK]),
            (&[], Some(Own), Some(Vanished), &[]),
            (&[], Some(Foreign), Some(Vanished), &[]),
            (&[OTHER], None, None, &[]),
            (&[], None, None, &[]),
        ];
        let topic = Str::from("t");
        for (at_source, stored, expected, deleted) in cases {
            let fences = SourceFences::new("cluster", "m", acls(at_source));
            let case = format!("{at_source:?} {stored:?}");
            assert_eq!(fences.denial(&topic, stored), expected, "{case}");
            assert_eq!(fences.acls_to_lift(&topic, stored), acls(deleted), "{case}");
        }
    }

    #[test]
    fn only_a_foreign_denial_replaces_the_acls_of_a_new_fence() {
        let cases: [(&[&str], bool); 5] = [
            (&[], true),
            (&[MARK], true),
            (&[DENIAL, MARK], true),
            (&[DENIAL], false),
            (&[DENIAL, OTHER], false),
        ];
        for (listed, expected) in cases {
            let fences = SourceFences::new("cluster", "m", acls(listed));
            assert_eq!(fences.needs_acls(&"t".into(), None), expected, "{listed:?}");
        }
    }

    #[test]
    fn a_denial_is_copied_only_if_it_is_not_a_fence() {
        let copied = |at_source: &[&str], own_topic: &str| {
            let mut all = acls(at_source);
            drop_fences(&mut all, &BTreeSet::from([Str::from(own_topic)]));
            all
        };
        assert!(copied(&[DENIAL, OTHER], "u").is_empty());
        assert_eq!(copied(&[DENIAL, "User:ann"], "t"), acls(&["User:ann"]));
        assert_eq!(copied(&[DENIAL], "u"), acls(&[DENIAL]));
    }
}
