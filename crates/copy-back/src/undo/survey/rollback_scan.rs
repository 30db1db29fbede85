//! Reads what the decisions of a rollback need from one partition of the target. Changes nothing.

use std::ops::Range;
use std::slice;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_client::Bound;
use tarn_records::Record;
use tarn_types::TimeMs;

use crate::copy::records;
use crate::undo::producer::is_undo;
use crate::undo::reader::{Deleted, Reader, visit_records};
use crate::undo::rollback_rule::{Cut, Produced, RollbackRule};
use crate::undo::survey::time_window::TimeWindow;

/// The offsets whose side of the window's time is unknown. It reads no further than `end`.
pub(crate) async fn locate(
    target: &Brokers,
    key: &Key,
    mut window: TimeWindow,
    end: i64,
) -> Result<Range<i64>> {
    let offsets = window.start()..end;
    let mut reader = Reader::new(target, key, offsets.clone(), Deleted::Skip);
    while !window.is_complete() {
        let Some(batches) = reader.next().await? else {
            break;
        };
        for batch in &batches {
            let header = &batch.header;
            if header.is_control() {
                window.add(header.base_offset, TimeMs(header.max_timestamp));
            }
            // The records of an undo have the timestamps of their originals.
            if !is_undo(header.producer_id) {
                let add = |_, record: &Record| window.add(record.offset, TimeMs(record.timestamp));
                visit_records(key, slice::from_ref(batch), &offsets, add)?;
            }
        }
    }
    Ok(window.unknown())
}

/// The rule for the records below `end`, as the target has them now.
pub(crate) async fn read_rule(
    target: &Brokers,
    key: &Key,
    cut: Cut,
    end: i64,
) -> Result<RollbackRule> {
    let offsets = cut.point_stable..end;
    let log_start = records::offset(target, key, Bound::LogStart).await?;
    let mut rule = RollbackRule::new(cut, log_start);
    let mut reader = Reader::new(target, key, offsets.clone(), Deleted::Skip);
    while let Some(batches) = reader.next().await? {
        for batch in &batches {
            let header = &batch.header;
            let produced = Produced {
                producer_id: header.producer_id,
                offset: header.base_offset,
            };
            if header.is_control() {
                rule.add_marker(produced);
            } else if header.is_transactional() {
                rule.add_transactional_batch(produced);
            }
            let is_whole = header.record_count > header.last_offset_delta;
            // Markers and aborted records were never the value of a key.
            let has_no_values =
                header.is_control() || (!batch.is_visible && header.record_count > 0);
            if is_whole || has_no_values {
                rule.add_offsets(header.base_offset..header.next_offset());
            } else {
                let add = |_, record: &Record| rule.add_offsets(record.offset..record.offset + 1);
                visit_records(key, slice::from_ref(batch), &offsets, add)?;
            }
        }
    }
    rule.add_offsets(end..end);
    Ok(rule)
}
