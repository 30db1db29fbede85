//! Measures what the truncation will remove from Tarn when mirroring resumes. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, Result, label};
use tarn_admin::overlap::overlap;
use tarn_types::NodeId;
use tarn_wire::messages::PreviewMirrorCutsRequest;
use tarn_wire::messages::preview_mirror_cuts_request::CutQuestion;

use crate::failback::context::{Context, Transfer};
use crate::failback::report::resumption::Resumption;
use crate::failback::run::partition::Partition;
use crate::failback::run::saving::{self, TailSize};

/// The most partitions that a broker accepts in one request.
const PARTITIONS_PER_REQUEST: usize = 512;
/// Nothing measures how fast a mirror can copy until it has a backlog.
const ASSUMED_BYTES_PER_SECOND: i64 = 50_000_000;

pub(crate) struct Measurement {
    pub(crate) resumption: Resumption,
    /// The partitions whose copied records the leaders have no room for.
    pub(crate) unsaved: BTreeSet<Key>,
}

/// What the truncation removes from one log.
struct Removal {
    /// The offset to which the leader truncates. It saves what follows.
    start: i64,
    /// Includes the uncopied records.
    records: i64,
    /// Those of a table that keeps Kafka's values.
    uncopied_records: i64,
}

impl Removal {
    fn of(partition: &Partition, log_end: i64) -> Removal {
        let state = &partition.state;
        let copy_end = match partition.is_left() {
            true => state.next.offset,
            false => log_end,
        };
        Removal {
            start: state.start,
            records: partition.used_offsets(state.start..log_end),
            uncopied_records: partition.used_offsets(copy_end..log_end),
        }
    }
}

/// `None` if no selected topic can be mirrored again.
pub(crate) async fn measure(context: &Context<'_>, copy: &Transfer) -> Result<Option<Measurement>> {
    let removals = removals(context, copy).await?;
    if removals.is_empty() {
        return Ok(None);
    }
    let config = context.mirror_config().await?;
    let throttle = config.number("mirror.throttled.rate");
    let mut resumption = Resumption {
        bytes_per_second: throttle.clamp(1, ASSUMED_BYTES_PER_SECOND),
        is_throttled: throttle <= ASSUMED_BYTES_PER_SECOND,
        ..Resumption::default()
    };
    let mut truncated = BTreeMap::new();
    let mut only_uncopied = BTreeMap::new();
    for (key, removal) in removals {
        resumption.records += removal.records;
        let of_topic = resumption.records_by_topic.entry(key.0.to_string());
        *of_topic.or_default() += removal.records;
        resumption.uncopied_records += removal.uncopied_records;
        if removal.uncopied_records > 0 {
            resumption.uncopied_topics.push(key.0.to_string());
        }
        if removal.records > removal.uncopied_records {
            truncated.insert(key, removal.start);
        } else if removal.records > 0 {
            only_uncopied.insert(key, removal.start);
        }
    }
    resumption.uncopied_topics.dedup();
    let tarn = &context.tarn;
    let mut sizes = tarn.retrying(|| tail_sizes(context, &truncated)).await?;
    let unsaved = saving::unsaved(&sizes);
    resumption.unsaved_partitions = unsaved.len();
    sizes.extend(
        tarn.retrying(|| tail_sizes(context, &only_uncopied))
            .await?,
    );
    add_sizes(&mut resumption, &sizes);
    Ok(Some(Measurement {
        resumption,
        unsaved,
    }))
}

async fn removals(context: &Context<'_>, copy: &Transfer) -> Result<BTreeMap<Key, Removal>> {
    let mut keys = Vec::from_iter(copy.lanes.map(|_| ()).await.into_keys());
    keys.extend(copy.absent.iter().map(|partition| partition.key.clone()));
    keys.retain(|(topic, _)| context.can_mirror(topic));
    let ends = context.tarn.ends(&keys).await?;
    let ends = BTreeMap::from_iter(keys.into_iter().zip(ends));
    let mut removals = BTreeMap::new();
    let mut add = |partition: &Partition| {
        if let Some(end) = ends.get(&partition.key) {
            removals.insert(partition.key.clone(), Removal::of(partition, end.end()));
        }
    };
    copy.lanes.map(|partition| add(partition)).await;
    copy.absent.iter().for_each(add);
    Ok(removals)
}

/// The size of each log from its offset on.
async fn tail_sizes(
    context: &Context<'_>,
    offsets: &BTreeMap<Key, i64>,
) -> Result<BTreeMap<Key, TailSize>> {
    let tarn = &context.tarn;
    let mut jobs = Vec::new();
    for (leader, led) in tarn.by_leader(offsets.clone(), |(key, _)| key)? {
        for chunk in led.chunks(PARTITIONS_PER_REQUEST) {
            jobs.push(sizes_at(context, leader, chunk.to_vec()));
        }
    }
    let sizes = BTreeMap::from_iter(overlap(jobs).await?.into_iter().flatten());
    match offsets.keys().find(|key| !sizes.contains_key(*key)) {
        Some(key) => Err(tarn.omitted(key)),
        None => Ok(sizes),
    }
}

async fn sizes_at(
    context: &Context<'_>,
    leader: NodeId,
    offsets: Vec<(Key, i64)>,
) -> Result<Vec<(Key, TailSize)>> {
    let mut request = PreviewMirrorCutsRequest {
        mirror_name: context.mirror.mirror.as_str().into(),
        ..Default::default()
    };
    for ((topic_name, partition_index), measure_from) in offsets {
        request.partitions.push(CutQuestion {
            topic_name,
            partition_index,
            measure_from,
            ..Default::default()
        });
    }
    let response = context.admin.call_own_at(leader, &request).await?;
    let mut sizes = Vec::new();
    for row in response.partitions {
        let key = (row.topic_name.detach(), row.partition_index);
        if row.size_bytes < 0 || row.room_bytes < 0 {
            return Err(AdminError::Retriable(format!(
                "Tarn has not reported the size of {}: {}",
                label(&key),
                row.error_message.unwrap_or_default()
            )));
        }
        let size = TailSize {
            leader,
            bytes: row.size_bytes,
            room_bytes: row.room_bytes,
        };
        sizes.push((key, size));
    }
    Ok(sizes)
}

fn add_sizes(resumption: &mut Resumption, sizes: &BTreeMap<Key, TailSize>) {
    let mut by_leader: BTreeMap<NodeId, i64> = BTreeMap::new();
    for size in sizes.values() {
        *by_leader.entry(size.leader).or_default() += size.bytes;
    }
    let busiest = by_leader.values().copied().max().unwrap_or(0);
    resumption.bytes = by_leader.values().sum();
    resumption.seconds = (busiest / resumption.bytes_per_second).max(1);
}
