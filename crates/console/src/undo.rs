//! Previews and runs an undo on this node, with the restrictions and the limits of a failback.

use serde_json::{Value, json};
use tarn_admin::cluster_plan::ResourceKind;
use tarn_admin::layout::Layout;
use tarn_admin::{AdminError, Cancellation, Events, Topics};
use tarn_copy_back::undo::{self, UndoOptions, UndoReport, UndoScope};

use crate::action::ActionRequest;
use crate::client::Client;
use crate::error::ApiError;
use crate::failback::{Failbacks, PREVIEW_TIME_MAX};
use crate::json::{first, plan_lines};

/// An undo that has been previewed.
#[derive(Clone)]
pub(crate) struct UndoPlan {
    node: Failbacks,
    client: Client,
    mirror: String,
    topics: Topics,
    options: UndoOptions,
}

fn names(report: &UndoReport) -> Vec<String> {
    report
        .topics
        .iter()
        .map(|topic| topic.topic.clone())
        .collect()
}

fn summary(report: &UndoReport) -> Value {
    let mut warnings = report.warnings.lines(Layout::Summary);
    if !report.verified && !report.topics.is_empty() {
        let mut plan = report.plan.clone();
        // The steps of each topic that is undone have these changes.
        plan.reconfigures.retain(|change| {
            change.kind != ResourceKind::Topic || report.unchanged.contains(&change.name)
        });
        warnings.extend(plan_lines(plan));
    }
    let undo = json!({
        "target": report.target,
        "verified": report.verified,
        "topics": first(&report.topics),
        "partitions": first(&report.partitions),
        "groups": first(&report.groups),
        "warnings": first(warnings),
    });
    json!({"topics": first(names(report)), "undo": undo})
}

impl UndoPlan {
    /// The plan, which is limited to the previewed topics, and its preview.
    pub(crate) async fn new(
        node: &Failbacks,
        client: &Client,
        request: &ActionRequest,
        events: Events,
    ) -> Result<(UndoPlan, Value), ApiError> {
        let shared = node.options(request, &events).await?;
        let mut plan = UndoPlan {
            node: node.clone(),
            client: client.clone(),
            mirror: request.mirror.clone(),
            topics: request.topics()?,
            options: UndoOptions {
                scope: (request.since_ms).map_or(UndoScope::Reported, UndoScope::Since),
                bootstrap: None,
                security: shared.security,
                allowed_addresses: shared.allowed_addresses,
                retry_limit: shared.retry_limit,
                accept_removal: shared.accept_removal,
                accept_repeats: request.accept_repeats,
                force: request.force,
            },
        };
        let own = plan.clone();
        let preview = node.on_own_thread(async move || {
            let survey = Box::pin(async {
                let admin = own.client.connect(events).await?;
                let undo = undo::plan(&admin, &own.mirror, &own.topics, own.options).await?;
                Ok(undo.report())
            });
            let late = "The preview takes too long for the console. Use tarn mirror undo";
            let survey = tokio::time::timeout(PREVIEW_TIME_MAX, survey).await;
            survey.unwrap_or_else(|_| Err(AdminError::Retriable(late.into())))
        });
        let report = preview.await??;
        plan.topics = Topics::Names(names(&report));
        Ok((plan, summary(&report)))
    }

    /// Sets `report` once the undo is planned again, also if it then fails.
    pub(crate) async fn run(
        &self,
        events: Events,
        cancellation: Cancellation,
        report: &mut Value,
    ) -> Result<(), ApiError> {
        let own = self.clone();
        let run = self.node.on_own_thread(async move || {
            let admin = own.client.connect(events).await?;
            let plan = Box::pin(undo::plan(&admin, &own.mirror, &own.topics, own.options));
            let mut undo = cancellation.unless_aborted(plan).await?;
            let outcome = undo.run(&cancellation).await;
            Ok::<_, AdminError>((undo.report(), outcome))
        });
        let (result, outcome) = run.await??;
        *report = summary(&result);
        Ok(outcome?)
    }
}
