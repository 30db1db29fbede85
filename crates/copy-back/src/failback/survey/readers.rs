//! Reads the groups of both clusters, and adds to a plan what the failback means for each of them.
//! Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_admin::brokers::{Group, Key, Offsets, Result};
use tarn_admin::cluster_plan::{ClusterPlan, GroupBounds, ResourceKind};
use tarn_admin::some_of;
use tarn_client::Bound;
use tarn_metadata::acl::Operation;
use tarn_wire::Str;

use crate::copy::groups::Listed;
use crate::failback::bounds::{Log, Progress, Reader, TarnUse};
use crate::failback::checkpoint::translation_id;
use crate::failback::context::{Context, Transfer};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::acls::is_allowed_on_cluster;
use crate::failback::run::groups::first_new_offsets;
use crate::failback::run::partition::Partition;
use crate::failback::survey::unmirrored::UnmirroredPartition;
use crate::failback::uncounted::Uncounted;

const HIDDEN_GROUPS: &str = "\
what the groups repeat or skip that the principal may not describe on Kafka. With DESCRIBE on the \
cluster, the plan names them";

const HELD_BACK: &str = "\
. It stays before the unread records that Kafka has accepted since the copy, so it can repeat late \
records that it has read on Tarn";

/// One group on both clusters.
#[derive(Default)]
struct Sides {
    on_tarn: Option<Group>,
    on_kafka: Option<Group>,
    tarn_offsets: Offsets,
    kafka_offsets: Offsets,
}

/// What the requests have returned.
pub(crate) struct Readers {
    groups: BTreeMap<Str, Sides>,
    /// The groups whose offsets could not be read.
    unreadable: BTreeSet<String>,
    /// Kafka may omit groups for which the copy is more than new records.
    may_hide_groups: bool,
    pub(crate) tarn_starts: BTreeMap<Key, i64>,
    /// For the partitions with records that only Kafka has.
    first_new: BTreeMap<Key, i64>,
}

fn has_offsets((_, offsets): &Listed) -> bool {
    offsets.as_ref().is_some_and(|offsets| !offsets.is_empty())
}

/// Only while nobody else writes to the partition is `kafka_next` the end of Kafka's log.
fn is_beyond_end(log: &Log<'_>, on_kafka: Option<i64>) -> bool {
    let is_idle = log.progress != Progress::Finished && !log.is_left;
    is_idle && on_kafka.map(KafkaOffset::reported) > Some(log.state.kafka_next)
}

impl Readers {
    pub(crate) async fn read(context: &Context<'_>, copy: &Transfer) -> Result<Readers> {
        let states = copy.lanes.map(|partition| partition.state.clone()).await;
        let mut keys = Vec::from_iter(states.keys().cloned());
        keys.extend(copy.absent.iter().map(|partition| partition.key.clone()));
        let (on_tarn, starts) = tokio::try_join!(
            biased;
            copy.groups.read_all(&context.tarn),
            context.tarn.offsets(&keys, Bound::LogStart),
        )?;
        let tarn_starts = BTreeMap::from_iter(keys.into_iter().zip(starts));
        let mut diverged = BTreeSet::new();
        // Unless the logs differ, the copy is only new records for the groups that Tarn lacks.
        let is_counted = copy.lanes.map(|it| Uncounted::of(it).is_empty()).await;
        let mut differs = is_counted.values().any(|is_counted| !is_counted);
        differs |= !copy.known.unmirrored.is_empty();
        for (key, state) in &states {
            if state.kafka_only.records > 0 {
                diverged.insert(key.clone());
            }
            differs |= state.kafka_only.records + state.duplicates > 0
                || state.origin.is_some_and(|origin| origin < state.start)
                || state.next.offset < tarn_starts[key]
                || copy.known.failovers[key].is_after(state.start);
        }
        let is_read_on_tarn = on_tarn.iter().any(has_offsets);
        let on_kafka = copy.groups.read_all(&copy.kafka).await?;
        let mut readers = Readers::of(on_tarn, on_kafka, tarn_starts);
        if differs {
            let lists_all = is_allowed_on_cluster(&copy.kafka, Operation::Describe).await;
            readers.may_hide_groups = !lists_all.unwrap_or(false);
        }
        if is_read_on_tarn && !diverged.is_empty() {
            let diverged = Arc::new(diverged);
            let found = copy.lanes.each(|lane| {
                let keys = diverged.clone();
                async move { first_new_offsets(&lane, &keys).await }
            });
            readers.first_new.extend(found.await?.into_iter().flatten());
        }
        Ok(readers)
    }

