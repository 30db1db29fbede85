//! How a running workflow and its caller communicate: events one way, cancellation the other.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::error::AdminError;
use crate::phases::PhaseReport;

/// Something that a workflow reports while it runs.
#[derive(Debug, Clone)]
pub enum Event {
    /// The current step has advanced.
    Progress(ProgressUpdate),
    /// The current step has ended, successfully or not.
    StepEnded,
    /// A phase of a promote, a drill or a failback has ended.
    Phase(PhaseReport),
    /// A problem that does not stop the workflow.
    Warning(String),
}

/// The state of a step.
#[derive(Debug, Clone, Default, serde::Serialize)]
pub struct ProgressUpdate {
    /// What is counted, such as `partitions STOPPED`.
    pub unit: String,
    /// The completed count.
    pub done: u64,
    /// The total count, which may change.
    pub total: u64,
    /// What the step is waiting for.
    pub detail: String,
    /// Whether to print lines where no progress bar can be drawn.
    #[serde(skip)]
    pub is_logged: bool,
}

/// The callback that receives events. It must not block.
#[derive(Clone)]
pub struct Events(Arc<dyn Fn(Event) + Send + Sync>);

impl Default for Events {
    /// Discards all events.
    fn default() -> Events {
        Events::new(drop)
    }
}

impl Events {
    /// Passes each event to `callback`.
    pub fn new(callback: impl Fn(Event) + Send + Sync + 'static) -> Events {
        Events(Arc::new(callback))
    }

    /// Starts a step that counts `unit`. It ends when the result is dropped.
    pub fn progress(&self, unit: impl Into<String>) -> Progress {
        let state = ProgressUpdate {
            unit: unit.into(),
            ..Default::default()
        };
        Progress {
            events: self.clone(),
            state: state.into(),
        }
    }

    /// Reports a problem that does not stop the workflow.
    pub fn warn(&self, text: impl Into<String>) {
        self.send(Event::Warning(text.into()));
    }

    /// Passes an event to the callback.
    pub fn send(&self, event: Event) {
        (self.0)(event);
    }
}

/// A running step.
pub struct Progress {
    events: Events,
    state: parking_lot::Mutex<ProgressUpdate>,
}

impl Progress {
    /// For a step whose operator must act on its progress.
    pub fn logged(self) -> Progress {
        self.state.lock().is_logged = true;
        self
    }

    /// Sets the total, which the next update reports.
    pub fn of(&self, total: u64) -> &Progress {
        self.state.lock().total = total;
        self
    }

    /// Reports the completed count. A known total grows with it, because work can arrive meanwhile.
    pub fn set(&self, done: u64) {
        self.update(|state| {
            state.done = done;
            if state.total > 0 {
                state.total = state.total.max(done);
            }
        });
    }

    /// Reports what the step is waiting for.
    pub fn detail(&self, text: impl Into<String>) {
        self.update(|state| state.detail = text.into());
    }

    fn update(&self, change: impl FnOnce(&mut ProgressUpdate)) {
        let mut state = self.state.lock();
        change(&mut state);
        self.events.send(Event::Progress(state.clone()));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.events.send(Event::StepEnded);
    }
}

/// Stops a promote, a drill or a failback. Any other workflow is stopped by dropping its future.
#[derive(Debug, Clone, Default)]
pub struct Cancellation {
    abort: CancellationToken,
    abandon: CancellationToken,
}

impl Cancellation {
    /// The first call makes the workflow roll back. The second makes it return at once.
    pub fn cancel(&self) {
        match self.abort.is_cancelled() {
            false => self.abort.cancel(),
            true => self.abandon.cancel(),
        }
    }

    /// Runs `work` until the first [`Cancellation::cancel`].
    pub async fn unless_aborted<T>(
        &self,
        work: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        let done = self.abort.run_until_cancelled(work).await;
        done.unwrap_or(Err(AdminError::Interrupted))
    }

    /// Runs `work` until the second [`Cancellation::cancel`].
    pub async fn unless_abandoned<T>(
        &self,
        work: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        let done = self.abandon.run_until_cancelled(work).await;
        done.unwrap_or(Err(AdminError::Interrupted))
    }

    pub(crate) async fn aborted(&self) {
        self.abort.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_completed_count_never_exceeds_a_known_total() {
        for (total, done, reported) in [(8, 4, 8), (8, 9, 9), (0, 9, 0)] {
            let progress = Events::default().progress("offsets");
            progress.of(total).set(done);
            assert_eq!(progress.state.lock().total, reported);
        }
    }

    #[tokio::test]
    async fn the_first_cancel_aborts_and_the_second_abandons_the_rollback() {
        let cancellation = Cancellation::default();
        let work = async || Ok(());
        cancellation.cancel();
        assert!(cancellation.unless_aborted(work()).await.is_err());
        assert!(cancellation.unless_abandoned(work()).await.is_ok());
        cancellation.cancel();
        assert!(cancellation.unless_abandoned(work()).await.is_err());
    }
}
