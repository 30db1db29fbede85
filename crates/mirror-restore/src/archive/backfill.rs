//! Uploads the earlier states of a log that its leader lacks, from the brokers that have them.
//!
//! A leader marks the times that it uploads without having led as unverified. Each broker with a
//! part of that log compares the manifest with their restore points, and uploads what it can add.
//! Until then it keeps its removals. The broker that uploads the points compares all partitions, so
//! that the bucket gets only points that it can restore, and records the result in the metadata.
//!
//! Guards A-7.

mod needs;
mod scan;
mod supply;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_archive::ArchiveError;
use tarn_client::Backoff;
use tarn_log::LogError;
use tarn_metadata::Image;
use tarn_metadata::archive::{PartitionArchive, span};
use tarn_mirror_model::task::{Task, blocking};
use tarn_tiering::{Claim, Operation, Periods, Remote, TieringError, manifest_id};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::Str;
use tracing::info;

use self::needs::Run;
use self::scan::{Runs, Scan};
use self::supply::Supplier;
use super::Archive;
use super::catalog::Catalog;

const CHECK_EVERY: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Bounds the partitions that are compared together, times the points that they can be in.
const RUNS_MAX: usize = 1 << 20;

/// What a comparison depends on besides its times. A broker that returns may have further points.
#[derive(Debug, PartialEq, Eq)]
struct Basis {
    claimed_ms: i64,
    brokers: Vec<NodeId>,
    has_log: bool,
}

/// The result of comparing a manifest with the points of some times.
#[derive(Debug)]
pub(super) struct Finding {
    basis: Basis,
    times: Range<i64>,
    /// When it was made.
    pub time_ms: i64,
    /// The times of which the manifest lacks something.
    pub lacking: Vec<Range<i64>>,
    /// This broker has some of that.
    pub can_supply: bool,
}

/// What this broker has found out about unverified times.
#[derive(Debug, Default)]
pub(super) struct Findings {
    all: Mutex<BTreeMap<TopicIdPartition, Arc<Finding>>>,
    /// By mirror, the times of points that a backfill may have completed after they were skipped.
    pub completed: Mutex<BTreeMap<Str, Range<i64>>>,
}

/// The brokers that [`Archive::ask_brokers`] reaches.
fn running_brokers(image: &Image) -> Vec<NodeId> {
    let running = image.brokers().values().filter(|broker| !broker.fenced);
    running.map(|broker| broker.id).collect()
}

impl Archive {
    fn basis(&self, image: &Image, partition: &PartitionArchive) -> Basis {
        Basis {
            claimed_ms: partition.claimed_ms,
            brokers: running_brokers(image),
            has_log: self.live_log(partition.key).is_some(),
        }
    }

    /// `None` until this broker has compared the manifest with all unverified times.
    pub(super) fn finding(
        &self,
        image: &Image,
        partition: &PartitionArchive,
    ) -> Option<Arc<Finding>> {
        let finding = self.findings.all.lock().get(&partition.key)?.clone();
        let is_current = finding.basis == self.basis(image, partition)
            && span(&finding.times, &partition.unverified) == finding.times;
        is_current.then_some(finding)
    }
}

pub(super) async fn run(archive: Arc<Archive>, remote: Arc<Remote>, task: Task) {
    let mut backoff = Backoff::new(CHECK_EVERY, BACKOFF_MAX);
    loop {
        let image = archive.broker.image();
        let round = Round {
            archive: &archive,
            remote: &remote,
            image: &image,
            periods: Periods::of(&archive.broker.replicas),
            uploads_points: image.active_brokers().next() == Some(archive.broker.id()),
        };
        let compared = round.compare_due().await;
        let result = compared.and(round.record().await);
        if result.is_ok() {
            backoff = Backoff::new(CHECK_EVERY, BACKOFF_MAX);
        }
        task.report(result.err());
        task.idle(tokio::time::sleep(backoff.next_wait())).await;
    }
}

