//! Gaps in the source's internal topics.

use tarn_records::BatchBuilder;

use super::*;

/// Has a live follower read a response whose records begin after its position.
fn read_after_gap(has_state: bool, records: Vec<u8>) -> Result<Follower, Broken> {
    let position = Some(Position {
        offset: 0,
        time_ms: 0,
        is_at_end: false,
        is_loaded: true,
    });
    let mut follower = Follower::new(true);
    follower.positions = [vec![position], vec![position; usize::from(has_state)]];
    follower.is_live = true;
    let fetched = Fetched {
        topic: Internal::Offsets.name(),
        partition: 0,
        code: ErrorCode::NONE,
        high_watermark: 4,
        records: records.into(),
    };
    follower.take(Internal::Offsets, &fetched, 0, &mut Progress::default())?;
    Ok(follower)
}

#[test]
fn gaps_are_tolerated_only_without_a_transaction_log() {
    let batch = || {
        let mut builder = BatchBuilder::new().base_offset(3);
        builder.add(0, None, None, &[]).build().unwrap()
    };
    let gap = Broken::Gap(Internal::Offsets);
    assert_eq!(read_after_gap(true, batch()).err(), Some(gap));
    let is_at_end = |has_state, records| {
        let follower = read_after_gap(has_state, records).unwrap();
        follower.is_at_end(Internal::Offsets)
    };
    assert!(is_at_end(false, batch()) && is_at_end(false, Vec::new()));
    assert!(!is_at_end(true, Vec::new()));
}
