//! Writes answer frames: inline pieces with one vectored write, file ranges by the kernel
//! (`sendfile`) where the transport can have it send them. Only small ranges are copied then:
//! `sendfile` cannot send what stands behind a range, so that a reader would be woken for an answer
//! of which the end is still missing, and a frame with small ranges of many partitions would cost
//! several calls for each. Where the transport cannot, each range is read in pieces and written.
//! What of a file is not in memory is loaded elsewhere first (`cold`).

use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tarn_transport::{FileSender, RECORD_BYTES_MAX, WriteHalf};
use tarn_wire::{FileRange, Frame, Segment};

use super::cold;

/// Most pieces in one vectored write.
const PIECES_MAX: usize = 64;
/// Longest range that is copied.
const COPIED_BYTES_MAX: u64 = 32 * 1024;
/// Copies that wait for the next write; more are written first, so that an answer of many small
/// ranges needs little memory.
const COPIES_HELD_BYTES_MAX: usize = 256 * 1024;
/// Most bytes in one `sendfile`; other tasks of the worker get their turn in between.
const SENDFILE_BYTES_MAX: u64 = 4 << 20;
/// Most bytes of a file that are read into memory at once, where the transport cannot have the
/// kernel send them: what a TLS session takes at once, and what the processor's cache still holds.
const READ_BYTES_MAX: u64 = 256 * 1024;

/// Writes a whole frame. `stall_max`: how long the peer may take nothing before the connection
/// counts as dead.
pub(crate) async fn write_frame(
    transport: &WriteHalf<'_>,
    frame: Frame,
    stall_max: Duration,
) -> io::Result<()> {
    let out = Out {
        transport,
        stall_max,
    };
    let mut inline: Vec<Bytes> = Vec::with_capacity(frame.segments.len());
    let mut copies = BytesMut::with_capacity(copies_capacity(&frame));
    let mut copied = 0;
    for segment in frame.segments {
        match segment {
            Segment::Bytes(bytes) => inline.push(bytes),
            Segment::File(range) => match copy_if_small(&range, &mut copies) {
                Some(bytes) => {
                    copied += bytes.len();
                    inline.push(bytes);
                    if copied >= COPIES_HELD_BYTES_MAX {
                        copied = 0;
                        out.write_inline(&mut inline).await?;
                    }
                }
                None => {
                    copied = 0;
                    out.write_range(&mut inline, range).await?;
                }
            },
        }
    }
    out.write_inline(&mut inline).await
}

/// The size of the buffer that the copies of a frame share.
fn copies_capacity(frame: &Frame) -> usize {
    let lengths = frame.segments.iter().map(|segment| match segment {
        Segment::File(range) if range.len <= COPIED_BYTES_MAX => range.len as usize,
        _ => 0,
    });
    let held_max = COPIES_HELD_BYTES_MAX + COPIED_BYTES_MAX as usize;
    held_max.min(lengths.sum())
}

/// The bytes of a small range, if all of them are in memory. They take their space from `copies`.
fn copy_if_small(range: &FileRange, copies: &mut BytesMut) -> Option<Bytes> {
    if range.len > COPIED_BYTES_MAX {
        return None;
    }
    cold::lend_if_warm(range, |bytes| copies.extend_from_slice(bytes))?;
    Some(copies.split().freeze())
}

/// Where an answer goes, and how long it may stall.
struct Out<'a> {
    transport: &'a WriteHalf<'a>,
    stall_max: Duration,
}

