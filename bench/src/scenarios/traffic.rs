//! W2: the bytes that a distant source sends, and what waits behind them.

mod rows;
mod site;

use anyhow::Result;

use self::site::{Site, Source};
use crate::goals::{UNEVEN_CASES, measure};
use crate::mirroring::uneven::Uneven;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};
use crate::wan::{DISTANT_MTU, Shape, Wan};

const GOAL: &str = "W2";
/// The topic, shape and size of the logs of [`UNEVEN_CASES`], for each of the two versions.
const UNEVEN_LOGS: [(&str, Uneven, u64); 3] = [
    ("documents", Uneven::Documents, 108_000_000),
    ("phases", Uneven::Phases, 114_000_000),
    ("runs", Uneven::Runs, 167_000_000),
];

type Row = fn(&Ctx, &Wan) -> Result<Vec<Sample>>;

const ROWS: [(&str, Row); 5] = [
    ("uneven", |ctx, wan| {
        uneven(ctx, wan, &Source::current(ctx, wan), UNEVEN_CASES[0])
    }),
    ("uneven-2.1", |ctx, wan| {
        uneven(ctx, wan, &Source::oldest(wan), UNEVEN_CASES[1])
    }),
    ("live", rows::live),
    ("week", rows::week),
    ("point", rows::first_point),
];

/// The scenario.
#[derive(Debug)]
pub struct Traffic;

impl Scenario for Traffic {
    fn name(&self) -> &'static str {
        "traffic"
    }

    fn goals(&self) -> &'static [&'static str] {
        &[GOAL]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn rows(&self) -> Vec<&'static str> {
        ROWS.map(|(name, _)| name).to_vec()
    }

    fn about(&self) -> &'static str {
        "Each row starts a Kafka with its default socket buffers. One Tarn node runs in a network \
         namespace, behind a round trip of 70 ms with CUBIC and an MTU of 8,500. Sent bytes are \
         those of all packets to Tarn, with their headers. The uneven logs have one partition of \
         108 to 167 MB, on Kafka 4.3.1 and 2.1.1, and their copies are compared with them. The \
         live partition gets 1 MB/s over a link of 12 MB/s, beside the copy and then the \
         verification of 300 MB in 48 partitions. The week has days of 8 s with 16 MB each, seven \
         days of retention, and the file of setup with a verification interval of one such day. \
         It begins two days after the first copy, whose sample is not counted. \
         The first consistent point is timed from the creation of the mirror, with 82 MB of \
         commits in __consumer_offsets."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        ctx.scaled(2_000_000_000, 500_000_000)
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let wan = Wan::open(0)?;
        wan.set_congestion_control("cubic")?;
        wan.set_mtu(DISTANT_MTU)?;
        Ok(Box::new(Link(wan)))
    }
}

struct Link(Wan);

impl Rounds for Link {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for (name, row) in ROWS.into_iter().filter(|(name, _)| ctx.runs_row(name)) {
            ctx.progress(format!("row {name}"));
            self.0.set_shape(Shape::DISTANT);
            for sample in row(ctx, &self.0)? {
                let figure = format!("{:.2} {}", sample.value, sample.measure);
                ctx.progress(format!("{}: {figure}", sample.case));
                samples.push(sample);
            }
        }
        Ok(samples)
    }
}

fn uneven(ctx: &Ctx, wan: &Wan, source: &Source, cases: [&str; 3]) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for ((topic, shape, bytes), case) in UNEVEN_LOGS.into_iter().zip(cases) {
        let records = shape.fill(&mut source.connect()?, topic, ctx.scaled(bytes, 5_000_000))?;
        let ratio = rows::sent_per_byte(Site::start(wan)?, source, topic, records)?;
        samples.push(Sample::new(GOAL, case, measure::SENT_PER_BYTE, ratio));
    }
    Ok(samples)
}
