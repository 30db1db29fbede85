//! Topics that are deleted on Tarn after a failover.

use super::*;

#[test]
fn a_topic_that_is_deleted_after_a_failover_returns_with_its_last_records() {
    let source = &Kafka::shared().cluster();
    let [log, prices, mirrored, other] = &["log", "prices", "mirrored", "other"].map(unique);
    let all = [log, prices, mirrored, other].map(String::as_str);
    for (topic, policy) in all
        .into_iter()
        .zip(["delete", "compact", "delete", "delete"])
    {
        source.create_topic(
            topic,
            2,
            json!({"cleanup.policy": policy, "segment.ms": "3600000"}),
        );
        write(source, topic, "old", 0..50);
    }
    let bucket = Scratch::new("bucket");
    let mut tarn = mirror(directory_bucket(bucket.path()), ARCHIVE, &all);
    let at = &tarn.bootstrap();
    let here = &tarn.cluster();
    let commit = |group: &str, topic: &str, offset: i64| {
        here.call(
            "commit_offset",
            json!({"group": group, "topic": topic, "offset": offset}),
        );
    };
    succeeds(at, &format!("failover m {log} {prices} --yes"));
    commit("readers", log, 30);
    set(here, log, "local.retention.bytes", 1);
    next_point(at);

    // No point has what follows.
    succeeds(at, "config m --set mirror.archive.point.interval.ms=60000");
    here.call("create_partitions", json!({"topic": log, "count": 3}));
    here.produce(log, json!([{"partition": 2, "value": "added"}]), json!({}));
    here.produce(
        prices,
        json!([{"partition": 1, "key": "100", "value": "moved"}]),
        json!({}),
    );
    for topic in [log, prices] {
        write(here, topic, "old", 50..100);
    }
    for topic in [log, mirrored] {
        here.call("delete_topic", json!({"topic": topic}));
    }
    recreate(here, prices);
    write(here, prices, "new", 90..101);
    commit("kept-position", prices, 5);

    fails(
        at,
        &format!("undo m {mirrored} --yes"),
        "had not failed over",
    );
    fails(
        at,
        &format!("undo m {log} {other} --yes"),
        "Undo them separately",
    );
    let undo = &format!("undo m {log} {prices} --accept-repeats --yes");
    fails(at, undo, "would be in other partitions");
    let plan = succeeds(at, &format!("{undo} --force --dry-run"));
    assert!(plan.to_string().contains("at most 101 keys"), "{plan}");
    let duplicates = |index: usize| &plan["groups"][index]["readAgainMax"];
    assert_eq!([duplicates(0), duplicates(1)], [105, 100], "{plan}");
    let asking = format!("undo m {log} {prices} --accept-repeats --force");
    crate::subcommands::confirm_on_one_screen(&tarn, &asking, "Returned ");
    assert_eq!(succeeds(at, undo)["topics"], json!([]));

    assert_eq!(values(here, log, ""), numbered("old", 0..100));
    assert_eq!(here.end_offset(log, 2), 1);
    assert_eq!(
        table(here, prices),
        [numbered("old", 0..90), numbered("new", 90..101)].concat()
    );
    // The key 100 is back in its own partition, although the first one has a newer value.
    assert_eq!(here.end_offset(prices, 1), 1);
    await_config(here, log, "segment.ms", "3600000");
    await_config(here, log, "local.retention.bytes", "1");
    await_config(here, prices, "cleanup.policy", "compact");
    await_offset(here, "readers", log, 30);
    await_offset(here, "kept-position", prices, 0);
    assert_eq!(source.end_offset(log, 0), 50);
    tarn.check_healthy();
}
