//! ListOffsets, OffsetForLeaderEpoch, DeleteRecords and DescribeProducers of one partition.

use tarn_log::{ActiveProducer, TimestampAndOffset};
use tarn_records::{StreamPace, Unpaced};
use tarn_types::{LeaderEpoch, TopicIdPartition};

use crate::error::ReplicaError;
use crate::fetch::Isolation;
use crate::guard::MirrorGuard;
use crate::partition::Partition;

/// ListOffsets: the end, by isolation.
pub const LATEST_TIMESTAMP: i64 = -1;
/// ListOffsets: the log start.
pub const EARLIEST_TIMESTAMP: i64 = -2;
/// ListOffsets: the record with the largest timestamp.
pub const MAX_TIMESTAMP: i64 = -3;
/// ListOffsets: the first offset on local disk.
pub const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;
/// ListOffsets: the last tiered offset.
pub const LATEST_TIERED_TIMESTAMP: i64 = -5;
/// ListOffsets: the first offset not yet uploaded.
pub const EARLIEST_PENDING_UPLOAD_TIMESTAMP: i64 = -6;

/// Whether [`Partition::list_offset`] searches the log for this timestamp, and so belongs on a
/// thread that may block.
pub fn must_look_up(timestamp: i64) -> bool {
    timestamp >= 0 || timestamp == MAX_TIMESTAMP
}

/// An answer of ListOffsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// Timestamp of the record; −1 = none.
    pub timestamp: i64,
    /// Its offset; −1 = no such record.
    pub offset: i64,
    /// Leader epoch of its batch, if any.
    pub leader_epoch: LeaderEpoch,
}

impl ListedOffset {
    /// No record answers the question.
    pub const NONE: ListedOffset = ListedOffset {
        timestamp: -1,
        offset: -1,
        leader_epoch: LeaderEpoch::NONE,
    };
}

/// Where an epoch ends here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch here that is not above the one asked for.
    pub epoch: LeaderEpoch,
    /// Offset after its last record.
    pub end_offset: i64,
}

impl Partition {
    /// ListOffsets for one timestamp (or one of the constants of this module). For what
    /// [`must_look_up`] it blocks on disk and reads compressed records, at this `pace`.
    pub fn list_offset(
        &self,
        timestamp: i64,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
        pace: &mut dyn StreamPace,
    ) -> Result<ListedOffset, ReplicaError> {
        self.check_leader()?;
        self.check_epoch(current_leader_epoch)?;
        let log = self.log();
        let is_end_unknown = self.is_end_unknown();
        if timestamp == LATEST_TIMESTAMP && is_end_unknown {
            return Err(self.end_unknown());
        }
        let visible_end = match isolation {
            Isolation::ReadUncommitted => log.high_watermark(),
            Isolation::ReadCommitted => log.last_stable_offset(),
        };
        let found = match timestamp {
            LATEST_TIMESTAMP => {
                return Ok(ListedOffset {
                    timestamp: -1,
                    offset: visible_end,
                    leader_epoch: self.epoch_at_end(),
                });
            }
            EARLIEST_TIMESTAMP | EARLIEST_LOCAL_TIMESTAMP => {
                let offset = match timestamp {
                    EARLIEST_TIMESTAMP => log.log_start_offset(),
                    _ => log.local_start_offset(),
                };
                let leader_epoch = self.epoch_at_start(offset);
                return Ok(ListedOffset {
                    timestamp: -1,
                    offset,
                    leader_epoch,
                });
            }
            LATEST_TIERED_TIMESTAMP | EARLIEST_PENDING_UPLOAD_TIMESTAMP => {
                return Ok(self.tiered_offset(timestamp));
            }
            MAX_TIMESTAMP => log.max_timestamp(pace),
            timestamp => log.offset_for_timestamp(timestamp, pace),
        };
        let found: Option<TimestampAndOffset> = found.map_err(|error| self.failed(error))?;
        let visible = found.filter(|found| found.offset < visible_end);
        if visible.is_none() && found.is_some() && is_end_unknown {
            return Err(self.end_unknown());
        }
        Ok(visible.map_or(ListedOffset::NONE, |found| ListedOffset {
            timestamp: found.timestamp,
            offset: found.offset,
            leader_epoch: found.leader_epoch,
        }))
    }

    /// The last offset in the bucket, or the one after it.
    fn tiered_offset(&self, timestamp: i64) -> ListedOffset {
        let image = self.shared().image.load();
        let record = image.archive(TopicIdPartition::new(self.topic_id(), self.index()));
        let Some(tier) = record.and_then(|it| it.tier_offsets()) else {
            return ListedOffset::NONE;
        };
        let offset = tier.end - i64::from(timestamp == LATEST_TIERED_TIMESTAMP);
        ListedOffset {
            timestamp: -1,
            offset,
            leader_epoch: self.epoch_at_start(offset),
        }
    }

