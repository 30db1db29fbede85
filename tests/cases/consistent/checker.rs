//! Decides whether a read_committed snapshot is one that the load could have left on a single
//! cluster. It uses nothing that Tarn reports about the failover.

use std::collections::{BTreeMap, BTreeSet};

use super::admin::Partition;
use super::load::{
    CHANGELOG, COPIERS, CREDITS, DEBITS, LATEST, REPARTITION, STATEMENTS, TELLERS, TOTALS,
};
use super::snapshot::{Record, Snapshot};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    OpenTransaction,
    AbortedRead,
    /// A transfer has a debit or a credit, and not exactly one of each.
    TornTransfer,
    /// A teller's transfer is visible, and the one that it committed before is not.
    MissingTransfer,
    /// A compacted topic or a running total does not match the records that it was built from.
    WrongState,
    OffsetOutOfRange,
    /// Input below the group's offset has no output.
    SkippedInput,
    /// Output exists twice, or its input is missing or will be processed again.
    ExtraOutput,
}

/// Examples of each fault.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) faults: BTreeMap<Fault, Vec<String>>,
    pub(super) torn_tellers: BTreeSet<String>,
}

/// The value of a teller's record.
pub(super) struct Transfer<'a> {
    teller: &'a str,
    pub(super) attempt: i64,
    /// The teller's last attempt that it knew to be committed, or 0.
    previous: i64,
    is_aborted: bool,
    amount: i64,
}

impl Transfer<'_> {
    pub(super) fn parse(value: &str) -> Transfer<'_> {
        let [teller, attempt, previous, end, amount] = Vec::from_iter(value.split(' '))[..] else {
            panic!("{value:?} is not a transfer");
        };
        Transfer {
            teller,
            attempt: attempt.parse().unwrap(),
            previous: previous.parse().unwrap(),
            is_aborted: end == "abort",
            amount: amount.parse().unwrap(),
        }
    }
}

/// The values whose numbers differ in the two lists, with how many more the first has.
fn surplus<T: Ord>(
    first: impl IntoIterator<Item = T>,
    second: impl IntoIterator<Item = T>,
) -> BTreeMap<T, i32> {
    let mut counts = BTreeMap::new();
    let first = first.into_iter().map(|it| (it, 1));
    for (value, sign) in first.chain(second.into_iter().map(|it| (it, -1))) {
        *counts.entry(value).or_default() += sign;
    }
    counts.retain(|_, count| *count != 0);
    counts
}

fn values<'a>(snapshot: &'a Snapshot, topic: &'a str) -> impl Iterator<Item = &'a str> {
    snapshot.records(topic).map(|(_, it)| &*it.value)
}

/// Whether a group will not read the record again.
pub(super) fn is_consumed(snapshot: &Snapshot, group: &str, at: (&Partition, &Record)) -> bool {
    snapshot.offsets[group].get(at.0) > Some(&at.1.offset)
}

pub(super) fn check(snapshot: &Snapshot) -> Findings {
    let mut findings = Findings::default();
    findings.check_bounds(snapshot);
    findings.check_transfers(snapshot);
    for (group, inputs) in COPIERS {
        findings.check_copier(snapshot, group, inputs);
    }
    if snapshot.offsets.contains_key(TOTALS) {
        findings.check_streams(snapshot);
    }
    findings
}

impl Findings {
    fn add(&mut self, fault: Fault, example: String) {
        let examples = self.faults.entry(fault).or_default();
        if examples.len() < 8 {
            examples.push(example);
        }
    }

    fn check_bounds(&mut self, snapshot: &Snapshot) {
        for (partition, log) in snapshot.logs.iter().filter(|it| it.1.stable != it.1.end) {
            let example = format!("{partition:?} at {}", log.stable);
            self.add(Fault::OpenTransaction, example);
        }
        for (group, offsets) in &snapshot.offsets {
            for (partition, offset) in offsets {
                let log = &snapshot.logs[partition];
                let range = log.start..=log.end;
                if !range.contains(offset) {
                    let example = format!("{group} {partition:?}: {offset} is not in {range:?}");
                    self.add(Fault::OffsetOutOfRange, example);
                }
            }
        }
    }

