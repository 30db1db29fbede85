//! `mirror.verify.continuous`: one task for each such mirror makes round after round through the
//! partitions led here, and keeps the last result in memory for describe, metrics and the history.
//! Not here: a round itself, which is a `pass`.

mod budgeted;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::Task;
use tarn_mirror_model::verify::{Schedule, VerifiedCounts};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::VerifyMirrorRequest;
use tarn_wire::messages::verify_mirror_request::VerifyTopic;
use tarn_wire::{ErrorCode, Str};
use tokio::time::{Instant, sleep};

use super::budget::Budget;
use super::pass::Pass;
use super::results::{Outcomes, Reach, is_left_out, is_nearly_complete};
use super::{SIDES, Totals, VerifiedPartition, Verifier, difference_text};

/// How often a broker looks for partitions that it has not verified yet.
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause after a round that could compare no partition.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Rounds with the same outcome make one event in this time: they must not fill the history.
const SAME_EVENT_MS_MIN: i64 = 3_600_000;
/// Differences of one broker and mirror that are notices and events; the others are counted.
const NAMED_MAX: usize = 10;

/// What continuous verification has found in the partitions of one mirror that this broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// Rounds that have ended.
    pub rounds_total: u64,
    /// Bytes that were found equal.
    pub bytes_total: u64,
    /// Partitions that are known to differ from their source.
    pub different_partitions: u64,
    /// Partitions that the last round could not compare.
    pub incomplete_partitions: u64,
    /// End of the last round, epoch ms.
    pub last_round_ms: Option<i64>,
    /// End of the last round that compared records, and left no difference or error, epoch ms.
    pub last_equal_ms: Option<i64>,
}

/// Changes whenever a partition is truncated, which outdates its verification.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Truncation {
    offsets: u64,
    /// Of its topic's membership. The count may restart with it.
    change_offset: i64,
}

type Truncations = HashMap<TopicIdPartition, Truncation>;

#[derive(Default)]
struct Findings {
    counts: Verification,
    /// Offset and notice of each partition that differs.
    differences: BTreeMap<(Str, i32), (i64, Notice)>,
    /// For describe; `None` while this broker leads nothing.
    summary: Option<String>,
    /// The counts in the last event of a round, and its time.
    recorded: Option<(VerifiedCounts, i64)>,
    /// The outcomes that were last stored for the readiness check, and when.
    stored: (Outcomes, i64),
    /// The truncations that preceded them.
    stored_after: Truncations,
}

/// The task of one mirror.
pub(super) struct Running {
    schedule: Schedule,
    findings: Arc<Mutex<Findings>>,
    task: Task,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.stop();
    }
}

impl Verifier {
    /// Brings the tasks in line with the image. A changed schedule begins a round at once.
    pub fn apply(self: &Arc<Self>, image: &Image) {
        let mut running = self.continuous.lock();
        let mut before = std::mem::take(&mut *running);
        for (mirror, _) in image.mirrors() {
            let config = MirrorConfig::of(image, mirror, &self.broker.settings);
            let Some(schedule) = config.verify_schedule() else {
                continue;
            };
            let task = match before.remove(mirror) {
                Some(task) if task.schedule == schedule => task,
                other => self.start(Rounds {
                    verifier: self.clone(),
                    mirror: mirror.clone(),
                    schedule,
                    findings: other.map(|task| task.findings.clone()).unwrap_or_default(),
                }),
            };
            running.insert(mirror.clone(), task);
        }
    }

    fn start(&self, rounds: Rounds) -> Running {
        let (schedule, findings) = (rounds.schedule, rounds.findings.clone());
        let (mirror, threads) = (Some(rounds.mirror.clone()), self.data.threads());
        let run = move |task| rounds.clone().run(task);
        let task = self.broker.tasks.start("verify", mirror, &threads, run);
        Running {
            schedule,
            findings,
            task,
        }
    }

    /// The last result of a mirror on this broker.
    pub(crate) fn notices(&self, mirror: &Str) -> Vec<Notice> {
        let running = self.continuous.lock();
        let Some(findings) = running.get(mirror).map(|task| task.findings.lock()) else {
            return Vec::new();
        };
        let summary = findings.summary.clone().map(|text| {
            let notice = Notice::new(Cause::VerifyRound, Subject::Broker(self.broker.id()), text);
            notice.since(findings.counts.last_round_ms.unwrap_or(-1))
        });
        let differences = findings.differences.values().map(|it| it.1.clone());
        differences.take(NAMED_MAX).chain(summary).collect()
    }

