//! Metadata takes effect while logs are being opened, and those logs catch up with it.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tarn_metadata::{Record, ResourceType};
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages::{ConfigRecord, PartitionChangeRecord, RemoveTopicRecord};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::world::{World, batch, id, produce, topic_records};

const WAIT_MAX: Duration = Duration::from_secs(30);

/// A `partition.metadata` that is a pipe: reading it blocks until this value is dropped.
struct SlowFile {
    path: PathBuf,
    writer: Option<File>,
}

impl SlowFile {
    fn create(world: &World, topic: &str) -> SlowFile {
        let dir = world.dir.path().join(format!("{topic}-0"));
        fs::create_dir(&dir).unwrap();
        let path = dir.join("partition.metadata");
        assert!(
            Command::new("mkfifo")
                .arg(&path)
                .status()
                .unwrap()
                .success()
        );
        SlowFile { path, writer: None }
    }

    async fn await_reader(&mut self) {
        let path = self.path.clone();
        let open = tokio::task::spawn_blocking(|| File::options().write(true).open(path));
        self.writer = Some(timeout(WAIT_MAX, open).await.unwrap().unwrap().unwrap());
    }
}

impl Drop for SlowFile {
    fn drop(&mut self) {
        // Unblocks any thread that is still waiting to open the other end.
        let _both_ends = File::options().read(true).write(true).open(&self.path);
        let _ = fs::remove_file(&self.path);
    }
}

/// Creates the topic `slow`, and returns while its log is being opened.
async fn begin_to_open(world: &mut World) -> (SlowFile, JoinHandle<()>) {
    let mut file = SlowFile::create(world, "slow");
    world.enforce(&topic_records("slow", 1)).await;
    let replicas = world.replicas.clone();
    let opening = tokio::spawn(async move { replicas.update_logs().await });
    file.await_reader().await;
    (file, opening)
}

/// Makes broker 2 the leader and the only in-sync replica.
fn hand_over(topic: &str) -> Record {
    Record::PartitionChange(PartitionChangeRecord {
        topic_id: id(topic),
        partition_id: 0,
        replicas: Some(vec![1, 2]),
        isr: Some(vec![2]),
        leader: 2,
        ..Default::default()
    })
}

#[tokio::test]
async fn a_leader_changes_while_a_log_is_being_opened() {
    let mut world = World::new().await;
    let other = world.topic("other").await;
    let (file, opening) = begin_to_open(&mut world).await;
    let retention = Record::Config(ConfigRecord {
        resource_type: ResourceType::TOPIC.0,
        resource_name: Str::from("slow"),
        name: Str::from("retention.ms"),
        value: Some(Str::from("1234")),
        ..Default::default()
    });
    let changes = [hand_over("other"), hand_over("slow"), retention];
    timeout(WAIT_MAX, world.enforce(&changes)).await.unwrap();
    assert_eq!(other.leader(), NodeId(2));
    let progress = *world.replicas.progress().borrow();
    assert!(progress.complete < progress.in_force);

    drop(file);
    opening.await.unwrap();
    let slow = world.partition("slow");
    assert_eq!(slow.leader(), NodeId(2));
    assert_eq!(slow.log().config().retention_ms, 1234);
}

#[tokio::test]
async fn a_topic_that_is_recreated_while_its_log_is_being_opened_gets_a_new_log() {
    let mut world = World::new().await;
    let (file, opening) = begin_to_open(&mut world).await;
    let mut changes = vec![Record::RemoveTopic(RemoveTopicRecord {
        topic_id: id("slow"),
        ..Default::default()
    })];
    changes.extend(topic_records("again", 1));
    if let Record::Topic(topic) = &mut changes[1] {
        topic.name = Str::from("slow");
    }
    timeout(WAIT_MAX, world.enforce(&changes)).await.unwrap();

    drop(file);
    opening.await.unwrap();
    assert!(world.replicas.partition("slow", 0).is_err());
    world.replicas.update_logs().await;
    produce(&world.partition("slow"), batch(1));
    let stored = fs::read_to_string(world.dir.path().join("slow-0/partition.metadata")).unwrap();
    assert!(stored.contains(&id("again").to_string()), "{stored}");
}

/// Otherwise the work for a lost directory grows with the square of its replicas.
#[tokio::test]
async fn replacing_a_missing_log_reads_no_other_partition() {
    let mut world = World::new().await;
    produce(&*world.topic("lost").await, batch(1));
    world.apply(&[hand_over("lost")]).await;
    world.replicas.shutdown(7).await.unwrap();
    fs::remove_dir_all(world.dir.path().join("lost-0")).unwrap();
    world.restart(false).await;
    assert_eq!(world.replicas.offline_partitions().len(), 1);

    let _file = SlowFile::create(&world, "other");
    let replaced = async {
        while world.replicas.partition("lost", 0).is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WAIT_MAX, replaced).await.unwrap();
    assert_eq!(world.partition("lost").log().log_end_offset(), 0);
}
