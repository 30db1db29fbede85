//! What other decisions do to a late fence, and to the stored denial of a fence.

use tarn_mirror_model::failback::FailbackAction;
use tarn_wire::Uuid;
use tarn_wire::messages::{RemoveTopicRecord, TopicRecord};

use super::Fence::{Kept, Pending, Released, Setting};
use super::*;
use crate::commands::failback::FailbackStep;
use crate::commands::promotion::{PromoteTopics, forget};
use crate::commands::{members, rejoin};

const TOPIC_ID: Uuid = Uuid([9; 16]);

fn apply(image: &Image, records: impl IntoIterator<Item = Record>) -> Image {
    let records = Vec::from_iter(records);
    let offset = image.offset() + records.len() as i64;
    image.apply(&records, offset, 1).unwrap().0
}

fn desire(mirror: &str, desired: DesiredState) -> Record {
    members::desire(&"t".into(), TOPIC_ID, &mirror.into(), desired, TOPIC_ID)
}

fn failed_over(fence: Option<Fence>) -> Image {
    let topic = TopicRecord {
        name: "t".into(),
        topic_id: TOPIC_ID,
        ..Default::default()
    };
    let records = [
        config_record("m", SOURCE_CLUSTER_ID, Some("source")),
        config_record("other", SOURCE_CLUSTER_ID, Some("elsewhere")),
        topic.into(),
        desire("m", DesiredState::Stopped),
        record("m", "t", fence, None),
    ];
    apply(&Image::default(), records)
}

fn conclude(image: &Image, from: Fence, to: Fence) -> Option<Record> {
    let topic = "t".into();
    FenceChange { topic, from, to }.decide(image, "m")
}

fn begin_failback(image: &Image) -> Vec<Record> {
    let step = FailbackStep {
        mirror: "m".into(),
        action: FailbackAction::Begin,
        run: Uuid([1; 16]),
        topics: ["t".into()].into(),
        planned_at_offset: image.offset(),
        keep_offsets: None,
        options: 0,
        differences: 0,
        now_ms: 1,
    };
    step.decide(image).unwrap()
}

fn unfence(image: &Image) -> Vec<Record> {
    let run = PromoteTopics {
        mirror: "m".into(),
        id: Uuid::ZERO,
        topics: BTreeSet::new(),
        lease_ms: 0,
    };
    run.lift(image).unwrap()
}

fn add_again(image: &Image) -> Vec<Record> {
    let mut records = rejoin::records(image, "m", &["t".into()]);
    records.push(desire("m", DesiredState::Mirroring));
    records
}

#[test]
fn a_withdrawn_fence_is_never_set_and_is_lifted_if_it_may_exist() {
    for (stored, expected) in [(Pending, None), (Setting, Some(Released))] {
        let image = failed_over(Some(stored));
        assert!(conclude(&image, stored, Kept).is_some());
        for withdraw in [begin_failback, unfence, add_again] {
            let image = apply(&image, withdraw(&image));
            assert_eq!(Fence::of(&image, "m", "t"), expected);
            assert!(conclude(&image, stored, Setting).is_none());
            assert!(conclude(&image, stored, Kept).is_none());
        }
        let image = apply(&image, [desire("other", DesiredState::Mirroring)]);
        let image = apply(&image, conclude(&image, stored, Setting));
        assert_eq!(Fence::of(&image, "m", "t"), expected);
    }
}

#[test]
fn a_request_needs_a_failover_that_still_stands() {
    let topic = Str::from("t");
    let image = failed_over(None);
    assert!(request(&image, "m", &topic).is_some());
    let forget_source = config_record("m", SOURCE_CLUSTER_ID, Some(""));
    for (image, reason) in [
        (apply(&image, begin_failback(&image)), NoFence::Failback),
        (apply(&image, add_again(&image)), NoFence::NotFailedOver),
        (apply(&image, [forget_source]), NoFence::UnknownSource),
    ] {
        assert_eq!(check(&image, "m", &topic), Err(reason));
        assert!(request(&image, "m", &topic).is_none());
    }
}

fn with_denial(image: &Image, fence: Fence, denial: Denial) -> Image {
    let denials = [(Str::from("t"), Some(denial))];
    apply(image, denial_records(image, "m", fence, &denials))
}

#[test]
fn a_denial_is_stored_only_for_an_unchanged_fence() {
    for (expected_fence, expected) in [(Kept, Some(Denial::Own)), (Setting, None)] {
        let image = failed_over(Some(Kept));
        let denials = [(Str::from("t"), Some(Denial::Own))];
        let records = denial_records(&image, "m", expected_fence, &denials);
        assert_eq!(records.len(), usize::from(expected.is_some()));
        let image = apply(&image, records);
        assert_eq!(stored_denial(&image, "m", "t"), expected);
        assert_eq!(Fence::of(&image, "m", "t"), Some(Kept));
    }
}

#[test]
fn an_own_denial_is_remembered_until_its_fence_is_forgotten() {
    let topics = BTreeSet::from([Str::from("t")]);
    let kept = failed_over(Some(Kept));
    assert!(!is_in_force(&kept, "m", "t"));
    let kept = with_denial(&kept, Kept, Denial::Own);
    assert!(is_in_force(&kept, "m", "t"));
    for release in [unfence, add_again] {
        let released = apply(&kept, release(&kept));
        assert_eq!(stored_denial(&released, "m", "t"), Some(Denial::Own));
        let lifted = with_denial(&released, Released, Denial::Vanished);
        assert_eq!(own_denials(&lifted, "m"), topics);
        let forgotten = apply(&lifted, forget(&lifted, "m", &topics));
        assert!(own_denials(&forgotten, "m").is_empty());
    }
    let second = config_record("second", SOURCE_CLUSTER_ID, Some("source"));
    let image = apply(&kept, [second]);
    assert_eq!(own_denials(&image, "second"), topics);
    assert!(own_denials(&image, "other").is_empty());
}

#[test]
fn a_vanished_fence_is_set_again_only_on_request() {
    let kept = failed_over(Some(Kept));
    let vanished = with_denial(&kept, Kept, Denial::Vanished);
    assert_eq!(Fence::of(&vanished, "m", "t"), Some(Kept));
    assert!(!is_in_force(&vanished, "m", "t"));
    assert!(own_denials(&vanished, "m").is_empty());
    let requested = apply(&vanished, request(&vanished, "m", &"t".into()));
    assert_eq!(Fence::of(&requested, "m", "t"), Some(Setting));
    assert_eq!(stored_denial(&requested, "m", "t"), None);
}

#[test]
fn a_fence_is_left_over_only_if_it_was_released_or_its_topic_is_gone() {
    for (fence, with_topic, without_topic) in [
        (Kept, false, true),
        (Released, true, true),
        (Pending, false, false),
    ] {
        let image = failed_over(Some(fence));
        assert_eq!(is_left_over(&image, "m", "t"), with_topic, "{fence:?}");
        let removal = RemoveTopicRecord {
            topic_id: image.topic("t").unwrap().id,
            ..Default::default()
        };
        let image = apply(&image, [Record::from(removal)]);
        assert_eq!(is_left_over(&image, "m", "t"), without_topic, "{fence:?}");
    }
}
