//! A synced offset expires only after the source has said that it is gone.

use tarn_model::incident::Shape;

use crate::judge_script_with;

const RETENTION: [&str; 2] = [
    "offsets.retention.minutes=1",
    "offsets.retention.check.interval.ms=1000",
];
const SYNCED: &str = "
run create m --config-file mirror.properties
A write t 0
A write t 0
A commit 1
run add m t
B consumer expect g t 1
";
/// So many times `settle` take three times as long as the retention.
const SETTLES: usize = 12;

/// Runs `first`, then `meanwhile` repeatedly for longer than the retention, and then a failover.
fn assert_offset_after(first: &str, meanwhile: &str, expected: i64) {
    let waiting = format!("{meanwhile}\nsettle\n").repeat(SETTLES);
    let failover = format!("run failover m --all --yes\nB consumer expect g t {expected}");
    let script = format!("{SYNCED}{first}\n{waiting}{failover}");
    judge_script_with([Shape::Single; 2], &RETENTION, &script, |_| {});
}

#[test]
fn the_offset_of_a_live_group_outlasts_a_long_pause() {
    assert_offset_after("run pause m t\nsettle", "A commit 2", 1);
}

#[test]
fn a_synced_offset_outlasts_a_long_outage() {
    assert_offset_after("kill A1", "", 1);
}

#[test]
fn a_synced_offset_expires_after_it_has_expired_at_the_source() {
    assert_offset_after("", "", -1);
}
