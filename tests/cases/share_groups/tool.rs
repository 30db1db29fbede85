//! `kafka-share-groups.sh`, and Kafka's decoders on the stored records.

use serde_json::json;
use tarn_tests::tarn::Tarn;
use tarn_tests::tools;

use super::{Group, STATE_TOPIC, errors};

#[test]
fn kafkas_tools_list_describe_reset_delete_and_decode() {
    let mut tarn = Tarn::start_with(&[
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("offsets.topic.num.partitions", "1"),
        ("group.share.session.timeout.ms", "600000"),
    ]);
    let (group, bootstrap) = (
        Group::with_topic(tarn.port(), "t", 1).named("g"),
        tarn.bootstrap(),
    );
    tarn.cluster()
        .produce("t", json!(vec![json!({"value": "v"}); 10]), json!({}));
    let expect = |arguments: &str, expected: &str| {
        let arguments = format!("--bootstrap-server {bootstrap} {arguments}");
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let output = tools::run(
            "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
            &arguments,
        );
        let words = Vec::from_iter(output.stdout.split_whitespace()).join(" ");
        assert!(output.code == 0 && words.contains(expected), "{output:?}");
    };
    group.await_assignment("a", 0, 1);
    assert!(errors(&group.write(0, [-1, -1], 3, &[[5, 6, 2, 1]])).is_empty());
    expect("--list --state", "g Stable");
    expect("--describe --group g", "LAG g t 0 3 5");
    expect("--describe --group g --members", "t:0");
    expect("--describe --group g --state", "Stable 1");
    group.heartbeat("a", -1);
    expect(
        "--reset-offsets --group g --topic t --to-latest --execute",
        "g t 0 10",
    );
    assert_eq!(group.offsets("StartOffset"), [10]);
    expect("--delete-offsets --group g --topic t", "t Successful");
    assert!(group.offsets("StartOffset").is_empty());
    expect("--delete --group g", "was successful");
    assert_eq!(errors(&group.describe()), [69]);

    let dump = |topic, decoder| tools::dump_log(&tarn.partition_dir(topic, 0), &[decoder]);
    let state = dump(STATE_TOPIC, "--share-group-state-decoder");
    for part in [
        r#""startOffset":10"#,
        r#""firstOffset":5,"lastOffset":6"#,
        "<DELETE>",
    ] {
        assert!(state.contains(part), "{state}");
    }
    let groups = dump("__consumer_offsets", "--offsets-decoder");
    for record_type in 10..=15 {
        assert!(
            groups.contains(&format!(r#""type":"{record_type}""#)),
            "{groups}"
        );
    }
    assert!(
        !groups.contains("Error") && !state.contains("Error"),
        "{groups}{state}"
    );
    tarn.check_healthy();
}
