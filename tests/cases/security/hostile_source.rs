//! A source with a good certificate that lies: a real Kafka behind a relay that ends TLS and
//! changes its answers. What is lied about stops and says why, and nothing else moves.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{FetchResponse, MetadataResponse, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable};
use rustls::{ServerConnection, StreamOwned};
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{framed, read_frame};
use tarn_tests::pki::{Identity, Store};
use tarn_tests::ports::{free_port, on_loopback};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{segments, wait};

use super::sources::{await_words, write};
use crate::fixture::{SOON, assert_same_bytes, sample_topic};

const FETCH: i16 = 1;
const METADATA: i16 = 3;
/// Correlation id and empty tags before the body of a flexible answer.
const HEADER_BYTES: usize = 5;
/// Where the checksum of a batch stands, and where the bytes begin that it covers.
const CRC: usize = 17;
const COVERED: usize = 21;
/// What all lies together may cost the broker.
const GROWTH_BYTES_MAX: u64 = 256 << 20;

/// What becomes of a forged batch.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    /// The partition is FAILED with these words.
    Failed(&'static str),
    /// It is asked for again, and describe has these words.
    Told(&'static str),
    /// Kafka could have written it, so it is kept as it is.
    Copied,
}
use Outcome::{Copied, Failed, Told};

/// The n-th is done to partition n: these bytes at this place of the second batch.
const FORGERIES: &[(&str, usize, &[u8], Outcome)] = &[
    ("nothing", 0, &[], Copied),
    ("checksum", CRC, &[1, 2, 3, 4], Failed("CRC")),
    ("negative length", 8, &[0xff; 4], Failed("invalid length")),
    (
        "endless length",
        8,
        &i32::MAX.to_be_bytes(),
        Told("a batch of 2147483647"),
    ),
    (
        "offset going back",
        0,
        &1_i64.to_be_bytes(),
        Failed("below the log end"),
    ),
    (
        "offset jumping",
        0,
        &(1_i64 << 40).to_be_bytes(),
        Failed("beyond the end"),
    ),
    (
        "negative delta",
        23,
        &(-2_i32).to_be_bytes(),
        Failed("last delta -2"),
    ),
    ("magic 0", 16, &[0], Failed("v0 or v1")),
    ("magic 1", 16, &[1], Failed("v0 or v1")),
    ("magic 9", 16, &[9], Failed("magic 9")),
    (
        "last epoch",
        12,
        &i32::MAX.to_be_bytes(),
        Failed("epoch 2147483647"),
    ),
    (
        "last producer id",
        43,
        b"\x7f\xff\xff\xff\xff\xff\xff\xff\0\0\0\0\0\0",
        Copied,
    ),
    ("control batch of no known type", 22, &[0x20], Copied),
    ("no timestamp", 27, &[0xff; 16], Copied),
    ("last timestamp", 35, &i64::MAX.to_be_bytes(), Copied),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Lie {
    Batches,
    /// An answer that is announced with 2 GiB.
    TooLarge,
    /// An answer that comes at one byte a second.
    Endless,
    /// Bytes that are no TLS record.
    BrokenRecord,
    /// Its broker is at an address that is not allowed.
    OtherHost,
    /// More topics, with names that no topic may have.
    Names,
    NotUtf8,
    MillionTopics,
}

/// Its connections end with it.
struct Relay {
    port: u16,
    lie: Lie,
    is_lying: AtomicBool,
}

type Tls = StreamOwned<ServerConnection, TcpStream>;

fn rewrite<M: Decodable + Encodable>(frame: &mut Vec<u8>, version: i16, edit: impl Fn(&mut M)) {
    let mut message = M::decode(&mut Bytes::from(frame.split_off(HEADER_BYTES)), version).unwrap();
    edit(&mut message);
    let mut body = BytesMut::new();
    message.encode(&mut body, version).unwrap();
    frame.extend_from_slice(&body);
}

fn forge(answer: &mut FetchResponse) {
    for partition in answer.responses.iter_mut().flat_map(|t| &mut t.partitions) {
        let (_, at, bytes, _) = FORGERIES[partition.partition_index as usize];
        let mut batch = partition.records.clone().unwrap_or_default().to_vec();
        if batch.starts_with(&3_i64.to_be_bytes()) {
            batch[at..at + bytes.len()].copy_from_slice(bytes);
            if at >= COVERED {
                let crc = crc32c::crc32c(&batch[COVERED..]);
                batch[CRC..COVERED].copy_from_slice(&crc.to_be_bytes());
            }
            partition.records = Some(batch.into());
        }
    }
}

fn misdescribe(answer: &mut MetadataResponse, port: u16, lie: Option<Lie>) {
    let host = if lie == Some(Lie::OtherHost) {
        "127.0.0.2"
    } else {
        "localhost"
    };
    (answer.brokers[0].host, answer.brokers[0].port) = (host.into(), port.into());
    if let (Some(Lie::Names), Some(real)) = (lie, answer.topics.first().cloned()) {
        for name in [
            "../evil".into(),
            ".".into(),
            format!("evil{}", "x".repeat(246)),
        ] {
            let topic = real.clone().with_topic_id(uuid::Uuid::new_v4());
            answer
                .topics
                .push(topic.with_name(Some(TopicName(name.into()))));
        }
    }
}

/// Metadata of version 13 with no broker and a million topics called `x`.
fn million_topics(header: &[u8]) -> Vec<u8> {
    let start = b"\0\0\0\0\x01\0\0\0\0\x01\xc1\x84\x3d";
    let topic = [&b"\0\0\x02x"[..], &[7; 16], b"\0\x01\0\0\0\0\0"].concat();
    [header, start, &topic.repeat(1_000_000), &[0; 3]].concat()
}

fn serve(relay: &Weak<Relay>, mut mirror: Tls) -> Result<()> {
    let mut kafka = TcpStream::connect(on_loopback(Kafka::shared().port()))?;
    loop {
        let request = read_frame(&mut mirror)?;
        let [key, version] = [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        kafka.write_all(&framed(&request))?;
        let mut answer = read_frame(&mut kafka)?;
        let relay = relay.upgrade().context("the case is over")?;
        let lie = relay.is_lying.load(Ordering::SeqCst).then_some(relay.lie);
        match (key, lie) {
            // Once: each costs seconds in a debug build.
            (METADATA, Some(Lie::MillionTopics))
                if relay.is_lying.swap(false, Ordering::SeqCst) =>
            {
                answer = million_topics(&answer[..HEADER_BYTES]);
            }
            // The first letter of the broker's host.
            (METADATA, Some(Lie::NotUtf8)) => answer[HEADER_BYTES + 10] = 0xff,
            (METADATA, _) => rewrite(&mut answer, version, |m| misdescribe(m, relay.port, lie)),
            (FETCH, Some(Lie::Batches)) => rewrite(&mut answer, version, forge),
            (FETCH, Some(Lie::TooLarge)) => mirror.write_all(&i32::MAX.to_be_bytes())?,
            (FETCH, Some(Lie::BrokenRecord)) => mirror.sock.write_all(&[0x99; 64])?,
            (FETCH, Some(Lie::Endless)) => {
                answer.resize(1 << 20, 0);
                for byte in framed(&answer) {
                    mirror.write_all(&[byte])?;
                    mirror.flush()?;
                    thread::sleep(Duration::from_secs(1));
                }
            }
            _ => {}
        }
        mirror.write_all(&framed(&answer))?;
        mirror.flush()?;
    }
}

/// A topic with one batch in each partition, and a mirror of its name that has copied it through a
/// relay which does not lie yet.
fn mirrored(tarn: &Tarn, lie: Lie, partitions: i32) -> (String, Arc<Relay>) {
    let (kafka, port, identity) = (Kafka::shared(), free_port(), Identity::self_signed("relay"));
    let relay = Arc::new(Relay {
        port,
        lie,
        is_lying: AtomicBool::new(false),
    });
    let listener = TcpListener::bind(on_loopback(port)).unwrap();
    let (weak, config) = (Arc::downgrade(&relay), identity.server_config());
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            socket.set_nodelay(true).ok();
            let tls = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), socket);
            let weak = weak.clone();
            thread::spawn(move || serve(&weak, tls));
        }
    });
    let topic = sample_topic(kafka, &format!("{lie:?}"), partitions, 0);
    (0..partitions).for_each(|partition| write(kafka.port(), &topic, partition));
    let keys = Settings::default()
        .set("security.protocol", "SSL")
        .with("", identity.truststore(Store::Inline));
    let keys = match lie {
        Lie::Names => keys.set("mirror.topics.include", ".*evil.*,[.]"),
        Lie::Endless => keys.set("mirror.socket.timeout.ms", 3000),
        _ => keys,
    };
    tarn.create_mirror(&topic, &format!("localhost:{port}"), &keys.pairs());
    tarn.add_topics(&topic, &topic);
    tarn.await_caught_up(&kafka.cluster(), &topic, partitions, SOON);
    (topic, relay)
}

