//! Runs the requests for many topics, partitions or groups concurrently, so that they share their
//! round trips. Requests to one broker are pipelined on its connection.

use futures_util::{StreamExt, TryStreamExt, stream};
use tarn_types::BoxFuture;

use crate::error::AdminError;

/// The jobs that run at a time.
pub const OVERLAP_MAX: usize = 256;

type Job<'a, T> = BoxFuture<'a, Result<T, AdminError>>;

/// Returns the results in the order of `jobs`. The first error in that order ends all jobs.
pub fn overlap<'a, T, F>(jobs: impl IntoIterator<Item = F, IntoIter: Send + 'a>) -> Job<'a, Vec<T>>
where
    T: Send + 'a,
    F: Future<Output = Result<T, AdminError>> + Send + 'a,
{
    let boxed = |job| -> Job<'a, T> { Box::pin(job) };
    run(Box::new(jobs.into_iter().map(boxed)))
}

fn run<'a, T: Send + 'a>(
    jobs: Box<dyn Iterator<Item = Job<'a, T>> + Send + 'a>,
) -> Job<'a, Vec<T>> {
    let all = stream::iter(jobs).buffered(OVERLAP_MAX).try_collect();
    // With tokio's budget, the later jobs would miss the request that the earlier ones share.
    Box::pin(tokio::task::unconstrained(all))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn a_bounded_number_of_jobs_runs_and_the_results_keep_their_order() {
        let running = &AtomicUsize::new(0);
        let peak = &AtomicUsize::new(0);
        let job = |index: usize| async move {
            peak.fetch_max(running.fetch_add(1, Relaxed) + 1, Relaxed);
            for _ in index % 3..3 {
                yield_now().await;
            }
            running.fetch_sub(1, Relaxed);
            Ok(index)
        };
        let results = overlap((0..1_000).map(job)).await.unwrap();
        assert_eq!(results, Vec::from_iter(0..1_000));
        assert_eq!(peak.load(Relaxed), OVERLAP_MAX);
    }

    #[tokio::test]
    async fn the_error_of_the_earliest_job_is_returned_and_no_more_jobs_start() {
        let job = |index: usize| async move {
            assert!(index < OVERLAP_MAX);
            if index == 0 {
                yield_now().await;
            }
            Err::<(), _>(AdminError::Failed(index.to_string()))
        };
        let error = overlap((0..1_000).map(job)).await.unwrap_err();
        assert_eq!(error.to_string(), "0");
    }
}
