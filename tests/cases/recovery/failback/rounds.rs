//! Two clusters of three nodes take turns, while producers write to both and nodes are killed.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use tarn_tests::cluster::TarnCluster;
use tarn_tests::ports::placements;
use tarn_tests::process::Output;
use tarn_tests::settings::Settings;

use super::*;

/// Failovers with their way back; `TARN_TEST_FAILBACKS` gives another number for the long form.
const ROUNDS: usize = 2;
const PARTITIONS: i32 = 3;

/// Offers new values to every node and partition of a cluster, each value once, until dropped.
struct Writer {
    stop: mpsc::Sender<()>,
    acknowledged: mpsc::Receiver<(i32, Vec<String>)>,
    values: Vec<String>,
}

impl Writer {
    fn start(cluster: &TarnCluster, stem: String) -> Writer {
        let ports: Vec<u16> = cluster.ids().map(|id| cluster.placement(id).port).collect();
        let ((stop, stopped), (tell, acknowledged)) = (mpsc::channel(), mpsc::channel());
        thread::spawn(move || {
            let places = ports
                .iter()
                .flat_map(|port| (0..PARTITIONS).map(|it| (*port, it)));
            for (n, (port, partition)) in places.cycle().enumerate() {
                if stopped.recv_timeout(Duration::from_millis(5)) != Err(RecvTimeoutError::Timeout)
                {
                    return;
                }
                let values = named(&format!("{stem}-{n}"), 0..5);
                if try_write(port, ("t", partition), &values).is_ok() {
                    let _ = tell.send((partition, values));
                }
            }
        });
        Writer {
            stop,
            acknowledged,
            values: Vec::new(),
        }
    }

    /// Waits until each partition has taken a batch that was sent after this call began.
    fn await_more(&mut self) {
        self.values
            .extend(self.acknowledged.try_iter().flat_map(|it| it.1));
        let mut batches = [0; PARTITIONS as usize];
        wait::until(SETTLE_LIMIT, "writes to each partition", || {
            for (partition, values) in self.acknowledged.try_iter() {
                batches[partition as usize] += 1;
                self.values.extend(values);
            }
            batches
                .iter()
                .all(|it| *it >= 2)
                .then_some(())
                .ok_or(format!("{batches:?}"))
        });
    }

    /// All values that were acknowledged.
    fn finish(mut self) -> Vec<String> {
        drop(self.stop);
        self.values
            .extend(self.acknowledged.iter().flat_map(|it| it.1));
        self.values
    }
}

/// Repeats a command that may meet an election.
fn until_success(line: &str, run: impl Fn(&str) -> Output) -> String {
    wait::until(SETTLE_LIMIT, line, || match run(line) {
        output if output.code == 0 => Ok(output.stdout),
        output => Err(output.stderr),
    })
}

fn insist(cluster: &TarnCluster, line: &str) {
    until_success(line, |line| cluster.mirrors(&words(line)));
}

fn kill_one(cluster: &mut TarnCluster) -> i32 {
    let [node, delay, ..] = *uuid::Uuid::new_v4().as_bytes();
    let (id, delay) = (
        i32::from(node % 3) + 1,
        Duration::from_millis(u64::from(delay / 2)),
    );
    println!("kill of node {id} after {delay:?}");
    thread::sleep(delay);
    cluster.node(id).kill();
    id
}

fn restart_one(cluster: &mut TarnCluster) {
    let id = kill_one(cluster);
    cluster.restart(id);
}

fn create_mirror(copy: &mut TarnCluster, mirror: &str, source: &TarnCluster) {
    let file = copy.node(1).mirror_config(mirror, &source.bootstrap(), &[]);
    copy.mirrors_ok(&["--create", "--mirror", mirror, "--mirror-config", &file]);
}

fn await_converged(source: &TarnCluster, copy: &TarnCluster) {
    source.assert_same_bytes("t", PARTITIONS);
    for partition in 0..PARTITIONS {
        for id in copy.ids() {
            let dir = |of: &TarnCluster| of.partition_dir(id, "t", partition);
            await_same_dirs(&dir(source), &dir(copy));
        }
    }
    copy.await_in_sync("t");
}

