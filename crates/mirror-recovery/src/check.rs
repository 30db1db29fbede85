//! The readiness check: whether a failover of a mirror would work now (docs/verdicts.md).
//!
//! The mirror's coordinator runs it for CheckMirror, and periodically for the metrics. [`gather`]
//! collects the facts, and the other modules derive the items from them. A check changes nothing.
//! The coordinator remembers the [`harms`] that it predicts, and a [`failover`] reports them.

mod applications;
mod bucket;
mod clients;
mod cluster;
mod configs;
mod copy;
mod divided_groups;
mod facts;
mod failover;
mod fences;
mod gather;
mod grants;
mod groups;
mod harms;
mod internal_topics;
mod local;
mod notices;
mod permissions;
mod report;
mod requests;
mod security;
mod survey;
mod topics;
mod verified;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::DesiredState;
use tarn_mirror_control::access::{need, need_broker};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::revision::Caller;
pub use tarn_mirror_model::check::CheckStatus;
use tarn_mirror_model::config::check::CheckSettings;
use tarn_mirror_model::config::comparison::{EffectiveConfigs, compared_broker_configs};
use tarn_mirror_model::findings::Finding;
use tarn_mirror_model::task::{Task, blocking};
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;
use tarn_wire::messages::{CheckMirrorRequest, CheckMirrorResponse};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use self::facts::Facts;
use self::harms::{Prediction, Predictions};
pub use self::local::{ClientListener, InternalReplication, LocalNode, LogDirSpace, Logins};
use self::report::{Names, Report};
use self::survey::Survey;
use crate::verify::results::Results;
use crate::{HistoryLog, Readiness};

/// How long the source has for its responses, unless the request says otherwise.
const SOURCE_WAIT: Duration = Duration::from_secs(10);
/// The longest wait that a request can ask for. Background checks use it.
const SOURCE_WAIT_MAX: Duration = Duration::from_secs(20);
/// How often a mirror without background checks is looked at, because a broker default can change.
const DISABLED_POLL: Duration = Duration::from_secs(300);
/// Requested checks at a time; each holds the source's ACLs and group offsets.
const REQUESTED_MAX: usize = 2;
/// How long a request waits for its turn.
const TURN_WAIT_MAX: Duration = Duration::from_secs(5);

/// The result of the last check that used the mirror's own limits.
#[derive(Clone, Debug)]
pub struct LastCheck {
    /// When it ran, in epoch ms.
    pub at_ms: i64,
    /// The id and status of each item.
    pub items: Vec<(Str, CheckStatus)>,
}

/// What the next check, the metrics and a failover need of earlier checks.
#[derive(Default)]
struct Remembered {
    survey: Survey,
    last: Option<LastCheck>,
    predictions: Predictions,
}

/// Runs readiness checks.
pub struct Checks {
    broker: Arc<Broker>,
    readiness: Arc<Readiness>,
    results: Arc<Results>,
    node: OnceLock<Arc<dyn LocalNode>>,
    mirrors: Mutex<BTreeMap<Str, Remembered>>,
    requested: Semaphore,
    configs_changed: Notify,
}

impl Checks {
    pub(crate) fn start(
        readiness: Arc<Readiness>,
        history: Arc<HistoryLog>,
        threads: &Handle,
    ) -> Arc<Checks> {
        let checks = Arc::new(Checks {
            broker: readiness.broker.clone(),
            results: readiness.verifier.store_results(history),
            readiness,
            node: OnceLock::new(),
            mirrors: Mutex::default(),
            requested: Semaphore::new(REQUESTED_MAX),
            configs_changed: Notify::new(),
        });
        let own = checks.clone();
        let run = move |task| own.clone().run_periodically(task);
        checks.broker.tasks.start("check", None, threads, run);
        checks
    }

    /// Provides the facts that only the server has.
    pub fn set_node(&self, node: Arc<dyn LocalNode>) {
        let mut configs = EffectiveConfigs::default();
        for name in compared_broker_configs() {
            configs.set(name, &node.static_config(name).unwrap_or_default());
        }
        self.readiness.configs.set_static_configs(configs);
        self.node.get_or_init(|| node);
    }

    /// Call it when a mirror was created, altered or deleted.
    pub fn mirrors_changed(&self) {
        let image = self.broker.image();
        let mut mirrors = self.mirrors.lock();
        mirrors.retain(|name, _| image.mirror(name).is_some());
        self.readiness.configs.forget_deleted_mirrors(&image);
        self.configs_changed.notify_one();
    }

    /// `None` unless this broker coordinates the mirror, checks it periodically and has done so.
    pub fn last(&self, mirror: &str) -> Option<LastCheck> {
        let last = self.mirrors.lock().get(mirror)?.last.clone();
        last.filter(|_| self.is_monitored(mirror))
    }

    /// A mirror whose topics have all failed over has done its job, and must not raise alerts.
    fn is_monitored(&self, mirror: &str) -> bool {
        let image = self.broker.image();
        let mut members = image.members_of(mirror);
        self.is_coordinator(mirror)
            && self
                .broker
                .config(mirror)
                .check_settings()
                .interval
                .is_some()
            && members.any(|it| it.1.desired != DesiredState::Stopped)
    }

    fn is_coordinator(&self, mirror: &str) -> bool {
        self.readiness.store.is_name_coordinator(mirror)
    }

    /// What all brokers report about copied records that are beyond their local retention.
    pub(crate) async fn expiring_records(&self, mirror: &Str) -> Result<Vec<Finding>, MirrorError> {
        let settings = self.broker.config(mirror).check_settings();
        let mut findings = Vec::new();
        for (node, items) in self.ask_brokers(mirror, &settings).await {
            let silent = |error| unavailable(format!("broker {node} did not report: {error}"));
            findings.extend(local::expiring_findings(&items.map_err(silent)?));
        }
        Ok(findings)
    }

