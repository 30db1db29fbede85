//! The task that keeps source ends fresh and stored, and puts the tables of failovers into the
//! history. Each round finds anew what is due, so a step that fails needs no retry of its own.
//!
//! Not here: the ends that Fetches bring; a round only reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::DesiredState;
use tarn_mirror_consistency::topics::encode;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::findings::MISSING_STATE;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::Task;
use tarn_mirror_source::seam::{Reachability, SourceError};
use tarn_replica::Revision;
use tarn_types::{Counter, TimeMs};
use tarn_wire::Str;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::known::{
    FAILED_BACK, Known, REPORTED, SETTLED, UNREPORTED, is_worth_storing, merge, observed,
    until_idle_write,
};
use super::store::{self, PARTITIONS_PER_REQUEST_MAX};
use super::table::{self, Rows};
use super::{
    Led, Losses, Tracked, led, load, missing, source_epoch, split_brain, take_progress, usage,
};
use crate::failback::has_returned;

/// Shortest pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause grows with the partitions led here, so a broker stores at most 2,000 ends a second.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(500);
/// While nothing changes, a round only refreshes the age of the ends, and the pause grows further.
const IDLE_PAUSE_PER_PARTITION: Duration = Duration::from_millis(4);
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often a source is asked for ends that no Fetch tells.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// An end is requested when it is older than this many pauses between rounds.
const STALE_PAUSES: u32 = 4;
/// How long the source, and then the coordinators of groups, may take.
const ANSWER_WAIT: Duration = Duration::from_secs(4);
/// How long a poll of the source's brokers may take. It waits for those that are silent.
const POLL_WAIT: Duration = Duration::from_secs(10);
/// How long after a failover an unreachable source is still asked for its ends.
const RETURN_WAIT_MS: i64 = 7 * 24 * 3_600_000;
/// How long a broker tries to write what it knew of a partition that it does not lead any more.
const LEFT_KEPT_MS: i64 = 60_000;
/// Time between two sweeps for records of topics that are gone.
const SWEEP_EVERY: Duration = Duration::from_secs(60);
/// How long a table waits for the end of its failover, which goes first and syncs the groups.
const STOPPING_WAIT_MS: i64 = 10_000;
/// Most rows of one event.
const ROWS_PER_EVENT_MAX: usize = 500;
/// How long a broker that shuts down goes on writing.
const LAST_WRITES_WAIT: Duration = Duration::from_millis(500);

/// What must change for an idle broker to have news: its metadata, or the counters and the
/// reachability of a mirror. Reading it does not visit any partition.
#[derive(PartialEq)]
struct Activity(Revision, Vec<([u64; 3], bool)>);

impl Activity {
    fn of(losses: &Losses) -> Activity {
        let revision = losses.broker.replicas.revision();
        let image = losses.broker.image();
        let mirrors = image.mirrors().map(|(mirror, _)| {
            let counters = losses.data.counters(mirror).unwrap_or_default();
            let reachability = losses.refresher.source(mirror).map(|it| it.reachability());
            let is_reachable = reachability == Some(Reachability::Reachable);
            let counts = [&counters.bytes, &counters.errors, &counters.changes];
            (counts.map(Counter::get), is_reachable)
        });
        Activity(revision, mirrors.collect())
    }

