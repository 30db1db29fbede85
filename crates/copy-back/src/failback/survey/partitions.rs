//! Finds out where the copy of each partition starts, and how far earlier runs have got. Changes
//! nothing.
//!
//! Guards M-42.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::failback_state::REPLACEMENT_CHOICES;
use tarn_admin::overlap::overlap;
use tarn_admin::{Admin, AdminError, HistoryQuery, LossState, Topics};
use tarn_client::Bound;
use tarn_metadata::failback::{Cutover, FailbackPhase};
use tarn_mirror_model::state::MirrorState;
use tarn_wire::Str;

use crate::copy::batches::TopicRules;
use crate::copy::intent::Position;
use crate::copy::target::{TargetTopics, Topic};
use crate::failback::checkpoint::{self, Checkpoint, Kept};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::padding::allowance::Padding;
use crate::failback::recorded::Recorded;
use crate::failback::run::fence::Fence;
use crate::failback::run::lanes::Lane;
use crate::failback::run::partition::{Course, Partition, has_last_batch};
use crate::failback::sections::Sections;
use crate::failback::spanning::{Origin, Spanning};
use crate::failback::survey::boundary::Batches;
use crate::failback::survey::outcomes::{self};
use crate::failback::survey::unmirrored::UnmirroredPartition;

/// The most events of repairs that are read for each partition.
const REPAIR_EVENTS_MAX: usize = 10;

/// The latest failover of a partition.
pub(crate) struct Failover {
    /// The first offset that was not mirrored. `None` for a partition that was added later.
    offset: Option<i64>,
    at_ms: i64,
    /// The last leader epoch that was mirrored, or -1.
    pub(crate) epoch: i32,
    transactions: Recorded,
    offset_gap: i32,
}

impl Failover {
    /// For a topic that was created on Tarn.
    pub(crate) fn none() -> Failover {
        Failover {
            offset: None,
            at_ms: 0,
            epoch: -1,
            transactions: Recorded::default(),
            offset_gap: 0,
        }
    }

    /// Whether a copy from `start` on includes records that were mirrored.
    pub(crate) fn is_after(&self, start: i64) -> bool {
        self.offset > Some(start)
    }
}

pub(crate) type Failovers = BTreeMap<Key, Failover>;

/// Fails with a retriable error until every partition of `topics` is STOPPED and has a leader.
pub(crate) async fn failovers(admin: &Admin, mirror: &str, topics: &[String]) -> Result<Failovers> {
    let mut rows = admin.describe(Some(mirror)).await?.rows;
    rows.retain(|it| topics.binary_search(&it.topic).is_ok());
    let loss = admin.current_loss(mirror, topics).await;
    let losses = BTreeMap::from_iter(loss.partitions().map(|it| ((&it.topic, it.partition), it)));
    let mut failovers = Failovers::new();
    for rows in rows.chunk_by(|a, b| a.topic == b.topic) {
        let of = |partition| losses.get(&(&rows[0].topic, partition));
        for row in rows {
            let key = (Str::from(row.topic.as_str()), row.partition);
            let stopped = Some(LossState::Present(MirrorState::Stopped));
            let loss = of(row.partition).filter(|it| it.state == stopped);
            let at_ms = loss.and_then(|it| it.failed_over_at_ms.or(of(0)?.failed_over_at_ms));
            let is_known = |offset: Option<i64>| offset.is_some() || row.last_mirror_epoch < 0;
            let (Some(loss), Some(at_ms)) = (loss.filter(|it| is_known(it.local_end)), at_ms)
            else {
                return Err(unknown_failover(&key));
            };
            let failover = Failover {
                offset: loss.local_end,
                at_ms,
                epoch: row.last_mirror_epoch,
                transactions: Recorded::of(loss),
                offset_gap: loss.offset_gap,
            };
            failovers.insert(key, failover);
        }
    }
    Ok(failovers)
}

