//! The rows of the standby scenarios.

use std::time::Duration;

use super::Variant;

use crate::goals::{FAR_STANDBY_CASE, STANDBY_CASES};

/// Records per second. MirrorMaker 2 and one Kafka broker leave some idle time at this rate.
pub(super) const RATE: u64 = 500;

#[derive(Clone, Copy)]
pub(super) struct Row {
    /// For `--rows`.
    pub(super) name: &'static str,
    pub(super) case: &'static str,
    pub(super) partitions: u64,
    /// Records per second.
    pub(super) rate: u64,
    /// MirrorMaker 2 runs it too.
    pub(super) is_compared: bool,
    /// Replaces the default in the file of `setup`.
    pub(super) linger_ms: Option<u32>,
    /// Only a distant source has one.
    pub(super) round_trip: Option<Duration>,
}

const LARGE: Row = Row {
    name: "large",
    case: STANDBY_CASES[1],
    partitions: 1_000,
    rate: RATE,
    is_compared: true,
    linger_ms: None,
    round_trip: None,
};

const SMALL: Row = Row {
    name: "small",
    case: STANDBY_CASES[0],
    partitions: 100,
    ..LARGE
};

/// It shows the cost of a byte where the cost of a fetch matters less.
const BUSY: Row = Row {
    name: "busy",
    case: "5,000 records/s",
    rate: 5_000,
    is_compared: false,
    ..LARGE
};

impl Row {
    pub(super) fn of(variant: Variant) -> Vec<Self> {
        let lingering = Self {
            name: "linger 250",
            case: "linger 250",
            linger_ms: Some(250),
            is_compared: false,
            ..LARGE
        };
        let distant = |name, case, millis| Self {
            name,
            case,
            round_trip: Some(Duration::from_millis(millis)),
            rate: BUSY.rate,
            ..LARGE
        };
        match variant {
            Variant::OneReplica => vec![SMALL, LARGE, lingering],
            Variant::ThreeReplicas => vec![SMALL, LARGE, BUSY],
            Variant::Wan => vec![
                distant("30 ms", LARGE.case, 30),
                distant("70 ms", FAR_STANDBY_CASE, 70),
            ],
        }
    }
}
