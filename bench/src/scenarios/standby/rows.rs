//! The rows of the standby scenarios.

use std::time::Duration;

use super::Variant;

use crate::goals::{FAR_STANDBY_CASE, STANDBY_CASES};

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
        let lingering = Self {
            name: "linger 250",
            case: "linger 250",
            linger_ms: Some(250),
            ..LARGE
        };
        let distant = |name, case, millis| Self {
            name,
            case,
            round_trip: Some(Duration::from_millis(millis)),
            ..LARGE
        };
        match variant {
            _ if std::env::var("LINGERS").is_ok() => std::env::var("LINGERS")
                .unwrap()
                .split(',')
                .map(|it| {
                    let (p, l) = it.split_once(':').unwrap();
                    let name: &'static str = String::leak(it.to_owned());
                    Self {
                        name,
                        case: name,
                        partitions: p.parse().unwrap(),
                        linger_ms: l.parse().ok(),
                        round_trip: None,
                    }
                })
                .collect(), // TUNING
            Variant::OneReplica => vec![SMALL, LARGE, lingering],
            Variant::ThreeReplicas => vec![SMALL, LARGE],
            Variant::Wan => vec![
                distant("30 ms", LARGE.case, 30),
                distant("70 ms", FAR_STANDBY_CASE, 70),
            ],
        }
    }
}
