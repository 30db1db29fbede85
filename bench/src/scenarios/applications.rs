//! K5: many stock clients with little traffic each, as after a failover. The load is in
//! `bench/java/Applications.java`.

use anyhow::Result;

use super::broker::Broker;
use super::java_client::JavaClient;
use super::running::Running;
use crate::disk;
use crate::goals::measure;
use crate::process::jit_cpu_s;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const GOAL: &str = "K5";
const TOPICS: u32 = 25;
const PARTITIONS_PER_TOPIC: i32 = 12;
/// Records per second of all producers.
const RATE: u64 = 1_000;
/// Enough to fill both of Tarn's journal files, which are zeroed before their first use.
const WARM_UP_RATE: u64 = 2_000;
const WARM_UP_STEP_MS: u64 = 30_000;
/// Each step has new clients, as a round has. The first such change makes both JVMs compile again.
const KAFKA_WARM_UP_STEPS: u32 = 4;
const SETTLE_MS: u64 = 3_000;
/// Long enough to include a checkpoint of the journal.
const MEASURED_MS: u64 = 20_000;

/// The scenario.
#[derive(Debug)]
pub struct Applications;

impl Scenario for Applications {
    fn name(&self) -> &'static str {
        "applications"
    }

    fn goals(&self) -> &'static [&'static str] {
        &[GOAL]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        "One node with its defaults, so Tarn syncs before it acknowledges and Kafka does not. Each \
         of 25 topics has 12 partitions, a Java producer 4.3.1 and a group of two Java consumers, \
         with their defaults and in one JVM. The producers send 1,000 values of 1,000 bytes per \
         second in total, with random keys, for 20 s. The brokers run for all rounds, after a \
         warm-up at twice the rate: 120 s for Kafka and 30 s for Tarn. Latency lasts from the \
         scheduled send time to the consumer. Disk bytes are counted at the block device, between \
         two syncs of the file system."
    }

    fn disk_bytes(&self, _ctx: &Ctx) -> u64 {
        1_000_000_000
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        // Fails before any broker starts if the device's writes cannot be counted.
        disk::written_bytes()?;
        Ok(Box::new(Load {
            client: JavaClient::start("Applications.java")?,
            sides: Running::new(),
        }))
    }
}

struct Load {
    client: JavaClient,
    sides: Running<Broker>,
}

impl Rounds for Load {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        let broker = Broker::start(ctx, side, &[]);
        for index in 0..TOPICS {
            broker.create_topic(&format!("app-{index}"), PARTITIONS_PER_TOPIC)?;
        }
        ctx.progress("warm-up");
        for _ in 0..broker.warm_up(KAFKA_WARM_UP_STEPS, 1) {
            with_clients(&mut self.client, &broker, |client| {
                send(ctx, client, WARM_UP_RATE, WARM_UP_STEP_MS)
            })?;
        }
        self.sides.insert(side, vec![broker.pid()], broker);
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        self.sides.round(ctx, side, |broker| {
            with_clients(&mut self.client, broker, |client| {
                send(ctx, client, RATE, SETTLE_MS)?;
                broker.profiled(ctx, "applications", || measured(ctx, client, broker))
            })
        })
    }
}

fn with_clients<T>(
    client: &mut JavaClient,
    broker: &Broker,
    work: impl FnOnce(&mut JavaClient) -> Result<T>,
) -> Result<T> {
    let [] = client.run(&format!("open {} {TOPICS}", broker.bootstrap()))?;
    let result = work(client)?;
    let [] = client.run("close")?;
    Ok(result)
}

/// Returns the value bytes, and the p50 and p99 of the latency in ms.
fn send(ctx: &Ctx, client: &mut JavaClient, rate: u64, millis: u64) -> Result<[f64; 3]> {
    client.run(&format!("send {rate} {}", ctx.scaled(millis, 200)))
}

fn measured(ctx: &Ctx, client: &mut JavaClient, broker: &Broker) -> Result<Vec<Sample>> {
    let written_before = disk::written_bytes()?;
    let jit_before = jit_cpu_s(&[broker.pid()]);
    let meter = broker.meter();
    let [bytes, p50, p99] = send(ctx, client, RATE, MEASURED_MS)?;
    let (cpu_s, _) = meter.read();
    let jit_s = jit_cpu_s(&[broker.pid()]) - jit_before;
    let written = disk::written_bytes()? - written_before;
    let figures = [
        (measure::PROCESSOR_S_PER_GB, cpu_s * 1e9 / bytes),
        (measure::JIT_S_PER_GB, jit_s * 1e9 / bytes),
        (measure::DISK_BYTES_PER_BYTE, written as f64 / bytes),
        (measure::P50_MS, p50),
        (measure::P99_MS, p99),
    ];
    let sample = |(name, value)| Sample::new(GOAL, "", name, value);
    Ok(figures.map(sample).into())
}
