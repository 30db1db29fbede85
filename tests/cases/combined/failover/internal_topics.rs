//! The internal topics that a failover needs.

use kafka_protocol::messages::DeleteTopicsRequest;
use serde_json::json;

use super::*;

const POLICY_VIOLATION: i16 = 44;
const OF_MIRRORS: [&str; 3] = ["__mirror_state", "__mirror_history", "__mirror_source_ends"];

#[test]
fn five_replicas_fail_over_with_two_nodes_lost() {
    fail_over_with_two_of_five_lost(5, [2, 3]);
}

#[test]
fn three_replicas_fail_over_when_the_other_two_nodes_are_lost() {
    fail_over_with_two_of_five_lost(3, []);
}

/// Kills the nodes in `lost`, and all that have no replica of the topic.
fn fail_over_with_two_of_five_lost<const N: usize>(replicas: i32, lost: [i32; N]) {
    let (mut source, mut cluster) = (source(), TarnCluster::start_of(5, &SMALL));
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    run(
        cluster.node(1),
        &format!("--add --mirror m --topic t --replication-factor {replicas} --wait"),
    );
    let hosts = cluster.partitions("t").unwrap().remove(0).replica_nodes;
    for id in &hosts {
        await_copy(&source, cluster.node(id.0));
    }
    let is_kept = |id: &i32| hosts.contains(&(*id).into()) && !lost.contains(id);
    let (kept, lost): (Vec<_>, Vec<_>) = cluster.ids().partition(is_kept);
    for topic in OF_MIRRORS {
        wait::until(SETTLE_LIMIT, "five in-sync replicas", || {
            let partitions = cluster.partitions(topic)?;
            let has_grown = partitions.iter().all(|it| it.isr_nodes.len() == 5);
            has_grown
                .then_some(())
                .ok_or(format!("{topic}: {partitions:?}"))
        });
    }
    source.kill();
    for id in lost {
        cluster.node(id).kill();
    }
    wait::until(SETTLE_LIMIT, "both are fenced", || {
        let isr = cluster.partitions(OF_MIRRORS[0])?.remove(0).isr_nodes;
        (isr.len() == 3).then_some(()).ok_or(format!("{isr:?}"))
    });
    fail_over(cluster.node(kept[0]), "m");
    write(&ports(&cluster), "t", "new", 10..20);
}

#[test]
fn internal_topics_can_be_deleted_only_without_mirrors_and_are_recreated() {
    let (source, tarn) = (source(), Tarn::start_with(&SMALL));
    let commit = json!({"group": "g", "topic": "t", "offset": 4});
    let delete_all = || {
        let names = OF_MIRRORS.into_iter().chain(["__consumer_offsets"]);
        let request = DeleteTopicsRequest::default()
            .with_timeout_ms(30_000)
            .with_topic_names(names.map(|it| TopicName(it.into())).collect());
        let response = RawClient::connect(tarn.port())
            .unwrap()
            .call(5, &request)
            .unwrap();
        Vec::from_iter(response.responses.iter().map(|it| it.error_code))
    };
    for mirror in ["first", "second"] {
        follow(&tarn, mirror, &source, &[]);
        tarn.cluster().call("commit_offset", commit.clone());
        assert_eq!(delete_all(), [POLICY_VIOLATION; 4]);
        let expiring = json!({"topic": "__mirror_state", "set": {"cleanup.policy": "delete"}});
        let rejected = tarn.cluster().try_call("alter_topic", expiring);
        assert!(
            format!("{rejected:?}").contains("cleanup.policy=compact"),
            "{rejected:?}"
        );
        fail_over(&tarn, mirror);
        run(&tarn, &format!("--delete --mirror {mirror}"));
        assert_eq!(delete_all(), [0; 4]);
    }
}
