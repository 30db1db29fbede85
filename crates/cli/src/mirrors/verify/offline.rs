//! `--verify --offline DIR DIR`: chooses the partitions, spreads them over threads, and prints how
//! far either side is longer. Not here: the comparison (`tarn_mirror::verify`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tarn_mirror::verify::{ComparedLogs, Directories};

use super::report::{Verified, verdict};
use super::{choose, coverage, scope};
use crate::CliError;
use crate::mirrors::options::Options;
use crate::mirrors::progress::Progress;
use crate::mirrors::report::number;
use crate::mirrors::table::table;

const SIDES: [&str; 2] = ["first", "second"];
/// Partitions that are compared at the same time, where there are as many processors.
const THREADS_MAX: usize = 8;
/// How often the progress is looked at.
const TICK: Duration = Duration::from_millis(200);

/// Topic and partition, with the bytes in each directory that has it.
type Partitions = BTreeMap<(String, i32), [Option<u64>; 2]>;

/// Compares two directories. Blocks.
pub(crate) fn run(options: &Options, roots: [&Path; 2]) -> Result<(), CliError> {
    let online = ["sample", "rate", "timeout", "continuous", "interval"];
    scope::refuse(options, &online, "with --offline")?;
    let offset = |text: &str| text.parse().ok().filter(|it: &i64| *it >= 0);
    let from = options
        .own
        .parsed("from", "an offset", offset)?
        .unwrap_or(0);
    let begun = Instant::now();
    let mut directories = Directories::list(roots).map_err(CliError::Failed)?;
    let mut all = directories.partitions();
    // Each cluster has internal topics of its own.
    let is_named = |topic: &String| options.topics.contains(topic);
    all.retain(|(topic, _), _| !topic.starts_with("__") || is_named(topic));
    let chosen = choose(&options.topics, all.keys().map(|key| key.0.as_str()))?;
    all.retain(|key, _| chosen.contains(&key.0));
    if options.own.has("compacted") {
        chosen
            .iter()
            .for_each(|topic| directories.assume_compacted(topic));
    }
    let (common, single): (Partitions, Partitions) = all
        .into_iter()
        .partition(|(_, sizes)| !sizes.contains(&None));
    if common.is_empty() {
        return Err(CliError::failed(
            "The directories have no partition in common; name two entries of log.dirs",
        ));
    }
    let compared = compare(&directories, &common, from);
    let results = compared.iter().map(|it| it.result.clone());
    let mut verified = Verified::new(results.collect(), begun.elapsed());
    verified.sides = SIDES;
    coverage::check_start(&mut verified, from, None);
    let only = [0, 1].map(|side| {
        let here = single.iter().filter(|(_, sizes)| sizes[side].is_some());
        Vec::from_iter(here.map(|((topic, partition), _)| format!("{topic}-{partition}")))
    });
    if options.json {
        println!("{}", as_json(&verified, &compared, &only));
    } else {
        print!("{}", as_table(&compared));
        for (root, names) in roots.iter().zip(only).filter(|it| !it.1.is_empty()) {
            println!(
                "Not compared, only in {}: {}",
                root.display(),
                names.join(", ")
            );
        }
        print!("{}", verified.last_line());
    }
    verified.outcome()
}

/// Sorted by topic and partition.
fn compare(directories: &Directories, partitions: &Partitions, from: i64) -> Vec<ComparedLogs> {
    let progress = Progress::new("bytes");
    let total = partitions.values().flatten().flatten().sum();
    let queue = Mutex::new(partitions.keys());
    let next = || queue.lock().next();
    let mut compared = BTreeMap::new();
    thread::scope(|threads| {
        let (done, results) = mpsc::channel();
        let count = thread::available_parallelism().map_or(1, usize::from);
        for done in std::iter::repeat_n(done, count.min(THREADS_MAX)) {
            threads.spawn(move || {
                std::iter::from_fn(next)
                    .all(|key| done.send((key, directories.compare(key, from))).is_ok())
            });
        }
        loop {
            match results.recv_timeout(TICK) {
                Err(RecvTimeoutError::Disconnected) => break,
                result => compared.extend(result),
            }
            progress.of(total).set(directories.opened_bytes());
        }
    });
    compared.into_values().flatten().collect()
}

fn as_table(compared: &[ComparedLogs]) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "FROM",
        "TO",
        "FIRST-LONGER",
        "SECOND-LONGER",
        "BATCHES",
        "BYTES",
        "RESULT",
    ];
    let rows = compared.iter().map(|ComparedLogs { result, extents }| {
        let mut text = verdict(std::slice::from_ref(result)).to_owned();
        for (side, _) in SIDES.iter().zip(extents).filter(|it| it.1.is_failed_over) {
            text.push_str(&format!(" (then the {side} was failed over)"));
        }
        [
            result.topic.to_string(),
            result.partition_index.to_string(),
            number(result.start_offset),
            number(result.next_offset),
            number(extents[0].longer_offsets),
            number(extents[1].longer_offsets),
            number(result.batches),
            number(result.bytes),
            text,
        ]
    });
    table(heads, rows)
}

fn as_json(verified: &Verified, compared: &[ComparedLogs], only: &[Vec<String>; 2]) -> Value {
    let mut all = verified.json();
    for (index, logs) in compared.iter().enumerate() {
        for (side, it) in SIDES.into_iter().zip(&logs.extents) {
            all["partitions"][index][side] = json!({"startOffset": it.start_offset,
                "endOffset": it.end_offset, "longerOffsets": it.longer_offsets,
                "longerRecords": it.longer_records, "failedOver": it.is_failed_over});
        }
    }
    all["onlyInFirst"] = json!(only[0]);
    all["onlyInSecond"] = json!(only[1]);
    all
}
