//! The regular rounds of one mirror: when they run, what is counted and what is told of them. The
//! broker that coordinates the mirror's name runs them. Not here: what a round does (`round`).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tarn_metadata::DesiredState;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::task::Task;
use tarn_mirror_source::seam::groups::SourceGroups;
use tarn_wire::Str;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use super::MirrorGroups;
use super::round::{Round, SOURCE_LIMIT, Summary, Topics};

/// Shortest pause between two rounds. After an incomplete round the next one follows sooner than
/// the interval says: after this, doubled each time.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Longest time that the source gets, however long the interval is.
const SOURCE_LIMIT_MAX: Duration = Duration::from_secs(60);
/// Incomplete rounds in a row that make an event; fewer are usual after an add or an election.
const FAILURES_TOLD: u32 = 5;
/// Newly skipped groups that one round names in the log.
const SKIPPED_LOGGED_MAX: usize = 20;

/// The result of asking the source for all its groups.
pub(crate) struct Poll {
    pub began: Instant,
    /// The topics whose offsets were requested.
    pub topics: Topics,
    pub source: SourceGroups,
    pub done: oneshot::Sender<Summary>,
}

/// Counters since this broker began to run the rounds of a mirror, and the last result.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupSyncStats {
    /// Rounds that have ended.
    pub rounds: u64,
    /// Rounds that were not complete.
    pub failed_rounds: u64,
    /// The last one was not.
    pub is_failing: bool,
    /// Offsets that they wrote here.
    pub offsets_written: u64,
    /// Groups of the last round.
    pub groups: usize,
    /// Groups that it skipped.
    pub skipped_groups: usize,
    /// Offsets that it held back.
    pub offsets_held_back: usize,
    /// When the last complete round ended, epoch ms.
    pub last_complete_ms: Option<i64>,
    /// How long the last round took.
    pub last_round_ms: i64,
}

impl GroupSyncStats {
    fn count(&mut self, summary: &Summary, took: Duration, now_ms: i64) {
        self.rounds += 1;
        self.is_failing = !summary.problems.is_empty();
        self.offsets_written += summary.offsets_written;
        self.groups = summary.groups;
        self.skipped_groups = summary.skipped.len();
        self.offsets_held_back = summary.offsets_held_back;
        self.last_round_ms = took.as_millis() as i64;
        match summary.problems.is_empty() {
            true => self.last_complete_ms = Some(now_ms),
            false => self.failed_rounds += 1,
        }
    }
}

/// What the earlier rounds met, so that only changes are told.
#[derive(Default)]
struct Told {
    failures: u32,
    skipped: BTreeMap<Str, String>,
}

impl Told {
    fn tell(&mut self, round: &Round<'_>, summary: Summary) {
        if let Some(problem) = summary.problems.first() {
            self.failures = self.failures.saturating_add(1);
            if self.failures == FAILURES_TOLD {
                round.record(format!("not all group offsets are synced: {problem}"));
            }
            return;
        }
        if std::mem::take(&mut self.failures) >= FAILURES_TOLD {
            round.record("group offsets are synced again".to_owned());
        }
        let is_new = |(id, why): &(&Str, &String)| self.skipped.get(*id) != Some(why);
        let new: Vec<_> = summary.skipped.iter().filter(is_new).collect();
        for (group, why) in new.iter().take(SKIPPED_LOGGED_MAX) {
            info!(mirror = %round.mirror, ?group, "the offsets of a group are not synced: {why}");
        }
        // Without names: who may read the history need not be allowed to describe the groups.
        if let Some((_, why)) = new.first() {
            let count = new.len();
            round.record(format!(
                "groups newly skipped: {count}, the first because {why}; see tarn mirror status \
                 --groups"
            ));
        }
        self.skipped = summary.skipped;
    }
}

impl Round<'_> {
    pub(crate) fn record(&self, text: String) {
        let event = Event::of_mirror(self.mirror, EventKind::Groups, text);
        self.sync.history.record(event);
    }
}

/// Asks the source for all its groups, and has the loop sync them.
async fn poll(
    round: &Round<'_>,
    groups: &MirrorGroups,
    limit: Duration,
    polls: &mpsc::Sender<Poll>,
) -> Summary {
    let selection = match round.selection().await {
        Ok(selection) => selection,
        Err(problem) => return Summary::failed(problem),
    };
    let topics = round.topics(&round.broker.image(), |it| {
        it.desired == DesiredState::Mirroring
    });
    let (began, (done, summary)) = (Instant::now(), oneshot::channel());
    let source = round.ask_source(&selection, topics.clone(), Vec::new(), began + limit);
    let source = source.await;
    if source.problems.is_empty() {
        let are_hidden = source.are_hidden || source.are_all_denied();
        groups.are_hidden.store(are_hidden, Ordering::Relaxed);
    }
    let _ = polls
        .send(Poll {
            began,
            topics,
            source,
            done,
        })
        .await;
    let moved = |_| Summary::failed("the mirror's coordinator is moving".into());
    summary.await.unwrap_or_else(moved)
}

/// Never ends.
pub(crate) async fn run(
    round: &Round<'_>,
    groups: &MirrorGroups,
    task: &Task,
    polls: mpsc::Sender<Poll>,
) {
    let broker = round.broker;
    let mut activations = round.sync.store.runtime().activations();
    let (mut told, mut changes) = (Told::default(), groups.changed.subscribe());
    loop {
        sleep(PAUSE_MIN).await;
        let interval = round.config().group_sync_interval(&broker.settings);
        let (began, mut pause) = (Instant::now(), interval);
        let is_coordinator = round.sync.store.is_name_coordinator(round.mirror);
        if is_coordinator {
            let limit = interval.clamp(SOURCE_LIMIT, SOURCE_LIMIT_MAX);
            changes.borrow_and_update();
            let mut summary = poll(round, groups, limit, &polls).await;
            summary.offsets_written += groups.written_between_rounds.swap(0, Ordering::Relaxed);
            let mut stats = groups.stats.lock().unwrap_or_default();
            stats.count(&summary, began.elapsed(), broker.now_ms());
            *groups.stats.lock() = Some(stats);
            debug!(mirror = %round.mirror, ?stats, ?summary.problems, "group offsets synced");
            task.report(summary.problems.first());
            // An incomplete round may have missed groups.
            if summary.problems.is_empty() {
                groups.types.lock().clear();
            }
            groups.types.lock().extend(&summary.types);
            told.tell(round, summary);
            groups.late_commits.update(round).await;
            if told.failures > 0 {
                pause = pause.min(PAUSE_MIN * 2_u32.saturating_pow(told.failures));
            }
        } else {
            *groups.stats.lock() = None;
            groups.written_between_rounds.store(0, Ordering::Relaxed);
            groups.types.lock().clear();
            groups.are_hidden.store(false, Ordering::Relaxed);
            groups.late_commits.clear();
            task.report(None::<&str>);
        }
        let due = async {
            tokio::select! {
                Ok(()) = changes.changed() => {}
                // After an incomplete round the next one follows soon enough.
                () = groups.write_failed.notified(), if told.failures == 0 => {}
                Ok(()) = activations.changed(), if !is_coordinator => {}
                () = sleep(pause.saturating_sub(began.elapsed() + PAUSE_MIN)) => {}
            }
        };
        task.idle(due).await;
    }
}
