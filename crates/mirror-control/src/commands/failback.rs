//! The decisions of a failback to Apache Kafka (docs/failback.md). Pure.
//!
//! Guards M-15: only the latest run of a topic's latest failover may write to Kafka.

use std::collections::BTreeSet;

use tarn_metadata::failback::{CUTOVER_FORMAT, Cutover, FailbackPhase, FailbackState};
use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::failback::FailbackAction;
use tarn_types::topics::is_internal;
use tarn_wire::{Str, Uuid};

use super::{consent, fence, members, omissions};
use crate::error::MirrorError;

/// One request of a failback.
#[derive(Clone, Debug)]
pub struct FailbackStep {
    /// The mirror.
    pub mirror: Str,
    /// What the request does.
    pub action: FailbackAction,
    /// The run that sends it.
    pub run: Uuid,
    /// Topics that have failed over, or that are in no mirror.
    pub topics: BTreeSet<Str>,
    /// The metadata offset on which the run is planned.
    pub planned_at_offset: i64,
    /// Of a begin: whether the copy keeps offsets. `None` leaves the stored choice.
    pub keep_offsets: Option<bool>,
    /// Of a begin or a rejection: see [`FailbackState::options`].
    pub options: i16,
    /// Of a finish: see [`FailbackState::differences`].
    pub differences: i16,

    /// The time of the request.
    pub now_ms: i64,
}

impl FailbackStep {
    /// The records of all topics, or [`MirrorError::InvalidStates`] if the run is fenced for any.
    pub fn decide(&self, image: &Image) -> Result<Vec<Record>, MirrorError> {
        if !members::mirror_exists(image, &self.mirror) {
            return Err(MirrorError::UnknownMirror(self.mirror.to_string()));
        }
        if self.action == FailbackAction::CutOver && !image.allows_format(CUTOVER_FORMAT) {
            let reason = format!("a cutover needs format level {CUTOVER_FORMAT}");
            return Err(MirrorError::InvalidStates(reason));
        }
        let mut records = Vec::new();
        for topic in &self.topics {
            self.check_failed_over(image, topic)?;
            if self.action == FailbackAction::Begin {
                records.extend(fence::cancel(image, &self.mirror, topic));
            }
            // The run that has given a consent is fenced now.
            if matches!(self.action, FailbackAction::Begin | FailbackAction::Release) {
                records.extend(consent::removal(image, &self.mirror, topic));
            }
            let stored = FailbackState::of(image, &self.mirror, topic);
            let mut next = self.next_state(topic, stored)?;
            // No mirror takes an excluded topic back, so its return ends with the release.
            if self.action == FailbackAction::Release
                && next.phase == FailbackPhase::Finished
                && image.membership(topic).is_some()
                && omissions::is_matched(image, &self.mirror, topic)
            {
                next = FailbackState {
                    is_released: true,
                    ..FailbackState::default()
                };
            } else if next.phase != stored.phase {
                next.since_ms = self.now_ms;
            }
            if next != stored {
                records.push(next.to_record(image, &self.mirror, topic));
            }
        }
        Ok(records)
    }

    fn check_failed_over(&self, image: &Image, topic: &Str) -> Result<(), MirrorError> {
        let is_begin = self.action == FailbackAction::Begin;
        let problem = match image.membership(topic) {
            _ if image.topic(topic).is_none() || is_internal(topic) => "does not exist on Tarn",
            Some(member) if member.mirror != self.mirror => "has joined another mirror",
            Some(member) if member.desired != DesiredState::Stopped => "is being mirrored",
            Some(member) if is_begin && member.change_offset > self.planned_at_offset => {
                "has failed over since this run was planned"
            }
            _ => return Ok(()),
        };
        let reason = format!("topic {topic} {problem}");
        Err(MirrorError::InvalidStates(reason))
    }

