//! Valid and invalid requests. The same script runs against Kafka and Tarn.

use serde_json::{Value, json};
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::SETTINGS;
use super::member::{Member, call, create_topic, describe, offset, settle, statuses, topology};
use crate::fixture::SOON;
use crate::security::acls::error;

/// What a broker did, one line for each step.
struct Script {
    port: u16,
    lines: Vec<String>,
}

impl Script {
    fn note(&mut self, step: &str, result: impl std::fmt::Debug) {
        self.lines.push(format!("{step}: {result:?}"));
    }

    fn heartbeat(&mut self, member: &Member, fields: Value) {
        let response = member.send(fields.clone());
        self.note(&fields.to_string(), (error(&response), statuses(&response)));
    }

    /// Notes the error of a request for a group, with the last version that has topic names.
    fn request(&mut self, api: &str, version: i16, request: Value) {
        let code = error(&call(self.port, api, version, &request));
        self.note(api, code);
    }

    fn invalid_joins(&mut self) {
        let member = Member::new(self.port, "invalid", "a");
        let with = |subtopology: Value| json!({"Topology": {"Subtopologies": [subtopology]}});
        let task = json!([{"SubtopologyId": "0", "Partitions": [0]}]);
        for fields in [
            json!({"GroupId": ""}),
            json!({"MemberId": " "}),
            json!({"RackId": ""}),
            json!({"InstanceId": "static"}),
            json!({"RebalanceTimeoutMs": -1}),
            json!({"Topology": null}),
            json!({"ActiveTasks": task}),
            json!({"StandbyTasks": null}),
            json!({"WarmupTasks": task}),
            json!({"TaskOffsets": []}),
            json!({"TaskEndOffsets": []}),
            json!({"MemberEpoch": 1}),
            json!({"MemberEpoch": -2, "Topology": null}),
            json!({"MemberEpoch": -3, "Topology": null}),
            with(json!({"SourceTopicRegex": ["t.*"]})),
            with(json!({"SourceTopics": ["__consumer_offsets"]})),
            with(json!({"SourceTopics": ["t"], "RepartitionSinkTopics": ["a b"]})),
            with(json!({"SubtopologyId": "no source"})),
            with(json!({"RepartitionSourceTopics": [{"Name": "never-written"}]})),
            with(
                json!({"RepartitionSourceTopics": [{"Name": "r"}], "RepartitionSinkTopics": ["r"]}),
            ),
            with(json!({"SourceTopics": ["t"],
                    "StateChangelogTopics": [{"Name": "c", "Partitions": 1}]})),
        ] {
            self.heartbeat(&member, fields);
        }
        for group in ["invalid", ""] {
            self.note("describe", error(&describe(self.port, group)));
        }
    }

    /// Notes the status at which a topology stays, and how the group is described then.
    fn topology(&mut self, group: &str, subtopologies: Value) {
        let mut member = Member::new(self.port, group, "a");
        let fields = json!({"Topology": {"Subtopologies": subtopologies}, "UserEndpoint": null});
        self.note(group, statuses(&member.beat(fields)));
        let status = wait::until(SOON, "the internal topics are created", || {
            let response = member.beat(json!({}));
            let failed = group == "uncreatable" && response.to_string().contains("failed");
            let status = statuses(&response);
            (failed || status != [3])
                .then_some(status)
                .ok_or(response.to_string())
        });
        let described = describe(self.port, group);
        self.note(
            group,
            (status, member.active.to_string(), &described["GroupState"]),
        );
        self.note(group, described["Topology"].to_string());
    }

