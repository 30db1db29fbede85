//! The status of a mirror and the offsets of its consumer groups as text.

mod screen;

use std::cmp::Reverse;

use indicatif::DecimalBytes;
use tarn_admin::{
    Diagnosis, GroupOffset, GroupOffsets, Lag, MirrorGroups, MirrorState, MirrorStatus,
    StateCounts, Throughput, TopicStatus, span,
};
use tarn_mirror_model::lists::names;
use tarn_mirror_model::words::count;

use tarn_admin::layout::{Layout, number, or_dash, table};

use self::screen::Screen;

/// A lag that is unknown is never shown as a plain number.
fn lag_records(lag: &Lag) -> String {
    match (lag.records, lag.records_at_least) {
        (None, at_least @ 1..) => format!(">={at_least}"),
        (records, _) => number(records),
    }
}

fn lag_time(lag: &Lag) -> String {
    span(lag.ms.unwrap_or(-1))
}

/// Such as `3 MIRRORING, 1 FAILED`.
fn states(counts: &StateCounts) -> String {
    let each = counts
        .0
        .iter()
        .map(|(state, count)| format!("{count} {state}"));
    Vec::from_iter(each).join(", ")
}

fn total_lag(mirror: &MirrorStatus) -> String {
    let lag = &mirror.lag;
    let mut text = match (lag.records, lag.records_at_least) {
        _ if mirror.states.0.keys().all(|it| *it == MirrorState::Stopped) => "-".into(),
        (Some(records), _) => format!("{}, {}", count(records, "offset"), lag_time(lag)),
        (None, 0) => "unknown".into(),
        (None, records) => format!("unknown, at least {}", count(records, "offset")),
    };
    if let throttled @ 1.. = lag.throttled_partitions {
        text += &format!(" ({} throttled)", count(throttled, "partition"));
    }
    text
}

/// One line for each of the rate, the trend and the limit that is known.
fn throughput(it: &Throughput) -> String {
    let offsets = it.records_per_second.zip(it.source_records_per_second);
    let rates = it.bytes_per_second.map(DecimalBytes).zip(offsets);
    let rate = rates.map(|(bytes, (copied, produced))| {
        format!("Rate:       {bytes}/s, {copied} offsets/s; the source receives {produced}\n")
    });
    let trend = it.trend_text().map(|text| format!("Trend:      {text}\n"));
    let limit = it.limit_text().map(|text| format!("Limited by: {text}\n"));
    [rate, trend, limit].into_iter().flatten().collect()
}

fn totals(mirror: &MirrorStatus) -> String {
    let verdict = &mirror.verdict;
    let health = match mirror.problems.len() {
        0 if verdict.diagnosis == Diagnosis::NoQuorum => "no controller quorum".into(),
        0 if mirror.topics.is_empty() => "no topics".into(),
        0 if mirror.states.0.keys().all(|it| *it == MirrorState::Stopped) => "failed over".into(),
        0 if !verdict.failing_items.is_empty() => "not ready".into(),
        0 => "healthy".into(),
        problems => count(problems, "problem"),
    };
    let mut text = format!(
        "Mirror {}: {health}\nSource:     {}\nTopics:     {}\nPartitions: {}\nLag:        {}\n",
        mirror.mirror,
        or_dash(&mirror.source_bootstrap),
        mirror.topics.len(),
        or_dash(&states(&mirror.states)),
        total_lag(mirror),
    );
    if mirror.lag.records_at_least > 0 {
        text += &throughput(&mirror.throughput);
    }
    text
}

/// One line for each cause: the first notice, and the subjects of the others.
fn notices_by_cause(mirror: &MirrorStatus) -> Vec<String> {
    let mut shown = Vec::from_iter(mirror.notices.iter().filter(|it| !it.is_routine()));
    shown.sort_by_key(|it| (!it.notice.cause.rule().asks_for_action(), it.notice.cause));
    let causes = shown.chunk_by(|a, b| a.notice.cause == b.notice.cause);
    let lines = causes.map(|alike| match &alike[1..] {
        [] => alike[0].to_string(),
        others => {
            let others = names(others.iter().map(|it| it.notice.item.as_str()));
            format!("{} (also {others})", alike[0])
        }
    });
    lines.collect()
}

