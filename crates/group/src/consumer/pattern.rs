//! Subscriptions by regular expression, which the coordinator resolves to topic names.

use regex::bytes::{Regex, RegexBuilder};
use tarn_wire::{ErrorCode, Str};

use super::{ConsumerGroup, records};
use crate::managed::{GroupError, Turn};

/// The limit of a compiled expression.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Which topics the sender of a heartbeat may subscribe to.
pub struct TopicAccess {
    /// The offset of the metadata with the ACLs that `may_describe` uses.
    pub metadata_offset: i64,
    /// Whether the sender has DESCRIBE on the topic.
    pub may_describe: Box<dyn Fn(&str) -> bool + Send>,
}

/// The topics that an expression matched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Resolved {
    /// Sorted.
    pub(super) topics: Vec<Str>,
    pub(super) metadata_offset: i64,
}

/// Compiles an RE2 expression that must match a whole topic name.
pub(super) fn compile(pattern: &str) -> Result<Regex, GroupError> {
    let unquoted = expand_quotes(pattern);
    let build = |text: &str| {
        let mut builder = RegexBuilder::new(text);
        builder.size_limit(COMPILED_BYTES_MAX).unicode(false);
        // Topic names are ASCII. Only `\p` classes need the much larger Unicode mode.
        builder.build().or_else(|_| builder.unicode(true).build())
    };
    // On its own first: wrapping would make `a)(b` valid.
    let compiled = build(&unquoted).and_then(|_| build(&format!("^(?:{unquoted})$")));
    compiled.map_err(|error| {
        let text = error.to_string();
        let reason = text.lines().last().unwrap_or_default();
        let reason = reason.trim_start_matches("error: ");
        GroupError::new(
            ErrorCode::INVALID_REGULAR_EXPRESSION,
            format!("SubscribedTopicRegex `{pattern}` is invalid: {reason}"),
        )
    })
}

/// Replaces `\Q...\E`, which the `regex` crate lacks, with the escaped text.
fn expand_quotes(pattern: &str) -> String {
    let (mut expanded, mut rest) = (String::new(), pattern);
    while let Some((plain, escaped)) = rest.split_once('\\') {
        expanded.push_str(plain);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let literal;
            (literal, rest) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex::escape(literal));
        } else {
            let mut characters = escaped.chars();
            expanded.push('\\');
            expanded.extend(characters.next());
            rest = characters.as_str();
        }
    }
    expanded + rest
}

impl ConsumerGroup {
    /// Matches the expression against the topics again if they or the ACLs have changed. Returns
    /// the result to store, or `None` if the stored one is current.
    pub(super) fn resolve(
        &self,
        pattern: &Str,
        access: &TopicAccess,
        turn: &Turn<'_>,
    ) -> Result<Option<Resolved>, GroupError> {
        let known = self.patterns.get(pattern);
        if known.is_some_and(|it| it.metadata_offset >= turn.topics_changed_at) {
            return Ok(None);
        }
        let regex = compile(pattern)?;
        let mut topics: Vec<Str> = (turn.image.topics().iter())
            .filter(|topic| regex.is_match(topic.name.as_bytes()))
            .filter(|topic| (access.may_describe)(&topic.name))
            .map(|topic| topic.name.clone())
            .collect();
        topics.sort();
        Ok(Some(Resolved {
            topics,
            metadata_offset: access.metadata_offset.min(turn.image.offset()),
        }))
    }

    /// Stores a result, and returns whether its topics differ from those before.
    pub(super) fn store_pattern(
        &mut self,
        pattern: &Str,
        new: Resolved,
        turn: &mut Turn<'_>,
    ) -> bool {
        let differs = (self.patterns.get(pattern)).is_none_or(|old| old.topics != new.topics);
        if differs {
            records::write_pattern(pattern, &new, turn);
        }
        self.patterns.insert(pattern.clone(), new);
        differs
    }

    /// Forgets the expression if no member subscribes to it any more.
    pub(super) fn release_pattern(&mut self, pattern: Option<&Str>, turn: &mut Turn<'_>) {
        if let Some(pattern) = pattern
            && self
                .members
                .values()
                .all(|it| it.pattern() != Some(pattern))
            && self.patterns.remove(pattern).is_some()
        {
            records::delete_pattern(pattern, turn);
        }
    }
}
