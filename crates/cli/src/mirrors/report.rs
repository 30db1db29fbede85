//! What the mirror tools print about mirrors: tables, which equal those of Kafka's tools character
//! for character, JSON, and the lines about problems on standard error. Pure.
//!
//! Not here: the texts that differ between the two tools (`tool_style`) and those of errors
//! (`failure`).

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::destination::ConfigRow;
use super::lag::{LagFields, Throttle};
use super::tool_style::ToolStyle;
use tarn_types::NodeId;

/// Width of the column MIRROR in every table.
const MIRROR_WIDTH: usize = 30;
/// Width of the column TOPIC.
const TOPIC_WIDTH: usize = 40;
/// Width of the column PARTITION.
const PARTITION_WIDTH: usize = 10;
/// Width of the column with the source's bootstrap servers.
const BOOTSTRAP_WIDTH: usize = 50;
/// Most characters of an error text in the table of `--failed`.
const ERROR_WIDTH: usize = 80;

/// A partition of a mirror as a broker described it. −1 stands for unknown, and in `retry_attempt`
/// of a FAILED partition for an error that is not retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionRow {
    pub(crate) mirror: String,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) source_offset: i64,
    pub(crate) destination_offset: i64,
    pub(crate) lag: i64,
    pub(crate) state: String,
    pub(crate) last_mirror_epoch: i32,
    pub(crate) retry_attempt: i16,
    pub(crate) error_message: Option<String>,
    pub(crate) lag_ms: i64,
    pub(crate) leader: NodeId,
    pub(crate) desired_state: Option<String>,
    pub(crate) last_fetch_age_ms: i64,
    pub(crate) tarn: TarnFields,
}

impl PartitionRow {
    pub(crate) fn is_failed(&self) -> bool {
        self.state == tarn_mirror::MirrorState::Failed.name()
    }

    /// A partition of which nothing but its name is known.
    pub(crate) fn unknown(mirror: &str, topic: &str, partition: i32) -> Self {
        Self {
            mirror: mirror.into(),
            topic: topic.into(),
            partition,
            source_offset: -1,
            destination_offset: -1,
            lag: -1,
            state: String::new(),
            last_mirror_epoch: -1,
            retry_attempt: -1,
            error_message: None,
            lag_ms: -1,
            leader: NodeId::NONE,
            desired_state: None,
            last_fetch_age_ms: -1,
            tarn: TarnFields::default(),
        }
    }
}

/// What only a Tarn says about a partition; all 0 from a prototype.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TarnFields {
    pub(crate) lag: LagFields,
    /// Since when the partition has its error text, epoch ms; 0 = not known.
    pub(crate) error_since_ms: i64,
    /// Offsets that were gone at the source before they could be copied.
    pub(crate) skipped_offsets: i64,
    /// Offsets that were cut because the source's log is another one.
    pub(crate) truncated_offsets: i64,
}

/// What an operator should know about a mirror and no state of a partition says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NoticeRow {
    pub(crate) mirror: String,
    /// `refresh`, `topic`, `configs`, `join` and `acl` report a problem, `carried` does not.
    pub(crate) kind: String,
    /// The topic, or the step of the refresh.
    pub(crate) item: String,
    pub(crate) text: String,
    /// Epoch ms; −1 = not known.
    pub(crate) since_ms: i64,
}

impl NoticeRow {
    /// Whether the notice belongs in the JSON of a partition.
    fn is_about(&self, row: &PartitionRow) -> bool {
        if self.kind == VERIFY {
            let (leader, partition) = (
                format!("broker {}", row.leader),
                format!("{}-{}", row.topic, row.partition),
            );
            return self.mirror == row.mirror && (self.item == leader || self.item == partition);
        }
        self.mirror == row.mirror && (self.item == row.topic || self.kind == REFRESH)
    }

    fn json(&self) -> Value {
        json!({"kind": self.kind, "item": self.item, "text": self.text,
            "sinceMs": known_ms(self.since_ms)})
    }
}

/// Kind of a notice about a step of the refresh: it concerns every topic of the mirror.
const REFRESH: &str = "refresh";
/// Kind of a notice of continuous verification: the last round of a broker, or a partition that
/// differs.
const VERIFY: &str = "verify";
/// Kind of a notice that names the configs whose values at the source were set on the topic here.
const CARRIED: &str = "carried";
/// Kind of a notice about a setting of the source that by intent has no effect here.
const UNUSED: &str = "unused";
/// Kind of a notice about a topic that cannot join the mirror: it has no partitions to be shown
/// with, so it has an element of its own in the JSON.
pub(crate) const JOIN: &str = "join";
/// Most lines about problems on standard error; one more line counts the rest.
const NOTICE_LINES_MAX: usize = 20;