/// The tables whose repair Tarn has given up since their failover. The applications may have missed
/// keys that Kafka has. Without the history, only a comparison shows such keys.
pub(crate) async fn unrepaired_tables(
    admin: &Admin,
    mirror: &str,
    topics: &TargetTopics,
    failovers: &Failovers,
) -> BTreeSet<Str> {
    let mut tables = BTreeMap::new();
    for ((name, _), failover) in failovers.iter().filter(|it| it.1.offset.is_some()) {
        if topics
            .get(name)
            .is_some_and(|it| it.rules.is_table && !it.is_new)
        {
            tables.entry(name.to_string()).or_insert(failover.at_ms);
        }
    }
    if tables.is_empty() {
        return BTreeSet::new();
    }
    let query = HistoryQuery {
        topics: Topics::Names(tables.keys().cloned().collect()),
        kinds: vec!["repair".to_owned()],
        since_ms: tables.values().copied().min(),
        until_ms: None,
        limit: failovers.len() * REPAIR_EVENTS_MAX,
    };
    let history = admin.read_history(mirror, &query).await;
    let mut unrepaired = BTreeSet::new();
    for event in history.map_or(Vec::new(), |history| history.events) {
        let is_later = |name: &String| tables.get(name).is_some_and(|ms| event.time_ms >= *ms);
        unrepaired.extend(event.topic.filter(is_later).map(Str::from));
    }
    unrepaired
}

fn unknown_failover(key: &Key) -> AdminError {
    AdminError::Retriable(format!(
        "Tarn has not reported the offset at which {} failed over",
        label(key)
    ))
}

/// Every partition as if nothing had been copied, with `start` at its failover offset.
pub(crate) async fn partitions(
    (tarn, kafka): (&Brokers, &Brokers),
    known: &Known,
    fence: &Fence,
    max_padding: i64,
) -> Result<Vec<Partition>> {
    let room = Arc::new(AtomicI64::new(max_padding));
    let (topics, failovers) = (&known.topics, &known.failovers);
    let keys = topics.iter();
    let keys = keys.flat_map(|(name, it)| (0..it.partitions).map(|index| (name.clone(), index)));
    let keys = Vec::from_iter(keys);
    let ends = tarn.offsets(&keys, Bound::LastStable).await?;
    let clusters = [tarn, kafka].map(|it| it.cluster.view().cluster_id.unwrap_or_default());
    let mut partitions = Vec::new();
    for (key, end) in keys.into_iter().zip(ends) {
        let topic = &topics[&key.0];
        let failover = failovers.get(&key).ok_or_else(|| unknown_failover(&key))?;
        // A new topic gets the tombstones from before the failover too, which are not held.
        let mut hold_ms = 0;
        let mut recorded = Recorded::default();
        if !topic.is_new {
            hold_ms = fence.candidate(&key.0).tombstone_hold_ms;
            recorded = failover.transactions.clone();
        }
        let keeps_offsets = fence.keeps_offsets(&key.0);
        let candidate = fence.candidate(&key.0);
        let mut state = initial(&clusters.each_ref().map(Str::as_str), &key, topic, failover);
        state.kept = keeps_offsets.then(Kept::default);
        partitions.push(Partition {
            state,
            key: key.clone(),
            rules: TopicRules {
                keeps_offsets,
                ..topic.rules
            },
            padding: Padding::new(room.clone()),
            end,
            kafka_start: KafkaOffset::default(),
            course: Course::Copy,
            phase: candidate.phase,
            cutover: candidate.cutover,
            reverted_return: None,
            may_lack_keys: known.unrepaired.contains(&key.0) || known.has_unmirrored(&key.0),
            other_writer: None,
            recorded,
            gap: (failover.offset).map_or(0..0, |from| from..from + i64::from(failover.offset_gap)),
            spanning: Spanning::default(),
            tombstones_held_until_ms: failover.at_ms.saturating_add(hold_ms),
            compared_to: None,
            sections: Sections::default(),
            watch: tokio::sync::Mutex::default(),
        });
    }
    Ok(partitions)
}

