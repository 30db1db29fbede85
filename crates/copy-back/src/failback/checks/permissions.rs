//! Checks the permissions on Kafka's topics and groups that only a run would use. Changes nothing.
//!
//! A missing permission rejects the plan if the run is certain to need it. Otherwise it is a
//! warning, because applications may still write on Tarn. A permission that Kafka does not report
//! is left to the run.
//!
//! The check reads the authorized operations. It sends no CreatePartitions request that only
//! validates, because a KRaft controller before Kafka 3.3 would add the partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_admin::brokers::{Brokers, Key, Offsets, Result};
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, some_of};
use tarn_security::acl::Operation;
use tarn_wire::{ErrorCode, Str};

use crate::copy::access::{Access, Need, group_access, topic_access};
use crate::copy::target::Topic;
use crate::failback::context::{Context, Transfer};
use crate::failback::run::partition::Partition;

/// What the run may need on a topic. The creation of a topic is validated separately.
const TOPIC_OPERATIONS: [Operation; 4] = [
    Operation::Read,
    Operation::Write,
    Operation::Alter,
    Operation::DescribeConfigs,
];

/// What the run does with one topic.
#[derive(Clone, Copy, Debug, Default)]
struct TopicUse {
    is_created: bool,
    gets_partitions: bool,
    gets_records: bool,
}

impl TopicUse {
    fn need(self, operation: Operation) -> Need {
        match operation {
            // The run reads back what it has written.
            Operation::Read | Operation::Write if self.gets_records => Need::Certain,
            Operation::Read | Operation::Write => Need::Possible,
            Operation::Alter if self.gets_partitions => Need::Certain,
            Operation::DescribeConfigs if self.is_created => Need::Certain,
            _ => Need::Never,
        }
    }
}

/// A permission that the principal lacks.
struct Missing {
    need: Need,
    /// The error that the run would get.
    code: ErrorCode,
    /// Such as `WRITE on topic orders`.
    text: String,
}

pub(crate) struct PermissionCheck<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) copy: &'a Transfer,
}

impl PermissionCheck<'_> {
    pub(crate) async fn run(&self) -> Result<()> {
        let events = self.context.admin.events();
        let mut missing = self.missing_on_topics().await?;
        match self.missing_on_groups().await {
            Ok(on_groups) => missing.extend(on_groups),
            Err(error) => events.warn(format!(
                "the permissions on Kafka's groups were not checked: {error}"
            )),
        }
        let list = |need: Need| {
            let needed = missing.iter().filter(|permission| permission.need == need);
            Vec::from_iter(needed.map(|permission| permission.text.clone()))
        };
        let possible = list(Need::Possible);
        if !possible.is_empty() {
            events.warn(format!(
                "the principal lacks these permissions on Kafka: {}. The failback fails if it has \
                 to append to such a topic or to move such a group. It cannot renew the offsets \
                 of such a group, so they can expire before the group starts",
                some_of(&possible)
            ));
        }
        let Some(first) = missing.iter().find(|it| it.need == Need::Certain) else {
            return Ok(());
        };
        Err(AdminError::Rejected {
            code: first.code,
            message: format!(
                "The failback would fail on Kafka: {}. Grant these permissions to the principal \
                 of --to-command-config: {}",
                first.code.name(),
                some_of(&list(Need::Certain))
            ),
            exception: None,
        })
    }

    async fn missing_on_topics(&self) -> Result<Vec<Missing>> {
        let topics = &self.copy.known.topics;
        let access = topic_access(&self.copy.kafka, topics.keys()).await;
        let mut unwritable = BTreeSet::new();
        for (name, access) in &access {
            if access.denies(Operation::Read) || access.denies(Operation::Write) {
                unwritable.insert(name.clone());
            }
        }
        let written = self.written_topics(unwritable).await?;
        let mut missing = Vec::new();
        for (name, topic) in topics {
            let access = access.get(name).copied().unwrap_or(Access::Unknown);
            let usage = topic_use(topic, written.contains(name));
            for operation in TOPIC_OPERATIONS {
                if access.denies(operation) {
                    missing.push(Missing {
                        need: usage.need(operation),
                        code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                        text: format!("{operation} on topic {name}"),
                    });
                }
            }
        }
        Ok(missing)
    }

    /// Those of `topics` to which the run is certain to append.
    async fn written_topics(&self, topics: BTreeSet<Str>) -> Result<BTreeSet<Str>> {
        let mut written = BTreeSet::new();
        for (topic, _) in self.first_new_offsets(topics).await?.into_keys() {
            written.insert(topic);
        }
        let differing = self.copy.lanes.map(|it| it.state.differing_keys);
        for ((topic, _), keys) in differing.await {
            if self.context.options.reconciles() && keys > Some(0) {
                written.insert(topic);
            }
        }
        Ok(written)
    }

    /// [`first_new_offsets_of`] for all partitions.
    async fn first_new_offsets(&self, topics: BTreeSet<Str>) -> Result<BTreeMap<Key, i64>> {
        let absent = first_new_offsets_of(&self.context.tarn, &self.copy.absent, &topics);
        let mut offsets = BTreeMap::from_iter(absent.await?);
        let topics = Arc::new(topics);
        let of_lanes = self.copy.lanes.each(|lane| {
            let topics = topics.clone();
            async move { first_new_offsets_of(&lane.tarn, &lane.partitions, &topics).await }
        });
        offsets.extend(of_lanes.await?.into_iter().flatten());
        Ok(offsets)
    }

    async fn missing_on_groups(&self) -> Result<Vec<Missing>> {
        let mut groups = self
            .copy
            .groups
            .read_latest(&self.context.tarn, &|group| !group.is_share_group)
            .await?;
        let ids = Vec::from_iter(groups.iter().map(|(group, _)| group.id.clone()));
        let access = group_access(&self.copy.kafka, &ids).await?;
        groups.retain(|(group, _)| {
            let access = access.get(&group.id);
            access.is_some_and(|access| access.denies(Operation::Read))
        });
        let keys = groups.iter().flat_map(|(_, offsets)| offsets.keys());
        let topics = BTreeSet::from_iter(keys.map(|(topic, _)| topic.clone()));
        let first_new = self.first_new_offsets(topics).await?;
        let mut checks = Vec::new();
        for (group, offsets) in &groups {
            checks.push(self.missing_on_group(&group.id, access[&group.id], offsets, &first_new));
        }
        overlap(checks).await
    }

    async fn missing_on_group(
        &self,
        id: &Str,
        access: Access,
        on_tarn: &Offsets,
        first_new: &BTreeMap<Key, i64>,
    ) -> Result<Missing> {
        let need = match access {
            // The run reads the offsets of every group, also of one that does not move.
            Access::Hidden => Need::Certain,
            Access::Unknown | Access::Operations(_) => {
                let on_kafka = self.copy.kafka.committed(id).await?;
                need_to_commit(on_tarn, &on_kafka, first_new)
            }
        };
        Ok(Missing {
            need,
            code: ErrorCode::GROUP_AUTHORIZATION_FAILED,
            text: format!("{} on group {id}", Operation::Read),
        })
    }
}

