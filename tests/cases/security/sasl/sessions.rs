//! Sessions that end (KIP-368): Kafka's client at our listener, and our mirror at Kafka's. A relay
//! shows that connections go on, since both would hide a closed one by opening another.

use std::time::{Duration, Instant};

use kafka_protocol::messages::{FetchRequest, RequestHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::Recorder;
use tarn_tests::ports::{free_port, placements};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{cluster, sasl, segments, wait};

use super::{
    LISTENER, MECHANISMS, PASSWORD, assert_refused, client_keys, connect, is_served,
    launch_formatted, scram, settings, start,
};
use crate::fixture::{SOON, assert_same_bytes};
use crate::wan_link::is_range;

const REAUTH: &str = "connections.max.reauth.ms";
/// Of the sessions that must not end. A broker may be late by half of it in reading a request.
const LIFETIME: Duration = Duration::from_secs(12);
const SESSION_ENDED: &str = "the SASL session expired";
const FETCH: i16 = 1;
const HANDSHAKE: i16 = 17;

/// The same settings, with the SASL listener advertised behind a relay; and the relay's address.
fn relayed(settings: &Settings) -> (Settings, String, Recorder) {
    relayed_with(settings, Duration::ZERO)
}

fn relayed_with(settings: &Settings, delay: Duration) -> (Settings, String, Recorder) {
    let port = free_port();
    let (direct, address) = (settings.bootstrap(LISTENER), format!("127.0.0.1:{port}"));
    let pairs = settings.pairs().into_iter();
    let pairs = pairs.map(|(key, value)| (key, value.replace(&direct, &address)));
    (
        Settings::default().with("", pairs),
        address,
        Recorder::start(port, settings.port(LISTENER), delay),
    )
}

fn count(frames: &[Vec<u8>], key: i16) -> usize {
    frames
        .iter()
        .filter(|frame| frame.starts_with(&key.to_be_bytes()))
        .count()
}

/// Logins that were not the first of their connection.
fn renewals(frames: &[Vec<u8>]) -> usize {
    // A connection begins with ApiVersions 0 (Java, which sends 4 after its login) or 3 (Tarn).
    let first = frames
        .iter()
        .filter(|frame| matches!(frame[..], [0, 18, 0, 0 | 3, ..]));
    count(frames, HANDSHAKE).saturating_sub(first.count())
}

#[test]
fn a_session_ends_unless_the_same_user_logs_in_again_in_the_same_way() {
    let settings = settings()
        .set(REAUTH, 3_600_000)
        .with("listener.name.login.oauthbearer.", [(REAUTH, 300)]);
    let (mut tarn, port) = start(&settings);
    let alice = |client: &mut RawClient| sasl::plain(client, "alice", PASSWORD).unwrap();
    let (mut client, began) = (connect(port), Instant::now());
    assert_eq!([alice(&mut client), alice(&mut client)], [3_600_000; 2]);
    assert!(began.elapsed() >= Duration::from_secs(1) && is_served(&mut client));
    assert_refused(port, "the principal cannot change", |client| {
        alice(client);
        sasl::plain(client, "bob", "bobs")
    });
    assert_refused(port, "error 33", |client| {
        alice(client);
        sasl::handshake(client, "SCRAM-SHA-256")
    });
    assert_refused(port, "invalid user name or password", |client| {
        scram(client, "n,,n=alice,r=nonce", PASSWORD).unwrap();
        sasl::set_scram_user(tarn.port(), "alice", "changed");
        scram(client, "n,,n=alice,r=nonce", PASSWORD)
    });
    // {"alg":"none"}.{"sub":"a","exp":1e300}.
    let token = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIiwiZXhwIjoxZTMwMH0.";
    let mut client = connect(port);
    assert_eq!(sasl::bearer(&mut client, "n,,", token).unwrap(), 300);
    wait::until(SOON, "the session ends", || {
        (!is_served(&mut client))
            .then_some(())
            .ok_or("served".to_owned())
    });
    assert!(tarn.process().output().contains(SESSION_ENDED));
}

#[test]
fn kafkas_producer_logs_in_again_with_each_mechanism() {
    let (settings, bootstrap, relay) = relayed(&settings().set(REAUTH, 1500));
    let mut tarn = Tarn::start_with(&settings.pairs());
    sasl::set_scram_user(tarn.port(), "alice", PASSWORD);
    tarn.cluster().create_topic("t", 1, json!({}));
    let (cluster, mut sent) = (Cluster { bootstrap }, 0);
    let props = |mechanism, password| {
        client_keys(mechanism, password)
            .pairs()
            .into_iter()
            .collect::<Value>()
    };
    for mechanism in MECHANISMS {
        let name = format!("again-{mechanism}");
        cluster.call(
            "producer_open",
            json!({"name": name, "props": props(mechanism, PASSWORD)}),
        );
        let mut frames = Vec::new();
        wait::until(SOON * 2, &name, || {
            cluster.call("produce", json!({"name": name, "topic": "t", "count": 20}));
            sent += 20;
            frames.extend(relay.take());
            (renewals(&frames) > 0)
                .then_some(())
                .ok_or("no new login".to_owned())
        });
        cluster.call("producer_close", json!({"name": name}));
        drop(relay.take());
    }
    assert_eq!(tarn.cluster().end_offset("t", 0), sent);
    let mut wrong = json!({"topic": "t", "count": 1, "props": props("SCRAM-SHA-512", "wrong")});
    wrong["props"]["enable.idempotence"] = json!("false");
    let said = format!("{:?}", cluster.try_call("produce", wrong));
    assert!(said.contains("SaslAuthenticationException"), "{said}");
    tarn.check_healthy();
}

#[test]
fn a_mirror_keeps_its_connections_to_kafka_beyond_their_sessions() {
    let direct = settings().set(REAUTH, LIFETIME.as_millis());
    let (settings, bootstrap, relay) = relayed(&direct);
    let source = Kafka::start_with(KAFKA_CURRENT, &settings.pairs());
    sasl::set_scram_user(source.port(), "alice", PASSWORD);
    wait::until(SOON, "Kafka knows the user", || {
        scram(
            &mut connect(direct.port(LISTENER)),
            "n,,n=alice,r=nonce",
            PASSWORD,
        )
        .map_err(|error| error.to_string())
    });
    let mut tarn = Tarn::start();
    // Each mechanism has a mirror and a topic of its name.
    for name in MECHANISMS {
        source.cluster().create_topic(name, 1, json!({}));
        tarn.create_mirror(name, &bootstrap, &client_keys(name, PASSWORD).pairs());
        tarn.add_topics(name, name);
    }
    let copy = |tarn: &Tarn| {
        for name in MECHANISMS {
            source.cluster().produce_many(name, 1, 10, 100, json!({}));
            tarn.await_caught_up(&source.cluster(), name, 1, SOON);
            assert_same_bytes(&source, tarn, name, 0);
        }
    };
    copy(&tarn);
    let before = relay.take();
    std::thread::sleep(LIFETIME);
    copy(&tarn);
    let frames = relay.take();
    assert!(renewals(&frames) >= MECHANISMS.len() && count(&frames, FETCH) > 0);
    assert!(before.iter().any(|frame| opens_fetch_session(frame)));
    assert!(
        !frames.iter().any(|frame| opens_fetch_session(frame)),
        "a fetcher connected again"
    );
    let log = tarn.process().output();
    assert!(
        !log.contains("closed the connection") && !log.contains("authentication with"),
        "{log}"
    );
}

/// One Fetch follows the other without a pause for longer than a session lasts.
#[test]
#[ignore = "takes a minute, and its time limits need a quiet machine"]
fn ranges_make_room_for_a_new_login() {
    let direct = settings().set(REAUTH, 10_000);
    let (settings, bootstrap, relay) = relayed_with(&direct, Duration::from_millis(500));
    let source = Kafka::start_with(KAFKA_CURRENT, &settings.pairs());
    source.cluster().create_topic("far", 1, json!({}));
    source
        .cluster()
        .produce_many("far", 1, 2000, 50_000, json!({}));
    let keys = client_keys("PLAIN", PASSWORD)
        .set("mirror.socket.timeout.ms", 5000)
        .set("mirror.fetch.response.max.bytes", 4 << 20);
    let tarn = Tarn::start();
    tarn.create_mirror("m", &bootstrap, &keys.pairs());
    tarn.add_topics("m", "far");
    tarn.await_caught_up(&source.cluster(), "far", 1, SOON * 4);
    assert_same_bytes(&source, &tarn, "far", 0);
    let frames = relay.take();
    let ranges = frames.iter().filter(|frame| is_range(frame)).count();
    let opened = frames
        .iter()
        .filter(|frame| opens_fetch_session(frame))
        .count();
    eprintln!(
        "{ranges} ranges, {opened} fetch sessions, {} new logins",
        renewals(&frames)
    );
    assert!(ranges > 10 && opened == 1);
}

#[test]
fn followers_and_voters_keep_their_connections_beyond_their_sessions() {
    let protocols = "PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
    let of_voters = format!(
        "{} required username=n password=p user_n=p;",
        sasl::PLAIN_MODULE
    );
    let nodes = [(); 3].map(|()| {
        let settings = settings()
            .set(REAUTH, LIFETIME.as_millis())
            .set("listener.security.protocol.map", protocols)
            .set("inter.broker.listener.name", LISTENER)
            .set("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512")
            .set("sasl.mechanism.controller.protocol", "PLAIN")
            .set("listener.name.controller.sasl.enabled.mechanisms", "PLAIN")
            .set(
                "listener.name.controller.plain.sasl.jaas.config",
                &of_voters,
            );
        relayed(&settings)
    });
    let placed = nodes.iter().zip(placements(3));
    let mut tarns: Vec<Tarn> = placed
        .map(|(node, at)| launch_formatted(&node.0, &at))
        .collect();
    for tarn in &tarns {
        wait::until(SOON * 2, "three brokers", || {
            match cluster::brokers(tarn.address()) {
                Ok(3) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
    tarns[0]
        .cluster()
        .call("create_topic", json!({"topic": "t", "rf": 3}));
    for pause in [Duration::ZERO, LIFETIME] {
        std::thread::sleep(pause);
        tarns[0].cluster().produce_many("t", 1, 30, 100, json!({}));
        for pair in tarns.windows(2) {
            let [a, b] = [0, 1].map(|at| pair[at].partition_dir("t", 0));
            wait::until(SOON, "replicated", || {
                segments::same(&a, &b).map_err(|e| e.to_string())
            });
        }
    }
    let frames: Vec<_> = nodes
        .iter()
        .flat_map(|(_, _, relay)| relay.take())
        .filter(|frame| !is_of_link_probe(frame))
        .collect();
    assert!(renewals(&frames) > 0);
    for tarn in &mut tarns {
        let log = tarn.process().output();
        assert!(!log.contains(SESSION_ENDED), "{log}");
    }
}

/// The probes between brokers look like new connections, and their logins are not a follower's.
fn is_of_link_probe(frame: &[u8]) -> bool {
    const CLIENT_ID_POSITION: usize = 8;
    frame[CLIENT_ID_POSITION..].starts_with(b"\0\x0btarn-broker")
}

/// A fetcher does so with the first Fetch of each connection.
fn opens_fetch_session(mut frame: &[u8]) -> bool {
    if !frame.starts_with(&FETCH.to_be_bytes()) {
        return false;
    }
    let version = i16::from_be_bytes([frame[2], frame[3]]);
    RequestHeader::decode(&mut frame, FetchRequest::header_version(version)).expect("header");
    FetchRequest::decode(&mut frame, version)
        .expect("Fetch")
        .session_epoch
        == 0
}
