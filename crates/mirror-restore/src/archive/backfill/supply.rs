//! Finds what a manifest lacks on this broker's disks, and uploads it.

use std::ops::Range;
use std::sync::Arc;

use tarn_archive::point::{Point, PointPartition};
use tarn_archive::{ArchiveError, Backfill, Manifest};
use tarn_log::{LogError, LogView};
use tarn_metadata::archive::PartitionArchive;
use tarn_mirror_model::task::blocking;

use super::needs::{Need, Records, Run};
use crate::archive::Archive;
use crate::archive::catalog::LoadedPoint;
use crate::archive::sources::{LocalSource, Unavailable};

/// The offsets of a view that meet a need.
pub(super) struct Supply {
    view: Arc<LogView>,
    offsets: Range<i64>,
}

/// One partition on this broker's disks.
#[derive(Clone)]
pub(super) struct Supplier {
    pub archive: Arc<Archive>,
    pub partition: Arc<PartitionArchive>,
    /// The manifest in which the needs were found.
    pub manifest: Arc<Manifest>,
}

impl Supplier {
    /// An error that may pass is no evidence that the disks lack the log.
    fn source(&self, time_ms: i64, log: &PointPartition) -> Result<Option<LocalSource>, LogError> {
        let loaded = LoadedPoint {
            mirror: self.partition.mirror_name.clone(),
            time_ms,
            foreign: None,
            point: Point::default(),
            since: None,
        };
        match self.archive.local_source(self.partition.key, &loaded, log) {
            Err(Unavailable::Log(LogError::Missing { .. } | LogError::Damaged { .. })) => Ok(None),
            Err(Unavailable::Log(error)) => Err(error),
            found => Ok(found.ok()),
        }
    }

    fn find_state(&self, run: &Run) -> Result<Option<Supply>, LogError> {
        for time_ms in [run.first_ms, run.last_ms] {
            if let Some(source) = self.source(time_ms, &run.log)?
                && run.is_in(&self.manifest, source.start_offset)
            {
                return Ok(Some(Supply {
                    view: Arc::new(source.view),
                    offsets: source.start_offset..run.log.high_watermark,
                }));
            }
        }
        Ok(None)
    }

    /// Looks for the end of `gap` after the deletion, and for its beginning before it, because the
    /// log may have jumped over the rest.
    fn find_deleted(
        &self,
        times: &Range<i64>,
        gap: &Range<i64>,
    ) -> Result<Option<Supply>, LogError> {
        for (time_ms, end_offset) in [(times.end, gap.end), (times.start, gap.start + 1)] {
            let log = PointPartition {
                start_offset: gap.start,
                end_offset,
                high_watermark: end_offset,
                last_epoch: -1,
                compacted_to: i64::MAX - 1,
                commits: Vec::new(),
            };
            let Some(source) = self.source(time_ms, &log)? else {
                continue;
            };
            // A replica that was offline may still have had records that its leader had truncated.
            let offsets = source.start_offset..gap.end.min(source.view.untruncated_end_offset());
            if !offsets.is_empty() {
                let view = Arc::new(source.view);
                return Ok(Some(Supply { view, offsets }));
            }
        }
        Ok(None)
    }

    /// Blocks on disk.
    pub(super) fn find(&self, need: &Need) -> Result<Option<Supply>, LogError> {
        match &need.records {
            Records::State(run) => self.find_state(run),
            Records::Deleted(gap) => self.find_deleted(&need.times, gap),
        }
    }

    /// Adds what the disks have of `needs`, until the time of `backfill` is over.
    pub(super) async fn upload(
        &self,
        needs: &[Need],
        backfill: &mut Backfill,
    ) -> Result<(), ArchiveError> {
        for need in needs {
            let supplier = self.clone();
            let wanted = need.clone();
            let Some(Supply { view, offsets }) = blocking(move || supplier.find(&wanted)).await?
            else {
                continue;
            };
            match need.records {
                Records::State(_) => {
                    backfill
                        .add_state(&view, offsets, need.times.clone())
                        .await?
                }
                Records::Deleted(_) => {
                    backfill
                        .add_deleted(&view, offsets, need.times.clone())
                        .await?
                }
            }
            if backfill.is_over() {
                break;
            }
        }
        Ok(())
    }
}
