//! Size limits, timeouts and metrics.

use serde_json::{Value, json};
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::{ports, wait};

use super::SETTINGS;
use crate::fixture::SOON;
use crate::quotas::metric;

const INVALID_REQUEST: i64 = 42;
const FULL: i64 = 81;

#[test]
fn a_group_is_bounded_and_drops_members_that_are_silent_or_do_not_revoke() {
    let port = ports::free_port();
    let listener = format!("http://127.0.0.1:{port}");
    let own = [
        ("group.consumer.max.size", "2"),
        ("group.consumer.session.timeout.ms", "5000"),
        ("group.max.bytes", "65536"),
        ("metrics.listener", &listener),
    ];
    let mut tarn = Tarn::start_with(&[&SETTINGS[..], &own].concat());
    tarn.cluster().create_topic("t", 2, json!({}));
    let mut client = RawClient::connect(tarn.port()).unwrap();
    (client.call_json("FindCoordinator", 3, &json!({"Key": "g"}))).unwrap();
    let mut beat = |member: &str, epoch: i32, topics: Value| {
        let request = json!({"GroupId": "g", "MemberId": member, "MemberEpoch": epoch,
            "RebalanceTimeoutMs": 1_000, "SubscribedTopicNames": topics,
            "TopicPartitions": (epoch == 0).then_some([0; 0])});
        let response = client.call_json("ConsumerGroupHeartbeat", 1, &request);
        response.unwrap()["ErrorCode"].as_i64().unwrap()
    };
    wait::until(SOON, "the first member joins", || {
        match beat("a", 0, json!(["t"])) {
            0 => Ok(()),
            code => Err(code.to_string()),
        }
    });
    let many: Value = (0..1_000).map(|it| format!("topic-{it}")).collect();
    assert_eq!(beat("b", 0, many), FULL);
    assert_eq!(beat(&"b".repeat(9_000), 0, json!(["t"])), INVALID_REQUEST);
    assert_eq!(beat("b", 0, json!(["t"])), 0);
    assert_eq!(beat("c", 0, json!(["t"])), FULL);
    let gauge = |name: &str| metric(port, &format!("{name}{{type=\"consumer\"}}"));
    assert_eq!(gauge("tarn_group_members"), 2.0);
    assert_eq!(gauge("tarn_group_assignments_total"), 2.0);

    // It keeps its session alive, but never confirms the revocation.
    wait::until(SOON, "the first member is removed", || {
        match beat("a", 2, Value::Null) {
            25 => Ok(()),
            code => Err(code.to_string()),
        }
    });
    wait::until(SOON, "the second member's session expires", || {
        let members = gauge("tarn_group_members");
        (members == 0.0).then_some(()).ok_or(members.to_string())
    });
    assert_eq!(gauge("tarn_groups"), 1.0);
    let request = json!({"GroupsNames": ["g"]});
    client.call_json("DeleteGroups", 2, &request).unwrap();
    assert_eq!(gauge("tarn_groups"), 0.0);
    tarn.check_healthy();
}
