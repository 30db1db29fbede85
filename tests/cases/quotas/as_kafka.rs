//! A real Kafka and Tarn get the same requests, and must validate, describe and throttle alike.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{
    CONNECTION, FETCH, MUTATION, PRODUCE, REQUEST, connect, describe, entity_of, entry, fetch,
    produce, set, throttle_ms,
};
use crate::fixture::SOON;
use crate::security::acls::{self, call, call_until, create_topic, error, guarded, log_in};

/// Windows so long that no debt expires during the case: 1,000 bytes a second give a burst of
/// 100,000 bytes.
fn settings() -> Settings {
    guarded(&["alice", "bob", "carol"])
        .set("allow.everyone.if.no.acl.found", true)
        .set("quota.window.size.seconds", 10)
        .set("controller.quota.window.size.seconds", 10)
}

#[test]
fn quotas_are_validated_described_and_enforced_as_in_kafka() {
    let (ours, theirs) = (settings(), settings());
    let mut tarn = Tarn::start_with(&ours.pairs());
    let kafka = Kafka::start_with(KAFKA_CURRENT, &theirs.pairs());
    assert_eq!(validation(tarn.port()), validation(kafka.port()));
    assert_eq!(filters(tarn.port()), filters(kafka.port()));
    for (port, settings) in [(kafka.port(), theirs), (tarn.port(), ours)] {
        println!("throttling on port {port}; Kafka has {}", kafka.port());
        byte_rates(port, settings.port("USERS"));
        mutations(port);
    }
    tarn.check_healthy();
}

/// The error code of each entity in each request.
fn validation(port: u16) -> Vec<BTreeSet<(String, i64)>> {
    let one = |entity, key, value| entry(entity, &[(key, Some(value))]);
    let valid = json!([
        one("user=u", PRODUCE, 1e9),
        one("user", REQUEST, 9999.5),
        one("user=u client-id=c", MUTATION, 0.5),
        one("client-id user=u", FETCH, i64::MAX as f64),
        one("client-id=c", FETCH, 2e9),
        one("ip=192.0.2.1", CONNECTION, 1.0),
        one("ip=2001:db8::1", CONNECTION, 2.0),
        one("ip", CONNECTION, i32::MAX.into()),
        entry("user=absent", &[(PRODUCE, None), ("unknown", None)]),
        entry("user=no-ops", &[]),
    ]);
    let invalid = json!([
        one("", PRODUCE, 1.0),
        one("tenant=a", PRODUCE, 1.0),
        one("user=", PRODUCE, 1.0),
        one("user=a ip=192.0.2.2", CONNECTION, 1.0),
        one("ip=192.0.2.3", PRODUCE, 1.0),
        one("ip=192.0.2.4", CONNECTION, 3e9),
        one("ip=192.0.2.5", CONNECTION, 1.5),
        one("user=b", CONNECTION, 1.0),
        one("user=c", "unknown", 1.0),
        one("user=d", PRODUCE, 0.0),
        one("user=e", REQUEST, -1.0),
        one("user=f", FETCH, 1.5),
        one("user=g", FETCH, 1e19),
        entry("user=h", &[(PRODUCE, Some(1.0)), (PRODUCE, None)]),
        entry("user=i", &[(PRODUCE, Some(1.0)), (FETCH, Some(0.0))]),
        entry("user=twice", &[(PRODUCE, None)]),
        entry("user=twice", &[(FETCH, None)]),
        one("user=neighbor", PRODUCE, 7.0),
    ]);
    let requests = [
        json!({"Entries": [one("user=validated", PRODUCE, 1.0)], "ValidateOnly": true}),
        json!({"Entries": invalid, "ValidateOnly": true}),
        json!({"Entries": invalid}),
        json!({"Entries": valid}),
    ];
    let mut admin = connect(port, "admin");
    let codes = requests
        .into_iter()
        .zip([1, 0, 1, 0])
        .map(|(request, version)| {
            let response = call(&mut admin, "AlterClientQuotas", version, request);
            let entries = response["Entries"].as_array().unwrap().iter();
            BTreeSet::from_iter(entries.map(|entry| (entity_of(entry), error(entry))))
        });
    let codes = Vec::from_iter(codes);
    assert_eq!(codes[2].iter().filter(|(_, code)| *code == 42).count(), 16);
    codes
}

