//! Which changes of ACLs a mirror does not make, because this cluster decides about them. Pure.
//!
//! 1. The source changes nothing that the users of a failed-over topic depend on. Denying
//!    writes on the source, or deleting ACLs there, must not affect applications that have moved.
//! 2. The source adds no ACL that matters only to the users of topics that do not come from it, and
//!    it grants nothing on such a topic, not even by a prefix or a wildcard.
//! 3. If two clusters sync each other's ACLs, at most one of them copies each ACL. Otherwise the
//!    copy of a deleted ACL would bring it back.
//! 4. A grant waits for a withheld DENY that narrows it.
//! 5. A removal includes the equal copies that stopped or deleted mirrors have left behind. It is
//!    withheld if the users of such other topics depend on those.

use std::collections::{BTreeSet, HashSet};

use tarn_metadata::acl::{self, Acl, AclResourceType, EVERYBODY, Permission};
use tarn_metadata::{Acls, DesiredState, Image};
use tarn_mirror_model::config::{BrokerSettings, MirrorConfig, SOURCE_CLUSTER_ID};
use tarn_mirror_source::seam::SourceMirror;
use tarn_types::topics::is_internal;
use tarn_wire::{Str, Uuid};

use super::failback::ReverseRules;
use super::plan::{AclChange, copy_id};
use crate::commands::drill;
use crate::commands::omissions::moved_topics;

/// Once no topic is mirrored, nothing that happens at the source changes a permission.
pub(super) fn is_copying(image: &Image, mirror: &str) -> bool {
    let mut members = image.members_of(mirror).map(|(_, member)| member);
    members.any(|member| member.desired == DesiredState::Mirroring && !member.is_wanted())
}

/// The topics that have failed over from the source of `mirror`, through any mirror.
pub(super) fn moved_from_source(image: &Image, mirror: &str) -> BTreeSet<Str> {
    let source_of = |mirror: &str| image.mirror(mirror)?.get(SOURCE_CLUSTER_ID);
    let mirrors = image.mirrors().map(|(name, _)| name);
    let siblings = mirrors.filter(|name| source_of(name) == source_of(mirror));
    siblings
        .flat_map(|name| moved_topics(image, name))
        .collect()
}

/// The topics that are writable here, or that are copied from another source than that of `mirror`.
/// Its drills do not count, because they have the source's records.
fn other_topics(image: &Image, mirror: &str) -> BTreeSet<Str> {
    let source_of = |mirror: &str| image.mirror(mirror)?.get(SOURCE_CLUSTER_ID);
    let is_from_source = |topic: &Str| {
        image.membership(topic).is_some_and(|member| {
            member.desired != DesiredState::Stopped
                && source_of(&member.mirror) == source_of(mirror)
        })
    };
    let drills = BTreeSet::from_iter(drill::list(image, mirror).iter().map(|it| it.topic.id));
    let topics = image.topics().iter().filter(|it| !drills.contains(&it.id));
    let topics = topics.map(|topic| topic.name.clone());
    let others = topics.filter(|topic| !is_internal(topic) && !is_from_source(topic));
    others.collect()
}

/// The principal of `mirror` at its source. Its grants are copied even if they have wildcards, as
/// they usually do, because this cluster holds its credentials.
fn own_principal(image: &Image, settings: &BrokerSettings, mirror: &str) -> Option<String> {
    let user = MirrorConfig::of(image, mirror, settings).own_user(settings)?;
    Some(format!("User:{user}"))
}

fn is_topic_grant(acl: &Acl) -> bool {
    acl.resource_type == AclResourceType::Topic && acl.permission == Permission::Allow
}

