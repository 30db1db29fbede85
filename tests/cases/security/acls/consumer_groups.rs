//! The topics that a consumer group (KIP-848) assigns and shows under ACLs.

use serde_json::{Value, json};
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{call, call_until, create_topic, grant, guarded, log_in};
use crate::fixture::SOON;

const TOPIC_DENIED: i64 = 29;

#[test]
fn a_regular_expression_matches_only_topics_that_the_member_may_describe() {
    let settings = guarded(&["ann", "bob"]);
    let mut tarn = Tarn::start_with(&settings.pairs());
    let mut admin = RawClient::connect(tarn.port()).unwrap();
    for topic in ["in-open", "in-secret"] {
        create_topic(&mut admin, topic);
    }
    grant(&mut admin, "bob", &["allow describe group g"]);
    grant(
        &mut admin,
        "ann",
        &["allow read topic in-open", "allow read group g"],
    );
    let [mut ann, mut bob] = ["ann", "bob"].map(|it| log_in(settings.port("USERS"), it));
    call_until(&mut ann, 0, "FindCoordinator", 3, json!({"Key": "g"}));
    let mut await_topics = |count: usize| {
        let join = json!({"GroupId": "g", "MemberId": "m", "RebalanceTimeoutMs": 60_000,
            "SubscribedTopicRegex": "in-.*|__.*", "TopicPartitions": []});
        wait::until(SOON, &format!("{count} topics are assigned"), || {
            let response = call(&mut ann, "ConsumerGroupHeartbeat", 1, join.clone());
            match response["Assignment"]["TopicPartitions"].as_array() {
                Some(topics) if topics.len() == count => Ok(()),
                _ => Err(response.to_string()),
            }
        });
    };
    await_topics(1);
    let describe = |client: &mut RawClient| -> Value {
        let request = json!({"GroupIds": ["g"], "IncludeAuthorizedOperations": true});
        call(client, "ConsumerGroupDescribe", 1, request)["Groups"][0].take()
    };
    let hidden = describe(&mut bob);
    assert_eq!(hidden["ErrorCode"], TOPIC_DENIED);
    assert!(!hidden.to_string().contains("in-"), "{hidden}");

    grant(&mut admin, "ann", &["allow describe topic in-secret"]);
    await_topics(2);
    grant(&mut admin, "ann", &["deny describe topic in-open"]);
    await_topics(1);
    let shown = describe(&mut ann);
    let topics = &shown["Members"][0]["Assignment"]["TopicPartitions"];
    assert_eq!(topics[0]["TopicName"], "in-secret");
    // READ and DESCRIBE.
    assert_eq!(shown["AuthorizedOperations"], 1 << 3 | 1 << 8);
    tarn.check_healthy();
}
