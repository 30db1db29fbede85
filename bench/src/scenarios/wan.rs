//! A mirror over a WAN link (X8): the share of a 50 MB/s link with 100 ms round trip and 0.1 %
//! loss that Tarn uses, by number of partitions.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::tools;

use crate::goals::measure;
use crate::log_files;
use crate::mirroring::uneven::Uneven;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};
use crate::wan::{Shape, Wan};

/// What the link carries, bytes a second, headers included.
pub(super) const LINK_BYTES_PER_S: f64 = 50e6;
/// Decides which packets are lost.
const SEED: u64 = 20_261_129;
/// Bytes of each topic in a full run: more than the link carries before and in the window.
const TOPIC_BYTES: u64 = 2_000_000_000;
const RECORD_BYTES: u64 = 1_000;
/// From the first byte at the destination to the window: congestion control and answer sizes find
/// the link.
const RAMP_S: u64 = 6;
/// Length of the window in a full run. Ranges that are read ahead can hold four seconds of the
/// link's bytes in memory, which would dominate a short window.
const WINDOW_S: u64 = 30;
const FIRST_BYTE_LIMIT: Duration = Duration::from_secs(60);
const FILL_LIMIT: Duration = Duration::from_secs(600);
const COMPARE_BYTES: usize = 1 << 20;
const EVEN_ROW: &str = "even";
const UNEVEN_ROW: &str = "uneven";

/// One case of the goal.
#[derive(Clone, Copy, Debug)]
struct Case {
    title: &'static str,
    topic: &'static str,
    partitions: i32,
    congestion_control: &'static str,
    goal: &'static str,
    shape: Shape,
}

/// Batches of mixed sizes over a slower link without loss.
const UNEVEN: Case = Case {
    goal: "X9",
    shape: Shape {
        rate: Some(25_000_000),
        loss: 0.0,
        ..Shape::X8
    },
    ..case("1 uneven partition", "wan-uneven", 1, "bbr")
};

const EVEN: [Case; 4] = [
    case("1 partition", "wan-1", 1, "bbr"),
    case("8 partitions", "wan-8", 8, "bbr"),
    case("500 partitions", "wan-500", 500, "bbr"),
    case("8 partitions, cubic at the source", "wan-8", 8, "cubic"),
];

const fn case(
    title: &'static str,
    topic: &'static str,
    partitions: i32,
    congestion_control: &'static str,
) -> Case {
    Case {
        title,
        topic,
        partitions,
        congestion_control,
        goal: "X8",
        shape: Shape::X8,
    }
}

/// The scenario.
#[derive(Debug)]
pub struct WanLink;

impl Scenario for WanLink {
    fn name(&self) -> &'static str {
        "wan"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["X8", "X9"]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn rows(&self) -> Vec<&'static str> {
        vec![EVEN_ROW, UNEVEN_ROW]
    }

    fn about(&self) -> &'static str {
        "The source Kafka runs in a network namespace behind two TUN devices and a forwarder of \
         the harness (50 ms each way, 50 MB/s, a queue of one bandwidth-delay product, 0.1 % of \
         the packets lost at random, both directions, seeded); Tarn runs outside with its \
         defaults. The source is set up as a host that serves distant readers: BBR, send buffers \
         up to 32 MiB (net.ipv4.tcp_wmem) and socket.send.buffer.bytes=-1; with the broker's \
         default of 100 KiB one connection carries about 2 MB/s whatever the reader does; what \
         its kernel learned of one case's connections is not kept for the next \
         (tcp_no_metrics_save). Measured are the bytes of the .log files at the destination over \
         30 s, from 6 s after the first byte on; 50 MB/s counts headers, so that 96.5 % is the \
         most that record bytes can reach. The case with cubic at the source is a bound, not a \
         goal. The uneven partition has log-normal record sizes, and crosses a link of 25 MB/s \
         without loss. The copy is compared byte by byte with the source afterwards."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        // Four topics at the source, one copy at a time.
        5 * ctx.scaled(TOPIC_BYTES, 100_000_000)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let wan = Wan::open(SEED)?;
        ctx.progress("starting the source Kafka behind the link");
        let source = Kafka::start_measured_in(
            wan.namespace(),
            wan.inner_address(),
            &[
                ("socket.send.buffer.bytes", "-1"),
                ("log.retention.ms", "-1"),
            ],
        );
        let bytes = ctx.scaled(TOPIC_BYTES, 60_000_000);
        let is_filled = |case: &&Case| case.congestion_control == "bbr" && ctx.runs_row(EVEN_ROW);
        for case in EVEN.iter().filter(is_filled) {
            ctx.progress(format!("filling {} with {bytes} bytes", case.topic));
            source
                .cluster()
                .create_topic(case.topic, case.partitions, json!({}));
            fill(&source, case.topic, bytes / RECORD_BYTES);
        }
        if ctx.runs_row(UNEVEN_ROW) {
            let mut client = RawClient::connect_to(source.address())?;
            Uneven::Documents.fill(&mut client, UNEVEN.topic, bytes)?;
        }
        Ok(Box::new(Line { wan, source }))
    }
}

struct Line {
    // The source ends before the namespace it runs in.
    source: Kafka,
    wan: Wan,
}