pub(crate) fn status(mirror: &MirrorStatus, layout: Layout) -> String {
    if layout == Layout::Summary {
        let screen = Screen {
            verdict: &mirror.verdict,
            totals: totals(mirror),
            problems: mirror.problems.clone(),
            remedies: mirror.remedies.iter().map(ToString::to_string).collect(),
            notices: notices_by_cause(mirror),
            table: topics(mirror),
        };
        return screen.render();
    }
    let mut text = format!("{}\n{}", mirror.verdict, totals(mirror));
    for (title, lines) in [
        ("Problems", layout.lines("  ", &mirror.problem_details)),
        ("Remedies", layout.lines("  ", &mirror.remedies)),
        ("Notices", layout.lines("  ", &mirror.notices)),
    ] {
        if !lines.is_empty() {
            text += &format!("\n{title}:\n{lines}");
        }
    }
    match mirror.topics.is_empty() {
        true => text,
        false => format!("{text}\n{}", partitions(mirror)),
    }
}

/// The table of all topics, the most urgent first.
fn topics(mirror: &MirrorStatus) -> String {
    let urgency = |it: &&TopicStatus| {
        let has = |state| it.states.0.contains_key(&state);
        let mut states = it.states.0.keys();
        let is_unsettled =
            states.any(|it| !matches!(it, MirrorState::Mirroring | MirrorState::Stopped));
        (
            has(MirrorState::Failed),
            is_unsettled,
            it.lag.records_at_least,
        )
    };
    let heads = ["TOPIC", "PARTITIONS", "STATE", "LAG", "LAG-TIME"];
    let mut topics = Vec::from_iter(&mirror.topics);
    topics.sort_by_key(|it| Reverse(urgency(it)));
    let rows = topics.into_iter().map(|it| {
        let state = match Vec::from_iter(it.states.0.keys())[..] {
            [only] => only.to_string(),
            _ => states(&it.states),
        };
        let count = it.partitions.len().to_string();
        [
            it.topic.clone(),
            count,
            state,
            lag_records(&it.lag),
            lag_time(&it.lag),
        ]
    });
    table(heads, rows)
}

fn partitions(mirror: &MirrorStatus) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "STATE",
        "SOURCE-OFFSET",
        "DESTINATION-OFFSET",
        "LAG",
        "LAG-TIME",
    ];
    let rows = mirror.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            [
                topic.topic.clone(),
                it.partition.to_string(),
                it.state.to_string(),
                number(it.source_offset),
                number(it.destination_offset),
                lag_records(&it.lag),
                lag_time(&it.lag),
            ]
        })
    });
    table(heads, rows)
}

pub(crate) fn groups(mirrors: &[MirrorGroups], layout: Layout) -> String {
    let heads = [
        "MIRROR",
        "GROUP",
        "TOPIC",
        "PARTITION",
        "SOURCE-OFFSET",
        "DESTINATION-OFFSET",
        "HELD-BACK-BY",
        "SKIPPED-BECAUSE",
    ];
    let unknown = [GroupOffset {
        topic: "-".into(),
        partition: -1,
        ..Default::default()
    }];
    let mut rows: Vec<(&str, &GroupOffsets, &GroupOffset, Option<&String>)> = Vec::new();
    for mirror in mirrors {
        for group in &mirror.groups {
            let offsets = if group.offsets.is_empty() {
                &unknown[..]
            } else {
                &group.offsets
            };
            rows.extend(offsets.iter().map(|it| {
                let skipped = group
                    .skipped_because
                    .as_ref()
                    .or(it.skipped_because.as_ref());
                (mirror.mirror.as_str(), group, it, skipped)
            }));
        }
    }
    let skipped = rows.iter().filter(|row| row.3.is_some()).count();
    let groups: usize = mirrors.iter().map(|it| it.groups.len()).sum();
    let (groups, offsets) = (count(groups, "group"), count(rows.len(), "offset"));
    let totals = format!("{groups}, {offsets}, {skipped} not synced\n");
    let table = layout.table(
        heads,
        rows,
        |row| (row.3.is_some(), row.2.held_back_by),
        |&(mirror, group, it, skipped)| {
            [
                mirror.into(),
                group.group.clone(),
                it.topic.clone(),
                number(i64::from(it.partition)),
                number(it.source_offset) + if it.last_known { "*" } else { "" },
                number(it.offset),
                number(it.held_back_by),
                skipped.map_or("-".into(), String::clone),
            ]
        },
    );
    format!("{totals}\n{table}")
}

