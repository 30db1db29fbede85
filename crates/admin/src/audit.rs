//! The report of a mirror for an auditor, and the series of the console's charts (docs/console.md).

mod charts;
mod entries;
mod entry;
mod entry_page;
mod events;
mod markup;
mod page;
mod report;
#[cfg(test)]
mod tests;
mod timeline;

use std::time::{Duration, Instant};

pub use tarn_mirror_model::timeline::{HOUR_MS, RETENTION_MS};
use tarn_wire::messages::ReadMirrorTimelineRequest;

use self::events::{
    COMMAND_KINDS, DRILL_KINDS, EventList, FAILOVER_KINDS, VERIFY_KINDS, Verifications,
};
pub use self::page::CONTENT_SECURITY_POLICY;
pub use self::report::AuditReport;
use self::report::Restorable;
pub use self::timeline::Series;
use self::timeline::Timeline;
use crate::client::Admin;
use crate::error::AdminError;
use crate::history::HistoryQuery;
use crate::retry::POLL;
use crate::topics::Topics;

/// How long a read waits for a leader that is being elected or is loading.
const LEADER_WAIT: Duration = Duration::from_secs(10);
/// The most events of one section. Continuous verification records 2,160 a broker in 90 days.
const EVENTS_MAX: usize = 50_000;

/// The time that a report or a series covers, in epoch ms.
#[derive(Clone, Copy, Debug)]
pub struct ReportPeriod {
    /// The start; `None` for `range_ms` before the end.
    pub since_ms: Option<i64>,
    /// The end; `None` for now, by the cluster's clock.
    pub until_ms: Option<i64>,
    /// The length, unless the start is given.
    pub range_ms: i64,
}

impl ReportPeriod {
    /// The period of this length that ends now.
    pub fn last(range_ms: i64) -> ReportPeriod {
        ReportPeriod {
            since_ms: None,
            until_ms: None,
            range_ms,
        }
    }
}

impl Admin {
    /// The RPO and throughput of a mirror, in steps for a chart.
    pub async fn series(&self, mirror: &str, period: ReportPeriod) -> Result<Series, AdminError> {
        Ok(self.timeline(mirror, period).await?.series())
    }

    /// The report of a mirror, which may have been deleted.
    pub async fn audit(
        &self,
        mirror: &str,
        period: ReportPeriod,
    ) -> Result<AuditReport, AdminError> {
        let timeline = self.timeline(mirror, period).await?;
        let mut report = AuditReport::new(mirror, &timeline);
        let mirrors = self.list(None).await?;
        if let Some(listed) = mirrors.into_iter().find(|listed| listed.mirror == mirror) {
            report.source = Some(listed.source_bootstrap);
            report.source_cluster_id = Some(listed.source_cluster_id).filter(|id| !id.is_empty());
        }
        self.brokers().await?;
        report.cluster_id = self.cluster.view().cluster_id.map(String::from);
        let query = |kinds: &[&str]| HistoryQuery {
            topics: Topics::All,
            kinds: kinds.iter().map(ToString::to_string).collect(),
            since_ms: timeline.created_ms.max(Some(timeline.time.start)),
            // The latest events are newer than the latest sample.
            until_ms: period.until_ms.map(|ms| ms.max(timeline.time.end)),
            limit: EVENTS_MAX,
        };
        report.drills = self.event_list(mirror, query(DRILL_KINDS)).await?;
        report.failovers = self.event_list(mirror, query(FAILOVER_KINDS)).await?;
        let commands = self.event_list(mirror, query(COMMAND_KINDS)).await?;
        let failovers = &mut report.failovers;
        failovers.unknown_before_ms = failovers.unknown_before_ms.max(commands.unknown_before_ms);
        // A command precedes its effects, also within a millisecond.
        let lists = [&commands, &report.failovers, &report.drills];
        report.entries = entries::entries(lists.into_iter().flat_map(|list| &list.events));
        let verifications = self.event_list(mirror, query(VERIFY_KINDS)).await?;
        report.verifications = Verifications::new(verifications);
        report.restorable = match self.archive(mirror, None, i64::MAX).await {
            Ok(archive) => Restorable::new(archive),
            Err(error) => {
                self.events
                    .warn(format!("The restorable times are unknown: {error}"));
                Restorable::unknown(&error)
            }
        };
        Ok(report)
    }

    async fn event_list(&self, mirror: &str, query: HistoryQuery) -> Result<EventList, AdminError> {
        let history = self.read_history(mirror, &query).await?;
        Ok(EventList::new(history, query.since_ms.unwrap_or(0)))
    }

    async fn timeline(&self, mirror: &str, period: ReportPeriod) -> Result<Timeline, AdminError> {
        let request = ReadMirrorTimelineRequest {
            mirror_name: mirror.into(),
            since_ms: period.since_ms.map_or(-1, |ms| ms.max(0)),
            until_ms: period.until_ms.map_or(-1, |ms| ms.max(0)),
            range_ms: period.range_ms,
            ..Default::default()
        };
        let began = Instant::now();
        loop {
            match self
                .call_coordinator(&request, |response| response.leader_id)
                .await
            {
                Ok(response) => return Timeline::decode(response),
                Err(error) if error.is_retriable() && began.elapsed() < LEADER_WAIT => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
