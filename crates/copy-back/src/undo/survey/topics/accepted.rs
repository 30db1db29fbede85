//! Accepted data returns only if its topic is named with `--since` and `--force`. The plan says
//! whether it does.

use tarn_admin::brokers::Result;
use tarn_admin::{AdminError, some_of};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::undo::Selected;
use tarn_wire::Uuid;

use super::{Found, Survey};
use crate::undo::checkpoint::Checkpoint;
use crate::undo::context::{TopicUndo, parse, staging_name};

const CONSENT: &str = "name the topic with --since and --force";

impl Found {
    pub(super) fn add_accepted(&mut self, topic: &TopicUndo) {
        self.accepted.push(topic.name.to_string());
    }

    pub(super) fn warn_of_accepted(&mut self, selected: Selected) {
        if self.accepted.is_empty() {
            return;
        }
        let topics = some_of(&self.accepted);
        self.warnings.push(match selected {
            Selected::ByForce => format!(
                "Accepted data of {topics} returns because of --force, although its deletion was \
                 intended"
            ),
            Selected::ByName | Selected::WithOthers => format!(
                "Accepted data of {topics} is left out, because its deletion was intended. To \
                 return it anyway, {CONSENT}"
            ),
        });
    }
}

impl Survey<'_> {
    /// Applies the rule to an abandoned undo, whose deletion may have been accepted since. No
    /// deletion can be accepted during any other undo.
    pub(super) fn check_continued(&self, found: &mut Found, topic: &TopicUndo) -> Result<()> {
        let name = &topic.name;
        let topic_id = Uuid(topic.task.mirror_topic.id);
        let has_accepted = (0..).zip(&topic.partitions).any(|(partition, state)| {
            let accepted_below = self.accepted.start_offset(topic_id, partition);
            state.lost.iter().any(|range| range.start < accepted_below)
        });
        if !has_accepted {
            return Ok(());
        }
        if self.selection.selected == Selected::ByForce {
            found.add_accepted(topic);
            return Ok(());
        }
        let key = (staging_name(name), 0);
        let checkpoint = parse::<Checkpoint>(&self.context.stored, &key)?;
        if !checkpoint.is_some_and(|checkpoint| checkpoint.is_abandoned) {
            return Ok(());
        }
        let staging = key.0.as_str();
        let delete = Command::new(Subcommand::DeleteTopic).on_topics([staging]);
        Err(AdminError::Precondition(format!(
            "The abandoned undo of {name} has accepted data. To return it anyway, {CONSENT}. \
             Otherwise delete its staging topic on Tarn: {}",
            delete.full_line()
        )))
    }
}
