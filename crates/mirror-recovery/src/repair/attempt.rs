//! One attempt to repair a replica: download the log again beside the live one, make sure that the
//! download is consistent, and exchange the two. Mirroring, replication and failover continue
//! meanwhile, and never wait for the download.

use std::sync::Arc;
use std::time::Duration;

use tarn_log::{Generation, Integrity, LogError, Replacement};
use tarn_metadata::DesiredState;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::FetchProgress;
use tarn_replica::Partition;
use tarn_types::{NodeId, TimeMs};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::Repairs;
use super::error::RepairError;
use super::upstream::{Upstream, mirror_partition};

const POLL: Duration = Duration::from_millis(100);
/// How long an attempt waits for a step that makes no progress.
const STALL_MAX: Duration = Duration::from_secs(30);
/// While the mirror is catching up, the next hole would invalidate the download.
const START_LAG_MS_MAX: i64 = 5_000;

/// What a download contained. Compaction only removes records, so two downloads with the same
/// result saw the same log.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Downloaded {
    records: i64,
    end_offset: i64,
}

pub(super) struct Attempt<'a> {
    repairs: &'a Repairs,
    partition: &'a Arc<Partition>,
    show: &'a (dyn Fn(&str) + Sync),
    generation: Generation,
    role: Role,
    /// Whether a failure has wasted work.
    pub(super) has_downloaded: bool,
}

/// The leader and the desired state, on which the choice of the upstream depends.
type Role = (NodeId, Option<DesiredState>);

