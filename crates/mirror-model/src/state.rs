//! The states of a mirror partition: the enum, its stable bytes, and how each revision of the
//! mirror APIs names and numbers them (docs/development/mirror-protocol.md §5). What may follow
//! what is in [`crate::transition`].

use std::fmt;

use tarn_wire::ProtocolRevision;

#[cfg(test)]
use tarn_metadata::DesiredState;

/// Actual state of one mirror partition. Persisted by [`MirrorState::byte`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MirrorState {
    /// The local log is made a prefix of the source's.
    Preparing,
    /// Records are copied.
    Mirroring,
    /// Fetching is being ended, to pause.
    Pausing,
    /// Nothing is copied; still read-only.
    Paused,
    /// Failover in progress.
    Stopping,
    /// Failed over: an ordinary, writable partition. Final until the operator adds the topic again.
    Stopped,
    /// Cannot go on; carries a text and an attempt counter.
    Failed,
    /// A batch waits until the local leader epoch has been raised above the source's.
    EpochFencing,
    /// The source diverged (unclean election there); the common prefix is being found.
    UleRecovery,
    /// No state is on record.
    Unknown,
}

/// Name and byte of one state in one revision.
type NameAndByte = (&'static str, i8);

/// A state, then what stands for it: in our records, in April 2026, and in July 2026.
type StateRow = (MirrorState, NameAndByte, NameAndByte, NameAndByte);

/// One row per state, in the order of [`MirrorState::ALL`].
const TABLE: [StateRow; 10] = {
    use MirrorState::*;
    [
        (
            Preparing,
            ("PREPARING", 0),
            ("PREPARING", 0),
            ("LOG_TRUNCATION", 0),
        ),
        (
            Mirroring,
            ("MIRRORING", 1),
            ("MIRRORING", 1),
            ("MIRRORING", 2),
        ),
        (Pausing, ("PAUSING", 2), ("PAUSING", 2), ("PAUSING", 3)),
        (Paused, ("PAUSED", 3), ("PAUSED", 3), ("PAUSED", 4)),
        (Stopping, ("STOPPING", 4), ("STOPPING", 4), ("STOPPING", 5)),
        (Stopped, ("STOPPED", 5), ("STOPPED", 5), ("STOPPED", 6)),
        (Failed, ("FAILED", 6), ("FAILED", 6), ("FAILED", 7)),
        (
            EpochFencing,
            ("EPOCH_FENCING", 8),
            ("MIRRORING", 1),
            ("EPOCH_FENCING", 1),
        ),
        (
            UleRecovery,
            ("ULE_RECOVERY", 9),
            ("MIRRORING", 1),
            ("LOG_TRUNCATION", 0),
        ),
        (Unknown, ("UNKNOWN", 16), ("UNKNOWN", 16), ("UNKNOWN", -1)),
    ]
};

impl MirrorState {
    /// Every state.
    pub const ALL: [MirrorState; 10] = {
        use MirrorState::*;
        [
            Preparing,
            Mirroring,
            Pausing,
            Paused,
            Stopping,
            Stopped,
            Failed,
            EpochFencing,
            UleRecovery,
            Unknown,
        ]
    };

    fn row(self) -> &'static StateRow {
        // ALL and TABLE have the same order; the test `tables_are_complete` guards it.
        &TABLE[MirrorState::ALL
            .iter()
            .position(|s| *s == self)
            .unwrap_or(9)]
    }

    /// Our own name (logs, our tool's details).
    pub fn name(self) -> &'static str {
        self.row().1.0
    }

    /// Reads our own name. Any other text is "don't know".
    pub fn named(name: &str) -> MirrorState {
        let found = TABLE.iter().find(|row| *row.1.0 == *name);
        found.map_or(MirrorState::Unknown, |row| row.0)
    }

    /// Our own stable byte: what is persisted, and what our brokers tell each other.
    pub fn byte(self) -> i8 {
        self.row().1.1
    }

    /// Reads our own byte. Anything unassigned is "don't know".
    pub fn from_byte(byte: i8) -> MirrorState {
        TABLE
            .iter()
            .find(|r| r.1.1 == byte)
            .map_or(MirrorState::Unknown, |r| r.0)
    }

    /// Name shown to a caller of this revision.
    pub fn name_for(self, revision: ProtocolRevision) -> &'static str {
        self.shown(revision).0
    }

    /// Byte shown to a caller of this revision (Read/WriteMirrorStates).
    pub fn byte_for(self, revision: ProtocolRevision) -> i8 {
        self.shown(revision).1
    }

    fn shown(self, revision: ProtocolRevision) -> NameAndByte {
        match revision {
            ProtocolRevision::April2026 => self.row().2,
            ProtocolRevision::July2026 => self.row().3,
        }
    }

    /// Reads a byte written in this revision. 16 and −1 mean UNKNOWN everywhere.
    pub fn from_byte_for(revision: ProtocolRevision, byte: i8) -> MirrorState {
        let column = |r: &StateRow| match revision {
            ProtocolRevision::April2026 => r.2.1,
            ProtocolRevision::July2026 => r.3.1,
        };
        // Rows that share a byte are ordered so that the plain state comes first.
        TABLE
            .iter()
            .find(|r| column(r) == byte)
            .map_or(MirrorState::Unknown, |r| r.0)
    }

    /// Whether records may come in from the source in this state.
    pub fn is_fetching(self) -> bool {
        matches!(self, MirrorState::Mirroring | MirrorState::EpochFencing)
    }
}