    fn check_transfers(&mut self, snapshot: &Snapshot) {
        let (debits, credits) = (|| values(snapshot, DEBITS), || values(snapshot, CREDITS));
        let distinct = BTreeSet::from_iter(debits().chain(credits()));
        // Each transfer is debited and credited once, so the balances add up.
        for (side, found) in [(DEBITS, debits()), (CREDITS, credits())] {
            for (value, count) in surplus(found, distinct.iter().copied()) {
                let example = format!("{value:?} is in {side} {} times", count + 1);
                self.add(Fault::TornTransfer, example);
                (self.torn_tellers).insert(Transfer::parse(value).teller.to_owned());
            }
        }
        let transfers = distinct.iter().map(|&it| (Transfer::parse(it), it));
        let transfers = BTreeMap::from_iter(transfers.map(|it| ((it.0.teller, it.0.attempt), it)));
        let mut newest = BTreeMap::new();
        for (transfer, value) in transfers.values() {
            if transfer.is_aborted {
                self.add(Fault::AbortedRead, value.to_string());
            }
            let previous = (transfer.teller, transfer.previous);
            if transfer.previous > 0 && !transfers.contains_key(&previous) {
                self.add(Fault::MissingTransfer, format!("{previous:?}"));
            }
            newest.insert(transfer.teller, *value);
        }
        let latest = snapshot.table(LATEST);
        for teller in TELLERS {
            let (found, expected) = (latest.get(teller), newest.get(teller));
            if found != expected {
                let example = format!("{LATEST} has {found:?} instead of {expected:?}");
                self.add(Fault::WrongState, example);
            }
        }
    }

    fn check_outputs<T: Ord + std::fmt::Debug>(
        &mut self,
        group: &str,
        consumed: impl IntoIterator<Item = T>,
        outputs: impl IntoIterator<Item = T>,
    ) {
        for (value, count) in surplus(consumed, outputs) {
            let fault = match count {
                1.. => Fault::SkippedInput,
                _ => Fault::ExtraOutput,
            };
            self.add(fault, format!("{group}: {value:?}"));
        }
    }

    fn check_copier(&mut self, snapshot: &Snapshot, group: &str, inputs: [&str; 2]) {
        let inputs = inputs.into_iter().flat_map(|topic| snapshot.records(topic));
        let consumed = inputs.filter(|&it| is_consumed(snapshot, group, it));
        let expected = consumed.map(|((topic, partition), record)| {
            format!("{topic}-{partition}@{} {}", record.offset, record.value)
        });
        let outputs = snapshot.records(STATEMENTS).filter(|it| it.1.key == group);
        self.check_outputs(group, expected, outputs.map(|it| it.1.value.clone()));
    }

    /// Each consumed debit is either in the output or still waits in the repartition topic.
    fn check_streams(&mut self, snapshot: &Snapshot) {
        let select = |topic, consumed| {
            let records = snapshot.records(topic);
            let records = records.filter(move |&it| is_consumed(snapshot, TOTALS, it) == consumed);
            records.map(|(_, it)| &*it.value)
        };
        let mut passed_on = Vec::from_iter(select(REPARTITION, false));
        let mut totals = BTreeMap::new();
        for (_, record) in snapshot.records(TOTALS) {
            let (total, debit) = record.value.split_once(' ').unwrap();
            let total: i64 = total.parse().unwrap();
            let before = totals.insert(&record.key, total).unwrap_or(0);
            if total != before + Transfer::parse(debit).amount {
                self.add(Fault::WrongState, format!("{record:?} follows {before}"));
            }
            passed_on.push(debit);
        }
        self.check_outputs(TOTALS, select(DEBITS, true), passed_on);
        for (entry, _) in surplus(snapshot.table(CHANGELOG), snapshot.table(TOTALS)) {
            let example = format!("only one of the changelog and the output ends with {entry:?}");
            self.add(Fault::WrongState, example);
        }
    }
}
