//! Proof that a copy is exact: compares logs with their source, batch by batch
//! (docs/recovery.md §5).
//!
//! Here: the request, and the passes that callers drive with it. A pass only reads, takes no lock
//! of a log, and shares no connection with mirroring, so no failover waits for it. `compare` and
//! `keys` judge, `pass` talks to the source, `continuous` repeats passes, `offline` needs no
//! broker. Not here: the one batch that is compared before copying goes on (`content`).

mod batches;
mod compare;
mod continuous;
mod copied;
mod cursor;
mod fetch;
mod keys;
mod offline;
mod pass;
mod rebatched;
#[cfg(test)]
mod tests;
mod totals;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_security::acl::{Operation, Resource};
use tarn_wire::messages::verify_mirror_response::{BatchDifference, VerifiedPartition};
use tarn_wire::messages::{VerifyMirrorRequest, VerifyMirrorResponse};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::continuous::Schedule;
pub use self::continuous::Verification;
pub use self::offline::{ComparedLogs, Directories, LogExtent};
use self::pass::Pass;
pub use self::totals::Totals;
use crate::access::need;
use crate::error::MirrorError;
use crate::lifecycle::{LifeCycle, Tools};
use crate::revision::Caller;
use crate::service::MirrorService;
use crate::service::own::OwnRequest;

/// A sample of everything, in millionths.
pub const ALL_PPM: i32 = 1_000_000;
/// Partitions in one pass of a caller.
pub const PASS_PARTITIONS_MAX: usize = 50_000;
/// Passes of callers on one broker at a time.
const PASSES_MAX: usize = 8;
/// A pass ends when nobody has asked for a step for so long.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Asks a pass for one step.
type Steps = mpsc::Sender<oneshot::Sender<VerifyMirrorResponse>>;

/// Owns the passes of this broker.
pub(crate) struct Verifier {
    tools: Tools,
    life: Arc<LifeCycle>,
    /// By mirror and id.
    passes: Mutex<HashMap<(Str, Uuid), Steps>>,
    continuous: Mutex<HashMap<Str, continuous::Running>>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Verifier {
    pub(crate) fn new(tools: Tools, life: Arc<LifeCycle>) -> Verifier {
        Verifier {
            tools,
            life,
            passes: Mutex::default(),
            continuous: Mutex::default(),
            tasks: TaskTracker::new(),
            cancel: CancellationToken::new(),
        }
    }

    pub(crate) async fn shutdown(&self) {
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn begin(&self, scope: VerifyMirrorRequest) -> Result<Steps, MirrorError> {
        let partitions: usize = scope.topics.iter().map(|it| it.partitions.len()).sum();
        let is_valid = (1..=ALL_PPM).contains(&scope.sample_ppm) && scope.timeout_ms >= 0;
        if !is_valid || partitions > PASS_PARTITIONS_MAX {
            return Err(MirrorError::InvalidRequest(format!(
                "a pass takes a sample of 1 to {ALL_PPM} millionths, a timeout from 0 on, and at \
                 most {PASS_PARTITIONS_MAX} partitions"
            )));
        }
        let mut passes = self.passes.lock();
        passes.retain(|_, steps| !steps.is_closed());
        if passes.len() >= PASSES_MAX {
            return Err(MirrorError::Other {
                code: ErrorCode::THROTTLING_QUOTA_EXCEEDED,
                text: format!("the broker runs {PASSES_MAX} comparisons; wait until one has ended"),
            });
        }
        let mirror = scope.mirror_name.detach();
        let mut pass = Pass::new(&self.tools, &self.life, scope);
        let (steps, mut asked): (Steps, _) = mpsc::channel(1);
        passes.insert((mirror, pass.id()), steps.clone());
        let serve = async move {
            while let Ok(Some(caller)) = tokio::time::timeout(IDLE_MAX, asked.recv()).await {
                let response = pass.step().await;
                if caller.send(response).is_err() || pass.id().is_zero() {
                    return;
                }
            }
        };
        let serve = self.cancel.clone().run_until_cancelled_owned(serve);
        self.tasks.spawn_on(serve, &self.tools.data.threads());
        Ok(steps)
    }
}

impl OwnRequest for VerifyMirrorRequest {
    async fn serve(
        mut self,
        service: &MirrorService,
        caller: &Caller,
    ) -> Result<VerifyMirrorResponse, MirrorError> {
        let mirror = self.mirror_name.clone();
        need(
            &caller.rights,
            Operation::Describe,
            Resource::mirror(&mirror),
        )?;
        if service.tools.metadata.image().mirror(&mirror).is_none() {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let ended = || MirrorError::Other {
            code: ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
            text: "the broker has ended the comparison; begin it again".into(),
        };
        let mut refused = Vec::new();
        let steps =
            if self.pass_id.is_zero() {
                self.topics.retain(|topic| {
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
                service.verifier.begin(self)?
            } else {
                let passes = service.verifier.passes.lock();
                passes
                    .get(&(mirror, self.pass_id))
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

/// The names of the two sides of a mirror, for [`difference_text`].
pub const SIDES: [&str; 2] = ["source", "destination"];

/// A difference in one line, without the headers.
pub fn difference_text(difference: &BatchDifference, sides: [&str; 2]) -> String {
    let side = usize::try_from(difference.side)
        .ok()
        .and_then(|side| sides.get(side));
    let side = side.map_or(String::new(), |side| format!(" ({side})"));
    format!(
        "differs at offset {}: {}{side}",
        difference.offset, difference.text
    )
}
