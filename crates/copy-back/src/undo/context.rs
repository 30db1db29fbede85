//! What the steps of an undo share: its options, its clusters and its topics.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::json;
use tarn_admin::brokers::{Brokers, Key, Offsets, Result, label};
use tarn_admin::{Admin, AdminError, utc_ms};
use tarn_client::{Bound, Cluster, Retention};
use tarn_mirror_model::archive::{UNDO_GROUP_PREFIX, UNDO_TOPIC_PREFIX};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_security::ClientSecurity;
use tarn_wire::Str;

use crate::copy::space::Load;
use crate::undo::checkpoint::{Checkpoint, CopyState, Mistake, Task};

/// The prefix of the topics on Tarn that an undo copies from.
pub(crate) const STAGING_PREFIX: &str = UNDO_TOPIC_PREFIX;
/// With them, a staging topic never changes.
pub(crate) const STAGING_CONFIGS: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];

/// Which mistake to undo. All times are in epoch ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoScope {
    /// The deletions and the lost topics that the mirror reports.
    Reported,
    /// Lost topics, and all deletions after this time.
    Since(i64),
}

/// How an undo runs.
#[derive(Clone, Debug)]
pub struct UndoOptions {
    /// What to undo.
    pub scope: UndoScope,
    /// The source's bootstrap servers, if they are not the mirror's.
    pub bootstrap: Option<String>,
    /// How connections to the source are secured.
    pub security: ClientSecurity,
    /// The only addresses of the source to connect to, as `HOST:PORT` patterns; any if empty.
    pub allowed_addresses: Vec<String>,
    /// How long a failing request is retried.
    pub retry_limit: Duration,
    /// Whether to continue although retention or compaction will remove records.
    pub accept_removal: bool,
    /// Whether groups may read records of a log twice, or after newer ones.
    pub accept_repeats: bool,
    /// Whether to repeat an abandoned undo, and to leave out open transactions and unavailable
    /// records.
    pub force: bool,
}

pub(crate) fn staging_name(topic: &str) -> Str {
    format!("{STAGING_PREFIX}{topic}").into()
}

pub(crate) fn staging_key((topic, index): &Key) -> Key {
    (staging_name(topic), *index)
}

pub(crate) fn keys_of(topic: &Str, partitions: i32) -> Vec<Key> {
    Vec::from_iter((0..partitions).map(|index| (topic.clone(), index)))
}

/// The checkpoint or the receipt of a partition.
pub(crate) fn parse<T: DeserializeOwned>(stored: &Offsets, key: &Key) -> Result<Option<T>> {
    let parsed = stored.get(key).map(|(_, text)| serde_json::from_str(text));
    parsed.transpose().map_err(|error| {
        AdminError::Failed(format!(
            "Cannot read what an earlier undo has stored for {}: {error}",
            label(key)
        ))
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing has been changed.
    Planned,
    /// The staging topic exists, and has its checkpoints.
    Staged,
    /// The target has the records and the groups.
    Verified,
}

/// The undo of one topic.
#[derive(Clone)]
pub(crate) struct TopicUndo {
    pub(crate) name: Str,
    pub(crate) task: Task,
    pub(crate) step: Step,
    /// An earlier run has begun it.
    pub(crate) is_resumed: bool,
    pub(crate) partitions: Vec<CopyState>,
}

impl TopicUndo {
    /// An undo that an earlier run has begun, with a checkpoint for each partition.
    pub(crate) fn resumed(name: &Str, task: Task, checkpoints: Vec<Checkpoint>) -> TopicUndo {
        let step = match checkpoints.iter().all(|checkpoint| checkpoint.is_verified) {
            true => Step::Verified,
            false => Step::Staged,
        };
        TopicUndo {
            name: name.clone(),
            task,
            step,
            is_resumed: true,
            partitions: checkpoints.into_iter().map(|it| it.state).collect(),
        }
    }

    /// Whether its records are only in the archive, which cannot be read before their restore.
    pub(crate) fn awaits_restore(&self) -> bool {
        self.step == Step::Planned && !self.is_snapshot()
    }

    /// The partition on Tarn that has the lost records of `key`, unless they await their restore.
    pub(crate) fn source_of(&self, key: &Key) -> Key {
        match self.step {
            Step::Planned => key.clone(),
            Step::Staged | Step::Verified => staging_key(key),
        }
    }

    /// The restore point from which its records come. `None` if they are on the mirror topic.
    pub(crate) fn point_ms(&self) -> Option<i64> {
        match self.task.mistake {
            Mistake::Deletion { since_ms } => since_ms,
            Mistake::BadValues { point_ms } => Some(point_ms),
            Mistake::LostTopic => self.task.restored_since_ms.or(self.task.last_point_ms),
        }
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        keys_of(&self.name, self.partitions.len() as i32)
    }

    /// The log end that the plan has seen. The target can have more partitions than the undo.
    pub(crate) fn planned_end(&self, (_, index): &Key) -> i64 {
        let state = self.partitions.get(*index as usize);
        state.map_or(0, |state| state.planned_end)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.task.mistake == Mistake::LostTopic
    }

    pub(crate) fn is_lost_at_source(&self) -> bool {
        self.is_lost() && self.task.last_point_ms.is_none()
    }

    /// Whether the records come from the mirror topic, and not from the archive.
    pub(crate) fn is_snapshot(&self) -> bool {
        let is_on_mirror_topic = self.is_lost_at_source() && self.task.restored_since_ms.is_none();
        is_on_mirror_topic || self.task.mistake == Mistake::Deletion { since_ms: None }
    }
}

/// The log start offset and the high watermark of each partition.
pub(crate) type Logs = BTreeMap<Key, Range<i64>>;

/// The partitions that only the undo may write, each with its log end before this run's copy.
pub(crate) type Ends = BTreeMap<Key, i64>;

/// What remains to be appended to each partition of the unverified topics.
pub(crate) type Loads = BTreeMap<Key, Load>;

/// The partitions whose newer records a plan counts as displaced, each with the log end up to which
/// it has counted them.
pub(crate) type Displaced = BTreeMap<Key, i64>;

pub(crate) struct Context<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) mirror: String,
    pub(crate) options: UndoOptions,
    /// The mirror topics and the staging topics.
    pub(crate) tarn: Brokers,
    /// The source, or Tarn after a failover.
    pub(crate) target: Brokers,
    /// The group that holds the checkpoints and the receipts.
    pub(crate) group: Str,
    /// Those on which the plan is based.
    pub(crate) stored: Offsets,
    /// The time of the last restore point of each selected topic that was deleted on Tarn.
    pub(crate) last_points_ms: BTreeMap<String, i64>,
}

