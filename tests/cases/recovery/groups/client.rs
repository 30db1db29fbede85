//! Groups through raw requests, at a Kafka from 2.1 on or here: thousands of them cost no JVM and
//! no thread. Not here: real consumers (`consumers`).

use std::collections::HashMap;

use serde_json::{Value, json};
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use super::LIMIT;

/// A member stays for so long without a heartbeat.
pub(super) const SESSION_MS: i32 = 1_800_000;

/// The groups of one cluster and their offsets of one topic.
pub(crate) struct Groups {
    port: u16,
    topic: String,
    connections: HashMap<u16, RawClient>,
    /// By group: id and generation or epoch of its member.
    members: HashMap<String, (Value, Value)>,
}

fn has_error(answer: &Value) -> bool {
    match answer {
        Value::Array(all) => all.iter().any(has_error),
        Value::Object(all) => {
            all.get("ErrorCode").is_some_and(|code| code != 0) || all.values().any(has_error)
        }
        _ => false,
    }
}

impl Groups {
    pub(crate) fn at(port: u16, topic: &str) -> Groups {
        Groups {
            port,
            topic: topic.to_owned(),
            connections: HashMap::new(),
            members: HashMap::new(),
        }
    }

    fn ask(&mut self, port: u16, api: (&str, i16), fields: &Value) -> Result<Value, String> {
        let open = self.connections.remove(&port);
        let client = open.map_or_else(|| RawClient::connect(port), Ok);
        let mut client = client.map_err(|e| e.to_string())?;
        let answer = client.call_json(api.0, api.1, fields);
        let answer = answer.map_err(|e| e.to_string())?;
        self.connections.insert(port, client);
        match has_error(&answer) {
            true => Err(answer.to_string()),
            false => Ok(answer),
        }
    }

    /// Asks the coordinator of the group until it answers without an error.
    pub(super) fn call(&mut self, group: &str, api: (&str, i16), fields: Value) -> Value {
        wait::until(LIMIT, &format!("{api:?} of {group}"), || {
            let port = self.coordinator(group)?;
            self.ask(port, api, &fields)
        })
    }

    /// Its port.
    pub(super) fn coordinator(&mut self, group: &str) -> Result<u16, String> {
        let found = self.ask(self.port, ("FindCoordinator", 2), &json!({"Key": group}))?;
        Ok(found["Port"].as_u64().unwrap() as u16)
    }

    /// For partition 0.
    pub(crate) fn commit(&mut self, group: &str, offset: i64) {
        self.commit_all(group, json!([{"CommittedOffset": offset}]));
    }

    pub(super) fn commit_all(&mut self, group: &str, partitions: Value) {
        let (version, (id, generation)) = match self.members.get(group) {
            Some(member) => (9, member.clone()),
            None => (6, (json!(""), json!(-1))),
        };
        let fields = json!({"GroupId": group, "MemberId": id,
            "GenerationIdOrMemberEpoch": generation,
            "Topics": [{"Name": self.topic, "Partitions": partitions}]});
        self.call(group, ("OffsetCommit", version), fields);
    }

    pub(super) fn committed(&mut self, group: &str, partition: i32) -> Value {
        let topic = json!({"Name": self.topic, "PartitionIndexes": [partition]});
        let fields = json!({"GroupId": group, "Topics": [topic]});
        self.call(group, ("OffsetFetch", 5), fields)["Topics"][0]["Partitions"][0].take()
    }

    /// Of partition 0; −1 = none.
    pub(crate) fn offset(&mut self, group: &str) -> i64 {
        let committed = self.committed(group, 0);
        committed["CommittedOffset"].as_i64().unwrap()
    }

    pub(crate) fn await_offset(&mut self, group: &str, offset: i64) {
        wait::until(LIMIT, &format!("{group} is at {offset}"), || {
            let found = self.offset(group);
            (found == offset).then_some(()).ok_or(found.to_string())
        });
    }

    /// Becomes the one member of a classic group.
    pub(crate) fn join(&mut self, group: &str) {
        let no_topics = [0, 0, 0, 0, 0, 0, -1, -1, -1, -1];
        let fields = json!({"GroupId": group, "SessionTimeoutMs": SESSION_MS,
            "RebalanceTimeoutMs": 60_000, "ProtocolType": "consumer",
            "Protocols": [{"Name": "range", "Metadata": no_topics}]});
        let mut joined = self.call(group, ("JoinGroup", 3), fields);
        let member = (joined["MemberId"].take(), joined["GenerationId"].take());
        let fields = json!({"GroupId": group, "MemberId": member.0, "GenerationId": member.1});
        self.call(group, ("SyncGroup", 2), fields);
        self.members.insert(group.to_owned(), member);
    }

    /// Becomes the one member of a group of KIP-848.
    pub(super) fn join_by_heartbeat(&mut self, group: &str) {
        let fields = json!({"GroupId": group, "MemberId": "member", "RebalanceTimeoutMs": 60_000,
            "SubscribedTopicNames": [self.topic], "TopicPartitions": []});
        let mut joined = self.call(group, ("ConsumerGroupHeartbeat", 1), fields);
        let member = (json!("member"), joined["MemberEpoch"].take());
        self.members.insert(group.to_owned(), member);
    }

    pub(crate) fn leave(&mut self, group: &str) {
        let (id, _) = self.members.remove(group).unwrap();
        let fields = json!({"GroupId": group, "MemberId": id});
        self.call(group, ("LeaveGroup", 2), fields);
    }

    /// Has this broker run a complete round of the mirror.
    pub(crate) fn sync(&mut self, mirror: &str) -> Value {
        let fields = json!({"MirrorName": mirror});
        wait::until(LIMIT, "a complete sync", || {
            let answer = self.ask(self.port, ("SyncMirrorGroups", 0), &fields)?;
            match answer["Problems"] == json!([]) {
                true => Ok(answer),
                false => Err(answer.to_string()),
            }
        })
    }
}
