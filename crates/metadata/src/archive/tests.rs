//! Tables of the archive's transitions, windows and encoding.

use std::time::Duration;

use tarn_types::TimeMs;
use tarn_wire::messages::{
    ConfigRecord, MirrorMembershipRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};

use super::ArchiveState::{Borrowed, Closed, Empty, Open};
use super::*;
use crate::{DesiredState, FORMAT_LATEST, FORMAT_VERSION, Image, ResourceType, feature_records};

const TOPIC: Uuid = Uuid([1; 16]);
const OTHER: Uuid = Uuid([2; 16]);
const CLOSED: ArchiveState = Closed { since_ms: 7 };

fn uploaded(state: ArchiveState, sequence: u8, tier_end: i64) -> PartitionArchive {
    let mut partition = PartitionArchive::empty(TopicIdPartition::new(TOPIC, 3));
    partition.state = state;
    partition.window_ms = 50;
    partition.contents.sequence = sequence.into();
    partition.contents.manifest_id = Uuid([sequence; 16]);
    partition.contents.oldest_removal_ms = Some(20);
    partition.tier.offsets = 10..tier_end;
    partition.tier.epochs = vec![(LeaderEpoch(4), 10)];
    partition
}

#[test]
fn each_state_allows_only_its_transitions() {
    // Whether it can commit, close, clear and lend.
    let table = [
        (Empty, 0, [true, false, false, false]),
        (Open, 0, [true, true, false, false]),
        (Open, 90, [true, true, false, true]),
        (CLOSED, 0, [true, false, true, false]),
        (CLOSED, 90, [true, false, false, true]),
        (Borrowed { origin: OTHER }, 90, [false, false, false, true]),
    ];
    for (state, tier_end, expected) in table {
        let before = uploaded(state, 1, tier_end);
        let results = [
            before.commit(&before, &uploaded(Open, 2, 90)),
            before.close(9),
            before.clear(9),
            before.lend(OTHER, 50),
        ];
        assert_eq!(results.map(|next| next.is_some()), expected, "{before:?}");
    }
}

#[test]
fn a_commit_undoes_no_change_from_during_its_upload() {
    let base = uploaded(Open, 1, 90);
    let new = uploaded(Open, 3, 100);
    let concurrent = base.commit(&base, &uploaded(Open, 2, 95));
    for current in [
        Some(base.truncate(50)),
        base.delete_topic(),
        base.close(9),
        concurrent,
    ] {
        assert_eq!(current.unwrap().commit(&base, &new), None);
    }
    assert_eq!(base.commit(&base, &base), None);
    let current = base.raise_start(40).unwrap().complete_purge(8).unwrap();
    let committed = current.commit(&base, &new).unwrap();
    assert_eq!(committed.tier.offsets, 40..100);
    assert_eq!(committed.purged_ms, 8);
}

#[test]
fn only_a_check_of_all_unverified_times_removes_any() {
    let mut base = uploaded(Open, 1, 90);
    base.unverified = 10..20;
    // What an upload adds during the check, and the times before and after the check's result.
    let table = [(0..0, 10..20, Some(12..13)), (30..40, 10..40, None)];
    for (added, before, after) in table {
        let mut new = uploaded(Open, 2, 90);
        new.unverified = added;
        let current = base.commit(&base, &new).unwrap();
        assert_eq!(current.unverified, before);
        let verified = current.verify(&base, 12..13);
        assert_eq!(verified.map(|next| next.unverified), after);
    }
    let claimed = base.claim(50).unwrap();
    assert_eq!(claimed.verify(&base, 0..0), None);
    assert_eq!(claimed.commit(&base, &uploaded(Open, 2, 90)), None);
}

#[test]
fn a_former_mirror_keeps_records_until_its_last_point_of_the_topic_expires() {
    // When the topic left, the time, the horizon, and the time of leaving to record.
    let table = [
        (i64::MAX, 1_200, Some(200), vec![Some(1_200)]),
        (500, 1_200, Some(200), vec![]),
        (500, 1_500, None, vec![None]),
    ];
    let departure = |left_ms| ArchiveChange::Departure(TOPIC, "m".into(), left_ms);
    for (left_ms, now_ms, horizon_ms, recorded) in table {
        let retention = ArchiveChange::Retention("m".into(), Retention::fixed(1_000));
        let records = [retention, departure(Some(left_ms))].map(Record::from);
        let (image, _) = Image::default().apply(&records, 9, 1).unwrap();
        assert_eq!(image.former_horizon_ms(TOPIC, now_ms), horizon_ms);
        assert_eq!(image.former_horizon_ms(OTHER, now_ms), None);
        let expected = Vec::from_iter(recorded.into_iter().map(departure));
        assert_eq!(image.departure_changes(now_ms), expected);
    }
}

