//! What a failover would lose, or has lost. Every broker is asked for the partitions that it leads.

mod by_topic;
mod harms;
mod report;
mod unfinished;

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_wire::Str;
use tarn_wire::messages::DescribeMirrorLossRequest;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use self::by_topic::no_response;
pub use self::report::{Loss, LossState, PartitionLoss};
use crate::action::TopicChange;
use crate::client::{Admin, call_own_on};
use crate::findings::{self, separate_lines};
use crate::topics::Topics;

/// How long a preview lets the brokers wait for the source.
const SOURCE_WAIT_MS: i32 = 2_000;
/// How long a preview waits for the brokers.
const PREVIEW_WAIT: Duration = Duration::from_secs(10);
/// How much longer the table may make a failover command.
const AFTER_FAILOVER_WAIT: Duration = Duration::from_millis(500);
/// The same for a command that has waited for the failover anyway.
const AFTER_WAITING_WAIT: Duration = Duration::from_secs(2);
/// How long a source that is up may take to contradict a report of no loss.
const RECHECK_WAIT_MS: i32 = 1_000;
/// How long a failover waits for the findings that it would erase.
const QUICK_WAIT: Duration = Duration::from_millis(300);
/// How much longer it waits for the offsets of groups. Afterwards, no report can name the groups
/// that were ahead.
const QUICK_GROUPS_WAIT_MS: u16 = 1_000;
/// Pauses between questions while partitions are still fetched. Few: they cost the brokers time.
const PAUSES_MS: [u64; 4] = [10, 30, 60, 120];

/// How much longer its report may make a failover command.
pub(crate) fn report_wait(has_waited: bool) -> Duration {
    match has_waited {
        true => AFTER_WAITING_WAIT,
        false => AFTER_FAILOVER_WAIT,
    }
}

fn request(mirror: &str, topics: &[String], source_wait_ms: i32) -> DescribeMirrorLossRequest {
    DescribeMirrorLossRequest {
        mirror_name: mirror.into(),
        topics: topics.iter().map(Str::from).collect(),
        source_wait_ms,
        ..Default::default()
    }
}

/// Adds to `loss` what the brokers say `until` then; gives why some say nothing.
async fn gather(
    admin: &Admin,
    request: &DescribeMirrorLossRequest,
    until: Instant,
    loss: &mut Loss,
) -> Vec<String> {
    let Ok(Ok(brokers)) = timeout_at(until, admin.brokers()).await else {
        return vec!["Could not get the list of brokers from the cluster".into()];
    };
    let mut asked = JoinSet::new();
    for broker in brokers {
        let (cluster, request) = (admin.cluster.clone(), request.clone());
        let response = async move {
            let handle = cluster.broker(broker).await?;
            call_own_on(&handle, &request).await
        };
        asked.spawn(async move { (broker, timeout_at(until, response).await) });
    }
    let mut problems = Vec::new();
    for (broker, response) in asked.join_all().await {
        match response {
            Ok(Ok(response)) => loss.add(response),
            Ok(Err(error)) => {
                problems.push(format!("Broker {broker} did not report the loss: {error}"))
            }
            Err(_) => problems.push(format!("Broker {broker} did not respond in time")),
        }
    }
    problems
}

impl Admin {
    /// The findings that one broker has at hand. Never fails.
    async fn quick_findings(&self, mirror: &str, groups_wait_ms: u16) -> Loss {
        let mut request = request(mirror, &[], 0);
        request.findings_only = true;
        request.groups_wait_ms = groups_wait_ms.into();
        let limit = QUICK_WAIT + Duration::from_millis(groups_wait_ms.into());
        let mut loss = Loss::default();
        if let Ok(Ok(response)) = tokio::time::timeout(limit, self.call_own(&request)).await {
            loss.add(response);
        }
        loss
    }

    /// The findings about the topics of `change` that its failover erases. Never fails.
    pub(crate) async fn findings_before_failover(&self, change: &TopicChange) -> BTreeSet<Finding> {
        let mirror = change.mirror.as_str();
        let mut loss = self.quick_findings(mirror, QUICK_GROUPS_WAIT_MS).await;
        loss.warn_if_groups_are_unknown(mirror);
        findings::selected(loss.findings, &change.topics)
    }

    /// Warns of topics whose retention at the source is unknown. Call it after an add.
    pub(crate) async fn warn_of_unknown_retention(&self, mirror: &str, topics: &Topics) {
        let found = self.quick_findings(mirror, 0).await.findings;
        let found = findings::selected(found, topics);
        for line in separate_lines(found.iter().filter(|it| it.kind == FindingKind::Retention)) {
            self.events.warn(line);
        }
    }

    /// The current report for these topics, with a generous wait for the source.
    pub async fn current_loss(&self, mirror: &str, topics: &[String]) -> Loss {
        let request = request(mirror, topics, PREVIEW_WAIT.as_millis() as i32);
        let (until, mut loss) = (Instant::now() + 2 * PREVIEW_WAIT, Loss::default());
        let problems = gather(self, &request, until, &mut loss).await;
        loss.notes.extend(problems);
        loss
    }