/// The run commits an offset that Kafka lacks, and one that is beyond a record to copy.
fn need_to_commit(on_tarn: &Offsets, on_kafka: &Offsets, first_new: &BTreeMap<Key, i64>) -> Need {
    for (key, (offset, _)) in on_tarn {
        let has_read_new = first_new.get(key).is_some_and(|first| offset > first);
        if has_read_new || !on_kafka.contains_key(key) {
            return Need::Certain;
        }
    }
    Need::Possible
}

fn topic_use(topic: &Topic, gets_records: bool) -> TopicUse {
    let is_created = topic.kafka_partitions == 0;
    TopicUse {
        is_created,
        gets_partitions: topic.lacks_partitions() && !is_created,
        gets_records,
    }
}

/// The offset on Tarn of the first new record, for each partition of `topics` that is certain to
/// have one to copy. After a first copy, the remaining offsets may have only aborted records.
async fn first_new_offsets_of(
    tarn: &Brokers,
    partitions: &[Partition],
    topics: &BTreeSet<Str>,
) -> Result<Vec<(Key, i64)>> {
    let mut reads = Vec::new();
    for partition in partitions {
        let is_first_copy = partition.is_behind() && partition.state.copy.is_none();
        if is_first_copy && topics.contains(&partition.key.0) {
            reads.push(first_new_offset(tarn, partition));
        }
    }
    Ok(overlap(reads).await?.into_iter().flatten().collect())
}

async fn first_new_offset(tarn: &Brokers, partition: &Partition) -> Result<Option<(Key, i64)>> {
    if partition.oldest_new_timestamp(tarn).await?.is_none() {
        return Ok(None);
    }
    let offset = partition.first_new_offset(tarn).await?;
    Ok(Some((partition.key.clone(), offset)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::access::Need::{Certain, Never, Possible};

    #[test]
    fn a_group_is_certain_to_move_if_it_has_read_a_new_record_or_kafka_lacks_its_offset() {
        let key = (Str::from("t"), 0);
        let offsets = |offset: Option<i64>| {
            Offsets::from_iter(offset.map(|offset| (key.clone(), (offset, Str::EMPTY))))
        };
        for (on_tarn, on_kafka, first_new, expected) in [
            (10, Some(10), None, Possible),
            (10, Some(10), Some(10), Possible),
            // It has only passed an offset gap.
            (1_000, Some(10), Some(1_000), Possible),
            (11, Some(10), Some(10), Certain),
            (10, None, None, Certain),
        ] {
            let first_new = BTreeMap::from_iter(first_new.map(|offset: i64| (key.clone(), offset)));
            let need = need_to_commit(&offsets(Some(on_tarn)), &offsets(on_kafka), &first_new);
            assert_eq!(need, expected, "{on_tarn} {on_kafka:?} {first_new:?}");
        }
    }

    #[test]
    fn only_a_permission_that_the_run_will_use_is_certain_to_be_needed() {
        let idle = TopicUse::default();
        let written = TopicUse {
            gets_records: true,
            ..idle
        };
        let grown = TopicUse {
            gets_partitions: true,
            ..idle
        };
        let created = TopicUse {
            is_created: true,
            ..written
        };
        // READ, WRITE, ALTER and DESCRIBE_CONFIGS.
        for (usage, expected) in [
            (idle, [Possible, Possible, Never, Never]),
            (written, [Certain, Certain, Never, Never]),
            (grown, [Possible, Possible, Certain, Never]),
            (created, [Certain, Certain, Never, Certain]),
        ] {
            let needs = TOPIC_OPERATIONS.map(|operation| usage.need(operation));
            assert_eq!(needs, expected, "{usage:?}");
        }
    }
}
