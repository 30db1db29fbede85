//! The events of operators' commands: who did what. They never hold the value of a key. Not here:
//! commands that are refused for lack of rights; a stranger could fill the history with them.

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
}

impl<'a> Command<'a> {
    /// Notes the arrival of a command.
    pub fn begin(history: &'a History, caller: &'a Caller) -> Command<'a> {
        Command {
            history,
            caller,
            arrived_ms: (history.clock)(),
        }
    }

    fn record(&self, (mirror, topic): (&str, &str), verb: &str, rest: &str) {
        let Caller {
            principal, address, ..
        } = self.caller;
        let text = format!("{verb} by {principal} from {address}{rest}");
        let mut event = Event::of_topic(mirror, topic, EventKind::Command, text);
        event.time_ms = Some(self.arrived_ms);
        self.history.record(event);
    }

    /// A command about a whole mirror has ended. A refusal may quote a value, and is left out.
    pub fn of_mirror<T>(&self, mirror: &str, verb: &str, result: &Result<T, MirrorError>) {
        if result.is_ok() {
            self.record((mirror, ""), verb, "");
        }
    }

    /// These configs of a mirror were altered.
    pub fn of_configs(&self, mirror: &str, names: &[Str]) {
        let names: Vec<&str> = names.iter().map(Str::as_str).collect();
        self.record((mirror, ""), "alter", &format!(": {}", names.join(", ")));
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
            Err(error) => self.record((mirror, ""), verb, &failed(error)),
            Ok(topics) if (1..=TOPIC_EVENTS_MAX).contains(&topics.len()) => {
                for topic in topics {
                    let rest = topic.error.as_ref().map(failed).unwrap_or_default();
                    self.record((mirror, &topic.name), verb, &rest);
                }
            }
            Ok(topics) => {
                let refused = topics.iter().filter(|topic| topic.error.is_some()).count();
                let rest = format!(": {} topics, {refused} rejected", topics.len());
                self.record((mirror, ""), verb, &rest);
            }
        }
    }
}
