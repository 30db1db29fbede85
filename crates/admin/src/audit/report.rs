//! The content of a report, which is also its JSON.

use serde::Serialize;
use tarn_mirror_model::timeline::MINUTE_MS;

use super::entry::Entry;
use super::events::{EventList, Verifications};
use super::timeline::{Gap, Outage, Series, Summary, Timeline};
use crate::archive::{Archive, ArchivedTopic};
use crate::error::AdminError;

/// Points are taken at least once a minute. A longer pause than this ends a range of them.
const POINT_PAUSE_MS_MAX: i64 = 3 * MINUTE_MS;

/// How well a mirror has protected its topics. All times are in epoch ms.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditReport {
    pub(super) mirror: String,
    pub(super) cluster_id: Option<String>,
    /// `None` for a deleted mirror.
    pub(super) source: Option<String>,
    pub(super) source_cluster_id: Option<String>,
    pub(super) generated_ms: i64,
    pub(super) created_ms: Option<i64>,
    /// The length of the stored periods: a minute or an hour.
    pub(super) resolution_ms: i64,
    pub(super) summary: Summary,
    #[serde(flatten)]
    pub(super) series: Series,
    pub(super) outages: Vec<Outage>,
    pub(super) gaps: Vec<Gap>,
    /// The incidents and the drills.
    pub(super) entries: Vec<Entry>,
    pub(super) drills: EventList,
    pub(super) verifications: Verifications,
    pub(super) failovers: EventList,
    pub(super) restorable: Restorable,
}

impl AuditReport {
    /// The parts that come from the timeline.
    pub(super) fn new(mirror: &str, timeline: &Timeline) -> AuditReport {
        AuditReport {
            mirror: mirror.into(),
            cluster_id: None,
            source: None,
            source_cluster_id: None,
            generated_ms: timeline.now_ms,
            created_ms: timeline.created_ms,
            resolution_ms: timeline.step_ms,
            summary: timeline.summary(timeline.time.clone()),
            series: timeline.series(),
            outages: timeline.outages(),
            gaps: timeline.gaps(),
            entries: Vec::new(),
            drills: EventList::default(),
            verifications: Verifications::default(),
            failovers: EventList::default(),
            restorable: Restorable::default(),
        }
    }
}

/// Restore points without a pause.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PointRange {
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    pub(super) points: usize,
}

/// What can be restored when the report is generated.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Restorable {
    /// 0 if no points are being taken; `None` if the archive could not be read.
    pub(super) retention_ms: Option<i64>,
    pub(super) ranges: Vec<PointRange>,
    pub(super) topics: Vec<ArchivedTopic>,
    pub(super) newest_in_bucket_ms: Option<i64>,
    pub(super) warnings: Vec<String>,
}

impl Restorable {
    pub(super) fn new(archive: Archive) -> Restorable {
        let is_close =
            |earlier: &i64, later: &i64| later.saturating_sub(*earlier) <= POINT_PAUSE_MS_MAX;
        let ranges = archive
            .points_ms
            .chunk_by(is_close)
            .map(|points| PointRange {
                first_ms: points[0],
                last_ms: points[points.len() - 1],
                points: points.len(),
            });
        let mut warnings = archive.warnings;
        if let Some(name) = archive.from {
            warnings.push(format!(
                "These points are in the archive {name} of another cluster."
            ));
        }
        Restorable {
            retention_ms: Some(archive.retention_ms),
            ranges: ranges.collect(),
            topics: archive.topics,
            newest_in_bucket_ms: archive.bucket.and_then(|bucket| bucket.newest_point_ms),
            warnings,
        }
    }

    pub(super) fn unknown(error: &AdminError) -> Restorable {
        Restorable {
            warnings: vec![error.to_string()],
            ..Restorable::default()
        }
    }
}