/// Why offsets may be missing or old, for standard error.
pub(crate) fn group_notes(mirror: &MirrorGroups) -> String {
    let mut notes = Vec::from_iter(mirror.problems.iter().map(String::as_str));
    let mut offsets = mirror.groups.iter().flat_map(|group| &group.offsets);
    if offsets.any(|offset| offset.last_known) {
        notes.push(
            "offsets marked * are from the last sync, because the source did not return them",
        );
    }
    if mirror.groups.is_empty() && notes.is_empty() {
        notes.push(
            "no group has offsets for its topics. If one is missing, check mirror.groups.include, \
             and DESCRIBE permission on the group for the mirror (at the source) and for you",
        );
    }
    Layout::Full.lines(&format!("Mirror {}: ", mirror.mirror), notes)
}

#[cfg(test)]
mod tests {
    use tarn_admin::{MirrorRow, MirrorVerdict, PartitionRow};
    use tarn_mirror_model::limit::CopyLimit;
    use tarn_mirror_model::rate::RecentCopy;

    use super::*;

    #[test]
    fn a_backlog_shows_its_rate_trend_and_limit() {
        let mut row = PartitionRow::unknown("m", "t", 0);
        row.lag = 900_000;
        row.tarn.limit = Some(CopyLimit::SourceQuota);
        row.tarn.recent = Some(RecentCopy {
            ms: 2_000,
            bytes: 50_000_000,
            offsets: 50_000,
            source_offsets: 30_000,
        });
        assert_eq!(
            throughput(&Throughput::of(&[row])),
            "Rate:       25.00 MB/s, 25000 offsets/s; the source receives 15000\n\
             Trend:      the lag is shrinking, about 1m30s to catch up\n\
             Limited by: a client quota at the source\n"
        );
    }

    #[test]
    fn a_mirror_whose_last_check_has_failed_is_not_called_healthy() {
        let rows = [PartitionRow {
            state: MirrorState::Mirroring,
            lag: 0,
            ..PartitionRow::unknown("m", "t", 0)
        }];
        let mut verdict = MirrorVerdict::new("m", &rows, &[], "d:1");
        verdict.failing_items.push("acls".into());
        let mirror = MirrorStatus::new(MirrorRow::default(), verdict, &rows, Vec::new());
        let text = status(&mirror, Layout::Summary);
        assert!(text.contains(": not ready\n"), "{text}");
    }

    #[test]
    fn one_failure_among_500_topics_is_on_the_first_screen() {
        let row = |index| PartitionRow {
            state: MirrorState::Mirroring,
            lag: 0,
            lag_ms: 0,
            ..PartitionRow::unknown("m", &format!("t{index:03}"), 0)
        };
        let mut rows = Vec::from_iter((0..500).map(row));
        let render = |rows: &[PartitionRow], layout| {
            let mirror = MirrorRow {
                mirror: "m".into(),
                topics: 500,
                source_cluster_id: String::new(),
                source_bootstrap: "s:1".into(),
            };
            let verdict = MirrorVerdict::new("m", rows, &[], "d:1");
            status(
                &MirrorStatus::new(mirror, verdict, rows, Vec::new()),
                layout,
            )
        };
        assert!(render(&rows, Layout::Summary).contains("\n\nMirror m: healthy\n"));
        (rows[499].state, rows[499].lag) = (MirrorState::Failed, -1);
        rows[499].error_message = Some("boom".into());
        let text = render(&rows, Layout::Summary);
        let lines = Vec::from_iter(text.lines());
        assert_eq!(lines[0], "Mirror m is not copying 1 of 500 partitions.");
        assert_eq!(lines[4], "Mirror m: 1 problem");
        assert_eq!(
            lines[7..9],
            ["Partitions: 499 MIRRORING, 1 FAILED", "Lag:        unknown"]
        );
        assert_eq!(lines[11], "  t499-0: FAILED: boom");
        assert!(lines[17].starts_with("t499") && lines.len() <= 24, "{text}");
        assert!(render(&rows, Layout::Full).lines().count() > 500);
    }
}
