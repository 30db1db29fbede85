//! The bounds of groups with known histories.

use super::TarnUse::{Running, Unused, Used};
use super::*;
use crate::failback::spanning::SpanningTransaction;
use crate::failback::spanning::TransactionOutcome::{Aborted, Committed, Open, Removed};

/// The failover was at offset 100. Only Kafka has offsets 100 to 109, and Tarn's log ends at 150.
const UNCOPIED: &str = r#"{"target":1,"failedOverAtMs":2,"producerId":3,"sequence":0,
    "start":100,"next":{"offset":100,"epoch":-1},"records":0,"expired":0,"copy":null,
    "kafkaNext":110,"kafkaOnly":{"records":10,"from":100,"to":110},"intent":null,
    "isResuming":false}"#;

fn at(offset: i64) -> KafkaOffset {
    KafkaOffset::reported(offset)
}

fn diverged() -> (Checkpoint, Spanning) {
    let state = serde_json::from_str(UNCOPIED).unwrap();
    (state, Spanning::new(Vec::new(), 100))
}

fn intact() -> (Checkpoint, Spanning) {
    let (mut state, spanning) = diverged();
    state.kafka_only = KafkaOnly::default();
    state.kafka_next = at(100);
    (state, spanning)
}

fn log((state, spanning): &(Checkpoint, Spanning)) -> Log<'_> {
    Log {
        state,
        spanning,
        uncounted: Uncounted::default(),
        gap: 100..100,
        on_tarn: 0..150,
        first_new: 100,
        progress: Progress::Behind,
        is_compacted: false,
        is_left: false,
    }
}

/// With its offsets on Tarn and on Kafka.
fn reader(tarn_use: TarnUse, [on_tarn, on_kafka]: [i64; 2]) -> Reader {
    Reader {
        on_tarn: Some(on_tarn),
        on_kafka: Some(at(on_kafka)),
        is_translated: true,
        tarn_use,
        ..Reader::default()
    }
}

/// The repeated records, the skipped ones, and those that are skipped only after a start on Tarn.
fn bounds(log: &Log<'_>, reader: Reader) -> [i64; 3] {
    let outlook = log.outlook(reader);
    [outlook.repeats, outlook.skips, outlook.skips_if_started]
}

#[test]
fn records_that_only_kafka_has_are_skipped_or_can_be_repeated_work() {
    let partition = diverged();
    for (tarn_use, offsets, expected, will_skip) in [
        // The group has stayed on Kafka.
        (Unused, [90, 90], [10, 0, 10], false),
        (Unused, [90, 110], [10, 0, 0], false),
        // It has moved, after it had read none, some or all of those records.
        (Used, [130, 90], [0, 10, 0], true),
        (Used, [130, 104], [4, 6, 0], true),
        (Used, [130, 110], [10, 0, 0], false),
        // It can still read a new record before the copy ends.
        (Running, [95, 90], [10, 10, 0], true),
        (Used, [100, 90], [10, 10, 0], false),
    ] {
        let reader = reader(tarn_use, offsets);
        let log = log(&partition);
        assert_eq!(bounds(&log, reader), expected, "{reader:?}");
        assert_eq!(log.outlook(reader).will_skip, will_skip, "{reader:?}");
    }
    let on_both = Reader {
        runs_on_kafka: true,
        ..reader(Running, [130, 104])
    };
    assert_eq!(bounds(&log(&partition), on_both), [10, 6, 0]);
}

#[test]
fn without_a_loss_only_a_group_that_is_not_translated_repeats_records() {
    let partition = intact();
    let log = log(&partition);
    for (tarn_use, offsets, commits) in [
        (Unused, [90, 90], false),
        (Unused, [90, 100], false),
        (Used, [130, 90], true),
        (Running, [90, 90], true),
    ] {
        let reader = reader(tarn_use, offsets);
        assert_eq!(bounds(&log, reader), [0; 3], "{reader:?}");
        assert_eq!(log.outlook(reader).commits, commits, "{reader:?}");
    }
    let excluded = Reader {
        is_translated: false,
        ..reader(Used, [130, 90])
    };
    assert_eq!(bounds(&log, excluded), [60, 0, 0]);
    assert!(!log.outlook(excluded).commits);
}

#[test]
fn an_inexact_translation_repeats_at_most_the_records_that_the_group_has_read() {
    let moved = reader(Used, [130, 100]);
    let partition = intact();
    let compacted = Log {
        is_compacted: true,
        gap: 100..120,
        ..log(&partition)
    };
    assert_eq!(bounds(&compacted, moved), [30, 0, 0]);
    let deleted = Log {
        on_tarn: 135..150,
        ..log(&partition)
    };
    assert_eq!(bounds(&deleted, moved), [5, 5, 0]);
    assert_eq!(bounds(&deleted, reader(Unused, [90, 90])), [0, 35, 0]);

    // A forgotten producer has written 3 records after the first 20 of the copy.
    let mut partition = intact();
    let state = &mut partition.0;
    state.copy = Some((at(100), at(120)));
    state.records = 20;
    state.kafka_next = at(123);
    state.kafka_only = KafkaOnly {
        records: 3,
        from: at(120),
        to: at(123),
    };
    assert_eq!(bounds(&log(&partition), moved), [3 + 3, 3, 0]);
}

