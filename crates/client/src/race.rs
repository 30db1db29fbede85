//! Staggered connection attempts, as in RFC 8305: an address that does not respond delays the next
//! one only briefly.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

/// Returns the first success, or all errors. The next attempt starts when one fails or after
/// `delay`; earlier attempts keep running.
pub(crate) async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    attempts: Vec<F>,
    delay: Duration,
) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let mut running: Vec<Pin<Box<F>>> = Vec::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next().map(Box::pin));
        if running.is_empty() {
            return Err(errors);
        }
        let finished = poll_fn(|context| {
            for (index, attempt) in running.iter_mut().enumerate() {
                if let Poll::Ready(result) = attempt.as_mut().poll(context) {
                    return Poll::Ready((index, result));
                }
            }
            Poll::Pending
        });
        let outcome = if waiting.len() == 0 {
            Ok(finished.await)
        } else {
            tokio::time::timeout(delay, finished).await
        };
        match outcome {
            Ok((_, Ok(value))) => return Ok(value),
            Ok((index, Err(error))) => {
                drop(running.remove(index));
                errors.push(error);
            }
            Err(_) => {}
        }
    }
}
