//! One consequence of a change.

use std::fmt::Display;

use serde::Serialize;

/// How many names a sentence lists.
const NAMES_MAX: usize = 10;

/// The kinds of consequences, the most serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum EffectKind {
    /// It removes data of which no other copy is known.
    LastCopy,
    /// It removes a spare copy, a restriction or a safeguard.
    Protection,
    /// A mirror will undo it.
    UndoneByMirror,
    /// The consequences could not be determined.
    Unknown,
}

/// A consequence of a change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Effect {
    /// What scripts decide by.
    pub kind: EffectKind,
    /// One or more sentences, without a final period.
    pub text: String,
}

impl EffectKind {
    /// An effect of this kind.
    pub fn with(self, text: impl Into<String>) -> Effect {
        Effect {
            kind: self,
            text: text.into(),
        }
    }
}

/// The first names, and the number of the others.
pub(crate) fn listed(names: &[impl Display]) -> String {
    let shown = Vec::from_iter(names.iter().take(NAMES_MAX).map(ToString::to_string));
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
