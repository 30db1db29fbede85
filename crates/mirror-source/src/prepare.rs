//! Data plane: making the local log a prefix of the source log (PREPARING, ULE_RECOVERY).
//!
//! The shell around two pure parts: [`chain`] compares leader epochs with the source, [`decide`]
//! says how much must go. What numbers say is not believed before the content below the agreed
//! offset was compared ([`crate::content`]). Nothing is cut before the caller has persisted the
//! intent, and a cut that was persisted is carried out first, without asking anybody.

mod common_prefix;
pub(crate) mod decide;
mod failover_order;
mod gaps;

use crate::source::lookup::Lookup;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tarn_mirror_model::partition::{FailureKind, PrepareReason};
use tarn_replica::{Partition, ReadError, ReplicaManager, read_log};
use tarn_wire::{Str, Uuid};
use tracing::info;

use crate::chain::{ChainMatch, EpochChain};
use crate::seam::{
    CutError, FetchEvents, FetchFailure, PersistIntent, PlannedCut, PrepareOutcome, PrepareRequest,
    SourceError, StartLimit,
};
use crate::source::lookup::{self, LookupOutcome};
use crate::source::{AskError, Finding, LeaderOf, SourceClient};
use decide::{
    Decision, Evidence, LocalLog, Standing, by_content, decide, shared_at_most, shortfall,
};

/// Bytes read at once when looking whether only markers follow.
const SCAN_BYTES: u64 = 256 * 1024;
/// A truncation that waits longer is planned again: the source or the consent may have changed.
const PLAN_AGE_MAX: Duration = Duration::from_secs(30);

/// Why a preparation ends before a decision.
enum Stop {
    Retry(String),
    Undecided(String),
    Fail(FailureKind, String),
}

impl From<AskError> for Stop {
    fn from(e: AskError) -> Self {
        match e {
            AskError::WrongCluster { .. } => Stop::Fail(FailureKind::Permanent, e.to_string()),
            AskError::Source(SourceError::Denied(text)) => Stop::Fail(FailureKind::Limited, text),
            AskError::Source(e) => Stop::Retry(e.to_string()),
        }
    }
}

impl From<Stop> for PrepareOutcome {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Retry(reason) => PrepareOutcome::Retry { reason },
            Stop::Undecided(reason) => PrepareOutcome::Undecided { reason },
            Stop::Fail(kind, text) => PrepareOutcome::Fail(FetchFailure { kind, text }),
        }
    }
}

impl From<Stop> for FetchFailure {
    fn from(stop: Stop) -> Self {
        let (kind, text) = match stop {
            Stop::Retry(text) | Stop::Undecided(text) => (FailureKind::Connectivity, text),
            Stop::Fail(kind, text) => (kind, text),
        };
        FetchFailure { kind, text }
    }
}

/// Prepares one partition. `count_cut` is told how many offsets went.
pub(crate) async fn run(
    source: &SourceClient,
    replicas: &ReplicaManager,
    request: &PrepareRequest,
    intent: &PersistIntent,
    events: &dyn FetchEvents,
    count_cut: &(dyn Fn(i64) + Sync),
) -> PrepareOutcome {
    let name = &request.assignment.partition;
    let local = match replicas.partition_by_id(&name.topic_id, name.partition) {
        Ok(local) => local,
        Err(e) => {
            return PrepareOutcome::Retry {
                reason: e.to_string(),
            };
        }
    };
    let preparation = Preparation {
        source,
        request,
        local,
    };
    let prepared = async {
        let truncated_to = preparation.run(intent, events, count_cut).await?;
        let was_cut = truncated_to.or(request.pending_truncation).is_some();
        if request.reason == PrepareReason::Start && !was_cut {
            preparation.skip_to_start_position(events).await?;
        }
        Ok::<_, Stop>(truncated_to)
    };
    match prepared.await {
        Ok(truncated_to) => PrepareOutcome::Ready { truncated_to },
        Err(stop) => stop.into(),
    }
}

