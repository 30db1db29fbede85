//! The task of one mirror: when it asks the source, and the order of the steps of a refresh. Each
//! step fails by itself: an error of one broker of the source, one topic or one permission leaves
//! the other steps alone.
//!
//! What the steps do with members is in [`super::members`], with the source's other topics in
//! [`super::discovery`], with configs in [`super::configs`], with ACLs in [`super::acls`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tarn_client::text_cut;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::partition::FailureKind;
use tarn_mirror_model::task::Task;
use tarn_mirror_source::seam::{Reachability, Source, SourceError, SourceTopic, TopicAnswer};
use tarn_types::{TimeMs, TopicIdPartition};
use tarn_wire::{Str, Uuid};

use super::ask::{self, NAMES_PER_REQUEST_MAX};
use super::counting::{ACLS_STEP, CONFIGS_STEP, TOPICS_STEP, step_cause};
use super::group_configs;
use super::plan::{Absence, DeletionRule, RefreshPlan, plan};
use super::problems::{ACL_CAUSES, Found};
use super::{MirrorStatus, RefreshFailure, Refresher, Running, wrong_cluster_text};
use crate::commands::{Decision, Planner, TopicResult, set_cluster_id};
use crate::durable;
use crate::epochs::EPOCH_LEAD;
use crate::error::MirrorError;
use crate::history::{Event, EventKind};

/// Shortest pause between two refreshes of one mirror, so that no caller can make it ask the source
/// without end.
const PAUSE_MS_MIN: u64 = 200;

/// First pause after a refresh that could not ask the source at all; doubled with each that
/// follows.
const FAILED_PAUSE_MS_MIN: i64 = 2_000;

/// Longest pause after such a refresh: a source that is back is noticed soon.
const FAILED_PAUSE_MS_MAX: i64 = 8_000;

/// How long one step of a refresh may take, so that the next ones get their turn.
const STEP_MS_MAX: u64 = 60_000;

/// Shortest time between two log lines about a source that cannot be asked, when only the text
/// changes.
const LOG_AGAIN_MS: i64 = 60_000;

/// What the task of one mirror keeps between two refreshes.
#[derive(Default)]
pub(super) struct RefreshState {
    absences: BTreeMap<Str, Absence>,
    /// Topics that the last refresh found in a loop.
    looping: BTreeSet<Str>,
    /// Copied ACLs that the last answer of the source did not have.
    missing_acls: BTreeSet<Uuid>,
    /// When everything is refreshed again, epoch ms.
    full_due_ms: i64,
    /// Refreshes in a row that could not ask the source.
    failures: u32,
    /// The last complete answer about the members, for the steps that follow.
    plan: RefreshPlan,
    /// The last refresh of everything did the steps of the mirror's coordinator.
    coordinated: bool,
}

impl RefreshState {
    /// When a topic that was missing has been missing for long enough, epoch ms.
    fn absence_due_ms(&self, after_ms: i64, now: TimeMs) -> Option<i64> {
        let due = self
            .absences
            .values()
            .map(|a| a.first_ms.saturating_add(after_ms));
        due.filter(|due| *due > now.0).min()
    }

    /// Topics whose absence has lasted long enough at the end of this time, and had not at its
    /// beginning.
    fn absent_due(&self, after_ms: i64, passed_ms: Range<i64>) -> Vec<Str> {
        let is_due = |a: &Absence| {
            let due = a.first_ms.saturating_add(after_ms);
            due > passed_ms.start && due <= passed_ms.end
        };
        let due = self.absences.iter().filter(|(_, a)| is_due(a));
        due.map(|(topic, _)| topic.clone()).collect()
    }
}

impl Refresher {
    pub(super) async fn run(self: Arc<Self>, task: Task, mirror: Str, running: Running) {
        let mut state = RefreshState::default();
        let mut last_ms = self.broker.now_ms();
        let mut activations = self.store.runtime().activations();
        loop {
            let wait_ms = self
                .run_due(&mirror, &running, &mut state, &mut last_ms)
                .await;
            task.report(running.status.lock().error.as_ref().map(|it| &it.text));
            let changed = async {
                tokio::select! {
                    biased;
                    () = running.triggers.triggered() => {}
                    // This broker may coordinate the mirror from now on.
                    Ok(()) = activations.changed() => {}
                    () = tokio::time::sleep(Duration::from_millis(wait_ms)) => {}
                }
            };
            task.idle(changed).await;
            tokio::time::sleep(Duration::from_millis(PAUSE_MS_MIN)).await;
        }
    }

