//! The source of the standby scenarios: one Kafka broker that keeps its log in memory. On loopback
//! its cluster has a second broker, with its log on disk, which can follow a topic. In production
//! it has applications with groups and transactions instead.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, CreateTopicsRequest};
use tarn_tests::cluster::partitions;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::wait;
use tempfile::TempDir;

use super::Variant;
use crate::mirroring::wire::{self, Resource, Topic, topic_name};
use crate::scenario::Ctx;
use crate::scenarios::cluster::SETTLE_LIMIT;
use crate::scenarios::java_client::JavaClient;
use crate::wan::{Shape, Wan};

const LEADER: BrokerId = BrokerId(1);
const FOLLOWER: BrokerId = BrokerId(2);
const TIMEOUT_MS: i32 = 60_000;
const ROUND_TRIP: Duration = Duration::from_millis(30);
const APPLICATION_TOPICS: [&str; 2] = ["input", "output"];
const APPLICATION_PARTITIONS: i32 = 10;
/// The files of one row's topic must not be deleted during a later row.
pub(super) const DELETE_AT_ONCE: (&str, &str) = ("log.segment.delete.delay.ms", "100");

pub(super) struct Source {
    applications: Option<JavaClient>,
    // The brokers end before their namespace and their directory.
    brokers: Vec<Kafka>,
    wan: Option<Wan>,
    memory: TempDir,
}

impl Source {
    pub(super) fn start(ctx: &Ctx, variant: Variant) -> Result<Self> {
        ctx.progress("starting the source Kafka");
        let memory = TempDir::with_prefix_in("tarn-bench-", "/dev/shm")?;
        let data = memory.path().join("data").display().to_string();
        let mut leader = vec![("log.dirs", data.as_str()), DELETE_AT_ONCE];
        let (brokers, wan) = match variant {
            Variant::Production => (vec![ctx.kafka(&leader)], None),
            Variant::Loopback => {
                let settings = [leader, vec![DELETE_AT_ONCE]];
                (Kafka::start_each_measured(&settings), None)
            }
            Variant::Wan => {
                let wan = Wan::open(0)?;
                leader.push(("socket.send.buffer.bytes", "-1"));
                let kafka = Kafka::start_measured_in(wan.namespace(), wan.inner_address(), &leader);
                wan.set_shape(Shape {
                    one_way: ROUND_TRIP / 2,
                    ..Shape::CLEAR
                });
                (vec![kafka], Some(wan))
            }
        };
        let mut source = Self {
            applications: None,
            brokers,
            wan,
            memory,
        };
        let config = format!("bootstrap.servers={}\n", source.bootstrap());
        fs::write(source.client_config(), config)?;
        if variant == Variant::Production {
            source.start_applications()?;
        }
        Ok(source)
    }

    /// Two processors transform 20 records per second, with a commit interval of 100 ms.
    fn start_applications(&mut self) -> Result<()> {
        for name in APPLICATION_TOPICS {
            self.create(&Topic::new(name, APPLICATION_PARTITIONS))?;
        }
        let mut client = JavaClient::start("Pipeline.java")?;
        let topics = APPLICATION_TOPICS.join(" ");
        let [] = client.run(&format!("start {} 2 20 {topics}", self.bootstrap()))?;
        let [_total, _transactions, _records] = client.run("run 100 1000")?;
        self.applications = Some(client);
        Ok(())
    }

    /// The topics that a destination copies beside the measured one.
    pub(super) fn other_topics(&self) -> &'static [&'static str] {
        match self.applications {
            Some(_) => &APPLICATION_TOPICS,
            None => &[],
        }
    }

    /// The network namespace of the source and its producer.
    pub(super) fn namespace(&self) -> Option<&str> {
        self.wan.as_ref().map(Wan::namespace)
    }

    pub(super) fn bootstrap(&self) -> String {
        self.brokers[0].bootstrap()
    }

    /// The path of the producer's properties file.
    pub(super) fn client_config(&self) -> String {
        format!("{}/client.properties", self.memory.path().display())
    }

    /// The leader's process, then the follower's.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.brokers.iter().map(|it| it.process().id()).collect()
    }

    pub(super) fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        self.memory.path().join(format!("data/{topic}-{partition}"))
    }

    pub(super) fn connect(&self) -> Result<RawClient> {
        let client = RawClient::connect_to(self.bootstrap().parse()?)?;
        client.set_read_limit(SETTLE_LIMIT)?;
        Ok(client)
    }

    /// Creates a topic whose only replicas are on the leader.
    pub(super) fn create(&self, topic: &Topic) -> Result<()> {
        let on_leader = |index| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(vec![LEADER])
        };
        let wanted = CreatableTopic::default()
            .with_name(topic_name(&topic.name))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments((0..topic.partitions).map(on_leader).collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(TIMEOUT_MS);
        let mut client = self.connect()?;
        let response = client.call(5, &request)?;
        ensure!(response.topics[0].error_code == 0, "{response:?}");
        wire::await_leaders(&mut client, std::slice::from_ref(topic))?;
        if self.applications.is_some() {
            // The file of `setup` copies this config. Kafka caps it at the number of replicas.
            let resources = [Resource::Topic(&topic.name)];
            wire::set_config(
                self.brokers[0].port(),
                resources,
                "min.insync.replicas",
                "2",
            )?;
        }
        Ok(())
    }

    /// Adds a replica of each partition on the follower.
    pub(super) fn replicate(&self, topic: &Topic) -> Result<()> {
        let on_both = |index| {
            ReassignablePartition::default()
                .with_partition_index(index)
                .with_replicas(Some(vec![LEADER, FOLLOWER]))
        };
        let wanted = ReassignableTopic::default()
            .with_name(topic_name(&topic.name))
            .with_partitions((0..topic.partitions).map(on_both).collect());
        let request = AlterPartitionReassignmentsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(TIMEOUT_MS);
        let response = self.connect()?.call(0, &request)?;
        ensure!(response.error_code == 0, "{response:?}");
        Ok(())
    }

    /// Waits until the follower is in the ISR of every partition.
    pub(super) fn await_follower(&self, topic: &Topic) -> Result<()> {
        let address = self.bootstrap().parse()?;
        wait::until(SETTLE_LIMIT, "the follower is in sync", || {
            let all = partitions(address, &topic.name).map_err(|error| error.to_string())?;
            match all.iter().find(|it| !it.isr_nodes.contains(&FOLLOWER)) {
                Some(behind) => Err(format!("{behind:?}")),
                None => Ok(()),
            }
        });
        Ok(())
    }
}
