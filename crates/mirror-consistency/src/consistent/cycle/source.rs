//! The first half of a step: what is read from the source, in the order that makes it evidence.
//!
//! The internal topics are read first. The log ends and high watermarks are listed next, so the
//! markers of all completed transactions and the output of all offsets read so far are below them.
//! `__transaction_state` is then read again, so every marker below those watermarks has a known
//! transaction.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;
use std::time::Duration;

use tarn_client::Bound;
use tarn_metadata::Image;
use tarn_mirror_source::seam::groups::{GroupOffset, SourceGroup, SourceGroups};
use tarn_types::TopicIdPartition;
use tarn_types::topics::{CONSUMER_OFFSETS, TRANSACTION_STATE, is_internal};
use tarn_wire::{Str, Uuid};
use tokio::time::{Instant, timeout};

use super::pace::Occasion;
use super::{Blocked, Cycle};
use crate::consistent::follower::{Broken, Internal, PlainCommit};
use crate::consistent::source_logs::{Ends, Listed, ListingFor, SourceEnds, SourceLogs};
use crate::consistent::tracker::{Committed, Tracker};

/// How often missing internal topics and moved leaders are looked up while nothing else happens.
const LEADERS_INTERVAL: Duration = Duration::from_secs(2);
/// Otherwise only an error or a poll causes a lookup.
const LEADERS_VALID: Duration = Duration::from_secs(600);
/// How often the source's limit of transaction timeouts is read while it is needed, and how long
/// the source has for it.
const TIMEOUT_MAX_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT_MAX_WAIT: Duration = Duration::from_secs(4);
/// How long a topic that cannot be processed is left alone.
const SUSPENSION: Duration = Duration::from_secs(3_600);

/// The topics that the source is asked about. Each scope includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Internal,
    /// Those that transactions use, and those that the source lacked.
    Transactional,
    /// Any of them can have the output of a plain commit.
    All,
}

pub(super) fn group_offset(it: &Committed) -> GroupOffset {
    GroupOffset {
        offset: it.offset,
        leader_epoch: it.leader_epoch,
        metadata: it.metadata.as_str().into(),
    }
}