/// What [`run`] would cut; see [`crate::seam::DataPlane::preview`].
pub(crate) async fn preview(
    source: &SourceClient,
    replicas: &ReplicaManager,
    mut request: PrepareRequest,
) -> Result<Option<PlannedCut>, FetchFailure> {
    let name = &request.assignment.partition;
    let local = replicas.partition_by_id(&name.topic_id, name.partition);
    let local = local.map_err(|e| Stop::Retry(e.to_string()))?;
    let leader = LeaderOf::find(source, &name.topic, name.partition).await;
    request.assignment.source_topic_id = leader.map_err(Stop::from)?.topic_id;
    let mut refusal = None;
    loop {
        let preparation = Preparation {
            source,
            request: &request,
            local: local.clone(),
        };
        match preparation.plan().await {
            Ok(planned) => return Ok(planned.map(|cut| PlannedCut { refusal, ..cut })),
            // Once more, to show what the operator would consent to.
            Err(Stop::Fail(FailureKind::Permanent, text)) if !request.allow_full_truncation => {
                (refusal, request.allow_full_truncation) = (Some(text), true);
            }
            Err(stop) => return Err(stop.into()),
        }
    }
}

struct Preparation<'a> {
    source: &'a SourceClient,
    request: &'a PrepareRequest,
    local: Arc<Partition>,
}

