//! What an operator mixes up between nodes is refused with a sentence that says what to do, and
//! disturbs the others not at all.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tarn_tests::cluster::{CLUSTER_ID, TarnCluster, storage_format};
use tarn_tests::load::assert_sound;
use tarn_tests::ports::{Placement, on_loopback, placements};
use tarn_tests::process::Scratch;
use tarn_tests::tarn::{Tarn, run_under, write_config};
use tarn_tests::{raw, wait};

use super::{await_more, load};

/// The first complaint about a quorum comes after ten seconds.
const SAID_LIMIT: Duration = Duration::from_secs(40);
/// Two sessions of four seconds and a moment: by then a process that is gone is fenced, also when
/// the controller changed meanwhile.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(20);
/// What either of them may say about it: one line for each voter, and one for the registration.
const WARNINGS_MAX: usize = 4;
const OTHER_CLUSTER_ID: &str = "black-box-cluster-else";

fn launch(placement: &Placement, cluster_id: &str, settings: &[(&str, &str)]) -> Tarn {
    let scratch = Scratch::new("mixed-up");
    write_config(scratch.path(), placement, settings);
    let formatted = storage_format(scratch.path(), cluster_id);
    assert_eq!(formatted.code, 0, "{formatted:?}");
    Tarn::launch_in(scratch, placement)
}

/// Waits until a node has said all of `words`, and checks that it serves no client.
fn assert_refused(node: &mut Tarn, words: &[&str]) {
    wait::until(SAID_LIMIT, &format!("the node says {words:?}"), || {
        let said = node.process().output();
        let all = words.iter().all(|word| said.contains(word));
        all.then_some(()).ok_or_else(|| node.process().tail(5))
    });
    assert!(raw::api_versions(node.port()).is_err(), "it serves clients");
}

#[test]
fn a_node_of_another_cluster_does_not_join() {
    let mut cluster = TarnCluster::start(&[]);
    cluster.node(3).kill();
    let mut other = launch(&cluster.placement(3), OTHER_CLUSTER_ID, &[]);
    let words = ["does not belong to cluster", OTHER_CLUSTER_ID];
    assert_refused(&mut other, &words);
    other.kill();
    cluster.restart(3);
    cluster.check_healthy();
}

/// Two brokers with one id: the one that came first stays.
#[test]
fn a_second_broker_with_an_id_that_is_in_use_does_not_join() {
    let session = ("broker.session.timeout.ms", "4000");
    let heartbeat = ("broker.heartbeat.interval.ms", "200");
    let mut cluster = TarnCluster::start(&[session, heartbeat]);
    let voters = cluster.placement(1).voters;
    let broker = || {
        let placement = Placement {
            id: 4,
            voters: voters.clone(),
            ..placements(1).remove(0)
        };
        let listeners = format!("PLAINTEXT://127.0.0.1:{}", placement.port);
        let roles = ("process.roles", "broker");
        let settings = [roles, ("listeners", &listeners), session, heartbeat];
        launch(&placement, CLUSTER_ID, &settings)
    };
    let mut first = broker();
    first.await_ready();
    let mut second = broker();
    assert_refused(
        &mut second,
        &["broker 4 is already registered", "node.id=4"],
    );
    let status = second.process().wait(GIVEN_UP_AFTER).unwrap();
    let said = second.process().tail(1);
    assert!(!status.success(), "{said}");
    assert!(said.contains("give each node a unique node.id"), "{said}");
    first.check_healthy();
    cluster.check_healthy();
    for node in [&mut first, &mut second] {
        let output = node.process().output();
        let warnings = output
            .lines()
            .filter(|line| line.contains(" WARN "))
            .count();
        assert!(warnings <= WARNINGS_MAX, "{warnings} warnings:\n{output}");
    }
}

/// A node whose `controller.quorum.voters` leaves out the one that leads.
#[test]
fn a_node_with_other_voters_does_not_join() {
    let mut cluster = TarnCluster::start(&[]);
    let leader = cluster.controller();
    let id = leader % 3 + 1;
    let mut placement = cluster.placement(id);
    let is_other = |voter: &&str| !voter.starts_with(&format!("{leader}@"));
    let others: Vec<&str> = placement.voters.split(',').filter(is_other).collect();
    placement.voters = others.join(",");
    cluster.node(id).kill();
    let mut other = launch(&placement, CLUSTER_ID, &[]);
    assert_refused(&mut other, &["controller.quorum.voters"]);
    other.kill();
    cluster.restart(id);
    cluster.check_healthy();
}

/// Each node finds the disk of the other.
#[test]
fn two_swapped_disks_are_refused_and_decide_nothing() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "swapped", 1);
    let data = [1, 2].map(|id| cluster.node(id).dir().join("data"));
    let kept = cluster.node(1).dir().join("kept");
    let swap = || {
        for (from, to) in [(&data[0], &kept), (&data[1], &data[0]), (&kept, &data[1])] {
            fs::rename(from, to).unwrap();
        }
    };
    for id in [1, 2] {
        cluster.node(id).kill();
    }
    swap();
    for id in [1, 2] {
        cluster.node(id).launch_again();
        let process = cluster.node(id).process();
        let status = process.wait(SAID_LIMIT).unwrap();
        let said = process.tail(1);
        let other = 3 - id;
        assert!(!status.success(), "{said}");
        let words = format!("belongs to node {other}, but node.id is {id}: give each node its own");
        assert!(said.contains(&words), "{said}");
    }
    swap();
    for id in [1, 2] {
        cluster.node(id).launch_again();
    }
    cluster.await_whole();
    await_more(&load, 100);
    assert_sound(&load.stop());
    cluster.assert_same_bytes("swapped", 1);
    cluster.check_healthy();
}

