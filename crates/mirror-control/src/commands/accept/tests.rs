//! What an acceptance changes, and which lost topics the policy accepts.

use tarn_mirror_model::accepted::Fate;
use tarn_wire::messages::{PartitionRecord, TopicRecord};

use super::policy::{Mark, Observed, Outcome, decide};
use super::*;

const TOPIC_ID: Uuid = Uuid([9; 16]);
const NOW_MS: i64 = 1_800_000_000_000;
const DELAY_MS: i64 = 1_000;

fn apply(image: &Image, records: &[Record]) -> Image {
    let offset = image.offset() + records.len() as i64;
    image.apply(records, offset, 1).unwrap().0
}

fn topic(name: &str, topic_id: Uuid, partitions: i32) -> Vec<Record> {
    let topic = TopicRecord {
        name: name.into(),
        topic_id,
        ..Default::default()
    };
    let mut records = vec![Record::Topic(topic)];
    for partition_id in 0..partitions {
        records.push(Record::Partition(PartitionRecord {
            partition_id,
            topic_id,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            ..Default::default()
        }));
    }
    records
}

fn mirror_with(desired: DesiredState, partitions: i32) -> Image {
    let mirror = config_record("m", "bootstrap.servers", Some("a:1"));
    let mut records = vec![mirror];
    records.extend(topic("t", TOPIC_ID, partitions));
    let member = members::desire(&"t".into(), TOPIC_ID, &"m".into(), desired, TOPIC_ID);
    records.push(member);
    apply(&Image::default(), &records)
}

fn mirroring(partitions: i32) -> Image {
    mirror_with(DesiredState::Mirroring, partitions)
}

fn records_of(image: &Image, topic_id: Uuid, loss: Loss) -> Result<Vec<Record>, MirrorError> {
    let deletion = Deletion {
        topic: "t".into(),
        topic_id,
        loss,
    };
    let twice = [deletion.clone(), deletion];
    Ok(accept(image, &"m".into(), &twice, NOW_MS)?.0)
}

fn accepted(image: &Image, loss: Loss) -> Image {
    apply(image, &records_of(image, TOPIC_ID, loss).unwrap())
}

#[test]
fn an_accepted_topic_loses_its_copy_and_its_successor_is_wanted() {
    for (loss, is_wanted) in [
        (Loss::DeletedTopic, None),
        (Loss::RecreatedTopic, Some(true)),
    ] {
        let image = accepted(&mirroring(1), loss.clone());
        assert!(image.topic("t").is_none());
        let member = image.membership("t");
        assert_eq!(member.map(|member| member.is_wanted()), is_wanted);
        assert!(Acceptances::of(&image, "m").has_topic(TOPIC_ID));
        assert!(records_of(&image, TOPIC_ID, loss).unwrap().is_empty());
        let restored = apply(&image, &topic("u", TOPIC_ID, 1));
        assert!(!Acceptances::of(&restored, "m").has_topic(TOPIC_ID));
    }
}

#[test]
fn accepted_offsets_only_rise_and_leave_the_topic_alone() {
    let image = accepted(&mirroring(1_001), Loss::Records(vec![5; 1_001]));
    assert!(image.topic("t").is_some());
    let mut offsets = vec![3; 1_001];
    let lower = accepted(&image, Loss::Records(offsets.clone()));
    assert_eq!(Acceptances::of(&lower, "m"), Acceptances::of(&image, "m"));
    offsets[1_000] = 8;
    let image = accepted(&image, Loss::Records(offsets));
    let stored = Acceptances::of(&image, "m");
    let starts = [0, 1_000, 1_001].map(|partition| stored.start_offset(TOPIC_ID, partition));
    assert_eq!(starts, [5, 8, 0]);
    assert!(forget_reused(&image, "m", &["t".into()]).is_empty());
}

#[test]
fn offsets_from_after_a_failover_are_forgotten_when_the_topic_rejoins() {
    let failed_over = mirror_with(DesiredState::Stopped, 1);
    let image = accepted(&failed_over, Loss::Records(vec![5]));
    assert_eq!(Acceptances::of(&image, "m").start_offset(TOPIC_ID, 0), 5);
    let image = apply(&image, &forget_reused(&image, "m", &["t".into()]));
    assert_eq!(Acceptances::of(&image, "m"), Acceptances::default());
}

