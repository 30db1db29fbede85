//! Copies several partitions at a time. A lane has its own connections, because a broker serves one
//! request of a connection at a time.
//!
//! A failback visits each partition many times, so it gives the partitions to the lanes once and
//! runs [`Lanes::each`] for every step. An undo copies each partition once, with [`Lanes::share`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tarn_admin::brokers::Result;
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, Progress};
use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};
use tokio::task::JoinSet;

/// Each lane holds a few fetch responses at most, so this bounds the memory.
pub(crate) const LANES: usize = 6;

/// The progress of all lanes together.
pub(crate) struct Meter {
    pub(crate) progress: Progress,
    done: AtomicU64,
}

impl Meter {
    pub(crate) fn new(progress: Progress) -> Meter {
        Meter {
            progress,
            done: AtomicU64::new(0),
        }
    }

    /// Reports the total as what is done plus `remaining`.
    pub(crate) fn set_remaining(&self, remaining: u64) {
        let done = self.done.load(Ordering::Relaxed);
        self.progress.of(done + remaining).set(done);
    }

    pub(crate) fn advance(&self, count: u64) {
        let before = self.done.fetch_add(count, Ordering::Relaxed);
        self.progress.set(before + count);
    }
}

/// `L` has the connections of one lane, and any state that stays with them.
pub(crate) struct Lanes<L>(Vec<Arc<Mutex<L>>>);

impl<L: Send + 'static> Lanes<L> {
    pub(crate) fn new(lanes: impl IntoIterator<Item = L>) -> Lanes<L> {
        Lanes(lanes.into_iter().map(Mutex::new).map(Arc::new).collect())
    }

    /// All lanes at once, for work that spans them.
    pub(crate) async fn lock_all(&self) -> Vec<MutexGuard<'_, L>> {
        let mut locked = Vec::new();
        for lane in &self.0 {
            locked.push(lane.lock().await);
        }
        locked
    }

    /// Runs `step` on all lanes, each in its own task. The first error stops the others.
    pub(crate) async fn each<T: Send + 'static, F>(
        &self,
        step: impl Fn(OwnedMutexGuard<L>) -> F,
    ) -> Result<Vec<T>>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let mut tasks = JoinSet::new();
        for lane in &self.0 {
            tasks.spawn(step(lane.clone().lock_owned().await));
        }
        let mut results = Vec::new();
        while let Some(result) = tasks.join_next().await {
            results.push(result.map_err(AdminError::failed)??);
        }
        Ok(results)
    }

    /// Runs each job on the next free lane. After an error no further job starts, but the jobs that
    /// have started finish.
    pub(crate) async fn share<J: Send, F>(
        self,
        jobs: VecDeque<J>,
        run: impl Fn(J, OwnedMutexGuard<L>) -> F + Sync,
    ) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send,
    {
        let jobs = &parking_lot::Mutex::new(jobs);
        let run = &run;
        // A lane returns its error as a value, because `overlap` would stop the other lanes.
        let outcomes = overlap(self.0.into_iter().map(|lane| async move {
            loop {
                let Some(job) = jobs.lock().pop_front() else {
                    return Ok(Ok(()));
                };
                let locked = lane.clone().lock_owned().await;
                if let Err(error) = run(job, locked).await {
                    jobs.lock().clear();
                    return Ok(Err(error));
                }
            }
        }));
        outcomes.await?.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn after_an_error_the_running_jobs_finish_and_no_other_starts() {
        let finished = &parking_lot::Mutex::new(Vec::new());
        let run = |job: usize, _lane| async move {
            // Job 1 fails while jobs 0 and 2 are running.
            yield_now().await;
            if job == 1 {
                return Err(AdminError::Interrupted);
            }
            yield_now().await;
            finished.lock().push(job);
            Ok(())
        };
        let outcome = Lanes::new([(); 3]).share((0..9).collect(), run).await;
        assert!(matches!(outcome, Err(AdminError::Interrupted)));
        assert_eq!(*finished.lock(), [0, 2]);
    }
}