/// What listens where `controller.quorum.voters` has a controller.
#[derive(Clone, Copy, Debug)]
enum Stranger {
    /// It takes connections and says nothing.
    Silent,
    /// A web server.
    Http,
    /// It answers whatever comes with bytes that mean nothing.
    Noise,
}

impl Stranger {
    /// Answers one connection until it ends.
    fn talk(self, mut connection: TcpStream) {
        let mut random = fastrand::Rng::with_seed(1);
        let mut buffer = [0; 4096];
        while matches!(connection.read(&mut buffer), Ok(count) if count > 0) {
            let answer = match self {
                Self::Silent => Vec::new(),
                Self::Http => b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n".to_vec(),
                Self::Noise => (0..1000).map(|_| random.u8(..)).collect(),
            };
            let sent = connection.write_all(&answer);
            if sent.is_err() || matches!(self, Self::Http) {
                return;
            }
        }
    }

    /// Listens at the port until `stop`.
    fn serve(self, port: u16, stop: &AtomicBool) {
        let listener = TcpListener::bind(on_loopback(port)).unwrap();
        listener.set_nonblocking(true).unwrap();
        while !stop.load(Ordering::Relaxed) {
            match listener.accept() {
                Ok((connection, _)) => {
                    connection.set_nonblocking(false).unwrap();
                    connection.set_read_timeout(Some(SAID_LIMIT)).unwrap();
                    thread::spawn(move || self.talk(connection));
                }
                Err(_) => thread::sleep(Duration::from_millis(10)),
            }
        }
    }
}

/// Whether a node has said this since it was started last.
fn says(node: &mut Tarn, words: &str) -> bool {
    let output = node.process().output();
    let last_start = output.rfind("--- tarn").unwrap_or_default();
    output[last_start..].contains(words)
}

/// The others elect and serve without it, and say which address is wrong.
#[test]
fn a_voter_that_is_no_controller_is_named_and_holds_up_nobody() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "stranger", 1);
    let port = cluster.placement(3).controller_port;
    cluster.node(3).kill();
    for (stranger, words) in [
        (Stranger::Silent, "did not respond to the first request"),
        (Stranger::Http, "does not speak the Kafka protocol"),
        (Stranger::Noise, "does not speak the Kafka protocol"),
    ] {
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| stranger.serve(port, &stop));
            // Both have to vote again, with the stranger as the third.
            for id in [1, 2] {
                cluster.node(id).kill();
            }
            for id in [1, 2] {
                cluster.node(id).launch_again();
            }
            let judged = catch_unwind(AssertUnwindSafe(|| {
                await_more(&load, 100);
                let words = format!("127.0.0.1:{port} of node 3 {words}");
                wait::until(SAID_LIMIT, &format!("a node says {words:?}"), || {
                    let said = [1, 2].into_iter().any(|id| says(cluster.node(id), &words));
                    said.then_some(())
                        .ok_or_else(|| cluster.node(1).process().tail(9))
                });
            }));
            stop.store(true, Ordering::Relaxed);
            judged.unwrap_or_else(|e| resume_unwind(e));
        });
    }
    cluster.restart(3);
    cluster.await_in_sync("stranger");
    assert_sound(&load.stop());
    cluster.check_healthy();
}

/// Moves the clock on the wall, and no other, by as many seconds as are put in.
const CLOCK: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    int on_the_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    if (result == 0 && on_the_wall) now->tv_sec += SECONDS;
    return result;
}
"#;

/// The launcher of a node whose clock is off by so many seconds.
fn clock_off_by(dir: &Path, seconds: i32) -> [String; 2] {
    let (source, library) = (dir.join("clock.c"), dir.join(format!("clock{seconds}.so")));
    fs::write(&source, CLOCK).unwrap();
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", &format!("-DSECONDS={seconds}"), "-o"]);
    compile.args([&library, &source]).arg("-ldl");
    let output = compile.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    ["env".into(), format!("LD_PRELOAD={}", library.display())]
}

/// The time that a node writes before its last line.
fn time_of(node: &mut Tarn) -> String {
    let line = node.process().tail(1);
    line.split('.').next().unwrap_or_default().to_owned()
}

/// One node is an hour ahead, then an hour behind, which is a step back by two.
#[test]
fn a_clock_that_is_an_hour_off_loses_nothing_and_fences_nobody() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "clock", 3);
    for seconds in [3600, -3600] {
        let dir = cluster.node(3).dir().to_owned();
        cluster.node(3).kill();
        run_under(&dir, &clock_off_by(&dir, seconds));
        cluster.restart(3);
        cluster.await_in_sync("clock");
        let (here, there) = (time_of(cluster.node(1)), time_of(cluster.node(3)));
        assert_eq!(seconds > 0, there > here, "{here} and {there}");
        // It goes on with one of the others only, and leads for it.
        let away = if seconds > 0 { 1 } else { 2 };
        cluster.node(away).kill();
        await_more(&load, 200);
        cluster.restart(away);
        cluster.await_in_sync("clock");
    }
    assert_sound(&load.stop());
    cluster.assert_same_bytes("clock", 3);
    cluster.check_healthy();
}
