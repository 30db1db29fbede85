//! The file of one kept cut, `ID.cut`. Blocks on disk. Not here: limits and rights.
//!
//! It is a plain file at the top of a log directory. Kafka passes over files there but refuses
//! unknown folders, and the folder of the partition would take the cut along when a replica moves.
//!
//! Layout: [`MAGIC`], length and CRC-32C of the description (4 bytes each), the description (a
//! ListMirrorCuts response of version 0 with one cut), then for each batch its status, the
//! complement of the status, and the batch as it was in the log.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};

use tarn_records::{BatchHeader, HEADER_BYTES, crc32c};
use tarn_replica::ReadError;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;
use tarn_wire::messages::read_mirror_cut_response::CutBatch;
use tarn_wire::messages::{ListMirrorCutsResponse, ReadMirrorCutResponse};
use tarn_wire::{Str, decode_exact, encode_body};

use super::tail::Tail;

const MAGIC: [u8; 8] = *b"TARNCUT1";
const SUFFIX: &str = ".cut";
const UNFINISHED_SUFFIX: &str = ".cut.tmp";
/// Bytes of an id; its text has two hexadecimal digits for each.
const ID_BYTES: usize = 8;
/// Bytes in front of each batch.
pub(super) const STATUS_BYTES: usize = 2;
/// A description holds two names and a reason.
const DESCRIPTION_BYTES_MAX: u32 = 64 << 10;
/// One answer ends with the batch that reaches this size.
const PAGE_BYTES: i64 = 512 << 10;
/// The file is synced after so many bytes: one large sync would hold up the syncs of the logs.
const UNSYNCED_BYTES_MAX: usize = 16 << 20;

pub(super) fn id_from(hash: &[u8]) -> Str {
    let digits = hash[..ID_BYTES].iter().map(|byte| format!("{byte:02x}"));
    digits.collect::<String>().into()
}

pub(super) fn is_id(text: &str) -> bool {
    text.len() == 2 * ID_BYTES && text.bytes().all(|b| b.is_ascii_hexdigit())
}

pub(super) fn path(dir: &Path, id: &str) -> PathBuf {
    dir.join(format!("{id}{SUFFIX}"))
}

fn id_of(entry: &fs::DirEntry, suffix: &str) -> Option<String> {
    let name = entry.file_name();
    let id = name.to_str()?.strip_suffix(suffix)?;
    is_id(id).then(|| id.to_owned())
}

/// The cuts in a log directory.
pub(super) fn ids_and_sizes(dir: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(id) = id_of(&entry, SUFFIX) {
            found.push((id, entry.metadata().map_or(0, |it| it.len())));
        }
    }
    Ok(found)
}

/// No log was cut on the strength of an unfinished file.
pub(super) fn remove_unfinished(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if id_of(&entry, UNFINISHED_SUFFIX).is_some() {
            let _ = fs::remove_file(entry.path());
        }
    }
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// What stands before the batches.
pub(super) fn head(cut: &ListedCut) -> Result<Vec<u8>, String> {
    let description = ListMirrorCutsResponse {
        cuts: vec![cut.clone()],
        ..Default::default()
    };
    let body = encode_body(&description, 0).map_err(|e| e.to_string())?;
    let body = body
        .to_bytes()
        .ok_or("the header cannot contain file ranges")?;
    let (length, crc) = (body.len() as u32, crc32c(&body));
    Ok([&MAGIC[..], &length.to_be_bytes(), &crc.to_be_bytes(), &body].concat())
}

pub(super) fn write_failed(error: io::Error) -> String {
    format!("cannot write the file: {error}")
}

/// A file that is being written. It gets its name when all of it is on disk, and is removed if it
/// is dropped before.
pub(super) struct Writer {
    out: BufWriter<File>,
    unsynced_bytes: usize,
    unfinished: PathBuf,
    path: PathBuf,
}

impl Writer {
    pub(super) fn create(dir: &Path, cut: &ListedCut, head: &[u8]) -> Result<Writer, String> {
        let unfinished = dir.join(format!("{}{UNFINISHED_SUFFIX}", cut.cut_id));
        let file = tarn_log::private::create_file(&unfinished).map_err(write_failed)?;
        let mut writer = Writer {
            out: BufWriter::new(file),
            unsynced_bytes: 0,
            unfinished,
            path: path(dir, &cut.cut_id),
        };
        writer.out.write_all(head).map_err(write_failed)?;
        Ok(writer)
    }

    /// Writes the rest of `tail`, and returns the file's path. The caller syncs the directory.
    pub(super) fn write(&mut self, tail: &mut Tail) -> Result<PathBuf, ReadError> {
        tail.each(|batch, status| self.append(batch.bytes, status as u8).map_err(write_failed))?;
        self.finish().map_err(write_failed)?;
        Ok(self.path.clone())
    }

