//! Runs plans. A job belongs to the node and not to a request or a session, so it continues when
//! its user closes the tab or logs out.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tarn_admin::{Cancellation, ErrorKind, Event, Events, Phase, ProgressUpdate};
use tarn_types::now_ms;
use tokio_util::task::TaskTracker;

use crate::action::Verb;
use crate::client::Client;
use crate::command::command;
use crate::error::{ApiError, Kind};
use crate::failback::Course;
use crate::json::{first, merged};
use crate::plan::Plan;
use crate::sessions::Session;

/// Running jobs of one user, and of all.
const USER_RUNNING_MAX: usize = 8;
const RUNNING_MAX: usize = 64;
/// Finished jobs that the node remembers.
const FINISHED_MAX: usize = 100;
/// Phases and warnings of one job or preview.
const LINES_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
    Running,
    Cancelling,
    Succeeded,
    Failed,
}

/// What a workflow has reported so far.
#[derive(Default, Serialize)]
pub(crate) struct Log {
    progress: Option<ProgressUpdate>,
    phases: Vec<Value>,
    pub(crate) warnings: Vec<String>,
}

impl Log {
    /// An empty log, and the callback that fills it.
    pub(crate) fn new() -> (Arc<Mutex<Log>>, Events) {
        let log = Arc::new(Mutex::new(Log::default()));
        (log.clone(), Events::new(move |event| log.lock().add(event)))
    }

