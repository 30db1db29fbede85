//! Real consumers: migration in both directions, regular expressions, and a failing coordinator.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::{ClientConfig, ClientContext, Message};
use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::tarn::Tarn;
use tarn_tests::{tools, wait};

use super::SETTINGS;
use crate::fixture::SOON;

const PARTITIONS: i32 = 6;
const GROUP: &str = "readers";

/// What the consumers of a group have seen.
#[derive(Debug, Default)]
struct Ledger {
    owners: BTreeMap<(String, i32), &'static str>,
    shared: Vec<String>,
    /// How often each record was delivered.
    deliveries: BTreeMap<(String, i32, i64), u32>,
}

type Shared = Arc<Mutex<Ledger>>;

struct Context(&'static str, Shared);

impl ClientContext for Context {}

impl ConsumerContext for Context {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let (Rebalance::Assign(list) | Rebalance::Revoke(list)) = rebalance else {
            return;
        };
        let mut ledger = self.1.lock().unwrap();
        for element in list.elements() {
            let partition = (element.topic().to_owned(), element.partition());
            if matches!(rebalance, Rebalance::Revoke(_)) {
                ledger.owners.remove(&partition);
            } else if let Some(other) = ledger.owners.insert(partition.clone(), self.0) {
                ledger
                    .shared
                    .push(format!("{partition:?}: {other} and {}", self.0));
            }
        }
    }
}

/// A consumer on its own thread that commits after each record. It leaves when dropped.
struct Reader(Arc<AtomicBool>, Option<JoinHandle<()>>);

impl Reader {
    /// A name that starts with `old` uses the classic protocol.
    fn start(bootstrap: &str, name: &'static str, topic: &str, ledger: &Shared) -> Reader {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", bootstrap)
            .set("broker.address.family", "v4")
            .set("group.id", GROUP)
            .set("enable.auto.commit", "false")
            .set("topic.metadata.refresh.interval.ms", "1000")
            .set("auto.offset.reset", "earliest");
        match name.starts_with("old") {
            true => config
                .set("heartbeat.interval.ms", "200")
                .set("partition.assignment.strategy", "range"),
            false => config.set("group.protocol", "consumer"),
        };
        let context = Context(name, ledger.clone());
        let consumer: BaseConsumer<Context> = config.create_with_context(context).unwrap();
        consumer.subscribe(&[topic]).unwrap();
        let (stop, ledger) = (Arc::new(AtomicBool::new(false)), ledger.clone());
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            while !stopped.load(Relaxed) {
                let Some(Ok(record)) = consumer.poll(Duration::from_millis(50)) else {
                    continue;
                };
                // A failed commit shows as a second delivery.
                let _ = consumer.commit_message(&record, CommitMode::Sync);
                let key = (record.topic().into(), record.partition(), record.offset());
                *ledger.lock().unwrap().deliveries.entry(key).or_default() += 1;
            }
        });
        Reader(stop, Some(thread))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
        let _ = self.1.take().map(JoinHandle::join);
    }
}

/// Waits until these members own equal shares of `partitions` and have read `records` once each.
fn await_balance(ledger: &Shared, members: &[&str], partitions: usize, records: usize) {
    wait::until(SOON, &format!("{members:?} have read {records}"), || {
        let ledger = ledger.lock().unwrap();
        assert_eq!(ledger.shared, [""; 0]);
        assert!(ledger.deliveries.values().all(|it| *it == 1), "{ledger:?}");
        let share = |name: &&str| ledger.owners.values().filter(|it| *it == name).count();
        let is_even = members
            .iter()
            .all(|it| share(it) == partitions / members.len());
        let is_done = is_even && ledger.deliveries.len() == records;
        is_done.then_some(()).ok_or(format!("{ledger:?}"))
    });
}

fn write_to_each_partition(cluster: &tarn_tests::driver::Cluster, topic: &str) {
    let records = (0..PARTITIONS).map(|it| json!({"partition": it, "value": "v"}));
    cluster.produce(topic, records.collect(), json!({}));
}

#[test]
fn a_group_migrates_in_both_directions_without_a_second_delivery() {
    let mut tarn = Tarn::start_with(&SETTINGS);
    let (cluster, bootstrap, ledger) = (tarn.cluster(), tarn.bootstrap(), Shared::default());
    cluster.create_topic("t", PARTITIONS, json!({}));
    let (mut readers, mut records) = (BTreeMap::new(), 0);
    let mut change_to = |members: &[&'static str]| {
        readers.retain(|name, _| members.contains(name));
        for name in members {
            let start = || Reader::start(&bootstrap, name, "t", &ledger);
            readers.entry(*name).or_insert_with(start);
        }
        await_balance(&ledger, members, 6, records);
        write_to_each_partition(&cluster, "t");
        records += 6;
        await_balance(&ledger, members, 6, records);
    };
    let tool = |arguments: &str| {
        let arguments = format!("--bootstrap-server {bootstrap} {arguments}");
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let class = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
        let output = tools::run(class, &arguments);
        assert_eq!(output.code, 0, "{output:?}");
        output.stdout
    };
    change_to(&["old1", "old2"]);
    change_to(&["old1", "old2", "new1"]);
    let members = tool("--describe --group readers --members --verbose");
    let upgraded = |word| members.split_whitespace().filter(|it| *it == word).count();
    assert_eq!((upgraded("true"), upgraded("false")), (1, 2), "{members}");
    change_to(&["old2", "new1", "new2"]);
    change_to(&["new1", "new2"]);
    change_to(&["new2", "old1"]);
    change_to(&["old1"]);
    assert!(tool("--list --type classic").contains(GROUP));
    drop(readers);
    tarn.check_healthy();
}

#[test]
fn members_keep_their_partitions_when_the_coordinator_dies_and_find_new_topics() {
    let mut tarn = TarnCluster::start(&SETTINGS);
    let (cluster, bootstrap, ledger) = (tarn.cluster(), tarn.bootstrap(), Shared::default());
    let create = |topic: &str| {
        let fields = json!({"topic": topic, "partitions": PARTITIONS, "rf": 3});
        cluster.call("create_topic", fields);
        write_to_each_partition(&cluster, topic);
    };
    ["in-1", "other"].into_iter().for_each(create);
    let members = ["new1", "new2", "new3"];
    let mut readers: Vec<Reader> = (members
        .iter()
        .map(|it| Reader::start(&bootstrap, it, "^in-.*", &ledger)))
    .collect();
    wait::until(SOON, "every member has partitions", || {
        let owners = ledger.lock().unwrap().owners.clone();
        let has_two = |name| owners.values().filter(|it| *it == name).count() == 2;
        members
            .iter()
            .all(has_two)
            .then_some(())
            .ok_or(format!("{owners:?}"))
    });
    await_balance(&ledger, &members, 6, 6);
    tarn.await_in_sync("__consumer_offsets");
    let (coordinator, before) = (
        tarn.coordinator(GROUP),
        ledger.lock().unwrap().owners.clone(),
    );
    tarn.node(coordinator).kill();
    write_to_each_partition(&cluster, "in-1");
    await_balance(&ledger, &members, 6, 12);
    assert_eq!(ledger.lock().unwrap().owners, before);
    tarn.restart(coordinator);
    tarn.await_whole();
    create("in-2");
    await_balance(&ledger, &members, 12, 18);
    readers.pop();
    await_balance(&ledger, &members[..2], 12, 18);
    drop(readers);
    tarn.check_healthy();
}
