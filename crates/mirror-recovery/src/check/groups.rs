//! The items about consumers and transactions: `groups`, `consistent-point` and `features`.

use tarn_metadata::TRANSACTION_VERSION;
use tarn_mirror_consistency::consistent::status::NoPoint;
use tarn_mirror_consistency::offsets::promotion::Risk;
use tarn_mirror_model::config::patterns::{Patterns, escaped};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::allow;
use tarn_mirror_model::words::{span, subject};
use tarn_mirror_source::seam::SourceError;
use tarn_security::acl::{Operation, Resource};
use tarn_types::topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use super::facts::Facts;
use super::grants;
use super::report::Item::{ConsistentPoint, Features, Groups};
use super::report::{Problem, Remedy, Report};

/// How much longer than three intervals the last complete sync may be ago.
const SYNC_SLACK_MS: i64 = 30_000;
/// Maximum number of groups that one command includes.
const LISTED_MAX: usize = 100;

const SEE_DETAILS: &str = "Resolve the cause that tarn mirror check names for each group. tarn \
    mirror status --groups shows the offsets.";
const NOT_SYNCED: Problem<'_> = Groups.fail(
    "Groups that cannot be synced:",
    SEE_DETAILS,
    Remedy::ResolveError,
);
const DIFFERENT: Problem<'_> = Groups.warn(
    "Groups whose offsets may differ:",
    SEE_DETAILS,
    Remedy::ResolveError,
);
const NOT_COMPARED: Problem<'_> = Groups.unknown(
    "The offsets of the two clusters cannot be compared",
    "Check again when the source and all brokers respond.",
    Remedy::Wait,
);
const MAY_BE_HIDDEN: Problem<'_> = Groups.unknown(
    "The source may be hiding groups from the mirror",
    "Grant the mirror's principal DESCRIBE on the source cluster, or name the groups that need \
     their offsets in mirror.groups.include.",
    Remedy::ConfigureSource,
);
const STALE: Problem<'_> = Groups.warn(
    "The last complete sync is overdue",
    "tarn mirror history shows why the sync fails.",
    Remedy::ResolveError,
);
const NOT_INCLUDED: Problem<'_> = Groups.warn(
    "Groups that read mirrored topics but are not included:",
    "Add them to mirror.groups.include, or to mirror.groups.exclude if they need no offsets.",
    Remedy::CorrectMirror,
);
const RELEASE: &str = "Let the topics that they wait for catch up, or name each group's output \
                       topics in mirror.groups.outputs.";
const HELD: Problem<'_> = Groups.warn("Groups whose offsets are held back:", RELEASE, Remedy::Wait);
const HELD_LONG: Problem<'_> = Groups.fail(
    "Groups held back for longer than the RPO limit:",
    RELEASE,
    Remedy::Wait,
);
const NOT_TRACKED_YET: Problem<'_> = ConsistentPoint.unknown(
    "The state of transaction tracking is not known yet",
    "Check again after the next sync of group offsets.",
    Remedy::Wait,
);
const NO_POINT: Problem<'_> = ConsistentPoint.fail(
    "The topics need a consistent failover, which is not possible",
    "Resolve the cause. Until then, a failover is rejected unless it has --consistent=false. To \
     accept that a failover can tear transactions, set mirror.failover.consistent=false.",
    Remedy::ResolveError,
);
const CAN_TEAR: Problem<'_> = ConsistentPoint.warn(
    "The topics have transactions, and a failover can tear them",
    "Resolve the cause, and unset mirror.failover.consistent.",
    Remedy::ResolveError,
);
const NOT_TRACKED: Problem<'_> = ConsistentPoint.warn(
    "The topics have transactions, and a failover can tear them",
    "Set mirror.transactions.tracking.enable=true.",
    Remedy::TrackTransactions,
);
const OLD_POINT: Problem<'_> = ConsistentPoint.warn(
    "The consistent point is older than the RPO limit",
    "Let lagging or paused topics catch up, and end long transactions at the source.",
    Remedy::Wait,
);
const HANGING: Problem<'_> = ConsistentPoint.warn(
    "Transactions that are open for longer than mirror.transactions.max.wait.ms or than the \
     source allows:",
    "A failover aborts them. To end them at the source, restart their producers. If a producer is \
     gone, an administrator of the source must abort its transaction.",
    Remedy::StopProducers,
);
const NO_TRANSACTIONS: Problem<'_> = Features.fail(
    "The source uses transactions, which are disabled on this cluster",
    "Run tarn features upgrade --feature transaction.version=2.",
    Remedy::EnableFeature(TRANSACTION_VERSION, 2),
);

