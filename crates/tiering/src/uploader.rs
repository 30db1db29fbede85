//! Runs the actions of the partitions that this broker leads, and commits their uploads together.
//! The loop itself never waits for the bucket.

mod action;
mod survey;
mod tracked;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_archive::OBJECT_BYTES;
use tarn_metadata::Image;
use tarn_metadata::archive::PartitionArchive;
use tarn_mirror_model::task::{Task, blocking};
use tokio::task::{Id, JoinSet};
use tokio::time::{sleep, timeout_at};

use self::survey::{Action, Survey};
use self::tracked::{Retry, Unfinished};
use crate::audit::Audit;
use crate::draft::{Draft, Job};
use crate::error::TieringError;
use crate::health::Operation;
use crate::remote::{self, committed_id};
use crate::schedule::{AuditReason, Periods};
use crate::service::Service;

const SURVEY_EVERY: Duration = Duration::from_millis(500);
/// A broker without uploads surveys less often, so that its idle cost does not grow with the number
/// of partitions.
const IDLE_PAUSE_PER_PARTITION: Duration = Duration::from_micros(500);
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long the buffers stay allocated after an upload.
const BUFFERS_KEPT: Duration = Duration::from_secs(10);
const PARTITIONS_AT_ONCE: usize = 16;
/// What the running uploads share. It is small, because no segment is deleted before a commit.
const UNCOMMITTED_BYTES: usize = PARTITIONS_AT_ONCE * OBJECT_BYTES;

enum Outcome {
    Upload(Unfinished, Result<(), TieringError>),
    Audit(AuditReason, Result<Option<Audit>, TieringError>),
}

struct Uploader {
    service: Arc<Service>,
    survey: Survey,
    running: JoinSet<(Job, Outcome)>,
    /// The drafts whose manifests are stored.
    stored: Vec<Draft>,
}

pub(crate) async fn run(service: Arc<Service>, task: Task) {
    let mut uploader = Uploader {
        service: service.clone(),
        survey: Survey::default(),
        running: JoinSet::new(),
        stored: Vec::new(),
    };
    let mut last_active = Instant::now();
    loop {
        uploader.await_logs().await;
        let tracked = std::mem::take(&mut uploader.survey.tracked);
        let shared = service.clone();
        uploader.survey = blocking(move || Survey::take(&shared, tracked)).await;
        let recorded = uploader.record_findings().await;
        if uploader.survey.due.is_empty() && uploader.running.is_empty() {
            let mut pause = SURVEY_EVERY;
            if last_active.elapsed() > BUFFERS_KEPT {
                service.buffers.release();
                pause = IDLE_PAUSE_PER_PARTITION * uploader.survey.tracked.len() as u32;
            }
            task.idle(sleep(pause.clamp(SURVEY_EVERY, IDLE_PAUSE_MAX)))
                .await;
        } else {
            uploader.work().await;
            uploader.commit().await;
            last_active = Instant::now();
        }
        let is_failing = recorded.is_err() || service.remote.health.failing() > 0;
        task.report(is_failing.then_some("the bucket or the metadata cannot be updated"));
    }
}

impl Uploader {
    /// Waits until the logs know everything that this broker has committed.
    async fn await_logs(&self) {
        let offset = self.service.controller.image().offset();
        let mut progress = self.service.replicas.progress();
        // The wait fails only during a shutdown.
        let _ = progress
            .wait_for(|progress| progress.in_force >= offset)
            .await;
    }

    /// Commits what the survey has found that needs no upload.
    async fn record_findings(&mut self) -> Result<(), TieringError> {
        let starts = std::mem::take(&mut self.survey.starts);
        let abandoned = std::mem::take(&mut self.survey.abandoned);
        if starts.is_empty() && abandoned.is_empty() {
            return Ok(());
        }
        let now_ms = tarn_types::now_ms();
        let decide = move |image: &Image| {
            let mut changes = Vec::new();
            for &(key, offset) in &starts {
                changes.extend(image.raise_tier_start(key, offset));
            }
            for &key in &abandoned {
                // While the topic exists, the next leader deletes the garbage.
                if image.topic_by_id(&key.topic_id).is_none() && image.lacks_upload(key) {
                    changes.push(PartitionArchive::with_garbage(key, now_ms));
                }
            }
            changes
        };
        remote::commit(&self.service.controller, decide).await
    }

