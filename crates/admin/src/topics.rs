//! Which topics a workflow applies to.

use std::collections::BTreeSet;

use tarn_mirror_model::config::patterns::exactly;

use crate::error::AdminError;
use crate::events::Events;
use crate::patterns;

/// Topics as an operator specifies them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Topics {
    /// Every topic.
    #[default]
    All,
    /// Literal names.
    Names(Vec<String>),
    /// Regular expressions that must match the whole name.
    Patterns(Vec<String>),
}

impl Topics {
    /// The names or patterns as they were given.
    pub fn entries(&self) -> &[String] {
        match self {
            Topics::All => &[],
            Topics::Names(entries) | Topics::Patterns(entries) => entries,
        }
    }

    /// Equivalent patterns for a broker; none for [`Topics::All`].
    pub(crate) fn patterns(&self) -> Vec<String> {
        match self {
            Topics::Names(names) => names.iter().map(|name| exactly(name)).collect(),
            other => other.entries().to_vec(),
        }
    }

    /// Resolves the names or patterns against the `known` topics.
    pub fn select<'a>(&self, known: impl IntoIterator<Item = &'a str>) -> Selection {
        let known = BTreeSet::from_iter(known);
        let mut selection = Selection {
            is_literal: matches!(self, Topics::Names(_)),
            ..Selection::default()
        };
        if *self == Topics::All {
            selection
                .topics
                .extend(known.iter().map(ToString::to_string));
        }
        let entries = BTreeSet::from_iter(self.entries());
        let mut seen = BTreeSet::new();
        for entry in self.entries().iter().filter(|entry| seen.insert(*entry)) {
            let is_name = known.contains(entry.as_str());
            let mut found = match selection.is_literal {
                true => Vec::from_iter(is_name.then(|| entry.clone())),
                false => patterns::select(known.iter().copied(), std::slice::from_ref(entry), &[]),
            };
            if found.is_empty() {
                selection.unmatched.push(entry.clone());
            }
            selection.topics.extend(found.iter().cloned());
            found.retain(|topic| !entries.contains(topic));
            if is_name && !found.is_empty() {
                selection.ambiguous.push((entry.clone(), found));
            }
        }
        selection
    }

    /// As [`Topics::select`], but an entry without a match is an error, so that a typo cannot leave
    /// a topic out.
    pub fn choose<'a>(
        &self,
        known: impl IntoIterator<Item = &'a str>,
        events: &Events,
    ) -> Result<BTreeSet<String>, AdminError> {
        let selection = self.select(known);
        selection.check()?;
        selection.warn(events);
        Ok(selection.topics)
    }
}

/// [`Topics`] resolved against a set of names.
#[derive(Debug, Default)]
pub struct Selection {
    /// The selected topics.
    pub topics: BTreeSet<String>,
    /// The entries that match nothing.
    pub unmatched: Vec<String>,
    /// Patterns that are the name of a topic, with the other topics that they match.
    ambiguous: Vec<(String, Vec<String>)>,
    is_literal: bool,
}

impl Selection {
    /// Fails if an entry matches nothing.
    pub fn check(&self) -> Result<(), AdminError> {
        match (self.unmatched.is_empty(), self.is_literal) {
            (true, _) => Ok(()),
            (false, true) => Err(AdminError::UnknownTopics(self.unmatched.clone())),
            (false, false) => Err(AdminError::NoMatch(self.unmatched.clone())),
        }
    }

    /// Warns of patterns that were probably meant as names.
    pub fn warn(&self, events: &Events) {
        for (pattern, others) in &self.ambiguous {
            events.warn(format!(
                "'{pattern}' is a regular expression and also matches {}. '{}' matches only the \
                 one topic",
                others.join(", "),
                exactly(pattern)
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With quadratic time, this would not end.
    #[test]
    fn a_repeated_pattern_is_matched_once() {
        let known = Vec::from_iter((0..1_000).map(|index| format!("t{index}")));
        let topics = Topics::Patterns(vec![".*".into(); 50_000]);
        let selection = topics.select(known.iter().map(String::as_str));
        assert_eq!(selection.topics.len(), known.len());
    }

    #[test]
    fn a_dot_is_literal_in_a_name_and_a_wildcard_in_a_pattern() {
        let (known, entry) = (["a.b", "a-b"], vec!["a.b".to_owned()]);
        let (name, pattern) = (Topics::Names(entry.clone()), Topics::Patterns(entry));
        assert_eq!(Vec::from_iter(name.select(known).topics), ["a.b"]);
        assert_eq!(name.patterns(), ["a[.]b"]);
        assert_eq!(pattern.select(known).topics.len(), 2);
        let missing = name.select(["a-b"]).check();
        assert!(matches!(missing, Err(AdminError::UnknownTopics(_))));
        assert!(Topics::Names(Vec::new()).select(known).topics.is_empty());
    }
}
