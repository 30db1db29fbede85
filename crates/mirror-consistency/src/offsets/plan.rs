//! Which offset a group should have here for one partition (docs/mirroring.md). Pure.
//!
//! Where there is a choice, a consumer reads a record twice rather than never.

use tarn_mirror_source::seam::groups::GroupOffset;
use tarn_types::TopicIdPartition;
use tarn_types::synced_offset::owns_metadata;
use tarn_wire::Str;
use tarn_wire::messages::read_group_offsets_response::StoredOffset;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tarn_wire::messages::write_group_offsets_request::WrittenOffset;

/// The partition that an offset belongs to.
pub fn key(stored: &StoredOffset) -> TopicIdPartition {
    TopicIdPartition::new(stored.topic_id, stored.partition)
}

/// The metadata that may be copied with a stored offset; see [`owns_metadata`].
pub fn own_metadata(stored: &StoredOffset) -> Str {
    let synced_from = stored.mirrored.then_some(stored.source_offset);
    match owns_metadata(stored.offset, synced_from) {
        true => stored.metadata.clone(),
        false => Str::EMPTY,
    }
}

/// The write that changes nothing but the commit time.
pub(super) fn unchanged(here: &StoredOffset) -> WrittenOffset {
    WrittenOffset {
        topic_id: here.topic_id,
        partition: here.partition,
        expected_offset: here.offset,
        expected_commit_timestamp: here.commit_timestamp,
        offset: here.offset,
        leader_epoch: here.leader_epoch,
        metadata: here.metadata.clone(),
        source_offset: here.source_offset,
        source_leader_epoch: here.source_leader_epoch,
        mirrored: here.mirrored,
        ..Default::default()
    }
}

/// The source's offset, brought within the log here. Its metadata is stored even if the offset
/// differs, because the copy may reach the source's offset after the source has gone.
fn clamped(source: &GroupOffset, log: &MirrorBounds) -> WrittenOffset {
    let offset = source.offset.min(log.high_watermark);
    let offset = offset.max(log.log_start_offset);
    let leader_epoch = if offset > source.offset {
        log.first_epoch
    } else if offset < source.offset && source.leader_epoch < 0 {
        log.last_epoch
    } else {
        // A consumer waits for ever for metadata with an epoch that the log here never reached.
        // A lower one stays: by it the consumer finds out that the source was truncated.
        source.leader_epoch.min(log.last_epoch)
    };
    WrittenOffset {
        topic_id: log.topic_id,
        partition: log.partition,
        offset,
        leader_epoch,
        metadata: source.metadata.clone(),
        source_offset: source.offset,
        source_leader_epoch: source.leader_epoch,
        mirrored: true,
        ..Default::default()
    }
}

/// See [`supersede`].
fn is_superseded(here: &StoredOffset) -> bool {
    here.mirrored && here.source_offset < 0
}

/// Whether the offset here stays although it is above the source's. A client's commit stays only
/// while the source's offset is unchanged, as it is for a group that has moved to this cluster. A
/// group that still advances at the source was only tried here.
pub(super) fn stays_ahead(source: &GroupOffset, here: &StoredOffset, log: &MirrorBounds) -> bool {
    let went_back = source.offset < here.source_offset;
    // Not the high watermark, which a new leader has too low for a moment. And no client's commit,
    // which is the client's business.
    let is_gone = here.mirrored && here.offset > log.log_end_offset;
    let was_tried = !here.mirrored
        && (0..source.offset).contains(&here.source_offset)
        && source.offset < here.offset;
    let is_replaced = went_back || is_gone || was_tried || is_superseded(here);
    !is_replaced && here.offset > clamped(source, log).offset
}

/// What to write, if anything. Without word from the `source`, an offset that was held back follows
/// the copy up to what the source said last.
pub(super) fn sync(
    source: Option<&GroupOffset>,
    here: Option<&StoredOffset>,
    log: &MirrorBounds,
) -> Option<WrittenOffset> {
    let Some(here) = here else {
        return Some(clamped(source?, log));
    };
    let is_open = here.offset < here.source_offset || here.offset > log.log_end_offset;
    let last_known = (here.mirrored && is_open && !is_superseded(here)).then(|| GroupOffset {
        offset: here.source_offset,
        leader_epoch: here.source_leader_epoch,
        metadata: here.metadata.clone(),
    });
    let source = source.or(last_known.as_ref())?;
    let new = match stays_ahead(source, here, log) {
        true => WrittenOffset {
            source_offset: source.offset,
            source_leader_epoch: source.leader_epoch,
            metadata: match here.mirrored {
                true => source.metadata.clone(),
                false => here.metadata.clone(),
            },
            ..unchanged(here)
        },
        false => WrittenOffset {
            expected_offset: here.offset,
            expected_commit_timestamp: here.commit_timestamp,
            ..clamped(source, log)
        },
    };
    (new != unchanged(here)).then_some(new)
}