    fn of(on_tarn: Vec<Listed>, on_kafka: Vec<Listed>, tarn_starts: BTreeMap<Key, i64>) -> Readers {
        let mut unreadable = BTreeSet::new();
        for (group, offsets) in on_tarn.iter().chain(&on_kafka) {
            if offsets.is_none() {
                unreadable.insert(group.id.to_string());
            }
        }
        let mut groups: BTreeMap<Str, Sides> = BTreeMap::new();
        for (group, offsets) in on_tarn {
            let sides = groups.entry(group.id.clone()).or_default();
            sides.on_tarn = Some(group);
            sides.tarn_offsets = offsets.unwrap_or_default();
        }
        for (group, offsets) in on_kafka {
            let sides = groups.entry(group.id.clone()).or_default();
            sides.on_kafka = Some(group);
            sides.kafka_offsets = offsets.unwrap_or_default();
        }
        Readers {
            groups,
            unreadable,
            may_hide_groups: false,
            tarn_starts,
            first_new: BTreeMap::new(),
        }
    }

    /// For each topic, the groups that are expected to skip records that only Kafka has.
    pub(crate) async fn skipping_groups(
        &self,
        context: &Context<'_>,
        copy: &Transfer,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let lanes = copy.lanes.lock_all().await;
        let partitions = Vec::from_iter(lanes.iter().flat_map(|lane| &lane.partitions));
        let mut skipping = self.add_to(&mut ClusterPlan::default(), context, copy, &partitions);
        // An unknown offset does not show that its group skips nothing.
        let unknown = self.unreadable.iter().filter(|id| copy.groups.includes(id));
        for id in unknown.filter(|id| self.groups[id.as_str()].may_have_read_on_tarn()) {
            for topic in &copy.topics {
                skipping
                    .entry(topic.to_string())
                    .or_default()
                    .insert(id.clone());
            }
        }
        skipping
    }

    /// Returns the result of [`Readers::skipping_groups`], as far as the offsets are known.
    pub(crate) fn add_to(
        &self,
        plan: &mut ClusterPlan,
        context: &Context<'_>,
        copy: &Transfer,
        partitions: &[&Partition],
    ) -> BTreeMap<String, BTreeSet<String>> {
        let mut logs = BTreeMap::new();
        for partition in partitions {
            let log = self.log(context, partition);
            logs.insert(partition.key.clone(), log);
        }
        let unmirrored = &copy.known.unmirrored;
        let mut skipping: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (id, sides) in &self.groups {
            let is_translated = copy.groups.includes(id) && !sides.is_share_group();
            for topic in sides.add_to(plan, id, is_translated, &logs, unmirrored) {
                skipping.entry(topic).or_default().insert(id.to_string());
            }
        }
        if !self.unreadable.is_empty() {
            let names = Vec::from_iter(self.unreadable.iter().cloned());
            plan.unchecked.push(format!(
                "what these groups repeat or skip, because their offsets could not be read: {}",
                some_of(&names)
            ));
        }
        if self.may_hide_groups {
            plan.unchecked.push(HIDDEN_GROUPS.to_owned());
        }
        skipping
    }

    /// The synced groups that read the partition, and whose offset on Kafka meets the `condition`.
    pub(crate) fn groups_at(
        &self,
        copy: &Transfer,
        key: &Key,
        condition: impl Fn(Option<i64>) -> bool,
    ) -> Vec<String> {
        let mut groups = Vec::new();
        for (id, sides) in &self.groups {
            let on_kafka = sides.kafka_offsets.get(key).map(|(offset, _)| *offset);
            let is_reader = copy.groups.includes(id) && sides.tarn_offsets.contains_key(key);
            groups.extend((is_reader && condition(on_kafka)).then(|| id.to_string()));
        }
        groups
    }

    /// The groups that have a position only on Kafka, as after a reset on Tarn.
    pub(crate) fn only_on_kafka(&self, partitions: &[&Partition]) -> Vec<String> {
        let keys = BTreeSet::from_iter(partitions.iter().map(|partition| &partition.key));
        let mut groups = Vec::new();
        for (id, sides) in &self.groups {
            let mut on_kafka = sides.kafka_offsets.keys();
            if on_kafka.any(|key| keys.contains(key) && !sides.tarn_offsets.contains_key(key)) {
                groups.push(id.to_string());
            }
        }
        groups
    }

    fn log<'a>(&self, context: &Context<'_>, partition: &'a Partition) -> Log<'a> {
        let key = &partition.key;
        let state = &partition.state;
        Log {
            state,
            spanning: &partition.spanning,
            uncounted: Uncounted::of(partition),
            gap: partition.gap.clone(),
            on_tarn: self.tarn_starts[key]..partition.end,
            first_new: self.first_new.get(key).copied().unwrap_or(state.start),
            progress: context.progress(partition),
            is_compacted: partition.rules.is_compacted,
            is_left: partition.is_left(),
        }
    }
}

impl Sides {
    fn is_share_group(&self) -> bool {
        let mut groups = self.on_tarn.iter().chain(&self.on_kafka);
        groups.any(|group| group.is_share_group)
    }