    fn next_state(&self, topic: &Str, stored: FailbackState) -> Result<FailbackState, MirrorError> {
        let mut next = stored;
        match self.action {
            FailbackAction::Begin => {
                if stored.phase == FailbackPhase::NotBegun {
                    // The run returns the topic even if the source had lost it.
                    next.differences = 0;
                }
                next.phase = stored.phase.max(FailbackPhase::Begun);
                next.is_released = false;
                next.options = self.options;
                next.run = self.run;
                next.is_caught_up = false;
                next.rejected_at_ms = 0;
                next.rejected_options = 0;
                next.keeps_offsets = self.keep_offsets.unwrap_or(stored.keeps_offsets);
            }
            FailbackAction::Release => {
                next.run = Uuid::ZERO;
                next.is_released = true;
                next.cutover = match (stored.cutover, stored.phase) {
                    (Cutover::Done, FailbackPhase::Finished) => Cutover::NotDone,
                    (Cutover::Done, _) => Cutover::Reverted,
                    (other, _) => other,
                };
            }
            FailbackAction::Salvaged => next.salvaged_at_ms = self.now_ms,
            FailbackAction::Rejected => {
                next.rejected_at_ms = self.now_ms;
                next.rejected_options = self.options;
            }
            _ if stored.run != self.run || self.run.is_zero() => {
                let reason = if stored.is_released {
                    format!("topic {topic} was released")
                } else if stored.run.is_zero() {
                    format!("topic {topic} has failed over again or was recreated")
                } else {
                    format!("a later run has taken over topic {topic}")
                };
                return Err(MirrorError::InvalidStates(reason));
            }
            FailbackAction::Copy => enter(FailbackPhase::Copying, &mut next),
            FailbackAction::CaughtUp => next.is_caught_up = true,
            FailbackAction::CutOver => {
                enter(stored.run_phase().max(FailbackPhase::Copying), &mut next);
                next.cutover = Cutover::Done;
            }
            FailbackAction::Finish => {
                enter(FailbackPhase::Finished, &mut next);
                next.differences = self.differences;
            }
            FailbackAction::Describe
            | FailbackAction::Confirm
            | FailbackAction::Consent
            | FailbackAction::Record => {}
        }
        Ok(next)
    }
}

fn enter(phase: FailbackPhase, state: &mut FailbackState) {
    state.phase = phase;
    state.claimed_phase = None;
}

/// The records with which an operator's failover of the `topics` reverts their cutovers. That
/// fences their runs. No failover can name the topics that are in no mirror, so each covers them.
pub(super) fn revert_cutovers(
    image: &Image,
    mirror: &Str,
    topics: &BTreeSet<&Str>,
    now_ms: i64,
) -> Vec<Record> {
    let mut records = Vec::new();
    for (topic, of_mirror) in FailbackState::cut_over_topics(image) {
        let is_selected = topics.contains(&topic) || image.membership(&topic).is_none();
        if of_mirror != *mirror || !is_selected {
            continue;
        }
        let stored = FailbackState::of(image, mirror, &topic);
        let reverted = FailbackState {
            phase: FailbackPhase::Copying,
            cutover: Cutover::Reverted,
            since_ms: stored.since_ms.max(now_ms),
            keeps_offsets: stored.keeps_offsets,
            ..FailbackState::default()
        };
        records.extend(consent::removal(image, mirror, &topic));
        records.push(reverted.to_record(image, mirror, &topic));
    }
    records
}

#[cfg(test)]
mod tests {
    use FailbackAction::{Begin, Confirm, Copy, CutOver, Finish, Release};
    use tarn_metadata::{FORMAT_VERSION, feature_records};
    use tarn_wire::messages::TopicRecord;

    use super::super::change::{Change, ChangeTopics, change_topics};
    use super::super::definition::config_record;
    use super::*;

    const TOPIC_ID: Uuid = Uuid([9; 16]);

    struct Cluster(Image);

    impl Cluster {
        fn failed_over() -> Cluster {
            let topic = TopicRecord {
                name: "t".into(),
                topic_id: TOPIC_ID,
                ..Default::default()
            };
            let mirror = config_record("m", "bootstrap.servers", Some("a:1"));
            let mut cluster = Cluster(Image::default());
            cluster.apply(&[mirror, topic.into()]);
            cluster.desire(DesiredState::Stopped);
            cluster
        }

        fn apply(&mut self, records: &[Record]) {
            let offset = self.0.offset() + records.len() as i64;
            self.0 = self.0.apply(records, offset, 1).unwrap().0;
        }

        fn desire(&mut self, desired: DesiredState) {
            let (topic, mirror) = ("t".into(), "m".into());
            let record = members::desire(&topic, TOPIC_ID, &mirror, desired, TOPIC_ID);
            self.apply(&[record]);
        }

        fn step(&self, run: u8, action: FailbackAction) -> FailbackStep {
            FailbackStep {
                mirror: "m".into(),
                action,
                run: Uuid([run; 16]),
                topics: ["t".into()].into(),
                planned_at_offset: self.0.offset(),
                keep_offsets: None,
                options: 3,
                differences: 1,
                now_ms: 5,
            }
        }