fn group_of(mirror: &str) -> Str {
    format!("{UNDO_GROUP_PREFIX}{mirror}").into()
}

fn tarn_brokers(admin: &Admin, names: Vec<Str>, options: &UndoOptions) -> Brokers {
    let cluster = admin.cluster().with_leader_view();
    Brokers::new("Tarn", cluster, names, options.retry_limit)
}

/// The checkpoints and the receipts of all topics of a mirror.
pub(crate) async fn read_stored(
    admin: &Admin,
    mirror: &str,
    options: &UndoOptions,
) -> Result<Offsets> {
    let tarn = tarn_brokers(admin, Vec::new(), options);
    tarn.committed(&group_of(mirror)).await
}

impl<'a> Context<'a> {
    /// Without a `source`, Tarn is the target.
    pub(crate) fn new(
        admin: &'a Admin,
        mirror: &str,
        options: &UndoOptions,
        names: &[Str],
        stored: &Offsets,
        source: Option<Cluster>,
    ) -> Context<'a> {
        let target = match source {
            Some(cluster) => {
                Brokers::new("the source", cluster, names.to_vec(), options.retry_limit)
            }
            None => tarn_brokers(admin, names.to_vec(), options),
        };
        let with_staging = names
            .iter()
            .flat_map(|name| [name.clone(), staging_name(name)]);
        Context {
            admin,
            mirror: mirror.into(),
            options: options.clone(),
            tarn: tarn_brokers(admin, with_staging.collect(), options),
            target,
            group: group_of(mirror),
            stored: stored.clone(),
            last_points_ms: BTreeMap::new(),
        }
    }

    /// The other way to the records of these topics, for an undo that is rejected.
    pub(crate) fn restore_advice(&self, topics: &[&TopicUndo]) -> String {
        let names = topics.iter().map(|topic| topic.name.as_str());
        let times = topics
            .iter()
            .map(|it| it.point_ms().unwrap_or(it.task.planned_ms));
        let since = utc_ms(times.min().unwrap_or(0));
        let restore = Command::mirror(Subcommand::Restore, &self.mirror).on_topics(names.clone());
        let (what, restore) = match names.filter_map(|it| self.last_points_ms.get(it)).min() {
            Some(last_ms) => (
                "the last restore point",
                restore.option("--to", &utc_ms(*last_ms)),
            ),
            None => ("all that Tarn has", restore),
        };
        format!(
            "Or restore {what} into a new topic, if the mirror has an archive: {}\nAfter a \
             restore, tarn mirror accept ends the report of the deletion.",
            restore.since(&since)
        )
    }

    /// The partitions that the target has of these topics.
    pub(crate) async fn target_logs(&self, names: &[&Str]) -> Result<Logs> {
        let existing = self.target.topics().await?;
        let mut keys = Vec::new();
        for name in names {
            keys.extend(keys_of(
                name,
                existing.get(*name).map_or(0, |info| info.partitions),
            ));
        }
        let starts = self.target.offsets(&keys, Bound::LogStart).await?;
        let ends = self.target.offsets(&keys, Bound::HighWatermark).await?;
        let offsets = starts.into_iter().zip(ends).map(|(start, end)| start..end);
        Ok(keys.into_iter().zip(offsets).collect())
    }

    /// Stores the checkpoints of all partitions of a topic.
    pub(crate) async fn save(&self, topic: &TopicUndo) -> Result<()> {
        self.save_checkpoints(topic, false).await
    }

    /// Only a forced undo then continues from the staging topic.
    pub(crate) async fn save_abandoned(&self, topic: &TopicUndo) -> Result<()> {
        self.save_checkpoints(topic, true).await
    }

    async fn save_checkpoints(&self, topic: &TopicUndo, is_abandoned: bool) -> Result<()> {
        let mut checkpoints = BTreeMap::new();
        for (key, state) in topic.keys().iter().zip(&topic.partitions) {
            let checkpoint = Checkpoint {
                is_verified: topic.step == Step::Verified,
                is_abandoned,
                ..Checkpoint::new(&topic.task, state)
            };
            checkpoints.insert(staging_key(key), json!(checkpoint));
        }
        self.store(checkpoints).await
    }

    /// Every checkpoint and every receipt is stored here.
    pub(crate) async fn store(&self, values: BTreeMap<Key, serde_json::Value>) -> Result<()> {
        let mut offsets = Offsets::new();
        for (key, value) in values {
            offsets.insert(key, (0, value.to_string().into()));
        }
        self.tarn
            .commit(&self.group, &offsets, Retention::Unlimited)
            .await
    }
}
