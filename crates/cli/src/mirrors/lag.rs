//! `--describe --lag`: the lag of each mirror, topic and partition in records, bytes and time, with
//! the throttle, as a table or as JSON (docs/recovery.md §2). Pure.
//!
//! A lag that is not known is never printed as a plain number, and neither is a sum over it.

use serde_json::{Value, json};
use tarn_wire::messages::describe_mirrors_response::DescribedMirrorPartition;

use super::report::{PartitionRow, known_ms, utc};
use super::table::{span, table};

/// What a Tarn says about the lag of a partition beyond records and time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LagFields {
    pub(crate) bytes: Option<i64>,
    pub(crate) unknown_since_ms: Option<i64>,
    pub(crate) throttle: Option<Throttle>,
}

/// A rate that applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Throttle {
    scope: String,
    bytes_per_second: i64,
    holds_back: bool,
}

fn known(value: i64) -> Option<i64> {
    (value >= 0).then_some(value)
}

impl LagFields {
    pub(crate) fn of(p: &DescribedMirrorPartition) -> LagFields {
        LagFields {
            bytes: known(p.lag_bytes),
            unknown_since_ms: known_ms(p.lag_unknown_since_ms),
            throttle: known(p.throttle_rate).map(|bytes_per_second| Throttle {
                scope: p.throttle_scope.to_string(),
                bytes_per_second,
                holds_back: p.throttled,
            }),
        }
    }
}

impl Throttle {
    pub(crate) fn json(&self) -> Value {
        json!({"scope": self.scope, "bytesPerSecond": self.bytes_per_second,
            "holdsBack": self.holds_back})
    }
}

/// The lag of some partitions: sums of records and bytes, and the longest time.
struct Total<'a> {
    is_known: bool,
    unknown_since_ms: Option<i64>,
    /// As last known.
    records: i64,
    bytes: Option<i64>,
    ms: Option<i64>,
    /// Partitions that a throttle holds back.
    held_back: usize,
    /// The rate, if it is the same for all.
    throttle: Option<&'a Throttle>,
}

impl<'a> Total<'a> {
    fn of(rows: &[&'a PartitionRow]) -> Total<'a> {
        let fields = || rows.iter().map(|&row| &row.tarn.lag);
        let unknown_since_ms = fields().filter_map(|it| it.unknown_since_ms).min();
        let is_known = unknown_since_ms.is_none() && rows.iter().all(|row| row.lag >= 0);
        let bytes = fields().try_fold(0, |sum: i64, it| Some(sum.saturating_add(it.bytes?)));
        let ms = rows.iter().filter_map(|row| known(row.lag_ms)).max();
        let ms = ms.filter(|&ms| ms > 0 || rows.iter().all(|row| row.lag_ms == 0));
        let throttles = || fields().filter_map(|it| it.throttle.as_ref());
        let is_common = |one: &&Throttle| {
            let rate = (&one.scope, one.bytes_per_second);
            throttles()
                .filter(|it| (&it.scope, it.bytes_per_second) == rate)
                .count()
                == rows.len()
        };
        Total {
            is_known,
            unknown_since_ms,
            records: rows
                .iter()
                .map(|row| row.lag.max(0))
                .fold(0, i64::saturating_add),
            bytes: bytes.filter(|_| is_known),
            ms: ms.filter(|_| is_known),
            held_back: throttles().filter(|it| it.holds_back).count(),
            throttle: throttles().max_by_key(|it| it.holds_back).filter(is_common),
        }
    }

    /// The fields of `name`, then those of the lag.
    fn json(&self, mut name: Value) -> Value {
        name["lagRecords"] = json!(self.is_known.then_some(self.records));
        name["lagBytesEstimate"] = json!(self.bytes);
        name["lagMs"] = json!(self.ms);
        name["lagUnknownSinceMs"] = json!(self.unknown_since_ms);
        name["lagRecordsAtLeast"] = json!(self.records);
        name["throttle"] = json!(self.throttle.map(Throttle::json));
        name["throttledPartitions"] = json!(self.held_back);
        name
    }

    fn cells(&self, [mirror, topic, partition]: [&str; 3]) -> [String; 8] {
        let records = match (self.is_known, self.records) {
            (true, records) => records.to_string(),
            (false, 0) => "-".into(),
            (false, records) => format!(">={records}"),
        };
        let bytes = match self.bytes {
            None => "-".into(),
            Some(0) => "0".into(),
            Some(bytes) => format!("~{bytes}"),
        };
        let rate = |it: &Throttle| format!("{}:{}B/s", it.scope, it.bytes_per_second);
        let note = match (self.unknown_since_ms, self.held_back) {
            (Some(ms), _) => format!("unknown since {}", utc(ms)),
            _ if !self.is_known => "unknown".into(),
            (_, 0) => String::new(),
            (_, count) if partition == ALL => format!("{count} throttled"),
            _ => "throttled".into(),
        };
        let time = span(self.ms.unwrap_or(-1));
        let throttle = self.throttle.map_or("-".into(), rate);
        [
            mirror.into(),
            topic.into(),
            partition.into(),
            records,
            bytes,
            time,
            throttle,
            note,
        ]
    }
}

/// Stands for all topics or partitions.
const ALL: &str = "*";

/// A partition that is failed over has no lag.
fn mirrored(rows: &[PartitionRow]) -> Vec<&PartitionRow> {
    rows.iter().filter(|row| row.state != "STOPPED").collect()
}

/// The table of sorted rows.
pub(crate) fn lag_table(rows: &[PartitionRow]) -> String {
    let mut lines = Vec::new();
    for of_mirror in mirrored(rows).chunk_by(|a, b| a.mirror == b.mirror) {
        let mirror = &of_mirror[0].mirror;
        lines.push(Total::of(of_mirror).cells([mirror, ALL, ALL]));
        for of_topic in of_mirror.chunk_by(|a, b| a.topic == b.topic) {
            let topic = &of_topic[0].topic;
            lines.push(Total::of(of_topic).cells([mirror, topic, ALL]));
            for row in of_topic {
                lines.push(Total::of(&[row]).cells([mirror, topic, &row.partition.to_string()]));
            }
        }
    }
    if lines.is_empty() {
        return "No partitions are being mirrored\n".into();
    }
    let heads = [
        "MIRROR",
        "TOPIC",
        "PARTITION",
        "RECORDS",
        "ESTIMATED-BYTES",
        "TIME",
        "THROTTLE",
        "NOTE",
    ];
    table(heads, lines)
}

/// The JSON of sorted rows: mirrors with their topics with their partitions, on one line.
pub(crate) fn lag_json(rows: &[PartitionRow]) -> String {
    let partition = |row: &&PartitionRow| {
        Total::of(&[row]).json(json!({"partition": row.partition, "state": row.state}))
    };
    let topic = |rows: &[&PartitionRow]| {
        let mut topic = Total::of(rows).json(json!({"topic": rows[0].topic}));
        topic["partitions"] = rows.iter().map(partition).collect();
        topic
    };
    let mirror = |rows: &[&PartitionRow]| {
        let mut mirror = Total::of(rows).json(json!({"mirror": rows[0].mirror}));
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
        (row.lag, row.lag_ms, row.tarn.lag.bytes) = (lag, lag * 10, known(lag * 100));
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
        rows[2].tarn.lag.unknown_since_ms = Some(1_000);
        rows[3].state = "STOPPED".into();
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
