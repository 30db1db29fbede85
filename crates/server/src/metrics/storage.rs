//! Metrics of the partitions, logs and disks of this node. No series is of one partition. Not here:
//! mirrors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::StatVfs;
use tarn_log::{LogDirState, Responsiveness};
use tarn_metadata::PartitionImage;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::scrape::{Labels, Metric, Scrape, counter, gauge, histogram, labels};
use super::{PART_WAIT_MAX, cluster};
use crate::config::Config;
use crate::node::Node;

struct Replicas {
    open: usize,
    led: usize,
    under_replicated: usize,
    under_min_isr: usize,
    unopened: usize,
    topics_omitted: usize,
}

#[rustfmt::skip]
const REPLICAS: &[Metric<Replicas>] = &[
    gauge("tarn_replicas", |r| r.open.into(), "Number of replicas on this broker."),
    gauge("tarn_offline_replicas", |r| r.unopened.into(),
        "Replicas on this broker whose log could not be opened."),
    gauge("tarn_leader_partitions", |r| r.led.into(), "Partitions that this broker leads."),
    gauge("tarn_under_replicated_partitions", |r| r.under_replicated.into(),
        "Under-replicated partitions that this broker leads. Replicas being added by a \
         reassignment do not count as missing."),
    gauge("tarn_under_min_isr_partitions", |r| r.under_min_isr.into(),
        "Partitions that this broker leads whose ISR is below min.insync.replicas. They reject \
         acks=all."),
    gauge("tarn_log_topics_omitted", |r| r.topics_omitted.into(),
        "Topics without a size series because of metrics.max.topics."),
];

#[rustfmt::skip]
const TOPICS: &[Metric<u64>] = &[
    gauge("tarn_log_topic_size_bytes", |bytes| (*bytes).into(),
        "Size of a topic's segments on this broker. Only the largest topics are reported."),
];

#[rustfmt::skip]
const CONFIGURED_DIRS: &[Metric<bool>] = &[
    gauge("tarn_log_dir_offline", |offline| (*offline).into(),
        "1 if a log directory has failed or could not be opened at startup."),
];

struct Dir {
    state: Arc<LogDirState>,
    bytes: u64,
    unsynced_bytes: u64,
    segments: usize,
}

#[rustfmt::skip]
const DIRS: &[Metric<Dir>] = &[
    gauge("tarn_log_dir_stalled",
        |dir| (dir.state.responsiveness() == Responsiveness::Stalled).into(),
        "1 while the disk is not responding and new operations on it are rejected."),
    gauge("tarn_log_size_bytes", |dir| dir.bytes.into(), "Total size of all log segments."),
    gauge("tarn_log_segments", |dir| dir.segments.into(), "Number of log segments."),
    gauge("tarn_log_unsynced_bytes", |dir| dir.unsynced_bytes.into(),
        "Appended bytes that are not in the journal and whose flush has not started."),
    histogram("tarn_log_sync_duration_seconds", |dir| (&dir.state.counters().syncs).into(),
        "Duration of each journal commit, fdatasync of a partition file and syncfs."),
    counter("tarn_log_no_space_errors_total", |dir| dir.state.counters().no_space.get().into(),
        "Writes that failed because the disk was full."),
    counter("tarn_log_scrub_errors_total", |dir| dir.state.counters().damaged.get().into(),
        "Corrupt locations found by the log scrubber. Each pass counts them again."),
];

#[rustfmt::skip]
const SPACES: &[Metric<StatVfs>] = &[
    gauge("tarn_disk_size_bytes", |fs| fs.f_blocks.saturating_mul(fs.f_frsize).into(),
        "Size of the file system that holds a log or metadata directory."),
    gauge("tarn_disk_available_bytes", |fs| fs.f_bavail.saturating_mul(fs.f_frsize).into(),
        "Available space on the file system of a log or metadata directory."),
];

fn dir_label(path: &Path) -> Labels {
    labels([("dir", &path.to_string_lossy())])
}

pub(super) fn collect(scrape: &mut Scrape, node: &Node, topics_max: usize) {
    let partitions = node.replicas.partitions();
    let empty = |state| Dir {
        state,
        bytes: 0,
        unsynced_bytes: 0,
        segments: 0,
    };
    let states = node.replicas.log_dir_states();
    let mut dirs: Vec<Dir> = states.into_iter().map(empty).collect();
    let mut topics: HashMap<&str, u64> = HashMap::new();
    for partition in &partitions {
        let (log, bytes) = (partition.log(), partition.log().size_bytes());
        *topics.entry(partition.topic()).or_default() += bytes;
        let holds_it = |dir: &&mut Dir| Arc::ptr_eq(&dir.state, log.dir_state());
        if let Some(dir) = dirs.iter_mut().find(holds_it) {
            dir.bytes += bytes;
            dir.unsynced_bytes += log.unsynced_bytes();
            dir.segments += log.segment_count();
        }
    }
    let led = || partitions.iter().filter(|partition| partition.is_leader());
    let lacks_one = |p: &&PartitionImage| {
        p.leader == node.id() && p.isr.len() + p.adding.len() < p.replicas.len()
    };
    let replicas = Replicas {
        open: partitions.len(),
        led: led().count(),
        under_replicated: cluster::partitions(&node.image()).filter(lacks_one).count(),
        under_min_isr: led().filter(|p| p.check_in_sync().is_err()).count(),
        unopened: node.replicas.offline_partitions().len(),
        topics_omitted: topics.len().saturating_sub(topics_max),
    };
    scrape.add_one(REPLICAS, &replicas);
    let mut topics = Vec::from_iter(topics);
    topics.sort_unstable_by_key(|(name, bytes)| (Reverse(*bytes), *name));
    let largest = topics.into_iter().take(topics_max);
    scrape.add(
        TOPICS,
        largest.map(|(name, n)| (labels([("topic", name)]), n)),
    );
    let configured = node.config.log_dirs.iter().map(|path| {
        let works = |dir: &Dir| dir.state.path() == path && dir.state.offline_reason().is_none();
        (dir_label(path), !dirs.iter().any(works))
    });
    scrape.add(CONFIGURED_DIRS, configured);
    scrape.add(DIRS, dirs.iter().map(|d| (dir_label(d.state.path()), d)));
}

/// Asks file systems how full they are. Each has one permit, so that one that hangs holds one
/// thread and delays one scrape.
pub(super) struct Spaces(BTreeMap<PathBuf, Arc<Semaphore>>);

impl Spaces {
    pub(super) fn new(config: &Config) -> Spaces {
        let paths = config.log_dirs.iter().chain([&config.metadata_log_dir]);
        let permits = paths.map(|path| (path.clone(), Arc::new(Semaphore::new(1))));
        Spaces(permits.collect())
    }

    pub(super) async fn collect(&self, scrape: &mut Scrape) {
        let mut asked = Vec::new();
        for (path, permits) in &self.0 {
            if let Ok(permit) = permits.clone().try_acquire_owned() {
                let path = path.clone();
                asked.push(tokio::task::spawn_blocking(move || {
                    let _permit = permit;
                    rustix::fs::statvfs(&path).map(|space| (dir_label(&path), space))
                }));
            }
        }
        let (deadline, mut rows) = (Instant::now() + PART_WAIT_MAX, Vec::new());
        for answer in asked {
            if let Ok(Ok(Ok(row))) = timeout_at(deadline, answer).await {
                rows.push(row);
            }
        }
        scrape.add(SPACES, rows);
    }
}