impl fmt::Display for MirrorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Every desired state.
#[cfg(test)]
pub(crate) const DESIRED_STATES: [DesiredState; 3] = [
    DesiredState::Mirroring,
    DesiredState::Paused,
    DesiredState::Stopped,
];

/// The state in which a desired state is reached.
#[cfg(test)]
pub fn target(desired: DesiredState) -> MirrorState {
    match desired {
        DesiredState::Mirroring => MirrorState::Mirroring,
        DesiredState::Paused => MirrorState::Paused,
        DesiredState::Stopped => MirrorState::Stopped,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of docs/development/mirror-protocol.md §5.
    #[test]
    fn names_and_bytes_are_the_documented_ones() {
        let page = include_str!("../../../docs/development/mirror-protocol.md");
        for (_, ours, april, july) in TABLE {
            let cell = |(name, byte): (&str, i8)| format!("{name} | {byte}");
            let cells = [ours, april, july].map(cell).join(" | ");
            let row = format!("| {cells} |").replace("-1", "−1");
            assert!(page.contains(&row), "{row}");
        }
    }

    #[test]
    fn tables_are_complete() {
        for (i, s) in MirrorState::ALL.iter().enumerate() {
            assert_eq!(TABLE[i].0, *s);
            assert_eq!(MirrorState::from_byte(s.byte()), *s);
        }
        let mut bytes: Vec<i8> = MirrorState::ALL.iter().map(|s| s.byte()).collect();
        bytes.sort_unstable();
        bytes.dedup();
        assert_eq!(bytes.len(), 10, "persisted bytes are unique");
    }

    #[test]
    fn april_callers_see_no_state_they_do_not_know() {
        let names: Vec<&str> = MirrorState::ALL
            .iter()
            .map(|s| s.name_for(ProtocolRevision::April2026))
            .collect();
        assert!(!names.contains(&"EPOCH_FENCING") && !names.contains(&"ULE_RECOVERY"));
        assert_eq!(
            MirrorState::UleRecovery.name_for(ProtocolRevision::July2026),
            "LOG_TRUNCATION"
        );
    }

    #[test]
    fn july_bytes_read_back_and_sixteen_is_unknown() {
        assert_eq!(
            MirrorState::from_byte_for(ProtocolRevision::July2026, 2),
            MirrorState::Mirroring
        );
        assert_eq!(
            MirrorState::from_byte_for(ProtocolRevision::July2026, 0),
            MirrorState::Preparing
        );
        assert_eq!(
            MirrorState::from_byte_for(ProtocolRevision::July2026, 1),
            MirrorState::EpochFencing
        );
        assert_eq!(
            MirrorState::from_byte_for(ProtocolRevision::July2026, 16),
            MirrorState::Unknown
        );
        assert_eq!(
            MirrorState::from_byte_for(ProtocolRevision::July2026, -1),
            MirrorState::Unknown
        );
        assert_eq!(
            MirrorState::from_byte_for(ProtocolRevision::April2026, 1),
            MirrorState::Mirroring
        );
    }

    #[test]
    fn desired_states_use_the_bytes_of_our_enum() {
        for desired in DESIRED_STATES {
            assert_eq!(desired.code(), target(desired).byte());
            assert_eq!(desired.name(), target(desired).name());
        }
    }
}
