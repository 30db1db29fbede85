//! Round trips, fuzzing and the limits of a conversion. The black-box cases compare with Kafka.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tarn_message_set::{
    ConversionError, Converted, DECOMPRESSED_BYTES_MAX, DownConversion, Format, UpConversion,
};
use tarn_records::Compression::{self, Gzip, Lz4, Snappy, Zstd};
use tarn_records::{
    BatchBuilder, BatchHeader, BatchView, Record, RecordsError, StreamPace, Unpaced, crc32c,
};

const CODECS: &[Compression] = &[Compression::None, Gzip, Snappy, Lz4];
const FORMATS: &[Format] = &[Format::V0, Format::V1];
const UP: UpConversion = UpConversion {
    compressor: None,
    uses_append_time: false,
    batch_bytes_max: 1 << 30,
};

fn down(format: Format, stored: &[u8], fetch_offset: i64) -> Result<Converted, ConversionError> {
    let conversion = DownConversion {
        format,
        fetch_offset,
        bytes_max: usize::MAX,
    };
    conversion.convert(&Bytes::copy_from_slice(stored), &mut Unpaced)
}

fn messages(format: Format, stored: &[u8]) -> Vec<u8> {
    match down(format, stored, 0) {
        Ok(Converted::Messages(set)) => set,
        other => panic!("{other:?}"),
    }
}

fn records(batch: &[u8]) -> Vec<Record> {
    let view = BatchView::first(batch).unwrap();
    view.check_crc().unwrap();
    view.records(usize::MAX)
        .unwrap()
        .map(Result::unwrap)
        .collect()
}

/// A batch with a record at each of these offsets.
fn batch(mut builder: BatchBuilder, deltas: &[i32]) -> Vec<u8> {
    for delta in deltas {
        builder.add_at(*delta, 1000, None, Some(b"value"), &[]);
    }
    builder.build().unwrap()
}

fn any_batch() -> impl Strategy<Value = Vec<u8>> {
    let field = || option::of(vec(any::<u8>(), 0..20));
    let records = vec((any::<i64>(), field(), field()), 1..5);
    (select(CODECS), records).prop_map(|(codec, records)| {
        let mut builder = BatchBuilder::new().compression(codec);
        for (timestamp, key, value) in records {
            builder.add(timestamp, key.as_deref(), value.as_deref(), &[]);
        }
        builder.build().unwrap()
    })
}

fn any_edits() -> impl Strategy<Value = Vec<(Index, u8)>> {
    let byte = prop_oneof![any::<u8>(), 0..6_u8, Just(0x7f), Just(0xff)];
    vec((any::<Index>(), byte), 1..4)
}

/// Lets changed messages pass their CRC check, and so reach the rest of the parser.
fn repair_crcs(mut set: &mut [u8]) {
    while let Some(length) = set.get(8..12) {
        let size = 12 + u32::from_be_bytes(length.try_into().unwrap()) as usize;
        let Some(message) = set.split_off_mut(..size.max(16)) else {
            return;
        };
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &message[16..]) as u32;
        message[12..16].copy_from_slice(&crc.to_be_bytes());
    }
}

/// A v0 wrapper around `inner`.
fn wrapper(codec: Compression, inner: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    builder.add(0, None, Some(&codec.compress(inner).unwrap()), &[]);
    let mut set = messages(Format::V0, &builder.build().unwrap());
    set[17] = codec.bits();
    repair_crcs(&mut set);
    set
}

proptest! {
    // PROPTEST_CASES selects a longer run.
    #![proptest_config(ProptestConfig {
        cases: ProptestConfig::default().cases.max(3000),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn records_survive_a_round_trip(stored in any_batch(), format in select(FORMATS)) {
        let converted = UP.convert(&messages(format, &stored), &mut Unpaced).unwrap();
        let mut expected = records(&stored);
        match format {
            Format::V0 => expected.iter_mut().for_each(|record| record.timestamp = -1),
            Format::V1 => prop_assert_eq!(&converted[21..23], &stored[21..23]),
        }
        prop_assert_eq!(records(&converted), expected);
    }

    #[test]
    fn a_mutated_message_set_gives_an_error_or_a_valid_batch(
        stored in any_batch(),
        format in select(FORMATS),
        edits in any_edits(),
        end in any::<Index>(),
    ) {
        let mut set = messages(format, &stored);
        for (position, byte) in edits {
            *position.get_mut(&mut set) = byte;
        }
        repair_crcs(&mut set);
        for input in [&set[..], &set[..end.index(set.len())], &wrapper(Snappy, &set)] {
            if let Ok(converted) = UP.convert(input, &mut Unpaced) {
                prop_assert!(!records(&converted).is_empty());
            }
        }
    }

    #[test]
    fn a_mutated_batch_gives_an_error_or_valid_messages(
        mut stored in any_batch(),
        edits in any_edits(),
    ) {
        for (position, byte) in edits {
            *position.get_mut(&mut stored) = byte;
        }
        let crc = crc32c(&stored[BatchHeader::CRC_FROM..]);
        stored[17..21].copy_from_slice(&crc.to_be_bytes());
        for format in FORMATS {
            if let Ok(Converted::Messages(set)) = down(*format, &stored, 0) {
                let error = UP.convert(&set, &mut Unpaced).err();
                let append_time = RecordsError::ProducerAppendTime.into();
                prop_assert!(error.is_none_or(|error| error == append_time));
            }
        }
    }
}

