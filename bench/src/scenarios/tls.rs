//! S1 to S4: what TLS costs a broker and a mirror. Both sides have the same certificate and cipher.

use std::net::TcpStream;

use anyhow::Result;
use tarn_tests::pki::{self, Authority, Keys, Store};
use tarn_tests::settings::{Settings, with_settings};

use super::broker::{Broker, PARTITIONS, VALUE_BYTES};
use super::mirror_copy::{Filled, copy};
use super::running::Running;
use super::stock_clients::{consume, produce};
use crate::goals::measure;
use crate::mirroring::destination::Destination;
use crate::mirroring::fill::Payload;
use crate::mirroring::source::Source;
use crate::mirroring::wire::Topic;
use crate::mm2;
use crate::scenario::{Ctx, RivalSettings, Rounds, Sample, Scenario, Side};

const LISTENER: &str = "TLS";
const BYTES: u64 = 1_000_000_000;
const BYTES_LEAST: u64 = 20_000_000;
const HANDSHAKES: u64 = 3_000;
const HANDSHAKES_LEAST: u64 = 300;

/// The keys of a listener, and of its clients.
pub(super) struct Tls {
    authority: Authority,
    pub(super) listener: Settings,
    pub(super) client: Keys,
}

impl Tls {
    pub(super) fn new() -> Tls {
        let authority = Authority::new("bench");
        let listener = Settings::default()
            .listener(LISTENER, "SSL")
            .with("", authority.issue("broker").keystore(Store::Inline))
            .set("ssl.enabled.protocols", "TLSv1.3")
            .set("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384");
        let mut client = authority.truststore(Store::Inline);
        client.extend(pki::keys(&[
            ("security.protocol", "SSL"),
            ("bootstrap.servers", &listener.bootstrap(LISTENER)),
        ]));
        Tls {
            authority,
            listener,
            client,
        }
    }

    /// Full handshakes, one after the other, each on a connection of its own.
    fn shake_hands(&self, count: u64) -> Result<()> {
        let config = self.authority.client_config(None);
        for _ in 0..count {
            let mut socket = TcpStream::connect(("127.0.0.1", self.listener.port(LISTENER)))?;
            socket.set_nodelay(true)?;
            let mut session =
                rustls::ClientConnection::new(config.clone(), "localhost".try_into()?)?;
            session.complete_io(&mut socket)?;
            session.send_close_notify();
            session.write_tls(&mut socket)?;
            // Until the broker has closed too; it may do so with a reset.
            let _ = std::io::copy(&mut socket, &mut std::io::sink());
        }
        Ok(())
    }
}

/// S1, S2 and S3.
#[derive(Debug)]
pub struct TlsBroker;

impl Scenario for TlsBroker {
    fn name(&self) -> &'static str {
        "tls-broker"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["S1", "S2", "S3"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        "As P13 and P14, over TLS 1.3 with TLS_AES_256_GCM_SHA384 and one P-256 certificate: \
         Kafka's own producer and consumer tools at their defaults, 1 GB of 1,000-byte records in \
         8 partitions, acks=all; Tarn syncs before it acknowledges, Kafka does not. S3: 3,000 \
         connections, one after the other, that make a full handshake (X25519) and close. The \
         brokers run for all rounds. Kafka does all of it once before the first, Tarn a fifth."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        2 * (1 + ctx.rounds()) * ctx.scaled(BYTES, BYTES_LEAST)
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Brokers {
            sides: Running::new(),
            topics: 0,
        }))
    }
}

struct Brokers {
    sides: Running<(Tls, Broker)>,
    topics: u32,
}

impl Rounds for Brokers {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        let tls = Tls::new();
        let broker = Broker::start_with(ctx, side, &[], &tls.listener.pairs())?;
        pass(ctx, &tls, &broker, "warm-up", broker.warm_up(1, 5))?;
        self.sides.insert(side, vec![broker.pid()], (tls, broker));
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        self.topics += 1;
        let topic = format!("load-{}", self.topics);
        self.sides
            .round(ctx, side, |(tls, broker)| pass(ctx, tls, broker, &topic, 1))
    }
}

