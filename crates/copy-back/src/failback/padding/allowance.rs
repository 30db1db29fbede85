//! What one run may write to pad a partition on Kafka. Pure.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, Result, label};

use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::padding::forecast::Forecast;
use crate::failback::padding::slots::Slots;

pub(crate) struct Padding {
    pub(crate) forecast: Forecast,
    /// The attempt of this run, as long as all of its markers have been read back.
    pub(crate) settled_attempt: Option<i16>,
    /// What is left of `--max-padding`. All partitions share it.
    room: Arc<AtomicI64>,
    /// The markers below this offset have been taken from `room`.
    reserved_to: i64,
}

impl Padding {
    pub(crate) fn new(room: Arc<AtomicI64>) -> Padding {
        Padding {
            forecast: Forecast::default(),
            settled_attempt: None,
            room,
            reserved_to: 0,
        }
    }

    /// Fails if the markers from `end` up to `offset` exceed the limit.
    pub(crate) fn reserve(&mut self, key: &Key, end: KafkaOffset, offset: i64) -> Result<()> {
        let markers = (offset - end.get().max(self.reserved_to)).max(0);
        if self.room.fetch_sub(markers, Ordering::Relaxed) < markers {
            return Err(AdminError::NotReached(format!(
                "Padding {} up to offset {offset} would exceed --max-padding. Run the command \
                 again for a new plan",
                label(key)
            )));
        }
        self.reserved_to = self.reserved_to.max(offset);
        Ok(())
    }

    /// Call it before each request. Returns whether it has begun a new attempt, which must be
    /// stored before the request is sent.
    pub(crate) fn choose_attempt(&mut self, key: &Key, slots: &mut Slots) -> Result<bool> {
        if self.settled_attempt.take() == Some(slots.attempt) {
            return Ok(false);
        }
        slots.attempt = slots.attempt.checked_add(1).ok_or_else(|| {
            AdminError::Precondition(format!(
                "Padding {} has failed too often. Use --keep-offsets=false",
                label(key)
            ))
        })?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_the_limit_and_a_retry_costs_nothing() {
        let room = Arc::new(AtomicI64::new(10));
        let mut partitions = [Padding::new(room.clone()), Padding::new(room)];
        for (index, end, offset, fits) in [
            (0, 0, 6, true),
            (0, 2, 6, true),
            (1, 50, 54, true),
            (0, 9, 10, false),
        ] {
            let end = KafkaOffset::reported(end);
            let reserved = partitions[index].reserve(&("t".into(), 0), end, offset);
            assert_eq!(reserved.is_ok(), fits);
        }
    }
}
