//! A Kafka with default socket buffers behind the link, which the harness reaches without delay.

use std::path::PathBuf;
use std::slice;

use anyhow::Result;
use tarn_tests::kafka::Kafka;
use tarn_tests::pki::{self, Authority, Keys, Store};
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tempfile::TempDir;

use super::MIRROR;
use crate::mirroring::fill::{self};
use crate::mirroring::wire::{self, Topic};
use crate::scenario::Ctx;
use crate::wan::Wan;

/// The listener on the loopback device of Kafka's namespace.
const LOCAL: &str = "LOCAL";

/// How a mirror connects.
#[derive(Clone, Copy)]
pub(super) enum Listener {
    Plain,
    Tls,
}

pub(super) struct Source {
    // The broker stops before its namespace and its directory are removed.
    pub(super) kafka: Kafka,
    pub(super) wan: Wan,
    memory: TempDir,
    local_port: u16,
    tls_client: Keys,
    topics: Vec<Topic>,
}

impl Source {
    pub(super) fn start(ctx: &Ctx) -> Result<Source> {
        ctx.progress("starting the source Kafka behind the link");
        let wan = Wan::open(0)?;
        wan.set_congestion_control("cubic")?;
        let memory = TempDir::with_prefix_in("tarn-bench-", "/dev/shm")?;
        let host = wan.inner_address().to_string();
        let tls_address = format!("{host}:{}", free_port());
        let authority = Authority::new("bench");
        let identity = authority.issue_for("broker", &[&host]);
        let settings = Settings::default()
            .listener(LOCAL, "PLAINTEXT")
            .set("listeners+", format!("SSL://{tls_address}"))
            .set("advertised.listeners+", format!("SSL://{tls_address}"))
            .set("listener.security.protocol.map+", "SSL:SSL")
            .with("", identity.keystore(Store::Inline))
            .set("log.dirs", memory.path().display())
            .set("log.segment.delete.delay.ms", 100);
        let mut tls_client = authority.truststore(Store::Inline);
        tls_client.extend(pki::keys(&[
            ("security.protocol", "SSL"),
            ("bootstrap.servers", &tls_address),
        ]));
        let pairs = settings.pairs();
        Ok(Source {
            kafka: Kafka::start_measured_in(wan.namespace(), wan.inner_address(), &pairs),
            wan,
            memory,
            local_port: settings.port(LOCAL),
            tls_client,
            topics: Vec::new(),
        })
    }

    /// Runs `work` on Kafka's side of the link, with the port of its loopback listener.
    pub(super) fn locally<T: Send>(&self, work: impl FnOnce(u16) -> Result<T> + Send) -> Result<T> {
        let port = self.local_port;
        self.wan.inside(move || work(port))
    }

    /// A topic of at least `bytes`, which is created on first use and shared by later rows.
    pub(super) fn filled(&mut self, name: &str, partitions: i32, bytes: u64) -> Result<Topic> {
        let topic = Topic::new(format!("{name}-{partitions}"), partitions);
        if !self.topics.contains(&topic) {
            self.locally(|port| {
                wire::create_topics(port, slice::from_ref(&topic), &[])?;
                fill::fill(port, &topic, bytes)
            })?;
            self.topics.push(topic.clone());
        }
        Ok(topic)
    }

    /// A new topic with one batch in each partition.
    pub(super) fn new_topic(&mut self, partitions: i32) -> Result<Topic> {
        self.filled(&format!("new{}", self.topics.len()), partitions, 1)
    }

    pub(super) fn connect(&self) -> Result<RawClient> {
        self.locally(RawClient::connect)
    }

    pub(super) fn ends(&self, topics: &[Topic]) -> Result<Vec<i64>> {
        wire::log_ends(&mut self.connect()?, topics)
    }

    pub(super) fn records(&self, topics: &[Topic]) -> Result<i64> {
        Ok(self.ends(topics)?.iter().sum())
    }

    pub(super) fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        self.memory.path().join(format!("{topic}-{partition}"))
    }

    /// A new Tarn with an empty mirror of this source.
    pub(super) fn start_mirror(&self, ctx: &Ctx, listener: Listener) -> Tarn {
        let configs = match listener {
            Listener::Plain => Vec::new(),
            Listener::Tls => pki::pairs(&self.tls_client),
        };
        let tarn = ctx.tarn(&[]);
        tarn.create_mirror(MIRROR, &self.kafka.bootstrap(), &configs);
        tarn
    }
}
