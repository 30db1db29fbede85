//! Tells the logs what the metadata says of their remote parts (docs/restore.md). The
//! uploads are in `tarn-tiering`.

use std::sync::Arc;

use tarn_log::{EpochEntry, RemoteLog, RemoteReader, RetentionRule, TimestampBound};
use tarn_metadata::archive::PartitionArchive;
use tarn_metadata::{Delta, Image};
use tarn_types::TopicIdPartition;
use tarn_wire::Str;

use crate::hosted::Hosted;
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::topic_config::MIRROR_TIERING;

/// With more free space than this, no mirror pauses. The local archive shrinks only later.
const FREE_PERCENT_MIN: f64 = 15.0;
/// With less, a partition pauses at this backlog, or at this share of the free space.
const BACKLOG_BYTES_MAX: u64 = 64 << 20;
const BACKLOG_SHARE_MAX: u64 = 256;

/// Called when a download has ended.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The bucket, as far as partitions read from it.
pub trait RemoteStorage: std::fmt::Debug + Send + Sync {
    /// A reader of the manifest that `record` names. Does no I/O.
    fn reader(&self, image: &Image, record: &PartitionArchive, wake: Wake)
    -> Arc<dyn RemoteReader>;
}

impl ReplicaManager {
    /// Call it before the partition leads under `image`.
    pub(crate) fn set_remote(&self, image: &Image, partition: &Arc<Partition>) {
        let record = image.archive(TopicIdPartition::new(
            partition.topic_id(),
            partition.index(),
        ));
        let remote = record.and_then(|record| {
            let weak = Arc::downgrade(partition);
            let wake = move || weak.upgrade().iter().for_each(|it| it.watchers().signal());
            let epochs = record.tier.epochs.iter();
            let epochs = epochs.map(|&(epoch, start_offset)| EpochEntry {
                epoch,
                start_offset,
            });
            let bounds = record.tier.timestamps.iter();
            let bounds = bounds.map(|&(end_offset, max_timestamp)| TimestampBound {
                end_offset,
                max_timestamp,
            });
            let storage = self.config.remote_storage.as_ref();
            Some(RemoteLog {
                offsets: record.tier_offsets()?,
                epochs: epochs.collect(),
                bytes: record.tier.bytes.unsigned_abs(),
                timestamps: bounds.collect(),
                awaits_backfill: record.awaits_backfill(),
                reader: storage.map(|it| it.reader(image, record, Arc::new(wake))),
            })
        });
        partition.log().set_remote(remote);
        if self.config.remote_storage.is_none() && partition.log().has_remote_part() {
            tracing::error!(
                ?partition,
                "older records are in a bucket and cannot be read, because archive.url is not set"
            );
        }
    }

    pub(crate) fn apply_archives(&self, image: &Image, delta: &Delta) {
        for key in &delta.archives {
            if let Some(Hosted::Online(partition)) = self.hosted.by_id(&key.topic_id, key.partition)
            {
                self.set_remote(image, &partition);
                // Fetches that wait for the previous manifest need the new one.
                partition.watchers().signal();
            }
        }
    }

    /// Whether retention, and not only a mirror's source, deletes from the partition.
    pub fn applies_retention(&self, partition: &Partition) -> bool {
        partition.log().config().delete
            && self.retention_rule(partition) == RetentionRule::Configured
    }
}

/// The topics whose logs get other settings from their mirror in `image` than in `before`.
pub(crate) fn reconfigured_by_mirror(before: &Image, image: &Image, delta: &Delta) -> Vec<Str> {
    let values = |image: &Image, mirror: &str| {
        let tiering = image
            .mirror(mirror)
            .and_then(|configs| configs.get(MIRROR_TIERING));
        (image.keeps_removals(mirror), tiering.cloned())
    };
    let of_topic = |image: &Image, topic: &str| {
        let mirror = image.membership(topic)?.mirror.clone();
        Some((values(image, &mirror), mirror)).filter(|(values, _)| *values != (false, None))
    };
    let mirrors = delta.mirrors();
    let changed = mirrors.filter(|mirror| values(before, mirror) != values(image, mirror));
    let members = changed.flat_map(|mirror| image.members_of(mirror).map(|it| it.0));
    let moved = delta.memberships.iter();
    let moved = moved.filter(|topic| of_topic(before, topic) != of_topic(image, topic));
    members.chain(moved).cloned().collect()
}

impl Partition {
    /// Whether local retention must wait, because a repair needs the whole log on disk. It does not
    /// wait once the disk is nearly full and would not hold the repair's copy.
    pub fn stays_local_for_repair(&self) -> bool {
        let log = self.log();
        let disk = log.dir_state();
        let is_full = || {
            disk.free_percent()
                .is_some_and(|free| free < FREE_PERCENT_MIN)
                && disk
                    .free_bytes()
                    .is_some_and(|free| free < log.size_bytes())
        };
        log.is_suspect() && !log.has_remote_part() && !is_full()
    }

    /// Whether a mirror must pause, because what it has not uploaded yet would fill the disk.
    pub fn awaits_upload(&self) -> bool {
        let (backlog, disk) = (self.log().upload_backlog(), self.log().dir_state());
        let limit = |free: u64| BACKLOG_BYTES_MAX.min(free / BACKLOG_SHARE_MAX);
        backlog > 0
            && disk.free_percent().is_some_and(|it| it < FREE_PERCENT_MIN)
            && disk.free_bytes().is_some_and(|free| backlog > limit(free))
    }
}