#[test]
fn nothing_expires_beyond_the_limit_and_the_limit_ends_with_the_last_window() {
    const MUCH_LATER_MS: i64 = 1_000_000;
    let ended = after(&[(0, 1_000), (500, 0)]);
    let changes = [
        ArchiveChange::Retention("m".into(), ended.clone()),
        ArchiveChange::Departure(TOPIC, "m".into(), Some(500)),
        ArchiveChange::ExpiryLimit(1_200),
    ];
    let (image, _) = Image::default()
        .apply(&changes.map(Record::from), 9, 1)
        .unwrap();
    assert_eq!(image.expiry_ms(1_100), 1_100);
    assert_eq!(image.expiry_ms(MUCH_LATER_MS), 1_200);
    assert_eq!(image.archive_retention("m", MUCH_LATER_MS), Some(ended));
    assert_eq!(image.former_horizon_ms(TOPIC, MUCH_LATER_MS), Some(200));
    assert!(image.departure_changes(MUCH_LATER_MS).is_empty());

    let removal = ArchiveChange::Retention("m".into(), Retention::default());
    let (image, _) = image.apply(&[Record::from(removal)], 10, 1).unwrap();
    assert_eq!(image.expiry_limit_ms(), None);
}

#[test]
fn only_the_limit_of_the_expiry_does_not_count_as_a_change() {
    let window = |ms| ArchiveChange::Retention("m".into(), Retention::fixed(ms));
    let upload = |sequence| ArchiveChange::Partition(uploaded(Open, sequence, 20));
    let first = [window(1_000), upload(1), ArchiveChange::ExpiryLimit(1)];
    let (earlier, _) = Image::default()
        .apply(&first.map(Record::from), 9, 1)
        .unwrap();
    for (change, expected) in [
        (ArchiveChange::ExpiryLimit(2), false),
        (window(2_000), true),
        (upload(2), true),
        (ArchiveChange::Purge(TOPIC, Purge::default().erase(5)), true),
        (ArchiveChange::Departure(TOPIC, "m".into(), Some(5)), true),
    ] {
        let records = [Record::from(change)];
        let (image, _) = earlier.apply(&records, 10, 1).unwrap();
        assert_eq!(image.has_changed_since(&earlier), expected, "{records:?}");
    }
    assert!(Image::default().has_changed_since(&Image::default()));
}

const DAY_MS: i64 = 86_400_000;

/// A cluster of this format level, whose mirror `m` has this config and the topic `t`.
fn mirror_image(level: i16, retention: Option<&str>) -> Image {
    let config = |name: &str, value: &str| {
        Record::from(ConfigRecord {
            resource_type: ResourceType::MIRROR.0,
            resource_name: "m".into(),
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        })
    };
    let mut records = feature_records(FORMAT_VERSION, level);
    records.push(config("bootstrap.servers", "kafka:9092"));
    records.extend(retention.map(|value| config(RETENTION_CONFIG, value)));
    records.push(membership(Some("m")));
    Image::default().apply(&records, 9, 1).unwrap().0
}

fn membership(mirror: Option<&str>) -> Record {
    Record::from(MirrorMembershipRecord {
        topic_id: TOPIC,
        topic_name: "t".into(),
        mirror_name: mirror.map(Str::from),
        desired_state: DesiredState::Stopped.code(),
        ..Default::default()
    })
}

#[test]
fn a_mirror_has_a_window_of_one_day_unless_its_config_says_otherwise() {
    for (config, expected) in [
        (None, Some(DAY_MS)),
        (Some("0"), None),
        (Some("5"), Some(5)),
    ] {
        let image = mirror_image(FORMAT_LATEST, config);
        let found = image.archive_window("m").map(|window| window.retention_ms);
        assert_eq!(found, expected, "{config:?}");
        assert_eq!(image.removals_mirror("t").is_some(), expected.is_some());
        assert_eq!(image.archive_window("another"), None);
    }
}

