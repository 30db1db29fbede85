//! What strangers at a TLS listener can cost: floods, handshakes that never end, many connections.
//! Not here: what comes between the handshake and a login.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::protocol::Encodable;
use rcgen::{BasicConstraints, CertificateParams, IsCa};
use rustix::process::{Resource, getrlimit, setrlimit};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection};
use serde_json::json;
use tarn_tests::pki::{self, Authority};
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::tarn::Tarn;
use tarn_tests::{not_run, wait};

use super::tls::{LIMIT, alter, await_line, is_served, mutual};

/// ApiVersions of version 0.
const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255];

/// A listener that wants client certificates, and a client that has one.
struct Target {
    port: u16,
    ca: Authority,
    welcome: Arc<ClientConfig>,
    /// A ClientHello.
    hello: Vec<u8>,
}

impl Target {
    fn start(keys: &[(&str, &str)]) -> (Tarn, Target) {
        let ca = Authority::new("ca");
        let settings = mutual(&ca)
            .set("socket.listen.backlog.size", 4096)
            .with("", keys.to_vec());
        let (welcome, mut hello) = (ca.client_config(Some(&ca.issue("alice"))), Vec::new());
        let client = ClientConnection::new(welcome.clone(), "localhost".try_into().unwrap());
        client.unwrap().write_tls(&mut hello).unwrap();
        let port = settings.port("TLS");
        (
            Tarn::start_with(&settings.pairs()),
            Target {
                port,
                ca,
                welcome,
                hello,
            },
        )
    }

    fn try_client(&self, config: &Arc<ClientConfig>) -> Result<RawClient, String> {
        let mut client = RawClient::connect_tls(self.port, config).map_err(|e| e.to_string())?;
        is_served(&mut client)
            .then_some(client)
            .ok_or("closed".to_owned())
    }

    fn client(&self) -> RawClient {
        wait::until(LIMIT, "a client is served", || {
            self.try_client(&self.welcome)
        })
    }

    /// A connection that has sent `bytes`, or as many as were taken.
    fn socket(&self, bytes: &[u8]) -> TcpStream {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        socket.set_write_timeout(Some(LIMIT)).unwrap();
        // Leaves no port in TIME_WAIT.
        rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO)).unwrap();
        let _ = socket.write_all(bytes);
        socket
    }

    /// Makes the listener sign, and leaves.
    fn abandon_handshake(&self) {
        let mut socket = self.socket(&self.hello);
        let _ = socket.shutdown(Shutdown::Write);
        await_closed(&mut socket);
    }

    /// A client whose nine authorities have one name, so that any order of them might be a chain.
    fn with_maze_of_authorities(&self) -> Arc<ClientConfig> {
        let keys = [(); 10].map(|()| pki::new_key());
        let mut params = CertificateParams::default();
        let chain = keys.iter().map(|key| {
            let certificate = params.self_signed(key).unwrap().der().clone();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            certificate
        });
        let key = keys[0].serialize_der().try_into().unwrap();
        let shown = CertifiedKey::from_der(chain.collect(), key, &pki::provider()).unwrap();
        let mut config = ClientConfig::clone(&self.welcome);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(shown));
        Arc::new(config)
    }
}

#[track_caller]
fn await_closed(socket: &mut TcpStream) {
    let end = socket.read_to_end(&mut Vec::new());
    assert!(
        !end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock),
        "it stays open"
    );
}

fn p99(bystander: &mut RawClient) -> Duration {
    let mut rounds = [(); 1_000].map(|()| {
        thread::sleep(Duration::from_micros(500));
        let begun = Instant::now();
        assert!(is_served(bystander));
        begun.elapsed()
    });
    rounds.sort();
    rounds[989]
}

