//! Reads records of the source's internal topics, also malformed ones.

use tarn_records::{BatchBuilder, EndTxnMarker, end_transaction_marker};
use tarn_wire::Writer;
use tarn_wire::messages::transaction_log_value::PartitionsSchema;

use super::*;

fn prefixed_bytes(prefix: i16, message: &impl Message, version: i16) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.i16(prefix);
    message.encode(&mut writer, version).unwrap();
    writer.finish().to_bytes().unwrap().to_vec()
}

fn offset_record(version: i16) -> [Vec<u8>; 2] {
    let key = OffsetCommitKey {
        group: "g".into(),
        topic: "t".into(),
        ..Default::default()
    };
    let value = OffsetCommitValue {
        offset: 7,
        metadata: "m".into(),
        ..Default::default()
    };
    [
        prefixed_bytes(1, &key, 0),
        prefixed_bytes(version, &value, version),
    ]
}

fn state_record(transaction_status: i8) -> [Vec<u8>; 2] {
    let key = TransactionLogKey {
        transactional_id: "id".into(),
        ..Default::default()
    };
    let partitions = PartitionsSchema {
        topic: "t".into(),
        partition_ids: vec![0, 1],
        ..Default::default()
    };
    let value = TransactionLogValue {
        transaction_status,
        transaction_partitions: Some(vec![partitions]),
        ..Default::default()
    };
    [prefixed_bytes(0, &key, 0), prefixed_bytes(1, &value, 1)]
}

fn batch(mut builder: BatchBuilder, [key, value]: &[Vec<u8>; 2]) -> Vec<u8> {
    builder.add(0, Some(key), Some(value), &[]).build().unwrap()
}

fn read(tracker: &mut Tracker, topic: Internal, bytes: &[u8]) -> Result<(Read, Progress), Broken> {
    let mut progress = Progress::default();
    let mut reader = Reader {
        tracker,
        topic,
        partition: 0,
        history_partitions: None,
        now_ms: 0,
        progress: &mut progress,
    };
    Ok((reader.read(bytes, 0)?, progress))
}

#[test]
fn offsets_of_every_version_are_read_and_a_gap_is_noticed() {
    for version in 0..=4 {
        let bytes = batch(
            BatchBuilder::new().base_offset(version.into()),
            &offset_record(version),
        );
        let partial = [&bytes[..], &bytes[..20]].concat();
        let (read, progress) = read(&mut Tracker::default(), Internal::Offsets, &partial).unwrap();
        assert_eq!(
            (read.next_offset, read.has_gap),
            (i64::from(version) + 1, version > 0)
        );
        assert_eq!(progress.plain[0].offset.offset, 7);
    }
}

#[test]
fn an_unknown_version_is_an_error_and_an_unknown_key_is_skipped() {
    let [key, mut value] = offset_record(4);
    value[1] = 99;
    let outcome = |record| {
        read(
            &mut Tracker::default(),
            Internal::Offsets,
            &batch(BatchBuilder::new(), &record),
        )
    };
    assert!(matches!(
        outcome([key, value.clone()]),
        Err(Broken::Unreadable(..))
    ));
    assert!(outcome([vec![0, 99], value]).unwrap().1.plain.is_empty());
}

#[test]
fn a_transactional_offset_counts_from_its_commit_until_its_tombstone() {
    let mut tracker = Tracker::default();
    let input = tracker.log_id("t", 0);
    let pending = batch(
        BatchBuilder::new().producer(5, 0, 0).transactional(),
        &offset_record(3),
    );
    let marker = |committed| {
        end_transaction_marker(
            EndTxnMarker {
                committed,
                coordinator_epoch: 0,
            },
            5,
            0,
            0,
        )
        .unwrap()
    };
    let plain = batch(BatchBuilder::new(), &offset_record(3));
    let key = &offset_record(3)[0];
    let tombstone = BatchBuilder::new()
        .add(0, Some(key), None, &[])
        .build()
        .unwrap();
    for (bytes, is_kept) in [
        (&pending, false),
        (&marker(false), false),
        (&marker(true), false),
        (&pending, false),
        (&marker(true), true),
        (&plain, true),
        (&tombstone, false),
    ] {
        read(&mut tracker, Internal::Offsets, bytes).unwrap();
        assert_eq!(tracker.kept_offset("g", input).is_some(), is_kept);
    }
}

