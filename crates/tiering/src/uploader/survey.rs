//! One pass over the partitions that this broker leads: asks the schedule about each, and deletes
//! the segments that may leave the disk. Blocks on disk, and makes no requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use tarn_archive::ObjectId;
use tarn_log::{Generation, LogError};
use tarn_metadata::Image;
use tarn_replica::Partition;
use tarn_types::{TimeMs, TopicIdPartition, now_ms};
use tarn_wire::Str;
use tracing::{debug, warn};

use super::tracked::Tracked;
use crate::draft::Job;
use crate::health::Operation;
use crate::observe;
use crate::remote::borrowed_manifests;
use crate::schedule::{AuditReason, Periods, Situation};
use crate::service::Service;

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Upload,
    Audit(AuditReason),
}

#[derive(Debug, Default)]
pub(super) struct Survey {
    pub tracked: BTreeMap<TopicIdPartition, Tracked>,
    /// The partition that has waited longest is the last.
    pub due: Vec<(Job, Action)>,
    /// The log start offsets that the metadata does not have yet.
    pub starts: Vec<(TopicIdPartition, i64)>,
    /// The partitions whose first upload has ended without a commit.
    pub abandoned: Vec<TopicIdPartition>,
    /// From the same image as the jobs. A later drill borrows their manifests or newer ones.
    pub borrowed: BTreeMap<TopicIdPartition, Vec<ObjectId>>,
    changes: BTreeMap<Str, Option<Instant>>,
}

/// Applies the local retention if the bucket matches the log's generation `compared`. Returns
/// whether segments are left that are due.
fn evict(
    partition: &Arc<Partition>,
    compared: Option<Generation>,
    now: TimeMs,
) -> Result<bool, LogError> {
    let log = partition.log();
    if log.evictable_to(i64::MAX, now)? <= log.local_start_offset()
        || partition.stays_local_for_repair()
    {
        return Ok(false);
    }
    // A consistent failover must find on disk what it truncates or aborts.
    let limit = partition.poll_compaction_limit();
    if let Some(generation) = compared
        && log.evict(generation, limit, now)?
    {
        log.dir_state().note_activity();
        partition.signal_all();
    }
    Ok(log.evictable_to(limit, now)? > log.local_start_offset())
}

fn apply_local_retention(
    partition: &Arc<Partition>,
    tracked: &Tracked,
    situation: &mut Situation<'_>,
) {
    let generation = partition.log().generation();
    situation.progress.is_compared =
        tracked.compared == Some((situation.archive.version, generation));
    // A draft relies on the segments that were on disk when it was made.
    let may_evict = situation.may_evict() && tracked.unfinished.draft.is_none();
    match evict(
        partition,
        may_evict.then_some(generation),
        TimeMs(situation.now_ms),
    ) {
        Ok(is_left) => situation.log.wants_eviction = is_left,
        Err(error) => warn!(?partition, %error, "cannot apply local retention"),
    }
}

/// Audits come first, because a partition with a backlog always has a reason to upload.
fn next_action(situation: &Situation<'_>, tracked: &Tracked) -> Option<Action> {
    let key = situation.archive.key;
    if let Some(reason) = situation.audit_reason()
        && tracked.audit_retry.is_due()
    {
        return Some(Action::Audit(reason));
    }
    if !tracked.upload_retry.is_due() {
        return None;
    }
    if tracked.unfinished.draft.is_none() {
        let reason = situation.upload_reason()?;
        debug!(?key, ?reason, "an upload is due");
    }
    Some(Action::Upload)
}

impl Survey {
    pub(super) fn take(
        service: &Service,
        mut before: BTreeMap<TopicIdPartition, Tracked>,
    ) -> Survey {
        let image = service.replicas.image();
        let periods = Periods::of(&service.replicas);
        let mut survey = Survey::default();
        for partition in service.replicas.partitions() {
            if partition.is_leader() {
                survey.visit(service, &image, periods, partition, &mut before);
            }
        }
        for (key, ended) in before {
            if let Some(request) = ended.running {
                request.abort();
            }
            if ended.last_attempt.is_some() && image.lacks_upload(key) {
                survey.abandoned.push(key);
            }
        }
        let tracked = &survey.tracked;
        survey
            .due
            .sort_by_key(|(job, _)| tracked[&job.base.key].last_attempt);
        survey.due.reverse();
        if !survey.due.is_empty() {
            survey.borrowed = borrowed_manifests(&image);
        }
        let health = &service.remote.health;
        health.set_changes(std::mem::take(&mut survey.changes));
        health.forget(|operation| match operation {
            Operation::Upload(key) | Operation::Audit(key) => !tracked.contains_key(key),
            _ => false,
        });
        survey
    }

    fn visit(
        &mut self,
        service: &Service,
        image: &Image,
        periods: Periods,
        partition: Arc<Partition>,
        before: &mut BTreeMap<TopicIdPartition, Tracked>,
    ) {
        let key = TopicIdPartition::new(partition.topic_id(), partition.index());
        let config = partition.log().config();
        let is_tiered = config.local_retention.is_some();
        if image.archive(key).is_none() && config.archive.is_none() && !is_tiered {
            return;
        }
        let now_ms = now_ms();
        let epoch = partition.leader_epoch();
        let archive = observe::archive_of(image, key);
        let is_tiered = is_tiered || observe::awaits_recall(&partition, &archive);
        let policy = observe::policy(image, &archive, is_tiered, now_ms);
        let needs_leader = policy.needs_leader(&archive);
        let known = before
            .extract_if(key..=key, |_, known| needs_leader && known.epoch == epoch)
            .next();
        let mut tracked = known.map_or_else(|| Tracked::new(epoch), |(_, known)| known);
        let mut situation = Situation {
            archive: &archive,
            policy,
            log: observe::log_facts(&service.replicas, image, &partition, &archive, now_ms),
            progress: tracked.progress,
            periods,
            now_ms,
        };
        self.starts
            .extend(situation.new_start().map(|offset| (key, offset)));
        if !needs_leader {
            return;
        }
        let since = tracked.changed_since.unwrap_or_else(Instant::now);
        tracked.changed_since = situation.has_changed().then_some(since);
        situation.progress.waited_ms = since.elapsed().as_millis() as i64;
        let mirror = observe::mirror_of(image, &archive);
        let oldest = self.changes.entry(mirror.clone()).or_default();
        *oldest = oldest.iter().copied().chain(tracked.changed_since).min();
        let erases_below = tracked.erases_below(&archive, &policy, situation.log.start_offset);
        if tracked.running.is_none() {
            apply_local_retention(&partition, &tracked, &mut situation);
            if let Some(action) = next_action(&situation, &tracked) {
                let job = Job {
                    partition,
                    epoch,
                    leading_since_ms: tracked.since_ms,
                    base: archive.clone(),
                    mirror: mirror.clone(),
                    policy,
                    verifies: situation.verifies(),
                    has_gap: situation.has_unexplained_gap(),
                    erases_below,
                };
                self.due.push((job, action));
            } else if tracked.upload_retry.is_due() && tracked.changed_since.is_none() {
                service.report(Operation::Upload(key), mirror, None);
            }
        }
        self.tracked.insert(key, tracked);
    }
}
