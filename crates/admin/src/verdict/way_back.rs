//! The advice after a failover, which leads back to the source one step at a time. Pure.
//!
//! The status cannot run the plan of a failback, because it has no credentials for Kafka. It
//! advises the failback itself only if it knows no obstacle, and otherwise its `--dry-run`.
//!
//! Guards M-51 and M-70.

use std::collections::BTreeSet;

use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::failback::Omission;
use tarn_mirror_model::lists::names;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::usage::SourceState;
use tarn_mirror_model::words::{count, subject};

use super::advice::{Advice, Text};
use super::facts::{Facts, TopicSet};
use super::usage::{TopicUsage, UsedSide};
use crate::failback_marks::{SKIPS_LOST, StoredOption};
use crate::failback_state::REPLACEMENT_CHOICES;
use crate::format::utc;
use crate::omissions::LOST_TOPIC_CHOICES;

/// The options that every run of one failback needs.
const LASTING_OPTIONS: [StoredOption; 2] =
    [StoredOption::AcceptRemoval, StoredOption::OtherAddress];
/// The most topics in a command that has to name each. The next verdict covers the others.
const LISTED_TOPICS_MAX: usize = 100;

const STAY: &str = "If they stay on the source, they can keep running. Mirror the topics again:";
const STAY_FENCED: &str =
    "If they stay on the source, lift the fence there, and then add the topics again:";
const RETURN_PROGRESS: &str =
    "If groups have read them on Tarn, only a failback returns that progress";

/// For the next step, whose length must not grow with the number of topics.
fn few(topics: &TopicSet<'_>) -> String {
    match topics.len() {
        ..=3 => names(topics),
        many => count(many, "topic"),
    }
}

/// A failback to advise.
struct Failback {
    command: Command,
    /// Why only its plan can show whether it is possible and harmless.
    doubts: Vec<String>,
}

impl Failback {
    fn command(&self) -> Command {
        match self.doubts.is_empty() {
            true => self.command.clone(),
            false => self.command.clone().with("--dry-run"),
        }
    }

    /// Adds the doubts and the words that precede the command to the `text`.
    fn explain(&self, text: &mut Text, purpose: &str) {
        text.note_each(self.doubts.iter().cloned());
        match self.doubts.is_empty() {
            true => text.add(purpose),
            false => text.add("To see the plan of the failback:"),
        }
    }

    fn advise(self, mut text: Text, purpose: &str) -> Advice {
        self.explain(&mut text, purpose);
        text.finish(Some(self.command().into()))
    }
}

