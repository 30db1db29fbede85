//! The item `acls`: whether applications are allowed here what they are allowed at the source.
//!
//! Kafka decides by the principal, its super users, the ACLs of the resource, and what it does with
//! a resource that has none. The item `configs` compares the rules that name the principal. The
//! source does not reveal every input.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::{IpAddr, Ipv4Addr};

use tarn_metadata::acl::{EVERYBODY, WILDCARD};
use tarn_metadata::{DesiredState, PatternAcls};
use tarn_mirror_model::config::acl_rules::{AclRules, Selection};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_source::seam::SourceError;
use tarn_security::Principal;
use tarn_security::acl::AclResourceType::{Cluster, Group, Topic, TransactionalId};
use tarn_security::acl::Operation::{
    All, Alter, ClusterAction, Create, Describe, DescribeConfigs, Read, Write,
};
use tarn_security::acl::{
    Acl, Authorizer, Operation, PatternType, Permission, Requester, Resource, Rights,
};
use tarn_wire::Str;

use super::facts::Facts;
use super::grants;
use super::report::Item::Acls;
use super::report::{Problem, Remedy, Report};

pub(super) const USER_PREFIX: &str = "User:";
/// Principals are shown to callers that may list ACLs and SCRAM users.
pub(super) const CLUSTER: &[Resource<'static>] = &[Resource::CLUSTER];
/// What applications do on the cluster. WRITE on a topic has the effect of `IDEMPOTENT_WRITE`.
const CLUSTER_OPERATIONS: [Operation; 3] = [Create, Describe, DescribeConfigs];

const CREATE_ACLS: &str = "Create the ACLs on this cluster. If a principal is not needed after a \
    failover, list it in mirror.check.ignore.names.";
const ENABLE_SYNC: &str = "Set mirror.acl.sync.enable=true, or create the ACLs on this cluster.";
const AWAIT_SYNC: &str = "Wait for the next metadata refresh, which copies the ACLs.";
const NOT_ALLOWED: Problem<'_> = Acls.fail(
    "Permissions that only the source grants:",
    CREATE_ACLS,
    Remedy::Decide,
);
const NOT_DENIED_SUMMARY: &str = "Operations that only the source denies:";
const NOT_DENIED: Problem<'_> = Acls.warn(NOT_DENIED_SUMMARY, CREATE_ACLS, Remedy::Decide);
const NEVER_DENIED: Problem<'_> = Acls.fail(NOT_DENIED_SUMMARY, CREATE_ACLS, Remedy::Decide);
const OPEN: Problem<'_> = Acls.fail(
    "Topics that every user can read only on this cluster:",
    "Restrict them with tarn acl. If a topic may be public, list it in \
     mirror.check.ignore.names.",
    Remedy::Decide,
);
const ONLY_DENIED_HERE: Problem<'_> = Acls.warn(
    "Operations that only this cluster denies:",
    "Delete those ACLs, unless they are intended.",
    Remedy::Decide,
);
const LOCKED: Problem<'_> = Acls.warn(
    "Topics, groups and transactional ids that only super users can use:",
    "Give their applications ACLs with tarn acl create. If no other user needs them, list them in \
     mirror.check.ignore.names.",
    Remedy::Decide,
);
const NO_AUTHORIZER_SUMMARY: &str =
    "The source restricts access, but this cluster has no authorizer";
const NEEDS_AUTHORIZER: Problem<'_> = Acls.fail(
    NO_AUTHORIZER_SUMMARY,
    "Set authorizer.class.name on every node. If every client may read the copies, set \
     mirror.acl.sync.enable=false.",
    Remedy::ConfigureBrokers,
);
const NO_AUTHORIZER: Problem<'_> = Acls.warn(
    NO_AUTHORIZER_SUMMARY,
    "Set authorizer.class.name on every node.",
    Remedy::ConfigureBrokers,
);

/// The mirrored topics that a topic ACL covers.
pub(super) fn covered<'a>(
    acl: &'a Acl,
    topics: &'a BTreeSet<Str>,
) -> impl Iterator<Item = &'a Str> {
    let first = match acl.resource_name == WILDCARD {
        true => Str::EMPTY,
        false => acl.resource_name.clone(),
    };
    let is_topic = acl.resource_type == Topic;
    let candidates = topics.range(first..);
    candidates.take_while(move |it| is_topic && acl.covers(it))
}