#[test]
fn a_forged_batch_stops_its_partition_and_no_other() {
    let mut tarn = Tarn::start_with(&[("mirror.failed.retry.max.attempts", "0")]);
    let (kafka, partitions) = (Kafka::shared(), FORGERIES.len() as i32);
    let (topic, relay) = mirrored(&tarn, Lie::Batches, partitions);
    relay.is_lying.store(true, Ordering::SeqCst);
    (0..partitions).for_each(|partition| write(kafka.port(), &topic, partition));
    for (partition, (name, _, _, outcome)) in FORGERIES.iter().enumerate() {
        wait::until(SOON, &format!("{name}: {outcome:?}"), || {
            let row = &tarn.describe(&topic)[partition];
            let says = |words| {
                row["errorMessage"]
                    .as_str()
                    .is_some_and(|t| t.contains(words))
            };
            let is_so = match *outcome {
                Failed(words) => row["state"] == "FAILED" && says(words),
                Told(words) => says(words),
                Copied => row["state"] == "MIRRORING" && row["destinationOffset"] == 6,
            };
            is_so.then_some(()).ok_or(row.to_string())
        });
        let kept = segments::batches(&tarn.partition_dir(&topic, partition as i32)).unwrap();
        assert_eq!(kept.len(), 1 + usize::from(*outcome == Copied), "{name}");
    }
    write(kafka.port(), &topic, 0);
    tarn.await_caught_up(&kafka.cluster(), &topic, 1, SOON);
    assert_same_bytes(kafka, &tarn, &topic, 0);
    // Nothing that was kept hinders a recovery or a failover.
    tarn.kill();
    tarn.restart();
    tarn.mirrors_ok(&["--remove", "--mirror", &topic, "--all-topics", "--wait"]);
    (0..partitions).for_each(|partition| write(tarn.port(), &topic, partition));
    tarn.check_healthy();
}

