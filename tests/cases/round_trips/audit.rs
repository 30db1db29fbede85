//! Judges the results of the bank and the Streams application against their inputs.

use std::collections::{BTreeMap, BTreeSet};

use super::claims::{Claim, Claims};
use super::cluster::Cluster;
use super::names::{Names, Topic};
use super::snapshot::Snapshot;

/// What the commands have promised for the step that the applications have just survived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    Nothing,
    AtLeastOnce,
    ExactlyOnce,
}

/// Remembers the wrong results so far, because they stay in the logs.
#[derive(Default)]
pub(super) struct Auditor {
    /// Inputs whose results were reported, or may be wrong.
    excused: BTreeSet<i64>,
    /// The sum of the balances at the last audit.
    total: i64,
    is_total_excused: bool,
}

/// How often each number occurs.
type Counts = BTreeMap<i64, usize>;

fn count(numbers: impl Iterator<Item = i64>) -> Counts {
    let mut counts = Counts::new();
    for number in numbers {
        *counts.entry(number).or_default() += 1;
    }
    counts
}

fn numbers_in_values(snapshot: &Snapshot, topic: &str) -> Vec<i64> {
    let table = snapshot.topics[topic].table();
    let words = table.values().flat_map(|value| value.split_whitespace());
    words.map(|word| word.parse().expect("a number")).collect()
}

impl Auditor {
    pub(super) fn excuse(&mut self, number: i64) {
        self.excused.insert(number);
    }

    /// Accepts any sum of the balances in the next audit.
    pub(super) fn excuse_total(&mut self) {
        self.is_total_excused = true;
    }

    /// Accepts any results of the inputs that a topic has, because its state was given up.
    pub(super) fn excuse_all(&mut self, snapshot: &Snapshot, topic: &str) {
        let records = snapshot.topics[topic].records();
        self.excused.extend(records.map(|record| record.number()));
    }

    /// The applications must have processed all of their input. Returns the broken promises.
    fn audit(&mut self, names: &Names, snapshot: &Snapshot, promise: Promise) -> Vec<String> {
        let in_log = |topic| {
            let records = snapshot.topics[&names.topic(topic)].records();
            count(records.map(|record| record.number()))
        };
        let (orders, clicks) = (in_log(Topic::Orders), in_log(Topic::Clicks));
        let seen = numbers_in_values(snapshot, &names.topic(Topic::Changelog));
        let results = [
            ("debited", &orders, in_log(Topic::Debits)),
            ("credited", &orders, in_log(Topic::Credits)),
            ("counted by Streams", &clicks, count(seen.into_iter())),
        ];
        let (mut faults, mut wrong) = (Vec::new(), Vec::new());
        for (verb, inputs, outputs) in &results {
            let numbers = BTreeSet::from_iter(inputs.keys().chain(outputs.keys()).copied());
            for number in numbers.difference(&self.excused) {
                let [input, output] =
                    [*inputs, outputs].map(|counts| *counts.get(number).unwrap_or(&0));
                if input == output {
                    continue;
                }
                wrong.push(*number);
                if promise == Promise::ExactlyOnce
                    || (promise == Promise::AtLeastOnce && output == 0)
                {
                    faults.push(format!(
                        "{number} is {output} time(s) {verb} for {input} input(s)"
                    ));
                }
            }
        }
        self.excused.extend(wrong);
        let total = numbers_in_values(snapshot, &names.topic(Topic::Balances))
            .iter()
            .sum();
        let is_excused = std::mem::take(&mut self.is_total_excused);
        if total != self.total && promise == Promise::ExactlyOnce && !is_excused {
            faults.push(format!(
                "the balances add up to {total} instead of {}",
                self.total
            ));
        }
        self.total = total;
        faults
    }

    pub(super) fn judge(&mut self, cluster: &Cluster<'_>, promise: Promise, claims: &mut Claims) {
        let faults = self.audit(&cluster.names, &cluster.settled(None), promise);
        if !faults.is_empty() {
            let detail = format!("{promise:?} on {}: {}", cluster.label, faults.join("; "));
            claims.violate(Claim::Applications, detail);
        }
    }
}
