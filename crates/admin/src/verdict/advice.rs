//! What to do about each diagnosis, and the command for it. Pure.
//!
//! No advised command deletes or replaces anything on Kafka, because Tarn cannot know which
//! records the applications need there. Such a step is described as the operator's choice.
//!
//! Guards M-51.

use serde::Serialize;
use tarn_mirror_model::notice::Cause;

use super::diagnosis::Diagnosis;
use super::facts::{Facts, TopicSet};
use crate::consistent::some_of;
use crate::failback_marks::StoredOption;
use crate::format::utc;
use crate::health::Health;
use crate::table_choice::table_choice;

/// Topics that a command names. For more it has a placeholder.
const NAMED_MAX: usize = 10;
const DRY_RUN: &str = "--dry-run";
const SOURCE_CLIENT_CONFIG: &str = "--to-command-config FILE";
/// The options that every run of one failback needs.
const LASTING_OPTIONS: [StoredOption; 2] =
    [StoredOption::AcceptRemoval, StoredOption::OtherAddress];

/// A subcommand of `tarn mirror` that a verdict can advise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "each is named after its subcommand")]
pub enum ActionKind {
    Add,
    Resume,
    Configure,
    Check,
    Undo,
    Failover,
    Salvage,
    Unfence,
    Failback,
}

impl ActionKind {
    fn subcommand(self) -> &'static str {
        match self {
            ActionKind::Add => "add",
            ActionKind::Resume => "resume",
            ActionKind::Configure => "config",
            ActionKind::Check => "check",
            ActionKind::Undo => "undo",
            ActionKind::Failover => "failover",
            ActionKind::Salvage => "salvage",
            ActionKind::Unfence => "unfence",
            ActionKind::Failback => "failback",
        }
    }
}

/// The command that a verdict advises.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AdvisedAction {
    /// The subcommand.
    pub kind: ActionKind,
    /// The command line. The operator replaces `FILE`, `HOST:PORT` and `TOPIC...`.
    pub command: String,
    /// `None` for all topics of the mirror.
    pub topics: Option<Vec<String>>,
    /// The options in the command line, each with its value.
    pub options: Vec<String>,
}

impl AdvisedAction {
    pub(super) fn with(mut self, option: &str) -> AdvisedAction {
        self.command = format!("{} {option}", self.command);
        self.options.push(option.to_owned());
        self
    }
}

/// The text ends with a colon if there is an action.
pub(super) struct Advice {
    pub text: String,
    pub action: Option<AdvisedAction>,
}

impl Advice {
    fn run(text: impl Into<String>, action: AdvisedAction) -> Advice {
        Advice {
            text: text.into(),
            action: Some(action),
        }
    }

    fn say(text: impl Into<String>) -> Advice {
        Advice {
            text: text.into(),
            action: None,
        }
    }
}

/// The advice and its command in one line.
pub(super) fn advice_line(text: &str, action: Option<&AdvisedAction>) -> String {
    match action {
        Some(action) => format!("{text} {}", action.command),
        None => text.to_owned(),
    }
}