/// The grants on topics that this cluster has only as copies from another source than that of
/// `mirror`, and that are not among the ACLs `at_source`. May block.
pub(super) fn foreign_grants(
    image: &Image,
    settings: &BrokerSettings,
    mirror: &str,
    at_source: &[Acl],
) -> Vec<Acl> {
    let source_of = |mirror: &str| image.mirror(mirror)?.get(SOURCE_CLUSTER_ID);
    let (here, at_source) = (image.acls(), HashSet::<&Acl>::from_iter(at_source));
    let mut grants = Vec::new();
    for (other, _) in image.mirrors() {
        let Some(source) = source_of(other).filter(|it| Some(*it) != source_of(mirror)) else {
            continue;
        };
        let own = own_principal(image, settings, other);
        let is_foreign = |(id, acl): &(Uuid, &Acl)| {
            is_topic_grant(acl)
                && own.as_deref() != Some(acl.principal.as_str())
                && !at_source.contains(*acl)
                && *id == copy_id(other, source, acl)
                && here.ids_of(acl).all(|id| acl::is_synced(&id))
        };
        grants.extend(here.iter().filter(is_foreign).map(|(_, acl)| acl.clone()));
    }
    grants
}

/// The clients of some topics.
struct Users<'a> {
    topics: &'a BTreeSet<Str>,
    /// `None` if a client needs no ACL.
    principals: Option<HashSet<Str>>,
}

impl Users<'_> {
    /// The ACL of a group or a transactional id matters only if its principal uses the topics.
    fn depend_on(&self, acl: &Acl) -> bool {
        use AclResourceType::{Group, TransactionalId};
        match (&self.principals, acl.resource_type) {
            (Some(principals), Group | TransactionalId) if acl.principal != EVERYBODY => {
                principals.contains(&acl.principal) || principals.contains(EVERYBODY)
            }
            _ => acl.concerns(self.topics),
        }
    }
}

/// The topics of a sync, by the cluster that decides about their ACLs.
pub(super) struct Scope<'a> {
    /// The ACLs of this cluster.
    here: &'a Acls,
    allows_without_acl: bool,
    /// The topics whose ACLs should follow the source.
    following: BTreeSet<Str>,
    /// See [`moved_from_source`].
    pub moved: BTreeSet<Str>,
    /// See [`other_topics`].
    others: BTreeSet<Str>,
    /// See [`own_principal`].
    own_principal: Option<String>,
    /// The name and the source of each mirror whose sync is running.
    running: Vec<(Str, Str)>,
    /// The topics that the source mirrors from this cluster, with their ACLs.
    reversed: BTreeSet<Str>,
    reverse_rules: ReverseRules,
}