    fn topologies(&mut self) {
        let one = |fields: Value| json!([fields]);
        self.topology("no-source", one(json!({"SourceTopics": ["two", "absent"]})));
        self.topology(
            "merge",
            one(json!({"SourceTopics": ["two", "five"],
            "StateChangelogTopics": [{"Name": "merge-c", "ReplicationFactor": 1}]})),
        );
        self.topology(
            "join",
            one(json!({"SourceTopics": ["two", "five"],
            "CopartitionGroups": [{"SourceTopics": [0, 1]}]})),
        );
        self.topology(
            "wrong-changelog",
            one(json!({"SourceTopics": ["two"],
            "StateChangelogTopics": [{"Name": "five"}]})),
        );
        self.topology(
            "uncreatable",
            one(json!({"SourceTopics": ["two"],
            "StateChangelogTopics": [{"Name": "never", "ReplicationFactor": 9}]})),
        );
        for (name, partitions) in [("adapts", 0), ("fixed", 3), ("fits", 2)] {
            self.topology(name, json!([
                {"SubtopologyId": "0", "SourceTopics": ["five"], "RepartitionSinkTopics": [name]},
                {"SubtopologyId": "1", "SourceTopics": ["two"],
                    "RepartitionSourceTopics": [{"Name": name, "Partitions": partitions}],
                    "CopartitionGroups": [{"SourceTopics": [0], "RepartitionSourceTopics": [0]}]},
            ]));
        }
        self.topology(
            "widest",
            json!([
                {"SubtopologyId": "0", "SourceTopics": ["two"], "RepartitionSinkTopics": ["x"]},
                {"SubtopologyId": "1", "SourceTopics": ["five"], "RepartitionSinkTopics": ["y"]},
                {"SubtopologyId": "2", "RepartitionSourceTopics": [{"Name": "x"}, {"Name": "y"}],
                    "CopartitionGroups": [{"RepartitionSourceTopics": [0, 1]}]},
            ]),
        );
        // Kafka visits subtopology 11 before 10, so the topic gets two partitions.
        self.topology(
            "order",
            json!([
                {"SubtopologyId": "10", "SourceTopics": ["five"], "RepartitionSinkTopics": ["z"]},
                {"SubtopologyId": "11", "SourceTopics": ["two"], "RepartitionSinkTopics": ["z"]},
                {"SubtopologyId": "12", "RepartitionSourceTopics": [{"Name": "z"}]},
            ]),
        );
    }

    fn stale_topology(&mut self) {
        for (id, epoch) in [("a", 1), ("b", 0)] {
            let topology = json!({"Epoch": epoch, "Subtopologies": [{"SourceTopics": ["two"]}]});
            self.heartbeat(
                &Member::new(self.port, "stale", id),
                json!({"Topology": topology}),
            );
        }
    }

    fn two_members(&mut self) -> [Member; 2] {
        let [mut a, mut b] = ["a", "b"].map(|id| Member::new(self.port, "g", id));
        settle(&mut [&mut a]);
        self.note(
            "alone",
            (
                a.active.to_string(),
                &a.standby,
                a.endpoints.0.as_array().map(Vec::len),
            ),
        );
        let mut alone = describe(self.port, "g");
        // The number of epochs depends on whether both topics appear at once.
        for epoch in ["/GroupEpoch", "/AssignmentEpoch", "/Members/0/MemberEpoch"] {
            assert_eq!(alone.pointer_mut(epoch).unwrap().take(), a.epoch);
        }
        self.note("alone", alone.to_string());
        let first = a.clone();
        b.beat(json!({}));
        self.note(
            "joined",
            (
                &b.active,
                b.epoch - a.epoch,
                &describe(self.port, "g")["GroupState"],
            ),
        );
        a.beat(json!({}));
        self.note(
            "revoking",
            (
                a.partitions("0").len() + a.partitions("1").len(),
                a.epoch - first.epoch,
            ),
        );
        self.note(
            "commit of revoked tasks",
            [0, 1, 2, 3].map(|it| a.commit(9, a.epoch, it)),
        );
        settle(&mut [&mut a, &mut b]);
        for member in [&a, &b] {
            let counts = ["0", "1"].map(|it| member.partitions(it).len());
            self.note(
                "stable",
                (
                    counts[0] + counts[1],
                    member.endpoints.0.as_array().map(Vec::len),
                ),
            );
        }
        let copies = [&a, &b].map(|it| it.standby[0]["Partitions"].as_array().map_or(0, Vec::len));
        self.note("standby tasks", copies[0] + copies[1]);
        self.heartbeat(&first, json!({"RackId": null}));
        self.heartbeat(
            &a,
            json!({"MemberEpoch": 99, "ActiveTasks": [], "StandbyTasks": []}),
        );
        [a, b]
    }