impl Out<'_> {
    async fn writable(&self) -> io::Result<()> {
        match tokio::time::timeout(self.stall_max, self.transport.writable()).await {
            Ok(ready) => ready,
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the peer is not reading responses",
            )),
        }
    }

    async fn write_inline(&self, pieces: &mut Vec<Bytes>) -> io::Result<()> {
        while !try_write_inline(self.transport, pieces)? {
            self.writable().await?;
        }
        Ok(())
    }

    /// Writes a range of a file behind `pieces`.
    async fn write_range(&self, pieces: &mut Vec<Bytes>, range: FileRange) -> io::Result<()> {
        match self.transport.file_sender() {
            Some(sender) => {
                self.write_ahead_of_file(sender, pieces).await?;
                self.send_file(sender, range).await
            }
            None => self.copy_file(pieces, range).await,
        }
    }

    /// Writes pieces that a file range follows.
    async fn write_ahead_of_file(
        &self,
        sender: FileSender<'_>,
        pieces: &mut Vec<Bytes>,
    ) -> io::Result<()> {
        if let [only] = pieces.as_slice() {
            match sender.try_write_ahead(only) {
                Ok(sent) => pieces[0].advance(sent),
                Err(error) if is_temporary(&error) => {}
                Err(error) => return Err(error),
            }
            pieces.retain(|piece| !piece.is_empty());
        }
        self.write_inline(pieces).await
    }

    async fn send_file(&self, sender: FileSender<'_>, range: FileRange) -> io::Result<()> {
        let mut offset = range.offset;
        let end = range.offset + range.len;
        // Up to where the file is known to be in memory.
        let mut warm_to = offset;
        while offset < end {
            if offset >= warm_to {
                warm_to = end.min(offset + SENDFILE_BYTES_MAX);
                cold::warm(&range.file, offset..warm_to).await?;
            }
            let want = (warm_to - offset) as usize;
            match sender.try_send(&range.file, &mut offset, want) {
                Ok(0) => return Err(cold::shortened()),
                // A reader that keeps up would hold the worker for the whole answer.
                Ok(_) if offset >= warm_to && offset < end => tokio::task::yield_now().await,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable().await?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// For a transport that changes the bytes on their way: reads the range piece by piece and
    /// writes each behind what stands in `pieces`. One piece is in memory at a time.
    async fn copy_file(&self, pieces: &mut Vec<Bytes>, range: FileRange) -> io::Result<()> {
        while !try_hand_over(self.transport, pieces)? {
            self.writable().await?;
        }
        let end = range.offset + range.len;
        let mut piece = range;
        while piece.offset < end {
            piece.len = (end - piece.offset).min(READ_BYTES_MAX);
            let taken = match cold::lend_if_warm(&piece, |bytes| self.transport.try_write(bytes)) {
                Some(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Some(Ok(taken)) => taken,
                Some(Err(error)) if is_temporary(&error) => self.writable().await.map(|()| 0)?,
                Some(Err(error)) => return Err(error),
                None => {
                    pieces.push(cold::copy(piece.clone()).await?);
                    piece.len as usize
                }
            };
            piece.offset += taken as u64;
            // The next piece is read when there is room for it; the last one leaves together with
            // what follows the range.
            if piece.offset < end {
                self.write_inline(pieces).await?;
            }
            // A reader that keeps up would hold the worker for the whole answer.
            for _ in 0..taken.div_ceil(RECORD_BYTES_MAX) {
                tokio::task::consume_budget().await;
            }
        }
        Ok(())
    }
}

fn is_temporary(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
    )
}

/// Writes as much as the transport takes now; true when that was all. What was written is taken
/// out of `pieces`.
pub(super) fn try_write_inline(
    transport: &WriteHalf<'_>,
    pieces: &mut Vec<Bytes>,
) -> io::Result<bool> {
    if !try_hand_over(transport, pieces)? {
        return Ok(false);
    }
    match transport.try_flush() {
        Ok(()) => Ok(true),
        Err(error) if is_temporary(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// As [`try_write_inline`], but a TLS session may keep the bytes to send them with the next ones.
fn try_hand_over(transport: &WriteHalf<'_>, pieces: &mut Vec<Bytes>) -> io::Result<bool> {
    let mut at = 0;
    while at < pieces.len() {
        let written = match &pieces[at..] {
            [only] => transport.try_write(only),
            several => {
                let mut slices = [IoSlice::new(&[]); PIECES_MAX];
                let count = several.len().min(PIECES_MAX);
                for (slice, piece) in slices.iter_mut().zip(several) {
                    *slice = IoSlice::new(piece);
                }
                transport.try_write_vectored(&slices[..count])
            }
        };
        match written {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(mut written) => {
                while at < pieces.len() && written >= pieces[at].len() {
                    written -= pieces[at].len();
                    at += 1;
                }
                if written > 0 {
                    pieces[at].advance(written);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                pieces.drain(..at);
                return Ok(false);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    pieces.clear();
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Arc;

    use tarn_transport::{Listener, SocketOptions, Transport};
    use tokio::io::AsyncReadExt;

    use super::*;

    /// What a client gets of a frame of `segments`, sent by the kernel where `sends_files`.
    async fn sent(segments: Vec<Segment>, sends_files: bool) -> (Vec<u8>, io::Result<()>) {
        let len = segments.iter().map(Segment::len).sum();
        let (mut server, mut client) = connected().await;
        let write = tokio::spawn(async move {
            let (_, mut half) = server.split();
            if !sends_files {
                half = half.without_file_sender();
            }
            write_frame(&half, Frame { segments, len }, Duration::from_secs(5)).await
        });
        let mut got = Vec::new();
        client.read_to_end(&mut got).await.unwrap();
        (got, write.await.unwrap())
    }

    async fn connected() -> (Transport, Transport) {
        let options = SocketOptions::default();
        let address = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(address, 8).unwrap();
        let address = listener.local_addr().unwrap();
        let (client, accepted) = tokio::join!(
            Transport::connect(address, None, &options),
            listener.accept(),
        );
        let server = accepted.unwrap().0.plain(&options);
        (server, client.unwrap().0)
    }

    fn segment(file: &Arc<std::fs::File>, range: std::ops::Range<usize>) -> Segment {
        Segment::File(FileRange {
            file: file.clone(),
            offset: range.start as u64,
            len: range.len() as u64,
        })
    }

    #[tokio::test]
    async fn inline_pieces_and_file_ranges_arrive_in_order() {
        let mut file = tempfile::tempfile().unwrap();
        let content: Vec<u8> = (0..3_000_000u32).map(|i| i as u8).collect();
        file.write_all(&content).unwrap();
        let file = Arc::new(file);
        let (small, large) = (COPIED_BYTES_MAX as usize, 2_500_000);
        let mut segments = vec![
            Segment::Bytes(Bytes::from_static(b"head")),
            Segment::Bytes(Bytes::from_static(b"er")),
            segment(&file, 1000..1000 + large),
            Segment::Bytes(Bytes::from_static(b"tail")),
        ];
        let mut want = b"header".to_vec();
        want.extend(&content[1000..1000 + large]);
        want.extend(b"tail");
        // Small ones, more than are held for one write, and some of them just too large for a copy.
        for at in 0..40 {
            let range = at..at + small + at % 2;
            segments.push(segment(&file, range.clone()));
            segments.push(Segment::Bytes(Bytes::from_static(b"between")));
            want.extend(&content[range]);
            want.extend(b"between");
        }
        for sends_files in [true, false] {
            let (got, written) = sent(segments.clone(), sends_files).await;
            written.unwrap();
            assert!(got == want, "by the kernel: {sends_files}");
        }
    }

    #[tokio::test]
    async fn a_range_that_is_not_in_memory_or_not_there_any_more_is_not_made_up() {
        let mut file = tempfile::tempfile().unwrap();
        let len = 2 * READ_BYTES_MAX as usize + 5_000;
        file.write_all(&vec![7; len]).unwrap();
        file.sync_all().unwrap();
        let file = Arc::new(file);
        for sends_files in [tarn_os::system().can_send_files(), false] {
            for from in [len - 5_000, 0] {
                tarn_os::system().evict(&file).unwrap();
                let (got, written) = sent(vec![segment(&file, from..len)], sends_files).await;
                written.unwrap();
                assert!(
                    got == vec![7; len - from],
                    "{from}, by the kernel: {sends_files}"
                );
            }
            let beyond = segment(&file, len - 1_000..len + 1_000);
            let (got, written) = sent(vec![beyond], sends_files).await;
            assert_eq!(written.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            // The kernel sends what is there; a copy is whole or is not made.
            let there = if sends_files { 1_000 } else { 0 };
            assert_eq!(got, vec![7; there], "by the kernel: {sends_files}");
        }
    }

    #[tokio::test]
    async fn a_peer_that_takes_nothing_is_given_up() {
        let (mut server, _client) = connected().await;
        let (_, half) = server.split();
        let frame = Frame::from_bytes(Bytes::from(vec![0u8; 64 << 20]));
        let error = write_frame(&half, frame, Duration::from_millis(100))
            .await
            .unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