        fn accepts(&mut self, run: u8, action: FailbackAction) -> bool {
            match self.step(run, action).decide(&self.0) {
                Ok(records) if records.is_empty() => {}
                Ok(records) => self.apply(&records),
                Err(MirrorError::InvalidStates(_)) => return false,
                Err(error) => panic!("{error}"),
            }
            true
        }

        fn state(&self) -> FailbackState {
            FailbackState::of(&self.0, "m", "t")
        }
    }

    #[test]
    fn a_later_run_fences_an_earlier_one_and_keeps_its_phase() {
        let mut cluster = Cluster::failed_over();
        assert!(!cluster.accepts(0, Confirm) && !cluster.accepts(1, Confirm));
        assert!(cluster.accepts(1, Begin) && cluster.accepts(1, Copy));
        assert!(cluster.accepts(2, Begin));
        assert_eq!(cluster.state().phase, FailbackPhase::Copying);
        for action in [Confirm, Copy, Finish] {
            assert!(!cluster.accepts(1, action) && cluster.accepts(2, action));
        }
        assert_eq!(cluster.state().phase, FailbackPhase::Finished);
    }

    #[test]
    fn a_cutover_needs_its_format_and_lasts_until_a_failover_a_release_or_the_add() {
        let cut_over = || {
            let mut cluster = Cluster::failed_over();
            assert!(cluster.accepts(1, Begin) && !cluster.accepts(1, CutOver));
            cluster.apply(&feature_records(FORMAT_VERSION, CUTOVER_FORMAT));
            assert!(!cluster.accepts(2, CutOver) && cluster.accepts(1, CutOver));
            assert!(cluster.accepts(2, Begin) && cluster.accepts(2, Finish));
            assert_eq!(FailbackState::cut_over_topics(&cluster.0).len(), 1);
            cluster
        };
        let (mut failed_over, mut released, mut added) = (cut_over(), cut_over(), cut_over());
        let failover = ChangeTopics {
            topics: vec![("t".into(), Uuid::ZERO)],
            now_ms: 9,
            ..ChangeTopics::new("m".into(), Change::Remove)
        };
        failed_over.apply(&change_topics(&failed_over.0, &failover).unwrap().records);
        assert!(failed_over.state().is_reverted() && !failed_over.accepts(2, Confirm));
        assert_eq!(failed_over.state().phase, FailbackPhase::Copying);
        assert_eq!(failed_over.state().since_ms, 9);
        assert!(released.accepts(0, Release));
        added.desire(DesiredState::Mirroring);
        for cluster in [failed_over, released, added] {
            assert!(FailbackState::cut_over_topics(&cluster.0).is_empty());
        }
    }

    #[test]
    fn a_rejection_and_a_copy_that_has_caught_up_are_stored_until_the_next_run_begins() {
        use FailbackAction::{CaughtUp, Rejected};
        let noted = |cluster: &Cluster| {
            let state = cluster.state();
            (
                state.is_caught_up,
                state.rejected_at_ms,
                state.rejected_options,
            )
        };
        let mut cluster = Cluster::failed_over();

        assert!(cluster.accepts(1, Begin) && !cluster.accepts(2, CaughtUp));
        assert!(cluster.accepts(1, CaughtUp) && cluster.accepts(0, Rejected));
        assert_eq!(noted(&cluster), (true, 5, 3));
        assert!(cluster.accepts(1, Confirm) && cluster.accepts(2, Begin));
        assert_eq!(noted(&cluster), (false, 0, 0));
    }

    #[test]
    fn a_run_does_not_outlive_its_failover() {
        let mut cluster = Cluster::failed_over();
        let planned = cluster.step(2, Begin);
        assert!(cluster.accepts(1, Begin));
        cluster.desire(DesiredState::Mirroring);
        assert!(!cluster.accepts(1, Confirm) && !cluster.accepts(3, Begin));
        cluster.desire(DesiredState::Stopped);
        assert_eq!(cluster.state(), FailbackState::default());
        assert!(!cluster.accepts(1, Confirm));
        assert!(planned.decide(&cluster.0).is_err());
        assert!(cluster.accepts(3, Begin));
    }

    #[test]
    fn a_release_fences_the_run_and_lasts_until_the_next_one() {
        let mut cluster = Cluster::failed_over();
        assert!(cluster.accepts(1, Begin) && cluster.accepts(0, Release));
        assert!(cluster.state().is_released && !cluster.accepts(1, Confirm));
        assert!(cluster.accepts(2, Begin) && !cluster.state().is_released);
    }
}
