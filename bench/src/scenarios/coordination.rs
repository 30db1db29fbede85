//! C1 to C5: transactions, rebalances, share consumption, the coordinators' memory and offset
//! commits, with default settings. The loads are in `bench/java/Coordination.java`.

mod populate;

use anyhow::Result;

use self::populate::populate;
use super::broker::{Broker, PARTITIONS, VALUE_BYTES};
use super::java_client::JavaClient;
use super::stock_clients::produce;
use crate::goals::measure;
use crate::process::Usage;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const SHARED_RECORDS: u64 = 500_000;
/// The length of a measurement, and of each step of its warm-up.
const PERIOD_MS: u64 = 4_000;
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
        &["C1", "C2", "C3", "C4", "C5"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        "One node, Java clients 4.3.1, defaults on all sides, so Tarn syncs before it acknowledges \
         and Kafka does not. In this order on one broker: resident memory after the harness has \
         created 10,000 groups with one offset and no members, and 100,000 transactional ids; \
         transactions of ten 100-byte records in two partitions, where the commit includes \
         flushing the records, for 4 s from 16 producers and then from one, after 40 s of warm-up \
         with 16 (Tarn: 16 s); commitSync of one offset by consumers that each have their own \
         group and an assigned partition, likewise, after 12 s of warm-up (Tarn: 4 s); the time \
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
        let mut client = JavaClient::start("Coordination.java", broker.bootstrap())?;
        broker.cluster.create_topic("ledger", PARTITIONS, &[])?;
        let (groups, ids) = (ctx.scaled(10_000, 10), ctx.scaled(100_000, 10));
        ctx.progress(format!("{groups} groups and {ids} transactional ids"));
        populate(broker.bootstrap(), "ledger", groups, ids)?;
        let mebibytes = Usage::of(&[broker.pid()]).rss_bytes as f64 / f64::from(1 << 20);
        let mut samples = vec![Sample::new("C4", "", measure::MIB, mebibytes)];

        warm_up(ctx, &mut client, "transactions", broker.warm_up(10, 4))?;
        for (case, producers) in [("16 producers", 16), ("1 producer", 1)] {
            let [rate, p99] = period(ctx, &mut client, "transactions", producers)?;
            samples.push(Sample::new("C1", case, measure::TRANSACTIONS_PER_S, rate));
            samples.push(Sample::new("C1", case, measure::P99_MS, p99));
        }

        warm_up(ctx, &mut client, "commits", broker.warm_up(3, 1))?;
        for (case, consumers) in [("16 consumers", 16), ("1 consumer", 1)] {
            let [rate, p99] = period(ctx, &mut client, "commits", consumers)?;
            samples.push(Sample::new("C5", case, measure::COMMITS_PER_S, rate));
            samples.push(Sample::new("C5", case, measure::P99_MS, p99));
        }

        ctx.progress("rebalances");
        let members = ctx.scaled(100, 3);
        broker
            .cluster
            .create_topic("wide", 2 * members as i32, &[])?;
        for protocol in ["consumer", "classic"] {
            let [seconds] = client.run(&format!("rebalance wide {members} {protocol}"))?;
            samples.push(Sample::new("C2", protocol, measure::SECONDS, seconds));
        }

        ctx.progress("share consumption");
        let records = ctx.scaled(SHARED_RECORDS, 1_000);
        broker.cluster.create_topic("queue", PARTITIONS, &[])?;
        produce(
            &["--bootstrap-server", broker.bootstrap()],
            "queue",
            records,
        )?;
        let [] = client.run(&format!("share queue {records} warm-up"))?;
        let meter = broker.meter();
        let [] = broker.profiled(ctx, "share", || {
            client.run(&format!("share queue {records} measured"))
        })?;
        let per_gb = meter.read().0 * 1e9 / (records * VALUE_BYTES as u64) as f64;
        samples.push(Sample::new("C3", "", measure::PROCESSOR_S_PER_GB, per_gb));
        Ok(samples)
    }

    fn needs_warm_cache(&self) -> bool {
        false
    }
}

/// Stores the rate of each step with the round, which shows whether it has leveled off.
fn warm_up(ctx: &Ctx, client: &mut JavaClient, load: &str, steps: u64) -> Result<()> {
    ctx.progress(load);
    let mut rates = Vec::new();
    for _ in 0..ctx.scaled(steps, 1) {
        let [rate, _] = period(ctx, client, load, 16)?;
        rates.push(format!("{rate:.0}"));
    }
    ctx.remark(format!("{load}/s in the warm-up: {}", rates.join(", ")));
    Ok(())
}

/// Returns the operations per second and their p99 latency in ms.
fn period(ctx: &Ctx, client: &mut JavaClient, load: &str, clients: u32) -> Result<[f64; 2]> {
    let millis = ctx.scaled(PERIOD_MS, 2_000);
    client.run(&format!("{load} ledger {clients} {millis}"))
}