/// Produces, consumes and shakes hands, with the full load divided by `part`.
fn pass(ctx: &Ctx, tls: &Tls, broker: &Broker, topic: &str, part: u64) -> Result<Vec<Sample>> {
    let (scratch, address) = (ctx.scratch("tls"), tls.listener.bootstrap(LISTENER));
    let file = scratch
        .path()
        .join("client.properties")
        .display()
        .to_string();
    std::fs::write(
        &file,
        with_settings(String::new(), &pki::pairs(&tls.client)),
    )?;
    let to = ["--bootstrap-server", &address, "--command-config", &file];
    let bytes = ctx.scaled(BYTES / part, BYTES_LEAST);
    let (records, gb) = (bytes / VALUE_BYTES as u64, bytes as f64 / 1e9);
    let handshakes = ctx.scaled(HANDSHAKES / part, HANDSHAKES_LEAST);
    broker.cluster.create_topic(topic, PARTITIONS, &[])?;
    ctx.warm_cache(bytes)?;
    let (produced, produce_s) = metered(broker, || produce(&to, topic, records))?;
    let (consumed, consume_s) = metered(broker, || consume(&to, topic, records))?;
    let ((), handshakes_s) = metered(broker, || tls.shake_hands(handshakes))?;
    let rate = handshakes as f64 / handshakes_s;
    Ok(vec![
        Sample::new("S1", "", measure::PROCESSOR_S_PER_GB, produce_s / gb),
        Sample::new("S1", "", measure::MB_PER_S, produced.megabytes_per_s),
        Sample::new("S2", "", measure::PROCESSOR_S_PER_GB, consume_s / gb),
        Sample::new("S2", "", measure::MB_PER_S, consumed),
        Sample::new("S3", "", measure::HANDSHAKES_PER_PROCESSOR_S, rate),
    ])
}

/// What `work` gives, and the processor seconds of the broker meanwhile.
fn metered<T>(broker: &Broker, work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let meter = broker.meter();
    Ok((work()?, meter.read().0))
}

/// S4.
#[derive(Debug)]
pub struct TlsMirror;

impl Scenario for TlsMirror {
    fn name(&self) -> &'static str {
        "tls-mirror"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["S4"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Mm2)
    }

    fn rival_settings(&self) -> RivalSettings {
        RivalSettings::Tuned
    }

    fn about(&self) -> &'static str {
        "As X1, from a source that is read over TLS 1.3 with TLS_AES_256_GCM_SHA384: 1 GB in 8 \
         partitions as a warm-up, then 1 GB more. In its favour, MirrorMaker 2 writes to its own \
         Kafka in plain text."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        5 * ctx.scaled(BYTES, BYTES_LEAST)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let tls = Tls::new();
        let source = Source::start_with(ctx, &tls.listener.pairs(), tls.client);
        let filled = |name| {
            let (topic, bytes) = (Topic::new(name, PARTITIONS), ctx.scaled(BYTES, BYTES_LEAST));
            let gb = source.filled(ctx, &topic, bytes, Payload::Random)?;
            anyhow::Ok(Filled { topic, gb })
        };
        Ok(Box::new(Copies {
            warm: filled("warm")?,
            measured: filled("copy")?,
            source,
        }))
    }
}

struct Copies {
    source: Source,
    warm: Filled,
    measured: Filled,
}

impl Rounds for Copies {
    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let source = &self.source;
        let mut to = Destination::start(ctx, side, source, mm2::for_throughput(ctx), &[])?;
        copy(ctx, &mut to, source, &self.warm)?;
        let copied = copy(ctx, &mut to, source, &self.measured)?;
        to.prove(source, std::slice::from_ref(&self.measured.topic))?;
        let per_gb = measure::PROCESSOR_S_PER_GB;
        Ok(vec![
            Sample::new("S4", "", per_gb, copied.processor_s_per_gb),
            Sample::new("S4", "", measure::MB_PER_S, copied.mb_per_s),
            Sample::new("S4", "the source meanwhile", per_gb, copied.source_s_per_gb),
        ])
    }
}
