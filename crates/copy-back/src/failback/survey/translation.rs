//! Finds the offset on Kafka for a position on Tarn, by counting the copied records that follow it.
//! Changes nothing.
//!
//! The applications are stopped during that count. The run therefore notes how many records each
//! section of its copy has, and reads only the sections in which a group is.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Brokers, Result};

use crate::copy::batches::Batch;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::partition::Partition;
use crate::failback::sections::Border;
use crate::failback::spanning::Placement;

/// An offset on Kafka, and whether it is exact. One that is not exact is too low.
type Translated = (KafkaOffset, bool);

impl Partition {
    /// The translation of each of `offsets`.
    pub(crate) async fn translate(
        &self,
        offsets: &[i64],
        tarn: &Brokers,
    ) -> Result<Vec<Translated>> {
        let first_new = match offsets.iter().any(|offset| *offset > self.state.start) {
            true => self.first_new_offset(tarn).await?,
            false => self.state.start,
        };
        let mut translated = BTreeMap::new();
        let mut inside = Vec::new();
        for &offset in BTreeSet::from_iter(offsets) {
            let read_to = self.state.next.offset.min(offset);
            if let Some(found) = self.translate_without_count(read_to, read_to > first_new) {
                translated.insert(offset, found);
            } else {
                inside.push(offset);
            }
        }
        for of_section in inside.chunk_by(|a, b| self.section_of(*a) == self.section_of(*b)) {
            translated.extend(self.translate_in_section(of_section, tarn).await?);
        }
        Ok(offsets.iter().map(|offset| translated[offset]).collect())
    }

    fn translate_without_count(&self, read_to: i64, has_read_new: bool) -> Option<Translated> {
        let state = &self.state;
        let placement = self.spanning.place(read_to, has_read_new);
        if let Placement::Shared { offset, is_exact } = placement {
            return Some((offset, is_exact));
        }
        if state.is_aligned_at(read_to) {
            return Some((KafkaOffset::shared(read_to), true));
        }
        (read_to == state.next.offset).then(|| state.translate(0))
    }

    /// The borders before and after an offset inside the copy.
    fn section_of(&self, offset: i64) -> (Border, Border) {
        let borders = &self.sections.borders;
        let (before, after) = borders.split_at(borders.partition_point(|it| it.offset <= offset));
        let first = Border {
            offset: self.spanning.first_copied().unwrap_or(self.state.start),
            records: 0,
        };
        let from = before.last().copied().filter(|border| border.records > 0);
        let to = after.first().copied();
        (
            from.unwrap_or(first),
            to.unwrap_or(Border::at_end_of(&self.state)),
        )
    }

    /// `offsets` is sorted, and not empty.
    async fn translate_in_section(
        &self,
        offsets: &[i64],
        tarn: &Brokers,
    ) -> Result<Vec<(i64, Translated)>> {
        let state = &self.state;
        let (from, to) = self.section_of(offsets[0]);
        // Only a count of the whole section shows what compaction has removed since.
        let first = match self.rules.is_compacted {
            true => from.offset,
            false => offsets[0],
        };
        let mut total = 0;
        let mut unread = vec![0; offsets.len()];
        let count = |batch: &Batch| {
            if !self.spanning.copies(&batch.header) {
                return Ok(());
            }
            let beyond = batch.count_from(to.offset)?;
            total += batch.count_from(first)? - beyond;
            for (offset, unread) in offsets.iter().zip(&mut unread) {
                *unread += batch.count_from(*offset)? - beyond;
            }
            Ok(())
        };
        let log_start = self.scan(tarn, first..to.offset, count).await?;
        let later = state.records - to.records;
        let translate = |(&offset, unread): (&i64, i64)| {
            // Records that were copied, may be at or above the offset, and are gone from Tarn.
            let may_be_superseded = unread + later > 0 || offset < log_start;
            let removed = match self.rules.is_compacted && may_be_superseded {
                true => (to.records - from.records - total).max(0),
                false => self.used_offsets(offset..log_start),
            };
            let at_most = (unread + removed).min(self.used_offsets(offset..to.offset));
            let (translated, is_exact) = state.translate((at_most + later).unsigned_abs());
            let is_count_exact = at_most == unread || unread + later >= state.records;
            (offset, (translated, is_exact && is_count_exact))
        };
        Ok(offsets.iter().zip(unread).map(translate).collect())
    }
}
