//! Share partitions through leader changes, failover and failback.

use std::collections::BTreeSet;

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::clients::{await_lines, console_consumer};
use super::{Member, RELEASE, SETTINGS, Share, acquired, configure, partition_of};
use crate::fixture::{SOON, compacted, unique};

const STATE: &str = "__share_group_state";
const COORDINATOR_NOT_AVAILABLE: i64 = 15;

/// What the members of a group were told.
#[derive(Default)]
struct Ledger {
    delivered: BTreeSet<i64>,
    accepted: BTreeSet<i64>,
}

impl Ledger {
    /// Fetches a few records, and releases or accepts them. Returns whether there were any.
    fn work(&mut self, member: &mut Member, release: bool) -> bool {
        let few = json!({"MaxRecords": 7, "ShareAcquireMode": 1});
        let ranges = acquired(&member.send("ShareFetch", &[], &few));
        let offsets = || ranges.iter().flat_map(|it| it.0..=it.1);
        for offset in offsets() {
            assert!(!self.accepted.contains(&offset), "{offset} came again");
            self.delivered.insert(offset);
        }
        match ranges.first() {
            None => return false,
            // The other ranges stay locked.
            Some(&(first, last, _)) if release => {
                _ = member.acknowledge(&[(first, last, &[RELEASE])])
            }
            Some(_) if member.accept(&ranges) == 0 => self.accepted.extend(offsets()),
            Some(_) => {}
        }
        true
    }
}

fn at_leader(cluster: &mut TarnCluster, share: &Share, dead: i32) -> Share {
    let leader = wait::until(SETTLE_LIMIT, "the topic has a live leader", || {
        let leader = cluster.leader(&share.topic, 0);
        (leader != dead).then_some(leader).ok_or(leader.to_string())
    });
    let port = cluster.node(leader).port();
    Share {
        port,
        ..share.clone()
    }
}

fn assert_follower_names_the_leader(ports: &[u16], share: &Share) {
    let port = *ports.iter().find(|port| **port != share.port).unwrap();
    let follower = Share {
        port,
        ..share.clone()
    };
    let mut member = follower.member();
    for api in ["ShareFetch", "ShareAcknowledge"] {
        let response = member.send(api, &[], &json!({}));
        let (partition, leader) = (partition_of(&response), &response["NodeEndpoints"][0]);
        assert_eq!(partition["ErrorCode"], 6, "{response}");
        assert_eq!(partition["CurrentLeader"]["LeaderId"], leader["NodeId"]);
        assert_eq!(leader["Port"], share.port);
    }
}

#[test]
fn no_accepted_record_returns_and_none_is_lost_when_leaders_and_coordinators_die() {
    let mut cluster = TarnCluster::start(&SETTINGS);
    let ports: Vec<u16> = cluster.ids().map(|id| cluster.node(id).port()).collect();
    let topic = json!({"topic": "t", "rf": 3, "configs": {"min.insync.replicas": "2"}});
    let created = cluster.cluster().call("create_topic", topic);
    let share = Share::new(&ports, "t", created["topicId"].as_str().unwrap(), 0);
    configure(
        ports[0],
        &share.group,
        &[("share.delivery.count.limit", "10")],
    );
    configure(ports[0], "java", &[("share.auto.offset.reset", "earliest")]);
    let mut java = console_consumer(&cluster.bootstrap(), "java", "t");
    let mut share = at_leader(&mut cluster, &share, -1);
    assert_follower_names_the_leader(&ports, &share);
    let (mut ledger, mut end) = (Ledger::default(), 0);
    let kills = std::env::var("TARN_TEST_KILLS").map_or(2, |it| it.parse().unwrap());
    for topic in [STATE, "t"].into_iter().cycle().take(kills) {
        (0..5).for_each(|_| share.produce(10));
        end += 50;
        await_lines(&mut java, end as usize);
        let (mut holder, mut worker) = (share.member(), share.member());
        let held = holder.take_with(&json!({"MaxRecords": 3, "ShareAcquireMode": 1}));
        for release in [false, true, false, false, true] {
            wait::until(SOON, "records are acquired", || {
                (ledger.work(&mut worker, release).then_some(())).ok_or(String::new())
            });
        }
        assert!(!ledger.delivered.contains(&held[0].0), "two owners");
        [STATE, "t"].iter().for_each(|it| cluster.await_in_sync(it));
        let victim = cluster.leader(topic, 0);
        cluster.node(victim).kill();
        drop((holder, worker));
        share = at_leader(&mut cluster, &share, victim);
        let mut worker = share.member();
        wait::until(SETTLE_LIMIT, "all records are delivered", || {
            while ledger.work(&mut worker, false) {}
            let count = ledger.delivered.len();
            (ledger.delivered.iter().copied().eq(0..end).then_some(())).ok_or(count.to_string())
        });
        cluster.restart(victim);
        share = at_leader(&mut cluster, &share, -1);
    }
    share.produce(1);
    await_lines(&mut java, end as usize + 1);
    cluster.check_healthy();
}

