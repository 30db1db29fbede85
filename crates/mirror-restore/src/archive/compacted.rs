//! Reports a log that has gained `cleanup.policy=compact`. Compaction removes records without
//! moving the log start offset, so no deletion is noticed.

use tarn_metadata::Image;
use tarn_mirror_model::archive::undo_since_ms;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_replica::Partition;
use tarn_wire::Str;

use super::deletions::MEMORY_MS;
use super::{Archive, time_text};

impl Archive {
    /// The partition was not compacted at `before_ms`. Only the leader of a topic's first partition
    /// reports the change, so that it has one notice.
    pub(super) fn note_compaction(&self, partition: &Partition, before_ms: i64) {
        let is_reporter = partition.index() == 0 && partition.is_leader();
        if let Some(member) = partition.membership().filter(|_| is_reporter) {
            let key = (member.mirror.clone(), partition.topic_id());
            self.compacted.lock().insert(key, before_ms);
        }
    }

    /// A notice outlasts the correction of the policy, because that returns no record.
    pub(super) fn compaction_notices(&self, image: &Image, mirror: &Str) -> Vec<Notice> {
        let now_ms = self.broker.now_ms();
        let mut compacted = self.compacted.lock();
        compacted.retain(|_, before_ms| now_ms - *before_ms < MEMORY_MS);
        let mut notices = Vec::new();
        for ((_, id), before_ms) in compacted.iter().filter(|((of, _), _)| of == mirror) {
            let Some(topic) = image.topic_by_id(id) else {
                continue;
            };
            let text = format!(
                "its cleanup.policy has gained compact, and no undo can return what compaction \
                 removes. If that was a mistake, correct the policy. For a copy with the earlier \
                 records: tarn mirror restore {mirror} {} --to {}",
                topic.name,
                time_text(undo_since_ms(*before_ms))
            );
            notices.push(Notice::of_topic(Cause::Compacted, &topic.name, text).since(*before_ms));
        }
        notices
    }
}