#[test]
fn a_forged_answer_holds_up_its_mirror_and_no_other() {
    let mut tarn = Tarn::start_with(&[("mirror.source.allowed.addresses", "localhost:*")]);
    let kafka = Kafka::shared();
    let lies = [
        (Lie::TooLarge, Some("2147483647 bytes")),
        (Lie::Endless, Some("within")),
        (Lie::BrokenRecord, Some("TLS")),
        (Lie::NotUtf8, Some("not UTF-8")),
        (Lie::OtherHost, Some("mirror.source.allowed.addresses")),
        (Lie::Names, None),
        (Lie::MillionTopics, None),
    ];
    let mirrors = lies.map(|(lie, words)| (mirrored(&tarn, lie, 1), words));
    let before = tarn.process().resident_bytes();
    for ((topic, relay), _) in &mirrors {
        relay.is_lying.store(true, Ordering::SeqCst);
        // New connections, so that the new address counts.
        let change = match relay.lie {
            Lie::Endless => "request.timeout.ms=4000",
            _ => "request.timeout.ms=29000",
        };
        tarn.mirrors_ok(&["--alter", "--mirror", topic, "--add-config", change]);
    }
    let assert_copies = |topic: &str| {
        write(kafka.port(), topic, 0);
        tarn.await_caught_up(&kafka.cluster(), topic, 1, SOON);
        assert_same_bytes(kafka, &tarn, topic, 0);
    };
    for ((topic, _), words) in &mirrors {
        match words {
            Some(words) => println!("{topic}: {}", await_words(&tarn, topic, words)),
            None => assert_copies(topic),
        }
    }
    for ((_, relay), _) in &mirrors {
        wait::until(SOON, "the million topics are asked for", || {
            let is_due = relay.lie == Lie::MillionTopics && relay.is_lying.load(Ordering::SeqCst);
            (!is_due).then_some(()).ok_or(String::new())
        });
        relay.is_lying.store(false, Ordering::SeqCst);
    }
    for ((topic, _), _) in &mirrors {
        assert_copies(topic);
        let rows = tarn.describe(topic);
        assert_eq!(rows.iter().filter(|row| row["partition"] != -1).count(), 1);
    }
    let status = fs::read_to_string(format!("/proc/{}/status", tarn.process().id())).unwrap();
    let peak = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1);
    let grown = (peak.unwrap().parse::<u64>().unwrap() << 10).saturating_sub(before);
    println!("the peak of memory grew by {} MiB", grown >> 20);
    assert!(grown < GROWTH_BYTES_MAX);
    tarn.check_healthy();
}
