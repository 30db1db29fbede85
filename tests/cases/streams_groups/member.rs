//! A member of a streams group that is made of single requests.

use serde_json::{Value, json};
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use crate::fixture::SOON;
use crate::security::acls::error;

/// Calls an API, and retries while the coordinator is missing or loading.
pub(super) fn call(port: u16, api: &str, version: i16, request: &Value) -> Value {
    let mut client = RawClient::connect(port).unwrap();
    wait::until(SOON, api, || {
        match client.call_json(api, version, request).unwrap() {
            response if (14..=16).contains(&error(&response)) => Err(response.to_string()),
            response => Ok(response),
        }
    })
}

pub(super) fn create_topic(port: u16, name: &str, partitions: i32) {
    let topic = json!({"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1});
    let request = json!({"Topics": [topic], "timeoutMs": 20_000});
    assert_eq!(error(&call(port, "CreateTopics", 7, &request)), 0);
    wait::until(SOON, "the broker knows the topic", || {
        let response = call(port, "Metadata", 12, &json!({"Topics": [{"Name": name}]}));
        (error(&response) == 0)
            .then_some(())
            .ok_or(response.to_string())
    });
}

pub(super) fn describe(port: u16, group: &str) -> Value {
    call(
        port,
        "StreamsGroupDescribe",
        0,
        &json!({"GroupIds": [group]}),
    )["Groups"][0]
        .take()
}

/// The committed offset of partition 0.
pub(super) fn offset(port: u16, group: &str, topic: &str) -> Value {
    let request = json!({"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]});
    call(port, "OffsetFetch", 7, &request)["Topics"][0]["Partitions"][0]["CommittedOffset"].take()
}

/// Subtopology 0 reads `GROUP-in` and feeds subtopology 1, which has a store.
pub(super) fn topology(group: &str) -> Value {
    let repartition = format!("{group}-r-repartition");
    let configs = json!([{"Key": "cleanup.policy", "Value": "compact"}]);
    json!({"Subtopologies": [
        {"SubtopologyId": "0", "SourceTopics": [format!("{group}-in")],
            "RepartitionSinkTopics": [repartition]},
        {"SubtopologyId": "1", "RepartitionSourceTopics": [{"Name": repartition}],
            "StateChangelogTopics":
                [{"Name": format!("{group}-s-changelog"), "TopicConfigs": configs}]},
    ]})
}

/// The status codes of a heartbeat response.
pub(super) fn statuses(response: &Value) -> Vec<i64> {
    let all = response["Status"].as_array().into_iter().flatten();
    all.map(|it| it["StatusCode"].as_i64().unwrap()).collect()
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) port: u16,
    pub(super) group: String,
    /// Also its process id and its host.
    pub(super) id: &'static str,
    pub(super) epoch: i64,
    pub(super) active: Value,
    pub(super) standby: Value,
    /// The latest endpoint information, and its epoch.
    pub(super) endpoints: (Value, Value),
}

impl Member {
    pub(super) fn new(port: u16, group: &str, id: &'static str) -> Member {
        call(port, "FindCoordinator", 3, &json!({"Key": group}));
        let (active, standby, endpoints) = (json!([]), json!([]), (json!([]), json!(0)));
        Member {
            port,
            group: group.to_owned(),
            id,
            epoch: 0,
            active,
            standby,
            endpoints,
        }
    }

    /// Sends the next heartbeat with some fields replaced, and ignores what it assigns.
    pub(super) fn send(&self, fields: Value) -> Value {
        let mut request = json!({"GroupId": self.group, "MemberId": self.id,
            "MemberEpoch": self.epoch, "EndpointInformationEpoch": self.endpoints.1,
            "ActiveTasks": self.active, "StandbyTasks": self.standby, "WarmupTasks": []});
        if self.epoch == 0 {
            request["Topology"] = topology(&self.group);
            request["RebalanceTimeoutMs"] = json!(60_000);
            request["ProcessId"] = json!(self.id);
            request["UserEndpoint"] = json!({"Host": self.id, "Port": 1});
        }
        request
            .as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        call(self.port, "StreamsGroupHeartbeat", 0, &request)
    }

    /// Sends a heartbeat that must succeed, and adopts the response.
    pub(super) fn beat(&mut self, fields: Value) -> Value {
        let response = self.send(fields);
        assert_eq!(error(&response), 0, "{response}");
        self.epoch = response["MemberEpoch"].as_i64().unwrap();
        if !response["ActiveTasks"].is_null() {
            self.active = response["ActiveTasks"].clone();
            // Kafka lists subtopologies in hash order.
            self.active
                .as_array_mut()
                .unwrap()
                .sort_by_key(Value::to_string);
            self.standby = response["StandbyTasks"].clone();
        }
        if !response["PartitionsByUserEndpoint"].is_null() {
            self.endpoints.0 = response["PartitionsByUserEndpoint"].clone();
        }
        self.endpoints.1 = response["EndpointInformationEpoch"].clone();
        response
    }

    /// The partitions of its active tasks in a subtopology.
    pub(super) fn partitions(&self, subtopology: &str) -> Vec<i64> {
        let lists = self.active.as_array().unwrap().iter();
        let lists = lists.filter(|it| it["SubtopologyId"] == subtopology);
        let all = lists.flat_map(|it| it["Partitions"].as_array().unwrap());
        all.map(|it| it.as_i64().unwrap()).collect()
    }

    /// Commits offset 7 of the input topic, and returns the error code.
    pub(super) fn commit(&self, version: i16, epoch: i64, partition: i64) -> i64 {
        let partitions = json!([{"PartitionIndex": partition, "CommittedOffset": 7}]);
        let request = json!({"GroupId": self.group, "MemberId": self.id,
            "GenerationIdOrMemberEpoch": epoch,
            "Topics": [{"Name": format!("{}-in", self.group), "Partitions": partitions}]});
        error(&call(self.port, "OffsetCommit", version, &request))
    }
}

/// Sends heartbeats until the group is stable. No active task may have two owners meanwhile.
pub(super) fn settle(members: &mut [&mut Member]) {
    wait::until(SOON, "the group is stable", || {
        for index in 0..members.len() {
            members[index].beat(json!({}));
            for subtopology in ["0", "1"] {
                let mut all: Vec<_> = members
                    .iter()
                    .flat_map(|it| it.partitions(subtopology))
                    .collect();
                all.sort_unstable();
                assert!(
                    all.windows(2).all(|it| it[0] != it[1]),
                    "two owners: {all:?}"
                );
            }
        }
        let group = describe(members[0].port, &members[0].group);
        (group["GroupState"] == "Stable")
            .then_some(())
            .ok_or(group.to_string())
    });
    for member in members {
        member.beat(json!({}));
    }
}
