//! Share consumption: the protocol beside Kafka's, real consumers, faults, and mirroring.

pub(crate) mod clients;
mod faults;
mod protocol;

use serde_json::{Value, json};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::wait;

use crate::fixture::{SOON, unique};

const SETTINGS: [(&str, &str); 4] = [
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.share.min.record.lock.duration.ms", "1000"),
];

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// First offset, last offset and delivery count.
type Acquired = (i64, i64, i64);

fn call(port: u16, api: &str, version: i16, request: &Value) -> Value {
    let mut client = RawClient::connect(port).unwrap();
    client.call_json(api, version, request).unwrap()
}

/// Sets group configs, and waits until the broker at `port` has them.
pub(crate) fn configure(port: u16, group: &str, configs: &[(&str, &str)]) {
    let entry = |(name, value): &(&str, &str)| json!({"Name": name, "Value": value});
    let entries: Vec<Value> = configs.iter().map(entry).collect();
    let resource = json!({"ResourceType": 32, "ResourceName": group});
    let mut change = resource.clone();
    change["Configs"] = json!(entries);
    let request = json!({"Resources": [change]});
    let response = call(port, "IncrementalAlterConfigs", 1, &request);
    assert_eq!(response["Responses"][0]["ErrorCode"], 0, "{response}");
    wait::until(SOON, "the group configs are in force", || {
        let response = call(
            port,
            "DescribeConfigs",
            4,
            &json!({"Resources": [resource]}),
        );
        let all = response["Results"][0]["Configs"].as_array().unwrap();
        let has =
            |it: &Value| (all.iter()).any(|c| c["Name"] == it["Name"] && c["Value"] == it["Value"]);
        entries
            .iter()
            .all(has)
            .then_some(())
            .ok_or(response.to_string())
    });
}

/// One group's share of partition 0 of a topic.
#[derive(Clone)]
struct Share {
    port: u16,
    group: String,
    topic: String,
    topic_id: String,
}

impl Share {
    /// A new group whose state starts at `start`, or by `share.auto.offset.reset` if that is -1.
    fn new(ports: &[u16], topic: &str, topic_id: &str, start: i64) -> Share {
        let share = Share {
            port: ports[0],
            group: unique("share"),
            topic: topic.to_owned(),
            topic_id: topic_id.to_owned(),
        };
        share.initialize(ports, 1, start);
        share
    }

    /// What the group coordinator does for a new subscription or an altered offset.
    fn initialize(&self, ports: &[u16], state_epoch: i32, start: i64) {
        let key = format!("{}:{}:0", self.group, self.topic_id);
        let find = json!({"KeyType": 2, "CoordinatorKeys": [key]});
        let request = json!({"GroupId": self.group, "Topics": [{"TopicId": self.topic_id,
            "Partitions": [{"StateEpoch": state_epoch, "StartOffset": start}]}]});
        wait::until(SOON, "the share state is initialized", || {
            let found = call(ports[0], "FindCoordinator", 6, &find);
            let port = ports
                .iter()
                .find(|it| found["Coordinators"][0]["Port"] == **it);
            let port = port.ok_or(found.to_string())?;
            let response = call(*port, "InitializeShareGroupState", 0, &request);
            let code = &response["Results"][0]["Partitions"][0]["ErrorCode"];
            (*code == 0).then_some(()).ok_or(response.to_string())
        });
    }

    /// Waits until the stored start offset is `wanted`.
    fn await_start(&self, wanted: i64) {
        let request = json!({"GroupId": self.group,
            "Topics": [{"TopicId": self.topic_id, "Partitions": [{}]}]});
        wait::until(SOON, &format!("the start offset is {wanted}"), || {
            let response = call(self.port, "ReadShareGroupStateSummary", 1, &request);
            let start = &response["Results"][0]["Partitions"][0]["StartOffset"];
            (*start == wanted).then_some(()).ok_or(response.to_string())
        });
    }

