//! Snapshots of the image in Kafka's form: `<end offset>-<epoch>.checkpoint`, a header control
//! record, the voter set if the log names one, the image's records in batches, a footer.
//!
//! Owns reading, writing and choosing them. A snapshot without its footer, or with a bad batch,
//! does not count: the next older one is taken.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tarn_metadata::{Image, Record, Replay};
use tarn_raft::{LogEnd, Voters};
use tarn_records::{
    BatchBuilder, BatchView, ControlType, control_batch, parse_control_record, records,
};
use tarn_wire::messages::{SnapshotFooterRecord, SnapshotHeaderRecord};
use tarn_wire::{Message, Writer};
use tracing::warn;

use crate::journal::{RECORD_BYTES_MAX, decode_records};
use crate::quorum::messages::{NoPiece, Piece, PieceBytes};
use crate::quorum::voter_records;
use crate::{ControllerError, atomic_file};

/// Suffix of a whole snapshot.
const SUFFIX: &str = ".checkpoint";
/// Suffix of one that is on its way from the leader.
const UNFINISHED_SUFFIX: &str = ".checkpoint.fetching";
/// Uncompressed bytes of one batch in a snapshot.
const BATCH_BYTES: usize = 1 << 20;

/// Snapshots in a metadata log's directory, the newest first.
pub(crate) fn list(log_dir: &Path) -> Result<Vec<(LogEnd, PathBuf)>, ControllerError> {
    let entries = match fs::read_dir(log_dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(ControllerError::file("list", log_dir, error)),
        Ok(entries) => entries,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| ControllerError::file("list", log_dir, error))?;
        let name = entry.file_name();
        if let Some(end) = name.to_str().and_then(parse_name) {
            found.push((end, entry.path()));
        }
    }
    found.sort_by_key(|(end, _)| std::cmp::Reverse((end.offset, end.epoch)));
    Ok(found)
}

/// What a snapshot holds.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) end: LogEnd,
    pub(crate) image: Image,
    /// Who votes; `None` where `controller.quorum.voters` says so.
    pub(crate) voters: Option<Voters>,
}

/// The newest snapshot that can be read.
pub(crate) fn load_newest(log_dir: &Path) -> Result<Option<Snapshot>, ControllerError> {
    let all = list(log_dir)?;
    let mut first_error = None;
    for (end, path) in all {
        match load(end, &path) {
            Ok(snapshot) => return Ok(Some(snapshot)),
            Err(error) => {
                warn!(
                    path = %path.display(), %error,
                    "invalid metadata snapshot; trying an older one"
                );
                first_error.get_or_insert(error);
            }
        }
    }
    first_error.map_or(Ok(None), Err)
}

/// Where a snapshot of this image ends.
pub(crate) fn end_of(image: &Image) -> LogEnd {
    LogEnd {
        offset: image.offset() + 1,
        epoch: image.epoch(),
    }
}

/// Writes a snapshot of `image`, with the voter set that was in force there; on return it is on
/// disk. Gives the offset and epoch in its name.
pub(crate) fn write(
    log_dir: &Path,
    image: &Image,
    voters: &Voters,
    now_ms: i64,
) -> Result<LogEnd, ControllerError> {
    write_at(log_dir, end_of(image), image, voters, now_ms)
}

/// The snapshot from which a formatted directory begins: it ends at offset 0, and names the first
/// voters.
pub(crate) fn write_first(
    log_dir: &Path,
    voters: &Voters,
    now_ms: i64,
) -> Result<(), ControllerError> {
    let image = Image::default();
    write_at(log_dir, LogEnd::default(), &image, voters, now_ms).map(|_| ())
}

/// Deletes that snapshot, if it is there.
pub(crate) fn delete_first(log_dir: &Path) -> Result<(), ControllerError> {
    delete(&log_dir.join(name(LogEnd::default())))
}

/// Deletes a file, if it is there.
pub(crate) fn delete(path: &Path) -> Result<(), ControllerError> {
    match fs::remove_file(path) {
        // What is written next says that it is gone.
        Ok(()) => atomic_file::sync_parent(path),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(ControllerError::file("delete", path, error)),
    }
}

fn write_at(
    log_dir: &Path,
    end: LogEnd,
    image: &Image,
    voters: &Voters,
    now_ms: i64,
) -> Result<LogEnd, ControllerError> {
    let content = encode(end, &image.to_records(), voters, now_ms)?;
    atomic_file::replace(&log_dir.join(name(end)), &content)?;
    Ok(end)
}

/// The bytes of a snapshot with these records.
pub(crate) fn encode(
    end: LogEnd,
    records: &[Record],
    voters: &Voters,
    now_ms: i64,
) -> Result<Vec<u8>, ControllerError> {
    let mut content = Vec::new();
    let mut offset = 0;
    let header = SnapshotHeaderRecord {
        version: 0,
        last_contained_log_timestamp: now_ms,
        ..Default::default()
    };
    let header = control_batch(
        ControlType::SnapshotHeader,
        &control_value(&header)?,
        0,
        end.epoch,
        now_ms,
    )?;
    push(&mut content, &mut offset, end.epoch, header)?;
    if let Voters::Dynamic(voters) = voters
        && !voters.is_empty()
    {
        let voters = voter_records::batch(voters, end.epoch, now_ms)?;
        push(&mut content, &mut offset, end.epoch, voters)?;
    }
    let mut batch = BatchBuilder::new();
    for record in records {
        batch.add(now_ms, None, Some(&record.encode()?), &[]);
        if batch.size() >= BATCH_BYTES {
            push(&mut content, &mut offset, end.epoch, batch.build()?)?;
            batch = BatchBuilder::new();
        }
    }
    if !batch.is_empty() {
        push(&mut content, &mut offset, end.epoch, batch.build()?)?;
    }
    let footer = SnapshotFooterRecord {
        version: 0,
        ..Default::default()
    };
    let footer = control_batch(
        ControlType::SnapshotFooter,
        &control_value(&footer)?,
        0,
        end.epoch,
        now_ms,
    )?;
    push(&mut content, &mut offset, end.epoch, footer)?;
    Ok(content)
}

