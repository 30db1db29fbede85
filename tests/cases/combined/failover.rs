//! Repeated failovers and failbacks keep every acknowledged record.

mod epochs;
mod failback;
mod internal_topics;
mod producers;
mod replicas;

use std::ops::Range;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::tarn::Tarn;
use tarn_tests::{segments, wait};

const CONSENT: (&str, &str) = ("mirror.allow.full.truncation", "true");
const SMALL: [(&str, &str); 2] = [
    ("mirror.state.topic.num.partitions", "3"),
    ("offsets.topic.num.partitions", "3"),
];

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(tarn: &Tarn, line: &str) -> String {
    tarn.mirrors_ok(&words(line))
}

/// One partition, with the default replication factor.
fn create_topic(port: u16, name: &str) {
    let topic = CreatableTopic::default()
        .with_name(TopicName(name.to_owned().into()))
        .with_num_partitions(1)
        .with_replication_factor(-1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = RawClient::connect(port).unwrap().call(7, &request).unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Writes one batch with `acks=all` to whichever broker leads; it must get these offsets.
fn write(ports: &[u16], topic: &str, value: &str, offsets: Range<i64>) {
    let batch = raw::batch(raw::PLAIN, &vec![value; offsets.clone().count()]);
    let (topic, mut ports) = (Topic::Name(topic.into()), ports.iter().cycle());
    let first = wait::until(SETTLE_LIMIT, "a write", || {
        let response = RawClient::connect(*ports.next().unwrap())
            .and_then(|mut client| raw::produce(&mut client, &topic, 0, batch.clone(), -1, 9));
        match response {
            Ok(Some(produced)) if produced.code == 0 => Ok(produced.offset),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(first, offsets.start);
}

fn ports(cluster: &TarnCluster) -> Vec<u16> {
    cluster.ids().map(|id| cluster.placement(id).port).collect()
}

/// A broker with 10 records in topic `t`.
fn source() -> Tarn {
    let source = Tarn::start_with(&SMALL);
    create_topic(source.port(), "t");
    write(&[source.port()], "t", "mirrored", 0..10);
    source
}

fn await_copy(source: &Tarn, copy: &Tarn) {
    let [source, copy] = [source, copy].map(|it| it.partition_dir("t", 0));
    wait::until(SETTLE_LIMIT, "the logs are equal", || {
        segments::same(&source, &copy).map_err(|e| format!("{e:#}"))
    });
}

/// Mirrors topic `t` with a new mirror, and waits until this node has it all.
fn follow(copy: &Tarn, mirror: &str, source: &Tarn, config: &[(&str, &str)]) {
    copy.create_mirror(mirror, &source.bootstrap(), config);
    copy.add_topics(mirror, "t");
    await_copy(source, copy);
}

fn fail_over(tarn: &Tarn, mirror: &str) {
    run(
        tarn,
        &format!("--remove --mirror {mirror} --all-topics --wait --timeout-ms 50000"),
    );
}

fn await_notice(tarn: &Tarn, expected: &str) {
    wait::until(SETTLE_LIMIT, expected, || {
        let output = tarn.subcommand("status --full");
        let is_there = output.stdout.contains(expected);
        is_there.then_some(()).ok_or(format!("{output:?}"))
    });
}
