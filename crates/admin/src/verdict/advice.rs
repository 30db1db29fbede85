//! What to do about each diagnosis, and the command for it. Pure.
//!
//! No advised command deletes or replaces anything on Kafka, because Tarn cannot know which
//! records the applications need there. Such a step is described as the operator's choice.
//!
//! Guards M-51.

use serde::Serialize;
use tarn_mirror_model::failback::Omission;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_types::one_line;

use super::diagnosis::Diagnosis;
use super::facts::{Facts, TopicSet};
use crate::consistent::some_of;
use crate::health::Health;

const SOURCE_CLIENT_CONFIG: &str = "--to-command-config FILE";
pub(crate) const NO_POINT: &str =
    "No consistent point is known, so a failover can tear transactions.";

/// The command that a verdict advises.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AdvisedAction {
    /// The subcommand.
    pub kind: Subcommand,
    /// The command line. The operator replaces `FILE`, `HOST:PORT` and `TOPIC...`.
    pub command: String,
    /// `None` for all topics of the mirror.
    pub topics: Option<Vec<String>>,
    /// The options in the command line, each with its value.
    pub options: Vec<String>,
}

impl From<Command> for AdvisedAction {
    fn from(command: Command) -> AdvisedAction {
        AdvisedAction {
            kind: command.subcommand(),
            command: command.to_string(),
            topics: command.topics().map(Vec::from),
            options: command.options(),
        }
    }
}

/// The text has a line for each fact or risk, and then the next step. It ends with a colon if there
/// is an action.
pub(super) struct Advice {
    pub text: String,
    pub action: Option<AdvisedAction>,
}

impl Advice {
    pub(super) fn run(text: &str, command: Command) -> Advice {
        Text::default().run(text, command)
    }

    fn say(sentences: impl Into<String>) -> Advice {
        let mut text = Text::default();
        text.add(sentences);
        text.say()
    }
}

/// An advice that is put together sentence by sentence.
#[derive(Default)]
pub(super) struct Text {
    notes: Vec<String>,
    step: Vec<String>,
}

impl Text {
    /// Adds to the next step, which should stay within 40 words.
    pub(super) fn add(&mut self, sentence: impl Into<String>) {
        self.step.push(sentence.into());
    }

    /// Adds a fact, a risk or an alternative. It has a line above the step.
    pub(super) fn note(&mut self, sentence: impl Into<String>) {
        self.note_each([sentence.into()]);
    }

    pub(super) fn note_each(&mut self, sentences: impl IntoIterator<Item = String>) {
        self.notes.extend(sentences);
    }

    pub(super) fn finish(mut self, action: Option<AdvisedAction>) -> Advice {
        self.notes.push(self.step.join(" "));
        // The names of groups are text of other users.
        let lines = Vec::from_iter(self.notes.iter().map(|line| one_line(line)));
        Advice {
            text: lines.join("\n"),
            action,
        }
    }

    pub(super) fn say(self) -> Advice {
        self.finish(None)
    }

    pub(super) fn run(mut self, last: &str, command: Command) -> Advice {
        self.add(last);
        self.finish(Some(command.into()))
    }

    /// For a command in which neither `--all` nor a placeholder can stand for the topics.
    pub(super) fn finish_in_full(self, command: Command) -> Advice {
        self.finish(Some(AdvisedAction {
            command: command.full_line(),
            ..AdvisedAction::from(command)
        }))
    }
}

/// The advice, followed by its command.
pub(super) fn advice_line(text: &str, action: Option<&AdvisedAction>) -> String {
    match action {
        Some(action) => format!("{text} {}", action.command),
        None => text.to_owned(),
    }
}

