//! The console shows only the topics that its user may describe, unless she may alter the mirror.

use serde_json::json;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;

use super::api::{Console, produce};
use crate::security::acls::{create_topic, grant, guarded};

const HIDDEN: &str = "payroll";
/// The routes that name the topics of mirror `m`.
const LISTS: [&str; 6] = [
    "mirrors/m/topics",
    "mirrors/m/groups",
    "mirrors/m/history",
    "mirrors/m/drills",
    "mirrors/m/archive",
    "mirrors/m/check",
];

#[test]
fn no_route_names_a_topic_that_the_user_may_not_describe() {
    let source = Tarn::start_with(&[("offsets.topic.num.partitions", "1")]);
    let (tarn, console) = Console::start_with(guarded(&["super", "ann"]));
    let mut at_source = RawClient::connect(source.port()).unwrap();
    for topic in ["orders", HIDDEN] {
        create_topic(&mut at_source, topic);
        produce(&source, topic, &[b"a"]);
        let commit = json!({"group": "g", "topic": topic, "partition": 0, "offset": 1});
        source.cluster().call("commit_offset", commit);
    }
    let owner = console.log_in("super");
    let config = "mirror.acl.sync.enable=false\nmirror.archive.point.interval.ms=500\n\
                  mirror.archive.retention.ms=3600000\nmirror.groups.include=.*";
    owner.run(json!({"action": "create", "source": source.bootstrap(), "config": config}));
    owner.run(json!({"action": "add", "all": true}));
    owner.run(json!({"action": "drill", "all": true}));
    owner.until("mirrors/m/archive", HIDDEN);
    // The verdict and the problems then name the topic.
    owner.run(json!({"action": "pause", "topics": [HIDDEN]}));
    for path in LISTS.into_iter().chain(["mirrors"]) {
        owner.until(path, HIDDEN);
    }

    let admin = &mut RawClient::connect(tarn.port()).unwrap();
    let acls = ["mirror m", "topic orders", "topic drill.orders", "group *"];
    grant(admin, "ann", &acls.map(|it| format!("allow describe {it}")));
    grant(admin, "ann", &["allow read topic orders"]);
    let ann = console.log_in("ann");
    for path in LISTS {
        let body = ann.until(path, "orders").to_string();
        assert!(!body.contains(HIDDEN), "{path}: {body}");
    }
    for path in ["mirrors", "mirrors/m/samples", "jobs"] {
        let body = ann.call("GET", path, "").unwrap().to_string();
        assert!(!body.contains(HIDDEN), "{path}: {body}");
    }
    let overview = ann.until("mirrors", "1 topic that you may not describe");
    assert_eq!(overview["mirrors"][0]["states"], json!({"MIRRORING": 1}));
    for (part, status) in [
        ("topics/payroll", "404"),
        ("source-topics", "403"),
        ("report", "403"),
        ("report?format=json", "403"),
    ] {
        let error = ann.call("GET", &format!("mirrors/m/{part}"), "");
        assert!(error.unwrap_err().starts_with(status), "{part}");
    }
    for action in ["failover", "promote", "verify", "drill", "failback", "undo"] {
        let request = json!({"action": action, "mirror": "m", "all": true});
        let error = ann.post("plans", request).unwrap_err();
        assert!(
            error.starts_with("403") && !error.contains(HIDDEN),
            "{error}"
        );
    }
    ann.run(json!({"action": "verify", "topics": ["orders"]}));

    grant(admin, "ann", &["allow alter mirror m"]);
    ann.until("mirrors/m/topics", HIDDEN);
}
