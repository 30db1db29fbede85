//! Sets and removes the replication throttle of a reassignment.
//!
//! Each rate and list entry is written with a leading zero, such as `050000000` and `07:2`. Brokers
//! read the same numbers, and a later run can tell them from those that somebody else has set.

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::Handle;
use tarn_types::NodeId;

use super::configs::{Configs, Resource, alter_configs, configs};
use super::connection::ClusterAdmin;
use super::layout::Layout;
use super::planner::Move;
use crate::brokers::Result;
use crate::error::AdminError;

const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";
const RATES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];

/// The number in a value that this module wrote.
fn own_number(text: &str) -> Option<i64> {
    text.strip_prefix('0')?.parse().ok()
}

/// The partition and the broker of a list entry that this module wrote.
fn own_entry(entry: &str) -> Option<(i32, i32)> {
    let (partition, broker) = entry.split_once(':')?;
    let partition = own_number(partition)?.try_into().ok()?;
    Some((partition, broker.parse().ok()?))
}

/// The entries that throttle `moves`, by topic and config.
fn entries(moves: &[Move]) -> BTreeMap<(&str, &str), Vec<String>> {
    let mut entries: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for it in moves.iter().filter(|it| !it.added().is_empty()) {
        for (key, brokers) in [(LEADERS, it.from.clone()), (FOLLOWERS, it.added())] {
            let list = entries.entry((it.topic.as_str(), key)).or_default();
            list.extend(brokers.iter().map(|id| format!("0{}:{id}", it.partition)));
        }
    }
    entries
}

impl ClusterAdmin {
    /// Limits `moves` to `rate` bytes per second and broker, or lifts their limit. Also removes the
    /// throttle of every reassignment that has ended. Returns once the brokers show the result.
    pub(super) async fn throttle(
        &self,
        layout: &Layout,
        moves: &[Move],
        rate: Option<i64>,
    ) -> Result<()> {
        let lists = async || self.throttle_replicas(layout, moves, rate).await;
        let mut throttled = self.retry(lists).await?;
        for it in moves.iter().filter(|it| !it.added().is_empty()) {
            throttled.extend(it.from.iter().chain(&it.to).filter(|_| rate.is_some()));
        }
        for id in layout.running().into_iter().map(NodeId) {
            match (throttled.contains(&id.0), rate) {
                (true, None) => {}
                (true, rate) => self.retry(async || self.set_rate(id, rate).await).await?,
                (false, _) => self.retry(async || self.set_rate(id, None).await).await?,
            }
        }
        Ok(())
    }

    /// Returns the brokers that entries of this module still name.
    async fn throttle_replicas(
        &self,
        layout: &Layout,
        moves: &[Move],
        rate: Option<i64>,
    ) -> Result<BTreeSet<i32>> {
        let mut topics = Vec::from_iter(layout.partitions.keys().map(|(topic, _)| topic.as_str()));
        topics.dedup();
        let planned = BTreeSet::from_iter(moves.iter().map(Move::id));
        let wanted = entries(if rate.is_some() { moves } else { &[] });
        let (broker, keys) = (self.broker().await?, [LEADERS, FOLLOWERS]);
        let current = configs(&broker, Resource::Topic, &topics, Some(&keys));
        let (mut changes, mut throttled) = (Configs::new(), BTreeSet::new());
        for (topic, configs) in current.await? {
            // The throttle of another run stays until its reassignment ends.
            let is_needed = |(index, _): (i32, i32)| {
                let id = (topic.clone(), index);
                !planned.contains(&id)
                    && layout.partitions.get(&id).is_some_and(|it| it.is_moving())
            };
            for key in keys {
                let text = configs.get(key).cloned().flatten().unwrap_or_default();
                let before = text.split(',').map(str::trim).filter(|it| !it.is_empty());
                let before = Vec::from_iter(before);
                let mut after = before.clone();
                after.retain(|entry| own_entry(entry).is_none_or(is_needed));
                if before != ["*"] {
                    let added = wanted.get(&(topic.as_str(), key)).into_iter().flatten();
                    after.extend(added.map(String::as_str));
                }
                throttled.extend(after.iter().filter_map(|entry| Some(own_entry(entry)?.1)));
                if after != before {
                    let value = (!after.is_empty()).then(|| after.join(","));
                    let of_topic = changes.entry(topic.clone()).or_default();
                    of_topic.insert(key.into(), value);
                }
            }
        }
        write(&broker, Resource::Topic, &changes).await?;
        Ok(throttled)
    }

    /// Sets or removes the rates of a broker, except those that somebody else has set.
    async fn set_rate(&self, id: NodeId, rate: Option<i64>) -> Result<()> {
        let wanted = rate.map(|rate| format!("0{rate}"));
        let (broker, name) = (self.brokers.cluster.broker(id).await?, id.to_string());
        let current = configs(&broker, Resource::Broker, &[&name], Some(&RATES)).await?;
        let current = current.into_values().next().unwrap_or_default();
        let is_own = |value: &Option<String>| value.as_deref().and_then(own_number).is_some();
        let mut changes = Configs::new();
        for key in RATES {
            let value = current.get(key);
            if value.is_none_or(is_own) && value.unwrap_or(&None) != &wanted {
                let of_broker = changes.entry(name.clone()).or_default();
                of_broker.insert(key.into(), wanted.clone());
            }
        }
        write(&broker, Resource::Broker, &changes).await?;
        if rate.is_some() && !current.values().all(is_own) {
            let warning = format!("broker {id} keeps the throttled rate that it already has");
            self.events.warn(warning);
        }
        Ok(())
    }
}

/// After a change, fails with a retriable error, so that the caller reads until it sees the change.
async fn write(broker: &Handle, resource: Resource, changes: &Configs) -> Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    alter_configs(broker, resource, changes).await?;
    let message = format!("{} does not show the new throttle", broker.peer());
    Err(AdminError::Retriable(message))
}
