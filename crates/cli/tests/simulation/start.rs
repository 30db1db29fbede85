//! Where the copy of a partition starts, and what the history says about the earlier offsets.

use crate::judge_script;

#[test]
fn a_start_position_skips_only_what_the_source_had_whatever_the_timestamps() {
    let script = "
        A write-dated t old
        A write-dated t absent
        A write-dated t old
        A delete-records 1
        run create m --config-file mirror.properties --set mirror.start.position=latest
        A write-dated t old
        A write-dated t absent
        A create old
        A create absent
        A create future
        A write-dated old old
        A write-dated absent absent
        A write-dated future future
        run config m --set mirror.start.position=latest --yes
        run add m t old absent future
        settle
        print history m --kind skip
        print history m --kind transition
        print verify m --from 30m
    ";
    judge_script(script, |printed| {
        let skips = &printed[0].json;
        let expected = "2 offsets skipped, 1 to 2: they precede mirror.start.position";
        assert!(skips.contains(expected), "{skips}");
        assert_eq!(skips.matches("offsets skipped").count(), 1, "{skips}");
        let transitions = &printed[1].json;
        let deleted = transitions.matches("had deleted offsets 0 to 0");
        assert_eq!(deleted.count(), 1, "{transitions}");
        // Only the future timestamp is after that time.
        let verified = &printed[2].text;
        let warning = "Nothing was compared in 3 partitions";
        assert!(verified.contains(warning), "{verified}");
    });
}

#[test]
fn offsets_that_were_deleted_before_the_first_copy_are_in_the_history_but_are_no_skip() {
    let script = "
        A write t 0
        A write t 0
        A write t 0
        A delete-records 2
        run create m --config-file mirror.properties
        run add m t
        settle
        print history m --kind transition,skip
    ";
    judge_script(script, |printed| {
        let events = &printed[0].json;
        assert!(events.contains("had deleted offsets 0 to 1"), "{events}");
        assert!(!events.contains("offsets skipped"), "{events}");
    });
}