fn initial(clusters: &[&str; 2], key: &Key, topic: &Topic, failover: &Failover) -> Checkpoint {
    let start = failover.offset.filter(|_| !topic.is_new).unwrap_or(0);
    let (clusters, id) = (clusters.join(":"), topic.id);
    let target = tarn_records::crc32c(format!("{clusters}:{id}:{}:{start}", label(key)).as_bytes());
    Checkpoint {
        target,
        failed_over_at_ms: failover.at_ms,
        producer_id: checkpoint::producer_id(target, failover.at_ms),
        start,
        next: Position::without_epoch(start),
        kafka_next: KafkaOffset::shared(start),
        ..Checkpoint::default()
    }
}

/// Completes a checkpoint that was rebuilt from the logs, or that an earlier release stored. If
/// applications may have moved to Kafka since, their records must not count as older than Tarn's.
pub(crate) fn infer_return(state: &mut Checkpoint, phase: FailbackPhase) {
    let copy_end = state.copy.map(|(_, end)| end);
    state.returned_at = state.returned_at.or(match phase {
        FailbackPhase::NotBegun => copy_end,
        FailbackPhase::Begun | FailbackPhase::Copying => None,
        FailbackPhase::Finished => copy_end.or(Some(KafkaOffset::shared(state.start))),
    });
}

/// What the lanes need to know for a survey.
pub(crate) struct Known {
    pub(crate) topics: TargetTopics,
    pub(crate) failovers: Failovers,
    pub(crate) checkpoints: BTreeMap<Key, Checkpoint>,
    /// Once a failback has finished, the applications write to such partitions again, and the lost
    /// records cannot be told from the new ones. So it has only those of the other topics.
    pub(crate) unmirrored: Vec<UnmirroredPartition>,
    /// The tables that have failed over before their repair.
    pub(crate) unrepaired: BTreeSet<Str>,
}

impl Known {
    /// Whether a partition of the topic has records, and exists only on Kafka.
    pub(crate) fn has_unmirrored(&self, topic: &str) -> bool {
        let first = self
            .unmirrored
            .partition_point(|it| it.topic.as_str() < topic);
        let mut own = self.unmirrored[first..]
            .iter()
            .take_while(|it| it.topic == topic);
        own.any(|partition| partition.records() > 0)
    }
}

/// Gives each partition its stored checkpoint, or else the offset at which the logs diverge.
/// Returns the topics of which no stored checkpoint shows that everything has been copied.
pub(crate) async fn restore(lane: &mut Lane, known: &Known) -> Result<Vec<Str>> {
    let keys = lane.keys();
    let kafka_ends = lane.kafka.replicated_ends(&keys).await?;
    let (kafka_starts, tarn_starts, mut stored, diverged) = tokio::try_join!(
        biased;
        lane.kafka.offsets(&keys, Bound::LogStart),
        lane.tarn.offsets(&keys, Bound::LogStart),
        current_checkpoints(lane, known),
        divergences(lane, known),
    )?;
    let mut last_offsets = BTreeMap::new();
    for (partition, kafka_end) in lane.partitions.iter().zip(&kafka_ends) {
        let start = partition.state.start.min(*kafka_end);
        if start > 0 && !stored.contains_key(&partition.key) {
            last_offsets.insert(partition.key.clone(), start - 1);
        }
    }
    let (copier, _) = lane.split();
    let mut last_batches = Batches::read_ahead(&last_offsets, copier).await?;
    let clusters = (&lane.tarn, &lane.kafka);
    let partitions = lane.partitions.iter_mut().enumerate();
    let complete = overlap(partitions.map(|(index, partition)| {
        let found = Found {
            stored: stored.remove(&partition.key),
            tarn_start: tarn_starts[index],
            kafka_start: kafka_starts[index],
            kafka_end: kafka_ends[index],
            diverged: diverged.get(&partition.key).copied(),
            last: last_batches.remove(&partition.key),
        };
        restore_partition(partition, found, known, clusters)
    }));
    let results = keys.into_iter().zip(complete.await?);
    let incomplete = results.filter(|(_, is_complete)| !is_complete);
    Ok(incomplete.map(|((topic, _), _)| topic).collect())
}

