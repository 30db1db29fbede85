//! Ways around the rights that have worked against Kafka or its peers, and the audit log.

use bytes::BytesMut;
use kafka_protocol::records::{
    Compression, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};
use serde_json::{Value, json};
use tarn_tests::cluster::{CLUSTER_ID, TarnCluster};
use tarn_tests::ports::placements;
use tarn_tests::raw::{self, RawClient, Writer};
use tarn_tests::tarn::Tarn;

use super::{
    CLUSTER_DENIED, TOPIC_DENIED, acls_of, call, call_until, create_topic, error, grant, guarded,
    guarded_controller, log_in, produce, write_one,
};

const TRANSACTION_DENIED: i64 = 53;

/// A node with the topics `mine` and `theirs`, its administrator, and the port where eve logs in.
fn node(acls_of_eve: &[&str], more: &[(&str, &str)]) -> (Tarn, RawClient, u16) {
    let settings = guarded(&["eve"]).with("", more.iter().copied());
    let tarn = Tarn::start_with(&settings.pairs());
    let mut admin = RawClient::connect(tarn.port()).unwrap();
    for topic in ["mine", "theirs"] {
        create_topic(&mut admin, topic);
        write_one(&mut admin, topic);
    }
    grant(&mut admin, "eve", acls_of_eve);
    (tarn, admin, settings.port("USERS"))
}

fn fetch(topic: &str) -> Value {
    json!({"Topics": [{"Topic": topic, "Partitions": [{"PartitionMaxBytes": 1_000}]}]})
}

/// CVE-2018-17196.
#[test]
fn a_hand_made_produce_skips_no_check() {
    let (_tarn, mut admin, port) = node(&["allow write topic mine"], &[]);
    let mut eve = log_in(port, "eve");
    let batch = |transactional| {
        raw::batch(
            Writer {
                producer_id: 5,
                epoch: 0,
                sequence: 0,
                transactional,
            },
            &["v"],
        )
    };
    let mut named = produce("mine", &batch(true));
    named["TransactionalId"] = json!("not-hers");
    let mut second = produce("mine", &batch(false));
    let hidden = second["TopicData"].as_array_mut().unwrap();
    hidden.push(named["TopicData"][0].clone());
    for request in [named, second, produce("mine", &batch(true))] {
        assert_eq!(
            error(&call(&mut eve, "Produce", 9, request)),
            TRANSACTION_DENIED
        );
    }
    let behind = produce("mine", &[batch(false), batch(true)].concat());
    assert_ne!(error(&call(&mut eve, "Produce", 9, behind)), 0);
    let mut foreign = produce("theirs", &batch(false));
    assert_eq!(
        error(&call(&mut eve, "Produce", 9, foreign.clone())),
        TOPIC_DENIED
    );
    foreign["Acks"] = json!(0);
    assert!(eve.call_json("Produce", 9, &foreign).is_err(), "closed");
    for topic in ["mine", "theirs"] {
        let next = call(
            &mut admin,
            "Produce",
            9,
            produce(topic, &raw::batch(raw::PLAIN, &["v"])),
        );
        assert_eq!(
            next["Responses"][0]["PartitionResponses"][0]["BaseOffset"],
            1
        );
    }
}

#[test]
fn forbidden_records_are_not_decompressed() {
    /// Processor time that the allowed batches take, in ticks of 10 ms.
    const WORK_TICKS: u64 = 100;
    let (mut tarn, _, port) = node(&["allow write topic mine"], &[]);
    let mut eve = log_in(port, "eve");
    let mut plain = raw::batch(raw::PLAIN, &[&"0".repeat(64 << 20)]);
    let records = RecordBatchDecoder::decode(&mut plain).unwrap().records;
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::Gzip,
    };
    let mut bomb = BytesMut::new();
    RecordBatchEncoder::encode(&mut bomb, &records, &options).unwrap();
    let stat = format!("/proc/{}/stat", tarn.process().id());
    let ticks = || -> u64 {
        let text = std::fs::read_to_string(&stat).unwrap();
        text.split(' ')
            .skip(13)
            .take(2)
            .flat_map(str::parse::<u64>)
            .sum()
    };
    let mut send = |topic| error(&call(&mut eve, "Produce", 9, produce(topic, &bomb)));
    let (start, mut sent) = (ticks(), 0);
    while ticks() - start < WORK_TICKS {
        assert_eq!(send("mine"), 0);
        sent += 1;
    }
    let start = ticks();
    (0..sent).for_each(|_| assert_eq!(send("theirs"), TOPIC_DENIED));
    let spent = ticks() - start;
    println!("{sent} batches: {WORK_TICKS} ticks when allowed, {spent} when forbidden");
    assert!(spent < WORK_TICKS / 2);
}

