//! Metrics of the transactions that this broker coordinates.

use std::sync::atomic::Ordering::Relaxed;

use tarn_transaction::TransactionStats;

use super::scrape::{Metric, Scrape, counter, gauge};

#[rustfmt::skip]
const TRANSACTIONS: &[Metric<TransactionStats>] = &[
    gauge("tarn_transactional_ids", |it| it.ids.load(Relaxed).into(),
        "Number of transactional ids that this broker coordinates."),
    gauge("tarn_transactions_open", |it| it.ongoing.load(Relaxed).into(),
        "Number of open transactions."),
    gauge("tarn_transactions_completing", |it| it.prepared.load(Relaxed).into(),
        "Number of committed or aborted transactions whose markers are not all written."),
    counter("tarn_transactions_committed_total", |it| (&it.committed).into(),
        "Committed transactions."),
    counter("tarn_transactions_aborted_total", |it| (&it.aborted).into(),
        "Aborted transactions, including those that timed out."),
    counter("tarn_transactions_timed_out_total", |it| (&it.timed_out).into(),
        "Transactions that the coordinator aborted because they timed out."),
    counter("tarn_transaction_marker_retries_total", |it| (&it.marker_retries).into(),
        "Transaction markers that had to be sent again."),
];

pub(super) fn collect(scrape: &mut Scrape, stats: &TransactionStats) {
    scrape.add_one(TRANSACTIONS, stats);
}