#[test]
fn bad_handshakes_are_rejected_without_flooding_the_log() {
    const ROUNDS: u32 = 200;
    let (mut tarn, target) = Target::start(&[]);
    let (ca, maze) = (&target.ca, target.with_maze_of_authorities());
    let expired = ca.client_config(Some(&ca.issue_expired("alice")));
    let forged = ca.client_config(Some(&Authority::new("ca").issue("alice")));
    let refused = |config: &Arc<ClientConfig>| assert!(target.try_client(config).is_err());
    // No costlier exchange of keys than the one that the client began with.
    assert_eq!(
        target.client().session().conn.handshake_kind(),
        Some(rustls::HandshakeKind::Full)
    );
    let ways: [(&str, &dyn Fn()); 6] = [
        ("plain text", &|| await_closed(&mut target.socket(&REQUEST))),
        ("abandoned", &|| target.abandon_handshake()),
        ("no certificate", &|| refused(&ca.client_config(None))),
        ("expired", &|| refused(&expired)),
        ("forged", &|| refused(&forged)),
        ("maze", &|| refused(&maze)),
    ];
    for (name, way) in ways {
        let before = tarn.process().processor_time();
        (0..ROUNDS).for_each(|_| way());
        let each = (tarn.process().processor_time() - before) / ROUNDS;
        tarn_tests::timing::report("rejected-handshake-cpu-s", each.as_secs_f64());
        println!("{name}: {each:?}");
    }
    await_line(&mut tarn, "it does not speak TLS");
    assert!(
        tarn.process()
            .output()
            .matches("TLS handshake failed")
            .count()
            < 100
    );
    tarn.check_healthy();
}

#[test]
fn floods_of_records_and_handshakes_leave_a_bystander_alone() {
    // Longer than the test waits: what is closed is closed for its bytes.
    let (mut tarn, target) = Target::start(&[("ssl.handshake.timeout.ms", "600000")]);
    let mut bystander = target.client();
    let quiet = p99(&mut bystander);
    let floods: [(&str, &(dyn Fn() + Sync)); 3] = [
        ("handshakes", &|| {
            let sockets = [(); 200].map(|()| target.socket(&target.hello));
            sockets
                .into_iter()
                .for_each(|mut socket| socket.read_exact(&mut [0]).unwrap());
        }),
        ("records in the handshake", &|| flood_handshake(&target)),
        ("records in a session", &|| flood_session(&target)),
    ];
    for (name, flood) in floods {
        let stormy = thread::scope(|scope| {
            let measuring = scope.spawn(|| p99(&mut bystander));
            flood();
            while !measuring.is_finished() {
                flood();
            }
            measuring.join().unwrap()
        });
        tarn_tests::timing::report("tls-flood-bystander-p99-s", stormy.as_secs_f64());
        println!("{name}: p99 {stormy:?}, before {quiet:?}");
    }
    target.client();
    tarn.check_healthy();
}

fn flood_handshake(target: &Target) {
    let records: [&[u8]; 6] = [
        &[20, 3, 3, 0, 1, 1],     // ChangeCipherSpec
        &[21, 3, 3, 0, 2, 1, 90], // a warning
        &[22, 3, 3, 0, 0],        // nothing of a handshake
        &[22, 3, 3, 0, 1, 0],     // one byte of it
        &[23, 3, 3, 0, 0],        // no data
        &[23, 3, 3, 255, 255],    // too much
    ];
    let long_hello = [22, 3, 3, 0, 4, 1, 0, 255, 0];
    for record in records {
        for start in [&[][..], &target.hello, &long_hello] {
            await_closed(&mut target.socket(&[start, &record.repeat(8_000)].concat()));
        }
    }
}

