//! The conditions of the barrier that concern mirrors: states, lag, repairs and the consistent
//! point.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use super::await_condition;
use super::brokers::{Brokers, Metadata, call, items, number, supports, text};

const CONSISTENT_MIRROR_FAILOVER: i16 = 10020;
/// The action of that request which updates the point and changes no topic.
const PREVIEW: i8 = 1;
const MIRROR_RESOURCE: i8 = 64;
const TRACKING: &str = "mirror.transactions.tracking.enable";

/// Settles each mirror into `destination` whose source is one of `clusters`.
pub(super) fn settle(destination: &Brokers, clusters: &BTreeMap<String, Brokers>) {
    let listed = await_condition("the mirrors are listed", || list(destination));
    for mirror in items(&listed) {
        let Some(source) = clusters.get(text(&mirror["SourceClusterId"])) else {
            continue;
        };
        let name = text(&mirror["MirrorName"]);
        let mut mirror = Mirror {
            name,
            source,
            destination,
            source_ends: BTreeMap::new(),
        };
        let condition = format!("mirror {name} has no lag and no pending repair");
        if await_condition(&condition, || mirror.check_partitions()) == Copying::All {
            let condition = format!("mirror {name} has a current consistent point");
            await_condition(&condition, || mirror.check_point());
        }
    }
}

fn list(destination: &Brokers) -> Result<Value> {
    let address = destination.any();
    // Kafka uses the key of ListMirrors for another API, but it has no key this high.
    if !supports(address, CONSISTENT_MIRROR_FAILOVER)? {
        return Ok(Value::Null);
    }
    let mut response = call(address, "ListMirrors", 0, &json!({}))?;
    Ok(response["Mirrors"].take())
}

/// Which partitions of a mirror follow their source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copying {
    All,
    /// Also describes a mirror without topics.
    NotAll,
}

struct Mirror<'a> {
    name: &'a str,
    source: &'a Brokers,
    destination: &'a Brokers,
    /// Each high watermark is read once, so that a busy producer cannot prolong the wait.
    source_ends: BTreeMap<(String, i32), i64>,
}

impl Mirror<'_> {
    /// The mirror as each broker describes it. A broker reports only the repairs of its replicas.
    fn describe(&self) -> Result<Vec<Value>> {
        let request = json!({"MirrorNames": [self.name]});
        let mut descriptions = Vec::new();
        for address in self.destination.addresses() {
            let response = call(address, "DescribeMirrors", 0, &request)?;
            for mirror in items(&response["Mirrors"]) {
                ensure!(mirror["ErrorCode"] == 0, "{mirror}");
                descriptions.push(mirror.clone());
            }
        }
        Ok(descriptions)
    }

    fn check_partitions(&mut self) -> Result<Copying> {
        let source_topics = Metadata::read(self.source.any())?.topics;
        let destination_topics = Metadata::read(self.destination.any())?.topics;
        let descriptions = self.describe()?;
        let mut copied_topics = Vec::new();
        let mut copying = Copying::All;
        for topic in descriptions.iter().flat_map(|it| items(&it["Topics"])) {
            let name = text(&topic["TopicName"]);
            let id = destination_topics.get(name).map(|it| it.topic_id);
            let Some(source_topic) = source_topics.get(name).filter(|it| Some(it.topic_id) == id)
            else {
                copying = Copying::NotAll;
                continue;
            };
            for partition in items(&topic["Partitions"]) {
                if !is_mirroring(name, partition)? {
                    copying = Copying::NotAll;
                    continue;
                }
                let index = number(&partition["PartitionIndex"]) as i32;
                let key = (name.to_owned(), index);
                let end = match self.source_ends.get(&key) {
                    Some(end) => *end,
                    None => self.source.high_watermark(source_topic, index)?,
                };
                self.source_ends.insert(key, end);
                let copied = number(&partition["DestinationOffset"]);
                ensure!(copied >= end, "{name}-{index} is at {copied} of {end}");
                copied_topics.push(name);
            }
        }
        for notice in descriptions.iter().flat_map(|it| items(&it["Notices"])) {
            let is_copied = copied_topics.iter().any(|name| notice["Topic"] == *name);
            ensure!(!(is_copied && notice["Kind"] == "repair"), "{notice}");
        }
        if copied_topics.is_empty() {
            return Ok(Copying::NotAll);
        }
        Ok(copying)
    }

    fn tracks_transactions(&self) -> Result<bool> {
        let resource = json!({"ResourceType": MIRROR_RESOURCE, "ResourceName": self.name});
        let request = json!({"Resources": [resource]});
        let response = call(self.destination.any(), "DescribeConfigs", 4, &request)?;
        let result = &response["Results"][0];
        ensure!(result["ErrorCode"] == 0, "DescribeConfigs: {result}");
        let mut configs = items(&result["Configs"]).iter();
        Ok(!configs.any(|config| config["Name"] == TRACKING && config["Value"] == "false"))
    }

    fn check_point(&self) -> Result<()> {
        if !self.tracks_transactions()? {
            return Ok(());
        }
        let request = json!({"MirrorName": self.name, "Action": PREVIEW});
        let preview = |address| call(address, "ConsistentMirrorFailover", 0, &request);
        let mut point = preview(self.destination.any())?;
        if point["CoordinatorId"] != -1 {
            let coordinator = number(&point["CoordinatorId"]) as i32;
            point = preview(self.destination.address(coordinator)?)?;
        }
        ensure!(point["CoordinatorId"] == -1, "the coordinator has moved");
        let reason = &point["UnknownBecause"];
        ensure!(reason.is_null(), "there is none: {reason}");
        for truncated in items(&point["Partitions"]) {
            let topic = text(&truncated["Topic"]);
            let index = number(&truncated["Partition"]) as i32;
            let offset = number(&truncated["Offset"]);
            if let Some(&end) = self.source_ends.get(&(topic.to_owned(), index)) {
                ensure!(
                    offset >= end,
                    "it is at {offset} of {end} in {topic}-{index}"
                );
            }
        }
        Ok(())
    }
}

/// Fails while the partition is on its way to another state.
fn is_mirroring(topic: &str, partition: &Value) -> Result<bool> {
    match (text(&partition["State"]), text(&partition["DesiredState"])) {
        ("MIRRORING", "MIRRORING") => Ok(true),
        ("PAUSED", "PAUSED") | ("STOPPED", "STOPPED") | ("FAILED", _) => Ok(false),
        _ => bail!("a partition of {topic} is changing its state: {partition}"),
    }
}
