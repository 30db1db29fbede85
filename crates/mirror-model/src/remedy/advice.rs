//! Remedies with their names filled in, as brokers send them and tools show them.

use std::fmt;

use serde::Serialize;
use tarn_wire::messages::check_mirror_response::MirrorRemedy;

use super::command::{Command, Scope};
use super::kinds::{Remedy, Side};

/// Maximum length of an [`AdviceList`]. The next report has the rest.
const ENTRIES_MAX: usize = 50;

/// A remedy for one mirror. A tool can show it without knowing its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// See [`Remedy::kind`].
    pub kind: String,
    /// Where it is carried out.
    pub cluster: Side,
    /// What to do.
    pub text: String,
    command: Option<String>,
}

impl Advice {
    /// The line for a POSIX shell, if the remedy is a command.
    pub fn command(&self) -> Option<String> {
        self.command.clone()
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        match (&self.command, self.cluster) {
            (None, _) => Ok(()),
            (Some(line), Side::Destination) => write!(f, ", on the destination: {line}"),
            (Some(line), Side::Source) => write!(f, ", as an administrator of the source: {line}"),
        }
    }
}

impl Remedy<'_> {
    /// This remedy for the names of `scope`.
    pub fn advice(self, scope: Scope<'_>) -> Advice {
        let row = self.row();
        Advice {
            kind: row.kind.into(),
            cluster: row.cluster,
            text: row.text.into(),
            command: Command::of(self, scope).and_then(|command| command.line()),
        }
    }
}

/// Collects remedies without repetition. Commands that differ only in their topics become one.
#[derive(Debug, Default)]
pub struct AdviceList(Vec<(Advice, Option<Command>)>);

impl AdviceList {
    /// Adds a remedy. If it is not a command, `explanation` is its text.
    pub fn add(&mut self, remedy: Remedy<'_>, scope: Scope<'_>, explanation: &str) {
        if remedy == Remedy::Nothing {
            return;
        }
        let mut advice = remedy.advice(scope);
        let command = advice
            .command
            .take()
            .and_then(|_| Command::of(remedy, scope));
        if command.is_none() {
            advice.text = explanation.into();
        }
        self.insert(advice, command);
    }

    /// Adds all of `other`.
    pub fn append(&mut self, other: AdviceList) {
        for (advice, command) in other.0 {
            self.insert(advice, command);
        }
    }

    fn insert(&mut self, advice: Advice, command: Option<Command>) {
        let mut alike = self.0.iter_mut().filter(|(known, _)| *known == advice);
        let is_merged = alike.any(|(_, known)| match (known, &command) {
            (Some(known), Some(command)) => known.absorb(command),
            (known, command) => known.is_none() && command.is_none(),
        });
        if !is_merged && self.0.len() < ENTRIES_MAX {
            self.0.push((advice, command));
        }
    }

    /// The remedies, in the order in which they were added.
    pub fn finish(self) -> Vec<Advice> {
        let rendered = self.0.into_iter().map(|(advice, command)| Advice {
            command: command.and_then(|command| command.line()),
            ..advice
        });
        rendered.collect()
    }
}

impl From<Advice> for MirrorRemedy {
    fn from(advice: Advice) -> MirrorRemedy {
        MirrorRemedy {
            kind: advice.kind.into(),
            at_source: advice.cluster == Side::Source,
            text: advice.text.into(),
            command: advice.command.map(Into::into),
            ..Default::default()
        }
    }
}

impl From<&MirrorRemedy> for Advice {
    fn from(remedy: &MirrorRemedy) -> Advice {
        Advice {
            kind: remedy.kind.to_string(),
            cluster: if remedy.at_source {
                Side::Source
            } else {
                Side::Destination
            },
            text: remedy.text.to_string(),
            command: remedy.command.as_ref().map(ToString::to_string),
        }
    }
}
