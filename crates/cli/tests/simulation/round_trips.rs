//! Counts the sequential round trips of each command: the time that a distance adds to it, divided
//! by the time of one round trip.

use std::collections::BTreeMap;

use tarn_model::incident::{Plan, Shape, Step, Tour};

use crate::{child, steps_of};

/// The milliseconds that each command takes.
fn times(tour: Tour) -> BTreeMap<String, u64> {
    let plan = Plan {
        shapes: [Shape::Single; 2],
        default_timeouts: true,
        configs: vec!["mirror.metadata.refresh.interval.ms=30000".into()],
        steps: vec![Step::Tour(tour)],
        ..Plan::script([])
    };
    let steps = steps_of(|dir| child::incident(&plan, dir));
    let timed = steps.lines().filter_map(|line| {
        let (command, time_ms) = line.split_once('`')?.1.split_once("` takes ")?;
        Some((command.to_owned(), time_ms.parse().unwrap()))
    });
    timed.collect()
}

/// The milliseconds that the distances of `tour` add to each command.
fn added_times(tour: Tour) -> BTreeMap<String, u64> {
    let near = times(Tour {
        source_ms: 0,
        destination_ms: 0,
        ..tour
    });
    let mut added = times(tour);
    for (command, time_ms) in &mut added {
        *time_ms = time_ms.saturating_sub(near[command]);
    }
    added
}

#[test]
fn round_trips_do_not_grow_with_topics_and_groups() {
    const ROUND_TRIP_MS: u64 = 200;
    /// Polls and background tasks meet a command at different moments.
    const TOLERANCE: u64 = 10;
    let [few, many] = [6, 78].map(|items| {
        added_times(Tour {
            items,
            source_ms: ROUND_TRIP_MS,
            destination_ms: ROUND_TRIP_MS,
        })
    });
    assert!(few.contains_key("failback"), "{few:?}");
    let mut growing = Vec::new();
    for command in few.keys() {
        let [few, many] = [&few, &many].map(|added| added[command] / ROUND_TRIP_MS);
        println!("{command}: {few} and {many} round trips");
        if many > few + TOLERANCE {
            growing.push(command);
        }
    }
    assert!(growing.is_empty(), "{growing:?}");
}

#[test]
#[ignore = "takes a minute"]
fn a_distant_source_adds_at_most_five_seconds_with_500_topics() {
    let added = added_times(Tour {
        items: 500,
        source_ms: 70,
        destination_ms: 0,
    });
    println!("{added:#?}");
    assert!(added.values().all(|time_ms| *time_ms <= 5_000));
}
