//! Answers of a source to its mirror: a real source behind a relay that breaks a part of what it
//! says.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use tarn_tests::link::{Direction, Link};
use tarn_tests::ports::free_port;
use tarn_tests::raw::{self, PLAIN, RawClient, Topic};
use tarn_tests::tarn::Tarn;

use crate::ceilings::{Bystander, GROWTH_MAX, create_topic};
use crate::mutate::mutate;
use crate::sample::Gen;

/// One broken answer for so many requests of the other storm: a mirror asks again at its own pace.
const REQUESTS_PER_ANSWER: u64 = 50;
/// Longest storm for each broken answer that is wanted; fewer than half of them is a failure.
const TIME_PER_ANSWER: Duration = Duration::from_millis(150);
/// Mirrors, each of a topic of its own: each backs off when it meets with a broken answer.
const MIRRORS: usize = 8;
/// One answer of so many is broken.
const BROKEN_ONE_IN: u64 = 4;
/// Bytes of the correlation id.
const FIXED_BYTES: usize = 4;

/// What the relay does and did.
#[derive(Default)]
struct Storm {
    on: AtomicBool,
    broken: AtomicU64,
}

fn relay(port: u16, to: u16, seed: u64) -> (Link, Arc<Storm>) {
    let (storm, generator) = (Arc::new(Storm::default()), Mutex::new(Gen::new(seed)));
    let shared = storm.clone();
    let link = Link::tapping(port, to, Direction::Responses, move |frame| {
        let mut g = generator.lock().unwrap();
        if shared.on.load(Ordering::Relaxed) && g.below(BROKEN_ONE_IN) == 0 {
            let fixed = if g.below(20) == 0 { 0 } else { FIXED_BYTES };
            mutate(&mut g, frame, fixed);
            shared.broken.fetch_add(1, Ordering::Relaxed);
        }
    });
    (link, storm)
}

#[test]
fn a_mirror_stands_in_the_storm() {
    let (seed, wanted) = (crate::seed(), crate::count() / REQUESTS_PER_ANSWER);
    let port = free_port();
    let advertised = format!("PLAINTEXT://127.0.0.1:{port}");
    let source = Tarn::start_with(&[("advertised.listeners", &advertised)]);
    let (link, storm) = relay(port, source.port(), seed);
    let topics: Vec<String> = (0..MIRRORS).map(|n| format!("stormy-{n}")).collect();
    for topic in &topics {
        create_topic(source.port(), topic, 2);
    }
    let mut tarn = Tarn::start_with(&[
        ("mirror.metadata.refresh.interval.ms", "200"),
        ("mirror.failed.retry.initial.backoff.ms", "1"),
        ("mirror.failed.retry.max.backoff.ms", "50"),
        ("mirror.failed.retry.max.attempts", "32767"),
        ("mirror.fetch.backoff.ms", "5"),
        ("mirror.fetch.wait.max.ms", "20"),
    ]);
    for topic in &topics {
        tarn.create_mirror(topic, &format!("127.0.0.1:{port}"), &[]);
        tarn.add_topics(topic, topic);
    }
    let bystander = Bystander::start(tarn.port());
    let before = tarn.process().resident_bytes();
    let mut producer = RawClient::connect(source.port()).expect("the source");
    storm.on.store(true, Ordering::Relaxed);
    let started = Instant::now();
    let most = TIME_PER_ANSWER * wanted as u32;
    while storm.broken.load(Ordering::Relaxed) < wanted && started.elapsed() < most {
        for (nth, topic) in topics.iter().enumerate() {
            let (topic, partition) = (Topic::Name(topic.clone()), (nth % 2) as i32);
            let batch = raw::batch(PLAIN, &["a", "b", "c"]);
            let produced = raw::produce(&mut producer, &topic, partition, batch, 1, 9);
            assert_eq!(produced.expect("the source").expect("an answer").code, 0);
        }
        thread::sleep(Duration::from_millis(20));
        let grown = tarn.process().resident_bytes().saturating_sub(before);
        assert!(grown <= GROWTH_MAX, "seed {seed}: {} MiB more", grown >> 20);
        tarn.process()
            .check_running()
            .unwrap_or_else(|e| panic!("seed {seed}: {e:#}"));
    }
    let broken = storm.broken.load(Ordering::Relaxed);
    eprintln!(
        "storm: {broken} broken answers on {} connections in {:?}",
        link.connections(),
        started.elapsed()
    );
    assert!(
        broken >= wanted / 2,
        "only {broken} of {wanted} answers could be broken"
    );
    bystander.judge();
    tarn.check_healthy();
}
