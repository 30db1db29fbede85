//! The source of the standby scenarios: one Kafka broker that keeps its log in memory. On
//! loopback it also has applications with groups and transactions.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tempfile::TempDir;

use super::Variant;
use crate::mirroring::wire::{self, Topic, topic_name};
use crate::scenario::Ctx;
use crate::scenarios::cluster::SETTLE_LIMIT;
use crate::scenarios::java_client::JavaClient;
use crate::wan::{Shape, Wan};

const TIMEOUT_MS: i32 = 60_000;
const APPLICATION_TOPICS: [&str; 2] = ["input", "output"];
const APPLICATION_PARTITIONS: i32 = 10;
/// The files of one row's topic must not be deleted during a later row.
pub(super) const DELETE_AT_ONCE: (&str, &str) = ("log.segment.delete.delay.ms", "100");

pub(super) struct Source {
    applications: Option<JavaClient>,
    // The broker ends before its namespace and its directory.
    kafka: Kafka,
    wan: Option<Wan>,
    memory: TempDir,
}

impl Source {
    pub(super) fn start(ctx: &Ctx, variant: Variant) -> Result<Self> {
        ctx.progress("starting the source Kafka");
        let memory = TempDir::with_prefix_in("tarn-bench-", "/dev/shm")?;
        let data = memory.path().join("data").display().to_string();
        let mut settings = vec![("log.dirs", data.as_str()), DELETE_AT_ONCE];
        let (kafka, wan) = match variant {
            Variant::OneReplica | Variant::ThreeReplicas => (ctx.kafka(&settings), None),
            Variant::Wan => {
                let wan = Wan::open(0)?;
                settings.push(("socket.send.buffer.bytes", "-1"));
                let kafka =
                    Kafka::start_measured_in(wan.namespace(), wan.inner_address(), &settings);
                (kafka, Some(wan))
            }
        };
        let mut source = Self {
            applications: None,
            kafka,
            wan,
            memory,
        };
        let config = format!("bootstrap.servers={}\n", source.bootstrap());
        fs::write(source.client_config(), config)?;
        if variant != Variant::Wan {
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

    /// Has no effect on a source without a link.
    pub(super) fn set_round_trip(&self, round_trip: Option<Duration>) {
        if let Some((wan, round_trip)) = self.wan.as_ref().zip(round_trip) {
            wan.set_shape(Shape {
                one_way: round_trip / 2,
                ..Shape::CLEAR
            });
        }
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

    pub(super) fn pid(&self) -> u32 {
        self.kafka.process().id()
    }

    pub(super) fn bootstrap(&self) -> String {
        self.kafka.bootstrap()
    }

    /// The path of the producer's properties file.
    pub(super) fn client_config(&self) -> String {
        format!("{}/client.properties", self.memory.path().display())
    }

    pub(super) fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        self.memory.path().join(format!("data/{topic}-{partition}"))
    }

    pub(super) fn connect(&self) -> Result<RawClient> {
        let client = RawClient::connect_to(self.bootstrap().parse()?)?;
        client.set_read_limit(SETTLE_LIMIT)?;
        Ok(client)
    }

    pub(super) fn create(&self, topic: &Topic) -> Result<()> {
        let wanted = CreatableTopic::default()
            .with_name(topic_name(&topic.name))
            .with_num_partitions(topic.partitions)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(TIMEOUT_MS);
        let mut client = self.connect()?;
        let response = client.call(5, &request)?;
        ensure!(response.topics[0].error_code == 0, "{response:?}");
        wire::await_leaders(&mut client, std::slice::from_ref(topic))?;
        if self.applications.is_some() {
            // A mirror copies this config. Kafka caps it at the number of replicas.
            wire::set_config(self.kafka.port(), &topic.name, "min.insync.replicas", "2")?;
        }
        Ok(())
    }
}
