//! The state of one partition in the bucket, and its transitions. Pure. A transition returns `None`
//! if the state does not allow it.
//!
//! ```text
//! Empty --commit--> Open --commit, close--> Closed --clear--> Empty --> removed
//!                     ^--------commit---------'
//! ```

use std::ops::Range;

use tarn_types::{LeaderEpoch, TopicIdPartition};
use tarn_wire::{Str, Uuid};

/// What the objects of a partition are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveState {
    /// No manifest is committed. Any objects are garbage.
    Empty,
    /// New restore points have the partition, or the last of them still needs an upload.
    Open,
    /// Only earlier restore points and the tier need the objects.
    Closed {
        /// No point after this time has the partition.
        since_ms: i64,
    },
    /// The partition reads the objects of another topic, and has none of its own.
    Borrowed {
        /// The ID of that topic.
        origin: Uuid,
    },
}

/// The committed manifest, as far as decisions need it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The first part of the manifest's name. It increases with every commit.
    pub sequence: i64,
    /// The second part of the name.
    pub manifest_id: Uuid,
    /// The log start offset that the manifest knows.
    pub start_offset: i64,
    /// The end of the uploaded batches.
    pub end_offset: i64,
    /// The size of all objects.
    pub bytes: i64,
    /// The bucket has every state of the log up to this time, in epoch ms.
    pub captured_ms: i64,
    /// When the oldest object that is kept for restores left the log.
    pub oldest_removal_ms: Option<i64>,
}

/// What readers may get from the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tier {
    /// The range begins at the log start offset, even if it is empty.
    pub offsets: Range<i64>,
    /// The size of the objects.
    pub bytes: i64,
    /// The largest timestamp in the first object.
    pub first_timestamp_ms: i64,
    /// The newest leader epochs, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, i64)>,
    /// Offsets, each with an upper bound of the timestamps below it. Empty if they are unknown.
    pub timestamps: Vec<(i64, i64)>,
}

/// What the bucket has of one partition. It outlives the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionArchive {
    /// The partition.
    pub key: TopicIdPartition,
    /// Raised by every change that invalidates an upload in progress.
    pub version: i64,
    /// What the objects are for.
    pub state: ArchiveState,
    /// The topic was deleted. If it is created again with its ID, its log is uploaded again.
    pub is_stale: bool,
    /// The mirror that the partition last belonged to, or an empty name.
    pub mirror_name: Str,
    /// How long removed batches are kept if the mirror has no window; 0 if no point needs them.
    pub window_ms: i64,
    /// The last purge that is complete in the bucket.
    pub purged_ms: i64,
    /// The objects that the bucket has lost, and that could not be uploaded again.
    pub lost_objects: i32,
    /// The leaders that uploaded these times may have lacked their states, so the manifest must
    /// be compared with their restore points.
    pub unverified: Range<i64>,
    /// When a broker last claimed the manifest to add such states, or 0.
    pub claimed_ms: i64,
    /// The committed manifest.
    pub contents: Contents,
    /// What readers may get from the bucket.
    pub tier: Tier,
}

/// The smallest range that includes both, of which either may be empty.
pub fn span(first: &Range<i64>, second: &Range<i64>) -> Range<i64> {
    match (first.is_empty(), second.is_empty()) {
        (true, true) => 0..0,
        (true, false) => second.clone(),
        (false, true) => first.clone(),
        (false, false) => first.start.min(second.start)..first.end.max(second.end),
    }
}

impl PartitionArchive {
    /// The state before the first upload.
    pub fn empty(key: TopicIdPartition) -> PartitionArchive {
        PartitionArchive {
            key,
            version: 0,
            state: ArchiveState::Empty,
            is_stale: false,
            mirror_name: Str::default(),
            window_ms: 0,
            purged_ms: 0,
            lost_objects: 0,
            unverified: 0..0,
            claimed_ms: 0,
            contents: Contents::default(),
            tier: Tier::default(),
        }
    }

    /// The state that has the objects of uncommitted first uploads up to `now_ms` deleted.
    pub fn with_garbage(key: TopicIdPartition, now_ms: i64) -> PartitionArchive {
        let mut next = PartitionArchive::empty(key).next_version();
        next.contents.sequence = now_ms;
        next
    }

    /// The offsets that readers may get from the bucket; `None` if there are none.
    pub fn tier_offsets(&self) -> Option<Range<i64>> {
        Some(self.tier.offsets.clone()).filter(|offsets| !offsets.is_empty())
    }

    /// Whether a leader has uploaded the state of a time that it may have missed. The objects of
    /// later states are then not valid at that time, until a backfill has compared their batches.
    pub fn awaits_backfill(&self) -> bool {
        !self.unverified.is_empty() && self.unverified.start <= self.contents.captured_ms
    }

    /// The partition under whose name the objects are stored.
    pub fn owner(&self) -> TopicIdPartition {
        match self.state {
            ArchiveState::Borrowed { origin } => TopicIdPartition::new(origin, self.key.partition),
            _ => self.key,
        }
    }

