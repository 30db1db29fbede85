//! The last thing that an identity provider gave: a token, or its keys. However many connections
//! want a new one, one blocking job asks at a time, with a pause between two. Not here: when a
//! value is too old.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use tokio::sync::Mutex;

struct Attempt<T> {
    ended: Instant,
    outcome: Result<Arc<T>, String>,
}

pub(super) struct Cache<T> {
    value: Arc<ArcSwapOption<T>>,
    last: Arc<Mutex<Option<Attempt<T>>>>,
}

impl<T: Send + Sync + 'static> Cache<T> {
    pub(super) fn new() -> Cache<T> {
        Cache {
            value: Arc::default(),
            last: Arc::default(),
        }
    }

    /// What the last attempt that succeeded gave.
    pub(super) fn get(&self) -> Option<Arc<T>> {
        self.value.load_full()
    }

    /// Runs `fetch`, unless an attempt ended less than `pause` ago: then its outcome counts. The
    /// job ends by its own time limits, and keeps its value also when the caller has given up.
    pub(super) async fn renew(
        &self,
        pause: Duration,
        fetch: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<Arc<T>, String> {
        let asked = Instant::now();
        let mut last = self.last.clone().lock_owned().await;
        if let Some(last) = last.as_ref().filter(|last| asked < last.ended + pause) {
            return last.outcome.clone();
        }
        let value = self.value.clone();
        let job = tokio::task::spawn_blocking(move || {
            let outcome = fetch().map(Arc::new);
            if let Ok(new) = &outcome {
                value.store(Some(new.clone()));
            }
            let ended = Instant::now();
            last.insert(Attempt { ended, outcome }).outcome.clone()
        });
        job.await
            .unwrap_or_else(|_| Err("the process is shutting down".to_owned()))
    }
}
