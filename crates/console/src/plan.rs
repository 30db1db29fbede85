//! An action in two steps, as in `tarn mirror`: a plan, which changes nothing and has a preview,
//! and its execution, which changes the previewed topics and no others.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::{
    Action, Admin, Cancellation, ChangePlan, ConfigChange, DrillTopic, ErrorKind, Events,
    FailoverOverrides, Limits, PromoteOptions, PromotePlan, RestoreOptions, RestorePlan,
    TopicChange, Topics, VerifyOptions,
};
use tarn_wire::Uuid;

use crate::action::{ActionRequest, Verb};
use crate::client::Client;
use crate::error::ApiError;
use crate::failback::{Course, FailbackPlan, Failbacks, PREVIEW_TIME_MAX};
use crate::json::{first, plan_lines};
use crate::undo::UndoPlan;
use crate::{configure, reports, salvage, visibility};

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
    Configure(Vec<ConfigChange>),
    Change(Box<ChangePlan>),
    Promote(Box<PromotePlan>),
    Failback(Box<FailbackPlan>),
    Salvage(Topics),
    Unfence(Topics),
    Verify(Topics),
    Drill(BTreeSet<String>),
    DeleteDrill(Vec<DrillTopic>),
    Restore(Box<RestorePlan>),
    Undo(Box<UndoPlan>),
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

