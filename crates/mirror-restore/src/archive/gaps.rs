//! Combines a replica with the bucket so that a restore lacks the fewest offsets, and decides
//! whether those may exist elsewhere. Pure.
//!
//! A log jumps over what was deleted before it could copy it. For a follower, that can be records
//! which its leader or the bucket has.

use std::collections::BTreeMap;
use std::ops::Range;

use tarn_archive::Object;
use tarn_archive::point::PointPartition;
use tarn_mirror_model::words;
use tarn_types::NodeId;
use tarn_wire::messages::mirror_archive_response::{MissingOffsets, RestoredPartition};

use super::sources::Unavailable;

/// What each broker has of one partition.
pub(super) type Probes = BTreeMap<NodeId, RestoredPartition>;

pub(super) fn missing(offsets: Range<i64>) -> MissingOffsets {
    MissingOffsets {
        start_offset: offsets.start,
        end_offset: offsets.end,
        ..Default::default()
    }
}

fn count(gaps: &[MissingOffsets]) -> i64 {
    gaps.iter()
        .map(|gap| gap.end_offset - gap.start_offset)
        .sum()
}

fn gaps_from(probe: &RestoredPartition, offset: i64) -> &[MissingOffsets] {
    &probe.gaps[probe.gaps.partition_point(|gap| gap.end_offset <= offset)..]
}

/// Objects of the bucket, followed by a replica's log.
pub(super) struct Combination<'a> {
    pub objects: Vec<Object>,
    pub local: Option<&'a RestoredPartition>,
    pub local_start: i64,
    pub gaps: Vec<MissingOffsets>,
    /// Why the bucket could not be compared with a replica.
    pub bucket_error: Option<String>,
}

impl Combination<'_> {
    /// Whether the broker of `probe` would build the same log.
    pub(super) fn is_built_by(&self, probe: &RestoredPartition) -> bool {
        let start = self.local_start;
        let has_same_gaps = |local| gaps_from(local, start) == gaps_from(probe, start);
        probe.start_offset <= start && self.local.is_some_and(has_same_gaps)
    }
}

/// The best combination with one of `probes`. `remote` returns the objects below an offset.
pub(super) fn combine<'a>(
    point: &PointPartition,
    probes: impl Iterator<Item = &'a RestoredPartition>,
    remote: impl Fn(i64) -> Result<Vec<Object>, Unavailable>,
) -> Result<Combination<'a>, Unavailable> {
    let mut splits = Vec::new();
    for probe in probes {
        splits.push((Some(probe), probe.start_offset));
        splits.extend(
            probe
                .gaps
                .iter()
                .map(|gap| (Some(probe), gap.end_offset.min(point.end_offset))),
        );
    }
    if splits.is_empty() {
        splits.push((None, point.end_offset));
    }
    splits.sort_by_key(|(_, local_start)| *local_start);
    let mut best: Option<Combination<'a>> = None;
    let mut errors = Vec::new();
    for (local, local_start) in splits {
        let objects = match (local_start > point.start_offset).then(|| remote(local_start)) {
            None => Vec::new(),
            Some(Ok(objects)) => objects,
            Some(Err(error)) => {
                errors.push(error);
                continue;
            }
        };
        let remote_gaps = objects.iter().filter(|object| object.is_gap());
        let mut gaps = Vec::from_iter(remote_gaps.map(|gap| missing(gap.offsets.clone())));
        gaps.extend_from_slice(local.map_or(&[], |local| gaps_from(local, local_start)));
        let found = Combination {
            objects,
            local,
            local_start,
            gaps,
            bucket_error: None,
        };
        if found.gaps.is_empty() {
            return Ok(found);
        }
        if best
            .as_ref()
            .is_none_or(|best| count(&found.gaps) < count(&best.gaps))
        {
            best = Some(found);
        }
    }
    let mut best = best.ok_or_else(|| errors.remove(0))?;
    let failure = errors
        .iter()
        .find(|error| !matches!(error, Unavailable::Missing(_)));
    best.bucket_error = failure.map(|error| format!("the bucket may have them: {error}"));
    Ok(best)
}

