//! A replica that was down has jumped over deleted records, which another one has archived.

use tarn_tests::cluster::TarnCluster;

use super::*;

#[test]
fn records_on_a_broker_that_is_down_are_not_taken_for_never_mirrored() {
    let source = &Kafka::shared().cluster();
    let topic = &unique("replicated");
    let mut nodes = TarnCluster::start_separate(2, 1, |_| {
        quick(Settings::default())
            .set("mirror.state.topic.replication.factor", 2)
            .set("offsets.topic.replication.factor", 2)
            .set("min.insync.replicas", 1)
    });
    source.create_topic(topic, 1, json!({}));
    write(source, topic, "old", 0..100);
    let at = &nodes.bootstrap();
    succeeds(
        at,
        &format!("create m --source {} {ARCHIVE}", source.bootstrap),
    );
    succeeds(at, &format!("add m {topic} --replication-factor 2"));
    nodes.node(1).await_caught_up(source, topic, 1, SOON);
    let selection = format!("m {topic} --since {}", time_text(next_point(at)));
    let undo = &format!("undo {selection} --yes");
    assert_eq!(succeeds(at, undo)["topics"], json!([]));
    let restart = |nodes: &mut TarnCluster, id| {
        nodes.restart(id);
        for name in [topic.as_str(), "__consumer_offsets", "__mirror_state"] {
            nodes.await_in_sync(name);
        }
    };

    nodes.node(2).stop();
    write(source, topic, "old", 100..200);
    nodes.node(1).await_caught_up(source, topic, 1, SOON);
    delete_records(source, topic, 0, -1);
    await_start(&nodes.node(1).cluster(), topic, 0, 200);
    restart(&mut nodes, 2);
    nodes.node(1).stop();

    let at = &nodes.node(2).bootstrap();
    fails(at, undo, "broker 1 may have them");
    fails(
        at,
        &format!("restore {selection}"),
        "broker 1 may have them",
    );
    assert_eq!(source.end_offset(topic, 0), 200);
    succeeds(at, &format!("{undo} --force"));
    assert_eq!(values(source, topic, ""), numbered("old", 0..100));

    restart(&mut nodes, 1);
    succeeds(at, undo);
    assert_eq!(values(source, topic, ""), numbered("old", 0..200));
}
