//! The planned switch from a real Kafka: producers that stop late, never, or come back; the
//! deadline; Ctrl-C and kills after each phase. It is never left half done. Not here: drills.

mod late_fence;
pub(super) mod scene;

use std::time::{Duration, Instant};

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use self::scene::*;
use crate::cluster::mirror::{Victim, id_of};
use crate::fixture::{leave_open, sample_topic};
use crate::subcommands::shell;
use crate::transactions::protocol::Raw;

const PHASES: [&str; 7] = [
    "begin", "catch-up", "fence", "quiet", "groups", "commit", "writable",
];
const QUICK: &str = "--quiet-period 300ms --lease 5m";
/// Does not come to its commit.
const ENDLESS: &str = "--quiet-period 1h --timeout 2h";

/// `TARN_TEST_PROMOTE=all` asks for every fault after every phase.
fn is_long() -> bool {
    std::env::var_os("TARN_TEST_PROMOTE").is_some()
}

#[test]
fn a_promotion_is_whole_or_leaves_everything_as_before() {
    let mut tarn = Tarn::start_with(&RIGHTS);
    let keys = [
        ("mirror.acl.sync.enable", "true"),
        ("mirror.metadata.refresh.interval.ms", "500"),
        // The sync copies a foreign denial of writes, for which the check would reject a promote.
        ("mirror.promote.require.check", "false"),
    ];
    let scene = Scene::new(&tarn, &keys);
    let topics = scene.topics();
    a_fence_is_not_copied_and_ends_with_its_lease(&scene, &mut tarn, &topics);
    an_open_transaction_is_waited_for(&scene, &topics);
    a_fence_stops_producers_and_groups_move(&scene, &tarn, &topics);
    interrupts_and_kills_of_the_tool(&scene);
    only_own_fences_are_lifted_and_none_locks_readers_out(&scene, &tarn);
    producers_that_cannot_be_fenced(&scene);
    tarn.check_healthy();
}

/// The lift that follows an abort can reach the source after the next run has set its fence.
#[test]
fn a_promotion_ends_with_its_fence_although_a_late_lift_has_deleted_it() {
    let tarn = Tarn::start_with(&RIGHTS);
    let scene = Scene::new(&tarn, &[]);
    let topics = scene.topics();
    let mut tool = scene.promote(&topics, "--quiet-period 2s --lease 5m");
    tool.freeze_after("fence");
    scene.assert_fenced(&topics);
    late_fence::delete_denials(scene.source.port(), &topics[0]);
    let (code, said) = tool.end();
    assert_eq!(code, 0, "{said}");
    scene.assert_fenced(&topics);
}

fn a_fence_is_not_copied_and_ends_with_its_lease(
    scene: &Scene,
    tarn: &mut Tarn,
    topics: &[String],
) {
    let mut first = scene.promote(topics, &format!("{ENDLESS} --lease 1h"));
    first.freeze_after("fence");
    first.0.kill();
    scene.assert_fenced(topics);
    create_acl(scene.source.port(), TOPIC, "later", ALLOW_ALL);
    await_acls(tarn.port(), "later", 1);
    assert_eq!(acls(tarn.port(), &topics[0]), 1);

    let mut second = scene.promote(topics, &format!("{ENDLESS} --lease 1s"));
    second.freeze_after("begin");
    tarn.kill();
    tarn.restart();
    scene.assert_as_before(topics);
    second.ends_with(1, "its lease expired");
    scene.assert_as_before(topics);
}

fn an_open_transaction_is_waited_for(scene: &Scene, topics: &[String]) {
    let (source, name) = (scene.source.cluster(), json!({"name": topics[1]}));
    leave_open(&source, &topics[1], &topics[1], 2);
    let tool = scene.promote(topics, &format!("{QUICK} --timeout 5s"));
    tool.ends_with(2, "Not promoted within 5.0s");
    scene.assert_as_before(topics);
    source.call("txn_commit", name.clone());
    source.call("producer_close", name);
}

