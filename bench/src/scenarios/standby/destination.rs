//! The destinations of the standby scenarios. Each follows one topic at a time.

use std::slice;

use anyhow::Result;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::{segments, wait};

use super::source::{DELETE_AT_ONCE, Source};
use crate::mirroring::commands;
use crate::mirroring::wire::{self, Topic};
use crate::mm2::{Mm2, Tuning};
use crate::scenario::{Ctx, DEFAULTS_THAT_TESTS_CHANGE};
use crate::scenarios::cluster::{SETTLE_LIMIT, SINGLE_NODE, pids};

/// Each has a replica on every broker.
pub(super) enum Destination {
    /// For one topic only, because its mirror reads the source as long as a node runs.
    Tarn(TarnCluster),
    MirrorMaker(Box<Mm2>),
}

impl Destination {
    pub(super) fn tarn(nodes: usize) -> Self {
        let own = if nodes == 1 { &SINGLE_NODE[..] } else { &[] };
        let settings = [DEFAULTS_THAT_TESTS_CHANGE, own].concat();
        Self::Tarn(TarnCluster::start_of(nodes, &settings))
    }

    pub(super) fn mirror_maker(ctx: &Ctx, brokers: usize, source: &Source) -> Result<Self> {
        let tuning = source
            .namespace()
            .map_or(Tuning::Default, |_| Tuning::Distant);
        let in_sync = brokers.min(2).to_string();
        let settings = [DELETE_AT_ONCE, ("min.insync.replicas", &in_sync)];
        let brokers = Kafka::start_measured_cluster(brokers, &settings);
        let mm2 = Mm2::start_before(ctx, &source.bootstrap(), brokers, tuning)?;
        Ok(Self::MirrorMaker(Box::new(mm2)))
    }

    pub(super) fn pids(&mut self) -> Vec<u32> {
        match self {
            Self::Tarn(cluster) => pids(cluster),
            Self::MirrorMaker(mm2) => mm2.pids(),
        }
    }

    /// The client ports of its brokers.
    pub(super) fn ports(&self) -> Vec<u16> {
        match self {
            Self::Tarn(cluster) => cluster.ids().map(|id| cluster.placement(id).port).collect(),
            Self::MirrorMaker(mm2) => mm2.brokers().iter().map(Kafka::port).collect(),
        }
    }

    pub(super) fn bootstrap(&self) -> String {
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

    pub(super) fn await_caught_up(&self, source: &Source, topic: &Topic) -> Result<()> {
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
        match self {
            Self::Tarn(cluster) => {
                compare(cluster, source, topic);
                cluster.check_healthy();
                cluster.ids().for_each(|id| cluster.node(id).kill());
            }
            Self::MirrorMaker(mm2) => mm2.stop()?,
        }
        Ok(())
    }

    /// Deletes the topic on both sides.
    pub(super) fn delete(&self, source: &Source, topic: &Topic) -> Result<()> {
        let name = topic.name.as_str();
        if let Self::MirrorMaker(mm2) = self {
            wire::delete_topic(&mut RawClient::connect(mm2.brokers()[0].port())?, name)?;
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
