//! The phases of a promotion up to the commit point. They have no time limit of their own, and may
//! be dropped at any await: `promote.rs` applies the deadline and aborts.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_mirror_model::promotion::PromoteAction;
use tarn_wire::messages as m;

use super::Promotion;
use super::quiet::{Ends, Quiet};
use crate::error::AdminError;
use crate::error_codes::accepted;
use crate::findings;
use crate::phases::Phase;
use crate::retry::POLL;

/// Producers are fenced only when the mirror is at most this far behind, so that they wait briefly.
const FENCE_LAG_MAX: Duration = Duration::from_secs(5);
/// So many renewals are sent in the time of one lease.
const RENEWALS_PER_LEASE: u32 = 5;
/// A coordinator that is busy with an id ignores its abort. A producer that is still connected
/// begins new transactions, so the search must end.
const ABORT_ROUNDS_MAX: usize = 3;

impl Promotion<'_> {
    /// Ends with the commit, or with the reason why there may be none.
    pub(super) async fn approach(&self) -> Result<(), AdminError> {
        self.until(|| self.send(&self.control, PromoteAction::Begin))
            .await?;
        self.report(Phase::Begin {
            topics: self.plan.topics.clone(),
            mirror: self.plan.mirror.clone(),
        });
        tokio::select! {
            done = self.phases_to_commit() => done,
            rejection = self.renew() => Err(rejection),
        }
    }

    async fn renew(&self) -> AdminError {
        loop {
            tokio::time::sleep(self.plan.options.lease / RENEWALS_PER_LEASE).await;
            if let Err(error) = self.send(&self.control, PromoteAction::Renew).await
                && !error.is_retriable()
            {
                return error;
            }
        }
    }

    async fn phases_to_commit(&self) -> Result<(), AdminError> {
        // Whatever can be checked is checked before producers are fenced.
        self.require(|| self.findings(PromoteAction::Check)).await?;
        self.await_readiness().await?;
        self.catch_up().await?;
        self.require(|| self.tail_findings()).await?;
        self.fence().await?;
        if self.plan.options.abort_transactions {
            self.abort_transactions().await?;
        }
        let quiet = Mutex::new(Quiet::default());
        loop {
            self.until(|| self.check_quiet(&quiet)).await?;
            let quiet_ms = self.plan.options.quiet_period.as_millis() as i64;
            self.report(Phase::Quiet { quiet_ms });
            if self.plan.options.fence {
                // The lift of an earlier, aborted run may have arrived after this run's fence.
                self.until(|| self.send(&self.admin.cluster, PromoteAction::Fence))
                    .await?;
            }
            let synced = self.unless_forced(|| self.sync_groups()).await?;
            self.require(|| self.findings(PromoteAction::FinalSync))
                .await?;
            self.report(Phase::GroupsSynced {
                groups: synced.groups,
                skipped: synced.skipped_groups,
            });
            // A commit is never sent again by itself: what it rests on is old by then.
            let commit = async {
                self.check_quiet(&quiet).await?;
                self.send(&self.admin.cluster, PromoteAction::Commit).await
            };
            match commit.await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_retriable() => *self.waits_for.lock() = error.to_string(),
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Runs `step` until it succeeds or fails with an error that is not retriable.
    pub(super) async fn until<T, F: Future<Output = Result<T, AdminError>>>(
        &self,
        step: impl Fn() -> F,
    ) -> Result<T, AdminError> {
        loop {
            match step().await {
                Ok(done) => {
                    *self.waits_for.lock() = super::NO_RESPONSE.into();
                    return Ok(done);
                }
                Err(error) if error.is_retriable() => {
                    self.progress.detail(error.to_string());
                    *self.waits_for.lock() = error.to_string();
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn catch_up(&self) -> Result<(), AdminError> {
        loop {
            let ends = self.until(|| self.complete_ends()).await?;
            let known = Instant::now();
            let reached = || async {
                let behind = known.elapsed();
                // Older ends may be out of reach: the source can lose records, or get partitions.
                if behind <= FENCE_LAG_MAX {
                    self.check_here(&ends, i64::ge).await?;
                }
                Ok(behind)
            };
            if self.until(reached).await? <= FENCE_LAG_MAX {
                self.report(Phase::CatchUp {
                    partitions: ends.0.len(),
                    lag_max: FENCE_LAG_MAX,
                });
                return Ok(());
            }
        }
    }

    async fn fence(&self) -> Result<(), AdminError> {
        let (fenced, why) = if !self.plan.options.fence {
            (0, Some("--no-fence".into()))
        } else {
            let response = self
                .until(|| self.send(&self.admin.cluster, PromoteAction::Fence))
                .await?;
            (response.topics.len(), response.fence_message)
        };
        self.report(Phase::Fence {
            fenced,
            topics: self.plan.topics.len(),
            problem: why.map(String::from),
        });
        Ok(())
    }

    async fn abort_transactions(&self) -> Result<(), AdminError> {
        let mut aborted_ids = BTreeSet::new();
        for _ in 0..ABORT_ROUNDS_MAX {
            let abort = || self.send(&self.admin.cluster, PromoteAction::AbortTransactions);
            let response = self.until(abort).await?;
            if response.aborted_ids.is_empty() && response.findings.is_empty() {
                break;
            }
            self.warn(findings::selected(response.findings, &self.plan.requested));
            aborted_ids.extend(response.aborted_ids.into_iter().map(String::from));
        }
        self.report(Phase::Transactions { aborted_ids });
        Ok(())
    }

    async fn check_quiet(&self, quiet: &Mutex<Quiet>) -> Result<(), AdminError> {
        // The source is asked last, so that its response is the freshest when a commit follows.
        let previous = quiet.lock().ends.clone();
        let here = self.check_here(&previous, i64::eq).await;
        if here.as_ref().is_err_and(|it| !it.is_retriable()) {
            return here;
        }
        let asked = Instant::now();
        let ends = self.complete_ends().await?;
        let observed =
            quiet
                .lock()
                .observe(ends, asked..Instant::now(), self.plan.options.quiet_period);
        observed.and(here)
    }

    async fn check_here(
        &self,
        ends: &Ends,
        fits: fn(&i64, &i64) -> bool,
    ) -> Result<(), AdminError> {
        let rows = self.rows().await.map_err(AdminError::into_retriable)?;
        if let Some(row) = rows.iter().find(|row| row.is_removed()) {
            return Err(AdminError::Precondition(format!(
                "another command has failed {} over",
                row.topic
            )));
        }
        let lacking = ends.lacking(&rows, fits);
        self.progress
            .of(rows.len() as u64)
            .set(rows.len().saturating_sub(lacking.len()) as u64);
        lacking
            .into_iter()
            .next()
            .map_or(Ok(()), |why| Err(AdminError::Retriable(why)))
    }

    async fn sync_groups(&self) -> Result<m::SyncMirrorGroupsResponse, AdminError> {
        let request = m::SyncMirrorGroupsRequest {
            mirror_name: self.plan.mirror.as_str().into(),
            topics: self.topic_names(),
            ..Default::default()
        };
        let unsynced = |why: &str| AdminError::Retriable(format!("groups are not synced: {why}"));
        let response = self.admin.cluster.call_any(&request).await;
        let response = response.map_err(AdminError::from).and_then(accepted);
        let response = response.map_err(|error| unsynced(&error.to_string()))?;
        match response.problems.first() {
            Some(problem) => Err(unsynced(problem)),
            None => Ok(response),
        }
    }
}
