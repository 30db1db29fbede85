//! The two ends of the link. Tarn runs inside the namespace, so that Kafka can be of any version.

use std::time::Duration;

use anyhow::Result;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::mirroring::commands;
use crate::mirroring::wire::{self, Topic};
use crate::scenario::{Ctx, DEFAULTS_THAT_TESTS_CHANGE};
use crate::wan::Wan;

const OLDEST_KAFKA: &str = "2.1.1";
const COPY_LIMIT: Duration = Duration::from_secs(600);

/// A Kafka that the harness reaches on loopback, and Tarn over the link.
pub(super) struct Source {
    pub(super) kafka: Kafka,
    /// Its address for Tarn.
    pub(super) distant: String,
}

impl Source {
    pub(super) fn current(ctx: &Ctx, wan: &Wan) -> Self {
        let (settings, distant) = wan.outer_listener();
        let kafka = ctx.kafka(&settings.pairs());
        Self { kafka, distant }
    }

    pub(super) fn oldest(wan: &Wan) -> Self {
        let (settings, distant) = wan.outer_listener();
        let kafka = Kafka::start_with(OLDEST_KAFKA, &settings.pairs());
        Self { kafka, distant }
    }

    pub(super) fn connect(&self) -> Result<RawClient> {
        RawClient::connect(self.kafka.port())
    }
}

/// A new Tarn behind the link.
pub(super) struct Site<'a> {
    pub(super) wan: &'a Wan,
    pub(super) tarn: Tarn,
}

impl<'a> Site<'a> {
    pub(super) fn start(wan: &'a Wan) -> Result<Self> {
        let tarn = wan.inside(|| Ok(Tarn::start_with(DEFAULTS_THAT_TESTS_CHANGE)))?;
        Ok(Self { wan, tarn })
    }

    /// Runs `tarn mirror LINE` beside Tarn.
    pub(super) fn run(&self, line: &str) -> Result<()> {
        let bootstrap = self.tarn.bootstrap();
        self.wan.inside(|| commands::run(&bootstrap, line))
    }

    /// Creates the mirror with its defaults.
    pub(super) fn create_mirror(&self, source: &Source) -> Result<()> {
        let (mirror, address) = (commands::MIRROR, &source.distant);
        self.run(&format!("create {mirror} --source {address}"))
    }

    pub(super) fn add(&self, topic: &str) -> Result<()> {
        self.run(&format!("add {} {topic} --no-wait", commands::MIRROR))
    }

    /// Waits until the log ends of `topic` add up to at least `records`.
    pub(super) fn await_records(&self, topic: &Topic, records: i64) -> Result<()> {
        let port = self.tarn.port();
        let mut client = self.wan.inside(|| RawClient::connect(port))?;
        wait::until(COPY_LIMIT, "the mirror catches up", || {
            let ends = wire::log_ends(&mut client, std::slice::from_ref(topic));
            match ends.map(|ends| ends.iter().sum::<i64>()) {
                Ok(copied) if copied >= records => Ok(()),
                copied => Err(format!("{copied:?} of {records} records")),
            }
        });
        Ok(())
    }

    pub(super) fn await_log(&mut self, text: &str) {
        wait::until(COPY_LIMIT, text, || {
            let is_logged = self.tarn.process().output().contains(text);
            is_logged.then_some(()).ok_or_else(|| "not logged".into())
        });
    }

    /// The bytes that have crossed the link towards this site or an earlier one.
    pub(super) fn received_bytes(&self) -> u64 {
        self.wan.traffic().inward_bytes
    }
}
