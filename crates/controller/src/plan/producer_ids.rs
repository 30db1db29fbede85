//! Handing out blocks of producer ids.
//!
//! Mirrored logs contain the producer ids of other clusters, and producers keep their id when they
//! move here. Kafka counts from 0, so each Tarn cluster counts from a random high id instead:
//!
//! | bits | content |
//! |---|---|
//! | 62 | 1 |
//! | 56-61 | the bit length of the ids that an earlier release issued here, counting from 0 |
//! | 0-55 | a counter that starts at a random value below 2^55 |
//!
//! The counter is the only state, so earlier releases continue it after a rollback.

use tarn_metadata::{Image, Record};
use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tarn_wire::messages::ProducerIdsRecord;

use super::Ctx;
use super::brokers::check_broker_epoch;
use crate::ApiError;

/// Producer ids in one block.
pub const PRODUCER_ID_BLOCK: i32 = 1_000;

const HIGH_RANGE_START: i64 = 1 << 62;
const COUNTER_BITS: u32 = 56;

/// An exclusive upper bound of the ids that this cluster issued counting from 0. Another cluster
/// may have issued the same ids.
pub fn low_producer_ids_end(image: &Image) -> i64 {
    low_ids_end(image.producer_ids().next)
}

fn low_ids_end(next: i64) -> i64 {
    if next < HIGH_RANGE_START {
        return next;
    }
    let bits = (next - HIGH_RANGE_START) >> COUNTER_BITS;
    i64::MAX >> (63 - bits)
}

fn first_high_id(low_ids_end: i64, random: u64) -> i64 {
    let bits = i64::from(i64::BITS - low_ids_end.leading_zeros());
    let counter = random % (1 << (COUNTER_BITS - 1));
    HIGH_RANGE_START + (bits << COUNTER_BITS) + counter as i64
}

/// The record that gives the next block to a broker, and the block's first id.
pub fn plan_producer_ids(
    image: &Image,
    ctx: &mut Ctx,
    broker: NodeId,
    broker_epoch: i64,
) -> Result<(Record, i64), ApiError> {
    check_broker_epoch(image, broker, broker_epoch)?;
    let first = match image.producer_ids().next {
        next @ HIGH_RANGE_START.. => next,
        low => first_high_id(low, u128::from_be_bytes(ctx.new_id().0) as u64),
    };
    let Some(next) = first.checked_add(i64::from(PRODUCER_ID_BLOCK)) else {
        return Err(ApiError::new(
            ErrorCode::UNKNOWN_SERVER_ERROR,
            "the cluster has run out of producer ids",
        ));
    };
    let record = ProducerIdsRecord {
        broker_id: broker.0,
        broker_epoch,
        next_producer_id: next,
        ..ProducerIdsRecord::default()
    };
    Ok((record.into(), first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_high_range_remembers_which_low_ids_were_issued() {
        for (issued, bound) in [(0, 0), (1_000, 1_023), (5_000_000, 8_388_607)] {
            assert_eq!(low_ids_end(issued), issued);
            for random in [0, u64::MAX] {
                let first = first_high_id(issued, random);
                assert!(first >= HIGH_RANGE_START);
                assert_eq!(low_ids_end(first), bound);
                assert_eq!(low_ids_end(first + (1 << 54)), bound);
            }
        }
    }
}
