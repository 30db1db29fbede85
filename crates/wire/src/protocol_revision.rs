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
}

impl ProtocolRevision {
    /// The word for it in `mirror.wire.dialect` and in the stored definition of a mirror. Operators
    /// have these words in their files and metadata logs hold them, so they stay as they were first
    /// chosen; nothing else spells them.
    pub const fn config_value(self) -> &'static str {
        match self {
            ProtocolRevision::April2026 => "early",
            ProtocolRevision::July2026 => "late",
        }
    }

    /// Reads what [`ProtocolRevision::config_value`] wrote. Up to 0.5.0, a mirror's definition
    /// could also have `next`, whose requests and error codes were those of July 2026.
    pub fn from_config_value(value: &str) -> Option<ProtocolRevision> {
        match value {
            "early" => Some(ProtocolRevision::April2026),
            "late" | "next" => Some(ProtocolRevision::July2026),
            _ => None,
        }
    }
}

impl fmt::Display for ProtocolRevision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ProtocolRevision::April2026 => "April 2026",
            ProtocolRevision::July2026 => "July 2026",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Configuration files and metadata logs hold these words.
    #[test]
    fn the_stored_words_never_change() {
        use ProtocolRevision::{April2026, July2026};
        for (word, revision) in [("early", April2026), ("late", July2026)] {
            assert_eq!(revision.config_value(), word);
            assert_eq!(ProtocolRevision::from_config_value(word), Some(revision));
        }
        assert_eq!(ProtocolRevision::from_config_value("next"), Some(July2026));
        assert_eq!(ProtocolRevision::from_config_value("auto"), None);
    }
}