fn has_any(probe: &RestoredPartition, offsets: &MissingOffsets) -> bool {
    let mut next = offsets.start_offset.max(probe.start_offset);
    for gap in &probe.gaps {
        if gap.start_offset <= next {
            next = next.max(gap.end_offset);
        }
    }
    probe.obstacle.is_none() && next < offsets.end_offset
}

/// Why `gaps` may have been mirrored. The offsets below `mirrored_to` were, and the `unknown`
/// brokers could not say what they have.
pub(super) fn doubt(
    gaps: &[MissingOffsets],
    mirrored_to: i64,
    probes: &Probes,
    unknown: &[NodeId],
) -> Option<String> {
    let first = gaps.first()?;
    if let Some(id) = unknown.first() {
        return Some(format!("broker {id} may have them, and is down or behind"));
    }
    for (id, probe) in probes {
        if gaps.iter().any(|gap| has_any(probe, gap)) {
            return Some(format!("broker {id} has some of them, but lacks others"));
        }
    }
    (first.start_offset < mirrored_to).then(|| "the replicas that had them are gone".to_owned())
}

pub(super) fn warning(partitions: &[RestoredPartition]) -> Option<String> {
    let first = partitions.iter().find(|log| !log.gaps.is_empty())?;
    let offsets: i64 = partitions.iter().map(|log| count(&log.gaps)).sum();
    Some(format!(
        "The archive lacks {}, for example in {}-{}. This happens when records are deleted before \
         they can be mirrored",
        words::count(offsets, "offset"),
        first.topic_name,
        first.partition_index
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(start_offset: i64, gap: Range<i64>) -> RestoredPartition {
        RestoredPartition {
            start_offset,
            gaps: Vec::from_iter((!gap.is_empty()).then(|| missing(gap))),
            ..Default::default()
        }
    }

    #[test]
    fn the_bucket_or_another_replica_fills_a_gap() {
        let point = PointPartition {
            end_offset: 100,
            ..Default::default()
        };
        for (other, bucket_end, local_start, lacking) in [
            (probe(0, 0..0), 100, 0, 0),
            (probe(0, 10..60), 100, 50, 0),
            (probe(0, 10..60), 49, 0, 30),
            (probe(0, 40..50), 0, 0, 10),
            (probe(15, 0..0), 15, 15, 0),
        ] {
            let probes = [probe(0, 20..50), other];
            let remote = |end| {
                (end <= bucket_end)
                    .then(Vec::new)
                    .ok_or(Unavailable::Missing(bucket_end))
            };
            let best = combine(&point, probes.iter(), remote).unwrap();
            assert_eq!(
                (best.local_start, count(&best.gaps)),
                (local_start, lacking)
            );
            assert_ne!(best.is_built_by(&probes[0]), best.is_built_by(&probes[1]));
            assert_eq!(best.bucket_error, None);
        }
        let probes = [probe(0, 20..50)];
        let unchecked = combine(&point, probes.iter(), |_| Err(Unavailable::Truncated));
        assert!(unchecked.unwrap().bucket_error.is_some());
    }

    #[test]
    fn a_gap_counts_as_never_mirrored_only_if_nobody_can_have_it() {
        for (other, mirrored_to, unknown, is_doubtful) in [
            (probe(0, 10..50), 20, None, false),
            (probe(50, 0..0), 20, None, false),
            (probe(0, 10..50), 20, Some(NodeId(3)), true),
            (probe(0, 10..50), 21, None, true),
            (probe(0, 21..90), 20, None, true),
            (probe(49, 0..0), 20, None, true),
        ] {
            let probes = Probes::from([(NodeId(2), other)]);
            let found = doubt(&[missing(20..50)], mirrored_to, &probes, unknown.as_slice());
            assert_eq!(found.is_some(), is_doubtful, "{probes:?}");
            assert_eq!(doubt(&[], mirrored_to, &probes, unknown.as_slice()), None);
        }
    }
}