/// Tells the coordinator of a group that is in use here about a new offset at the source. It stores
/// that with the group's next commit, so the offset does not look new once the members have left.
/// A reset at the source must look new then, so it is not reported. The write expects no offset, so
/// it is always refused.
pub(super) fn report(source: &GroupOffset, here: &StoredOffset) -> Option<WrittenOffset> {
    (source.offset > here.source_offset).then(|| WrittenOffset {
        topic_id: here.topic_id,
        partition: here.partition,
        offset: here.offset,
        leader_epoch: here.leader_epoch,
        source_offset: source.offset,
        source_leader_epoch: source.leader_epoch,
        ..Default::default()
    })
}

/// What to write at a promote: the source's offset, even if the local one is higher.
pub(crate) fn exact(
    source: &GroupOffset,
    here: Option<&StoredOffset>,
    log: &MirrorBounds,
) -> Option<WrittenOffset> {
    let mut new = clamped(source, log);
    if let Some(here) = here {
        (new.expected_offset, new.expected_commit_timestamp) = (here.offset, here.commit_timestamp);
    }
    (Some(&new) != here.map(unchanged).as_ref()).then_some(new)
}

/// What a promote syncs while the source's offset is held, if a client's commit here would make the
/// group skip records: the last offset that the source had before.
pub(super) fn before_trial(source: &GroupOffset, here: &StoredOffset) -> Option<GroupOffset> {
    let skips = !here.mirrored && source.offset < here.offset;
    (skips && here.source_offset >= 0).then_some(GroupOffset {
        offset: here.source_offset,
        leader_epoch: here.source_leader_epoch,
        metadata: Str::EMPTY,
    })
}

/// As [`truncate`], for a topic that was writable before. A commit from that time stays only until
/// the source has an offset for the group, which may be lower after a reset.
pub(super) fn supersede(here: &StoredOffset, log: &MirrorBounds) -> Option<WrittenOffset> {
    let truncated = truncate(here, log);
    if here.mirrored {
        return truncated;
    }
    Some(WrittenOffset {
        mirrored: true,
        source_offset: -1,
        source_leader_epoch: -1,
        ..truncated.unwrap_or_else(|| unchanged(here))
    })
}

/// What to write at a failover. `is_late`: the partition may be STOPPED already, so that a client's
/// commit may be of the time after that.
pub(super) fn last_sync(
    source: Option<&GroupOffset>,
    here: Option<&StoredOffset>,
    log: &MirrorBounds,
    is_late: bool,
) -> Option<WrittenOffset> {
    if is_late && here.is_some_and(|here| !here.mirrored) {
        return None;
    }
    // Since a pause or a failure the source may have got another log under this name.
    sync(source.filter(|_| log.mirroring), here, log)
}

/// What to write after a preparation. The offsets from the log end on will hold other records than
/// those that a group has read there, here or at an earlier source.
pub(super) fn truncate(here: &StoredOffset, log: &MirrorBounds) -> Option<WrittenOffset> {
    let mut new = unchanged(here);
    if new.offset > log.log_end_offset {
        (new.offset, new.leader_epoch) = (log.log_end_offset, log.last_epoch);
        new.metadata = Str::EMPTY;
    }
    if new.source_offset > new.offset {
        (new.source_offset, new.source_leader_epoch) = (new.offset, new.leader_epoch);
        if here.mirrored {
            new.metadata = Str::EMPTY;
        }
    }
    (new != unchanged(here)).then_some(new)
}

/// Applies one of these rules to the start offset of a share group. It does not record its origin,
/// so it counts as the source's previous offset and follows the source in both directions. Only a
/// different offset is written, because a write discards the delivery state.
pub(super) fn share(
    here: Option<&StoredOffset>,
    rule: impl FnOnce(Option<&StoredOffset>) -> Option<WrittenOffset>,
) -> Option<WrittenOffset> {
    let here = here.map(|it| StoredOffset {
        source_offset: it.offset,
        ..it.clone()
    });
    rule(here.as_ref()).filter(|new| new.offset != new.expected_offset)
}

/// As [`truncate`], for a share group. After a truncation even a lower start offset is written,
/// to discard the acknowledgements of the removed records.
pub(super) fn truncate_share(
    here: &StoredOffset,
    log: &MirrorBounds,
    was_cut: bool,
) -> Option<WrittenOffset> {
    truncate(here, log).or_else(|| was_cut.then(|| unchanged(here)))
}

#[cfg(test)]
mod tests;
