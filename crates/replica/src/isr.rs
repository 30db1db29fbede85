//! Changes of the ISR: what this broker proposes as a leader, and when. What is proposed follows
//! from `in_sync.rs`; who decides is the controller, which the server brings along.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tarn_client::Backoff;
use tarn_metadata::ReplicaReport;
use tarn_types::{BoxFuture, LeaderEpoch, NodeId, pace};
use tarn_wire::Uuid;
use tokio::time::Instant;
use tracing::{debug, info};

use crate::directories::Located;
use crate::in_sync::Answer;
use crate::manager::ReplicaManager;
use crate::partition::Partition;

/// Pauses after proposals that came to nothing.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// Most proposals in one request.
const PROPOSALS_MAX: usize = 1_000;
/// Followers are checked this many times in `replica.lag.time.max.ms`, as in Kafka.
const CHECKS_PER_LAG: u32 = 2;
/// The shortest time between two checks.
const CHECK_EVERY_MIN: Duration = Duration::from_millis(10);
/// Longest wait for the answer to proposals.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(30);

/// A change of the in-sync replicas of one partition, by its leader. It holds for these epochs
/// only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    /// Topic.
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// The leader epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change starts from.
    pub partition_epoch: i32,
    /// The new ISR, each with the broker epoch in which it fetches; −1 = not known.
    pub isr: Vec<(NodeId, i64)>,
    /// The size of the ISR from which this leader commits.
    pub min_in_sync: usize,
}

/// Why a proposal came to nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IsrError {
    /// It was not applied, and never will be.
    #[error("{0}")]
    Refused(String),
    /// It may have been applied: the answer was lost.
    #[error("{0}")]
    Unknown(String),
}

/// Takes proposals to the controller.
pub trait IsrWriter: Send + Sync + 'static {
    /// Proposes changes of different partitions; the answers are in their order. An accepted change
    /// takes effect here with the metadata that tells of it. The future must end.
    fn propose(&self, proposals: Vec<IsrProposal>)
    -> BoxFuture<'static, Vec<Result<(), IsrError>>>;

    /// Notes that replicas of this broker are in other log directories from now on. What is refused
    /// is asked for again. The future must end.
    fn place(&self, replicas: Vec<Located>) -> BoxFuture<'static, Result<(), IsrError>>;

    /// Reports replicas of this broker, which is registered with this epoch. The future must end.
    fn report(
        &self,
        broker_epoch: i64,
        reports: Vec<ReplicaReport>,
    ) -> BoxFuture<'static, Result<(), IsrError>>;
}

/// The task that proposes: at once where a follower may join, by the clock where one may have to
/// leave.
pub(crate) struct IsrProposer {
    manager: Arc<ReplicaManager>,
    broker_epoch: Arc<AtomicI64>,
    writer: Arc<dyn IsrWriter>,
    /// When all partitions are checked.
    next_check: Instant,
    /// Partitions whose proposals came to nothing, and when they are decided again.
    retries: Vec<Arc<Partition>>,
    retry_at: Instant,
    backoff: Backoff,
}

impl IsrProposer {
    pub(crate) fn new(
        manager: Arc<ReplicaManager>,
        broker_epoch: Arc<AtomicI64>,
        writer: Arc<dyn IsrWriter>,
    ) -> IsrProposer {
        let now = Instant::now();
        IsrProposer {
            manager,
            broker_epoch,
            writer,
            next_check: now,
            retries: Vec::new(),
            retry_at: now,
            backoff: Backoff::new(RETRY_FIRST, RETRY_MAX),
        }
    }

    pub(crate) async fn run(mut self) {
        let cancel = self.manager.cancel.clone();
        cancel
            .run_until_cancelled(async {
                loop {
                    let due = self.due().await;
                    if self.propose(due).await {
                        self.gather().await;
                    }
                }
            })
            .await;
    }

    /// Lets the followers of a restarted broker join in few changes of the metadata.
    async fn gather(&self) {
        let pause = pace::after_change(self.manager.partition_count());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits for partitions whose ISR may have to change.
    async fn due(&mut self) -> Vec<Arc<Partition>> {
        let mut wake = self.next_check;
        if !self.retries.is_empty() {
            wake = wake.min(self.retry_at);
        }
        tokio::select! {
            // In this order, so that a simulation takes the same course each time.
            biased;
            () = self.manager.shared.isr_changed.notified() => {}
            () = tokio::time::sleep_until(wake) => {}
        }
        let now = Instant::now();
        let mut due = self.manager.shared.take_isr_due();
        if now >= self.retry_at {
            due.append(&mut self.retries);
        }
        if now >= self.next_check {
            let every = self.manager.config.replica_lag_max / CHECKS_PER_LAG;
            self.next_check = now + every.max(CHECK_EVERY_MIN);
            let image = self.manager.image();
            let hosted = &self.manager.hosted;
            due = hosted.online_where(|partition| partition.needs_isr_check(&image, now));
            due.iter().for_each(|partition| partition.check_joining());
        }
        due
    }

    /// Returns whether anything was proposed.
    async fn propose(&mut self, due: Vec<Arc<Partition>>) -> bool {
        let mut has_proposed = false;
        let epoch = self.broker_epoch.load(Ordering::Acquire);
        let mut due = due.into_iter();
        loop {
            let wanted = due
                .by_ref()
                .filter_map(|p| Some((p.propose_isr(epoch)?, p)));
            let (proposals, partitions): (Vec<_>, Vec<_>) = wanted.take(PROPOSALS_MAX).unzip();
            if proposals.is_empty() {
                return has_proposed;
            }
            has_proposed = true;
            let asked = self.writer.propose(proposals.clone());
            let answers = tokio::time::timeout(ANSWER_WAIT_MAX, asked).await;
            let mut answers = answers.unwrap_or_default().into_iter();
            let answers: Vec<_> = proposals
                .iter()
                .map(|proposal| answer(proposal, answers.next()))
                .collect();
            if answers.iter().all(|&answer| answer == Answer::Accepted) {
                self.backoff.reset();
            } else {
                self.retry_at = Instant::now() + self.backoff.next_wait();
            }
            for ((proposal, partition), answer) in proposals.iter().zip(partitions).zip(answers) {
                partition.isr_answered(proposal, answer, self.retry_at);
                if answer != Answer::Accepted {
                    self.retries.push(partition);
                }
            }
        }
    }
}

/// What an answer says, which the log tells. No answer is one that was lost.
fn answer(proposal: &IsrProposal, answer: Option<Result<(), IsrError>>) -> Answer {
    let IsrProposal {
        topic_id,
        partition,
        isr,
        ..
    } = proposal;
    let isr: Vec<i32> = isr.iter().map(|(id, _)| id.0).collect();
    match answer {
        Some(Ok(())) => {
            info!(%topic_id, partition, ?isr, "ISR updated");
            Answer::Accepted
        }
        Some(Err(IsrError::Refused(why))) => {
            debug!(%topic_id, partition, ?isr, %why, "ISR change rejected");
            Answer::Refused
        }
        Some(Err(IsrError::Unknown(why))) => {
            debug!(%topic_id, partition, ?isr, %why, "the outcome of an ISR change is unknown");
            Answer::Unknown
        }
        None => Answer::Unknown,
    }
}