#[test]
fn only_a_complete_commit_record_confirms_a_commit() {
    for status in 0..=7 {
        let mut tracker = Tracker::default();
        tracker.start();
        for status in [PREPARE_COMMIT, status] {
            let bytes = batch(BatchBuilder::new(), &state_record(status));
            read(&mut tracker, Internal::State, &bytes).unwrap();
        }
        let is_pending = [PREPARE_COMMIT, COMPLETE_COMMIT].contains(&status);
        assert_eq!(tracker.window_len() > 0, is_pending, "{status}");
    }
}

#[test]
fn the_history_of_a_partition_that_a_group_has_left_does_not_win() {
    let home = partition_for_key("g", 2);
    let commit = EndTxnMarker {
        committed: true,
        coordinator_epoch: 0,
    };
    for order in [[home, 1 - home], [1 - home, home]] {
        let mut tracker = Tracker::default();
        for partition in order {
            let position = if partition == home { 0 } else { 20 };
            let builder = BatchBuilder::new().base_offset(position);
            let offset = batch(builder.producer(5, 0, 0).transactional(), &offset_record(3));
            let mut reader = Reader {
                tracker: &mut tracker,
                topic: Internal::Offsets,
                partition,
                history_partitions: Some(2),
                now_ms: 0,
                progress: &mut Progress::default(),
            };
            reader.read(&offset, 0).unwrap();
            reader
                .read(&end_transaction_marker(commit, 5, 0, 0).unwrap(), 0)
                .unwrap();
        }
        let kept = &tracker.kept_offsets().next().unwrap().2.committed;
        assert_eq!((kept.position, kept.is_replaced), (0, false));
    }
}

#[test]
fn mutated_records_cause_no_panic() {
    let (mut generator, mut accepted) = (fastrand::Rng::with_seed(1), 0);
    let mut random = |limit: usize| generator.usize(..limit);
    let mut tracker = Tracker::default();
    tracker.start();
    for round in 0..20_000 {
        let (topic, mut record) = match round % 2 {
            0 => (Internal::State, state_record(PREPARE_COMMIT)),
            _ => (Internal::Offsets, offset_record(random(5) as i16)),
        };
        let part = &mut record[random(2)];
        let at = random(part.len());
        part[at] = random(256) as u8;
        part.truncate(part.len() - usize::from(random(10) == 0));
        let mut bytes = batch(
            BatchBuilder::new().producer(1, 0, 0).transactional(),
            &record,
        );
        if random(4) == 0 {
            let at = random(bytes.len());
            bytes[at] = random(256) as u8;
        }
        accepted += usize::from(read(&mut tracker, topic, &bytes).is_ok());
    }
    tracker.observe(|_, _| Some(i64::MAX));
    tracker.advance(0);
    assert!((1_000..19_000).contains(&accepted), "{accepted}");
}

#[test]
fn a_search_vouches_only_for_whole_and_intact_batches() {
    let mut bytes = batch(BatchBuilder::new().base_offset(7), &state_record(ONGOING));
    for (length, from, id, expected) in [
        (bytes.len(), 3, "id", IdSearch::Found),
        (bytes.len(), 7, "id", IdSearch::Found),
        (bytes.len(), 8, "id", IdSearch::AbsentBelow(8)),
        (bytes.len(), 3, "other", IdSearch::AbsentBelow(8)),
        (bytes.len() - 1, 3, "id", IdSearch::AbsentBelow(3)),
    ] {
        assert_eq!(search_id(&bytes[..length], from, id), Some(expected));
    }
    *bytes.last_mut().unwrap() ^= 1;
    assert_eq!(search_id(&bytes, 3, "other"), None);
}

#[test]
fn a_plain_commit_in_the_history_counts_only_for_a_group_with_transactions() {
    let plain = batch(BatchBuilder::new(), &offset_record(3));
    for (group, expected_commits) in [(None, 0), (Some("other"), 0), (Some("g"), 1)] {
        let mut tracker = Tracker::default();
        let input = tracker.log_id("t", 0);
        if let Some(group) = group {
            let committed = Committed {
                offset: 9,
                leader_epoch: -1,
                metadata: String::new(),
                position: 0,
                is_replaced: false,
            };
            tracker.offset_added((0, 5), (group, input), committed);
        }
        let mut progress = Progress::default();
        let mut reader = Reader {
            tracker: &mut tracker,
            topic: Internal::Offsets,
            partition: 0,
            history_partitions: Some(1),
            now_ms: 0,
            progress: &mut progress,
        };
        assert_eq!(reader.read(&plain, 0).unwrap().next_offset, 1);
        assert_eq!(progress.plain.len(), expected_commits, "{group:?}");
    }
}
