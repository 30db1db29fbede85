//! Creating and reassigning partitions while a broker is down.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreateTopicsRequest, TopicName,
};
use tarn_tests::cluster::TarnCluster;

use super::{
    TOPIC, assert_complete, await_isr, await_records, call, name, separate, source, start, write,
};

#[test]
fn topics_and_mirror_topics_are_created_with_one_replica_offline() {
    let source = source();
    let mut cluster = TarnCluster::start(&[]);
    cluster.node(3).stop();
    for (factor, error) in [(4, 38), (3, 0)] {
        let topic = CreatableTopic::default()
            .with_name(TopicName("local".into()))
            .with_num_partitions(3)
            .with_replication_factor(factor);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        assert_eq!(call(&cluster, 1, 5, &request).topics[0].error_code, error);
    }
    for partition in cluster.partitions("local").unwrap() {
        assert_eq!(partition.replica_nodes[2], BrokerId(3));
        assert_eq!(partition.isr_nodes, partition.replica_nodes[..2]);
    }
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    cluster.node(1).add_topics("m", TOPIC);
    await_records(&cluster, 5);
    start(&mut cluster, &[3]);
    cluster.await_in_sync("local");
    assert_complete(&mut cluster, 5);
}

#[test]
fn a_reassignment_waits_for_a_target_replica_that_is_down_and_stays_writable() {
    let mut cluster = separate();
    cluster.node(3).stop();
    let target = vec![BrokerId(1), BrokerId(3)];
    let partition = ReassignablePartition::default().with_replicas(Some(target.clone()));
    let topic = ReassignableTopic::default()
        .with_name(name())
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    assert_eq!(
        call(&cluster, 1, 0, &request).responses[0].partitions[0].error_code,
        0
    );
    write(&cluster, 5..10);
    await_isr(&cluster, &[1, 2]);
    start(&mut cluster, &[3]);
    await_isr(&cluster, &[1, 3]);
    assert_eq!(cluster.partitions(TOPIC).unwrap()[0].replica_nodes, target);
    await_records(&cluster, 10);
}
