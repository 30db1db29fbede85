//! Previews and runs a failback on this node.
//!
//! It connects only to the mirror's own source, and its client properties can name no file but an
//! allowed truststore, because a user must not get the node's credentials or network.

use std::sync::Arc;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use tarn_admin::layout::Layout;
use tarn_admin::{AdminError, Cancellation, Events, Topics};
use tarn_copy_back::failback::{
    self, Failback, FailbackOptions, FailbackReport, PartitionFailback, StateKind,
};
use tarn_mirror_model::config::tools::ignored_by_tools;
use tarn_security::{Credentials, Properties, RemoteRules};
use tarn_server::ConsoleSettings;
use tokio::sync::{Semaphore, watch};

use crate::action::ActionRequest;
use crate::client::Client;
use crate::error::{ApiError, Kind};
use crate::json::first;

/// Below the limit of a request.
pub(crate) const PREVIEW_TIME_MAX: Duration = Duration::from_secs(45);
/// Previews and failbacks at a time. Each holds batches and tables in the node's memory.
const RUNNING_MAX: usize = 2;
/// How long a failback waits for the confirmation of its cutover.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3_600);

const NOT_STOPPED: &str = "\
There was no cutover, so Tarn still accepts writes. Stop the applications, and fail back again";

const NOT_MIRRORED: &str = "\
The applications can stay on Kafka, but Tarn is not their standby until the failback is repeated.";

/// The part of a failback that a job has reached.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Stage {
    /// Tarn accepts writes.
    #[default]
    Copying,
    /// The copy has caught up and Tarn is quiet, but the user has not confirmed the cutover.
    AwaitingCutover,
    CuttingOver,
    /// The groups have moved, so the applications may start on Kafka.
    MirroringAgain,
}

/// What a running failback shares with its job: its stage and its latest report.
#[derive(Clone, Default)]
pub(crate) struct Course(watch::Sender<(Stage, Value)>);

impl Serialize for Course {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.borrow().0.serialize(serializer)
    }
}

impl Course {
    pub(crate) fn report(&self) -> Value {
        self.0.borrow().1.clone()
    }

    /// Lets the cutover begin. Returns false if the failback is not waiting for that.
    pub(crate) fn confirm(&self) -> bool {
        self.0.send_if_modified(|(stage, _)| {
            let is_waiting = *stage == Stage::AwaitingCutover;
            if is_waiting {
                *stage = Stage::CuttingOver;
            }
            is_waiting
        })
    }

    /// Waits for [`Course::confirm`].
    async fn ask(&self) {
        self.enter(Stage::AwaitingCutover);
        let mut changes = self.0.subscribe();
        // It fails only without a sender, and `self` is one.
        let _ = changes.wait_for(|it| it.0 == Stage::CuttingOver).await;
    }

    fn enter(&self, stage: Stage) {
        self.0.send_modify(|it| it.0 = stage);
    }

    fn publish(&self, report: &FailbackReport, text: &str, steps: &[String]) {
        let report = json!({
            "topics": first(&report.topics),
            "failback": summary(report, text),
            "nextSteps": steps,
        });
        self.0.send_modify(|it| it.1 = report);
    }
}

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
    needs_confirmation: bool,
    /// The job repeats the selection, and is rejected if that finds other topics than these.
    previewed: [Vec<String>; 3],
    pub(crate) course: Course,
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
            needs_confirmation: request.confirm_cutover,
            previewed: Default::default(),
            course: Course::default(),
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
        let is_salvaged = verdict.as_ref().is_some_and(|verdict| verdict.is_salvaged);
        let preview = json!({
            "verdict": verdict,
            "topics": first(&topics),
            "failback": summary(&report, &report.plan_text(is_salvaged, Layout::Summary)),
        });
        plan.previewed = selected(&report);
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
            skip_lost: request.skip_lost.iter().cloned().collect(),
            reconcile_tables: request.reconcile_tables,
            keep_offsets: request.keep_offsets,
            copy_new_topics: request.copy_new_topics,
            copy_configs: request.copy_configs,
            copy_acls: request.copy_acls,
            accept_removal: request.accept_removal,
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
    /// Its course gets the report once Kafka has been compared, also if the failback then fails.
    pub(crate) async fn run(
        &self,
        events: Events,
        cancellation: Cancellation,
    ) -> Result<(), ApiError> {
        let own = self.clone();
        let run = async move || Box::pin(own.run_parts(events, &cancellation)).await;
        self.node.on_own_thread(run).await?
    }

    async fn run_parts(&self, events: Events, cancellation: &Cancellation) -> Result<(), ApiError> {
        let admin = self.client.connect(events).await?;
        let plan = failback::plan_run(&admin, &self.mirror, &self.topics, self.options.clone());
        let mut failback = cancellation.unless_aborted(plan).await?;
        let plan = failback.report().await;
        if selected(&plan) != self.previewed {
            return Err(ApiError::outdated_preview());
        }
        let outcome = self.cut_over(&mut failback, cancellation).await;
        let report = failback.report().await;
        let mut text = report.result_text(&plan, outcome.is_ok(), Layout::Summary);
        let mut steps = Vec::new();
        if outcome.is_ok() && !report.topics.is_empty() {
            // The text ends with them.
            steps.extend(report.start_steps());
            text = text.replace(&(steps.join("\n") + "\n"), "");
        }
        self.course.publish(&report, &text, &steps);
        outcome?;
        self.course.enter(Stage::MirroringAgain);
        let outcome = failback.mirror_again(cancellation).await;
        let report = failback.report().await;
        match outcome {
            Ok(()) => text += &report.standby_text(Layout::Summary),
            Err(_) => text += NOT_MIRRORED,
        }
        self.course.publish(&report, &text, &steps);
        Ok(outcome?)
    }

    /// Runs the failback until the applications may start on Kafka.
    async fn cut_over(
        &self,
        failback: &mut Failback<'_>,
        cancellation: &Cancellation,
    ) -> Result<(), AdminError> {
        failback.catch_up(cancellation).await?;
        if self.needs_confirmation && failback.ends_writes() {
            let answer = tokio::time::timeout(ANSWER_WAIT_MAX, self.course.ask());
            let answer = cancellation.unless_aborted(async { Ok(answer.await.is_ok()) });
            if !answer.await.unwrap_or(false) {
                return Err(AdminError::NotReached(NOT_STOPPED.into()));
            }
        }
        self.course.enter(Stage::CuttingOver);
        failback.cut_over(cancellation).await
    }
}

/// The topics that a plan copies, mirrors again, or leaves on Tarn.
fn selected(report: &FailbackReport) -> [Vec<String>; 3] {
    let items = report.left_behind.iter();
    let left = items.filter(|item| item.kind == StateKind::Topic);
    let left = left.map(|item| item.name.clone()).collect();
    [report.topics.clone(), report.resuming.clone(), left]
}

/// The figures of a report, and its `text` for people.
fn summary(report: &FailbackReport, text: &str) -> Value {
    json!({
        "text": text,
        "target": report.target,
        "verified": report.verified,
        "cutOver": report.cut_over,
        "copiedRecords": report.sum(|partition| partition.copied_records),
        "remainingOffsets": report.sum(PartitionFailback::remaining),
        "kafkaOnlyRecords": report.kafka_only_records(),
        "created": first(&report.created),
        "activeOnKafka": first(&report.active_on_kafka),
        "changes": first(&report.changes),
        "leftBehind": first(&report.left_behind),
        "warnings": report.warnings(),
    })
}
