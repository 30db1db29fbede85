//! Group offsets wait for their output, also in the steps that scan only some partitions.

use crate::judge_script;

/// The commits follow each other within the pause between two full scans. The second one finds
/// `out` unchanged, and the third one finds a record that the pause keeps from being copied.
const QUICK_COMMITS: &str = "
run create m --config-file mirror.properties
A create out
A write out 0
A write t 0
A write t 0
A write t 0
run add m t
run add m out
settle
run pause m out
settle
A consumer commit g t 1
B consumer expect g t 1
A consumer commit g t 2
B consumer expect g t 2
A write out 0
A consumer commit g t 3
settle
B consumer expect g t 2
run resume m out
B consumer expect g t 3
";

#[test]
fn a_selective_scan_passes_an_unchanged_output_and_awaits_one_that_has_grown() {
    judge_script(QUICK_COMMITS, |_| {});
}

/// The group reads `t-0`, and writes its retries to `t-1`, whose copy is throttled.
const RETRIES: &str = "
run create m --config-file mirror.properties
A grow 2
A write t 0
A write t 0
A commit 1
run add m t
B consumer expect g t 1
run config m --set mirror.throttled.rate=1 --yes
A write-to-partition 1
settle
A write-to-partition 1
settle
A write-to-partition 1
A commit 2
settle
B consumer expect g t 1
";

#[test]
fn a_failover_keeps_no_offset_whose_output_in_the_same_topic_is_lost() {
    for outage in ["", "kill A1"] {
        let failover = "run failover m --all --yes\nsettle\nB consumer expect g t 1";
        judge_script(&format!("{RETRIES}{outage}\n{failover}"), |_| {});
    }
}

#[test]
fn a_switchover_ends_with_the_offset_that_has_waited_for_its_own_topic() {
    let switchover = "
        run config m --unset mirror.throttled.rate --yes
        run promote m --all --quiet-period 1s --force --yes
        B consumer expect g t 2
    ";
    judge_script(&format!("{RETRIES}{switchover}"), |_| {});
}

/// The group has committed 2 in `t` after a write to `out`, which is paused.
const PAUSED_OUTPUT: &str = "
run create m --config-file mirror.properties
run config m --set mirror.check.min.disk.free.percent=0 --yes
A create out
A write t 0
A write t 0
A write t 0
A consumer commit g t 1
run add m t
run add m out
B consumer expect g t 1
run pause m out
settle
A write out 0
A consumer commit g t 2
";
const PROMOTE_INPUT: &str = "promote m t --quiet-period 1s --timeout 30s --yes";

#[test]
fn a_switchover_of_the_input_waits_for_the_output_before_it_fences() {
    for remedy in [
        "resume m out",
        "config m --set mirror.groups.outputs=g; --yes",
    ] {
        let script = format!(
            "{PAUSED_OUTPUT}
            print-json {PROMOTE_INPUT}
            B consumer expect g t 1
            run {remedy}
            run {PROMOTE_INPUT}
            B consumer expect g t 2"
        );
        judge_script(&script, |printed| {
            let text = &printed[0].text;
            assert!(text.starts_with("exit code 2"), "{text}");
            assert!(text.contains("output in topic out"), "{text}");
            assert!(!text.contains("catch-up"), "{text}");
        });
    }
}

#[test]
fn a_forced_switchover_keeps_the_last_offset_whose_output_is_copied() {
    for trial in ["", "B consumer commit g t 3"] {
        let script = format!(
            "{PAUSED_OUTPUT}{trial}
            print-json {PROMOTE_INPUT} --force
            settle
            B consumer expect g t 1"
        );
        judge_script(&script, |printed| {
            let text = &printed[0].text;
            assert!(text.starts_with("exit code 0"), "{text}");
            assert!(text.contains("Group g keeps older offsets"), "{text}");
        });
    }
}

#[test]
fn a_switchover_waits_for_no_topic_that_has_failed_over() {
    let script = format!(
        "{PAUSED_OUTPUT}
        run failover m out --yes
        A write out 0
        A consumer commit g t 3
        run {PROMOTE_INPUT}
        B consumer expect g t 3"
    );
    judge_script(&script, |_| {});
}
