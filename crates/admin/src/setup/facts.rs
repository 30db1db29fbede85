//! What a setup is given and what it finds. `None` always means unknown.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tarn_mirror_model::config::applications::{flink_job, flink_subtask};
use tarn_security::ClientSecurity;
use tarn_security::acl::Acl;
use tarn_security::sasl::ScramHash;

use super::permissions::Permission;
use crate::administration::EpochUse;

/// The mirror to propose. It holds secrets, and so has no `Debug`.
#[derive(Default)]
pub struct SetupRequest {
    /// Its name.
    pub mirror: String,
    /// The bootstrap servers of its source.
    pub source: String,
    /// The path by which the YAML file refers to the file with its credentials.
    pub config_file: Option<String>,
    /// The configs in that file.
    pub configs: Vec<(String, String)>,
    /// How they secure a connection.
    pub security: ClientSecurity,
    /// The user that they log in as, if they name one.
    pub user: Option<String>,
    /// The offset gap, if the operator has decided it.
    pub offset_gap: Option<i32>,
}

/// Something that could not be inspected.
#[derive(Debug, Serialize)]
pub struct Unknown {
    /// What it is.
    pub subject: &'static str,
    /// Why it is unknown.
    pub reason: String,
}

pub(super) type Users = BTreeMap<String, Vec<ScramHash>>;

pub(super) enum Authorizer {
    Disabled,
    Enabled(Vec<Acl>),
}

#[derive(Default)]
pub(super) struct SourceTopic {
    pub(super) partitions: usize,
    pub(super) replicas: usize,
    pub(super) is_readable: Option<bool>,
    /// Of one replica.
    pub(super) bytes: Option<i64>,
}

#[derive(Default)]
pub(super) struct Source {
    /// Those that the mirror may describe, including internal ones.
    pub(super) topics: BTreeMap<String, SourceTopic>,
    pub(super) granted: Vec<Permission>,
    pub(super) denied: Vec<Permission>,
    pub(super) authorizer: Option<Authorizer>,
    pub(super) users: Option<Users>,
    pub(super) transactional_ids: Option<BTreeSet<String>>,
    /// For the ids of Flink's form, as far as it is known.
    pub(super) epoch_uses: BTreeMap<String, EpochUse>,
    pub(super) spark_inputs: Option<BTreeSet<String>>,
    /// The topics whose `message.format.version` cannot be mirrored.
    pub(super) old_format_topics: BTreeSet<String>,
    /// The brokers' `min.insync.replicas`.
    pub(super) min_isr: Option<usize>,
}

/// The prefixes of transactional ids that have Flink's form.
pub(super) struct FlinkJobs<'a> {
    /// Those without an id that behaves differently from Flink's.
    pub(super) possible: BTreeSet<&'a str>,
    /// Those among them whose ids were seen to behave like Flink's.
    pub(super) confirmed: BTreeSet<&'a str>,
}

impl Source {
    /// Whether Flink or Spark may be in use. Most applications that store offsets leave no sign.
    pub(super) fn shows_stored_offsets(&self) -> bool {
        let has_spark = self.spark_inputs.iter().flatten().next().is_some();
        has_spark || !self.flink_jobs().possible.is_empty()
    }

    /// A Flink subtask initializes an id for each transaction, and has initialized its next id
    /// before it commits. Any producer does the former for its first transaction.
    pub(super) fn flink_jobs(&self) -> FlinkJobs<'_> {
        let mut possible = BTreeSet::new();
        let mut ids_of_subtask = BTreeMap::<&str, usize>::new();
        for id in self.transactional_ids.iter().flatten() {
            possible.extend(flink_job(id));
            if let Some((subtask, _)) = flink_subtask(id) {
                *ids_of_subtask.entry(subtask).or_default() += 1;
            }
        }
        let mut confirmed = BTreeSet::new();
        for (id, epoch_use) in &self.epoch_uses {
            let (Some(job), Some((subtask, _))) = (flink_job(id), flink_subtask(id)) else {
                continue;
            };
            let has_next_id = ids_of_subtask.get(subtask).is_some_and(|count| *count > 1);
            if *epoch_use == EpochUse::Continues {
                possible.remove(job);
            } else if has_next_id {
                confirmed.insert(job);
            }
        }
        confirmed.retain(|job| possible.contains(job));
        FlinkJobs {
            possible,
            confirmed,
        }
    }
}

#[derive(Default)]
pub(super) struct Destination {
    pub(super) brokers: usize,
    pub(super) has_mirror: bool,
    /// Topics that the mirror must not select: local ones, and those of other mirrors.
    pub(super) taken_topics: BTreeSet<String>,
    pub(super) authorizer: Option<Authorizer>,
    pub(super) users: Option<Users>,
    pub(super) free_bytes: Option<i64>,
    pub(super) creates_topics: Option<bool>,
    /// The directories whose files a mirror may name.
    pub(super) allowed_paths: Option<Vec<String>>,
    /// The environment variables that a mirror may name.
    pub(super) allowed_variables: Option<Vec<String>>,
    /// `default.replication.factor`, if it is known to be set.
    pub(super) replicas: Option<usize>,
    /// The brokers' `min.insync.replicas`.
    pub(super) min_isr: Option<usize>,
}

impl Destination {
    /// The replication factor of the copy of `topic`.
    pub(super) fn replicas_of(&self, topic: &SourceTopic) -> usize {
        self.replicas.unwrap_or(topic.replicas).min(self.brokers)
    }
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) source: Source,
    pub(super) destination: Destination,
    pub(super) unknown: Vec<Unknown>,
}

impl Facts {
    /// The highest replication factor of the topics whose copies get a lower one.
    pub(super) fn unmatched_replicas(&self) -> Option<usize> {
        let topics = self.selected().map(|(_, topic)| topic);
        let weaker = topics.filter(|topic| self.destination.replicas_of(topic) < topic.replicas);
        weaker.map(|topic| topic.replicas).max()
    }

    /// The source topics that the file selects.
    pub(super) fn selected(&self) -> impl Iterator<Item = (&String, &SourceTopic)> {
        let taken = &self.destination.taken_topics;
        let topics = self.source.topics.iter();
        topics.filter(|(name, _)| !name.starts_with("__") && !taken.contains(*name))
    }
}