    pub(super) fn append(&mut self, batch: &[u8], status: u8) -> io::Result<()> {
        self.out.write_all(&[status, !status])?;
        self.out.write_all(batch)?;
        self.unsynced_bytes += batch.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.unsynced_bytes = 0;
            self.out.get_ref().sync_data()?;
        }
        Ok(())
    }

    /// Finishes the file under another name, and with another header of the same size.
    pub(super) fn finish_as(&mut self, path: PathBuf, head: &[u8]) -> io::Result<()> {
        self.out.rewind()?;
        self.out.write_all(head)?;
        self.path = path;
        self.finish()
    }

    fn finish(&mut self) -> io::Result<()> {
        self.out.flush()?;
        self.out.get_ref().sync_all()?;
        // The cleaner may have changed the log since it was counted.
        CutFile::open(&self.unfinished)?;
        fs::rename(&self.unfinished, &self.path)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // A finished file no longer has this name, and the next startup removes what is left.
        let _ = fs::remove_file(&self.unfinished);
    }
}

/// A file whose description is intact and whose length fits it.
pub(super) struct CutFile {
    pub cut: ListedCut,
    /// Stands at the first batch.
    input: BufReader<File>,
}

fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

fn take<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

impl CutFile {
    pub(super) fn open(path: &Path) -> io::Result<CutFile> {
        let mut input = BufReader::new(File::open(path)?);
        let magic: [u8; 8] = take(&mut input)?;
        let length = u32::from_be_bytes(take(&mut input)?);
        let crc = u32::from_be_bytes(take(&mut input)?);
        if magic != MAGIC || length > DESCRIPTION_BYTES_MAX {
            return Err(damaged(
                "it is not a truncated records file that this release can read",
            ));
        }
        let mut body = vec![0; length as usize];
        input.read_exact(&mut body)?;
        if crc32c(&body) != crc {
            return Err(damaged("its header is corrupt"));
        }
        let described = decode_exact::<ListMirrorCutsResponse>(body.into(), 0).map_err(damaged)?;
        let cut = described.cuts.into_iter().next().unwrap_or_default();
        let head_bytes = (MAGIC.len() + 2 * size_of::<u32>()) as i64 + i64::from(length);
        if input.get_ref().metadata()?.len() as i64 - head_bytes != cut.size_bytes {
            return Err(damaged("its size does not match its header"));
        }
        Ok(CutFile { cut, input })
    }

    /// The next batches from a position on, which counts from the first batch. The reader checks
    /// their checksums, so that one damaged batch does not cost it the others.
    pub(super) fn page(mut self, from: i64) -> io::Result<ReadMirrorCutResponse> {
        let (mut at, end, mut batches) = (from, self.cut.size_bytes, Vec::new());
        let no_batch = |at| damaged(format!("no batch starts at position {at}"));
        if !(0..end).contains(&from) {
            return Err(no_batch(from));
        }
        self.input.seek_relative(from)?;
        while at < end && at - from < PAGE_BYTES {
            let [status, complement] = take(&mut self.input)?;
            let mut batch = take::<HEADER_BYTES>(&mut self.input)?.to_vec();
            let size = BatchHeader::parse(&batch).map_or(0, |header| header.size());
            let next = at + (STATUS_BYTES + size) as i64;
            if status != !complement || size < HEADER_BYTES || next > end {
                match batches.is_empty() {
                    true => return Err(no_batch(at)),
                    false => break,
                }
            }
            batch.resize(size, 0);
            self.input.read_exact(&mut batch[HEADER_BYTES..])?;
            batches.push(CutBatch {
                status: status as i8,
                batch: batch.into(),
                ..Default::default()
            });
            at = next;
        }
        Ok(ReadMirrorCutResponse {
            batches,
            next_position: if at < end { at } else { -1 },
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_file_nor_a_position_nor_an_id_is_believed() {
        let mut builder = tarn_records::BatchBuilder::new();
        let batch = builder.add(1, None, Some(b"v"), &[]).build().unwrap();
        let cut = ListedCut {
            size_bytes: (STATUS_BYTES + batch.len()) as i64,
            ..Default::default()
        };
        let whole = [head(&cut).unwrap(), vec![2, !2], batch.clone()].concat();
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8], position| {
            fs::write(file.path(), bytes).unwrap();
            CutFile::open(file.path())?.page(position)
        };
        assert_eq!(read(&whole, 0).unwrap().batches[0].batch, batch);
        assert!(read(&whole[..whole.len() - 1], 0).is_err());
        for position in [-1, 1, i64::MAX] {
            assert!(read(&whole, position).is_err(), "{position}");
        }
        for at in 0..whole.len() - batch.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            assert!(read(&flipped, 0).is_err(), "byte {at}");
        }
        assert!(is_id("0123456789abcdef") && !is_id("../3456789abcdef"));
    }
}
