//! The report of `failback` as text.

use tarn_admin::{MirrorVerdict, Phase, some_of};
use tarn_copy_back::failback::{
    FailbackReport, GroupOutcome, GroupTranslation, PartitionFailback, RESTART_CLIENTS, StateItem,
    StateKind,
};
use tarn_mirror_model::words::count;

use super::table::{Layout, number};

const REPEATED_WORK: &str =
    "Work that the applications have repeated on Tarn is then on Kafka twice.\n";

/// What a failback would do.
pub(crate) fn plan(
    report: &FailbackReport,
    verdict: Option<&MirrorVerdict>,
    resumes: bool,
    layout: Layout,
) -> String {
    let mut text = unchanged(report) + &list("Finish resuming", &report.resuming);
    if report.topics.is_empty() {
        return text + &left_behind(report, layout);
    }
    text += &format!(
        "Copy up to {} of {} to Kafka at {} (cluster {}).\n",
        count(report.sum(PartitionFailback::remaining), "record"),
        count(report.topics.len(), "topic"),
        report.target,
        report.target_cluster_id.as_deref().unwrap_or("-")
    );
    let copied = report.sum(|row| row.copied_records);
    if copied > 0 {
        let records = count(copied, "record");
        text += &format!("Earlier runs have copied {records}, which the result will include.\n");
    }
    text += &list("Create topics or partitions on Kafka", &report.created);
    text += &list("New on Kafka, so the whole log is copied", &report.rebuilt);
    if resumes {
        text += "Then truncate the copied records on Tarn, and mirror the topics again.\n";
    }
    text += &list(
        "The copy cannot start until these groups have no members on Kafka",
        &report.active_on_kafka,
    );
    text += &kafka_only(report);
    let is_salvaged = verdict.is_some_and(|verdict| verdict.is_salvaged);
    if report.kafka_only_records() > 0 && !is_salvaged {
        text += "To save them, run tarn mirror salvage before mirroring resumes.\n";
    }
    text += "The copy ends once the applications on Tarn have stopped.\n";
    text += &("\n".to_owned() + &partitions(report, layout));
    text + &left_behind(report, layout) + "\n" + &layout.plan(&report.plan)
}

fn left_behind(report: &FailbackReport, layout: Layout) -> String {
    items("Left behind", &report.left_behind, layout)
}

/// Each kind has its own limit of lines, so that many of one do not hide another.
fn items(title: &str, items: &[StateItem], layout: Layout) -> String {
    let kinds = [
        (StateKind::Table, "Table"),
        (StateKind::Topic, "Topic"),
        (StateKind::Config, "Config of"),
        (StateKind::Acl, "ACL of"),
    ];
    let mut lines = String::new();
    for (kind, word) in kinds {
        let of_kind = items.iter().filter(|item| item.kind == kind);
        let line = |item: &StateItem| format!("{word} {}: {}", item.name, item.detail);
        lines += &layout.lines("  ", of_kind.map(line));
    }
    match lines.is_empty() {
        true => lines,
        false => format!("\n{title}:\n{lines}"),
    }
}

/// Whether the brief result of a failback has the figures of this phase.
pub(crate) fn is_in_brief_result(phase: &Phase) -> bool {
    matches!(
        phase,
        Phase::Copied { .. } | Phase::GroupsTranslated { .. } | Phase::Resumed { .. }
    )
}