    /// Does what is due: everything, or the topics somebody waits for. Gives the time until
    /// something is due again.
    async fn run_due(
        &self,
        mirror: &Str,
        running: &Running,
        state: &mut RefreshState,
        last_ms: &mut i64,
    ) -> u64 {
        let source = self
            .source(mirror)
            .unwrap_or_else(|| running.source.clone());
        let config = self.broker.config(mirror);
        let interval_ms = config.refresh_interval_ms(&self.broker.settings).max(1);
        let after_ms = config.deletion_after_ms();
        let now_ms = self.broker.now_ms();
        let is_coordinator = self.store.is_name_coordinator(mirror);
        state.coordinated &= is_coordinator;
        let takes_over = is_coordinator && !state.coordinated && state.failures == 0;
        if running.triggers.take_everything() || now_ms >= state.full_due_ms || takes_over {
            let begun = tokio::time::Instant::now();
            let outcome = self.everything(mirror, &source, running, state).await;
            self.note(mirror, running, outcome.as_ref().err());
            running.count_refresh(begun.elapsed());
            running.triggers.refreshed_everything(begun);
            state.failures = match &outcome {
                Ok(()) => 0,
                Err(_) => state.failures.saturating_add(1),
            };
            if outcome.is_err() {
                // An outage must not count as time in which a topic was missing.
                state.absences.clear();
            }
            let pause_ms = match state.failures {
                0 => interval_ms,
                n => (FAILED_PAUSE_MS_MIN << (n - 1).min(8))
                    .min(FAILED_PAUSE_MS_MAX)
                    .min(interval_ms),
            };
            state.full_due_ms = self.broker.now_ms().saturating_add(pause_ms);
        } else {
            let mut topics =
                running
                    .triggers
                    .take_topics(TimeMs(now_ms), interval_ms, NAMES_PER_REQUEST_MAX);
            topics.extend(state.absent_due(after_ms, *last_ms..now_ms));
            topics.sort();
            topics.dedup();
            if !topics.is_empty() {
                self.some(mirror, &source, running, state, topics).await;
            }
        }
        *last_ms = now_ms;
        let due = [
            running.triggers.due_ms(),
            state.absence_due_ms(after_ms, TimeMs(now_ms)),
        ];
        let due_ms = due.into_iter().flatten().fold(state.full_due_ms, i64::min);
        let wait_ms = due_ms.saturating_sub(self.broker.now_ms());
        u64::try_from(wait_ms).unwrap_or(0)
    }

    /// Refreshes everything. An error means that the source could not be asked, or may not be.
    ///
    /// Every broker that leads partitions of the mirror asks about its topics: who leads them at
    /// the source, and whether they are there. What changes the metadata is done by one broker, the
    /// coordinator of the mirror's name. Who is neither has nothing to ask.
    async fn everything(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        running: &Running,
        state: &mut RefreshState,
    ) -> Result<(), SourceError> {
        if !self.store.is_name_coordinator(mirror) && !self.life.leads_any(mirror) {
            *running.status.lock() = MirrorStatus::default();
            return Ok(());
        }
        let cluster = ask::within(STEP_MS_MAX, source.cluster()).await?;
        let (applied, image) = (self.applied.lock().clone(), self.broker.image());
        let config = MirrorConfig::of(&image, mirror, &self.broker.settings);
        let _compiled = config.prepare_patterns().await;
        self.check_cluster(mirror, (&image, &config), cluster.cluster_id.as_deref())
            .await?;
        let mut found = Found::default();
        note_unusable(config.clone(), &mut found).await;
        self.start_position(mirror, source, &mut found).await;
        let names = active_members(&image, mirror);
        let asked = self.members(mirror, source, &names, state).await;
        let is_coordinator = self.store.is_name_coordinator(mirror);
        state.coordinated = is_coordinator;
        let plan = std::mem::take(&mut state.plan);
        if step(&mut found, TOPICS_STEP, asked) {
            found.complete(Cause::TopicRefresh);
            let less_durable = plan.less_durable.clone();
            running.status.lock().less_durable = less_durable;
            for (topic, text) in &plan.unknown {
                found.note(Cause::TopicRefresh, topic, text);
            }
            if is_coordinator {
                self.change(mirror, &plan, &mut found).await;
                let fulfilled = self.fulfil(mirror, source, &config, &plan, running);
                let fulfilled = ask::within(STEP_MS_MAX, fulfilled).await;
                step(&mut found, "wanted topics", fulfilled);
            }
        }
        if is_coordinator {
            let discovered = self.discover(mirror, source, &config, &image, &applied, &mut found);
            let discovered = ask::within(STEP_MS_MAX, discovered).await;
            if step(&mut found, "discovery", discovered) {
                found.complete(Cause::Unjoined);
            }
            self.settings(mirror, source, (&config, &plan), state, &mut found)
                .await;
            self.check_fences(mirror, source, running).await;
        } else {
            state.missing_acls.clear();
            leave_to_coordinator(&mut found);
            running.status.lock().wanted.clear();
        }
        // A source that is lost during the refresh is one problem, not one for each step.
        if let Some(error) = found.unreachable.take()
            && matches!(source.reachability(), Reachability::Unreachable { .. })
        {
            return Err(error);
        }
        note_wrong_address(source, &mut found).await;
        running.status.lock().unused = std::mem::take(&mut found.unused);
        for cause in [Cause::RefreshStep, Cause::AclSync, Cause::InvalidConfig] {
            found.complete(cause);
        }
        self.take_problems(mirror, running, found);
        let looping = &mut state.looping;
        self.fail_loops(source, &config, &names, looping).await;
        Ok(())
    }