    /// Runs actions until all have ended or the next survey is due.
    async fn work(&mut self) {
        let deadline = tokio::time::Instant::now() + SURVEY_EVERY;
        let count = (self.survey.due.len() + self.running.len()).clamp(1, PARTITIONS_AT_ONCE);
        loop {
            while self.running.len() < PARTITIONS_AT_ONCE
                && let Some((job, action)) = self.survey.due.pop()
            {
                self.start(job, action, (UNCOMMITTED_BYTES / count) as u64);
            }
            match timeout_at(deadline, self.running.join_next_with_id()).await {
                Ok(Some(Ok((id, (job, outcome))))) => self.finish(id, &job, outcome),
                Ok(Some(Err(error))) if error.is_panic() => {
                    std::panic::resume_unwind(error.into_panic())
                }
                // The action was aborted, because the leader epoch has ended.
                Ok(Some(Err(_))) => {}
                Ok(None) | Err(_) => return,
            }
        }
    }

    fn start(&mut self, job: Job, action: Action, bytes_max: u64) {
        let key = job.base.key;
        let Some(tracked) = self.survey.tracked.get_mut(&key) else {
            return;
        };
        let service = self.service.clone();
        tracked.last_attempt = Some(Instant::now());
        tracked.running = Some(match action {
            Action::Upload => {
                let mut unfinished = std::mem::take(&mut tracked.unfinished);
                // The draft's objects may be in the previous bucket.
                let replaced_ms = job.policy.replaced_ms;
                unfinished
                    .draft
                    .take_if(|draft| draft.job.policy.replaced_ms != replaced_ms);
                self.running.spawn(async move {
                    let result = action::upload(&service, &job, bytes_max, &mut unfinished).await;
                    (job, Outcome::Upload(unfinished, result))
                })
            }
            Action::Audit(reason) => {
                let borrowed = self.survey.borrowed.remove(&key).unwrap_or_default();
                self.running.spawn(async move {
                    let result = action::audit(&service, &job, reason, &borrowed).await;
                    (job, Outcome::Audit(reason, result))
                })
            }
        });
    }

    fn finish(&mut self, id: Id, job: &Job, outcome: Outcome) {
        let key = job.base.key;
        let Some(tracked) = self.survey.tracked.get_mut(&key) else {
            return;
        };
        if tracked
            .running
            .take_if(|running| running.id() == id)
            .is_none()
        {
            return;
        }
        match outcome {
            Outcome::Upload(unfinished, Ok(())) => {
                self.stored.extend(unfinished.draft.map(|draft| *draft));
            }
            Outcome::Upload(unfinished, Err(error)) => {
                tracked.unfinished = unfinished;
                tracked.compared = None;
                tracked.upload_retry.back_off();
                self.service
                    .report(Operation::Upload(key), &job.mirror, Some(&error));
            }
            Outcome::Audit(reason, result) => {
                let is_clean = result.and_then(|audit| {
                    let Some(audit) = audit else {
                        tracked.progress.needs_repair = true;
                        return Ok(false);
                    };
                    tracked.audited(&audit, &job.base);
                    Ok(audit.is_clean?)
                });
                let is_purge = matches!(reason, AuditReason::Purge(_));
                match is_clean {
                    Ok(is_clean) if is_clean || !is_purge => tracked.audit_retry = Retry::default(),
                    _ => tracked.audit_retry.back_off(),
                }
                self.service
                    .report(Operation::Audit(key), &job.mirror, is_clean.as_ref().err());
            }
        }
    }

    async fn commit(&mut self) {
        if self.stored.is_empty() {
            return;
        }
        let service = &self.service;
        let leader = service.replicas.node_id();
        let drafts = self.stored.iter();
        let wanted = Vec::from_iter(drafts.map(|draft| (draft.job.clone(), draft.next.clone())));
        let decide = move |image: &Image| {
            let allowed = wanted
                .iter()
                .filter_map(|(job, next)| job.commit(image, leader, next));
            Vec::from_iter(allowed)
        };
        let result = remote::commit(&service.controller, decide).await;
        let image = service.controller.image();
        let interval = Duration::from_millis(Periods::of(&service.replicas).upload_ms as u64);
        for draft in self.stored.drain(..) {
            let key = draft.next.key;
            let Some(tracked) = self.survey.tracked.get_mut(&key) else {
                continue;
            };
            let current = image.archive(key).map(|archive| committed_id(archive));
            if current == Some(committed_id(&draft.next)) {
                tracked.committed(&draft, interval);
                let error = draft.error.map(TieringError::from);
                service.report(Operation::Upload(key), &draft.job.mirror, error.as_ref());
                continue;
            }
            tracked.upload_retry.back_off();
            if let Err(error) = &result {
                service.report(Operation::Upload(key), &draft.job.mirror, Some(error));
                tracked.unfinished.draft = Some(Box::new(draft));
            }
        }
    }
}
