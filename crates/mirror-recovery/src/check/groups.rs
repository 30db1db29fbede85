//! The items about consumers and transactions: `groups`, `consistent-point` and `features`.

use tarn_metadata::{APPLICATION_FORMAT, FORMAT_LATEST, FORMAT_VERSION, TRANSACTION_VERSION};
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::words::subject;
use tarn_security::acl::Resource;

use super::facts::Facts;
use super::report::Item::{ConsistentPoint, Features, Groups};
use super::report::{Problem, Report, span};
use crate::consistent::status::NoPoint;
use crate::offsets::promotion::Risk;

/// How much longer than three intervals the last complete sync may be ago.
const SYNC_SLACK_MS: i64 = 30_000;

const SEE_STATUS: &str = "tarn mirror status --groups shows the offsets of each group.";
const NOT_SYNCED: Problem = Groups.fail("Groups that cannot be synced:", SEE_STATUS);
const DIFFERENT: Problem = Groups.warn("Groups whose offsets may differ:", SEE_STATUS);
const NOT_COMPARED: Problem = Groups.unknown(
    "The offsets of the two clusters cannot be compared",
    "Check again when the source and all brokers respond.",
);
const STALE: Problem = Groups.warn("The last complete sync is overdue", SEE_STATUS);
const NOT_INCLUDED: Problem = Groups.warn(
    "Groups that read mirrored topics but are not included:",
    "Add them to mirror.groups.include, or to mirror.groups.exclude if they need no offsets.",
);
const RELEASE: &str = "Let the topics that they wait for catch up, or name each group's output \
                       topics in mirror.groups.outputs.";
const HELD: Problem = Groups.warn("Groups whose offsets are held back:", RELEASE);
const HELD_LONG: Problem = Groups.fail("Groups held back for longer than the RPO limit:", RELEASE);
const NOT_TRACKED_YET: Problem = ConsistentPoint.unknown(
    "The state of transaction tracking is not known yet",
    "Check again after the next sync of group offsets.",
);
const NO_POINT: Problem = ConsistentPoint.fail(
    "The topics have transactions, but a consistent failover is not possible",
    "Resolve the cause. To accept that a failover can tear transactions, set \
     mirror.transactions.tracking.enable=false.",
);
const NOT_TRACKED: Problem = ConsistentPoint.warn(
    "The topics have transactions, and a failover can tear them",
    "Set mirror.transactions.tracking.enable=true.",
);
const OLD_POINT: Problem = ConsistentPoint.warn(
    "The consistent point is older than the RPO limit",
    "Let lagging or paused topics catch up, and end long transactions at the source.",
);
const HANGING: Problem = ConsistentPoint.warn(
    "Transactions that are open for longer than mirror.transactions.max.wait.ms or than the \
     source allows:",
    "A failover aborts them. To end them at the source, use kafka-transactions.sh find-hanging \
     and abort.",
);
const NOT_FINALIZED: Problem = Features.warn(
    "The upgrade of this cluster is not finalized",
    "Run tarn features upgrade.",
);
const NO_TRANSACTIONS: Problem = Features.fail(
    "The source uses transactions, which are disabled on this cluster",
    "Run tarn features upgrade --feature transaction.version=2.",
);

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
                    Risk::MayDiffer => DIFFERENT,
                    Risk::NotSynced => NOT_SYNCED,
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

/// An excluded group is the operator's choice; one that is not included may be an oversight.
fn unselected(facts: &Facts, report: &mut Report) {
    let (include, exclude) = facts.config.group_lists();
    let [include, exclude] = [include, exclude].map(|it| Patterns::shared(&it).unwrap_or_default());
    for (id, topics) in facts.survey.groups.last().into_iter().flatten() {
        let is_known = include.matches(id) || exclude.matches(id) || facts.ignored.matches(id);
        if !is_known && topics.iter().any(|it| facts.mirrored.contains(it)) {
            let text = format_args!("Group {id} does not match mirror.groups.include");
            report.add(NOT_INCLUDED, &[Resource::group(id)], text);
        }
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
        Err(reason) => {
            report.passing(ConsistentPoint, "The topics have no transactions");
            let problem = match reason {
                _ if !facts.has_transactions() => ConsistentPoint.note(),
                NoPoint::Disabled => NOT_TRACKED,
                _ => NO_POINT,
            };
            // These reasons can name any topic.
            let is_free_text = matches!(reason, NoPoint::NotEstablished(_) | NoPoint::Unproven(_));
            let named = Vec::from_iter(is_free_text.then_some(Resource::topic("*")));
            report.add(problem, &named, format!("No consistent point: {reason}"));
        }
    }
}

/// Disabled group protocols are among the notices.
pub(super) fn features(facts: &Facts, report: &mut Report) {
    let image = &facts.image;
    report.passing(Features, "The features in use at the source are enabled");
    if !image.allows_format(FORMAT_LATEST) {
        let level = image.feature(FORMAT_VERSION);
        let text = format!("{FORMAT_VERSION} is {level}; this release supports {FORMAT_LATEST}");
        // A strict check that passes at level 4 must still pass during an upgrade.
        let problem = match image.allows_format(APPLICATION_FORMAT) {
            true => Features.note(),
            false => NOT_FINALIZED,
        };
        report.add(problem, &[], text);
    }
    if image.feature(TRANSACTION_VERSION) > 0 {
        return;
    }
    let listed = &facts.survey.has_transactional_ids;
    if facts.has_transactions() {
        report.add(NO_TRANSACTIONS, &[], "Mirrored topics have transactions");
    } else if listed.for_item(report, Features, facts.now_ms) == Some(&true) {
        report.add(NO_TRANSACTIONS, &[], "The source has transactional ids");
    }
}