/// What the requests of a whole lane have returned for one partition.
struct Found {
    stored: Option<Checkpoint>,
    tarn_start: i64,
    kafka_start: i64,
    kafka_end: i64,
    diverged: Option<i64>,
    /// The batches before the failover offset, or before Kafka's end if that is lower.
    last: Option<Batches>,
}

async fn restore_partition(
    partition: &mut Partition,
    mut found: Found,
    known: &Known,
    (tarn, kafka): (&Brokers, &Brokers),
) -> Result<bool> {
    let key = &partition.key.clone();
    partition.kafka_start = KafkaOffset::reported(found.kafka_start);
    let stored = found.stored.take();
    let is_reverted = partition.cutover == Cutover::Reverted;
    if stored.as_ref().is_some_and(|it| it.replacement.is_some()) {
        return Err(AdminError::Precondition(format!(
            "An earlier failback has begun to replace the log of {} on Kafka, so this run has \
             changed nothing. {REPLACEMENT_CHOICES}",
            label(key)
        )));
    }
    if let Some(state) = stored
        && is_on_kafka(&state, key, found.kafka_end, kafka).await?
    {
        partition.reverted_return = state.returned_at.filter(|_| is_reverted);
        partition.state = Checkpoint {
            is_resuming: false,
            kept: kept_after(&state, partition)?,
            // A failover has lost what Kafka accepted after the cutover that it has reverted.
            returned_at: state.returned_at.filter(|_| !is_reverted),
            ..state
        };
        partition.skip_late_aborts(tarn).await?;
        let origin = partition.recorded.origin(partition.state.origin);
        outcomes::survey(partition, origin, (tarn, kafka)).await?;
        let is_complete = !partition.is_behind() && !is_reverted;
        if is_complete {
            let state = &mut partition.state;
            state.returned_at.get_or_insert(state.kafka_next);
        }
        return Ok(is_complete);
    }
    let (start, below) = start_of(partition, &mut found, (tarn, kafka)).await?;
    let is_new = known.topics[&key.0].is_new;
    let common_start = found.tarn_start.max(found.kafka_start);
    if known.failovers[key].offset.is_none() && !is_new {
        // An offset that is merely unknown must not cause mirrored records to be copied.
        if common_start < partition.end.min(found.kafka_end)
            && Batches::at(key, common_start, (tarn, kafka))
                .await?
                .is_same()
                == Some(true)
        {
            return Err(unknown_failover(key));
        }
    } else if start > common_start && below.is_same() == Some(false) {
        return Err(AdminError::Differs(format!(
            "{} on Kafka is not the log that was mirrored: offset {} differs from Tarn's. Nothing \
             was copied",
            label(key),
            start - 1
        )));
    }
    let state = &mut partition.state;
    state.start = start;
    state.kafka_next = KafkaOffset::shared(start).max(KafkaOffset::reported(found.kafka_start));
    outcomes::survey(partition, Origin::Unchosen, (tarn, kafka)).await?;
    partition.state.next.offset = match is_new {
        true => found.tarn_start,
        false => partition.spanning.origin,
    };
    Ok(false)
}

/// A run can stop keeping offsets at any time, but begin only before the first record.
fn kept_after(stored: &Checkpoint, partition: &Partition) -> Result<Option<Kept>> {
    if !partition.rules.keeps_offsets {
        return Ok(None);
    }
    let has_begun = stored.copy.is_some() || stored.intent.is_some();
    if stored.kept.is_none() && has_begun {
        return Err(partition.too_late_to_keep_offsets());
    }
    Ok(Some(stored.kept.unwrap_or_default()))
}

