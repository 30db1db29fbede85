//! Late, repeated and misplaced requests. The same script runs against Kafka and Tarn.

use std::time::Instant;

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::{self, RawClient, Writer};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{SETTINGS, await_stable, committed};
use crate::fixture::{SOON, unique};

/// The coordinator is loading or missing, or the previous transaction is completing.
const RETRIABLE: [i64; 5] = [14, 15, 16, 19, 51];

/// The first error anywhere in a response.
fn error(answer: &Value) -> i64 {
    let code = |(name, value): (&String, &Value)| match name.ends_with("ErrorCode") {
        true => value.as_i64().unwrap(),
        false => error(value),
    };
    let codes: Vec<i64> = match answer {
        Value::Object(fields) => fields.iter().map(code).collect(),
        Value::Array(items) => items.iter().map(error).collect(),
        _ => Vec::new(),
    };
    codes.into_iter().find(|code| *code != 0).unwrap_or(0)
}

/// A producer made of single requests. It writes to partition 0 of its topic.
#[derive(Clone)]
pub(crate) struct Raw {
    port: u16,
    id: String,
    topic: String,
    /// At first the name of the topic.
    pub(super) group: String,
    producer_id: i64,
    pub(super) epoch: i64,
}

impl Raw {
    pub(super) fn init(port: u16, id: &str, topic: &str) -> Raw {
        let (id, topic) = (id.to_owned(), topic.to_owned());
        let mut raw = Raw {
            port,
            id,
            group: topic.clone(),
            topic,
            producer_id: -1,
            epoch: -1,
        };
        for kind in [0, 1] {
            raw.call(
                "FindCoordinator",
                3,
                json!({"Key": raw.id, "KeyType": kind}),
            );
        }
        let request = json!({"TransactionalId": raw.id, "TransactionTimeoutMs": 600_000});
        raw.adopt(&raw.call("InitProducerId", 4, request));
        raw
    }

    /// Initializes an id, and writes one record in its first transaction.
    pub(crate) fn begin(port: u16, id: &str, topic: &str, value: &str) -> Raw {
        let raw = Raw::init(port, id, topic);
        assert_eq!([raw.add(), raw.produce(11, 0, value)], [0, 0]);
        raw
    }

    /// Commits at the cluster with this port, as a job that is restored from a checkpoint does.
    pub(crate) fn commit_at(&self, port: u16, version: i16) -> i64 {
        let mut restored = self.clone();
        restored.move_to(port);
        restored.end(version, true)
    }

    /// The same until it succeeds, as a job that restarts does. Fails with the last error code.
    pub(crate) fn await_commit_at(&self, port: u16) -> Result<(), i64> {
        let deadline = Instant::now() + SOON;
        wait::until(2 * SOON, "the commit", || match self.commit_at(port, 3) {
            0 => Ok(Ok(())),
            code if Instant::now() > deadline => Ok(Err(code)),
            code => Err(code.to_string()),
        })
    }

    /// Commits without KIP-890, and returns a retriable error too.
    pub(super) fn commit_once(&self) -> i64 {
        let request = json!({
            "TransactionalId": self.id,
            "ProducerId": self.producer_id,
            "ProducerEpoch": self.epoch,
            "Committed": true,
        });
        let mut client = RawClient::connect(self.port).unwrap();
        error(&client.call_json("EndTxn", 3, &request).unwrap())
    }

    /// Continues at another cluster.
    pub(super) fn move_to(&mut self, port: u16) {
        self.port = port;
    }

    /// InitProducerId as a running producer sends it.
    pub(super) fn bump_epoch(&mut self) {
        assert_eq!(self.try_bump_epoch(), 0);
    }

    pub(super) fn try_bump_epoch(&mut self) -> i64 {
        let request = json!({"TransactionTimeoutMs": 600_000});
        let response = self.call_as_producer("InitProducerId", 4, request);
        if error(&response) == 0 {
            self.adopt(&response);
        }
        error(&response)
    }

