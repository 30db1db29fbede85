//! Keeps an export within the `retention.bytes` of its topic. The exported records must stay, and
//! so must those that a group has not read. So a compacted topic is rejected. Changes nothing.
//!
//! Guards M-44.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, TopicInfo};
use tarn_client::{Bound, Cluster};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_wire::Str;

use crate::copy::limits::Limits;
use crate::copy::size_meter::{Protected, Shortage, SizeMeter};
use crate::copy::space::{Load, reject_if_any};
use crate::copy::{configs, groups, records};

const RETRY_LIMIT: Duration = Duration::from_secs(60);

/// The topic of an export.
pub(super) struct Room {
    pub(super) target: Brokers,
    /// As it was at first, so that the records of one partition stay together.
    pub(super) info: TopicInfo,
    pub(super) limits: Limits,
    /// The offsets of the groups, once they are read.
    committed: Option<Vec<(Key, i64)>>,
    meters: BTreeMap<Key, SizeMeter>,
}

impl Room {
    /// Fails unless the topic exists, and is known to keep every record of a key.
    pub(super) async fn open(cluster: Cluster, topic: &Str) -> Result<Room> {
        let target = Brokers::new("the target", cluster, vec![topic.clone()], RETRY_LIMIT);
        let found = target.metadata().await?.remove(topic);
        let Some(info) = found.filter(|info| info.partitions > 0) else {
            let create = Command::new(Subcommand::CreateTopic).on_topics([topic.as_str()]);
            return Err(AdminError::failed(format!(
                "Topic {topic} does not exist. Create it on that cluster first: {}",
                create.full_line()
            )));
        };
        let mut configs = configs::read(&target, vec![topic.clone()]).await?;
        let omitted = || target.omitted(&(topic.clone(), 0));
        let limits = Limits::of(&configs.remove(topic).ok_or_else(omitted)?);
        if limits.compacts {
            return Err(AdminError::Precondition(format!(
                "Nothing was produced to topic {topic}, because it is compacted, so the saved \
                 values would replace newer ones. Export them to a file, or to a topic that is \
                 not compacted"
            )));
        }
        Ok(Room {
            target,
            info,
            limits,
            committed: None,
            meters: BTreeMap::new(),
        })
    }

    /// Fails if the `loads` would exceed the size limit.
    pub(super) async fn require(&mut self, loads: &[Load]) -> Result<()> {
        let mut shortages = Vec::new();
        for load in loads {
            shortages.extend(self.take(&load.key, 0, load.addition.bytes()).await?);
        }
        self.meters.clear();
        let Some(largest) = shortages.iter().max_by_key(|it| it.needed_bytes) else {
            return Ok(());
        };
        let summary = "retention.bytes can delete exported records, or a group's unread ones";
        let finding = largest.sentence(&self.target);
        reject_if_any(summary, &[finding], &[largest.commands(&self.target, 0)])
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
        let shortage = meter.shortage(&self.target, end, limit, bytes).await?;
        meter.count(records, bytes);
        self.meters.insert(key.clone(), meter);
        Ok(shortage)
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
