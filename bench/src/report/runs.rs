//! When, at which commit and on which machine the stored results were measured.

use std::fmt::Write as _;

use super::figure::MISSING;
use crate::machine::Machine;
use crate::stats::date;
use crate::store::{Record, Round};

/// The run of one scenario, as a phrase.
pub(super) fn summary(records: &[Record], scenario: &str) -> String {
    let Some(record) = records.iter().find(|record| record.scenario == scenario) else {
        return MISSING.to_owned();
    };
    format!(
        "{} at {}, on {} vCPUs of {}; rounds: {}",
        last_date(record),
        commits(record),
        record.machine.cores,
        cpu(&record.machine),
        rounds(record)
    )
}

/// A table of all runs, followed by the machines that it refers to.
pub(super) fn table(records: &[Record]) -> String {
    let mut text =
        String::from("| Scenario | Rounds | Date | Commits | Machine |\n|---|---|---|---|---|\n");
    let mut machines: Vec<String> = Vec::new();
    let mut rows: Vec<(String, Vec<String>)> = Vec::new();
    for record in records {
        let machine = describe(&record.machine);
        let known = machines.iter().position(|known| *known == machine);
        let number = known.unwrap_or(machines.len()) + 1;
        if known.is_none() {
            machines.push(machine);
        }
        let run = [rounds(record), last_date(record), commits(record)].join(" | ");
        let run = format!("{run} | {number}");
        let name = format!("`{}`", record.scenario);
        match rows.iter_mut().find(|(known, _)| *known == run) {
            Some((_, names)) => names.push(name),
            None => rows.push((run, vec![name])),
        }
    }
    for (run, names) in rows {
        writeln!(text, "| {} | {run} |", names.join(", ")).ok();
    }
    for (at, machine) in machines.iter().enumerate() {
        write!(text, "\n{}. {machine}", at + 1).ok();
    }
    text
}

fn describe(machine: &Machine) -> String {
    format!(
        "{}, {} vCPUs, {:.0} GiB, Linux {}, {}, {} KiB read-ahead, Java {}, Kafka {}",
        cpu(machine),
        machine.cores,
        machine.memory_bytes as f64 / f64::from(1 << 30),
        machine.kernel.split([' ', '-']).nth(1).unwrap_or("unknown"),
        machine.file_system,
        machine.read_ahead_kib,
        machine.java.split('"').nth(1).unwrap_or("unknown"),
        machine.kafka,
    )
}

fn cpu(machine: &Machine) -> String {
    machine
        .processor
        .replace("(R)", "")
        .replace(" Processor", "")
}

/// Rounds per side: the smaller count if the sides differ.
fn rounds(record: &Record) -> String {
    let of_side = |side| record.counted().filter(|round| round.side == side).count();
    let count = record.sides().into_iter().map(of_side).min().unwrap_or(0);
    if record.counted().any(Round::disturbed) {
        format!("{count} (busy machine)")
    } else {
        count.to_string()
    }
}

fn last_date(record: &Record) -> String {
    let last = record.counted().map(|round| round.ended_unix_s).max();
    last.map_or_else(|| MISSING.to_owned(), date)
}

fn commits(record: &Record) -> String {
    let mut commits: Vec<String> = record
        .counted()
        .map(|round| format!("`{}`", round.commit))
        .collect();
    commits.dedup();
    commits.join(", ")
}
