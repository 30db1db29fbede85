//! The health of mirrors: states and lag by mirror, topic and partition, and what needs attention.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use tarn_mirror_model::state::MirrorState;
use tarn_types::now_ms;

use crate::client::Admin;
use crate::describe::{Description, MirrorRow, NoticeKind, NoticeRow, PartitionRow};
use crate::error::AdminError;
use crate::format::{as_text, known, utc};
use crate::lag::Lag;
use crate::topics::Topics;

/// The prefix of a broker's error message for a partition whose source does not respond.
const UNREACHABLE: &str = "source unreachable: ";

/// The status of one mirror or of all.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Sorted by name.
    pub mirrors: Vec<MirrorStatus>,
    /// One line for each destination broker that did not respond.
    pub unreachable_brokers: Vec<String>,
}

/// The status of a mirror.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MirrorStatus {
    /// The name.
    pub mirror: String,
    /// The source's `bootstrap.servers`.
    pub source_bootstrap: String,
    /// Whether there are no `problems`.
    pub healthy: bool,
    /// The number of partitions in each state.
    pub states: StateCounts,
    /// The total lag.
    #[serde(flatten)]
    pub lag: Lag,
    /// What needs attention, most serious first.
    pub problems: Vec<String>,
    /// The notices that are not problems.
    pub notices: Vec<NoticeRow>,
    /// Sorted by name.
    pub topics: Vec<TopicStatus>,
}

/// The status of a topic.
#[derive(Debug, Serialize)]
pub struct TopicStatus {
    /// The name.
    pub topic: String,
    /// The number of partitions in each state.
    pub states: StateCounts,
    /// The total lag.
    #[serde(flatten)]
    pub lag: Lag,
    /// Sorted by number.
    pub partitions: Vec<PartitionStatus>,
}

/// The status of a partition.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionStatus {
    /// The number.
    pub partition: i32,
    /// The state.
    #[serde(serialize_with = "as_text")]
    pub state: MirrorState,
    /// The source's high watermark.
    pub source_offset: Option<i64>,
    /// The destination's high watermark.
    pub destination_offset: Option<i64>,
    /// Why it has failed or is stalled.
    pub error: Option<String>,
    /// The lag.
    #[serde(flatten)]
    pub lag: Lag,
}

/// The number of partitions in each state.
#[derive(Debug)]
pub struct StateCounts(pub BTreeMap<MirrorState, usize>);

impl StateCounts {
    fn of(rows: &[PartitionRow]) -> StateCounts {
        let mut counts = BTreeMap::new();
        rows.iter()
            .for_each(|row| *counts.entry(row.state).or_default() += 1);
        StateCounts(counts)
    }
}

impl Serialize for StateCounts {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(state, count)| (state.name(), count)))
    }
}

/// One line about a mirror that does not progress, or has lost records.
#[derive(Debug, Clone)]
pub struct Problem {
    mirror: String,
    text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Mirror {}: {}", self.mirror, self.text)
    }
}

fn is_active(row: &&PartitionRow) -> bool {
    !matches!(row.state, MirrorState::Failed | MirrorState::Stopped)
}

fn unreachable_reason(row: &PartitionRow) -> Option<&str> {
    row.error_message.as_deref()?.strip_prefix(UNREACHABLE)
}

impl Problem {
    fn new(mirror: &str, text: &str) -> Problem {
        Problem {
            mirror: mirror.into(),
            text: text.replace(char::is_control, " "),
        }
    }

    /// One for each mirror whose source does not respond, dated by its latest successful fetch.
    pub fn unreachable(rows: &[PartitionRow], now_ms: i64) -> Vec<Problem> {
        let mut unreachable: BTreeMap<&str, (&str, i64)> = BTreeMap::new();
        for row in rows.iter().filter(is_active) {
            let Some(text) = unreachable_reason(row) else {
                continue;
            };
            let age = row.last_fetch_age_ms;
            let latest = unreachable.entry(&row.mirror).or_insert((text, age));
            if age >= 0 && (latest.1 < 0 || age < latest.1) {
                *latest = (text, age);
            }
        }
        let problems = unreachable.into_iter().map(|(mirror, (reason, age))| {
            let since = known(age).map_or("the first attempt".into(), |age| utc(now_ms - age));
            Problem::new(
                mirror,
                &format!("source unreachable since {since}: {reason}"),
            )
        });
        problems.collect()
    }

