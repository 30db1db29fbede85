//! The status of all mirrors as one session may see it, and the pages that are cut from it. A
//! browser never receives all partitions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_admin::{
    Admin, AdminError, Diagnosis, Events, Health, MirrorState, MirrorStatus, PartitionStatus,
    Situation, Status, TopicStatus, Topics,
};

use crate::client::Client;
use crate::error::{ApiError, within};
use crate::json::{Page, merged};
use crate::visibility;

const STATUS_TIME_MAX: Duration = Duration::from_secs(15);
/// Problems or notices of one mirror in the overview.
const LINES_MAX: usize = 50;

pub(crate) struct Snapshot {
    status: Status,
    time_ms: i64,
    began: Instant,
    /// How often to poll. It grows with the partitions, which keeps the cost of a page constant.
    refresh: Duration,
}

/// The latest snapshot, and the connections for the next.
#[derive(Default)]
pub(crate) struct StatusCache(tokio::sync::Mutex<(Option<Arc<Snapshot>>, Option<Admin>)>);

impl StatusCache {
    /// A recent snapshot that began after `changed`.
    pub(crate) async fn get(
        &self,
        client: &Client,
        changed: Instant,
    ) -> Result<Arc<Snapshot>, ApiError> {
        let work = async {
            let (latest, connected) = &mut *self.0.lock().await;
            let is_fresh =
                |it: &&Arc<Snapshot>| it.began >= changed && it.began.elapsed() < it.refresh;
            if let Some(snapshot) = latest.as_ref().filter(is_fresh) {
                return Ok(snapshot.clone());
            }
            // After an error or a timeout, the next attempt starts with new connections.
            let admin = match connected.take() {
                Some(admin) => admin,
                None => client.connect(Events::default()).await?,
            };
            let began = Instant::now();
            let mut status = admin.status(None, &Topics::All).await?;
            for mirror in &mut status.mirrors {
                visibility::restrict(&admin, mirror).await?;
            }
            status.unreachable_brokers.extend(admin.stale_warning());
            let snapshot = Snapshot::new(status, began);
            *connected = Some(admin);
            Ok::<_, AdminError>(latest.insert(Arc::new(snapshot)).clone())
        };
        within(STATUS_TIME_MAX, work).await
    }
}

fn health(it: &PartitionStatus) -> (Health, Option<&str>) {
    (it.health, it.reason.as_deref())
}

fn topic_health(topic: &TopicStatus) -> (Health, Option<&str>) {
    let worst = topic.partitions.iter().map(health).min();
    worst.unwrap_or((Health::Changing, None))
}

fn partitions(mirror: &MirrorStatus) -> impl Iterator<Item = &PartitionStatus> {
    mirror.topics.iter().flat_map(|it| &it.partitions)
}

fn summary(it: &MirrorStatus) -> Value {
    let next_steps = match it.verdict.situation {
        // The steps move the applications to this cluster.
        _ if it.verdict.diagnosis == Diagnosis::MirrorAgain => Vec::new(),
        Situation::FailedOver => it.verdict.next_steps.clone(),
        _ => Vec::new(),
    };
    // Not the partitions that have failed over: local producers write to those.
    let active = partitions(it).filter(|it| it.state != MirrorState::Stopped);
    let mut offsets = active.map(|it| it.destination_offset);
    let offset_sum = offsets.try_fold(0_i64, |sum, it| Some(sum.saturating_add(it?)));
    let notices = it.notices.iter().filter(|it| !it.is_routine());
    let fields = json!({
        "mirror": it.mirror,
        "sourceBootstrap": it.source_bootstrap,
        "verdict": it.verdict,
        "nextSteps": next_steps,
        "healthy": it.healthy,
        "topics": it.topics.len(),
        "partitions": partitions(it).count(),
        "states": it.states,
        "healthyPartitions": partitions(it).filter(|it| health(it).0 == Health::Ok).count(),
        "offsetSum": offset_sum,
        "trend": it.throughput.trend_text(),
        "limit": it.throughput.limit_text(),
        "problems": Vec::from_iter(it.problems.iter().take(LINES_MAX)),
        "problemCount": it.problems.len(),
        "notices": Vec::from_iter(notices.clone().take(LINES_MAX)),
        "noticeCount": notices.count(),
    });
    merged(fields, &it.lag)
}

impl Snapshot {
    fn new(status: Status, began: Instant) -> Snapshot {
        let count = status.mirrors.iter().flat_map(partitions).count() as u64;
        Snapshot {
            status,
            time_ms: tarn_types::now_ms(),
            began,
            refresh: Duration::from_millis(count.clamp(2_000, 60_000)),
        }
    }

