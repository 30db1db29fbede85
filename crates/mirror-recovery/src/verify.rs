//! Proof that a copy is exact: compares logs with their source, batch by batch
//! (docs/mirroring.md).
//!
//! Here: the request, and the passes that callers drive with it. A pass only reads, takes no lock
//! of a log, and never uses a fetcher's connection, so no failover waits for it. `compare` and
//! `keys` judge, `pass` and `leader` talk to the source, `continuous` repeats passes, `offline`
//! needs no broker. Not here: the one batch that is compared before copying goes on (`content`).

mod batches;
mod budget;
mod compare;
mod continuous;
mod copied;
mod cursor;
mod fetch;
mod keys;
mod leader;
mod marks;
mod offline;
mod pass;
mod rebatched;
pub(crate) mod results;
mod sample;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_mirror_control::access::need;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::history::{Event, EventKind, History};
use tarn_mirror_control::lifecycle::LifeCycle;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_control::store::StateStore;
use tarn_mirror_model::verify::{
    ALL_PPM, PASS_PARTITIONS_MAX, SIDES, Totals, VerifiedCounts, difference_text,
};
use tarn_mirror_source::seam::DataPlane;
use tarn_security::acl::{Operation, Resource};
use tarn_wire::messages::verify_mirror_response::{BatchDifference, VerifiedPartition};
use tarn_wire::messages::{VerifyMirrorRequest, VerifyMirrorResponse};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::sync::{OnceCell, mpsc, oneshot};
use tracing::warn;

pub use self::continuous::Verification;
pub use self::offline::{ComparedLogs, Directories, LogExtent};
use self::pass::Pass;
use self::results::{Outcomes, Reach, Results};
use crate::history::HistoryLog;

/// Passes of callers on one broker at a time.
const PASSES_MAX: usize = 8;
/// A pass ends when nobody has asked for a step for so long.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Asks a pass for one step.
type Steps = mpsc::Sender<oneshot::Sender<VerifyMirrorResponse>>;

/// Owns the passes of this broker.
pub struct Verifier {
    broker: Arc<Broker>,
    store: StateStore,
    life: Arc<LifeCycle>,
    history: History,
    /// The threads that passes run on.
    data: Arc<dyn DataPlane>,
    /// By mirror and id.
    passes: Mutex<HashMap<(Str, Uuid), Steps>>,
    continuous: Mutex<HashMap<Str, continuous::Running>>,
    results: OnceLock<Arc<Results>>,
    /// Loaded by the first mirror that has a budget.
    marks: OnceCell<Arc<marks::Marks>>,
}

impl Verifier {
    /// A verifier without passes.
    pub(crate) fn new(
        broker: Arc<Broker>,
        store: StateStore,
        life: Arc<LifeCycle>,
        history: History,
        data: Arc<dyn DataPlane>,
    ) -> Arc<Verifier> {
        Arc::new(Verifier {
            broker,
            store,
            life,
            history,
            data,
            passes: Mutex::default(),
            continuous: Mutex::default(),
            results: OnceLock::new(),
            marks: OnceCell::new(),
        })
    }

    /// Stores the results of all later passes in `history`.
    pub(crate) fn store_results(&self, history: Arc<HistoryLog>) -> Arc<Results> {
        self.results.get_or_init(|| Results::new(history)).clone()
    }

    /// Returns whether it succeeded. After a failure the check reports an older verification.
    async fn store(&self, outcomes: &Outcomes) -> bool {
        let Some(results) = self.results.get() else {
            return false;
        };
        let written = results.write(outcomes, self.broker.now_ms()).await;
        let log = |error: &MirrorError| warn!(%error, "cannot store the result of a verification");
        written.inspect_err(log).is_ok()
    }

    /// Records the event of a pass or a round, which `tarn mirror report` adds up.
    fn record(&self, mirror: &str, text: &str, counts: VerifiedCounts) {
        let event = Event::of_mirror(mirror, EventKind::Verify, text);
        self.history.record(event.with_counts(counts));
    }

    fn record_requested(&self, mirror: &str, counts: VerifiedCounts) {
        let text = format!(
            "verified partitions on request: {} equal, {} equal in a sample or range, {} \
             different, {} not compared",
            counts.equal, counts.partly_equal, counts.different, counts.uncompared
        );
        if counts != VerifiedCounts::default() {
            self.record(mirror, &text, counts);
        }
    }

