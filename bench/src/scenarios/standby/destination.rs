//! The destinations of the standby scenarios. Each follows one topic at a time.

use std::slice;

use anyhow::Result;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::raw::RawClient;
use tarn_tests::{segments, wait};

use super::Variant;
use super::source::{DELETE_AT_ONCE, Source};
use crate::mirroring::commands;
use crate::mirroring::wire::{self, Topic};
use crate::mm2::{Mm2, Tuning};
use crate::scenario::{Ctx, DEFAULTS_THAT_TESTS_CHANGE, Side};
use crate::scenarios::cluster::{NODES, SETTLE_LIMIT, pids};

const MIRROR: &str = "standby";
/// The defaults of a single node, which the test harness changes for clusters.
const SINGLE_NODE: [(&str, &str); 3] = [
    ("default.replication.factor", "1"),
    ("min.insync.replicas", "1"),
    ("offsets.topic.replication.factor", "1"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    OneNode,
    ThreeReplicas,
    /// Three replicas with the file of `tarn mirror setup`.
    SetUp,
    MirrorMaker,
}

impl Kind {
    pub(super) fn of(variant: Variant, side: Side) -> &'static [Self] {
        match (side, variant) {
            (Side::Mm2 | Side::Kafka, _) => &[Self::MirrorMaker],
            (_, Variant::Production) => &[Self::SetUp],
            (_, Variant::Loopback) => &[Self::OneNode, Self::ThreeReplicas],
            (_, Variant::Wan) => &[Self::OneNode],
        }
    }

    /// The goals that compare its figures. Each goal has at most one other side.
    pub(super) fn goals(self, variant: Variant, side: Side) -> &'static [&'static str] {
        match (self, side) {
            (Self::OneNode, Side::Previous) => &["S4"],
            (Self::OneNode, _) => &["S1", "S4"],
            (Self::ThreeReplicas, Side::Previous) => &["S5"],
            (Self::ThreeReplicas, _) => &["S3", "S5"],
            (Self::SetUp, _) => &["H1"],
            (Self::MirrorMaker, _) if variant == Variant::Production => &["H1"],
            (Self::MirrorMaker, _) => &["S1"],
        }
    }
}

pub(super) enum Destination {
    /// With a replica on every node.
    Tarn(TarnCluster),
    /// The same for one topic only. Its mirror would read the source as long as a node runs.
    SetUp(TarnCluster),
    MirrorMaker(Box<Mm2>),
}

impl Destination {
    pub(super) fn start(ctx: &Ctx, kind: Kind, source: &Source) -> Result<Self> {
        let tarn = |nodes, settings: &[(&str, &str)]| {
            let settings = [DEFAULTS_THAT_TESTS_CHANGE, settings].concat();
            let mut cluster = TarnCluster::start_of(nodes, &settings);
            cluster
                .node(1)
                .create_mirror(MIRROR, &source.bootstrap(), &[]);
            Self::Tarn(cluster)
        };
        Ok(match kind {
            Kind::OneNode => tarn(1, &SINGLE_NODE),
            Kind::ThreeReplicas => tarn(NODES, &[]),
            Kind::SetUp => Self::SetUp(TarnCluster::start(DEFAULTS_THAT_TESTS_CHANGE)),
            Kind::MirrorMaker => {
                let tuning = source
                    .namespace()
                    .map_or(Tuning::Default, |_| Tuning::Distant);
                let kafka = ctx.kafka(&[DELETE_AT_ONCE]);
                let mm2 = Mm2::start_before(ctx, &source.bootstrap(), kafka, tuning)?;
                Self::MirrorMaker(Box::new(mm2))
            }
        })
    }

    pub(super) fn replicas(&self) -> u64 {
        match self {
            Self::Tarn(cluster) | Self::SetUp(cluster) => cluster.ids().count() as u64,
            Self::MirrorMaker(_) => 1,
        }
    }

    pub(super) fn pids(&mut self) -> Vec<u32> {
        match self {
            Self::Tarn(cluster) | Self::SetUp(cluster) => pids(cluster),
            Self::MirrorMaker(mm2) => mm2.pids().to_vec(),
        }
    }

