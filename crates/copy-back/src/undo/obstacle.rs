//! Why an undo cannot continue, and the remedy for each reason. Pure.
//!
//! No remedy deletes or replaces anything on Kafka, and every command in one is a dry run.

use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, label};
use tarn_mirror_model::archive::UNDO_TOPIC_PREFIX;
use tarn_mirror_model::remedy::Command;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The checkpoints belong to an earlier staging topic.
    OverwrittenProgress,
    /// The staging topic has been copied from, and has no checkpoints.
    DeletedProgress,
    DeletedStaging,
    /// The staging topic of an abandoned undo has the name that a new undo needs.
    KeptStaging,
    /// The topic has failed over or back.
    ChangedTarget,
    DeletedTopic,
    /// The partition no longer shows what an earlier run has appended, and rejects the next batch.
    DeletedCheckpoint(Key),
    /// With the offset of a batch that has the undo's producer ID.
    OtherRecords(Key, i64),
    /// The topic's retention does not explain the deletion.
    DeletedAgain(Key),
    /// The log has been truncated.
    LostRecords(Key),
    /// An earlier release has begun to roll back the values of a table.
    Rollback,
}

impl Obstacle {
    fn reason(&self) -> String {
        match self {
            Obstacle::OverwrittenProgress => "another undo has overwritten its progress".into(),
            Obstacle::DeletedProgress => "its progress has been deleted".into(),
            Obstacle::DeletedStaging => {
                "an earlier undo is unfinished, and its staging topic has been deleted".into()
            }
            Obstacle::KeptStaging => "an abandoned undo has kept its staging topic".into(),
            Obstacle::ChangedTarget => "the topic has failed over or back since it began".into(),
            Obstacle::DeletedTopic => "the topic has been deleted since it began".into(),
            Obstacle::DeletedCheckpoint(key) => format!(
                "the last records that it appended to {} were deleted before it had recorded them",
                label(key)
            ),
            Obstacle::OtherRecords(key, offset) => format!(
                "{} has other records at offset {offset} than those that were due",
                label(key)
            ),
            Obstacle::DeletedAgain(key) => format!(
                "returned records of {} were deleted again before their retention",
                label(key)
            ),
            Obstacle::LostRecords(key) => format!("{} has lost returned records", label(key)),
            Obstacle::Rollback => "it is a rollback, which only Tarn 0.5.0 and earlier have".into(),
        }
    }

    fn remedy(&self, mirror: &str, topic: &str) -> String {
        let abandon = Command::abandon_undo(mirror, [topic]);
        let staging = format!("{UNDO_TOPIC_PREFIX}{topic}");
        match self {
            Obstacle::OverwrittenProgress | Obstacle::DeletedStaging => format!(
                "Give the earlier undo up, which records what it has appended: {abandon}. A new \
                 undo then appends the rest"
            ),
            Obstacle::DeletedProgress => format!(
                "Tarn no longer knows what it has appended, so a new undo can append records a \
                 second time. Give it up: {abandon}. That keeps {staging} on Tarn. A new undo with \
                 --force is possible once you have deleted that topic on Tarn"
            ),
            Obstacle::KeptStaging => format!(
                "The topic {staging} on Tarn may be the last copy of its records. To see what \
                 continuing that undo appends, add --force and --dry-run. If nobody needs those \
                 records, delete that topic on Tarn"
            ),
            Obstacle::ChangedTarget => format!(
                "Give it up, which resumes compaction on both clusters: {abandon}. A new undo then \
                 writes to the cluster that has the topic's applications"
            ),
            Obstacle::DeletedTopic => format!(
                "Give it up: {abandon}. Tarn keeps its copy. If this deletion was a mistake too, a \
                 new undo returns the topic"
            ),
            Obstacle::DeletedCheckpoint(_) => format!(
                "Give it up: {abandon}. A new undo then continues after the records that are known \
                 to have returned"
            ),
            Obstacle::OtherRecords(..) => format!(
                "Make sure that no other undo of the topic is running, and give this one up: \
                 {abandon}. A new undo with --force then appends the rest as another producer"
            ),
            Obstacle::DeletedAgain(_) => format!(
                "If that was intended, add --accept-removal to finish the undo. Otherwise stop \
                 whatever deletes them, and give the undo up: {abandon}. Tarn keeps its copy for a \
                 new undo"
            ),
            Obstacle::LostRecords(_) => format!(
                "Its log was truncated, for example after an unclean leader election. When its \
                 replicas are in sync, give the undo up: {abandon}. A new undo then appends what \
                 is missing. It needs --force if Tarn has kept {staging}"
            ),
            Obstacle::Rollback => format!(
                "Give it up, which resumes compaction: {abandon}. The keys that it has changed \
                 keep their values. tarn mirror restore with --to puts the earlier table into a \
                 new topic. If Tarn keeps {staging}, a new undo is possible once you have deleted \
                 that topic on Tarn"
            ),
        }
    }

    pub(crate) fn error(&self, mirror: &str, topic: &str) -> AdminError {
        AdminError::Differs(format!(
            "The undo of {topic} cannot continue, because {}. {}",
            self.reason(),
            self.remedy(mirror, topic)
        ))
    }
}

/// Stops a copy that must be the only writer of its partition.
pub(crate) fn foreign_write(key: &Key) -> AdminError {
    AdminError::NotReached(format!(
        "The undo has stopped, because an application is writing to {}. Stop its producer, and run \
         the command again",
        label(key)
    ))
}

#[cfg(test)]
mod tests {
    use super::Obstacle::*;

    #[test]
    fn each_remedy_previews_its_way_out_and_deletes_only_on_tarn() {
        const ABANDON: &str = ": tarn mirror undo m t --abandon --dry-run. ";
        let key = || ("t".into(), 0);
        for (obstacle, words) in [
            (OverwrittenProgress, [ABANDON, "appends the rest"]),
            (DeletedProgress, [ABANDON, "a second time"]),
            (DeletedStaging, [ABANDON, "appends the rest"]),
            (KeptStaging, ["--force and --dry-run", "last copy"]),
            (ChangedTarget, [ABANDON, "on both clusters"]),
            (DeletedTopic, [ABANDON, "returns the topic"]),
            (DeletedCheckpoint(key()), [ABANDON, "continues after"]),
            (OtherRecords(key(), 7), [ABANDON, "as another producer"]),
            (DeletedAgain(key()), [ABANDON, "--accept-removal"]),
            (LostRecords(key()), [ABANDON, "what is missing"]),
            (Rollback, [ABANDON, "restore with --to"]),
        ] {
            let remedy = obstacle.remedy("m", "t");
            assert!(words.iter().all(|part| remedy.contains(part)), "{remedy}");
            let elsewhere = remedy.replace("delete that topic on Tarn", "");
            for verb in ["delete ", "replace ", "recreate "] {
                assert!(!elsewhere.to_lowercase().contains(verb), "{remedy}");
            }
        }
    }
}
