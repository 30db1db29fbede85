//! The rules of the plan, one by one.

use super::*;

/// Offsets 10 to 100 can be read, in epochs 2 to 5; 20 more are in the log.
fn log() -> MirrorBounds {
    MirrorBounds {
        log_start_offset: 10,
        high_watermark: 100,
        log_end_offset: 120,
        first_epoch: 2,
        last_epoch: 5,
        ..Default::default()
    }
}

fn source(offset: i64, leader_epoch: i32) -> GroupOffset {
    GroupOffset {
        offset,
        leader_epoch,
        metadata: Default::default(),
    }
}

fn here(offset: i64, source_offset: i64, mirrored: bool) -> StoredOffset {
    StoredOffset {
        offset,
        source_offset,
        mirrored,
        ..Default::default()
    }
}

fn synced(there: Option<i64>, here: &StoredOffset) -> Option<i64> {
    let there = there.map(|offset| source(offset, -1));
    sync(there.as_ref(), Some(here), &log()).map(|new| new.offset)
}

#[test]
fn offset_and_epoch_lie_within_the_log() {
    for (there, expected) in [
        ((50, 3), (50, 3)),
        ((50, -1), (50, -1)),
        ((50, 9), (50, 5)),
        ((5, 1), (10, 2)),
        ((200, 9), (100, 5)),
        ((200, -1), (100, 5)),
        ((200, 3), (100, 3)),
    ] {
        let new = sync(Some(&source(there.0, there.1)), None, &log()).unwrap();
        assert_eq!((new.offset, new.leader_epoch), expected, "{there:?}");
        assert_eq!((new.source_offset, new.expected_offset), (there.0, -1));
    }
}

#[test]
fn an_offset_goes_back_only_with_the_source_or_with_the_log() {
    assert_eq!(synced(Some(50), &here(80, -1, false)), Some(80));
    assert_eq!(synced(Some(50), &here(80, 50, false)), None);
    assert_eq!(synced(Some(49), &here(80, 50, false)), Some(49));
    assert_eq!(synced(Some(90), &here(80, 50, false)), Some(90));
    assert_eq!(synced(Some(110), &here(110, 110, true)), None);
    assert_eq!(synced(None, &here(130, 130, true)), Some(100));
}

#[test]
fn only_a_new_commit_at_the_source_replaces_a_higher_commit_of_a_client() {
    for (at_source, stored, expected) in [
        (60, here(80, 50, false), Some((60, true))),
        (80, here(80, 50, false), Some((80, true))),
        (110, here(115, 50, false), Some((100, true))),
        (50, here(80, 50, false), None),
        // The first sync cannot tell which commit is the later one.
        (60, here(80, -1, false), Some((80, false))),
        // The sync has raised this offset to an earlier log start.
        (60, here(80, 50, true), Some((80, true))),
    ] {
        let (at_source, log) = (
            source(at_source, -1),
            MirrorBounds {
                mirroring: true,
                ..log()
            },
        );
        let regular = sync(Some(&at_source), Some(&stored), &log);
        let last = last_sync(Some(&at_source), Some(&stored), &log, false);
        for written in [regular, last] {
            let found = written.map(|new| (new.offset, new.mirrored));
            assert_eq!(found, expected, "{at_source:?} {stored:?}");
        }
    }
}

#[test]
fn a_reset_at_the_source_is_not_hidden_by_a_group_in_use() {
    for (at_source, is_reported) in [(110, true), (100, false), (20, false)] {
        let written = report(&source(at_source, -1), &here(150, 100, false));
        assert_eq!(written.is_some(), is_reported, "{at_source}");
    }
}

#[test]
fn what_was_held_back_rises_without_the_source() {
    assert_eq!(synced(None, &here(20, 70, true)), Some(70));
    assert_eq!(synced(None, &here(20, 200, true)), Some(100));
    assert_eq!(synced(None, &here(20, 70, false)), None);
}

#[test]
fn a_late_final_sync_leaves_commits_of_clients_alone() {
    let last = |here, mirroring, is_late| {
        let log = MirrorBounds { mirroring, ..log() };
        last_sync(Some(&source(90, -1)), Some(&here), &log, is_late).map(|new| new.offset)
    };
    assert_eq!(last(here(20, 70, false), true, false), Some(90));
    assert_eq!(last(here(20, 70, false), true, true), None);
    assert_eq!(last(here(20, 70, true), true, true), Some(90));
    assert_eq!(last(here(20, 70, true), false, false), Some(70));
}

#[test]
fn a_preparation_ends_what_points_into_another_history() {
    let after = |here| truncate(&here, &log()).map(|new| (new.offset, new.source_offset));
    assert_eq!(after(here(150, -1, false)), Some((120, -1)));
    assert_eq!(after(here(60, 90, true)), Some((60, 60)));
    assert_eq!(after(here(120, 120, true)), None);
}

#[test]
fn a_start_offset_follows_the_source_but_not_a_low_high_watermark_or_after_the_failover() {
    let written = |there, stored, is_late| {
        let rule = |here: Option<&StoredOffset>| {
            let log = MirrorBounds {
                mirroring: true,
                ..log()
            };
            last_sync(Some(&source(there, -1)), here, &log, is_late)
        };
        share(Some(&here(stored, -1, false)), rule).map(|it| it.offset)
    };
    assert_eq!(written(20, 50, false), Some(20));
    assert_eq!(written(130, 50, false), Some(100));
    assert_eq!(written(50, 50, false), None);
    assert_eq!(written(130, 110, false), None);
    assert_eq!(written(20, 50, true), None);
}

fn with_metadata(stored: StoredOffset) -> StoredOffset {
    StoredOffset {
        metadata: "stored".into(),
        ..stored
    }
}

/// The offset and the metadata that a consumer gets after a write.
fn fetched(written: Option<WrittenOffset>) -> (i64, Str) {
    let written = written.unwrap();
    let stored = StoredOffset {
        metadata: written.metadata,
        ..here(written.offset, written.source_offset, written.mirrored)
    };
    (stored.offset, own_metadata(&stored))
}

#[test]
fn a_sync_shows_metadata_only_with_its_own_offset() {
    for (at_source, stored, offset, metadata) in [
        (Some(50), None, 50, "source"),
        (Some(200), None, 100, ""),
        (Some(5), None, 10, ""),
        (None, Some(here(20, 70, true)), 70, "stored"),
        (None, Some(here(20, 200, true)), 100, ""),
        (Some(50), Some(here(80, -1, false)), 80, "stored"),
        (Some(110), Some(here(110, 105, true)), 110, "source"),
    ] {
        let at_source = at_source.map(|offset| GroupOffset {
            metadata: "source".into(),
            ..source(offset, -1)
        });
        let stored = stored.map(with_metadata);
        let written = sync(at_source.as_ref(), stored.as_ref(), &log());
        assert_eq!(fetched(written), (offset, metadata.into()), "{stored:?}");
    }
}

#[test]
fn a_truncation_drops_the_metadata_of_the_offsets_that_it_removes() {
    for (stored, offset, metadata) in [
        (here(130, 130, true), 120, ""),
        (here(130, -1, false), 120, ""),
        (here(50, 130, true), 50, ""),
        (here(50, 130, false), 50, "stored"),
    ] {
        let stored = with_metadata(stored);
        for rule in [truncate, supersede] {
            let written = rule(&stored, &log());
            assert_eq!(fetched(written), (offset, metadata.into()), "{stored:?}");
        }
    }
}
