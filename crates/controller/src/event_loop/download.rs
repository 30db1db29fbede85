//! A snapshot on its way from the leader: piece by piece into a file of its own, read as a whole,
//! and only then put in place of the log.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use tarn_metadata::{Delta, Image, Replay};
use tarn_raft::{Event, LogEnd, SnapshotEpoch, Voters};
use tarn_types::NodeId;
use tracing::{info, warn};

use super::replication::Replication;
use super::{EventLoop, Standing};
use crate::quorum::messages::{Outgoing, Piece, PieceBytes};
use crate::snapshot::{self, Snapshot};
use crate::{ControllerError, atomic_file, recovery};

/// Largest snapshot that is taken from a leader.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

/// A snapshot of which a part is here.
pub(super) struct Download {
    leader: NodeId,
    /// The piece that is awaited.
    piece: Piece,
    path: PathBuf,
    file: File,
}

/// A snapshot that is whole, and what is in it.
pub(super) struct Downloaded {
    end: LogEnd,
    path: PathBuf,
    image: Image,
    voters: Option<Voters>,
}

impl Replication {
    /// Another leader or epoch: the core asks again if it still needs a snapshot.
    pub(super) fn give_up_download(&mut self) {
        let part = self.download.take().map(|download| download.path);
        let whole = self.downloaded.take().map(|downloaded| downloaded.path);
        for path in part.into_iter().chain(whole) {
            if let Err(error) = fs::remove_file(&path) {
                warn!(path = %path.display(), %error, "cannot remove a partial snapshot");
            }
        }
    }
}

impl EventLoop {
    /// Starts to take a snapshot from the leader.
    pub(super) fn begin_download(
        &mut self,
        leader: NodeId,
        end: LogEnd,
    ) -> Result<(), ControllerError> {
        self.replication.give_up_download();
        let path = snapshot::unfinished_path(self.journal.dir(), end);
        let file = match tarn_log::private::create_file(&path) {
            Ok(file) => file,
            Err(error) => {
                self.events.push_back(Event::SnapshotFailed(end));
                return wait_if_short(ControllerError::file("create", &path, error));
            }
        };
        info!(%leader, offset = end.offset, epoch = end.epoch, "fetching a metadata snapshot");
        let piece = Piece {
            epoch: self.core.epoch(),
            end,
            position: 0,
        };
        self.replication.download = Some(Download {
            leader,
            piece,
            path,
            file,
        });
        if !self.ask_for_piece(leader, piece) {
            self.replication.give_up_download();
            self.events.push_back(Event::SnapshotFailed(end));
        }
        Ok(())
    }

    fn ask_for_piece(&self, leader: NodeId, piece: Piece) -> bool {
        let peers = &self.replication.peers;
        peers.send(&self.settings, leader, Outgoing::Piece(piece))
    }

    /// Takes the piece that came, or `None` that did not, and asks for the next.
    pub(super) fn take_piece(
        &mut self,
        piece: Piece,
        got: Option<PieceBytes>,
    ) -> Result<(), ControllerError> {
        let awaited = self.replication.download.as_mut();
        let Some(download) = awaited.filter(|download| download.piece == piece) else {
            return Ok(());
        };
        let leader = download.leader;
        let read = got.as_ref().map_or(0, |got| got.bytes.len() as u64);
        let position = piece.position + read;
        let fits =
            |got: &PieceBytes| got.size <= SNAPSHOT_BYTES_MAX && position <= got.size && read > 0;
        let Some(got) = got.filter(fits) else {
            self.replication
                .complain(leader, "an invalid snapshot chunk");
            return self.fail_download(piece.end);
        };
        if let Err(error) = download.file.write_all(&got.bytes) {
            wait_if_short(ControllerError::file("write", &download.path, error))?;
            return self.fail_download(piece.end);
        }
        download.piece.position = position;
        let next = download.piece;
        if position == got.size {
            return self.finish_download();
        }
        self.step(Event::SnapshotPiece(
            leader,
            None,
            SnapshotEpoch(piece.epoch),
        ))?;
        let still = self.replication.download.as_ref();
        if still.is_some_and(|download| download.piece == next) && !self.ask_for_piece(leader, next)
        {
            return self.fail_download(next.end);
        }
        Ok(())
    }