    fn may_have_read_on_tarn(&self) -> bool {
        self.on_tarn.is_some() && self.tarn_offsets.is_empty()
    }

    fn tarn_use(&self, logs: &BTreeMap<Key, Log<'_>>) -> TarnUse {
        let has_advanced = self.tarn_offsets.iter().any(|(key, (offset, _))| {
            let on_kafka = self.kafka_offsets.get(key);
            on_kafka.is_some_and(|(on_kafka, _)| offset > on_kafka)
                || logs.get(key).is_some_and(|log| *offset > log.state.start)
        });
        match &self.on_tarn {
            Some(group) if group.has_members => TarnUse::Running,
            Some(group) if group.has_had_members || has_advanced => TarnUse::Used,
            _ => TarnUse::Unused,
        }
    }

    /// Returns the topics in which the group is expected to skip records that only Kafka has.
    fn add_to(
        &self,
        plan: &mut ClusterPlan,
        id: &Str,
        is_translated: bool,
        logs: &BTreeMap<Key, Log<'_>>,
        unmirrored: &[UnmirroredPartition],
    ) -> Vec<String> {
        let tarn_use = self.tarn_use(logs);
        let runs_on_kafka = self.on_kafka.as_ref().is_some_and(|it| it.has_members);
        let keys = self.tarn_offsets.keys().chain(self.kafka_offsets.keys());
        // Before a copy, the run also lowers an offset in a partition where Tarn has none.
        let may_lower = is_translated && !self.tarn_offsets.is_empty();
        let may_lower = may_lower && logs.values().any(|log| log.progress == Progress::Behind);
        let mut skipped = Vec::new();
        let mut committed = Vec::new();
        let mut lowered = Vec::new();
        let mut is_held_back = false;
        for topic in BTreeSet::from_iter(keys.map(|(topic, _)| topic)) {
            let mut row = GroupBounds::unaffected(id, topic);
            let mut skips = 0;
            // A group can also read the partitions in which it has no offset yet.
            for (key, log) in logs.range((topic.clone(), 0)..=(topic.clone(), i32::MAX)) {
                let on_tarn = self.tarn_offsets.get(key).map(|(offset, _)| *offset);
                let on_kafka = self.kafka_offsets.get(key).map(|(offset, _)| *offset);
                let translation = on_tarn.map(|offset| translation_id(id, offset));
                let is_known = translation.is_some_and(|it| log.state.translated.contains(&it));
                let outlook = log.outlook(Reader {
                    on_tarn,
                    on_kafka: on_kafka.map(KafkaOffset::reported),
                    is_translated,
                    has_moved: is_known && on_kafka.is_some(),
                    tarn_use,
                    runs_on_kafka,
                });
                row.repeats += outlook.repeats;
                skips += outlook.skips + outlook.skips_if_started;
                row.skips_if_started += outlook.skips_if_started;
                skipped.extend(outlook.will_skip.then(|| topic.to_string()));
                is_held_back |= outlook.is_held_back;
                committed.extend(outlook.commits.then(|| topic.to_string()));
                let is_lowered = outlook.is_lowered || (may_lower && is_beyond_end(log, on_kafka));
                lowered.extend(is_lowered.then(|| topic.to_string()));
            }
            for partition in unmirrored.iter().filter(|it| it.topic == topic.as_str()) {
                let committed = self
                    .kafka_offsets
                    .get(&(topic.clone(), partition.partition));
                let offset = committed.map(|(offset, _)| *offset);
                row.repeats += partition.repeats(offset);
                skips += partition.skips(offset);
                let has_moved = is_translated && tarn_use != TarnUse::Unused;
                let will_skip = has_moved && partition.skips(offset) > 0;
                skipped.extend(will_skip.then(|| topic.to_string()));
            }
            row.skips = Some(skips);
            if row.repeats > 0 || skips > 0 {
                plan.groups.push(row);
            }
        }
        committed.dedup();
        lowered.dedup();
        if let Some(mut detail) = self.change(&committed, &lowered) {
            if is_held_back {
                detail.push_str(HELD_BACK);
            }
            plan.reconfigure(ResourceKind::Group, id, detail);
        }
        skipped
    }

    /// What the run does to the group's offsets, given the topics in which it changes them.
    fn change(&self, committed: &[String], lowered: &[String]) -> Option<String> {
        let mut steps = Vec::new();
        if !lowered.is_empty() {
            let topics = some_of(lowered);
            steps.push(format!("lower its offsets in {topics} to the log end"));
        }
        if !committed.is_empty() && !self.is_share_group() {
            let lifetime = match &self.on_kafka {
                Some(group) if group.is_classic() && group.has_had_members => {
                    ", which do not expire until the group commits again"
                }
                _ => "",
            };
            let topics = some_of(committed);
            steps.push(format!("commit its offsets in {topics}{lifetime}"));
        }
        (!steps.is_empty()).then(|| steps.join(", and then "))
    }
}
