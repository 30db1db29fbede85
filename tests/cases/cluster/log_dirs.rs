//! One of a node's two log directories is replaced or removed, as `docs/operating.md` describes.

use std::fs;
use std::path::Path;
use std::process::Command;

use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, TarnCluster, wipe};
use tarn_tests::ports::placements;
use tarn_tests::raw::{self, PLAIN, RawClient};
use tarn_tests::settings::{Settings, with_settings};
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::{process, segments, wait};

use super::create_raw;

const PARTITIONS: i32 = 12;
/// The first directory also holds the metadata log.
const DIRS: [&str; 2] = ["data", "second"];

/// Node 1 has two log directories, and every partition of `t` has one record.
fn start() -> TarnCluster {
    let mut cluster = TarnCluster::start_each(placements(3), |placement, dir| {
        let dirs = DIRS.map(|name| dir.join(name).display().to_string());
        match placement.id {
            1 => Settings::default().set("log.dirs", dirs.join(",")),
            _ => Settings::default(),
        }
    });
    create_raw(
        &mut RawClient::connect(cluster.node(1).port()).unwrap(),
        "t",
        PARTITIONS,
    );
    for partition in 0..PARTITIONS {
        let leader = cluster.leader("t", partition);
        let mut client = RawClient::connect(cluster.node(leader).port()).unwrap();
        wait::until(SETTLE_LIMIT, "the leader accepts a record", || {
            let appended = client.append("t", partition, raw::batch(PLAIN, &["value"]), -1, 9);
            appended.map_err(|rejected| format!("{rejected:?}"))
        });
    }
    await_replicas(&mut cluster, [6, 6]);
    cluster
}

/// The partitions of `t` that have records in a log directory.
fn replicas_in(dir: &Path) -> usize {
    let has_records = |partition: &i32| {
        let batches = segments::batches(&dir.join(format!("t-{partition}")));
        batches.is_ok_and(|batches| !batches.is_empty())
    };
    (0..PARTITIONS).filter(has_records).count()
}

fn await_replicas(cluster: &mut TarnCluster, wanted: [usize; 2]) {
    let dirs = DIRS.map(|name| cluster.node(1).dir().join(name));
    wait::until(SETTLE_LIMIT, "node 1 has all its replicas", || {
        let found = dirs.each_ref().map(|dir| replicas_in(dir));
        (found == wanted).then_some(()).ok_or(format!("{found:?}"))
    });
    cluster.await_in_sync("t");
}

fn format_new_dirs(node: &Tarn) {
    let mut command = Command::new(program());
    command
        .args([
            "storage",
            "format",
            "--ignore-formatted",
            "--cluster-id",
            CLUSTER_ID,
            "--config",
        ])
        .arg(node.dir().join("server.properties"));
    let formatted = process::run(command, SETTLE_LIMIT).unwrap();
    assert_eq!(formatted.code, 0, "{formatted:?}");
}

/// Starts a node that must exit with an error, and returns the end of its log.
fn refused_start(node: &mut Tarn) -> String {
    node.launch_again();
    let status = node.process().wait(SETTLE_LIMIT).unwrap();
    let log = node.process().tail(10);
    assert!(!status.success(), "{log}");
    log
}

#[test]
fn either_disk_can_be_replaced_and_gets_its_replicas_back() {
    let mut cluster = start();
    for replaced in DIRS.into_iter().rev() {
        let node = cluster.node(1);
        node.stop();
        fs::remove_dir_all(node.dir().join(replaced)).unwrap();
        let log = refused_start(node);
        assert!(
            log.contains("tarn storage format --ignore-formatted"),
            "{log}"
        );
        format_new_dirs(node);
        node.restart();
        await_replicas(&mut cluster, [6, 6]);
    }
    let log = cluster.node(1).process().output();
    for harmful in ["delete the topic", "topics are deleted", "set aside"] {
        assert!(!log.contains(harmful), "{log}");
    }
    cluster.check_healthy();
}

#[test]
fn the_replicas_of_a_removed_directory_move_to_the_remaining_one() {
    let mut cluster = start();
    let node = cluster.node(1);
    node.stop();
    fs::remove_dir_all(node.dir().join(DIRS[1])).unwrap();
    let file = node.dir().join("server.properties");
    let remaining = node.dir().join(DIRS[0]).display().to_string();
    let config = with_settings(
        fs::read_to_string(&file).unwrap(),
        &[("log.dirs", &remaining)],
    );
    fs::write(file, config).unwrap();
    node.restart();
    await_replicas(&mut cluster, [12, 0]);
    cluster.assert_same_bytes("t", PARTITIONS);
    cluster.check_healthy();
}

#[test]
fn partitions_are_kept_when_every_controller_has_lost_its_metadata() {
    let mut cluster = start();
    for id in cluster.ids() {
        cluster.node(id).kill();
    }
    for id in cluster.ids() {
        wipe(cluster.node(id));
        format_new_dirs(cluster.node(id));
    }
    cluster.node(2).launch_again();
    cluster.node(3).launch_again();
    let log = refused_start(cluster.node(1));
    assert!(log.contains("restore the metadata log"), "{log}");
    assert_eq!(replicas_in(&cluster.node(1).dir().join(DIRS[1])), 6);
}
