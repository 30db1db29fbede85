//! The loop of a mirror's coordinator that follows the source's commits, advances the consistent
//! point, and writes the offsets whose output is copied.
//!
//! A step reads the source's internal topics, then its high watermarks, then its transaction log
//! again ([`source`]). It then reads the offsets here, scans the copied logs, stores the point, and
//! only then writes offsets ([`local`]). So the offsets in force are never ahead of a stored point.
//!
//! Guards M-13.

mod boundary;
mod local;
pub(super) mod point;
mod report;
mod source;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_metadata::{DesiredState, GroupType, Image, MIRROR_PARTITION_FORMAT};
use tarn_mirror_control::commands::consistent;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::output_rules::OutputRules;
use tarn_mirror_source::seam::groups::SourceGroups;
use tarn_types::TopicIdPartition;
use tarn_types::topics::MIRROR_CHECKPOINTS;
use tarn_wire::{Str, Uuid};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use self::boundary::Boundary;
use self::point::PointRequest;
use super::barrier::Barrier;
use super::bounds::Bounds;
use super::checkpoint;
use super::follower::{Follower, Internal};
use super::round::{Round, Selection, Summary, Topics};
use super::source_logs::SourceLogs;
use super::status::{NoPoint, SyncStatus};
use crate::tracker::point::Hold;
use crate::tracker::{MirroredTopic, Tracker};

/// The pause between steps while there is work. An offset is synced after one to four of them.
const STEP_PAUSE: Duration = Duration::from_millis(200);
/// The same while nothing happens, and while the source does not respond.
const IDLE_PAUSE: Duration = Duration::from_millis(600);
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// A large mirror pauses longer, so that the steps take a few percent of a core.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(100);
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(10);
const PAUSE_PER_CHECKPOINT_BYTE: Duration = Duration::from_nanos(500);
/// How long offsets wait for a checkpoint that cannot be read.
const RESTORE_LIMIT: Duration = Duration::from_secs(30);
/// How long the source is read after the last topic has failed over, to name torn transactions.
const AFTER_FAILOVER: Duration = Duration::from_secs(3);
/// How long offsets still wait for a topic that has failed over, so that the others can follow it.
const STOPPED_OUTPUT_WAIT: Duration = Duration::from_secs(600);
/// Point requests that can wait for their turn.
const REQUESTS_MAX: usize = 8;

/// The result of asking the source for all its groups.
pub(super) struct Poll {
    pub began: Instant,
    pub source: SourceGroups,
    pub done: oneshot::Sender<Summary>,
}

/// What the loop shares with the rest of the broker.
#[derive(Default)]
pub(super) struct Shared {
    /// `None` unless this broker is the coordinator.
    pub status: Option<SyncStatus>,
    pub requests: Option<mpsc::Sender<PointRequest>>,
    /// Since they were last taken.
    pub offsets_written: u64,
}

/// Why an internal topic is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Blocked {
    Denied,
    /// The source writes markers but does not list its transaction log.
    Hidden,
    /// For this reason.
    Until(Instant, &'static str),
}

/// What follows from one metadata image.
struct View {
    image: Arc<Image>,
    config: MirrorConfig,
    selection: Selection,
    boundary: Boundary,
    rules: Arc<OutputRules>,
    /// The topics that have not failed over, and those of them that are not paused.
    active: Topics,
    mirroring: Topics,
    partitions: usize,
}

