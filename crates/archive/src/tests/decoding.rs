//! No bytes make a decoder, or the use of what it accepts, panic.

use serde::Serialize;
use tarn_model::Random;
use tarn_records::crc32c;

use crate::manifest::EarlyAbort;
use crate::point::{Point, PointGroup, PointOffset, PointPartition, PointTopic};
use crate::summary::Summary;
use crate::{Manifest, Object, ObjectId};

fn manifest() -> Manifest {
    let object = |start: i64| Object {
        id: ObjectId {
            sequence: start,
            random: [7; 16],
        },
        offsets: start..start + 10,
        times: 5..i64::MAX,
        bytes: 100,
        crc: 1,
        last_batch: Some((start, 2)),
        max_timestamp: 3,
        compacted_to: 0,
        epochs: vec![(0, start)],
        early_aborts: vec![EarlyAbort {
            producer_id: 1,
            first_offset: 0,
            marker_offset: start,
        }],
    };
    Manifest {
        captured_ms: 9,
        start_offset: 10,
        current: vec![object(10), object(20)],
        removed: vec![object(0)],
    }
}

fn point() -> Point {
    let topic = PointTopic {
        name: "t".into(),
        configs: vec![("a".into(), "b".into())],
        partitions: vec![PointPartition::default(); 2],
        ..PointTopic::default()
    };
    let group = PointGroup {
        offsets: vec![PointOffset::default()],
        ..PointGroup::default()
    };
    Point {
        topics: vec![topic],
        groups: vec![group],
        ..Point::default()
    }
}

fn summary() -> Summary {
    let mut summary = Summary::default();
    summary.add_point(5, &point());
    summary
}

/// The `encoded` value with a few changes below its checksum.
fn mutated(random: &mut Random, encoded: &[u8], value: &impl Serialize) -> Vec<u8> {
    let mut plain = postcard::to_vec(value).unwrap();
    for _ in 0..=random.below(3) {
        let at = random.below(plain.len());
        match random.below(3) {
            0 => plain[at] = random.below(256) as u8,
            1 => drop(plain.splice(at..=at, [0xfe].into_iter().chain([0xff; 8]).chain([1]))),
            _ => plain.truncate(at + 1),
        }
    }
    let body = zstd::bulk::compress(&plain, 1).unwrap();
    [&encoded[..5], &crc32c(&body).to_be_bytes(), &body].concat()
}

#[test]
fn every_changed_bit_and_every_truncation_is_rejected() {
    let bytes = manifest().encode().unwrap();
    assert_eq!(Manifest::decode("m", &bytes).unwrap(), manifest());
    assert!(Point::decode("p", &bytes).is_err());
    for at in 0..bytes.len() {
        assert!(Manifest::decode("m", &bytes[..at]).is_err());
        for bit in 0..8 {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1 << bit;
            assert!(Manifest::decode("m", &changed).is_err());
        }
    }
}

#[test]
fn mutated_values_with_a_valid_checksum_are_rejected_or_usable() {
    let (mut random, mut accepted) = (Random(1), 0);
    let encoded = [manifest().encode(), point().encode(), summary().encode()].map(Result::unwrap);
    for _ in 0..3_000 {
        if let Ok(mut it) = Manifest::decode("m", &mutated(&mut random, &encoded[0], &manifest())) {
            accepted += 1;
            assert!(it.bytes() < 1 << 40 && it.captured_ms + 2 > 0);
            let _ = (it.at(7, 0..30), Manifest::epochs(it.contiguous_from(10)));
            it.expire(i64::MAX);
        }
        if let Ok(it) = Point::decode("p", &mutated(&mut random, &encoded[1], &point())) {
            assert!(
                it.topics
                    .iter()
                    .all(|topic| it.topic(&topic.name) == Some(topic))
            );
        }
        if let Ok(mut it) = Summary::decode("s", &mutated(&mut random, &encoded[2], &summary())) {
            it.add_earlier_point(2, &point());
        }
    }
    assert!(accepted > 100, "{accepted}");
}

/// Archives outlive releases, so these bytes must stay readable.
#[test]
fn the_encodings_of_version_0_do_not_change() {
    let sum = |plain: Result<Vec<u8>, _>| crc32c(&plain.unwrap());
    let sums = [
        sum(postcard::to_vec(&manifest())),
        sum(postcard::to_vec(&point())),
        sum(postcard::to_vec(&summary())),
    ];
    assert_eq!(sums, [3_408_434_343, 4_010_088_896, 2_128_135_264]);
}