    /// One for each other reason why partitions that have not failed make no progress.
    pub fn stalled(rows: &[PartitionRow]) -> Vec<Problem> {
        Problem::by_reason(rows, |row| {
            let is_stalled = is_active(&row) && unreachable_reason(row).is_none();
            row.error_message.clone().filter(|_| is_stalled)
        })
    }

    /// One for each reason, naming the first partition that has it.
    fn by_reason(
        rows: &[PartitionRow],
        reason: impl Fn(&PartitionRow) -> Option<String>,
    ) -> Vec<Problem> {
        let mut reasons: BTreeMap<(&str, String), (&PartitionRow, usize)> = BTreeMap::new();
        for (row, text) in rows.iter().filter_map(|row| Some((row, reason(row)?))) {
            reasons.entry((&row.mirror, text)).or_insert((row, 0)).1 += 1;
        }
        let problems = reasons.into_iter().map(|((mirror, text), (row, count))| {
            let more = match count - 1 {
                0 => String::new(),
                others => format!(" and {others} more"),
            };
            Problem::new(
                mirror,
                &format!("{}-{}{more}: {text}", row.topic, row.partition),
            )
        });
        problems.collect()
    }

    /// One for each notice, except routine ones and those that [`Problem::unreachable`] covers.
    pub fn of_notices(notices: &[NoticeRow], rows: &[PartitionRow]) -> Vec<Problem> {
        let is_covered = |notice: &NoticeRow| {
            let mut rows = rows.iter().filter(|row| row.mirror == notice.mirror);
            notice.kind == NoticeKind::Refresh && rows.any(|row| unreachable_reason(row).is_some())
        };
        let shown = notices
            .iter()
            .filter(|it| !it.kind.is_routine() && it.kind != NoticeKind::Tombstones)
            .filter(|it| !is_covered(it));
        shown
            .map(|it| Problem::new(&it.mirror, &it.to_string()))
            .collect()
    }

    /// One for each partition whose offsets were skipped or truncated.
    pub fn lost_offsets(rows: &[PartitionRow]) -> Vec<Problem> {
        let problems = rows.iter().flat_map(|row| {
            let lost = lost_offsets(row).into_iter();
            lost.map(|(_, text)| {
                Problem::new(
                    &row.mirror,
                    &format!("{}-{}: {text}", row.topic, row.partition),
                )
            })
        });
        problems.collect()
    }
}

/// The kind and text of a notice for the skipped and for the truncated offsets of a partition.
fn lost_offsets(row: &PartitionRow) -> Vec<(&'static str, String)> {
    let skipped = "were deleted at the source before they could be mirrored";
    let truncated = "were truncated because the log diverged from the source";
    let counts = [
        ("skipped", row.tarn.skipped_offsets, skipped),
        ("truncated", row.tarn.truncated_offsets, truncated),
    ];
    let lost = counts.into_iter().filter(|it| it.1 > 0);
    lost.map(|(kind, count, what)| (kind, format!("{count} offsets {what}")))
        .collect()
}

fn needs_attention(notice: &NoticeRow) -> bool {
    match notice.kind {
        NoticeKind::Carried
        | NoticeKind::Unused
        | NoticeKind::Durability
        | NoticeKind::Fence
        | NoticeKind::Failback
        | NoticeKind::Tombstones => false,
        // The summary of a round names a broker. A difference names its partition.
        NoticeKind::Verify => !notice.item.starts_with("broker "),
        NoticeKind::Refresh | NoticeKind::Join | NoticeKind::Other(_) => true,
    }
}