    /// Serves CheckMirror.
    pub async fn serve(
        &self,
        caller: &Caller,
        request: CheckMirrorRequest,
    ) -> Result<CheckMirrorResponse, MirrorError> {
        let mirror = &request.mirror_name.detach();
        match request.local_only {
            true => need_broker::<CheckMirrorRequest>(caller)?,
            false => need(&caller.rights, Describe, Resource::mirror(mirror))?,
        }
        let config = self.broker.config(mirror);
        if config.is_empty() {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let mut settings = config.check_settings();
        for (limit, requested) in [
            (&mut settings.rpo_ms_max, request.max_rpo_ms),
            (&mut settings.verify_age_ms_max, request.max_verify_age_ms),
        ] {
            *limit = if requested < 0 { *limit } else { requested };
        }
        let mut response = CheckMirrorResponse::default();
        if request.local_only {
            response.items = self.local_items(mirror, &settings).await;
            return Ok(response);
        }
        // Without a coordinator this broker runs the check, which then reports that.
        let store = &self.readiness.store;
        match store.name_coordinator(&self.broker.image(), mirror) {
            Some(node) if node != self.broker.id() => {
                let asked = self.ask_broker(node, mirror, &settings).await;
                if asked.is_ok() {
                    response.coordinator_id = node.0;
                    return Ok(response);
                }
            }
            Some(_) if !self.is_coordinator(mirror) => {
                return Err(unavailable("the mirror's coordinator is loading"));
            }
            _ => {}
        }
        let turn = timeout(TURN_WAIT_MAX, self.requested.acquire()).await;
        let _turn = turn.map_err(|_| unavailable("other checks are running; retry"))?;
        let wait = u64::try_from(request.source_wait_ms).map_or(SOURCE_WAIT, Duration::from_millis);
        self.run(mirror, &caller.rights, settings, wait.min(SOURCE_WAIT_MAX))
            .await
    }

    async fn run(
        &self,
        mirror: &Str,
        rights: &Rights,
        settings: CheckSettings,
        source_wait: Duration,
    ) -> Result<CheckMirrorResponse, MirrorError> {
        let facts = self.gather(mirror, rights, settings, source_wait).await?;
        let rights = rights.clone();
        let (items, prediction, facts) = blocking(move || {
            let names = Names {
                mirror: facts.mirror.clone(),
                source: facts.config.bootstrap_servers().join(","),
                principal: grants::own_principal(&facts),
            };
            let mut report = Report::new(rights, names);
            report.is_every_node_up = facts.is_every_node_up();
            evaluate(&facts, &mut report);
            let ignored = &facts.settings.ignored_items;
            let prediction = Prediction::new(&facts, report.take_failures(ignored, facts.now_ms));
            let items = report.finish(ignored);
            (items, prediction, facts)
        })
        .await;
        let statuses = items.iter().map(|it| (it.id.clone(), CheckStatus::of(it)));
        let (at_ms, config) = (facts.now_ms, self.broker.config(mirror));
        if !config.is_empty() {
            let mut mirrors = self.mirrors.lock();
            let remembered = mirrors.entry(mirror.clone()).or_default();
            remembered.survey = facts.survey;
            if facts.is_coordinator {
                remembered.predictions.add(prediction);
            }
            if facts.is_coordinator && facts.settings == config.check_settings() {
                let items = statuses.collect();
                remembered.last = Some(LastCheck { at_ms, items });
            }
        }
        Ok(CheckMirrorResponse {
            checked_at_ms: at_ms,
            items,
            ..Default::default()
        })
    }

    /// Checks each mirror that this broker coordinates, first one interval after it appears.
    async fn run_periodically(self: Arc<Self>, task: Task) {
        let mut last_runs = BTreeMap::<Str, Instant>::new();
        loop {
            let (image, mut next, mut error) = (self.broker.image(), None, None);
            last_runs.retain(|name, _| image.mirror(name).is_some());
            for (mirror, _) in image.mirrors() {
                let settings = self.broker.config(mirror).check_settings();
                let last_run = last_runs.entry(mirror.clone()).or_insert_with(Instant::now);
                let interval = settings.interval.unwrap_or(DISABLED_POLL);
                if last_run.elapsed() >= interval {
                    if self.is_monitored(mirror) {
                        let checked = self.run(mirror, &Rights::ALL, settings, SOURCE_WAIT_MAX);
                        error = checked.await.err().or(error);
                    } else if let Some(remembered) = self.mirrors.lock().get_mut(mirror) {
                        remembered.last = None;
                        if !self.is_coordinator(mirror) {
                            remembered.predictions = Predictions::default();
                        }
                    }
                    *last_run = Instant::now();
                }
                next = next.into_iter().chain([*last_run + interval]).min();
            }
            drop(image);
            task.report(error);
            let due = async {
                tokio::select! {
                    () = self.configs_changed.notified() => {}
                    () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
                }
            };
            task.idle(due).await;
        }
    }
}

/// May block.
fn evaluate(facts: &Facts, report: &mut Report) {
    copy::source(facts, report);
    copy::partitions(facts, report);
    copy::rpo(facts, report);
    topics::check(facts, report);
    groups::groups(facts, report);
    groups::consistent_point(facts, report);
    applications::check(facts, report);
    groups::features(facts, report);
    requests::check(facts, report);
    security::check(facts, report);
    cluster::brokers(facts, report);
    cluster::replication(facts, report);
    internal_topics::check(facts, report);
    cluster::node_ids(facts, report);
    clients::check(facts, report);
    notices::check(facts, report);
    configs::check(facts, report);
}