    fn add(&mut self, event: Event) {
        match event {
            Event::Progress(update) => self.progress = Some(update),
            Event::StepEnded => self.progress = None,
            Event::Warning(text) if self.warnings.len() < LINES_MAX => self.warnings.push(text),
            Event::Phase(it) if self.phases.len() < LINES_MAX => {
                let late = match &it.figures {
                    Phase::Verify { late, .. } => Some(first(late)),
                    _ => None,
                };
                let has_problem = match &it.figures {
                    Phase::Fence { problem, .. } => problem.is_some(),
                    Phase::Verify { late, .. } => !late.is_empty(),
                    Phase::Lift { still_denied } => !still_denied.is_empty(),
                    other => matches!(other, Phase::Abort { .. }),
                };
                self.phases.push(json!({
                    "phase": it.phase,
                    "text": it.text,
                    "elapsedMs": it.elapsed_ms,
                    "hasProblem": has_problem,
                    "late": late,
                }));
            }
            Event::Warning(_) | Event::Phase(_) => {}
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Job {
    id: String,
    user: Option<String>,
    action: Verb,
    mirror: String,
    state: State,
    consistent: bool,
    cancellable: bool,
    started_ms: i64,
    ended_ms: Option<i64>,
    error: Option<ApiError>,
    /// Only a failback has one.
    #[serde(rename = "stage")]
    course: Option<Course>,
    #[serde(skip)]
    command: String,
    #[serde(skip)]
    report: Value,
    #[serde(skip)]
    log: Arc<Mutex<Log>>,
    #[serde(skip)]
    cancellation: Cancellation,
}

impl Job {
    fn details(&self) -> Value {
        let mut details = json!(self);
        details["command"] = json!(self.command);
        details["report"] = (self.course.as_ref()).map_or(self.report.clone(), Course::report);
        merged(details, &*self.log.lock())
    }

    /// Only once: a second cancellation would abandon the rollback.
    fn cancel(&mut self) {
        if self.cancellable && self.state == State::Running {
            self.state = State::Cancelling;
            self.cancellation.cancel();
        }
    }
}

struct Table {
    /// Oldest first.
    jobs: Vec<Job>,
    /// When a job last ended.
    changed: Instant,
}

impl Table {
    fn find(&mut self, client: &Client, id: &str) -> Result<&mut Job, ApiError> {
        let found = self
            .jobs
            .iter_mut()
            .find(|it| it.id == id && it.user == client.user);
        found.ok_or_else(|| {
            ApiError::not_found("This node has no such job. See the mirror's history")
        })
    }

    fn finish(&mut self, id: &str, report: Value, error: Option<ApiError>) {
        if let Some(job) = self.jobs.iter_mut().find(|it| it.id == id) {
            job.state = if error.is_some() {
                State::Failed
            } else {
                State::Succeeded
            };
            (job.ended_ms, job.report, job.error) = (Some(now_ms()), report, error);
        }
        let finished = self.jobs.iter().filter_map(|it| it.ended_ms);
        if finished.clone().count() > FINISHED_MAX {
            let earliest = finished.min();
            self.jobs
                .extract_if(.., |it| it.ended_ms == earliest)
                .next();
        }
        self.changed = Instant::now();
    }
}

/// The number of running jobs.
#[derive(Clone, Copy)]
struct Running {
    of_user: usize,
    of_node: usize,
}

/// Rejects a further job of the user.
fn check_room(running: Running) -> Result<(), ApiError> {
    let limit = if running.of_user >= USER_RUNNING_MAX {
        format!("A user may run at most {USER_RUNNING_MAX} jobs")
    } else if running.of_node >= RUNNING_MAX {
        format!("A node may run at most {RUNNING_MAX} jobs")
    } else {
        return Ok(());
    };
    let message = format!("{limit}. Wait for one to end, or cancel one");
    Err(ApiError::new(Kind::TooMany, message))
}

pub(crate) struct Jobs {
    table: Arc<Mutex<Table>>,
    tasks: TaskTracker,
}

impl Jobs {
    pub(crate) fn new() -> Jobs {
        let (jobs, changed) = (Vec::new(), Instant::now());
        Jobs {
            table: Arc::new(Mutex::new(Table { jobs, changed })),
            tasks: TaskTracker::new(),
        }
    }

    /// A status from before this time may be outdated by a job.
    pub(crate) fn changed(&self) -> Instant {
        self.table.lock().changed
    }

    /// Starts a plan of the session. A job has the ID of its plan, so a retry returns the same job.
    pub(crate) fn start(
        &self,
        session: &Session,
        id: &str,
        confirmation: Option<&str>,
    ) -> Result<Value, ApiError> {
        let (client, mut table) = (session.client.clone(), self.table.lock());
        if let Ok(job) = table.find(&client, id) {
            return Ok(job.details());
        }
        let running = table.jobs.iter().filter(|it| it.ended_ms.is_none());
        let own = running.clone().filter(|it| it.user == client.user);
        check_room(Running {
            of_user: own.count(),
            of_node: running.count(),
        })?;
        let plan = session.plans.take(id, confirmation)?;
        let ((log, events), cancellation) = (Log::new(), Cancellation::default());
        let job = Job {
            id: plan.id.clone(),
            user: client.user.clone(),
            action: plan.request.action,
            mirror: plan.request.mirror.clone(),
            state: State::Running,
            consistent: plan.is_consistent(),
            cancellable: plan.is_cancellable(),
            started_ms: now_ms(),
            ended_ms: None,
            error: None,
            course: plan.course(),
            command: command(&plan.request, &client),
            report: Value::Null,
            log,
            cancellation: cancellation.clone(),
        };
        let details = job.details();
        table.jobs.push(job);
        self.tasks
            .spawn(run(self.table.clone(), plan, client, events, cancellation));
        Ok(details)
    }

    /// The user's jobs, newest first.
    pub(crate) fn list(&self, client: &Client) -> Value {
        let table = self.table.lock();
        let own = table.jobs.iter().rev().filter(|it| it.user == client.user);
        json!({"jobs": Vec::from_iter(own)})
    }

    pub(crate) fn get(&self, client: &Client, id: &str) -> Result<Value, ApiError> {
        Ok(self.table.lock().find(client, id)?.details())
    }

    pub(crate) fn cancel(&self, client: &Client, id: &str) -> Result<Value, ApiError> {
        let mut table = self.table.lock();
        let job = table.find(client, id)?;
        if !job.cancellable {
            return Err(ApiError::new(
                ErrorKind::Rejected,
                "This action cannot be cancelled",
            ));
        }
        job.cancel();
        Ok(job.details())
    }

    pub(crate) fn confirm_cutover(&self, client: &Client, id: &str) -> Result<Value, ApiError> {
        let mut table = self.table.lock();
        let job = table.find(client, id)?;
        if job.state != State::Running || !job.course.as_ref().is_some_and(Course::confirm) {
            let message = "This job is not waiting for the confirmation of a cutover";
            return Err(ApiError::new(ErrorKind::Rejected, message));
        }
        // They are those of the preview, and what the copy has waited for.
        job.log.lock().warnings.clear();
        Ok(job.details())
    }

    /// Cancels the jobs that can roll back, and waits for all.
    pub(crate) async fn stop(&self) {
        self.table.lock().jobs.iter_mut().for_each(Job::cancel);
        self.tasks.close();
        self.tasks.wait().await;
    }
}

async fn run(
    table: Arc<Mutex<Table>>,
    plan: Plan,
    client: Client,
    events: Events,
    cancellation: Cancellation,
) {
    let mut report = Value::Null;
    let outcome = plan.run(&client, events, &cancellation, &mut report).await;
    table.lock().finish(&plan.id, report, outcome.err());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_job_names_the_limit_that_it_has_met() {
        let check = |of_user, of_node| check_room(Running { of_user, of_node });
        check(7, 63).unwrap();
        for (own, running, limit) in [(8, 8, "at most 8 jobs"), (0, 64, "at most 64 jobs")] {
            let error = check(own, running).unwrap_err();
            assert_eq!(error.kind, Kind::TooMany);
            assert!(format!("{error:?}").contains(limit), "{error:?}");
        }
    }
}
