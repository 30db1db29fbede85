//! Real clients that a switchover cuts off within a transaction. Both clusters advertise the
//! address of one relay.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Direction, Link};
use tarn_tests::ports::{free_port, on_loopback};
use tarn_tests::process::Scratch;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{tools, wait};

use super::application::{Application, Inputs, Kind};
use super::{BACKLOG, BEFORE, LIMIT, SETTINGS, await_results, numbers, start_jvm};
use crate::fixture::open_transactional;
use crate::subcommands::text;
use crate::transactions::adoption::{PLAIN, await_preview};

const PRODUCE: u8 = 0;
const END_TXN: u8 = 26;
const TXN_OFFSET_COMMIT: u8 = 28;
/// The start of a client id, the request at which it is cut off, and whether Kafka executes it.
const CUTS: [(&str, u8, bool); 5] = [
    ("streams-after-produce", PRODUCE, true),
    ("streams-before-offsets", TXN_OFFSET_COMMIT, false),
    ("streams-before-commit", END_TXN, false),
    ("streams-after-commit", END_TXN, true),
    ("librdkafka", END_TXN, true),
];
/// Where the client id begins in a request header.
const CLIENT_ID_AT: usize = 10;

/// Holds the requests of [`CUTS`] in the relay.
#[derive(Default)]
struct Cutter {
    /// The clients that are cut off. `None` lets every request pass.
    held: Mutex<Option<BTreeSet<&'static str>>>,
    released: Condvar,
}

impl Cutter {
    fn inspect(&self, request: &[u8], kafka_port: u16) {
        let cut = CUTS.into_iter().find(|(client, key, _)| {
            request[..2] == [0, *key] && request[CLIENT_ID_AT..].starts_with(client.as_bytes())
        });
        let mut held = self.held.lock().unwrap();
        let (Some((client, _, is_executed)), Some(clients)) = (cut, held.as_mut()) else {
            return;
        };
        if clients.insert(client) && is_executed {
            let mut kafka = TcpStream::connect(on_loopback(kafka_port)).unwrap();
            kafka.set_read_timeout(Some(LIMIT)).unwrap();
            kafka
                .write_all(&(request.len() as u32).to_be_bytes())
                .unwrap();
            kafka.write_all(request).unwrap();
            kafka.read_exact(&mut [0; 4]).unwrap();
        }
        drop(
            self.released
                .wait_timeout_while(held, LIMIT, |held| held.is_some()),
        );
    }

    /// Closes the link once every client is at its request.
    fn close(&self, link: &Link) {
        wait::until(LIMIT, "all clients are cut off", || {
            match &*self.held.lock().unwrap() {
                Some(clients) if clients.len() == CUTS.len() => Ok(()),
                clients => Err(format!("{clients:?}")),
            }
        });
        link.set(Condition::Closed);
        *self.held.lock().unwrap() = None;
        self.released.notify_all();
    }
}

/// The cut comes during the first commit.
fn write_with_librdkafka(bootstrap: &str) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config.set("client.id", "librdkafka");
    config.set("transactional.id", "librdkafka");
    let producer: BaseProducer = config.create().unwrap();
    producer.init_transactions(LIMIT).unwrap();
    let write = |number: &str| {
        producer.begin_transaction().unwrap();
        producer
            .send(BaseRecord::<(), _>::to("numbers").payload(number))
            .unwrap();
        producer.commit_transaction(LIMIT)
    };
    write("1").unwrap();
    write("2").unwrap_err();
    producer.abort_transaction(LIMIT).unwrap();
    write("2").unwrap();
}

/// Returns whether the record is acknowledged.
fn send_with_java(cluster: &Cluster, number: &str) -> bool {
    let fields =
        json!({"topic": "numbers", "name": cluster.bootstrap, "records": [{"value": number}]});
    cluster.try_call("produce", fields).is_ok()
}

