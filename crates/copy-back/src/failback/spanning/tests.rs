//! Every pair of outcomes, and groups at every offset.

use bytes::Bytes;
use tarn_records::BatchBuilder;

use super::*;
use crate::copy::batches;

fn batch(offset: i64, producer_id: i64, is_visible: bool) -> Batch {
    let builder = BatchBuilder::new().base_offset(offset);
    let mut builder = builder.producer(producer_id, 0, 0).transactional();
    let bytes = Bytes::from(builder.add(0, None, None, &[]).build().unwrap());
    Batch {
        is_visible,
        ..batches::parse(&bytes, &[]).unwrap().remove(0)
    }
}

/// One letter for each mirrored record: `s` is in no spanning transaction, and the others are
/// committed on `t`arn only, on `k`afka only, on `b`oth or on `n`either.
fn surveyed(log: &str) -> Spanning {
    let mut transactions = Vec::new();
    for (letter, on_tarn) in [
        ('t', Committed),
        ('k', Aborted),
        ('b', Committed),
        ('n', Aborted),
    ] {
        transactions.extend(log.find(letter).map(|first| SpanningTransaction {
            producer_id: letter as i64,
            first_offset: first as i64,
            on_tarn,
            on_kafka: Removed,
        }));
    }
    let mut spanning = Spanning::new(transactions, log.len() as i64);
    for offset in spanning.range_on_kafka() {
        let letter = log.as_bytes()[offset as usize];
        spanning.add_kafka_batch(&batch(offset, letter.into(), b"skb".contains(&letter)));
    }
    spanning.choose_origin(Origin::Unchosen);
    spanning
}

#[test]
fn each_pair_of_outcomes_has_its_treatment() {
    use Treatment::{Copy, KafkaOnly, Same, Unresolved, Wait};
    let origins = [
        Origin::Unchosen,
        Origin::Stored(5),
        Origin::Stored(10),
        Origin::EarlierRelease { has_prepared: true },
        Origin::EarlierRelease {
            has_prepared: false,
        },
    ];
    #[rustfmt::skip]
    let table = [
        (Committed, Committed, [Same; 5]),
        (Committed, Aborted, [Copy, Copy, Unresolved, Copy, Unresolved]),
        (Committed, Open, [Wait; 5]),
        (Committed, Removed, [Copy, Copy, Unresolved, Unresolved, Unresolved]),
        (Aborted, Committed, [KafkaOnly; 5]),
        (Aborted, Aborted, [Same; 5]),
        (Aborted, Open, [Wait; 5]),
        (Aborted, Removed, [Same; 5]),
        (Open, Committed, [Wait; 5]),
        (Open, Aborted, [Copy, Copy, Unresolved, Copy, Unresolved]),
        (Open, Open, [Wait; 5]),
        (Open, Removed, [Copy, Copy, Unresolved, Unresolved, Unresolved]),
        (Removed, Committed, [Unresolved; 5]),
        (Removed, Aborted, [Unresolved, Copy, Unresolved, Copy, Unresolved]),
        (Removed, Open, [Wait; 5]),
        (Removed, Removed, [Same, Copy, Same, Same, Same]),
    ];
    for (on_tarn, on_kafka, treatments) in table {
        let transaction = SpanningTransaction {
            producer_id: 7,
            first_offset: 5,
            on_tarn,
            on_kafka,
        };
        for (origin, expected) in origins.into_iter().zip(treatments) {
            let mut spanning = Spanning::new(vec![transaction], 10);
            spanning.choose_origin(origin);
            let actual = transaction.treatment(spanning.origin);
            assert_eq!(actual, expected, "{transaction:?} {origin:?}");
            assert_eq!(spanning.unresolved(), usize::from(expected == Unresolved));
            let copies = |offset, producer| spanning.copies(&batch(offset, producer, true).header);
            assert_eq!(copies(5, 7), expected == Copy);
            assert!(!copies(4, 7) && !copies(6, 8) && copies(10, 8));
        }
    }
}

/// The placement of a group at each offset, up to the one after a marker and a new record. `C` is
/// in the copy, `~` is not exact, and `!` passes records that only Kafka has.
#[test]
fn a_group_neither_repeats_nor_passes_a_record_unless_it_is_named() {
    let table = [
        ("ss", "0 1 2 2 C"),
        ("sb", "0 1 2 2 C"),
        ("sn", "0 1 2 2 C"),
        ("stt", "0 1 C C C C"),
        ("tst", "0 1~ C C C C"),
        ("tb", "0 1~ C C C"),
        ("tn", "0 C C C C"),
        ("skk", "0 1 1 1 1 C!"),
        ("kn", "0 0 0 0 C!"),
        ("ksk", "0 0 2! 3! 3! C!"),
        ("kb", "0 0 2! 2! C!"),
        ("kt", "0 0 C! C! C!"),
        ("tks", "0 1~ 1~ C! C! C!"),
    ];
    for (log, expected) in table {
        let spanning = surveyed(log);
        let first_new = spanning.start + 1;
        let describe = |offset| {
            let (text, position) = match spanning.place(offset, offset > first_new) {
                Placement::InCopy => ("C".to_owned(), KafkaOffset::reported(100)),
                Placement::Shared { offset, is_exact } => {
                    let mark = if is_exact { "" } else { "~" };
                    (format!("{}{mark}", offset.get()), offset)
                }
            };
            let passes = spanning.passes(spanning.kafka_only, None, position);
            text + if passes { "!" } else { "" }
        };
        let actual = Vec::from_iter((0..=first_new + 1).map(describe));
        assert_eq!(actual.join(" "), expected, "{log}");
    }
}

#[test]
fn records_that_only_kafka_has_are_counted_once_and_passed_only_if_unread() {
    let mut spanning = surveyed("skss");
    let mut all = KafkaOnly::default();
    all.add(5..6, 1);
    for (is_provisional, records) in [(true, 1), (false, 2), (false, 2)] {
        spanning.is_provisional = is_provisional;
        spanning.count_into(&mut all);
        assert_eq!(all.records, records);
    }
    assert_eq!([all.from.get(), all.to.get()], [1, 6]);
    let moves = [
        (0, 1, false),
        (1, 4, true),
        (2, 4, false),
        (2, 6, true),
        (6, 9, false),
    ];
    for (before, after, expected) in moves {
        let [before, after] = [before, after].map(KafkaOffset::reported);
        assert_eq!(spanning.passes(all, Some(before), after), expected);
    }
    let forgotten = surveyed("ssss");
    assert!(forgotten.passes(all, None, KafkaOffset::reported(4)));
}
