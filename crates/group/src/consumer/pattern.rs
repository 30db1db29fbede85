//! Subscriptions by regular expression, which the coordinator resolves to topic names.

use tarn_wire::{ErrorCode, Str};

use super::{ConsumerGroup, records};
use crate::managed::{GroupError, Turn};
use crate::re2::{Alphabet, Re2};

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

pub(super) fn compile(pattern: &str) -> Result<Re2, GroupError> {
    Re2::new(pattern, Alphabet::Ascii).map_err(|reason| {
        GroupError::new(
            ErrorCode::INVALID_REGULAR_EXPRESSION,
            format!("SubscribedTopicRegex `{pattern}` is invalid: {reason}"),
        )
    })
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
            .filter(|topic| regex.matches(&topic.name))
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
