//! A source with three replicas and `min.insync.replicas=2`, on one node and on three.

use serde_json::Value;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::ports::placements;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::fixture::SOON;
use crate::subcommands::shell;

const SETTINGS: [(&str, &str); 5] = [
    ("min.insync.replicas", "1"),
    ("offsets.topic.num.partitions", "2"),
    ("mirror.state.topic.num.partitions", "2"),
    ("mirror.check.min.disk.free.percent", "0"),
    ("archive.local.min.free.percent", "0"),
];
const APPLY: &str = "mirror apply prod.yaml";
const CHECK: &str = "mirror check prod --strict --wait 80s";

#[track_caller]
fn exits(node: &Tarn, code: i32, line: &str) -> String {
    let output = shell(node, &format!("$TARN {line}"));
    assert_eq!(output.code, code, "{line}: {output:?}");
    // A check that passes by itself has nothing to advise.
    assert!(!output.stderr.contains("Remedy for"), "{line}: {output:?}");
    output.stdout
}

#[test]
fn a_setup_predicts_what_a_strict_check_says_about_replicas() {
    let mut sources = TarnCluster::start_as("black-box-cluster-src0", placements(3), |_, _| {
        Settings::default()
            .set("mirror.enable", false)
            .set("min.insync.replicas", 2)
    });
    let source = sources.node(1);
    exits(
        source,
        0,
        "topic create own --replication-factor 3 --set min.insync.replicas=2",
    );
    exits(source, 0, "topic create inherits --replication-factor 3");
    exits(
        source,
        0,
        "topic create all --replication-factor 3 --set min.insync.replicas=3",
    );
    let address = source.bootstrap();
    let setup = format!("mirror setup prod --source {address} --offset-gap 0");
    on_one_node(&setup);

    let mut nodes = TarnCluster::start(&SETTINGS);
    let node = nodes.node(1);
    let printed = exits(node, 0, &setup);
    let raise = "cluster config --set min.insync.replicas=2";
    assert!(printed.contains(&format!("run tarn {raise}.")), "{printed}");
    exits(node, 0, APPLY);
    // The topic that needs all its replicas at the source keeps one to spare.
    for topic in ["own", "inherits", "all"] {
        wait::until(SOON, &format!("{topic} needs two replicas"), || {
            let configs = shell(node, &format!("$TARN topic config {topic}")).stdout;
            let is_synced = |line: &str| {
                line.split_whitespace()
                    .eq([topic, "min.insync.replicas", "2"])
            };
            let found = configs.lines().any(is_synced);
            found.then_some(()).ok_or(configs)
        });
    }
    exits(node, 0, &format!("{raise} --yes"));
    let text = exits(node, 4, "mirror check prod --strict");
    let lower = "Topic all: min.insync.replicas is 3 on the source and 2";
    assert!(text.contains(lower), "{text}");
    let exact = "mirror config prod --set mirror.min.isr.sync.enable=true";
    exits(node, 0, exact);
    // The check has a remedy until the next refresh has applied that config.
    assert_eq!(shell(node, &format!("$TARN {CHECK}")).code, 0);
}

fn on_one_node(setup: &str) {
    let node = &Tarn::start_with(&SETTINGS);
    let printed = exits(node, 0, setup);
    assert!(printed.contains("3 nodes") && printed.contains("uncomment mirror.check.ignore.items"));
    assert!(!printed.contains("min.insync.replicas"), "{printed}");
    let accept = "sed 's/# mirror.check.ignore.items/mirror.check.ignore.items/' prod.yaml >1.yaml";
    assert_eq!(shell(node, accept).code, 0);
    exits(node, 0, "mirror apply 1.yaml");
    exits(node, 0, CHECK);

    exits(node, 0, APPLY);
    let text = exits(node, 4, "mirror check prod --strict");
    let (verdict, items) = text.split_once("\n\n").unwrap();
    assert!(verdict.contains("fails its check: replication."), "{text}");
    assert!(verdict.contains("mirror.check.ignore.items"), "{text}");
    assert!(items.starts_with("Mirror prod is not ready"), "{text}");
    assert!(!text.contains("min.insync.replicas"), "{text}");
    let json = exits(node, 4, "mirror check prod --strict --json");
    let report: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(report["status"], "warn");
    assert_eq!(report["verdict"]["situation"], "healthy");
}