    /// What a failover of `topics` has lost, or would. Never asks the source, and never fails.
    pub async fn recorded_loss(&self, mirror: &str, topics: &[String], wait: Duration) -> Loss {
        let until = Instant::now() + wait;
        let mut loss = Loss::default();
        gather(self, &request(mirror, topics, 0), until, &mut loss).await;
        loss
    }

    /// What the failover of `topics` has lost, and how both clusters have been used since then.
    /// Never fails.
    pub(crate) async fn loss_with_usage(
        &self,
        mirror: &str,
        topics: &[String],
        wait: Duration,
    ) -> Loss {
        let mut request = request(mirror, topics, 0);
        request.with_usage = true;
        let mut loss = Loss::default();
        gather(self, &request, Instant::now() + wait, &mut loss).await;
        loss
    }

    /// Asks the source about the partitions that were added to `topics` after their failover. The
    /// brokers keep no loss for them. Never fails.
    pub(crate) async fn count_added_partitions(
        &self,
        mirror: &str,
        topics: &[String],
        loss: &mut Loss,
    ) {
        let request = request(mirror, topics, RECHECK_WAIT_MS);
        let until = Instant::now() + AFTER_WAITING_WAIT;
        let mut current = Loss::default();
        gather(self, &request, until, &mut current).await;
        loss.count_added_partitions(&current);
    }

    /// What a failover of `topics`, which `change` has matched, would lose now. Never fails.
    pub(crate) async fn preview_loss(&self, change: &TopicChange, topics: &[String]) -> Loss {
        let request = request(&change.mirror, topics, SOURCE_WAIT_MS);
        self.gather_preview(change, &request).await
    }

    /// As [`Admin::preview_loss`], with the harm that is known in advance. A promote has no use for
    /// that, because it runs a check and syncs the groups.
    pub(crate) async fn preview_harm(&self, change: &TopicChange, topics: &[String]) -> Loss {
        let mut request = request(&change.mirror, topics, SOURCE_WAIT_MS);
        request.with_check = true;
        request.groups_wait_ms = SOURCE_WAIT_MS;
        let mut loss = self.gather_preview(change, &request).await;
        if !topics.is_empty() {
            loss.warn_if_groups_are_unknown(&change.mirror);
            loss.warn_if_check_is_unknown();
        }
        loss
    }

    async fn gather_preview(
        &self,
        change: &TopicChange,
        request: &DescribeMirrorLossRequest,
    ) -> Loss {
        let mut loss = Loss::default();
        if !request.topics.is_empty() {
            let problems = gather(self, request, Instant::now() + PREVIEW_WAIT, &mut loss).await;
            let is_whole = loss.has_all_leaders() && (problems.is_empty() || !loss.is_empty());
            loss.is_partial = !is_whole;
            loss.notes.extend(problems);
        }
        loss.findings = findings::selected(loss.findings, &change.topics);
        loss
    }

    /// Replaces a report of no loss if the source contradicts it. Fetches, on which the report is
    /// based, do not show records behind the high watermark.
    pub(crate) async fn recheck_loss(&self, mirror: &str, topics: &[String], loss: &mut Loss) {
        if loss.lost() != Some(0) {
            return;
        }
        let request = request(mirror, topics, RECHECK_WAIT_MS);
        let until = Instant::now() + AFTER_WAITING_WAIT;
        let mut current = Loss::default();
        let problems = gather(self, &request, until, &mut current).await;
        if current.lost() > Some(0) {
            current.is_partial = !current.has_failed_over();
            current.notes.extend(problems);
            current.findings = std::mem::take(&mut loss.findings);
            *loss = current;
        }
    }

    /// What the failover of `topics` has lost. Never asks the source, and never fails. `known` are
    /// the [`Admin::findings_before_failover`].
    pub(crate) async fn loss_after_failover(
        &self,
        change: &TopicChange,
        topics: &[String],
        known: BTreeSet<Finding>,
        has_waited: bool,
    ) -> Loss {
        let wait = report_wait(has_waited);
        let until = Instant::now() + wait;
        let mut request = request(&change.mirror, topics, 0);
        request.with_check = true;
        let mut loss = Loss::default();
        let mut problems = gather(self, &request, until, &mut loss).await;
        for pause in PAUSES_MS.map(Duration::from_millis) {
            if loss.has_failed_over() || !problems.is_empty() || Instant::now() + 2 * pause >= until
            {
                break;
            }
            sleep(pause).await;
            problems = gather(self, &request, until, &mut loss).await;
        }
        let is_final = loss.has_failed_over() && (problems.is_empty() || !loss.is_empty());
        loss.is_partial = !is_final;
        loss.notes.extend(problems);
        let found = loss.findings.into_iter().chain(known);
        let found = found.filter(|finding| !harms::is_about_other_topic(finding, topics));
        loss.findings = findings::selected(found, &change.topics);
        loss.warn_if_check_is_unknown();
        loss
    }
}
