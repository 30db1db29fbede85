//! The [`Barrier`] for a single sync outside of the coordinator's loop: the final sync of a
//! failover or a promote, or one that a tool requests. Offsets whose output is not copied are left
//! out.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::output_rules::OutputRules;
use tarn_mirror_source::seam::groups::{SourceGroup, SourceGroups};
use tarn_wire::Str;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tokio::time::{Instant, timeout_at};

use super::barrier::Barrier;
use super::bounds;
use super::coordinators::GroupsHere;
use super::round::{Round, Summary, Topics};

/// The groups of the source, and how far their output is copied.
#[derive(Default)]
pub(super) struct Gate {
    /// Without their offsets, which are in the barrier.
    pub source: SourceGroups,
    barrier: Barrier,
    rules: OutputRules,
}

impl Gate {
    /// Compares the ends of the mirror's topics with the source's.
    pub(super) async fn new(
        round: &Round<'_>,
        image: &Image,
        source: SourceGroups,
        deadline: Instant,
    ) -> Result<Gate, String> {
        let topics = round.topics(image, |_| true);
        let mut gate = Gate::closed(round, image, &topics, source, deadline).await?;
        gate.read_copies(round, &topics, bounds::stable_offset, deadline)
            .await;
        Ok(gate)
    }

    /// Makes the offsets wait for the ends that `topics` now have at the source.
    pub(super) async fn closed(
        round: &Round<'_>,
        image: &Image,
        topics: &Topics,
        mut source: SourceGroups,
        deadline: Instant,
    ) -> Result<Gate, String> {
        let (mut barrier, rules) = (Barrier::default(), round.output_rules().await?);
        barrier.set_topics(topics);
        for (group, state) in &mut source.groups {
            if let SourceGroup::Offsets(offsets) = state {
                for (key, offset) in std::mem::take(offsets) {
                    barrier.offer(group, key, offset);
                }
            }
        }
        let client = round.sync.refresher.source(round.mirror);
        if let Some(client) = client.filter(|_| !barrier.is_empty()) {
            let members = topics.keys().filter_map(|it| image.membership(it));
            let named = members.map(|it| {
                let id = Some(it.source_topic_id).filter(|id| !id.is_zero());
                (it.topic.clone(), id)
            });
            let wait = deadline.saturating_duration_since(Instant::now());
            let found = client.log_ends(named.collect(), wait).await;
            let mut ends = HashMap::<Str, Vec<_>>::new();
            for ((name, partition), end) in found.unwrap_or_default() {
                let count = image.topic(&name).map_or(0, |it| it.partitions.len());
                let ends = ends.entry(name).or_default();
                ends.resize(count.max(partition as usize + 1), None);
                ends[partition as usize] = Some(end);
            }
            barrier.observe(|topic| ends.get(topic).map(Vec::as_slice));
        }
        Ok(Gate {
            source,
            barrier,
            rules,
        })
    }

    /// Finds out how far `topics` are copied, which is up to the `end` of each log.
    pub(super) async fn read_copies(
        &mut self,
        round: &Round<'_>,
        topics: &Topics,
        end: fn(&MirrorBounds) -> Option<i64>,
        deadline: Instant,
    ) {
        if self.barrier.is_empty() {
            return;
        }
        let ids = Vec::from_iter(topics.values().copied());
        let problems = &mut BTreeSet::new();
        let copied = bounds::of_cluster(round.sync, round.mirror, &ids, problems);
        for (key, log) in timeout_at(deadline, copied).await.unwrap_or_default() {
            self.barrier.copied(key, end(&log).unwrap_or(-1));
        }
    }

    /// The groups of which [`Gate::open`] leaves offsets out, each with a topic that it waits for.
    pub(super) fn held(&self, here: &GroupsHere) -> BTreeMap<Str, Str> {
        let mut barrier = self.barrier.clone();
        barrier.release(&self.rules, here, Duration::MAX);
        let held = barrier.held().iter();
        held.map(|(id, it)| (id.clone(), it.0.clone())).collect()
    }

    /// The source's groups with the offsets that [`Barrier::release`] lets replace those `here`.
    pub(super) fn open(&self, here: &GroupsHere, patience: Duration) -> SourceGroups {
        let mut source = self.source.clone();
        let released = self.barrier.clone().release(&self.rules, here, patience);
        let groups = released.into_iter();
        source
            .groups
            .extend(groups.map(|(id, it)| (id, SourceGroup::Offsets(it))));
        source
    }
}

impl Round<'_> {
    /// Syncs the offsets of the topics that are being mirrored; of all unless `only` names some.
    pub(super) async fn sync(&self, only: &BTreeSet<Str>, source_limit: Duration) -> Summary {
        let image = self.broker.image();
        let topics = self.topics(&image, |member| {
            member.desired == DesiredState::Mirroring
                && (only.is_empty() || only.contains(&member.topic))
        });
        let mut summary = Summary::default();
        let gathered = self.gather(topics, source_limit, &mut summary.problems);
        let Some((mut sides, bounds)) = gathered.await else {
            return summary;
        };
        let source = Arc::unwrap_or_clone(std::mem::take(&mut sides.source));
        let deadline = Instant::now() + source_limit;
        match Gate::new(self, &image, source, deadline).await {
            Ok(gate) => sides.source = Arc::new(gate.open(&sides.here, Duration::MAX)),
            Err(problem) => return Summary::failed(problem),
        }
        self.write(&image, &sides, &bounds, &mut summary).await;
        summary
    }
}