#[test]
fn a_failed_write_keeps_its_locks_and_an_unclean_election_moves_the_group_back() {
    let alone = [("share.coordinator.state.topic.replication.factor", "1")];
    let mut cluster = TarnCluster::start(&[&SETTINGS[..], &alone].concat());
    let ports: Vec<u16> = cluster.ids().map(|id| cluster.node(id).port()).collect();
    let admin = cluster.cluster();
    Share::new(
        &ports,
        "first",
        &admin.create_topic("first", 1, json!({})),
        0,
    );
    let coordinator = cluster.leader(STATE, 0);
    let (leader, follower) = (coordinator % 3 + 1, (coordinator + 1) % 3 + 1);
    let configs = json!({"unclean.leader.election.enable": "true", "min.insync.replicas": "1"});
    let topic = json!({"topic": "t", "assignment": [[leader, follower]], "configs": configs});
    let created = admin.call("create_topic", topic);
    let share = Share::new(&ports, "t", created["topicId"].as_str().unwrap(), 0);
    let share = at_leader(&mut cluster, &share, -1);
    configure(
        share.port,
        &share.group,
        &[("share.record.lock.duration.ms", "60000")],
    );
    share.produce(5);
    let (mut member, mut other) = (share.member(), share.member());
    assert_eq!(member.take(), [(0, 4, 1)]);
    cluster.node(coordinator).stop();
    assert_eq!(member.accept(&[(0, 4, 1)]), COORDINATOR_NOT_AVAILABLE);
    other.assert_nothing();
    cluster.restart(coordinator);
    other.assert_nothing();
    wait::until(SOON, "the same member can acknowledge again", || {
        let code = member.accept(&[(0, 4, 1)]);
        (code == 0).then_some(()).ok_or(code.to_string())
    });

    cluster.await_in_sync("t");
    cluster.node(follower).stop();
    share.produce(5);
    member.consume(&[(5, 9, 1)]);
    cluster.node(leader).kill();
    cluster.node(follower).restart();
    let share = Share {
        port: cluster.node(follower).port(),
        ..share
    };
    wait::until(SETTLE_LIMIT, "the follower is elected", || {
        let elected = cluster.partitions("t")?[0].leader_id.0;
        (elected == follower)
            .then_some(())
            .ok_or(elected.to_string())
    });
    share.produce(20);
    share.member().consume(&[(5, 24, 1)]);
    cluster.restart(leader);
    cluster.check_healthy();
}

fn mirror(tarn: &Tarn, name: &str, source: &Tarn) {
    tarn.create_mirror(
        name,
        &source.bootstrap(),
        &[("mirror.groups.include", "none")],
    );
    tarn.add_topics(name, "t");
    tarn.await_caught_up(&source.cluster(), "t", 1, SOON);
}

fn fail_over(tarn: &Tarn, mirror: &str) {
    tarn.mirrors_ok(&["--remove", "--mirror", mirror, "--topic", ".*"]);
    tarn.await_state(mirror, "STOPPED", SOON, |_| true);
}

#[test]
fn a_compacted_mirror_topic_is_consumed_through_a_failover() {
    let (kafka, mut tarn, topic) = (
        Kafka::shared(),
        Tarn::start_with(&SETTINGS),
        unique("sparse"),
    );
    compacted(kafka, &topic);
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&kafka.cluster(), &topic, 1, SOON);
    let share = Share::new(&[tarn.port()], &topic, &tarn.cluster().topic_id(&topic), 0);
    let mut member = share.member();
    // Compaction has left offsets 0 to 4 and 20 to 35. Only a consumer sees gaps within a batch.
    let ranges = member.take();
    assert!(
        matches!(ranges[..], [(0, 4..10, 1), (20, 35, 1)]),
        "{ranges:?}"
    );
    assert_eq!(member.accept(&ranges[..1]), 0);
    share.await_start(20);

    tarn.subcommand_ok("drill create m");
    let copy = format!("drill.{topic}");
    let drill = Share::new(&[tarn.port()], &copy, &tarn.cluster().topic_id(&copy), 20);
    drill.member().consume(&[(20, 35, 1)]);
    drill.await_start(36);

    // The locks survive the new leader epoch.
    fail_over(&tarn, "m");
    member.assert_nothing();
    assert_eq!(member.accept(&[(20, 35, 1)]), 0);
    share.await_start(36);
    let record = json!([{"key": "k", "value": "v"}]);
    tarn.cluster().produce(&topic, record, json!({}));
    member.consume(&[(36, 36, 1)]);
    tarn.check_healthy();
}

#[test]
fn a_failback_moves_groups_back_to_the_truncation() {
    let (mut a, mut b) = (Tarn::start_with(&SETTINGS), Tarn::start_with(&SETTINGS));
    let id = a.cluster().create_topic("t", 1, json!({}));
    let [active, idle] = [(); 2].map(|()| Share::new(&[a.port()], "t", &id, 0));
    active.produce(5);
    mirror(&b, "m", &a);
    fail_over(&b, "m");
    active.produce(5);
    active.member().consume(&[(0, 9, 1)]);
    idle.member().consume(&[(0, 9, 1)]);
    // Only one of the groups is in memory when the log changes.
    a.stop();
    a.restart();
    let mut member = active.member();
    member.assert_nothing();

    // The other log grows past the groups' position.
    let at_b = Share {
        port: b.port(),
        ..active.clone()
    };
    at_b.produce(20);
    mirror(&a, "back", &b);
    member.consume(&[(5, 24, 1)]);
    idle.member().consume(&[(5, 24, 1)]);
    a.check_healthy();
    b.check_healthy();
}