    fn begin(self: &Arc<Self>, scope: VerifyMirrorRequest) -> Result<Steps, MirrorError> {
        let partitions: usize = scope.topics.iter().map(|it| it.partitions.len()).sum();
        let is_valid = (1..=ALL_PPM).contains(&scope.sample_ppm) && scope.timeout_ms >= 0;
        if !is_valid || partitions > PASS_PARTITIONS_MAX {
            return Err(MirrorError::InvalidRequest(format!(
                "a verification requires a sample of 1 to {ALL_PPM} parts per million, a \
                 non-negative timeout, and at most {PASS_PARTITIONS_MAX} partitions"
            )));
        }
        let mut passes = self.passes.lock();
        passes.retain(|_, steps| !steps.is_closed());
        if passes.len() >= PASSES_MAX {
            return Err(MirrorError::Other {
                code: ErrorCode::THROTTLING_QUOTA_EXCEEDED,
                text: format!(
                    "the broker is already running {PASSES_MAX} verifications; wait for one to \
                     finish"
                ),
            });
        }
        let mirror = scope.mirror_name.detach();
        let reach = Reach::of(&scope);
        let is_tail = scope.tail_offsets >= 0;
        let (own, mut pass) = (self.clone(), Pass::new(self, scope));
        let (steps, mut asked): (Steps, _) = mpsc::channel(1);
        passes.insert((mirror.clone(), pass.id()), steps.clone());
        let serve = async move {
            let mut outcomes = Outcomes::default();
            let mut counts = outcomes.counts(partitions);
            while let Ok(Some(caller)) = tokio::time::timeout(IDLE_MAX, asked.recv()).await {
                let response = pass.step().await;
                outcomes.add(&own.broker.image(), &response.partitions, reach);
                let share = counts.share + Totals::of(&response.partitions).share();
                counts = outcomes.counts(partitions);
                counts.share = share;
                // A check that follows must see the result. A promote, which compares tails, must
                // not wait for the history.
                if pass.id().is_zero() && !is_tail {
                    own.store(&std::mem::take(&mut outcomes)).await;
                }
                if caller.send(response).is_err() || pass.id().is_zero() {
                    break;
                }
            }
            drop((asked, pass));
            if !is_tail || counts.different > 0 {
                own.record_requested(&mirror, counts);
            }
            own.store(&outcomes).await;
        };

        self.broker.tasks.spawn_on(&self.data.threads(), serve);
        Ok(steps)
    }

    /// Serves VerifyMirror.
    pub async fn serve(
        self: &Arc<Self>,
        caller: &Caller,
        mut request: VerifyMirrorRequest,
    ) -> Result<VerifyMirrorResponse, MirrorError> {
        let mirror = request.mirror_name.clone();
        need(
            &caller.rights,
            Operation::Describe,
            Resource::mirror(&mirror),
        )?;
        if self.broker.image().mirror(&mirror).is_none() {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let ended = || MirrorError::Other {
            code: ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
            text: "the broker has ended the verification; start it again".into(),
        };
        let mut refused = Vec::new();
        let steps =
            if request.pass_id.is_zero() {
                request.topics.retain(|topic| {
                    let right = need(
                        &caller.rights,
                        Operation::Read,
                        Resource::topic(&topic.name),
                    );
                    let Err(error) = right else { return true };
                    let (text, room) = (
                        Str::from(error.to_string()),
                        PASS_PARTITIONS_MAX - refused.len(),
                    );
                    refused.extend(topic.partitions.iter().take(room).map(|index| {
                        VerifiedPartition {
                            topic: topic.name.clone(),
                            partition_index: *index,
                            error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
                            error_message: Some(text.clone()),
                            ..Default::default()
                        }
                    }));
                    false
                });
                self.begin(request)?
            } else {
                let passes = self.passes.lock();
                passes
                    .get(&(mirror, request.pass_id))
                    .cloned()
                    .ok_or_else(ended)?
            };
        let (reply, step) = oneshot::channel();
        steps.try_send(reply).map_err(|_| ended())?;
        let mut response = step.await.map_err(|_| ended())?;
        response.partitions.append(&mut refused);
        Ok(response)
    }
}