impl<'a> Scope<'a> {
    /// `reverse`: the source's mirrors of this cluster. May block.
    pub(super) fn new(
        image: &'a Image,
        settings: &BrokerSettings,
        mirror: &str,
        following: BTreeSet<Str>,
        mut reverse: Vec<SourceMirror>,
    ) -> Scope<'a> {
        reverse.retain(|it| !it.acl_rules.is_empty() && !it.active_topics.is_empty());
        let running = image.mirrors().filter_map(|(name, _)| {
            let config = MirrorConfig::of(image, name, settings);
            let is_running = config.acl_rules().is_some() && is_copying(image, name);
            let source = config.source_cluster_id()?;
            (is_running || name == mirror).then(|| (name.clone(), source))
        });
        Scope {
            here: image.acls(),
            allows_without_acl: settings.allows_without_acl,
            following,
            moved: moved_from_source(image, mirror),
            others: other_topics(image, mirror),
            own_principal: own_principal(image, settings, mirror),
            running: running.collect(),
            reverse_rules: ReverseRules::new(&reverse),
            reversed: reverse
                .into_iter()
                .flat_map(|it| it.active_topics)
                .collect(),
        }
    }

    /// Takes the withheld changes out of `changes`. Returns those of them that leave the users of
    /// the following topics with other permissions than at the source.
    ///
    /// Guards M-96.
    pub(super) fn withhold(&self, changes: &mut Vec<AclChange>) -> Vec<AclChange> {
        let following = self.users(&self.following, changes);
        let reversed = self.users(&self.reversed, changes);
        let moved = self.users(&self.moved, &[]);
        let others = self.users(&self.others, &[]);
        let is_withheld = |change: &mut AclChange| {
            let acl = &change.acl;
            if !change.is_added {
                let is_left_behind = self.left_behind(acl).next().is_some();
                let is_needed = moved.depend_on(acl) || (is_left_behind && others.depend_on(acl));
                return is_needed && self.has_effect(change);
            }
            let is_foreign = !following.depend_on(acl);
            let is_own = self.own_principal.as_deref() == Some(acl.principal.as_str());
            let opens_topics = is_topic_grant(acl) && !is_own;
            moved.depend_on(acl)
                || ((is_foreign || opens_topics) && others.depend_on(acl))
                || (self.reverse_rules.include(acl) && (is_foreign || reversed.depend_on(acl)))
        };
        let mut withheld = Vec::from_iter(changes.extract_if(.., is_withheld));
        withheld.retain(|change| self.has_effect(change));
        let denials = withheld.iter().filter(|it| it.is_added && it.restricts());
        let denials = Vec::from_iter(denials.map(|it| it.acl.clone()));
        withheld.extend(changes.extract_if(.., |change| {
            !change.restricts()
                && self.has_effect(change)
                && denials.iter().any(|denial| overlap(denial, &change.acl))
        }));
        withheld.retain(|change| following.depend_on(&change.acl));
        for change in std::mem::take(changes) {
            if !change.is_added {
                let copies = self.left_behind(&change.acl);
                changes.extend(copies.map(|id| AclChange {
                    id,
                    ..change.clone()
                }));
            }
            changes.push(change);
        }
        withheld
    }

    /// The copies of `acl` that no running sync would remove.
    fn left_behind<'t>(&'t self, acl: &'t Acl) -> impl Iterator<Item = Uuid> {
        self.here.ids_of(acl).filter(move |id| {
            let mut running = self.running.iter();
            acl::is_synced(id) && running.all(|(name, source)| copy_id(name, source, acl) != *id)
        })
    }

    fn users<'t>(&self, topics: &'t BTreeSet<Str>, changes: &[AclChange]) -> Users<'t> {
        let known = self.here.iter().map(|(_, acl)| acl);
        let all = known.chain(changes.iter().map(|it| &it.acl));
        let grants = all.filter(|acl| is_topic_grant(acl) && acl.concerns(topics));
        let principals = grants.map(|acl| acl.principal.clone());
        Users {
            topics,
            principals: (!self.allows_without_acl).then(|| principals.collect()),
        }
    }

    /// A change has none if this cluster has the same ACL, and keeps it.
    fn has_effect(&self, change: &AclChange) -> bool {
        let mut ids = self.here.ids_of(&change.acl);
        !ids.any(|id| change.is_added || !acl::is_synced(&id))
    }
}

/// Whether both ACLs can apply to one client and one resource.
fn overlap(first: &Acl, second: &Acl) -> bool {
    first.resource_type == second.resource_type
        && first.shares_clients(second)
        && (first.covers(&second.resource_name) || second.covers(&first.resource_name))
}

#[cfg(test)]
mod tests {
    use tarn_metadata::acl::{Operation, PatternType};
    use tarn_metadata::{Record, ResourceType};
    use tarn_mirror_model::config::acl_rules::AclRules;
    use tarn_wire::messages::{ConfigRecord, MirrorMembershipRecord, TopicRecord};

    use super::super::plan::AclSync;
    use super::*;

    /// `allow USER topic NAME`. A name that ends with `+` is a prefix.
    fn parse(text: &str) -> Acl {
        let [permission, user, kind, name] = Vec::from_iter(text.split(' '))[..] else {
            panic!("{text}");
        };
        let (name, pattern_type) = match name.strip_suffix('+') {
            Some(prefix) => (prefix, PatternType::Prefixed),
            None => (name, PatternType::Literal),
        };
        Acl {
            resource_type: match kind {
                "topic" => AclResourceType::Topic,
                _ => AclResourceType::Group,
            },
            resource_name: Str::from(name.to_owned()),
            pattern_type,
            principal: Str::from(format!("User:{user}")),
            host: "*".into(),
            operation: Operation::Read,
            permission: match permission {
                "allow" => Permission::Allow,
                _ => Permission::Deny,
            },
        }
    }

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fate {
        Made,
        Ignored,
        Reported,
    }

