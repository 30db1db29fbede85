//! What the loop does for applications that keep their position outside a group: it selects them,
//! stores their commits, and says what a failover does to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_metadata::{Image, TRANSACTION_VERSION};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::stop;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::applications::is_connect_offsets;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_wire::Str;
use tarn_wire::messages::consistent_mirror_failover_response::ApplicationEffects;

use super::Cycle;
use super::boundary::compiled;
use crate::consistent::checkpoint;
use crate::consistent::status::NoPoint;
use crate::consistent::tracker::Tracker;
use crate::consistent::tracker::handover::{Adoptions, Effects, Scope};
use crate::consistent::tracker::table::Commits;

/// With more recent commits than this, a poll stores the whole table, so that checkpoints stay
/// small. Above the second number any step does.
const RECENT_COMMITS_MAX: (usize, usize) = (100, 5_000);
/// The most names in one list of a report.
const NAMES_MAX: usize = 1_000;

/// The applications that a mirror's configs select.
pub(super) struct Selected {
    patterns: Vec<String>,
    two_phase: Arc<Patterns>,
    /// Connect's offsets topics among the mirror's, also if they have failed over.
    pub offsets_topics: BTreeSet<Str>,
}

impl Selected {
    pub(super) async fn new(
        image: &Image,
        mirror: &str,
        config: &MirrorConfig,
    ) -> Result<Selected, String> {
        let patterns = config.two_phase_ids();
        let names = compiled(config.connect_offsets_topics()).await?;
        let topics = image.members_of(mirror).map(|(name, _)| name);
        let topics = topics.filter(|it| is_connect_offsets(image, config, &names, it));
        Ok(Selected {
            offsets_topics: topics.cloned().collect(),
            two_phase: compiled(patterns.clone()).await?,
            patterns,
        })
    }
}

