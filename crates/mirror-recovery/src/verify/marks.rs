//! The stored progress of continuous verification within a budget: one file on each broker.
//!
//! A mark only chooses what is sampled, and never proves that records are equal. A lost, stale or
//! damaged file therefore costs at most the sample that a new copy gets.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tarn_log::private::replace_file;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_model::task::blocking;
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;
use tracing::warn;

/// In the first log directory. A change of the format needs a new name.
const FILE: &str = "mirror-verify-progress-1";

/// How far one replica was sampled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The records below this offset have earned their budget.
    pub(super) end_offset: i64,
    /// When that offset was set, in epoch ms.
    pub(super) at_ms: i64,
    /// The latest leader epoch of the source whose start was compared.
    pub(super) source_epoch: i32,
    /// The latest restart or leader change on the destination whose place was compared.
    pub(super) elected_at: i64,
    pub(super) rounds: u32,
    /// The bytes that earlier rounds have read beyond their budget.
    pub(super) debt: u64,
}

type Stored = Vec<([u8; 16], i32, Mark)>;

/// The marks of this broker's replicas, of all mirrors.
pub(super) struct Marks {
    marks: Mutex<BTreeMap<TopicIdPartition, Mark>>,
    /// Held until the file is replaced, even if the task that began the write has ended.
    writing: Arc<tokio::sync::Mutex<()>>,
}

fn path(broker: &Broker) -> Option<PathBuf> {
    Some(broker.replicas.log_dirs().first()?.path().join(FILE))
}

impl Marks {
    pub(super) async fn load(broker: &Broker) -> Arc<Marks> {
        let path = path(broker);
        let bytes = blocking(move || std::fs::read(path?).ok()).await;
        Arc::new(Marks::decode(&bytes.unwrap_or_default()))
    }

    fn decode(bytes: &[u8]) -> Marks {
        let stored: Stored = postcard::from_bytes(bytes).unwrap_or_default();
        let mut marks = BTreeMap::new();
        for (topic_id, partition, mark) in stored {
            marks.insert(TopicIdPartition::new(Uuid(topic_id), partition), mark);
        }
        Marks {
            marks: Mutex::new(marks),
            writing: Arc::default(),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut stored = Stored::new();
        for (key, mark) in self.marks.lock().iter() {
            stored.push((key.topic_id.0, key.partition, *mark));
        }
        postcard::to_vec(&stored).unwrap_or_default()
    }

    pub(super) fn get(&self, key: TopicIdPartition) -> Option<Mark> {
        self.marks.lock().get(&key).copied()
    }

    pub(super) fn set(&self, key: TopicIdPartition, mark: Mark) {
        self.marks.lock().insert(key, mark);
    }

    /// Writes the marks of the topics that exist. After a failure, they remain in memory.
    pub(super) async fn save(&self, broker: &Broker) {
        let image = broker.image();
        let Some(path) = path(broker) else {
            return;
        };
        let writing = self.writing.clone().lock_owned().await;
        let exists = |key: &TopicIdPartition| image.topic_by_id(&key.topic_id).is_some();
        self.marks.lock().retain(|key, _| exists(key));
        let content = self.encode();
        let written = blocking(move || {
            let _writing = writing;
            replace_file(&path, &path.with_extension("tmp"), &content)
        });
        if let Err(error) = written.await {
            warn!(%error, "cannot store the progress of continuous verification");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_survive_a_restart_and_a_torn_file_has_none() {
        let key = TopicIdPartition::new(Uuid([7; 16]), 3);
        let mark = Mark {
            end_offset: 900,
            rounds: 2,
            ..Mark::default()
        };
        let marks = Marks::decode(&[]);
        marks.set(key, mark);
        let bytes = marks.encode();
        assert_eq!(Marks::decode(&bytes).get(key), Some(mark));
        assert_eq!(Marks::decode(&bytes[..bytes.len() - 1]).get(key), None);
    }
}
