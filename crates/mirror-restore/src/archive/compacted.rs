//! Records that a log has gained `cleanup.policy=compact`. Compaction removes records without
//! moving the log start offset, so no deletion is noticed.

use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::archive::undo_since_ms;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::point_time;
use tarn_replica::Partition;

use super::Archive;

impl Archive {
    /// The partition was not compacted at `before_ms`. Only the leader of a topic's first partition
    /// records the change, so that it has one notice. The notice outlasts the correction of the
    /// policy, because that returns no record.
    pub(super) fn note_compaction(&self, partition: &Partition, before_ms: i64) {
        let is_reporter = partition.index() == 0 && partition.is_leader();
        if let Some(member) = partition.membership().filter(|_| is_reporter) {
            let mirror = &member.mirror;
            let topic = partition.topic();
            let time = point_time(undo_since_ms(before_ms));
            let restore = Command::mirror(Subcommand::Restore, mirror).on_topics([topic.as_str()]);
            let text = format!(
                "its cleanup.policy has gained compact, and no undo can return what compaction \
                 removes. If that was a mistake, correct the policy. For a copy with the earlier \
                 records: {}",
                restore.option("--to", &time)
            );
            let event = Event::of_topic(mirror, topic, EventKind::Compaction, text);
            self.history.record(event.dated(before_ms).warning());
        }
    }
}