    fn fail_download(&mut self, end: LogEnd) -> Result<(), ControllerError> {
        self.replication.give_up_download();
        self.step(Event::SnapshotFailed(end))
    }

    /// Reads what arrived as a whole before anything is replaced by it.
    fn finish_download(&mut self) -> Result<(), ControllerError> {
        let Some(download) = &self.replication.download else {
            return Ok(());
        };
        let (leader, end) = (download.leader, download.piece.end);
        if let Err(error) = download.file.sync_all() {
            wait_if_short(ControllerError::file("sync", &download.path, error))?;
            return self.fail_download(end);
        }
        match snapshot::load(end, &download.path) {
            Ok(Snapshot { image, voters, .. }) => {
                if let Some(reason) =
                    recovery::objection(&self.settings, self.core.log_end(), &image)
                {
                    self.replication.give_up_download();
                    return Err(self.journal.bad(reason));
                }
                let path = download.path.clone();
                self.replication.download = None;
                self.replication.downloaded = Some(Downloaded {
                    end,
                    path,
                    image,
                    voters,
                });
                self.step(Event::SnapshotFetched(end))?;
                // Where it is not wanted any more, it goes.
                self.replication.give_up_download();
                Ok(())
            }
            Err(error) => {
                let what = format!("an unreadable snapshot: {error}");
                self.replication.complain(leader, &what);
                self.fail_download(end)
            }
        }
    }

    /// Puts the fetched snapshot in place of the log.
    pub(super) fn install_snapshot(&mut self, end: LogEnd) -> Result<(), ControllerError> {
        let downloaded = self.replication.downloaded.take();
        let Some(Downloaded {
            path,
            image,
            voters,
            ..
        }) = downloaded.filter(|whole| whole.end == end)
        else {
            return Err(self
                .journal
                .bad(format!("snapshot {end:?} has not been downloaded")));
        };
        let place = self.journal.dir().join(snapshot::name(end));
        fs::rename(&path, &place)
            .map_err(|error| ControllerError::file("replace", &place, error))?;
        atomic_file::sync_parent(&place)?;
        self.journal.start_at(end)?;
        if let Some(voters) = voters {
            let end_offset = end.offset;
            self.events
                .push_back(Event::VotersAppended { end_offset, voters });
        }
        info!(
            offset = end.offset,
            epoch = end.epoch,
            "installed the leader's metadata snapshot"
        );
        let delta = Delta::between(&self.shared.image(), &image);
        self.standing = Standing::follow(Replay::new(image.clone()), end.offset);
        self.published_end = end.offset;
        self.shared.publish(image, &delta);
        self.bytes_since_snapshot = 0;
        self.records_since_snapshot = 0;
        Ok(())
    }
}

/// A full disk, or a shortage of descriptors, ends the try and not this node: the leader keeps the
/// snapshot, and the core asks for it again.
fn wait_if_short(error: ControllerError) -> Result<(), ControllerError> {
    if !error.is_shortage() {
        return Err(error);
    }
    warn!(%error, "cannot store the leader's metadata snapshot; retrying");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};
    use std::path::Path;

    use super::*;

    #[test]
    fn a_shortage_is_waited_for_and_a_broken_disk_is_not() {
        let file = |error| ControllerError::file("write", Path::new("part"), error);
        let full = Error::from(ErrorKind::StorageFull);
        let no_descriptor = Error::from_raw_os_error(24);
        for short in [full, no_descriptor] {
            assert!(wait_if_short(file(short)).is_ok());
        }
        let broken = Error::from_raw_os_error(5);
        assert!(wait_if_short(file(broken)).is_err());
    }
}
