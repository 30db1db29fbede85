//! The internal topics that a failover needs.

use kafka_protocol::messages::DeleteTopicsRequest;
use serde_json::json;

use super::*;

const POLICY_VIOLATION: i16 = 44;
const OF_MIRRORS: [&str; 3] = ["__mirror_state", "__mirror_history", "__mirror_source_ends"];

#[test]
fn five_replicas_fail_over_with_two_nodes_lost() {
    let (mut source, mut cluster) = (source(), TarnCluster::start_of(5, &SMALL));
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    run(
        cluster.node(1),
        "--add --mirror m --topic t --replication-factor 5 --wait",
    );
    for id in cluster.ids() {
        await_copy(&source, cluster.node(id));
    }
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
    for id in [2, 3] {
        cluster.node(id).kill();
    }
    wait::until(SETTLE_LIMIT, "both are fenced", || {
        let isr = cluster.partitions("t")?.remove(0).isr_nodes;
        (isr.len() == 3).then_some(()).ok_or(format!("{isr:?}"))
    });
    fail_over(cluster.node(1), "m");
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
