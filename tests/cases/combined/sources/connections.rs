//! Which brokers a mirror connects to, and which requests it sends them.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use serde_json::json;
use tarn_tests::cluster::{TarnCluster, partitions};
use tarn_tests::ports::placements;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;
use tarn_wire::messages::api_versions_response::ApiVersion;
use tarn_wire::messages::{ApiVersionsRequest, FetchRequest, MetadataRequest};
use tarn_wire::{ApiKey, ErrorCode, Records};

use super::proxy::{Exchange, Proxy};
use super::{LIMIT, Scene, await_reason};

fn advertise(port: u16) -> impl Fn(&mut Exchange) {
    move |it| it.on::<MetadataRequest>(|_, response| response.brokers[0].port = port.into())
}

fn await_fetch(proxy: &Proxy) {
    wait::until(LIMIT, "the follower is fetched from", || {
        let seen = proxy.seen();
        seen.iter()
            .any(|it| it.0 == ApiKey::FETCH)
            .then_some(())
            .ok_or(format!("{seen:?}"))
    });
}

#[test]
fn silent_bootstrap_addresses_do_not_hide_a_good_one() {
    let scene = Scene::new(1);
    let silent = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [a, b] = silent.each_ref().map(|it| it.local_addr().unwrap());
    scene
        .tarn
        .create_mirror("m", &format!("{a},{b},{}", scene.source.bootstrap()), &[]);
    scene.tarn.add_topics("m", "t");
    scene.write(0, "a");
    scene.await_copy();
}

