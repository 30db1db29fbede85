//! What the broker scenarios share: a fresh broker of either side with its defaults.

use anyhow::Result;
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;

use crate::log_files;
use crate::mirroring::wire::{self, Topic};
use crate::process::Meter;
use crate::scenario::{Ctx, Side};

/// Bytes of a value in the loads of large batches.
pub(crate) const VALUE_BYTES: usize = 1_000;
/// Partitions of the topics that are written to.
pub(crate) const PARTITIONS: i32 = 8;

/// Makes Kafka sync before it acknowledges, as Tarn does by default.
pub(crate) const SYNCS_EVERY_APPEND: (&str, &str) = ("log.flush.interval.messages", "1");

/// A broker under test.
#[derive(Debug)]
pub(crate) struct Broker {
    system: System,
    bootstrap: String,
    pid: u32,
}

#[derive(Debug)]
enum System {
    Tarn(Tarn),
    Kafka(Kafka),
}

impl Broker {
    /// Starts a fresh one.
    pub(crate) fn start(ctx: &Ctx, side: Side, settings: &[(&str, &str)]) -> Self {
        let (system, bootstrap, pid) = match side {
            Side::Tarn => {
                let mut tarn = ctx.tarn(settings);
                let (bootstrap, pid) = (tarn.bootstrap(), tarn.process().id());
                (System::Tarn(tarn), bootstrap, pid)
            }
            Side::Kafka | Side::Mm2 => {
                let kafka = ctx.kafka(settings);
                let (bootstrap, pid) = (kafka.bootstrap(), kafka.process().id());
                (System::Kafka(kafka), bootstrap, pid)
            }
        };
        Self {
            system,
            bootstrap,
            pid,
        }
    }

    pub(crate) fn create_topic(&self, name: &str, partitions: i32) -> Result<()> {
        let port = match &self.system {
            System::Tarn(tarn) => tarn.port(),
            System::Kafka(kafka) => kafka.port(),
        };
        wire::create_topics(port, &[Topic::new(name, partitions)], &[])
    }

    /// Where it listens.
    pub(crate) fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    pub(crate) fn is_kafka(&self) -> bool {
        matches!(self.system, System::Kafka(_))
    }

    /// Its process.
    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    pub(crate) fn meter(&self) -> Meter {
        Meter::start(&[self.pid])
    }

    /// Reads a topic of [`PARTITIONS`] partitions into the page cache.
    pub(crate) fn preload(&self, topic: &str) -> Result<()> {
        let dir = |partition| match &self.system {
            System::Tarn(tarn) => tarn.partition_dir(topic, partition),
            System::Kafka(kafka) => kafka.partition_dir(topic, partition),
        };
        (0..PARTITIONS).try_for_each(|partition| log_files::preload(&dir(partition), u64::MAX))
    }

    /// `full` of a warm-up for a Kafka, `brief` for Tarn.
    pub(crate) fn warm_up<T>(&self, full: T, brief: T) -> T {
        if self.is_kafka() { full } else { brief }
    }

    /// Runs the measured part `phase`; a profile of Tarn is taken of it when profiles are wanted.
    pub(crate) fn profiled<T>(
        &self,
        ctx: &Ctx,
        name: &str,
        phase: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        ctx.profiled((!self.is_kafka()).then_some(self.pid), name, phase)
    }
}
