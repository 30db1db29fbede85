//! The reports of failover, promote, verify, drills and truncated records as text.

use tarn_admin::{
    DrillTopic, LateRange, Loss, PartitionLoss, Phase, PhaseReport, PlannedTruncation, Truncation,
    TruncationPreview, Verdict, VerifyReport, span, utc,
};
use tarn_mirror_model::lists;
use tarn_wire::messages::verify_mirror_response::VerifiedPartition;

use tarn_admin::layout::{Layout, number, table};

/// The row of each partition. It is empty without partitions.
pub(crate) fn loss_table(loss: &Loss, layout: Layout) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "STATE",
        "SOURCE-END",
        "LOCAL-END",
        "LOST",
        "LOST-TIME",
        "BLIND",
        "OPEN-TXNS",
        "GROUPS-AHEAD",
    ];
    let urgency = |it: &&PartitionLoss| (it.lost.is_none(), it.lost, it.open_transactions);
    match loss.partitions().next() {
        None => String::new(),
        Some(_) => layout.table(heads, loss.partitions(), urgency, |it| loss_cells(it)),
    }
}

/// A report of the history.
pub(crate) fn loss(loss: &Loss, layout: Layout) -> String {
    let rows = loss_table(loss, layout);
    let totals = layout.lines("", loss.summary()) + &layout.lines("", &loss.notes);
    // A summary keeps every harm, because a repeated failover cannot report all of them again.
    let (harms, others) = loss.warning_lines();
    let warnings = Layout::Full.lines("Warning: ", harms) + &layout.lines("Warning: ", others);
    format!("{totals}{warnings}\n{rows}")
}

fn loss_cells(it: &PartitionLoss) -> [String; 10] {
    let at_least = if it.lost.is_none() || it.exact {
        ""
    } else {
        ">="
    };
    let mut groups = number(it.groups_ahead);
    if !it.groups.is_empty() {
        groups += &format!(": {}", it.groups.join(", "));
    }
    [
        it.topic.clone(),
        it.partition.to_string(),
        it.state.map_or("-".into(), |state| state.to_string()),
        number(it.source_end),
        number(it.local_end),
        format!("{at_least}{}", number(it.lost)),
        span(it.lost_ms.unwrap_or(-1)),
        span(it.blind_ms.unwrap_or(-1)),
        number(it.open_transactions),
        groups,
    ]
}

/// The lines of a phase. A summary omits those of a promote before its fence, and those whose
/// figures are in the result of a failback.
pub(crate) fn phase(report: &PhaseReport, layout: Layout) -> String {
    let name = format!("{}:", report.phase);
    let line = format!("{name:<9} {} ({})\n", report.text, span(report.elapsed_ms));
    match &report.figures {
        Phase::Begin { .. }
        | Phase::CatchUp { .. }
        | Phase::Copied { .. }
        | Phase::GroupsTranslated { .. }
        | Phase::Resumed { .. }
            if layout == Layout::Summary =>
        {
            String::new()
        }
        Phase::Verify { late, .. } if !late.is_empty() => line + &late_ranges(late, layout),
        _ => line,
    }
}

/// The offsets that were written at the source after a promote.
fn late_ranges(late: &[LateRange], layout: Layout) -> String {
    let length = |it: &LateRange| it.last - it.first + 1;
    let amounts = lists::by_topic(late.iter().map(|it| (it.topic.as_str(), length(it))));
    let total = format!("Records and transaction markers that only the source has: {amounts}.");
    if layout == Layout::Summary {
        return total + " For their offsets, run the command again with --full.\n";
    }
    let rows = late.iter().map(|it| {
        [
            it.topic.clone(),
            it.partition.to_string(),
            number(it.first),
            number(it.last),
        ]
    });
    total + "\n" + &table(["TOPIC", "PARTITION", "FIRST", "LAST"], rows)
}

pub(crate) fn verify(report: &VerifyReport, layout: Layout) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "FROM",
        "TO",
        "SOURCE-END",
        "BATCHES",
        "BYTES",
        "RESULT",
    ];
    let verdict = |it: &&VerifiedPartition| Verdict::of(std::slice::from_ref(it));
    let rows = layout.table(heads, &report.partitions, verdict, |it| {
        [
            it.topic.to_string(),
            number(i64::from(it.partition_index)),
            number(it.start_offset),
            number(it.next_offset),
            number(it.source_end_offset),
            number(it.batches),
            number(it.bytes),
            verdict(it).to_string(),
        ]
    });
    verify_summary(report, &rows)
}

/// The totals of a verification, together with its `details`.
pub(crate) fn verify_summary(report: &VerifyReport, details: &str) -> String {
    let totals = format!(
        "Compared in {}: {}\n",
        span(report.elapsed_ms),
        report.totals()
    );
    format!("{totals}\n{details}")
}

pub(crate) fn drills(topics: &[DrillTopic], layout: Layout) -> String {
    let heads = ["PREFIX", "TOPIC", "PARTITIONS", "CREATED"];
    layout.table(
        heads,
        topics,
        |_| (),
        |it| {
            [
                it.prefix.clone(),
                it.topic.clone(),
                it.partitions.to_string(),
                utc(it.created_ms),
            ]
        },
    )
}

pub(crate) fn truncations(list: &[Truncation], layout: Layout) -> String {
    let heads = [
        "ID",
        "MIRROR",
        "TOPIC",
        "PARTITION",
        "OFFSETS",
        "RECORDS",
        "ABORTED",
        "OPEN",
        "MARKERS",
        "BYTES",
        "BROKERS",
        "TIME",
    ];
    layout.table(
        heads,
        list,
        |it| it.records,
        |it| {
            [
                it.id.clone(),
                it.mirror.clone(),
                it.topic.clone(),
                it.partition.to_string(),
                format!("{}-{}", it.first_offset, it.end_offset - 1),
                it.records.to_string(),
                it.aborted_records.to_string(),
                it.open_records.to_string(),
                it.markers.to_string(),
                it.bytes.to_string(),
                Vec::from_iter(it.brokers.iter().map(i32::to_string)).join(","),
                utc(it.time_ms) + if it.salvaged { " (salvaged)" } else { "" },
            ]
        },
    )
}

pub(crate) fn truncation_preview(preview: &TruncationPreview, layout: Layout) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "LOG-END",
        "TRUNCATE-TO",
        "RECORDS",
        "MARKERS",
        "BYTES",
    ];
    let urgency = |it: &&PlannedTruncation| (it.records.is_none(), it.records);
    layout.table(heads, &preview.partitions, urgency, |it| {
        [
            it.topic.clone(),
            it.partition.to_string(),
            number(it.end_offset),
            number(it.first_offset),
            number(it.records),
            number(it.markers),
            number(it.bytes),
        ]
    })
}