fn role(partition: &Partition) -> Role {
    (
        partition.leader(),
        partition.membership().map(|it| it.desired),
    )
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        repairs: &'a Repairs,
        partition: &'a Arc<Partition>,
        show: &'a (dyn Fn(&str) + Sync),
    ) -> Attempt<'a> {
        Attempt {
            repairs,
            partition,
            show,
            generation: partition.log().generation(),
            role: role(partition),
            has_downloaded: false,
        }
    }

    /// The holes are below `holes_end`.
    pub(super) async fn run(
        &mut self,
        slots: &Semaphore,
        holes_end: i64,
    ) -> Result<(), RepairError> {
        let log = self.partition.log().clone();
        // A repair replaces only what is on disk.
        if (log.config().compact && log.has_tier()) || self.partition.needs_recall() {
            return Err(RepairError::Tiered);
        }
        let Some(mut upstream) = Upstream::choose(self.repairs, self.partition).await? else {
            return self.give_up().await;
        };
        self.await_caught_up(&mut upstream, START_LAG_MS_MAX)
            .await?;
        let integrity = upstream.integrity();
        // The leader's cleaner keeps tombstones and markers until every replica has them, so a new
        // follower can only have missed what a repair removed.
        if log.is_first_copy() && !self.partition.is_leader() && integrity != Integrity::Repaired {
            return self.set_integrity(integrity).await;
        }
        if self.partition.poll_compaction_limit() < holes_end {
            return Err(RepairError::Held);
        }
        (self.show)("waiting for other repairs");
        let slot = slots.acquire().await;
        self.check_unchanged()?;
        let (generation, now) = (self.generation, TimeMs(self.repairs.broker.now_ms()));
        let staged = Arc::new(blocking(move || log.begin_replacement(generation, now)).await?);
        let outcome = self.rebuild(&mut upstream, &staged).await;
        // This removes the files of the old log, or of the unused new one.
        blocking(move || drop(staged)).await;
        drop(slot);
        outcome
    }

    async fn rebuild(
        &mut self,
        upstream: &mut Upstream,
        staged: &Arc<Replacement>,
    ) -> Result<(), RepairError> {
        let log = self.partition.log();
        let (end, begun) = (log.log_end_offset(), Instant::now());
        let first = self.download(upstream, end, Some(staged)).await?;
        // A slow reader can see a value and then miss its tombstone.
        if begun.elapsed().as_millis() as i64 >= log.safe_read_ms()
            && self.download(upstream, end, None).await? != first
        {
            return Err(RepairError::TooSlow);
        }
        // The download lacks values that were overwritten after `end`.
        self.await_caught_up(upstream, 0).await?;
        let upstream_end = self.partition.high_watermark();
        staged.set_upstream_end(upstream_end);
        self.await_consistent_point(upstream_end).await?;
        // On a full disk, local retention does not wait for the repair.
        if self.partition.needs_recall() {
            return Err(RepairError::Tiered);
        }
        let from = upstream.name();
        let integrity = match upstream.integrity() {
            Integrity::Intact => Integrity::Repaired,
            other => other,
        };
        let keeps_history = self.repairs.broker.replicas.keeps_history(self.partition);
        let compared = staged.clone();
        if keeps_history && blocking(move || compared.has_same_table()).await? {
            self.set_integrity(integrity).await?;
            self.report(format!(
                "the latest value of every key matches {from}; the log is unchanged"
            ));
            return Ok(());
        }
        let deadline = Instant::now() + STALL_MAX;
        let kept = loop {
            let staged = staged.clone();
            match blocking(move || staged.commit(integrity, keeps_history)).await {
                Err(LogError::AppendInProgress) if Instant::now() < deadline => sleep(POLL).await,
                committed => break committed?,
            }
        };
        // The last stable offset may have advanced.
        self.partition.signal_all();
        let kept = kept.map(|dir| format!("; the previous log is in {}", dir.display()));
        let kept = kept.unwrap_or_default();
        self.report(format!(
            "copied the offsets below {end} again from {from}{kept}"
        ));
        Ok(())
    }

    /// Reads the batches that begin below `end`. Only a later batch proves that offsets are empty.
    async fn download(
        &mut self,
        upstream: &mut Upstream,
        end: i64,
        into: Option<&Arc<Replacement>>,
    ) -> Result<Downloaded, RepairError> {
        let (mut done, mut progress_at) = (Downloaded::default(), Instant::now());
        loop {
            let offset = done
                .end_offset
                .max(self.partition.log().local_start_offset());
            if offset >= end {
                return Ok(done);
            }
            self.check_unchanged()?;
            (self.show)(&format!(
                "reading offset {offset} of {end} from {}",
                upstream.name()
            ));
            let bytes = upstream.read(self.repairs, offset..end).await?;
            let mut length = 0;
            for batch in tarn_records::batches(&bytes) {
                let header = batch.map_err(LogError::from)?.header;
                length += header.size();
                done.records += i64::from(header.record_count);
                done.end_offset = header.next_offset();
                if done.end_offset >= end {
                    break;
                }
            }
            if done.end_offset <= offset {
                if length > 0 || progress_at.elapsed() > STALL_MAX {
                    return Err(RepairError::NoRecords(offset));
                }
                sleep(POLL).await;
                continue;
            }
            self.has_downloaded = true;
            if let Some(staged) = into.cloned() {
                blocking(move || staged.append(&bytes[..length])).await?;
            }
            while upstream.throttle_time(self.repairs, length) > Some(progress_at.elapsed()) {
                self.check_unchanged()?;
                sleep(POLL).await;
            }
            progress_at = Instant::now();
        }
    }

    /// Waits until everything that the upstream has committed, except in the last `lag_ms`, is
    /// committed locally. A fetch from the source has then also ruled out that the logs diverge.
    async fn await_caught_up(
        &self,
        upstream: &mut Upstream,
        lag_ms: i64,
    ) -> Result<(), RepairError> {
        (self.show)(&RepairError::NotCaughtUp.to_string());
        let needed = match upstream {
            Upstream::Replica(peer) => peer.state.high_watermark,
            Upstream::Source(assignment, _) => {
                let (partition, since) =
                    (&assignment.partition, self.repairs.broker.now_ms() - lag_ms);
                let is_complete = |it: FetchProgress| {
                    it.error.is_none() && it.complete_until_ms.min(it.last_fetch_ms) >= Some(since)
                };
                let progress = || self.repairs.data.progress(partition);
                self.wait_until(|| progress().is_some_and(is_complete))
                    .await?;
                self.partition.log().log_end_offset()
            }
        };
        self.wait_until(|| self.partition.high_watermark() >= needed)
            .await
    }

    /// A failover must not go back below a record that has replaced an older one.
    async fn await_consistent_point(&self, offset: i64) -> Result<(), RepairError> {
        let deadline = Instant::now() + STALL_MAX;
        while self.partition.poll_compaction_limit() < offset {
            self.check_unchanged()?;
            if Instant::now() > deadline {
                return Err(RepairError::Held);
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits for as long as the high watermark keeps advancing.
    async fn wait_until(&self, is_met: impl Fn() -> bool) -> Result<(), RepairError> {
        let mut progress = (self.partition.high_watermark(), Instant::now());
        while !is_met() {
            self.check_unchanged()?;
            if self.partition.high_watermark() > progress.0 {
                progress = (self.partition.high_watermark(), Instant::now());
            } else if progress.1.elapsed() > STALL_MAX {
                return Err(RepairError::NotCaughtUp);
            }
            sleep(POLL).await;
        }
        self.check_unchanged()
    }

    fn check_unchanged(&self) -> Result<(), RepairError> {
        let now = (self.partition.log().generation(), role(self.partition));
        (now == (self.generation, self.role))
            .then_some(())
            .ok_or(RepairError::Changed)
    }

    async fn set_integrity(&self, integrity: Integrity) -> Result<(), RepairError> {
        let (log, generation) = (self.partition.log().clone(), self.generation);
        Ok(blocking(move || log.set_integrity(generation, integrity)).await?)
    }

    /// Makes the local log the reference, so that at least the replicas become equal.
    async fn give_up(&self) -> Result<(), RepairError> {
        self.check_unchanged()?;
        self.set_integrity(Integrity::Unknown).await?;
        let text = "the partition is writable and no replica can confirm its compacted log; it may \
            lack keys or hold deleted or aborted values";
        match mirror_partition(self.partition) {
            Some(of) => {
                let event = Event::of_partition(&of, EventKind::Repair, text);
                self.repairs.history.record(event.warning());
            }
            None => warn!(partition = ?self.partition, "{text}"),
        }
        Ok(())
    }

    fn report(&self, text: String) {
        match mirror_partition(self.partition).filter(|_| self.partition.is_leader()) {
            Some(of) => {
                self.repairs
                    .history
                    .record(Event::of_partition(&of, EventKind::Repair, text))
            }
            None => info!(partition = ?self.partition, "{text}"),
        }
    }
}
