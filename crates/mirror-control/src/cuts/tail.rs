//! The batches that a cut takes from a log, each with what became of its transaction. Only the log
//! knows that, so it is found out before the cut. Blocks on disk. Not here: files of cuts.

use std::collections::BTreeMap;
use std::ops::Range;

use ring::digest;
use tarn_log::PartitionLog;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_records::{BatchHeader, BatchView, ControlType, HEADER_BYTES, parse_control_record};
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;
use tokio_util::sync::CancellationToken;

use super::file::{ID_BYTES, STATUS_BYTES};

/// Bytes read at once.
const READ_BYTES: u64 = 1 << 20;

/// What a batch is; the numbers are those of ReadMirrorCut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Plain = 0,
    Committed = 1,
    Aborted = 2,
    Open = 3,
    Marker = 4,
}

/// The end of a log, from the batch that holds an offset on.
pub(super) struct Tail<'a> {
    log: &'a PartitionLog,
    offsets: Range<i64>,
    /// Transactions that did not commit: last offset and status by producer and first offset.
    uncommitted: BTreeMap<(i64, i64), (i64, Status)>,
    given_up: &'a CancellationToken,
    /// The batches are read twice, to count and to save them.
    _no_cleaning: tarn_log::CleanerPause<'a>,
}

/// What a tail holds.
pub(super) struct Summary {
    /// Without time and reason.
    pub cut: ListedCut,
    /// It has a record or a COMMIT marker, not only what a failover appends.
    pub is_worth_keeping: bool,
}

impl<'a> Tail<'a> {
    pub(super) fn of(
        log: &'a PartitionLog,
        offset: i64,
        given_up: &'a CancellationToken,
    ) -> Result<Tail<'a>, String> {
        let no_cleaning = log.pause_cleaner();
        let offsets = offset.max(log.log_start_offset())..log.log_end_offset();
        let aborted = log.aborted_with_remote(offsets.clone());
        let mut uncommitted = BTreeMap::new();
        for it in log.open_transactions() {
            uncommitted.insert((it.producer_id, it.first_offset), (i64::MAX, Status::Open));
        }
        for it in aborted.map_err(|e| e.to_string())? {
            let end = (it.last_offset, Status::Aborted);
            uncommitted.insert((it.producer_id, it.first_offset), end);
        }
        Ok(Tail {
            log,
            offsets,
            uncommitted,
            given_up,
            _no_cleaning: no_cleaning,
        })
    }

    pub(super) fn offsets(&self) -> Range<i64> {
        self.offsets.clone()
    }

    fn status(&self, header: &BatchHeader) -> Status {
        if header.is_control() {
            return Status::Marker;
        }
        if !header.is_transactional() {
            return Status::Plain;
        }
        let begun = (header.producer_id, i64::MIN)..=(header.producer_id, header.last_offset());
        match self.uncommitted.range(begun).next_back() {
            Some((_, &(last, status))) if header.base_offset <= last => status,
            _ => Status::Committed,
        }
    }

    /// Visits every batch in order. Checksums are not checked: a damaged batch is kept as it is.
    pub(super) fn each(
        &self,
        mut visit: impl FnMut(&BatchView<'_>, Status) -> Result<(), String>,
    ) -> Result<(), String> {
        let Range { start: mut at, end } = self.offsets;
        while at < end {
            if self.given_up.is_cancelled() {
                return Err("the operation was cancelled".to_owned());
            }
            let slice = self.log.read_waiting(at, READ_BYTES, end);
            let Some(slice) = slice.map_err(|e| e.to_string())? else {
                break;
            };
            let (bytes, before) = (slice.read().map_err(|e| e.to_string())?, at);
            for batch in tarn_records::batches(&bytes).map_while(Result::ok) {
                visit(&batch, self.status(&batch.header))?;
                at = batch.header.next_offset();
            }
            if at <= before {
                return Err(format!(
                    "the batch at offset {before} cannot be read; set mirror.cut.max.bytes=0 to \
                     truncate without saving"
                ));
            }
        }
        Ok(())
    }

    /// Counts the tail. Its id is a hash of the partition and of all batch headers, so every broker
    /// and every attempt gives the same batches the same id.
    pub(super) fn summary(&self, name: &MirrorPartition) -> Result<Summary, String> {
        let mut hash = digest::Context::new(&digest::SHA256);
        hash.update(&name.topic_id.0);
        hash.update(&name.partition.to_be_bytes());
        let mut cut = ListedCut {
            mirror_name: name.mirror.clone(),
            topic_name: name.topic.clone(),
            topic_id: name.topic_id,
            partition_index: name.partition,
            first_offset: self.offsets.end,
            end_offset: self.offsets.end,
            ..Default::default()
        };
        let mut has_commit = false;
        self.each(|batch, status| {
            hash.update(&batch.bytes[..HEADER_BYTES]);
            let count = i64::from(batch.header.record_count.max(0));
            let count_if = |counts: bool| if counts { count } else { 0 };
            cut.first_offset = cut.first_offset.min(batch.header.base_offset);
            cut.size_bytes += (STATUS_BYTES + batch.bytes.len()) as i64;
            cut.record_count += count_if(status != Status::Marker);
            cut.marker_count += count_if(status == Status::Marker);
            cut.aborted_count += count_if(status == Status::Aborted);
            cut.open_count += count_if(status == Status::Open);
            has_commit |= status == Status::Marker && is_commit(batch);
            Ok(())
        })?;
        cut.first_offset = cut.first_offset.max(self.log.log_start_offset());
        let hash = hash.finish();
        let digits = hash.as_ref()[..ID_BYTES].iter().map(|b| format!("{b:02x}"));
        cut.cut_id = digits.collect::<String>().into();
        Ok(Summary {
            is_worth_keeping: has_commit || cut.record_count > 0,
            cut,
        })
    }
}

fn is_commit(marker: &BatchView<'_>) -> bool {
    let records = marker.records(READ_BYTES as usize).ok();
    let control = records.and_then(|mut it| parse_control_record(&it.next()?.ok()?).ok());
    control.is_some_and(|it| it.kind == ControlType::Commit)
}
