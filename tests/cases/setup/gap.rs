//! The operator decides the offset gap, and an undecided gap stops only the strict check.

use serde_json::json;
use tarn_tests::tarn::Tarn;

use crate::subcommands::shell;

const SETTINGS: [(&str, &str); 4] = [
    ("offsets.topic.num.partitions", "2"),
    ("mirror.state.topic.num.partitions", "2"),
    ("mirror.check.min.disk.free.percent", "0"),
    ("archive.local.min.free.percent", "0"),
];

#[test]
fn an_undecided_gap_fails_the_strict_check_and_stops_no_move() {
    let [source, tarn] = [(); 2].map(|()| Tarn::start_with(&SETTINGS));
    for topic in ["a", "b"] {
        source.cluster().create_topic(topic, 1, json!({}));
        source.cluster().produce_many(topic, 1, 3, 8, json!({}));
    }
    let exits = |code, script: &str| {
        let output = shell(&tarn, script);
        assert_eq!(output.code, code, "{script}: {output:?}");
        output.stdout
    };
    let setup = format!("tarn mirror setup m --source {}", source.bootstrap());
    let asked = "for _ in {1..600}; do grep -qF '[y/n]' screen && break; sleep 0.1; done";
    for (reply, gap) in [("y", 1_000_000), ("n", 0)] {
        let run = format!("script -qfec '{setup} -o {reply}.yaml' screen");
        let screen = exits(
            0,
            &format!(": > screen; {{ {asked}; echo {reply}; }} | {run}"),
        );
        for application in ["Flink", "Spark", "Quix Streams", "deduplicate by offset"] {
            assert!(screen.contains(application), "{screen}");
        }
        let line = format!("      mirror.failover.offset.gap: {gap}");
        exits(0, &format!("grep -x '{line}' {reply}.yaml"));
    }
    exits(0, &format!("{setup} -o option.yaml --offset-gap 0"));
    exits(0, "cmp option.yaml n.yaml && tarn mirror apply n.yaml");
    exits(0, "tarn mirror check m --strict --wait 80s");

    let printed = exits(0, &setup);
    assert!(printed.contains("offset gap is not decided"), "{printed}");
    exits(0, "tarn mirror apply m.yaml");
    let report = exits(4, "tarn mirror check m --strict");
    assert!(report.contains("offset gap is not decided"), "{report}");
    exits(0, "tarn mirror check m");
    let status = crate::subcommands::json(&tarn, "status m");
    assert_eq!(status["mirrors"][0]["verdict"]["diagnosis"], "healthy");
    exits(0, "tarn mirror promote m a --quiet-period 100ms --yes");
    exits(0, "tarn mirror failover m b --yes");
}
