//! The work on the bucket that belongs to no leader. Every broker reads the marker regularly. The
//! active broker with the lowest ID also renews the cluster's token, audits the partitions that are
//! no longer uploaded, and deletes their objects as they expire. Two brokers that do so at the same
//! time do no harm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_archive::{Manifest, ObjectId};
use tarn_client::Backoff;
use tarn_metadata::Image;
use tarn_metadata::archive::{ArchiveChange, ArchiveState, PartitionArchive};
use tarn_mirror_model::task::{Task, join_all};
use tarn_types::{TimeMs, TopicIdPartition, now_ms};

use crate::audit::{self, is_loss};
use crate::draft::contents;
use crate::error::TieringError;
use crate::health::Operation;
use crate::observe;
use crate::remote::{self, borrowed_manifests, committed_id};
use crate::schedule::{Disposal, Periods, Policy, disposal, is_recent};
use crate::service::Service;
use crate::staging::Lease;

const CHECK_EVERY: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The first read of the marker after this time renews the token.
const RENEW_EVERY: Duration = Duration::from_secs(55);
const PARTITIONS_AT_ONCE: usize = 32;

/// A partition that needs no leader. Times are in epoch ms.
#[derive(Clone, Copy)]
struct Idle {
    since_ms: i64,
    next_audit_ms: i64,
    failed_ms: Option<i64>,
}

/// One step for one partition.
struct Step {
    base: Arc<PartitionArchive>,
    policy: Policy,
    disposal: Disposal,
    borrowed: Vec<ObjectId>,
}

pub(crate) async fn run(service: Arc<Service>, task: Task) {
    let mut idle = BTreeMap::new();
    let mut checked_ms = None;
    let mut renewed_at = Instant::now();
    let mut backoff = Backoff::new(CHECK_EVERY, BACKOFF_MAX);
    loop {
        let periods = Periods::of(&service.replicas);
        let is_used = service.controller.image().archive_id().is_some();
        if is_used && !is_recent(checked_ms, periods.trust_ms, TimeMs(now_ms())) {
            let result = service.check_marker().await;
            task.report(result.as_ref().err());
            if result.is_err() {
                task.idle(tokio::time::sleep(backoff.next_wait())).await;
                continue;
            }
            checked_ms = Some(now_ms());
            backoff = Backoff::new(CHECK_EVERY, BACKOFF_MAX);
            if renewed_at.elapsed() >= RENEW_EVERY && is_collector(&service) {
                renewed_at = Instant::now();
                if let Err(error) = service.remote.renew(&service.controller).await {
                    tracing::warn!(%error, "cannot renew the archive's token; retrying");
                }
            }
        }
        let steps = due_steps(&service, &mut idle, periods);
        let requests = Vec::from_iter(steps.iter().map(|step| step.run(&service, periods)));
        let results = join_all(requests).await;
        for (step, result) in steps.iter().zip(results) {
            let key = step.base.key;
            service.report(
                Operation::Collect(key),
                &step.base.mirror_name,
                result.as_ref().err(),
            );
            idle.entry(key).and_modify(|idle| match result {
                Ok(pause_ms) => idle.next_audit_ms = now_ms() + pause_ms,
                Err(_) => idle.failed_ms = Some(now_ms()),
            });
        }
        task.idle(tokio::time::sleep(CHECK_EVERY)).await;
    }
}

fn is_collector(service: &Service) -> bool {
    let image = service.controller.image();
    let lowest = image.active_brokers().next();
    lowest == Some(service.replicas.node_id())
}

fn due_steps(
    service: &Service,
    all: &mut BTreeMap<TopicIdPartition, Idle>,
    periods: Periods,
) -> Vec<Step> {
    let image = service.controller.image();
    let now_ms = now_ms();
    let before = std::mem::take(all);
    let is_collector = is_collector(service);
    let mut borrowed = borrowed_manifests(&image);
    let mut steps = Vec::new();
    for archive in image.archives().take_while(|_| is_collector) {
        let policy = observe::policy(&image, archive, false, now_ms);
        let exists = image.topic_by_id(&archive.key.topic_id).is_some();
        let has_leader = match archive.state {
            ArchiveState::Empty => false,
            ArchiveState::Borrowed { .. } => true,
            _ => exists && policy.needs_leader(archive),
        };
        let lease = Lease::of(archive, exists, now_ms);
        if has_leader || lease == Some(Lease::Held) {
            continue;
        }
        let idle = before.get(&archive.key).copied().unwrap_or(Idle {
            since_ms: now_ms,
            next_audit_ms: now_ms,
            failed_ms: None,
        });
        all.insert(archive.key, idle);
        let borrowed = borrowed.remove(&archive.key).unwrap_or_default();
        let idle_ms = now_ms - idle.since_ms;
        let disposal = match lease {
            Some(Lease::Expired) => Disposal::Abandon,
            _ => disposal(archive, &policy, !borrowed.is_empty(), idle_ms, periods),
        };
        let is_due = disposal != Disposal::Keep || idle.next_audit_ms <= now_ms;
        if is_due && !is_recent(idle.failed_ms, periods.trust_ms, TimeMs(now_ms)) {
            let base = archive.clone();
            steps.push(Step {
                base,
                policy,
                disposal,
                borrowed,
            });
        }
    }
    let is_over = |operation: &Operation| match operation {
        Operation::Collect(key) => !all.contains_key(key),
        _ => false,
    };
    service.remote.health.forget(is_over);
    steps.sort_by_key(|step| all[&step.base.key].failed_ms);
    steps.truncate(PARTITIONS_AT_ONCE);
    steps
}

