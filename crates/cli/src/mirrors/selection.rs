//! Which topics `--topic` and `--topics` select, and where that is probably not what was meant.

use std::collections::BTreeSet;

use tarn_client::MetadataTopics;

use super::destination::Destination;
use super::patterns;
use crate::CliError;

/// Patterns resolved against a set of names.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// All names if there is no pattern.
    pub(super) topics: BTreeSet<String>,
    /// Patterns that match nothing.
    pub(super) unmatched: Vec<String>,
    /// Patterns that are the name of a topic, with the other topics that they match.
    ambiguous: Vec<(String, Vec<String>)>,
}

impl Selection {
    pub(super) fn new<'a>(wanted: &[String], names: impl Iterator<Item = &'a str>) -> Selection {
        let (names, mut selection) = (BTreeSet::from_iter(names), Selection::default());
        if wanted.is_empty() {
            selection
                .topics
                .extend(names.iter().map(ToString::to_string));
        }
        for pattern in wanted {
            let mut found =
                patterns::select(names.iter().copied(), std::slice::from_ref(pattern), &[]);
            if found.is_empty() {
                selection.unmatched.push(pattern.clone());
            }
            selection.topics.extend(found.iter().cloned());
            found.retain(|topic| !wanted.contains(topic));
            if names.contains(pattern.as_str()) && !found.is_empty() {
                selection.ambiguous.push((pattern.clone(), found));
            }
        }
        selection
    }

    /// For records that outlive their topics. A topic of the cluster without any is not a typo.
    pub(super) async fn of_records<'a>(
        wanted: &[String],
        names: impl Iterator<Item = &'a str>,
        destination: &Destination,
    ) -> Result<Selection, CliError> {
        let mut selection = Selection::new(wanted, names);
        if !selection.unmatched.is_empty() {
            let metadata = destination.cluster.metadata(&MetadataTopics::All).await;
            let topics = metadata.map_err(CliError::failed)?.topics;
            let names = topics.iter().filter_map(|it| it.name.as_deref());
            selection.unmatched = Selection::new(&selection.unmatched, names).unmatched;
        }
        Ok(selection)
    }

    /// Names the patterns that match nothing.
    pub(super) fn check(&self) -> Result<(), CliError> {
        match self.unmatched.is_empty() {
            true => Ok(()),
            false => Err(no_match(&self.unmatched.join(","))),
        }
    }

    pub(super) fn print_warnings(&self) {
        for (pattern, others) in &self.ambiguous {
            eprintln!(
                "Warning: '{pattern}' is a regular expression and also matches {}. '{}' matches \
                 only the one topic",
                others.join(", "),
                pattern.replace('.', "[.]")
            );
        }
    }
}

pub(super) fn no_match(pattern: &str) -> CliError {
    CliError::Failed(format!("No topics matching pattern '{pattern}' found"))
}

/// The selected topics, after printing any warnings. A pattern without a match is an error.
pub(super) fn choose<'a>(
    wanted: &[String],
    names: impl Iterator<Item = &'a str>,
) -> Result<BTreeSet<String>, CliError> {
    let selection = Selection::new(wanted, names);
    selection.check()?;
    selection.print_warnings();
    Ok(selection.topics)
}