    /// The first step, because new partitions wait for it.
    async fn start_position(&self, mirror: &Str, source: &Arc<dyn Source>, found: &mut Found) {
        if self.store.is_name_coordinator(mirror) {
            let stored = ask::within(STEP_MS_MAX, self.store_start_ends(mirror, source)).await;
            step(found, "start position", stored);
        }
    }

    /// The steps that make settings follow the source: configs of the healthy topics, ACLs, quotas
    /// and group configs.
    async fn settings(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        (config, plan): (&MirrorConfig, &RefreshPlan),
        state: &mut RefreshState,
        found: &mut Found,
    ) {
        let synced = self.sync_configs(mirror, source, config, plan, found);
        let synced = ask::within(STEP_MS_MAX, synced).await;
        if step(found, CONFIGS_STEP, synced) {
            found.complete(Cause::TopicConfigs);
            found.complete(Cause::OldFormat);
        }
        let missing = &mut state.missing_acls;
        let synced = self.sync_acls(mirror, source, config, missing, found);
        let synced = ask::within(STEP_MS_MAX, synced).await;
        if step(found, ACLS_STEP, synced) {
            ACL_CAUSES.into_iter().for_each(|it| found.complete(it));
        }
        let synced = self.sync_quotas(mirror, source, config, found);
        let synced = ask::within(STEP_MS_MAX, synced).await;
        if step(found, "quotas", synced) {
            found.complete(Cause::Quota);
        }
        // Not a failed step, which would block a promote.
        let synced = self.sync_group_configs(mirror, source, config, found);
        if let Err(error) = ask::within(STEP_MS_MAX, synced).await {
            let text = format!("not copied: {error}");
            found.note_failed(Cause::GroupConfigs, group_configs::ITEM, &text, error);
        }
        found.complete(Cause::GroupConfigs);
    }

    /// Refreshes single topics whose fetching met something that fresh metadata may explain.
    /// Whoever answers has proven to be the right cluster.
    async fn some(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        running: &Running,
        state: &mut RefreshState,
        topics: Vec<Str>,
    ) {
        let image = self.broker.image();
        let mut names = active_members(&image, mirror);
        names.retain(|name| topics.binary_search(name).is_ok());
        let asked = self.members(mirror, source, &names, state).await;
        let plan = std::mem::take(&mut state.plan);
        let mut found = Found::default();
        if asked.is_ok() && self.store.is_name_coordinator(mirror) {
            self.change(mirror, &plan, &mut found).await;
        }
        self.take_problems(mirror, running, found);
    }

