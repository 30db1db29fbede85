//! A copy of a compacted log gives the same table as its upstream, or knows that it may not.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tarn_records::batches;
use tarn_types::TimeMs;

use super::cleaning::Dice;
use super::*;

const RETENTION_MS: i64 = 1_000;
/// The smallest map has room for 14 keys.
const SMALL_MAP_BYTES: usize = 0;

fn config() -> LogConfig {
    LogConfig {
        compact: true,
        delete: false,
        segment_bytes: 600,
        delete_retention_ms: RETENTION_MS,
        ..LogConfig::default()
    }
}

fn open() -> (Home, Arc<PartitionLog>) {
    let home = Home::new();
    let log = home.open(&config());
    (home, log)
}

/// Opens the log as after a crash.
fn recover(home: &Home) -> Arc<PartitionLog> {
    home.open_with(&config(), false, Some(0)).unwrap()
}

fn write(log: &PartitionLog, transaction: Option<i64>, key: &str, value: Option<&str>) {
    let mut batch = BatchBuilder::new();
    if let Some(id) = transaction {
        batch = batch
            .producer(id, 0, log.log_end_offset() as i32)
            .transactional();
    }
    batch.add(NOW, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    coordinator(log, batch.build().unwrap()).unwrap();
    log.set_high_watermark(i64::MAX);
}

fn end(log: &PartitionLog, transaction: i64, commit: bool) {
    coordinator(log, marker(transaction, 0, commit, 0)).unwrap();
    log.set_high_watermark(i64::MAX);
}

fn close_segment(log: &PartitionLog) {
    (0..10).for_each(|_| write(log, None, "filler", Some("x")));
}

fn at(now_ms: i64) -> CleanOptions {
    CleanOptions {
        map_bytes: 1 << 20,
        now_ms,
        replicated_to: i64::MAX,
        tombstone_hold: None,
    }
}

fn clean(log: &PartitionLog, options: CleanOptions) {
    log.flush().unwrap();
    log.clean_with(options, &mut |_| true).unwrap();
}

fn mirror(source: &PartitionLog, copy: &Arc<PartitionLog>, now_ms: i64) {
    while let Some(slice) = source
        .read(copy.log_end_offset(), 1 << 20, i64::MAX, true)
        .unwrap()
    {
        let mut append = copy
            .mirror_append(copy.log_end_offset(), TimeMs(now_ms))
            .unwrap();
        append.set_bounds(MirrorBounds {
            offset_end: source.high_watermark(),
            ..MirrorBounds::NONE
        });
        append.push(&slice.read().unwrap()).unwrap();
        append.finish().unwrap();
    }
    copy.set_high_watermark(i64::MAX);
}

fn download(source: &PartitionLog, copy: &Arc<PartitionLog>) -> Replacement {
    let staged = copy
        .begin_replacement(copy.generation(), TimeMs(NOW))
        .unwrap();
    staged.append(&all_bytes(source)).unwrap();
    staged
}

/// Reads as a `read_committed` consumer does: a producer is aborted until its next marker.
fn table(log: &PartitionLog) -> BTreeMap<Bytes, Bytes> {
    let stable = log.last_stable_offset();
    let mut upcoming = log.aborted_transactions(0..stable).unwrap();
    let (mut table, mut aborted) = (BTreeMap::new(), HashSet::new());
    for batch in batches(&all_bytes(log)).map(Result::unwrap) {
        let h = batch.header;
        let begun = upcoming.extract_if(.., |it| it.first_offset <= h.last_offset());
        aborted.extend(begun.map(|it| it.producer_id));
        if h.is_control() {
            aborted.remove(&h.producer_id);
        } else if h.base_offset < stable && !aborted.contains(&h.producer_id) {
            for record in batch.records(1 << 20).unwrap().map(Result::unwrap) {
                match record.value {
                    Some(value) => table.insert(record.key.unwrap(), value),
                    None => table.remove(&record.key.unwrap()),
                };
            }
        }
    }
    table
}

fn has_record(log: &PartitionLog, offset: i64) -> bool {
    let bytes = all_bytes(log);
    let mut headers = batches(&bytes).map(|it| it.unwrap().header);
    headers.any(|h| h.base_offset == offset && h.record_count > 0)
}

#[test]
fn a_log_stays_suspect_under_another_policy() {
    let (home, log) = open();
    write(&log, None, "a", Some("old"));
    write(&log, None, "b", Some("old"));
    write(&log, None, "a", Some("new"));
    close_segment(&log);
    clean(&log, at(NOW));
    log.update_config(LogConfig::default());
    assert!(log.may_be_compacted() && !log.is_suspect());
    let follower_home = Home::new();
    let follower = follower_home.open(&LogConfig::default());
    follower.append_verbatim(0, &all_bytes(&log), NOW).unwrap();
    assert!(follower.is_suspect());
    log.truncate_to(2).unwrap();
    assert!(!has_record(&log, 0));
    assert_eq!(log.compaction_bound(), i64::MAX);
    log.close_clean().unwrap();
    assert!(home.open(&LogConfig::default()).is_suspect());
}

#[test]
fn an_offset_gap_is_not_taken_for_compaction() {
    let homes = [Home::new(), Home::new()];
    let [source, copy] = homes.each_ref().map(|it| it.open(&LogConfig::default()));
    write(&source, None, "a", Some("old"));
    source.set_gap_end(1_000);
    write(&source, None, "a", Some("new"));
    mirror(&source, &copy, NOW);
    assert_eq!(copy.log_end_offset(), 1_001);
    assert!(!copy.may_be_compacted());
}

#[test]
fn an_emptied_batch_is_not_taken_for_an_offset_gap() {
    let home = Home::new();
    let copy = home.open(&LogConfig::default());
    write(&copy, None, "a", Some("old"));
    let mut tombstone = BatchBuilder::new().base_offset(1);
    tombstone.add(NOW, Some(b"a"), None, &[]);
    let tombstone = tombstone.build().unwrap();
    let batch = batches(&tombstone).next().unwrap().unwrap();
    let emptied = batch.emptied().unwrap();
    copy.append_verbatim(1, &emptied, NOW).unwrap();
    assert!(copy.is_suspect());
}

#[test]
fn markers_and_tombstones_expire_in_an_idle_log_once_all_replicas_have_them() {
    let (home, log) = open();
    write(&log, Some(1), "a", Some("aborted"));
    end(&log, 1, false);
    write(&log, None, "b", None);
    write(&log, Some(1), "c", Some("committed"));
    end(&log, 1, true);
    close_segment(&log);
    let expected = table(&log);
    let left = || Vec::from_iter((0..5).filter(|it| has_record(&log, *it)));
    clean(&log, at(NOW));
    let expired = at(NOW + RETENTION_MS);
    let replica_down = CleanOptions {
        replicated_to: 0,
        ..expired
    };
    for too_early in [at(expired.now_ms - 1), replica_down] {
        assert_eq!(log.cleaning_due(too_early).unwrap(), None);
        close_segment(&log);
        clean(&log, too_early);
        assert_eq!(left(), [1, 2, 3, 4]);
    }
    assert_eq!(log.cleaning_due(expired).unwrap(), Some(0));
    clean(&log, expired);
    assert_eq!(left(), [3, 4]);
    assert_eq!(log.cleaning_due(at(i64::MAX - 1)).unwrap(), None);
    assert_eq!(log.aborted_transactions(0..5).unwrap(), []);
    assert_eq!(table(&log), expected);
    assert_eq!(table(&recover(&home)), expected);
}

#[test]
fn held_tombstones_expire_when_the_hold_has_passed_or_ended() {
    const EXTRA_MS: i64 = 5 * RETENTION_MS;
    let held = |now_ms| CleanOptions {
        tombstone_hold: Some(crate::TombstoneHold {
            from_offset: 1,
            extra_ms: EXTRA_MS,
        }),
        ..at(now_ms)
    };
    let horizon = NOW + RETENTION_MS;
    for end_of_hold in [held(horizon + EXTRA_MS), at(horizon)] {
        let (_home, log) = open();
        write(&log, None, "before", None);
        write(&log, None, "held", None);
        write(&log, Some(1), "aborted", Some("x"));
        end(&log, 1, false);
        // A producer's latest marker never expires.
        write(&log, Some(1), "committed", Some("x"));
        end(&log, 1, true);
        close_segment(&log);
        let left = || Vec::from_iter((0..4).filter(|offset| has_record(&log, *offset)));
        clean(&log, held(NOW));
        assert_eq!(log.cleaning_due(held(horizon)).unwrap(), Some(0));
        clean(&log, held(horizon));
        assert_eq!(left(), [1]);
        let too_early = held(horizon + EXTRA_MS - 1);
        assert_eq!(log.cleaning_due(too_early).unwrap(), None);
        assert_eq!(log.cleaning_due(end_of_hold).unwrap(), Some(0));
        clean(&log, end_of_hold);
        assert_eq!(left(), [0; 0]);
    }
}

#[test]
fn the_maximum_compaction_lag_reaches_the_active_segment_but_not_the_last_batch() {
    let (_home, log) = open();
    log.update_config(LogConfig {
        max_compaction_lag_ms: 50,
        min_cleanable_dirty_ppm: 1_000_000,
        ..config()
    });
    write(&log, None, "a", Some("erased"));
    let first = all_bytes(&log).len();
    write(&log, None, "a", None);
    let last = all_bytes(&log).split_off(first);
    assert_eq!(log.cleaning_due(at(NOW + 50)).unwrap(), None);
    assert!(log.cleaning_due(at(NOW + 51)).unwrap().is_some());
    clean(&log, at(NOW + 51));
    assert_eq!(all_bytes(&log), last);
}

#[test]
fn a_truncation_during_a_cleaner_run_cancels_it() {
    let (_home, log) = open();
    write(&log, None, "a", Some("old"));
    close_segment(&log);
    let (common, expected) = (log.log_end_offset(), table(&log));
    write(&log, None, "a", Some("new"));
    close_segment(&log);
    log.flush().unwrap();
    // After the keys were read, while the first segment is rewritten.
    let mut truncate = |_| {
        if log.dir().join(format!("{:020}.log.cleaned", 0)).exists() {
            log.truncate_to(common).unwrap();
        }
        true
    };
    log.clean_with(at(NOW), &mut truncate).unwrap();
    assert_eq!(
        (table(&log), log.integrity()),
        (expected, Integrity::Intact)
    );
}

fn with_small_map(now_ms: i64) -> CleanOptions {
    CleanOptions {
        map_bytes: SMALL_MAP_BYTES,
        ..at(now_ms)
    }
}

#[test]
fn a_batch_that_does_not_fit_into_the_map_changes_no_earlier_key() {
    let (_home, log) = open();
    write(&log, None, "kept", Some("old"));
    write(&log, None, "deleted", Some("old"));
    write(&log, None, "deleted", None);
    close_segment(&log);
    let (common, expected) = (log.log_end_offset(), table(&log));
    let mut batch = BatchBuilder::new();
    let others = (0..20).map(|key| key.to_string());
    for key in ["kept".into(), "deleted".into()].into_iter().chain(others) {
        batch.add(NOW, Some(key.as_bytes()), Some(b"new"), &[]);
    }
    coordinator(&log, batch.build().unwrap()).unwrap();
    close_segment(&log);
    clean(&log, with_small_map(NOW));
    assert_eq!(log.compacted_to(), common);
    log.truncate_to(common).unwrap();
    assert_eq!(log.integrity(), Integrity::Intact);
    assert_eq!(table(&log), expected);
    close_segment(&log);
    clean(&log, with_small_map(NOW + RETENTION_MS));
    assert!(!has_record(&log, 2), "the tombstone has not expired");
    assert_eq!(table(&log), expected);
}

/// `model` gets the same writes and truncations, and is never cleaned.
#[test]
fn a_truncation_of_what_the_cleaner_has_not_reached_restores_the_table() {
    let mut truncations = 0;
    for seed in 0..sized(8, 1) as u64 {
        let ((_a, log), (_b, model)) = (open(), open());
        let (mut dice, mut now) = (Dice(seed), NOW);
        for round in 0..20 {
            for _ in 0..dice.roll(12) {
                let mut batch = BatchBuilder::new();
                for _ in 0..=dice.roll(8) {
                    let (key, value) = (dice.roll(30).to_string(), dice.roll(999).to_string());
                    let value = (dice.roll(4) > 0).then_some(value.as_bytes());
                    batch.add(NOW, Some(key.as_bytes()), value, &[]);
                }
                let batch = batch.build().unwrap();
                for log in [&log, &model] {
                    coordinator(log, batch.clone()).unwrap();
                    log.set_high_watermark(i64::MAX);
                }
            }
            now += RETENTION_MS;
            clean(&log, with_small_map(now));
            let bound = log.compacted_to();
            if bound < log.log_end_offset() && dice.roll(2) == 0 {
                truncations += 1;
                log.truncate_to(bound).unwrap();
                model.truncate_to(bound).unwrap();
            }
            assert_eq!(log.integrity(), Integrity::Intact);
            assert_eq!(table(&log), table(&model), "seed {seed}, round {round}");
        }
    }
    assert!(truncations >= sized(40, 1), "{truncations}");
}

/// A transaction that replaces a value, and whose marker will be in a later segment.
fn with_open_transaction() -> (Home, Arc<PartitionLog>) {
    let (home, log) = open();
    write(&log, None, "a", Some("old"));
    write(&log, Some(1), "a", Some("new"));
    close_segment(&log);
    (home, log)
}

#[test]
fn truncating_the_marker_of_a_cleaned_transaction_needs_a_repair() {
    for (commits, has_crashed) in [(false, false), (false, true), (true, false), (true, true)] {
        let (_source_home, source) = with_open_transaction();
        let (home, mut copy) = with_open_transaction();
        let marker = copy.log_end_offset();
        end(&source, 1, !commits);
        end(&copy, 1, commits);
        clean(&copy, at(NOW));
        assert!(copy.compacted_to() <= marker);
        if has_crashed {
            copy = recover(&home);
        }
        copy.truncate_to(marker).unwrap();
        mirror(&source, &copy, NOW);
        assert_ne!(table(&copy), table(&source));
        assert_eq!(copy.integrity(), Integrity::Suspect);
        download(&source, &copy)
            .commit(Integrity::Repaired, false)
            .unwrap();
        assert_eq!(table(&copy), table(&source));
    }
}

#[test]
fn a_truncation_that_changes_no_cleaned_outcome_needs_no_repair() {
    for commits in [false, true] {
        let (_home, log) = with_open_transaction();
        let marker = log.log_end_offset();
        end(&log, 1, commits);
        clean(&log, at(NOW));
        write(&log, Some(1), "a", Some("not cleaned"));
        end(&log, 1, commits);
        log.truncate_to(marker + 2).unwrap();
        log.truncate_to(marker + 1).unwrap();
        log.truncate_keeping_outcomes(marker).unwrap();
        write(&log, Some(1), "a", Some("still open"));
        log.truncate_to(marker).unwrap();
        assert_eq!(log.integrity(), Integrity::Intact);
        end(&log, 1, commits);
        log.truncate_to(marker).unwrap();
        assert_eq!(log.integrity(), Integrity::Suspect);
    }
}

#[test]
fn an_initial_copy_is_intact_until_its_compacted_range_is_truncated() {
    let ((_a, source), (home, copy)) = (open(), open());
    write(&source, None, "kept", Some("x"));
    close_segment(&source);
    clean(&source, at(NOW));
    mirror(&source, &copy, NOW);
    let copy = recover(&home);
    assert_eq!(copy.integrity(), Integrity::Intact);
    let staged = download(&source, &copy);
    copy.truncate_to(1).unwrap();
    mirror(&source, &copy, NOW);
    let outdated = staged.commit(Integrity::Repaired, false);
    assert!(
        matches!(outdated, Err(LogError::Superseded)),
        "{outdated:?}"
    );
    assert_eq!(recover(&home).integrity(), Integrity::Suspect);
}

#[test]
fn readers_and_appends_continue_across_replacements() {
    let ((_a, source), (home, copy)) = (open(), open());
    close_segment(&source);
    mirror(&source, &copy, NOW);
    let done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        threads.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                assert!(!all_bytes(&copy).is_empty());
                std::thread::yield_now();
            }
        });
        let writer = threads.spawn(|| {
            for _ in 0..sized(10, 2) {
                clean(&source, at(NOW));
                let staged = download(&source, &copy);
                close_segment(&source);
                mirror(&source, &copy, NOW);
                staged.commit(Integrity::Repaired, false).unwrap();
                assert_eq!(all_bytes(&copy), all_bytes(&source));
            }
        });
        let outcome = writer.join();
        done.store(true, Ordering::Relaxed);
        outcome.unwrap();
    });
    assert_eq!(std::fs::read_dir(home.root()).unwrap().count(), 1);
}

