//! Passes every append of a failback to a partition through its size meter. `displacement.rs`
//! decides from which record on the log must stay. Changes nothing.
//!
//! Guards M-44.

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result};

use crate::copy::size_meter::{Protected, SizeLimit, SizeMeter};
use crate::failback::kafka_offset::KafkaOffset;

pub(crate) struct Watch {
    pub(crate) key: Key,
    pub(crate) limit: SizeLimit,
    pub(crate) meter: SizeMeter,
    /// The offset on Tarn of the oldest record that must stay, if it had yet to be copied.
    pub(crate) first_needed: Option<i64>,
    /// The records below this offset on Tarn have been checked.
    pub(crate) checked_end: i64,
}

/// A batch, or some markers.
#[derive(Clone, Copy)]
pub(crate) struct Append {
    /// The offset on Tarn below which the earlier appends have copied the records.
    pub(crate) copied_to: i64,
    pub(crate) kafka_end: KafkaOffset,
    pub(crate) offsets: i32,
    pub(crate) bytes: i64,
}

impl Watch {
    /// Fails unless the append fits.
    pub(crate) async fn admit(&mut self, kafka: &Brokers, append: Append) -> Result<()> {
        let end = append.kafka_end.get();
        // Only what follows the batch of the oldest needed record can displace that batch.
        if self.first_needed >= Some(append.copied_to) {
            let next = end + i64::from(append.offsets);
            self.meter = SizeMeter::new(self.key.clone(), Protected::From(next - 1));
            self.meter.note_size(next, Some(append.bytes));
            return Ok(());
        }
        let shortage = self.meter.shortage(kafka, end, self.limit, append.bytes);
        if let Some(shortage) = shortage.await? {
            return Err(AdminError::NotReached(format!(
                "The copy has stopped before it makes Kafka lose data. {}. Raise retention.bytes, \
                 and run the command again to continue\n{}",
                shortage.sentence(kafka),
                shortage.commands(kafka, shortage.needed_bytes)
            )));
        }
        self.meter.count(append.offsets, append.bytes);
        Ok(())
    }
}
