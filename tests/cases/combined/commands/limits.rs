//! What a running broker does at the limits of patterns and of HTTP connections.

use std::thread;
use std::time::Instant;

use tarn_tests::http;
use tarn_tests::ports::free_port;

use super::*;

const POLICY_VIOLATION: i64 = 44;
const INVALID_REQUEST: i64 = 42;

#[test]
fn concurrent_deletions_that_overflow_the_exclude_list_bring_no_topic_back() {
    let (source, tarn) = (start(&[]), start(&[]));
    // There is room for one more name, with its comma.
    let names = Vec::from_iter((0..2_978).map(|number| format!("name-{number:05}")));
    let excluded = names.join(",");
    let configs = [
        ("mirror.topics.include", "topic-.*"),
        ("mirror.topics.exclude", &excluded),
    ];
    let topics = ["topic-a", "topic-b", "topic-c"];
    for topic in topics {
        acls::create_topic(&mut admin(source.port()), topic);
    }
    tarn.create_mirror("m", &source.bootstrap(), &configs);
    await_output(&tarn, "--describe --json", |text| {
        text.matches(r#""state":"MIRRORING""#).count() == topics.len()
    });
    let port = tarn.port();
    let delete = |topic: &str| {
        let request = json!({"TopicNames": [topic], "TimeoutMs": 20_000});
        acls::error(&acls::call(&mut admin(port), "DeleteTopics", 5, request))
    };
    let codes = thread::scope(|scope| {
        let deletions = topics.map(|topic| scope.spawn(move || delete(topic)));
        deletions.map(|deletion| deletion.join().unwrap())
    });
    let kept = codes.iter().filter(|it| **it == POLICY_VIOLATION).count();
    let deleted = codes.iter().filter(|it| **it == 0).count();
    assert!(deleted > 0 && kept + deleted == topics.len(), "{codes:?}");

    // However the race has ended, the broker cannot tell this topic from a deleted one.
    await_output(&tarn, "config m --json", |text| {
        text.contains("name-02977,topic-")
    });
    acls::create_topic(&mut admin(source.port()), "topic-d");
    await_output(&tarn, "status m --full", |text| {
        text.contains("'topic-d' may have been deleted") && text.contains("beyond 32767 bytes")
    });
    for (topic, code) in topics.into_iter().zip(codes) {
        let request = json!({"Topics": [{"Name": topic}]});
        let exists = acls::error(&acls::call(&mut admin(port), "Metadata", 12, request)) == 0;
        assert_eq!(exists, code == POLICY_VIOLATION, "{topic}");
    }
}

#[test]
fn the_assessment_of_a_failover_rejects_an_invalid_pattern_but_takes_many_names() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["t"], &[]);
    let assess = |topics: Vec<String>| {
        let request = json!({"MirrorName": "m", "Action": 4, "Topics": topics});
        acls::call(
            &mut admin(tarn.port()),
            "ConsistentMirrorFailover",
            0,
            request,
        )
    };
    let invalid = assess(vec!["t".into(), "a(".into()]);
    assert_eq!(acls::error(&invalid), INVALID_REQUEST, "{invalid}");
    assert!(invalid.to_string().contains("pattern 'a('"), "{invalid}");
    let many = assess(Vec::from_iter((0..=10_000).map(|it| format!("t{it}"))));
    assert_eq!(acls::error(&many), 0, "{many}");
}

#[test]
fn connections_to_an_http_listener_wait_beyond_its_rate() {
    let port = free_port();
    let _tarn = start(&[("metrics.listener", &format!("http://127.0.0.1:{port}"))]);
    let get = || http::get(port, "/absent").map(|response| response.status);
    wait::until(LIMIT, "the listener responds", get);
    // The first 100 may come at once.
    let began = Instant::now();
    for _ in 0..201 {
        assert_eq!(get(), Ok(404));
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
}