#[test]
fn accepted_offsets_outlast_a_failback_only_if_the_source_has_topic_ids() {
    let image = accepted(&mirroring(1), Loss::Records(vec![5]));
    for (desired, source_id, expected) in [
        (DesiredState::Stopped, TOPIC_ID, 5),
        (DesiredState::Stopped, Uuid::ZERO, 0),
        (DesiredState::Mirroring, Uuid::ZERO, 5),
    ] {
        let member = members::desire(&"t".into(), TOPIC_ID, &"m".into(), desired, source_id);
        let before = apply(&image, std::slice::from_ref(&member));
        let mut records = vec![member];
        records.extend(forget_reused(&before, "m", &["t".into()]));
        let after = Acceptances::of(&apply(&image, &records), "m");
        assert_eq!(after.start_offset(TOPIC_ID, 0), expected, "{desired:?}");
    }
}

#[test]
fn nothing_is_accepted_that_the_plan_did_not_see() {
    let failed_over = mirror_with(DesiredState::Stopped, 1);
    let undoing = apply(&mirroring(1), &topic("tarn-undo.t", Uuid([8; 16]), 1));
    let cases = [
        (failed_over, TOPIC_ID, Loss::DeletedTopic, "has changed"),
        (
            mirroring(1),
            Uuid([7; 16]),
            Loss::DeletedTopic,
            "has changed",
        ),
        (
            mirroring(2),
            TOPIC_ID,
            Loss::Records(vec![1]),
            "has changed",
        ),
        (undoing.clone(), TOPIC_ID, Loss::RecreatedTopic, "--abandon"),
        (undoing, TOPIC_ID, Loss::Records(vec![1]), "--abandon"),
    ];
    for (image, topic_id, loss, reason) in cases {
        let error = records_of(&image, topic_id, loss).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_topic_that_is_gone_is_forgotten_after_a_week() {
    let image = accepted(&mirroring(1), Loss::DeletedTopic);
    assert!(expired(&image, "m", NOW_MS + MEMORY_MS_MIN).is_empty());
    assert_eq!(expired(&image, "m", NOW_MS + MEMORY_MS_MIN + 1).len(), 1);
    let image = accepted(&mirroring(1), Loss::Records(vec![5]));
    assert!(expired(&image, "m", i64::MAX).is_empty());
}

/// A mirror of `all` topics. The first `lost` of them are deleted, and their delay has just ended.
fn observed(lost: u8, all: u8) -> Vec<Observed> {
    let topic = |index: u8| Observed {
        topic_id: Uuid([index; 16]),
        fate: match index < lost {
            true => Fate::Deleted,
            false => Fate::Unchanged,
        },
        is_confirmed: index < lost,
        is_paused: false,
        is_archived: true,
        has_room: true,
        has_undo: false,
        mark: (index < lost).then_some(Mark::Waiting(NOW_MS - DELAY_MS)),
    };
    (0..all).map(topic).collect()
}

#[test]
fn the_policy_never_accepts_a_mass_deletion() {
    let cases = [
        (1, 1, 0, true),
        (1, 2, 0, false),
        (2, 2, 0, true),
        (2, 9, 0, true),
        (2, 10, 0, false),
        (20, 200, 0, false),
        (21, 200, 0, true),
        (1, 8, 1, true),
        (1, 9, 1, false),
        (1, 200, 19, false),
        (1, 200, 20, true),
    ];
    for (lost, all, recent, is_mass) in cases {
        let outcome = decide(
            &observed(lost, all),
            recent,
            DELAY_MS,
            TimeMs(NOW_MS),
            NOW_MS,
        );
        let ids = (0..lost).map(|index| Uuid([index; 16]));
        let mut expected = Outcome::default();
        match is_mass {
            true => expected.marks.extend(ids.map(|id| (id, Some(Mark::Held)))),
            false => expected.accepted.extend(ids),
        }
        assert_eq!(outcome, expected, "{lost} of {all} after {recent}");
    }
}

#[test]
fn the_policy_accepts_only_a_confirmed_and_archived_loss_after_its_delay() {
    /// A change to the facts, whether the first topic is accepted, and its new mark.
    type Case = (fn(&mut [Observed]), bool, Option<Option<Mark>>);
    const EARLY: Option<Mark> = Some(Mark::Waiting(NOW_MS - DELAY_MS + 1));
    const STARTED: Option<Mark> = Some(Mark::Waiting(NOW_MS));
    const HELD: Option<Mark> = Some(Mark::Held);
    let cases: [Case; 15] = [
        (|_| {}, true, None),
        (|all| all[0].fate = Fate::Recreated, true, None),
        (|all| all[0].mark = None, false, Some(STARTED)),
        (|all| all[0].mark = EARLY, false, None),
        (|all| all[0].mark = HELD, false, None),
        (|all| all[0].fate = Fate::Unchanged, false, Some(None)),
        (|all| all[0].fate = Fate::Unknown, false, None),
        (|all| all[1].fate = Fate::Unknown, false, None),
        (|all| all[1].fate = Fate::Deleted, false, Some(HELD)),
        (|all| all[0].is_confirmed = false, false, None),
        (|all| all[0].is_paused = true, false, None),
        (|all| all[0].is_archived = false, false, None),
        (|all| all[0].has_room = false, false, None),
        (|all| all[0].has_undo = true, false, Some(HELD)),
        (|all| all[1].has_undo = true, false, None),
    ];
    for (index, (change, is_accepted, mark)) in cases.into_iter().enumerate() {
        let mut topics = observed(1, 3);
        change(&mut topics);
        let topic_id = topics[0].topic_id;
        let expected = Outcome {
            marks: Vec::from_iter(mark.map(|mark| (topic_id, mark))),
            accepted: Vec::from_iter(is_accepted.then_some(topic_id)),
        };
        assert_eq!(
            decide(&topics, 0, DELAY_MS, TimeMs(NOW_MS), NOW_MS),
            expected,
            "case {index}"
        );
        assert_eq!(
            decide(&topics, 0, 0, TimeMs(NOW_MS), NOW_MS),
            Outcome::default()
        );
    }
}

#[test]
fn a_clock_that_jumps_ahead_ends_no_delay() {
    let jumped_ms = NOW_MS + 1_000 * DELAY_MS;
    let outcome = decide(&observed(1, 3), 0, DELAY_MS, TimeMs(jumped_ms), NOW_MS - 1);
    assert_eq!(outcome, Outcome::default());
}

#[test]
fn marks_are_stored_and_end_with_the_acceptance() {
    let mut image = mirroring(1);
    for mark in [Mark::Waiting(NOW_MS), Mark::Held] {
        let record = policy::mark(&image, "m", TOPIC_ID, Some(mark)).unwrap();
        image = apply(&image, &[record]);
        assert_eq!(policy::marks(&image, "m")[&TOPIC_ID], mark);
        assert!(policy::mark(&image, "m", TOPIC_ID, Some(mark)).is_none());
    }
    let image = accepted(&image, Loss::DeletedTopic);
    assert!(policy::marks(&image, "m").is_empty());
}

#[test]
fn a_topic_that_the_policy_has_accepted_counts_for_a_day_after_its_loss() {
    const DAY_MS: i64 = 86_400_000;
    let image = mirroring(1);
    let waiting = policy::mark(&image, "m", TOPIC_ID, Some(Mark::Waiting(NOW_MS)));
    let image = apply(&image, waiting.as_slice());
    let records = policy::retire(&image, "m", &[TOPIC_ID], NOW_MS + DELAY_MS);
    let image = apply(&image, &records);
    for (age_ms, recent) in [(DELAY_MS, 1), (DAY_MS - 1, 1), (DAY_MS, 0), (7 * DAY_MS, 0)] {
        assert_eq!(policy::recent(&image, "m", NOW_MS + age_ms), recent);
        let forgotten = policy::retire(&image, "m", &[], NOW_MS + age_ms);
        assert_eq!(forgotten.len(), 1 - recent);
    }
}