/// The state of one term as the coordinator.
struct Cycle<'a> {
    round: &'a Round<'a>,
    shared: &'a parking_lot::Mutex<Shared>,
    /// The leader epoch and the metadata offset at the start of the term.
    term: consistent::Term,
    term_offset: i64,
    view: View,
    logs: SourceLogs,
    follower: Option<Follower>,
    blocked: [Option<Blocked>; 2],
    /// Since when the checkpoint of the previous coordinator is awaited.
    restoring: Option<Instant>,
    /// The last checkpoint that was read or stored, and whether the point has moved since.
    checkpoint: Bytes,
    is_unstored: bool,
    barrier: Barrier,
    /// The topics that offsets wait for, with the end of the wait for those that have failed over.
    outputs: HashMap<Str, (Uuid, Option<Instant>)>,
    /// The inputs that must stay readable from these offsets, because later ones are not synced.
    retained: BTreeMap<TopicIdPartition, i64>,
    /// When each offset was last read from `__consumer_offsets`, if that was after the last poll.
    followed_at: HashMap<(Str, TopicIdPartition), Instant>,
    types: BTreeMap<Str, GroupType>,
    bounds: Bounds,
    holds: Vec<Hold>,
    has_unsent_holds: bool,
    /// The last holds have ended, and the brokers have not been told.
    is_lifting_holds: bool,
    /// A complete poll has been processed, so `holds` has every hold that is needed.
    knows_all_holds: bool,
    /// Since when [`Tracker::awaits_failed_over_topic`].
    deadlocked_since: Option<Instant>,
    /// The last scan has stopped before the end of a log.
    has_unscanned: bool,
    /// The last step of the source found commits, a backlog, or no response.
    is_hot: bool,
    has_backlog: bool,
    is_source_down: bool,
    leaders_due: Instant,
    last_active: Instant,
    offsets_here: usize,
    /// The topics whose torn transactions have been recorded.
    reported: BTreeSet<String>,
    /// The outcome of a consistent failover is not known yet.
    is_undecided: bool,
}

/// Runs the loop whenever this broker is the coordinator. Never ends.
pub(super) async fn run(
    round: &Round<'_>,
    shared: &parking_lot::Mutex<Shared>,
    polls: &mut mpsc::Receiver<Poll>,
    mut changes: watch::Receiver<()>,
) {
    let mut activations = round.sync.store.runtime().activations();
    loop {
        activations.borrow_and_update();
        let problem = match Cycle::new(round, shared).await {
            Ok(mut cycle) => {
                cycle.run(polls, &mut changes).await;
                *shared.lock() = Shared::default();
                continue;
            }
            Err(problem) => problem,
        };
        tokio::select! {
            Some(poll) = polls.recv() => drop(poll.done.send(Summary::failed(problem))),
            Ok(()) = activations.changed() => {}
            Ok(()) = changes.changed() => {}
        }
    }
}

impl View {
    async fn new(round: &Round<'_>, rules: Option<&View>) -> Result<View, String> {
        let image = round.broker.image();
        let config = MirrorConfig::of(&image, round.mirror, &round.broker.settings);
        let rules = match rules.filter(|it| it.config.group_outputs() == config.group_outputs()) {
            Some(known) => known.rules.clone(),
            None => Arc::new(round.output_rules().await?),
        };
        let active = round.topics(&image, |it| it.desired != DesiredState::Stopped);
        let topics = active.values().filter_map(|id| image.topic_by_id(id));
        Ok(View {
            selection: round.selection().await?,
            boundary: Boundary::new(round, &image, &config).await,
            mirroring: round.topics(&image, |it| it.desired == DesiredState::Mirroring),
            partitions: topics.map(|it| it.partitions.len()).sum(),
            image,
            config,
            rules,
            active,
        })
    }
}

fn current_term(round: &Round<'_>) -> Option<consistent::Term> {
    let term = consistent::Term::of(&round.broker.image(), round.mirror, round.broker.id());
    term.filter(|_| round.sync.store.is_name_coordinator(round.mirror))
}

