//! Takes the topics out of a failback that only their names can select (docs/failback.md).

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_mirror_model::failback::Omission;
use tarn_mirror_model::remedy::{Command, Subcommand};

use crate::client::Admin;
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::topics::Topics;

/// How long the brokers get to count the new records of excluded topics.
const USAGE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The applications of a recreated topic move to Tarn like all others, and write to its old copy.
pub(crate) const LOST_TOPIC_CHOICES: &str = "\
If that was intended, first save any records that were written to them since the failover, and \
then delete them on Tarn. A failback rejects a topic that was created again and has records on \
Kafka.";

fn topics_of<'a>(rows: impl Iterator<Item = &'a PartitionRow>) -> Vec<String> {
    let mut topics = Vec::from_iter(rows.map(|row| row.topic.clone()));
    topics.dedup();
    topics
}

impl Admin {
    /// Removes the omitted topics from the sorted `rows` of a `selection` without names. Warns of
    /// those that a failback would have returned records of. Fails if the source has lost all.
    pub async fn leave_out_omitted(
        &self,
        mirror: &str,
        selection: &Topics,
        rows: &mut Vec<PartitionRow>,
    ) -> Result<(), AdminError> {
        if matches!(selection, Topics::Names(_)) {
            return Ok(());
        }
        let omitted = Vec::from_iter(rows.extract_if(.., |row| row.tarn.omission.is_some()));
        let command = |topics: &[String]| {
            let command = Command::mirror(Subcommand::Failback, mirror);
            command.on_topics(topics).full_line()
        };
        let written = self.excluded_with_new_records(mirror, &omitted).await;
        if !written.is_empty() {
            self.events.warn(format!(
                "These topics are left out because mirror.topics.exclude matches them, but Tarn \
                 may have records of them that Kafka lacks: {}. To return those records: {}",
                written.join(", "),
                command(&written)
            ));
        }
        let is_lost = |row: &&PartitionRow| row.tarn.omission == Some(Omission::Lost);
        let lost = topics_of(omitted.iter().filter(is_lost));
        if lost.is_empty() {
            return Ok(());
        }
        let text = format!(
            "These topics are left out, because the source had deleted them before the failover: \
             {}. {LOST_TOPIC_CHOICES} To copy them to Kafka: {}",
            lost.join(", "),
            command(&lost)
        );
        if rows.is_empty() {
            return Err(AdminError::Precondition(text));
        }
        self.events.warn(text);
        Ok(())
    }

    /// A partition counts as written unless its leader reports that it is not.
    async fn excluded_with_new_records(&self, mirror: &str, rows: &[PartitionRow]) -> Vec<String> {
        let excluded = || rows.iter().filter(|row| row.is_excluded());
        let topics = topics_of(excluded());
        if topics.is_empty() {
            return topics;
        }
        let loss = self.loss_with_usage(mirror, &topics, USAGE_WAIT_MAX).await;
        let unwritten = loss.partitions().filter(|row| row.usage.written == Some(0));
        let unwritten = BTreeSet::from_iter(unwritten.map(|row| (&row.topic, row.partition)));
        topics_of(excluded().filter(|row| !unwritten.contains(&(&row.topic, row.partition))))
    }
}