    /// The mirrors that this broker verifies continuously. Never waits.
    pub fn verifications(&self) -> Vec<(Str, Verification)> {
        let running = self.continuous.lock();
        let counts = running.iter().filter_map(|(mirror, task)| {
            let findings = task.findings.lock();
            findings
                .summary
                .as_ref()
                .map(|_| (mirror.clone(), findings.counts.clone()))
        });
        counts.collect()
    }
}

#[derive(Clone)]
struct Rounds {
    verifier: Arc<Verifier>,
    mirror: Str,
    schedule: Schedule,
    findings: Arc<Mutex<Findings>>,
}

/// What one round has found so far.
#[derive(Default)]
struct Round {
    results: BTreeMap<(Str, i32), VerifiedPartition>,
    /// The partitions whose outcome the readiness check has, and the truncation before it. It
    /// includes those that the budget has left out.
    verified: HashMap<TopicIdPartition, Option<Truncation>>,
    /// Its event, while that waits for partitions that are catching up.
    unrecorded: Option<(String, VerifiedCounts)>,
}

impl Round {
    fn has_compared_nothing(&self) -> bool {
        self.results.values().all(|result| result.error_code != 0)
    }
}

impl Rounds {
    async fn run(self, task: Task) {
        loop {
            let topics = self.led_here(|_| true);
            if topics.is_empty() {
                self.clear();
                task.report(None::<&str>);
                task.idle(sleep(self.schedule.interval.min(IDLE_PAUSE)))
                    .await;
            } else {
                let mut round = Round::default();
                self.compare(topics, &mut round, &task).await;
                self.await_next_round(round, &task).await;
            }
        }
    }

    fn clear(&self) {
        let mut findings = self.findings.lock();
        findings.differences.clear();
        findings.summary = None;
        findings.counts.different_partitions = 0;
    }

    /// Meanwhile verifies each partition that the round has missed, once it has caught up.
    /// Otherwise a new topic would stay unverified for a whole interval.
    async fn await_next_round(&self, mut round: Round, task: &Task) {
        let ended = Instant::now();
        let mut backoff = IDLE_PAUSE;
        // The metadata with which every partition was found to be verified.
        let mut complete_with: Option<Arc<Image>> = None;
        loop {
            let interval = match round.has_compared_nothing() {
                true => self.schedule.interval.min(RETRY_PAUSE_MAX),
                false => self.schedule.interval,
            };
            let remaining = interval.saturating_sub(ended.elapsed());
            task.idle(sleep(remaining.min(backoff))).await;
            if remaining <= backoff || ended.elapsed() >= RETRY_PAUSE_MAX {
                self.record(&mut round);
            }
            if remaining <= backoff {
                return;
            }
            for (key, truncation) in self.truncations() {
                if round.verified.get(&key) != Some(&Some(truncation)) {
                    round.verified.remove(&key);
                    complete_with = None;
                }
            }
            let image = self.verifier.broker.image();
            complete_with.take_if(|earlier| image.has_changed_since(earlier));
            if complete_with.is_some() {
                continue;
            }
            let is_unverified = |it: &MirrorPartition| !round.verified.contains_key(&it.key());
            if self.led_here(is_unverified).is_empty() {
                complete_with = Some(image);
                continue;
            }
            drop(image);
            let missed = self.led_here(|partition| {
                is_unverified(partition) && self.has_caught_up(partition) == Some(true)
            });
            if missed.is_empty() {
                continue;
            }
            let verified_before = round.verified.len();
            self.compare(missed, &mut round, task).await;
            backoff = match round.verified.len() > verified_before {
                true => IDLE_PAUSE,
                false => backoff.saturating_mul(2).min(RETRY_PAUSE_MAX),
            };
        }
    }

    /// The partitions led by this broker that it has truncated.
    fn truncations(&self) -> Truncations {
        let image = self.verifier.broker.image();
        let mut truncations = Truncations::new();
        // The mirror's count includes that of each partition.
        let counters = self.verifier.data.counters(&self.mirror);
        if counters.is_some_and(|counters| counters.truncated.offsets.get() == 0) {
            return truncations;
        }
        for (name, member) in image.members_of(&self.mirror) {
            let Some(topic) = image.topic_by_id(&member.topic_id) else {
                continue;
            };
            for index in led_by(topic, self.verifier.broker.id()) {
                let partition = MirrorPartition {
                    mirror: self.mirror.clone(),
                    topic: name.clone(),
                    topic_id: topic.id,
                    partition: index,
                };
                let progress = self.verifier.data.progress(&partition);
                let truncation = Truncation {
                    offsets: progress.map_or(0, |progress| progress.truncated_offsets),
                    change_offset: member.change_offset,
                };
                if truncation.offsets > 0 {
                    truncations.insert(partition.key(), truncation);
                }
            }
        }
        truncations
    }

