//! Finds the topics whose applications have returned to Kafka, for a run that resumes mirroring.
//!
//! Kafka's producers and consumers are then the normal state. The run copies nothing more of such a
//! topic, and waits for no client of it on either cluster. The truncation saves what Tarn has
//! accepted since the copy.
//!
//! Without such evidence, the run copies the late records and waits for Tarn's clients, as a first
//! run does. If a producer writes to Kafka meanwhile, that is the evidence.
//!
//! Guards M-61.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Group, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_client::PartitionEnd;
use tarn_metadata::failback::FailbackPhase;
use tarn_wire::Str;

use crate::copy::groups::Groups;
use crate::failback::context::Context;
use crate::failback::run::copier::select;
use crate::failback::run::lanes::{Lane, Lanes};
use crate::failback::run::partition::{Partition, Return};
use crate::failback::run::tables::has_later_writes;
use crate::failback::survey::partitions::{Known, infer_return};

/// What the two clusters show of the applications of a topic whose copy was complete once.
#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    /// A run has also translated its groups.
    is_finished: bool,
    is_compacted: bool,
    /// Something other than a failback has written to Kafka since the copy.
    is_written_on_kafka: bool,
    /// One of its groups has members on Kafka.
    is_read_on_kafka: bool,
    /// Tarn has offsets beyond the copy.
    has_late_records: bool,
    /// A producer has written during the quiet period, or has an open transaction.
    is_busy_on_kafka: bool,
    is_busy_on_tarn: bool,
    /// A group has members on Tarn, or must move on Kafka and has members there.
    has_group_to_wait_for: bool,
}

impl Usage {
    fn has_returned(self) -> bool {
        // A late record could supersede a newer value.
        let protects_values = self.is_compacted && (self.is_finished || !self.is_busy_on_tarn);
        // Earlier writes do not suffice. The applications may have gone to Tarn a second time.
        let writers_have_moved = self.is_written_on_kafka
            && (self.is_busy_on_kafka || protects_values || !self.has_late_records);
        // A group may never have left Kafka, so it proves nothing against a producer on Tarn.
        let readers_have_moved = self.is_finished && self.is_read_on_kafka && !self.is_busy_on_tarn;
        let can_copy = self.has_late_records && !self.has_group_to_wait_for;
        writers_have_moved || (readers_have_moved && !can_copy)
    }

    fn depends_on_quiet_period(self) -> bool {
        self.has_late_records && (self.is_written_on_kafka || self.is_read_on_kafka)
    }
}

type Usages = BTreeMap<Str, Usage>;

pub(crate) struct Returns<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) kafka: &'a Brokers,
    pub(crate) lanes: &'a Lanes,
}

