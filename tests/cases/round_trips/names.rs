//! The topics and groups of the applications. Seeds share one Kafka, so each has its own prefix.

use std::fmt::Debug;

/// A topic that always exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    /// The input of the bank.
    Orders,
    Debits,
    Credits,
    /// Compacted. Its values add up to 0.
    Balances,
    /// Compacted, with tombstones that expire quickly.
    Profiles,
    Events,
    /// Its records are a month old, if its retention allows that.
    Archive,
    /// Its retention is two seconds.
    Metrics,
    /// The input of the Streams application.
    Clicks,
    Repartition,
    Changelog,
}

impl Topic {
    pub(super) const BANK: [Topic; 4] = [Self::Orders, Self::Debits, Self::Credits, Self::Balances];
    pub(super) const PLAIN: [Topic; 4] =
        [Self::Profiles, Self::Events, Self::Archive, Self::Metrics];
    pub(super) const STREAMS: [Topic; 3] = [Self::Clicks, Self::Repartition, Self::Changelog];

    pub(super) fn all() -> Vec<Topic> {
        [&Self::BANK[..], &Self::PLAIN, &Self::STREAMS].concat()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Group {
    /// Turns orders into transfers, exactly once.
    Teller,
    /// The Streams application.
    Counter,
    /// Reads a part of the plain topics.
    Reader,
}

impl Group {
    pub(super) const ALL: [Group; 3] = [Self::Teller, Self::Counter, Self::Reader];
}

#[derive(Clone, Debug)]
pub(super) struct Names {
    pub(super) prefix: String,
}

impl Names {
    fn of(&self, variant: impl Debug) -> String {
        format!("{}{variant:?}", self.prefix).to_lowercase()
    }

    pub(super) fn group(&self, group: Group) -> String {
        self.of(group)
    }

    pub(super) fn topic(&self, topic: Topic) -> String {
        match topic {
            Topic::Repartition => self.of(Group::Counter) + "-keys-repartition",
            Topic::Changelog => self.of(Group::Counter) + "-seen-changelog",
            _ => self.of(topic),
        }
    }

    /// The start of the names of the topics that come and go.
    pub(super) fn temporary(&self) -> String {
        format!("{}temporary-", self.prefix)
    }
}
