//! The membership, offsets and stored state of share groups, driven by single requests.

mod faults;
mod protocol;
mod tool;

use serde_json::{Value, json};
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use crate::fixture::SOON;

const STATE_TOPIC: &str = "__share_group_state";
const SETTINGS: [(&str, &str); 3] = [
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("offsets.topic.num.partitions", "3"),
    ("group.share.assignment.interval.ms", "0"),
];

/// Every error code in a response, except NONE.
fn errors(answer: &Value) -> Vec<i64> {
    let codes = |(name, value): (&String, &Value)| match name == "ErrorCode" {
        true => Vec::from_iter(value.as_i64().filter(|code| *code != 0)),
        false => errors(value),
    };
    match answer {
        Value::Object(fields) => fields.iter().flat_map(codes).collect(),
        Value::Array(items) => items.iter().flat_map(errors).collect(),
        _ => Vec::new(),
    }
}

/// Fails while the broker is unreachable or its coordinator is loading or missing.
fn try_call(port: u16, api: &str, version: i16, request: &Value) -> Result<Value, String> {
    let answer = RawClient::connect(port).and_then(|mut it| it.call_json(api, version, request));
    let answer = answer.map_err(|error| format!("{error:#}"))?;
    match errors(&answer).iter().any(|code| (14..=16).contains(code)) {
        true => Err(answer.to_string()),
        false => Ok(answer),
    }
}

/// A share group, reached through one broker, and the topic that it consumes.
#[derive(Clone)]
struct Group {
    port: u16,
    id: String,
    topic: String,
    topic_id: String,
}

impl Group {
    /// Creates the topic. The group has the same name.
    fn with_topic(port: u16, name: &str, partitions: i32) -> Group {
        let topic = json!({"Name": name, "NumPartitions": partitions, "ReplicationFactor": -1});
        let request = json!({"Topics": [topic], "timeoutMs": 20_000});
        let created = try_call(port, "CreateTopics", 7, &request).unwrap();
        assert!(errors(&created).is_empty(), "{created}");
        let group = Group {
            port,
            id: name.to_owned(),
            topic: name.to_owned(),
            topic_id: created["Topics"][0]["TopicId"].as_str().unwrap().to_owned(),
        };
        group.await_partitions(partitions);
        group
    }

    fn await_partitions(&self, count: i32) {
        let request = json!({"Topics": [{"Name": self.topic}]});
        wait::until(SOON, "the partitions exist", || {
            let answer = try_call(self.port, "Metadata", 12, &request)?;
            let last = answer["Topics"][0]["Partitions"].get(count as usize - 1);
            last.map(drop).ok_or(answer.to_string())
        });
    }

    fn grow(&self, count: i32) {
        let request =
            json!({"TimeoutMs": 20_000, "Topics": [{"Name": self.topic, "Count": count}]});
        let answer = try_call(self.port, "CreatePartitions", 3, &request).unwrap();
        assert!(errors(&answer).is_empty(), "{answer}");
        self.await_partitions(count);
    }

    fn named(&self, id: &str) -> Group {
        let id = id.to_owned();
        Group { id, ..self.clone() }
    }

    /// The node id and the port of a coordinator.
    fn find(&self, key_type: i8, key: &str) -> Result<(i32, u16), String> {
        let request = json!({"KeyType": key_type, "CoordinatorKeys": [key]});
        let answer = try_call(self.port, "FindCoordinator", 6, &request)?;
        assert!(errors(&answer).is_empty(), "{answer}");
        let field = |name: &str| answer["Coordinators"][0][name].as_i64().unwrap();
        Ok((field("NodeId") as i32, field("Port") as u16))
    }

    fn state_key(&self, partition: i32) -> String {
        format!("{}:{}:{partition}", self.id, self.topic_id)
    }

    /// Sends a request to the group coordinator.
    fn call(&self, api: &str, version: i16, request: Value) -> Value {
        wait::until(SOON, api, || {
            try_call(self.find(0, &self.id)?.1, api, version, &request)
        })
    }

