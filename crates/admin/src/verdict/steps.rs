//! What remains to be done after a failover. Each step appears only where it applies. Pure.

use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::promotion::FenceState;
use tarn_mirror_model::remedy::{Command, Subcommand};

use super::advice::advice_line;
use super::diagnosis::Diagnosis;
use super::facts::Facts;
use crate::client_access::ClientAccess;
use crate::loss::{Loss, PartitionLoss};

const CHANGELOG_SUFFIX: &str = "-changelog";

pub(crate) const REWIND_STEP: &str = "\
If an application stores offsets outside Kafka, rewind only those above the end of the copy to \
that end. Otherwise it skips new records.";

/// The facts about a failover whose failback has not begun.
pub(crate) struct NextSteps<'a> {
    pub(crate) mirror: &'a str,
    pub(crate) clients: &'a ClientAccess,
    pub(crate) loss: Option<&'a Loss>,
    pub(crate) is_salvaged: bool,
    /// The sentence about the offsets at which consumers continue.
    pub(crate) consumer_outlook: &'a str,
}

/// The first step. `fences` has the state of each topic's fence, and is empty without any.
pub(crate) fn fence_step(fences: &[FenceState]) -> String {
    let reason = if fences.iter().all(|state| *state == FenceState::Impossible) {
        "It is not fenced."
    } else if fences.contains(&FenceState::Impossible) {
        "Not all of its topics are fenced."
    } else if fences.contains(&FenceState::Pending) {
        "It accepts writes until it is fenced, and from super users."
    } else {
        "It is fenced, except for super users."
    };
    format!("Keep clients away from the old source. {reason}")
}

fn may_have_lost(row: &PartitionLoss) -> bool {
    row.lost != Some(0) || !row.exact
}

fn may_reuse_offsets(row: &PartitionLoss) -> bool {
    may_have_lost(row) && (row.offset_gap == 0 || row.lost > Some(row.offset_gap.into()))
}

impl NextSteps<'_> {
    /// Whether `applies` holds for a partition, or the report is missing.
    fn any(&self, applies: fn(&PartitionLoss) -> bool) -> bool {
        let mut rows = self.loss.into_iter().flat_map(Loss::partitions).peekable();
        rows.peek().is_none() || rows.any(applies)
    }

    /// Empty if a loss is certain.
    fn condition(&self) -> &'static str {
        match self.loss.and_then(Loss::lost) {
            Some(1..) => "",
            _ => ", unless the source had no newer records",
        }
    }

    /// The steps that move the applications to this cluster.
    fn moves(&self, fences: &[FenceState]) -> Vec<String> {
        let condition = self.condition();
        let mut steps = vec![fence_step(fences)];
        if self.any(may_have_lost) && self.any(|row| row.topic.ends_with(CHANGELOG_SUFFIX)) {
            steps.push(format!(
                "Delete the state directories of Kafka Streams applications{condition}."
            ));
        }
        if self.any(may_reuse_offsets) {
            steps.push(REWIND_STEP.to_owned());
        }
        steps.push(self.clients.standby.clone().unwrap_or_else(|| {
            format!(
                "Restart the applications with bootstrap.servers={}, or point their DNS name at \
                 this cluster. {}",
                self.clients.address, self.consumer_outlook
            )
        }));
        steps
    }

    pub(crate) fn list(&self, fences: &[FenceState]) -> Vec<String> {
        let mut steps = self.moves(fences);
        if self.any(may_have_lost) && !self.is_salvaged {
            let salvage = Command::mirror(Subcommand::Salvage, self.mirror).on_all_topics();
            steps.push(format!(
                "To save lost records once Kafka is back: {salvage}"
            ));
        }
        let status = Command::mirror(Subcommand::Status, self.mirror);
        steps.push(format!("Keep the mirror. To return to Kafka: {status}"));
        steps
    }
}

impl Facts<'_> {
    pub(super) fn is_salvaged(&self) -> bool {
        let salvaged = &self.memory.salvaged;
        let mut topics = self.failed_over_topics().into_iter();
        topics.all(|topic| salvaged.contains(topic)) && !self.needs_salvage()
    }

    pub(super) fn next_steps(&self) -> Vec<String> {
        let topics = self.failed_over_topics();
        if topics.is_empty() || self.has_source_taken_over {
            return Vec::new();
        }
        let is_unfinished = self.has_notice(Cause::FailbackUnfinished);
        if is_unfinished || self.has_notice(Cause::FailbackVerified) {
            let advice = self.advice(Diagnosis::after_failover(self));
            let state = if is_unfinished { "begun" } else { "finished" };
            return vec![
                format!("A failback to Kafka has {state}. What it has copied stays on Kafka."),
                advice_line(&advice.text.replace('\n', " "), advice.action.as_ref()),
            ];
        }
        let mut set = self.topics_with_notice(Cause::Fence);
        set.extend(self.topics_with_notice(Cause::FenceForeign));
        let pending = self.topics_with_notice(Cause::FencePending);
        let fences = topics.iter().map(|topic| {
            if set.contains(topic) {
                FenceState::Set
            } else if pending.contains(topic) {
                FenceState::Pending
            } else {
                FenceState::Impossible
            }
        });
        // Only the failover itself can name the groups that were ahead. Later, every group is.
        let groups = self.on_mirror(Subcommand::Status).with("--groups");
        let consumer_outlook = format!(
            "A group that was ahead of the source at the failover skips records. Before a group \
             first runs on this cluster, compare its offsets: {groups}"
        );
        let steps = NextSteps {
            mirror: self.mirror,
            clients: &self.clients,
            loss: self
                .reverted_topics()
                .is_empty()
                .then_some(&self.recorded_loss),
            is_salvaged: self.is_salvaged(),
            consumer_outlook: &consumer_outlook,
        };
        match self.needs_reverse_mirror() {
            true => steps.moves(&Vec::from_iter(fences)),
            false => steps.list(&Vec::from_iter(fences)),
        }
    }
}