    fn adopt(&mut self, answer: &Value) {
        assert_eq!(error(answer), 0, "{answer}");
        self.producer_id = answer["ProducerId"].as_i64().unwrap();
        self.epoch = answer["ProducerEpoch"].as_i64().unwrap();
    }

    fn call(&self, api: &str, version: i16, request: Value) -> Value {
        let mut client = RawClient::connect(self.port).unwrap();
        wait::until(SOON, api, || {
            match client.call_json(api, version, &request).unwrap() {
                answer if RETRIABLE.contains(&error(&answer)) => Err(answer.to_string()),
                answer => Ok(answer),
            }
        })
    }

    fn call_as_producer(&self, api: &str, version: i16, mut request: Value) -> Value {
        request["TransactionalId"] = json!(self.id);
        request["ProducerId"] = json!(self.producer_id);
        request["ProducerEpoch"] = json!(self.epoch);
        self.call(api, version, request)
    }

    pub(super) fn add(&self) -> i64 {
        let request = json!({"V3AndBelowTransactionalId": self.id,
            "V3AndBelowProducerId": self.producer_id, "V3AndBelowProducerEpoch": self.epoch,
            "V3AndBelowTopics": [{"Name": self.topic, "Partitions": [0]}]});
        error(&self.call("AddPartitionsToTxn", 3, request))
    }

    pub(super) fn produce(&self, version: i16, sequence: i32, value: &str) -> i64 {
        let writer = Writer {
            producer_id: self.producer_id,
            epoch: self.epoch as i16,
            sequence,
            transactional: true,
        };
        let data = json!([{"Records": raw::batch(writer, &[value])[..]}]);
        let request = json!({"TransactionalId": self.id, "Acks": -1, "TimeoutMs": 20_000,
            "TopicData": [{"Name": self.topic, "PartitionData": data}]});
        let answer = self.call("Produce", version, request);
        let offset = &answer["Responses"][0]["PartitionResponses"][0]["BaseOffset"];
        assert_eq!(*offset == -1, error(&answer) != 0, "{answer}");
        error(&answer)
    }

    pub(super) fn end(&mut self, version: i16, commit: bool) -> i64 {
        let answer = self.call_as_producer("EndTxn", version, json!({"Committed": commit}));
        if version >= 5 && error(&answer) == 0 {
            self.adopt(&answer);
        }
        error(&answer)
    }

    pub(super) fn add_offsets(&self) -> i64 {
        self.add_offsets_in(3)
    }

    pub(super) fn add_offsets_in(&self, version: i16) -> i64 {
        error(&self.call_as_producer("AddOffsetsToTxn", version, json!({"GroupId": self.group})))
    }

    pub(super) fn commit_offset(&self, version: i16, offset: i64) -> i64 {
        let request = json!({"GroupId": self.group,
            "Topics": [{"Name": self.topic, "Partitions": [{"CommittedOffset": offset}]}]});
        error(&self.call_as_producer("TxnOffsetCommit", version, request))
    }

    pub(super) fn commit_offset_as_member(&self, version: i16) -> i64 {
        let request = json!({"GroupId": self.group, "GenerationId": 1, "MemberId": "member",
            "Topics": [{"Name": self.topic, "Partitions": [{"CommittedOffset": 0}]}]});
        error(&self.call_as_producer("TxnOffsetCommit", version, request))
    }

    pub(super) fn fetch_offset(&self, stable: bool) -> (i64, i64) {
        let request = json!({"GroupId": self.group, "RequireStable": stable,
            "Topics": [{"Name": self.topic, "PartitionIndexes": [0]}]});
        let answer = self.call("OffsetFetch", 7, request);
        let offset = answer["Topics"][0]["Partitions"][0]["CommittedOffset"].as_i64();
        (error(&answer), offset.unwrap())
    }

