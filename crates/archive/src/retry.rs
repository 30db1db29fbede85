//! Retries one request, so that its failure does not discard the work before it.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::ArchiveError;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Repeats `request` until it succeeds, fails for good, or has been failing for `limit`.
pub async fn retrying<T, F: Future<Output = Result<T, ArchiveError>>>(
    limit: Duration,
    mut request: impl FnMut() -> F,
) -> Result<T, ArchiveError> {
    let mut failing_since = None;
    loop {
        let error = match request().await {
            Err(error @ ArchiveError::Request(_)) => error,
            result => return result,
        };
        let since = failing_since.get_or_insert_with(|| {
            tracing::warn!(%error, "a request to the bucket failed; retrying");
            Instant::now()
        });
        if since.elapsed() >= limit {
            return Err(error);
        }
        tokio::time::sleep((since.elapsed() / 2).clamp(BACKOFF_MIN, BACKOFF_MAX)).await;
    }
}