#[test]
fn a_copy_has_the_table_of_its_source_or_is_suspect_and_repairable() {
    compare_copies_with_a_model(15, at);
}

#[test]
fn a_copy_has_the_table_of_its_source_if_the_keys_do_not_fit_into_the_map() {
    compare_copies_with_a_model(20, with_small_map);
}

/// `model` gets the same writes as `source` and is never cleaned.
fn compare_copies_with_a_model(keys: u64, options: fn(i64) -> CleanOptions) {
    let mut wrong_tables = 0;
    for seed in 0..sized(12, 1) as u64 {
        let ((_a, source), (_b, model), (home, mut copy)) = (open(), open(), open());
        let (mut dice, mut now) = (Dice(seed), NOW);
        for round in 0..25 {
            for _ in 0..dice.roll(25) {
                let (key, value) = (dice.roll(keys).to_string(), dice.roll(999).to_string());
                let (step, id) = (dice.roll(8), dice.roll(2) as i64);
                for log in [&source, &model] {
                    match step {
                        0 | 1 => write(log, None, &key, None),
                        2 | 3 => write(log, None, &key, Some(&value)),
                        4 | 5 => write(log, Some(id), &key, Some(&value)),
                        _ => end(log, id, step == 6),
                    }
                }
            }
            let (expected, case) = (table(&model), format!("seed {seed}, round {round}"));
            now += RETENTION_MS;
            if dice.roll(3) == 0 {
                mirror(&source, &copy, now);
                if dice.roll(2) == 0 {
                    copy = recover(&home);
                }
                if copy.integrity() == Integrity::Suspect {
                    let staged = download(&source, &copy);
                    if table(&copy) != expected {
                        wrong_tables += 1;
                        assert!(!staged.has_same_table().unwrap(), "{case}");
                    }
                    staged.commit(Integrity::Repaired, false).unwrap();
                    assert!(download(&model, &copy).has_same_table().unwrap(), "{case}");
                }
                clean(&copy, options(now));
                assert_eq!(table(&copy), expected, "{case}");
                assert_eq!(
                    copy.last_stable_offset(),
                    model.last_stable_offset(),
                    "{case}"
                );
            }
            clean(&source, options(now));
            assert_eq!(table(&source), expected, "{case}");
        }
    }
    assert!(wrong_tables >= sized(10, 0), "{wrong_tables}");
}
