//! The processes of a run: one Kafka and one JVM for all seeds, and a Tarn for each.

use std::time::Duration;

use serde_json::json;
use tarn_tests::driver::Driver;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;

use super::audit::Auditor;
use super::claims::Claims;
use super::cluster::Cluster;
use super::names::Names;
use super::plan::Plan;
use super::standby::{Standby, common_settings};
use super::workload::Workload;
use crate::fixture::unique;

/// What the seeds share.
pub(super) struct Primary {
    driver: Driver,
    /// Tarn and its commands reach Kafka only through this link.
    link: Link,
    kafka: Kafka,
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
    link: &'a Link,
}

impl Primary {
    pub(super) fn start() -> Primary {
        let main = concat!(env!("CARGO_MANIFEST_DIR"), "/java/RoundTrip.java");
        let driver = Driver::start(&format!("streams-{KAFKA_CURRENT}"), main);
        let (port, front) = (free_port(), free_port());
        let settings = common_settings()
            .listener_at("MIRROR", "PLAINTEXT", port, front)
            .set("producer.id.expiration.check.interval.ms", 500)
            .set("log.segment.delete.delay.ms", 1_000);
        Primary {
            driver,
            link: Link::start(front, port),
            kafka: Kafka::start_with(KAFKA_CURRENT, &settings.pairs()),
        }
    }

    fn cluster(&self, label: &'static str, port: u16, prefix: &str) -> Cluster<'_> {
        Cluster {
            label,
            port,
            names: Names {
                prefix: prefix.to_owned(),
            },
            driver: &self.driver,
        }
    }
}

impl<'a> Scene<'a> {
    pub(super) fn start(primary: &'a Primary, plan: &'a Plan) -> Scene<'a> {
        let earlier_seeds = primary.cluster("Kafka", primary.kafka.port(), "trip-");
        earlier_seeds.delete_topics(&earlier_seeds.topics());
        primary.link.set(Condition::Up(Duration::ZERO));
        let prefix = unique("trip") + "-";
        let kafka = primary.cluster("Kafka", primary.kafka.port(), &prefix);
        kafka.set_defaults(&plan.setup.kafka);
        let workload = Workload::start(&kafka, &plan.setup);
        let standby = Standby::start(&plan.setup, &kafka.names, &primary.link.bootstrap());
        Scene {
            plan,
            names: kafka.names.clone(),
            tarn: primary.cluster("Tarn", standby.node.port(), &prefix),
            kafka,
            standby,
            workload,
            auditor: Auditor::default(),
            claims: Claims::default(),
            link: &primary.link,
        }
    }

    /// To Tarn, this looks like the death of Kafka.
    pub(super) fn isolate_kafka(&self) {
        self.link.set(Condition::Closed);
    }

    pub(super) fn reconnect_kafka(&self) {
        self.link.set(Condition::Up(Duration::ZERO));
    }
}

impl Drop for Scene<'_> {
    fn drop(&mut self) {
        // The admin client would keep reconnecting.
        self.tarn.try_call("forget", json!({})).ok();
    }
}
