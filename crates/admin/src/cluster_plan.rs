//! The plan of a command that changes another live cluster (docs/guarantees.md). Pure.
//!
//! Each such command fills this one type, so all front ends and the JSON state the same effects.
//! Every number of records or keys is an upper bound.

mod fence;
mod rows;
mod text;

use serde::Serialize;

pub use self::text::{amount, grouped};

/// What a command will do to a cluster.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterPlan {
    /// The address of the cluster, or words for it.
    pub target: String,
    /// One row for each topic.
    pub appends: Vec<Append>,
    /// One row for each compacted topic.
    pub replaces: Vec<ReplacedValues>,
    /// One row for each topic.
    pub deletes: Vec<DeletedRecords>,
    /// The ACLs that are deleted.
    pub deleted_acls: Vec<String>,
    /// What the command truncates on Tarn afterwards.
    pub truncates: Vec<TopicRecords>,
    /// The changes to topics, groups and ACLs that remove nothing.
    pub reconfigures: Vec<Reconfiguration>,
    /// The records that can be work which Kafka has twice afterwards.
    pub twice: Vec<TopicRecords>,
    /// A group without a row neither repeats nor skips records.
    pub groups: Vec<GroupBounds>,
    /// `None` if nothing is appended, or if the free space is unknown.
    pub space: Option<Space>,
    /// `None` if there is no estimate.
    pub time: Option<TimeEstimate>,
    /// What the plan could not check, and why.
    pub unchecked: Vec<String>,
    /// Further effects, in sentences.
    pub notes: Vec<String>,
    /// How to stop the command, and what stays on the cluster then.
    pub give_up: Option<String>,
    /// The command that starts the change. Only a dry run that has passed has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether the text is a single line, because it accompanies a larger report.
    #[serde(skip)]
    pub is_one_line: bool,
}

/// What is appended to a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Append {
    /// The topic.
    pub topic: String,
    /// The records, without markers.
    pub records: i64,
    /// The transaction markers.
    pub markers: i64,
    /// The most bytes of both before replication. `None` if there is only an estimate, or none.
    pub bytes: Option<i64>,
}

/// The keys of a compacted topic that get another value, or a tombstone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReplacedValues {
    /// The topic.
    pub topic: String,
    /// How many.
    pub keys: i64,
    /// That number and its cause, in words.
    pub detail: String,
}

/// The records that a topic loses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DeletedRecords {
    /// The topic.
    pub topic: String,
    /// How many. A record that is appended again does not count.
    pub records: i64,
    /// That number and its cause, in words.
    pub detail: String,
}

/// A number of records in a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicRecords {
    /// The topic.
    pub topic: String,
    /// How many.
    pub records: i64,
}

/// A change to a topic, a group or an ACL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Reconfiguration {
    /// What is changed.
    pub kind: ResourceKind,
    /// The topic, the group, or the resource of the ACL.
    pub name: String,
    /// The change, as an imperative.
    pub detail: String,
}

/// The subject of a [`Reconfiguration`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ResourceKind {
    /// The existence, the partitions or the configs of a topic.
    Topic,
    /// The committed offsets of a group.
    Group,
    /// An ACL.
    Acl,
}

/// What a change means for one group in one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupBounds {
    /// The group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// The records that it can receive although it has received them, or the same work, before.
    pub repeats: i64,
    /// The records that it may never receive; `None` if their number has no bound.
    pub skips: Option<i64>,
    /// The part of `skips` that applies only if the group starts to read on Tarn.
    pub skips_if_started: i64,
}

/// The disk space that the appended records need, with all replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Space {
    /// An estimate for all disks together.
    pub bytes: i64,
    /// The broker of the disk that keeps the least free space.
    pub broker: i32,
    /// The estimate for that disk.
    pub needed_bytes: i64,
    /// The free space of that disk.
    pub usable_bytes: i64,
}

/// How long a change takes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TimeEstimate {
    /// The estimate.
    pub seconds: i64,
    /// What it assumes.
    pub basis: String,
}

impl ClusterPlan {
    /// A plan that changes nothing on that cluster.
    pub fn new(target: &str) -> ClusterPlan {
        ClusterPlan {
            target: target.to_owned(),
            ..ClusterPlan::default()
        }
    }

    /// Adds a change to a topic, a group or an ACL.
    pub fn reconfigure(&mut self, kind: ResourceKind, name: &str, detail: String) {
        self.reconfigures.push(Reconfiguration {
            kind,
            name: name.to_owned(),
            detail,
        });
    }

    /// Adds keys to the row of their topic.
    pub fn replace(&mut self, topic: &str, keys: i64, detail: String) {
        match self.replaces.iter_mut().find(|row| row.topic == topic) {
            Some(row) => {
                row.keys += keys;
                row.detail = format!("{}; {detail}", row.detail);
            }
            None => self.replaces.push(ReplacedValues {
                topic: topic.to_owned(),
                keys,
                detail,
            }),
        }
    }

    /// Adds records to the row of their topic.
    pub fn delete(&mut self, topic: &str, records: i64, detail: String) {
        match self.deletes.iter_mut().find(|row| row.topic == topic) {
            Some(row) => {
                row.records += records;
                row.detail = format!("{}; {detail}", row.detail);
            }
            None => self.deletes.push(DeletedRecords {
                topic: topic.to_owned(),
                records,
                detail,
            }),
        }
    }
}
