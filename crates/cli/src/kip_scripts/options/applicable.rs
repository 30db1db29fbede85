//! Options that have no effect on a command. Kafka's tools ignore them, so they are removed with a
//! warning. They are rejected only if the command would do harm without them. Pure.

use super::Verb::{self, *};
use super::{Given, comma_list, verb_name};
use crate::CliError;

/// The verbs that change topics.
pub(super) const CHANGES: &[Verb] = &[Add, Remove, Pause, Resume, Recover];
const WITH_TOPICS: &[Verb] = &[Add, Remove, Pause, Resume, Recover, Describe];

/// Options and the verbs that obey them.
const VERBS: [(&str, &[Verb]); 7] = [
    ("topic", WITH_TOPICS),
    ("topics", WITH_TOPICS),
    ("mirror-config", &[Create, Alter]),
    ("add-config", &[Create, Alter]),
    ("delete-config", &[Alter]),
    ("allow-unreachable", &[Create]),
    ("replication-factor", &[Add]),
];

/// Without one of these, the command applies to everything.
const SELECTORS: [&str; 3] = ["mirror", "topic", "topics"];

/// Removes the options that have no effect, and returns a warning for each.
pub(super) fn remove_ignored(verb: Verb, given: &mut Given) -> Result<Vec<String>, CliError> {
    let mut warnings = Vec::new();
    let word = verb_name(given.style, verb);
    for (name, verbs) in VERBS {
        if verbs.contains(&verb) || !given.remove(name) {
            continue;
        }
        // The whole mirror would be deleted.
        if verb == Delete && SELECTORS.contains(&name) {
            let text = format!("--{name} is not valid with --{word}");
            return Err(CliError::Failed(text));
        }
        warnings.push(format!("--{name} has no effect with --{word}"));
    }
    for name in ["topic", "topics"] {
        if given.has("config") && given.remove(name) {
            warnings.push(format!("--{name} has no effect with --config"));
        }
    }
    warnings.extend(remove_empty(verb, given)?);
    Ok(warnings)
}

/// An empty value usually comes from an unset shell variable. A description may then show all
/// topics, but a change must not apply to all.
fn remove_empty(verb: Verb, given: &mut Given) -> Result<Vec<String>, CliError> {
    let is_empty = |value: &str| comma_list(value).is_empty();
    let mut warnings = Vec::new();
    for name in SELECTORS {
        if !given.all(name).any(is_empty) {
            continue;
        }
        if verb != Describe || name == "mirror" {
            return Err(CliError::Failed(format!("--{name} must not be empty")));
        }
        let values = &mut given.values;
        values.retain(|(option, value)| *option != name || !is_empty(value));
        warnings.push(format!("An empty --{name} has no effect"));
    }
    Ok(warnings)
}