/// Commits a change of a partition that is still in the state `base`.
async fn change(
    service: &Service,
    base: &PartitionArchive,
    change: Option<ArchiveChange>,
) -> Result<(), TieringError> {
    let base = base.clone();
    let decide = move |image: &Image| {
        let is_unchanged = image
            .archive(base.key)
            .is_some_and(|current| **current == base);
        Vec::from_iter(change.clone().filter(|_| is_unchanged))
    };
    remote::commit(&service.controller, decide).await
}

impl Step {
    /// Returns the time until the next audit.
    async fn run(&self, service: &Service, periods: Periods) -> Result<i64, TieringError> {
        let base = &*self.base;
        let next = match self.disposal {
            Disposal::Close => base.close(now_ms()).map(ArchiveChange::Partition),
            Disposal::Clear => base.clear(now_ms()).map(ArchiveChange::Partition),
            Disposal::Abandon => base.abandon().map(ArchiveChange::Partition),
            Disposal::Delete => {
                let folder = service.folder(base).await?;
                let nothing = Manifest::default();
                let last = committed_id(base);
                audit::run(&folder, last, &nothing, &[], i64::MAX, TimeMs(0))
                    .await?
                    .is_clean?;
                Some(ArchiveChange::Removal(base.key))
            }
            Disposal::Keep if base.state == ArchiveState::Empty => return Ok(periods.audit_ms),
            Disposal::Trim | Disposal::Keep => return self.audit(service, periods).await,
        };
        change(service, base, next).await?;
        Ok(0)
    }

    async fn audit(&self, service: &Service, periods: Periods) -> Result<i64, TieringError> {
        let mut current = PartitionArchive::clone(&self.base);
        let folder = service.folder(&current).await?;
        let mut is_outdated = self.disposal == Disposal::Trim;
        let mut manifest = match folder.manifest(committed_id(&current)).await {
            Err(error) if is_loss(&error) => {
                is_outdated = true;
                match audit::newest_manifest(&folder, 0..i64::MAX).await? {
                    Some((id, newest)) if self.policy.may_adopt(&current, id.sequence) => newest,
                    _ if self.policy.is_replacing(&current) => {
                        let cleared = current.clear(now_ms()).map(ArchiveChange::Partition);
                        change(service, &current, cleared).await?;
                        return Ok(periods.audit_ms);
                    }
                    _ => return Err(TieringError::ManifestLost(error)),
                }
            }
            manifest => manifest?,
        };
        let forgotten = self.policy.forgotten_sequences(&current);
        if is_outdated && let Some((_, newest)) = audit::newest_manifest(&folder, forgotten).await?
        {
            // The partition may have been opened again, and then later points have it.
            current.state = ArchiveState::Closed { since_ms: now_ms() };
            manifest = newest;
        } else if is_outdated {
            manifest.expire(self.policy.horizon_ms.unwrap_or(i64::MAX));
        }
        if is_outdated {
            let id = service.next_manifest_id(&current);
            folder.put_manifest(id, &manifest).await?;
            current.contents = contents(id, &manifest, current.contents.end_offset);
            let next = self.base.commit(&self.base, &current);
            change(
                service,
                &self.base,
                next.clone().map(ArchiveChange::Partition),
            )
            .await?;
            let committed = observe::archive_of(&service.controller.image(), current.key);
            match next {
                Some(next) if committed.is_unchanged_since(&next) => {
                    current = PartitionArchive::clone(&committed);
                }
                _ => return Ok(0),
            }
        }
        let is_purging = self.disposal == Disposal::Trim
            && self.policy.is_purging(&current)
            && !self.policy.is_recovering(&self.base);
        let time_ms = match is_purging {
            true => i64::MAX,
            false => now_ms() - periods.deletion_delay_ms,
        };
        let id = committed_id(&current);
        let purged = TimeMs(self.policy.purge.through_ms());
        let audit = audit::run(&folder, id, &manifest, &self.borrowed, time_ms, purged).await?;
        let is_clean = audit.is_clean?;
        self.finish_audit(service, &current, audit.lost, is_purging && is_clean)
            .await?;
        Ok(if is_clean {
            periods.audit_ms
        } else {
            periods.deletion_delay_ms
        })
    }

    async fn finish_audit(
        &self,
        service: &Service,
        current: &PartitionArchive,
        lost: usize,
        is_purged: bool,
    ) -> Result<(), TieringError> {
        let mut next = current.clone();
        next.lost_objects = i32::try_from(lost).unwrap_or(i32::MAX);
        if lost > current.lost_objects as usize {
            tracing::error!(key = ?next.key, objects = lost, "the bucket has lost objects");
        }
        if is_purged {
            next = next
                .complete_purge(self.policy.purge.through_ms())
                .unwrap_or(next);
        }
        if next != *current {
            change(service, current, Some(ArchiveChange::Partition(next))).await?;
        }
        Ok(())
    }
}
