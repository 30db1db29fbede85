//! Lists, creates, extends and deletes topics.

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::Bound;
use tarn_client::operations::{self, CreateOptions, TOPIC_CHANGE_MS, has_code, new_topic};
use tarn_wire::{ErrorCode, Str};

use super::connection::{BATCH_MAX, ClusterAdmin, accepted};
use super::layout::{Partition, partitions_at, reassignments_at};
use crate::brokers::{Key, Result};
use crate::effects::Effect;
use crate::error::AdminError;
use crate::topics::Topics;
use crate::units::{check_unit, without_unit};

/// Topics to create. `None` selects the broker's default.
#[derive(Debug)]
#[expect(missing_docs)]
pub struct NewTopics {
    pub names: Vec<String>,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub configs: Vec<(String, String)>,
}

impl ClusterAdmin {
    /// The partitions of the selected topics. A name or pattern without a match is an error.
    pub async fn topics(&self, selected: &Topics) -> Result<BTreeMap<String, Vec<Partition>>> {
        let read = async || partitions_at(&self.broker().await?).await;
        let mut all: BTreeMap<String, Vec<Partition>> = BTreeMap::new();
        for ((topic, _), partition) in self.retry(read).await? {
            all.entry(topic).or_default().push(partition);
        }
        let chosen = selected.choose(all.keys().map(String::as_str), &self.events)?;
        all.retain(|topic, _| chosen.contains(topic));
        Ok(all)
    }

    /// The replica count that each topic has after the move of its first partition. Empty if the
    /// client may not list reassignments, or no controller responds.
    pub async fn replica_counts_after_moves(&self) -> BTreeMap<String, usize> {
        if self.brokers.cluster.stale_broker().is_some() {
            return BTreeMap::new();
        }
        let read = self.briefly(async { reassignments_at(&self.broker().await?).await });
        let moving = read.await.unwrap_or_default().into_iter();
        let first = moving.filter(|((_, index), _)| *index == 0);
        first
            .map(|((topic, _), partition)| (topic, partition.target().len()))
            .collect()
    }

    /// Creates topics, or only has the cluster validate them.
    pub async fn create_topics(&self, topics: &NewTopics, validate_only: bool) -> Result<()> {
        for (key, value) in &topics.configs {
            check_unit(key, value).map_err(AdminError::Precondition)?;
        }
        let config =
            |(key, value): &(String, String)| (key.into(), without_unit(key, value).into());
        let configs: Vec<(Str, Str)> = topics.configs.iter().map(config).collect();
        let partitions = topics.partitions.unwrap_or(-1);
        let replicas = topics.replication_factor.unwrap_or(-1);
        let topic = |name: &String| new_topic(name.into(), partitions, replicas, &configs);
        let options = CreateOptions {
            validate_only,
            timeout_ms: Some(TOPIC_CHANGE_MS),
        };
        for names in topics.names.chunks(BATCH_MAX) {
            let batch = Vec::from_iter(names.iter().map(topic));
            for (name, result) in operations::create_topics(self, batch, options).await? {
                accepted(result, &format!("create topic {name}"))?;
            }
        }
        match validate_only {
            true => Ok(()),
            false => {
                self.await_partitions(&topics.names, topics.partitions.unwrap_or(1))
                    .await
            }
        }
    }

    /// Raises the partition count of topics, or only has the cluster validate that.
    pub async fn add_partitions(
        &self,
        names: &[String],
        count: i32,
        validate_only: bool,
    ) -> Result<()> {
        for names in names.chunks(BATCH_MAX) {
            let names = Vec::from_iter(names.iter().map(Str::from));
            let results = operations::create_partitions(self, &names, count, validate_only);
            for (name, result) in results.await? {
                accepted(result, &format!("add partitions to {name}"))?;
            }
        }
        match validate_only {
            true => Ok(()),
            false => self.await_partitions(names, count).await,
        }
    }

    async fn await_partitions(&self, names: &[String], count: i32) -> Result<()> {
        self.await_applied(async |broker| {
            let partitions = partitions_at(&broker).await?;
            let is_complete = |name: &String| partitions.contains_key(&(name.clone(), count - 1));
            Ok(names.iter().all(is_complete))
        })
        .await
    }

    /// The effects of deleting topics. One whose offsets are unknown counts as having records.
    pub async fn topic_deletion_effects(
        &self,
        topics: &BTreeMap<String, Vec<Partition>>,
    ) -> Vec<Effect> {
        let mut keys = Vec::new();
        for (topic, partitions) in topics {
            keys.extend((0..partitions.len() as i32).map(|index| (Str::from(topic), index)));
        }
        let find_empty = self.briefly(async {
            let mut empty = BTreeSet::from_iter(topics.keys().cloned());
            let starts = self.offsets(&keys, Bound::LogStart).await?;
            let ends = self.offsets(&keys, Bound::HighWatermark).await?;
            for ((key, start), end) in keys.iter().zip(starts).zip(ends) {
                if start.is_none() || start != end {
                    empty.remove(key.0.as_str());
                }
            }
            Ok(empty)
        });
        let empty = find_empty.await.unwrap_or_default();
        let names = Vec::from_iter(topics.keys().cloned());
        self.mirrors().await.deleting_topics(&names, &empty)
    }

    /// An offset of each partition, or `None` if it has no leader.
    pub async fn offsets(&self, keys: &[Key], bound: Bound) -> Result<Vec<Option<i64>>> {
        let topics = BTreeSet::from_iter(keys.iter().map(|(topic, _)| topic.clone()));
        let leaders = self.leaders_of(Vec::from_iter(topics)).await;
        let mut online = keys.to_vec();
        online.retain(|key| leaders.leader(key).is_ok());
        let found = BTreeMap::from_iter(online.iter().zip(leaders.offsets(&online, bound).await?));
        Ok(keys.iter().map(|key| found.get(key).copied()).collect())
    }

    /// Deletes topics. Those that the cluster rejects do not stop the others.
    pub async fn delete_topics(&self, names: &[String]) -> Result<()> {
        let mut problems = Vec::new();
        let topics = Vec::from_iter(names.iter().map(Str::from));
        // Not retried, because a client may have created the topic again by then.
        for (name, result) in operations::delete_topics(&self.broker().await?, &topics).await? {
            if !has_code(&result, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
                let deleted = accepted(result, &format!("delete topic {name}"));
                problems.extend(deleted.err().map(|error| error.to_string()));
            }
        }
        AdminError::unless_empty(problems)?;
        self.await_applied(async |broker| {
            let partitions = partitions_at(&broker).await?;
            let exists = |name: &String| partitions.contains_key(&(name.clone(), 0));
            Ok(!names.iter().any(exists))
        })
        .await
    }
}
