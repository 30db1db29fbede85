//! Turns the objects of a restore point into the tier of a new partition. Pure.

use std::collections::HashMap;

use bytes::Bytes;
use tarn_log::LogError;
use tarn_records::{BatchView, batches, crc32c};

use crate::error::ArchiveError;
use crate::manifest::{EarlyAbort, Manifest, Object, ObjectId};
use crate::outline::is_abort;

/// A tier that is being copied. Add the objects in ascending order.
#[derive(Debug)]
pub struct TierCopy {
    /// The copies so far.
    pub manifest: Manifest,
    sequence: i64,
    /// The first offset of each open transaction, by producer.
    open: HashMap<i64, i64>,
    last_base_offset: i64,
}

impl TierCopy {
    /// Begins at the log start offset. The copies get the sequence number of their manifest.
    pub fn new(manifest_id: ObjectId, start_offset: i64) -> TierCopy {
        TierCopy {
            manifest: Manifest {
                start_offset,
                ..Manifest::default()
            },
            sequence: manifest_id.sequence,
            open: HashMap::new(),
            last_base_offset: start_offset,
        }
    }

    /// Takes the batches that end in the offsets of `original` from its `bytes`. Returns the object
    /// to store, unless there are none.
    pub fn add(
        &mut self,
        original: &Object,
        bytes: &Bytes,
    ) -> Result<Option<(ObjectId, Bytes)>, ArchiveError> {
        let mut copy = Object::empty(ObjectId::new(self.sequence), original.offsets.clone());
        let mut end = 0;
        for batch in batches(bytes) {
            let batch = batch.map_err(LogError::from)?;
            if copy.offsets.contains(&batch.header.last_offset()) {
                self.add_batch(&mut copy, &batch);
                end = batch.position + batch.bytes.len();
            }
        }
        let bytes = bytes.slice(end - copy.bytes as usize..end);
        copy.crc = crc32c(&bytes);
        if copy.max_timestamp < 0 {
            copy.max_timestamp = original.max_timestamp;
        }
        let stored = (copy.bytes > 0).then_some((copy.id, bytes));
        self.manifest.current.push(copy);
        Ok(stored)
    }

    fn add_batch(&mut self, copy: &mut Object, batch: &BatchView<'_>) {
        let header = batch.header;
        if copy
            .epochs
            .last()
            .is_none_or(|(epoch, _)| *epoch != header.leader_epoch)
        {
            copy.epochs.push((header.leader_epoch, header.base_offset));
        }
        copy.bytes += batch.bytes.len() as u64;
        copy.last_batch = Some((header.base_offset, header.crc));
        copy.max_timestamp = copy.max_timestamp.max(header.max_timestamp);
        self.last_base_offset = header.base_offset;
        if !header.is_control() {
            if header.is_transactional() {
                self.open
                    .entry(header.producer_id)
                    .or_insert(header.base_offset);
            }
        } else if let Some(is_abort) = is_abort(batch)
            && let Some(first_offset) = self.open.remove(&header.producer_id)
            && is_abort
            && first_offset < copy.offsets.start
        {
            copy.early_aborts.push(EarlyAbort {
                producer_id: header.producer_id,
                first_offset,
                marker_offset: header.base_offset,
            });
        }
    }

    /// The offset from which the log must also be on disk: it needs its last batch and its open
    /// transactions there.
    pub fn local_start_offset(&self) -> i64 {
        let first = self
            .open
            .values()
            .copied()
            .fold(self.last_base_offset, i64::min);
        first.max(self.manifest.start_offset)
    }
}