impl Preparation<'_> {
    /// Gives the new log end, or nothing when there was nothing to cut.
    async fn run(
        &self,
        intent: &PersistIntent,
        events: &dyn FetchEvents,
        count_cut: &(dyn Fn(i64) + Sync),
    ) -> Result<Option<i64>, Stop> {
        let Some(planned) = self.plan().await? else {
            return Ok(None);
        };
        let intent = self
            .request
            .pending_truncation
            .is_none()
            .then(|| intent.clone());
        let (log, name) = (self.local.log(), &self.request.assignment.partition);
        let (start, before) = (log.log_start_offset(), log.log_end_offset());
        if planned.offset >= before {
            return Ok(None);
        }
        let turn = self.source.comparisons.truncations.acquire();
        let Ok(_turn) = tokio::time::timeout(PLAN_AGE_MAX, turn).await else {
            return Err(Stop::Retry("waiting for other truncations".to_owned()));
        };
        let gap_offsets = self.gap_offsets(planned.offset..before).await?;
        let after = events
            .cut(name, planned, intent)
            .await
            .map_err(|e| match e {
                CutError::NotNow(text) => Stop::Retry(text),
                CutError::Failed(text) => Stop::Fail(FailureKind::Limited, text),
            })?;
        count_cut(before - after.max(start) - gap_offsets);
        Ok(Some(after))
    }

    /// Moves a log that has never had a record to the start position. If a crash loses this before
    /// the first record, the copy begins at the source's log start offset, which skips nothing.
    async fn skip_to_start_position(&self, events: &dyn FetchEvents) -> Result<(), Stop> {
        let log = self.local.log();
        // The only record of a key can be of any age.
        let applies = log.log_end_offset() == 0 && !log.config().compact;
        let Some(time_ms) = self.request.start_time_ms.filter(|_| applies) else {
            return Ok(());
        };
        let left_out = self.before_start_position(time_ms).await?;
        if left_out.is_empty() {
            return Ok(());
        }
        let offset = left_out.end;
        // Not on another thread, where it could outlive a preparation that a failover has ended.
        let moved = self.local.mirror_truncate_fully_and_start_at(offset);
        moved.map_err(|e| Stop::Retry(e.to_string()))?;
        let partition = &self.request.assignment.partition;
        info!(%partition, offset, "mirroring starts at mirror.start.position");
        if left_out.start > 0 {
            events.starts_after(partition, 0..left_out.start);
        }
        events.left_out(partition, left_out);
        Ok(())
    }

    /// The offsets from the source's log start offset up to the start position.
    async fn before_start_position(&self, time_ms: i64) -> Result<Range<i64>, Stop> {
        let limit = match self.request.start_limit {
            StartLimit::Unlimited => i64::MAX,
            StartLimit::Offset(offset) => offset,
            StartLimit::Pending => {
                let reason = "reading the source's end offsets for mirror.start.position";
                return Err(Stop::Retry(reason.to_owned()));
            }
        };
        let leader = self.leader().await?;
        let log_start = leader.log_start().await?;
        let position = leader.stable_offset_at(time_ms).await?.min(limit);
        Ok(log_start..position.max(log_start))
    }

    /// Finds out what must go. Changes nothing.
    async fn plan(&self) -> Result<Option<PlannedCut>, Stop> {
        let cut = |offset, reason| {
            Ok(Some(PlannedCut {
                offset,
                reason,
                refusal: None,
                shortfall: None,
                verified: self.request.verified.clone(),
            }))
        };
        if let Some(offset) = self.request.pending_truncation {
            return cut(
                offset,
                "an earlier attempt found that the source does not have these offsets".to_owned(),
            );
        }
        let end = self.local.log().log_end_offset();
        if self.local.log().log_start_offset() >= end {
            // Without a record, nothing shows where the source's log has diverged.
            let has_diverged = self.request.reason == PrepareReason::Divergence;
            if has_diverged && self.leader().await?.high_watermark().await? < end {
                return cut(
                    0,
                    "the source log ends before the empty destination log".to_owned(),
                );
            }
            if self.request.reason == PrepareReason::Start && self.ends_after_local_writes(end) {
                let reason = "the destination log is empty, and ends after offsets that were \
                              written to this cluster";
                return cut(0, reason.to_owned());
            }
            if let Some(offset) = self.start_of_recopy(end).await? {
                let reason = "the source still has records that were deleted on the destination";
                return cut(offset, reason.to_owned());
            }
            return Ok(None);
        }
        self.compare().await
    }

    /// Where a new copy would start, if that is below the `end` of an empty log that is mirrored
    /// again. Local retention would only delete those records once more.
    async fn start_of_recopy(&self, end: i64) -> Result<Option<i64>, Stop> {
        let request = self.request;
        if request.reason != PrepareReason::Start || request.has_local_retention || end == 0 {
            return Ok(None);
        }
        let is_compacted = self.local.log().config().compact;
        let start = match request.start_time_ms.filter(|_| !is_compacted) {
            Some(time_ms) => self.before_start_position(time_ms).await?.end,
            None => self.leader().await?.log_start().await?,
        };
        Ok((0..end).contains(&start).then_some(start))
    }

    async fn gap_offsets(&self, offsets: Range<i64>) -> Result<i64, Stop> {
        on_disk(gaps::count(self.local.log().clone(), offsets)).await
    }

    /// The plan for a log that has records.
    async fn compare(&self) -> Result<Option<PlannedCut>, Stop> {
        let local = self.local_log();
        if let Some(epoch) = local.copied().and_then(|copied| copied.last_epoch()) {
            self.source.remember(&self.request.assignment, epoch);
        }
        let leader = self.leader().await?;
        let lookup = self.look_up(&leader).await?;
        let evidence = self.evidence(&leader, &local, &lookup).await?;
        let (offset, reason) = match self.decision(&leader, &local, &lookup, &evidence).await? {
            Decision::NoTruncation => {
                self.same_content(&leader, local.chain.end()).await?;
                return Ok(None);
            }
            Decision::TruncateTo { offset, reason } => {
                self.same_content(&leader, offset).await?;
                (offset, reason)
            }
            Decision::DiscardAll { reason } => (0, reason),
            Decision::Refuse(text) => return Err(Stop::Fail(FailureKind::Permanent, text)),
            Decision::RetryLater(reason) => return Err(Stop::Retry(reason)),
        };
        let mut shortfall = shortfall(&local, &lookup, &evidence, offset);
        if let Some(shortfall) = &mut shortfall {
            shortfall.gap_offsets = self.gap_offsets(shortfall.offsets.clone()).await?;
        }
        Ok(Some(PlannedCut {
            offset,
            reason,
            refusal: None,
            shortfall,
            verified: self.request.verified.clone(),
        }))
    }

    /// Whether an empty log has got to `end` by writes that did not come from this source.
    /// Continuing there would skip the source's records at their offsets.
    fn ends_after_local_writes(&self, end: i64) -> bool {
        let origin = &self.request.origin;
        if origin.written_by_this_mirror {
            return origin.last_mirror_offset.is_some_and(|offset| offset < end);
        }
        end > 0 && self.request.start_time_ms.is_none()
    }

    /// By what is on record, unless the content shows that more of the log can stay.
    async fn decision(
        &self,
        leader: &LeaderOf<'_>,
        local: &LocalLog,
        lookup: &Lookup,
        evidence: &Evidence,
    ) -> Result<Decision, Stop> {
        let by_record = decide(local, lookup, evidence);
        let stays = match (lookup, local.written_by_this_mirror) {
            (Lookup::NoRecord, false) => local.log_start,
            _ => shared_at_most(local, lookup).unwrap_or(local.chain.end()),
        };
        let may_keep_more = by_record != Decision::NoTruncation && stays < local.chain.end();
        if !may_keep_more || !evidence.is_same_topic {
            return Ok(by_record);
        }
        let common = self.common_prefix(leader, local, stays).await?;
        Ok(common.map_or(by_record, |common| by_content(local, lookup, common)))
    }

    /// Both logs should agree below `agreed`. Fails where the content says that they are of two
    /// histories.
    async fn same_content(&self, leader: &LeaderOf<'_>, agreed: i64) -> Result<(), Stop> {
        let name = &self.request.assignment.partition;
        match leader.compare_content(&self.local, agreed).await? {
            Finding::Same => Ok(()),
            Finding::Different(difference) => Err(Stop::Fail(
                FailureKind::Permanent,
                format!("{}-{}: {difference}", name.topic, name.partition),
            )),
            Finding::NotYet(text) => Err(Stop::Retry(text)),
            Finding::Refused(code) => Err(Stop::Retry(format!(
                "the source rejected the fetch of a batch: {}",
                code.name()
            ))),
            Finding::NothingInCommon => self.nothing_in_common(agreed),
            Finding::OutOfRange => {
                let start = leader.log_start().await?;
                if start >= agreed {
                    return self.nothing_in_common(agreed);
                }
                Err(Stop::Retry(format!(
                    "the source log changed during the comparison: it does not have the offsets \
                     below {agreed}"
                )))
            }
        }
    }

    /// The source kept no batch of ours. Topic ids say that it is the same topic; without them
    /// nothing may be cut.
    fn nothing_in_common(&self, agreed: i64) -> Result<(), Stop> {
        let name = &self.request.assignment.partition;
        info!(
            partition = %name,
            agreed,
            "the source no longer has any of the mirrored batches; the logs could not be compared"
        );
        let end = self.local.log().log_end_offset();
        let is_cut = agreed < end && !self.request.allow_full_truncation;
        if is_cut && self.request.assignment.source_topic_id.is_none() {
            return Err(Stop::Fail(
                FailureKind::Permanent,
                format!(
                    "{}-{}: offsets {agreed} to {} would be truncated, but the source has no \
                     topic ids and none of the mirrored batches, so it may be a different topic; \
                     fail over the topic (--remove), delete it on the destination, and add it \
                     again",
                    name.topic,
                    name.partition,
                    end - 1
                ),
            ));
        }
        Ok(())
    }

    /// The source's leader, which must still hold the same topic.
    async fn leader(&self) -> Result<LeaderOf<'_>, Stop> {
        let name = &self.request.assignment.partition;
        let leader = LeaderOf::find(self.source, &name.topic, name.partition).await?;
        match (self.request.assignment.source_topic_id, leader.topic_id) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(Stop::Fail(
                FailureKind::Permanent,
                format!(
                    "{}: its id was {ours} and is now {theirs}. {}",
                    tarn_mirror_model::notice::RECREATED_TEXT,
                    tarn_mirror_model::notice::lost_topic_remedy(&name.mirror, &name.topic)
                ),
            )),
            _ => Ok(leader),
        }
    }

    /// What the source remembers. Where it cannot say, the preparation ends, so that it holds up no
    /// other while it waits.
    async fn look_up(&self, leader: &LeaderOf<'_>) -> Result<Lookup, Stop> {
        if self.request.reason == PrepareReason::Divergence || !leader.has_mirror_apis() {
            return Ok(Lookup::NoRecord);
        }
        let name = &self.request.assignment.partition;
        let own: &Str = &self.request.own_cluster_id;
        let id = leader.topic_id.unwrap_or(Uuid::ZERO);
        let asked = (id, name.topic.clone(), name.partition);
        match lookup::last_mirror_epoch(self.source, own, asked).await {
            LookupOutcome::Loop(text) => Err(Stop::Fail(
                FailureKind::Limited,
                format!("mirror loop: {text}"),
            )),
            LookupOutcome::Found(Lookup::Unknown(why)) if self.source.reach().is_unreachable() => {
                Err(Stop::Retry(why))
            }
            LookupOutcome::Found(Lookup::Unknown(why)) => Err(Stop::Undecided(why)),
            LookupOutcome::Found(found) => Ok(found),
            LookupOutcome::FailedOver {
                last_mirror_epoch,
                seen_epoch,
            } => {
                let (local, origin) = (self.local.clone(), self.request.origin);
                let mut checked = seen_epoch;
                let is_outdated = move || {
                    failover_order::failed_over_after(&local, &origin, seen_epoch, &mut checked)
                };
                Ok(match on_disk(is_outdated).await? {
                    true => Lookup::NoRecord,
                    false => Lookup::Epoch(last_mirror_epoch),
                })
            }
        }
    }

    fn local_log(&self) -> LocalLog {
        let log = self.local.log();
        LocalLog {
            reason: self.request.reason,
            log_start: log.log_start_offset(),
            chain: EpochChain::new(log.epochs_with_remote(), log.log_end_offset()),
            written_by_this_mirror: self.request.origin.written_by_this_mirror
                || self.request.reason == PrepareReason::Divergence,
            last_mirror_offset: self.request.origin.last_mirror_offset,
            consent: self.request.allow_full_truncation,
        }
    }

    async fn evidence(
        &self,
        leader: &LeaderOf<'_>,
        local: &LocalLog,
        lookup: &Lookup,
    ) -> Result<Evidence, Stop> {
        let bound = shared_at_most(local, lookup).unwrap_or(local.log_start);
        let matched = leader.compare(local.chain.cut_at(bound)).await?;
        let source_end = leader.high_watermark().await?;
        let end = local.chain.end();
        let only_markers_behind = if bound < end {
            self.only_markers_from(bound).await?
        } else {
            true
        };
        let unproven = *lookup == Lookup::NoRecord && !local.written_by_this_mirror;
        let tail_is_same = match matched {
            ChainMatch::UpTo(offset) if unproven && offset >= end => {
                Some(self.tail_is_same(leader, end).await?)
            }
            _ => None,
        };
        Ok(Evidence {
            matched,
            standing: standing(leader, local, lookup, matched).await?,
            source_end: Some(source_end),
            only_markers_behind,
            tail_is_same,
            is_same_topic: self.request.assignment.source_topic_id.is_some(),
        })
    }

    /// Whether our log holds nothing but control records and empty batches from `offset` on.
    async fn only_markers_from(&self, offset: i64) -> Result<bool, Stop> {
        let local = self.local.clone();
        let mut at = offset;
        on_disk(move || {
            let log = local.log();
            let end = log.log_end_offset();
            while at < end {
                let slice = log.read(at, SCAN_BYTES, end, true)?;
                let Some(slice) = slice else { break };
                let bytes = slice.read()?;
                let mut next = at;
                for batch in tarn_records::batches(&bytes) {
                    let Ok(batch) = batch else { break };
                    if batch.header.last_offset() >= offset && batch.header.has_data() {
                        return Ok(false);
                    }
                    next = batch.header.next_offset();
                }
                if next <= at {
                    return Ok(false);
                }
                at = next;
            }
            Ok(true)
        })
        .await
    }

    /// Whether the last batch of our log is the source's batch at that offset.
    async fn tail_is_same(&self, leader: &LeaderOf<'_>, end: i64) -> Result<bool, Stop> {
        match leader.compare_unknown_log(&self.local, end).await? {
            Finding::NotYet(text) => Err(Stop::Retry(text)),
            finding => Ok(finding == Finding::Same),
        }
    }
}

async fn standing(
    leader: &LeaderOf<'_>,
    local: &LocalLog,
    lookup: &Lookup,
    matched: ChainMatch,
) -> Result<Standing, Stop> {
    // A source that has taken over from this cluster has proven its order by its failover.
    let copied = local.copied().filter(|_| *lookup == Lookup::NoRecord);
    let Some((epoch, end)) = copied.and_then(|copied| Some((copied.last_epoch()?, copied.end())))
    else {
        return Ok(Standing::Later);
    };
    let is_disputed = matches!(matched, ChainMatch::UpTo(offset) if offset < end);
    Ok(if leader.precedes(epoch) {
        Standing::Earlier(epoch)
    } else if is_disputed && !leader.succeeds(epoch).await? {
        Standing::NotLater(epoch)
    } else {
        Standing::Later
    })
}

/// Runs file work on the pool for it.
async fn on_disk<T: Send + 'static>(
    work: impl FnMut() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, Stop> {
    let result = read_log(work).await;
    result.map_err(|reason| Stop::Fail(FailureKind::Limited, reason))
}
