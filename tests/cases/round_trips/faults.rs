//! Puts a cluster into a state in which it responds although it is broken, and heals it.

use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use serde_json::json;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::{cluster, wait};

use super::cluster::{Cluster, LIMIT};
use super::names::Topic;
use super::plan::{Fault, Side, State};
use super::scene::Scene;
use super::snapshot::{Partition, Record, Snapshot};
use super::standby::{Outcome, PROBE_PAUSE, TARN_HOSTS_AFTER};

/// A command that waits for the end of a fault gets it after this time.
const FAULT_TIME: Duration = Duration::from_secs(5);
/// Links are cut this long before a command, so that the quorum's fetches and the brokers' sessions
/// time out within `FAULT_TIME`.
const CUT_LEAD_TIME: Duration = Duration::from_secs(3);

/// A fault around the leader of one partition.
pub(super) struct Broken {
    fault: Fault,
    pub(super) partition: Partition,
    /// The leader before the fault.
    pub(super) victim: i32,
    /// Differs from `victim` if that was deposed.
    leader: i32,
    /// The offset and the value of a record that `leader` acknowledged during the fault.
    late: Option<(i64, String)>,
}

impl Broken {
    /// Brings the state about.
    pub(super) fn enter(scene: &Scene<'_>, fault: Fault) -> Broken {
        let cluster = scene.cluster(fault.side);
        cluster.await_in_sync();
        let mut topic = scene.names.topic(Topic::Events);
        if !cluster.topics().contains(&topic) {
            topic = "__consumer_offsets".into();
        }
        let victim = cluster.leader(&topic);
        let mut broken = Broken {
            fault,
            partition: Partition { topic, index: 0 },
            victim,
            leader: victim,
            late: None,
        };
        println!("  {fault:?} begins at node {victim}");
        broken.lose_packets(scene);
        if matches!(fault.state, State::BrokenLink | State::NoQuorum) {
            thread::sleep(CUT_LEAD_TIME);
        }
        if fault.state == State::DeposedLeader {
            let has_moved =
                |row: &MetadataResponsePartition| ![victim, -1].contains(&row.leader_id.0);
            broken.leader = broken.await_metadata(cluster, has_moved).leader_id.0;
        }
        broken
    }

    fn lose_packets(&self, scene: &Scene<'_>) {
        let before = match self.fault.side {
            Side::Kafka => 0,
            Side::Tarn => TARN_HOSTS_AFTER,
        };
        let host = |step: i32| before + (self.victim - 1 + step) % 3 + 1;
        let [leader, next, last] = [0, 1, 2].map(host);
        let port = scene.cluster(self.fault.side).address(self.victim).port();
        let stall = |follower| scene.network().lose_port(follower, leader, port);
        let cut = |links: &[(i32, i32)]| {
            for (one, other) in links {
                scene.network().cut(*one, *other);
            }
        };
        match self.fault.state {
            State::StalledFollower => stall(next),
            State::TooFewInSync => [next, last].into_iter().for_each(stall),
            State::BrokenLink => cut(&[(leader, next)]),
            State::DeposedLeader => cut(&[(leader, next), (leader, last)]),
            State::NoQuorum => cut(&[(leader, next), (leader, last), (next, last)]),
        }
    }

    /// Asks a broker other than the victim.
    fn await_metadata(
        &self,
        cluster: &Cluster<'_>,
        is_done: impl Fn(&MetadataResponsePartition) -> bool,
    ) -> MetadataResponsePartition {
        let address = cluster.address(self.victim % 3 + 1);
        wait::until(LIMIT, &format!("{:?} is reached", self.fault), || {
            let rows = cluster::partitions(address, &self.partition.topic);
            let rows = rows.map_err(|error| format!("{error:#}"))?;
            let found = rows
                .iter()
                .find(|row| row.partition_index == 0 && is_done(row));
            found.cloned().ok_or_else(|| format!("{rows:?}"))
        })
    }

    /// Writes a record with `acks=1`. Only then can a follower fall out of the ISR.
    pub(super) fn write(&mut self, scene: &mut Scene<'_>) {
        let value = scene.workload.next_number().to_string();
        let cluster = scene.cluster(self.fault.side);
        let mut client = RawClient::connect_to(cluster.address(self.leader)).unwrap();
        let offset = wait::until(LIMIT, "the leader accepts a record", || {
            let batch = raw::batch(raw::PLAIN, &[&value]);
            let appended = client.append(&self.partition.topic, 0, batch, 1, 9);
            appended.map_err(|rejected| format!("{rejected:?}"))
        });
        self.late = Some((offset, value));
        if self.fault.state == State::TooFewInSync {
            self.await_metadata(cluster, |row| row.isr_nodes.len() == 1);
        }
    }

    /// Whether the record is still behind the high watermark of a leader that cannot have changed.
    pub(super) fn is_held_back(&self, scene: &Scene<'_>) -> bool {
        let address = scene.cluster(self.fault.side).address(self.leader);
        let topic = json!({"Name": self.partition.topic, "Partitions": [{"Timestamp": -1}]});
        let request = json!({"ReplicaId": -1, "Topics": [topic]});
        let response =
            RawClient::connect_to(address)
                .unwrap()
                .call_json("ListOffsets", 3, &request);
        let end = response.unwrap()["Topics"][0]["Partitions"][0]["Offset"].as_i64();
        self.fault.state != State::BrokenLink
            && end == self.late.as_ref().map(|(offset, _)| *offset)
    }

    /// Whether the snapshot has the record. An election may drop it.
    pub(super) fn is_in(&self, snapshot: &Snapshot) -> bool {
        self.record_in(snapshot).is_some()
    }

    /// The record, if the snapshot has it.
    pub(super) fn record_in(&self, snapshot: &Snapshot) -> Option<Record> {
        let (log, (offset, value)) = snapshot.log(&self.partition).zip(self.late.as_ref())?;
        let record = log.records.iter().find(|record| record.text() == value)?;
        Some(Record {
            offset: *offset,
            ..record.clone()
        })
    }

    /// Whether an export of truncated records has it.
    pub(super) fn is_among(&self, exported: &str) -> bool {
        let field = |(_, value): &(i64, String)| format!("\"value\":\"{value}\"");
        self.late
            .as_ref()
            .is_some_and(|it| exported.contains(&field(it)))
    }

    pub(super) fn heal(&self, scene: &Scene<'_>) {
        scene.network().heal();
        scene.cluster(self.fault.side).await_in_sync();
        println!("  {:?} has ended", self.fault);
    }

    /// Runs a command, and heals the cluster when it has ended or has waited for a while.
    pub(super) fn run_and_heal(&self, scene: &Scene<'_>, line: &str) -> Outcome {
        let standby = &scene.standby;
        let until = Instant::now() + FAULT_TIME;
        let outcome = thread::scope(|scope| {
            let command = scope.spawn(|| standby.run(line));
            while !command.is_finished() && Instant::now() < until {
                thread::sleep(PROBE_PAUSE);
            }
            scene.network().heal();
            command.join().expect("the command ends")
        });
        self.heal(scene);
        outcome
    }
}