    /// Asks about members, tells the data plane, and fails what can only be failed. Leaves the plan
    /// in `state`.
    async fn members(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        names: &[Str],
        state: &mut RefreshState,
    ) -> Result<(), SourceError> {
        let mut answers = Vec::with_capacity(names.len());
        for chunk in names.chunks(NAMES_PER_REQUEST_MAX) {
            let answered = ask::within(STEP_MS_MAX, source.topics(chunk.to_vec())).await?;
            answers.extend(chunk.iter().cloned().zip(answered));
        }
        let present = |(_, answer): &(Str, TopicAnswer)| match answer {
            TopicAnswer::Present(topic) => Some(topic.clone()),
            _ => None,
        };
        let present: Vec<SourceTopic> = answers.iter().filter_map(present).collect();
        self.data.source_metadata(mirror, &present);
        self.life.source_answers(mirror);
        // What was committed meanwhile counts, not what was there when the source was asked.
        let image = self.broker.image();
        let config = MirrorConfig::of(&image, mirror, &self.broker.settings);
        let rule = DeletionRule {
            policy: config.deletion_policy(),
            after_ms: config.deletion_after_ms(),
            now_ms: self.broker.now_ms(),
        };
        let plan = plan(&image, mirror, &answers, rule, &state.absences);
        for (name, _) in &answers {
            state.absences.remove(name);
        }
        state.absences.extend(plan.absences.clone());
        state
            .absences
            .retain(|name, _| image.membership(name).is_some_and(|m| m.mirror == *mirror));
        if let Some(running) = self.mirrors.lock().get(mirror) {
            plan.recheck
                .iter()
                .for_each(|it| running.triggers.topic(it));
            plan.update_lost_topics(&image, &mut running.status.lock().lost_topics);
        }
        for (topic_id, text) in &plan.fail {
            self.life
                .fail_topic(*topic_id, FailureKind::Permanent, text);
        }
        let node = self.broker.id();
        let is_led_here = |partition: &TopicIdPartition| {
            let topic = image.topic_by_id(&partition.topic_id);
            let found = topic.and_then(|topic| topic.partition(partition.partition));
            found.is_some_and(|found| found.leader == node)
        };
        // Until a log is prepared, its leader epoch tells how far this cluster's own records go.
        let is_due = |it: &TopicIdPartition| is_led_here(it) && !self.life.may_hold_own_records(it);
        for (partition, epoch) in plan.epochs.iter().filter(|(p, _)| is_due(p)) {
            let bumper = &self.bumper;
            bumper.request(*partition, epoch.plus(EPOCH_LEAD));
        }
        state.plan = plan;
        Ok(())
    }

    /// The id must be the stored one; the first one seen is stored.
    async fn check_cluster(
        &self,
        mirror: &Str,
        (image, config): (&Image, &MirrorConfig),
        found: Option<&str>,
    ) -> Result<(), SourceError> {
        let Some(found) = found else { return Ok(()) };
        if *found == *self.broker.settings.cluster_id {
            let text = format!("the source is the destination cluster itself ({found})");
            self.life.fail_mirror(mirror, &text);
            return Err(SourceError::Other(text));
        }
        match config.source_cluster_id() {
            Some(stored) if *stored == *found => Ok(()),
            Some(stored) => {
                let text = wrong_cluster_text(&stored, found);
                self.life.fail_mirror(mirror, &text);
                Err(SourceError::Other(text))
            }
            // The coordinator stores it.
            None if !self.store.coordinates(image, mirror) => Ok(()),
            None => {
                let (name, found) = (mirror.clone(), found.to_owned());
                let decide = move |image: &Image, _: &mut dyn Planner| {
                    let records = set_cluster_id(image, &name, &found)?;
                    Ok(Decision::without_topics(records))
                };
                self.decide(durable::STORE_CLUSTER_ID, mirror, decide)
                    .await
                    .map(|_| ())
                    .map_err(|e| SourceError::Other(e.to_string()))
            }
        }
    }

    /// Has a decision made that only the coordinator of the mirror may make (S-2): by the metadata
    /// that it is made on, this broker must be it.
    pub(super) async fn decide(
        &self,
        name: &'static str,
        mirror: &Str,
        mut decide: impl FnMut(&Image, &mut dyn Planner) -> Result<Decision, MirrorError>
        + Send
        + 'static,
    ) -> Result<Vec<TopicResult>, MirrorError> {
        let (store, mirror) = (self.store.clone(), mirror.clone());
        let decide = move |image: &Image, planner: &mut dyn Planner| {
            if !store.coordinates(image, &mirror) {
                return Err(MirrorError::NotCoordinator);
            }
            decide(image, planner)
        };
        self.broker.decide(name, decide).await
    }

    fn take_problems(&self, mirror: &str, running: &Running, found: Found) {
        let now_ms = self.broker.now_ms();
        let events = running.status.lock().problems.take(mirror, found, now_ms);
        for event in events {
            self.history.record(event);
        }
    }

