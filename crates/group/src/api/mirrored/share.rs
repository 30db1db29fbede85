//! The start offsets of share groups in ReadGroupOffsets and WriteGroupOffsets. They are in the
//! share coordinator, so only the check for members is atomic with a write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_wire::messages::ReadGroupOffsetsResponse;
use tarn_wire::messages::read_group_offsets_response::StoredOffset;
use tarn_wire::messages::write_group_offsets_request::WrittenGroup;
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::coordinator::GroupCoordinator;

/// How long an unavailable share coordinator can delay the offsets of the other groups.
const READ_WAIT_MAX: Duration = Duration::from_secs(2);

impl GroupCoordinator {
    /// Fills in the offsets of the share groups. One that cannot be read is left out, and its
    /// partition is reported as unavailable.
    pub(super) async fn read_start_offsets(
        self: &Arc<Self>,
        topic_ids: &[Uuid],
        response: &mut ReadGroupOffsetsResponse,
    ) {
        let (mut reads, deadline) = (JoinSet::new(), Instant::now() + READ_WAIT_MAX);
        for group in response.groups.extract_if(.., |it| it.is_share) {
            let this = self.clone();
            reads.spawn(async move {
                let read = timeout_at(deadline, this.share_start_offsets(&group.group_id)).await;
                (group, read)
            });
        }
        let topic_ids = BTreeSet::from_iter(topic_ids);
        for (mut group, read) in reads.join_all().await {
            let Ok(Ok(offsets)) = read else {
                let partition = self.partition_of(&group.group_id).ok();
                response.unavailable_partitions.extend(partition);
                continue;
            };
            let offsets = offsets.into_iter().filter(|it| topic_ids.contains(&it.0));
            group
                .offsets
                .extend(offsets.map(|(topic_id, partition, offset)| StoredOffset {
                    topic_id,
                    partition,
                    offset,
                    ..Default::default()
                }));
            response.groups.push(group);
        }
    }

    /// Writes all offsets of a group, or none unless each is as the sender saw it. Returns the
    /// group and the outcome of each offset.
    pub(super) async fn write_start_offsets(
        self: Arc<Self>,
        group: WrittenGroup,
        metadata_offset: i64,
    ) -> Vec<(Str, ErrorCode)> {
        let write = async {
            let stored = self.share_start_offsets(&group.group_id).await?.into_iter();
            let stored = BTreeMap::from_iter(stored.map(|(id, index, at)| ((id, index), at)));
            let image = self.replicas.image();
            for new in &group.offsets {
                let topic = image.topic_by_id(&new.topic_id);
                let member = topic.and_then(|topic| image.membership(&topic.name));
                let found = stored.get(&(new.topic_id, new.partition)).unwrap_or(&-1);
                if *found != new.expected_offset
                    || member.is_none_or(|member| member.change_offset > metadata_offset)
                {
                    return Err(ErrorCode::INVALID_UPDATE_VERSION);
                }
            }
            let offsets = group.offsets.iter();
            let offsets = offsets.map(|it| (it.topic_id, it.partition, it.offset));
            self.set_share_start_offsets(&group.group_id, offsets.collect())
                .await
        };
        let code = write.await.err().unwrap_or(ErrorCode::NONE);
        vec![(group.group_id.clone(), code); group.offsets.len()]
    }
}