impl Cycle<'_> {
    /// Returns whether anything has changed. Dropping the future loses nothing.
    pub(super) async fn read_source(&mut self, occasion: Occasion) -> bool {
        if occasion == Occasion::Timer && self.spares_source() {
            return false;
        }
        let is_poll = occasion == Occasion::Poll;
        let was_busy = std::mem::take(&mut self.pace.is_source_busy);
        self.pace.has_backlog = false;
        if !self.may_read_source() || self.stored.is_restoring() {
            self.backlogs.clear();
            return false;
        }
        // A busy source is listed first, which brings its commits and its watermarks closer.
        let is_waiting =
            !self.offsets.barrier.is_empty() || self.tracker().is_some_and(Tracker::needs_scan);
        let has_offsets = self.pace.had_offsets || !self.offsets.barrier.is_empty();
        let listed = match was_busy || is_poll && is_waiting {
            true => self.scope(occasion, has_offsets),
            false => Scope::Internal,
        };
        let in_use = (listed == Scope::Transactional).then(|| self.names(listed));
        let is_due = self.follower.is_some() && Instant::now() >= self.leaders_due;
        if (listed > Scope::Internal || is_due || is_poll) && !self.list_topics(listed).await {
            return false;
        }
        if is_poll {
            self.logs.allow_listing(ListingFor::Groups);
            self.unblock().await;
        }
        let has_news = self.follow(false).await;
        self.pace.is_source_busy = has_news;
        self.prepare_snapshot().await;
        self.pace.had_offsets = !self.offsets.barrier.is_empty();
        let scope = self.scope(occasion, self.pace.had_offsets);
        // An election can remove the unreplicated records that something waits for.
        let is_awaited =
            is_poll && is_waiting || scope == Scope::All && self.offsets.barrier.needs_source();
        let is_idle_poll = is_poll
            && !self.tracker().is_some_and(Tracker::needs_scan)
            && self.offsets.barrier.has_only_repeats();
        if is_awaited && is_idle_poll {
            self.pace.listing_was_skipped();
        }
        let needs_ends = is_awaited && !is_idle_poll
            || self
                .tracker()
                .is_some_and(|it| it.is_started() && (has_news || it.needs_source()));
        // A topic that has just come into use may have been recreated since it was last listed.
        let is_listed = listed == Scope::All
            || listed == scope && in_use.is_some_and(|names| names == self.names(scope));
        if needs_ends && (is_listed || self.list_topics(scope).await) {
            if scope == Scope::All && occasion == Occasion::Timer {
                self.pace.lists_all(self.view.partitions, Instant::now());
            }
            self.observe(scope).await;
        }
        self.read_timeout_max().await;
        has_news || needs_ends
    }

    pub(super) async fn source_responds(&mut self) -> bool {
        self.list_topics(Scope::Internal).await
    }

    /// Without transactions, new commits could only wait for the next listing of all partitions.
    fn spares_source(&self) -> bool {
        let is_urgent = |it: &Tracker| {
            !it.is_started() || it.has_markers() || it.needs_source() || it.needs_scan()
        };
        !self.pace.may_list_all(Instant::now())
            && !self.pace.has_backlog
            && !self.tracker().is_some_and(is_urgent)
    }

    /// Whether the point depends on news about every partition.
    pub(super) fn tracks_all(&self) -> bool {
        self.tracker()
            .is_some_and(|it| it.topics_in_use().is_none())
    }

    fn scope(&self, occasion: Occasion, has_offsets: bool) -> Scope {
        let needs_all = occasion != Occasion::Timer
            || has_offsets && self.pace.may_list_all(Instant::now())
            || self.tracks_all();
        match needs_all {
            true => Scope::All,
            false => Scope::Transactional,
        }
    }

    /// Reads the age beyond which an orphaned transaction counts as hanging.
    async fn read_timeout_max(&mut self) {
        let is_due = Instant::now() >= self.timeout_max_due;
        if !is_due || !self.tracker().is_some_and(Tracker::has_orphans) {
            return;
        }
        let Some(source) = self.round.sync.refresher.source(self.round.mirror) else {
            return;
        };
        if let Ok(Ok(configs)) = timeout(TIMEOUT_MAX_WAIT, source.broker_configs()).await {
            let value = configs.get("transaction.max.timeout.ms");
            self.timeout_max = value
                .and_then(|ms| ms.parse().ok())
                .map(Duration::from_millis);
        }
        self.timeout_max_due = Instant::now() + TIMEOUT_MAX_INTERVAL;
    }

    /// Reads what must be known before the log ends that cover it.
    async fn prepare_snapshot(&mut self) {
        self.select_applications();
        if self.tracker().is_some_and(Tracker::needs_second_read) {
            self.follow(true).await;
            self.select_applications();
        }
        if !self.tracker().is_some_and(Tracker::is_started) {
            return;
        }
        let topics = self.view.applications.offsets_topics.iter();
        let topics = topics.filter(|it| self.view.active.contains_key(*it));
        let topics = Vec::from_iter(topics.cloned());
        // These offsets must not be ahead of their output, so the lower end is the safe one.
        let ends = self.logs.bounds(&topics, Bound::HighWatermark).await;
        let new = (self.tracker()).map(|it| it.new_offsets(|topic, index| ends.of(topic, index)));
        let Some(new) = new.filter(|it| !it.is_empty()) else {
            return;
        };
        // A connector can have created the topic of its output.
        let undiscovered = self.undiscovered_topics(ListingFor::Connectors).await;
        if undiscovered.is_some_and(|topics| topics.is_empty())
            && let Some(tracker) = self.tracker_mut()
        {
            tracker.observe_offsets(new);
        }
    }

    fn names(&self, scope: Scope) -> Vec<Str> {
        let internal = self.follower.iter().flat_map(|it| it.topics());
        let mut names = Vec::from_iter(internal.map(|it| it.name()));
        if scope == Scope::Internal {
            return names;
        }
        let tracker = self.tracker().filter(|_| scope == Scope::Transactional);
        let in_use = tracker.and_then(Tracker::topics_in_use);
        for name in self.offsets.outputs.keys() {
            let is_in_use = in_use.as_ref().is_none_or(|it| it.contains(name.as_str()));
            // An absence counts as a deletion only if it is confirmed.
            if is_in_use || self.logs.partition_count(name) == 0 {
                names.push(name.clone());
            }
        }
        let awaited = self.tracker().into_iter().flat_map(Tracker::awaited_topics);
        names.extend(awaited.map(Str::from));
        names
    }

    async fn list_topics(&mut self, scope: Scope) -> bool {
        let names = self.names(scope);
        if self.is_absent(TRANSACTION_STATE) && self.tracker().is_some_and(Tracker::has_markers) {
            self.logs.expire_listing();
        }
        self.pace.is_source_down = !self.logs.refresh(&names).await;
        if self.pace.is_source_down {
            self.backlogs.clear();
        } else if scope > Scope::Internal {
            self.report_deleted();
        }
        let is_absent = |it: &Internal| self.is_absent(&it.name());
        let mut internal = self.follower.iter().flat_map(|it| it.topics());
        self.leaders_due = match self.pace.is_source_down {
            true => Instant::now(),
            false if internal.any(is_absent) => Instant::now() + LEADERS_INTERVAL,
            false => Instant::now() + LEADERS_VALID,
        };
        let needed = BTreeSet::from_iter(self.names(Scope::All));
        self.logs
            .retain(|it| needed.contains(it) || is_internal(it));
        if is_absent_with_markers(self) {
            self.block(Internal::State, Blocked::Hidden);
        }
        !self.pace.is_source_down
    }

    /// Tells the tracker which of the topics that were just listed are deleted.
    fn report_deleted(&mut self) {
        let (logs, image) = (&self.logs, &self.view.image);
        // A broker that is starting has no topics at all.
        if let Some(follower) = &mut self.follower
            && [TRANSACTION_STATE, CONSUMER_OFFSETS]
                .iter()
                .any(|it| logs.partition_count(it) > 0)
        {
            let tracker = &mut follower.tracker;
            tracker.set_deleted(|topic| is_deleted(logs, image, topic));
        }
    }

    fn block(&mut self, topic: Internal, why: Blocked) {
        self.blocked[topic as usize] = Some(why);
        self.apply_view();
    }

    /// Reads an internal topic again once the source allows it.
    async fn unblock(&mut self) {
        for topic in Internal::BOTH {
            let is_over = match self.blocked[topic as usize] {
                None => false,
                Some(Blocked::Until(until, _)) => Instant::now() >= until,
                Some(why) => {
                    self.logs.is_readable(&topic.name()).await
                        || why == Blocked::Denied && self.is_absent(&topic.name())
                }
            };
            if is_over {
                (self.blocked[topic as usize], self.leaders_due) = (None, Instant::now());
                self.apply_view();
            }
        }
    }

    fn is_absent(&self, topic: &str) -> bool {
        matches!(self.logs.listed(topic), Some(Listed::Absent(_)))
    }

    /// Reads the internal topics, or only the transaction log. Returns whether there was news.
    async fn follow(&mut self, only_state: bool) -> bool {
        let Some(follower) = &mut self.follower else {
            return false;
        };
        let topics = &follower.topics()[usize::from(only_state)..];
        let now_ms = self.round.broker.now_ms();
        let was_live = follower.is_live();
        let read = follower.read(&mut self.logs, &mut self.backlogs, topics, now_ms);
        let progress = match read.await {
            Ok(progress) => progress,
            Err(broken) => {
                self.give_up_following(&broken);
                return false;
            }
        };
        if follower.tracks && follower.is_live() && !was_live {
            let mirror = self.round.mirror;
            tracing::info!(%mirror, "read the source's history of transactions");
        }
        if !only_state && follower.is_at_end(Internal::Offsets) {
            follower.tracker.offsets_caught_up();
            if follower.is_at_end(Internal::State) {
                follower.tracker.commits_caught_up();
            }
        }
        if progress.is_incomplete {
            self.leaders_due = Instant::now();
        }
        self.pace.has_backlog |= progress.has_more;
        let has_plain = progress.plain.into_iter().map(|it| self.offer_plain(it));
        let has_plain = has_plain.fold(false, |any, it| any | it);
        match self.tracker() {
            Some(tracker) => has_plain || progress.has_news && tracker.is_started(),
            None => self.offer_kept() || has_plain,
        }
    }

    fn give_up_following(&mut self, broken: &Broken) {
        match broken {
            Broken::Denied(topic) => self.block(*topic, Blocked::Denied),
            Broken::Unreadable(topic, _) => {
                self.round
                    .record(format!("transaction tracking restarts: {broken}"));
                self.suspend(
                    *topic,
                    "the source's internal topics have an unknown format",
                );
            }
            Broken::Gap(_) => self.follow_again(broken),
        }
    }

    /// Reads the internal topics from their beginnings.
    pub(super) fn follow_again(&mut self, why: impl Display) {
        self.round
            .record(format!("transaction tracking restarts: {why}"));
        self.follower = None;
        self.apply_view();
    }

    pub(super) fn suspend(&mut self, topic: Internal, why: &'static str) {
        self.block(topic, Blocked::Until(Instant::now() + SUSPENSION, why));
    }

    /// Reads the log ends and high watermarks, and then the rest of the transaction log.
    async fn observe(&mut self, scope: Scope) {
        let unstarted = self.tracker().filter(|it| it.is_started());
        let unstarted = unstarted.map(Tracker::unstarted_topics).into_iter();
        let unstarted = Vec::from_iter(unstarted.flatten().map(Str::from));
        if !unstarted.is_empty() {
            let starts = self.logs.bounds(&unstarted, Bound::LastStable).await;
            let tracker = self.tracker_mut().into_iter();
            tracker.for_each(|it| it.start_at(|topic, partition| starts.of(topic, partition)));
        }
        let is_tracking = self.tracker().is_some_and(Tracker::is_started);
        let mut names = self.names(scope);
        if scope < Scope::All {
            self.pace.listed = names.iter().map(|it| self.logs.partition_count(it)).sum();
        }
        names.retain(|it| {
            !is_deleted(&self.logs, &self.view.image, it)
                && (is_tracking || self.offsets.outputs.contains_key(it))
        });
        let ends = match scope {
            Scope::All => self.logs.ends(&names).await,
            // Only plain commits and snapshots need log ends.
            Scope::Internal | Scope::Transactional => SourceEnds {
                high_watermarks: self.logs.bounds(&names, Bound::HighWatermark).await,
                log_ends: Ends::default(),
                leader_epochs: HashMap::new(),
            },
        };
        if scope == Scope::All && self.await_new_outputs().await {
            let (barrier, image) = (&mut self.offsets.barrier, &self.view.image);
            barrier.observe(|topic| match is_deleted(&self.logs, image, topic) {
                true => Some(&[]),
                false => ends.log_ends.of_topic(topic),
            });
            let epochs = &ends.leader_epochs;
            barrier.observe_epochs(|topic, index| epochs.get(&(topic.clone(), index)).copied());
        }
        let Some(follower) = self.follower.as_mut().filter(|_| is_tracking) else {
            return;
        };
        let tracker = &mut follower.tracker;
        tracker.list_snapshot(|topic, partition| ends.log_ends.of(topic, partition));
        tracker.observe(|topic, partition| ends.high_watermarks.of(topic, partition));
        let is_complete = if follower.has(Internal::State) {
            let has_settled_leaders = follower.has_settled_leaders(&ends.high_watermarks);
            self.pace.is_source_busy |= self.follow(true).await;
            let follower = self.follower.as_ref();
            has_settled_leaders && follower.is_some_and(|it| it.is_at_end(Internal::State))
        } else if follower.tracker.needs_state() {
            self.logs.expire_listing();
            self.logs.refresh(&[Internal::State.name()]).await && self.is_absent(TRANSACTION_STATE)
        } else {
            false
        };
        if let Some(tracker) = self.tracker_mut().filter(|_| is_complete) {
            tracker.state_caught_up();
        }
    }

    /// The key of an offset that is synced now.
    fn synced_key(&self, group: &str, topic: &str, partition: i32) -> Option<TopicIdPartition> {
        let id = self.view.mirroring.get(topic)?;
        let is_synced = self.view.selection.rejects(group).is_none() && partition >= 0;
        is_synced.then(|| TopicIdPartition::new(*id, partition))
    }

    fn offer_plain(&mut self, it: PlainCommit) -> bool {
        let key = self.synced_key(&it.group, &it.topic, it.partition);
        let Some(key) = key.filter(|_| self.view.config.follows_groups()) else {
            return false;
        };
        if self.offsets.barrier.is_settled(&it.group, key, &it.offset) {
            return false;
        }
        let offset = GroupOffset {
            metadata: it.offset.metadata.detach(),
            ..it.offset
        };
        let group = it.group.detach();
        self.offsets.barrier.offer(&group, key, offset);
        self.offsets
            .followed_at
            .insert((group, key), Instant::now());
        true
    }

    /// Offers the offsets of the transactions that have been kept since the last call.
    pub(super) fn offer_kept(&mut self) -> bool {
        let changed = self
            .follower
            .as_mut()
            .map(|it| it.tracker.take_changed_offsets());
        let (Some(follower), mut any) = (&self.follower, false) else {
            return false;
        };
        let is_wanted = follower.is_live() && self.view.config.follows_groups();
        for (group, input) in changed.into_iter().flatten().filter(|_| is_wanted) {
            let key = self.synced_key(&group, follower.tracker.topic_of(input), input.partition);
            let Some((key, kept)) = key.zip(follower.tracker.kept_offset(&group, input)) else {
                continue;
            };
            let (group, offset) = (Str::from(group), group_offset(&kept.committed));
            match kept.is_proven {
                true => self.offsets.barrier.offer_proven((&group, key), offset),
                false => self.offsets.barrier.offer(&group, key, offset),
            }
            self.offsets
                .followed_at
                .insert((group, key), Instant::now());
            any = true;
        }
        any
    }

    /// Offers the offsets of a poll that `began` then, and returns the rest of it.
    pub(super) fn offer_polled(
        &mut self,
        began: Instant,
        mut source: SourceGroups,
    ) -> SourceGroups {
        self.offsets.followed_at.retain(|_, at| *at >= began);
        self.update_outputs();
        // A full window does not advance, so its offsets would freeze unrelated groups.
        let follower = self.follower.as_ref();
        let follower = follower.filter(|it| it.tracks && it.tracker.frontier_ms().is_none());
        for (group, state) in &mut source.groups {
            let SourceGroup::Offsets(offsets) = state else {
                continue;
            };
            for (key, offset) in std::mem::take(offsets) {
                let topic = self.view.image.topic_by_id(&key.topic_id);
                let kept = follower.zip(topic).and_then(|(follower, topic)| {
                    let input = follower.tracker.find(&topic.name, key.partition)?;
                    follower.tracker.kept_offset(group, input)
                });
                match kept
                    .filter(|it| it.is_proven && !it.committed.is_replaced)
                    .filter(|it| it.committed.offset <= offset.offset)
                {
                    Some(kept) => {
                        let proven = group_offset(&kept.committed);
                        self.offsets.barrier.offer_proven((group, key), proven);
                    }
                    None if self.offsets.followed_at.contains_key(&(group.clone(), key)) => {}
                    None => self.offsets.barrier.offer(group, key, offset),
                }
            }
        }
        // An incomplete poll may have missed groups.
        if source.problems.is_empty() {
            self.offsets.types.clear();
        }
        self.offsets.types.extend(source.types.clone());
        source
    }
}

fn is_deleted(logs: &SourceLogs, image: &Image, topic: &str) -> bool {
    let member = image.membership(topic);
    logs.is_deleted(topic, member.map_or(Uuid::ZERO, |it| it.source_topic_id))
}

/// Whether markers were copied before the source last said that it has no transaction log.
fn is_absent_with_markers(cycle: &Cycle<'_>) -> bool {
    let follower = cycle.follower.as_ref().filter(|it| it.tracks);
    !cycle.pace.is_source_down
        && cycle.is_absent(TRANSACTION_STATE)
        && follower.is_some_and(|it| !it.has(Internal::State) && it.tracker.has_markers())
}
