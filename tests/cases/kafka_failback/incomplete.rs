//! The time after the truncation in which only Kafka has what was written to Tarn.

use tarn_tests::kafka::Kafka;

use super::*;
use crate::fixture::mirrored;

fn is_incomplete(tarn: &Tarn) -> bool {
    let problems = run(tarn, "status m")["mirrors"][0]["problems"].to_string();
    problems.contains("the standby is incomplete")
}

#[test]
fn the_standby_is_incomplete_until_it_has_copied_again_what_it_truncated() {
    let kafka = Kafka::shared();
    let topic = unique("incomplete");
    kafka.cluster().create_topic(&topic, 1, json!({}));
    kafka.cluster().produce_many(&topic, 1, 10, 10, json!({}));
    let mut tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    tarn.cluster()
        .produce_many(&topic, 1, 400, 10_000, json!({}));
    run(&tarn, "config m --set mirror.throttled.rate=1000");
    let text = |tarn: &Tarn, line: &str| {
        let output = process::run(command(&tarn.bootstrap(), line), SOON * 6);
        output.unwrap().stdout
    };
    let resumed = text(&tarn, &failback_line("--all"));
    assert!(resumed.contains("shows when they are back"), "{resumed}");
    assert!(is_incomplete(&tarn));
    let checked = text(&tarn, "check m");
    assert!(checked.contains("have yet to copy again"), "{checked}");

    tarn.kill();
    tarn.restart();
    wait::until(SOON, "the notice is back", || {
        is_incomplete(&tarn).then_some(()).ok_or(String::new())
    });
    for line in ["failover m --all --dry-run", "failover m --all --yes"] {
        let row = &run(&tarn, line)["loss"]["partitions"][0];
        let missing = 410 - row["localEnd"].as_i64().unwrap();
        assert_eq!([&row["truncated"], &row["lost"]], [missing; 2], "{row}");
    }

    run(&tarn, "config m --unset mirror.throttled.rate");
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&kafka.cluster(), &topic, 1, SOON);
    assert!(!is_incomplete(&tarn));
    let report = run(&tarn, "failover m --all --yes");
    assert_eq!(report["loss"]["lostAtLeast"], 0, "{report}");
}
