//! Carries out the steps of a plan on a cluster. Every input is a number that no other input has.

use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::process::Scratch;

use super::cluster::Cluster;
use super::distance;
use super::names::{Group, Names, Topic};
use super::plan::{DAY_MS, PROFILES, Setup, Step};
use super::snapshot::{Acl, Partition, Snapshot, Table, TopicState, now_ms};

const PARTITIONS: usize = 2;
const ACCOUNTS: i64 = 4;
pub(super) const ARCHIVE_AGE_MS: i64 = 30 * DAY_MS;
const METRICS_RETENTION_MS: u64 = 2_000;
const TOMBSTONE_RETENTION_MS: u64 = 500;
const IDLE: Duration = Duration::from_millis(METRICS_RETENTION_MS + 200);

pub(super) struct Workload {
    names: Names,
    purge_interval_ms: i64,
    last_number: i64,
    is_hanging: bool,
}

fn compaction() -> Value {
    json!({"cleanup.policy": "compact", "segment.ms": 100, "max.compaction.lag.ms": 100,
        "min.cleanable.dirty.ratio": "0.01"})
}

fn producer_configs() -> Value {
    json!({"linger.ms": 0, "retry.backoff.ms": 10, "max.in.flight.requests.per.connection": 1,
        "enable.metrics.push": false, "metric.reporters": ""})
}

fn keyed(key: i64, value: Option<i64>) -> Value {
    json!({"partition": key % PARTITIONS as i64, "key": key.to_string(), "value": value})
}

fn create_topic(cluster: &Cluster<'_>, topic: &str, configs: Value) {
    let fields = json!({"topic": topic, "partitions": PARTITIONS, "rf": 3, "configs": configs});
    cluster.call("create_topic", fields);
}

fn produce(cluster: &Cluster<'_>, topic: &str, records: Value) {
    let fields = json!({"topic": topic, "records": records, "props": producer_configs()});
    cluster.call("produce", fields);
}

fn open_producer(cluster: &Cluster<'_>, id: &str) {
    let mut configs = producer_configs();
    configs["transactional.id"] = id.into();
    configs["transaction.timeout.ms"] = 900_000.into();
    cluster.call("producer_open", json!({"name": id, "props": configs}));
}

fn await_topic(cluster: &Cluster<'_>, topic: &str, is_done: impl Fn(&TopicState) -> bool) {
    let is_altered = |snapshot: &Snapshot| is_done(&snapshot.topics[topic]);
    cluster.await_state("alters a topic", Some(&[topic.to_owned()]), is_altered);
}

impl Workload {
    /// Creates the topics, and runs every application once.
    pub(super) fn start(cluster: &Cluster<'_>, setup: &Setup) -> Workload {
        let mut workload = Workload {
            names: cluster.names.clone(),
            purge_interval_ms: setup.purge_interval_ms,
            last_number: 0,
            is_hanging: false,
        };
        for topic in Topic::all() {
            let mut configs = match topic {
                Topic::Repartition | Topic::Changelog => continue,
                Topic::Balances | Topic::Profiles => compaction(),
                Topic::Metrics => json!({"retention.ms": METRICS_RETENTION_MS}),
                _ => json!({}),
            };
            if topic == Topic::Profiles {
                configs["delete.retention.ms"] = TOMBSTONE_RETENTION_MS.into();
            } else if let (Topic::Archive, Some(time)) = (topic, setup.archive_retention_ms) {
                configs["retention.ms"] = time.into();
            }
            create_topic(cluster, &cluster.names.topic(topic), configs);
        }
        let profiles = (0..PROFILES as i64).map(|key| keyed(key, Some(workload.next_number())));
        produce(
            cluster,
            &cluster.names.topic(Topic::Profiles),
            profiles.collect(),
        );
        let steps = [
            Step::Append(Topic::Archive, 4),
            Step::Append(Topic::Events, 4),
            Step::Read(Topic::Events, 1),
            Step::ToggleAcl(0),
            // No plan revokes this one.
            Step::ToggleAcl(2),
            Step::CreateTopic {
                is_compacted: false,
            },
        ];
        workload.run(cluster, &steps);
        workload.run_applications(cluster);
        workload
    }

    /// Gives the bank a new order, and lets it process all that it has.
    pub(super) fn run_bank(&mut self, cluster: &Cluster<'_>) {
        self.append(cluster, Topic::Orders, 1);
        self.process_orders(cluster, false);
    }

    /// The same for the bank and Streams.
    pub(super) fn run_applications(&mut self, cluster: &Cluster<'_>) {
        self.run_bank(cluster);
        self.append(cluster, Topic::Clicks, 2);
        self.run_streams(cluster, false);
    }

