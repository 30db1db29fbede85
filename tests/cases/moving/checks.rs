//! What must hold for the records of a round.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Application, CONSUMERS, Move, PARTITIONS, Plan, Role, TRANSACTIONAL};
use super::programs::{Events, Programs, Record};
use super::sites::{Destination, Logs};

/// The records of each producer's topic.
pub(super) type Inputs = BTreeMap<String, Vec<Record>>;

pub(super) fn read_inputs(plan: &Plan, logs: &Logs) -> Inputs {
    let topics = plan
        .with_roles(&[Role::Producer])
        .map(|producer| &producer.name);
    topics
        .map(|topic| (topic.clone(), logs.read(topic)))
        .collect()
}

/// When an application had processed, for each partition, the first record that was sent after
/// `since_ms`. A member that reads it before it has rejoined reads it again, and that time counts.
pub(super) fn progress_ms(
    application: &Application,
    events: &Events,
    since_ms: u64,
) -> Result<u64, String> {
    let mut latest_ms = 0;
    for partition in 0..PARTITIONS {
        let mut written = events
            .of(&application.input)
            .iter()
            .map(|event| event.record);
        let first = written
            .find(|record| record.partition == partition && record.sent_ms > since_ms)
            .ok_or_else(|| format!("{} does not write to {partition}", application.input))?;
        let mut processed = events.of(&application.name).iter();
        let last = processed
            .rfind(|event| event.record.sent_ms == first.sent_ms)
            .ok_or_else(|| format!("{} has not processed {first:?}", application.name))?;
        latest_ms = latest_ms.max(last.time_ms);
    }
    Ok(latest_ms)
}

pub(super) fn await_progress(plan: &Plan, programs: &Programs, since_ms: u64) {
    programs.await_events("every application processes new records", |events| {
        let mut applications = plan.applications.iter();
        applications
            .try_for_each(|application| progress_ms(application, events, since_ms).map(drop))
    });
}

/// Each partition has its `survivors`, and each record once and in order. Only a failover loses
/// acknowledged records, and only those from before the cut.
pub(super) fn assert_written_once(
    plan: &Plan,
    events: &Events,
    survivors: &Inputs,
    inputs: &Inputs,
    cut_ms: u64,
) {
    for (topic, records) in inputs {
        for survivor in &survivors[topic] {
            assert!(records.contains(survivor), "{topic} has lost {survivor:?}");
        }
        for pair in records.windows(2) {
            let is_ordered =
                pair[0].partition < pair[1].partition || pair[0].sent_ms < pair[1].sent_ms;
            assert!(is_ordered, "{topic} repeats or reorders {pair:?}");
        }
        let acknowledged = events.of(topic).iter();
        let lost = Vec::from_iter(acknowledged.filter(|event| !records.contains(&event.record)));
        match plan.kind {
            Move::Switchover => assert!(lost.is_empty(), "{topic} has lost {lost:?}"),
            Move::Failover => {
                assert!(!lost.is_empty(), "{topic} did not lag");
                let is_from_kafka = lost.iter().all(|event| event.time_ms <= cut_ms);
                assert!(
                    is_from_kafka,
                    "{topic} was cut at {cut_ms}, and has lost {lost:?}"
                );
            }
        }
    }
}

/// Waits until every consumer has read the last records, and every group has committed them.
pub(super) fn await_committed(
    plan: &Plan,
    programs: &Programs,
    tarn: &Destination,
    inputs: &Inputs,
) {
    let last = |application: &Application, partition| {
        let mut records = inputs[&application.input].iter();
        *records
            .rfind(|record| record.partition == partition)
            .unwrap()
    };
    programs.await_events("all input is processed", |events| {
        for reader in plan.with_roles(CONSUMERS) {
            for record in (0..PARTITIONS).map(|partition| last(reader, partition)) {
                if !events
                    .of(&reader.name)
                    .iter()
                    .any(|event| event.record == record)
                {
                    return Err(format!("{} has not read {record:?}", reader.name));
                }
            }
        }
        tarn.check_offsets(plan, |group, partition| last(group, partition).offset)
    });
}

/// No consumer skips a record or starts over. Only groups repeat records.
pub(super) fn assert_read(plan: &Plan, events: &Events, inputs: &Inputs, cut_ms: u64) {
    for reader in plan.with_roles(CONSUMERS) {
        let name = &reader.name;
        let mut read = BTreeSet::new();
        for event in events.of(name) {
            let is_new = read.insert(event.record);
            assert!(
                is_new || reader.role != Role::Assigned,
                "{name} repeats {event:?}"
            );
            let starts_over = event.record.offset == 0 && event.time_ms > cut_ms;
            assert!(!starts_over, "{name} starts over: {event:?}");
        }
        for record in &inputs[&reader.input] {
            assert!(read.contains(record), "{name} has skipped {record:?}");
        }
    }
}

/// Each transactional application has one output for each input on Tarn, and Streams has counted
/// nothing else.
pub(super) fn await_exact_outputs(plan: &Plan, programs: &Programs, logs: &Logs, inputs: &Inputs) {
    let values = |records: &[Record]| {
        let mut values = Vec::from_iter(records.iter().map(|record| record.sent_ms));
        values.sort_unstable();
        values
    };
    for Application {
        name, input, role, ..
    } in plan.with_roles(TRANSACTIONAL)
    {
        let expected = values(&inputs[input]);
        let output = programs.await_events(name, |_| {
            let output = logs.read(name);
            let found = values(&output);
            match expected.iter().find(|value| !found.contains(value)) {
                Some(missing) => Err(format!("the output lacks {missing}")),
                None => Ok(output),
            }
        });
        assert_eq!(values(&output), expected, "{name}");
        if *role == Role::Streams {
            let mut counts = [0; 10];
            for record in output {
                let count = &mut counts[(record.sent_ms % 10) as usize];
                *count += 1;
                assert_eq!(record.count, Some(*count), "{name}: {record:?}");
            }
        }
    }
}