#[test]
fn a_mirror_rebootstraps_when_the_source_requires_it() {
    let scene = Scene::new(1);
    let old = Proxy::start(scene.source.port());
    scene.proxy.set(advertise(old.port));
    scene.write(0, "a");
    scene.mirror(&[]);
    scene.await_copy();
    scene.proxy.set(|_| {});
    old.set(|exchange| {
        exchange.on::<MetadataRequest>(|_, response| {
            *response = Default::default();
            response.error_code = ErrorCode::REBOOTSTRAP_REQUIRED.0;
        });
        exchange.on_partition(|_, data| data.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
    });
    scene.write(0, "b");
    scene.await_copy();
}

#[test]
fn a_silent_leader_is_named_before_any_request_times_out() {
    let scene = Scene::new(1);
    let leader = Proxy::start(scene.source.port());
    scene.proxy.set(advertise(leader.port));
    scene.write(0, "a");
    scene.mirror(&[
        ("request.timeout.ms", "600000"),
        ("mirror.socket.timeout.ms", "600000"),
        ("mirror.fetch.wait.max.ms", "100"),
    ]);
    scene.await_copy();
    // The first epoch bump restarts the fetch with a leader lookup, at no fixed time. A fetch that
    // is resumed after the bump keeps its leader.
    wait::until(LIMIT, "the leader epoch is bumped", || {
        let found = partitions(scene.tarn.address(), "t").map_err(|e| e.to_string())?;
        (found[0].leader_epoch > 0)
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
    scene.pause();
    scene.resume();
    scene.write(0, "b");
    scene.await_copy();

    leader.set(|it| it.response.clear());
    await_reason(&scene.tarn, "t-0: no response from source broker 1");
}

#[test]
fn a_source_that_falls_silent_before_a_leader_lookup_is_reported() {
    let scene = Scene::new(1);
    scene.write(0, "a");
    scene.mirror(&[
        ("request.timeout.ms", "600000"),
        ("mirror.socket.timeout.ms", "600000"),
    ]);
    scene.await_copy();
    scene.pause();
    scene.proxy.set(|it| it.response.clear());
    scene.resume();
    await_reason(
        &scene.tarn,
        "t-0: no response from the source to a metadata request",
    );
}

#[test]
fn private_requests_are_not_sent_to_a_source_that_only_shares_their_keys() {
    for keys in [94..=107, 10_000..=10_030] {
        let scene = Scene::new(1);
        scene.proxy.set(move |it| {
            it.on::<ApiVersionsRequest>(|_, response| {
                response.api_keys.retain(|it| it.api_key < 94);
                response
                    .api_keys
                    .extend(keys.clone().map(|api_key| ApiVersion {
                        api_key,
                        ..Default::default()
                    }));
            })
        });
        scene.write(0, "a");
        scene.mirror(&[]);
        scene.await_copy();
        let listed = Tarn::mirrors_at(&scene.proxy.bootstrap(), scene.tarn.dir(), &["--list"]);
        assert_eq!(listed.code, 1, "{listed:?}");
        assert_eq!(scene.proxy.seen().iter().find(|it| it.0.0 >= 94), None);
    }
}

#[test]
fn the_prototypes_numbers_are_not_announced_to_later_java_clients() {
    let tarn = Tarn::start();
    for (version, expected) in [
        ("4.2.0-SNAPSHOT", true),
        ("unknown", true),
        ("4.4.0", false),
        ("4.10.1", false),
        ("5.0.0-SNAPSHOT", false),
    ] {
        let request = kafka_protocol::messages::ApiVersionsRequest::default()
            .with_client_software_name("apache-kafka-java".into())
            .with_client_software_version(version.into());
        let apis = RawClient::connect(tarn.port())
            .unwrap()
            .call(3, &request)
            .unwrap()
            .api_keys;
        let has_keys = apis.iter().any(|it| it.api_key >= 94);
        let has_create_8 = apis
            .iter()
            .any(|it| (it.api_key, it.max_version) == (19, 8));
        assert_eq!((has_keys, has_create_8), (expected, expected), "{version}");
    }
}

#[test]
fn a_deleted_topic_does_not_cause_repeated_listings_of_all_topics() {
    let scene = Scene::new(1);
    scene.mirror(&[("mirror.source.topic.deletion.after.ms", "4000")]);
    let listings = Arc::new(AtomicUsize::new(0));
    let counter = listings.clone();
    scene.proxy.set(move |it| {
        it.on::<MetadataRequest>(|request, _| {
            counter.fetch_add(request.topics.is_none().into(), Ordering::Relaxed);
        })
    });
    let deleted = Instant::now();
    scene
        .source
        .cluster()
        .call("delete_topic", json!({"topic": "t"}));
    scene.tarn.await_state("m", "FAILED", LIMIT, |_| true);
    let listings = listings.load(Ordering::Relaxed) as u64;
    assert!(
        (1..=2 + deleted.elapsed().as_secs() / 25).contains(&listings),
        "{listings}"
    );
}

#[test]
fn every_connection_has_the_configured_client_id() {
    let scene = Scene::new(1);
    scene.write(0, "a");
    scene.mirror(&[("client.id", "dr,az=b")]);
    scene.await_copy();
    scene.verify(0);
    scene
        .tarn
        .subcommand_ok("promote m --all --quiet-period 1s --yes");
    let mut ids: Vec<String> = scene.proxy.seen().into_iter().map(|it| it.1).collect();
    ids.dedup();
    assert_eq!(ids, ["dr,az=b"]);
}

#[test]
fn records_come_from_the_replica_in_the_mirrors_rack() {
    let mut source = TarnCluster::start_each(placements(3), |at, _| {
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        Settings::default()
            .set("broker.rack", at.id)
            .set("replica.selector.class", selector)
    });
    let cluster = source.node(1).cluster();
    let configs = json!({"min.insync.replicas": "1"});
    cluster.call(
        "create_topic",
        json!({"topic": "t", "assignment": [[1, 2]], "configs": configs}),
    );
    cluster.produce_many("t", 1, 10, 100, json!({}));
    let proxies = [1, 2, 3].map(|id| Proxy::start(source.node(id).port()));
    let ports = proxies.each_ref().map(|it| it.port);
    let served = [(); 3].map(|()| Arc::new(AtomicUsize::new(0)));
    for (proxy, served) in proxies.iter().zip(served.clone()) {
        proxy.set(move |exchange| {
            exchange.on::<MetadataRequest>(|_, response| {
                response
                    .brokers
                    .iter_mut()
                    .for_each(|it| it.port = ports[it.node_id as usize - 1].into());
            });
            // A comparison can follow the copy. It asks the leader, and names no rack.
            let mut is_copy = false;
            exchange.on::<FetchRequest>(|request, _| is_copy = !request.rack_id.is_empty());
            exchange.on_partition(|_, data| {
                let has_records = data.records.as_ref().is_some_and(|it| !it.is_empty());
                served.fetch_add((is_copy && has_records).into(), Ordering::Relaxed);
            });
        });
    }
    let tarn = Tarn::start();
    tarn.create_mirror("m", &proxies[0].bootstrap(), &[("client.rack", "2")]);
    tarn.add_topics("m", "t");
    tarn.await_caught_up(&cluster, "t", 1, LIMIT);
    assert_eq!(
        served.map(|it| it.load(Ordering::Relaxed) > 0),
        [false, true, false]
    );

    // Only the mirror loses the follower: it stays in sync, and the leader would name it again.
    let [_leader, follower, _other] = proxies;
    drop(follower);
    cluster.produce_many("t", 1, 10, 100, json!({}));
    tarn.await_caught_up(&cluster, "t", 1, LIMIT);
}

#[test]
fn a_read_replica_that_lags_or_lacks_the_offset_is_left_for_the_leader() {
    for code in [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE] {
        let scene = Scene::new(1);
        let follower = Proxy::start(scene.source.port());
        let ports = [scene.proxy.port, follower.port];
        let two_brokers = move |it: &mut Exchange| {
            it.on::<MetadataRequest>(|_, response| {
                response.brokers.push(response.brokers[0].clone());
                for ((broker, port), id) in response.brokers.iter_mut().zip(ports).zip(1..) {
                    (broker.node_id, broker.port) = (id, port.into());
                }
            })
        };
        scene.proxy.set(move |exchange| {
            two_brokers(exchange);
            exchange.on::<FetchRequest>(|request, response| {
                if !request.rack_id.is_empty() {
                    let data = &mut response.responses[0].partitions[0];
                    (data.preferred_read_replica, data.records) = (2, Some(Records::EMPTY));
                }
            });
        });
        follower.set(move |exchange| {
            two_brokers(exchange);
            exchange.on_partition(|_, data| {
                (data.high_watermark, data.last_stable_offset) = (0, 0);
                (data.error_code, data.records) = (code.0, Some(Records::EMPTY));
            });
        });
        scene.write(0, "a");
        scene.mirror(&[("client.rack", "b")]);
        await_fetch(&follower);
        scene.await_copy();
    }
}
