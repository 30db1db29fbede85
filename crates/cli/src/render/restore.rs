//! An archive and the plan of a restore as text.

use indicatif::DecimalBytes;
use tarn_admin::{Archive, RestorePlan, point_time, span};
use tarn_mirror_model::words::count;

use tarn_admin::layout::{Layout, number};

const DAY_MS: i64 = 86_400_000;

fn size(bytes: i64) -> String {
    DecimalBytes(bytes.unsigned_abs()).to_string()
}

fn time(ms: Option<i64>) -> String {
    ms.map_or("-".into(), point_time)
}

fn points_line(it: &Archive) -> String {
    let (mirror, points) = (&it.mirror, count(it.points_ms.len(), "restore point"));
    let from = it
        .from
        .as_ref()
        .map(|name| format!(" in the archive {name}"));
    match it.points_ms.first().zip(it.points_ms.last()) {
        Some((first, last)) => format!(
            "Mirror {mirror} has {points}{}, from {} to {}",
            from.unwrap_or_default(),
            point_time(*first),
            point_time(*last)
        ),
        None => format!("Mirror {mirror} has no restore points"),
    }
}

pub(crate) fn archive(it: &Archive, layout: Layout) -> String {
    let mut lines = vec![points_line(it)];
    lines.extend(it.from.is_none().then(|| match it.retention_ms {
        0 => "No points are being taken, because mirror.archive.retention.ms is 0".into(),
        ms if ms % DAY_MS == 0 => format!("Retention: {}", count(ms / DAY_MS, "day")),
        ms => format!("Retention: {}", span(ms)),
    }));
    lines.extend(it.brokers.iter().map(|it| {
        let discarded = it.discarded_ms.map(|ms| {
            format!(
                "; at its bound, it discarded what was removed before {}",
                point_time(ms)
            )
        });
        format!(
            "Broker {}: {}{}",
            it.broker,
            size(it.bytes),
            discarded.unwrap_or_default()
        )
    }));
    lines.extend(it.bucket.iter().map(|it| {
        let bytes = it.bytes.map(|bytes| format!("{}, ", size(bytes)));
        let newest = it
            .newest_point_ms
            .map(|ms| format!("newest point {}", point_time(ms)));
        let newest = newest.unwrap_or_else(|| "no point found".into());
        format!("Bucket {}: {}{newest}", it.url, bytes.unwrap_or_default())
    }));
    let summary = lines.join("\n") + "\n";
    if it.topics.is_empty() {
        return summary;
    }
    let heads = [
        "TOPIC",
        "TOPIC-ID",
        "PARTITIONS",
        "FIRST-POINT",
        "LAST-POINT",
    ];
    let rows = layout.ordered_table(
        heads,
        &it.topics,
        |it| std::cmp::Reverse(it.last_ms),
        |it| {
            [
                it.topic.clone(),
                it.topic_id.clone(),
                it.partitions.to_string(),
                time(it.first_ms),
                time(it.last_ms),
            ]
        },
    );
    format!("{summary}\n{rows}")
}

pub(crate) fn plan(it: &RestorePlan, layout: Layout) -> String {
    let heads = ["TOPIC", "PARTITION", "START", "END", "SIZE", "FROM-BUCKET"];
    let rows = layout.ordered_table(
        heads,
        &it.partitions,
        |it| it.bytes,
        |it| {
            [
                it.topic.clone(),
                it.partition.to_string(),
                number(it.start_offset),
                number(it.end_offset),
                size(it.bytes),
                size(it.remote_bytes),
            ]
        },
    );
    let groups = layout.lines("Group: ", &it.groups);
    let mut points = format!(
        "The copies end at the restore point of {}, and lack what was mirrored later.\n",
        point_time(it.point_ms)
    );
    if let Some(since_ms) = it.since_ms {
        points += &format!(
            "They have the start offsets and the configs of the restore point of {}.\n",
            point_time(since_ms)
        );
    }
    format!("\n{rows}\n{groups}{points}")
}