    #[derive(Clone, Copy, PartialEq)]
    enum Setup {
        Moved,
        MovedAndOpen,
        TwoWay,
        /// The mirror through which `t-local` moved has been deleted.
        Deleted,
    }

    const COPIES: [&str; 8] = [
        "allow pilot topic t-local",
        "allow pilot group pilots",
        "allow guest topic t-mirrored",
        "allow guest group guests",
        "allow both topic t-+",
        "allow both group shared",
        "allow kept topic *",
        "deny other topic t-mirrored",
    ];

    /// Adds each of `edits` at the source, or deletes it there if it is one of [`COPIES`].
    fn fates(setup: Setup, edits: &[&str]) -> Vec<Fate> {
        let sync = AclSync {
            mirror: "m",
            source_cluster_id: "source",
            rules: &AclRules::new(&["*".to_owned()]).unwrap(),
        };
        let copies = BTreeSet::from(COPIES.map(parse));
        let mut records = Vec::from_iter(copies.iter().map(|acl| acl.to_record(sync.id(acl))));
        records.push(parse("allow kept topic *").to_record(Uuid::random()));
        if setup == Setup::Deleted {
            let left = |acl: &Acl| acl.to_record(copy_id("deleted", "source", acl));
            records.extend(copies.iter().map(left));
        }
        let (image, _) = Image::default().apply(&records, 20, 1).unwrap();
        let edits = Vec::from_iter(edits.iter().map(|text| parse(text)));
        let at_source = &copies ^ &BTreeSet::from_iter(edits.clone());
        let missed = copies.iter().map(|acl| sync.id(acl)).collect();
        let plan = sync.plan(image.acls().iter(), Vec::from_iter(at_source), &missed);
        let local_if = |holds: bool| BTreeSet::from_iter(holds.then(|| Str::from("t-local")));
        let is_two_way = setup == Setup::TwoWay;
        let reverse = is_two_way.then(|| SourceMirror {
            name: "back".into(),
            source_cluster_id: "here".into(),
            active_topics: vec!["t-local".into()],
            acl_rules: vec!["*".into()],
        });
        let scope = Scope {
            here: image.acls(),
            allows_without_acl: setup == Setup::MovedAndOpen,
            following: BTreeSet::from([Str::from("t-mirrored")]),
            moved: local_if(matches!(setup, Setup::Moved | Setup::MovedAndOpen)),
            others: local_if(true),
            own_principal: Some("User:mirror".into()),
            running: vec![("m".into(), "source".into())],
            reversed: local_if(is_two_way),
            reverse_rules: ReverseRules::new(reverse.as_slice()),
        };
        let mut changes = plan.changes;
        let reported = scope.withhold(&mut changes);
        let records = Vec::from_iter(changes.iter().filter_map(|it| it.record(&image)));
        let after = match records.is_empty() {
            true => image.clone(),
            false => image.apply(&records, 40, 1).unwrap().0,
        };
        let is_copied = |image: &Image, acl| image.acls().ids_of(acl).any(|id| acl::is_synced(&id));
        let fate = |acl| {
            if is_copied(&image, acl) != is_copied(&after, acl) {
                Fate::Made
            } else if reported.iter().any(|change| change.acl == *acl) {
                Fate::Reported
            } else {
                Fate::Ignored
            }
        };
        edits.iter().map(fate).collect()
    }

