//! What the mirror tools print about mirrors: tables, which equal those of Kafka's tools character
//! for character, JSON, and the lines about problems on standard error. Pure.
//!
//! Not here: the texts that differ between the two tools (`tool_style`).

use serde_json::{Value, json};
use tarn_admin::{ConfigRow, MirrorRow, MirrorState, NoticeRow, PartitionRow, Problem};
use tarn_mirror_model::notice::{Cause, Subject};

use super::tool_style::ToolStyle;
use crate::render::{number, or_dash};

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

/// Maximum number of lines about stalled partitions on standard error.
const STALLED_LINES_MAX: usize = 10;
/// Maximum number of lines about notices on standard error.
const NOTICE_LINES_MAX: usize = 20;

/// Whether the notice belongs in the JSON of a partition.
fn is_about(NoticeRow { mirror, notice }: &NoticeRow, row: &PartitionRow) -> bool {
    *mirror == row.mirror
        && match (notice.cause, &notice.subject) {
            (Cause::VerifyRound, Subject::Broker(broker)) => *broker == row.leader,
            (Cause::Difference, Subject::Partition(topic, partition)) => {
                *topic == *row.topic && *partition == row.partition
            }
            _ if notice.kind == Cause::RefreshStep.rule().kind => true,
            _ => notice.item == *row.topic,
        }
}

/// At most `max` lines, and one that counts the rest.
fn limited(problems: &[Problem], max: usize, what: &str) -> Vec<String> {
    let mut lines = Vec::from_iter(problems.iter().take(max).map(Problem::to_string));
    if let more @ 1.. = problems.len().saturating_sub(max) {
        lines.push(format!("{more} {what}: see --describe --json"));
    }
    lines
}

/// One line for every mirror whose source does not respond, and for each reason for a stall.
pub(crate) fn stalled_lines(rows: &[PartitionRow], now_ms: i64) -> Vec<String> {
    let unreachable = Problem::of_source(rows, now_ms);
    let stalled = limited(&Problem::stalled(rows), STALLED_LINES_MAX, "more reasons");
    unreachable
        .iter()
        .map(Problem::to_string)
        .chain(stalled)
        .collect()
}

pub(crate) fn notice_lines(notices: &[NoticeRow], rows: &[PartitionRow]) -> Vec<String> {
    limited(
        &Problem::of_notices(notices, rows),
        NOTICE_LINES_MAX,
        "more",
    )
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
            &number(row.current_lag().unwrap_or(-1)),
            style.state(row.state),
        ]));
    }
    out
}

/// The table of `--failed`; `retry_attempts_max` is the broker's limit of retries.
pub(crate) fn failed_table(rows: &[PartitionRow], retry_attempts_max: i64) -> String {
    let failed: Vec<&PartitionRow> = rows
        .iter()
        .filter(|r| r.state == MirrorState::Failed)
        .collect();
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
        let about = notices.iter().filter(|n| is_about(n, r));
        about.map(|notice| json!(notice)).collect()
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
                "lag": r.current_lag().unwrap_or(-1),
                "state": style.state(r.state),
                "lastMirrorEpoch": r.last_mirror_epoch,
                "retryAttempt": r.retry_attempt,
                "errorMessage": r.error_message,
                "lagMs": r.lag_ms,
                "leader": r.leader.0,
                "desiredState": r.desired_state.map(MirrorState::name),
                "lastFetchAgeMs": r.last_fetch_age_ms,
                "errorSinceMs": r.tarn.error_since_ms,
                "skippedOffsets": r.tarn.skipped_offsets,
                "truncatedOffsets": r.tarn.truncated_offsets,
                "lagBytesEstimate": r.current_lag().and(r.tarn.lag_bytes),
                "lagUnknownSinceMs": r.tarn.lag_unknown_since_ms,
                "throttle": r.tarn.throttle,
                "notices": about(r),
            })
        })
        .collect();
    // A topic that cannot join has no partitions, so it gets an element of its own.
    objects.extend(
        notices
            .iter()
            .filter(|n| n.notice.cause == Cause::Unjoined)
            .map(|n| {
                json!({
                    "mirror": n.mirror,
                    "topic": n.notice.item.as_str(),
                    "partition": -1,
                    "state": "UNKNOWN",
                    "errorMessage": n.notice.text,
                    "errorSinceMs": n.notice.since_ms,
                    "notices": [n],
                })
            }),
    );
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

#[cfg(test)]
mod tests;