    pub(super) fn run(&mut self, cluster: &Cluster<'_>, steps: &[Step]) {
        for step in steps {
            self.step(cluster, *step);
        }
    }

    fn step(&mut self, cluster: &Cluster<'_>, step: Step) {
        let profiles = self.names.topic(Topic::Profiles);
        match step {
            Step::Append(topic, count) => self.append(cluster, topic, count),
            Step::Transfer { aborts_first } => self.process_orders(cluster, aborts_first),
            Step::Hang => self.hang(cluster),
            Step::Count => self.run_streams(cluster, false),
            Step::Crash => self.run_streams(cluster, true),
            Step::Put(key) => {
                let record = keyed(key as i64, Some(self.next_number()));
                produce(cluster, &profiles, json!([record]));
            }
            Step::Delete(key) => produce(cluster, &profiles, json!([keyed(key as i64, None)])),
            Step::Read(topic, count) => self.read(cluster, topic, count),
            Step::CreateTopic { is_compacted } => {
                let number = self.next_number();
                let topic = format!("{}{number}", self.names.temporary());
                create_topic(
                    cluster,
                    &topic,
                    if is_compacted {
                        compaction()
                    } else {
                        json!({})
                    },
                );
                produce(cluster, &topic, json!([keyed(number, Some(number))]));
            }
            Step::DeleteTopic => {
                let mut topics = cluster.topics();
                topics.retain(|topic| topic.starts_with(&self.names.temporary()));
                topics.truncate(1);
                cluster.delete_topics(&topics);
            }
            Step::Grow => {
                let topic = self.names.topic(Topic::Events);
                let count = self.state(cluster, &[Topic::Events]).logs().count() + 1;
                cluster.call("create_partitions", json!({"topic": topic, "count": count}));
                await_topic(cluster, &topic, |state| state.logs.len() == count);
                self.append(cluster, Topic::Events, count);
            }
            Step::Configure(topic, name, value) => {
                let topic = self.names.topic(topic);
                cluster.call("alter_topic", json!({"topic": topic, "set": {name: value}}));
                await_topic(cluster, &topic, |state| {
                    state.configs[name].value == value.to_string()
                });
            }
            Step::ToggleAcl(user) => self.toggle_acl(cluster, user),
            Step::Idle => sleep(IDLE),
        }
    }

    pub(super) fn next_number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    fn state(&self, cluster: &Cluster<'_>, topics: &[Topic]) -> Snapshot {
        let topics = Vec::from_iter(topics.iter().map(|topic| self.names.topic(*topic)));
        cluster.settled(Some(&topics))
    }

    fn append(&mut self, cluster: &Cluster<'_>, topic: Topic, count: usize) {
        let (name, snapshot) = (self.names.topic(topic), self.state(cluster, &[topic]));
        let (state, now) = (&snapshot.topics[&name], now_ms());
        let is_old = topic == Topic::Archive && state.expiry(now) < now - ARCHIVE_AGE_MS;
        let timestamp = if is_old { now - ARCHIVE_AGE_MS } else { now };
        let is_uneven = distance::is_distant() && matches!(topic, Topic::Events | Topic::Archive);
        let records = (0..count).map(|_| {
            let number = self.next_number();
            let partition = number % state.logs.len() as i64;
            let key = is_uneven.then(|| distance::uneven_key(number));
            json!({"partition": partition, "key": key, "value": number, "timestamp": timestamp})
        });
        produce(cluster, &name, records.collect());
    }

    fn read(&self, cluster: &Cluster<'_>, topic: Topic, count: usize) {
        let (group, snapshot) = (
            self.names.group(Group::Reader),
            self.state(cluster, &[topic]),
        );
        for (partition, _) in snapshot.logs() {
            if let Some(last) = snapshot
                .unread(&group, &partition)
                .iter()
                .take(count)
                .next_back()
            {
                let fields = json!({"group": group, "topic": partition.topic,
                    "partition": partition.index, "offset": last.offset + 1});
                cluster.call("commit_offset", fields);
            }
        }
    }

    fn toggle_acl(&self, cluster: &Cluster<'_>, user: usize) {
        let acl = Acl {
            topic: self.names.topic(Topic::Events),
            principal: format!("User:analyst-{user}"),
        };
        let is_granted = !self.state(cluster, &[]).acls.contains(&acl);
        cluster.set_acl(&acl, is_granted);
        let is_applied = |snapshot: &Snapshot| snapshot.acls.contains(&acl) == is_granted;
        cluster.await_state("alters an ACL", Some(&[]), is_applied);
    }