impl Returns<'_> {
    /// Sets [`Partition::applications`]. The partitions must have their stored checkpoints. Changes
    /// nothing on either cluster.
    pub(crate) async fn survey(&self, known: &Known) -> Result<()> {
        let mut usages = self.candidates(known).await?;
        if usages.is_empty() {
            return Ok(());
        }
        self.add_writes_on_kafka(&mut usages).await?;
        let copied = self.lanes.map(|partition| partition.state.next.offset);
        let mut copied = copied.await;
        copied.retain(|(topic, _), _| usages.contains_key(topic));
        let keys = Vec::from_iter(copied.keys().cloned());
        let on_tarn = self.context.tarn.ends(&keys).await?;
        for (((topic, _), next), end) in copied.into_iter().zip(&on_tarn) {
            usages.entry(topic).or_default().has_late_records |= end.end() > next;
        }
        self.add_groups(&mut usages).await?;
        if usages.values().any(|usage| usage.depends_on_quiet_period()) {
            let on_kafka = self.kafka.ends(&keys).await?;
            tokio::time::sleep(self.context.options.quiet_period).await;
            for topic in busy_topics(self.kafka, &keys, &on_kafka).await? {
                usages.entry(topic).or_default().is_busy_on_kafka = true;
            }
            for topic in busy_topics(&self.context.tarn, &keys, &on_tarn).await? {
                usages.entry(topic).or_default().is_busy_on_tarn = true;
            }
        }
        let mark = self.lanes.map(|it| match usages.get(&it.key.0) {
            Some(usage) if usage.has_returned() => leave_to_kafka(it),
            Some(_) => it.applications = Return::Possible,
            None => {}
        });
        mark.await;
        Ok(())
    }

    /// The topics whose copy was complete once.
    async fn candidates(&self, known: &Known) -> Result<Usages> {
        let fence = &self.context.fence;
        let is_finished = |topic: &Str| fence.candidate(topic).phase == FailbackPhase::Finished;
        let was_complete = self.lanes.map(|partition| {
            let topic = &partition.key.0;
            let state = &partition.state;
            (is_finished(topic) || state.returned_at.is_some())
                && !known.topics[topic].lacks_partitions()
        });
        let topics = Arc::new(topics_where_all(was_complete.await));
        let read = self.lanes.each(|mut lane| {
            let topics = topics.clone();
            async move { read_progress(&mut lane, &topics).await }
        });
        read.await?;
        // A truncation saves no record below the start, so Kafka must have those of the copy.
        let is_covered = self.lanes.map(|partition| {
            let state = &partition.state;
            topics.contains(&partition.key.0) && state.next.offset >= state.start
        });
        let mut usages = Usages::new();
        for topic in topics_where_all(is_covered.await) {
            let usage = Usage {
                is_finished: is_finished(&topic),
                is_compacted: known.topics[&topic].rules.is_compacted,
                ..Usage::default()
            };
            usages.insert(topic, usage);
        }
        Ok(usages)
    }

    async fn add_writes_on_kafka(&self, usages: &mut Usages) -> Result<()> {
        let written = self
            .lanes
            .each(|lane| async move { written_topics(&lane).await });
        for topic in written.await?.into_iter().flatten() {
            if let Some(usage) = usages.get_mut(&topic) {
                usage.is_written_on_kafka = true;
            }
        }
        Ok(())
    }

    async fn add_groups(&self, usages: &mut Usages) -> Result<()> {
        let has_late_records = usages.values().any(|usage| usage.has_late_records);
        if !has_late_records && usages.values().all(|usage| usage.is_written_on_kafka) {
            return Ok(());
        }
        let config = self.context.mirror_config().await?;
        let groups = Groups::new(&config, usages.keys().cloned().collect())?;
        let mut on_kafka = self.kafka.groups().await?;
        on_kafka.retain(|group| group.has_members);
        let on_kafka = BTreeSet::from_iter(on_kafka.into_iter().map(|group| group.id));
        let mut must_move = Vec::new();
        if has_late_records {
            let clusters = (&self.context.tarn, self.kafka);
            must_move = groups.active_on_kafka(clusters, self.lanes).await?;
        }
        let is_active = |group: &Group| group.has_members || on_kafka.contains(&group.id);
        for (group, offsets) in groups.read_latest(&self.context.tarn, &is_active).await? {
            let is_awaited = group.has_members || must_move.contains(&group.id.to_string());
            for (topic, _) in offsets.into_keys() {
                let usage = usages.entry(topic).or_default();
                usage.is_read_on_kafka |= on_kafka.contains(&group.id);
                usage.has_group_to_wait_for |= is_awaited;
            }
        }
        Ok(())
    }
}

/// Fails if a producer has written to Kafka in a topic whose applications may have returned.
pub(crate) async fn look_for_producers(lanes: &Lanes) -> Result<()> {
    let check = lanes.each(|mut lane| async move {
        if !lane.partitions.iter().any(may_have_returned) {
            return Ok(());
        }
        lane.read_new().await?;
        let mut partitions = lane.partitions.iter().filter(|it| may_have_returned(it));
        partitions.try_for_each(Partition::check_only_writer)
    });
    check.await.map(drop)
}

fn may_have_returned(partition: &Partition) -> bool {
    partition.applications == Return::Possible
}

/// Stops following each topic in which the run has met a returned producer on Kafka. Fails with
/// `error` if there is none, so a caller that repeats its step follows fewer topics each time.
pub(crate) async fn yield_to_producers(lanes: &Lanes, error: AdminError) -> Result<()> {
    let mut topics = BTreeSet::new();
    let find = lanes.map(|partition| {
        if may_have_returned(partition) && partition.other_writer.is_some() {
            topics.insert(partition.key.0.clone());
        }
    });
    find.await;
    if topics.is_empty() || !matches!(error, AdminError::Precondition(_)) {
        return Err(error);
    }
    let mark = lanes.map(|partition| {
        if topics.contains(&partition.key.0) {
            leave_to_kafka(partition);
        }
    });
    mark.await;
    Ok(())
}

