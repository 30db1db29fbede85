//! A drain that is interrupted and resumed, and a drain and a rebalance of Apache Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::load::{Load, Plan, assert_sound};
use tarn_tests::process::{Process, Scratch};
use tarn_tests::raw::RawClient;
use tarn_tests::{librdkafka, wait};

use super::{LIMIT, Shell, column, create_topic, text};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const FOREIGN_RATE: (&str, &str) = ("leader.replication.throttled.rate", "900000000");
const FOREIGN_LIST: (&str, &str) = ("leader.replication.throttled.replicas", "0:2");

/// The port of each broker's plaintext listener.
pub(super) type Ports = BTreeMap<i32, u16>;

fn set_config(port: u16, kind: i8, name: &str, (key, value): (&str, &str)) {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = RawClient::connect(port).unwrap().call(1, &request).unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// The throttled rates that are set on the brokers, as `BROKER KEY=VALUE`.
fn rates(ports: &Ports) -> Vec<String> {
    const DYNAMIC_BROKER_CONFIG: i8 = 2;
    let mut rates = Vec::new();
    for (id, port) in ports {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(text(&id.to_string()))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let response = RawClient::connect(*port)
            .unwrap()
            .call(4, &request)
            .unwrap();
        for it in &response.results[0].configs {
            if it.config_source == DYNAMIC_BROKER_CONFIG && it.name.contains("throttled") {
                rates.push(format!("{id} {}={}", it.name, it.value.as_ref().unwrap()));
            }
        }
    }
    rates
}

/// Leaves a drain of broker 1 unfinished, next to a throttle that somebody else has set.
pub(super) fn interrupt_drain(shell: &Shell, ports: &Ports) {
    create_topic(shell, ports[&2], "ballast", &[&[1, 2]]);
    // Many fetches, each of which uses up the quota of a long time.
    let record = vec![b'x'; 900_000];
    let (address, records) = (format!("127.0.0.1:{}", ports[&2]), [&record[..]; 8]);
    let results = librdkafka::produce(&address, "ballast", 0, &records, &[]).unwrap();
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    set_config(ports[&2], BROKER, "2", FOREIGN_RATE);
    set_config(ports[&2], TOPIC, "ballast", FOREIGN_LIST);
    shell.until("tarn topic describe ballast", |it| {
        it["configs"][FOREIGN_LIST.0] == FOREIGN_LIST.1
    });
    wait::until(LIMIT, "broker 2 has its rate", || {
        rates(ports).pop().ok_or_else(String::new)
    });

    let command = shell.command("tarn cluster drain 1 --throttle 1kB --yes");
    let mut drain = Process::spawn("drain", command, &shell.dir.join("drain.log")).unwrap();
    shell.until("tarn topic describe ballast", |it| {
        it["partitions"][0]["replicas"].as_array().unwrap().len() == 3
    });
    drain.terminate();
    assert_eq!(
        drain.wait(LIMIT).unwrap().code(),
        Some(2),
        "{}",
        drain.output()
    );
    assert_ne!(shell.json("tarn cluster status")["reassigning"], 0);
    assert!(rates(ports).len() > 1, "{:?}", rates(ports));
    let error = shell.fails("tarn cluster unregister 1 --yes", "rejected");
    assert!(error.contains("still has replicas"), "{error}");
}

/// Checks that the drain has ended, and has left only the throttle that it found.
pub(super) fn assert_drained(shell: &Shell, ports: &Ports) {
    let status = shell.json("tarn cluster status");
    assert_eq!(status["brokers"][0]["replicas"], 0, "{status}");
    assert_eq!(status["reassigning"], 0, "{status}");
    assert_eq!(
        rates(ports),
        [format!("2 {}={}", FOREIGN_RATE.0, FOREIGN_RATE.1)]
    );
    let ballast = shell.json("tarn topic describe ballast");
    assert_eq!(ballast["configs"], json!({FOREIGN_LIST.0: FOREIGN_LIST.1}));
    assert_eq!(ballast["partitions"][0]["end"], 8);
    assert_eq!(
        shell.json("tarn topic describe orders")["configs"],
        json!({})
    );
    let error = shell.fails("tarn cluster unregister 1 --yes", "rejected");
    assert!(error.contains("is running"), "{error}");
}

/// The replicas of each partition of `orders`.
pub(super) fn replicas(shell: &Shell) -> Vec<BTreeSet<i32>> {
    let partitions = &shell.json("tarn topic describe orders")["partitions"];
    serde_json::from_value(column(partitions, "replicas")).unwrap()
}

pub(super) fn await_acknowledgements(load: &Load) {
    let goal = load.acknowledged() + 8;
    wait::until(LIMIT, "more records are acknowledged", || {
        let is_reached = load.acknowledged() >= goal;
        is_reached.then_some(()).ok_or_else(|| load.described())
    });
}

pub(super) fn producers(ports: &Ports, partitions: i32) -> Load {
    // Brokers 2 and 3 stay.
    let addresses = [2, 3].map(|id| format!("127.0.0.1:{}", ports[&id]));
    let load = Load::start(Plan {
        producers: 1,
        members: 0,
        interval: Duration::from_millis(10),
        ..Plan::of(addresses.join(","), "orders", partitions)
    });
    await_acknowledgements(&load);
    load
}

#[test]
#[ignore = "starts three Kafka brokers"]
fn kafka_is_rebalanced_and_drained_under_load() {
    let racks = ["a", "b", "a"].map(|rack| vec![("broker.rack", rack)]);
    let (mut kafka, scratch) = (Kafka::start_each(&racks), Scratch::new("administration"));
    let ports = Ports::from_iter((1..).zip(kafka.iter().map(Kafka::port)));
    let shell = Shell::new(kafka[1].bootstrap(), scratch.path());
    let running = |it: &Value| column(&it["brokers"], "running") == json!([true, true, true]);
    shell.until("tarn cluster status", running);
    create_topic(&shell, ports[&2], "orders", &[&[1, 2][..]; 6]);
    let load = producers(&ports, 6);
    shell.fails("tarn cluster drain 1 3 --yes", "rejected");

    shell.ok("tarn cluster rebalance --yes");
    let brokers = &shell.json("tarn cluster status")["brokers"];
    assert_eq!(column(brokers, "replicas"), json!([3, 6, 3]));
    assert_eq!(column(brokers, "leaders"), json!([2, 2, 2]));

    interrupt_drain(&shell, &ports);
    shell.ok("tarn cluster drain 1 --yes");
    assert_drained(&shell, &ports);
    assert_eq!(replicas(&shell), vec![BTreeSet::from([2, 3]); 6]);
    kafka[0].stop();
    shell.ok("tarn cluster unregister 1 --yes");
    let brokers = &shell.json("tarn cluster status")["brokers"];
    assert_eq!(column(brokers, "broker"), json!([2, 3]));
    await_acknowledgements(&load);
    assert_sound(&load.stop());
}
