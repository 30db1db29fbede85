//! The ends of a cluster's logs, including the records that are not replicated yet.

use std::collections::BTreeMap;

use tarn_client::{EndError, MetadataTopics, PartitionEnd};
use tokio::time::Instant;

use super::{Brokers, Key, Result, Retry, label};
use crate::error::AdminError;

impl Brokers {
    /// One end for each key, in their order. The keys must be distinct.
    pub async fn ends(&self, keys: &[Key]) -> Result<Vec<PartitionEnd>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        self.retrying(|| self.list_ends(keys)).await
    }

    /// The high watermarks, once they cover everything that the leaders have appended by now.
    pub async fn replicated_ends(&self, keys: &[Key]) -> Result<Vec<i64>> {
        let first = self.ends(keys).await?;
        let mut latest = first.clone();
        let mut retry = Retry::new(self.retry_limit);
        loop {
            // A new leader can have a shorter log.
            let is_pending =
                |at: &usize| latest[*at].high_watermark < first[*at].end().min(latest[*at].end());
            let Some(at) = (0..keys.len()).find(is_pending) else {
                return Ok(latest.iter().map(|end| end.high_watermark).collect());
            };
            let text = format!(
                "{} has not replicated the end of {} ({})",
                self.name,
                label(&keys[at]),
                latest[at].replication()
            );
            retry.after(AdminError::Retriable(text)).await?;
            latest = self.ends(keys).await?;
        }
    }

    /// As [`Brokers::ends`], without a retry.
    pub async fn list_ends(&self, keys: &[Key]) -> Result<Vec<PartitionEnd>> {
        let mut names = Vec::from_iter(keys.iter().map(|(topic, _)| topic.clone()));
        names.sort();
        names.dedup();
        let mut described = BTreeMap::new();
        for topic in self
            .cluster
            .confirmed_metadata(&MetadataTopics::Names(names))
            .await?
            .topics
        {
            let name = topic.name.unwrap_or_default();
            self.check(topic.error_code, None, || format!("describe topic {name}"))?;
            for partition in topic.partitions {
                described.insert((name.clone(), partition.partition_index), partition);
            }
        }
        let wanted = BTreeMap::from_iter(keys.iter().filter_map(|key| described.remove_entry(key)));
        let options = &self.cluster.options().connection;
        let until = Instant::now() + options.connect_timeout + options.request_timeout;
        let mut listed = self.cluster.partition_ends(wanted, until).await.partitions;
        let take = |key| match listed.remove(key) {
            Some(result) => result.map_err(|error| self.end_error(key, error)),
            None => Err(self.omitted(key)),
        };
        keys.iter().map(take).collect()
    }

    fn end_error(&self, key: &Key, error: EndError) -> AdminError {
        let message = format!(
            "Cannot list the offsets of {} on {}: {error}",
            label(key),
            self.name
        );
        match error {
            EndError::NoLeader | EndError::Late(_) => AdminError::Retriable(message),
            EndError::Request(_, error) => error.into(),
            EndError::Rejected(code, _) => AdminError::Rejected {
                code,
                message,
                exception: None,
            },
        }
    }
}