    /// Writes an ABORT marker with the producer's epoch.
    pub(super) fn abort_marker(&self, transaction_version: i8) -> i64 {
        let request = json!({"Markers": [{"ProducerId": self.producer_id,
            "ProducerEpoch": self.epoch, "TransactionVersion": transaction_version,
            "Topics": [{"Name": self.topic, "PartitionIndexes": [0]}]}]});
        error(&self.call("WriteTxnMarkers", 2, request))
    }

    pub(crate) fn await_state(&self, state: &str) {
        self.await_any_state(&[state]);
    }

    pub(super) fn await_any_state(&self, states: &[&str]) {
        wait::until(SOON, &states.join(" or "), || {
            let answer = self.call(
                "DescribeTransactions",
                0,
                json!({"TransactionalIds": [self.id]}),
            );
            let found = &answer["TransactionStates"][0]["TransactionState"];
            states
                .iter()
                .any(|state| found == state)
                .then_some(())
                .ok_or(answer.to_string())
        });
    }
}

fn late_requests(port: u16, topic: &str) {
    let mut old = Raw::init(port, &unique("v1"), topic);
    assert_eq!(
        (
            old.produce(9, 0, "not added"),
            old.produce(11, 0, "not added")
        ),
        (48, 120)
    );
    assert_eq!(
        (old.commit_offset(3, 1), old.commit_offset(4, 1)),
        (48, 120)
    );
    assert_eq!(
        (old.end(3, true), old.add(), old.produce(9, 0, "v1")),
        (48, 0, 0)
    );
    assert_eq!(
        (old.end(3, true), old.end(3, true), old.end(3, false)),
        (0, 0, 48)
    );
    assert_eq!(
        (old.produce(9, 1, "late"), old.produce(11, 1, "late")),
        (48, 120)
    );

    let mut new = Raw::init(port, &old.id, topic);
    assert_eq!(
        (old.add(), old.end(1, true), old.produce(9, 1, "fenced")),
        (90, 47, 47)
    );
    let late = new.clone();
    assert_eq!((new.produce(12, 0, "v2"), new.end(5, true)), (0, 0));
    assert_eq!(
        (late.clone().end(5, true), late.clone().end(5, false)),
        (0, 48)
    );
    assert_eq!(
        (new.epoch, new.abort_marker(2)),
        (late.epoch + 1, 0),
        "a repeated marker"
    );
    assert_eq!(
        (late.produce(12, 1, "late"), new.produce(12, 0, "next")),
        (47, 0)
    );
    assert_eq!((late.clone().end(5, true), new.abort_marker(2)), (90, 47));
    assert_eq!((new.end(5, true), new.end(5, false)), (0, 0));

    let mut first = Raw::init(port, &unique("first"), topic);
    assert_eq!(
        (first.produce(12, 1, "overtakes"), first.end(5, false)),
        (45, 0),
        "a producer without state starts at sequence 0"
    );

    let mut unknown = Raw {
        id: unique("unknown"),
        producer_id: 1 << 20,
        ..new
    };
    assert_eq!(
        (unknown.end(5, true), unknown.produce(12, 0, "unknown")),
        (49, 49)
    );
    unknown.bump_epoch();
    assert_eq!(unknown.epoch, 0);
}

/// `reload` restarts the broker, if it can.
fn pending_offsets(port: u16, topic: &str, mut reload: impl FnMut()) {
    let [mut a, mut b] = ["a", "b"].map(|id| Raw::init(port, &unique(id), topic));
    let end = |producer: &mut Raw, commit: bool| {
        assert_eq!(producer.end(5, commit), 0);
        producer.await_state(if commit {
            "CompleteCommit"
        } else {
            "CompleteAbort"
        });
    };
    assert_eq!(a.commit_offset(5, 1), 0);
    end(&mut a, true);
    assert_eq!(a.commit_offset(5, 2), 0);
    end(&mut a, false);
    reload();
    assert_eq!(a.fetch_offset(true), (0, 1));

    assert_eq!((a.commit_offset(5, 3), b.commit_offset(5, 4)), (0, 0));
    reload();
    assert_eq!(
        (a.fetch_offset(false), a.fetch_offset(true)),
        ((0, 1), (88, -1))
    );
    end(&mut b, true);
    end(&mut a, true);
    assert_eq!(a.fetch_offset(true), (0, 4), "the later record wins");

    assert_eq!(a.commit_offset(5, 5), 0);
    let topics = json!([{"Name": topic, "Partitions": [{"CommittedOffset": 6}]}]);
    assert_eq!(
        error(&a.call(
            "OffsetCommit",
            8,
            json!({"GroupId": topic, "Topics": topics})
        )),
        0
    );
    end(&mut a, true);
    assert_eq!(a.fetch_offset(true), (0, 6));
    reload();
    assert_eq!(a.fetch_offset(true), (0, 6));
}

