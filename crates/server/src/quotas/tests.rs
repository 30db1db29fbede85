//! Accounting with a fake clock: every call is given its time.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tarn_metadata::quota::{USER, quota_record};

use super::*;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The entity's type and name, the quota's type and its value.
type Row = (&'static str, Option<&'static str>, QuotaType, f64);

fn image(origin: QuotaOrigin, rows: &[Row]) -> Image {
    let mut records = Vec::new();
    for &(entity_type, name, kind, value) in rows {
        let entity = vec![(entity_type.into(), name.map(Into::into))];
        let quota = (entity, kind.key().into());
        records.push(quota_record(&quota, Some(value), origin));
    }
    Image::default().apply(&records, 100, 1).unwrap().0
}

/// With Kafka's default windows: a burst of 10 s.
fn quotas(rows: &[Row]) -> Arc<Quotas> {
    let windows = Windows {
        count: 11,
        size: SECOND,
    };
    let quotas = Quotas::new(windows, windows);
    quotas.follow(&image(QuotaOrigin::Local, rows), true, false);
    Arc::new(quotas)
}

fn of_alice(kind: QuotaType, value: f64) -> Arc<Quotas> {
    quotas(&[(USER, Some("alice"), kind, value)])
}

fn open(quotas: &Arc<Quotas>, now: Instant) -> Account {
    Account::open(quotas, "alice", "app", now)
}

#[test]
fn a_producer_is_told_the_time_that_is_left_and_pays_its_debt_once() {
    let (quotas, start) = (of_alice(QuotaType::Produce, 1000.0), Instant::now());
    let produce = |bytes, now| {
        let account = open(&quotas, now);
        account.produced(bytes, now);
        account
    };
    assert_eq!(produce(10_000, start).close(start), None);
    let over = produce(3_000, start);
    assert_eq!(over.close(start), Some(start + 3 * SECOND));
    assert_eq!(over.throttle_time_ms(start), 3000);
    assert_eq!(over.throttle_time_ms(start + SECOND), 2000);
    assert_eq!(open(&quotas, start).close(start), None, "other APIs go on");
    let waited = start + 3 * SECOND;
    assert_eq!(produce(500, waited).throttle_time_ms(waited), 500);
    let usage = quotas.usage(QuotaType::Produce);
    assert_eq!(usage.throttled.get(), 1);
    assert_eq!(usage.throttle_time_ms.get(), 3000);
}

#[test]
fn consumers_that_share_a_quota_get_its_rate_and_none_starves() {
    let (quotas, start) = (of_alice(QuotaType::Fetch, 1000.0), Instant::now());
    // The first consumer's batches are larger than the whole burst.
    let mut consumers = [15_000, 1, 1].map(|batch| (start, batch, AtomicBool::new(false), 0));
    let (mut total, end) = (0, start + 3600 * SECOND);
    loop {
        let (now, batch, has_waited, served) = consumers.iter_mut().min_by_key(|c| c.0).unwrap();
        if *now >= end {
            break;
        }
        let (account, waited) = (open(&quotas, *now), has_waited.load(Ordering::Relaxed));
        if let FetchAllowance::Bytes(bytes) = account.admit_fetch(has_waited, *now) {
            assert_eq!(account.throttle_time_ms(*now), 0);
            account.fetched(bytes.max(*batch) as u64, *now);
            total += bytes.max(*batch);
            *served += 1;
        } else {
            assert!(!waited && account.throttle_time_ms(*now) > 0);
        }
        *now = account.close(*now).unwrap_or(*now) + MS;
    }
    assert!((3_590_000..3_640_000).contains(&total), "{total}");
    assert!(consumers.iter().all(|c| c.3 > 150), "{consumers:?}");
}

#[test]
fn request_time_throttles_for_at_most_a_window_and_can_be_exempt() {
    let (quotas, now) = (of_alice(QuotaType::Request, 1.0), Instant::now());
    let request = |busy, is_exempt, now| {
        let account = open(&quotas, now);
        account.add_busy(busy);
        if is_exempt {
            account.exempt_time();
        }
        account.close(now).map(|until| until - now)
    };
    assert_eq!(request(60 * SECOND, true, now), None);
    assert_eq!(request(105 * MS, false, now), None);
    assert_eq!(request(60 * SECOND, false, now), Some(500 * MS));
    assert_eq!(request(MS, true, now), None);
    assert_eq!(request(MS, false, now), Some(SECOND));
    let allowance = open(&quotas, now).admit_fetch(&AtomicBool::new(false), now);
    assert_eq!(allowance, FetchAllowance::Nothing);
    assert_eq!(request(MS, false, now + 11 * SECOND), None);
}

#[test]
fn a_rejected_connection_is_not_charged_and_addresses_do_not_share_a_default() {
    let quotas = quotas(&[
        (IP, None, QuotaType::Connection, 2.0),
        (IP, Some("::ffff:10.0.0.3"), QuotaType::Connection, 3.0),
    ]);
    assert!(!quotas.limit_requests());
    let start = Instant::now();
    let reject = |peer: &str, now| quotas.reject_connection(peer.parse().unwrap(), now);
    let accepted = |peer, now| (0..100).filter(|_| reject(peer, now).is_none()).count();
    let counts = ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|peer| accepted(peer, start));
    assert_eq!(counts, [20, 20, 30]);
    assert_eq!(reject("::ffff:10.0.0.1", start), Some(500 * MS));
    assert_eq!(accepted("10.0.0.1", start + SECOND), 2);
}

#[test]
fn copies_are_enforced_only_on_request() {
    let rows = [
        (USER, None, QuotaType::Produce, 1.0),
        (USER, None, QuotaType::Fetch, 0.0),
        (IP, Some("localhost"), QuotaType::Connection, 1.0),
    ];
    let (quotas, image) = (quotas(&[]), image(QuotaOrigin::Copied, &rows));
    quotas.follow(&image, true, false);
    assert!(!quotas.limit_requests());
    for (enforces, enforced) in [(false, 0), (true, 1), (false, 0)] {
        quotas.follow(&image, false, enforces);
        let status = quotas.status();
        assert_eq!((status.enforced, status.inactive), (enforced, 3 - enforced));
        assert_eq!(quotas.limit_requests(), enforced > 0);
    }
}

#[test]
fn extreme_rates_do_not_overflow() {
    let now = Instant::now();
    for (rate, throttle_time_ms) in [(f64::MIN_POSITIVE, i32::MAX), (f64::MAX, 0)] {
        let account = open(&of_alice(QuotaType::Mutation, rate), now);
        account.mutated(100_000, true, now);
        assert_eq!(account.throttle_time_ms(now), throttle_time_ms);
    }
}
