//! The real Kafka that all rounds of a mirror scenario copy from.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use tarn_tests::kafka::Kafka;
use tarn_tests::pki::Keys;
use tarn_tests::raw::RawClient;
use tempfile::TempDir;

use super::fill;
use super::wire::{self, Topic, partitions_of};
use crate::scenario::Ctx;
use crate::{log_files, machine};

/// After this time no further partitions are made for a goal that wants thousands.
const CREATE_LIMIT: Duration = Duration::from_secs(90);
const TOPICS_AT_ONCE: usize = 10;

/// A source with its topics.
#[derive(Debug)]
pub struct Source {
    kafka: Kafka,
    client: Keys,
    /// Its log directory, if that is in memory. Dropped after the broker.
    memory: Option<TempDir>,
}

impl Source {
    /// Starts it empty, with Kafka's defaults; nothing expires while the rounds last.
    #[must_use]
    pub fn start(ctx: &Ctx) -> Self {
        Self::start_with(ctx, &[], Keys::new())
    }

    /// With more settings, and with keys for the clients that copy from it.
    #[must_use]
    pub fn start_with(ctx: &Ctx, settings: &[(&str, &str)], client: Keys) -> Self {
        ctx.progress("starting the source Kafka");
        let kafka = ctx.kafka(&[&[("log.retention.ms", "-1")], settings].concat());
        Self {
            kafka,
            client,
            memory: None,
        }
    }

    /// As [`Self::start`], with the log in memory, so that it does not use the destination's disk.
    ///
    /// # Errors
    /// There is no `/dev/shm`.
    pub fn start_in_memory(ctx: &Ctx) -> Result<Self> {
        let memory = TempDir::with_prefix_in("tarn-bench-", "/dev/shm")?;
        let path = memory.path().display().to_string();
        let mut source = Self::start_with(ctx, &[("log.dirs", &path)], Keys::new());
        source.memory = Some(memory);
        Ok(source)
    }

    /// The directory of a partition.
    #[must_use]
    pub fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        match &self.memory {
            Some(memory) => memory.path().join(format!("{topic}-{partition}")),
            None => self.kafka.partition_dir(topic, partition),
        }
    }

    /// What a mirror sets beside the address, or in its place.
    #[must_use]
    pub fn client_keys(&self) -> &Keys {
        &self.client
    }

    /// The node.
    #[must_use]
    pub fn kafka(&self) -> &Kafka {
        &self.kafka
    }

    /// Its address.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.kafka.bootstrap()
    }

    /// Creates topics that keep all they get, here and at the destination that copies their
    /// configuration.
    ///
    /// # Errors
    /// The broker refuses.
    pub fn create(&self, topics: &[Topic]) -> Result<()> {
        wire::create_topics(self.kafka.port(), topics, &[("retention.ms", "-1")])
    }

    /// Creates `topics` with thousands of partitions, as many as the source holds within its
    /// descriptors and a limit of time, beside `open` partitions that it has. Gives those; remarks
    /// it when they are not all.
    ///
    /// # Errors
    /// Not even the first of them can be had.
    pub fn create_many(&self, ctx: &Ctx, topics: Vec<Topic>, open: i32) -> Result<Vec<Topic>> {
        ctx.progress("creating the partitions at the source");
        let started = Instant::now();
        let most = machine::java_partitions_max();
        let mut held: Vec<Topic> = Vec::new();
        for step in topics.chunks(TOPICS_AT_ONCE) {
            let partitions = open + partitions_of(&held) + partitions_of(step);
            let done = if u64::try_from(partitions)? > most {
                Err(anyhow!("its descriptors are enough for {most} partitions"))
            } else if started.elapsed() > CREATE_LIMIT {
                Err(anyhow!("the time of {CREATE_LIMIT:?} was over"))
            } else {
                self.create(step)
            };
            if let Err(error) = done {
                ensure!(
                    !held.is_empty(),
                    "the source holds no partitions: {error:#}"
                );
                ctx.remark(format!(
                    "the source held {} of the {} partitions that were wanted: {error:#}",
                    partitions_of(&held),
                    partitions_of(&topics)
                ));
                break;
            }
            held.extend_from_slice(step);
        }
        Ok(held)
    }

    /// Creates a topic and fills it; gives the gigabytes (10⁹ bytes of raw values) that it holds.
    ///
    /// # Errors
    /// The broker refuses.
    pub fn filled(&self, ctx: &Ctx, topic: &Topic, bytes: u64) -> Result<f64> {
        ctx.progress(format!(
            "filling {} with {} MB in {} partitions",
            topic.name,
            bytes / 1_000_000,
            topic.partitions
        ));
        self.create(std::slice::from_ref(topic))?;
        let bytes = fill::fill(self.kafka.port(), topic, bytes)?;
        Ok(bytes as f64 / 1e9)
    }

    /// Reads the last `tail` bytes of each segment of `topic` into the page cache.
    ///
    /// # Errors
    /// A segment cannot be read.
    pub fn preload(&self, topic: &Topic, tail: u64) -> Result<()> {
        let mut dirs = (0..topic.partitions).map(|p| self.partition_dir(&topic.name, p));
        dirs.try_for_each(|dir| log_files::preload(&dir, tail))
    }

    /// Log ends of all partitions of `topics`.
    ///
    /// # Errors
    /// The broker does not answer.
    pub fn ends(&self, topics: &[Topic]) -> Result<Vec<i64>> {
        wire::log_ends(&mut RawClient::connect(self.kafka.port())?, topics)
    }
}