    fn end_unknown(&self) -> ReplicaError {
        ReplicaError::EndUnknown {
            topic: self.topic().clone(),
            partition: self.index(),
        }
    }

    /// ListOffsets of a follower: where the log begins, or ends, including what is not committed.
    /// Any other timestamp is evaluated as by [`Partition::list_offset`], and may block.
    pub fn bound_for_replica(
        &self,
        timestamp: i64,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<ListedOffset, ReplicaError> {
        self.check_leader()?;
        self.check_epoch(current_leader_epoch)?;
        let offset = match timestamp {
            LATEST_TIMESTAMP => self.log().log_end_offset(),
            EARLIEST_TIMESTAMP => self.log().local_start_offset(),
            _ => {
                let isolation = Isolation::ReadUncommitted;
                return self.list_offset(timestamp, isolation, current_leader_epoch, &mut Unpaced);
            }
        };
        Ok(ListedOffset {
            offset,
            ..ListedOffset::NONE
        })
    }

    /// The epoch to hand out with the log start. An empty log begins with the present leadership,
    /// as Kafka says from the moment a leader is chosen; not so on a mirror, whose records come
    /// with epochs of their own.
    fn epoch_at_start(&self, offset: i64) -> LeaderEpoch {
        let log = self.log();
        log.epoch_for_offset(offset).unwrap_or_else(|| {
            let begins_here = offset == log.log_end_offset();
            match self.guard() {
                MirrorGuard::Writable if begins_here => self.leader_epoch(),
                _ => LeaderEpoch::NONE,
            }
        })
    }

    /// The epoch to hand out with the log end. On a mirror it is the last batch's, not the (higher)
    /// local one: a consumer that takes it back to the source must find it there.
    fn epoch_at_end(&self) -> LeaderEpoch {
        match self.guard() {
            MirrorGuard::Writable => self.leader_epoch(),
            _ => self
                .log()
                .latest_epoch()
                .unwrap_or_else(|| self.leader_epoch()),
        }
    }

    /// OffsetForLeaderEpoch. `current_leader_epoch` is the one that the caller knows, if any.
    /// `None` = the epoch is not known here.
    pub fn offset_for_leader_epoch(
        &self,
        epoch: LeaderEpoch,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<Option<EpochEnd>, ReplicaError> {
        self.check_leader()?;
        self.check_epoch(current_leader_epoch)?;
        Ok(self.end_of_epoch(epoch))
    }

    /// Where `epoch` ends. An epoch above the log's latest one, but not above the published one,
    /// starts (and ends) at the log end: this leadership has written nothing yet, and a mirrored
    /// log does not get the local epochs.
    pub(crate) fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        let log = self.log();
        if epoch.is_known()
            && epoch <= self.leader_epoch()
            && log.latest_epoch().is_none_or(|latest| epoch > latest)
        {
            return Some(EpochEnd {
                epoch,
                end_offset: log.log_end_offset(),
            });
        }
        log.end_offset_for_epoch(epoch).map(|end| EpochEnd {
            epoch: end.epoch,
            end_offset: end.end_offset,
        })
    }

    /// DeleteRecords: raises the log start offset to `offset` (−1 = the high watermark) and gives
    /// it. On disk here when it returns; for the other replicas there is
    /// [`Partition::wait_deleted`]. Blocks on disk.
    pub fn delete_records(&self, offset: i64) -> Result<i64, ReplicaError> {
        self.check_leader()?;
        self.check_writable()?;
        let log = self.log();
        if !log.config().delete {
            return Err(ReplicaError::Policy(format!(
                "cannot delete records of {}-{}: its cleanup.policy does not include delete",
                self.topic(),
                self.index()
            )));
        }
        let high_watermark = log.high_watermark();
        let gap = log.pending_gap();
        let is_in_gap = gap.start < offset && offset <= gap.end;
        let target = if offset == -1 || is_in_gap {
            high_watermark
        } else {
            offset
        };
        if target < 0 || target > high_watermark {
            return Err(ReplicaError::OffsetOutOfRange {
                offset,
                log_start: log.log_start_offset(),
                high_watermark,
            });
        }
        let start = log
            .advance_log_start(target)
            .map_err(|error| self.failed(error))?;
        self.shared().note_log_start(log);
        self.signal_all();
        // Files went first: on a full disk that is what makes space for this.
        log.keep_log_start().map_err(|error| self.failed(error))?;
        Ok(start)
    }

    /// DescribeProducers.
    pub fn producers(&self) -> Result<Vec<ActiveProducer>, ReplicaError> {
        self.check_leader()?;
        Ok(self.log().active_producers())
    }
}