/// A point in time for the JSON; `None` when it is not known.
pub(crate) fn known_ms(ms: i64) -> Option<i64> {
    (ms > 0).then_some(ms)
}

/// One line for each problem, at most [`NOTICE_LINES_MAX`].
pub(crate) fn notice_lines(notices: &[NoticeRow], rows: &[PartitionRow]) -> Vec<String> {
    // `unreachable_lines` reports a source that does not answer.
    let has_own_line = |n: &NoticeRow| {
        let text = |r: &PartitionRow| r.error_message.clone().unwrap_or_default();
        let unreachable =
            |r: &PartitionRow| r.mirror == n.mirror && text(r).starts_with(UNREACHABLE);
        n.kind == REFRESH && rows.iter().any(unreachable)
    };
    let problems = notices
        .iter()
        .filter(|n| n.kind != CARRIED && n.kind != UNUSED && !has_own_line(n));
    let mut lines: Vec<String> = problems
        .map(|n| {
            let since =
                known_ms(n.since_ms).map_or(String::new(), |ms| format!(" since {}", utc(ms)));
            let text = n.text.replace('\n', " ");
            format!(
                "Mirror {}: {} of {}{since}: {text}",
                n.mirror, n.kind, n.item
            )
        })
        .collect();
    for row in rows {
        let line = |n: i64, what: &str| {
            let partition = format!("{}-{}", row.topic, row.partition);
            (n > 0).then(|| format!("Mirror {}: {partition}: {n} offsets {what}", row.mirror))
        };
        lines.extend(line(
            row.tarn.skipped_offsets,
            "were gone at the source before they could be copied",
        ));
        lines.extend(line(
            row.tarn.truncated_offsets,
            "were cut because the source's log is another one",
        ));
    }
    if lines.len() > NOTICE_LINES_MAX {
        let more = lines.len() - NOTICE_LINES_MAX;
        lines.truncate(NOTICE_LINES_MAX);
        lines.push(format!("{more} more: see --describe --json"));
    }
    lines
}

/// The output of `--describe --notices`: all that the brokers say about the mirrors beyond states.
pub(crate) fn notices_report(notices: &[NoticeRow], as_json: bool) -> String {
    if as_json {
        let with_mirror = |notice: &NoticeRow| {
            let mut object = notice.json();
            object["mirror"] = json!(notice.mirror);
            object
        };
        return format!("{:#}\n", notices.iter().map(with_mirror).collect::<Value>());
    }
    let rows = notices.iter().cloned().map(|n| {
        let since = known_ms(n.since_ms).map_or("-".into(), utc);
        [n.mirror, n.kind, n.item, since, n.text]
    });
    super::table::table(["MIRROR", "KIND", "ITEM", "SINCE", "TEXT"], rows)
}

/// A mirror in the list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MirrorRow {
    pub(crate) mirror: String,
    pub(crate) topics: i32,
    pub(crate) source_cluster_id: String,
    pub(crate) source_bootstrap: String,
}

/// Sorts by mirror, topic and partition number.
pub(crate) fn sort(rows: &mut [PartitionRow]) {
    rows.sort_by(|a, b| {
        (&a.mirror, &a.topic, a.partition).cmp(&(&b.mirror, &b.topic, b.partition))
    });
}

/// The text, or `...` and its last characters when it is longer than `width`.
fn shorten_left(text: &str, width: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        text.to_owned()
    } else {
        format!(
            "...{}",
            text.chars().skip(length - (width - 3)).collect::<String>()
        )
    }
}

/// An offset or a lag; `-` when it is not known.
pub(crate) fn number(n: i64) -> String {
    if n < 0 { "-".into() } else { n.to_string() }
}

pub(crate) fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// The table of describe. Every line keeps the blanks behind its last column, as Kafka's tool does.
pub(crate) fn describe_table(style: ToolStyle, rows: &[PartitionRow]) -> String {
    if rows.is_empty() {
        return "No mirror partitions found\n".into();
    }
    let lag_width = style.lag_width();
    let line = |columns: [&str; 7]| {
        let [mirror, topic, partition, source, destination, lag, state] = columns;
        format!(
            "{mirror:<MIRROR_WIDTH$} {topic:<TOPIC_WIDTH$} {partition:<PARTITION_WIDTH$} \
             {source:<15} {destination:<18} {lag:<lag_width$} {state:<12}\n"
        )
    };
    let mut out = line([
        "MIRROR",
        "TOPIC",
        "PARTITION",
        "SOURCE-OFFSET",
        "DESTINATION-OFFSET",
        "LAG",
        "STATE",
    ]);
    for row in rows {
        out.push_str(&line([
            &shorten_left(&row.mirror, MIRROR_WIDTH),
            &shorten_left(&row.topic, TOPIC_WIDTH),
            &row.partition.to_string(),
            &number(row.source_offset),
            &number(row.destination_offset),
            &number(row.lag),
            style.state(&row.state),
        ]));
    }
    out
}