/// What a failback has done.
pub(crate) fn result(report: &FailbackReport, mirror: &str, is_ok: bool, layout: Layout) -> String {
    let mut text = unchanged(report);
    if !report.topics.is_empty() {
        let verdict = match report.verified {
            true => "Copied and verified",
            false => "The failback is incomplete. So far it has copied",
        };
        text += &format!(
            "{verdict} {} of {} to Kafka at {}.\n",
            count(report.sum(|it| it.copied_records), "record"),
            count(report.topics.len(), "topic"),
            report.target
        );
        text += &match report.sum(|it| it.reconciled_keys) {
            0 => String::new(),
            1 => "Reconciled 1 key of a compacted topic.\n".into(),
            keys => format!("Reconciled {keys} keys of compacted topics.\n"),
        };
        text += &kafka_only(report);
        if report.kafka_only_records() > 0 {
            text += REPEATED_WORK;
        }
        text += &("\n".to_owned() + &partitions(report, layout));
    }
    if !report.groups.is_empty() {
        text += &format!("\n{}", groups(&report.groups, layout));
    }
    text += &layout.lines("Warning: ", report.warnings());
    if is_ok {
        text += &items("Differences that were removed", &report.changes, layout);
    }
    text += &left_behind(report, layout);
    if let Some(choice) = report.table_choice() {
        text += &format!("\n{choice}\n");
    }
    if report.verified {
        text += &format!("\n{}\n", report.stored_offsets());
        text += &format!("\n{RESTART_CLIENTS}\n");
    }
    if let Some(remedy) = report.skip_remedy() {
        text += &format!("\n{remedy}\n");
    }
    if report.resumed {
        text += "\n";
        for note in report.standby_notes() {
            text += &format!("{note}\n");
        }
        let topics = [report.resuming.as_slice(), &report.topics].concat();
        text += &list("Mirroring again", &topics);
    } else if is_ok && !report.topics.is_empty() {
        text += &format!("\n{}", report.next_steps(mirror));
    }
    text
}

fn list(title: &str, topics: &[String]) -> String {
    match topics {
        [] => String::new(),
        _ => format!("{title}: {}\n", topics.join(", ")),
    }
}

fn unchanged(report: &FailbackReport) -> String {
    list("Not failed over, so nothing to copy", &report.unchanged)
}

fn kafka_only(report: &FailbackReport) -> String {
    match report.kafka_only_records() {
        0 => String::new(),
        records => {
            let records = count(records, "record");
            let outlook = match report.limits.removals.is_empty() {
                true => "Retention or compaction can remove them, or may have done so already.",
                false => "The copy can make Kafka remove some, as the plan says.",
            };
            let unmirrored = report.unmirrored_partitions.iter();
            let names = unmirrored.map(|it| format!("{}-{}", it.topic, it.partition));
            match Vec::from_iter(names).as_slice() {
                [] => format!("Kafka has {records} that Tarn does not. {outlook}\n"),
                names => format!(
                    "Kafka has up to {records} that Tarn does not. {outlook}\nThat number includes \
                     each offset of the partitions that only Kafka has: {}\n",
                    some_of(names)
                ),
            }
        }
    }
}

fn partitions(report: &FailbackReport, layout: Layout) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "START",
        "END",
        "COPIED",
        "REMAINING",
        "KAFKA-OFFSETS",
        "KAFKA-ONLY",
    ];
    let range = |from: Option<i64>, to: Option<i64>| Some(format!("{}-{}", from?, to? - 1));
    let urgency = |it: &&PartitionFailback| (it.kafka_only_records, it.remaining());
    layout.ordered_table(heads, &report.partitions, urgency, |it| {
        let only = range(it.kafka_only_from, it.kafka_only_to);
        [
            it.topic.clone(),
            it.partition.to_string(),
            number(it.start_offset),
            number(it.end_offset),
            number(it.copied_records),
            number(it.remaining()),
            range(it.kafka_first_offset, it.kafka_end_offset).unwrap_or("-".into()),
            only.map_or("0".into(), |at| {
                format!("{} in {at}", it.kafka_only_records)
            }),
        ]
    })
}

fn groups(rows: &[GroupTranslation], layout: Layout) -> String {
    let heads = [
        "GROUP",
        "TOPIC",
        "PARTITION",
        "TARN-OFFSET",
        "KAFKA-OFFSET",
        "RESULT",
    ];
    let urgency = |it: &&GroupTranslation| {
        let is_done = matches!(
            it.outcome,
            GroupOutcome::Committed | GroupOutcome::Unchanged
        );
        let skips = it.passes_kafka_only || it.skipped_records > 0;
        (!is_done, skips, !it.exact)
    };
    layout.table(heads, rows, urgency, |it| {
        let result = match it.outcome {
            GroupOutcome::Committed => "committed",
            GroupOutcome::Unchanged => "unchanged",
            GroupOutcome::ActiveOnKafka => "not set: members on Kafka",
            GroupOutcome::ShareGroup => "not set: share group",
        };
        [
            it.group.clone(),
            it.topic.clone(),
            it.partition.to_string(),
            number(it.tarn_offset),
            number(it.kafka_offset),
            result.into(),
        ]
    })
}
