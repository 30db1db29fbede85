//! Which events share an entry, and what the entry says.

use tarn_mirror_model::timeline::MINUTE_MS;

use super::fixture::{ANN, BOB, at, did, drill, loss, round_trip};
use super::*;

/// The kind and the outcome of an entry, and the minutes of its start and its end.
type Heading = (EntryKind, Outcome, i64, Option<i64>);

fn check(name: &str, events: &[HistoryEvent], expected: &[Heading]) {
    let minute = |ms: i64| (ms - at(0)) / MINUTE_MS;
    let headings = entries(events).into_iter().map(|entry| {
        let end = entry.end_ms.map(minute);
        (entry.kind, entry.outcome, minute(entry.start_ms), end)
    });
    assert_eq!(Vec::from_iter(headings), expected, "{name}");
}

fn on(topic: &str, minute: i64, act: Act) -> HistoryEvent {
    did(minute, ANN, act, &[(topic, 0)])
}

#[test]
fn a_round_trip_is_one_entry_whatever_its_partitions() {
    for partitions in [12, 120] {
        let found = entries(&round_trip(partitions));
        let [entry] = &found[..] else {
            panic!("{found:?}");
        };
        assert_eq!(entry.outcome, Outcome::MirroredAgain);
        assert_eq!((entry.start_ms, entry.end_ms), (at(600), Some(at(790))));
        assert_eq!(entry.authors, [ANN, BOB]);
        assert_eq!(entry.steps.len(), 12);
        let per_topic = partitions as i64 / 3;
        let orders = &entry.topics["orders"];
        assert_eq!(orders.lost_offsets, Some(28 * per_topic));
        assert!(orders.is_loss_exact);
        assert_eq!(orders.salvaged_records, 28 * per_topic);
        assert_eq!(orders.deleted_on_source_records, Some(28 * per_topic));
        assert_eq!(orders.truncated_offsets, 502 * per_topic);
    }
}

#[test]
fn a_failover_has_the_outcome_of_its_slowest_topic() {
    use Act::*;
    use Outcome::*;
    let cases: [(&[Act], Outcome); 7] = [
        (&[], FailedOver),
        (&[FailOver, Salvage], FailedOver),
        (&[BeginFailback, CopyBack], FailbackUnfinished),
        (&[BeginFailback, Release], Released),
        (&[Release, BeginFailback], FailbackUnfinished),
        (&[FinishFailback, BeginFailback, Release], FailedBack),
        (&[FinishFailback, Add], MirroredAgain),
    ];
    for (acts, outcome) in cases {
        let mut events = vec![on("a", 0, FailOver), on("b", 1, FailOver), on("b", 5, Add)];
        events.extend(acts.iter().map(|act| on("a", 500, *act)));
        let end = (outcome == MirroredAgain).then_some(500);
        let expected = [(EntryKind::Failover, outcome, 0, end)];
        check(&format!("{acts:?}"), &events, &expected);
    }
}

#[test]
fn separate_failovers_have_separate_entries() {
    use Act::*;
    use EntryKind::{Failover, Switchover};
    use Outcome::*;
    #[rustfmt::skip]
    let cases: [(&str, Vec<HistoryEvent>, &[Heading]); 7] = [
        ("no failover", vec![on("a", 0, Add)], &[]),
        ("another topic, much later", vec![on("a", 0, FailOver), on("b", 60, FailOver)],
            &[(Failover, FailedOver, 0, None), (Failover, FailedOver, 60, None)]),
        ("the same topic", vec![on("a", 0, FailOver), on("a", 1, Add), on("a", 2, FailOver)],
            &[(Failover, MirroredAgain, 0, Some(1)), (Failover, FailedOver, 2, None)]),
        ("a report precedes its command", vec![loss([0, 0], "a", &[0]), on("a", 1, Promote)],
            &[(Switchover, FailedOver, 0, None)]),
        ("below format level 6", vec![loss([0, 9], "a", &[1]), loss([12, 12], "a", &[2])],
            &[(Failover, Unknown, 0, None), (Failover, Unknown, 12, None)]),
        ("across the upgrade", vec![loss([0, 0], "a", &[1]), on("a", 60, FailOver)],
            &[(Failover, Unknown, 0, None), (Failover, FailedOver, 60, None)]),
        ("it began before the period", vec![on("a", 7, FinishFailback), on("a", 9, Add)],
            &[(Failover, MirroredAgain, 7, Some(9))]),
    ];
    for (name, events, expected) in cases {
        check(name, &events, expected);
    }
}

