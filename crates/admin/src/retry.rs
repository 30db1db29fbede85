//! Retries of a step within a time limit.

use std::time::{Duration, Instant};

use crate::error::AdminError;

/// The pause between two attempts or polls.
pub const POLL: Duration = Duration::from_millis(200);

/// Runs `step` until it succeeds or finds a difference. After `limit`, returns its last error.
pub(crate) async fn retry_for<T, F: Future<Output = Result<T, AdminError>>>(
    limit: Duration,
    step: impl Fn() -> F,
) -> Result<T, AdminError> {
    let began = Instant::now();
    loop {
        match step().await {
            Err(error) if !matches!(error, AdminError::Differs(_)) && began.elapsed() < limit => {}
            done => return done,
        }
        tokio::time::sleep(POLL).await;
    }
}