    /// Whether what was decided on the state `base` still holds.
    pub fn is_unchanged_since(&self, base: &PartitionArchive) -> bool {
        self.version == base.version && self.contents.manifest_id == base.contents.manifest_id
    }

    fn next_version(&self) -> PartitionArchive {
        let mut next = self.clone();
        next.version += 1;
        next
    }

    /// Commits the manifest of `new`, which was built on `base`, and adds its unverified times.
    ///
    /// Guards A-3.
    pub fn commit(&self, base: &Self, new: &Self) -> Option<PartitionArchive> {
        let is_allowed = self.is_unchanged_since(base)
            && !matches!(self.state, ArchiveState::Borrowed { .. })
            && matches!(new.state, ArchiveState::Open | ArchiveState::Closed { .. })
            && new.contents.sequence > self.contents.sequence;
        if !is_allowed {
            return None;
        }
        let mut next = new.clone();
        next.version = self.version + 1;
        next.purged_ms = new.purged_ms.max(self.purged_ms);
        next.unverified = span(&self.unverified, &new.unverified);
        // DeleteRecords may have been acknowledged during the upload.
        if self.tier.offsets.start > base.tier.offsets.start {
            next.tier.offsets.start = new.tier.offsets.start.max(self.tier.offsets.start);
        }
        Some(next)
    }

    /// Ends the uploads in progress, so that a broker can add what the leaders have lacked.
    pub fn claim(&self, now_ms: i64) -> Option<PartitionArchive> {
        let mut next = self.next_version();
        next.claimed_ms = now_ms;
        (!self.unverified.is_empty()).then_some(next)
    }

    /// Records that of the times that were unverified in `base`, only `lacking` are left.
    pub fn verify(&self, base: &Self, lacking: Range<i64>) -> Option<PartitionArchive> {
        let is_current = self.unverified == base.unverified && self.claimed_ms == base.claimed_ms;
        let mut next = self.clone();
        next.unverified = lacking;
        (is_current && next != *self).then_some(next)
    }

    /// Raises the log start offset of the tier.
    pub fn raise_start(&self, offset: i64) -> Option<PartitionArchive> {
        if offset <= self.tier_offsets()?.start {
            return None;
        }
        let mut next = self.clone();
        next.tier.offsets.start = offset;
        Some(next)
    }

    /// Follows a truncation of the log.
    pub fn truncate(&self, offset: i64) -> PartitionArchive {
        let mut next = self.next_version();
        next.contents.end_offset = offset.min(self.contents.end_offset);
        next.tier.offsets.end = offset.min(self.tier.offsets.end);
        next
    }

    /// Records that the bucket no longer has what a purge covers.
    pub fn complete_purge(&self, purged_ms: i64) -> Option<PartitionArchive> {
        let mut next = self.clone();
        next.purged_ms = purged_ms;
        (purged_ms > self.purged_ms).then_some(next)
    }

    /// The state of a partition of another topic that reads this tier up to `end_offset`.
    pub fn lend(&self, topic_id: Uuid, end_offset: i64) -> Option<PartitionArchive> {
        let offsets = self.tier_offsets()?;
        let origin = self.owner().topic_id;
        let mut borrower = self.clone();
        borrower.key.topic_id = topic_id;
        borrower.state = ArchiveState::Borrowed { origin };
        borrower.mirror_name = Str::default();
        borrower.lost_objects = 0;
        borrower.unverified = 0..0;
        borrower.contents.bytes = 0;
        borrower.tier.offsets.end = offsets.end.min(end_offset);
        Some(borrower)
    }

    /// Follows the deletion of the topic, after which nothing is left of a borrower. A mirror can
    /// create the topic again with the same ID, and its log must then start empty.
    pub(crate) fn delete_topic(&self) -> Option<PartitionArchive> {
        if matches!(self.state, ArchiveState::Borrowed { .. }) {
            return None;
        }
        let mut next = self.next_version();
        next.is_stale = true;
        next.tier.offsets.end = 0;
        Some(next)
    }

    /// Closes a partition of a deleted topic, which has no leader to do so.
    pub fn close(&self, now_ms: i64) -> Option<PartitionArchive> {
        let mut next = self.next_version();
        next.state = ArchiveState::Closed { since_ms: now_ms };
        (self.state == ArchiveState::Open).then_some(next)
    }

    /// Gives up what a restore has copied for a topic that it never created.
    pub fn abandon(&self) -> Option<PartitionArchive> {
        self.delete_topic()?.clear(self.contents.sequence)
    }

    /// Gives up the manifest, so that no upload builds on objects that are being deleted.
    pub fn clear(&self, now_ms: i64) -> Option<PartitionArchive> {
        if !matches!(self.state, ArchiveState::Closed { .. }) || self.tier_offsets().is_some() {
            return None;
        }
        let mut next = self.next_version();
        next.state = ArchiveState::Empty;
        next.lost_objects = 0;
        next.unverified = 0..0;
        next.contents = Contents {
            // This includes the objects of uploads that were never committed.
            sequence: self.contents.sequence.max(now_ms),
            ..Contents::default()
        };
        Some(next)
    }
}