    /// Resolves when it has changed, or after `limit`.
    async fn changed(&self, losses: &Losses, limit: Duration) {
        let began = Instant::now();
        while began.elapsed() < limit && *self == Activity::of(losses) {
            sleep(PAUSE_MIN).await;
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(losses: Arc<Losses>, task: Task) {
    let (mut asked, mut swept) = (Instant::now(), Instant::now());
    // One task for each mirror, so that a silent source holds up no other.
    let mut asking: BTreeMap<Str, JoinSet<()>> = BTreeMap::new();
    sleep(PAUSE_MIN).await;
    loop {
        let activity = Activity::of(&losses);
        let led = led(&losses, &losses.broker.image(), |_| true);
        let pause = PAUSE_MIN.max(PAUSE_PER_PARTITION * led.len() as u32);
        let loaded = load(&losses, &led).await;
        let is_caught_up = take_all_progress(&losses, &led);
        let written = write_news(&losses).await;
        let mut result = loaded.and(written);
        forget_others(&losses, &led);
        asking.retain(|_, task| task.try_join_next().is_none());
        if asked.elapsed() >= ASK_EVERY {
            asked = Instant::now();
            for of_mirror in led.chunk_by(|a, b| a.partition.mirror == b.partition.mirror) {
                let mirror = &of_mirror[0].partition.mirror;
                let due = due(&losses, mirror, of_mirror, pause * STALE_PAUSES);
                if !due.is_empty() && !asking.contains_key(mirror) {
                    let task = asking.entry(mirror.clone()).or_default();
                    task.spawn(renew(losses.clone(), due));
                }
            }
        }
        if swept.elapsed() >= SWEEP_EVERY {
            swept = Instant::now();
            result = result.and(store::sweep(&losses).await);
        }
        task.report(result.as_ref().err());
        // Only the ends of fetched partitions arrive without a request.
        let is_settled = result.is_ok()
            && asking.is_empty()
            && led
                .iter()
                .all(|it| it.member.desired == DesiredState::Mirroring);
        let mut idle_max = IDLE_PAUSE_MAX.min(IDLE_PAUSE_PER_PARTITION * led.len() as u32);
        if is_settled && is_caught_up && idle_max > pause {
            // A partition cannot fall behind without activity, so only the next write is left.
            idle_max = idle_max.max(until_next_write(&losses));
        }
        task.idle(sleep(pause)).await;
        if is_settled {
            task.idle(activity.changed(&losses, idle_max.saturating_sub(pause)))
                .await;
        }
    }
}

impl Losses {
    /// Writes the pending events and source ends. Call it after the tasks have ended.
    pub async fn shutdown(&self) {
        let led = led(self, &self.broker.image(), |_| true);
        take_all_progress(self, &led);
        let writes = async { tokio::join!(self.history.flush(), write_news(self)) };
        let _ = tokio::time::timeout(LAST_WRITES_WAIT, writes).await;
        self.runtime.shutdown().await;
    }
}

fn select(losses: &Losses, is_due: impl Fn(&Tracked) -> bool) -> Vec<(MirrorPartition, Known)> {
    let partitions = losses.partitions.lock();
    let due = partitions.iter().filter(|(_, tracked)| is_due(tracked));
    due.map(|(partition, tracked)| (partition.clone(), tracked.known.clone()))
        .collect()
}

impl Tracked {
    fn is_unreported(&self) -> bool {
        // A table without the source's end waits until the stored one has been read.
        let is_ready =
            self.stored.is_some() || self.known.source_end >= 0 || self.left_ms.is_some();
        self.known.change_offset >= 0 && self.known.reported == UNREPORTED && is_ready
    }

    fn is_unstored(&self, now_ms: i64) -> bool {
        is_worth_storing(
            &self.known,
            self.stored.as_ref().unwrap_or(&Known::default()),
            now_ms,
        )
    }
}

/// Returns whether every partition that has not failed over is caught up.
fn take_all_progress(losses: &Losses, led: &[Led]) -> bool {
    let mut is_caught_up = true;
    for it in led.iter().filter(|it| !it.member.stopped) {
        is_caught_up &= take_progress(losses, &it.partition);
    }
    is_caught_up
}

/// How long it takes until the first idle partition is stored again.
fn until_next_write(losses: &Losses) -> Duration {
    let (now_ms, partitions) = (losses.broker.now_ms(), losses.partitions.lock());
    let stored = partitions.values().map(|it| it.stored.as_ref());
    let waits = stored.map(|it| it.map_or(Duration::ZERO, |it| until_idle_write(it, now_ms)));
    waits.min().unwrap_or_default()
}

async fn write_news(losses: &Losses) -> Result<(), MirrorError> {
    let (image, now_ms) = (losses.broker.image(), losses.broker.now_ms());
    let mut failovers = select(losses, Tracked::is_unreported);
    failovers.retain(|(partition, known)| {
        let member = image.membership(&partition.topic);
        member.is_none_or(|it| it.stopped || it.desired != DesiredState::Stopped)
            || now_ms.saturating_sub(known.failed_over_at_ms) >= STOPPING_WAIT_MS
    });
    let mut reported = Ok(());
    for of_mirror in failovers.chunk_by(|a, b| a.0.mirror == b.0.mirror) {
        reported = reported.and(report(losses, of_mirror, REPORTED).await);
    }
    let changed = select(losses, |tracked| tracked.is_unstored(now_ms));
    for chunk in changed.chunks(PARTITIONS_PER_REQUEST_MAX) {
        store::write(losses, chunk).await?;
        let mut partitions = losses.partitions.lock();
        for (partition, known) in chunk {
            // One that was never read stays unread: the topic may know more.
            if let Some(stored) = partitions
                .get_mut(partition)
                .and_then(|it| it.stored.as_mut())
            {
                stored.clone_from(known);
            }
        }
    }
    reported
}

fn forget_others(losses: &Losses, led: &[Led]) {
    let now_ms = losses.broker.now_ms();
    // Both are in order.
    let mut led = led.iter().map(|it| &it.partition).peekable();
    losses.partitions.lock().retain(|partition, tracked| {
        while led.next_if(|it| *it < partition).is_some() {}
        if led.peek() == Some(&partition) {
            if tracked.left_ms.take().is_some() {
                tracked.stored = None;
            }
            return true;
        }
        now_ms - *tracked.left_ms.get_or_insert(now_ms) < LEFT_KEPT_MS
            && (tracked.is_unreported() || tracked.is_unstored(now_ms))
    });
}

/// Writes the table of failovers of one mirror. They count as `reported` when it is durable, so a
/// crash can repeat a table and cannot lose one.
async fn report(
    losses: &Losses,
    failovers: &[(MirrorPartition, Known)],
    reported: i8,
) -> Result<(), MirrorError> {
    let Some((first, _)) = failovers.first() else {
        return Ok(());
    };
    let mut notes = missing::notes(losses, &first.mirror).await;
    let (image, mut rows) = (losses.broker.image(), Vec::new());
    for (partition, known) in failovers {
        let row = table::failover_row(known, MirrorState::Stopped);
        rows.extend(missing::with_rows(&image, partition, known, row));
    }
    table::add_groups(losses, &mut rows, ANSWER_WAIT).await;
    let mut failovers = failovers.iter();
    for rows in rows.chunks(ROWS_PER_EVENT_MAX) {
        let (kind, lead) = match reported {
            SETTLED => (
                EventKind::Loss,
                "the source responded after the failover: it has",
            ),
            _ => (
                EventKind::Failover,
                "at the failover the source had at least",
            ),
        };
        let event = Event::of_mirror(&rows[0].0.mirror, kind, format!("{lead} {}", summary(rows)));
        let mut table = table::table(rows, Vec::new(), losses.broker.now_ms());
        table.notes = std::mem::take(&mut notes);
        losses
            .history
            .write_now(event.with_table(encode(&table)?))
            .await?;
        let written = rows.iter().filter(|it| it.1.state != MISSING_STATE).count();
        for (partition, known) in failovers.by_ref().take(written) {
            losses.learn(
                partition,
                &Known {
                    reported,
                    ..known.clone()
                },
            );
        }
    }
    Ok(())
}

fn summary(rows: &Rows) -> String {
    let (mut lost, mut unknown) = (0_i64, 0);
    for (_, row) in rows {
        match row.source_end.min(row.local_end) {
            ..0 => unknown += 1,
            common => lost = lost.saturating_add(row.source_end - common),
        }
    }
    let all = rows.len();
    let text =
        format!("{lost} offsets that were not mirrored (partitions: {all}, unknown: {unknown})");
    let truncated = rows.iter().map(|(_, row)| row.truncated_offsets);
    match truncated.fold(0, i64::saturating_add) {
        0 => text,
        offsets => format!("{text}; {offsets} offsets were truncated and not copied again"),
    }
}

/// The partitions of a mirror whose ends have to be asked for.
fn due(losses: &Losses, mirror: &str, led: &[Led], stale: Duration) -> Vec<Led> {
    let now_ms = losses.broker.now_ms();
    // While anything is mirrored, the refresh finds out when the source is back.
    let reachability = losses
        .refresher
        .source(mirror)
        .map(|source| source.reachability());
    let is_reachable = reachability == Some(Reachability::Reachable);
    let is_due = |it: &&Led| {
        let known = losses.known(&it.partition);
        match it.member.desired {
            DesiredState::Stopped => {
                it.has_failed_over(&known)
                    && (known.reported == REPORTED
                        || (known.reported == SETTLED && known.source_end >= 0))
                    && (is_reachable
                        || now_ms.saturating_sub(known.failed_over_at_ms) < RETURN_WAIT_MS
                        || usage::is_requested(losses, &it.partition, now_ms))
            }
            _ => {
                is_reachable
                    && now_ms.saturating_sub(known.source_end_at_ms) >= stale.as_millis() as i64
            }
        }
    };
    led.iter().filter(is_due).cloned().collect()
}

/// Polls the source's brokers about these partitions of one mirror. Returns whether at least half
/// of them agree. Otherwise an end may be a deposed leader's, and cannot make a loss exact.
pub(super) async fn confirm_leaders(losses: &Losses, led: &[Led], wait: Duration) -> bool {
    let mirror = led.first().map(|first| &first.partition.mirror);
    let source = mirror.and_then(|mirror| losses.refresher.source(mirror));
    let Some(source) = source.filter(|_| !wait.is_zero()) else {
        return false;
    };
    let mut topics = Vec::from_iter(led.iter().map(|one| one.partition.topic.clone()));
    topics.dedup();
    let polled = tokio::time::timeout(wait, source.topics(topics)).await;
    matches!(polled, Ok(Ok(_))) && !source.is_minority()
}

async fn renew(losses: Arc<Losses>, due: Vec<Led>) {
    let mut failed_over = due.clone();
    failed_over.retain(|led| led.member.desired == DesiredState::Stopped);
    let settled = renew_ends(&losses, due).await;
    usage::observe(&losses, &failed_over, &settled).await;
}

/// Returns the failed-over partitions that have a final report, and whose end the source has sent.
async fn renew_ends(losses: &Losses, mut due: Vec<Led>) -> BTreeSet<MirrorPartition> {
    let awaits_final_report = |led: &Led| {
        led.member.desired == DesiredState::Stopped
            && losses.known(&led.partition).reported < SETTLED
    };
    if due.iter().any(awaits_final_report) && !confirm_leaders(losses, &due, POLL_WAIT).await {
        due.retain(|led| !awaits_final_report(led));
    }
    // The refresh tells the operator why a source does not answer.
    let Ok(mut fresh) = ask_source(losses, &due, ANSWER_WAIT).await else {
        return BTreeSet::new();
    };
    let (mut answered, mut later) = (Vec::new(), Vec::new());
    for Led { partition, member } in due {
        let Some(mut news) = fresh.remove(&partition) else {
            continue;
        };
        let mut known = losses.known(&partition);
        if member.desired == DesiredState::Stopped && known.reported >= SETTLED {
            later.push((partition, news));
            continue;
        }
        if member.desired == DesiredState::Stopped {
            merge(&mut known, &news, losses.broker.now_ms());
            answered.push((partition, known));
            continue;
        }
        if news.source_end == known.copied_offset {
            (news.copied_offset, news.copied_at_ms) = (news.source_end, news.source_end_at_ms);
        }
        losses.learn(&partition, &news);
    }
    if let Err(error) = report(losses, &answered, SETTLED).await {
        debug!(%error, "cannot record the loss of a failover; retrying in the next round");
    }
    split_brain::observe(losses, &later).await;
    let responded = answered.into_iter().chain(later);
    let mut settled = BTreeSet::from_iter(responded.map(|(partition, _)| partition));
    settled.retain(|partition| losses.known(partition).reported >= SETTLED);
    settled
}

/// Asks the source of one mirror where these partitions end. Asks nothing when `wait` is zero.
pub(super) async fn ask_source(
    losses: &Losses,
    led: &[Led],
    wait: Duration,
) -> Result<BTreeMap<MirrorPartition, Known>, SourceError> {
    let source = led
        .first()
        .and_then(|it| losses.refresher.source(&it.partition.mirror));
    let Some(source) = source.filter(|_| !wait.is_zero()) else {
        return Ok(BTreeMap::new());
    };
    let topic = |it: &Led| {
        (
            it.partition.topic.clone(),
            Some(it.member.source_topic_id).filter(|id| !id.is_zero()),
        )
    };
    let mut topics: Vec<_> = led.iter().map(topic).collect();
    topics.dedup();
    // The answer holds all that was acknowledged before the question, not before the answer.
    let asked_ms = losses.broker.now_ms();
    let until = Instant::now() + wait;
    let ends = source.log_ends(topics, wait).await?;
    let is_removed = |it: &Led| it.member.desired == DesiredState::Stopped;
    let mut mirrored_back: Option<BTreeSet<Str>> = None;
    if !ends.is_empty() && led.iter().any(is_removed) {
        let mirrors = source.mirrors_from(losses.broker.settings.cluster_id.clone());
        if let Ok(Ok(mirrors)) = tokio::time::timeout_at(until, mirrors).await {
            mirrored_back = Some(
                mirrors
                    .into_iter()
                    .flat_map(|it| it.active_topics)
                    .collect(),
            );
        }
    }
    let (image, mut found) = (losses.broker.image(), BTreeMap::new());
    for it @ Led { partition, .. } in led {
        let is_copy = if has_returned(&image, &partition.mirror, &partition.topic) {
            Some(true)
        } else {
            let topics = mirrored_back.as_ref();
            topics.map(|topics| topics.contains(&partition.topic))
        };
        if !is_removed(it) || is_copy == Some(false) {
            let end = ends.get(&(partition.topic.clone(), partition.partition));
            let news = end.map(|end| Known {
                missing_partitions: missing::partitions(&image, partition, &ends, asked_ms),
                source_leader_epoch: source_epoch(losses, partition).0,
                ..observed(*end, TimeMs(asked_ms))
            });
            found.extend(news.map(|news| (partition.clone(), news)));
            continue;
        }
        // After a failback the source's log is a copy of ours, and never tells the loss again.
        let mut known = losses.known(partition);
        if is_copy == Some(true) && known.reported >= REPORTED {
            known.reported = FAILED_BACK;
            losses.learn(partition, &known);
        }
    }
    Ok(found)
}
