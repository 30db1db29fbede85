//! All ACLs of the cluster, by id and by resource pattern. Not here: what they allow.
//!
//! The index is a part of the image, so that no authoriser keeps a cache that could lag or differ.
//! The same ACL may exist under several ids: that of an operator, and one for each mirror.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use tarn_wire::{Str, Uuid};

use crate::acl::{Acl, AclResourceType, PatternType, WILDCARD};

type ByName = BTreeMap<Str, Arc<PatternAcls>>;

/// All ACLs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    by_id: BTreeMap<Uuid, Arc<Acl>>,
    /// No part is ever empty, so that equal sets of ACLs have equal indexes.
    by_pattern: BTreeMap<(AclResourceType, PatternType), ByName>,
}

/// The ACLs of one resource pattern: at least one, sorted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PatternAcls(Vec<(Arc<Acl>, Uuid)>);

impl PatternAcls {
    /// All of them, with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Acl)> {
        self.0.iter().map(|(acl, id)| (*id, &**acl))
    }

    /// Those that name exactly this principal.
    pub fn of<'a>(&'a self, principal: &'a str) -> impl Iterator<Item = &'a Acl> {
        let is_before = |(acl, _): &(Arc<Acl>, Uuid)| acl.principal.as_str() < principal;
        let rest = self.0[self.0.partition_point(is_before)..].iter();
        rest.map(|(acl, _)| &**acl)
            .take_while(move |acl| acl.principal == principal)
    }
}

impl Acls {
    /// How many ids there are.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The ACL with this id.
    pub fn get(&self, id: &Uuid) -> Option<&Acl> {
        self.by_id.get(id).map(|acl| &**acl)
    }

    /// All, ascending by id.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Acl)> {
        self.by_id.iter().map(|(id, acl)| (*id, &**acl))
    }

    /// The ids under which this ACL exists.
    pub fn ids_of<'a>(&'a self, acl: &'a Acl) -> impl Iterator<Item = Uuid> {
        let pattern = self.pattern(acl.resource_type, acl.pattern_type, &acl.resource_name);
        let all = pattern.map_or(&[][..], |pattern| &pattern.0);
        let rest = all[all.partition_point(|(other, _)| **other < *acl)..].iter();
        rest.map_while(move |(other, id)| (**other == *acl).then_some(*id))
    }

    /// The patterns of a resource type whose name begins with `start`.
    pub fn patterns<'a>(
        &'a self,
        kind: AclResourceType,
        start: &'a str,
    ) -> impl Iterator<Item = (PatternType, &'a str, &'a PatternAcls)> {
        let both = (kind, PatternType::Literal)..=(kind, PatternType::Prefixed);
        self.by_pattern.range(both).flat_map(move |(key, names)| {
            let rest = names.range::<str, _>((Bound::Included(start), Bound::Unbounded));
            rest.take_while(move |(name, _)| name.starts_with(start))
                .map(|(name, acls)| (key.1, name.as_str(), &**acls))
        })
    }

    /// The patterns that cover a resource: its name, the wildcard, and its prefixes.
    pub fn covering<'a>(
        &'a self,
        kind: AclResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a PatternAcls> {
        let literal = move |name| self.pattern(kind, PatternType::Literal, name);
        let prefixed = self.by_pattern.get(&(kind, PatternType::Prefixed));
        let prefixes = prefixed.into_iter().flat_map(|all| prefixes_of(name, all));
        [name, WILDCARD]
            .into_iter()
            .filter_map(literal)
            .chain(prefixes)
    }

    fn pattern(&self, kind: AclResourceType, how: PatternType, name: &str) -> Option<&PatternAcls> {
        Some(self.by_pattern.get(&(kind, how))?.get(name)?)
    }

    pub(super) fn insert(&mut self, id: Uuid, acl: Acl) {
        self.remove(&id);
        let acl = Arc::new(acl);
        self.by_id.insert(id, acl.clone());
        let names = self.by_pattern.entry((acl.resource_type, acl.pattern_type));
        let pattern = names.or_default().entry(acl.resource_name.clone());
        let acls = &mut Arc::make_mut(pattern.or_default()).0;
        let entry = (acl, id);
        acls.insert(acls.partition_point(|other| *other < entry), entry);
    }

    /// Gives what had the id.
    pub(super) fn remove(&mut self, id: &Uuid) -> Option<Arc<Acl>> {
        let acl = self.by_id.remove(id)?;
        let key = (acl.resource_type, acl.pattern_type);
        let names = self.by_pattern.get_mut(&key)?;
        let acls = &mut Arc::make_mut(names.get_mut(&acl.resource_name)?).0;
        acls.remove(acls.binary_search(&(acl.clone(), *id)).ok()?);
        if acls.is_empty() {
            names.remove(&acl.resource_name);
        }
        if names.is_empty() {
            self.by_pattern.remove(&key);
        }
        Some(acl)
    }
}

/// The entries whose key is a prefix of `name`, the longest first. A prefix sorts before the name.
/// When the nearest key before it is no prefix, no prefix is longer than what the two share, and
/// the search jumps there. So the cost does not grow with the number of other prefixes.
fn prefixes_of<'a>(name: &'a str, all: &'a ByName) -> impl Iterator<Item = &'a PatternAcls> {
    let mut end = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let (key, acls) = all.range::<str, _>((Bound::Unbounded, end)).next_back()?;
            if name.starts_with(key.as_str()) {
                end = Bound::Excluded(key.as_str());
                return Some(&**acls);
            }
            let shared = name.chars().zip(key.chars()).take_while(|(a, b)| a == b);
            let bytes: usize = shared.map(|(letter, _)| letter.len_utf8()).sum();
            end = Bound::Included(&name[..bytes]);
        }
    })
}
