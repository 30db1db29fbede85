//! The loop of a mirror's coordinator that follows the source's commits, advances the consistent
//! point, and writes the offsets whose output is copied.
//!
//! A step first reads the source's internal topics, then its high watermarks, then its transaction
//! log again ([`source`]). Its local half ([`local`]) follows the order in [`stages`].

mod adoption;
mod applications;
mod boundary;
mod current;
pub(super) mod failover;
mod held;
mod holds;
mod local;
mod pace;
mod report;
mod source;
mod stages;
mod stored;
mod switchover;
mod truncation;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tarn_metadata::{DesiredState, GroupType, Image};
use tarn_mirror_control::commands::consistent;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::output_rules::OutputRules;
use tarn_types::TopicIdPartition;
use tarn_types::topics::MIRROR_CHECKPOINTS;
use tarn_wire::{Str, Uuid};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use self::adoption::Adopting;
use self::applications::Selected;
use self::boundary::Boundary;
pub use self::current::CurrentPoint;
pub(super) use self::current::CurrentRequest;
use self::failover::PointRequest;
use self::held::HeldOffset;
use self::holds::Holds;
use self::pace::{Load, Occasion, Pace};
use self::stored::StoredPoint;
use super::adopter::Adopter;
use super::checkpoint::{self, Checkpoints};
use super::follower::{Backlogs, Follower, Internal};
use super::source_logs::SourceLogs;
use super::status::{NoPoint, SyncStatus};
use super::tracker::{MirroredTopic, Tracker};
use crate::offsets::MirrorGroups;
use crate::offsets::barrier::Barrier;
use crate::offsets::bounds::Bounds;
use crate::offsets::round::{Round, Selection, Summary, Topics};
use crate::offsets::schedule::Poll;

/// How long the source is read after the last topic has failed over, to name torn transactions.
const AFTER_FAILOVER: Duration = Duration::from_secs(3);
/// How long offsets still wait for a topic that has failed over, so that the others can follow it.
const STOPPED_OUTPUT_WAIT: Duration = Duration::from_secs(600);
/// Point requests that can wait for their turn.
const REQUESTS_MAX: usize = 8;

/// What outlives a term.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub round: &'a Round<'a>,
    pub checkpoints: &'a Checkpoints,
    pub adopter: &'a Adopter,
    pub groups: &'a MirrorGroups,
    pub shared: &'a parking_lot::Mutex<Shared>,
}

/// What the loop shares with the rest of the broker.
#[derive(Default)]
pub(super) struct Shared {
    /// `None` unless this broker is the coordinator.
    pub status: Option<SyncStatus>,
    pub requests: Option<mpsc::Sender<PointRequest>>,
    /// Takes the requests of the archive.
    pub current: Option<mpsc::Sender<CurrentRequest>>,
    /// Transactions are being adopted, as of the image with this offset.
    pub adoption: Option<(bool, i64)>,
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
    applications: Selected,
    rules: Arc<OutputRules>,
    /// The topics that have not failed over, and those of them that are not paused.
    active: Topics,
    mirroring: Topics,
    partitions: usize,
    /// The compacted ones of the active topics. Only a restore point needs them.
    compacted: OnceLock<BTreeSet<Str>>,
}

/// The state of one term as the coordinator.
struct Cycle<'a> {
    round: &'a Round<'a>,
    checkpoints: &'a Checkpoints,
    adopter: &'a Adopter,
    groups: &'a MirrorGroups,
    shared: &'a parking_lot::Mutex<Shared>,
    /// The leader epoch and the metadata offset at the start of the term.
    term: consistent::Term,
    term_offset: i64,
    view: View,
    pace: Pace,
    last_active: Instant,

    logs: SourceLogs,
    leaders_due: Instant,
    /// The source's `transaction.max.timeout.ms`, and when it may be read again.
    timeout_max: Option<Duration>,
    timeout_max_due: Instant,
    follower: Option<Follower>,
    backlogs: Backlogs,
    blocked: [Option<Blocked>; 2],
    stored: StoredPoint,
    bounds: Bounds,
    /// Whether one of the `bounds` has an open transaction. Only a scan changes either.
    has_open_transaction: bool,
    holds: Holds,
    /// Since when [`Tracker::awaits_failed_over_topic`].
    deadlocked_since: Option<Instant>,
    /// The topics whose torn transactions have been recorded.
    reported: BTreeSet<String>,
    /// The outcome of a consistent failover is not known yet.
    is_undecided: bool,
    adopting: Adopting,
    /// See [`SyncStatus::flink_jobs`].
    flink_jobs: Arc<BTreeMap<Str, Str>>,

    offsets: PendingOffsets,
}

