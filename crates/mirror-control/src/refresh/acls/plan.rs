//! Which ACLs a mirror adds and removes, and in which order. Pure.
//!
//! A mirror knows its own copies by their ids, which are a hash of the mirror and the ACL. So there
//! is no list of owners that could differ from the ACLs, and an operator or another mirror who has
//! the same ACL has it under another id, which stays when this one goes.

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{Context, SHA256};
use tarn_metadata::acl::{self, Acl, Permission};
use tarn_metadata::{Image, Record};
use tarn_mirror_model::config::acl_rules::{AclRules, Selection};
use tarn_wire::Uuid;

/// A mirror that copies ACLs.
pub(super) struct AclSync<'a> {
    pub mirror: &'a str,
    pub source_cluster_id: &'a str,
    pub rules: &'a AclRules,
}

/// One ACL that comes or goes.
#[derive(Clone, Debug)]
pub(super) struct AclChange {
    pub id: Uuid,
    pub acl: Acl,
    pub is_added: bool,
}

impl AclChange {
    /// `None` when the image has the change already.
    pub(super) fn record(&self, image: &Image) -> Option<Record> {
        match (self.is_added, image.acls().get(&self.id)) {
            (true, None) => Some(self.acl.to_record(self.id)),
            (false, Some(_)) => Some(Acl::removal(self.id)),
            _ => None,
        }
    }

    /// Whether it takes a permission away.
    pub(super) fn restricts(&self) -> bool {
        self.is_added == (self.acl.permission == Permission::Deny)
    }

    /// What denies comes first and goes last, and a right that is replaced is never missing.
    fn order(&self) -> u8 {
        match (self.is_added, self.acl.permission) {
            (true, Permission::Deny) => 0,
            (true, Permission::Allow) => 1,
            (false, Permission::Allow) => 2,
            (false, Permission::Deny) => 3,
        }
    }
}

/// What follows from one answer of the source.
#[derive(Debug, Default)]
pub(super) struct AclPlan {
    pub changes: Vec<AclChange>,
    /// Those that need a rule of their own.
    pub skipped: Vec<Acl>,
    /// Copies that the source does not have. They go when the next answer lacks them too.
    pub missing: BTreeSet<Uuid>,
}

impl AclSync<'_> {
    pub(super) fn plan<'a>(
        &self,
        here: impl Iterator<Item = (Uuid, &'a Acl)>,
        at_source: Vec<Acl>,
        missed_before: &BTreeSet<Uuid>,
    ) -> AclPlan {
        let mut plan = AclPlan::default();
        let mut wanted = BTreeMap::new();
        for acl in at_source {
            match self.rules.select(&acl) {
                Selection::Unmatched => {}
                Selection::NeedsOwnRule => plan.skipped.push(acl),
                Selection::Included => drop(wanted.insert(self.id(&acl), acl)),
            }
        }
        for (id, acl) in here {
            if wanted.remove(&id).is_some() || id != self.id(acl) {
                continue;
            }
            let (acl, is_added) = (acl.clone(), false);
            if missed_before.contains(&id) {
                plan.changes.push(AclChange { id, acl, is_added });
            } else {
                plan.missing.insert(id);
            }
        }
        for (id, acl) in wanted {
            let is_added = true;
            plan.changes.push(AclChange { id, acl, is_added });
        }
        plan.changes.sort_by_key(AclChange::order);
        plan
    }

    /// Turns a local ACL into this mirror's copy, without changing any permission.
    pub(super) fn adopt(&self, id: Uuid, acl: &Acl) -> [AclChange; 2] {
        [(self.id(acl), true), (id, false)].map(|(id, is_added)| AclChange {
            id,
            acl: acl.clone(),
            is_added,
        })
    }

    pub(super) fn id(&self, acl: &Acl) -> Uuid {
        copy_id(self.mirror, self.source_cluster_id, acl)
    }
}