impl Facts<'_> {
    /// Where the applications belong, unless they evidently use Tarn, and the topics that were
    /// used on both clusters.
    fn sides(&self) -> Text {
        let usage = self.usage();
        let mut text = Text::default();
        if !usage.iter().any(TopicUsage::has_used_tarn) {
            let place = format!("at {}, if they are to move.", self.clients.address);
            match self.is_after_failover() {
                true => text.add(format!("Point the applications {place}")),
                false => text.note(format!(
                    "Point the applications of the moved topics {place}"
                )),
            }
        }
        text.note_each(both_sides(&usage));
        text
    }

    /// While neither cluster has been used, the failover may have been a false alarm. The topics
    /// can then be mirrored again without a failback.
    fn false_alarm(&self) -> Option<Text> {
        let is_unused = self.usage().iter().all(|it| it.side == UsedSide::Neither)
            && !self.has_notice(Cause::NewTopic);
        let is_source_intact = self.topics_missing_at_source().is_empty()
            && self.omitted_topics(Omission::Lost).is_empty();
        if !is_unused || !is_source_intact {
            return None;
        }
        let mut text = Text::default();
        text.note(format!(
            "Neither cluster has accepted a record of {} since the failover. {}",
            names(self.failed_over_topics()),
            self.offer_move()
        ));
        Some(text)
    }

    pub(super) fn await_source(&self) -> Advice {
        let mut text = self.sides();
        if !self.is_loss_reported() {
            text.add("Wait until the brokers of this cluster report what the failover has lost.");
            return text.say();
        }
        if self.is_switched_over() {
            text.add("To return to Kafka, wait until the source responds.");
            return text.say();
        }
        let awaited = self.awaited_topics();
        let scope = match awaited == self.failed_over_topics() {
            true => String::new(),
            false => format!(" of {}", few(&awaited)),
        };

        text.add(format!(
            "Wait until the source responds and the final loss{scope} is known."
        ));
        text.add("If it is up, check the mirror's address and credentials.");
        text.say()
    }

    pub(super) fn mirror_again(&self) -> Advice {
        let topics = self.topics_to_mirror_again();
        let mut usage = self.usage();
        usage.retain(|topic| topics.contains(topic.topic.as_str()));
        let counts = usage.iter().filter_map(|topic| topic.only_on_kafka);
        let offsets = count(counts.fold(0, i64::saturating_add), "offset");
        let mut text = Text::default();
        text.note(format!(
            "Since the failover, Tarn has accepted no record of {}, and the source has at least \
             {offsets} that Tarn lacks.",
            names(&topics)
        ));
        text.add(self.offer_move());
        if self.groups_ahead.is_none() {
            text.note(
                "The offsets of the groups could not be compared. A group that has read these \
                 topics on Tarn loses that progress if they are mirrored again.",
            );
        }
        self.stay_on_source(text, &topics)
    }

    fn offer_move(&self) -> String {
        let address = &self.clients.address;
        format!("If their applications are to move to Tarn, point them at {address}.")
    }

    fn stay_on_source(&self, mut text: Text, topics: &TopicSet<'_>) -> Advice {
        let fenced = topics & &self.fenced_topics();
        if !fenced.is_empty() {
            return text.run(STAY_FENCED, self.on_topics(Subcommand::Unfence, &fenced));
        }
        text.add(STAY);
        text.finish_in_full(self.add_again(topics))
    }

    /// With `--all`, an add would select every topic of the source.
    fn add_again(&self, topics: &TopicSet<'_>) -> Command {
        let listed = topics.iter().copied().take(LISTED_TOPICS_MAX);
        self.on_mirror(Subcommand::Add).on_topics(listed)
    }

    /// A command that runs on the source is no action of this cluster.
    pub(super) fn mirror_in_reverse(&self) -> Advice {
        let topics = self.failed_over_topics();
        let mut text = Text::default();
        if self.has_source_taken_over {
            text.note("The source has mirrored the topics back, and accepts writes again.");
            text.add("Start the applications there. To make this cluster their standby:");
            return text.finish_in_full(self.add_again(&topics));
        }
        if self.is_mirrored_back() {
            text.note("The source has mirrored the topics back.");
            text.add(format!(
                "To return the applications, promote the topics there. After that, run on this \
                 cluster: {}",
                self.add_again(&topics).full_line()
            ));
            return text.say();
        }
        if let Some(mut text) = self.false_alarm() {
            text.note(
                "If groups have read them here, only a reverse mirror returns that progress.",
            );
            return self.stay_on_source(text, &topics);
        }
        let on_reverse = |subcommand| Command::mirror(subcommand, "back");
        let create = on_reverse(Subcommand::Create).option("--source", &self.own_address);
        let add = on_reverse(Subcommand::Add).on_topics(topics.iter().copied());
        text = self.sides();
        text.note(
            "The source can mirror too, so a reverse mirror returns the topics, and saves the \
             records that the failover lost.",
        );
        text.add(format!(
            "Stop the source's clients, and run there: {create}; {add}"
        ));
        text.say()
    }

    pub(super) fn end_split(&self) -> Advice {
        let mut text = Text::default();
        text.note_each(both_sides(&self.usage()));
        let on_kafka = self.topics_ahead_on_kafka();
        if !on_kafka.is_empty() {
            text.note(format!(
                "Applications have used Tarn, but only the source has new records of {}. If no \
                 application on Tarn reads or writes these topics, you can mirror them again with \
                 {}.",
                names(&on_kafka),
                self.on_mirror(Subcommand::Add).on_topics(on_kafka.clone())
            ));
        }
        text.note(
            "If the applications belong on the source, mirror.allow.full.truncation lets you add \
             the topics again, which sets Tarn's new records aside, and resets the groups on Tarn \
             to the source's offsets.",
        );
        text.add(format!(
            "To keep the records of both clusters, stop the source's producers, or point them at \
             {}.",
            self.clients.address
        ));
        match self.needs_salvage() {
            true => text.run("Then save their records:", self.salvage()),
            false => text.say(),
        }
    }

    fn salvage(&self) -> Command {
        let topics = &self.failed_over_topics() - &self.topics_missing_at_source();
        self.on_topics(Subcommand::Salvage, &topics)
    }

    fn topics_missing_at_source(&self) -> TopicSet<'_> {
        self.topics_where(|row| row.usage.source == SourceState::LacksTopic)
    }

    pub(super) fn save_lost_records(&self) -> Advice {
        let mut text = self.sides();
        let growing = self.topics_with_notice(Cause::SplitBrain);
        if !growing.is_empty() {
            text.add(format!(
                "First stop the producers of {} on the source, because a fence does not stop \
                 super users.",
                few(&growing)
            ));
        }
        text.run("Save the lost records:", self.salvage())
    }

    pub(super) fn lift_fence(&self) -> Advice {
        let fenced = self.fenced_topics();
        let unfence = self.on_topics(Subcommand::Unfence, &fenced);
        if let Some(mut text) = self.false_alarm() {
            text.note(format!("{RETURN_PROGRESS}."));
            return text.run(STAY_FENCED, unfence);
        }
        let mut text = self.sides();
        text.add(format!(
            "To return to Kafka, first stop the old producers of {} there.",
            few(&fenced)
        ));
        let growing = self.topics_where(|row| row.usage.source_growth > Some(0));
        if !growing.is_empty() {
            let topics = names(&growing);
            text.note(format!(
                "Producers have written to {topics} there since the failover."
            ));
        }
        text.run("Lift the fence only just before the failback:", unfence)
    }

    /// It has no action, because the plan of a failback rejects these topics.
    pub(super) fn explain_replacement(&self) -> Advice {
        let mut text = Text::default();
        text.note(format!(
            "An earlier failback has begun to replace the logs of {} on Kafka.",
            names(self.topics_with_replacement())
        ));
        text.add(format!("{REPLACEMENT_CHOICES}."));
        text.say()
    }

    pub(super) fn fail_back(&self) -> Advice {
        if let Some(mut text) = self.false_alarm() {
            let add = self.add_again(&self.failed_over_topics());
            text.note(format!("{STAY} {}", add.full_line()));
            let failback = self.first_failback(&mut text);
            return failback.advise(text, &format!("{RETURN_PROGRESS}:"));
        }
        let mut text = self.sides();
        if !self.has_lost_nothing() {
            text.note(
                "A failback leaves any lost records on Kafka, so work that the applications have \
                 repeated on Tarn is then on Kafka twice.",
            );
        }
        let failback = self.first_failback(&mut text);
        // Only the operator knows whether a deletion was intended.
        if self.failed_over_topics() == self.omitted_topics(Omission::Lost) {
            let preview = failback.command.with("--dry-run");
            text.add(format!("To see what a failback would copy: {preview}"));
            return text.say();
        }
        failback.advise(text, "To return to Kafka:")
    }

    /// The failback of all failed-over topics. Adds the reasons for its options to the `text`.
    fn first_failback(&self, text: &mut Text) -> Failback {
        let mut topics = self.failed_over_topics();
        let lost = self.omitted_topics(Omission::Lost);
        if !lost.is_empty() {
            text.note(format!(
                "The source had deleted these topics before the failover, so only a failback that \
                 names them returns them: {}. {LOST_TOPIC_CHOICES}",
                names(&lost)
            ));
        }
        if topics != lost {
            topics = &topics - &lost;
        }
        let mut failback = self.failback_on(&topics, &[]);
        let at_risk = self.topics_at_risk_of_displacement();
        if !at_risk.is_empty() {
            failback.doubts.push(format!(
                "In these topics, compaction or retention.bytes can remove records that only \
                 Kafka has, once Tarn's records are appended: {}.",
                names(&at_risk)
            ));
        }
        let denied = self.topics_with_notice(Cause::FenceForeign);
        if !denied.is_empty() {
            failback.doubts.push(format!(
                "An ACL that Tarn does not lift denies writes to {} on Kafka.",
                names(&denied)
            ));
        }
        let missing = &self.topics_missing_at_source() & &topics;
        if !missing.is_empty() {
            failback.doubts.push(format!(
                "The source no longer has these topics, so a failback copies them whole: {}.",
                names(&missing)
            ));
        }
        failback
    }

    fn failback_on(&self, topics: &TopicSet<'_>, options: &[StoredOption]) -> Failback {
        let mut command = self.on_topics(Subcommand::Failback, topics);
        // The new topics belong to the same applications, and `--all` selects them too.
        if let Some(named) = command.topics() {
            let mut named = BTreeSet::from_iter(named.iter().cloned());
            let new_topics = self.topics_with_notice(Cause::NewTopic);
            named.extend(new_topics.into_iter().map(String::from));
            command = command.on_topics(named);
        }
        for option in options {
            command = command.with(option.flag());
        }
        let mut doubts = Vec::new();
        let rejections = topics
            .iter()
            .filter_map(|topic| self.progress_of(topic).rejection);
        let rejections = rejections.filter(|rejection| rejection.applies_to(options));
        if let Some(at_ms) = rejections.map(|rejection| rejection.at_ms).max() {
            doubts.push(format!(
                "This failback stopped or was rejected at {}. Its plan shows whether the obstacle \
                 remains.",
                utc(at_ms)
            ));
        }
        Failback {
            command: self.for_source(command),
            doubts,
        }
    }

    pub(super) fn repeat_failback(&self) -> Advice {
        let (topics, marks) = self.returning_topics();
        let options = marks.options_among(&StoredOption::ALL);
        let mut failback = self.failback_on(&topics, &options);
        let marked = self.memory.failbacks.iter();
        let skipped = marked.filter(|(_, of_topic)| of_topic.options == marks.options | SKIPS_LOST);
        let skipped = Vec::from_iter(skipped.map(|(topic, _)| topic.as_str())).join(",");
        if !skipped.is_empty() {
            failback.command = failback.command.option("--skip-lost", &skipped);
        }
        let is_cut_over = topics.iter().all(|topic| self.memory.is_cut_over(topic));
        let is_finished = topics.is_subset(&self.topics_with_notice(Cause::FailbackVerified));
        let mut text = Text::default();
        match (is_cut_over, is_finished) {
            (true, _) if self.is_silent_since_cutover(&topics) => {
                text.note("Tarn rejects writes since the cutover, and Kafka does not respond.");
                let repeat = failback.command;
                text.note(format!("If Kafka returns, repeat the failback: {repeat}"));
                let failover = self.on_topics(Subcommand::Failover, &topics);
                let purpose = "If it is lost, fail over, which makes Tarn writable again:";
                return text.run(purpose, failover);
            }
            (true, true) => {
                text.note("Tarn rejects writes, and the groups have their offsets on Kafka.");
                text.add("Start the applications of these topics on Kafka.");
            }
            (true, false) => {
                text.note("Tarn rejects writes, and the groups may not be on Kafka yet.");
                text.add("Keep the applications stopped.");
            }
            (false, true) => {
                text.note("The groups have their offsets on Kafka, but Tarn accepts writes too.");
                text.add("Stop any application that runs on Tarn.");
            }
            (false, false) => text = self.copy_progress(),
        }
        let effects = destructive_effects(&options);
        if !effects.is_empty() {
            text.note_each(effects);
            let choice = "If its command has ended, and you choose to continue:";
            failback.explain(&mut text, choice);
            text.add(failback.command().to_string());
            return text.say();
        }
        failback.advise(text, "If its command is no longer running, run it again:")
    }

    /// The applications stop only when the copy has caught up, or they wait for all of it.
    fn copy_progress(&self) -> Text {
        let topics = self.topics_with_notice(Cause::FailbackUnfinished);
        let progress = Vec::from_iter(topics.iter().map(|topic| self.progress_of(topic)));
        let has_begun_only = progress.iter().any(|it| it.phase == FailbackPhase::Begun);
        let uncopied = self.uncopied_offsets(&topics);
        // The brokers keep a run's report after a guard has stopped that run.
        let is_reported = progress
            .iter()
            .all(|it| it.is_caught_up && it.rejection.is_none());
        let is_caught_up = is_reported || (uncopied == Some(0) && !has_begun_only);
        let mut text = Text::default();
        if is_caught_up {
            text.note("The copy has caught up.");
            text.add(
                "Stop the applications on Tarn, but first make sure that its command is still \
                 running.",
            );
        } else if has_begun_only {
            text.add("Keep the applications running.");
            text.note(
                "The copy starts once Kafka has no other producers, and the groups that must move \
                 have no members there.",
            );
        } else {
            text.add("Keep the applications running until the copy has caught up.");
        }
        if let Some(offsets @ 1..) = uncopied {
            let offsets = subject(offsets, "offset", ["remains", "remain"]);
            text.note(match is_caught_up {
                true => format!("Tarn has accepted more since then: about {offsets} to be copied."),
                false => format!("About {offsets} to be copied."),
            });
        }
        text
    }

    pub(super) fn copy_new_topics(&self) -> Advice {
        let mut text = Text::default();
        let returning = self.returning_new_topics();
        if !returning.is_empty() {
            let names = names(&returning);
            text.note(format!(
                "The failback of {names} has not finished, and Tarn rejects their writes from its \
                 cutover on."
            ));
            let purpose = "If its command is no longer running, run it again:";
            return self.failback_of_new(text, &returning, purpose);
        }
        let new_topics = self.topics_with_notice(Cause::NewTopic);
        text.note(format!(
            "These topics were created on Tarn after the failover, and Kafka lacks their records: \
             {}.",
            names(&new_topics)
        ));
        text.add("To leave them on Tarn, name them in a failback with --release.");
        let purpose = "To copy them, which must be done before their applications start on Kafka:";
        self.failback_of_new(text, &new_topics, purpose)
    }

    fn failback_of_new(&self, mut text: Text, topics: &TopicSet<'_>, purpose: &str) -> Advice {
        let mut options = vec![StoredOption::CopyNewTopics];
        if let Some(topic) = self.rebuilt_topics().first() {
            options.extend(self.marks_of(topic).options_among(&LASTING_OPTIONS));
        }
        let mut failback = self.failback_on(topics, &options);
        let listed = topics.iter().copied().take(LISTED_TOPICS_MAX);
        failback.command = failback.command.on_topics(listed);
        failback.explain(&mut text, purpose);
        text.finish_in_full(failback.command())
    }

    /// It has no action, because it deletes topics on Tarn.
    pub(super) fn mirror_anew(&self) -> Advice {
        let mut topics = self.rebuilt_topics();
        let mut text = Text::default();
        if topics.is_empty() {
            topics = self.unjoined_copies();
        } else {
            text.note("If Kafka is a new cluster, it needs a new mirror.");
        }
        let mut writable = topics.clone();
        writable.retain(|topic| !self.memory.is_cut_over(topic));
        if !writable.is_empty() {
            let names = names(&writable);
            text.note(format!(
                "Tarn still accepts writes to {names} after their copy."
            ));
            return self.failback_of_new(text, &writable, "To copy any such records:");
        }
        let listed = || topics.iter().copied().take(LISTED_TOPICS_MAX);
        let delete = Command::new(Subcommand::DeleteTopic).on_topics(listed());
        let add = self.on_mirror(Subcommand::Add).on_topics(listed());
        text.note(format!(
            "Kafka has all records of {}, under other topic IDs, and Tarn rejects writes to them. \
             If Kafka is lost now, a failover makes them writable again.",
            names(&topics)
        ));
        text.add(format!(
            "Start the applications of these topics on Kafka. To mirror them, delete them on this \
             cluster and add them: {}; {}",
            delete.full_line(),
            add.full_line()
        ));
        text.say()
    }
}

/// Both counts of each topic that was used on both clusters.
fn both_sides(usage: &[TopicUsage]) -> Option<String> {
    let counts = |topic: &TopicUsage| {
        let on_tarn = match (topic.written_on_tarn, &topic.groups_ahead_on_tarn) {
            (Some(offsets @ 1..), _) => count(offsets, "offset"),
            (_, groups) => format!("read by {}", names(groups.as_ref()?)),
        };
        let on_kafka = count(topic.written_on_kafka?, "offset");
        let name = &topic.topic;
        Some(format!(
            "{name} ({on_tarn} on Tarn, at least {on_kafka} on the source)"
        ))
    };
    let both = usage.iter().filter(|topic| topic.side == UsedSide::Both);
    let both = Vec::from_iter(both.filter_map(counts));
    let list = names(&both);
    (!both.is_empty()).then(|| format!("Both clusters were used since the failover: {list}."))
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
