//! Keeps an export within the `retention.bytes` of its topic. The exported records must stay, and
//! so must those that a group has not read. So a compacted topic is rejected. Changes nothing.
//!
//! Guards M-44.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_client::{Bound, Cluster};
use tarn_wire::{ErrorCode, Str};

use crate::copy::limits::Limits;
use crate::copy::size_meter::{Protected, Shortage, SizeMeter};
use crate::copy::{configs, groups, records};

const RETRY_LIMIT: Duration = Duration::from_secs(5);

/// The topic of an export.
pub(super) struct Room {
    pub(super) target: Brokers,
    pub(super) limits: Limits,
    /// Why the configs of the topic are unknown.
    unreadable: Option<String>,
    /// The offsets of the groups, once they are read.
    committed: Option<Vec<(Key, i64)>>,
    meters: BTreeMap<Key, SizeMeter>,
}

impl Room {
    /// Without the configs of the topic, it knows no limit.
    pub(super) async fn open(cluster: Cluster, topic: &Str) -> Room {
        let target = Brokers::new("the target", cluster, vec![topic.clone()], RETRY_LIMIT);
        // A missing topic is left out, because the request for its configs would be retried.
        let names = target.metadata().await.map(|it| it.into_keys().collect());
        let names = names.unwrap_or_else(|_| vec![topic.clone()]);
        let (configs, unreadable) = match configs::read(&target, names).await {
            Ok(mut found) => (found.remove(topic), None),
            Err(error) => (None, Some(error.to_string())),
        };
        Room {
            target,
            limits: Limits::of(&configs.unwrap_or_default()),
            unreadable,
            committed: None,
            meters: BTreeMap::new(),
        }
    }

    /// Fails unless the topic is known to keep every record of a key.
    pub(super) fn check_policy(&self, topic: &str) -> Result<()> {
        let reason = match &self.unreadable {
            Some(error) => {
                format!("its cleanup.policy cannot be read ({error}). If it is compacted,")
            }
            None if self.limits.compacts => "it is compacted, so".to_owned(),
            None => return Ok(()),
        };
        Err(AdminError::Precondition(format!(
            "Nothing was produced to topic {topic}, because {reason} the saved values would \
             replace newer ones. Export them to a file, or to a topic that is not compacted"
        )))
    }

    /// `None` if the addition fits. It then counts as appended.
    pub(super) async fn take(
        &mut self,
        key: &Key,
        records: i32,
        bytes: i64,
    ) -> Result<Option<Shortage>> {
        let Some(limit) = self.limits.size else {
            return Ok(None);
        };
        if self.meters.is_empty() {
            self.target.topics().await?;
            let of_topic = |(topic, _): &Key| *topic == key.0;
            let groups = groups::read_latest(&self.target, &of_topic).await;
            self.committed = groups.ok().map(|groups| {
                let all = groups.into_iter().flat_map(|(_, offsets)| offsets);
                Vec::from_iter(all.map(|(key, (offset, _))| (key, offset)))
            });
        }
        let end = records::offset(&self.target, key, Bound::HighWatermark).await?;
        let mut meter = match self.meters.remove(key) {
            Some(meter) => meter,
            None => SizeMeter::new(key.clone(), self.protected(key, end).await?),
        };
        let shortage = match meter.shortage(&self.target, end, limit, bytes).await {
            // An export needs no permission to read its topic.
            Err(AdminError::Rejected {
                code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                ..
            }) => {
                self.limits.size = None;
                None
            }
            outcome => outcome?,
        };
        meter.count(records, bytes);
        self.meters.insert(key.clone(), meter);
        Ok(shortage)
    }

    /// Forgets what has been counted.
    pub(super) fn reset(&mut self) {
        self.meters.clear();
    }

    /// A group that retention has passed needs nothing. If the groups are unknown, any may lag.
    async fn protected(&self, key: &Key, end: i64) -> Result<Protected> {
        let Some(committed) = &self.committed else {
            return Ok(Protected::From(0));
        };
        let start = records::offset(&self.target, key, Bound::LogStart).await?;
        let offsets = committed.iter().filter(|it| it.0 == *key && it.1 >= start);
        Ok(Protected::From(offsets.map(|it| it.1).fold(end, i64::min)))
    }
}
