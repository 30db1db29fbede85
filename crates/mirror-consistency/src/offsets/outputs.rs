//! The wait of a promote for the output that its groups have written to the topics that it leaves
//! in the mirror. The promote drains its own topics, and one that has failed over gets no records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_source::seam::groups::{SourceGroup, SourceGroups};
use tarn_wire::Str;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tokio::time::{Instant, sleep};

use super::bounds::{self, Bounds};
use super::final_sync::RETRY_PAUSE;
use super::gate::Gate;
use super::plan;
use super::round::{BothSides, Round, Topics};

/// How long one request waits. A promote allows its own topics the same lag before it fences them.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The groups whose output may not be copied.
pub(super) struct Held {
    /// The topic that each of them waits for.
    pub topics: BTreeMap<Str, Str>,
    /// What may be synced instead of the source's groups.
    pub source: SourceGroups,
}

/// An open transaction does not count. The source has not acknowledged it, so no commit covers it,
/// and fenced producers would otherwise wait for the next checkpoint of any Flink job.
fn copied_end(log: &MirrorBounds) -> Option<i64> {
    bounds::stable_offset(log).map(|_| log.high_watermark)
}

/// Waits until the output behind the source's offsets is copied, and returns `None` then. It keeps
/// the local side and the `bounds` current, because the regular sync writes offsets meanwhile.
pub(super) async fn wait(
    round: &Round<'_>,
    image: &Image,
    promoted: &Topics,
    (sides, bounds): (&mut BothSides, &mut Bounds),
    problems: &mut BTreeSet<String>,
) -> Option<Held> {
    let staying = round.topics(image, |it| {
        it.desired != DesiredState::Stopped && !promoted.contains_key(&it.topic)
    });
    if staying.is_empty() {
        return None;
    }
    let source = SourceGroups::clone(&sides.source);
    let gate = Gate::closed(round, image, &staying, source, Instant::now() + WAIT_MAX).await;
    let mut gate = gate.map_err(|why| problems.insert(why)).ok()?;
    let ids = Vec::from_iter(promoted.values().copied());
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        gate.read_copies(round, &staying, copied_end, deadline)
            .await;
        let mut topics = gate.held(&sides.here);
        topics.retain(|id, _| sides.skipped_because(id).is_none());
        if topics.is_empty() {
            return None;
        }
        if Instant::now() >= deadline {
            let mut source = gate.open(&sides.here, Duration::ZERO);
            replace_trials(sides, &mut source);
            return Some(Held { topics, source });
        }
        sleep(RETRY_PAUSE).await;
        sides.here = round.coordinators.read(&ids).await;
        problems.extend(sides.here.problems.iter().cloned());
        *bounds = bounds::of_cluster(round.sync, round.mirror, &ids, problems).await;
    }
}

/// Adds [`plan::before_trial`] for the offsets that were not `released`.
fn replace_trials(sides: &BothSides, released: &mut SourceGroups) {
    for (id, group) in &mut released.groups {
        let SourceGroup::Offsets(offsets) = group else {
            continue;
        };
        for (key, pair) in sides.pairs(id) {
            let both = pair.source.zip(pair.here);
            if let Some(offset) = both.and_then(|(source, here)| plan::before_trial(source, here)) {
                offsets.entry(key).or_insert(offset);
            }
        }
    }
}
