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
