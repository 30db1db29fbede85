//! A real Kafka of three nodes loses offsets 90 to 99 in an unclean election: before, during and
//! after a failover, and while one of the three nodes here is away.

use std::thread;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{AlterConfigsRequest, ElectLeadersRequest, TopicName};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;

use super::*;

/// When the election comes, seen from the failover; `strict` waits for all replicas here.
const TOPICS: [&str; 4] = ["after", "before", "during", "strict"];

/// Asks for an unclean election. Kafka 2.1 has no request for it, and elects when the topic allows.
fn elect(node: &Kafka, topic: &'static str) -> anyhow::Result<()> {
    let mut client = RawClient::connect(node.port())?;
    if node.version() < "2.4" {
        let config = AlterableConfig::default()
            .with_name("unclean.leader.election.enable".into())
            .with_value(Some("true".into()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(topic.into())
            .with_configs(vec![config]);
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        return client.call(1, &request).map(drop);
    }
    let partitions = TopicPartitions::default()
        .with_topic(TopicName(topic.into()))
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_timeout_ms(5_000)
        .with_topic_partitions(Some(vec![partitions]));
    client.call(1, &request).map(drop)
}

fn await_copies(source: &Kafka, here: &TarnCluster, topics: &[&str], nodes: Range<i32>) {
    for topic in topics {
        for id in nodes.clone() {
            await_same_dirs(
                &source.partition_dir(topic, 0),
                &here.partition_dir(id, topic, 0),
            );
        }
    }
}

fn elections_at(version: &str) {
    let first = Kafka::start_with(version, &[]);
    let (mut second, mut third) = (first.join(2), first.join(3));
    for topic in TOPICS {
        first.cluster().call(
            "create_topic",
            json!({"topic": topic, "assignment": [[2, 3]]}),
        );
        first
            .cluster()
            .produce_many(topic, 1, 90, 20, json!({"acks": "all"}));
        await_same_dirs(
            &second.partition_dir(topic, 0),
            &third.partition_dir(topic, 0),
        );
    }
    third.stop();
    for topic in TOPICS {
        write(second.port(), (topic, 0), &named(topic, 90..100));
    }
    let mut here = TarnCluster::start(&[("mirror.state.topic.num.partitions", "3")]);
    let file = here.node(1).mirror_config("m", &first.bootstrap(), &[]);
    here.mirrors_ok(&["--create", "--mirror", "m", "--mirror-config", &file]);
    let add = format!("--add --mirror m --topic {} --wait", TOPICS.join("|"));
    here.mirrors_ok(&words(&add));
    let strict = json!({"mirror.support.unclean.leader.election": "true"});
    here.cluster()
        .call("alter_topic", json!({"topic": "strict", "set": strict}));
    await_copies(&second, &here, &TOPICS, 1..4);
    second.kill();
    here.mirrors_ok(&words("--remove --mirror m --topic after --wait"));
    here.node(3).stop();
    // Kafka starts on a directory with a kept cut in it.
    fs::write(third.data_dir().join("0123456789abcdef.cut"), "TARNCUT1").unwrap();
    third.restart();
    for topic in TOPICS {
        thread::scope(|scope| {
            if topic == "during" {
                scope
                    .spawn(|| here.mirrors_ok(&words("--remove --mirror m --topic during --wait")));
            }
            wait::until(SETTLE_LIMIT, "the third node leads", || {
                let asked = [&first, &third].map(|node| elect(node, topic));
                let written = try_write(third.port(), (topic, 0), &named("new", 0..5));
                written.map_err(|e| format!("{e} {asked:?}"))
            });
        });
    }

    await_copies(&third, &here, &["before"], 1..3);
    wait::until(SETTLE_LIMIT, "the strict topic waits", || {
        let told = here.mirrors(&words("--describe --mirror m --json")).stdout;
        told.contains("all replicas to truncate their logs to offset 90")
            .then_some(())
            .ok_or(told)
    });
    assert_eq!(stored(&here.partition_dir(1, "strict", 0)).len(), 90);
    assert_eq!(stored(&here.partition_dir(1, "after", 0)).len(), 100);
    let partial = here.subcommand("truncated list");
    assert!(
        partial.code == 1 && partial.stderr.contains("broker 3"),
        "{partial:?}"
    );
    here.mirrors_ok(&words("--remove --mirror m --topic before --wait"));
    here.restart(3);
    here.await_whole();
    here.assert_same_bytes("before", 1);
    here.mirrors_ok(&words(&add));
    await_copies(&third, &here, &TOPICS, 1..4);
    assert_reported(&here);
    here.check_healthy();
    println!("Kafka {version}: 4 logs converged; offsets 90 to 99 lost, printed and kept");
}

fn assert_reported(here: &TarnCluster) {
    let cuts = parse(&here.subcommand_ok("truncated list --json"))["truncations"].take();
    let expected = json!(TOPICS.map(|topic| json!([topic, 90, 10])));
    assert_eq!(columns(&cuts, "topic firstOffset records"), expected);
    let lost = TOPICS.map(|topic| named(topic, 90..100)).concat();
    assert_eq!(exported(&here.subcommand_ok("truncated export")), lost);
    let id = cuts[1]["id"].as_str().unwrap();
    let event = format!("truncated offsets 90 to 99 (10 records saved as {id}");
    wait::until(SETTLE_LIMIT, "the range is in the history", || {
        let history = here.subcommand("history m --full").stdout;
        history.contains(&event).then_some(()).ok_or(history)
    });
}

/// `TARN_TEST_UNCLEAN_SOURCES` names other versions, with commas, for the long form.
#[test]
fn what_an_unclean_election_loses_is_printed_and_kept() {
    let versions = std::env::var("TARN_TEST_UNCLEAN_SOURCES").unwrap_or(KAFKA_CURRENT.into());
    versions.split(',').for_each(elections_at);
}
