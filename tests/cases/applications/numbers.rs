//! Topics of distinct numbers, which show whether a record was skipped or repeated.

use std::ops::Range;

use rdkafka::Message;
use tarn_tests::librdkafka;

use super::LIMIT;

pub(super) const PARTITIONS: i32 = 2;

/// Writes the numbers to the partitions in turn.
pub(super) fn write(bootstrap: &str, topic: &str, numbers: Range<u32>) {
    for partition in 0..PARTITIONS {
        let own = numbers.clone().skip(partition as usize);
        let texts = Vec::from_iter(own.step_by(PARTITIONS as usize).map(|it| it.to_string()));
        let values = Vec::from_iter(texts.iter().map(String::as_bytes));
        let settings = [("enable.idempotence", "true")];
        let offsets = librdkafka::produce(bootstrap, topic, partition, &values, &settings).unwrap();
        assert!(offsets.iter().all(Result::is_ok), "{offsets:?}");
    }
}

/// The committed numbers, sorted. It does not return while the topic keeps growing.
pub(super) fn read(bootstrap: &str, topic: &str) -> Vec<u32> {
    let mut numbers = Vec::new();
    for partition in 0..PARTITIONS {
        librdkafka::read_partition(bootstrap, topic, partition, true, LIMIT, |record| {
            let text = record.payload_view::<str>().unwrap().unwrap();
            numbers.push(text.parse().unwrap());
        })
        .unwrap();
    }
    numbers.sort_unstable();
    numbers
}
