//! One script of single requests runs against Kafka and Tarn, and the responses must agree.

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::SETTINGS;
use crate::combined::upgrade::features;
use crate::combined::upgrade::fixtures::{SECOND, open};
use crate::fixture::SOON;

/// Records each response without the values that the brokers are free to choose.
struct Script {
    client: RawClient,
    topic_id: String,
    group: &'static str,
    log: Vec<String>,
}

/// Which partitions a member gets is the assignor's choice, so only their number is compared.
fn comparable(name: &str, value: &Value) -> Option<Value> {
    Some(match (name, value) {
        ("ErrorMessage" | "TopicId" | "MemberId" | "Leader" | "ClientHost", _) => return None,
        ("Partitions", Value::Array(all)) if all.iter().all(Value::is_number) => all.len().into(),
        (_, Value::Array(all)) => {
            let mut all: Vec<Value> = all.iter().filter_map(|it| comparable("", it)).collect();
            all.sort_by_key(Value::to_string);
            all.into()
        }
        (_, Value::Object(all)) => (all.iter())
            .filter_map(|(name, it)| Some((name.clone(), comparable(name, it)?)))
            .collect(),
        _ => value.clone(),
    })
}

fn assigned(response: &Value) -> Value {
    response["Assignment"]["TopicPartitions"].clone()
}

impl Script {
    fn start(cluster: &Cluster, port: u16) -> Script {
        let mut script = Script {
            client: RawClient::connect(port).unwrap(),
            topic_id: cluster.create_topic("t", 4, json!({})),
            group: "",
            log: Vec::new(),
        };
        let key = json!({"Key": "g"});
        wait::until(SOON, "the coordinator has loaded", || {
            let found = script.client.call_json("FindCoordinator", 3, &key).unwrap();
            let loaded = ["a", "b", "c"].map(|group| {
                let request = json!({"GroupId": group, "Topics": []});
                script.client.call_json("OffsetFetch", 7, &request).unwrap()["ErrorCode"] == 0
            });
            (loaded == [true; 3]).then_some(()).ok_or(found.to_string())
        });
        script
    }

    fn call(&mut self, api: &str, version: i16, request: Value) -> Value {
        let response = self.client.call_json(api, version, &request).unwrap();
        let shown = comparable("", &response).unwrap();
        let step = self.log.len();
        self.log
            .push(format!("{step} {} {api}: {shown}", self.group));
        response
    }

    fn beat(&mut self, member: &str, epoch: i64, mut fields: Value) -> Value {
        fields["GroupId"] = self.group.into();
        (fields["MemberId"], fields["MemberEpoch"]) = (member.into(), epoch.into());
        self.call("ConsumerGroupHeartbeat", 1, fields)
    }

    fn join(&mut self, member: &str, extra: Value) -> Value {
        let mut fields = json!({"RebalanceTimeoutMs": 60_000, "SubscribedTopicNames": ["t"],
            "TopicPartitions": []});
        let extra = extra.as_object().unwrap().clone();
        fields.as_object_mut().unwrap().extend(extra);
        self.beat(member, 0, fields)
    }

    fn commit(&mut self, version: i16, member: &str, epoch: i64, partition: &Value) {
        let partitions = json!([{"PartitionIndex": partition, "CommittedOffset": 7}]);
        let request = json!({"GroupId": self.group, "MemberId": member,
            "GenerationIdOrMemberEpoch": epoch,
            "Topics": [{"Name": "t", "Partitions": partitions}]});
        self.call("OffsetCommit", version, request);
    }

    fn fetch(&mut self, member: Option<&str>, epoch: i64) {
        let group = json!({"GroupId": self.group, "MemberId": member, "MemberEpoch": epoch,
            "Topics": [{"Name": "t", "PartitionIndexes": [0]}]});
        self.call("OffsetFetch", 9, json!({"Groups": [group]}));
    }

    fn describe(&mut self) {
        let groups = json!([self.group]);
        self.call("ConsumerGroupDescribe", 1, json!({"GroupIds": groups}));
        self.call("DescribeGroups", 6, json!({"Groups": groups}));
        self.call("ListGroups", 5, json!({"TypesFilter": ["Consumer"]}));
    }

