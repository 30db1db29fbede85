//! A failover with the source dead, on three nodes of which one dies on the way: how long until
//! every partition takes writes, and what stands in the logs then.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::segments::{self, Batch};
use tarn_tests::writable;

use super::mirror::{Victim, assert_replicas, await_state, id_of, mirror_with};
use crate::fixture::{leave_open, request_removal, unique};

const ABORT: i16 = 0;
/// Partitions of one topic, where there are many.
const PER_TOPIC: i32 = 100;
/// The goals are 1, 3 and 15 s for 1, 1,000 and 10,000 partitions; a machine that runs other tests
/// beside gets more.
fn limit(partitions: i32) -> Duration {
    Duration::from_secs(10) + Duration::from_millis(5) * partitions.unsigned_abs()
}

/// What is failed over at once.
struct Group {
    stem: String,
    topics: Vec<String>,
    /// Of each topic.
    partitions: i32,
}

impl Group {
    /// Topics at the source with so many partitions in all. Each partition holds a record and the
    /// first of a transaction that stays open.
    fn create(source: &Kafka, partitions: i32) -> Group {
        let stem = unique("group");
        let per_topic = partitions.min(PER_TOPIC);
        let topics = (0..partitions / per_topic).map(|i| format!("{stem}-{i}"));
        let group = Group {
            topics: topics.collect(),
            partitions: per_topic,
            stem,
        };
        let count = u32::try_from(per_topic).expect("a number of partitions");
        let cluster = source.cluster();
        for topic in &group.topics {
            cluster.create_topic(topic, per_topic, json!({}));
            cluster.produce_many(topic, per_topic, count, 100, json!({}));
        }
        leave_open(&cluster, &group.topics[0], &group.stem, 0);
        for topic in &group.topics {
            let fields = json!({"topic": topic, "name": group.stem, "partitions": per_topic,
                "count": count, "size": 50});
            cluster.call("produce", fields);
        }
        group
    }

    /// Every partition of the group on every node has what the source had, and then what `rest`
    /// finds right.
    fn assert_replicas(
        &self,
        cluster: &TarnCluster,
        source: &Kafka,
        rest: impl Fn(&[Batch]) -> bool + Copy,
    ) {
        for topic in &self.topics {
            for partition in 0..self.partitions {
                let there = segments::batches(&source.partition_dir(topic, partition)).unwrap();
                assert!(there.len() >= 2, "{topic}-{partition}: {there:?}");
                assert_replicas(cluster, &there, (topic, partition), rest);
            }
        }
    }
}

/// A moment in the first `span`.
fn random_moment(span: Duration) -> Duration {
    let random = uuid::Uuid::new_v4().as_u128() as u32;
    span.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

/// The transaction was aborted once, before what was written here.
fn is_failed_over(own: &[Batch]) -> bool {
    let (markers, written) = own.split_at(own.len().min(1));
    let kinds: Vec<_> = markers.iter().map(Batch::control_type).collect();
    kinds == [Some(ABORT)] && !written.is_empty() && written.iter().all(|batch| !batch.is_control())
}

/// Fails a group of so many partitions over for each victim, which dies in the first `span` after
/// the command, and tells how long from then until every partition had taken a write.
fn fail_over(partitions: i32, victims: &[Victim], span: Duration) {
    let mut source = Kafka::start();
    let create = |_: &Victim| Group::create(&source, partitions);
    let groups: Vec<Group> = victims.iter().map(create).collect();
    let mut cluster = TarnCluster::start(&[]);
    // The source can die before the mirror has a consistent point.
    let plain = [("mirror.failover.consistent", "false")];
    mirror_with(&mut cluster, &source.bootstrap(), ".*", &plain);
    for group in &groups {
        group.assert_replicas(&cluster, &source, <[Batch]>::is_empty);
    }
    source.kill();
    for (group, victim) in groups.iter().zip(victims) {
        let id = id_of(&cluster, *victim, &group.topics[0]);
        let moment = random_moment(span);
        // A tool's wait for the loss report would hide the first steps from the kill.
        let topics = Vec::from_iter(&group.topics);
        assert_eq!(request_removal(cluster.node(1).port(), &topics), None);
        thread::sleep(moment);
        cluster.node(id).kill();
        let killed = Instant::now();
        let limit = limit(partitions);
        let writable =
            writable::write_to_each(&cluster, &group.topics, group.partitions, limit) - killed;
        println!(
            "{partitions} partitions: {victim:?} {id} killed {moment:?} after the command, all \
             writable {writable:?} later"
        );
        for topic in &group.topics {
            await_state(&cluster, topic, "STOPPED");
        }
        cluster.restart(id);
        for topic in &group.topics {
            cluster.await_in_sync(topic);
        }
    }
    for group in &groups {
        group.assert_replicas(&cluster, &source, is_failed_over);
        source
            .cluster()
            .call("producer_close", json!({"name": group.stem}));
    }
    cluster.check_healthy();
}

const VICTIMS: [Victim; 3] = [Victim::Leader, Victim::StateLeader, Victim::Controller];

/// `TARN_TEST_FAILOVER=1000` or `=10000` gives another number of partitions for the long forms;
/// with more than a thousand, each node that is killed has a cluster of its own.
#[test]
fn a_failover_with_the_source_dead_survives_the_loss_of_any_node() {
    let text = std::env::var("TARN_TEST_FAILOVER").unwrap_or_else(|_| "1".into());
    let partitions: i32 = text
        .parse()
        .unwrap_or_else(|e| panic!("TARN_TEST_FAILOVER={text}: {e}"));
    let at_once = if partitions > 1_000 { 1 } else { VICTIMS.len() };
    let span = Duration::from_micros(100_000 + 500 * u64::from(partitions.unsigned_abs()));
    for victims in VICTIMS.chunks(at_once) {
        fail_over(partitions, victims, span);
    }
}
