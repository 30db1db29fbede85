//! Reports cover what exists at the source, before and after a failover.

use tarn_tests::http;
use tarn_tests::ports::free_port;

use super::*;

#[test]
fn partitions_and_topics_that_only_the_source_has_are_reported() {
    let (source, tarn) = (start(&[]), start(&[]));
    for node in [&source, &tarn] {
        acls::create_topic(&mut admin(node.port()), "clash");
    }
    mirror(
        source.port(),
        &tarn,
        &["t"],
        &[NO_REFRESH, ("mirror.topics.include", "clash")],
    );
    let unjoined = "Topic clash is included but has not been mirrored";
    run(
        &tarn,
        &format!("{PROMOTE} --all"),
        1,
        &[unjoined, "--force"],
    );
    run(&tarn, "verify m t", 0, &[]);
    // A paused topic does not grow with its source.
    run(&tarn, "--pause --topic t --wait", 0, &[]);
    source
        .cluster()
        .call("create_partitions", json!({"topic": "t", "count": 2}));
    write(source.port(), "t", 1, 70);
    run(
        &tarn,
        "verify m",
        1,
        &["t-1 could not be compared", unjoined],
    );
    let lost = "70 offsets in 1 of 2 partitions";
    run(
        &tarn,
        "--remove --all-topics --dry-run",
        0,
        &["at least 70 records", "MISSING", unjoined],
    );
    run(&tarn, "--remove --all-topics --wait", 0, &[]);
    for kind in ["failover", "loss"] {
        let line = format!("history m --full --kind {kind}");
        await_output(&tarn, &line, |text| {
            text.contains(lost) && text.contains(unjoined)
        });
    }
}

#[test]
fn writes_to_the_old_source_are_reported_as_a_split_brain() {
    let port = free_port();
    let (source, tarn) = (
        start(&[]),
        start(&[("metrics.listener", &format!("http://127.0.0.1:{port}"))]),
    );
    let gauge = || {
        let scrape = http::get(port, "/metrics").unwrap().body;
        let series = r#"tarn_mirror_split_brain_partitions{mirror="m"} "#;
        scrape
            .lines()
            .find_map(|it| it.strip_prefix(series)?.parse::<f64>().ok())
    };
    mirror(source.port(), &tarn, &["idle", "t"], &[]);
    run(&tarn, "--remove --all-topics --wait", 0, &[]);
    await_output(&tarn, "history m --full --kind loss", |text| {
        text.contains("(partitions: 2, unknown: 0)") && text.contains("Tarn has everything")
    });
    assert_eq!(gauge(), Some(0.0));
    write(source.port(), "t", 0, 7);
    for line in ["--describe", "history m t --kind split-brain"] {
        await_output(&tarn, line, |text| text.contains("at least 7 more offsets"));
    }
    assert_eq!(gauge(), Some(1.0));
    tarn.add_topics("m", "t");
    assert!(!run(&tarn, "--describe", 0, &[]).contains("split"));
    assert_eq!(gauge(), Some(0.0));
}

#[test]
fn describe_on_the_mirror_is_enough_for_the_failover_preview() {
    let (source, node) = (start(&[]), Secured::start(&[]));
    mirror(source.port(), &node.tarn, &["t"], &[]);
    node.grant("ops", &["allow describe mirror m"]);
    node.run_as("ops", "--remove --topic t --dry-run", 0, &["SOURCE-END"]);
    node.run_as("ops", "--remove --topic t", 1, &["needs ALTER"]);
    node.run_as(
        "bob",
        "--remove --topic t --dry-run",
        1,
        &["needs DESCRIBE"],
    );
    assert_all_mirrored(&node.tarn);
    run(
        &node.tarn,
        "--remove --topic t --dry-run",
        0,
        &["No ACL covers topic t"],
    );
}