/// The permissions of `user` on this cluster. Denials are not audited.
fn rights_of(facts: &Facts, authorizer: &Authorizer, user: &str, host: &str) -> Rights {
    let requester = Requester {
        principal: Principal::user(user),
        host: host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        api: "CheckMirror",
    };
    authorizer.rights(requester, Some(facts.image.acls().clone()), |_| {})
}

/// The operations with which applications use a topic, a group or a transactional id.
fn uses(resource: Resource<'_>) -> &'static [Operation] {
    match resource.kind {
        Topic => &[Read, Write],
        Group => &[Read],
        _ => &[Write],
    }
}

/// Whether `rights` have the effect of `acl`. Of topics, only the mirrored ones count.
fn has_effect(acl: &Acl, rights: &Rights, topics: &BTreeSet<Str>) -> bool {
    let is_allowed = acl.permission == Permission::Allow;
    let named = |name| Resource::new(acl.resource_type, name);
    let name = acl.resource_name.as_str();
    let operations = match acl.operation {
        All => uses(named(name)),
        _ => std::slice::from_ref(&acl.operation),
    };
    operations.iter().all(|&operation| {
        if acl.resource_type == Topic {
            covered(acl, topics).all(|it| rights.may(operation, named(it)) == is_allowed)
        } else if is_allowed && acl.pattern_type == PatternType::Prefixed {
            rights.check_prefix(operation, named(name))
        } else {
            rights.may(operation, named(name)) == is_allowed
        }
    })
}

/// ALL on the cluster would let an application write the metadata log, so no remedy grants it.
fn narrowed(acl: &Acl) -> Vec<Acl> {
    let with = |operation| Acl {
        operation,
        ..acl.clone()
    };
    match (acl.resource_type, acl.operation) {
        (Cluster, All) => CLUSTER_OPERATIONS.map(with).into(),
        _ => vec![acl.clone()],
    }
}

/// What the ACL sync can do about a missing ACL.
enum AclSync {
    /// It is running with these rules, and has reported the ACLs that it does not copy.
    Running(AclRules, HashSet<Str>),
    /// The operator has yet to decide about it.
    Undecided,
    /// It copies nothing now.
    Inactive,
}

impl AclSync {
    fn of(facts: &Facts) -> AclSync {
        let mut members = facts.image.members_of(&facts.mirror);
        let is_copying = members.any(|(_, member)| member.desired == DesiredState::Mirroring);
        let has_topics = !facts.mirrored.is_empty();
        let is_failing = facts.survey.acls.error.is_some()
            || facts.notices.iter().any(|it| it.cause == Cause::AclSync);
        let uncopied = facts.notices.iter();
        let uncopied = uncopied.filter(|it| matches!(it.cause, Cause::Acl | Cause::AclRevocation));
        let uncopied = uncopied.map(|it| it.item.clone()).collect();
        match facts.config.acl_rules().map(|list| AclRules::new(&list)) {
            Some(Ok(rules)) if is_copying && !is_failing => Self::Running(rules, uncopied),
            None if facts.config.is_acl_sync_undecided() && has_topics => Self::Undecided,
            _ => Self::Inactive,
        }
    }

    /// The `problem` with the remedy of the sync, if the sync can copy `acl`.
    fn remedied(&self, problem: Problem<'static>, acl: &Acl) -> Option<Problem<'static>> {
        match self {
            Self::Running(rules, uncopied)
                if rules.select(acl) == Selection::Included
                    && !uncopied.contains(acl.to_string().as_str()) =>
            {
                Some(problem.advising(AWAIT_SYNC, Remedy::Wait))
            }
            Self::Undecided if acl.resource_type != Cluster => {
                Some(problem.advising(ENABLE_SYNC, Remedy::SyncAcls))
            }
            _ => None,
        }
    }
}

/// The principals of brokers, administrators and mirrors that can fence.
fn administrators(acls: &[Acl]) -> HashSet<&Str> {
    let is_administrative = |acl: &&Acl| {
        acl.resource_type == Cluster
            && acl.permission == Permission::Allow
            && matches!(acl.operation, Alter | ClusterAction)
    };
    let administrative = acls.iter().filter(is_administrative);
    administrative.map(|acl| &acl.principal).collect()
}

/// `users` says of each user whether its own ACLs allow it to use a mirrored topic.
pub(super) fn check(
    facts: &Facts,
    acls: &[Acl],
    users: &BTreeMap<&str, bool>,
    is_ignored: &dyn Fn(&str) -> bool,
    report: &mut Report,
) {
    let topics = &facts.mirrored;
    let administrators = administrators(acls);
    let has_topic = |user: &str| users.get(user) == Some(&true);
    let is_client = |user: &str| {
        user == WILDCARD || has_topic(user) || (has_topic(WILDCARD) && !is_ignored(user))
    };
    let is_needed = |acl: &Acl| {
        let is_about_use = match acl.resource_type {
            Topic => covered(acl, topics).next().is_some(),
            Group | TransactionalId => true,
            Cluster if administrators.contains(&acl.principal) => false,
            Cluster => acl.operation == All || CLUSTER_OPERATIONS.contains(&acl.operation),
            _ => false,
        };
        is_about_use && (acl.principal.strip_prefix(USER_PREFIX)).is_some_and(is_client)
    };
    let needed = Vec::from_iter(acls.iter().filter(|it| is_needed(it)));
    let authorizer = facts.node.as_ref().and_then(|it| it.authorizer());
    let summary = if authorizer.is_none() && facts.survey.lacks_authorizer {
        "Neither cluster restricts the mirrored topics"
    } else if needed.is_empty() {
        "The source has no ACLs of applications to compare"
    } else {
        "The ACLs of the mirrored topics' applications also apply on this cluster"
    };
    report.passing(Acls, summary);
    let Some(authorizer) = authorizer else {
        return no_authorizer(facts, &needed, report);
    };
    let here = facts.image.acls();
    let sync = AclSync::of(facts);
    let uncopied = needed.iter().filter(|it| here.ids_of(it).next().is_none());
    for acl in uncopied.flat_map(|acl| narrowed(acl)) {
        let user = acl.principal.strip_prefix(USER_PREFIX).unwrap_or_default();
        if has_effect(&acl, &rights_of(facts, authorizer, user, &acl.host), topics) {
            continue;
        }
        let problem = match acl.permission {
            Permission::Allow => NOT_ALLOWED,
            Permission::Deny if matches!(sync, AclSync::Undecided) => NEVER_DENIED,
            Permission::Deny => NOT_DENIED,
        };
        let created = problem.with(Remedy::CreateAcl(&acl));
        let problem = sync.remedied(problem, &acl).unwrap_or(created);
        report.add(problem, CLUSTER, &acl);
    }
    if facts.survey.acls.last().is_some() {
        let at_source = HashSet::<&Acl>::from_iter(acls);
        let denials = here.iter().filter(|it| it.1.permission == Permission::Deny);
        for (_, acl) in denials.filter(|it| is_needed(it.1) && !at_source.contains(it.1)) {
            report.add(ONLY_DENIED_HERE.with(Remedy::DeleteAcl(acl)), CLUSTER, acl);
        }
    }
    open(facts, authorizer, &sync, report);
    locked(facts, authorizer, &sync, report);
}

fn no_authorizer(facts: &Facts, needed: &[&Acl], report: &mut Report) {
    let problem = match facts.config.needs_authorizer() {
        true => NEEDS_AUTHORIZER,
        false => NO_AUTHORIZER,
    };
    if let Some(acl) = needed.first() {
        report.add(problem, CLUSTER, format_args!("The source has {acl}"));
    }
}

/// Finds the topics that only the source restricts. An operator who has switched the sync off has
/// chosen that.
fn open(facts: &Facts, authorizer: &Authorizer, sync: &AclSync, report: &mut Report) {
    if facts.config.acl_rules().is_none() && !facts.config.is_acl_sync_undecided() {
        return;
    }
    let everybody = rights_of(facts, authorizer, WILDCARD, WILDCARD);
    let is_public = |acl: &Acl| {
        acl.principal == EVERYBODY
            && acl.permission == Permission::Allow
            && matches!(acl.operation, Read | All)
    };
    for topic in facts.mirrored.iter().map(|it| Resource::topic(it)) {
        if !everybody.may(Read, topic) || facts.ignored.matches(topic.name) {
            continue;
        }
        let at_source = Vec::from_iter(grants::covering(facts, topic));
        if at_source.is_empty() || at_source.iter().any(|acl| is_public(acl)) {
            continue;
        }
        // A copy cannot close a topic that an ACL of this cluster opens.
        let problem = match facts.image.acls().covering(Topic, topic.name).next() {
            Some(_) => None,
            None => at_source.iter().find_map(|acl| sync.remedied(OPEN, acl)),
        };
        let text = format_args!("Only the source restricts {topic}");
        report.add(problem.unwrap_or(OPEN), &[Resource::CLUSTER, topic], text);
    }
}

/// Whether `user` is not among those that an ACL here has `granted` something, and cannot use the
/// mirrored topics without one either.
pub(super) fn permits_nothing(facts: &Facts, user: &str, granted: &HashSet<&str>) -> bool {
    let Some(authorizer) = facts.node.as_ref().and_then(|it| it.authorizer()) else {
        return false;
    };
    let rights = rights_of(facts, authorizer, user, WILDCARD);
    let may_use = |topic: &Str| {
        let topic = Resource::topic(topic);
        uses(topic).iter().all(|it| rights.may(*it, topic))
    };
    !granted.contains(user) && !facts.mirrored.iter().all(may_use)
}

/// The groups that read mirrored topics, and the source's transactional ids.
fn groups_and_ids<'a>(facts: &'a Facts, report: &mut Report) -> Vec<Resource<'a>> {
    let survey = &facts.survey;
    // The item has reported an error of the ACLs. Kafka lists no ids before 3.0.
    let is_new = |error: Option<&SourceError>| {
        survey.acls.error.is_none() && !matches!(error, Some(SourceError::Unsupported(_)))
    };
    if is_new(survey.groups.error.as_ref()) {
        survey.groups.for_item(report, Acls, facts.now_ms);
    }
    if is_new(survey.transactional_ids.error.as_ref()) {
        (survey.transactional_ids).for_item(report, Acls, facts.now_ms);
    }
    let groups = survey.groups.last().into_iter().flatten();
    let groups = groups.filter(|(_, topics)| !topics.is_disjoint(&facts.mirrored));
    let groups = groups.map(|(id, _)| Resource::group(id));
    let ids = survey.transactional_ids.last().into_iter().flatten();
    groups
        .chain(ids.map(|id| Resource::transactional_id(id)))
        .collect()
}