fn hidden() -> Problem<'static> {
    let rule = Cause::HiddenGroups.rule();
    Groups.fail(rule.summary, rule.advice, rule.remedy)
}

pub(super) fn groups(facts: &Facts, report: &mut Report) {
    let count = facts.group_stats.map_or(0, |it| it.groups);
    let groups = subject(count, "group", ["is", "are"]);
    report.passing(Groups, format!("{groups} synced"));
    match &facts.group_findings {
        Err(error) => report.add(NOT_COMPARED, &[], error),
        // The findings hide the names that the caller may not describe.
        Ok(findings) => {
            for finding in findings {
                let problem = match finding.risk {
                    Risk::None => Groups.note(),
                    Risk::Pending => DIFFERENT.advising("Wait for the next sync.", Remedy::Wait),
                    Risk::MayDiffer => DIFFERENT,
                    Risk::Held => HELD,
                    Risk::NotSynced => NOT_SYNCED,
                    Risk::Hidden => hidden(),
                };
                report.add(problem, &[], &finding.text);
            }
        }
    }
    if let Some(at_ms) = facts.group_stats.and_then(|it| it.last_complete_ms) {
        let interval = facts.config.group_sync_interval(&facts.broker.settings);
        let age_ms = (facts.now_ms - at_ms).max(0);
        let is_overdue = (age_ms - SYNC_SLACK_MS) / 3 > interval.as_millis() as i64;
        let problem = if is_overdue { STALE } else { Groups.note() };
        let text = format!("The last complete sync was {} ago", span(age_ms));
        report.add(problem, &[], text);
    }
    unlisted(facts, report);
    unselected(facts, report);
    let held = facts.sync_status.iter().flat_map(|it| &it.held_groups);
    for it in held.filter(|it| !facts.ignored.matches(&it.group)) {
        let (group, topic, held_ms) = (&it.group, &it.topic, it.held_for.as_millis() as i64);
        let is_long = held_ms > facts.settings.rpo_ms_max;
        let (held_for, reason) = (span(held_ms), &it.reason);
        report.add(
            if is_long { HELD_LONG } else { HELD },
            &[Resource::group(group), Resource::topic(topic)],
            format_args!("Group {group} has waited {held_for}: {reason}"),
        );
    }
}

/// Without DESCRIBE on the cluster, which the ACLs need too, Kafka lists only the groups that the
/// mirror may describe. A mirror that is meant to sync all groups then cannot know that it does.
fn unlisted(facts: &Facts, report: &mut Report) {
    let includes_all = facts.config.group_lists().0.iter().any(|it| it == ".*");
    if includes_all && matches!(facts.survey.acls.error, Some(SourceError::Denied(_))) {
        let own = report.principal();
        let acl = own.map(|own| allow(own, Operation::Describe, Resource::CLUSTER));
        let text = "A group that the mirror may not describe has no offsets after a failover";
        report.add(MAY_BE_HIDDEN.with(grants::remedy(acl.as_ref())), &[], text);
    }
}

/// An excluded group is the operator's choice; one that is not included may be an oversight.
fn unselected(facts: &Facts, report: &mut Report) {
    let (mut list, exclude) = facts.config.group_lists();
    let include = Patterns::shared(&list).unwrap_or_default();
    let exclude = Patterns::shared(&exclude).unwrap_or_default();
    let mut missing = Vec::new();
    for (id, topics) in facts.survey.groups.last().into_iter().flatten() {
        let is_known = include.matches(id) || exclude.matches(id) || facts.ignored.matches(id);
        if !is_known && topics.iter().any(|it| facts.mirrored.contains(it)) {
            missing.push(id);
        }
    }
    let listed = missing.iter().take(LISTED_MAX);
    list.extend(listed.clone().map(|id| escaped(id)));
    let mut problem = NOT_INCLUDED;
    if report.may_list(listed.map(|id| Resource::group(id))) {
        problem.remedy = Remedy::IncludeGroups(&list);
    }
    for id in missing {
        let text = format_args!("Group {id} does not match mirror.groups.include");
        report.add(problem, &[Resource::group(id)], text);
    }
}