/// Stored in the metadata log: it must never be computed in another way.
pub(super) fn copy_id(mirror: &str, source_cluster_id: &str, acl: &Acl) -> Uuid {
    let mut hash = Context::new(&SHA256);
    let (name, principal, host) = (&*acl.resource_name, &*acl.principal, &*acl.host);
    for text in [mirror, source_cluster_id, name, principal, host] {
        hash.update(&(text.len() as u64).to_be_bytes());
        hash.update(text.as_bytes());
    }
    let codes = [
        acl.resource_type.code(),
        acl.pattern_type.code(),
        acl.operation.code(),
        acl.permission.code(),
    ];
    hash.update(&codes.map(i8::cast_unsigned));
    let hash = hash.finish();
    acl::synced_id(std::array::from_fn(|at| hash.as_ref()[at]))
}

#[cfg(test)]
mod tests {
    use tarn_metadata::acl::{AclResourceType, Operation, PatternType};

    use super::*;

    fn read(name: &str) -> Acl {
        Acl {
            resource_type: AclResourceType::Topic,
            resource_name: name.into(),
            pattern_type: PatternType::Literal,
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    fn rules(list: &str) -> AclRules {
        AclRules::new(&list.split(',').map(str::to_owned).collect::<Vec<_>>()).unwrap()
    }

    fn mirror<'a>(mirror: &'a str, rules: &'a AclRules) -> AclSync<'a> {
        AclSync {
            mirror,
            source_cluster_id: "source",
            rules,
        }
    }

    fn added(list: &str, at_source: &[Acl]) -> Vec<Acl> {
        let none = BTreeSet::new();
        let plan = mirror("m", &rules(list)).plan([].into_iter(), at_source.to_vec(), &none);
        plan.changes.into_iter().map(|change| change.acl).collect()
    }

    #[test]
    fn rules_choose_and_rights_on_the_cluster_need_a_rule_of_their_own() {
        let mut cluster = read("kafka-cluster");
        cluster.resource_type = AclResourceType::Cluster;
        let all = [read("orders"), cluster];
        assert_eq!(added("*", &all), all[..1]);
        assert_eq!(added("topic;ord.*;READ;allow;User:a.*", &all), all[..1]);
        assert_eq!(added("CLUSTER", &all), all[1..]);
        assert_eq!(added("*,CLUSTER", &all).len(), 2);
        let others = "GROUP,*;order,*;*;WRITE,*;*;*;DENY,*;*;*;*;User:bob,";
        assert_eq!(added(others, &all), []);
    }

    #[test]
    fn what_denies_is_added_first() {
        let mut all: Vec<Acl> = (0..20).map(|n| read(&format!("t{n}"))).collect();
        all[13].permission = Permission::Deny;
        assert_eq!(added("*", &all)[0], all[13]);
    }

    #[test]
    fn only_own_copies_go_and_only_when_two_answers_lack_them() {
        let (rules, acl) = (rules("*"), read("t"));
        let (ours, other) = (mirror("m", &rules), mirror("n", &rules));
        let here = [ours.id(&acl), other.id(&acl), Uuid::random()].map(|id| (id, &acl));
        let first = ours.plan(here.into_iter(), vec![], &BTreeSet::new());
        assert!(first.changes.is_empty());
        let back = ours.plan(here.into_iter(), vec![acl.clone()], &first.missing);
        assert!(back.changes.is_empty() && back.missing.is_empty());
        let second = ours.plan(here.into_iter(), vec![], &first.missing);
        let changes: Vec<_> = second.changes.iter().map(|c| (c.id, c.is_added)).collect();
        assert_eq!(changes, [(here[0].0, false)]);
    }

    #[test]
    fn ids_are_those_of_earlier_releases() {
        let id = mirror("m", &rules("*")).id(&read("t"));
        assert_eq!(
            u128::from_be_bytes(id.0),
            0x045631db74be8d137e820db093199429
        );
    }
}
