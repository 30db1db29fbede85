//! What the destination has of a partition that is salvaged.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use tarn_log::PartitionLog;
use tarn_mirror_model::task::blocking;
use tarn_records::BatchHeader;
use tarn_replica::read_log;
use tarn_wire::messages::MirrorSourceEndValue;

use super::problem::{Problem, Result};
use super::resent::{Resent, Sequences, is_idempotent};
use super::select::is_same_batch;

const READ_BYTES: u64 = 1 << 20;

/// The default is a partition that only the source has.
#[derive(Default)]
pub(super) struct Local {
    pub(super) log: Option<Arc<PartitionLog>>,
    /// The first offset that was not mirrored.
    pub(super) mirrored_end: i64,
    pub(super) mirrored_epoch: Option<i32>,
    /// The offsets that the failover has skipped.
    pub(super) gap: Range<i64>,
    /// What the failover has recorded.
    pub(super) recorded: MirrorSourceEndValue,
    /// Both clusters may have issued the producer ids below this one.
    pub(super) ambiguous_ids_end: i64,
}

/// The transactions that span an offset, except those that the destination has committed.
#[derive(Default)]
pub(super) struct Spanning {
    /// The first offset of each producer.
    pub(super) aborted: BTreeMap<i64, i64>,
    /// The producer of a prepared transaction that has not ended.
    pub(super) open: Option<i64>,
    /// Retention or compaction may have removed the only evidence of an abort.
    pub(super) is_incomplete: bool,
}

async fn headers(
    log: &Arc<PartitionLog>,
    range: Range<i64>,
    bytes: u64,
) -> Result<Vec<BatchHeader>> {
    let log = log.clone();
    let read = read_log(move || {
        let start = range.start.max(log.log_start_offset());
        if start >= range.end {
            return Ok(Vec::new());
        }
        let Some(slice) = log.read(start, bytes, range.end, true)? else {
            return Ok(Vec::new());
        };
        let bytes = slice.read()?;
        let batches = tarn_records::batches(&bytes).map_while(|batch| batch.ok());
        Ok(batches.map(|batch| batch.header).collect())
    });
    read.await.map_err(Problem::retriable)
}

impl Local {
    /// Whether the source has replaced a mirrored batch by this one.
    pub(super) async fn differs(&self, source: &BatchHeader) -> Result<bool> {
        let is_newer = |epoch| source.leader_epoch > epoch;
        if self.mirrored_epoch.is_some_and(is_newer) || source.next_offset() > self.mirrored_end {
            return Ok(true);
        }
        let Some(log) = &self.log else {
            return Ok(true);
        };
        let found = headers(log, source.base_offset..self.mirrored_end, 1).await?;
        Ok(found.first().is_some_and(|local| {
            local.record_count > 0
                && local.base_offset < source.next_offset()
                && !is_same_batch(local, source)
        }))
    }

    pub(super) async fn spanning(&self, offset: i64) -> Result<Spanning> {
        let mut spanning = Spanning::default();
        let Some(log) = &self.log else {
            return Ok(spanning);
        };
        let shared = log.clone();
        // In this order, a transaction that is aborted meanwhile is in one of the lists.
        let lists = read_log(move || {
            let open = shared.open_transactions();
            let retained = offset.max(shared.log_start_offset());
            Ok((open, shared.aborted_across(retained)?))
        });
        let (open, aborted) = lists.await.map_err(Problem::retriable)?;
        let prepared = open.iter().find(|open| open.first_offset < offset);
        spanning.open = prepared.map(|open| open.producer_id);
        for aborted in aborted {
            if aborted.first_offset < offset {
                let first_offset = aborted.first_offset;
                spanning.aborted.insert(aborted.producer_id, first_offset);
            }
        }
        let mut has_unknown_outcome = false;
        for recorded in &self.recorded.spanning_transactions {
            let id = recorded.producer_id;
            if recorded.is_prepared {
                has_unknown_outcome |= !spanning.aborted.contains_key(&id);
            } else if !recorded.is_committed && recorded.first_offset < offset {
                spanning.aborted.insert(id, recorded.first_offset);
            }
        }
        let counted = usize::try_from(self.recorded.aborted_transactions);
        let has_all = counted.is_ok_and(|count| spanning.aborted.len() >= count);
        let may_lack_markers = log.log_start_offset().max(log.compacted_to()) > offset;
        spanning.is_incomplete =
            offset > 0 && may_lack_markers && (has_unknown_outcome || !has_all);
        Ok(spanning)
    }

    /// The producers of the log from `offset` on.
    pub(super) async fn producers(&self, offset: i64) -> Producers {
        let log = self.log.clone();
        let end = log.as_ref().map_or(offset, |log| log.log_end_offset());
        let active = blocking(move || log.map(|log| log.active_producers())).await;
        let active = active.into_iter().flatten();
        let silent = active.filter(|producer| (0..offset).contains(&producer.last_offset));
        Producers {
            log: self.log.clone(),
            silent: silent.map(|producer| producer.producer_id).collect(),
            sequences: Sequences::new(offset..end, self.gap.clone()),
            ambiguous_ids_end: self.ambiguous_ids_end,
        }
    }
}

/// Reads the log only as far as a batch of the source requires.
pub(super) struct Producers {
    log: Option<Arc<PartitionLog>>,
    /// Those that are known not to have written since.
    silent: HashSet<i64>,
    sequences: Sequences,
    ambiguous_ids_end: i64,
}

impl Producers {
    pub(super) async fn resent(&mut self, header: &BatchHeader) -> Result<Resent> {
        let is_possible = is_idempotent(header) && !self.silent.contains(&header.producer_id);
        let Some(log) = self.log.as_ref().filter(|_| is_possible) else {
            return Ok(Resent::No);
        };
        loop {
            match self.sequences.judge(header) {
                Some(Resent::Yes) if header.producer_id < self.ambiguous_ids_end => {
                    return Ok(Resent::Unknown);
                }
                Some(resent) => return Ok(resent),
                None => {}
            }
            let unread = self.sequences.unread.clone();
            for header in headers(log, unread.clone(), READ_BYTES).await? {
                self.sequences.add(&header);
            }
            if self.sequences.unread.start <= unread.start {
                self.sequences.skip_to(unread.end);
            }
        }
    }
}
