//! Remembers that recovery has dropped data in a log directory.
//!
//! An invalid last write is usually torn, and then it was never acknowledged. But a synced write
//! that was corrupted later looks the same. Recovery destroys the evidence, so a marker file keeps
//! the fact across restarts, until the logs have been compared with other replicas.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::private;

const MARKER: &str = ".dropped-data";

/// Whether the logs of a directory may lack acknowledged records.
#[derive(Debug, Default)]
pub struct DroppedData {
    /// `None` for logs outside a log directory, which take no part in elections.
    dir: Option<PathBuf>,
    is_set: AtomicBool,
}

impl DroppedData {
    pub(crate) fn load(dir: &Path) -> DroppedData {
        DroppedData {
            dir: Some(dir.to_owned()),
            is_set: dir.join(MARKER).exists().into(),
        }
    }

    /// Whether data was dropped since the last [`Self::clear`].
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// Precedes the removal of the data. A full disk must not prevent recovery, so a failure leaves
    /// the fact only in memory.
    pub(crate) fn set(&self) {
        let Some(dir) = &self.dir else {
            return;
        };
        if self.is_set.swap(true, Ordering::AcqRel) {
            return;
        }
        let created = private::create_file(&dir.join(MARKER));
        if let Err(error) = created.and_then(|_| File::open(dir)?.sync_all()) {
            tracing::warn!(dir = %dir.display(), %error, "cannot create {MARKER}");
        }
    }

    /// Call it once no election depends on the recovered logs. Blocks on disk.
    pub fn clear(&self) {
        if let Some(dir) = &self.dir
            && let Err(error) = fs::remove_file(dir.join(MARKER))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove {MARKER}");
        }
        self.is_set.store(false, Ordering::Release);
    }
}