    /// Records what the refresh did to a topic by itself.
    pub(super) fn record(&self, mirror: &str, topic: &str, text: &str) {
        let event = Event::of_topic(mirror, topic, EventKind::Refresh, text);
        self.history.record(event);
    }

    /// Keeps why the source cannot be asked for describe, and logs it once when it appears, limited
    /// in rate when it changes.
    fn note(&self, mirror: &Str, running: &Running, error: Option<&SourceError>) {
        let now_ms = self.broker.now_ms();
        let source = self.source(mirror);
        let reachability = source.map_or(Reachability::Untried, |source| source.reachability());
        let mut status = running.status.lock();
        let Some(error) = error else {
            if reachability == Reachability::Reachable {
                status.former_bootstrap = None;
            }
            if status.error.take().is_some() {
                self.record(mirror, "", "the refresh from the source succeeded again");
            }
            return;
        };
        if error.is_unreachable() {
            status.problems.forget_unreachable_steps();
        }
        let text = text_cut(&error.to_string()).to_owned();
        let known = status.error.take();
        let is_news = known
            .as_ref()
            .is_none_or(|k| k.text != text && now_ms.saturating_sub(k.logged_ms) >= LOG_AGAIN_MS);
        if is_news {
            let text = format!("the refresh from the source failed: {text}");
            let event = Event::of_mirror(mirror, EventKind::Refresh, text);
            self.history.record(event.warning());
        }
        let cause = match error.is_unreachable() {
            true => reachability.failure_rule().cause,
            false => Cause::SourceUnusable,
        };
        status.error = Some(RefreshFailure {
            cause,
            text,
            since_ms: known.as_ref().map_or(now_ms, |k| k.since_ms),
            logged_ms: known.filter(|_| !is_news).map_or(now_ms, |k| k.logged_ms),
        });
    }
}

/// A wrong advertised address is one problem, and replaces those of the steps that it breaks.
async fn note_wrong_address(source: &Arc<dyn Source>, found: &mut Found) {
    let limit = Duration::from_millis(STEP_MS_MAX);
    if let Ok(Some(text)) = tokio::time::timeout(limit, source.wrong_advertised_address()).await {
        found.discard(&[Cause::RefreshStep, Cause::AclSync]);
        found.note(Cause::WrongAdvertisedAddress, "advertised address", &text);
    }
    found.complete(Cause::WrongAdvertisedAddress);
}

/// Clears the problems that only the mirror's coordinator reports.
fn leave_to_coordinator(found: &mut Found) {
    found.complete(Cause::Quota);
    found.complete(Cause::GroupConfigs);
    ACL_CAUSES.into_iter().for_each(|it| found.complete(it));
    found.complete(Cause::Unjoined);
    found.complete(Cause::TopicConfigs);
    found.complete(Cause::OldFormat);
}

/// Notes a step that failed; true when it did not.
fn step(found: &mut Found, name: &str, outcome: Result<(), SourceError>) -> bool {
    let Err(error) = outcome else {
        return true;
    };
    found.note_failed(step_cause(name), name, &error.to_string(), error);
    false
}

/// Reports configs that another release stored and this one cannot interpret.
async fn note_unusable(config: MirrorConfig, found: &mut Found) {
    for key in tarn_mirror_model::task::blocking(move || config.unusable()).await {
        let text = "the stored value is invalid in this release; set or delete it";
        found.note(Cause::InvalidConfig, &key, text);
    }
}

/// Topics of a mirror whose desired state is MIRRORING, wanted ones included.
fn active_members(image: &Image, mirror: &str) -> Vec<Str> {
    image
        .members_of(mirror)
        .filter(|(_, m)| m.desired == DesiredState::Mirroring)
        .map(|(topic, _)| topic.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_is_checked_again_when_it_has_lasted_and_only_then() {
        let mut state = RefreshState::default();
        let first_ms = 1_000;
        let absence = Absence { first_ms, seen: 1 };
        state.absences.insert(Str::from("t"), absence);
        assert_eq!(state.absence_due_ms(30_000, TimeMs(5_000)), Some(31_000));
        assert!(state.absent_due(30_000, 4_000..5_000).is_empty());
        assert_eq!(state.absent_due(30_000, 5_000..31_200).len(), 1);
        // Acted upon: the regular refresh goes on checking, nothing else.
        assert_eq!(state.absence_due_ms(30_000, TimeMs(31_200)), None);
        assert!(state.absent_due(30_000, 31_200..31_400).is_empty());
    }
}
