//! What continuous verification with the file of `setup` costs the source, and what the check and
//! the report claim.

use serde_json::json;
use tarn_model::incident::Shape;

use crate::{judge_script, judge_script_on};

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
        print check m --full
        print verify m"
    );
    judge_script(&script, |printed| {
        let events = &printed[1].json;
        assert!(
            events.contains("% of the records were compared"),
            "{events}"
        );
        let check = &printed[2].text;
        assert!(check.contains("Samples or whole logs matched"), "{check}");
        let report: serde_json::Value = serde_json::from_str(&printed[3].json).unwrap();
        let full = &report["stdout"];
        assert_eq!(full["result"], "NO_DIFFERENCE", "{report}");
        assert_eq!(full["batches"], WEEK * BATCHES_PER_DAY, "{report}");
    });
}

#[test]
fn the_check_claims_only_what_was_compared() {
    let script = "
        A write-dated t old
        run create m --config-file mirror.properties
        run add m t
        settle
        run verify m --from 30m
        print check m --full
        run verify m --from -1
        print check m --full
        run failover m --all --yes
        settle
        print check m --full
    ";
    judge_script(script, |printed| {
        let expected = [
            "t: 1 partition was never verified",
            "verify            Samples or whole logs matched; verification ran within",
            "verify            No topic is being mirrored",
        ];
        assert_eq!(printed.len(), expected.len());
        for (check, line) in printed.iter().zip(expected) {
            assert!(check.text.contains(line), "{}", check.text);
        }
    });
}

#[test]
fn the_report_has_an_outage_only_if_the_source_was_down_at_the_failover() {
    let cases = [
        ("kill A1", "", vec![json!(["sourceUnreachable"])]),
        ("", "kill A1", vec![]),
    ];
    for shape in [Shape::Single, Shape::Combined] {
        for (before, later, expected) in &cases {
            let script = format!(
                "A write t 1
                run create m --config-file mirror.properties
                run add m t
                settle
                settle
                {before}
                run failover m --all --yes
                settle
                {later}
                settle
                print-json report m"
            );
            judge_script_on([Shape::Single, shape], &script, |printed| {
                let report: serde_json::Value = serde_json::from_str(&printed[0].json).unwrap();
                let outages = report["stdout"]["outages"].as_array().unwrap();
                let causes = Vec::from_iter(outages.iter().map(|it| it["causes"].clone()));
                assert_eq!(&causes, expected, "{shape:?} {outages:?}");
            });
        }
    }
}
