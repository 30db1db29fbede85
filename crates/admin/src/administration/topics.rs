//! Lists, describes and deletes topics.

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::Bound;
use tarn_wire::{ErrorCode, Str, VersionRange, messages as m};

use super::configs::{Resource, configs};
use super::connection::{BATCH_MAX, ClusterAdmin, check};
use super::layout::{Partition, partitions_at};
use crate::brokers::{Key, Result};
use crate::error::AdminError;
use crate::topics::Topics;

/// How long the controller may take to delete topics.
const DELETE_MS: i32 = 30_000;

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

    /// The configs that are set on a topic.
    pub async fn topic_configs(&self, topic: &str) -> Result<BTreeMap<String, Option<String>>> {
        let read = async || configs(&self.broker().await?, Resource::Topic, &[topic], None).await;
        let mut configs = self.retry(read).await?;
        Ok(configs.remove(topic).unwrap_or_default())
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
        for names in names.chunks(BATCH_MAX) {
            let request = m::DeleteTopicsRequest {
                topic_names: names.iter().map(Str::from).collect(),
                timeout_ms: DELETE_MS,
                ..Default::default()
            };
            // Not retried, because a client may have created the topic again by then.
            let by_name = VersionRange::new(1..=5);
            let response = self.broker().await?.call_within(&request, by_name).await?;
            for result in response.responses {
                if result.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0 {
                    let what = format!("delete topic {}", result.name.unwrap_or_default());
                    let checked = check(result.error_code, &result.error_message, &what);
                    problems.extend(checked.err().map(|error| error.to_string()));
                }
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