/// Deletes snapshots older than the newest `keep` and whatever half-written one is left; gives the
/// end of the oldest kept.
pub(crate) fn delete_old(log_dir: &Path, keep: usize) -> Result<Option<LogEnd>, ControllerError> {
    let all = list(log_dir)?;
    for (_, path) in all.iter().skip(keep) {
        fs::remove_file(path).map_err(|error| ControllerError::file("remove", path, error))?;
    }
    Ok(all.into_iter().take(keep).next_back().map(|(end, _)| end))
}

/// Where a snapshot stands while it comes from the leader.
pub(crate) fn unfinished_path(log_dir: &Path, end: LogEnd) -> PathBuf {
    log_dir.join(format!(
        "{:020}-{:010}{UNFINISHED_SUFFIX}",
        end.offset, end.epoch
    ))
}

/// Deletes what a stop left of snapshots on their way.
pub(crate) fn delete_unfinished(log_dir: &Path) -> Result<(), ControllerError> {
    let entries =
        fs::read_dir(log_dir).map_err(|error| ControllerError::file("list", log_dir, error))?;
    for entry in entries.flatten() {
        let name = entry.file_name();
        if name
            .to_str()
            .is_some_and(|n| n.ends_with(UNFINISHED_SUFFIX))
        {
            let path = entry.path();
            fs::remove_file(&path)
                .map_err(|error| ControllerError::file("remove", &path, error))?;
        }
    }
    Ok(())
}

/// A piece of a snapshot, for another node.
pub(crate) fn read_piece(
    log_dir: &Path,
    piece: Piece,
    bytes_max: u64,
) -> Result<Result<PieceBytes, NoPiece>, ControllerError> {
    let Piece { end, position, .. } = piece;
    let path = log_dir.join(name(end));
    let failed = |error| ControllerError::file("read", &path, error);
    let file = match fs::File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(Err(NoPiece::NotFound));
        }
        opened => opened.map_err(failed)?,
    };
    let size = file.metadata().map_err(failed)?.len();
    if position > size {
        return Ok(Err(NoPiece::OutOfRange));
    }
    let mut bytes = vec![0; (size - position).min(bytes_max) as usize];
    file.read_exact_at(&mut bytes, position).map_err(failed)?;
    Ok(Ok(PieceBytes {
        size,
        bytes: bytes.into(),
    }))
}

pub(crate) fn name(end: LogEnd) -> String {
    format!("{:020}-{:010}{SUFFIX}", end.offset, end.epoch)
}

fn parse_name(name: &str) -> Option<LogEnd> {
    let (offset, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    if offset.len() != 20 || epoch.len() != 10 {
        return None;
    }
    Some(LogEnd {
        offset: offset.parse().ok()?,
        epoch: epoch.parse().ok()?,
    })
}

/// What is in the snapshot at `path`, read as a whole.
pub(crate) fn load(end: LogEnd, path: &Path) -> Result<Snapshot, ControllerError> {
    let bad = |reason: String| ControllerError::BadFile {
        path: path.to_owned(),
        reason: format!("invalid snapshot: {reason}"),
    };
    let content =
        Bytes::from(fs::read(path).map_err(|error| ControllerError::file("read", path, error))?);
    let mut replay = Replay::default();
    let mut position = 0;
    let mut controls = Vec::new();
    let mut voters = None;
    while position < content.len() {
        let rest = content.slice(position..);
        let view = BatchView::first(&rest)?;
        view.check_crc()?;
        let size = view.header.size();
        if view.header.is_control() {
            voters = voter_records::in_batch(&view).map_err(bad)?.or(voters);
            for record in records(&rest.slice(..size), RECORD_BYTES_MAX)? {
                controls.push(parse_control_record(&record?)?.kind);
            }
        } else {
            replay.batch(
                decode_records(&rest.slice(..size))?,
                end.offset - 1,
                end.epoch,
            )?;
        }
        position += size;
    }
    let whole = controls.first() == Some(&ControlType::SnapshotHeader)
        && controls.last() == Some(&ControlType::SnapshotFooter);
    if !whole || replay.in_transaction() {
        return Err(bad("the header or footer is missing".to_owned()));
    }
    Ok(Snapshot {
        end,
        image: replay.finish().0,
        voters,
    })
}

fn push(
    content: &mut Vec<u8>,
    offset: &mut i64,
    epoch: i32,
    mut batch: Vec<u8>,
) -> Result<(), ControllerError> {
    tarn_records::patch_base_offset_and_leader_epoch(&mut batch, *offset, epoch)?;
    *offset = BatchView::first(&batch)?.header.next_offset();
    content.extend_from_slice(&batch);
    Ok(())
}

pub(crate) fn control_value<M: Message>(message: &M) -> Result<Bytes, ControllerError> {
    let mut w = Writer::with_capacity(64);
    let encoded = message.encode(&mut w, 0);
    encoded.map_err(|source| tarn_metadata::MetadataError::Encode {
        name: M::NAME,
        source,
    })?;
    Ok(w.finish().to_bytes().unwrap_or_default())
}
