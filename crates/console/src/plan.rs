//! An action in two steps, as in `tarn mirror`: a plan, which changes nothing and has a preview,
//! and its execution, which changes the previewed topics and no others.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tarn_admin::{
    Action, Admin, AdminError, Cancellation, ChangePlan, DrillTopic, ErrorKind, PromoteOptions,
    PromotePlan, TopicChange, Topics, TruncationPreview, VerifyOptions, report_wait,
};
use tarn_mirror_model::config::unknown::is_harmless;
use tarn_security::properties_file;
use tarn_wire::Uuid;

use crate::action::{ActionRequest, Verb};
use crate::error::ApiError;
use crate::json::{first, merged};
use crate::reports;

/// Plans that a session keeps.
const PLANS_MAX: usize = 4;
/// An older preview no longer shows what the action would do.
const PLAN_AGE_MAX: Duration = Duration::from_secs(600);
/// How long a job waits for the new state of its topics.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// How long a preview waits for the consistent point.
const POINT_WAIT: Duration = Duration::from_secs(20);

enum Work {
    Create(Vec<(String, String)>),
    Change(ChangePlan),
    Add(ChangePlan, TruncationPreview),
    ConsistentFailover(ChangePlan),
    Promote(PromotePlan),
    Verify(Topics),
    Drill(BTreeSet<String>),
    DeleteDrill(Vec<DrillTopic>),
}

pub(crate) struct Plan {
    pub(crate) id: String,
    pub(crate) request: ActionRequest,
    work: Work,
    made: Instant,
}

/// The plans of one session that have not been started.
#[derive(Default)]
pub(crate) struct Plans(Mutex<VecDeque<Plan>>);

impl Plans {
    pub(crate) fn add(&self, plan: Plan) {
        let mut plans = self.0.lock();
        plans.push_front(plan);
        plans.truncate(PLANS_MAX);
    }

    /// Removes a plan in order to run it.
    pub(crate) fn take(&self, id: &str, confirmation: Option<&str>) -> Result<Plan, ApiError> {
        let mut plans = self.0.lock();
        plans.retain(|it| it.made.elapsed() < PLAN_AGE_MAX);
        let expired = || ApiError::not_found("The preview has expired. Preview the action again");
        let at = plans
            .iter()
            .position(|it| it.id == id)
            .ok_or_else(expired)?;
        if let Some(wanted) = plans[at]
            .confirmation()
            .filter(|it| Some(*it) != confirmation)
        {
            let message = format!("Type {wanted} to confirm. Nothing was changed");
            return Err(ApiError::new(ErrorKind::NotConfirmed, message));
        }
        plans.remove(at).ok_or_else(expired)
    }
}

fn changed_since_preview() -> AdminError {
    AdminError::Precondition("The topics changed after the preview. Nothing was changed".into())
}

impl Plan {
    /// The plan and its preview.
    pub(crate) async fn new(
        admin: &Admin,
        request: ActionRequest,
    ) -> Result<(Plan, Value), ApiError> {
        let (work, preview) = match request.action {
            Verb::Create => create(admin, &request).await?,
            Verb::Add => change(admin, &request, Action::Add).await?,
            Verb::Pause => change(admin, &request, Action::Pause).await?,
            Verb::Resume => change(admin, &request, Action::Resume).await?,
            Verb::Failover => change(admin, &request, Action::Failover).await?,
            Verb::Promote => promote(admin, &request).await?,
            Verb::Verify => verify(admin, &request).await?,
            Verb::Drill | Verb::DeleteDrill => drill(admin, &request).await?,
        };
        let plan = Plan {
            id: Uuid::random().to_string(),
            request,
            work,
            made: Instant::now(),
        };
        Ok((plan, preview))
    }

    /// What the user must type if the action cannot be undone, or stops producers.
    pub(crate) fn confirmation(&self) -> Option<&str> {
        // The preview has a row for each partition that the destination already has.
        let ends_writes = matches!(&self.work, Work::Add(_, it) if !it.partitions.is_empty());
        let is_final = [Verb::Failover, Verb::Promote, Verb::DeleteDrill];
        (ends_writes || is_final.contains(&self.request.action)).then_some(&self.request.mirror)
    }

    /// The other actions are a few requests, which a cancellation would leave half done.
    pub(crate) fn is_cancellable(&self) -> bool {
        matches!(
            self.work,
            Work::Promote(_) | Work::Verify(_) | Work::Drill(_)
        )
    }

    /// Sets `report` if there is one, which may be so after an error too.
    pub(crate) async fn run(
        &self,
        admin: &Admin,
        cancellation: &Cancellation,
        report: &mut Value,
    ) -> Result<(), AdminError> {
        let (mirror, prefix) = (self.request.mirror.as_str(), self.request.prefix());
        let (plan, changed) = match &self.work {
            Work::Create(configs) => {
                return admin.create_mirror(mirror, configs.clone(), false).await;
            }
            Work::Promote(plan) => return admin.promote(plan, cancellation).await,
            Work::Verify(topics) => {
                let options = VerifyOptions {
                    rejects_failed: true,
                    ..VerifyOptions::default()
                };
                let verify = admin.verify(mirror, topics, &options);
                let verified = cancellation.unless_aborted(verify).await?;
                let outcome = verified.outcome();
                *report = json!({"verification": reports::verification(verified)});
                return outcome;
            }
            Work::Drill(topics) => {
                let mut drill = admin.drill(mirror, prefix);
                return drill.create(topics, self.request.force, cancellation).await;
            }
            Work::DeleteDrill(topics) => {
                let drill = admin.drill(mirror, prefix);
                return match drill.list().await? == *topics {
                    true => drill.delete().await,
                    false => Err(changed_since_preview()),
                };
            }
            Work::Add(plan, previewed) => {
                let now = admin
                    .preview_truncation(mirror, &plan.expected.topics)
                    .await?;
                now.outcome()?;
                if now.records() > 0 && now != *previewed {
                    return Err(changed_since_preview());
                }
                (plan, admin.apply(plan, Some(WAIT_MAX)).await)
            }
            Work::Change(plan) => (plan, admin.apply(plan, Some(WAIT_MAX)).await),
            Work::ConsistentFailover(plan) => (
                plan,
                admin
                    .apply_consistent(plan, Some(WAIT_MAX), WAIT_MAX)
                    .await?,
            ),
        };
        *report = reports::change(&changed);
        changed.outcome(plan.change.action)
    }
}

