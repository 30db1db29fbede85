//! The rows of the standby scenarios, and the destinations that run each.

use std::time::Duration;

use super::Variant;
use super::destination::Kind;
use crate::goals::{FAR_STANDBY_CASE, STANDBY_CASES};
use crate::scenario::Side;

#[derive(Clone, Copy)]
pub(super) struct Row {
    /// For `--rows`.
    pub(super) name: &'static str,
    pub(super) case: &'static str,
    pub(super) partitions: u64,
    /// Replaces the default in the file of `setup`.
    pub(super) linger_ms: Option<u32>,
    /// Only a distant source has one.
    pub(super) round_trip: Option<Duration>,
}

const LARGE: Row = Row {
    name: "large",
    case: STANDBY_CASES[1],
    partitions: 1_000,
    linger_ms: None,
    round_trip: None,
};

const SMALL: Row = Row {
    name: "small",
    case: STANDBY_CASES[0],
    partitions: 100,
    ..LARGE
};

impl Row {
    pub(super) fn of(variant: Variant) -> Vec<Self> {
        let lingering = |case, millis| Self {
            name: case,
            case,
            linger_ms: Some(millis),
            ..LARGE
        };
        let distant = |name, case, millis| Self {
            name,
            case,
            round_trip: Some(Duration::from_millis(millis)),
            ..LARGE
        };
        match variant {
            Variant::Production => vec![
                SMALL,
                LARGE,
                lingering("linger 0", 0),
                lingering("linger 250", 250),
            ],
            Variant::Loopback => vec![SMALL, LARGE],
            Variant::Wan => vec![
                distant("30 ms", LARGE.case, 30),
                distant("70 ms", FAR_STANDBY_CASE, 70),
            ],
        }
    }

    pub(super) fn is_for(self, kind: Kind, side: Side) -> bool {
        if self.linger_ms.is_some() {
            return kind == Kind::SetUp;
        }
        let runs_small = side != Side::Previous && kind != Kind::ThreeReplicas;
        runs_small || self.case != SMALL.case
    }
}
