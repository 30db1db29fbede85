//! C1 to C4: transactions, rebalances, share consumption and the coordinators' memory, with stock
//! Java clients and default settings. The loads are in `bench/java/Coordination.java`.

use anyhow::{Context, Result};

use super::broker::{Broker, PARTITIONS, VALUE_BYTES};
use super::stock_clients::{produce, tool};
use crate::goals::measure;
use crate::process::Usage;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const LOADS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/java/Coordination.java");
const SHARED_RECORDS: u64 = 500_000;
/// The default of both brokers, which the test harness changes.
const SETTINGS: [(&str, &str); 1] = [("group.initial.rebalance.delay.ms", "3000")];

/// The scenario.
#[derive(Debug)]
pub struct Coordination;

impl Scenario for Coordination {
    fn name(&self) -> &'static str {
        "coordination"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["C1", "C2", "C3", "C4"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        "One node, Java clients 4.3.1, defaults on all sides, so Tarn syncs before it acknowledges \
         and Kafka does not. In this order on one broker: resident memory after the admin client \
         has created 10,000 groups with one offset and no members, and 100,000 transactional ids; \
         transactions of ten 100-byte records in two partitions, from 16 producers and from one, \
         for 5 s after 5 s of warm-up, where the commit includes flushing the records; the time \
         from 100 consumers subscribing at once until each has 2 of 200 partitions; broker CPU \
         while a share group of four reads 500,000 records of 1,000 bytes from 8 partitions, \
         after another group has read them as a warm-up."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        2 * ctx.scaled(SHARED_RECORDS, 1_000) * VALUE_BYTES as u64
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Coordination))
    }
}

impl Rounds for Coordination {
    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let broker = Broker::start_with(ctx, side, &[], &SETTINGS)?;
        broker.cluster.create_topic("ledger", PARTITIONS, &[])?;
        let (groups, ids) = (ctx.scaled(10_000, 10), ctx.scaled(100_000, 10));
        let [] = load(ctx, &broker, &format!("populate ledger {groups} {ids}"))?;
        let mebibytes = Usage::of(&[broker.pid()]).rss_bytes as f64 / f64::from(1 << 20);
        let mut samples = vec![Sample::new("C4", "", measure::MIB, mebibytes)];

        for (case, producers) in [("16 producers", 16), ("1 producer", 1)] {
            let command = format!(
                "transactions ledger {producers} {}",
                ctx.scaled(5_000, 2_000)
            );
            let [rate, p99] = load(ctx, &broker, &command)?;
            samples.push(Sample::new("C1", case, measure::TRANSACTIONS_PER_S, rate));
            samples.push(Sample::new("C1", case, measure::P99_MS, p99));
        }

        let members = ctx.scaled(100, 3);
        broker
            .cluster
            .create_topic("wide", 2 * members as i32, &[])?;
        for protocol in ["consumer", "classic"] {
            let [seconds] = load(
                ctx,
                &broker,
                &format!("rebalance wide {members} {protocol}"),
            )?;
            samples.push(Sample::new("C2", protocol, measure::SECONDS, seconds));
        }

        let records = ctx.scaled(SHARED_RECORDS, 1_000);
        broker.cluster.create_topic("queue", PARTITIONS, &[])?;
        produce(
            &["--bootstrap-server", broker.bootstrap()],
            "queue",
            records,
        )?;
        let [] = load(ctx, &broker, &format!("share queue {records} warm-up"))?;
        let meter = broker.meter();
        let [] = broker.profiled(ctx, "share", || {
            load(ctx, &broker, &format!("share queue {records} measured"))
        })?;
        let per_gb = meter.read().0 * 1e9 / (records * VALUE_BYTES as u64) as f64;
        samples.push(Sample::new("C3", "", measure::PROCESSOR_S_PER_GB, per_gb));
        Ok(samples)
    }
}

/// Runs one load and returns the figures that it prints.
fn load<const N: usize>(ctx: &Ctx, broker: &Broker, command: &str) -> Result<[f64; N]> {
    ctx.progress(command);
    let arguments = Vec::from_iter(command.split(' '));
    let output = tool(LOADS, &[broker.bootstrap()], &arguments)?;
    let figures: Option<Vec<f64>> = output.lines().map(|line| line.parse().ok()).collect();
    figures
        .and_then(|figures| figures.try_into().ok())
        .with_context(|| format!("{command} printed {output:?} instead of {N} figures"))
}