#[test]
fn a_replay_has_only_the_departures_that_the_release_of_its_log_had() {
    for (level, config, is_recorded, has_departure) in [
        (FORMAT_LATEST, None, false, false),
        (FORMAT_LATEST, None, true, true),
        (FORMAT_LATEST, Some("5"), false, true),
        (FORMAT_LATEST, Some("0"), false, false),
        (DURABLE_ARCHIVE_FORMAT - 1, Some("5"), false, false),
    ] {
        let image = mirror_image(level, config);
        let retention = image.archive_retention("m", 0).filter(|_| is_recorded);
        let recorded = retention.map(|it| ArchiveChange::Retention("m".into(), it).into());
        let records = Vec::from_iter(recorded.into_iter().chain([membership(None)]));
        let (image, _) = image.apply(&records, 20, 1).unwrap();
        let found = image.former_horizon_ms(TOPIC, 0).is_some();
        assert_eq!(found, has_departure, "{level} {config:?} {is_recorded}");
    }
}

#[test]
fn the_default_window_ends_like_any_other_but_not_on_a_broker_that_lacks_the_default() {
    let default = Window::by_default(Duration::ZERO);
    let recorded = Retention::default().follow(Some(default), 0, TimeMs(0));
    assert_eq!(recorded.follow(Some(default), 7, TimeMs(7)), recorded);
    // A broker of 0.5.0 ends only a window with this time.
    assert_ne!(default.until_ms, i64::MAX);

    let disabled = recorded.follow(None, 250, TimeMs(250));
    assert_eq!(disabled, after(&[(0, DAY_MS), (250, 0)]));
    let explicit = Window::new(DAY_MS, Duration::ZERO);
    let replaced = recorded.follow(Some(explicit), 250, TimeMs(250));
    assert_eq!(replaced, after(&[(0, DAY_MS)]));
}

/// The retention after each change, given as its time and the new window.
fn after(changes: &[(i64, i64)]) -> Retention {
    let mut retention = Retention::default();
    for &(time_ms, window_ms) in changes {
        let window = (window_ms > 0).then(|| Window::new(window_ms, Duration::ZERO));
        retention = retention.follow(window, time_ms, TimeMs(time_ms));
    }
    retention
}

#[test]
fn a_point_keeps_the_longest_window_since_it_was_taken() {
    let shortened = after(&[(0, 1_000), (250, 7)]);
    let disabled = after(&[(0, 1_000), (250, 0)]);
    let extended = after(&[(0, 100), (450, 1_000)]);
    let corrected = after(&[(0, 1_000), (250, 7), (260, 1_000)]);
    // Whether points are being taken, the time, the expired points and the horizon.
    let table = [
        (&shortened, true, 1_050, vec![300], 50),
        (&shortened, true, 1_150, vec![300], 150),
        (&shortened, false, 1_150, vec![100, 300, 400], 150),
        (&shortened, true, 1_251, vec![100, 200, 300], 1_244),
        (&disabled, false, 1_050, vec![300, 400], 50),
        (&disabled, false, 1_251, vec![100, 200, 300, 400], 1_251),
        (&extended, false, 1_050, vec![], 50),
        (&corrected, false, 1_250, vec![100, 200], 250),
    ];
    for (retention, being_taken, now_ms, expired, horizon_ms) in table {
        let times = [100, 200, 300, 400].into_iter();
        let found = retention.expired_points(times, being_taken, now_ms);
        assert_eq!(found, expired, "{retention:?} at {now_ms}");
        assert_eq!(retention.horizon_ms(0, TimeMs(now_ms)), horizon_ms);
    }
    assert_eq!(shortened.horizon_ms(200, TimeMs(1_050)), 200);
    assert_eq!(shortened.horizon_ms(250, TimeMs(1_050)), 1_043);
    assert!(disabled.follow(None, 1_251, TimeMs(1_251)).is_empty());
}

#[test]
fn many_changes_take_bounded_space_and_shorten_nothing() {
    let changes = Vec::from_iter((0..100).map(|step| (step, 10_000 - 10 * step)));
    let retention = after(&changes);
    assert_eq!(retention.0.len(), 16);
    for (time_ms, window_ms) in changes {
        assert!(retention.keeps_point(time_ms..=time_ms, time_ms + window_ms));
    }
}

