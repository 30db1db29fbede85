//! The size of the end of a log, and the room to save it. Reads no records, and sends no request to
//! the source.

use std::collections::HashMap;
use std::sync::Arc;

use tarn_log::PartitionLog;
use tarn_records::HEADER_BYTES;
use tarn_replica::{Partition, ReadError, read_log};
use tarn_types::{TimeMs, TopicIdPartition};
use tarn_wire::messages::preview_mirror_cuts_response::CutPreview;

use super::file::STATUS_BYTES;
use super::{CUTS_MAX, CutBytesMax, FREE_BYTES_MIN, KeptCuts, Truncations, free_bytes, room};

/// More than the head of a file, which has two names and a reason.
const FILE_HEAD_BYTES: u64 = 1024;

impl Truncations {
    /// Fails unless this broker could save the ends of all these logs, each from its offset on.
    pub async fn check_room_for(
        &self,
        mirror: &str,
        ends: Vec<(TopicIdPartition, i64)>,
    ) -> Result<(), String> {
        let bytes_max = CutBytesMax(self.broker.config(mirror).cut_bytes_max());
        if ends.is_empty() || bytes_max.0 == 0 {
            return Ok(());
        }
        let (cuts, replicas) = (self.kept.clone(), self.broker.replicas.clone());
        let work = move || -> Result<(), ReadError> {
            let (mut used, mut taken_by_dir) = (cuts.usage(), HashMap::new());
            for (key, offset) in &ends {
                let local = replicas.partition_by_id(&key.topic_id, key.partition);
                let local = local.map_err(|error| error.to_string())?;
                let size = size_from(local.log(), *offset)?;
                let statuses = size / HEADER_BYTES as u64 * STATUS_BYTES as u64;
                let bytes = FILE_HEAD_BYTES + size + statuses;
                let dir = local.log().dir_state().path();
                let taken = taken_by_dir.entry(dir.to_owned()).or_insert(0);
                let free = free_bytes(dir)?.saturating_sub(*taken);
                room(used, bytes, bytes_max, free)?;
                *taken += bytes;
                used.count += 1;
                used.bytes += bytes;
            }
            Ok(())
        };
        read_log(work).await
    }
}

/// Sets only the size of the batches from `offset` on, and the room.
pub(super) async fn measure(
    cuts: Arc<KeptCuts>,
    local: Arc<Partition>,
    offset: i64,
    CutBytesMax(bytes_max): CutBytesMax,
) -> Result<CutPreview, String> {
    let work = move || -> Result<CutPreview, ReadError> {
        let log = local.log();
        let used = cuts.usage();
        let on_disk = free_bytes(log.dir_state().path())?.saturating_sub(FREE_BYTES_MIN);
        let room_bytes = match used.count < CUTS_MAX {
            true => bytes_max.saturating_sub(used.bytes).min(on_disk),
            false => 0,
        };
        Ok(CutPreview {
            size_bytes: size_from(log, offset)? as i64,
            room_bytes: room_bytes as i64,
            ..Default::default()
        })
    };
    read_log(work).await
}

/// The size of the part that is only in the bucket is an estimate.
fn size_from(log: &Arc<PartitionLog>, offset: i64) -> Result<u64, ReadError> {
    let start = log.log_start_offset();
    let local_start = log.local_start_offset();
    let from = offset.max(start);
    let view = log.view(TimeMs(i64::MAX), local_start)?;
    let local = view.size_bytes(from..i64::MAX)?;
    if from >= local_start {
        return Ok(local);
    }
    let remote = log.total_bytes().saturating_sub(local);
    let share = (local_start - from) as f64 / (local_start - start) as f64;
    Ok(local + (remote as f64 * share) as u64)
}
