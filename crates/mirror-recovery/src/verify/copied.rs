//! Which part of a local log claims to be a copy of the source's, by membership and stored state.
//! Not here: whether it is one.

use std::collections::HashMap;
use std::sync::Arc;

use tarn_log::PartitionLog;
use tarn_metadata::Image;
use tarn_mirror_control::describe::missing_start::DoubtfulStart;
use tarn_mirror_control::store::table::StateKey;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::transition::PartitionRecord;
use tarn_wire::{ErrorCode, Str, Uuid};

use super::Verifier;

/// The copy of one partition.
#[derive(Clone)]
pub(super) struct Copied {
    pub(super) log: Arc<PartitionLog>,
    /// The high watermark, or where a failover began to write.
    pub(super) end_offset: i64,
    /// The log may hold records of its own behind the copy.
    pub(super) is_failed_over: bool,
    /// Zero: the source had none.
    pub(super) source_topic_id: Uuid,
    pub(super) doubtful_start: Option<DoubtfulStart>,
    topic_id: Uuid,
}

/// Why there is nothing to compare.
pub(super) enum NoCopy {
    NotYet(String),
    Never(ErrorCode, String),
}

/// One answer for each topic and partition.
pub(super) async fn find(
    verifier: &Verifier,

    mirror: &Str,
    partitions: &[(Str, i32)],
) -> Vec<Result<Copied, NoCopy>> {
    let image = verifier.broker.image();
    // Ends before states: a partition leaves MIRRORING before a failover appends its markers.
    let found: Vec<_> = partitions
        .iter()
        .map(|it| led_here(verifier, &image, mirror, it))
        .collect();
    let known = verifier
        .life
        .statuses(mirror)
        .into_iter()
        .filter_map(|status| {
            Some((
                (status.partition.topic_id, status.partition.partition),
                status.record?,
            ))
        });
    let mut records: HashMap<_, _> = known.collect();
    // The life cycle forgets a topic that is failed over.
    let stopped = found
        .iter()
        .zip(partitions)
        .filter_map(|(copied, (_, partition))| {
            Some(StateKey {
                mirror: mirror.clone(),
                topic_id: copied
                    .as_ref()
                    .ok()
                    .filter(|it| it.is_failed_over)?
                    .topic_id,
                partition: *partition,
            })
        });
    let stopped: Vec<_> = stopped.collect();
    if !stopped.is_empty() {
        let stored = verifier.store.read(stopped.clone()).await;
        for (key, entry) in stopped.into_iter().zip(stored) {
            if let Ok(Some(entry)) = entry {
                records.insert((key.topic_id, key.partition), entry.record);
            }
        }
    }
    let bounded = found
        .into_iter()
        .zip(partitions)
        .map(|(copied, (_, partition))| {
            let copied = copied?;
            match records.get(&(copied.topic_id, *partition)) {
                Some(record) => bound(copied, record),
                None => Err(NoCopy::NotYet("its stored state is unknown".into())),
            }
        });
    bounded.collect()
}

fn led_here(
    verifier: &Verifier,
    image: &Image,
    mirror: &Str,
    (topic, index): &(Str, i32),
) -> Result<Copied, NoCopy> {
    let elsewhere = |text: &str| NoCopy::Never(ErrorCode::NOT_LEADER_OR_FOLLOWER, text.into());
    let member = image.membership(topic).filter(|it| it.mirror == *mirror);
    let member = member.ok_or_else(|| elsewhere("the topic is not in the mirror"))?;
    let partition = verifier
        .broker
        .replicas
        .partition_by_id(&member.topic_id, *index);
    let partition = partition.ok().filter(|it| it.is_leader());
    let partition =
        partition.ok_or_else(|| elsewhere("its leader on the destination has changed"))?;
    if verifier.broker.replicas.needs_repair(&partition) {
        return Err(NoCopy::NotYet(
            "it is waiting for repair; see tarn mirror status".into(),
        ));
    }
    let of_mirror = MirrorPartition {
        mirror: mirror.clone(),
        topic: topic.clone(),
        topic_id: member.topic_id,
        partition: *index,
    };
    Ok(Copied {
        doubtful_start: DoubtfulStart::of(image, &of_mirror, partition.log().log_start_offset()),
        log: partition.log().clone(),
        end_offset: partition.high_watermark(),
        is_failed_over: member.stopped,
        source_topic_id: member.source_topic_id,
        topic_id: member.topic_id,
    })
}

fn bound(mut copied: Copied, record: &PartitionRecord) -> Result<Copied, NoCopy> {
    use MirrorState::{Preparing, Stopped, Stopping, UleRecovery, Unknown};
    match (record.state, record.last_mirror_offset) {
        (state @ (Unknown | Preparing | UleRecovery | Stopping), _) => {
            return Err(NoCopy::NotYet(format!(
                "it is {state}; see tarn mirror status, or --describe"
            )));
        }
        (Stopped, None) => {
            let text = "it was failed over before it was prepared, so it has no mirrored records";
            return Err(NoCopy::Never(ErrorCode::OFFSET_NOT_AVAILABLE, text.into()));
        }
        (state, Some(offset)) if state == Stopped || record.needs_preparation() => {
            copied.end_offset = offset.min(copied.log.log_end_offset());
            copied.is_failed_over = true;
        }
        _ => {}
    }
    Ok(copied)
}