    fn has_caught_up(&self, partition: &MirrorPartition) -> Option<bool> {
        let progress = self.verifier.data.progress(partition)?;
        let at_source = progress.source_log_start.unwrap_or(0)..progress.source_high_watermark?;
        Some(progress.error.is_none() && is_nearly_complete(progress.lag_records?, at_source))
    }

    fn scope(&self, topics: Vec<VerifyTopic>) -> VerifyMirrorRequest {
        VerifyMirrorRequest {
            mirror_name: self.mirror.clone(),
            topics,
            sample_ppm: self.schedule.sample_ppm,
            bytes_per_second: self.schedule.bytes_per_second,
            ..Default::default()
        }
    }

    fn reach(&self) -> Reach {
        match self.schedule.budget_percent {
            // The budget chooses the windows, and the pass makes every check in them.
            Some(_) => Reach::Full,
            None => Reach::of(&self.scope(Vec::new())),
        }
    }

    /// The results of one step, which are on show at once.
    async fn step(&self, pass: &mut Pass) -> Vec<VerifiedPartition> {
        let mut results = pass.step().await.partitions;
        // Its new leader verifies it.
        results.retain(|result| result.error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
        for result in &results {
            self.note(result);
        }
        results
    }

    async fn compare_all(&self, topics: Vec<VerifyTopic>) -> Vec<VerifiedPartition> {
        let mut pass = Pass::new(&self.verifier, self.scope(topics));
        let mut results = Vec::new();
        while !pass.id().is_zero() {
            results.extend(self.step(&mut pass).await);
        }
        results
    }

    async fn compare(&self, topics: Vec<VerifyTopic>, round: &mut Round, task: &Task) {
        let first = || "the first round is in progress".into();
        self.findings.lock().summary.get_or_insert_with(first);
        let truncations = self.truncations();
        let results = match self.schedule.budget_percent {
            Some(percent) => {
                let budget = Budget {
                    percent,
                    sample_ppm: self.schedule.sample_ppm,
                };
                let is_round = round.results.is_empty();
                self.compare_within(budget, topics, is_round).await
            }
            None => self.compare_all(topics).await,
        };
        for key in self.store(&results, &truncations).await {
            round.verified.insert(key, truncations.get(&key).copied());
        }
        let image = self.verifier.broker.image();
        for result in results {
            // It repays a debt, so it waits for the next round unless it was truncated.
            if let Some(topic) = image.topic(&result.topic).filter(|_| is_left_out(&result)) {
                let key = TopicIdPartition::new(topic.id, result.partition_index);
                round.verified.entry(key).or_default();
            }
            let key = (result.topic.clone(), result.partition_index);
            round.results.insert(key, result);
        }
        let results = Vec::from_iter(round.results.values().cloned());
        let (text, counts) = self.conclude(&results);
        round.unrecorded = Some((text, counts));
        let has_errors = results.iter().any(|result| result.error_code != 0);
        if has_errors || counts.different > 0 || counts.uncompared == 0 {
            self.record(round);
        }
        let is_failing = round.has_compared_nothing();
        task.report(is_failing.then_some("no partition could be compared"));
    }

    /// Unchanged outcomes are stored only as often as the readiness check needs them. Returns the
    /// partitions that have a stored outcome.
    async fn store(
        &self,
        results: &[VerifiedPartition],
        truncations: &Truncations,
    ) -> Vec<TopicIdPartition> {
        let (broker, mut outcomes) = (&self.verifier.broker, Outcomes::default());
        outcomes.add(&broker.image(), results, self.reach());
        let settings = broker.config(&self.mirror).check_settings();
        let pause_ms = SAME_EVENT_MS_MIN.min(settings.verify_age_ms_max / 4);
        let is_due = |(last, at_ms): &(Outcomes, i64)| {
            *last != outcomes || broker.now_ms() - at_ms >= pause_ms
        };
        let partitions = outcomes.partitions();
        let was_truncated = self.findings.lock().stored_after != *truncations;
        if was_truncated || is_due(&self.findings.lock().stored) {
            if !self.verifier.store(&outcomes).await {
                return Vec::new();
            }
            let mut findings = self.findings.lock();
            findings.stored = (outcomes, broker.now_ms());
            findings.stored_after.clone_from(truncations);
        }
        partitions
    }

    fn led_here(&self, selects: impl Fn(&MirrorPartition) -> bool) -> Vec<VerifyTopic> {
        let image = self.verifier.broker.image();
        let topics = image.members_of(&self.mirror).filter_map(|(name, member)| {
            let topic = image.topic_by_id(&member.topic_id)?;
            let selected = led_by(topic, self.verifier.broker.id()).filter(|index| {
                selects(&MirrorPartition {
                    mirror: self.mirror.clone(),
                    topic: name.clone(),
                    topic_id: topic.id,
                    partition: *index,
                })
            });
            (member.desired != DesiredState::Stopped).then(|| VerifyTopic {
                name: name.clone(),
                partitions: selected.collect(),
                ..Default::default()
            })
        });
        topics.filter(|it| !it.partitions.is_empty()).collect()
    }

    /// A difference is on show at once, and until a round has looked at its place again.
    fn note(&self, result: &VerifiedPartition) {
        let mut findings = self.findings.lock();
        let key = (result.topic.clone(), result.partition_index);
        let known = findings.differences.get(&key).map(|it| it.0);
        // Within a budget, every pass compares the log from a known difference on.
        let has_looked = self.reach().is_complete(result) || self.schedule.budget_percent.is_some();
        if let Some(difference) = result.differences.first() {
            if known != Some(difference.offset) {
                let (name, text) = (
                    format!("{}-{}", key.0, key.1),
                    difference_text(difference, SIDES),
                );
                if findings.differences.len() < NAMED_MAX {
                    let text = format!("{name} {text}");
                    let event = Event::of_topic(&self.mirror, &key.0, EventKind::Verify, text);
                    self.verifier.history.record(event);
                }
                let subject = Subject::Partition(key.0.clone(), key.1);
                let shown = Notice::new(Cause::Difference, subject, text);
                let shown = shown.since(self.verifier.broker.now_ms());
                findings.differences.insert(key, (difference.offset, shown));
            }
        } else if result.error_code == 0 && (has_looked || known < Some(result.start_offset)) {
            findings.differences.remove(&key);
        }
        findings.counts.bytes_total += result.bytes as u64;
        findings.counts.different_partitions = findings.differences.len() as u64;
    }

    /// Returns the text and the counts of the round's event.
    fn conclude(&self, results: &[VerifiedPartition]) -> (String, VerifiedCounts) {
        let (mut findings, now_ms) = (self.findings.lock(), self.verifier.broker.now_ms());
        let led: HashSet<_> = results
            .iter()
            .map(|it| (it.topic.clone(), it.partition_index))
            .collect();
        findings.differences.retain(|key, _| led.contains(key));
        let incomplete: Vec<_> = results.iter().filter(|it| it.error_code != 0).collect();
        let outcome = (findings.differences.len() as u64, incomplete.len() as u64);
        let totals = Totals {
            different: findings.differences.len(),
            ..Totals::of(results)
        };
        let counts = &mut findings.counts;
        counts.rounds_total += 1;
        (counts.different_partitions, counts.incomplete_partitions) = outcome;
        counts.last_round_ms = Some(now_ms);
        if outcome == (0, 0) && !results.is_empty() && !totals.is_empty_sample() {
            counts.last_equal_ms = Some(now_ms);
        }
        let mut text = totals.to_string();
        if let Some(it) = incomplete.first() {
            let reason = it.error_message.as_deref().unwrap_or_default();
            text.push_str(&format!("; {}-{}: {reason}", it.topic, it.partition_index));
        }
        let mut outcomes = Outcomes::default();
        outcomes.add(&self.verifier.broker.image(), results, self.reach());
        let mut counts = outcomes.counts(results.len());
        // A sample may have passed over a known difference.
        counts.different = counts.different.max(totals.different as i32);
        counts.share = totals.share();
        findings.summary = Some(text.clone());
        (text, counts)
    }

    fn record(&self, round: &mut Round) {
        let Some((text, counts)) = round.unrecorded.take() else {
            return;
        };
        let now_ms = self.verifier.broker.now_ms();
        let mut findings = self.findings.lock();
        let is_news = |(mut last, at_ms): (VerifiedCounts, i64)| {
            // The share is different in every round.
            last.share = counts.share;
            last != counts || now_ms >= SAME_EVENT_MS_MIN.saturating_add(at_ms)
        };
        if findings.recorded.is_none_or(is_news) {
            findings.recorded = Some((counts, now_ms));
            self.verifier.record(&self.mirror, &text, counts);
        }
    }
}