impl Facts<'_> {
    pub(super) fn advice(&self, diagnosis: Diagnosis) -> Advice {
        let resume = |health| self.on_topics(ActionKind::Resume, &self.topics_with_health(health));
        match diagnosis {
            Diagnosis::NoQuorum => Advice::say(
                "Start a majority of its controllers; tarn cluster status names them. Until then, \
                 no failover is possible.",
            ),
            Diagnosis::Empty => Advice::run(
                "To copy the topics of the source:",
                self.on_topics(ActionKind::Add, &self.topics()),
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
            Diagnosis::Failed => Advice::run(
                "Resolve the errors that the status shows, and then retry:",
                resume(Health::Failed),
            ),
            Diagnosis::Paused => Advice::run("To continue copying:", resume(Health::Paused)),
            Diagnosis::Stalled | Diagnosis::NotReady if self.check.is_none() => Advice::run(
                "To see the cause and its remedy:",
                self.on_mirror(ActionKind::Check),
            ),
            Diagnosis::Stalled => Advice::say(
                "Resolve what the check reports. If the source is down, the status advises a \
                 failover once its connections have timed out.",
            ),
            Diagnosis::NotReady | Diagnosis::Problems => {
                let remedy = self.failing_item().and_then(|item| item.remedy.as_deref());
                Advice::say(remedy.unwrap_or("Resolve the problems that the status shows."))
            }
            Diagnosis::Lagging => Advice::say("No action is needed while the lag falls."),
            Diagnosis::Healthy => Advice::say("No action is needed."),
            Diagnosis::SplitBrain => self.end_split(),
            Diagnosis::Unsalvaged => self.while_failed_over(
                match self.recorded_loss.is_exact() {
                    true => "Save the lost records:",
                    false => "Once the source is back, save the lost records:",
                },
                self.on_topics(ActionKind::Salvage, &self.failed_over_topics()),
            ),
            Diagnosis::Fenced => self.while_failed_over(
                "To return to Kafka, stop its old producers and lift the fence:",
                self.on_topics(ActionKind::Unfence, &self.fenced_topics()),
            ),
            Diagnosis::FailedOver => self.fail_back(),
            Diagnosis::FailingBack => self.repeat_failback(),
            Diagnosis::TablesDiffer => self.offer_table_choice(),
            Diagnosis::Rebuilt => self.mirror_anew(),
            Diagnosis::FailedBack => Advice::run(
                "Start the applications of these topics on Kafka. To mirror them again:",
                self.resume_mirroring(),
            ),
        }
    }

    fn on_mirror(&self, kind: ActionKind) -> AdvisedAction {
        AdvisedAction {
            kind,
            command: format!("tarn mirror {} {}", kind.subcommand(), self.mirror),
            topics: None,
            options: Vec::new(),
        }
    }

    /// A command for these `topics` and no others.
    pub(super) fn on_topics(&self, kind: ActionKind, topics: &TopicSet<'_>) -> AdvisedAction {
        let mut action = self.on_mirror(kind);
        if *topics == self.topics() {
            action.command += " --all";
            return action;
        }
        let names = Vec::from_iter(topics.iter().map(|topic| (*topic).to_owned()));
        action.command += &match names.len() {
            ..=NAMED_MAX => format!(" {}", names.join(" ")),
            _ => " TOPIC...".to_owned(),
        };
        action.topics = Some(names);
        action
    }

    /// For a command that connects to the source itself.
    fn for_source(&self, action: AdvisedAction) -> AdvisedAction {
        match self.is_source_secured {
            true => action.with(SOURCE_CLIENT_CONFIG),
            false => action,
        }
    }

    pub(super) fn replace_credentials(&self) -> AdvisedAction {
        self.on_mirror(ActionKind::Configure)
            .with("--config-file FILE")
    }

    fn restore_address(&self) -> Advice {
        // The command is pasted into a shell, and another user may have set this value.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".,:-_/[]".contains(&byte);
        let former = self.memory.former_bootstrap.as_deref();
        let former = former.filter(|address| address.bytes().all(is_plain));
        let option = format!("--set bootstrap.servers={}", former.unwrap_or("HOST:PORT"));
        Advice::run(
            "That is no reason to fail over. Correct the address, or restore the former one:",
            self.on_mirror(ActionKind::Configure).with(&option),
        )
    }

    fn fail_over(&self, recovers: &str) -> Advice {
        let action = self.on_topics(ActionKind::Failover, &self.topics());
        let is_consistent = self.advises_consistent();
        let action = match (self.is_consistent_by_default, is_consistent) {
            (Some(false) | None, true) => action.with("--consistent"),
            (Some(true), false) => action.with("--consistent=false"),
            _ => action,
        };
        let risk = match &self.point {
            _ if is_consistent => "",
            Some(point) if point.available => "",
            _ => "No consistent point is known, so a failover can tear transactions. ",
        };
        let text =
            format!("{risk}Mirroring resumes if the source {recovers}. If it is lost, fail over:");
        Advice::run(text, action)
    }

    /// The preview of an undo. The undo itself is never advised: the deletion may have been
    /// intended, and returned records can displace newer ones.
    pub(super) fn undo_action(&self) -> Option<AdvisedAction> {
        let offer = self.undo()?;
        // Without a time, an undo applies only to the topics with a notice.
        if offer.topics.len() > NAMED_MAX {
            let action = self.on_topics(ActionKind::Undo, &self.topics());
            return Some(action.with(DRY_RUN));
        }
        let mut action = self.on_mirror(ActionKind::Undo);
        action.command += &format!(" {}", offer.topics.join(" "));
        action.topics = Some(offer.topics);
        if let Some(time_ms) = offer.since_ms {
            action = action.with(&format!("--since {}", utc(time_ms)));
        }
        Some(action.with(DRY_RUN))
    }

    /// Whether the topics of the undo are mirrored, so that it writes to the source.
    pub(super) fn is_deleted_at_source(&self) -> bool {
        let topic = self.undo().and_then(|mut offer| offer.topics.pop());
        topic.is_some_and(|topic| self.active_topics().contains(topic.as_str()))
    }

    fn undo_deletion(&self) -> Advice {
        let text = "If it was a mistake, see what an undo would append, and what each group would \
                    read twice:";
        match self.is_deleted_at_source() {
            true => Advice {
                text: format!("That is no reason to fail over. {text}"),
                action: self.undo_action().map(|action| self.for_source(action)),
            },
            false => Advice {
                text: text.into(),
                action: self.undo_action(),
            },
        }
    }

    fn end_split(&self) -> Advice {
        let address = &self.clients.address;
        let stop = format!("Stop the source's producers, or point them at {address}.");
        match self.needs_salvage() {
            true => Advice::run(
                format!("{stop} Then save their records:"),
                self.on_topics(ActionKind::Salvage, &self.failed_over_topics()),
            ),
            false => Advice::say(stop),
        }
    }

    fn fail_back(&self) -> Advice {
        let action = self.on_topics(ActionKind::Failback, &self.failed_over_topics());
        let action = self.for_source(action);
        // Releasing a failback ends its notice, but not the deletion that it has begun.
        if !self.topics_with_begun_deletion().is_empty() {
            return Advice::say(format!(
                "{} {} Any failback finishes a deletion that has begun. If you choose to return to \
                 Kafka: {}",
                self.move_applications(),
                destructive_effects(&[StoredOption::DeleteLostRecords]).concat(),
                action.command
            ));
        }
        let text = match self.has_lost_nothing() {
            true => "To return to Kafka:",
            false => {
                "A failback leaves any lost records on Kafka, so work that the applications have \
                 repeated on Tarn is then on Kafka twice. To return to Kafka:"
            }
        };
        self.while_failed_over(text, action)
    }

    fn while_failed_over(&self, later: &str, action: AdvisedAction) -> Advice {
        Advice::run(format!("{} {later}", self.move_applications()), action)
    }

    fn move_applications(&self) -> String {
        let whose = match self.situation.is_after_failover() {
            true => "",
            false => " of the failed-over topics",
        };
        let address = &self.clients.address;
        format!("Point the applications{whose} at {address}.")
    }

    fn failback_with(&self, topics: &TopicSet<'_>, options: &[StoredOption]) -> AdvisedAction {
        let mut action = self.on_topics(ActionKind::Failback, topics);
        for option in options {
            action = action.with(option.flag());
        }
        action
    }

    fn mirror_anew(&self) -> Advice {
        let (topics, _) = self.failback(Cause::FailbackVerified);
        let topics = some_of(&Vec::from_iter(topics.into_iter().map(String::from)));
        Advice::say(format!(
            "Start the applications on Kafka. To mirror the topics that are new there ({topics}), \
             delete them on this cluster and add them again, as the failback has printed."
        ))
    }

    fn repeat_failback(&self) -> Advice {
        const STOP: &str = "Stop the applications on Tarn, so that the copy can end.";
        let (topics, marks) = self.failback(Cause::FailbackUnfinished);
        let options = marks.options_among(&StoredOption::ALL);
        let action = self.for_source(self.failback_with(&topics, &options));
        let effects = destructive_effects(&options);
        if !effects.is_empty() {
            return Advice::say(format!(
                "{STOP} {} If its command is no longer running, and you choose to continue it: {}",
                effects.join(" "),
                action.command
            ));
        }
        let text = match self.memory.records_steps {
            true => "If its command is no longer running, run it again:",
            false => {
                "The options of that run are not stored. If its command is no longer running, \
                 continue the copy:"
            }
        };
        Advice::run(format!("{STOP} {text}"), action)
    }

    fn offer_table_choice(&self) -> Advice {
        let (_, marks) = self.failback(Cause::FailbackVerified);
        let options = marks.options_among(&LASTING_OPTIONS);
        let action = self.failback_with(&self.topics_awaiting_table_choice(), &options);
        let choice = table_choice(self.differing_keys);
        Advice::run(
            format!("{choice} To count the keys of each table:"),
            self.for_source(action.with(DRY_RUN)),
        )
    }

    fn resume_mirroring(&self) -> AdvisedAction {
        let (topics, marks) = self.failback(Cause::FailbackVerified);
        let action = self.failback_with(&topics, &marks.options_among(&LASTING_OPTIONS));
        self.for_source(action.with(StoredOption::ResumeMirroring.flag()))
    }
}

/// One sentence for each of these options of a failback that deletes or replaces something.
fn destructive_effects(options: &[StoredOption]) -> Vec<String> {
    let sentence = |option: &StoredOption| {
        let effect = option.destructive_effect()?;
        let flag = option.flag();
        Some(format!(
            "The failback was begun with {flag}, which {effect}."
        ))
    };
    options.iter().filter_map(sentence).collect()
}