fn flood_session(target: &Target) {
    // A frame of no API, in records of one byte.
    let mut client = target.client();
    let mut session = client.session();
    session.conn.set_buffer_limit(None);
    for byte in 20_000_u32.to_be_bytes().into_iter().chain([255; 20_000]) {
        session.conn.writer().write_all(&[byte]).unwrap();
    }
    session.flush().unwrap();
    assert!(client.is_closed(LIMIT).unwrap());
    // A frame that is too long, and a record that nobody has encrypted.
    let (mut long, mut forged) = (target.client(), target.client());
    long.send_bytes(&i32::MAX.to_be_bytes()).unwrap();
    forged
        .session()
        .sock
        .write_all(&[&[23, 3, 3, 0, 40][..], &[7; 40]].concat())
        .unwrap();
    assert!(long.is_closed(LIMIT).unwrap() && forged.is_closed(LIMIT).unwrap());
    // New keys are in order between requests.
    let mut client = target.client();
    for _ in 0..50 {
        client.session().conn.refresh_traffic_keys().unwrap();
        assert!(is_served(&mut client));
    }
}

#[test]
fn slow_and_half_open_connections_end_at_their_deadlines() {
    let (mut tarn, target) = Target::start(&[
        ("ssl.handshake.timeout.ms", "1000"),
        ("socket.frame.timeout.ms", "1000"),
    ]);
    let (mut idle, mut slow_frame) = (target.client(), target.client());
    slow_frame.send_bytes(&REQUEST[..9]).unwrap();
    let begun = Instant::now();
    let mut stalled = [0, 20, target.hello.len()].map(|len| target.socket(&target.hello[..len]));
    // A record of 16 KiB, a byte at a time: the deadline is for the whole, not for a silence.
    let mut dripping = target.socket(&[22, 3, 3, 64, 0]);
    wait::until(LIMIT, "it is closed", || {
        dripping.write(&[0]).err().ok_or("open".to_owned())
    });
    assert!(begun.elapsed() >= Duration::from_secs(1));
    stalled.iter_mut().for_each(await_closed);
    assert!(slow_frame.is_closed(LIMIT).unwrap() && is_served(&mut idle));
    await_line(&mut tarn, "timed out (ssl.handshake.timeout.ms)");
    tarn.check_healthy();
}

#[test]
fn ten_thousand_idle_connections_need_less_than_200_mib() {
    const COUNT: usize = 10_000;
    let mut files = getrlimit(Resource::Nofile);
    if files.maximum.is_some_and(|most| most < 16_384) || std::env::var("TARN_TEST_NOFILE").is_ok()
    {
        return not_run::note("device: a process may not have 16,384 open files");
    }
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    let (mut tarn, target) = Target::start(&[
        ("ssl.handshake.timeout.ms", "600000"),
        ("max.connections.per.ip", "20000"),
        ("log.open.files.max", "256"),
    ]);
    let mut bystander = target.client();
    let (resident, open) = (tarn.process().resident_bytes(), tarn.process().sockets());
    let mut check = |state: &str| {
        // It is accepted behind all the others.
        target.client();
        assert!(tarn.process().sockets() >= COUNT);
        let mib = tarn.process().resident_bytes().saturating_sub(resident) >> 20;
        println!("{COUNT} connections, {state}: {mib} MiB");
        assert!(
            mib <= 200 && is_served(&mut bystander),
            "{state}: {mib} MiB"
        );
    };
    let mut sockets: Vec<_> = (0..COUNT).map(|_| target.socket(&[])).collect();
    check("silent");
    let shake_hands = |socket: &mut TcpStream| {
        let name = "localhost".try_into().unwrap();
        let mut tls = ClientConnection::new(target.welcome.clone(), name).unwrap();
        while tls.is_handshaking() {
            tls.write_tls(socket).unwrap();
            assert_ne!(tls.read_tls(socket).unwrap(), 0);
            tls.process_new_packets().unwrap();
        }
        let mut rest = Vec::new();
        tls.writer().write_all(&REQUEST).unwrap();
        tls.write_tls(&mut rest).unwrap();
        rest
    };
    let rests: Vec<_> = sockets.iter_mut().map(shake_hands).collect();
    check("in the handshake");
    for (socket, rest) in sockets.iter_mut().zip(rests) {
        // One by one: how much of a burst is under way at once depends on the scheduler.
        socket.write_all(&rest).unwrap();
        socket.read_exact(&mut [0; 100]).unwrap();
    }
    check("after a request");
    drop(sockets);
    wait::until(LIMIT, "all are gone", || {
        let left = tarn.process().sockets();
        (left < open + 10).then_some(()).ok_or(left.to_string())
    });
    tarn.check_healthy();
}

