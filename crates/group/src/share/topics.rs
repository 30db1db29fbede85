//! Which share partitions of a group have state, and the jobs that change this. Pure.
//!
//! A topic is recorded before its state is created and until its state is deleted, so a failure
//! leaves no state that the group does not know. A group runs one job at a time.
//!
//! Guards G-3.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use tarn_metadata::TopicImage;
use tarn_wire::{ErrorCode, Str, Uuid};

use super::assignor::Assignment;
use super::records;
use crate::managed::Turn;

/// The start offset that leaves the choice to `share.auto.offset.reset`.
pub(crate) const NO_OFFSET: i64 = -1;

/// A value for each of some partitions.
pub(crate) type ByPartition<T> = BTreeMap<(Uuid, i32), T>;

/// Changes to the share state, to be made in the order of the fields.
#[derive(Debug)]
pub(crate) struct Job {
    /// The group is busy for as long as this exists.
    claim: Arc<()>,
    pub(crate) delete: Assignment,
    /// Start offsets.
    pub(crate) initialize: ByPartition<i64>,
    /// Whether `initialize` also applies to partitions that have state.
    pub(crate) replaces: bool,
    pub(crate) group_epoch: i32,
    /// Orders the jobs of a group at the share coordinators.
    pub(crate) planned_ms: i64,
}

/// The errors of a job. Everything else succeeded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures {
    pub(crate) delete: BTreeMap<Uuid, ErrorCode>,
    pub(crate) initialize: ByPartition<ErrorCode>,
}

#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// Partitions that existed when the group first used their topic, until they have state.
    pub(super) initializing: Assignment,
    pub(crate) initialized: Assignment,
    pub(super) deleting: BTreeSet<Uuid>,
    /// Whether the share coordinators have confirmed `initialized`.
    is_confirmed: bool,
    job: Weak<()>,
    /// Of the latest job.
    planned_ms: i64,
}

fn of_topic(partitions: &Assignment, id: Uuid) -> impl Iterator<Item = (Uuid, i32)> {
    partitions.range((id, 0)..=(id, i32::MAX)).copied()
}

fn partitions(topic: &TopicImage) -> impl Iterator<Item = (Uuid, i32)> {
    (0..topic.partition_count()).map(|index| (topic.id, index))
}