    /// Appends one batch.
    fn produce(&self, records: usize) {
        wait::until(SOON, "the batch is appended", || {
            let mut client = RawClient::connect(self.port).unwrap();
            let batch = raw::batch(raw::PLAIN, &vec!["value"; records]);
            let appended = client.append(&self.topic, 0, batch, -1, 9);
            appended.map_err(|rejected| format!("{rejected:?}"))
        });
    }

    fn member(&self) -> Member {
        Member {
            client: RawClient::connect(self.port).unwrap(),
            share: self.clone(),
            id: unique("member"),
            epoch: 0,
        }
    }
}

/// A share consumer made of single requests.
struct Member {
    client: RawClient,
    share: Share,
    id: String,
    epoch: i32,
}

/// Acknowledgement batches of first offset, last offset and types.
type Acks<'a> = &'a [(i64, i64, &'a [i8])];

fn partition_of(response: &Value) -> &Value {
    &response["Responses"][0]["Partitions"][0]
}

fn acquired(response: &Value) -> Vec<Acquired> {
    let ranges = partition_of(response)["AcquiredRecords"].as_array();
    let range = |it: &Value| ["FirstOffset", "LastOffset", "DeliveryCount"].map(|f| it[f].as_i64());
    let ranges = ranges.into_iter().flatten().map(range);
    ranges.map(|it| it.map(Option::unwrap).into()).collect()
}

impl Member {
    /// Sends the next request of the session. `fields` override the defaults.
    fn send(&mut self, api: &str, acks: Acks<'_>, fields: &Value) -> Value {
        let batches = acks.iter().map(|(first, last, types)| {
            json!({"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types})
        });
        let partition = json!({"AcknowledgementBatches": Value::from_iter(batches)});
        let mut request = json!({"GroupId": self.share.group, "MemberId": self.id,
            "ShareSessionEpoch": self.epoch,
            "Topics": [{"TopicId": self.share.topic_id, "Partitions": [partition]}]});
        let mut set = |fields: &Value| {
            let fields = fields.as_object().unwrap().clone();
            request.as_object_mut().unwrap().extend(fields);
        };
        if api == "ShareFetch" {
            set(&json!({"MaxWaitMs": 200, "MinBytes": 1, "MaxRecords": 500, "BatchSize": 500}));
        }
        set(fields);
        let response = self.client.call_json(api, 2, &request).unwrap();
        self.epoch += i32::from(response["ErrorCode"] == 0);
        response
    }

    /// One ShareFetch that must succeed.
    fn poll(&mut self, fields: &Value) -> Vec<Acquired> {
        let response = self.send("ShareFetch", &[], fields);
        let code = partition_of(&response)["ErrorCode"].as_i64().unwrap_or(0);
        assert!(response["ErrorCode"] == 0 && code == 0, "{response}");
        acquired(&response)
    }

    /// Fetches until there are records.
    fn take_with(&mut self, fields: &Value) -> Vec<Acquired> {
        wait::until(SOON, "records are acquired", || {
            let response = self.send("ShareFetch", &[], fields);
            let ranges = Some(acquired(&response)).filter(|it| !it.is_empty());
            ranges.ok_or(response.to_string())
        })
    }

    fn take(&mut self) -> Vec<Acquired> {
        self.take_with(&json!({}))
    }

    fn assert_nothing(&mut self) {
        assert_eq!(self.poll(&json!({})), []);
    }

    /// Returns the partition's error code.
    fn acknowledge(&mut self, acks: Acks<'_>) -> i64 {
        let renews = acks.iter().any(|it| it.2.contains(&RENEW));
        let response = self.send("ShareAcknowledge", acks, &json!({"IsRenewAck": renews}));
        assert_eq!(response["ErrorCode"], 0, "{response}");
        partition_of(&response)["ErrorCode"].as_i64().unwrap()
    }

    fn accept(&mut self, ranges: &[Acquired]) -> i64 {
        let acks = ranges.iter().map(|it| (it.0, it.1, &[ACCEPT][..]));
        self.acknowledge(&acks.collect::<Vec<_>>())
    }

    /// Takes records, which must be the expected ones, and accepts them.
    fn consume(&mut self, expected: &[Acquired]) {
        assert_eq!(self.take(), expected);
        assert_eq!(self.accept(expected), 0);
    }
}