#[test]
fn an_abort_needs_permission_on_both_clusters() {
    const TRANSACTIONAL_ID: i8 = 5;
    let [source, tarn] = [(); 2].map(|()| Tarn::start_with(&RIGHTS));
    source.cluster().create_topic("t", 1, json!({}));
    tarn.create_mirror(
        "m",
        &source.bootstrap(),
        &[("mirror.acl.sync.enable", "false")],
    );
    tarn.add_topics("m", "t");
    let source_port = source.port();
    Raw::begin(source_port, "allowed", "t", "open");
    let denied = [("here", tarn.port()), ("there", source_port)].map(|(id, port)| {
        let producer = Raw::begin(source_port, id, "t", "open");
        for rule in [ALLOW_ALL, DENY_WRITE] {
            create_acl(port, TRANSACTIONAL_ID, id, rule);
        }
        producer
    });
    // Interrupts the command once it waits for the other two.
    let script = "tarn mirror promote m t --abort-transactions --yes >log 2>&1 &
         while kill -0 $! && ! grep -q 'transaction aborted' log; do sleep 0.1; done
         kill $!; wait; cat log";
    let log = shell(&tarn, script).stdout;
    let reports = [
        "1 open transaction aborted",
        "you need WRITE",
        "principal needs WRITE",
    ];
    assert!(reports.iter().all(|words| log.contains(words)), "{log}");
    for producer in denied {
        producer.await_state("Ongoing");
    }
}

fn a_fence_stops_producers_and_groups_move(scene: &Scene, tarn: &Tarn, topics: &[String]) {
    let producer = Producer::start(&scene.source, &topics[0]);
    let group = json!({"group": "readers", "topic": topics[0], "offset": 4});
    scene.source.cluster().call("commit_offset", group.clone());
    let mut tool = scene.promote(topics, QUICK);
    tool.freeze_after("fence");
    scene.assert_fenced(topics);
    let (code, said) = tool.end();
    println!("{said}");
    assert_eq!(code, 0);
    let (plan, _) = said.split_once("\nfence:").unwrap();
    for words in ["deny WRITE to all users", "To give up: abort the promote"] {
        assert!(plan.contains(words), "{words}: {said}");
    }
    producer.stop();
    scene.assert_promoted(topics);
    scene.assert_fenced(topics);
    assert_eq!(tarn.cluster().call("group_offset", group)["offset"], 4);
    assert!(write(tarn.port(), &topics[0]).is_some());
    scene
        .promote(topics, QUICK)
        .ends_with(0, "by an earlier command");
    let (code, said) = scene
        .start(&format!("unfence m {}", topics.join(" ")))
        .end();
    let (plan, _) = said.split_once("lift:").expect(&said);
    assert_eq!(code, 0, "{said}");
    assert!(plan.contains("Delete ACL: the fence"), "{said}");
    await_acls(scene.source.port(), &topics[0], 1);
}

fn interrupts_and_kills_of_the_tool(scene: &Scene) {
    let mut topics = scene.topics();
    for phase in PHASES {
        let mut tool = scene.promote(&topics, QUICK);
        tool.freeze_after(phase);
        let was_committed = tool.has_ended("commit");
        tool.interrupt();
        let (code, said) = tool.end();
        println!("Ctrl-C after {phase}: exit {code}");
        if code == 2 && !was_committed {
            scene.assert_as_before(&topics);
        } else {
            assert_eq!(code, 0, "{said}");
            scene.assert_promoted(&topics);
            scene.assert_fenced(&topics);
            topics = scene.topics();
        }
    }
    for phase in if is_long() { &PHASES[..] } else { &["quiet"] } {
        let mut tool = scene.promote(&topics, QUICK);
        tool.freeze_after(phase);
        tool.0.kill();
        scene.promote(&topics, QUICK).ends_with(0, "verify:");
        scene.assert_promoted(&topics);
        scene.assert_fenced(&topics);
        topics = scene.topics();
    }
}

fn only_own_fences_are_lifted_and_none_locks_readers_out(scene: &Scene, tarn: &Tarn) {
    let ([ours, foreign], port) = (scene.topics(), scene.source.port());
    create_acl(port, TOPIC, &foreign, DENY_WRITE);
    let topics = [ours, foreign, sample_topic(&scene.source, "open", 1, 1)];
    tarn.add_topics("m", &topics[2]);
    let mut tool = scene.promote(&topics, &format!("{ENDLESS} --lease 1h"));
    tool.freeze_after("fence");
    scene.assert_fenced(&topics[..1]);
    assert_eq!(acls(port, &topics[2]), 0);
    // A failover does not wait for a promotion, and ends it.
    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--topic", &topics[2], "--wait"]);
    tool.ends_with(1, "2 of 3 topics fenced");
    scene.assert_as_before(&topics[..1]);
    assert_eq!(acls(port, &topics[1]), 2);
}

