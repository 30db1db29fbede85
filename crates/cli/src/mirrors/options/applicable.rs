//! Options that have no effect on a command. Earlier releases ignored them, so they are removed
//! with a warning. They are rejected only if the command would do harm without them. Pure.

use super::Verb::{self, *};
use super::{Given, comma_list};
use crate::CliError;

const WITH_TOPICS: &[Verb] = &[
    Add, Remove, Pause, Resume, Recover, Describe, Verify, Promote, Drill, History, Cut, Failback,
];

/// Options and the verbs that obey them.
const VERBS: [(&str, &[Verb]); 8] = [
    ("topic", WITH_TOPICS),
    ("topics", WITH_TOPICS),
    ("mirror-config", &[Create, Alter]),
    ("add-config", &[Create, Alter]),
    ("delete-config", &[Alter]),
    ("allow-unreachable", &[Create]),
    ("replication-factor", &[Add]),
    (
        "timeout-ms",
        &[
            Create, Alter, Delete, Add, Remove, Pause, Resume, Recover, List, Describe,
        ],
    ),
];

/// Options and the options that they leave without effect, by precedence.
const CONFLICTS: [(&str, &[&str]); 8] = [
    (
        "offline",
        &["mirror", "exclude", "failed", "config", "wait", "dry-run"],
    ),
    ("groups", &["config", "failed", "lag", "notices"]),
    ("config", &["topic", "topics", "lag", "notices"]),
    ("notices", &["failed", "lag"]),
    ("json", &["no-table"]),
    ("topic", &["all-topics"]),
    ("topics", &["all-topics"]),
    (
        "lift-fence",
        &["deadline", "quiet-period", "lease", "no-fence", "force"],
    ),
];

/// Without one of these, the command applies to everything.
const SELECTORS: [&str; 5] = ["mirror", "topic", "topics", "id", "kind"];

/// Removes the options that have no effect, and returns a warning for each.
pub(super) fn remove_ignored(verb: Verb, given: &mut Given) -> Result<Vec<String>, CliError> {
    let mut warnings = Vec::new();
    for (name, verbs) in VERBS {
        if verbs.contains(&verb) || !given.remove(name) {
            continue;
        }
        let word = verb.word();
        // The whole mirror would be deleted.
        if verb == Delete && SELECTORS.contains(&name) {
            let text = format!("--{name} is not valid with --{word}");
            return Err(CliError::Failed(text));
        }
        warnings.push(format!("--{name} has no effect with --{word}"));
    }
    for (name, others) in CONFLICTS {
        if given.contains(name) {
            let removed = others.iter().filter(|other| given.remove(other));
            warnings.extend(removed.map(|other| format!("--{other} has no effect with --{name}")));
        }
    }
    warnings.extend(remove_empty(verb, given)?);
    Ok(warnings)
}

/// An empty value usually comes from an unset shell variable. A report may then show everything,
/// but a change must not apply to everything.
fn remove_empty(verb: Verb, given: &mut Given) -> Result<Vec<String>, CliError> {
    let lists_truncations = given.own.value("cut") == Some("list");
    let only_reads = lists_truncations
        || matches!(verb, Describe | History)
        || (verb == Verify && !given.own.has("continuous"));
    let is_empty = |value: &str| comma_list(value).is_empty();
    let mut warnings = Vec::new();
    for name in SELECTORS.into_iter().chain(["run"]) {
        let is_own_empty = (given.own.iter())
            .any(|(option, values)| option == name && values.iter().any(|value| is_empty(value)));
        if !is_own_empty && !given.all(name).any(is_empty) {
            continue;
        }
        // No release has accepted an empty mirror name in other reports.
        if !only_reads || (name == "mirror" && !lists_truncations) {
            return Err(CliError::Failed(format!("--{name} must not be empty")));
        }
        given.own.remove(name);
        let values = &mut given.values;
        values.retain(|(option, value)| *option != name || !is_empty(value));
        warnings.push(format!("An empty --{name} has no effect"));
    }
    Ok(warnings)
}
