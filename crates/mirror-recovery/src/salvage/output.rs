//! Counts and saves the selected batches of a partition. Each file stands for a whole range of the
//! source's offsets, which a later run does not read again.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tarn_mirror_consistency::topics::encode;
use tarn_mirror_control::cuts::{SalvageFile, Status, Truncations};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::blocking;
use tarn_records::HEADER_BYTES;
use tarn_types::Clock;
use tarn_wire::messages::MirrorSalvageValue;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;

use super::local::Producers;
use super::problem::{Problem, Result};
use super::resent::Resent;
use super::select::Page;

/// A file ends at this size, so an interrupted run loses no more work.
const FILE_BYTES: u64 = 64 << 20;
const REASON: &str = "salvaged from the source after a failover";

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) records: i64,
    pub(super) resent: i64,
    /// The records that may have been resent.
    pub(super) unknown: i64,
    pub(super) compacted_offsets: i64,
    pub(super) bytes: u64,
}

impl Counts {
    pub(super) fn add(&mut self, other: Counts) {
        self.records = self.records.saturating_add(other.records);
        self.resent = self.resent.saturating_add(other.resent);
        self.unknown = self.unknown.saturating_add(other.unknown);
        self.compacted_offsets = self
            .compacted_offsets
            .saturating_add(other.compacted_offsets);
        self.bytes += other.bytes;
    }
}

/// Where the files of a partition go.
pub(super) struct Target {
    pub(super) truncations: Arc<Truncations>,
    pub(super) dir: PathBuf,
    pub(super) name: MirrorPartition,
    /// Identifies the failover.
    pub(super) change_offset: i64,
    pub(super) clock: Clock,
    pub(super) is_dry_run: bool,
}

/// Consecutive pages. They have no file until one has a record.
pub(super) struct Output<'a> {
    target: &'a Target,
    first_offset: i64,
    pub(super) end_offset: i64,
    counts: Counts,
    last_batch: Bytes,
    file: Option<SalvageFile>,
}

impl<'a> Output<'a> {
    pub(super) fn new(target: &'a Target, offset: i64) -> Output<'a> {
        Output {
            target,
            first_offset: offset,
            end_offset: offset,
            counts: Counts::default(),
            last_batch: Bytes::from_static(&[0; HEADER_BYTES]),
            file: None,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.counts.bytes >= FILE_BYTES
    }

    /// After an error, the earlier pages can still be finished.
    pub(super) async fn add(&mut self, page: Page, producers: &mut Producers) -> Result<()> {
        let mut counts = Counts {
            compacted_offsets: page.compacted_offsets,
            ..Counts::default()
        };
        let mut batches = Vec::new();
        for (header, bytes) in page.batches {
            // A log can start inside a batch.
            let retained = header.next_offset() - page.offsets.start;
            let records = retained.min(header.record_count.into());
            let mut status = match header.is_transactional() {
                true => Status::Committed,
                false => Status::Plain,
            };
            counts.records += records;
            match producers.resent(&header).await? {
                Resent::Yes => {
                    counts.resent += records;
                    status = Status::Resent;
                }
                Resent::Unknown => counts.unknown += records,
                Resent::No => {}
            }
            batches.push((status, bytes));
        }
        counts.bytes = SalvageFile::size_of(&batches);
        if !self.target.is_dry_run && !batches.is_empty() {
            self.write(batches).await.map_err(|reason| {
                let offset = self.end_offset;
                Problem::failed(format!("cannot save offset {offset} and above: {reason}"))
            })?;
        }
        self.counts.add(counts);
        self.end_offset = page.offsets.end;
        if let Some(header) = page.last_batch {
            self.last_batch = Bytes::copy_from_slice(&header);
        }
        Ok(())
    }

    async fn write(&mut self, batches: Vec<(Status, Bytes)>) -> std::result::Result<(), String> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => {
                let truncations = self.target.truncations.clone();
                let dir = self.target.dir.clone();
                let header = self.header()?;
                blocking(move || truncations.begin_salvage(&dir, header)).await?
            }
        };
        let (result, file) = blocking(move || (file.append(&batches), file)).await;
        self.file = Some(file);
        result
    }

    fn header(&self) -> std::result::Result<ListedCut, String> {
        let details = MirrorSalvageValue {
            change_offset: self.target.change_offset,
            resent_count: self.counts.resent,
            unknown_count: self.counts.unknown,
            compacted_offsets: self.counts.compacted_offsets,
            last_batch: self.last_batch.clone(),
            ..Default::default()
        };
        let name = &self.target.name;
        Ok(ListedCut {
            mirror_name: name.mirror.clone(),
            topic_name: name.topic.clone(),
            topic_id: name.topic_id,
            partition_index: name.partition,
            first_offset: self.first_offset,
            end_offset: self.end_offset,
            record_count: self.counts.records,
            reason: REASON.into(),
            salvage: encode(&details).map_err(|error| error.to_string())?,
            ..Default::default()
        })
    }

    pub(super) async fn finish(self) -> Result<Counts> {
        let header = self.header().map_err(Problem::failed)?;
        let now_ms = (self.target.clock)();
        if let Some(file) = self.file {
            let finish = move || match header.record_count {
                0 => Ok(()),
                _ => file.finish(header, now_ms),
            };
            blocking(finish).await.map_err(Problem::failed)?;
        }
        Ok(self.counts)
    }
}