    fn invalid_heartbeats(&mut self, a: &Member) {
        let tasks = |id: &str, partition: i32| {
            json!({"StandbyTasks": [], "ActiveTasks":
            [{"SubtopologyId": id, "Partitions": [partition]}]})
        };
        for fields in [
            json!({"MemberId": "nobody"}),
            json!({"MemberId": "nobody", "MemberEpoch": -1}),
            json!({"ActiveTasks": null}),
            json!({"MemberEpoch": 1}),
            tasks("0", 4),
            tasks("0", -1),
            tasks("9", 0),
        ] {
            self.heartbeat(a, fields);
        }
        let newcomer = Member::new(self.port, "g", "c");
        let mut newer = topology("g");
        newer["Epoch"] = json!(1);
        for other in [newer, topology("other")] {
            self.heartbeat(&newcomer, json!({"Topology": other}));
        }
        self.request(
            "JoinGroup",
            9,
            json!({"GroupId": "g", "SessionTimeoutMs": 10_000,
            "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]}),
        );
        self.request("DescribeGroups", 6, json!({"Groups": ["g"]}));
        self.request("DeleteGroups", 2, json!({"GroupsNames": ["g"]}));
        for topic in ["g-in", "g-r-repartition", "t"] {
            self.request(
                "OffsetDelete",
                0,
                json!({"GroupId": "g", "Topics": [{"Name": topic, "Partitions": [{}]}]}),
            );
        }
        for state in ["stable", "not_ready"] {
            let filter = json!({"TypesFilter": ["streams"], "StatesFilter": [state]});
            let listed = call(self.port, "ListGroups", 5, &filter);
            let mut listed: Vec<_> = listed["Groups"]
                .as_array()
                .unwrap()
                .iter()
                .map(Value::to_string)
                .collect();
            listed.sort();
            self.note(state, listed);
        }
    }

    fn commits(&mut self, a: &Member, b: &Member) {
        let (kept, moved) = (a.partitions("0")[0], b.partitions("0")[0]);
        let stranger = Member {
            id: "nobody",
            ..a.clone()
        };
        let tool = Member {
            id: "",
            ..a.clone()
        };
        let producer = json!({"TransactionalId": "txn", "TransactionTimeoutMs": 60_000});
        call(
            self.port,
            "FindCoordinator",
            3,
            &json!({"Key": "txn", "KeyType": 1}),
        );
        let producer = call(self.port, "InitProducerId", 4, &producer);
        for (member, epoch, partition) in [
            (a, a.epoch, kept),
            (a, a.epoch, moved),
            (a, a.epoch + 1, kept),
            (a, a.epoch - 1, kept),
            (a, a.epoch - 1, moved),
            (a, 1, kept),
            (b, b.epoch - 1, moved),
            (&stranger, a.epoch, kept),
            (&tool, -1, kept),
        ] {
            let step = format!("commit of {:?}", member.id);
            self.note(
                &step,
                [9, 8].map(|version| member.commit(version, epoch, partition)),
            );
            self.request(
                "TxnOffsetCommit",
                5,
                json!({"TransactionalId": "txn", "GroupId": "g",
                "ProducerId": producer["ProducerId"], "ProducerEpoch": producer["ProducerEpoch"],
                "GenerationId": epoch, "MemberId": member.id,
                "Topics": [{"Name": "g-in", "Partitions": [{"PartitionIndex": partition}]}]}),
            );
            self.request(
                "OffsetFetch",
                9,
                json!({"Groups": [{"GroupId": "g", "MemberId": member.id, "MemberEpoch": epoch}]}),
            );
        }
        self.request(
            "EndTxn",
            5,
            json!({"TransactionalId": "txn",
            "ProducerId": producer["ProducerId"], "ProducerEpoch": producer["ProducerEpoch"]}),
        );
    }

    fn shutdown(&mut self, mut a: Member, mut b: Member) {
        let left = a.beat(json!({"MemberEpoch": -1, "ShutdownApplication": true}));
        self.note("left", left.to_string());
        self.note("shutdown", statuses(&b.beat(json!({}))));
        b.beat(json!({"MemberEpoch": -1}));
        self.note(
            "empty",
            (
                &describe(self.port, "g")["GroupState"],
                offset(self.port, "g", "g-in"),
            ),
        );
        let mut again = Member::new(self.port, "g", "a");
        self.note("restarted", statuses(&again.beat(json!({}))));
        again.beat(json!({"MemberEpoch": -1}));
        self.request("DeleteGroups", 2, json!({"GroupsNames": ["g"]}));
        self.note(
            "deleted",
            (
                error(&describe(self.port, "g")),
                offset(self.port, "g", "g-in"),
            ),
        );
    }

    fn run(port: u16) -> Vec<String> {
        let mut script = Script {
            port,
            lines: Vec::new(),
        };
        // Before the first group, so that no coordinator has metadata without them.
        for (topic, partitions) in [("t", 1), ("two", 2), ("five", 5), ("g-in", 4)] {
            create_topic(port, topic, partitions);
        }
        script.invalid_joins();
        script.topologies();
        let [a, b] = script.two_members();
        script.invalid_heartbeats(&a);
        script.commits(&a, &b);
        script.shutdown(a, b);
        script.stale_topology();
        script.lines
    }
}

#[test]
fn requests_get_the_responses_that_kafka_gives() {
    let kafka = Kafka::start_with(KAFKA_CURRENT, &SETTINGS);
    let expected = Script::run(kafka.port());
    drop(kafka);
    let mut tarn = Tarn::start_with(&SETTINGS);
    let pairs = std::iter::zip(expected, Script::run(tarn.port()));
    let differences: Vec<_> = pairs
        .filter(|(kafka, tarn)| kafka != tarn)
        .map(|(kafka, tarn)| format!("Kafka {kafka}\nTarn  {tarn}"))
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    tarn.check_healthy();
}
