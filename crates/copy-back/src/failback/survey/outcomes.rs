//! Lists the transactions that span a failover, and reads their outcomes from both logs.
//!
//! The failover records them. For one that has not, and where Kafka has lost the end of its log,
//! the aborted transactions of both clusters complete the list: outcomes differ only if one of
//! them is an abort.

use tarn_admin::brokers::{Brokers, Key, Result};

use crate::copy::batches::Batch;
use crate::copy::records::{self, Fetched};
use crate::failback::run::partition::{OtherWriter, Partition};
use crate::failback::spanning::TransactionOutcome::{Aborted, Committed, Open, Removed};
use crate::failback::spanning::{Origin, Spanning, SpanningTransaction};

/// Sets the spanning transactions of a partition, and what its checkpoint has of them. Fails while
/// one of them is open on Kafka.
pub(crate) async fn survey(
    partition: &mut Partition,
    origin: Origin,
    (tarn, kafka): (&Brokers, &Brokers),
) -> Result<()> {
    let start = partition.state.start;
    let recorded = &partition.recorded;
    let is_counted = recorded.offset == Some(start) && recorded.aborted.is_some();
    let mut spanning = match start == 0 || (is_counted && recorded.count() == 0) {
        true => Spanning::new(Vec::new(), start),
        false => read(partition, tarn, kafka).await?,
    };
    spanning.choose_origin(origin);
    spanning.count_into(&mut partition.state.kafka_only);
    partition.state.origin = Some(spanning.origin);
    partition.spanning = spanning;
    Ok(())
}

/// Drops the batches, because many partitions hold this result at the same time.
async fn transactions_at(brokers: &Brokers, key: &Key, offset: i64) -> Result<Fetched> {
    let mut fetched = records::read(brokers, key, offset, 1).await?;
    fetched.batches = Vec::new();
    Ok(fetched)
}

async fn read(partition: &mut Partition, tarn: &Brokers, kafka: &Brokers) -> Result<Spanning> {
    let start = partition.state.start;
    let (on_tarn, on_kafka) = tokio::try_join!(
        transactions_at(tarn, &partition.key, start),
        transactions_at(kafka, &partition.key, start)
    )?;
    if partition.recorded.must_wait_for(&on_kafka, start) {
        partition.other_writer = Some(OtherWriter::OpenTransaction(on_kafka.last_stable));
        partition.check_only_writer()?;
    }
    let recorded = &partition.recorded;
    let mut transactions = recorded.list(start, &on_tarn, &on_kafka);
    if on_tarn.deleted_to.is_none() {
        let stable_end = on_tarn.last_stable.min(start);
        read_on_tarn(partition, &mut transactions, stable_end, tarn).await?;
    }
    let mut spanning = Spanning::new(transactions, start);
    // A fetch lists aborted transactions only with a batch, which an open transaction withholds.
    spanning.is_provisional = on_tarn.last_stable < on_tarn.high_watermark.min(start + 1);
    let has_deleted = on_tarn.deleted_to.or(on_kafka.deleted_to).is_some();
    if recorded.offset == Some(start) && (has_deleted || partition.rules.is_compacted) {
        spanning.unlisted = recorded.count().saturating_sub(spanning.transactions.len());
    }
    let may_hide_aborts =
        on_tarn.deleted_to.is_some() || partition.rules.is_compacted || spanning.is_provisional;
    spanning.may_lack_aborts =
        may_hide_aborts && recorded.may_exceed(spanning.transactions.len(), start, &on_kafka);
    let range = spanning.range_on_kafka();
    let add = |batch: &Batch| {
        spanning.add_kafka_batch(batch);
        Ok(())
    };
    partition.scan(kafka, range, add).await?;
    Ok(spanning)
}

/// Reads the outcomes on Tarn that are not known yet.
async fn read_on_tarn(
    partition: &Partition,
    transactions: &mut [SpanningTransaction],
    stable_end: i64,
    tarn: &Brokers,
) -> Result<()> {
    let mut unknown = Vec::from_iter(transactions);
    unknown.retain(|transaction| transaction.on_tarn == Removed);
    let mut from = stable_end;
    for transaction in &mut unknown {
        from = from.min(transaction.first_offset);
        if transaction.first_offset >= stable_end {
            transaction.on_tarn = Open;
        }
    }
    let add = |batch: &Batch| {
        for transaction in &mut unknown {
            if transaction.owns(&batch.header) {
                transaction.on_tarn = if batch.is_visible { Committed } else { Aborted };
            }
        }
        Ok(())
    };
    partition.scan(tarn, from..stable_end, add).await.map(drop)
}
