//! The revisions of the mirror APIs: the same keys and versions with different bodies, states and
//! error numbers (docs/development/mirror-protocol.md). Not here: how a peer shows which one it
//! speaks.

use std::fmt;

/// A revision of KIP-1279's public prototype, by the month it was published in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProtocolRevision {
    /// The first one, of the tool `kafka-mirrors.sh`. Assumed where nothing tells.
    April2026,
    /// Renamed requests, stored patterns, the tool `kafka-cluster-mirrors.sh`.
    July2026,
    /// What can be seen coming after that; served where it is unambiguous.
    Later,
}

impl ProtocolRevision {
    /// Every revision, in the order they appeared.
    pub const ALL: [ProtocolRevision; 3] = [
        ProtocolRevision::April2026,
        ProtocolRevision::July2026,
        ProtocolRevision::Later,
    ];

    /// The word for it in `mirror.wire.dialect` and in the stored definition of a mirror. Operators
    /// have these words in their files and metadata logs hold them, so they stay as they were first
    /// chosen; nothing else spells them.
    pub const fn config_value(self) -> &'static str {
        match self {
            ProtocolRevision::April2026 => "early",
            ProtocolRevision::July2026 => "late",
            ProtocolRevision::Later => "next",
        }
    }

    /// Reads what [`ProtocolRevision::config_value`] wrote.
    pub fn from_config_value(value: &str) -> Option<ProtocolRevision> {
        ProtocolRevision::ALL
            .into_iter()
            .find(|revision| revision.config_value() == value)
    }

    /// Whether this is July 2026 or later: the later revision has the bodies, names and numbers of
    /// July 2026 in all that is served.
    pub const fn is_july_or_later(self) -> bool {
        !matches!(self, ProtocolRevision::April2026)
    }
}

impl fmt::Display for ProtocolRevision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ProtocolRevision::April2026 => "April 2026",
            ProtocolRevision::July2026 => "July 2026",
            ProtocolRevision::Later => "later",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Configuration files and metadata logs hold these words.
    #[test]
    fn the_stored_words_never_change() {
        let words = ProtocolRevision::ALL.map(ProtocolRevision::config_value);
        assert_eq!(words, ["early", "late", "next"]);
        for revision in ProtocolRevision::ALL {
            let read = ProtocolRevision::from_config_value(revision.config_value());
            assert_eq!(read, Some(revision));
        }
        assert_eq!(ProtocolRevision::from_config_value("auto"), None);
    }
}
