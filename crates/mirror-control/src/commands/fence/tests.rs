//! What other decisions do to a late fence.

use tarn_metadata::FORMAT_VERSION;
use tarn_mirror_model::failback::FailbackAction;
use tarn_wire::Uuid;
use tarn_wire::messages::{FeatureLevelRecord, TopicRecord};

use super::Fence::{Kept, Pending, Released, Setting};
use super::*;
use crate::commands::failback::FailbackStep;
use crate::commands::promotion::PromoteTopics;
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

fn failed_over(feature_level: i16, fence: Option<Fence>) -> Image {
    let format = FeatureLevelRecord {
        name: FORMAT_VERSION.into(),
        feature_level,
        ..Default::default()
    };
    let topic = TopicRecord {
        name: "t".into(),
        topic_id: TOPIC_ID,
        ..Default::default()
    };
    let records = [
        Record::FeatureLevel(format),
        config_record("m", SOURCE_CLUSTER_ID, Some("source")),
        config_record("other", SOURCE_CLUSTER_ID, Some("elsewhere")),
        topic.into(),
        desire("m", DesiredState::Stopped),
        fence_record("m", "t", fence),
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
        may_alter: true,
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
        let image = failed_over(PARTIAL_FAILURE_FORMAT, Some(stored));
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
fn a_request_needs_the_format_and_a_failover_that_still_stands() {
    let topic = Str::from("t");
    let image = failed_over(PARTIAL_FAILURE_FORMAT, None);
    assert!(request(&image, "m", &topic).is_some());
    let forget_source = config_record("m", SOURCE_CLUSTER_ID, Some(""));
    for (image, reason) in [
        (failed_over(4, None), NoFence::NotFinalized),
        (apply(&image, begin_failback(&image)), NoFence::Failback),
        (apply(&image, add_again(&image)), NoFence::NotFailedOver),
        (apply(&image, [forget_source]), NoFence::UnknownSource),
    ] {
        assert_eq!(check(&image, "m", &topic), Err(reason));
        assert!(request(&image, "m", &topic).is_none());
    }
}