#[test]
fn every_other_irreversible_effect_has_an_entry() {
    use Act::{AbandonUndo, Accept, Add, BeginUndo, FailOver, FinishUndo, ReportDeletion};
    use EntryKind::*;
    use Outcome::*;
    let resumed = |act, minute| vec![on("a", 0, FailOver), on("a", 1, Add), on("a", minute, act)];
    let deleted = |act| vec![on("a", 0, ReportDeletion), on("a", 90, act)];
    let failover = (Failover, MirroredAgain, 0, Some(1));
    #[rustfmt::skip]
    let cases: [(Vec<HistoryEvent>, &[Heading]); 10] = [
        (resumed(Act::Truncate, 2), &[failover]),
        (resumed(Act::Truncate, 99), &[failover, (Truncation, Done, 99, Some(99))]),
        // The failback has deleted nothing, so this is a loss.
        (resumed(Act::Skip, 2), &[failover, (Skip, Done, 2, Some(2))]),
        (deleted(BeginUndo), &[(SourceDeletion, UndoUnfinished, 0, None)]),
        (deleted(AbandonUndo), &[(SourceDeletion, UndoAbandoned, 0, None)]),
        (deleted(FinishUndo), &[(SourceDeletion, Undone, 0, Some(90))]),
        (deleted(Accept), &[(SourceDeletion, Accepted, 0, Some(90))]),
        (deleted(Act::Purge),
            &[(SourceDeletion, Unanswered, 0, None), (Erasure, Done, 90, Some(90))]),
        (vec![on("a", 3, Act::DeleteSaved), on("b", 4, Act::DeleteSaved)],
            &[(Erasure, Done, 3, Some(4))]),
        (vec![did(5, ANN, Act::DeleteMirror, &[])], &[(MirrorDeletion, Done, 5, Some(5))]),
    ];
    for (index, (events, expected)) in cases.into_iter().enumerate() {
        check(&index.to_string(), &events, expected);
    }
}

#[test]
fn a_drill_has_the_result_of_its_test() {
    use Act::{CreateDrill, DeleteDrill, FailTest, PassTest};
    use EntryKind::Drill;
    let events = [
        drill(0, DeleteDrill, 0),
        drill(1, CreateDrill, 1),
        drill(2, CreateDrill, 1),
        drill(3, PassTest, 1),
        drill(4, DeleteDrill, 1),
        drill(5, CreateDrill, 2),
        drill(6, FailTest, 2),
        drill(7, DeleteDrill, 2),
        drill(8, CreateDrill, 3),
        drill(99, DeleteDrill, 0),
        drill(100, CreateDrill, 4),
    ];
    let expected = [
        (Drill, Outcome::TestPassed, 1, Some(4)),
        (Drill, Outcome::TestFailed, 5, Some(7)),
        (Drill, Outcome::Untested, 8, Some(99)),
        (Drill, Outcome::Untested, 100, None),
    ];
    check("drills", &events, &expected);
}

#[test]
fn a_loss_is_exact_only_when_the_source_has_reported_every_partition() {
    let early = || loss([0, 0], "a", &[1, 2]);
    let first = || loss([0, 5], "a", &[10, -1]);
    let second = || loss([0, 6], "a", &[-1, 20]);
    for (events, expected) in [
        (vec![on("a", 0, Act::FailOver)], (None, false)),
        (vec![early(), early()], (Some(3), false)),
        (vec![first()], (Some(10), false)),
        (vec![early(), first()], (Some(12), false)),
        (vec![early(), first(), second(), second()], (Some(30), true)),
    ] {
        let found = entries(&events);
        let topic = &found[0].topics["a"];
        assert_eq!(found.len(), 1);
        assert_eq!((topic.lost_offsets, topic.is_loss_exact), expected);
    }
}

#[test]
fn a_repeated_deletion_counts_once_and_an_unfinished_one_is_unknown() {
    let begun = (Act::BeginSourceDeletion, 0);
    let deleted = (Act::DeleteOnSource, 336);
    for (acts, expected) in [
        (vec![(Act::CopyBack, 0)], Some(0)),
        (vec![begun], None),
        (vec![begun, deleted], Some(336)),
        (vec![begun, deleted, begun, deleted], Some(336)),
    ] {
        let event = |(act, count)| did(0, BOB, act, &[("a", count)]);
        let found = entries(&Vec::from_iter(acts.into_iter().map(event)));
        assert_eq!(found[0].topics["a"].deleted_on_source_records, expected);
        let counted: i64 = found[0].steps.iter().map(|step| step.count).sum();
        assert_eq!(counted, expected.unwrap_or(0));
    }
}