type Planned = Result<(Work, Value), ApiError>;

async fn create(admin: &Admin, request: &ActionRequest) -> Planned {
    let text = request.config.as_deref().unwrap_or_default();
    let entries = properties_file::parse(text.as_bytes()).map_err(|error| {
        ApiError::usage(format!(
            "Line {} of the configs: {}",
            error.line, error.message
        ))
    })?;
    let source = request
        .source
        .clone()
        .map(|it| ("bootstrap.servers".to_owned(), it));
    let mut configs: Vec<(String, String)> = Vec::new();
    for (key, value) in entries
        .into_iter()
        .map(|it| (it.key, it.value))
        .chain(source)
    {
        configs.retain(|it| it.0 != key);
        configs.push((key, value));
    }
    for (key, _) in configs.extract_if(.., |it| is_harmless(&it.0)) {
        admin.events().warn(format!(
            "{key} is ignored, because a mirror does not use it"
        ));
    }
    admin.check_create(&request.mirror, &configs).await?;
    admin.check_new_patterns(&configs).await?;
    // Only the names: values may be secrets.
    let preview = json!({"configs": first(configs.iter().map(|it| &it.0))});
    Ok((Work::Create(configs), preview))
}

async fn change(admin: &Admin, request: &ActionRequest, action: Action) -> Planned {
    let mirror = &request.mirror;
    let mut plan = admin
        .plan(TopicChange::new(mirror, action, request.topics()?))
        .await?;
    // A rejected topic does not hold up a plain failover. Other changes are all or nothing.
    if action != Action::Failover || request.consistent {
        plan.expected.outcome(action)?;
    }
    let topics = &plan.expected.topics;
    if action == Action::Failover {
        let transactions = async {
            if !request.consistent {
                return Ok(admin
                    .torn_transactions(mirror, topics, report_wait(true))
                    .await);
            }
            let topics = plan.consistent_topics();
            let point = admin.preview_consistent(mirror, topics, POINT_WAIT).await?;
            point.outcome().map(|()| Some(point))
        };
        let (loss, transactions) =
            tokio::join!(admin.preview_loss(&plan.change, topics), transactions);
        (plan.expected.loss, plan.expected.consistency) = (Some(loss), transactions?);
    }
    let preview = reports::change(&plan.expected);
    if action == Action::Add {
        let truncation = admin
            .preview_truncation(mirror, &plan.expected.topics)
            .await?;
        truncation.outcome()?;
        let existing = BTreeSet::from_iter(truncation.partitions.iter().map(|it| &it.topic));
        if let Some(topic) = existing.first() {
            admin.events().warn(format!(
                "{} topic(s), such as {topic}, already exist on this cluster. Once they are added, \
                 they reject writes",
                existing.len()
            ));
        }
        let more = json!({"truncation": reports::truncation(&truncation)});
        return Ok((Work::Add(plan, truncation), merged(preview, more)));
    }
    match request.consistent {
        true => Ok((Work::ConsistentFailover(plan), preview)),
        false => Ok((Work::Change(plan), preview)),
    }
}

async fn promote(admin: &Admin, request: &ActionRequest) -> Planned {
    let change = TopicChange::new(&request.mirror, Action::Failover, request.topics()?);
    let options = PromoteOptions {
        force: request.force,
        ..PromoteOptions::default()
    };
    let plan = admin
        .plan_promote(&change.mirror, &change.topics, options)
        .await?;
    if let Some(topic) = &plan.paused {
        let message = format!("Cannot promote topic {topic}: it is paused. Resume it first");
        return Err(ApiError::new(ErrorKind::Rejected, message));
    }
    if plan.is_committed {
        admin
            .events()
            .warn("These topics have failed over already. They are only verified");
    }
    let topics = Vec::from_iter(plan.topics.iter().cloned());
    let loss = admin.preview_loss(&change, &topics).await;
    let preview = json!({"topics": first(&topics), "loss": reports::loss(&loss)});
    Ok((Work::Promote(plan), preview))
}

async fn verify(admin: &Admin, request: &ActionRequest) -> Planned {
    let topics = request.topics()?;
    let rows = admin
        .describe_topics(Some(&request.mirror), &topics)
        .await?
        .rows;
    let names = BTreeSet::from_iter(rows.into_iter().map(|it| it.topic));
    Ok((Work::Verify(topics), json!({"topics": first(names)})))
}

async fn drill(admin: &Admin, request: &ActionRequest) -> Planned {
    let prefix = request.prefix();
    let drill = admin.drill(&request.mirror, prefix);
    if request.action == Verb::Drill {
        let topics = drill.plan(&request.topics()?).await?;
        let names = first(topics.iter().map(|it| format!("{prefix}{it}")));
        return Ok((Work::Drill(topics), json!({"topics": names})));
    }
    let topics = drill.list().await?;
    let names = first(topics.iter().map(|it| &it.topic));
    Ok((Work::DeleteDrill(topics), json!({"topics": names})))
}