/// The table of `--failed`; `retry_attempts_max` is the broker's limit of retries.
pub(crate) fn failed_table(rows: &[PartitionRow], retry_attempts_max: i64) -> String {
    let failed: Vec<&PartitionRow> = rows.iter().filter(|r| r.state == "FAILED").collect();
    if failed.is_empty() {
        return "No failed partitions found\n".into();
    }
    let line = |mirror: &str, topic: &str, partition: &str, retry: &str, error: &str| {
        format!(
            "{mirror:<MIRROR_WIDTH$} {topic:<TOPIC_WIDTH$} {partition:<PARTITION_WIDTH$} \
             {retry:<7} {error}\n"
        )
    };
    let mut out = line("MIRROR", "TOPIC", "PARTITION", "RETRY", "ERROR");
    for row in failed {
        let retry = if row.retry_attempt < 0 {
            "NonRetryable".into()
        } else {
            format!("{}/{retry_attempts_max}", row.retry_attempt)
        };
        let error = row.error_message.as_deref().unwrap_or("-");
        let error = if error.chars().count() > ERROR_WIDTH {
            format!(
                "{}...",
                error.chars().take(ERROR_WIDTH - 3).collect::<String>()
            )
        } else {
            error.into()
        };
        out.push_str(&line(
            &shorten_left(&row.mirror, MIRROR_WIDTH),
            &shorten_left(&row.topic, TOPIC_WIDTH),
            &row.partition.to_string(),
            &retry,
            &error.replace('\n', " "),
        ));
    }
    out
}

/// The JSON of describe: one array on one line.
pub(crate) fn describe_json(
    style: ToolStyle,
    rows: &[PartitionRow],
    notices: &[NoticeRow],
) -> String {
    let about = |r: &PartitionRow| -> Vec<Value> {
        let about = notices.iter().filter(|n| n.is_about(r));
        about.map(NoticeRow::json).collect()
    };
    let mut objects: Vec<Value> = rows
        .iter()
        .map(|r| {
            json!({
                "mirror": r.mirror,
                "topic": r.topic,
                "partition": r.partition,
                "sourceOffset": r.source_offset,
                "destinationOffset": r.destination_offset,
                "lag": r.lag,
                "state": style.state(&r.state),
                "lastMirrorEpoch": r.last_mirror_epoch,
                "retryAttempt": r.retry_attempt,
                "errorMessage": r.error_message,
                "lagMs": r.lag_ms,
                "leader": r.leader.0,
                "desiredState": r.desired_state,
                "lastFetchAgeMs": r.last_fetch_age_ms,
                "errorSinceMs": known_ms(r.tarn.error_since_ms),
                "skippedOffsets": r.tarn.skipped_offsets,
                "truncatedOffsets": r.tarn.truncated_offsets,
                "lagBytesEstimate": r.tarn.lag.bytes,
                "lagUnknownSinceMs": r.tarn.lag.unknown_since_ms,
                "throttle": r.tarn.lag.throttle.as_ref().map(Throttle::json),
                "notices": about(r),
            })
        })
        .collect();
    objects.extend(notices.iter().filter(|n| n.kind == JOIN).map(|n| {
        json!({
            "mirror": n.mirror,
            "topic": n.item,
            "partition": -1,
            "state": "UNKNOWN",
            "errorMessage": n.text,
            "errorSinceMs": known_ms(n.since_ms),
            "notices": [n.json()],
        })
    }));
    format!("{}\n", Value::Array(objects))
}

/// The table of list.
pub(crate) fn list_table(style: ToolStyle, rows: &[MirrorRow]) -> String {
    if rows.is_empty() {
        return "No mirrors found\n".into();
    }
    let mut out = String::new();
    let mut line = |mirror: &str, topics: &str, id: &str, bootstrap: &str| {
        out.push_str(&format!(
            "{mirror:<MIRROR_WIDTH$} {topics:<10} {id:<26} {bootstrap:<BOOTSTRAP_WIDTH$}\n"
        ));
    };
    line(
        "MIRROR",
        "TOPICS",
        "SOURCE-CLUSTER-ID",
        style.bootstrap_header(),
    );
    for row in rows {
        line(
            &shorten_left(&row.mirror, MIRROR_WIDTH),
            &row.topics.to_string(),
            or_dash(&row.source_cluster_id),
            &shorten_left(or_dash(&row.source_bootstrap), BOOTSTRAP_WIDTH),
        );
    }
    out
}

/// The JSON of list.
pub(crate) fn list_json(rows: &[MirrorRow]) -> String {
    let objects: Vec<Value> = rows
        .iter()
        .map(|r| {
            json!({"mirror": r.mirror, "topics": r.topics,
            "sourceClusterId": r.source_cluster_id, "sourceBootstrap": r.source_bootstrap})
        })
        .collect();
    format!("{}\n", Value::Array(objects))
}

