//! Predicts from Tarn's log what it costs to keep the offsets of a partition. Pure.

use std::ops::Range;

use tarn_records::RecordsError;

use crate::copy::batches::Batch;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::padding::alignment::Alignment;

#[derive(Debug, Clone, Default)]
pub(crate) struct Forecast {
    /// The end of Kafka's log after the copy.
    pub(crate) kafka_end: KafkaOffset,
    /// The offset on Tarn after the last record that was added.
    tarn_end: i64,
    pub(crate) alignment: Alignment,
    pub(crate) markers: i64,
    /// The places where the offsets of the records jump. Each needs its own requests.
    pub(crate) holes: i64,
    /// Kafka's log will be longer than Tarn's, so the next records get higher offsets too.
    pub(crate) ends_higher: bool,
    pub(crate) has_transactions: bool,
    /// The holes that begin with a marker, and the times of the first and the last such marker.
    transactions: i64,
    transaction_times_ms: Option<Range<i64>>,
}

impl Forecast {
    /// For a copy that continues at these offsets.
    pub(crate) fn new(next: i64, kafka_end: KafkaOffset, alignment: Alignment) -> Forecast {
        Forecast {
            kafka_end,
            tarn_end: next,
            alignment,
            ..Forecast::default()
        }
    }

    /// Takes the batches of the copy in order, including those that are not visible.
    pub(crate) fn add(&mut self, batch: &Batch) -> Result<(), RecordsError> {
        let header = &batch.header;
        self.has_transactions |= header.is_transactional();
        if header.is_control() && header.is_transactional() && header.base_offset == self.tarn_end {
            let time_ms = header.max_timestamp;
            self.transactions += 1;
            self.transaction_times_ms
                .get_or_insert(time_ms..time_ms)
                .end = time_ms;
        }
        if !batch.is_visible {
            return Ok(());
        }
        if header.record_count > header.last_offset_delta {
            self.add_records(header.base_offset..header.next_offset());
        } else {
            for record in batch.records()? {
                let offset = record?.offset;
                self.add_records(offset..offset + 1);
            }
        }
        Ok(())
    }

    fn add_records(&mut self, offsets: Range<i64>) {
        let first = offsets.start.max(self.tarn_end);
        let records = offsets.end - first;
        if records > 0 {
            self.pad_to(first);
            self.alignment
                .add(first..offsets.end, records, self.kafka_end);
            self.kafka_end = self.kafka_end + records;
            self.tarn_end = offsets.end;
        }
    }

    fn pad_to(&mut self, offset: i64) {
        let missing = (offset - self.kafka_end.get()).max(0);
        self.holes += i64::from(offset > self.tarn_end);
        self.markers += missing;
        self.kafka_end = self.kafka_end + missing;
    }

    /// Call it last, with the end of Tarn's log.
    pub(crate) fn finish(&mut self, end: i64) {
        self.pad_to(end);
        self.ends_higher = self.kafka_end.get() > end;
    }

    /// The average rate at which transactions have made holes, over at least a second.
    pub(crate) fn transactions_per_second(&self) -> i64 {
        let times = self.transaction_times_ms.clone().unwrap_or_default();
        self.transactions * 1_000 / times.end.saturating_sub(times.start).max(1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_absorb_the_records_that_only_kafka_has() {
        // Kafka's end; then the markers, the higher records and where offsets become equal.
        for (kafka_end, expected, ends_higher) in [
            (0, [20, 0, 0], false),
            (10, [10, 0, 0], false),
            (12, [8, 3, 15], false),
            (20, [0, 5, 25], false),
            (21, [0, 5, 26], true),
        ] {
            let kafka_end = KafkaOffset::reported(kafka_end);
            let mut forecast = Forecast::new(10, kafka_end, Alignment::default());
            for offsets in [7..8, 8..13, 20..21, 21..22] {
                forecast.add_records(offsets);
            }
            forecast.finish(25);
            let found = forecast.alignment;
            assert_eq!([forecast.markers, found.higher, found.equal_from], expected);
            assert_eq!((forecast.holes, forecast.ends_higher), (2, ends_higher));
        }
    }
}
