//! Metrics of this broker's share coordinator.

use std::sync::atomic::Ordering::Relaxed;

use tarn_share_state::ShareStateStats;

use super::scrape::{Metric, Scrape, counter, gauge};

#[rustfmt::skip]
const SHARE_STATE: &[Metric<ShareStateStats>] = &[
    gauge("tarn_share_state_partitions", |it| it.partitions.load(Relaxed).into(),
        "Number of share partitions whose state this broker coordinates."),
    counter("tarn_share_state_writes_total", |it| (&it.writes).into(),
        "Changes of share partition state that this broker stored."),
    counter("tarn_share_state_fenced_total", |it| (&it.fenced).into(),
        "Share state operations that were rejected because of an old leader or state epoch."),
    counter("tarn_share_state_pruned_records_total", |it| (&it.pruned).into(),
        "Redundant records deleted from the share state topic."),
    counter("tarn_share_state_retries_total", |it| (&it.retries).into(),
        "Requests to a share coordinator that this broker had to send again."),
];

pub(super) fn collect(scrape: &mut Scrape, stats: &ShareStateStats) {
    scrape.add_one(SHARE_STATE, stats);
}
