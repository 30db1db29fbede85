//! What was acknowledged holds after a restart that follows a failed sync, a lost journal or a full
//! disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::disk::Ext4;
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::{not_run, wait};

use super::{TOPIC, assert_complete, await_records, separate, source, start, with_topic, write};
use crate::damage::SmallDisk;

const JOURNAL: [&str; 3] = ["journal.0", "journal.1", "replay-checkpoint"];

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Takes all free space of the file system of `dir`, until the returned file is removed.
fn fill(dir: &Path) -> PathBuf {
    let path = dir.join("filler");
    let error = io::copy(&mut io::repeat(0), &mut File::create(&path).unwrap()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    path
}

/// One node whose log directory is `data`. It makes no checkpoint while a case runs.
fn node_on(data: &Path) -> TarnCluster {
    let settings = [
        ("default.replication.factor", "1"),
        ("mirror.state.topic.num.partitions", "1"),
        ("log.flush.offset.checkpoint.interval.ms", "3600000"),
    ];
    TarnCluster::start_at(placements(1), &settings, |_, dir| {
        symlink(data, dir.join("data")).unwrap();
    })
}

fn segment(cluster: &TarnCluster, id: i32) -> PathBuf {
    let dir = cluster.partition_dir(id, TOPIC, 0);
    dir.join("00000000000000000000.log")
}

fn call(cluster: &TarnCluster, api: &str, version: i16, request: &Value) -> Value {
    let mut client = RawClient::connect(cluster.placement(1).port).unwrap();
    client.call_json(api, version, request).unwrap()
}

/// Creates a topic on a single node, and writes `value` to each partition.
fn create_with(cluster: &TarnCluster, topic: &str, partitions: i32, value: &str) {
    let wanted = json!({"Name": topic, "NumPartitions": partitions, "ReplicationFactor": 1});
    let request = json!({"Topics": [wanted], "timeoutMs": 30_000});
    let response = call(cluster, "CreateTopics", 5, &request);
    assert_eq!(response["Topics"][0]["ErrorCode"], 0, "{response}");
    let mut client = RawClient::connect(cluster.placement(1).port).unwrap();
    let (topic, batch) = (Topic::Name(topic.into()), raw::batch(raw::PLAIN, &[value]));
    for partition in 0..partitions {
        wait::until(
            SETTLE_LIMIT,
            "a write is acknowledged",
            || match raw::produce(&mut client, &topic, partition, batch.clone(), -1, 9) {
                Ok(Some(produced)) if produced.code == 0 => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
    }
}

/// The names in `dir` that start with `prefix`.
fn names_in(dir: &Path, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().flatten();
    let names = entries.map(|entry| entry.file_name().into_string().unwrap());
    names.filter(|name| name.starts_with(prefix)).collect()
}

/// Deletes a topic, and waits until its directories are gone from `data`.
fn delete(cluster: &TarnCluster, topic: &str, data: &Path) {
    let request = json!({"TopicNames": [topic], "TimeoutMs": 30_000});
    let response = call(cluster, "DeleteTopics", 5, &request);
    assert_eq!(response["Responses"][0]["ErrorCode"], 0, "{response}");
    wait::until(SETTLE_LIMIT, "the partitions are deleted", || {
        let left = names_in(data, topic);
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
}

/// ext4 on a thinly provisioned device, whose pool can fill up.
struct ThinDisk {
    disk: Ext4,
    pool: SmallDisk,
}

impl ThinDisk {
    fn mount(scratch: &Scratch) -> Option<ThinDisk> {
        let pool = SmallDisk::mount(&scratch.path().join("pool"), 72)?;
        let disk = Ext4::mount(&pool.0, 64)?;
        // This provisions the blocks of the file system's own structures, and no others.
        let image = pool.0.join("image");
        run(Command::new("fallocate").args(["-l", "64M"]).arg(image));
        run(Command::new("fstrim").arg(disk.path()));
        Some(ThinDisk { disk, pool })
    }

    /// Writes to unused blocks fail until the returned file is removed. All others still work.
    fn exhaust(&self) -> PathBuf {
        run(Command::new("sync").arg("-f").arg(self.disk.path()));
        fill(&self.pool.0)
    }

    /// Restarts the node with the page cache as it is, and then with an empty one.
    fn assert_survives_remount(&self, cluster: &mut TarnCluster, records: usize) {
        start(cluster, &[1]);
        await_records(cluster, records);
        cluster.node(1).stop();
        let cached = fs::read(segment(cluster, 1)).unwrap();
        self.disk.power_on();
        let stored = fs::read(segment(cluster, 1)).unwrap();
        assert!(stored == cached, "the disk lacks records");
        start(cluster, &[1]);
        await_records(cluster, records);
        cluster.check_healthy();
    }
}

#[test]
fn journaled_records_and_metadata_survive_a_failed_sync_and_a_restart() {
    let scratch = Scratch::new("thin");
    let Some(thin) = ThinDisk::mount(&scratch) else {
        return not_run::note("device: no file system can be mounted here");
    };
    let mut cluster = with_topic(node_on(thin.disk.path()));
    // The journal grows ahead, so the later records fit in blocks that it already has.
    write(&cluster, 5..45);
    let filler = thin.exhaust();
    write(&cluster, 45..55);
    let synced = File::open(segment(&cluster, 1)).unwrap().sync_data();
    assert!(synced.is_err(), "the pool has space");
    // The metadata of this topic needs new blocks, so its sync stops the node.
    let wanted = json!({"Name": "wide", "NumPartitions": 300, "ReplicationFactor": 1});
    let mut client = RawClient::connect(cluster.placement(1).port).unwrap();
    let _ = client.call_json("CreateTopics", 5, &json!({"Topics": [wanted]}));
    let status = cluster.node(1).process().wait(SETTLE_LIMIT).unwrap();
    assert!(!status.success());
    fs::remove_file(filler).unwrap();
    thin.assert_survives_remount(&mut cluster, 55);
}

#[test]
fn mirrored_records_survive_a_failed_sync_and_a_restart() {
    let scratch = Scratch::new("thin");
    let Some(thin) = ThinDisk::mount(&scratch) else {
        return not_run::note("device: no file system can be mounted here");
    };
    let (source, mut cluster) = (source(), node_on(thin.disk.path()));
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    cluster.node(1).add_topics("m", TOPIC);
    await_records(&cluster, 5);
    // The source has the records by the time that the sync can fail.
    cluster.node(1).process().freeze(true);
    write(&source, 5..15);
    let filler = thin.exhaust();
    cluster.node(1).process().freeze(false);
    let status = cluster.node(1).process().wait(SETTLE_LIMIT).unwrap();
    assert!(!status.success());
    fs::remove_file(filler).unwrap();
    thin.assert_survives_remount(&mut cluster, 15);
}

/// Kills a node, and removes its journal and the records that a power cut would leave only there.
fn lose_journal(cluster: &mut TarnCluster, id: i32) {
    cluster.node(id).kill();
    File::create(segment(cluster, id)).unwrap();
    for name in JOURNAL {
        fs::remove_file(cluster.node(id).dir().join("data").join(name)).unwrap();
    }
}

#[test]
fn a_replica_that_lost_its_journal_does_not_lead_before_it_catches_up() {
    let mut cluster = separate();
    cluster.node(3).stop();
    write(&cluster, 5..10);
    cluster.node(2).kill();
    lose_journal(&mut cluster, 1);
    start(&mut cluster, &[1, 3]);
    let output = cluster.node(1).process().output();
    assert!(output.contains("before they can lead"), "{output}");
    wait::until(SETTLE_LIMIT, "the partition waits for broker 2", || {
        let partition = cluster.partitions(TOPIC)?.remove(0);
        assert!(![1, 3].contains(&partition.leader_id.0), "{partition:?}");
        let is_waiting = partition.leader_id.0 == -1;
        is_waiting.then_some(()).ok_or(format!("{partition:?}"))
    });
    start(&mut cluster, &[2]);
    assert_complete(&mut cluster, 10);
}

#[test]
fn a_single_node_reports_a_lost_journal_once() {
    let mut cluster = source();
    lose_journal(&mut cluster, 1);
    for _ in 0..2 {
        start(&mut cluster, &[1]);
        let output = cluster.node(1).process().output();
        let reports = output.matches("the journal of the log directory is missing");
        assert_eq!(reports.count(), 1, "{output}");
        cluster.node(1).kill();
    }
}

#[test]
fn a_node_starts_on_a_disk_that_is_too_full_for_its_journal_and_deletes_a_topic() {
    let scratch = Scratch::new("full");
    let Some(disk) = SmallDisk::mount(&scratch.path().join("disk"), 24) else {
        return not_run::note("device: no small file system can be mounted here");
    };
    let mut cluster = with_topic(node_on(&disk.0));
    write(&cluster, 5..100);
    create_with(&cluster, "large", 4, &"v".repeat(900_000));
    cluster.node(1).kill();
    // As if the records had been in write buffers.
    File::create(segment(&cluster, 1)).unwrap();
    fill(&disk.0);
    for _ in 0..2 {
        cluster.node(1).kill();
        start(&mut cluster, &[1]);
        let consume = |topic: &str| {
            raw::consume(
                cluster.placement(1).port,
                &Topic::Name(topic.into()),
                0,
                false,
            )
        };
        assert_eq!(consume("large").unwrap().len(), 1);
        assert!(consume(TOPIC).is_err(), "an incomplete log is served");
    }
    delete(&cluster, "large", &disk.0);
    await_records(&cluster, 100);
    write(&cluster, 100..101);
    cluster.check_healthy();
    cluster.node(1).stop();
    assert_eq!(names_in(&disk.0, "journal"), [""; 0]);
}

#[test]
fn a_topic_that_is_deleted_on_a_full_disk_stays_deleted() {
    let scratch = Scratch::new("full");
    let Some(disk) = SmallDisk::mount(&scratch.path().join("disk"), 24) else {
        return not_run::note("device: no small file system can be mounted here");
    };
    let mut cluster = node_on(&disk.0);
    create_with(&cluster, "gone", 200, "v");
    // With a second link to each file, the deletion frees nothing.
    let links = disk.0.join("links");
    fs::create_dir(&links).unwrap();
    let mut link = Command::new("cp");
    run(link
        .current_dir(&disk.0)
        .arg("-al")
        .args(names_in(&disk.0, "gone"))
        .arg(links));
    let filler = fill(&disk.0);
    delete(&cluster, "gone", &disk.0);
    cluster.node(1).kill();
    fs::remove_file(filler).unwrap();
    start(&mut cluster, &[1]);
    assert_eq!(names_in(&disk.0, "gone"), [""; 0]);
}

#[test]
fn followers_have_stored_the_log_start_when_delete_records_is_acknowledged() {
    let mut cluster = separate();
    let topic = json!({"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "Offset": 3}]});
    let request = json!({"Topics": [topic], "TimeoutMs": 30_000});
    let response = call(&cluster, "DeleteRecords", 1, &request);
    for id in [3, 2, 1] {
        cluster.node(id).kill();
    }
    let deleted = &response["Topics"][0]["Partitions"][0];
    assert_eq!(deleted["LowWatermark"], 3, "{response}");
    for id in cluster.ids() {
        let path = cluster
            .partition_dir(id, TOPIC, 0)
            .join("partition.metadata");
        let stored = fs::read_to_string(path).unwrap();
        assert!(stored.contains("log_start_offset: 3\n"), "{id}: {stored}");
    }
}
