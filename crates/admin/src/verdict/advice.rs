//! What to do about each diagnosis, and the command for it. Pure.
//!
//! No advised command deletes or replaces anything on Kafka, because Tarn cannot know which
//! records the applications need there. Such a step is described as the operator's choice.
//!
//! Guards M-51.

use serde::Serialize;
use tarn_mirror_model::check::Item;
use tarn_mirror_model::failback::Omission;
use tarn_mirror_model::lists::names;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_types::one_line;

use super::diagnosis::Diagnosis;
use super::facts::{Facts, TopicSet};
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
        use Diagnosis::{AwaitingSource, FailedOver, Fenced, ReverseMirror};
        let mut advice = self.next_step(diagnosis);
        let may_stay = matches!(
            diagnosis,
            AwaitingSource | ReverseMirror | Fenced | FailedOver
        );
        if may_stay && self.is_switched_over() && !self.has_source_taken_over {
            advice.text = format!("{}\n{}", self.offer_stay(), advice.text);
        }
        advice
    }

    /// The other way on after a switchover. The action remains the next command of the return.
    fn offer_stay(&self) -> String {
        let is_calm =
            self.cause_to_act_on().is_none() && self.failing_ids().is_empty() && !self.is_lagging();
        let lead = match is_calm {
            true => "No action is needed while the applications run on Tarn. ",
            false => "",
        };
        let step = match self.is_after_failover() {
            true => "delete the mirror",
            false => "promote the other topics, and then delete the mirror",
        };
        let delete = self.on_mirror(Subcommand::Delete);
        format!("{lead}To stay on Tarn for good, {step}: {delete}")
    }

    fn next_step(&self, diagnosis: Diagnosis) -> Advice {
        let resume = |health| self.on_topics(Subcommand::Resume, &self.topics_with_health(health));
        match diagnosis {
            Diagnosis::NoQuorum => Advice::say(
                "Start a majority of its controllers; tarn cluster status names them. Until then, \
                 no failover is possible.",
            ),
            Diagnosis::Empty if !self.omitted_topics(Omission::Excluded).is_empty() => Advice::say(
                "mirror.topics.exclude has ended the copy of all its topics. To return them to \
                 the mirror, first remove them from that list.",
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
            Diagnosis::NotReady if self.fails_for_late_commit() => self.move_late_group(),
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
            Diagnosis::Lagging | Diagnosis::Healthy => self.follow_notices(diagnosis),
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

    fn follow_notices(&self, diagnosis: Diagnosis) -> Advice {
        const HIGHER_RATE: &str = "keeps growing, the mirror needs a higher rate.";
        let cause = match (self.cause_to_act_on(), diagnosis) {
            (None, Diagnosis::Healthy) => return Advice::say("No action is needed."),
            (None, _) => {
                let text = format!("No action is needed while the lag falls. If it {HIGHER_RATE}");
                return Advice::say(text);
            }
            (Some(Cause::LateCommit), _) => return self.move_late_group(),
            (Some(Cause::LateRecords), _) => return self.export_late(),
            (Some(Cause::Salvaged), _) => return self.export_salvaged(),
            (Some(cause), _) => cause,
        };
        let mut text = Text::default();
        if diagnosis == Diagnosis::Lagging {
            text.note(format!("If the lag {HIGHER_RATE}"));
        }
        let (rule, items) = (cause.rule(), names(self.topics_with_notice(cause)));
        text.note(format!("{}: {items}.", rule.summary.trim_end_matches(':')));
        text.add(rule.advice);
        text.say()
    }

    /// Whether the last check has failed only because a group is ahead after a failback.
    fn fails_for_late_commit(&self) -> bool {
        self.has_notice(Cause::LateCommit)
            && self.check.is_none()
            && self.failing_ids() == [Item::Groups.id()]
    }

    /// It names no offset. A consumer can commit one that it has reached before the truncation, and
    /// on Kafka that one can lie beyond records that it has not read.
    fn move_late_group(&self) -> Advice {
        let mut text = Text::default();
        text.note(format!(
            "A group has advanced in {} on Tarn since the failback, so it repeats that work on \
             Kafka. If it reads the standby on purpose, add it to mirror.groups.exclude.",
            names(self.topics_with_notice(Cause::LateCommit))
        ));
        let (group, place) = match &self.late_commit {
            Some(it) => (it.group.as_str(), format!("{}:{}", it.topic, it.partition)),
            None => ("GROUP", "TOPIC:PARTITION".to_owned()),
        };
        let reset = Command::new(Subcommand::ResetGroup)
            .operand(group)
            .option("--topic", &place)
            .with("--to OFFSET")
            .with("--bootstrap-server HOST:PORT");
        text.add(format!(
            "Stop its consumers. Its offset on Tarn can mean another record on Kafka, so find its \
             first unprocessed record there, and move it on Kafka: {reset}"
        ));
        text.say()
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
            let topics = names(failed);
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
