//! Compares two log directories on several threads, and reports how much longer either side is.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tarn_admin::{Events, Topics, Verdict, VerifyReport};
use tarn_mirror::verify::{ComparedLogs, Directories};

use crate::error::CliError;
use crate::render::{self, Layout, number};
use crate::terminal;

const SIDES: [&str; 2] = ["first", "second"];
/// Partitions that are compared at the same time, where there are as many CPUs.
const THREADS_MAX: usize = 8;
/// How often the progress is looked at.
const TICK: Duration = Duration::from_millis(200);

/// Topic and partition, with the bytes in each directory that has it.
type Partitions = BTreeMap<(String, i32), [Option<u64>; 2]>;

/// The result of [`run`].
pub(crate) struct Comparison<'a> {
    pub(crate) report: VerifyReport,
    roots: [&'a Path; 2],
    compared: Vec<ComparedLogs>,
    /// The partitions that only one side has.
    only: [Vec<String>; 2],
}

/// Compares two directories from the offset `from`. Blocks.
pub(crate) fn run<'a>(
    roots: [&'a Path; 2],
    topics: &Topics,
    from: i64,
    compacted: bool,
) -> Result<Comparison<'a>, CliError> {
    let events = terminal::events(drop);
    let begun = Instant::now();
    let mut directories = Directories::list(roots).map_err(CliError::Failed)?;
    let mut all = directories.partitions();
    // Each cluster has internal topics of its own.
    let is_named = |topic: &String| topics.entries().contains(topic);
    all.retain(|(topic, _), _| !topic.starts_with("__") || is_named(topic));
    let chosen = topics.choose(all.keys().map(|key| key.0.as_str()), &events)?;
    all.retain(|key, _| chosen.contains(&key.0));
    for key @ (topic, partition) in all.keys() {
        if let Some(side) = directories.awaiting_replay(key) {
            return Err(CliError::failed(format!(
                "Cannot compare {topic}-{partition}: some of its records are only in the journal \
                 of {}. Start that node and stop it cleanly, or name other topics",
                roots[side].display()
            )));
        }
    }
    if compacted {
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
    let compared = compare(&directories, &common, from, &events);
    let results = compared.iter().map(|it| it.result.clone());
    let mut report = VerifyReport::new(results.collect(), begun.elapsed());
    report.sides = SIDES;
    if from > 0 {
        report.reject_start_past_end();
    }
    let only = [0, 1].map(|side| {
        let here = single.iter().filter(|(_, sizes)| sizes[side].is_some());
        Vec::from_iter(here.map(|((topic, partition), _)| format!("{topic}-{partition}")))
    });
    Ok(Comparison {
        report,
        roots,
        compared,
        only,
    })
}

/// Sorted by topic and partition.
fn compare(
    directories: &Directories,
    partitions: &Partitions,
    from: i64,
    events: &Events,
) -> Vec<ComparedLogs> {
    let progress = events.progress("bytes");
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

impl Comparison<'_> {
    pub(crate) fn text(&self, layout: Layout) -> String {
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
        let verdict = |it: &&ComparedLogs| Verdict::of(std::slice::from_ref(&it.result));
        let mut text = layout.table(heads, &self.compared, verdict, |it| {
            let ComparedLogs { result, extents } = it;
            let mut text = verdict(it).to_string();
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
        for (root, names) in self
            .roots
            .iter()
            .zip(&self.only)
            .filter(|it| !it.1.is_empty())
        {
            text += &format!(
                "Not compared, only in {}: {}\n",
                root.display(),
                names.join(", ")
            );
        }
        render::verify_summary(&self.report, &text)
    }

    pub(crate) fn json(&self) -> Value {
        let Comparison {
            report,
            compared,
            only,
            ..
        } = self;
        let mut all = json!(report);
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
}