/// Finds what is in use without an ACL that could be compared. The source then has no authorizer,
/// or it has `allow.everyone.if.no.acl.found`, or the user is a super user there.
fn locked(facts: &Facts, authorizer: &Authorizer, sync: &AclSync, report: &mut Report) {
    let everybody = rights_of(facts, authorizer, WILDCARD, WILDCARD);
    let mut resources = Vec::from_iter(facts.mirrored.iter().map(|it| Resource::topic(it)));
    if !facts.mirrored.is_empty() {
        resources.extend(groups_and_ids(facts, report));
    }
    for resource in resources {
        let operations = uses(resource);
        let allows_use = |acl: &Acl| {
            acl.permission == Permission::Allow
                && (acl.operation == All || operations.contains(&acl.operation))
        };
        let here = facts.image.acls().covering(resource.kind, resource.name);
        let mut here = here.flat_map(PatternAcls::iter);
        if everybody.may(operations[0], resource)
            || here.any(|(_, acl)| allows_use(acl))
            || facts.ignored.matches(resource.name)
        {
            continue;
        }
        let mut at_source = grants::covering(facts, resource).peekable();
        if resource.kind != Topic && at_source.peek().is_some() {
            continue;
        }
        let mut granting = at_source.filter(|acl| allows_use(acl));
        let problem = granting.find_map(|acl| sync.remedied(LOCKED, acl));
        let text = format_args!("No ACL on this cluster allows the use of {resource}");
        let named = [Resource::CLUSTER, resource];
        report.add(problem.unwrap_or(LOCKED), &named, text);
    }
}