impl Rounds for Line {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for (row, cases) in [(EVEN_ROW, &EVEN[..]), (UNEVEN_ROW, &[UNEVEN])] {
            for case in cases.iter().filter(|_| ctx.runs_row(row)) {
                samples.push(self.copy(ctx, *case)?);
            }
        }
        Ok(samples)
    }
}

impl Line {
    fn copy(&self, ctx: &Ctx, case: Case) -> Result<Sample> {
        ctx.progress(format!("{}: copying over the link", case.title));
        // Connections keep the congestion control that they were opened with.
        self.wan.set_congestion_control(case.congestion_control)?;
        self.wan.set_shape(case.shape);
        let share = self.share(ctx, case);
        self.wan.set_shape(Shape::CLEAR);
        Ok(Sample::new(
            case.goal,
            case.title,
            measure::PERCENT_OF_LINK,
            share?,
        ))
    }

    fn share(&self, ctx: &Ctx, case: Case) -> Result<f64> {
        let mut tarn = ctx.tarn(&[]);
        tarn.create_mirror("m", &self.source.bootstrap(), &[]);
        tarn.mirrors_ok(&["--add", "--mirror", "m", "--topic", case.topic]);
        let held = |tarn: &Tarn| copied(tarn, case);
        let begun = Instant::now();
        while held(&tarn) == 0 {
            ensure!(
                begun.elapsed() < FIRST_BYTE_LIMIT,
                "no byte of {} came over the link within {FIRST_BYTE_LIMIT:?}",
                case.topic
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        std::thread::sleep(Duration::from_secs(ctx.scaled(RAMP_S, 1)));
        let (before, own, started) = (held(&tarn), self.wan.processor_time(), Instant::now());
        let lost = self.wan.traffic();
        std::thread::sleep(Duration::from_secs(ctx.scaled(WINDOW_S, 1)));
        let (bytes, seconds) = (held(&tarn) - before, started.elapsed().as_secs_f64());
        let own = (self.wan.processor_time() - own).as_secs_f64() / seconds;
        let traffic = self.wan.traffic();
        let whole = self.source_bytes(case);
        if ctx.scale() >= 1.0 && before + bytes >= whole {
            ctx.remark(format!(
                "{}: the topic ended before the window did, so the figure is too low",
                case.title
            ));
        }
        ctx.remark(format!(
            "{}: the forwarder used {:.0} % of a core, lost {} packets at random and dropped {} \
             at a full queue",
            case.title,
            100.0 * own,
            traffic.lost - lost.lost,
            traffic.overflowed - lost.overflowed
        ));
        self.wan.set_shape(Shape::CLEAR);
        tarn.process().kill();
        self.compare(&tarn, case)?;
        let rate = case.shape.rate.context("the link has no rate")?;
        Ok(100.0 * bytes as f64 / seconds / rate as f64)
    }

    fn source_bytes(&self, case: Case) -> u64 {
        let dir = |p| self.source.partition_dir(case.topic, p);
        (0..case.partitions)
            .map(|p| log_files::bytes(&dir(p)))
            .sum()
    }

    /// What was copied so far must be the begin of what the source has.
    fn compare(&self, tarn: &Tarn, case: Case) -> Result<()> {
        for partition in 0..case.partitions {
            let ours = tarn.partition_dir(case.topic, partition);
            let theirs = self.source.partition_dir(case.topic, partition);
            ensure_prefix(&ours, &theirs)?;
        }
        Ok(())
    }
}

fn copied(tarn: &Tarn, case: Case) -> u64 {
    (0..case.partitions)
        .map(|p| log_files::bytes(&tarn.partition_dir(case.topic, p)))
        .sum()
}

/// Checks that the log in the directory `copy` is a prefix of that in `source`, byte for byte.
pub(super) fn ensure_prefix(copy: &Path, source: &Path) -> Result<()> {
    let (mut part, mut whole) = (read_log(copy)?, read_log(source)?);
    let (mut a, mut b) = (vec![0; COMPARE_BYTES], vec![0; COMPARE_BYTES]);
    loop {
        let n = part.read(&mut a)?;
        if n == 0 {
            return Ok(());
        }
        let is_same = whole.read_exact(&mut b[..n]).is_ok() && a[..n] == b[..n];
        ensure!(is_same, "{} differs from the source", copy.display());
    }
}

/// The segments of a log as one stream, because two brokers can roll them at different offsets.
fn read_log(dir: &Path) -> Result<Box<dyn Read>> {
    let mut paths = Vec::from_iter(log_files::list(dir));
    paths.sort();
    let mut log: Box<dyn Read> = Box::new(std::io::empty());
    for path in paths {
        let segment = File::open(&path).with_context(|| path.display().to_string())?;
        log = Box::new(log.chain(segment));
    }
    Ok(log)
}

fn fill(source: &Kafka, topic: &str, records: u64) {
    let (count, size) = (records.to_string(), RECORD_BYTES.to_string());
    let bootstrap = format!("bootstrap.servers={}", source.bootstrap());
    let output = tools::run_within(
        "org.apache.kafka.tools.ProducerPerformance",
        &[
            "--topic",
            topic,
            "--num-records",
            &count,
            "--record-size",
            &size,
            "--throughput",
            "-1",
            "--producer-props",
            &bootstrap,
            "acks=1",
            "batch.size=262144",
            "linger.ms=5",
            "buffer.memory=134217728",
        ],
        FILL_LIMIT,
    );
    assert_eq!(output.code, 0, "filling {topic}: {output:?}");
}
