//! The phases of `--promote` up to the commit point. They have no time limit of their own, and may
//! be dropped at any await. Not here: the deadline, and what follows either end (`promote.rs`).

use std::time::{Duration, Instant};

use serde_json::json;
use tarn_mirror::promotion::{BEGIN, CHECK, COMMIT, FENCE, FINAL_SYNC, RENEW};
use tarn_wire::messages as m;

use super::quiet::{Ends, Quiet};
use super::{Promotion, Setback, call};
use crate::mirrors::phases::POLL;
use crate::mirrors::progress::Progress;
use crate::mirrors::table;

/// Producers are fenced only when the mirror is at most so far behind, so that they wait briefly.
const FENCE_LAG_MAX: Duration = Duration::from_secs(5);
/// So many renewals are sent in the time of one lease.
const RENEWALS_PER_LEASE: u32 = 5;

impl Promotion<'_> {
    /// Ends with the commit, or with the reason why there may be none.
    pub(super) async fn approach(&self) -> Result<(), String> {
        self.until(async |_| self.send(&self.control, BEGIN).await)
            .await?;
        let count = self.topics.len();
        let text = format!("{count} topic(s) of mirror {}", self.mirror);
        self.phases
            .done("begin", &text, json!({"topics": self.topics}));
        tokio::select! {
            done = self.phases_to_commit() => done,
            refusal = self.renew() => Err(refusal),
        }
    }

    async fn renew(&self) -> String {
        loop {
            tokio::time::sleep(self.lease / RENEWALS_PER_LEASE).await;
            if let Err(Setback::Final(why)) = self.send(&self.control, RENEW).await {
                return why;
            }
        }
    }

    async fn phases_to_commit(&self) -> Result<(), String> {
        // Whatever can be checked is checked before producers are fenced.
        self.require(async || self.findings(CHECK).await).await?;
        self.catch_up().await?;
        self.require(async || self.tail_findings().await).await?;
        self.fence().await?;
        let mut quiet = Quiet::default();
        loop {
            self.until(async |progress| self.check_quiet(&mut quiet, progress).await)
                .await?;
            let period_ms = self.quiet_period.as_millis() as i64;
            let text = format!(
                "no write at the source for {}, no open transaction, lag 0",
                table::span(period_ms)
            );
            self.phases
                .done("quiet", &text, json!({"quietMs": period_ms}));
            let synced = self
                .unless_forced(async || self.sync_groups().await)
                .await?;
            self.require(async || self.findings(FINAL_SYNC).await)
                .await?;
            let (groups, skipped) = (synced.groups, synced.skipped_groups);
            let text = format!("{groups} group(s) synced, {skipped} skipped");
            self.phases.done(
                "groups",
                &text,
                json!({"groups": groups, "skipped": skipped}),
            );
            // A commit is never sent again by itself: what it rests on is old by then.
            let commit = async {
                self.check_quiet(&mut quiet, &Progress::new("partitions"))
                    .await?;
                self.send(&self.destination.cluster, COMMIT).await
            };
            match commit.await {
                Ok(_) => return Ok(()),
                Err(Setback::Final(why)) => return Err(why),
                Err(Setback::Passing(why)) => *self.waits_for.lock() = why,
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Runs `step` until it succeeds or is refused for good.
    pub(super) async fn until<T>(
        &self,
        mut step: impl AsyncFnMut(&Progress) -> Result<T, Setback>,
    ) -> Result<T, String> {
        let progress = Progress::new("partitions");
        loop {
            match step(&progress).await {
                Ok(done) => {
                    *self.waits_for.lock() = super::NO_ANSWER.into();
                    return Ok(done);
                }
                Err(Setback::Final(why)) => return Err(why),
                Err(Setback::Passing(why)) => {
                    progress.say(why.as_str());
                    *self.waits_for.lock() = why;
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn catch_up(&self) -> Result<(), String> {
        loop {
            let ends = self.until(async |_| self.source_ends().await).await?;
            let (known, mut behind) = (Instant::now(), Duration::ZERO);
            let reached = async |progress: &Progress| {
                behind = known.elapsed();
                // Older ends may be out of reach: the source can lose records, or get partitions.
                match behind > FENCE_LAG_MAX {
                    true => Ok(()),
                    false => self.check_here(&ends, i64::ge, progress).await,
                }
            };
            self.until(reached).await?;
            if behind <= FENCE_LAG_MAX {
                let (count, seconds) = (ends.0.len(), FENCE_LAG_MAX.as_secs());
                let text = format!("{count} partition(s) at most {seconds}s behind the source");
                self.phases
                    .done("catch-up", &text, json!({"partitions": count}));
                return Ok(());
            }
        }
    }

    async fn fence(&self) -> Result<(), String> {
        let (fenced, why) = if self.options.own.has("no-fence") {
            (0, Some("--no-fence".into()))
        } else {
            let answer = self
                .until(async |_| self.send(&self.destination.cluster, FENCE).await)
                .await?;
            (answer.topics.len(), answer.fence_message)
        };
        let mut text = format!(
            "{fenced} of {} topic(s) fenced at the source",
            self.topics.len()
        );
        if let Some(why) = why {
            text += &format!("; stop the producers yourself: {why}");
        }
        self.phases.done("fence", &text, json!({"fenced": fenced}));
        Ok(())
    }

    async fn check_quiet(&self, quiet: &mut Quiet, progress: &Progress) -> Result<(), Setback> {
        // The source is asked last, so that its answer is the freshest when a commit follows.
        let here = self.check_here(&quiet.ends, i64::eq, progress).await;
        if matches!(here, Err(Setback::Final(_))) {
            return here;
        }
        let asked = Instant::now();
        let ends = self.source_ends().await?;
        let observed = quiet.observe(ends, asked..Instant::now(), self.quiet_period);
        observed.map_err(Setback::Passing).and(here)
    }

    async fn check_here(
        &self,
        ends: &Ends,
        fits: fn(&i64, &i64) -> bool,
        progress: &Progress,
    ) -> Result<(), Setback> {
        let rows = self
            .rows()
            .await
            .map_err(|e| Setback::Passing(e.to_string()))?;
        if let Some(row) = rows.iter().find(|row| super::is_removed(row)) {
            return Err(Setback::Final(format!(
                "another command has failed {} over",
                row.topic
            )));
        }
        let lacking = ends.lacking(&rows, fits);
        progress
            .of(rows.len() as u64)
            .set(rows.len().saturating_sub(lacking.len()) as u64);
        lacking
            .into_iter()
            .next()
            .map_or(Ok(()), |why| Err(Setback::Passing(why)))
    }

    async fn sync_groups(&self) -> Result<m::SyncMirrorGroupsResponse, Setback> {
        let request = m::SyncMirrorGroupsRequest {
            mirror_name: self.mirror.into(),
            topics: self.topic_names(),
            ..Default::default()
        };
        let unsynced = |why: &str| Setback::Passing(format!("groups are not synced: {why}"));
        let answer = call(&self.destination.cluster, &request).await;
        let answer = answer.map_err(|setback| unsynced(&setback.to_string()))?;
        match answer.problems.first() {
            Some(problem) => Err(unsynced(problem)),
            None => Ok(answer),
        }
    }
}
