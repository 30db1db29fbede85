//! Tells a torn write from damage at the end of the metadata log, before recovery cuts anything.
//!
//! Every batch that this node wrote as the leader was synced before the next one was written. So a
//! broken batch with a whole one behind it was once on disk and has been acknowledged: cutting
//! there would lose metadata, and the start is refused. So it is where the log ends below its
//! synced end (`synced_end.rs`). Only a broken batch above that, with nothing behind it, is a write
//! that a crash tore.
//!
//! A follower writes batches in groups with one sync each. A group whose sync was not over is noted
//! as open beside the synced end; none of its batches was acknowledged, so there a broken batch is
//! a torn write also where whole ones stand behind it.

use std::fs;
use std::path::{Path, PathBuf};

use tarn_records::{BatchView, HEADER_BYTES};

use crate::ControllerError;
use crate::synced_end::Synced;

/// Offset of the magic byte in a batch.
const MAGIC_AT: usize = 16;

/// Fails if the newest segment of the log in `dir` holds a whole batch behind a broken one, or ends
/// below the synced end. A directory without segments passes if nothing was synced.
pub(crate) fn refuse_damage(dir: &Path, synced: Synced) -> Result<(), ControllerError> {
    let synced_end = synced.end;
    let Some((base_offset, path)) = newest_segment(dir)? else {
        if synced_end == 0 {
            return Ok(());
        }
        let reason = format!(
            "the metadata log is missing, but it was synced to disk up to offset {synced_end}; \
             restore its segments from a backup"
        );
        let path = dir.to_owned();
        return Err(ControllerError::BadFile { path, reason });
    };
    let bytes = fs::read(&path).map_err(|error| ControllerError::file("read", &path, error))?;
    let (broken_at, next_offset) = whole_prefix(&bytes, base_offset);
    if next_offset < synced_end {
        let reason = format!(
            "corrupt at byte {broken_at} (after offset {}). The log was synced up to offset \
             {synced_end}, so this is not a torn write and nothing was truncated. Restore the file \
             from a backup or, to discard the records after that byte, remove the file {} in the \
             same directory",
            next_offset - 1,
            crate::synced_end::FILE
        );
        return Err(ControllerError::BadFile { path, reason });
    }
    if synced.open_group {
        return Ok(());
    }
    let Some(whole_at) = whole_batch_after(&bytes, broken_at, next_offset) else {
        return Ok(());
    };
    let reason = format!(
        "corrupt at byte {broken_at} (after offset {}). Valid batches follow from byte {whole_at}, \
         so this is not a torn write and nothing was truncated. Restore the file from a backup or, \
         to discard the later records, truncate it to {broken_at} bytes",
        next_offset - 1
    );
    Err(ControllerError::BadFile { path, reason })
}

fn newest_segment(dir: &Path) -> Result<Option<(i64, PathBuf)>, ControllerError> {
    let entries = fs::read_dir(dir).map_err(|error| ControllerError::file("list", dir, error))?;
    let mut newest = None;
    for entry in entries {
        let path = entry
            .map_err(|error| ControllerError::file("list", dir, error))?
            .path();
        let stem = path
            .file_stem()
            .and_then(|stem| stem.to_str())
            .and_then(|stem| stem.parse::<i64>().ok());
        if let Some(base_offset) =
            stem.filter(|_| path.extension().is_some_and(|extension| extension == "log"))
        {
            newest = newest.max(Some((base_offset, path)));
        }
    }
    Ok(newest)
}

/// Length of the good batches at the start, and the offset after them. Offsets follow each other
/// without gaps and epochs never fall; both stand outside the checksum, so they are checked here.
fn whole_prefix(bytes: &[u8], base_offset: i64) -> (usize, i64) {
    let (mut at, mut next_offset, mut epoch) = (0, base_offset, 0);
    while let Some(view) = good_batch(&bytes[at..]) {
        if view.header.base_offset != next_offset || view.header.leader_epoch < epoch {
            break;
        }
        at += view.header.size();
        next_offset = view.header.next_offset();
        epoch = view.header.leader_epoch;
    }
    (at, next_offset)
}

fn whole_batch_after(bytes: &[u8], broken_at: usize, next_offset: i64) -> Option<usize> {
    let last_start = bytes.len().checked_sub(HEADER_BYTES)?;
    (broken_at + 1..=last_start).find(|at| {
        let rest = &bytes[*at..];
        // The cheap look first: almost every position ends here.
        rest[MAGIC_AT] == 2
            && good_batch(rest).is_some_and(|view| view.header.base_offset >= next_offset)
    })
}

fn good_batch(bytes: &[u8]) -> Option<BatchView<'_>> {
    BatchView::first(bytes)
        .ok()
        .filter(|view| view.check_crc().is_ok())
}

#[cfg(test)]
mod tests {
    use tarn_records::BatchBuilder;

    use super::*;
    use crate::Settings;
    use crate::journal::Journal;
    use crate::synced_end::SyncedEnd;

    fn batch(offset: i64) -> Vec<u8> {
        let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(1);
        batch.add(1, None, Some(b"value"), &[]);
        batch.build().unwrap()
    }

    /// What a power cut leaves of a group of fetched batches: a broken one with whole ones behind.
    #[test]
    fn a_broken_batch_is_cut_in_an_open_group_only() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings::single(1, "c", dir.path());
        let mut journal = Journal::open(&settings, 1).unwrap();
        journal.append_fetched(&batch(0), 1).unwrap();
        let group = [batch(1), batch(2), batch(3)].concat();
        assert_eq!(journal.append_fetched(&group, 1).unwrap(), 4);
        let log_dir = journal.dir().to_owned();
        drop(journal);
        let (_, segment) = newest_segment(&log_dir).unwrap().unwrap();
        let mut bytes = fs::read(&segment).unwrap();
        bytes[batch(0).len() * 3 - 1] ^= 1;
        fs::write(&segment, &bytes).unwrap();
        // The group was acknowledged: nothing is cut.
        assert!(Journal::open(&settings, 1).is_err());
        let mut synced = SyncedEnd::open(&log_dir, 1).unwrap();
        synced.lower(1).unwrap();
        assert!(
            Journal::open(&settings, 1).is_err(),
            "a batch behind it is whole"
        );
        synced.begin_group(1).unwrap();
        let journal = Journal::open(&settings, 1).unwrap();
        assert_eq!(journal.end_offset(), 2);
        let synced = SyncedEnd::read(&log_dir).unwrap().unwrap();
        assert_eq!((synced.end, synced.open_group), (2, false));
    }
}