#[test]
fn late_requests_and_pending_offsets_get_kafkas_answers() {
    // A shared Kafka can answer an old request with the error code of another client's version.
    let (kafka, mut tarn, topic) = (Kafka::start(), Tarn::start_with(&SETTINGS), unique("late"));
    let port = tarn.port();
    for (cluster, port) in [(kafka.cluster(), kafka.port()), (tarn.cluster(), port)] {
        cluster.create_topic(&topic, 1, json!({}));
        late_requests(port, &topic);
        await_stable(&cluster, &topic, 0);
        assert_eq!(
            committed(&format!("127.0.0.1:{port}"), &topic, 0),
            ["v1", "v2", "next"]
        );
    }
    pending_offsets(kafka.port(), &topic, || ());
    pending_offsets(port, &topic, || {
        tarn.kill();
        tarn.restart();
    });
    tarn.check_healthy();
}

/// Sends `count` InitProducerId requests over many connections, which share their syncs.
fn init_often(port: u16, count: usize, id: impl Fn(usize) -> String + Sync) {
    const CONNECTIONS: usize = 100;
    std::thread::scope(|scope| {
        for first in 0..CONNECTIONS {
            let id = &id;
            scope.spawn(move || {
                let mut client = RawClient::connect(port).unwrap();
                for n in (first..count).step_by(CONNECTIONS) {
                    let request = json!({"TransactionalId": id(n), "TransactionTimeoutMs": 60_000});
                    assert_eq!(
                        error(&client.call_json("InitProducerId", 4, &request).unwrap()),
                        0
                    );
                }
            });
        }
    });
}

#[test]
fn the_last_epoch_commits_and_many_ids_are_cheap() {
    let mut tarn = Tarn::start_with(&[("transaction.state.log.num.partitions", "1")]);
    let port = tarn.port();
    tarn.cluster().create_topic("t", 1, json!({}));
    Raw::init(port, "busy", "t");
    init_often(port, 32_765, |_| "busy".to_owned());
    let mut producer = Raw::init(port, "busy", "t");
    let mut retry = producer.clone();
    assert_eq!(
        (producer.epoch, producer.produce(12, 0, "last")),
        (32_766, 0)
    );
    assert_eq!((producer.end(5, true), producer.epoch), (0, 0));
    assert_ne!(producer.producer_id, retry.producer_id);
    tarn.kill();
    tarn.restart();
    assert_eq!(
        (retry.end(5, true), retry.producer_id),
        (0, producer.producer_id)
    );
    assert_eq!(
        (producer.produce(12, 0, "first"), producer.end(5, true)),
        (0, 0)
    );
    await_stable(&tarn.cluster(), "t", 0);
    assert_eq!(committed(&tarn.bootstrap(), "t", 0), ["last", "first"]);

    let before = tarn.process().resident_bytes();
    init_often(port, 100_000, |n| format!("payments-application-{n}"));
    let grown_mib = tarn.process().resident_bytes().saturating_sub(before) >> 20;
    println!("100,000 transactional ids took {grown_mib} MiB");
    assert!(grown_mib < 64, "{grown_mib} MiB");
    tarn.check_healthy();
}
