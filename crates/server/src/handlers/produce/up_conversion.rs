//! Produce v0 to v2: converts a message set into a batch on the decompression threads.

use std::sync::Arc;

use bytes::Bytes;
use tarn_log::{CheckedBatch, LogError, TimestampType};
use tarn_message_set::{ConversionError, UpConversion};
use tarn_records::{DECOMPRESSED_BYTES_MAX_DEFAULT, RecordsError, StreamPace};
use tarn_replica::{Partition, ReplicaError};
use tarn_types::now_ms;

use crate::node::Node;

/// Returns the batch, which has passed the same checks as that of a current producer.
pub(super) async fn convert(
    node: &Node,
    partition: Arc<Partition>,
    set: Bytes,
) -> Result<(Vec<u8>, CheckedBatch), ReplicaError> {
    partition.check_leader()?;
    partition.check_writable()?;
    let config = partition.log().config();
    let conversion = UpConversion {
        compressor: partition.log().target_compression(),
        uses_append_time: config.timestamp_type == TimestampType::LogAppendTime,
        batch_bytes_max: config.max_message_bytes as usize,
    };
    let work = move |pace: &mut dyn StreamPace| {
        let batch = conversion.convert(&set, pace).map_err(rejection)?;
        let checked =
            partition.check_produced(&batch, now_ms(), DECOMPRESSED_BYTES_MAX_DEFAULT, pace)?;
        Ok((batch, checked))
    };
    let done = node.decompression.run(work).await;
    done.unwrap_or(Err(ReplicaError::Timeout))
}

fn rejection(error: ConversionError) -> ReplicaError {
    ReplicaError::Log(match error {
        ConversionError::Corrupt(reason) => LogError::BadBatch(RecordsError::InvalidBatch(reason)),
        ConversionError::Records(RecordsError::TooLarge { limit }) => LogError::BatchTooLarge {
            size: limit.saturating_add(1),
            max: limit,
        },
        ConversionError::Records(error @ RecordsError::ProducerAppendTime) => {
            LogError::InvalidTimestamp(error.to_string().as_str().into())
        }
        error => LogError::InvalidRecord(error.to_string().as_str().into()),
    })
}