pub(super) fn consistent_point(facts: &Facts, report: &mut Report) {
    let Some(status) = &facts.sync_status else {
        let text = "The mirror's coordinator has not reported it";
        return report.add(NOT_TRACKED_YET, &[], text);
    };
    for wait in &status.hanging {
        let (id, topic, partition) = (wait.producer_id, &wait.topic, wait.partition);
        let text = format_args!("Producer {id} has an open transaction in {topic}-{partition}");
        report.add(HANGING, &[Resource::topic(topic)], text);
    }
    match &status.point {
        Ok(age) => {
            let age_ms = age.as_millis() as i64;
            let text = format!("A consistent failover would go back {}", span(age_ms));
            if age_ms > facts.settings.rpo_ms_max {
                report.add(OLD_POINT, &[], &text);
                if let Some(wait) = &status.oldest_wait {
                    let named = [Resource::topic(&wait.topic)];
                    report.add(OLD_POINT, &named, format_args!("The cause is that {wait}"));
                }
            }
            report.set_value(ConsistentPoint, age_ms);
            report.passing(ConsistentPoint, text);
        }
        Err(reason) => no_point(facts, reason, report),
    }
}

fn no_point(facts: &Facts, reason: &NoPoint, report: &mut Report) {
    report.passing(ConsistentPoint, "No transaction was seen in the topics");
    let choice = facts.config.consistency_choice();
    let problem = match reason {
        _ if !facts.has_transactions() && !facts.has_connect_offsets() => ConsistentPoint.note(),
        _ if choice == Some(false) => CAN_TEAR,
        NoPoint::Disabled if choice.is_none() => NOT_TRACKED,
        _ => NO_POINT,
    };
    let remedy = match reason {
        NoPoint::Disabled => Remedy::TrackTransactions,
        NoPoint::Unreadable => Remedy::ConfigureSource,
        NoPoint::NotEstablished(_) => Remedy::Wait,
        NoPoint::Unproven(_) => Remedy::ResolveError,
    };
    // These reasons can name any topic.
    let is_free_text = matches!(reason, NoPoint::NotEstablished(_) | NoPoint::Unproven(_));
    let named = Vec::from_iter(is_free_text.then_some(Resource::topic("*")));
    if *reason == NoPoint::Unreadable {
        for topic in [TRANSACTION_STATE, CONSUMER_OFFSETS] {
            if let Some(acl) = grants::missing(
                facts,
                report.principal(),
                Operation::Read,
                Resource::topic(topic),
            ) {
                let text = format_args!("{} needs READ on {topic}", acl.principal);
                let grant = problem.with(Remedy::GrantAtSource(&acl));
                report.add(grant, &[Resource::CLUSTER], text);
            }
        }
    }
    report.add(
        problem.with(remedy),
        &named,
        format!("No consistent point: {reason}"),
    );
}

/// Disabled group protocols are among the notices.
pub(super) fn features(facts: &Facts, report: &mut Report) {
    let image = &facts.image;
    let summary = "Transactions and group protocols are enabled if the source uses them";
    report.passing(Features, summary);
    if image.feature(TRANSACTION_VERSION) > 0 {
        return;
    }
    let listed = &facts.survey.transactional_ids;
    if facts.has_transactions() {
        report.add(NO_TRANSACTIONS, &[], "Mirrored topics have transactions");
    } else if let Some(ids) = listed.for_item(report, Features, facts.now_ms)
        && !ids.is_empty()
    {
        report.add(NO_TRANSACTIONS, &[], "The source has transactional ids");
    }
}
