//! The items about access after a failover: `credentials`, `acls` and `fences`.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use tarn_metadata::acl::WILDCARD;
use tarn_mirror_control::commands::fence::own_denials;
use tarn_mirror_model::promotion::fence::drop_fences;
use tarn_security::acl::{Acl, Permission};
use tarn_wire::Str;

use super::facts::Facts;
use super::fences;
use super::local::Logins;
use super::permissions::{self, CLUSTER, USER_PREFIX, covered};
use super::report::Item::{Acls, Credentials, Fences};
use super::report::{Problem, Remedy, Report};

const CREATE_USER: &str = "Credentials are not mirrored: create the users on this cluster, and \
    enable their mechanism on a listener. List those that are not needed in \
    mirror.check.ignore.names.";
const NO_CREDENTIALS: Problem<'_> = Credentials.fail(
    "Users of mirrored topics without credentials on this cluster:",
    CREATE_USER,
    Remedy::ConfigureBrokers,
);
const OTHER_NO_CREDENTIALS: Problem<'_> = Credentials.warn(
    "SCRAM users of the source without credentials on this cluster:",
    CREATE_USER,
    Remedy::ConfigureBrokers,
);
const NO_PERMISSIONS: Problem<'_> = Credentials.warn(
    "SCRAM users of the source without permissions on this cluster:",
    "A super user of the source needs no ACL there. Give it ACLs with tarn acl create, or add it \
     to super.users. List those that are not needed in mirror.check.ignore.names.",
    Remedy::Decide,
);

/// The users that the source's ACLs name, and whether each is allowed to use a mirrored topic.
fn users<'a>(acls: &'a [Acl], topics: &BTreeSet<Str>) -> BTreeMap<&'a str, bool> {
    let mut users = BTreeMap::new();
    for acl in acls.iter().filter(|it| it.permission == Permission::Allow) {
        if let Some(user) = acl.principal.strip_prefix(USER_PREFIX) {
            *users.entry(user).or_default() |= covered(acl, topics).next().is_some();
        }
    }
    users
}

/// The users that an ACL of this cluster allows something.
fn granted_users(facts: &Facts) -> HashSet<&str> {
    let here = facts.image.acls().iter().map(|(_, acl)| acl);
    let grants = here.filter(|acl| acl.permission == Permission::Allow);
    let users = grants.filter_map(|acl| acl.principal.strip_prefix(USER_PREFIX));
    users.collect()
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let own = facts.config.own_user(&facts.broker.settings);
    let is_ignored = |user: &str| {
        own.as_deref() == Some(user)
            || facts.ignored.matches(user)
            || facts.ignored.matches(&format!("{USER_PREFIX}{user}"))
    };
    // Each of the three items depends on the ACLs.
    let known = |item| facts.survey.acls.for_item(report, item, facts.now_ms);
    let [acls, ..] = [Credentials, Acls, Fences].map(known);
    let mut acls = acls.cloned().unwrap_or_default();
    fences::check(facts, acls.clone(), report);
    drop_fences(&mut acls, &own_denials(&facts.image, &facts.mirror));
    let mut users = users(&acls, &facts.mirrored);
    let ignored = users.iter_mut().filter(|it| is_ignored(it.0));
    ignored.for_each(|it| *it.1 = false);
    credentials(facts, &users, &is_ignored, report);
    permissions::check(facts, &acls, &users, &is_ignored, report);
}

fn credentials(
    facts: &Facts,
    users: &BTreeMap<&str, bool>,
    is_ignored: &dyn Fn(&str) -> bool,
    report: &mut Report,
) {
    report.passing(
        Credentials,
        "No known user of a mirrored topic lacks credentials",
    );
    let scram = &facts.survey.scram_users;
    let scram = match facts.survey.acls.error == scram.error {
        true => scram.last(),
        false => scram.for_item(report, Credentials, facts.now_ms),
    };
    let logins = facts.node.as_ref().map(|it| it.logins());
    let Logins {
        scram_mechanisms,
        plain_users,
        has_external,
    } = logins.unwrap_or_default();
    let usable = |user: &str| {
        let stored = facts.image.scram_users().of(user).map(|it| it.0);
        BTreeSet::from_iter(stored.filter(|it| scram_mechanisms.contains(it)))
    };
    let granted = granted_users(facts);
    for (user, mechanisms) in scram.into_iter().flatten() {
        let can_log_in = !usable(user).is_disjoint(mechanisms);
        let problem = match users.get(user.as_str()) {
            _ if is_ignored(user) => continue,
            None if can_log_in && permissions::permits_nothing(facts, user, &granted) => {
                let text = format_args!("User:{user} has no ACL, and is no super user here");
                report.add(NO_PERMISSIONS, CLUSTER, text);
                continue;
            }
            _ if can_log_in => continue,
            Some(true) => NO_CREDENTIALS,
            Some(false) => continue,
            None => OTHER_NO_CREDENTIALS,
        };
        let text = format_args!("User:{user} cannot use its SCRAM mechanism on this cluster");
        let remedy = if scram_mechanisms.is_disjoint(mechanisms) {
            Remedy::ConfigureBrokers
        } else {
            Remedy::CreateUser(user)
        };
        report.add(problem.with(remedy), CLUSTER, text);
    }
    for (&user, _) in users.iter().filter(|it| *it.1) {
        let is_settled = [WILDCARD, "ANONYMOUS"].contains(&user)
            || scram.is_some_and(|it| it.contains_key(user))
            || plain_users.contains(user)
            || !usable(user).is_empty();
        if !is_settled {
            let (problem, text) = match has_external {
                true => (
                    Credentials.note(),
                    "needs a certificate, a token or a ticket",
                ),
                false => (NO_CREDENTIALS, "cannot authenticate to this cluster"),
            };
            report.add(problem, CLUSTER, format_args!("User:{user} {text}"));
            let summary = "Some users need a certificate, token or ticket, which is not checked";
            report.passing(Credentials, summary);
        }
    }
}
