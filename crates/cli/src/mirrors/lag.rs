//! `--describe --lag`: the lag of each mirror, topic and partition, as a table or as JSON.

use serde_json::{Value, json};
use tarn_admin::{Lag, MirrorState, PartitionRow, Throttle, span, utc};

use crate::render::{lag_records, table};

/// Stands for all topics or partitions.
const ALL: &str = "*";

fn cells(rows: &[PartitionRow], [topic, partition]: [&str; 2]) -> [String; 8] {
    let lag = Lag::of(rows);
    let bytes = match lag.bytes {
        None => "-".into(),
        Some(0) => "0".into(),
        Some(bytes) => format!("~{bytes}"),
    };
    let rate = |it: &Throttle| format!("{}:{}B/s", it.scope, it.bytes_per_second);
    let note = match (lag.unknown_since_ms, lag.throttled_partitions) {
        (Some(ms), _) => format!("unknown since {}", utc(ms)),
        _ if lag.records.is_none() => "unknown".into(),
        (_, 0) => String::new(),
        (_, count) if partition == ALL => format!("{count} throttled"),
        _ => "throttled".into(),
    };
    [
        rows[0].mirror.clone(),
        topic.into(),
        partition.into(),
        lag_records(&lag),
        bytes,
        span(lag.ms.unwrap_or(-1)),
        lag.throttle.as_ref().map_or("-".into(), rate),
        note,
    ]
}

/// A partition that has failed over has no lag.
fn mirrored(rows: &[PartitionRow]) -> Vec<PartitionRow> {
    let mirrored = rows.iter().filter(|row| row.state != MirrorState::Stopped);
    mirrored.cloned().collect()
}

/// The table of sorted rows.
pub(super) fn lag_table(rows: &[PartitionRow]) -> String {
    let mut lines = Vec::new();
    for of_mirror in mirrored(rows).chunk_by(|a, b| a.mirror == b.mirror) {
        lines.push(cells(of_mirror, [ALL, ALL]));
        for of_topic in of_mirror.chunk_by(|a, b| a.topic == b.topic) {
            let topic = &of_topic[0].topic;
            lines.push(cells(of_topic, [topic, ALL]));
            let partitions = of_topic.chunks(1);
            lines.extend(partitions.map(|row| cells(row, [topic, &row[0].partition.to_string()])));
        }
    }
    if lines.is_empty() {
        return "No partitions are being mirrored\n".into();
    }
    table(
        [
            "MIRROR",
            "TOPIC",
            "PARTITION",
            "RECORDS",
            "ESTIMATED-BYTES",
            "TIME",
            "THROTTLE",
            "NOTE",
        ],
        lines,
    )
}

/// The fields of `name`, then those of the lag.
fn with_lag(mut name: Value, rows: &[PartitionRow]) -> Value {
    if let (Value::Object(name), Value::Object(lag)) = (&mut name, json!(Lag::of(rows))) {
        name.extend(lag);
    }
    name
}

/// The JSON of sorted rows: mirrors with their topics with their partitions, on one line.
pub(super) fn lag_json(rows: &[PartitionRow]) -> String {
    let partition = |row: &[PartitionRow]| {
        with_lag(
            json!({"partition": row[0].partition, "state": row[0].state.name()}),
            row,
        )
    };
    let topic = |rows: &[PartitionRow]| {
        let mut topic = with_lag(json!({"topic": rows[0].topic}), rows);
        topic["partitions"] = rows.chunks(1).map(partition).collect();
        topic
    };
    let mirror = |rows: &[PartitionRow]| {
        let mut mirror = with_lag(json!({"mirror": rows[0].mirror}), rows);
        mirror["topics"] = rows
            .chunk_by(|a, b| a.topic == b.topic)
            .map(topic)
            .collect();
        mirror
    };
    let rows = mirrored(rows);
    let mirrors = rows.chunk_by(|a, b| a.mirror == b.mirror).map(mirror);
    format!("{}\n", mirrors.collect::<Value>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(topic: &str, partition: i32, lag: i64) -> PartitionRow {
        let mut row = PartitionRow::unknown("m", topic, partition);
        (row.lag, row.lag_ms, row.tarn.lag_bytes) = (lag, lag * 10, Some(lag * 100));
        row
    }

    #[test]
    fn one_unknown_partition_makes_every_sum_above_it_unknown() {
        let mut rows = [
            row("a", 0, 2),
            row("a", 1, 5),
            row("b", 0, 0),
            row("c", 0, -1),
        ];
        rows[2].tarn.lag_unknown_since_ms = Some(1_000);
        rows[3].state = MirrorState::Stopped;
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let lines: Vec<_> = lag_table(&rows).lines().skip(1).map(words).collect();
        let expected = [
            "m * * >=7 - - - unknown since 1970-01-01T00:00:01Z",
            "m a * 7 ~700 50ms -",
            "m a 0 2 ~200 20ms -",
            "m a 1 5 ~500 50ms -",
            "m b * - - - - unknown since 1970-01-01T00:00:01Z",
            "m b 0 - - - - unknown since 1970-01-01T00:00:01Z",
        ];
        assert_eq!(lines, expected);
        let json: Value = serde_json::from_str(&lag_json(&rows)).expect("JSON");
        assert!(json[0]["lagRecords"].is_null());
        assert_eq!(json[0]["topics"][0]["lagBytesEstimate"], 700);
    }
}
