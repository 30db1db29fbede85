//! The health of mirrors: states and lag by mirror, topic and partition, and what needs attention.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::Advice;
use tarn_mirror_model::state::MirrorState;
use tarn_wire::messages::DescribeMirrorLossRequest;

use crate::client::Admin;
use crate::describe::{Description, MirrorRow, NoticeRow, PartitionRow};
use crate::diagnosis::Diagnosis;
use crate::error::AdminError;
use crate::format::{as_text, known};
use crate::health::Health;
use crate::lag::Lag;
use crate::overlap::overlap;
use crate::problems::lost_offsets;
use crate::throughput::Throughput;
use crate::topics::Topics;
use crate::verdict::MirrorVerdict;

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
    /// The verdict on the whole mirror, whichever topics are selected.
    pub verdict: MirrorVerdict,
    /// Whether there are no `problems`.
    pub healthy: bool,
    /// The number of partitions in each state.
    pub states: StateCounts,
    /// The total lag.
    #[serde(flatten)]
    pub lag: Lag,
    /// The rates, and what they mean for the lag.
    pub throughput: Throughput,
    /// What needs attention, most serious first.
    pub problems: Vec<String>,
    /// The same without grouping by cause.
    pub problem_details: Vec<String>,
    /// What resolves them.
    pub remedies: Vec<Advice>,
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
    /// How much attention it needs.
    #[serde(skip)]
    pub health: Health,
    /// Why its records are not being copied.
    #[serde(skip)]
    pub reason: Option<String>,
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

impl MirrorStatus {
    /// The status of `mirror`, from its sorted `rows` and its `notices`.
    pub fn new(
        mirror: MirrorRow,
        verdict: MirrorVerdict,
        rows: &[PartitionRow],
        notices: Vec<NoticeRow>,
    ) -> MirrorStatus {
        let (urgent, mut notices): (Vec<_>, Vec<_>) =
            notices.into_iter().partition(NoticeRow::is_problem);
        let old_formats = notices
            .iter()
            .filter(|row| row.notice.cause == Cause::OldFormat);
        let old_format_topics = old_formats.map(|row| row.notice.item.as_str()).collect();
        let diagnosis = Diagnosis::new(&mirror, rows, &urgent, &old_format_topics);
        notices.extend(rows.iter().flat_map(lost_offsets));
        let partition = |row: &PartitionRow| PartitionStatus {
            partition: row.partition,
            state: row.state,
            source_offset: known(row.source_offset),
            destination_offset: known(row.destination_offset),
            error: row.error_message.clone(),
            health: row.health().0,
            reason: row.health().1.map(String::from),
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
            verdict,
            healthy: diagnosis.problems.is_empty(),
            states: StateCounts::of(rows),
            lag: Lag::of(rows),
            throughput: Throughput::of(rows),
            problems: diagnosis.problems,
            problem_details: diagnosis.details,
            remedies: diagnosis.remedies,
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
        if mirror.is_some() && description.rows.is_empty() {
            // A response of April 2026 omits a mirror that does not exist, as it does an empty one.
            self.list(mirror).await?;
        }
        self.select_topics(&mut description, topics)?;
        Ok(description)
    }

    fn select_topics(
        &self,
        Description { rows, notices, .. }: &mut Description,
        topics: &Topics,
    ) -> Result<(), AdminError> {
        let unjoined = notices.iter().map(|row| &row.notice);
        let unjoined = unjoined.filter(|notice| notice.cause == Cause::Unjoined);
        let mut known = BTreeSet::from_iter(unjoined.map(|notice| notice.item.to_string()));
        known.extend(rows.iter().map(|row| row.topic.clone()));
        let topics = topics.choose(known.iter().map(String::as_str), &self.events)?;
        rows.retain(|row| topics.contains(&row.topic));
        notices.retain(|row| {
            let item = row.notice.item.as_str();
            topics.contains(item) || !known.contains(item)
        });
        Ok(())
    }

    /// The status of one mirror, or of all.
    pub async fn status(
        &self,
        mirror: Option<&str>,
        topics: &Topics,
    ) -> Result<Status, AdminError> {
        let listed = self.find(mirror).await?;
        let mut description = self.describe(mirror).await?;
        let verdicts = overlap(listed.iter().map(|row| {
            let own = description.of_mirror(&row.mirror);
            async move { Ok(self.verdict_of(&row.mirror, &own, None).await) }
        }));
        let verdicts = verdicts.await?;
        self.select_topics(&mut description, topics)?;
        let mirrors = listed.into_iter().zip(verdicts).map(|(row, verdict)| {
            let own = description.of_mirror(&row.mirror);
            MirrorStatus::new(row, verdict, &own.rows, own.notices)
        });
        Ok(Status {
            mirrors: mirrors.collect(),
            unreachable_brokers: description.unreachable_brokers,
        })
    }

    /// As [`Admin::list`], but it tells a missing mirror from one that the caller may not describe.
    pub async fn find(&self, mirror: Option<&str>) -> Result<Vec<MirrorRow>, AdminError> {
        match self.list(mirror).await {
            Err(AdminError::UnknownMirror(name)) => Err(self.why_unlisted(name).await),
            listed => listed,
        }
    }

    /// As [`Admin::describe`], which has no rows and no error for a missing or hidden mirror.
    pub(crate) async fn describe_existing(&self, mirror: &str) -> Result<Description, AdminError> {
        let description = self.describe(Some(mirror)).await?;
        if description.rows.is_empty() {
            self.find(Some(mirror)).await?;
        }
        Ok(description)
    }

    /// A list omits the mirrors that the caller may not describe. This request rejects the caller
    /// instead, whether or not the mirror exists.
    async fn why_unlisted(&self, mirror: String) -> AdminError {
        let request = DescribeMirrorLossRequest {
            mirror_name: mirror.as_str().into(),
            findings_only: true,
            ..Default::default()
        };
        match self.call_own(&request).await {
            Err(error) if error.is_denial() => AdminError::HiddenMirror(mirror),
            _ => AdminError::UnknownMirror(mirror),
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::notice::Notice;

    use super::*;

    #[test]
    fn no_remedy_offers_a_failover_after_the_failover() {
        for (state, is_offered) in [(MirrorState::Paused, true), (MirrorState::Stopped, false)] {
            let rows = [PartitionRow {
                state,
                desired_state: Some(state),
                lag: 0,
                lag_ms: 0,
                ..PartitionRow::unknown("m", "a", 0)
            }];
            let notices = vec![NoticeRow {
                mirror: "m".into(),
                notice: Notice::of_topic(Cause::SourceUnreachable, &"a".into(), "any words"),
            }];
            let verdict = MirrorVerdict::new("m", &rows, &notices, "dr:9092");
            let status = MirrorStatus::new(MirrorRow::default(), verdict, &rows, notices);
            let mut remedies = status.remedies.iter();
            let offers = remedies.any(|remedy| remedy.text.contains("fail over"));
            assert_eq!(offers, is_offered, "{:?}", status.remedies);
        }
    }
}