impl Facts<'_> {
    pub(super) fn advice(&self, diagnosis: Diagnosis) -> Advice {
        let resume = |health| self.on_topics(Subcommand::Resume, &self.topics_with_health(health));
        match diagnosis {
            Diagnosis::NoQuorum => Advice::say(
                "Start a majority of its controllers; tarn cluster status names them. Until then, \
                 no failover is possible.",
            ),
            Diagnosis::Empty if !self.omitted_topics(Omission::Excluded).is_empty() => Advice::say(
                "mirror.topics.exclude has failed over all its topics. To return them to the \
                 mirror, first remove them from that list.",
            ),
            Diagnosis::Empty => Advice::run(
                "To copy the topics of the source:",
                self.on_topics(Subcommand::Add, &self.topics()),
            ),
            Diagnosis::WrongAddress => self.restore_address(),
            Diagnosis::BadCredentials => Advice::run(
                "That is no reason to fail over. Correct the mirror's credentials:",
                self.replace_credentials(),
            ),
            Diagnosis::SourceDown => self.fail_over("returns"),
            Diagnosis::SourceDegraded => self.fail_over("recovers"),
            Diagnosis::PartlyUnreachable => {
                Advice::say("The source is up. Check the network of the other brokers.")
            }
            Diagnosis::Deletion => self.undo_deletion(),
            Diagnosis::UnfinishedUndo => self.continue_undo(),
            Diagnosis::Failed => self.retry_failed(),
            Diagnosis::Paused => Advice::run("To continue copying:", resume(Health::Paused)),
            Diagnosis::Stalled | Diagnosis::NotReady if self.check.is_none() => Advice::run(
                "To see the cause and its remedy:",
                self.on_mirror(Subcommand::Check),
            ),
            Diagnosis::Stalled => Advice::say(
                "Resolve what the check reports. If the source is down, the status advises a \
                 failover once its connections have timed out.",
            ),
            Diagnosis::NotReady | Diagnosis::Problems => {
                let remedy = self.failing_item().and_then(|item| item.remedy.as_deref());
                Advice::say(remedy.unwrap_or("Resolve the problems that the status shows."))
            }
            Diagnosis::Lagging => Advice::say(
                "No action is needed while the lag falls. If it keeps growing, the mirror needs a \
                 higher rate.",
            ),
            Diagnosis::Healthy if self.has_notice(Cause::LateRecords) => self.export_late(),
            Diagnosis::Healthy if self.has_notice(Cause::Salvaged) => self.export_salvaged(),
            Diagnosis::Healthy => Advice::say("No action is needed."),
            _ if self.awaits_replacement(diagnosis) => self.explain_replacement(),
            Diagnosis::NewTopics => self.copy_new_topics(),
            Diagnosis::AwaitingSource => self.await_source(),
            Diagnosis::MirrorAgain => self.mirror_again(),
            Diagnosis::ReverseMirror => self.mirror_in_reverse(),
            Diagnosis::SplitBrain => self.end_split(),
            Diagnosis::Unsalvaged => self.save_lost_records(),
            Diagnosis::Fenced => self.lift_fence(),
            Diagnosis::FailedOver => self.fail_back(),
            Diagnosis::FailingBack => self.repeat_failback(),
            Diagnosis::Rebuilt => self.mirror_anew(),
        }
    }

    /// Whether the usual advice is a failback that an unfinished replacement would reject.
    fn awaits_replacement(&self, diagnosis: Diagnosis) -> bool {
        use Diagnosis::{FailedOver, FailingBack, Fenced};
        matches!(diagnosis, Fenced | FailedOver | FailingBack)
            && !self.topics_with_replacement().is_empty()
    }

    /// A retry cannot help a topic whose records are in an old format.
    fn retry_failed(&self) -> Advice {
        let failed = self.topics_with_health(Health::Failed);
        let retriable = &failed - &self.topics_with_notice(Cause::OldFormat);
        if retriable.is_empty() {
            let topics = some_of(&Vec::from_iter(failed.into_iter().map(String::from)));
            return Advice::say(format!(
                "The message format of {topics} is older than 0.11, and cannot be mirrored. {}",
                Cause::OldFormat.rule().advice
            ));
        }
        Advice::run(
            "Resolve the errors that the status shows, and then retry:",
            self.on_topics(Subcommand::Resume, &retriable),
        )
    }

    fn continue_undo(&self) -> Advice {
        let topics = self.topics_with_notice(Cause::UndoUnfinished);
        let abandon = Command::abandon_undo(self.mirror, topics.iter().copied());
        let text = format!(
            "If the undo is no longer running, finish it, or give it up with {}. To see what \
             remains:",
            self.for_source(abandon)
        );
        let preview = self.on_mirror(Subcommand::Undo).on_topics(topics);
        Advice::run(&text, self.for_source(preview))
    }

    /// It has no action, because the operator may also discard the records.
    fn export_salvaged(&self) -> Advice {
        Advice::say(format!(
            "Salvaged records have not been exported, and their files are not replicated. To \
             export them: {}",
            Command::export_salvaged(self.mirror)
        ))
    }

    /// Its command also exports any salvaged records.
    fn export_late(&self) -> Advice {
        Advice::say(format!(
            "A failback has truncated records that Kafka may lack, and their files are not \
             replicated. To export them: {}",
            Command::export_truncated(self.mirror)
        ))
    }

    pub(super) fn on_mirror(&self, subcommand: Subcommand) -> Command {
        Command::mirror(subcommand, self.mirror)
    }

    /// A command for these `topics` and no others.
    pub(super) fn on_topics(&self, subcommand: Subcommand, topics: &TopicSet<'_>) -> Command {
        let command = self.on_mirror(subcommand);
        // A failback of other topics must not return those that the source had deleted.
        let lost = match subcommand {
            Subcommand::Failback => self.omitted_topics(Omission::Lost),
            _ => TopicSet::new(),
        };
        let others = topics - &lost;
        if others.is_empty() && !topics.is_empty() {
            command.on_topics(topics.iter().copied())
        } else if others == &self.topics() - &lost {
            command.on_all_topics()
        } else {
            command.on_topics(others)
        }
    }

    /// For a command that connects to the source itself.
    pub(super) fn for_source(&self, action: Command) -> Command {
        match self.is_source_secured {
            true => action.with(SOURCE_CLIENT_CONFIG),
            false => action,
        }
    }

    pub(super) fn replace_credentials(&self) -> Command {
        self.on_mirror(Subcommand::Configure)
            .with("--config-file FILE")
    }

    fn restore_address(&self) -> Advice {
        if self.wrong_advertised_address().is_some() {
            let advice = Cause::WrongAdvertisedAddress.rule().advice;
            return Advice::say(format!("That is no reason to fail over. {advice}"));
        }
        // The command is pasted into a shell, and another user may have set this value.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".,:-_/[]".contains(&byte);
        let former = self.memory.former_bootstrap.as_deref();
        let former = former.filter(|address| address.bytes().all(is_plain));
        // The stored credentials do not follow a new address.
        let configure = match self.is_source_secured {
            true => self.replace_credentials(),
            false => self.on_mirror(Subcommand::Configure),
        };
        Advice::run(
            "That is no reason to fail over. Correct the address, or restore the former one:",
            configure.set("bootstrap.servers", former.unwrap_or("HOST:PORT")),
        )
    }

    fn fail_over(&self, recovers: &str) -> Advice {
        let action = self.on_topics(Subcommand::Failover, &self.topics());
        let is_consistent = self.advises_consistent();
        let is_held = (self.point.as_ref()).is_some_and(|point| point.held_because.is_some());
        let action = match (self.is_consistent_by_default, is_consistent) {
            (_, true) if is_held => action.with("--consistent"),
            (Some(false) | None, true) => action.with("--consistent"),
            (Some(true), false) => action.with("--consistent=false"),
            _ => action,
        };
        let mut text = Text::default();
        match &self.point {
            None if self.is_point_unread => text.note(
                "The consistent point could not be read in time. If that persists, tarn cluster \
                 status shows which node of this cluster to repair or stop.",
            ),
            _ if is_consistent => {}
            Some(point) if point.available => {}
            _ => text.add(NO_POINT),
        }
        text.add(format!("Mirroring resumes if the source {recovers}."));
        text.run("If it is lost, fail over:", action)
    }

    /// Whether the topic of the advised undo is mirrored, so that it writes to the source.
    pub(super) fn is_deleted_at_source(&self) -> bool {
        let topic = self.undo().and_then(|mut offer| offer.topics.pop());
        topic.is_some_and(|topic| self.active_topics().contains(topic.as_str()))
    }

    fn undo_deletion(&self) -> Advice {
        let mut text = Text::default();
        let mut undo = self.undo_action();
        if self.is_deleted_at_source() {
            text.add("That is no reason to fail over.");
            undo = undo.map(|undo| self.for_source(undo));
        }
        text.add(
            "If it was a mistake, see what an undo would append, and what each group would read \
             twice:",
        );
        text.finish(undo.map(AdvisedAction::from))
    }
}
