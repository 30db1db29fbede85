//! The item `applications`: software that keeps its position outside a consumer group.

use tarn_mirror_consistency::consistent::status::NoPoint;
use tarn_mirror_model::config::applications::{
    OFFSET_GAP, SCHEMA_TOPICS, SPARK_GROUPS, is_connect_offsets,
};
use tarn_mirror_model::config::patterns::{Patterns, escaped};
use tarn_security::acl::Resource;

use super::facts::Facts;
use super::report::Item::Applications;
use super::report::{Problem, Remedy, Report};

const UNSELECTED: Problem<'_> = Applications.warn(
    "Flink jobs that may have no checkpoint to restore after a failover:",
    "Add their transactional ids to mirror.transactions.two.phase.ids, and retain several \
     checkpoints. If the ids belong to another application, add their prefix to \
     mirror.check.ignore.names instead.",
    Remedy::CorrectMirror,
);
const NO_GAP: Problem<'_> = Applications.warn(
    "Applications that can skip new records after a failover:",
    "Set mirror.failover.offset.gap to more offsets than a partition can lose.",
    Remedy::SetOffsetGap,
);
/// No command resolves it, because only the operator knows the applications.
const UNDECIDED_GAP: Problem<'_> = Applications.warn(
    "The offset gap is not decided",
    "Set mirror.failover.offset.gap to 1000000 if an application stores its own offsets, as Flink, \
     Spark, Quix Streams and sinks that deduplicate by offset do. Otherwise set it to 0.",
    Remedy::Decide,
);
const NOT_REWOUND: Problem<'_> = Applications.warn(
    "Offsets topics whose source connectors can skip input after a failover:",
    "Resolve the item consistent-point. Otherwise rewind the connectors after the failover.",
    Remedy::Decide,
);

pub(super) fn check(facts: &Facts, report: &mut Report) {
    report.passing(Applications, "No recognized application needs a config");
    let has_gap = facts.config.offset_gap() > 0;
    let two_phase = Patterns::shared(&facts.config.two_phase_ids()).unwrap_or_default();
    let jobs = facts.sync_status.iter().flat_map(|it| it.flink_jobs.iter());
    let jobs = jobs.filter(|(job, _)| !facts.ignored.matches(job));
    let missing = jobs.clone().filter(|(_, id)| !two_phase.matches(id));
    let mut list = facts.config.two_phase_ids();
    list.extend(
        missing
            .clone()
            .map(|(job, _)| format!("{}-[0-9]+-[0-9]+", escaped(job))),
    );
    let mut unselected = UNSELECTED;
    if report.may_list(missing.map(|(_, id)| Resource::transactional_id(id))) {
        unselected.remedy = Remedy::SelectTwoPhase(&list);
    }
    for (job, id) in jobs {
        let named = &[Resource::transactional_id(id)];
        if two_phase.matches(id) {
            let text = format_args!("Flink job {job} needs a consistent failover");
            report.add(Applications.note(), named, text);
        } else {
            let text = format_args!(
                "Transactional ids {job}-SUBTASK-NUMBER have Flink's form. Without KIP-890, a \
                 restored job can repeat its last commits only if these ids are listed"
            );
            report.add(unselected, named, text);
        }
        if !has_gap {
            let text = format_args!("Flink job {job} stores its offsets in checkpoints");
            report.add(NO_GAP, named, text);
        }
    }
    let groups = facts.survey.groups.last().into_iter().flatten();
    for (group, topics) in groups.filter(|(group, _)| group.starts_with(SPARK_GROUPS)) {
        let is_affected = topics.iter().any(|it| facts.mirrored.contains(it));
        if is_affected && !has_gap && !facts.ignored.matches(group) {
            let text = format_args!("Group {group} is of a Spark query");
            report.add(NO_GAP, &[Resource::group(group)], text);
        }
        let mut inputs = topics
            .iter()
            .filter(|topic| facts.mirrored.contains(*topic));
        if has_gap && inputs.any(|topic| !facts.config.is_gap_immediate(topic)) {
            let text = format_args!(
                "Group {group} is of a Spark query. Add its topics to \
                 mirror.failover.offset.gap.immediate.topics"
            );
            report.add(Applications.note(), &[Resource::group(group)], text);
        }
    }
    undecided_gap(facts, report);
    topics(facts, report);
}

fn undecided_gap(facts: &Facts, report: &mut Report) {
    if !facts.mirrored.is_empty() && !facts.config.is_set(OFFSET_GAP) {
        let text = format_args!("{OFFSET_GAP} is not set, so a failover reuses lost offsets");
        report.add(UNDECIDED_GAP, &[], text);
    }
}

fn topics(facts: &Facts, report: &mut Report) {
    let offsets = Patterns::shared(&facts.config.connect_offsets_topics()).unwrap_or_default();
    let problem = match facts.sync_status.as_ref().map(|it| &it.point) {
        Some(Err(NoPoint::NotEstablished(_))) => {
            NOT_REWOUND.advising("Wait for the consistent point.", Remedy::Wait)
        }
        Some(Err(_)) => NOT_REWOUND,
        Some(Ok(_)) | None => Applications.note(),
    };
    for topic in &facts.mirrored {
        let named = &[Resource::topic(topic)];
        if is_connect_offsets(&facts.image, &facts.config, &offsets, topic) {
            let text = format_args!("Only a consistent failover moves {topic} back");
            report.add(problem, named, text);
        } else if SCHEMA_TOPICS.contains(&topic.as_str()) {
            let text = format_args!(
                "The registry of {topic} must skip ahead to new schema IDs after a failover"
            );
            report.add(Applications.note(), named, text);
        }
    }
}
