//! Lists the logs of a data directory, Tarn's or Kafka's, without opening it: nothing is locked,
//! recovered or written. Not here: reading batches.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::journal::Replay;
use crate::partition_metadata::PartitionMetadata;
use crate::{checkpoint, names};

/// Where Kafka notes how far it has compacted each log.
const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";

/// One log as its folder and the checkpoints show it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListedLog {
    /// The `.log` files, oldest first.
    pub segments: Vec<PathBuf>,
    /// The base offset of the first segment, or a higher log start that a side file names.
    pub start_offset: i64,
    /// Kafka's cleaner has worked on it.
    pub is_cleaned: bool,
    /// The journal has records that its segments lack, until its node starts again.
    pub awaits_replay: bool,
}

/// The logs in `root` by topic and partition. Error: a folder or the journal cannot be read.
pub fn list_logs(root: &Path) -> io::Result<BTreeMap<(String, i32), ListedLog>> {
    let offsets = |name: &str| {
        let text = fs::read_to_string(root.join(name)).unwrap_or_default();
        checkpoint::parse_offsets(&text).unwrap_or_default()
    };
    let (starts, cleaned) = (offsets(checkpoint::LOG_STARTS), offsets(CLEANER_OFFSETS));
    let mut logs = BTreeMap::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let (name, folder) = (entry.file_name(), entry.path());
        let parsed = name.to_str().and_then(names::parse_partition_dir);
        let Some((topic, partition)) = parsed.filter(|_| folder.is_dir()) else {
            continue;
        };
        let mut segments = BTreeMap::new();
        for file in fs::read_dir(&folder)? {
            let name = file?.file_name();
            if let Some((base, names::LOG)) = name.to_str().and_then(names::parse_segment_file) {
                segments.insert(base, folder.join(&name));
            }
        }
        let key = (topic.to_owned(), partition);
        let noted = PartitionMetadata::read(&folder).log_start;
        let noted = noted.or(starts.get(&key).copied());
        let log = ListedLog {
            start_offset: noted.max(segments.keys().next().copied()).unwrap_or(0),
            segments: segments.into_values().collect(),
            is_cleaned: cleaned.contains_key(&key),
            awaits_replay: false,
        };
        logs.insert(key, log);
    }
    let journal = Replay::read(root).map_err(io::Error::other)?;
    for key in journal.iter().flat_map(Replay::unapplied) {
        logs.entry(key.clone()).or_default().awaits_replay = true;
    }
    Ok(logs)
}