/// The source's offsets on their way to the groups of this cluster.
#[derive(Default)]
struct PendingOffsets {
    barrier: Barrier,
    /// The topics that offsets wait for, with the end of the wait for those that have failed over.
    outputs: HashMap<Str, (Uuid, Option<Instant>)>,
    /// When each offset was last read from `__consumer_offsets`, if that was after the last poll.
    followed_at: HashMap<(Str, TopicIdPartition), Instant>,
    types: BTreeMap<Str, GroupType>,
    /// How many offsets the groups of this cluster had at the last write.
    count_here: usize,
    /// The offsets that were waiting when their topic failed over.
    held_at_failover: Vec<HeldOffset>,
    /// The topics in which an earlier coordinator may have held offsets that this one has not read.
    unpolled: BTreeSet<Uuid>,
}

/// Runs the loop whenever this broker is the coordinator. Never ends.
pub(super) async fn run(context: Context<'_>, mut polls: mpsc::Receiver<Poll>) {
    let mut changes = context.groups.changed.subscribe();
    let mut activations = context.round.sync.store.runtime().activations();
    loop {
        activations.borrow_and_update();
        let problem = match Cycle::new(context).await {
            Ok(mut cycle) => {
                cycle.run(&mut polls, &mut changes).await;
                *context.shared.lock() = Shared::default();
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
            boundary: Boundary::new(round, &image, &config).await?,
            applications: Selected::new(&image, round.mirror, &config).await?,
            mirroring: round.topics(&image, |it| it.desired == DesiredState::Mirroring),
            partitions: topics.map(|it| it.partitions.len()).sum(),
            compacted: OnceLock::new(),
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
    async fn new(context: Context<'a>) -> Result<Cycle<'a>, String> {
        let round = context.round;
        let term = current_term(round).ok_or("the mirror's coordinator is moving")?;
        let view = View::new(round, None).await?;
        let now = Instant::now();
        let settings = view
            .config
            .source_settings(round.mirror, &round.broker.settings);
        let members = view.image.members_of(round.mirror);
        let offsets = PendingOffsets {
            unpolled: members.map(|(_, member)| member.topic_id).collect(),
            ..PendingOffsets::default()
        };
        let mut cycle = Cycle {
            round,
            checkpoints: context.checkpoints,
            adopter: context.adopter,
            groups: context.groups,
            shared: context.shared,
            term,
            term_offset: view.image.offset(),
            pace: Pace::default(),
            last_active: now.checked_sub(AFTER_FAILOVER).unwrap_or(now),
            logs: SourceLogs::new(settings, round.sync.data.leaders(round.mirror)),
            leaders_due: now,
            timeout_max: None,
            timeout_max_due: now,
            follower: None,
            backlogs: Backlogs::new(round.sync.data.clone(), round.mirror.clone()),
            blocked: [None; 2],
            stored: StoredPoint::new(view.image.topic(MIRROR_CHECKPOINTS).is_some(), now),
            bounds: Bounds::new(),
            has_open_transaction: false,
            holds: Holds::default(),
            deadlocked_since: None,
            reported: BTreeSet::new(),
            is_undecided: false,
            adopting: Adopting::default(),
            flink_jobs: Arc::default(),
            offsets,
            view,
        };
        cycle.apply_view();
        Ok(cycle)
    }

    /// Returns when the term has ended or the config has become invalid.
    async fn run(&mut self, polls: &mut mpsc::Receiver<Poll>, changes: &mut watch::Receiver<()>) {
        let (sender, mut requests) = mpsc::channel(REQUESTS_MAX);
        self.shared.lock().requests = Some(sender);
        let (sender, mut currents) = mpsc::channel(1);
        self.shared.lock().current = Some(sender);
        let mut due = Some(Instant::now());
        loop {
            let (mut poll, mut request, mut current) = (None, None, None);
            let mut occasion = Occasion::Event;
            tokio::select! {
                biased;
                it = requests.recv() => request = it,
                it = polls.recv() => poll = it,
                Some(Ok(aborted)) = self.adopting.running.join_next() => {
                    self.adopted(&aborted).await;
                }
                Ok(()) = changes.changed() => {}
                it = currents.recv() => current = it,
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    occasion = Occasion::Timer;
                }
            }
            if poll.is_some() {
                occasion = Occasion::Poll;
            }
            if current_term(self.round) != Some(self.term) || self.update_view().await.is_err() {
                return;
            }
            self.step(occasion, poll, request, &mut requests).await;
            if let Some(current) = current.filter(|_| !self.stored.is_restoring()) {
                let _ = current
                    .response
                    .send(self.current_point(&current.seen).await);
            }
            self.adopt();
            self.find_flink_jobs(false);
            self.publish();
            due = self.pace.due(due, self.load());
        }
    }

    async fn step(
        &mut self,
        occasion: Occasion,
        poll: Option<Poll>,
        mut request: Option<PointRequest>,
        requests: &mut mpsc::Receiver<PointRequest>,
    ) {
        self.pace.step_begins();
        self.restore().await;
        self.restore_handovers().await;
        // Before the source is read, which can take seconds if it hangs.
        self.adopt();
        self.publish_adoption();
        let poll = poll.map(|poll| Poll {
            source: self.offer_polled(poll.began, poll.source),
            ..poll
        });
        let mut has_news = false;
        if request.is_none() {
            // A failover must not wait for a source that hangs.
            tokio::select! {
                news = self.read_source(occasion) => {
                    has_news = news;
                    self.pace.unread_requests = 0;
                }
                received = requests.recv() => request = received,
            }
        }
        if let Some(request) = request {
            self.serve(request).await;
        }
        if let Some(poll) = poll {
            let summary = self.step_locally(Some(poll.source)).await;
            if summary.problems.is_empty() {
                self.note_polled(&poll.topics);
            }
            self.find_flink_jobs(true);
            let _ = poll.done.send(summary);
        } else if has_news || self.has_local_work() {
            let summary = self.step_locally(None).await;
            let counter = &self.groups.written_between_rounds;
            counter.fetch_add(summary.offsets_written, Ordering::Relaxed);
            if !summary.problems.is_empty() {
                self.groups.write_failed.notify_one();
            }
        }
    }

    fn load(&self) -> Load {
        if self.pace.is_source_busy || self.has_local_work() {
            let window = self.tracker().map_or(0, Tracker::window_len);
            Load::Working {
                partitions: self.view.partitions,
                entries: window + self.offsets.barrier.len() + self.offsets.count_here,
                tracked: match self.tracks_all() {
                    true => self.view.partitions,
                    false => self.pace.listed,
                },
            }
        } else if self.follower.is_some() && self.may_read_source() {
            Load::Watching
        } else {
            Load::Nothing
        }
    }

    fn has_local_work(&self) -> bool {
        let is_due = |it: &Tracker| match self.view.active.is_empty() {
            true => it.stopped_topics().0 != self.reported.iter().map(|it| &**it).collect(),
            // A preview can keep transactions, but leaves their offsets to the next step.
            false => it.needs_scan() || it.has_changed_offsets(),
        };
        !self.offsets.barrier.is_empty()
            || self.holds.are_due()
            || self.adopting.is_unread()
            || !self.stored.is_current()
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
        if !image.has_changed_since(known) {
            self.view.image = image;
            return Ok(());
        }
        let next = View::new(self.round, Some(&self.view)).await?;
        self.remember_held(&next);
        self.view = next;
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
            let leaders = self.round.sync.data.leaders(self.round.mirror);
            self.logs = SourceLogs::new(settings, leaders);
            self.backlogs.clear();
            self.leaders_due = Instant::now();
        }
        self.holds.metadata_changed();
        self.pace.metadata_changed();
        self.adopting.is_due = true;
        self.update_outputs();
        let view = &self.view;
        if self.stored.is_restoring() {
            return;
        }
        let tracks = self.obstacle().is_none();
        let follows = view.config.follows_groups()
            && view.selection.selects_any()
            && self.blocked[Internal::Offsets as usize].is_none();
        let wanted = (tracks || follows).then_some(tracks);
        if wanted != self.follower.as_ref().map(|it| it.tracks) {
            self.follower = wanted.map(Follower::new);
            self.backlogs.clear();
            self.offsets.barrier.set_awaited(Vec::new());
            self.stored.tracker_replaced();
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
        let waits = !view.active.is_empty();
        self.offsets.outputs.retain(|name, (id, until)| {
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
        self.offsets
            .outputs
            .extend(active.map(|(name, id)| (name.clone(), (*id, None))));
        let outputs = self
            .offsets
            .outputs
            .iter()
            .map(|(name, it)| (name.clone(), it.0));
        self.offsets.barrier.set_topics(&outputs.collect());
    }

    fn source_cluster_id(&self) -> Str {
        self.view.config.source_cluster_id().unwrap_or_default()
    }

    async fn read_checkpoint(&self) -> Result<(Bytes, Option<Follower>), MirrorError> {
        let key = (self.round.mirror, self.term_offset);
        let bytes = self.checkpoints.exchange(key, None).await?;
        let mut follower = checkpoint::decode(&self.source_cluster_id(), &bytes);
        if let Some(follower) = &mut follower {
            self.restore_commits(&mut follower.tracker).await?;
        }
        Ok((bytes, follower))
    }

    /// Continues from the checkpoint of the previous coordinator.
    async fn restore(&mut self) {
        if !self.stored.is_restoring() {
            return;
        }
        if let Ok((bytes, follower)) = self.read_checkpoint().await {
            self.follower = follower;
            self.stored.set(bytes);
        } else {
            let has_waiting_offsets = !self.offsets.barrier.is_empty();
            self.stored
                .restore_failed(has_waiting_offsets, Instant::now());
            if self.stored.is_restoring() {
                return;
            }
        }
        if let Some((stopped, true)) = self.tracker().map(Tracker::stopped_topics) {
            self.reported = stopped.into_iter().map(String::from).collect();
        }
        self.apply_view();
        self.update_holds();
    }
}
