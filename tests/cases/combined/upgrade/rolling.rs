//! Rolling upgrades from the previous release in `TARN_TEST_FORMER_BIN`, and rollbacks to it.

use std::path::Path;

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::load::{Load, Plan, assert_sound};
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::tarn::{Tarn, program, write_config};
use tarn_tests::{segments, wait};

use super::{add_scram_user, former_program, install, run, succeeds};

/// Three nodes with producers and a consumer group, which mirror a source that is under load too.
struct Loaded {
    loads: [Load; 2],
    cluster: TarnCluster,
    source: Tarn,
    failed_over: Vec<String>,
}

impl Loaded {
    fn start() -> Loaded {
        let settings = [
            ("offsets.topic.num.partitions", "3"),
            ("mirror.state.topic.num.partitions", "3"),
        ];
        let former = former_program();
        let mut cluster =
            TarnCluster::start_at(placements(3), &settings, |_, dir| install(dir, &former));
        let source = Tarn::start();
        source.cluster().create_topic("copy", 3, json!({}));
        cluster.cluster().call(
            "create_topic",
            json!({"topic": "own", "partitions": 3, "rf": 3}),
        );
        cluster
            .node(1)
            .create_mirror("dr", &source.bootstrap(), &[]);
        cluster.node(1).add_topics("dr", "copy");
        let copied = Plan {
            producers: 1,
            members: 0,
            ..Plan::of(source.bootstrap(), "copy", 3)
        };
        let loads = [Plan::of(cluster.bootstrap(), "own", 3), copied].map(Load::start);
        let mut loaded = Loaded {
            loads,
            cluster,
            source,
            failed_over: Vec::new(),
        };
        loaded.work();
        loaded
    }

    /// Waits for full ISRs and more load, then mirrors a new topic and fails it over. The tools of
    /// both releases take turns.
    fn work(&mut self) {
        for topic in ["own", "copy", "__consumer_offsets", "__mirror_state"] {
            self.cluster.await_in_sync(topic);
        }
        let goal = self.loads[0].acknowledged() + 200;
        wait::until(SETTLE_LIMIT, "more acknowledgements", || {
            let load = &self.loads[0];
            (load.acknowledged() >= goal)
                .then_some(())
                .ok_or_else(|| load.described())
        });
        let (step, source) = (self.failed_over.len(), self.source.cluster());
        let topic = format!("step-{step}");
        source.create_topic(&topic, 3, json!({}));
        source.produce_many(&topic, 3, 9, 8, json!({}));
        let node = self.cluster.node([1, 2, 3][step % 3]);
        let tool = |verb: &str| {
            let at = format!("--bootstrap-server {} --mirror dr", node.bootstrap());
            let command = format!("mirrors {at} {verb} --topic {topic} --wait");
            succeeds(run(
                &[program(), former_program()][step % 2],
                node.dir(),
                &command,
            ));
        };
        tool("--add");
        node.await_caught_up(&source, &topic, 3, SETTLE_LIMIT);
        tool("--remove");
        node.cluster().produce_many(&topic, 3, 3, 8, json!({}));
        assert_eq!(add_scram_user(node, &topic), 0);
        self.failed_over.push(topic);
    }

    fn replace(&mut self, id: i32, program: &Path) {
        let node = self.cluster.node(id);
        node.stop();
        install(node.dir(), program);
        node.restart();
        self.work();
    }

    fn check(self) {
        let Loaded {
            loads,
            mut cluster,
            source,
            failed_over,
        } = self;
        loads
            .into_iter()
            .for_each(|load| assert_sound(&load.stop()));
        cluster
            .node(1)
            .await_caught_up(&source.cluster(), "copy", 3, SETTLE_LIMIT);
        for topic in failed_over
            .iter()
            .map(String::as_str)
            .chain(["own", "copy"])
        {
            cluster.assert_same_bytes(topic, 3);
        }
        for partition in 0..3 {
            let copy = cluster.partition_dir(1, "copy", partition);
            segments::same(&source.partition_dir("copy", partition), &copy).unwrap();
        }
        for topic in &failed_over {
            cluster.cluster().produce_many(topic, 3, 3, 8, json!({}));
            for partition in 0..3 {
                assert_eq!(
                    cluster.cluster().consume(topic, partition, true).len(),
                    5,
                    "{topic}"
                );
            }
        }
        cluster.check_healthy();
    }
}

#[test]
#[ignore = "needs the previous release in TARN_TEST_FORMER_BIN"]
fn three_loaded_nodes_upgrade_and_roll_back() {
    let mut loaded = Loaded::start();
    for program in [program(), former_program()] {
        (1..=3).for_each(|id| loaded.replace(id, &program));
    }
    loaded.check();
}

#[test]
#[ignore = "needs the previous release in TARN_TEST_FORMER_BIN"]
fn a_single_node_upgrades_and_rolls_back() {
    let source = Tarn::start();
    let (scratch, placement) = (Scratch::new("single"), placements(1).remove(0));
    write_config(scratch.path(), &placement, &[]);
    install(scratch.path(), &former_program());
    let mut node = Tarn::launch_in(scratch, &placement);
    node.await_ready();
    node.create_mirror("dr", &source.bootstrap(), &[]);
    for (topic, next) in [("a", program()), ("b", former_program()), ("c", program())] {
        let live = format!("{topic}-live");
        for topic in [topic, &live] {
            source.cluster().create_topic(topic, 1, json!({}));
            source.cluster().produce_many(topic, 1, 3, 8, json!({}));
            node.add_topics("dr", topic);
            node.await_caught_up(&source.cluster(), topic, 1, SETTLE_LIMIT);
        }
        node.mirrors_ok(&["--remove", "--mirror", "dr", "--topic", topic, "--wait"]);
        node.cluster().produce_many(topic, 1, 1, 8, json!({}));
        let offset = json!({"group": "g", "topic": topic, "partition": 0, "offset": 2});
        node.cluster().call("commit_offset", offset.clone());
        node.stop();
        install(node.dir(), &next);
        node.restart();
        node.await_state("dr", "STOPPED", SETTLE_LIMIT, |row| row["topic"] == topic);
        node.cluster().produce_many(topic, 1, 1, 8, json!({}));
        assert_eq!(node.cluster().consume(topic, 0, true).len(), 5);
        assert_eq!(node.cluster().call("group_offset", offset)["offset"], 2);
        source.cluster().produce_many(&live, 1, 3, 8, json!({}));
        node.await_caught_up(&source.cluster(), &live, 1, SETTLE_LIMIT);
    }
    node.kill();
    node.restart();
    assert_eq!(node.cluster().consume("a", 0, true).len(), 5);
}