/// The producer is named after its address. Without KIP-890, Java 4 needs a new one.
fn continue_with_java(cluster: &Cluster, has_kip_890: bool) {
    let call = |operation| cluster.call(operation, json!({"name": cluster.bootstrap}));
    assert!(!send_with_java(cluster, "4"));
    if has_kip_890 {
        call("txn_abort");
    } else {
        call("producer_close");
        open_transactional(cluster, &cluster.bootstrap);
    }
    call("txn_begin");
    assert!(send_with_java(cluster, "3") && send_with_java(cluster, "4"));
    call("txn_commit");
    call("producer_close");
}

fn disable_kip_890(kafka: &Kafka) {
    let address = kafka.bootstrap();
    let arguments = [
        "--bootstrap-server",
        &address,
        "downgrade",
        "--feature",
        "transaction.version=1",
    ];
    let output = tools::run("org.apache.kafka.tools.FeatureCommand", &arguments);
    assert_eq!(output.code, 0, "{output:?}");
}

fn switch_over(has_kip_890: bool) {
    let scratch = Scratch::new("cuts");
    let dir = scratch.path();
    let [front, kafka_port, tarn_port] = [(); 3].map(|()| free_port());
    let settings = |port| {
        Settings::default()
            .with("", SETTINGS)
            .listener_at("SHARED", "PLAINTEXT", port, front)
    };
    let kafka = Kafka::start_with(KAFKA_CURRENT, &settings(kafka_port).pairs());
    if !has_kip_890 {
        disable_kip_890(&kafka);
    }
    let mut tarn = Tarn::start_with(&settings(tarn_port).pairs());
    let cutter = Arc::new(Cutter::default());
    let tap = cutter.clone();
    let link = Link::tapping(front, kafka_port, Direction::Requests, move |request| {
        tap.inspect(request, kafka_port)
    });
    let source = kafka.cluster();
    let mut shared = kafka.cluster();
    shared.bootstrap = link.bootstrap();
    let streams = Kind::Streams("exactly_once_v2", "classic");
    let applications = Application::list([0, 1, 2, 3].map(|index| (CUTS[index].0, streams)));
    source.create_topic("numbers", numbers::PARTITIONS, json!({}));
    for application in &applications {
        application.prepare(&source);
    }
    let inputs = Inputs::new(&source.bootstrap, dir);
    inputs.write(&applications, BEFORE);
    let _jvm = start_jvm("streams", &applications, &shared.bootstrap, dir);
    await_results(&applications, &source, dir, BEFORE.end);
    tarn.create_mirror("m", &source.bootstrap, &[]);
    tarn.add_topics("m", ".*");
    await_preview(&tarn, PLAIN, |point| point["available"] == true);

    open_transactional(&shared, &shared.bootstrap);
    shared.call("txn_begin", json!({"name": shared.bootstrap}));
    assert!(send_with_java(&shared, "3"));
    *cutter.held.lock().unwrap() = Some(BTreeSet::new());
    let address = link.bootstrap();
    let librdkafka = thread::spawn(move || write_with_librdkafka(&address));
    inputs.write(&applications, BACKLOG);
    cutter.close(&link);
    println!(
        "{}",
        text(
            &tarn,
            "promote m --all --abort-transactions --quiet-period 1s --yes"
        )
    );
    link.to(tarn_port);
    link.set(Condition::Up(Duration::ZERO));

    continue_with_java(&shared, has_kip_890);
    librdkafka.join().unwrap();
    await_results(&applications, &tarn.cluster(), dir, BACKLOG.end);
    wait::until(LIMIT, "each number is committed once", || {
        let numbers = numbers::read(&tarn.bootstrap(), "numbers");
        (numbers == [1, 2, 3, 4])
            .then_some(())
            .ok_or(format!("{numbers:?}"))
    });
    tarn.check_healthy();
}

#[test]
fn running_clients_are_exact_after_a_cut_with_kip_890() {
    switch_over(true);
}

#[test]
#[ignore = "a long form"]
fn running_clients_are_exact_after_a_cut_without_kip_890() {
    switch_over(false);
}
