//! Reports the files that may be the last copy of their records, until somebody exports them. They
//! have salvaged records, or records that a failback has truncated and that Kafka may lack.
//!
//! The empty file `ID.cut.exported` marks the export of `ID.cut`. The files
//! are the truth. Memory has a copy, so that a notice never waits for a disk.
//!
//! Guards M-47.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::remedy::Command;
use tarn_mirror_model::words::subject;
use tarn_wire::Str;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;

use super::Truncations;
use super::file::CutFile;

struct LastCopy {
    mirror: Str,
    cause: Cause,
    records: i64,
}

pub(super) fn is_last_copy(cut: &ListedCut) -> bool {
    !cut.salvage.is_empty() || cut.unverified_count > 0
}

#[derive(Default)]
pub(super) struct Unexported {
    files: Mutex<BTreeMap<PathBuf, LastCopy>>,
    /// Held while a file is read and its entry is updated, so that the latest read wins.
    updating: Mutex<()>,
}

fn mark_of(path: &Path) -> PathBuf {
    path.with_extension("cut.exported")
}

/// Removes the mark of the file at `path`, if it has one. Blocks on disk.
pub(super) fn remove_mark(path: &Path) -> io::Result<()> {
    match fs::remove_file(mark_of(path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

impl Unexported {
    /// Reads the state of a file from disk, and returns whether the file needs an export. Call it
    /// after each change of the file.
    pub(super) fn update(&self, path: &Path) -> bool {
        let _updating = self.updating.lock();
        let cut = match CutFile::open(path) {
            Ok(file) => Some(file.cut),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            // An error does not show that the records are gone.
            Err(_) => return self.files.lock().contains_key(path),
        };
        let Some(cut) = cut.filter(|cut| is_last_copy(cut) && !mark_of(path).exists()) else {
            self.files.lock().remove(path);
            return false;
        };
        let (cause, records) = match cut.salvage.is_empty() {
            true => (Cause::LateRecords, cut.unverified_count),
            false => (Cause::Salvaged, cut.record_count),
        };
        let last_copy = LastCopy {
            mirror: cut.mirror_name.detach(),
            cause,
            records,
        };
        self.files.lock().insert(path.to_owned(), last_copy);
        true
    }

    /// Forgets the files that somebody has moved by hand. Blocks on disk.
    pub(super) fn forget_missing(&self) {
        let paths = Vec::from_iter(self.files.lock().keys().cloned());
        for path in paths.iter().filter(|path| !path.exists()) {
            self.update(path);
        }
    }

    /// Marks a file as exported. The caller syncs the directory. Blocks on disk.
    pub(super) fn mark_exported(&self, path: &Path) -> io::Result<()> {
        if self.update(path) {
            tarn_log::private::create_file(&mark_of(path))?.sync_all()?;
            self.update(path);
        }
        Ok(())
    }

    fn records_of(&self, mirror: &str, cause: Cause) -> i64 {
        let files = self.files.lock();
        let of_mirror = files.values().filter(|file| file.mirror.as_str() == mirror);
        let of_cause = of_mirror.filter(|file| file.cause == cause);
        of_cause.fold(0, |sum, file| file.records.saturating_add(sum))
    }
}

impl Truncations {
    /// Reports the salvaged and the late records of a mirror that this broker has, and that nobody
    /// has exported.
    pub fn export_notices(&self, mirror: &str) -> Vec<Notice> {
        let salvaged = Command::export_salvaged(mirror);
        let truncated = Command::export_truncated(mirror);
        let mut notices = Vec::new();
        for (cause, noun, export) in [
            (Cause::Salvaged, "salvaged record", salvaged),
            (Cause::LateRecords, "truncated record", truncated),
        ] {
            let records = self.kept.unexported.records_of(mirror, cause);
            if records > 0 {
                let text = format!(
                    "{} not been exported, and no other broker has a replica: {export}",
                    subject(records, noun, ["has", "have"])
                );
                notices.push(Notice::new(cause, Subject::Broker(self.broker.id()), text));
            }
        }
        notices
    }
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    fn write(dir: &Path, id: &str, mirror: &str, salvage: &'static str, records: i64) -> PathBuf {
        let cut = ListedCut {
            mirror_name: mirror.into(),
            record_count: records,
            salvage: salvage.into(),
            ..Default::default()
        };
        let path = file::path(dir, id);
        fs::write(&path, file::head(&cut).unwrap()).unwrap();
        path
    }

    #[test]
    fn salvaged_records_count_until_their_file_is_marked_or_gone() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [
            write(dir.path(), "exported", "m", "details", 1),
            write(dir.path(), "moved", "m", "details", 10),
            write(dir.path(), "of-other", "other", "details", 100),
            write(dir.path(), "truncated", "m", "", 1_000),
        ];
        let start = || {
            let unexported = Unexported::default();
            for path in &paths {
                unexported.update(path);
            }
            unexported
        };
        let [exported, moved, _, truncated] = &paths;
        let unexported = start();
        assert_eq!(unexported.records_of("m", Cause::Salvaged), 11);

        unexported.mark_exported(exported).unwrap();
        unexported.mark_exported(truncated).unwrap();
        assert!(!mark_of(truncated).exists());
        assert_eq!(unexported.records_of("m", Cause::Salvaged), 10);
        assert_eq!(start().records_of("m", Cause::Salvaged), 10);

        fs::write(moved, "corrupt").unwrap();
        assert!(unexported.update(moved));
        fs::remove_file(moved).unwrap();
        unexported.forget_missing();
        assert_eq!(unexported.records_of("m", Cause::Salvaged), 0);

        remove_mark(exported).unwrap();
        assert!(unexported.update(exported));
        assert_eq!(unexported.records_of("m", Cause::Salvaged), 1);
    }
}