    fn delete(&mut self) {
        let topics = json!([{"Name": "t", "Partitions": [{"PartitionIndex": 1}]}]);
        self.call(
            "OffsetDelete",
            0,
            json!({"GroupId": self.group, "Topics": topics}),
        );
        self.call("DeleteGroups", 2, json!({"GroupsNames": [self.group]}));
    }

    fn invalid_requests(&mut self) {
        self.group = "invalid";
        for extra in [
            json!({"RebalanceTimeoutMs": -1}),
            json!({"SubscribedTopicNames": null}),
            json!({"TopicPartitions": null}),
            json!({"TopicPartitions": [{"TopicId": self.topic_id, "Partitions": [0]}]}),
            json!({"InstanceId": ""}),
            json!({"RackId": " "}),
            json!({"ServerAssignor": "sticky"}),
            json!({"SubscribedTopicRegex": "("}),
        ] {
            self.join("m", extra);
        }
        self.join("", json!({}));
        for epoch in [-3, -2] {
            self.beat("m", epoch, json!({}));
        }
        self.describe();
    }

    fn handover_and_fencing(&mut self) {
        self.group = "handover";
        // Offsets without members, as a mirror writes them.
        self.commit(9, "", -1, &json!(0));
        let all = assigned(&self.join("a", json!({"RackId": "r"})));
        self.fetch(Some("a"), 2);
        self.join("b", json!({}));
        self.describe();
        let kept = assigned(&self.beat("a", 2, json!({"TopicPartitions": all})));
        self.beat("b", 3, json!({}));
        let gained = assigned(&{
            self.beat("a", 2, json!({"TopicPartitions": kept}));
            self.beat("b", 3, json!({}))
        });
        self.describe();
        for (member, epoch) in [("a", 1), ("a", 2), ("a", 3), ("a", 4), ("x", 3), ("", -1)] {
            self.commit(9, member, epoch, &kept[0]["Partitions"][0]);
            self.commit(9, member, epoch, &gained[0]["Partitions"][0]);
        }
        self.commit(8, "a", 3, &json!(0));
        for (member, epoch) in [(Some("a"), 2), (Some("x"), 3), (None, -1)] {
            self.fetch(member, epoch);
        }
        // A missed response, a stale owner, and epochs that it never had.
        self.beat("a", 2, json!({"TopicPartitions": kept}));
        self.beat("a", 2, json!({"TopicPartitions": all}));
        for (member, epoch) in [("a", 1), ("a", 4), ("x", 3)] {
            self.beat(member, epoch, json!({}));
        }
        self.delete();
        self.beat("a", -1, json!({}));
        self.beat("b", 3, json!({}));
        self.beat("b", 4, json!({"SubscribedTopicNames": ["missing"]}));
        self.beat("b", 4, json!({"TopicPartitions": []}));
        self.beat("b", -1, json!({}));
        self.describe();
        self.delete();
        self.describe();
        self.fetch(None, -1);
    }

    fn static_members(&mut self) {
        self.group = "static";
        let instance = json!({"InstanceId": "i"});
        self.join("a", json!({"InstanceId": "i", "ServerAssignor": "range"}));
        self.join("b", instance.clone());
        self.beat("b", 2, instance.clone());
        self.beat("a", 2, json!({"InstanceId": "other"}));
        self.beat("a", -2, instance.clone());
        self.describe();
        self.join("b", instance.clone());
        self.beat("a", 2, instance);
        self.describe();
        let members = json!([{"GroupInstanceId": "i"}, {"GroupInstanceId": "other"}]);
        self.call(
            "LeaveGroup",
            5,
            json!({"GroupId": self.group, "Members": members}),
        );
        self.describe();
    }

    fn classic_join(&mut self, member: &Value, protocol_type: &str) -> Value {
        let subscription = [0, 0, 0, 0, 0, 1, 0, 1, b't', 255, 255, 255, 255];
        let request = json!({"GroupId": self.group, "MemberId": member, "SessionTimeoutMs": 60_000,
            "RebalanceTimeoutMs": 60_000, "ProtocolType": protocol_type,
            "Protocols": [{"Name": "range", "Metadata": subscription}]});
        self.call("JoinGroup", 3, request)
    }

