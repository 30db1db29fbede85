//! What one node has on its disk is gone, damaged or old: it is filled from the others or refused
//! by name, and never decides what the others keep.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tarn_tests::cluster::{CLUSTER_ID, TarnCluster, storage_format, wipe};
use tarn_tests::load::assert_sound;
use tarn_tests::{segments, wait};

use super::{SETTLE_LIMIT, await_more, load};

const REFUSED_LIMIT: Duration = Duration::from_secs(20);

/// Any follower of the only partition.
fn follower(cluster: &TarnCluster, topic: &str) -> i32 {
    cluster.leader(topic, 0) % 3 + 1
}

#[test]
fn a_wiped_disk_is_refused_and_once_formatted_filled_from_the_others() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "wiped", 1);
    let id = follower(&cluster, "wiped");
    cluster.node(id).kill();
    wipe(cluster.node(id));
    cluster.node(id).launch_again();
    let process = cluster.node(id).process();
    let status = process.wait(REFUSED_LIMIT).unwrap();
    let said = process.tail(3);
    assert!(!status.success(), "{said}");
    assert!(said.contains("tarn storage format --cluster-id"), "{said}");
    await_more(&load, 100);
    let formatted = storage_format(cluster.node(id).dir(), CLUSTER_ID);
    assert_eq!(formatted.code, 0, "{formatted:?}");
    cluster.restart(id);
    cluster.await_in_sync("wiped");
    // What it has now counts: the two others go, one after the other.
    for other in cluster.ids().filter(|other| *other != id) {
        cluster.node(other).kill();
        await_more(&load, 100);
        cluster.restart(other);
        cluster.await_in_sync("wiped");
    }
    assert_sound(&load.stop());
    cluster.assert_same_bytes("wiped", 1);
    cluster.check_healthy();
}

/// The only segment of a partition that has rolled none.
fn segment(dir: &Path) -> PathBuf {
    dir.join("00000000000000000000.log")
}

#[test]
fn a_flipped_byte_in_the_log_of_a_follower_is_mended_by_the_leader() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "flipped", 1);
    let id = follower(&cluster, "flipped");
    let dir = cluster.partition_dir(id, "flipped", 0);
    // The records acknowledged so far can all be in one batch.
    wait::until(SETTLE_LIMIT, "four batches in the follower's log", || {
        let count = segments::batches(&dir).map_err(|e| format!("{e:#}"))?.len();
        (count >= 4).then_some(()).ok_or_else(|| count.to_string())
    });
    cluster.node(id).kill();
    let file = segment(&dir);
    let mut bytes = fs::read(&file).unwrap();
    let all = segments::batches(&dir).unwrap();
    let before: usize = all[..all.len() / 2].iter().map(|b| b.bytes.len()).sum();
    // The last byte of a batch in the middle: a value.
    bytes[before - 1] ^= 1;
    fs::write(&file, bytes).unwrap();
    await_more(&load, 100);
    cluster.restart(id);
    cluster.await_in_sync("flipped");
    let leader = cluster.leader("flipped", 0);
    cluster.node(leader).kill();
    await_more(&load, 100);
    cluster.restart(leader);
    assert_sound(&load.stop());
    cluster.assert_same_bytes("flipped", 1);
    cluster.check_healthy();
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success(), "copy of {}", from.display());
}

#[test]
fn an_old_copy_of_a_disk_decides_nothing() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "old", 1);
    let id = follower(&cluster, "old");
    let data = cluster.node(id).dir().join("data");
    let kept = cluster.node(id).dir().join("kept");
    cluster.node(id).stop();
    copy(&data, &kept);
    cluster.restart(id);
    await_more(&load, 500);
    cluster.await_in_sync("old");
    cluster.node(id).kill();
    fs::remove_dir_all(&data).unwrap();
    copy(&kept, &data);
    cluster.node(id).launch_again();
    let leader = cluster.leader("old", 0);
    cluster.node(leader).kill();
    cluster.restart(leader);
    await_more(&load, 100);
    assert_sound(&load.stop());
    cluster.assert_same_bytes("old", 1);
    cluster.check_healthy();
}

/// All nodes are killed at once, and a record that was acknowledged before is there afterwards,
/// whichever two come back first.
#[test]
fn any_two_nodes_are_enough_after_all_were_killed() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "two", 1);
    for away in cluster.ids() {
        for id in cluster.ids() {
            cluster.node(id).kill();
        }
        for id in cluster.ids().filter(|id| *id != away) {
            cluster.node(id).launch_again();
        }
        await_more(&load, 100);
        cluster.restart(away);
        cluster.await_in_sync("two");
    }
    assert_sound(&load.stop());
    cluster.assert_same_bytes("two", 1);
    cluster.check_healthy();
}
