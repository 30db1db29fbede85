//! Members of consumer, streams and share groups, and share group offsets, through raw requests.

use serde_json::{Value, json};
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use super::LIMIT;
use super::client::Groups;

const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAg";
const ACCEPT: i8 = 1;

#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    Consumer,
    Streams,
    Share,
}

impl Protocol {
    fn api(self) -> (&'static str, i16) {
        match self {
            Protocol::Consumer => ("ConsumerGroupHeartbeat", 1),
            Protocol::Streams => ("StreamsGroupHeartbeat", 0),
            Protocol::Share => ("ShareGroupHeartbeat", 1),
        }
    }

    /// Becomes the one member of a group, subscribed to `t`.
    pub(super) fn join(self, groups: &mut Groups, group: &str) {
        let subtopology = json!({"SubtopologyId": "0", "SourceTopics": ["t"]});
        let mut fields = match self {
            Protocol::Consumer => json!({"RebalanceTimeoutMs": 60_000,
                "SubscribedTopicNames": ["t"], "TopicPartitions": []}),
            Protocol::Streams => json!({"RebalanceTimeoutMs": 60_000, "ProcessId": "process",
                "Topology": {"Subtopologies": [subtopology]},
                "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}),
            Protocol::Share => json!({"SubscribedTopicNames": ["t"]}),
        };
        (fields["GroupId"], fields["MemberId"]) = (group.into(), MEMBER.into());
        groups.call(group, self.api(), fields);
    }

    pub(super) fn leave(self, groups: &mut Groups, group: &str) {
        let fields = json!({"GroupId": group, "MemberId": MEMBER, "MemberEpoch": -1});
        groups.call(group, self.api(), fields);
    }
}

/// Sets the start offset of partition 0 of `t`, and creates the group if necessary.
pub(super) fn set_start_offset(groups: &mut Groups, group: &str, offset: i64) {
    let topic = json!({"TopicName": "t", "Partitions": [{"StartOffset": offset}]});
    let fields = json!({"GroupId": group, "Topics": [topic]});
    groups.call(group, ("AlterShareGroupOffsets", 0), fields);
}

/// Of the first partition of the group's first topic; -1 if it has none.
pub(super) fn start_offset(groups: &mut Groups, group: &str) -> i64 {
    let fields = json!({"Groups": [{"GroupId": group, "Topics": null}]});
    let response = groups.call(group, ("DescribeShareGroupOffsets", 0), fields);
    let partition = &response["Groups"][0]["Topics"][0]["Partitions"][0];
    partition["StartOffset"].as_i64().unwrap_or(-1)
}

pub(super) fn await_start_offset(groups: &mut Groups, group: &str, offset: i64) {
    wait::until(LIMIT, &format!("{group} starts at {offset}"), || {
        let found = start_offset(groups, group);
        (found == offset).then_some(()).ok_or(found.to_string())
    });
}

/// Acquires records of partition 0 at its leader, accepts them, and returns the first and the last
/// offset.
pub(super) fn consume(port: u16, group: &str, topic_id: &str) -> (i64, i64) {
    let request = |epoch: i32, acknowledged: Value| {
        let partition = json!({"AcknowledgementBatches": acknowledged});
        json!({"GroupId": group, "MemberId": MEMBER, "ShareSessionEpoch": epoch,
            "Topics": [{"TopicId": topic_id, "Partitions": [partition]}]})
    };
    let mut fetch = request(0, json!([]));
    for name in ["MaxWaitMs", "MaxRecords", "BatchSize"] {
        fetch[name] = 500.into();
    }
    let mut client = RawClient::connect(port).unwrap();
    let (first, last) = wait::until(LIMIT, "records are acquired", || {
        let response = client.call_json("ShareFetch", 1, &fetch).unwrap();
        let acquired = response["Responses"][0]["Partitions"][0]["AcquiredRecords"].as_array();
        let range = acquired.and_then(|all| {
            all.first()?["FirstOffset"]
                .as_i64()
                .zip(all.last()?["LastOffset"].as_i64())
        });
        range.ok_or(response.to_string())
    });
    let batch = json!({"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": [ACCEPT]});
    let response = client
        .call_json("ShareAcknowledge", 1, &request(-1, json!([batch])))
        .unwrap();
    assert_eq!(
        response["Responses"][0]["Partitions"][0]["ErrorCode"], 0,
        "{response}"
    );
    (first, last)
}
