//! Restores to a point in time, the bucket, and tiered topics (docs/restore.md).

mod erasure;
mod faults;
mod late_truncation;
mod losses;
mod mistakes;
mod policy;
mod rebuilt;
mod recall;
mod tiering;
mod truncation;
pub(crate) mod undo;

use std::fs;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::run_mirror as run;
use tarn_tests::wait;

use crate::fixture::SOON;

/// The options of `tarn mirror create` for an archive with frequent points.
pub(crate) const ARCHIVE: &str = "--set mirror.archive.retention.ms=3600000 \
    --set mirror.archive.point.interval.ms=300 --set mirror.groups.sync.interval.ms=1000";

/// The report of a command that must succeed.
#[track_caller]
pub(crate) fn succeeds(bootstrap: &str, line: &str) -> Value {
    let output = run(bootstrap, &format!("{line} --json"));
    assert_eq!(output.code, 0, "{line}: {output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

#[track_caller]
fn fails(bootstrap: &str, line: &str, words: &str) {
    let output = run(bootstrap, line);
    let is_expected = output.code == 1 && output.stderr.contains(words);
    assert!(
        is_expected,
        "{line} does not fail with {words:?}: {output:?}"
    );
}

#[track_caller]
fn await_output(bootstrap: &str, line: &str, words: &str) -> String {
    wait::until(2 * SOON, &format!("{line} prints {words:?}"), || {
        let output = run(bootstrap, line);
        let has_them = output.stdout.contains(words);
        has_them
            .then(|| output.stdout.clone())
            .ok_or(format!("{output:?}"))
    })
}

pub(crate) fn time_text(ms: i64) -> String {
    Timestamp::from_millisecond(ms).unwrap().to_string()
}

pub(crate) fn points(bootstrap: &str) -> Vec<i64> {
    serde_json::from_value(succeeds(bootstrap, "restore m --list")["pointsMs"].take()).unwrap()
}

/// Waits for a point that was begun after now, and returns its time.
pub(crate) fn next_point(bootstrap: &str) -> i64 {
    let now_ms = Timestamp::now().as_millisecond();
    wait::until(2 * SOON, "two more restore points", || {
        let later = Vec::from_iter(points(bootstrap).into_iter().filter(|ms| *ms > now_ms));
        later.get(1).copied().ok_or(format!("{later:?}"))
    })
}

/// Waits until the bucket alone has a point from `time_ms` or later.
pub(crate) fn await_uploaded(bootstrap: &str, time_ms: i64) {
    wait::until(4 * SOON, "the point is in the bucket", || {
        let list = succeeds(bootstrap, "restore m --list");
        let is_there = list["bucket"]["newestPointMs"].as_i64() >= Some(time_ms);
        is_there.then_some(()).ok_or(list["bucket"].to_string())
    });
}

/// Few partitions of internal topics, and quick uploads and cleaning.
pub(crate) fn quick(settings: Settings) -> Settings {
    settings
        .set("archive.upload.interval.ms", 300)
        .set("archive.local.min.free.percent", 0)
        .set("log.cleaner.backoff.ms", 100)
        .set("log.retention.check.interval.ms", 300)
        .set("log.roll.min.interval.ms", 0)
        .set("mirror.state.topic.num.partitions", 3)
        .set("offsets.topic.num.partitions", 3)
        .set("transaction.state.log.num.partitions", 3)
        .set("share.coordinator.state.topic.num.partitions", 3)
}

pub(crate) fn directory_bucket(path: &Path) -> Settings {
    quick(Settings::default()).set("archive.url", format!("file://{}", path.display()))
}

/// The files below `path`, in order.
fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else {
        return Vec::from_iter(path.is_file().then(|| path.to_owned()));
    };
    let mut all = Vec::from_iter(entries.flatten().flat_map(|it| files(&it.path())));
    all.sort();
    all
}

fn size(path: &Path) -> u64 {
    let sizes = files(path).into_iter().filter_map(|it| it.metadata().ok());
    sizes.map(|it| it.len()).sum()
}

fn await_start(cluster: &Cluster, topic: &str, partition: i32, offset: i64) {
    wait::until(
        2 * SOON,
        &format!("{topic} starts at {offset}"),
        || match cluster.start_offset(topic, partition) {
            start if start >= offset => Ok(()),
            start => Err(start.to_string()),
        },
    );
}

pub(crate) fn delete_records(cluster: &Cluster, topic: &str, partition: i32, before: i64) {
    let request = json!({"topic": topic, "partition": partition, "before": before});
    cluster.call("delete_records", request);
}