impl Cycle<'_> {
    pub(super) fn can_adopt(&self) -> bool {
        self.view.image.feature(TRANSACTION_VERSION) > 0 && self.adopter.local.is_some()
    }

    pub(super) fn select_applications(&mut self) {
        let selected = &self.view.applications;
        if let Some(follower) = self.follower.as_mut().filter(|it| it.tracks) {
            let ids = (&selected.patterns[..], |id: &str| {
                selected.two_phase.matches(id)
            });
            follower
                .tracker
                .select_applications(ids, &selected.offsets_topics);
        }
    }

    /// Only a poll reads the whole table of commits, and forgets jobs.
    pub(super) fn find_flink_jobs(&mut self, is_poll: bool) {
        let follower = self.follower.as_ref().filter(|it| it.tracks);
        let jobs = follower.map(|it| it.tracker.flink_jobs(is_poll));
        if is_poll {
            self.flink_jobs = Arc::default();
        }
        for (job, id) in jobs.into_iter().flatten() {
            if !self.flink_jobs.contains_key(job) && self.flink_jobs.len() < NAMES_MAX {
                Arc::make_mut(&mut self.flink_jobs).insert(job.into(), id.into());
            }
        }
    }

    /// Calls `judge` with the scope of a failover of `topics`.
    pub(super) fn in_scope<T>(
        &self,
        topics: &BTreeSet<Str>,
        judge: impl FnOnce(&Scope<'_>) -> T,
    ) -> T {
        let (image, boundary) = (&self.view.image, &self.view.boundary);
        let mut members = image.members_of(self.round.mirror);
        let scope = Scope {
            is_selected: &|topic| topics.contains(topic),
            is_unmirrored: &|topic| boundary.is_unmirrored(image, topic),
            is_two_phase: &|id| self.view.applications.two_phase.matches(id),
            has_all: boundary.is_only_mirror() && members.all(|it| topics.contains(it.0)),
            keeps_prepared: self.can_adopt() && stop::can_leave_open(image),
        };
        judge(&scope)
    }

    /// What a failover of `topics` adopts. Nothing if this cluster cannot store it.
    pub(super) fn handover(
        &self,
        topics: &BTreeSet<Str>,
        is_consistent: bool,
    ) -> (Adoptions, Effects) {
        let Some(tracker) = self.tracker().filter(|it| it.is_started()) else {
            return Default::default();
        };
        let (mut adoptions, mut effects) = self.in_scope(topics, |scope| match is_consistent {
            true => tracker.consistent_handover(scope),
            false => tracker.plain_handover(scope),
        });
        if !self.can_adopt() {
            (adoptions, effects.adopted_commits) = (Adoptions::new(), 0);
        }
        effects.prepared_ids.truncate(NAMES_MAX);
        effects.aborted_ids.truncate(NAMES_MAX);
        (adoptions, effects)
    }

    /// Names a `selected` topic whose connectors no failover can move back behind their output.
    pub(super) fn uncovered_offsets(&self, selected: &impl Fn(&str) -> bool) -> Option<String> {
        let tracker = self.tracker()?;
        let mut topics = self.view.applications.offsets_topics.iter();
        let topic = topics.find(|topic| {
            self.view.active.contains_key(*topic)
                && selected(topic)
                && tracker.may_be_ahead(topic, true)
        })?;
        Some(format!(
            "the source offsets in topic {topic} may be ahead of their output, so you would have \
             to rewind the source connectors"
        ))
    }

    /// As [`Cycle::check`], but it also fails if there are [`Cycle::uncovered_offsets`].
    pub(super) fn check_readiness(&self) -> Result<&Tracker, NoPoint> {
        let tracker = self.check(&|_| true)?;
        match self.uncovered_offsets(&|_| true) {
            None => Ok(tracker),
            Some(why) => Err(NoPoint::NotEstablished(why)),
        }
    }

    pub(super) fn describe_effects(
        &self,
        effects: &Effects,
        offsets_topics: &BTreeSet<Str>,
        is_consistent: bool,
    ) -> ApplicationEffects {
        let tracker = self.tracker();
        let ahead = offsets_topics.intersection(&self.view.applications.offsets_topics);
        let ahead =
            ahead.filter(|topic| tracker.is_none_or(|it| it.may_be_ahead(topic, is_consistent)));
        ApplicationEffects {
            is_consistent,
            safe_checkpoint_ms: effects.safe_checkpoint_ms.unwrap_or(-1),
            prepared_ids: effects.prepared_ids.iter().map(Str::from).collect(),
            aborted_ids: effects.aborted_ids.iter().map(Str::from).collect(),
            adopted_commits: effects.adopted_commits as i32,
            offsets_ahead: ahead.take(NAMES_MAX).cloned().collect(),
            ..Default::default()
        }
    }

    /// Stores the whole table of commits if the checkpoints have grown. The stored checkpoint must
    /// be current: the table must never be ahead of the point that the next coordinator finds.
    pub(super) async fn store_commits(&mut self, is_poll: bool) {
        let recent_max = if is_poll {
            RECENT_COMMITS_MAX.0
        } else {
            RECENT_COMMITS_MAX.1
        };
        let tracker = self.tracker().filter(|it| it.is_started());
        let table = tracker.map(|it| &it.applications.ids.table);
        let Some(table) = table.filter(|it| it.recent_len() > recent_max) else {
            return;
        };
        let generation = table.generation.unwrap_or(self.round.broker.now_ms());
        let (commits, key) = (table.merged(), checkpoint::commits_key(self.round.mirror));
        let record = checkpoint::encode_record(&(generation, &commits));
        // After a failure the checkpoints still have them.
        let stored = self
            .checkpoints
            .exchange((&key, self.term_offset), Some(record));
        if stored.await.is_ok()
            && let Some(tracker) = self.tracker_mut()
        {
            tracker
                .applications
                .ids
                .table
                .set_stored(generation, commits);
        }
    }

    /// Reads the older part of a restored tracker's table of commits.
    pub(super) async fn restore_commits(&self, tracker: &mut Tracker) -> Result<(), MirrorError> {
        let table = &mut tracker.applications.ids.table;
        if let Some(generation) = table.generation {
            let key = checkpoint::commits_key(self.round.mirror);
            let record = self.checkpoints.exchange((&key, self.term_offset), None);
            let stored = checkpoint::decode_record::<(i64, Commits)>(&record.await?);
            // The commits of another table cannot be repeated.
            table.older = stored.filter(|it| it.0 == generation).unwrap_or_default().1;
        }
        Ok(())
    }
}