#[test]
fn a_fetch_session_does_not_outlive_a_right() {
    let (_tarn, mut admin, port) = node(&["allow read topic mine"], &[]);
    let mut eve = log_in(port, "eve");
    let open = |client: &mut RawClient, topic| {
        let mut request = fetch(topic);
        request["SessionEpoch"] = json!(0);
        call(client, "Fetch", 12, request)["SessionId"].clone()
    };
    let (own, foreign) = (open(&mut eve, "mine"), open(&mut admin, "theirs"));
    let mut next = |id: &Value, epoch: i32| {
        let answer = call(
            &mut eve,
            "Fetch",
            12,
            json!({"SessionId": id, "SessionEpoch": epoch}),
        );
        let bytes = answer["Responses"][0]["Partitions"][0]["Records"].as_i64();
        (error(&answer), bytes > Some(0))
    };
    assert_eq!(next(&own, 1), (0, true));
    assert_eq!(next(&foreign, 1), (TOPIC_DENIED, false));
    call(
        &mut admin,
        "DeleteAcls",
        3,
        json!({"Filters": [acls_of("eve")]}),
    );
    assert_eq!(next(&own, 2), (TOPIC_DENIED, false));
    grant(&mut admin, "*", &["allow read topic mi*"]);
    assert_eq!(next(&own, 3), (0, true));
}

/// CVE-2024-27309, from the log after a kill and from the snapshot after a stop.
#[test]
fn removing_one_acl_leaves_the_others_in_force() {
    let open = [("allow.everyone.if.no.acl.found", "true")];
    let (mut tarn, mut admin, port) = node(&["deny read topic theirs"], &open);
    grant(&mut admin, "*", &["allow read topic theirs"]);
    grant(
        &mut admin,
        "bob",
        &["allow read topic theirs", "allow read topic mine"],
    );
    let codes = || {
        ["mine", "theirs"].map(|it| error(&call(&mut log_in(port, "eve"), "Fetch", 12, fetch(it))))
    };
    assert_eq!(codes(), [TOPIC_DENIED; 2]);
    call(
        &mut admin,
        "DeleteAcls",
        3,
        json!({"Filters": [acls_of("bob")]}),
    );
    assert_eq!(codes(), [0, TOPIC_DENIED]);
    for end in [Tarn::kill, |tarn: &mut Tarn| _ = tarn.stop()] {
        end(&mut tarn);
        tarn.restart();
        call_until(&mut log_in(port, "eve"), 0, "Fetch", 12, fetch("mine"));
        assert_eq!(codes(), [0, TOPIC_DENIED]);
    }
}

#[test]
fn the_audit_log_has_denials_and_changes_and_cannot_be_flooded_or_forged() {
    let (mut tarn, mut admin, port) = node(&["allow read topic mine"], &[]);
    let mut eve = log_in(port, "eve");
    let mut lines = |with: &str| {
        let log = tarn.process().output();
        assert!(!log.contains("\nforged"));
        log.lines()
            .filter(|line| line.contains("tarn_audit") && line.contains(with))
            .count()
    };
    assert_eq!(
        lines("acl=ALLOW User:eve from * to READ TOPIC:LITERAL:mine"),
        1
    );
    call(&mut eve, "Metadata", 12, json!({}));
    assert_eq!(lines("denied"), 0, "a filtered list is no denial");
    call(&mut eve, "Fetch", 12, fetch("theirs"));
    let line = "denied principal=\"User:eve\" host=127.0.0.1 api=\"Fetch\" operation=READ \
                resource=TOPIC \"theirs\"";
    assert_eq!(lines(line), 1);
    let mut flood = |name: &str| {
        call(
            &mut eve,
            "DescribeGroups",
            5,
            json!({"Groups": vec![name; 1_000]}),
        )
    };
    flood("\nforged");
    // A minute may end in the middle.
    assert!((99..=200).contains(&lines("forged")));
    let level = json!({"Resources": [{"ResourceType": 8, "ResourceName": "1",
        "Configs": [{"Name": "tarn_audit", "Value": "DEBUG"}]}]});
    call_until(&mut admin, 0, "IncrementalAlterConfigs", 1, level);
    flood("each");
    assert_eq!(lines("\"each\""), 1_000);
}

