//! W1: mirroring, verification and failback over a long distance, with Kafka's default configs.

mod commands;
mod copy;
mod source;

use anyhow::Result;

use self::source::{Listener, Source};
use crate::goals::measure::{MB_PER_S, PERCENT_OF_CONTROL, SECONDS, SECONDS_ADDED};
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};
use crate::wan::{DISTANT_MTU, Shape};

const GOAL: &str = "W1";
/// The failback whose command runs beside Kafka.
const NEAR_KAFKA_GOAL: &str = "W3";
const MIRROR: &str = "bench";
const PARTITIONS: i32 = 48;

type Row = fn(&Ctx, &mut Source) -> Result<Vec<Sample>>;

const ROWS: [(&str, Row); 12] = [
    ("control", copy::control),
    ("mirror-48", |ctx, source| {
        copy::backlog(ctx, source, "48 partitions", PARTITIONS, Listener::Plain)
    }),
    ("mirror-1", |ctx, source| {
        copy::backlog(ctx, source, "1 partition", 1, Listener::Plain)
    }),
    ("tls", |ctx, source| {
        copy::backlog(ctx, source, "48 partitions, TLS", PARTITIONS, Listener::Tls)
    }),
    ("follow", copy::follow),
    ("loss", copy::with_loss),
    ("verify", commands::verify),
    ("failback", |ctx, source| {
        commands::failback(ctx, source, "failback", 150_000_000)
    }),
    ("failback-large", |ctx, source| {
        commands::failback(ctx, source, "large failback", 1_000_000_000)
    }),
    ("failback-near-kafka", commands::failback_near_kafka),
    ("topics", |ctx, source| {
        commands::many_topics(ctx, source, Shape::DISTANT, "")
    }),
    // Last, so that a cold Kafka cannot hide what the distance adds.
    ("topics-near", |ctx, source| {
        commands::many_topics(ctx, source, Shape::CLEAR, NEAR_SUFFIX)
    }),
];

const CONTROL_CASE: &str = "control";
const NEAR_SUFFIX: &str = ", no delay";

/// The scenario.
#[derive(Debug)]
pub struct Untuned;

impl Scenario for Untuned {
    fn name(&self) -> &'static str {
        "untuned"
    }

    fn goals(&self) -> &'static [&'static str] {
        &[GOAL, NEAR_KAFKA_GOAL]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn rows(&self) -> Vec<&'static str> {
        ROWS.iter().map(|(name, _)| *name).collect()
    }

    fn about(&self) -> &'static str {
        "One Kafka with its default socket buffers and its log in memory runs in a network \
         namespace. The harness delays its packets to a round trip of 70 ms, with CUBIC, an MTU of \
         8,500, no loss and no rate limit. Each row starts a new Tarn with its defaults. The \
         control reads disjoint ranges of one partition over 32 established connections. A mirror \
         copies 1.5 GB in batches of 256 KB, and is timed from its first record until the last or \
         for 15 s; the second half of that time is also reported alone. The copy is then compared \
         with the source. Following reports the age of the oldest missing record while 40 MB/s are \
         written to 48 partitions for 30 s. The row with loss has 8 partitions, a round trip of \
         100 ms, 50 MB/s, an MTU of 1,500 and 0.1 % loss in each direction. Commands are timed \
         from start to exit, with a quiet period of 0 s (failback) or 1 s (promote). The last \
         step of a failback, which mirrors the topics again, is timed separately. Commands run \
         beside Tarn, except for one failback of 1 GB that runs beside Kafka."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        2 * copy::backlog_bytes(ctx)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Source::start(ctx)?))
    }
}

impl Rounds for Source {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for (name, row) in ROWS.into_iter().filter(|(name, _)| ctx.runs_row(name)) {
            ctx.progress(format!("row {name}"));
            self.wan.set_mtu(DISTANT_MTU)?;
            self.wan.set_shape(Shape::DISTANT);
            for sample in row(ctx, self)? {
                let figure = format!("{:.1} {}", sample.value, sample.measure);
                ctx.progress(format!("{}: {figure}", sample.case));
                samples.push(sample);
            }
        }
        let relative = Vec::from_iter(samples.iter().filter_map(|it| relative(it, &samples)));
        samples.extend(relative);
        Ok(samples)
    }
}

/// A rate as a share of the control, or a time less that without delay, if that row has run.
fn relative(sample: &Sample, all: &[Sample]) -> Option<Sample> {
    let value_of = |case: &str| Some(all.iter().find(|it| it.case == case)?.value);
    let (measure, value) = match sample.measure {
        MB_PER_S if sample.case != CONTROL_CASE => {
            let share = sample.value / value_of(CONTROL_CASE)?;
            (PERCENT_OF_CONTROL, 100.0 * share)
        }
        SECONDS => {
            let near = value_of(&format!("{}{NEAR_SUFFIX}", sample.case))?;
            (SECONDS_ADDED, sample.value - near)
        }
        _ => return None,
    };
    Some(Sample::new(sample.goal, &sample.case, measure, value))
}