    fn process_orders(&self, cluster: &Cluster<'_>, mut aborts: bool) {
        let teller = self.names.group(Group::Teller);
        open_producer(cluster, &teller);
        let snapshot = self.state(cluster, &[Topic::Orders, Topic::Balances]);
        let mut balances = snapshot.topics[&self.names.topic(Topic::Balances)].table();
        for index in 0..PARTITIONS {
            let topic = self.names.topic(Topic::Orders);
            let partition = Partition { topic, index };
            for order in snapshot.unread(&teller, &partition) {
                let updates = transfer(&mut balances, order.number());
                let ends = ["txn_abort", "txn_commit"];
                for end in &ends[usize::from(!std::mem::take(&mut aborts))..] {
                    self.begin_transfer(cluster, &teller, order.number());
                    let topic = self.names.topic(Topic::Balances);
                    cluster.call(
                        "produce",
                        json!({"name": teller, "topic": topic, "records": updates}),
                    );
                    let fields = json!({"name": teller, "group": teller, "topic": partition.topic,
                        "partition": index, "offset": order.offset + 1});
                    cluster.call("txn_offset", fields);
                    cluster.call(end, json!({"name": teller}));
                    cluster.await_markers(&teller);
                }
            }
        }
        cluster.call("producer_close", json!({"name": teller}));
    }

    fn begin_transfer(&self, cluster: &Cluster<'_>, producer: &str, number: i64) {
        cluster.call("txn_begin", json!({"name": producer}));
        for topic in [Topic::Debits, Topic::Credits] {
            let (topic, records) = (self.names.topic(topic), [keyed(number, Some(number))]);
            cluster.call(
                "produce",
                json!({"name": producer, "topic": topic, "records": records}),
            );
        }
    }

    fn hanging_teller(&self) -> String {
        self.names.group(Group::Teller) + "-hanging"
    }

    fn hang(&mut self, cluster: &Cluster<'_>) {
        if !std::mem::replace(&mut self.is_hanging, true) {
            let (producer, number) = (self.hanging_teller(), self.next_number());
            open_producer(cluster, &producer);
            self.begin_transfer(cluster, &producer, number);
        }
    }

    pub(super) fn abort_hanging_transaction(&mut self, cluster: &Cluster<'_>) {
        if std::mem::take(&mut self.is_hanging) {
            for op in ["txn_abort", "producer_close"] {
                cluster.call(op, json!({"name": self.hanging_teller()}));
            }
        }
    }

    /// Starts without local state, as an operator must after a failover and after a failback.
    fn run_streams(&self, cluster: &Cluster<'_>, crashes: bool) {
        let (group, directory) = (self.names.group(Group::Counter), Scratch::new("streams"));
        let inputs = [Topic::Clicks, Topic::Repartition].map(|topic| self.names.topic(topic));
        let fields = json!({"group": group, "topic": inputs[0], "directory": directory.path(),
            "purgeIntervalMs": self.purge_interval_ms, "crashes": crashes});
        cluster.call("streams_start", fields);
        let _stop = StopStreams {
            cluster,
            group: &group,
        };
        cluster.await_state(
            "lets Streams process its input",
            Some(&inputs),
            |snapshot| {
                let state = cluster.call("streams_state", json!({}));
                if state["crashed"] == true {
                    return true;
                }
                assert!(
                    state["failure"].is_null(),
                    "Streams failed on {}: {state}",
                    cluster.label
                );
                let is_read = |(partition, _)| snapshot.unread(&group, &partition).is_empty();
                state["running"] == true && snapshot.logs().all(is_read)
            },
        );
    }
}

/// Stops Streams, also after a panic, so that it does not disturb the next seed.
struct StopStreams<'a> {
    cluster: &'a Cluster<'a>,
    group: &'a str,
}

impl Drop for StopStreams<'_> {
    fn drop(&mut self) {
        let stopped = self
            .cluster
            .try_call("streams_stop", json!({"group": self.group}));
        assert!(stopped.is_ok() || std::thread::panicking(), "{stopped:?}");
    }
}

/// Moves the amount `number` between two accounts, and returns the records for their balances.
fn transfer(balances: &mut Table, number: i64) -> [Value; 2] {
    let changes = [
        (number % ACCOUNTS, -number),
        ((number + 1) % ACCOUNTS, number),
    ];
    changes.map(|(account, change)| {
        let balance = balances.entry(account.to_string()).or_insert("0".into());
        let updated = balance.parse::<i64>().expect("a number") + change;
        *balance = updated.to_string();
        keyed(account, Some(updated))
    })
}