    fn as_classic(&mut self, api: &str, joined: &Value) {
        let request = json!({"GroupId": self.group, "MemberId": joined["MemberId"],
            "GenerationId": joined["GenerationId"]});
        self.call(api, 2, request);
    }

    fn migration(&mut self) {
        self.group = "connect";
        let worker = self.classic_join(&json!(""), "connect");
        self.as_classic("SyncGroup", &worker);
        self.join("new", json!({}));

        self.group = "migrating";
        let all = assigned(&self.join("new", json!({})));
        self.classic_join(&json!(""), "connect");
        let old = self.classic_join(&json!(""), "consumer");
        self.as_classic("SyncGroup", &old);
        self.as_classic("Heartbeat", &old);
        let kept = assigned(&self.beat("new", 2, json!({"TopicPartitions": all})));
        self.beat("new", 2, json!({"TopicPartitions": kept}));
        self.as_classic("Heartbeat", &old);
        let old = self.classic_join(&old["MemberId"], "consumer");
        self.as_classic("SyncGroup", &old);
        self.describe();
        self.beat("new", -1, json!({}));
        self.as_classic("Heartbeat", &old);
        self.describe();
        let old = self.classic_join(&old["MemberId"], "consumer");
        self.as_classic("SyncGroup", &old);
        self.join("newer", json!({}));
        self.as_classic("Heartbeat", &old);
        self.describe();
    }

    fn run(mut self) -> Vec<String> {
        self.invalid_requests();
        self.handover_and_fencing();
        self.static_members();
        self.migration();
        self.log
    }
}

#[test]
fn responses_are_those_of_kafka() {
    let kafka = Kafka::start_with("4.3.1", &SETTINGS);
    let mut tarn = Tarn::start_with(&SETTINGS);
    let expected = Script::start(&kafka.cluster(), kafka.port()).run();
    let found = Script::start(&tarn.cluster(), tarn.port()).run();
    let differences = expected.iter().zip(&found).filter(|(a, b)| a != b);
    let differences = differences.map(|(a, b)| format!("Kafka {a}\nTarn  {b}\n"));
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");

    // A consumer that comes from another cluster must rejoin; Kafka's error would stop it.
    let mut client = RawClient::connect(tarn.port()).unwrap();
    for epoch in [7, -1] {
        let request = json!({"GroupId": "handover", "MemberId": "m", "MemberEpoch": epoch});
        let response = client.call_json("ConsumerGroupHeartbeat", 1, &request);
        assert_eq!(response.unwrap()["ErrorCode"], 25);
    }

    // Members, epochs and assignments survive a crash.
    let describe = |tarn: &Tarn| {
        let request = json!({"GroupIds": ["migrating", "static", "handover"]});
        let mut client = RawClient::connect(tarn.port()).unwrap();
        client
            .call_json("ConsumerGroupDescribe", 1, &request)
            .unwrap()
    };
    let before = describe(&tarn);
    tarn.kill();
    tarn.restart();
    wait::until(SOON, "the groups are as before", || match describe(&tarn) {
        after if after == before => Ok(()),
        after => Err(format!("{after}\n{before}")),
    });
    tarn.check_healthy();
}

#[test]
fn an_upgraded_cluster_says_that_the_protocol_is_disabled_until_it_is_enabled() {
    let mut tarn = open(SECOND, "source", &SETTINGS);
    let mut script = Script::start(&tarn.cluster(), tarn.port());
    script.group = "g";
    let response = script.join("m", json!({}));
    assert_eq!(response["ErrorCode"], 35);
    assert!(
        response["ErrorMessage"]
            .to_string()
            .contains("group.version=1")
    );
    assert_eq!(features(&tarn, "upgrade --feature group.version=1").code, 0);
    let response = wait::until(SOON, "the member joins", || {
        match script.join("m", json!({})) {
            response if response["ErrorCode"] == 0 => Ok(response),
            response => Err(response.to_string()),
        }
    });
    assert_eq!(assigned(&response)[0]["Partitions"], json!([0, 1, 2, 3]));
    tarn.check_healthy();
}
