//! Staggered connection attempts, as in RFC 8305: an address that does not respond delays the next
//! one only briefly.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;

/// Returns the first success, or all errors. The next attempt starts when one fails or after
/// `delay`; earlier attempts keep running.
pub(crate) async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    attempts: Vec<F>,
    delay: Duration,
) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        let outcome = match waiting.len() {
            0 => Ok(running.next().await),
            _ => timeout(delay, running.next()).await,
        };
        match outcome {
            Ok(Some(Ok(value))) => return Ok(value),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => return Err(errors),
            Err(_) => {}
        }
    }
}