    /// Sends a state request about one partition to its share coordinator.
    fn state(&self, api: &str, partition: i32, mut fields: Value) -> Value {
        let version = i16::from(api == "WriteShareGroupState" || api.ends_with("Summary"));
        fields["Partition"] = json!(partition);
        let topics = json!([{"TopicId": self.topic_id, "Partitions": [fields]}]);
        let request = json!({"GroupId": self.id, "Topics": topics});
        let answer = wait::until(SOON, api, || {
            try_call(
                self.find(2, &self.state_key(partition))?.1,
                api,
                version,
                &request,
            )
        });
        answer["Results"][0]["Partitions"][0].clone()
    }

    fn read(&self, partition: i32, leader_epoch: i32) -> Value {
        self.state(
            "ReadShareGroupState",
            partition,
            json!({"LeaderEpoch": leader_epoch}),
        )
    }

    /// Each batch is a first and a last offset, a delivery state and a delivery count.
    fn write(&self, partition: i32, epochs: [i32; 2], start: i64, batches: &[[i64; 4]]) -> Value {
        let complete = batches
            .iter()
            .filter(|it| it[2] > 0)
            .map(|it| it[1] - it[0] + 1);
        let batches = batches.iter().map(|[first, last, state, count]| {
            json!({"FirstOffset": first, "LastOffset": last, "DeliveryState": state,
                "DeliveryCount": count})
        });
        let fields = json!({"StateEpoch": epochs[0], "LeaderEpoch": epochs[1], "StartOffset": start,
            "DeliveryCompleteCount": complete.sum::<i64>(),
            "StateBatches": Value::from_iter(batches)});
        self.state("WriteShareGroupState", partition, fields)
    }

    /// A member subscribes to the topic when it joins.
    fn heartbeat(&self, member: &str, epoch: i64) -> Value {
        let topics = (epoch == 0).then_some([&self.topic]);
        let request = json!({"GroupId": self.id, "MemberId": member, "MemberEpoch": epoch,
            "SubscribedTopicNames": topics});
        self.call("ShareGroupHeartbeat", 1, request)
    }

    /// Sends heartbeats until the member is assigned `count` partitions. Returns its epoch.
    fn await_assignment(&self, member: &str, mut epoch: i64, count: usize) -> i64 {
        wait::until(SOON, &format!("{member} has {count} partitions"), || {
            let answer = self.heartbeat(member, epoch);
            assert!(errors(&answer).is_empty(), "{answer}");
            epoch = answer["MemberEpoch"].as_i64().unwrap();
            match answer["Assignment"]["TopicPartitions"][0]["Partitions"].as_array() {
                Some(partitions) if partitions.len() == count => Ok(epoch),
                _ => Err(answer.to_string()),
            }
        })
    }

    fn describe(&self) -> Value {
        let request = json!({"GroupIds": [self.id], "IncludeAuthorizedOperations": true});
        self.call("ShareGroupDescribe", 1, request)["Groups"][0].clone()
    }

    fn describe_offsets(&self, topics: Value) -> Value {
        let request = json!({"Groups": [{"GroupId": self.id, "Topics": topics}]});
        self.call("DescribeShareGroupOffsets", 1, request)
    }

    /// One field of each partition that has state, by partition.
    fn offsets(&self, field: &str) -> Vec<i64> {
        let answer = self.describe_offsets(Value::Null);
        let partitions = answer["Groups"][0]["Topics"][0]["Partitions"].as_array();
        let pair = |it: &Value| (it["PartitionIndex"].as_i64(), it[field].as_i64().unwrap());
        let mut all = Vec::from_iter(partitions.into_iter().flatten().map(pair));
        all.sort_unstable();
        all.into_iter().map(|(_, value)| value).collect()
    }

    fn alter(&self, offsets: &[(i32, i64)]) -> Value {
        let partition =
            |(index, at): &(i32, i64)| json!({"PartitionIndex": index, "StartOffset": at});
        let partitions = Value::from_iter(offsets.iter().map(partition));
        let topics = json!([{"TopicName": self.topic, "Partitions": partitions}]);
        self.call(
            "AlterShareGroupOffsets",
            0,
            json!({"GroupId": self.id, "Topics": topics}),
        )
    }

    fn delete_offsets(&self) -> Value {
        let request = json!({"GroupId": self.id, "Topics": [{"TopicName": self.topic}]});
        self.call("DeleteShareGroupOffsets", 0, request)
    }

    fn delete(&self) -> Value {
        self.call("DeleteGroups", 2, json!({"GroupsNames": [self.id]}))
    }
}