impl<'a> Cycle<'a> {
    async fn new(
        round: &'a Round<'a>,
        shared: &'a parking_lot::Mutex<Shared>,
    ) -> Result<Cycle<'a>, String> {
        let term = current_term(round).ok_or("the mirror's coordinator is moving")?;
        let (view, now) = (View::new(round, None).await?, Instant::now());
        let settings = &round.broker.settings;
        let mut cycle = Cycle {
            round,
            shared,
            term,
            term_offset: view.image.offset(),
            logs: SourceLogs::new(view.config.source_settings(round.mirror, settings)),
            follower: None,
            blocked: [None; 2],
            restoring: view.image.topic(MIRROR_CHECKPOINTS).map(|_| now),
            checkpoint: Bytes::new(),
            is_unstored: false,
            barrier: Barrier::default(),
            outputs: HashMap::new(),
            retained: BTreeMap::new(),
            followed_at: HashMap::new(),
            types: BTreeMap::new(),
            bounds: Bounds::new(),
            holds: Vec::new(),
            has_unsent_holds: false,
            is_lifting_holds: false,
            knows_all_holds: false,
            deadlocked_since: None,
            has_unscanned: false,
            is_hot: false,
            has_backlog: false,
            is_source_down: false,
            leaders_due: now,
            last_active: now.checked_sub(AFTER_FAILOVER).unwrap_or(now),
            offsets_here: 0,
            reported: BTreeSet::new(),
            is_undecided: false,
            view,
        };
        cycle.apply_view();
        Ok(cycle)
    }

    /// Returns when the term has ended or the config has become invalid.
    async fn run(&mut self, polls: &mut mpsc::Receiver<Poll>, changes: &mut watch::Receiver<()>) {
        let (sender, mut requests) = mpsc::channel(REQUESTS_MAX);
        self.shared.lock().requests = Some(sender);
        let mut due = Some(Instant::now());
        loop {
            let (mut poll, mut request) = (None, None);
            tokio::select! {
                biased;
                it = requests.recv() => request = it,
                it = polls.recv() => poll = it,
                Ok(()) = changes.changed() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
            if current_term(self.round) != Some(self.term) || self.update_view().await.is_err() {
                return;
            }
            self.restore().await;
            let mut poll = poll.map(|it| (self.offer_polled(it.began, it.source), it.done));
            let mut has_news = poll.is_some();
            if request.is_none() {
                // A failover must not wait for a source that hangs.
                tokio::select! {
                    news = self.read_source(has_news) => has_news |= news,
                    it = requests.recv() => request = it,
                }
            }
            if let Some(request) = request {
                self.serve(request).await;
            }
            if has_news || self.has_local_work() {
                let polled = poll.as_mut().map(|it| std::mem::take(&mut it.0));
                let summary = self.step_locally(polled).await;
                poll.into_iter()
                    .zip([summary])
                    .for_each(|it| _ = it.0.1.send(it.1));
            }
            self.publish();
            due = self.pause().map(|pause| Instant::now() + pause);
        }
    }

    /// `None`: there is nothing to do until the next poll or change.
    fn pause(&self) -> Option<Duration> {
        let is_working = self.is_hot || self.has_local_work();
        let follows = self.follower.is_some() && self.may_read_source();
        if self.has_backlog {
            return Some(Duration::ZERO);
        } else if !is_working {
            let pause = if self.is_source_down {
                FAILURE_PAUSE
            } else {
                IDLE_PAUSE
            };
            return follows.then_some(pause);
        }
        let window = self.tracker().map_or(0, Tracker::window_len);
        let entries = window + self.barrier.len() + self.offsets_here;
        let by_size = PAUSE_PER_PARTITION * self.view.partitions as u32
            + PAUSE_PER_ENTRY * entries as u32
            + PAUSE_PER_CHECKPOINT_BYTE * self.checkpoint.len() as u32;
        let least = if self.is_source_down {
            FAILURE_PAUSE
        } else {
            STEP_PAUSE
        };
        Some(by_size.max(least))
    }

    fn has_local_work(&self) -> bool {
        let is_due = |it: &Tracker| match self.view.active.is_empty() {
            true => it.stopped_topics().0 != self.reported.iter().map(|it| &**it).collect(),
            // A preview can keep transactions, but leaves their offsets to the next step.
            false => it.needs_scan() || it.has_changed_offsets(),
        };
        !self.barrier.is_empty()
            || self.has_unsent_holds
            || self.is_unstored
            || self.restoring.is_some()
            || self.tracker().is_some_and(is_due)
    }

    fn may_read_source(&self) -> bool {
        !self.view.active.is_empty() || self.last_active.elapsed() < AFTER_FAILOVER
    }

    /// `None` unless transactions are tracked.
    fn tracker(&self) -> Option<&Tracker> {
        let follower = self.follower.as_ref().filter(|it| it.tracks);
        follower.map(|it| &it.tracker)
    }

    fn tracker_mut(&mut self) -> Option<&mut Tracker> {
        let follower = self.follower.as_mut().filter(|it| it.tracks);
        follower.map(|it| &mut it.tracker)
    }

    /// Why transactions cannot be tracked.
    fn obstacle(&self) -> Option<NoPoint> {
        if !self.view.config.tracks_transactions() {
            Some(NoPoint::Disabled)
        } else if !self.view.image.allows_format(MIRROR_PARTITION_FORMAT) {
            Some(NoPoint::NotFinalized)
        } else {
            self.blocked.iter().flatten().next().map(|it| match it {
                Blocked::Denied => NoPoint::Unreadable,
                Blocked::Hidden => NoPoint::Unproven(
                    "the source has transaction markers but no __transaction_state".into(),
                ),
                Blocked::Until(_, why) => NoPoint::Unproven((*why).into()),
            })
        }
    }

    async fn update_view(&mut self) -> Result<(), String> {
        if !self.view.active.is_empty() {
            self.last_active = Instant::now();
        }
        let (image, known) = (self.round.broker.image(), &self.view.image);
        if image.offset() == known.offset() {
            return Ok(());
        }
        self.view = View::new(self.round, Some(&self.view)).await?;
        self.apply_view();
        Ok(())
    }

    /// Brings the source, the follower and the topics in line with the view.
    fn apply_view(&mut self) {
        let (view, broker) = (&self.view, self.round.broker);
        let settings = view
            .config
            .source_settings(self.round.mirror, &broker.settings);
        if settings != self.logs.settings {
            (self.logs, self.leaders_due) = (SourceLogs::new(settings), Instant::now());
        }
        // A broker may have restarted.
        self.has_unsent_holds |= !self.holds.is_empty();
        self.update_outputs();
        let view = &self.view;
        if self.restoring.is_some() {
            return;
        }
        let tracks = self.obstacle().is_none();
        let follows = view.config.follows_groups()
            && view.selection.selects_any()
            && self.blocked[Internal::Offsets as usize].is_none();
        let wanted = (tracks || follows).then_some(tracks);
        if wanted != self.follower.as_ref().map(|it| it.tracks) {
            self.follower = wanted.map(Follower::new);
            self.barrier.set_awaited(Vec::new());
            self.is_unstored = !self.checkpoint.is_empty();
        }
        let Some(follower) = self.follower.as_mut().filter(|it| it.tracks) else {
            return;
        };
        let members = view.image.members_of(self.round.mirror);
        let topics = members.filter_map(|(name, member)| {
            let topic = view.image.topic_by_id(&member.topic_id)?;
            consistent::point(&view.image, TopicIdPartition::new(topic.id, 0))
                .is_none()
                .then(|| MirroredTopic {
                    name,
                    id: topic.id.0,
                    partitions: topic.partition_count(),
                    is_stopped: member.desired == DesiredState::Stopped,
                })
        });
        follower.tracker.set_topics(&Vec::from_iter(topics));
        self.apply_boundary();
    }

    fn update_outputs(&mut self) {
        let (view, now) = (&self.view, Instant::now());
        // Without the new format, the end of a failover is not known after it.
        let waits = !view.active.is_empty() && view.image.allows_format(MIRROR_PARTITION_FORMAT);
        self.outputs.retain(|name, (id, until)| {
            let is_member = view
                .image
                .membership(name)
                .is_some_and(|it| it.topic_id == *id);
            waits
                && is_member
                && !view.active.contains_key(name)
                && now < *until.get_or_insert(now + STOPPED_OUTPUT_WAIT)
        });
        let active = view.active.iter();
        self.outputs
            .extend(active.map(|(name, id)| (name.clone(), (*id, None))));
        let outputs = self.outputs.iter().map(|(name, it)| (name.clone(), it.0));
        self.barrier.set_topics(&outputs.collect());
    }

    fn source_cluster_id(&self) -> Str {
        self.view.config.source_cluster_id().unwrap_or_default()
    }

    /// Continues from the checkpoint of the previous coordinator. With a dead source it is the only
    /// point there will be, so it is given up only if offsets are waiting.
    async fn restore(&mut self) {
        let Some(since) = self.restoring else { return };
        let (checkpoints, key) = (
            &self.round.sync.checkpoints,
            (self.round.mirror, self.term_offset),
        );
        match checkpoints.exchange(key, None).await {
            Ok(stored) => {
                self.follower = checkpoint::decode(&self.source_cluster_id(), &stored);
                self.checkpoint = stored;
            }
            Err(_) if since.elapsed() > RESTORE_LIMIT && !self.barrier.is_empty() => {}
            Err(_) => return,
        }
        if let Some((stopped, true)) = self.tracker().map(Tracker::stopped_topics) {
            self.reported = stopped.into_iter().map(String::from).collect();
        }
        self.restoring = None;
        self.apply_view();
        self.update_holds();
    }
}