    #[test]
    fn only_what_the_users_of_a_local_topic_depend_on_is_withheld() {
        use Fate::{Ignored, Made, Reported};
        use Setup::{Deleted, Moved, MovedAndOpen, TwoWay};
        for (setup, edit, expected) in [
            (Moved, "allow guest topic t-mirrored", Made),
            (Moved, "allow guest group guests", Made),
            (Moved, "allow new topic t-mirrored", Made),
            (Moved, "allow new topic third", Made),
            (Moved, "deny guest topic t-mirrored", Made),
            (Moved, "allow kept topic *", Made),
            (Moved, "allow pilot topic t-local", Ignored),
            (Moved, "allow pilot group pilots", Ignored),
            (Moved, "deny * topic t-local", Ignored),
            (Moved, "allow both topic t-+", Reported),
            (Moved, "allow both group shared", Reported),
            (Moved, "deny guest topic *", Reported),
            (Moved, "deny * group guests", Reported),
            (MovedAndOpen, "allow guest topic t-mirrored", Made),
            (MovedAndOpen, "allow guest group pilots", Reported),
            (TwoWay, "allow new topic t-mirrored", Made),
            (TwoWay, "allow guest group new", Made),
            (TwoWay, "allow both topic t-+", Made),
            (TwoWay, "allow new topic t-local", Ignored),
            (TwoWay, "allow new topic third", Ignored),
            (TwoWay, "allow pilot group new", Ignored),
            (TwoWay, "allow both group new", Reported),
            (Deleted, "allow guest topic t-mirrored", Made),
            (Deleted, "allow guest group guests", Made),
            (Deleted, "allow new topic t-m+", Made),
            (Deleted, "allow new topic t-+", Reported),
            (Deleted, "allow new topic *", Reported),
            (Deleted, "allow mirror topic *", Made),
            (Deleted, "deny new topic *", Made),
            (Deleted, "allow pilot topic t-local", Ignored),
            (Deleted, "deny * topic t-local", Ignored),
            (Deleted, "allow both topic t-+", Reported),
        ] {
            assert_eq!(fates(setup, &[edit]), [expected], "{edit}");
        }
    }

    #[test]
    fn a_source_decides_only_about_the_topics_that_are_copied_from_it() {
        let mut records = Vec::new();
        for (index, mirror, source, desired) in [
            (1, "own", "a", DesiredState::Mirroring),
            (2, "sibling", "a", DesiredState::Paused),
            (3, "moved", "a", DesiredState::Stopped),
            (4, "foreign", "b", DesiredState::Paused),
        ] {
            let topic_id = Uuid([index; 16]);
            records.push(Record::from(ConfigRecord {
                resource_type: ResourceType::MIRROR.0,
                resource_name: mirror.into(),
                name: SOURCE_CLUSTER_ID.into(),
                value: Some(source.into()),
                ..Default::default()
            }));
            records.push(Record::from(TopicRecord {
                name: mirror.into(),
                topic_id,
                ..Default::default()
            }));
            records.push(Record::from(MirrorMembershipRecord {
                topic_id,
                topic_name: mirror.into(),
                mirror_name: Some(mirror.into()),
                desired_state: desired.code(),
                ..Default::default()
            }));
        }
        let (image, _) = Image::default().apply(&records, 20, 1).unwrap();
        let expected = BTreeSet::from(["foreign", "moved"].map(Str::from));
        assert_eq!(other_topics(&image, "own"), expected);
    }

    #[test]
    fn a_grant_waits_only_for_a_denial_that_narrows_it() {
        use Fate::{Ignored, Made, Reported};
        for (edits, expected) in [
            (
                ["deny new topic t-+", "allow * topic t-mirrored"],
                [Reported, Reported],
            ),
            (
                ["deny other topic *", "deny other topic t-mirrored"],
                [Reported, Reported],
            ),
            (
                ["deny new topic t-+", "allow guest topic t-mirrored"],
                [Reported, Made],
            ),
            (
                ["deny new topic t-+", "allow third topic t-mirrored"],
                [Reported, Made],
            ),
            (
                ["deny * topic t-local", "allow new topic t-mirrored"],
                [Ignored, Made],
            ),
        ] {
            assert_eq!(fates(Setup::Moved, &edits), expected, "{edits:?}");
        }
    }
}
