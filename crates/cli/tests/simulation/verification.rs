//! What continuous verification with the file of `setup` costs the source.

use crate::judge_script;

const BATCH_BYTES: usize = 32 << 10;
const BATCHES_PER_DAY: usize = 64;
const WEEK: usize = 7;

/// A day lasts as long as `settle`, and so does the pause between rounds. The log always has the
/// records of seven days. Without a budget, the source would send eight times what it was given.
#[test]
fn a_week_with_the_file_of_setup_sends_at_most_a_fifth_more_than_was_produced() {
    let day = format!("A write-padded t {BATCH_BYTES}\n").repeat(BATCHES_PER_DAY);
    let mut script = day.repeat(WEEK);
    script += "
        print-json setup m --source $A --config-file mirror.properties --output setup.yaml
        run apply setup.yaml
        settle
        run config m --set mirror.verify.interval.ms=15000 --yes
        settle
        reset-fetched A1
    ";
    for number in 1..=WEEK {
        script += &day;
        script += &format!("A delete-records {}\nsettle\n", number * BATCHES_PER_DAY);
        // A restart must not lose the progress, or it would cost another tenth of the whole log.
        if number == 3 {
            script += "kill B1\nstart B1\nsettle\n";
        }
    }
    let produced = WEEK * BATCHES_PER_DAY * BATCH_BYTES;
    let (least, most) = (produced * 105 / 100, produced * 120 / 100);
    script += &format!(
        "settle
        expect-fetched A1 {least} {most}
        print history m --kind verify
        print verify m"
    );
    judge_script(&script, |printed| {
        let events = &printed[1].json;
        assert!(
            events.contains("% of the offsets were compared"),
            "{events}"
        );
        let report: serde_json::Value = serde_json::from_str(&printed[2].json).unwrap();
        let full = &report["stdout"];
        assert_eq!(full["result"], "NO_DIFFERENCE", "{report}");
        assert_eq!(full["batches"], WEEK * BATCHES_PER_DAY, "{report}");
    });
}
