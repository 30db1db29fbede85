//! The processes of a run: a Kafka cluster and a JVM for all seeds, and a Tarn cluster for each.

use std::net::SocketAddr;

use serde_json::json;
use tarn_tests::driver::Driver;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka_cluster::{BROKERS, KafkaHosts};
use tarn_tests::link::{Condition, Link};
use tarn_tests::network::Network;
use tarn_tests::not_run;
use tarn_tests::ports::free_port;

use super::audit::Auditor;
use super::claims::Claims;
use super::cluster::Cluster;
use super::distance;
use super::names::Names;
use super::plan::{Plan, Side};
use super::standby::{Standby, common_settings};
use super::workload::Workload;
use crate::fixture::unique;

/// What the seeds share.
pub(super) struct Primary {
    driver: Driver,
    /// Tarn and its commands reach Kafka only through these links, one for each broker.
    links: [Link; 3],
    hosts: KafkaHosts,
}

pub(super) struct Scene<'a> {
    pub(super) plan: &'a Plan,
    pub(super) names: Names,
    pub(super) kafka: Cluster<'a>,
    pub(super) tarn: Cluster<'a>,
    pub(super) standby: Standby,
    pub(super) workload: Workload,
    pub(super) auditor: Auditor,
    pub(super) claims: Claims,
    primary: &'a Primary,
}

impl Primary {
    pub(super) fn start() -> Option<Primary> {
        let note = |error| not_run::note(&format!("device: no network namespaces here: {error:#}"));
        let network = Network::make(6).map_err(note).ok()?;
        let driver = Driver::start(&format!("streams-{KAFKA_CURRENT}"), "RoundTrip");
        let address = |host| SocketAddr::from((network.address(host), free_port()));
        let ends = BROKERS.map(|id| (address(0), address(id)));
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,MIRROR:PLAINTEXT";
        let settings = ends.map(|(front, broker)| {
            common_settings()
                .set("listeners+", format!("MIRROR://{broker}"))
                .set("advertised.listeners+", format!("MIRROR://{front}"))
                .set("listener.security.protocol.map", protocols)
                .set("replica.fetch.backoff.ms", 100)
                .set("replica.fetch.wait.max.ms", 200)
                .set("producer.id.expiration.check.interval.ms", 500)
                // The verification of a write expires with the producers, in some plans after one
                // second. Kafka then rejects a write whose coordinator has responded slowly.
                .set("transaction.partition.verification.enable", false)
                .set("metadata.max.idle.interval.ms", 5_000)
                .set("log.segment.delete.delay.ms", 1_000)
        });
        Some(Primary {
            driver,
            links: ends.map(|(front, broker)| Link::between(front, broker)),
            hosts: KafkaHosts::start_in(network, &settings),
        })
    }

    fn set_links(&self, condition: Condition) {
        for link in &self.links {
            link.set(condition);
        }
    }

    fn cluster(&self, label: &'static str, brokers: [SocketAddr; 3], prefix: &str) -> Cluster<'_> {
        Cluster {
            label,
            brokers,
            names: Names {
                prefix: prefix.to_owned(),
            },
            driver: &self.driver,
        }
    }
}

impl<'a> Scene<'a> {
    pub(super) fn start(primary: &'a Primary, plan: &'a Plan) -> Scene<'a> {
        primary.hosts.heal();
        let brokers = BROKERS.map(|id| primary.hosts.address(id));
        let earlier_seeds = primary.cluster("Kafka", brokers, "trip-");
        earlier_seeds.delete_topics(&earlier_seeds.topics());
        primary.set_links(Condition::Up(distance::delay()));
        let prefix = unique("trip") + "-";
        let kafka = primary.cluster("Kafka", brokers, &prefix);
        kafka.set_defaults(&plan.setup.kafka);
        let workload = Workload::start(&kafka, &plan.setup);
        let source = primary.links.each_ref().map(Link::bootstrap).join(",");
        let mut standby =
            Standby::start(&plan.setup, &kafka.names, &primary.hosts.network, &source);
        let nodes = BROKERS.map(|id| standby.nodes.node(id).address());
        Scene {
            plan,
            names: kafka.names.clone(),
            tarn: primary.cluster("Tarn", nodes, &prefix),
            kafka,
            standby,
            workload,
            auditor: Auditor::default(),
            claims: Claims::default(),
            primary,
        }
    }

    /// To Tarn, this looks like the death of Kafka.
    pub(super) fn isolate_kafka(&self) {
        self.primary.set_links(Condition::Closed);
    }

    pub(super) fn isolate_kafka_except(&self, broker: i32) {
        for (id, link) in BROKERS.into_iter().zip(&self.primary.links) {
            if id != broker {
                link.set(Condition::Closed);
            }
        }
    }

    pub(super) fn network(&self) -> &Network {
        &self.primary.hosts.network
    }

    pub(super) fn cluster(&self, side: Side) -> &Cluster<'a> {
        match side {
            Side::Kafka => &self.kafka,
            Side::Tarn => &self.tarn,
        }
    }

    pub(super) fn reconnect_kafka(&self) {
        self.primary.set_links(Condition::Up(distance::delay()));
    }
}

impl Drop for Scene<'_> {
    fn drop(&mut self) {
        // The admin client would keep reconnecting.
        self.tarn.try_call("forget", json!({})).ok();
    }
}