#[test]
fn records_that_kafka_has_had_before_can_be_repeated() {
    // Kafka has lost offsets 100 to 119 in a crash.
    let partition = intact();
    let crashed = Log {
        gap: 120..120,
        ..log(&partition)
    };
    let lowered = reader(Used, [105, 118]);
    assert_eq!(bounds(&crashed, lowered), [15, 0, 0]);
    assert!(crashed.outlook(lowered).is_lowered);
    let only_on_kafka = Reader {
        on_tarn: None,
        ..reader(Unused, [0, 118])
    };
    assert_eq!(bounds(&crashed, only_on_kafka), [20, 18, 0]);

    let transaction = SpanningTransaction {
        producer_id: 1,
        first_offset: 96,
        on_tarn: Committed,
        on_kafka: Aborted,
    };
    let mut partition = intact();
    partition.1 = Spanning::new(vec![transaction], 100);
    partition.1.origin = 96;
    assert_eq!(bounds(&log(&partition), reader(Used, [98, 90])), [4, 0, 0]);
}

#[test]
fn a_transaction_that_only_kafka_has_committed_can_be_skipped_without_a_new_record() {
    let mut partition = diverged();
    partition.0.kafka_only.from = at(95);
    let log = log(&partition);
    assert_eq!(bounds(&log, reader(Unused, [98, 90])), [10, 10, 0]);
    assert_eq!(bounds(&log, reader(Unused, [95, 90])), [10, 0, 10]);
}

/// The bounds of a group that has moved to Tarn, and then the work that is on Kafka twice.
fn uncounted_bounds(spanning: Spanning, kafka_start: i64, on_kafka: i64) -> [i64; 3] {
    let partition = (intact().0, spanning);
    let log = Log {
        uncounted: Uncounted::new(&partition.0, &partition.1, at(kafka_start), 50),
        ..log(&partition)
    };
    let outlook = log.outlook(reader(Used, [130, on_kafka]));
    [outlook.repeats, outlook.skips, log.uncounted.twice()]
}

#[test]
fn each_offset_counts_if_the_records_that_only_kafka_has_cannot_be_counted() {
    // Whether Tarn may have aborted unlisted transactions, Kafka's log start, and the group there.
    for (may_lack_aborts, kafka_start, on_kafka, expected) in [
        (false, 0, 90, [0, 0, 0]),
        (true, 0, 90, [50, 10, 50]),
        (true, 0, 100, [50, 0, 50]),
        (true, 95, 90, [50, 5, 5]),
    ] {
        let mut spanning = Spanning::new(Vec::new(), 100);
        spanning.may_lack_aborts = may_lack_aborts;
        assert_eq!(uncounted_bounds(spanning, kafka_start, on_kafka), expected);
    }

    // A transaction begins at offset 96, and the group is at offset 98 on Kafka.
    for (on_tarn, on_kafka, is_provisional, kafka_start, expected) in [
        (Committed, Committed, false, 0, [0, 0, 0]),
        (Aborted, Aborted, false, 0, [0, 0, 0]),
        (Removed, Committed, false, 0, [4, 2, 4]),
        (Open, Committed, true, 0, [4, 2, 4]),
        (Aborted, Committed, true, 0, [4, 2, 4]),
        (Aborted, Removed, false, 100, [2, 0, 0]),
    ] {
        let transaction = SpanningTransaction {
            producer_id: 1,
            first_offset: 96,
            on_tarn,
            on_kafka,
        };
        let mut spanning = Spanning::new(vec![transaction], 100);
        spanning.is_provisional = is_provisional;
        let found = uncounted_bounds(spanning, kafka_start, 98);
        assert_eq!(found, expected, "{transaction:?}");
    }

    // Kafka has deleted the 10 offsets that follow the failover.
    let (mut state, spanning) = diverged();
    state.kafka_only = KafkaOnly::default();
    let partition = (state, spanning);
    let purged = Log {
        uncounted: Uncounted::new(&partition.0, &partition.1, at(110), 50),
        ..log(&partition)
    };
    assert_eq!(bounds(&purged, reader(Used, [130, 104])), [4, 0, 0]);
}

#[test]
fn after_a_finished_failback_only_a_group_that_moves_again_has_bounds() {
    let partition = diverged();
    let finished = Log {
        progress: Progress::Finished,
        ..log(&partition)
    };
    let moved = Reader {
        has_moved: true,
        ..reader(Used, [100, 100])
    };
    assert_eq!(bounds(&finished, moved), [0; 3]);
    assert!(!finished.outlook(moved).commits);
    assert_eq!(bounds(&finished, reader(Used, [130, 100])), [0, 10, 0]);

    let returned = Log {
        is_left: true,
        ..finished
    };
    let running = Reader {
        runs_on_kafka: true,
        ..reader(Used, [130, 110])
    };
    assert_eq!(bounds(&returned, running), [10 + 30, 0, 0]);
}

#[test]
fn a_group_repeats_late_records_instead_of_skipping_what_kafka_has_accepted_since_the_copy() {
    // The copy ended at offset 140 on both clusters. Kafka has accepted two records since.
    let mut partition = intact();
    let state = &mut partition.0;
    state.next.offset = 140;
    state.records = 40;
    state.copy = Some((at(100), at(140)));
    state.returned_at = Some(at(140));
    state.kafka_next = at(142);
    state.kafka_only = KafkaOnly {
        records: 2,
        from: at(140),
        to: at(142),
    };
    let log = log(&partition);
    for (on_kafka, held_at, late) in [
        (120, Some(140), 10),
        (140, Some(140), 10),
        (141, Some(141), 10),
        (142, None, 0),
    ] {
        let reader = reader(Used, [150, on_kafka]);
        let outlook = log.outlook(reader);
        assert_eq!(log.held_at(reader), held_at.map(at), "{reader:?}");
        assert_eq!(log.late_repeats(reader), late, "{reader:?}");
        assert_eq!(outlook.is_held_back, late > 0, "{reader:?}");
        assert!(outlook.repeats >= late, "{reader:?}");
        assert_eq!((outlook.skips, outlook.will_skip), (0, false), "{reader:?}");
    }
}