/// The failover offset, or a lower one if Kafka has lost records that were mirrored.
/// Also returns the last batches below it.
async fn start_of(
    partition: &Partition,
    found: &mut Found,
    clusters: (&Brokers, &Brokers),
) -> Result<(i64, Batches)> {
    let (key, state) = (&partition.key, &partition.state);
    let start = state.start.min(found.kafka_end);
    let last = match found.last.take() {
        Some(last) => last,
        None => Batches::at(key, start - 1, clusters).await?,
    };
    let diverged = found
        .diverged
        .filter(|offset| *offset < start && last.is_same() != Some(true));
    // A restart does not always begin a leader epoch. Then only an earlier copy shows the loss.
    let copied = last
        .on_kafka
        .filter(|it| it.producer_id == state.producer_id);
    let copy_start = copied.map(|it| it.base_offset - i64::from(it.base_sequence));
    match diverged.or(copy_start) {
        Some(lower) => Ok((lower, Batches::at(key, lower - 1, clusters).await?)),
        None => Ok((start, last)),
    }
}

/// The checkpoints of this failover: those whose position is still part of Tarn's log.
async fn current_checkpoints(lane: &Lane, known: &Known) -> Result<BTreeMap<Key, Checkpoint>> {
    let (mut stored, mut epochs) = (BTreeMap::new(), BTreeMap::new());
    for it in &lane.partitions {
        let state = known.checkpoints.get(&it.key);
        if let Some(state) = state.filter(|state| state.plain_target() == it.state.target) {
            let epoch = state.furthest().epoch;
            if epoch >= 0 {
                epochs.insert(it.key.clone(), epoch);
            }
            if epoch >= 0 || state.failed_over_at_ms == it.state.failed_over_at_ms {
                stored.insert(it.key.clone(), state.clone());
            }
        }
    }
    let ends = lane.tarn.epoch_ends(&epochs).await?;
    stored.retain(|key, state| {
        let Position { offset, epoch } = state.furthest();
        let is_current = |(found, end): &(i32, i64)| *found == epoch && *end >= offset;
        epoch < 0 || ends.get(key).is_none_or(is_current)
    });
    Ok(stored)
}

/// Whether Kafka still has what the checkpoint says. It can lose records in a crash.
async fn is_on_kafka(state: &Checkpoint, key: &Key, end: i64, kafka: &Brokers) -> Result<bool> {
    Ok(end >= state.kafka_next.get() && has_last_batch(state, key, kafka).await?)
}

/// Where leader epochs show that Kafka has lost records that were mirrored.
async fn divergences(lane: &Lane, known: &Known) -> Result<BTreeMap<Key, i64>> {
    let mut epochs = BTreeMap::new();
    for it in lane.partitions.iter().filter(|it| it.state.start > 0) {
        let epoch = known.failovers[&it.key].epoch;
        epochs.extend((epoch >= 0).then(|| (it.key.clone(), epoch)));
    }
    let mut offsets = BTreeMap::new();
    // As a follower does: each side responds with an epoch that is not higher, until they agree.
    for brokers in [&lane.kafka, &lane.tarn].into_iter().cycle() {
        if epochs.is_empty() {
            break;
        }
        let asked = std::mem::take(&mut epochs);
        for (key, (epoch, end)) in brokers.epoch_ends(&asked).await? {
            let offset = offsets.entry(key.clone()).or_insert(end);
            *offset = end.min(*offset);
            if asked.get(&key).is_some_and(|it| epoch < *it) {
                epochs.insert(key, epoch);
            }
        }
    }
    Ok(offsets)
}

/// Reads the outcomes that an open transaction on Tarn has hidden. Call it after the copy.
pub(crate) async fn settle_outcomes(lane: &mut Lane) -> Result<()> {
    let (copier, mut partitions) = lane.split();
    partitions.retain(|partition| partition.spanning.is_provisional);
    let surveys = overlap(partitions.into_iter().map(|partition| {
        let origin = Origin::Stored(partition.spanning.origin);
        outcomes::survey(partition, origin, (copier.tarn, copier.kafka))
    }));
    surveys.await.map(drop)
}