#[test]
fn readers_that_take_nothing_hold_a_piece_of_their_answers_only() {
    const READERS: usize = 10;
    let (mut tarn, target) = Target::start(&[]);
    tarn.cluster().create_topic("t", 1, json!({}));
    let (topic, mut client) = (Topic::Name("t".into()), target.client());
    let batch = raw::batch(raw::PLAIN, &[&"0123456789".repeat(100_000)]);
    for _ in 0..20 {
        raw::produce(&mut client, &topic, 0, batch.clone(), -1, 9).unwrap();
    }
    let fetch = |client: &mut RawClient| {
        raw::fetch_once(client, &topic, 0, 0, i32::MAX, false, 0)
            .unwrap()
            .records
            .unwrap()
    };
    let path = tarn.partition_dir("t", 0).join(format!("{:020}.log", 0));
    let (stored, file) = (
        std::fs::read(&path).unwrap(),
        std::fs::File::open(&path).unwrap(),
    );
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    for cache in ["cold", "warm"] {
        let fetched = fetch(&mut client);
        assert!(
            fetched.len() == 20 * batch.len() && stored.starts_with(&fetched),
            "{cache}"
        );
    }
    let partition = FetchPartition::default().with_partition_max_bytes(i32::MAX);
    let wanted = FetchTopic::default()
        .with_topic(TopicName("t".into()))
        .with_partitions(vec![partition]);
    let mut body = Vec::new();
    FetchRequest::default()
        .with_topics(vec![wanted])
        .encode(&mut body, 4)
        .unwrap();
    let resident = tarn.process().resident_bytes();
    let mut readers = [(); READERS].map(|()| target.client());
    for reader in &mut readers {
        reader.send_body(1, 4, &body, 1).unwrap();
        reader.session().sock.peek(&mut [0]).unwrap();
    }
    // Meanwhile the others have had the time to take all that they ever will.
    assert!(readers[0].read_frame().unwrap().len() > 20 * batch.len());
    let grown = tarn.process().resident_bytes().saturating_sub(resident);
    assert!(grown < 40 << 20, "{grown} bytes for answers of 200 MB");
    tarn.check_healthy();
}

#[test]
fn a_listener_has_its_own_cap_and_rate_of_connections() {
    const CAP: &str = "listener.name.tls.max.connections";
    const RATE: &str = "max.connection.creation.rate";
    let (mut tarn, target) = Target::start(&[(CAP, "2"), ("ssl.handshake.timeout.ms", "600000")]);
    let (_served, silent) = (target.client(), target.socket(&[]));
    assert!(target.try_client(&target.welcome).is_err());
    assert!(is_served(&mut RawClient::connect(tarn.port()).unwrap()));
    drop(silent);
    let _second = target.client();
    assert_eq!(alter(&tarn, "", CAP, "100"), "");
    for key in [RATE, &format!("listener.name.tls.{RATE}")] {
        assert_eq!(alter(&tarn, "1", key, "20"), "");
        wait::until(
            LIMIT,
            "20 come at once, 20 more in a second, and none is refused",
            || {
                let begun = Instant::now();
                (0..40).try_for_each(|_| target.try_client(&target.welcome).map(drop))?;
                let took = begun.elapsed();
                (took >= Duration::from_secs(1))
                    .then_some(())
                    .ok_or(format!("{took:?}"))
            },
        );
        assert_eq!(alter(&tarn, "1", key, "1000000"), "");
    }
    tarn.check_healthy();
}
