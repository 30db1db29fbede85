//! The options that only Tarn has and that belong to single verbs: one table, and their values as
//! numbers and durations. Pure.
//!
//! Not here: what they mean; each verb reads its own.

use std::iter::Peekable;
use std::str::FromStr;
use std::time::Duration;

use super::Verb;
use crate::CliError;
use crate::values::{self, Syntax};

/// What follows an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Takes {
    /// So many values.
    Values(usize),
    /// One of these words; the first if none is given.
    Word(&'static [&'static str]),
}

const NOTHING: Takes = Takes::Values(0);
const VALUE: Takes = Takes::Values(1);
const BOOLEAN: Takes = Takes::Word(&["true", "false"]);

/// Name, what follows, and the verbs that it goes with. A verb that takes a word has a row, too.
pub(crate) const OWN: &[(&str, Takes, &[Verb])] = &[
    ("notices", NOTHING, &[Verb::Describe]),
    // Group offsets.
    ("groups", NOTHING, &[Verb::Describe]),
    // Lag.
    ("lag", NOTHING, &[Verb::Describe]),
    // Comparing.
    ("offline", Takes::Values(2), &[Verb::Verify]),
    ("from", VALUE, &[Verb::Verify]),
    ("sample", VALUE, &[Verb::Verify]),
    ("rate", VALUE, &[Verb::Verify]),
    ("timeout", VALUE, &[Verb::Verify]),
    ("compacted", NOTHING, &[Verb::Verify]),
    ("continuous", Takes::Word(&["on", "off"]), &[Verb::Verify]),
    ("interval", VALUE, &[Verb::Verify]),
    // The planned switch and drills.
    ("deadline", VALUE, &[Verb::Promote, Verb::Failback]),
    ("quiet-period", VALUE, &[Verb::Promote, Verb::Failback]),
    ("lease", VALUE, &[Verb::Promote]),
    ("force", NOTHING, &[Verb::Promote, Verb::Drill]),
    ("no-fence", NOTHING, &[Verb::Promote]),
    ("lift-fence", NOTHING, &[Verb::Promote]),
    (
        "drill",
        Takes::Word(&["create", "list", "delete"]),
        &[Verb::Drill],
    ),
    ("prefix", VALUE, &[Verb::Drill]),
    ("run", VALUE, &[Verb::Drill]),
    // Failover, readiness and failback.
    ("consistent", BOOLEAN, &[Verb::Remove]),
    ("fence", BOOLEAN, &[Verb::Remove]),
    ("max-rpo", VALUE, &[Verb::Check]),
    ("max-verify-age", VALUE, &[Verb::Check]),
    ("strict", NOTHING, &[Verb::Check]),
    ("resume-mirroring", NOTHING, &[Verb::Failback]),
    // History.
    ("no-table", NOTHING, &[Verb::Remove]),
    ("since", VALUE, &[Verb::History]),
    ("until", VALUE, &[Verb::History]),
    ("kind", VALUE, &[Verb::History]),
    ("limit", VALUE, &[Verb::History]),
    // Records that were cut.
    (
        "cut",
        Takes::Word(&["list", "export", "delete"]),
        &[Verb::Cut],
    ),
    ("id", VALUE, &[Verb::Cut]),
    ("to-topic", VALUE, &[Verb::Cut]),
    ("to-bootstrap-server", VALUE, &[Verb::Cut, Verb::Failback]),
    ("to-command-config", VALUE, &[Verb::Cut, Verb::Failback]),
];

/// The options of [`OWN`] that were given, with their values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OwnOptions(Vec<(&'static str, Vec<String>)>);

impl OwnOptions {
    /// Takes an option with its values, the first of which may be `inline` behind a `=`. `false`:
    /// the table has no such option.
    pub(super) fn take<'a>(
        &mut self,
        name: &str,
        inline: Option<&str>,
        rest: &mut Peekable<impl Iterator<Item = &'a String>>,
    ) -> Result<bool, CliError> {
        let Some(&(name, takes, _)) = OWN.iter().find(|row| row.0 == name) else {
            return Ok(false);
        };
        let refuse = |what: &str| Err(CliError::failed(format!("Option {name} {what}")));
        if self.has(name) {
            return refuse("is given twice");
        }
        let following = std::iter::from_fn(|| rest.next_if(|it| !it.starts_with("--")).cloned());
        let mut values: Vec<_> = inline
            .map(String::from)
            .into_iter()
            .chain(following)
            .collect();
        match (takes, values.as_slice()) {
            (Takes::Values(count), given) if given.len() == count => {}
            (NOTHING, _) => return refuse("takes no argument"),
            (VALUE, _) => return refuse("requires one argument"),
            (Takes::Values(count), _) => return refuse(&format!("requires {count} arguments")),
            (Takes::Word(words), []) => values.extend(words.first().map(|it| it.to_string())),
            (Takes::Word(words), [word]) if words.contains(&word.as_str()) => {}
            (Takes::Word(words), _) => {
                return refuse(&format!("takes one of {}", words.join(", ")));
            }
        }
        self.0.push((name, values));
        Ok(true)
    }

    /// Refuses an option that belongs to other verbs.
    pub(super) fn check(&self, verb: Verb) -> Result<(), CliError> {
        let misplaced = OWN
            .iter()
            .find(|row| self.has(row.0) && !row.2.contains(&verb));
        let Some((name, _, verbs)) = misplaced else {
            return Ok(());
        };
        let verbs: Vec<_> = verbs.iter().map(|verb| verb.word()).collect();
        let verbs = verbs.join(" or --");
        Err(CliError::failed(format!(
            "--{name} is only valid with --{verbs}"
        )))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static str, &[String])> {
        self.0
            .iter()
            .map(|(name, values)| (*name, values.as_slice()))
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.retain(|(given, _)| *given != name);
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.values(name).is_some()
    }

    pub(crate) fn values(&self, name: &str) -> Option<&[String]> {
        debug_assert!(OWN.iter().any(|row| row.0 == name), "no option {name}");
        let (_, values) = self.0.iter().find(|(given, _)| *given == name)?;
        Some(values)
    }

    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.values(name)?.first().map(String::as_str)
    }

    pub(crate) fn boolean(&self, name: &str) -> Option<bool> {
        self.value(name).map(|word| word == "true")
    }

    /// The value as `parse` reads it; the error says what is `expected`.
    pub(crate) fn parsed<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, CliError> {
        let Some(text) = self.value(name) else {
            return Ok(None);
        };
        let refusal =
            format!("Cannot parse argument '{text}' of option {name}: expected {expected}");
        parse(text).map(Some).ok_or(CliError::Failed(refusal))
    }

    pub(crate) fn value_as<T>(
        &self,
        name: &str,
        syntax: &Syntax<T>,
    ) -> Result<Option<T>, CliError> {
        self.parsed(name, syntax.expected, syntax.parse)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, CliError> {
        self.parsed(name, "a number", |text| text.parse().ok())
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>, CliError> {
        self.value_as(name, &values::DURATION)
    }
}
