//! Rejects empty values, and options that the command would otherwise ignore. Pure.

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

/// Options and the options that they leave without effect.
const CONFLICTS: [(&str, &[&str]); 7] = [
    ("config", &["topic", "topics", "groups", "lag", "notices"]),
    ("groups", &["failed", "lag", "notices"]),
    ("notices", &["failed", "lag"]),
    ("json", &["no-table"]),
    ("all-topics", &["topic", "topics"]),
    (
        "lift-fence",
        &["deadline", "quiet-period", "lease", "no-fence", "force"],
    ),
    (
        "offline",
        &["mirror", "exclude", "failed", "config", "wait", "dry-run"],
    ),
];

/// An empty value of these would mean "all".
const SELECTORS: [&str; 5] = ["mirror", "topic", "topics", "id", "kind"];

pub(super) fn check(verb: Verb, given: &Given) -> Result<(), CliError> {
    let reject = |text: String| Err(CliError::Failed(text));
    let values = given
        .values
        .iter()
        .map(|(name, value)| (*name, std::slice::from_ref(value)));
    let mut names = given.flags.clone();
    for (name, values) in values.chain(given.own.iter()) {
        let is_empty = values.iter().any(|it| comma_list(it).is_empty());
        if is_empty && (SELECTORS.contains(&name) || name == "run") {
            return reject(format!("--{name} must not be empty"));
        }
        names.push(name);
    }
    if let Some((name, _)) = VERBS
        .iter()
        .find(|it| names.contains(&it.0) && !it.1.contains(&verb))
    {
        return reject(format!("--{name} is not valid with --{}", verb.word()));
    }
    for (name, others) in CONFLICTS.iter().filter(|it| names.contains(&it.0)) {
        if let Some(other) = others.iter().find(|it| names.contains(it)) {
            return reject(format!("--{other} is not valid with --{name}"));
        }
    }
    Ok(())
}
