//! The snapshots that wait in a log directory for their partitions.

use std::time::SystemTime;
use std::{fs, io};

use super::LogDir;
use crate::error::LogError;
use crate::names;
use crate::partition_log::snapshot::{FOLDER, failed, waiting_folder};

impl LogDir {
    /// Makes a waiting snapshot the folder of its partition; gives its log end.
    pub(crate) fn adopt_snapshot(
        &self,
        topic: &str,
        partition: i32,
        topic_id: &str,
    ) -> Result<Option<i64>, LogError> {
        let waiting = waiting_folder(self.path(), topic_id, topic, partition);
        let folder = self.path().join(names::partition_dir(topic, partition));
        if !waiting.is_dir() || folder.exists() {
            return Ok(None);
        }
        let mut end = 0;
        for entry in fs::read_dir(&waiting).map_err(failed(&waiting))? {
            let name = entry.map_err(failed(&waiting))?.file_name();
            if let Some((base, names::LOG)) = name.to_str().and_then(names::parse_segment_file) {
                end = end.max(base);
            }
        }
        self.state().begin_log(topic, partition)?;
        fs::rename(&waiting, &folder).map_err(failed(&waiting))?;
        // Only with the last partition of the topic.
        let _ = waiting.parent().map(fs::remove_dir);
        Ok(Some(end))
    }

    /// Removes the waiting and unfinished snapshots that `which` selects, by their topic id and the
    /// time of their last change.
    pub fn discard_snapshots(&self, which: impl Fn(&str, SystemTime) -> bool) -> io::Result<()> {
        let entries = match fs::read_dir(self.path().join(FOLDER)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let changed = entry.metadata().and_then(|it| it.modified());
            if changed.is_ok_and(|at| which(name.split('.').next().unwrap_or_default(), at)) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}