#[test]
fn every_change_survives_its_encoding() {
    let mut open = uploaded(Open, 1, 90);
    open.unverified = 3..8;
    let identity = Identity {
        id: OTHER,
        replaced_ms: 5,
        recovered_ms: 6,
        writer: Writer {
            generation: 7,
            id: TOPIC,
        },
    };
    let changes = [
        ArchiveChange::Identity(identity),
        ArchiveChange::Purge(TOPIC, Purge::default().erase(5).expire(9)),
        ArchiveChange::Retention("m".into(), after(&[(0, 1_000), (250, 7)])),
        ArchiveChange::Departure(TOPIC, "m".into(), Some(9)),
        ArchiveChange::Departure(TOPIC, "m".into(), None),
        ArchiveChange::Partition(open.claim(9).unwrap()),
        ArchiveChange::ExpiryLimit(9),
        ArchiveChange::Removal(open.key),
        ArchiveChange::Partition(open.lend(OTHER, 50).unwrap()),
        ArchiveChange::Partition(open.close(9).unwrap()),
        ArchiveChange::Partition(uploaded(CLOSED, 1, 0).clear(9).unwrap()),
        ArchiveChange::Partition(open),
    ];
    for change in changes {
        let Record::Archive(record) = change.clone().into() else {
            panic!("{change:?} has another record type");
        };
        assert_eq!(ArchiveChange::from(&record), change);
    }
}

/// A cluster whose topic `t` has four partitions, of which the last has a committed upload.
fn uploading_image(identity: Option<Identity>, is_tiered: bool) -> Image {
    let mut records = feature_records(FORMAT_VERSION, FORMAT_LATEST);
    records.push(Record::from(TopicRecord {
        name: "t".into(),
        topic_id: TOPIC,
        ..Default::default()
    }));
    records.extend((0..4).map(|partition_id| {
        Record::Partition(PartitionRecord {
            partition_id,
            topic_id: TOPIC,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            ..Default::default()
        })
    }));
    records.push(Record::from(ConfigRecord {
        resource_type: ResourceType::TOPIC.0,
        resource_name: "t".into(),
        name: "remote.storage.enable".into(),
        value: Some(is_tiered.to_string().into()),
        ..Default::default()
    }));
    records.extend(identity.map(|it| ArchiveChange::Identity(it).into()));
    records.push(ArchiveChange::Partition(uploaded(Open, 1, 20)).into());
    Image::default().apply(&records, 9, 1).unwrap().0
}

#[test]
fn a_deletion_marks_only_first_uploads_that_are_known_to_be_uncommitted() {
    let bucket = |recovered_ms| Identity {
        id: OTHER,
        recovered_ms,
        ..Default::default()
    };
    let delete = |topic_id| {
        Record::from(RemoveTopicRecord {
            topic_id,
            ..Default::default()
        })
    };
    let commit = || Record::from(ArchiveChange::Partition(uploaded(Open, 2, 30)));
    for (identity, is_tiered, mut decision, marked) in [
        (Some(bucket(0)), true, vec![delete(TOPIC)], 3),
        (Some(bucket(0)), true, vec![delete(OTHER)], 0),
        (Some(bucket(0)), true, vec![commit(), delete(TOPIC)], 0),
        (Some(bucket(0)), false, vec![delete(TOPIC)], 0),
        (Some(bucket(5)), true, vec![delete(TOPIC)], 0),
        (None, true, vec![delete(TOPIC)], 0),
    ] {
        let image = uploading_image(identity, is_tiered);
        let marks = image.abandon_first_uploads(&decision, 77);
        assert_eq!(marks.len(), marked, "{identity:?} {decision:?}");
        if marked > 0 {
            decision.extend(marks);
            let image = image.apply(&decision, 20, 1).unwrap().0;
            let key = |index| TopicIdPartition::new(TOPIC, index);
            assert!((0..3).all(|it| image.lacks_upload(key(it))) && !image.lacks_upload(key(3)));
            assert_eq!(image.archive(key(0)).unwrap().contents.sequence, 77);
        }
    }
}