impl Topics {
    pub(crate) fn is_busy(&self) -> bool {
        self.job.strong_count() > 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn len(&self) -> usize {
        self.initializing.len() + self.initialized.len() + self.deleting.len()
    }

    pub(super) fn initialized_of(&self, id: Uuid) -> impl Iterator<Item = (Uuid, i32)> {
        of_topic(&self.initialized, id)
    }

    fn is_used(&self, id: Uuid) -> bool {
        let mut all = of_topic(&self.initializing, id).chain(self.initialized_of(id));
        all.next().is_some()
    }

    /// Every topic that may have state.
    pub(crate) fn ids(&self) -> BTreeSet<Uuid> {
        let used = self.initializing.iter().chain(&self.initialized);
        used.map(|it| it.0).chain(self.deleting.clone()).collect()
    }

    /// Has the next job check all subscribed partitions. State is lost, for example, when a mirror
    /// topic is deleted and returns with the same id.
    pub(super) fn distrust(&mut self) {
        self.is_confirmed = false;
    }

    /// The share coordinators delete the state of deleted topics themselves.
    pub(super) fn forget_deleted(&mut self, turn: &mut Turn<'_>) {
        let (before, image) = (self.len(), turn.image);
        let exists = |id: &Uuid| image.topic_by_id(id).is_some();
        self.initializing.retain(|(id, _)| exists(id));
        self.initialized.retain(|(id, _)| exists(id));
        self.deleting.retain(exists);
        if self.len() < before {
            records::put_topics(turn, self);
        }
    }

    /// Notes the partitions of the topics that are new to the group.
    fn start_using(&mut self, ids: impl Iterator<Item = Uuid>, turn: &mut Turn<'_>) {
        let before = self.len();
        for topic in ids.filter_map(|id| turn.image.topic_by_id(&id)) {
            if !self.is_used(topic.id) {
                self.initializing.extend(partitions(topic));
            }
        }
        if self.len() > before {
            records::put_topics(turn, self);
        }
    }

    /// Every job first completes the deletions, so that no old state is taken over.
    fn job(&mut self, initialize: ByPartition<i64>, group_epoch: i32, turn: &Turn<'_>) -> Job {
        let claim = Arc::new(());
        self.job = Arc::downgrade(&claim);
        self.planned_ms = turn.now_ms.max(self.planned_ms + 1);
        let deleting = self.deleting.iter();
        let deleting = deleting.filter_map(|id| turn.image.topic_by_id(id));
        Job {
            claim,
            delete: deleting.flat_map(|topic| partitions(topic)).collect(),
            initialize,
            replaces: false,
            group_epoch,
            planned_ms: self.planned_ms,
        }
    }

    /// The job for the subscribed partitions without state. A partition that was added to a topic
    /// of the group starts at offset 0, so that its first records are not skipped.
    pub(super) fn initialize(
        &mut self,
        subscribed: &BTreeSet<Str>,
        group_epoch: i32,
        turn: &mut Turn<'_>,
    ) -> Option<Job> {
        let image = turn.image;
        let topics = subscribed.iter().filter_map(|name| image.topic(name));
        self.start_using(topics.clone().map(|it| it.id), turn);
        let start = |it| match (
            self.initialized.contains(&it),
            self.initializing.contains(&it),
        ) {
            (true, _) => (!self.is_confirmed).then_some((it, NO_OFFSET)),
            (false, true) => Some((it, NO_OFFSET)),
            (false, false) => Some((it, 0)),
        };
        let offsets = topics.flat_map(|topic| partitions(topic)).filter_map(start);
        let offsets = ByPartition::from_iter(offsets);
        (!offsets.is_empty()).then(|| self.job(offsets, group_epoch, turn))
    }

    /// The job that sets these start offsets.
    pub(super) fn alter(
        &mut self,
        offsets: ByPartition<i64>,
        group_epoch: i32,
        turn: &mut Turn<'_>,
    ) -> Job {
        self.start_using(offsets.keys().map(|it| it.0), turn);
        Job {
            replaces: true,
            ..self.job(offsets, group_epoch, turn)
        }
    }

    /// The job that deletes the state of these topics.
    pub(crate) fn delete(&mut self, ids: &BTreeSet<Uuid>, turn: &mut Turn<'_>) -> Job {
        if !ids.is_empty() {
            self.initializing.retain(|(id, _)| !ids.contains(id));
            self.initialized.retain(|(id, _)| !ids.contains(id));
            self.deleting.extend(ids);
            records::put_topics(turn, self);
        }
        self.job(ByPartition::new(), 0, turn)
    }

    /// Records what a job has achieved.
    ///
    /// # Errors
    /// The group was loaded again meanwhile, and may have started another job.
    pub(super) fn finish(
        &mut self,
        job: Job,
        failures: &Failures,
        turn: &mut Turn<'_>,
    ) -> Result<(), ErrorCode> {
        if !self.job.ptr_eq(&Arc::downgrade(&job.claim)) {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        let before = (self.deleting.len(), self.initialized.len());
        self.deleting.retain(|id| failures.delete.contains_key(id));
        let done = job.initialize.keys();
        for it in done.filter(|it| !failures.initialize.contains_key(it)) {
            self.initializing.remove(it);
            self.initialized.insert(*it);
        }
        self.is_confirmed |=
            !job.replaces && !job.initialize.is_empty() && failures.initialize.is_empty();
        if before != (self.deleting.len(), self.initialized.len()) {
            records::put_topics(turn, self);
        }
        self.forget_deleted(turn);
        Ok(())
    }
}
