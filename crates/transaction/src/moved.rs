//! Lets a running producer of a mirror's source continue after a failover. Pure.
//!
//! Without KIP-890, a client recovers from INVALID_PRODUCER_ID_MAPPING with InitProducerId. With
//! it, that error is fatal. The client gets INVALID_PRODUCER_EPOCH instead, aborts, and takes its
//! new producer id from the response.
//!
//! A producer that has lost the source's response to InitProducerId looks like a replaced one, and
//! gets PRODUCER_FENCED (KAFKA-20357).

use tarn_metadata::Image;
use tarn_replica::Producer;
use tarn_wire::ErrorCode;

use crate::state::{self, Context, Decision, Step, Transaction};

/// More producer ids than a cluster ever issues. It counts them from a random high value.
const ISSUED_IDS_MAX: i64 = 1 << 40;

/// Whether a producer that the coordinator does not know can be one of a mirror's source.
pub(crate) fn may_have_moved(image: &Image, producer: Producer) -> bool {
    let next_id = image.producer_ids().next;
    let is_local =
        next_id > ISSUED_IDS_MAX && (next_id - ISSUED_IDS_MAX..next_id).contains(&producer.id);
    let mut first_partitions = image.topics().iter().filter_map(|topic| topic.partition(0));
    producer.id >= 0
        && producer.epoch >= 0
        && !is_local
        && first_partitions.any(|partition| partition.mirror.failover.is_some())
}

/// Whether a version of AddOffsetsToTxn or EndTxn is one that librdkafka sends. It keeps its
/// producer id after any error in sending offsets, and would repeat that error forever. It takes a
/// new id if its abort fails, but sends none unless a request of the transaction has succeeded.
pub(crate) fn needs_failed_abort(version: i16) -> bool {
    version < 2
}

/// The abort of a moved producer, whose transaction the failover has aborted already. After an
/// error, Java 3.9 would not add that transaction's partitions to its next one.
pub(crate) fn confirm_abort(
    stored: Option<&Transaction>,
    producer: Producer,
    context: Context,
) -> Decision {
    if stored.is_some_and(|stored| stored.has_adopted_commit(producer, context.now_ms)) {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING.into());
    }
    Step::unchanged(producer)
}

/// With KIP-890, the abort also issues the new producer id. EndTxn has no timeout, and the producer
/// may need the longest.
pub(crate) fn abort(
    stored: Option<&Transaction>,
    producer: Producer,
    timeout_ms_max: i32,
    context: Context,
) -> Decision {
    confirm_abort(stored, producer, context)?;
    let timeout_ms = match stored.map(|stored| stored.timeout_ms) {
        Some(known @ 1..) => known.min(timeout_ms_max),
        _ => timeout_ms_max,
    };
    state::init(stored, Some(producer), timeout_ms, context)
}
