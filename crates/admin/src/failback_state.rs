//! What Tarn stores about failbacks, as far as other commands read or change it.

use std::collections::BTreeMap;

use serde::Deserialize;
use tarn_mirror_model::failback::CHECKPOINT_GROUP_PREFIX;
use tarn_wire::Str;

use crate::brokers::{Brokers, Key, Result};

/// The group whose committed offsets hold the checkpoints of a mirror's failback.
pub(crate) fn checkpoint_group(mirror: &str) -> Str {
    format!("{CHECKPOINT_GROUP_PREFIX}{mirror}").into()
}

/// The fields of a failback's checkpoint that a salvage needs. All offsets are on Kafka.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Checkpoint {
    returned_at: Option<i64>,
    kafka_only: KafkaOnly,
    replacement: Option<Replacement>,
}

#[derive(Deserialize)]
struct KafkaOnly {
    records: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Replacement {
    old_end: i64,
}

/// The offset on Kafka from which no record is lost, according to a stored checkpoint. `None` if
/// the checkpoint is invalid or its copy is not complete.
pub(crate) fn returned_offset(checkpoint: &str) -> Option<i64> {
    let checkpoint: Checkpoint = serde_json::from_str(checkpoint).ok()?;
    let returned_at = checkpoint.returned_at?;
    match checkpoint.replacement {
        // A salvage need not read the copy of the whole log.
        Some(replacement) if checkpoint.kafka_only.records == 0 => {
            Some(returned_at.min(replacement.old_end))
        }
        _ => Some(returned_at),
    }
}

/// The [`returned_offset`] of each partition that has one.
pub(crate) async fn returned_offsets(tarn: &Brokers, mirror: &str) -> Result<BTreeMap<Key, i64>> {
    let mut offsets = BTreeMap::new();
    for (key, (_, checkpoint)) in tarn.committed(&checkpoint_group(mirror)).await? {
        if let Some(offset) = returned_offset(&checkpoint) {
            offsets.insert(key, offset);
        }
    }
    Ok(offsets)
}
