//! C1 and C5: transactions and offset commits. The loads are in `bench/java/Coordination.java`.

use anyhow::Result;

use super::broker::{Broker, PARTITIONS, SYNCS_EVERY_APPEND};
use super::java_client::JavaClient;
use super::running::Running;
use crate::goals::measure;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

/// The length of a measurement, and of each step of its warm-up.
const PERIOD_MS: u64 = 4_000;
/// Each load with the steps of its warm-up: for cold JVMs, and for Tarn once the client is warm.
const WARM_STEPS: [(&str, u64, u64); 2] = [("transactions", 15, 2), ("commits", 4, 1)];

macro_rules! about {
    ($kafka:literal) => {
        concat!(
            $kafka,
            " One node, Java clients 4.3.1, otherwise defaults on all sides, so Tarn syncs before \
             it acknowledges. The brokers and the client's JVM run for all rounds. Warm-up: 60 s \
             of transactions and 16 s of commits from 16 clients; Tarn follows with the warm \
             client, for 8 s and 4 s. Each round: transactions of ten 100-byte records in two \
             partitions, where the commit includes flushing the records, for 4 s from 16 \
             producers and then from one; commitSync of one offset by consumers that each have \
             their own group and an assigned partition, likewise."
        )
    };
}

/// The scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coordination {
    /// Both brokers have their defaults.
    Defaults,
    /// Kafka syncs before it acknowledges too.
    BothSync,
}

impl Scenario for Coordination {
    fn name(&self) -> &'static str {
        match self {
            Self::Defaults => "coordination",
            Self::BothSync => "coordination-synced",
        }
    }

    fn goals(&self) -> &'static [&'static str] {
        &["C1", "C5"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Defaults => about!("Kafka does not sync."),
            Self::BothSync => about!("Kafka has log.flush.interval.messages=1."),
        }
    }

    fn disk_bytes(&self, _ctx: &Ctx) -> u64 {
        1_000_000_000
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Loads {
            variant: *self,
            client: JavaClient::start("Coordination.java")?,
            sides: Running::new(),
        }))
    }
}

struct Loads {
    variant: Coordination,
    /// Shared by both sides, so both get an equally warm client.
    client: JavaClient,
    sides: Running<Broker>,
}

impl Rounds for Loads {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        let syncs = self.variant == Coordination::BothSync && side == Side::Kafka;
        let broker = Broker::start(ctx, side, syncs.then_some(SYNCS_EVERY_APPEND).as_slice());
        let (client, to) = (&mut self.client, broker.bootstrap());
        broker.create_topic("ledger", PARTITIONS)?;
        let is_cold = broker.is_kafka() || self.sides.is_empty();
        for (load, cold, warm) in WARM_STEPS {
            let mut rates = Vec::new();
            for _ in 0..ctx.scaled(if is_cold { cold } else { warm }, 1) {
                let [rate, _] = period(ctx, client, to, load, 16)?;
                rates.push(format!("{rate:.0}"));
            }
            // These show whether the rate has leveled off.
            let (name, rates) = (side.title(), rates.join(", "));
            ctx.remark(format!("{load}/s in the warm-up of {name}: {rates}"));
        }
        self.sides.insert(side, vec![broker.pid()], broker);
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let client = &mut self.client;
        self.sides
            .round(ctx, side, |broker| run(ctx, client, broker))
    }
}

fn run(ctx: &Ctx, client: &mut JavaClient, broker: &Broker) -> Result<Vec<Sample>> {
    let to = broker.bootstrap();
    let mut samples = Vec::new();
    for (case, producers) in [("16 producers", 16), ("1 producer", 1)] {
        let [rate, p99] = period(ctx, client, to, "transactions", producers)?;
        samples.push(Sample::new("C1", case, measure::TRANSACTIONS_PER_S, rate));
        samples.push(Sample::new("C1", case, measure::P99_MS, p99));
    }
    for (case, consumers) in [("16 consumers", 16), ("1 consumer", 1)] {
        let [rate, p99] = period(ctx, client, to, "commits", consumers)?;
        samples.push(Sample::new("C5", case, measure::COMMITS_PER_S, rate));
        samples.push(Sample::new("C5", case, measure::P99_MS, p99));
    }
    Ok(samples)
}

/// Returns the operations per second and their p99 latency in ms.
fn period(
    ctx: &Ctx,
    client: &mut JavaClient,
    to: &str,
    load: &str,
    clients: u32,
) -> Result<[f64; 2]> {
    let millis = ctx.scaled(PERIOD_MS, 1_000);
    client.run(&format!("{load} ledger {clients} {millis} {to}"))
}