impl Plan {
    /// The plan and its preview.
    pub(crate) async fn new(
        client: &Client,
        events: Events,
        failbacks: &Failbacks,
        request: ActionRequest,
    ) -> Result<(Plan, Value), ApiError> {
        let admin = &client.connect(events.clone()).await?;
        visibility::check_preview(admin, &request).await?;
        let (work, preview) = match request.action {
            Verb::Create => {
                let (configs, preview) = configure::create(admin, &request).await?;
                (Work::Create(configs), preview)
            }
            Verb::Configure => {
                let (changes, preview) = configure::alter(admin, &request).await?;
                (Work::Configure(changes), preview)
            }
            Verb::Failback => {
                let (plan, preview) = failbacks.plan(client, &request, events).await?;
                (Work::Failback(Box::new(plan)), preview)
            }
            Verb::Undo => {
                let (plan, preview) = UndoPlan::new(failbacks, client, &request, events).await?;
                (Work::Undo(Box::new(plan)), preview)
            }
            Verb::Add => change(admin, &request, Action::Add).await?,
            Verb::Pause => change(admin, &request, Action::Pause).await?,
            Verb::Resume => change(admin, &request, Action::Resume).await?,
            Verb::Failover => failover(admin, &request).await?,
            Verb::Salvage => {
                let (topics, preview) = salvage::preview(admin, &request).await?;
                (Work::Salvage(topics), preview)
            }
            Verb::Unfence => unfence(admin, &request).await?,
            Verb::Promote => promote(admin, &request).await?,
            Verb::Restore => restore(admin, &request).await?,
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
        let is_irreversible = match &self.work {
            Work::Change(plan) => plan.is_irreversible(),
            Work::Promote(_) | Work::Failback(_) | Work::Undo(_) | Work::DeleteDrill(_) => true,
            Work::Create(_)
            | Work::Configure(_)
            | Work::Salvage(_)
            | Work::Unfence(_)
            | Work::Verify(_)
            | Work::Drill(_)
            | Work::Restore(_) => false,
        };
        is_irreversible.then_some(&self.request.mirror)
    }

    /// Whether it is a consistent failover, by the request or by the mirror's configs.
    pub(crate) fn is_consistent(&self) -> bool {
        matches!(&self.work, Work::Change(plan) if plan.change.consistent)
    }

    /// Where a failback is while it runs.
    pub(crate) fn course(&self) -> Option<Course> {
        match &self.work {
            Work::Failback(plan) => Some(plan.course.clone()),
            _ => None,
        }
    }

    /// The other actions are a few requests, which a cancellation would leave half done.
    pub(crate) fn is_cancellable(&self) -> bool {
        matches!(
            self.work,
            Work::Promote(_)
                | Work::Failback(_)
                | Work::Undo(_)
                | Work::Salvage(_)
                | Work::Verify(_)
                | Work::Drill(_)
                | Work::Restore(_)
        )
    }

    /// Sets `report` if there is one, which may be so after an error too.
    pub(crate) async fn run(
        &self,
        client: &Client,
        events: Events,
        cancellation: &Cancellation,
        report: &mut Value,
    ) -> Result<(), ApiError> {
        let (mirror, prefix) = (self.request.mirror.as_str(), self.request.prefix());
        let admin = client.connect(events.clone()).await?;
        match &self.work {
            Work::Create(configs) => admin.create_mirror(mirror, configs.clone(), false).await?,
            Work::Configure(changes) => configure::run(&admin, mirror, changes).await?,
            Work::Change(plan) => {
                if !admin.is_preview_current(plan).await? {
                    return Err(ApiError::outdated_preview());
                }
                let limits = Limits {
                    wait: Some(WAIT_MAX),
                    retry: WAIT_MAX,
                };
                let changed = admin.run(plan, limits).await?;
                *report = reports::change(&changed);
                changed.outcome(plan.change.action)?;
            }
            Work::Promote(plan) => {
                admin.promote(plan, cancellation).await?;
                let step = admin.client_access(mirror, true).await.after_promote() + ".";
                *report = json!({"nextSteps": [step]});
            }
            Work::Failback(plan) => plan.run(events, cancellation.clone()).await?,
            Work::Undo(plan) => plan.run(events, cancellation.clone(), report).await?,
            Work::Salvage(topics) => {
                let salvage = salvage::run(&admin, mirror, topics, report);
                cancellation.unless_aborted(salvage).await?;
            }
            Work::Unfence(topics) => drop(admin.unfence(mirror, topics).await?),
            Work::Verify(topics) => {
                let options = VerifyOptions::default();
                let verify = admin.verify(mirror, topics, &options);
                let verified = cancellation.unless_aborted(verify).await?;
                let outcome = verified.outcome();
                *report = json!({"verification": reports::verification(verified)});
                outcome?;
            }
            Work::Drill(topics) => {
                let mut drill = admin.drill(mirror, prefix);
                drill
                    .create(topics, self.request.force, cancellation)
                    .await?;
            }
            Work::Restore(plan) => {
                admin.restore(plan, cancellation).await?;
                *report = reports::restore(plan);
            }
            Work::DeleteDrill(topics) => {
                let drill = admin.drill(mirror, prefix);
                if drill.list().await? != *topics {
                    return Err(ApiError::outdated_preview());
                }
                drill.delete().await?;
            }
        }
        Ok(())
    }
}

type Planned = Result<(Work, Value), ApiError>;

fn warn_of(admin: &Admin, at_source: Option<ClusterPlan>) {
    for line in at_source.into_iter().flat_map(plan_lines) {
        admin.events().warn(line);
    }
}

async fn change(admin: &Admin, request: &ActionRequest, action: Action) -> Planned {
    let change = TopicChange::new(&request.mirror, action, request.topics()?);
    preview_change(admin, change).await
}

async fn failover(admin: &Admin, request: &ActionRequest) -> Planned {
    let overrides = FailoverOverrides {
        consistent: request.consistent,
        fence: request.fence,
        offset_gap: request.offset_gap,
    };
    let change = admin
        .failover_change(&request.mirror, request.topics()?, overrides)
        .await?;
    preview_change(admin, change).await
}

async fn preview_change(admin: &Admin, change: TopicChange) -> Planned {
    let mut plan = admin.plan(change).await?;
    plan.check()?;
    admin.preview(&mut plan, POINT_WAIT).await?;
    for warning in &plan.expected.warnings {
        admin.events().warn(warning);
    }
    // The dialog of a failover names the fence itself, and has room for only the worst warning.
    if plan.change.action != Action::Failover {
        warn_of(admin, plan.source_plan());
    }
    let mut preview = reports::change(&plan.expected);
    if plan.expected.adds_fence {
        preview["fenceWarning"] = json!(plan.expected.warnings.first());
    }
    if plan.change.action == Action::Failover {
        preview["consistent"] = json!(plan.change.consistent);
        preview["fence"] = json!(plan.change.fence);
        // The plan runs only after the user has confirmed this preview.
        plan.approve();
    }
    Ok((Work::Change(Box::new(plan)), preview))
}

async fn promote(admin: &Admin, request: &ActionRequest) -> Planned {
    let began = Instant::now();
    let options = PromoteOptions {
        force: request.force,
        fence: request.fence != Some(false),
        abort_transactions: request.abort_transactions,
        ..PromoteOptions::default()
    };
    let topics = request.topics()?;
    let plan = admin
        .plan_promote(&request.mirror, &topics, options)
        .await?;
    plan.check()?;
    for warning in plan.warnings() {
        admin.events().warn(warning);
    }
    warn_of(admin, plan.source_plan());
    if plan.is_committed {
        admin
            .events()
            .warn("These topics have failed over already. They are only verified");
    }
    let loss = admin.preview_promote(&plan).await;
    let limit = PREVIEW_TIME_MAX.saturating_sub(began.elapsed());
    match tokio::time::timeout(limit, admin.validate_promote(&plan, &loss)).await {
        Ok(outcome) => outcome?,
        Err(_) => admin
            .events()
            .warn("The promote was not fully checked: the check takes too long for the console"),
    }
    let preview = json!({
        "verdict": plan.verdict,
        "topics": first(&plan.topics),
        "lag": plan.lag,
        "loss": reports::loss(&loss),
    });
    Ok((Work::Promote(Box::new(plan)), preview))
}

async fn unfence(admin: &Admin, request: &ActionRequest) -> Planned {
    let topics = request.topics()?;
    let plan = admin.plan_unfence(&request.mirror, &topics).await?;
    warn_of(admin, ClusterPlan::unfence(&plan.fenced));
    let preview = json!({"topics": first(&plan.fenced)});
    Ok((Work::Unfence(plan.released), preview))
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

async fn restore(admin: &Admin, request: &ActionRequest) -> Planned {
    let now = request.since_ms.and(Some(i64::MAX));
    let options = RestoreOptions {
        time_ms: (request.time_ms.or(now))
            .ok_or_else(|| ApiError::usage("Specify at least one of the two times"))?,
        prefix: request.prefix().into(),
        configs: request.properties()?,
        since_ms: request.since_ms,
        from: None,
        force: request.force,
    };
    let plan = admin
        .plan_restore(&request.mirror, &request.topics()?, &options)
        .await?;
    plan.warnings.iter().for_each(|it| admin.events().warn(it));
    let preview = reports::restore(&plan);
    Ok((Work::Restore(Box::new(plan)), preview))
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
