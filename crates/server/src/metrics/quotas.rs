//! Metrics of client quotas, by quota key. There are no series for single clients.

use tarn_metadata::quota::QuotaType;

use super::scrape::{Metric, Scrape, counter, gauge, labels, seconds};
use crate::quotas::{Quotas, Usage};

#[rustfmt::skip]
const STORED: &[Metric<usize>] = &[
    gauge("tarn_quotas", |count| (*count).into(),
        "Stored quota values by state: enforced, or inactive for copies that are not enforced."),
];

#[rustfmt::skip]
const USAGE: &[Metric<Usage>] = &[
    counter("tarn_quota_throttled_total", |usage| usage.throttled.get().into(),
        "Requests that a quota throttled, or connections that it rejected."),
    counter("tarn_quota_throttle_seconds_total",
        |usage| seconds(usage.throttle_time_ms.get() as i64).into(),
        "Sum of the throttle times that a quota imposed."),
    gauge("tarn_quota_buckets", |usage| usage.bucket_count().into(),
        "Users, client ids or addresses whose usage is held in memory."),
];

pub(super) fn collect(scrape: &mut Scrape, quotas: &Quotas) {
    let status = quotas.status();
    let states = [("enforced", status.enforced), ("inactive", status.inactive)];
    let states = states.map(|(state, count)| (labels([("state", state)]), count));
    scrape.add(STORED, states);
    let usage = QuotaType::ALL.map(|kind| (labels([("quota", kind.key())]), quotas.usage(kind)));
    scrape.add(USAGE, usage);
}
