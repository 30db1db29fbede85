//! The events of operators' commands: who did what. They never hold the value of a key. Not here:
//! commands that are refused for lack of rights; a stranger could fill the history with them.

use tarn_mirror_model::effect::{Act, Effect};
use tarn_wire::Str;

use super::{Event, EventKind, History};
use crate::commands::TopicResult;
use crate::error::MirrorError;
use crate::revision::Caller;

/// A command with more topics is one event, not one for each.
const TOPIC_EVENTS_MAX: usize = 100;

/// A command under way. Its events have the time of its arrival, so they come before its effects.
pub struct Command<'a> {
    history: &'a History,
    caller: &'a Caller,
    arrived_ms: i64,
    act: Option<Act>,
}

impl<'a> Command<'a> {
    /// Notes the arrival of a command.
    pub fn begin(history: &'a History, caller: &'a Caller) -> Command<'a> {
        Command {
            history,
            caller,
            arrived_ms: (history.clock)(),
            act: None,
        }
    }

    /// What the command does if it succeeds, for the audit report.
    pub fn doing(self, act: Option<Act>) -> Command<'a> {
        Command { act, ..self }
    }

    fn event(&self, (mirror, topic): (&str, &str), verb: &str, rest: &str) -> Event {
        let text = format!("{verb} by {}{rest}", self.caller.author());
        Event::of_topic(mirror, topic, EventKind::Command, text).dated(self.arrived_ms)
    }

    /// Records a command that has changed the mirror, or these of its topics.
    fn record_done(&self, mut event: Event, topics: &[&str]) {
        if let Some(act) = self.act {
            let effect = Effect::new(act, &self.caller.author());
            event = event.with_effect(effect.on_topics(topics.iter().copied()));
        }
        self.history.record(event);
    }

    /// A command about a whole mirror has ended. A refusal may quote a value, and is left out.
    pub fn of_mirror<T>(&self, mirror: &str, verb: &str, result: &Result<T, MirrorError>) {
        if result.is_ok() {
            self.record_done(self.event((mirror, ""), verb, ""), &[]);
        }
    }

    /// These configs of a mirror were altered.
    pub fn of_configs(&self, mirror: &str, names: &[Str]) {
        let names: Vec<&str> = names.iter().map(Str::as_str).collect();
        let rest = format!(": {}", names.join(", "));
        let event = self.event((mirror, ""), "alter", &rest);
        self.history.record(event);
    }

    /// A command about topics has ended. A dry run has no `verb`, and leaves no event.
    pub fn of_topics(
        &self,
        mirror: &str,
        verb: Option<&str>,
        result: &Result<Vec<TopicResult>, MirrorError>,
    ) {
        let Some(verb) = verb else { return };
        let failed = |error: &MirrorError| format!(" failed: {error}");
        match result {
            Err(MirrorError::UnknownMirror(_)) => {}
            Err(error) => {
                let event = self.event((mirror, ""), verb, &failed(error));
                self.history.record(event);
            }
            Ok(topics) if (1..=TOPIC_EVENTS_MAX).contains(&topics.len()) => {
                for topic in topics {
                    let rest = topic.error.as_ref().map(failed).unwrap_or_default();
                    let event = self.event((mirror, &topic.name), verb, &rest);
                    match topic.error {
                        Some(_) => self.history.record(event),
                        None => self.record_done(event, &[]),
                    }
                }
            }
            Ok(topics) => {
                let done = topics.iter().filter(|topic| topic.error.is_none());
                let done = Vec::from_iter(done.map(|topic| topic.name.as_str()));
                let refused = topics.len() - done.len();
                let rest = format!(": {} topics, {refused} rejected", topics.len());
                self.record_done(self.event((mirror, ""), verb, &rest), &done);
            }
        }
    }
}