/// `new` takes over from `old`, which then mirrors it. `safe` are the values that must stay for
/// good. Gives how many records were cut.
fn round(n: usize, old: &mut TarnCluster, new: &mut TarnCluster, safe: &mut Vec<String>) -> usize {
    let back = format!("m{}", n + 1);
    create_mirror(old, &back, new);
    let mut at_old = Writer::start(old, format!("old{n}"));
    let mut at_new = Writer::start(new, format!("new{n}"));
    at_old.await_more();
    insist(new, &format!("--remove --mirror m{n} --topic t"));
    restart_one(if n % 3 == 2 { old } else { new });
    at_new.await_more();
    at_old.await_more();
    insist(old, &format!("--add --mirror {back} --topic t"));
    // The first time the way back must do without that node.
    let away = (n == 0).then(|| kill_one(old));
    if away.is_none() {
        restart_one(if n % 5 == 4 { new } else { old });
    }
    insist(
        old,
        &format!("--add --mirror {back} --topic t --wait --timeout-ms 30000"),
    );
    away.into_iter().for_each(|id| old.restart(id));
    safe.extend(at_new.finish());
    let at_old = at_old.finish();
    await_converged(new, old);

    let dir = |partition| new.partition_dir(1, "t", partition);
    let log: BTreeSet<String> = (0..PARTITIONS).flat_map(|it| stored(&dir(it))).collect();
    assert_eq!(
        safe.iter().find(|it| !log.contains(*it)),
        None,
        "lost from the promoted side"
    );
    let truncated = |action: &str| {
        until_success(&format!("truncated {action} {back}"), |line| {
            old.subcommand(line)
        })
    };
    let export = exported(&truncated("export"));
    let cut = BTreeSet::from_iter(export.iter().cloned());
    assert_eq!(cut.len(), export.len(), "a record is exported twice");
    assert_eq!(cut.intersection(&log).next(), None, "cut and copied again");
    let is_gone = |it: &&String| !log.contains(*it) && !cut.contains(*it);
    assert_eq!(
        at_old.iter().find(is_gone),
        None,
        "neither in the log nor kept"
    );
    // Copying goes on where the cut begins, so this is where the logs must have parted.
    let parted_at = |partition| {
        let is_new = |value: &String| value.starts_with(&format!("new{n}-"));
        json!([partition, stored(&dir(partition)).iter().position(is_new)])
    };
    let cuts = parse(&truncated("list --json"))["truncations"].take();
    let mut firsts = columns(&cuts, "partition firstOffset");
    firsts.as_array_mut().unwrap().dedup();
    assert_eq!(firsts, (0..PARTITIONS).map(parted_at).collect::<Value>());
    cut.len()
}

#[test]
fn two_clusters_take_turns_and_no_acknowledged_record_is_gone() {
    let rounds = std::env::var("TARN_TEST_FAILBACKS").map_or(ROUNDS, |it| it.parse().unwrap());
    let settings = Settings::default().set("mirror.state.topic.num.partitions", 3);
    let start = |id| TarnCluster::start_as(id, placements(3), |_, _| settings.clone());
    let [mut old, mut new] = ["black-box-cluster-east", "black-box-cluster-west"].map(start);
    old.cluster().call(
        "create_topic",
        json!({"topic": "t", "partitions": PARTITIONS, "rf": 3}),
    );
    let mut writer = Writer::start(&old, "first".into());
    writer.await_more();
    let (mut safe, mut cut, began) = (writer.finish(), 0, Instant::now());
    create_mirror(&mut new, "m0", &old);
    insist(&new, "--add --mirror m0 --topic t --wait");
    await_converged(&old, &new);
    for n in 0..rounds {
        cut += round(n, &mut old, &mut new, &mut safe);
        std::mem::swap(&mut old, &mut new);
    }
    println!(
        "{rounds} failovers and failbacks with {} kills in {:?}: {} records of promoted sides, 0 \
         lost; {cut} cut and exported; 0 cut needlessly",
        2 * rounds,
        began.elapsed(),
        safe.len()
    );
    old.check_healthy();
    new.check_healthy();
}