fn producers_that_cannot_be_fenced(scene: &Scene) {
    let (never, late, port) = (scene.topics(), scene.topics(), scene.source.port());
    let period = Duration::from_secs(1);
    let producer = Producer::start(&scene.source, &never[0]);
    let (code, said) = scene
        .promote(&never, "--no-fence --quiet-period 1s --timeout 5s")
        .end();
    // On a machine that stalls for so long the producer has in fact stopped.
    if producer.stop() < period {
        assert_eq!(code, 2, "{said}");
        scene.assert_as_before(&never);
    } else {
        println!("the producer that never stops was held up: {said}");
    }

    create_acl(port, CLUSTER, "kafka-cluster", ALLOW_ALL);
    create_acl(port, CLUSTER, "kafka-cluster", DENY_ALTER);
    // The transaction keeps the tool waiting, however slow the producer is.
    let (source, name) = (scene.source.cluster(), json!({"name": late[1]}));
    leave_open(&source, &late[1], &late[1], 1);
    let mut tool = scene.promote(&late, "--quiet-period 1s");
    wait::until(LIMIT, "the tool waits while records come", || {
        let is_waiting = tool.has_ended("fence");
        assert!(write(port, &late[0]).is_some());
        is_waiting.then_some(()).ok_or(tool.0.output())
    });
    source.call("txn_commit", name.clone());
    source.call("producer_close", name);
    tool.freeze_after("commit");
    scene.assert_promoted(&late);
    let lost = write(port, &late[0]).unwrap();
    let is_in_time = !tool.has_ended("writable");
    let (code, said) = tool.end();
    println!("{said}");
    assert!(said.contains("needs ALTER") && (code == 3 || !is_in_time));
    let (code, said) = scene.promote(&late, &format!("{QUICK} --json")).end();
    let range = json!([{"topic": late[0], "partition": 0, "first": lost, "last": lost}]);
    let compact = String::from_iter(said.split_whitespace());
    assert!(code == 3 && compact.contains(&range.to_string()), "{said}");
}

#[test]
fn the_fence_of_a_promotion_does_not_outlive_the_way_back() {
    let (mut old, mut new) = (Tarn::start_with(&RIGHTS), Tarn::start_with(&RIGHTS));
    old.cluster().create_topic("t", 1, json!({}));
    old.cluster().produce_many("t", 1, 5, 10, json!({}));
    create_acl(old.port(), TOPIC, "t", ALLOW_ALL);
    new.create_mirror("m", &old.bootstrap(), &[]);
    new.add_topics("m", "t");
    new.subcommand_ok("promote m --all --quiet-period 300ms --yes");
    assert_eq!(write(old.port(), "t"), None);
    old.create_mirror("back", &new.bootstrap(), &[]);
    old.add_topics("back", "t");
    new.kill();
    old.mirrors_ok(&["--remove", "--mirror", "back", "--topic", "t", "--wait"]);
    old.cluster().produce_many("t", 1, 1, 10, json!({}));
    assert_eq!(acls(old.port(), "t"), 1);
    old.check_healthy();
}

#[test]
fn a_promotion_survives_the_loss_of_any_node_after_any_phase() {
    let mut cluster = TarnCluster::start(&[]);
    let mut scene = Scene::new(cluster.node(1), &[]);
    // `None` coordinates the name of the mirror: it syncs groups and watches the lease.
    let victims = [
        Some(Victim::Leader),
        Some(Victim::Controller),
        Some(Victim::StateLeader),
        None,
    ];
    let cases: Vec<_> = if is_long() {
        PHASES
            .iter()
            .flat_map(|phase| victims.map(|it| (*phase, it)))
            .collect()
    } else {
        ["fence", "groups", "commit"]
            .into_iter()
            .zip(victims)
            .collect()
    };
    for (phase, victim) in cases {
        let topics = scene.topics();
        topics.iter().for_each(|topic| cluster.await_in_sync(topic));
        let id = match victim {
            Some(victim) => id_of(&cluster, victim, &topics[0]),
            None => {
                let states = cluster.partitions("__mirror_state").unwrap().len() as i32;
                cluster.leader("__mirror_state", i32::from(b'm') % states)
            }
        };
        let producer = Producer::start(&scene.source, &topics[0]);
        // The tool knows no other address than that of the node that dies.
        scene.bootstrap = cluster.node(id).bootstrap();
        let mut tool = scene.promote(&topics, "--quiet-period 1s --lease 5m");
        tool.freeze_after(phase);
        cluster.node(id).kill();
        let killed = Instant::now();
        tool.ends_with(0, "verify:");
        println!(
            "{victim:?} killed after {phase}: done {:?} later",
            killed.elapsed()
        );
        producer.stop();
        scene.bootstrap = cluster.bootstrap();
        scene.assert_promoted(&topics);
        scene.assert_fenced(&topics);
        cluster.restart(id);
        cluster.await_whole();
        cluster.await_in_sync("__mirror_state");
        cluster.assert_same_bytes(&topics[0], 1);
    }
    cluster.check_healthy();
}