#[test]
fn batches_without_a_record_for_the_consumer_are_skipped() {
    let to_offset_9 = || BatchBuilder::new().last_offset_delta(9);
    for (name, stored) in [
        ("control", batch(to_offset_9().control(), &[9])),
        ("offset gap", batch(to_offset_9(), &[])),
        ("compacted", batch(to_offset_9(), &[1, 4])),
        ("compressed", batch(to_offset_9().compression(Lz4), &[1, 4])),
    ] {
        assert_eq!(
            down(Format::V1, &stored, 5),
            Ok(Converted::NothingBefore(10)),
            "{name}"
        );
    }
}

#[test]
fn a_wrapper_keeps_the_offsets_of_a_compacted_batch() {
    let stored = batch(
        BatchBuilder::new().base_offset(100).compression(Gzip),
        &[2, 7],
    );
    let offset_of = |message: &[u8]| i64::from_be_bytes(*message.first_chunk().unwrap());
    for (format, value_start, expected) in [(Format::V0, 26, [102, 107]), (Format::V1, 34, [0, 5])]
    {
        let set = messages(format, &stored);
        assert_eq!(offset_of(&set), 107);
        let inner = Gzip.decompress(&set[value_start..], usize::MAX).unwrap();
        assert_eq!(
            Vec::from_iter(inner.chunks(inner.len() / 2).map(offset_of)),
            expected
        );
    }
}

#[test]
fn a_corrupt_or_zstd_batch_is_never_skipped_or_converted() {
    let at = |offset| BatchBuilder::new().base_offset(offset);
    let before = batch(at(0), &[0]);
    let after = batch(at(2), &[0]);
    let mut corrupt = batch(at(1), &[0]);
    *corrupt.iter_mut().nth_back(2).unwrap() ^= 1;
    for bad in [corrupt, batch(at(1).compression(Zstd), &[0])] {
        let stored = [&before[..], &bad, &after].concat();
        assert_eq!(messages(Format::V1, &stored), messages(Format::V1, &before));
        assert!(down(Format::V1, &stored, 1).is_err());
    }
}

#[derive(Default)]
struct Recorder {
    reserved_bytes: usize,
    pauses: usize,
}

impl StreamPace for Recorder {
    fn begin(&mut self, bytes: usize) -> bool {
        self.reserved_bytes = bytes;
        true
    }

    fn pause(&mut self) -> bool {
        self.pauses += 1;
        true
    }
}

#[test]
fn decompression_is_limited_and_reserves_its_memory() {
    let limit = DECOMPRESSED_BYTES_MAX;
    for (size, expected) in [
        (2 << 20, None),
        (limit, Some(RecordsError::TooLarge { limit }.into())),
    ] {
        let mut builder = BatchBuilder::new();
        builder.add(0, None, Some(&vec![0; size]), &[]);
        let set = wrapper(Lz4, &messages(Format::V0, &builder.build().unwrap()));
        let mut up_pace = Recorder::default();
        assert_eq!(UP.convert(&set, &mut up_pace).err(), expected);

        let stored = builder.compression(Lz4).build().unwrap().into();
        let conversion = DownConversion {
            format: Format::V0,
            fetch_offset: 0,
            bytes_max: 1,
        };
        let mut down_pace = Recorder::default();
        assert_eq!(conversion.convert(&stored, &mut down_pace).err(), expected);
        for pace in [up_pace, down_pace] {
            assert!(pace.reserved_bytes >= 3 * size);
            assert!(pace.pauses >= size >> 19);
        }
    }
}