/// One pass over the partitions with unverified times.
struct Round<'a> {
    archive: &'a Arc<Archive>,
    remote: &'a Remote,
    image: &'a Image,
    periods: Periods,
    uploads_points: bool,
}

impl Round<'_> {
    /// Whether a partition has unverified times that this broker can and must compare.
    fn is_concerned(&self, partition: &PartitionArchive) -> bool {
        let times = &partition.unverified;
        if times.is_empty() || times.end > partition.contents.captured_ms + 1 {
            return false;
        }
        let key = partition.key;
        let name = (key.topic_id.to_string(), key.partition);
        let has_removals = self.archive.online_dirs().any(|dir| {
            let removals = dir.removals();
            removals.with(&name, |all| !all.is_empty()) || !removals.moved_keys(&name).is_empty()
        });
        self.uploads_points || has_removals || self.archive.live_log(key).is_some()
    }

    fn may_claim(&self, partition: &PartitionArchive) -> bool {
        let now_ms = self.archive.broker.now_ms();
        Claim::is_available(self.image, partition, self.periods, now_ms)
    }

    /// Also forgets what is known of the partitions that are no longer its concern.
    fn due(&self) -> Vec<Arc<PartitionArchive>> {
        let concerned = self
            .image
            .archives()
            .filter(|partition| self.is_concerned(partition));
        let mut due = Vec::from_iter(concerned.cloned());
        let keys = BTreeSet::from_iter(due.iter().map(|partition| partition.key));
        self.archive
            .findings
            .all
            .lock()
            .retain(|key, _| keys.contains(key));
        self.remote.health.forget(|operation| match operation {
            Operation::Backfill(key) => !keys.contains(key),
            _ => false,
        });
        due.retain(
            |partition| match self.archive.finding(self.image, partition) {
                Some(finding) => finding.can_supply && self.may_claim(partition),
                None => true,
            },
        );
        due
    }

    /// The points of all mirrors, because a topic may have moved.
    async fn catalogs(
        &self,
        due: &[Arc<PartitionArchive>],
    ) -> Result<Vec<(Str, Catalog)>, ArchiveError> {
        let mut mirrors = BTreeSet::from_iter(self.image.stored_retentions().keys());
        mirrors.extend(due.iter().map(|partition| &partition.mirror_name));
        let mut catalogs = Vec::new();
        for mirror in mirrors {
            let catalog = self.archive.local_catalog(mirror).await;
            for id in running_brokers(self.image) {
                if !catalog
                    .brokers
                    .iter()
                    .any(|broker| broker.broker_id == id.0)
                {
                    let text = format!("broker {id} has not listed its restore points");
                    return Err(ArchiveError::Request(text.into()));
                }
            }
            catalogs.push((mirror.clone(), catalog));
        }
        Ok(catalogs)
    }

    async fn compare_due(&self) -> Result<(), TieringError> {
        let due = self.due();
        if due.is_empty() {
            return Ok(());
        }
        let catalogs = self.catalogs(&due).await?;
        let points: usize = catalogs
            .iter()
            .map(|(_, catalog)| catalog.times.len())
            .sum();
        let mut result = Ok(());
        for partitions in due.chunks(RUNS_MAX.div_ceil(points.max(1))) {
            let mut all = Runs::new();
            for (mirror, catalog) in &catalogs {
                let scan = Scan::new(self.archive, self.image, mirror, catalog, partitions);
                scan.read(&mut all).await?;
            }
            for partition in partitions {
                let mut runs = all.remove(&partition.key).unwrap_or_default();
                runs.sort_by_key(|run| run.first_ms);
                let compared = match self.compare(partition, runs).await {
                    // Another broker has come first.
                    Err(TieringError::Superseded) => Ok(()),
                    compared => compared,
                };
                let operation = Operation::Backfill(partition.key);
                self.remote.health.report(
                    operation,
                    &partition.mirror_name,
                    compared.as_ref().err(),
                );
                result = result.and(compared);
            }
        }
        result
    }

    /// Compares one manifest with the points, and uploads what this broker can add.
    async fn compare(
        &self,
        partition: &Arc<PartitionArchive>,
        runs: Vec<Run>,
    ) -> Result<(), TieringError> {
        let broker = &self.archive.broker;
        let mut finding = Finding {
            basis: self.archive.basis(self.image, partition),
            times: partition.unverified.clone(),
            time_ms: broker.now_ms(),
            lacking: Vec::new(),
            can_supply: false,
        };
        let Some(id) = manifest_id(partition).filter(|_| !runs.is_empty()) else {
            self.remember(partition, finding);
            return Ok(());
        };
        let folder = self.remote.partition(self.image, partition);
        let supplier = Supplier {
            archive: self.archive.clone(),
            partition: partition.clone(),
            manifest: Arc::new(folder.manifest(id).await?),
        };
        let shared = supplier.clone();
        let search = move || {
            let mut available = Vec::new();
            for need in needs::find(&shared.manifest, &runs, finding.times.end) {
                match finding.lacking.last_mut() {
                    Some(last) if last.end >= need.times.start => *last = span(last, &need.times),
                    _ => finding.lacking.push(need.times.clone()),
                }
                if shared.find(&need)?.is_some() {
                    finding.can_supply = true;
                    available.push(need);
                }
            }
            Ok::<_, LogError>((finding, available))
        };
        let (finding, available) = blocking(search).await?;
        self.remember(partition, finding);
        if available.is_empty() || !self.may_claim(partition) {
            return Ok(());
        }
        let key = partition.key;
        let purge = self.image.purge(key.topic_id);
        let mut claim =
            Claim::begin(self.remote, &broker.controller, key, purge, self.periods).await?;
        info!(
            ?key,
            "uploading archived records that the partition's leader lacked"
        );
        let uploaded = supplier.upload(&available, &mut claim.backfill).await;
        claim.commit(&broker.controller).await?;
        Ok(uploaded?)
    }

    fn remember(&self, partition: &PartitionArchive, finding: Finding) {
        let findings = &self.archive.findings;
        findings.all.lock().insert(partition.key, Arc::new(finding));
        if self.uploads_points && partition.claimed_ms > 0 {
            let mut completed = findings.completed.lock();
            let times = completed.entry(partition.mirror_name.clone()).or_default();
            *times = span(times, &partition.unverified);
        }
    }

    /// Reduces the unverified times to those that are lacking. That waits for a replica that is
    /// down, because it may have points that no other broker has.
    async fn record(&self) -> Result<(), TieringError> {
        if !self.uploads_points {
            return Ok(());
        }
        let mut verified = Vec::new();
        for partition in self.image.archives() {
            let Some(finding) = self.archive.finding(self.image, partition) else {
                continue;
            };
            let assigned = self
                .image
                .partition_by_id(&partition.key.topic_id, partition.key.partition);
            let mut replicas = assigned.iter().flat_map(|assigned| &assigned.replicas);
            let unverified = &partition.unverified;
            let mut lacking = 0..0;
            for times in &finding.lacking {
                let within = times.start.max(unverified.start)..times.end.min(unverified.end);
                lacking = span(&lacking, &within);
            }
            if lacking != *unverified && replicas.all(|id| finding.basis.brokers.contains(id)) {
                verified.push((partition.clone(), lacking));
            }
        }
        if verified.is_empty() {
            return Ok(());
        }
        let decide = move |image: &Image| {
            let changes = verified.iter().filter_map(|(base, lacking)| {
                image.archive(base.key)?.verify(base, lacking.clone())
            });
            Vec::from_iter(changes)
        };
        tarn_tiering::commit(&self.archive.broker.controller, decide).await
    }
}
