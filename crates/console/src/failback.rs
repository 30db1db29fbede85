//! Previews and runs a failback on this node.
//!
//! It connects only to the mirror's own source, and its client properties can name no file but an
//! allowed truststore, because a user must not get the node's credentials or network.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_admin::{AdminError, Cancellation, Events, Topics};
use tarn_copy_back::failback::{
    self, FailbackOptions, FailbackReport, PartitionFailback, StateItem, StateKind,
};
use tarn_mirror_model::config::tools::ignored_by_tools;
use tarn_security::{Credentials, Properties, RemoteRules};
use tarn_server::ConsoleSettings;
use tokio::sync::Semaphore;

use crate::action::{ActionRequest, FailbackOption};
use crate::client::Client;
use crate::error::{ApiError, Kind};
use crate::json::{first, plan_lines};

/// Below the limit of a request.
pub(crate) const PREVIEW_TIME_MAX: Duration = Duration::from_secs(45);
/// Previews and failbacks at a time. Each holds batches and tables in the node's memory.
const RUNNING_MAX: usize = 2;

/// What the failbacks of one node share.
#[derive(Clone)]
pub(crate) struct Failbacks {
    /// `mirror.source.allowed.addresses`.
    source_addresses: Vec<String>,
    source_rules: Arc<RemoteRules>,
    running: Arc<Semaphore>,
}

/// A failback that has been previewed.
#[derive(Clone)]
pub(crate) struct FailbackPlan {
    node: Failbacks,
    client: Client,
    mirror: String,
    topics: Topics,
    options: FailbackOptions,
    /// The topics that the preview has left behind. The job does not select them.
    unselected: Vec<StateItem>,
}

impl Failbacks {
    pub(crate) fn new(settings: &ConsoleSettings) -> Failbacks {
        let running = Arc::new(Semaphore::new(RUNNING_MAX));
        Failbacks {
            source_addresses: settings.source_addresses.clone(),
            source_rules: settings.source_rules.clone(),
            running,
        }
    }

    /// The plan, which is limited to the previewed topics, and its preview.
    pub(crate) async fn plan(
        &self,
        client: &Client,
        request: &ActionRequest,
        events: Events,
    ) -> Result<(FailbackPlan, Value), ApiError> {
        let mut plan = FailbackPlan {
            node: self.clone(),
            client: client.clone(),
            mirror: request.mirror.clone(),
            topics: request.topics()?,
            options: self.options(request, &events).await?,
            unselected: Vec::new(),
        };
        let own = plan.clone();
        let preview = self.on_own_thread(async move || {
            let survey = async {
                let admin = own.client.connect(events).await?;
                let failback = failback::plan(&admin, &own.mirror, &own.topics, own.options);
                let report = failback.await?.report().await;
                Ok((report, admin.verdict(&own.mirror).await.ok()))
            };
            let late = "The preview takes too long for the console. Use tarn mirror failback";
            let survey = tokio::time::timeout(PREVIEW_TIME_MAX, survey).await;
            survey.unwrap_or_else(|_| Err(AdminError::Retriable(late.into())))
        });
        let (report, verdict) = preview.await??;
        let topics = [report.topics.as_slice(), &report.resuming].concat();
        let preview = json!({
            "verdict": verdict,
            "topics": first(&topics),
            "failback": summary(&report),
        });
        plan.topics = Topics::Names(topics);
        plan.unselected = report.left_behind;
        plan.unselected
            .retain(|item| item.kind == StateKind::Topic && item.name != "*");
        Ok((plan, preview))
    }

    pub(crate) async fn options(
        &self,
        request: &ActionRequest,
        events: &Events,
    ) -> Result<FailbackOptions, ApiError> {
        let written = Properties::from_iter(request.properties()?);
        if let Some(warning) = ignored_by_tools(&written) {
            events.warn(format!("Client properties: {warning}"));
        }
        let credentials = Credentials::new(written, self.source_rules.clone());
        let security = credentials.current().await;
        let security = security.map_err(|error| ApiError::usage(error.to_string()))?;
        Ok(FailbackOptions {
            security,
            allowed_addresses: self.source_addresses.clone(),
            reconcile_tables: request.has(FailbackOption::ReconcileTables).then_some(true),
            keep_offsets: request.keep_offsets,
            copy_new_topics: request.has(FailbackOption::CopyNewTopics).then_some(true),
            copy_configs: request.has(FailbackOption::CopyConfigs).then_some(true),
            copy_acls: request.has(FailbackOption::CopyAcls).then_some(true),
            accept_removal: request.has(FailbackOption::AcceptRemoval),
            ..FailbackOptions::default()
        })
    }

    /// A failback compresses and compares records, which would stall the console's only thread.
    pub(crate) async fn on_own_thread<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let busy = |_| ApiError::new(Kind::TooMany, "Other failbacks are running on this node");
        let permit = self.running.clone().try_acquire_owned().map_err(busy)?;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build()?;
            Ok::<_, std::io::Error>(runtime.block_on(work()))
        });
        let done = done.await.unwrap_or_else(|panic| Err(panic.into()));
        done.map_err(|error| AdminError::Failed(error.to_string()).into())
    }
}

impl FailbackPlan {
    /// Sets `report` once Kafka has been compared, also if the failback then fails.
    pub(crate) async fn run(
        &self,
        events: Events,
        cancellation: Cancellation,
        report: &mut Value,
    ) -> Result<(), ApiError> {
        let own = self.clone();
        let run = self.node.on_own_thread(async move || {
            let admin = own.client.connect(events).await?;
            let plan = failback::plan_run(&admin, &own.mirror, &own.topics, own.options);
            let mut failback = cancellation.unless_aborted(plan).await?;
            let parts = async {
                failback.catch_up(&cancellation).await?;
                failback.cut_over(&cancellation).await?;
                failback.mirror_again(&cancellation).await
            };
            let outcome = parts.await;
            Ok::<_, AdminError>((failback.report().await, outcome))
        });
        let (mut result, outcome) = run.await??;
        result.left_behind.extend_from_slice(&self.unselected);
        let mut steps = Vec::new();
        if outcome.is_ok() && result.verified {
            steps.extend(result.start_steps());
            steps.extend(result.standby_notes());
            steps.extend(result.standby_steps());
        }
        *report = json!({
            "topics": first(&result.topics),
            "failback": summary(&result),
            "nextSteps": steps,
        });
        Ok(outcome?)
    }
}

fn summary(report: &FailbackReport) -> Value {
    let mut warnings = report.warnings();
    if !report.verified && !report.topics.is_empty() {
        warnings.extend(plan_lines(report.plan.clone()));
    }
    json!({
        "target": report.target,
        "verified": report.verified,
        "copiedRecords": report.sum(|partition| partition.copied_records),
        "remainingOffsets": report.sum(PartitionFailback::remaining),
        "kafkaOnlyRecords": report.kafka_only_records(),
        "created": first(&report.created),
        "activeOnKafka": first(&report.active_on_kafka),
        "changes": first(&report.changes),
        "leftBehind": first(&report.left_behind),
        "warnings": warnings,
    })
}
