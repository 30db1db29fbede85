//! Metrics of the share consumers that fetch from this broker.

use tarn_share::ShareManager;

use super::scrape::{Metric, Scrape, counter, gauge};

#[rustfmt::skip]
const SHARES: &[Metric<ShareManager>] = &[
    gauge("tarn_share_sessions", |it| it.session_count().into(),
        "Number of share sessions."),
    gauge("tarn_share_partitions", |it| it.partition_count().into(),
        "Number of share partitions that this broker leads and has in memory."),
    gauge("tarn_share_locked_records", |it| it.locked_records().into(),
        "Number of records that share consumers hold."),
    counter("tarn_share_records_acquired_total", |it| (&it.stats().acquired).into(),
        "Deliveries of records to share consumers."),
    counter("tarn_share_records_accepted_total", |it| (&it.stats().accepted).into(),
        "Records that share consumers accepted."),
    counter("tarn_share_records_released_total", |it| (&it.stats().released).into(),
        "Records that share consumers released."),
    counter("tarn_share_records_rejected_total", |it| (&it.stats().rejected).into(),
        "Records that share consumers rejected."),
    counter("tarn_share_records_expired_total", |it| (&it.stats().expired).into(),
        "Records whose acquisition lock expired."),
    counter("tarn_share_records_exhausted_total", |it| (&it.stats().exhausted).into(),
        "Records that were archived at the delivery count limit."),
    counter("tarn_share_partition_errors_total", |it| (&it.stats().state_errors).into(),
        "Failed attempts to load or write the state of a share partition."),
    counter("tarn_share_partition_truncations_total", |it| (&it.stats().truncations).into(),
        "Share partitions that were moved back because their log was truncated."),
];

pub(super) fn collect(scrape: &mut Scrape, shares: &ShareManager) {
    scrape.add_one(SHARES, shares);
}
