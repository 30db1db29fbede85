//! Samples in any order, and stored periods with any corruption.

use proptest::collection::vec;
use proptest::prelude::*;
use tarn_wire::encode_body;

use super::Coverage::{Complete, NoTopics, Partial};
use super::*;

const TARGET_MS: i64 = 1_000;

fn sample(number: i64, coverage: Coverage, rpo_ms: Option<i64>) -> Sample {
    Sample {
        time_ms: number * SAMPLE_MS,
        coverage,
        rpo_ms,
        target_ms: TARGET_MS,
        causes: Causes::default(),
        copied: Some(Copied::default()),
    }
}

fn samples() -> impl Strategy<Value = Vec<Sample>> {
    let coverage = proptest::sample::select(vec![NoTopics, Partial, Complete]);
    let one = (1..=6_i64, coverage, 0..1_200_i64).prop_map(|(number, coverage, rpo_ms)| {
        sample(number, coverage, (coverage != NoTopics).then_some(rpo_ms))
    });
    vec(one, 0..20)
}

fn minute_of(samples: &[Sample]) -> StoredPeriod {
    let mut period = Period::new(0);
    samples.iter().for_each(|sample| period.add(sample));
    StoredPeriod {
        created_ms: Some(1),
        period,
    }
}

fn encode(stored: &StoredPeriod) -> Bytes {
    encode_body(&stored.to_wire(), 0)
        .unwrap()
        .to_bytes()
        .unwrap()
}

#[test]
fn only_a_sample_of_all_partitions_meets_the_target() {
    use Cause::{FetchesFailing, LeaderUnavailable, SourceUnreachable};
    // The samples that count as met, missed and inactive, and whether there is an outage.
    for (coverage, rpo_ms, cause, counts, is_outage) in [
        (Complete, Some(TARGET_MS), None, [1, 0, 0], false),
        (Complete, Some(TARGET_MS + 1), None, [0, 1, 0], true),
        (Complete, Some(5), Some(FetchesFailing), [1, 0, 0], false),
        (Complete, Some(5), Some(SourceUnreachable), [1, 0, 0], true),
        (Partial, Some(0), None, [0, 0, 0], false),
        (Partial, None, Some(LeaderUnavailable), [0, 0, 0], true),
        (Partial, Some(TARGET_MS + 1), None, [0, 1, 0], true),
        (NoTopics, None, None, [0, 0, 1], false),
    ] {
        let mut sample = sample(1, coverage, rpo_ms);
        if let Some(cause) = cause {
            sample.causes.insert(cause);
        }
        let period = minute_of(&[sample]).period;
        let found = [period.met_ms, period.missed_ms, period.inactive_ms];
        assert_eq!(found.map(|ms| ms / SAMPLE_MS), counts, "{sample:?}");
        assert_eq!(period.outage.is_some(), is_outage, "{sample:?}");
    }
}

proptest! {
    #[test]
    fn the_worst_sample_survives_and_no_time_counts_twice(samples in samples()) {
        let stored = minute_of(&samples);
        let worst_ms = samples.iter().filter_map(|sample| sample.rpo_ms).max();
        prop_assert_eq!(stored.period.worst_rpo_ms, worst_ms);
        prop_assert_eq!(stored.period.missed_ms > 0, worst_ms > Some(TARGET_MS));
        prop_assert_eq!(StoredPeriod::decode(encode(&stored), MINUTE_MS), Some(stored));
    }

    #[test]
    fn a_corrupt_period_is_rejected_or_usable(
        samples in samples(),
        changes in vec(any::<(usize, u8)>(), 1..4),
        length in 0..1_000_usize,
    ) {
        let mut bytes = encode(&minute_of(&samples)).to_vec();
        for (position, byte) in changes {
            let position = position % bytes.len();
            bytes[position] = byte;
        }
        bytes.truncate(length);
        if let Some(mut stored) = StoredPeriod::decode(bytes.into(), MINUTE_MS) {
            let first = stored.period.start_ms / SAMPLE_MS + 1;
            stored.period.add(&sample(first, Complete, Some(i64::MAX)));
            prop_assert!(stored.period.known_ms() <= MINUTE_MS);
        }
    }
}