/// Printed for a value that the cluster does not disclose.
const HIDDEN: &str = "(hidden)";

/// The table of `--describe --config`: first the keys that are set for the mirror, then defaults.
pub(crate) fn config_table(rows: &[ConfigRow]) -> String {
    if rows.is_empty() {
        return "No mirrors found\n".into();
    }
    let line = |mirror: &str, key: &str, from: &str, value: &str| {
        format!("{mirror:<MIRROR_WIDTH$} {key:<45} {from:<8} {value}\n")
    };
    let mut sorted: Vec<&ConfigRow> = rows.iter().collect();
    sorted.sort_by_key(|row| (&row.mirror, !row.is_set, &row.key));
    let mut out = line("MIRROR", "KEY", "FROM", "VALUE");
    for row in sorted {
        let value = match &row.value {
            Some(value) => value.as_str(),
            None if row.is_secret => HIDDEN,
            None => "-",
        };
        let from = if row.is_set { "mirror" } else { "default" };
        let mirror = shorten_left(&row.mirror, MIRROR_WIDTH);
        out.push_str(&line(&mirror, &row.key, from, &value.replace('\n', " ")));
    }
    out
}

/// The JSON of `--describe --config`: one object for each key.
pub(crate) fn config_json(rows: &[ConfigRow]) -> String {
    let objects = rows.iter().map(|r| {
        json!({"mirror": r.mirror, "key": r.key, "value": r.value, "set": r.is_set,
            "sensitive": r.is_secret})
    });
    format!("{}\n", Value::Array(objects.collect()))
}

/// One line for every mirror whose source does not answer. Its partitions that still fetch give the
/// reason; the youngest successful fetch among them tells since when.
pub(crate) fn unreachable_lines(rows: &[PartitionRow], now_ms: i64) -> Vec<String> {
    let mut unreachable: BTreeMap<&str, (&str, i64)> = BTreeMap::new();
    for row in rows
        .iter()
        .filter(|r| r.state != "FAILED" && r.state != "STOPPED")
    {
        let Some(text) = row
            .error_message
            .as_deref()
            .and_then(|t| t.strip_prefix(UNREACHABLE))
        else {
            continue;
        };
        let known = unreachable
            .entry(&row.mirror)
            .or_insert((text, row.last_fetch_age_ms));
        if row.last_fetch_age_ms >= 0 && (known.1 < 0 || row.last_fetch_age_ms < known.1) {
            *known = (text, row.last_fetch_age_ms);
        }
    }
    let line = |(mirror, (reason, age)): (&str, (&str, i64))| {
        let since = if age < 0 {
            "the first attempt".into()
        } else {
            utc(now_ms - age)
        };
        format!(
            "Mirror {mirror}: source unreachable since {since}: {}",
            reason.replace('\n', " ")
        )
    };
    unreachable.into_iter().map(line).collect()
}

/// One line for each other reason why partitions do not progress, naming the first of them.
pub(crate) fn stalled_lines(rows: &[PartitionRow]) -> Vec<String> {
    const LINES_MAX: usize = 10;
    let mut reasons: BTreeMap<(&str, &str), (&PartitionRow, usize)> = BTreeMap::new();
    for row in rows
        .iter()
        .filter(|r| r.state != "FAILED" && r.state != "STOPPED")
    {
        if let Some(text) = row
            .error_message
            .as_deref()
            .filter(|it| !it.starts_with(UNREACHABLE))
        {
            reasons.entry((&row.mirror, text)).or_insert((row, 0)).1 += 1;
        }
    }
    let mut lines = Vec::new();
    for ((mirror, text), (row, count)) in reasons.iter().take(LINES_MAX) {
        let more = match count - 1 {
            0 => String::new(),
            others => format!(" and {others} more"),
        };
        let text = text.replace(char::is_control, " ");
        lines.push(format!(
            "Mirror {mirror}: {}-{}{more}: {text}",
            row.topic, row.partition
        ));
    }
    if reasons.len() > LINES_MAX {
        lines.push(format!(
            "{} more reasons: see --describe --json",
            reasons.len() - LINES_MAX
        ));
    }
    lines
}

/// Prefix of the error text that a broker gives for a partition whose source does not answer.
const UNREACHABLE: &str = "source unreachable: ";

/// Epoch milliseconds as `YYYY-MM-DDTHH:MM:SSZ`; a time outside of the calendar stays a number.
pub(crate) fn utc(ms: i64) -> String {
    jiff::Timestamp::from_second(ms.div_euclid(1000))
        .map_or_else(|_| format!("{ms} ms"), |t| t.to_string())
}

#[cfg(test)]
mod tests;