    /// The client ports of its brokers.
    fn ports(&mut self) -> Vec<u16> {
        match self {
            Self::Tarn(cluster) | Self::SetUp(cluster) => {
                cluster.ids().map(|id| cluster.node(id).port()).collect()
            }
            Self::MirrorMaker(mm2) => vec![mm2.kafka().port()],
        }
    }

    pub(super) fn bootstrap(&mut self) -> String {
        format!("127.0.0.1:{}", self.ports()[0])
    }

    /// Starts to copy the topic, and waits until it has caught up.
    pub(super) fn follow(
        &mut self,
        ctx: &Ctx,
        source: &Source,
        topic: &Topic,
        linger_ms: Option<u32>,
    ) -> Result<()> {
        match self {
            Self::Tarn(cluster) => {
                cluster.node(1).add_topics(MIRROR, &topic.name);
                cluster.await_in_sync(&topic.name);
            }
            Self::SetUp(cluster) => {
                let bootstrap = cluster.bootstrap();
                let linger = linger_ms.map(|millis| format!("mirror.fetch.linger.ms={millis}"));
                let linger = linger.unwrap_or_default();
                let configs = commands::set_up(&bootstrap, &source.bootstrap(), &linger)?;
                ctx.remark(format!("setup wrote {configs}"));
                cluster.await_in_sync(&topic.name);
                commands::await_point(&bootstrap)?;
            }
            Self::MirrorMaker(mm2) => {
                let topics = [&[topic.name.as_str()][..], source.other_topics()].concat();
                mm2.add(&topics.join(","))?;
            }
        }
        self.await_caught_up(source, topic)
    }

    pub(super) fn await_caught_up(&mut self, source: &Source, topic: &Topic) -> Result<()> {
        let records = |mut client: RawClient| -> Result<i64> {
            Ok(wire::log_ends(&mut client, slice::from_ref(topic))?
                .iter()
                .sum())
        };
        let (expected, ports) = (records(source.connect()?)?, self.ports());
        wait::until(SETTLE_LIMIT, "the destination has caught up", || {
            // Each broker reports the partitions that it leads.
            let led = ports.iter().map(|port| records(RawClient::connect(*port)?));
            match led.sum::<Result<i64>>() {
                Ok(copied) if copied == expected => Ok(()),
                copied => Err(format!("{copied:?} of {expected} records")),
            }
        });
        Ok(())
    }

    /// Checks the copy and stops copying.
    pub(super) fn detach(&mut self, source: &Source, topic: &Topic) -> Result<()> {
        self.await_caught_up(source, topic)?;
        let name = topic.name.as_str();
        match self {
            Self::Tarn(cluster) => {
                compare(cluster, source, topic);
                cluster.mirrors_ok(&["--remove", "--mirror", MIRROR, "--topic", name, "--wait"]);
                cluster.check_healthy();
            }
            Self::SetUp(cluster) => {
                compare(cluster, source, topic);
                cluster.check_healthy();
                cluster.ids().for_each(|id| cluster.node(id).kill());
            }
            Self::MirrorMaker(mm2) => mm2.stop()?,
        }
        Ok(())
    }

    /// Deletes the topic on both sides.
    pub(super) fn delete(&mut self, source: &Source, topic: &Topic) -> Result<()> {
        let name = topic.name.as_str();
        let is_running = !matches!(self, Self::SetUp(_));
        if let Some(port) = self.ports().first().filter(|_| is_running) {
            wire::delete_topic(&mut RawClient::connect(*port)?, name)?;
        }
        wire::delete_topic(&mut source.connect()?, name)
    }
}

fn compare(cluster: &TarnCluster, source: &Source, topic: &Topic) {
    let name = topic.name.as_str();
    cluster.assert_same_bytes(name, topic.partitions);
    for partition in 0..topic.partitions {
        let copy = cluster.partition_dir(1, name, partition);
        let original = source.partition_dir(name, partition);
        // The last batches reach their segment a moment after the journal.
        let what = format!("{name}-{partition} equals the source");
        wait::until(SETTLE_LIMIT, &what, || {
            segments::same(&original, &copy).map_err(|error| format!("{error:#}"))
        });
    }
}