/// What each filter returns of the quotas that [`validation`] has left.
fn filters(port: u16) -> Vec<Result<BTreeSet<String>, i64>> {
    wait::until(SOON, "the valid quotas are stored", || {
        let all = describe(port, json!({})).unwrap();
        (all.len() == 9).then_some(()).ok_or(format!("{all:?}"))
    });
    let mut components = Vec::new();
    for (kind, name) in [("user", "u"), ("client-id", "c"), ("ip", "192.0.2.1")] {
        for (match_type, name) in [(0, Some(name)), (1, None), (2, None)] {
            components.push(json!({"EntityType": kind, "MatchType": match_type, "Match": name}));
        }
    }
    let pairs = components.iter().flat_map(|first| {
        let seconds = components.iter();
        seconds.map(move |second| json!([first, second]))
    });
    let others = [
        json!([]),
        json!([{"EntityType": "tenant", "MatchType": 2, "Match": null}]),
        json!([{"EntityType": "user", "MatchType": 0, "Match": null}]),
        json!([{"EntityType": "user", "MatchType": 1, "Match": "u"}]),
    ];
    let singles = components.iter().map(|one| json!([one]));
    let both = |list: Value| {
        [false, true].map(|strict| describe(port, json!({"Components": list, "Strict": strict})))
    };
    singles.chain(pairs).chain(others).flat_map(both).collect()
}

/// Waits until a broker enforces the quotas that were set so far: it applies metadata in order.
fn create_writable(port: u16, topic: &str) {
    let mut admin = connect(port, "admin");
    create_topic(&mut admin, topic);
    let request = acls::produce(topic, &super::batch(1));
    call_until(&mut admin, 0, "Produce", 9, request);
}

fn byte_rates(port: u16, users: u16) {
    for entity in ["user=alice", "user=bob client-id", "client-id=shared"] {
        set(port, entity, PRODUCE, 1000.0);
    }
    set(port, "user=alice client-id=vip", PRODUCE, 1e9);
    set(port, "client-id=reader", FETCH, 1000.0);
    create_writable(port, "t");
    let send = |user, id, bytes| produce(&mut log_in(users, user).named(id), bytes);
    for (user, id) in [("alice", "a"), ("bob", "b"), ("carol", "shared")] {
        assert_eq!(send(user, id, 50_000), 0, "within the burst");
        let throttle = send(user, id, 450_000);
        assert!((300_000..402_000).contains(&throttle), "{throttle}");
    }
    for (user, id, is_throttled) in [
        ("alice", "other", true),
        ("alice", "vip", false),
        ("bob", "b", true),
        ("bob", "other", false),
        ("bob", "shared", false),
        ("carol", "other", false),
    ] {
        assert_eq!(send(user, id, 1) > 0, is_throttled, "{user} {id}");
    }
    assert!(produce(&mut connect(port, "shared"), 1) > 0);

    let mut reader = connect(port, "reader");
    let responses = std::iter::repeat_with(|| fetch(&mut reader, (0, 0)));
    let throttled = responses.take(10).find(|it| throttle_ms(it) > 0).unwrap();
    let content = (&throttled["SessionId"], &throttled["Responses"]);
    assert_eq!(content, (&json!(0), &json!([])));
}

/// The error code of each topic by name, and whether the response is throttled.
fn mutate(mut client: RawClient, api: &str, version: i16, request: Value) -> (Vec<i64>, bool) {
    let response = call(&mut client, api, version, request);
    let lists = ["Topics", "Results", "Responses"].map(|name| response[name].as_array());
    let mut results = Vec::from_iter(lists.into_iter().flatten().flatten());
    results.sort_by_key(|result| result["Name"].as_str());
    let codes = results.into_iter().map(error).collect();
    (codes, throttle_ms(&response) > 0)
}

/// A burst of 1.1 partitions, and 100 s for each further one.
fn mutations(port: u16) {
    set(port, "client-id", MUTATION, 0.01);
    create_writable(port, "grown");
    let create = |id, version, name: &str| {
        let topic = json!({"Name": name, "NumPartitions": 3, "ReplicationFactor": 1});
        let request = json!({"Topics": [topic], "timeoutMs": 20_000});
        mutate(connect(port, id), "CreateTopics", version, request)
    };
    let grow = |id| {
        let topic = json!({"Name": "grown", "Count": 4, "Assignments": null});
        let request = json!({"Topics": [topic], "TimeoutMs": 20_000});
        mutate(connect(port, id), "CreatePartitions", 3, request)
    };
    let delete = |id, name: &str| {
        let request = json!({"TopicNames": [name], "TimeoutMs": 20_000});
        mutate(connect(port, id), "DeleteTopics", 5, request)
    };
    let (done, rejected) = ((vec![0], false), (vec![89], true));
    assert_eq!(create("creates", 7, "t"), (vec![36], false));
    assert_eq!(create("creates", 7, "first"), done);
    assert_eq!(create("creates", 7, "second"), rejected);
    assert_eq!(grow("creates"), rejected);
    assert_eq!(delete("creates", "first"), rejected);
    assert_eq!(create("creates", 5, "old-client"), (vec![0], true));
    assert_eq!(grow("grows"), done);
    assert_eq!(create("grows", 7, "second"), rejected);
    assert_eq!(delete("deletes", "first"), done);
    assert_eq!(create("deletes", 7, "second"), rejected);
}
