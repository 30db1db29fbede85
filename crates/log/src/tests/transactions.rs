//! Scans for transactions.

use super::*;

/// Producer, records, marker and whether it commits.
type Row = (i64, Option<std::ops::Range<i64>>, Option<(i64, bool)>);

fn rows(scan: &TransactionScan) -> Vec<Row> {
    let row = |it: &ScannedTransaction| {
        let marker = it.marker.map(|it| (it.offset, it.committed));
        (it.producer_id, it.records.clone(), marker)
    };
    scan.transactions.iter().map(row).collect()
}

#[test]
fn a_scan_lists_transactions_across_segments_and_reports_missing_records() {
    let home = Home::new();
    let config = LogConfig {
        segment_bytes: 200,
        ..LogConfig::default()
    };
    let log = home.open(&config);
    client(&log, batch(0, 0, 2, 10)).unwrap();
    assert_eq!(log.transactional_end(), 0);
    client(&log, idempotent(1, 0, 0, 2, true)).unwrap();
    client(&log, idempotent(2, 0, 0, 1, true)).unwrap();
    client(&log, idempotent(1, 0, 2, 1, true)).unwrap();
    coordinator(&log, marker(2, 0, false, 0)).unwrap();
    coordinator(&log, marker(1, 0, true, 0)).unwrap();
    client(&log, idempotent(2, 0, 1, 1, true)).unwrap();
    client(&log, batch(0, 0, 3, 10)).unwrap();
    assert!(log.segment_count() > 2 && log.transactional_end() == 9);

    let scan = log.scan_transactions(0..12, 10).unwrap();
    let aborted = (2, Some(4..5), Some((6, false)));
    let expected = [
        aborted.clone(),
        (1, Some(2..6), Some((7, true))),
        (2, Some(8..9), None),
    ];
    assert_eq!(
        (rows(&scan), scan.next_offset, scan.has_gap),
        (expected.into(), 12, false)
    );
    let scan = log.scan_transactions(0..12, 1).unwrap();
    assert_eq!(
        (rows(&scan), scan.next_offset),
        (vec![aborted, (1, Some(2..6), None)], 7)
    );
    let scan = log.scan_transactions(7..8, 1).unwrap();
    assert_eq!(rows(&scan), [(1, None, Some((7, true)))]);

    log.set_high_watermark(12);
    log.advance_log_start(11).unwrap();
    assert!(log.scan_transactions(8..12, 10).unwrap().has_gap);
    assert!(!log.scan_transactions(9..12, 10).unwrap().has_gap);
    log.truncate_fully_and_start_at(20).unwrap();
    assert!(log.scan_transactions(12..20, 10).unwrap().has_gap);
}

#[test]
fn regular_scans_find_what_a_scan_of_the_segments_finds() {
    let home = Home::new();
    let (log, mut from) = (home.open(&LogConfig::default()), 0);
    let mut random = fastrand::Rng::with_seed(1);
    let mut below = |limit: u32| random.u32(..limit);
    for round in 0..300 {
        for _ in 0..below(if round % 50 == 49 { 900 } else { 8 }) {
            let (producer, end) = (i64::from(below(3)), log.log_end_offset());
            let mut bytes = match below(3) {
                0 => batch(0, 0, 2, 10),
                1 => idempotent(producer, 0, 0, 2, true),
                _ => marker(producer, 0, below(2) == 0, 0),
            };
            let base = end + i64::from(below(40) == 0);
            tarn_records::patch_base_offset_and_leader_epoch(&mut bytes, base, 0).unwrap();
            log.append_verbatim(end, &bytes, NOW).unwrap();
        }
        if below(10) == 0 {
            from = from.min(log.truncate_to(log.log_end_offset() - 3).unwrap());
        }
        let (range, markers_max) = (from..log.log_end_offset(), [2, 999][below(2) as usize]);
        let regular = log.scan_transactions(range, markers_max).unwrap();
        let passed = from..regular.next_offset.min(log.transactional_end());
        let read = log.walk_transactions(passed, 999).unwrap();
        assert_eq!(regular.transactions, read.transactions, "round {round}");
        assert_eq!(regular.has_gap, read.has_gap, "round {round}");
        from = regular.next_offset;
    }
}