    fn dated(&self, fields: Value) -> Value {
        let refresh_ms = self.refresh.as_millis() as u64;
        merged(
            json!({"timeMs": self.time_ms, "refreshMs": refresh_ms}),
            fields,
        )
    }

    fn mirror(&self, name: &str) -> Result<&MirrorStatus, ApiError> {
        let found = self.status.mirrors.iter().find(|it| it.mirror == name);
        Ok(found.ok_or_else(|| AdminError::UnknownMirror(name.into()))?)
    }

    pub(crate) fn overview(&self) -> Value {
        let mirrors = self.status.mirrors.iter();
        self.dated(json!({
            "unreachableBrokers": self.status.unreachable_brokers,
            "mirrors": Vec::from_iter(mirrors.map(summary)),
        }))
    }

    /// Problems first, then by name, so that rows stay in place while the lag changes.
    pub(crate) fn topics(&self, mirror: &str, page: &Page) -> Result<Value, ApiError> {
        let topics = self.mirror(mirror)?.topics.iter();
        let mut rows = Vec::from_iter(topics.map(|it| (topic_health(it), it)));
        rows.sort_by_key(|((health, _), _)| *health);
        let text = |((_, reason), it): &((_, Option<&str>), &TopicStatus)| {
            let states = Vec::from_iter(it.states.0.keys().map(|it| it.name())).join(" ");
            format!("{} {states} {}", it.topic, reason.unwrap_or_default())
        };
        Ok(self.dated(page.cut(rows, text, |((health, reason), it)| {
            let fields = json!({
                "topic": it.topic,
                "partitions": it.partitions.len(),
                "states": it.states,
                "health": health,
                "reason": reason,
            });
            merged(fields, &it.lag)
        })))
    }

    pub(crate) fn partitions(
        &self,
        (mirror, topic): (&str, &str),
        page: &Page,
    ) -> Result<Value, ApiError> {
        let found = self
            .mirror(mirror)?
            .topics
            .iter()
            .find(|it| it.topic == topic);
        let found = found.ok_or_else(|| AdminError::UnknownTopics(vec![topic.into()]))?;
        let mut rows = Vec::from_iter(&found.partitions);
        rows.sort_by_key(|it| health(it).0);
        let text = |it: &&PartitionStatus| {
            format!(
                "{} {} {}",
                it.partition,
                it.state,
                health(it).1.unwrap_or_default()
            )
        };
        Ok(self.dated(page.cut(rows, text, |it| {
            let (health, reason) = health(it);
            merged(json!({"health": health, "reason": reason}), it)
        })))
    }
}

#[cfg(test)]
mod tests {
    use tarn_admin::{MirrorRow, MirrorVerdict, PartitionRow};

    use super::*;

    #[test]
    fn the_last_of_ten_thousand_partitions_comes_first_if_it_has_failed() {
        let mut rows = Vec::from_iter((0..10_000).map(|at| PartitionRow {
            state: MirrorState::Mirroring,
            ..PartitionRow::unknown("", &format!("t{:03}", at / 100), at % 100)
        }));
        (rows[9_999].state, rows[9_999].error_message) = (MirrorState::Failed, Some("Why".into()));
        let status = Status {
            mirrors: vec![MirrorStatus::new(
                MirrorRow::default(),
                MirrorVerdict::new("", &rows, &[], ""),
                &rows,
                Vec::new(),
            )],
            unreachable_brokers: Vec::new(),
        };
        let snapshot = Snapshot::new(status, Instant::now());
        let page = |query| serde_json::from_value::<Page>(query).unwrap();
        let topics = snapshot.topics("", &page(json!({}))).unwrap();
        assert_eq!(topics["rows"].as_array().unwrap().len(), 50);
        assert_eq!(topics["rows"][0]["topic"], "t099");
        assert_eq!(topics["rows"][0]["reason"], "Why");
        let found = snapshot
            .topics("", &page(json!({"search": "wHY"})))
            .unwrap();
        assert_eq!(
            (&topics["total"], &found["total"]),
            (&json!(100), &json!(1))
        );
        let partitions = snapshot.partitions(("", "t099"), &page(json!({}))).unwrap();
        assert_eq!(partitions["rows"][0]["partition"], 99);
        let overview = snapshot.overview();
        assert!(overview.to_string().len() < 1_000, "{overview}");
        assert!(overview["mirrors"][0]["offsetSum"].is_null());
    }
}