/// Why a partition is not protected, where neither of the other problems says so.
fn not_mirroring(row: &PartitionRow) -> Option<String> {
    match (row.state, &row.error_message) {
        (MirrorState::Failed, error) => {
            Some(format!("FAILED: {}", error.as_deref().unwrap_or("-")))
        }
        (MirrorState::Paused, _) => Some("paused".into()),
        (MirrorState::Unknown, None) => Some("no leader has reported its state".into()),
        (MirrorState::Mirroring, None) if row.tarn.lag_unknown_since_ms.is_some() => {
            Some("the lag is unknown because the source has not responded".into())
        }
        _ => None,
    }
}

impl MirrorStatus {
    /// The status of `mirror`, from its sorted `rows` and its `notices`.
    pub fn new(mirror: MirrorRow, rows: &[PartitionRow], notices: Vec<NoticeRow>) -> MirrorStatus {
        let (urgent, mut notices): (Vec<_>, Vec<_>) =
            notices.into_iter().partition(needs_attention);
        let problems = [
            Problem::unreachable(rows, now_ms()),
            Problem::by_reason(rows, not_mirroring),
            Problem::stalled(rows),
            Problem::of_notices(&urgent, rows),
        ];
        let problems = Vec::from_iter(problems.into_iter().flatten().map(|it| it.text));
        for row in rows {
            notices.extend(lost_offsets(row).into_iter().map(|(kind, text)| NoticeRow {
                mirror: row.mirror.clone(),
                kind: NoticeKind::Other(kind.into()),
                item: format!("{}-{}", row.topic, row.partition),
                text,
                since_ms: None,
            }));
        }
        let partition = |row: &PartitionRow| PartitionStatus {
            partition: row.partition,
            state: row.state,
            source_offset: known(row.source_offset),
            destination_offset: known(row.destination_offset),
            error: row.error_message.clone(),
            lag: Lag::of(std::slice::from_ref(row)),
        };
        let topics = rows
            .chunk_by(|a, b| a.topic == b.topic)
            .map(|rows| TopicStatus {
                topic: rows[0].topic.clone(),
                states: StateCounts::of(rows),
                lag: Lag::of(rows),
                partitions: rows.iter().map(partition).collect(),
            });
        MirrorStatus {
            mirror: mirror.mirror,
            source_bootstrap: mirror.source_bootstrap,
            healthy: problems.is_empty(),
            states: StateCounts::of(rows),
            lag: Lag::of(rows),
            problems,
            notices,
            topics: topics.collect(),
        }
    }
}

impl Admin {
    /// As [`Admin::describe`], for some topics and without the notices about others.
    pub async fn describe_topics(
        &self,
        mirror: Option<&str>,
        topics: &Topics,
    ) -> Result<Description, AdminError> {
        let mut description = self.describe(mirror).await?;
        let Description { rows, notices, .. } = &mut description;
        if mirror.is_some() && rows.is_empty() {
            // The prototype describes a mirror that does not exist as one without partitions.
            self.list(mirror).await?;
        }
        let unjoined = notices.iter().filter(|it| it.kind == NoticeKind::Join);
        let known = rows
            .iter()
            .map(|it| &it.topic)
            .chain(unjoined.map(|it| &it.item));
        let known: BTreeSet<String> = known.cloned().collect();
        let topics = topics.choose(known.iter().map(String::as_str), &self.events)?;
        rows.retain(|it| topics.contains(&it.topic));
        notices.retain(|it| topics.contains(&it.item) || !known.contains(&it.item));
        Ok(description)
    }

    /// The status of one mirror, or of all.
    pub async fn status(
        &self,
        mirror: Option<&str>,
        topics: &Topics,
    ) -> Result<Status, AdminError> {
        let mirrors = self.list(mirror).await?;
        let Description {
            mut rows,
            mut notices,
            unreachable_brokers,
        } = self.describe_topics(mirror, topics).await?;
        let mirrors = mirrors.into_iter().map(|mirror| {
            let rows = Vec::from_iter(rows.extract_if(.., |it| it.mirror == mirror.mirror));
            let notices = notices
                .extract_if(.., |it| it.mirror == mirror.mirror)
                .collect();
            MirrorStatus::new(mirror, &rows, notices)
        });
        Ok(Status {
            mirrors: mirrors.collect(),
            unreachable_brokers,
        })
    }
}