fn leave_to_kafka(partition: &mut Partition) {
    partition.applications = Return::Evident;
    partition.end = partition.state.next.offset;
    partition.other_writer = None;
}

fn topics_where_all(partitions: BTreeMap<Key, bool>) -> BTreeSet<Str> {
    let mut topics = BTreeMap::new();
    for ((topic, _), holds) in partitions {
        *topics.entry(topic).or_insert(true) &= holds;
    }
    topics.retain(|_, holds| *holds);
    topics.into_keys().collect()
}

/// Reads Kafka's log where a checkpoint is missing, was outdated by a crash of Kafka, or announces
/// a batch.
async fn read_progress(lane: &mut Lane, topics: &BTreeSet<Str>) -> Result<()> {
    let (copier, mut partitions) = lane.split();
    partitions.retain(|partition| {
        let state = &partition.state;
        let is_unknown = state.returned_at.is_none() || state.intent.is_some();
        is_unknown && topics.contains(&partition.key.0)
    });
    let all = select(&mut partitions, |_, _| true);
    copier.read_back(all).await?;
    let mut skips = Vec::new();
    for partition in partitions {
        infer_return(&mut partition.state, FailbackPhase::Finished);
        skips.push(partition.skip_late_aborts(copier.tarn));
    }
    overlap(skips).await.map(drop)
}

/// The topics that something other than a failback has written to on Kafka since their copy.
async fn written_topics(lane: &Lane) -> Result<Vec<Str>> {
    let ends = lane.kafka.ends(&lane.keys()).await?;
    let mut checks = Vec::new();
    for (partition, end) in lane.partitions.iter().zip(ends) {
        let state = &partition.state;
        let Some(returned_at) = state.returned_at else {
            continue;
        };
        if end.end() <= state.kafka_next.get() && state.kafka_only.to <= returned_at {
            continue;
        }
        // An interrupted run may have appended reconciled values or markers.
        let may_be_own = partition.rules.is_table || state.kept.is_some();
        checks.push(async move {
            let is_written = !may_be_own || has_later_writes(partition, &lane.kafka).await?;
            Ok(is_written.then(|| partition.key.0.clone()))
        });
    }
    Ok(overlap(checks).await?.into_iter().flatten().collect())
}

/// The topics with a partition that has grown since `before`, or is not drained.
async fn busy_topics(brokers: &Brokers, keys: &[Key], before: &[PartitionEnd]) -> Result<Vec<Str>> {
    let ends = brokers.ends(keys).await?;
    let mut topics = Vec::new();
    for (index, end) in ends.iter().enumerate() {
        if end.has_moved(&before[index]) || end.undrained().is_some() {
            topics.push(keys[index].0.clone());
        }
    }
    Ok(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(words: &str) -> Usage {
        let has = |word: &str| words.split(' ').any(|found| found == word);
        Usage {
            is_finished: !has("unfinished"),
            is_compacted: has("compacted"),
            is_written_on_kafka: has("written"),
            is_read_on_kafka: has("read"),
            has_late_records: has("late"),
            is_busy_on_kafka: has("busy-kafka"),
            is_busy_on_tarn: has("busy-tarn"),
            has_group_to_wait_for: has("group"),
        }
    }

    #[test]
    fn late_records_are_left_only_if_applications_use_kafka_and_prevent_their_copy() {
        for (words, expected) in [
            ("", false),
            ("group", false),
            ("late", false),
            ("late busy-tarn group", false),
            ("written", true),
            ("written group", true),
            ("written late", false),
            ("written late busy-kafka", true),
            ("written late busy-tarn", false),
            ("written late group", false),
            ("written late compacted", true),
            ("written late compacted busy-tarn", true),
            ("written late compacted busy-tarn unfinished", false),
            ("late compacted busy-tarn", false),
            ("written late busy-kafka busy-tarn group", true),
            ("written late busy-kafka unfinished", true),
            ("read group", true),
            ("read group unfinished", false),
            ("read late", false),
            ("read late group", true),
            ("read late group busy-tarn", false),
        ] {
            assert_eq!(usage(words).has_returned(), expected, "{words}");
        }
    }
}
