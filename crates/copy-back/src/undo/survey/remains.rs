//! Finds what an unfinished undo has left on both clusters, and decides what becomes of its staging
//! topic. Changes nothing.
//!
//! Guards A-13.

use std::collections::BTreeMap;
use std::ops::Range;

use tarn_admin::Archive;
use tarn_admin::brokers::{Offsets, Result, TopicInfo};
use tarn_client::Bound;
use tarn_wire::{Str, Uuid};

use crate::undo::checkpoint::{Checkpoint, Receipt};
use crate::undo::context::{Context, TopicUndo, keys_of, parse, staging_name};

/// The undo of a topic, as far as Tarn has recorded it.
pub(crate) struct Recorded {
    pub(crate) undo: TopicUndo,
    /// Whether its staging topic exists.
    pub(crate) has_staging: bool,
    pub(crate) is_abandoned: bool,
}

/// It prefers the checkpoints, which are more recent than their copies in the receipts.
pub(crate) fn recorded(
    stored: &Offsets,
    name: &Str,
    staging: Option<&TopicInfo>,
) -> Result<Option<Recorded>> {
    let staging_id = staging.map(|info| info.id.0);
    let partitions = staging.map_or(0, |info| info.partitions);
    let mut checkpoints: Vec<Checkpoint> = Vec::new();
    for key in keys_of(&staging_name(name), partitions) {
        let checkpoint = parse::<Checkpoint>(stored, &key)?;
        checkpoints.extend(checkpoint.filter(|checkpoint| {
            let id = checkpoint.task.staging_id;
            id.is_none() || id == staging_id
        }));
    }
    let is_complete = partitions > 0 && checkpoints.len() == partitions as usize;
    if !is_complete {
        checkpoints.clear();
        while let Some(receipt) =
            parse::<Receipt>(stored, &(name.clone(), checkpoints.len() as i32))?
            && let Some(begun) = receipt.begun
        {
            checkpoints.push(*begun);
        }
    }
    let Some(mut task) = checkpoints.first().map(|first| first.task.clone()) else {
        return Ok(None);
    };
    if is_complete {
        task.staging_id = staging_id;
    }
    Ok(Some(Recorded {
        has_staging: staging_id.is_some() && task.staging_id == staging_id,
        is_abandoned: checkpoints.iter().all(|checkpoint| checkpoint.is_abandoned),
        undo: TopicUndo::resumed(name, task, checkpoints),
    }))
}

/// What becomes of a staging topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Deleted,
    /// It is deleted once the mirror has copied the returned records.
    DeletedOnceMirrored,
    /// It has no checkpoints, and is deleted unless an undo has copied from it.
    DeletedIfUnused,
    /// It may be the last copy of some records.
    Kept,
}

/// Where else the records of a staging topic are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Copies {
    /// The mirror topic or the archive from which they were staged still has all of them.
    pub(crate) has_original: bool,
    /// The undo has returned all of them, and the target still has them.
    pub(crate) is_returned: bool,
    /// The mirror topic from which they were staged has been deleted.
    pub(crate) is_replaced: bool,
    /// Tarn lacks the topic, so only the checkpoints can record what the undo has appended.
    pub(crate) needs_checkpoints: bool,
}

impl Copies {
    pub(crate) fn fate(self) -> Fate {
        if self.has_original && !self.needs_checkpoints {
            Fate::Deleted
        } else if !self.is_returned {
            Fate::Kept
        } else if self.is_replaced {
            Fate::DeletedOnceMirrored
        } else {
            Fate::Deleted
        }
    }
}

/// Whether Tarn has the mirror topic from which the undo was planned.
pub(crate) fn has_mirror_topic(undo: &TopicUndo, on_tarn: &BTreeMap<Str, TopicInfo>) -> bool {
    let id = Uuid(undo.task.mirror_topic.id);
    on_tarn.get(&undo.name).is_some_and(|info| info.id == id)
}

/// Whether the records could be staged again. What cannot be read counts as absent.
pub(crate) async fn has_original(
    context: &Context<'_>,
    undo: &TopicUndo,
    on_tarn: &BTreeMap<Str, TopicInfo>,
    archive: Option<&Archive>,
) -> Result<bool> {
    if !undo.is_snapshot() {
        let known = archive.zip(undo.point_ms());
        return Ok(known.is_some_and(|(archive, time_ms)| has_point(archive, &undo.name, time_ms)));
    }
    if !has_mirror_topic(undo, on_tarn) {
        return Ok(false);
    }
    let starts = context.tarn.offsets(&undo.keys(), Bound::LogStart).await?;
    let mut spans = undo.partitions.iter().map(|state| state.span()).zip(starts);
    Ok(spans.all(|(span, start): (Range<i64>, i64)| span.is_empty() || start <= span.start))
}

fn has_point(archive: &Archive, name: &str, time_ms: i64) -> bool {
    let mut topics = archive.topics.iter().filter(|topic| topic.topic == name);
    let is_listed = topics.any(|topic| {
        let times = topic.first_ms.zip(topic.last_ms);
        times.is_some_and(|(first_ms, last_ms)| (first_ms..=last_ms).contains(&time_ms))
    });
    let mut brokers = archive.brokers.iter();
    is_listed
        && archive.warnings.is_empty()
        && brokers.all(|broker| broker.discarded_ms < Some(time_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_staging_topic_is_deleted_only_if_its_records_have_another_copy() {
        for (has_original, is_returned, is_replaced, expected) in [
            (true, false, false, Fate::Deleted),
            (true, true, false, Fate::Deleted),
            (false, false, false, Fate::Kept),
            (false, false, true, Fate::Kept),
            (false, true, false, Fate::Deleted),
            (false, true, true, Fate::DeletedOnceMirrored),
        ] {
            let copies = Copies {
                has_original,
                is_returned,
                is_replaced,
                needs_checkpoints: false,
            };
            assert_eq!(copies.fate(), expected, "{copies:?}");
        }
        let without_receipts = Copies {
            has_original: true,
            is_returned: false,
            is_replaced: true,
            needs_checkpoints: true,
        };
        assert_eq!(without_receipts.fate(), Fate::Kept);
    }
}