/// What only nodes send: whether to a controller, API, version.
const OF_NODES: [(bool, &str, i16); 13] = [
    (true, "Fetch", 17),
    (true, "FetchSnapshot", 1),
    (true, "Vote", 2),
    (true, "BeginQuorumEpoch", 1),
    (true, "EndQuorumEpoch", 1),
    (true, "BrokerRegistration", 4),
    (true, "BrokerHeartbeat", 1),
    (true, "UpdateRaftVoter", 0),
    (true, "AppendMetadata", 0),
    (true, "RelayMessages", 0),
    (false, "ReadMirrorStates", 0),
    (false, "WriteMirrorStates", 0),
    (false, "BumpLeaderEpochs", 0),
];

/// CVE-2018-1288. Eve may do everything to every topic and mirror, and calls from the nodes' host.
#[test]
fn what_only_nodes_send_needs_cluster_action_at_every_node() {
    let nodes = [(); 3].map(|()| guarded_controller(&["eve", "node", "super"]));
    let mut cluster =
        TarnCluster::start_each(placements(3), |at, _| nodes[at.id as usize - 1].0.clone());
    let mut admin = RawClient::connect(cluster.node(2).port()).unwrap();
    grant(
        &mut admin,
        "eve",
        &["allow all topic *", "allow all mirror *"],
    );
    grant(
        &mut admin,
        "node",
        &["allow action cluster", "allow describe cluster"],
    );
    let log =
        |partition: Value| json!([{"TopicName": "__cluster_metadata", "Partitions": [partition]}]);
    let quorum = json!({"Topics": log(json!({}))});
    for (_, ports) in &nodes {
        let [mut eve, mut node] = ["eve", "node"].map(|user| ports.map(|port| log_in(port, user)));
        // Two of the three pass it on.
        call_until(&mut node[0], 0, "DescribeQuorum", 2, quorum.clone());
        for api in [
            "DescribeQuorum",
            "AddRaftVoter",
            "RemoveRaftVoter",
            "UpdateFeatures",
        ] {
            assert_eq!(
                error(&call(&mut eve[0], api, 0, json!({}))),
                CLUSTER_DENIED,
                "{api}"
            );
        }
        for (controller, api, version) in OF_NODES {
            let request = match api {
                "AppendMetadata" => json!({"ClusterId": CLUSTER_ID, "NodeId": 9}),
                "Fetch" | "FetchSnapshot" => json!({"ClusterId": "other"}),
                _ => json!({}),
            };
            let code = |as_user: &mut [RawClient; 2]| {
                error(&call(
                    &mut as_user[usize::from(controller)],
                    api,
                    version,
                    request.clone(),
                ))
            };
            assert_eq!(code(&mut eve), CLUSTER_DENIED, "{api}");
            assert_ne!(code(&mut node), CLUSTER_DENIED, "{api}");
        }
        let mut follower = fetch("t");
        follower["ReplicaId"] = json!(3);
        assert_eq!(
            error(&call(&mut eve[0], "Fetch", 12, follower.clone())),
            TOPIC_DENIED
        );
        assert_ne!(
            error(&call(&mut node[0], "Fetch", 12, follower)),
            TOPIC_DENIED
        );
        let mirror_key = json!({"KeyType": 3, "Key": "m"});
        assert_eq!(
            error(&call(&mut eve[0], "FindCoordinator", 3, mirror_key)),
            CLUSTER_DENIED
        );

        // CLUSTER_ACTION makes no voter.
        let stranger = json!({"ReplicaId": 9, "ReplicaEpoch": 9_000, "LastOffsetEpoch": 8_999});
        let vote = call(
            &mut node[1],
            "Vote",
            0,
            json!({"ClusterId": CLUSTER_ID, "Topics": log(stranger)}),
        );
        let vote = &vote["Topics"][0]["Partitions"][0];
        assert!(
            vote["VoteGranted"] == 0 && vote["LeaderEpoch"].as_i64() < Some(9_000),
            "{vote}"
        );
    }

    // Alone, a node cannot know whether the ACLs of its snapshot still hold.
    cluster.node(1).stop();
    cluster.node(2).kill();
    cluster.node(3).kill();
    cluster.node(1).launch_again();
    let [mut node, mut root] = ["node", "super"].map(|user| log_in(nodes[0].1[1], user));
    assert_eq!(
        error(&call(&mut node, "DescribeAcls", 3, acls_of("eve"))),
        CLUSTER_DENIED
    );
    assert_eq!(
        error(&call(&mut root, "DescribeAcls", 3, acls_of("eve"))),
        0
    );
    cluster.node(2).launch_again();
    call_until(&mut node, 0, "DescribeAcls", 3, acls_of("eve"));
}
