//! Pull-based replication: what a leader answers to a Fetch, what a fetching node does with the
//! answer, and how the high watermark moves. What is done with snapshots is in `snapshots.rs`.

use std::collections::BTreeMap;

use tarn_types::{NodeId, TimeMs};

use crate::role::{Fetching, Progress};
use crate::{Action, BatchSpan, Core, DirectoryId, FetchOutcome, LogEnd, Message, Role};

/// Observers a leader remembers; the one silent for longest is forgotten first.
const OBSERVERS_MAX: usize = 1_000;

impl Core {
    pub(crate) fn tick_leader(&mut self, now_ms: i64) {
        let epoch = self.election.epoch;
        let Role::Leader(leadership) = &mut self.role else {
            return;
        };
        if leadership.followers.is_empty() {
            return;
        }
        if now_ms >= leadership.quorum_deadline_ms {
            self.resign(now_ms);
            return;
        }
        if now_ms >= leadership.begin_deadline_ms {
            leadership.begin_deadline_ms = now_ms + self.settings.fetch_timeout_ms / 2;
            let silent_since_ms = now_ms - self.settings.fetch_timeout_ms / 2;
            let silent: Vec<NodeId> = leadership
                .followers
                .iter()
                .filter(|(_, p)| p.last_fetch_ms.is_none_or(|ms| ms < silent_since_ms))
                .map(|(id, _)| *id)
                .collect();
            for id in silent {
                self.send(id, Message::BeginEpoch { epoch });
            }
        }
    }

    pub(crate) fn on_fetch(&mut self, from: NodeId, message: Message, now_ms: i64) {
        let Message::Fetch {
            epoch,
            mut log_end,
            directory,
            request,
        } = message
        else {
            return;
        };
        let outcome = if epoch == self.election.epoch && self.is_leader() {
            if log_end.offset == 0 {
                // Kafka's empty logs have epoch 0 or −1.
                log_end.epoch = 0;
            }
            self.answer_fetch(from, directory, log_end, TimeMs(now_ms))
        } else {
            FetchOutcome::NotLeader
        };
        let reply = Message::FetchReply {
            request,
            epoch: self.election.epoch,
            leader: self.known_leader(),
            high_watermark: self.high_watermark,
            outcome,
        };
        self.send(from, reply);
    }

    fn answer_fetch(
        &mut self,
        from: NodeId,
        directory: Option<DirectoryId>,
        log_end: LogEnd,
        now: TimeMs,
    ) -> FetchOutcome {
        let counts = self.counts(from, directory);
        if counts {
            self.heard_from(from, now);
        }
        if self.history.has_prefix(log_end) {
            let progress = Progress {
                directory,
                end_offset: log_end.offset,
                last_fetch_ms: Some(now.0),
                last_caught_up_ms: None,
            };
            self.note_progress(from, counts, progress);
            self.advance_high_watermark(now.0);
            return FetchOutcome::Records(self.history.spans_from(log_end.offset));
        }
        // What the asker has may share nothing with this log but what was deleted from it.
        let start_offset = self.history.start_offset();
        let is_deleted =
            log_end.offset <= start_offset || !self.history.reaches_down_to(log_end.epoch);
        if is_deleted && let Some(snapshot) = self.snapshot {
            return FetchOutcome::Snapshot(snapshot);
        }
        FetchOutcome::Diverging(self.history.end_of_epoch(log_end.epoch))
    }

    /// A voter showed that it follows: leadership lasts while a majority does.
    pub(crate) fn heard_from(&mut self, from: NodeId, now: TimeMs) {
        // A leader that was removed counts for nothing.
        let majority_others = self.majority() - usize::from(self.is_voter());
        let window_ms = self.settings.fetch_timeout_ms * 3 / 2;
        let Role::Leader(leadership) = &mut self.role else {
            return;
        };
        let Some(progress) = leadership.followers.get_mut(&from) else {
            return;
        };
        progress.last_fetch_ms = Some(now.0);
        let followers = leadership.followers.values();
        let mut last_fetches: Vec<i64> = followers.filter_map(|p| p.last_fetch_ms).collect();
        last_fetches.sort_unstable_by(|a, b| b.cmp(a));
        if let Some(heard_ms) = majority_others
            .checked_sub(1)
            .and_then(|index| last_fetches.get(index))
        {
            let lasts_until_ms = heard_ms + window_ms;
            leadership.quorum_deadline_ms = leadership.quorum_deadline_ms.max(lasts_until_ms);
        }
    }

    fn note_progress(&mut self, from: NodeId, counts: bool, now: Progress) {
        let caught_up = now.end_offset >= self.history.end().offset;
        let Role::Leader(leadership) = &mut self.role else {
            return;
        };
        let known = match leadership.followers.get_mut(&from).filter(|_| counts) {
            Some(follower) => follower,
            None => {
                forget_oldest(&mut leadership.observers, from);
                leadership
                    .observers
                    .entry(from)
                    .or_insert(Progress::UNKNOWN)
            }
        };
        let is_same = known.directory == now.directory;
        let caught_up_ms = known.last_caught_up_ms.filter(|_| is_same);
        *known = Progress {
            last_caught_up_ms: now.last_fetch_ms.filter(|_| caught_up).or(caught_up_ms),
            ..now
        };
    }

    /// A leader commits what a majority of voters has on disk, but never an older epoch's tail
    /// alone (Raft's figure 8).
    pub(crate) fn advance_high_watermark(&mut self, now_ms: i64) {
        let Role::Leader(leadership) = &self.role else {
            return;
        };
        let mut ends: Vec<i64> = leadership
            .followers
            .values()
            .map(|p| p.end_offset)
            .collect();
        if self.is_voter() {
            ends.push(self.durable_end);
        }
        ends.sort_unstable_by(|a, b| b.cmp(a));
        let epoch_start_offset = leadership.epoch_start_offset;
        if let Some(committed) = ends
            .get(self.majority() - 1)
            .copied()
            .filter(|end| *end > epoch_start_offset)
        {
            self.raise_high_watermark(committed);
        }
        self.resign_if_removed(now_ms);
    }

    pub(crate) fn appended(&mut self, end_offset: i64) {
        if self.is_leader() {
            self.history.extend(self.election.epoch, end_offset);
        } else if end_offset > self.history.end().offset {
            // Leadership was lost before the append: the records have no epoch to belong to.
            let end_offset = self.history.end().offset;
            self.actions.push(Action::TruncateTo(end_offset));
        }
    }

    pub(crate) fn durable(&mut self, end_offset: i64, now: TimeMs) {
        self.durable_end = self
            .durable_end
            .max(end_offset.min(self.history.end().offset));
        match &self.role {
            Role::Leader(_) => self.advance_high_watermark(now.0),
            Role::Follower {
                fetching: Fetching::Nothing,
                ..
            } => self.fetch(now.0),
            _ => {}
        }
    }

    pub(crate) fn tick_follower(&mut self, now_ms: i64) {
        let Role::Follower {
            fetch_deadline_ms,
            fetching,
            ..
        } = &self.role
        else {
            return;
        };
        if now_ms < *fetch_deadline_ms {
            let resend_ms = self.settings.fetch_timeout_ms / 2;
            if let Fetching::Records { since_ms, .. } = fetching
                && now_ms >= since_ms + resend_ms
            {
                self.fetch(now_ms);
            }
        } else if self.may_stand() {
            self.become_prospective(now_ms);
        } else {
            self.ask_some_voter(now_ms);
        }
    }

    /// Asks the leader for what comes after the durable end: what a leader counts towards the high
    /// watermark must survive a crash here.
    pub(crate) fn fetch(&mut self, now_ms: i64) {
        let Role::Follower { leader, .. } = self.role else {
            return;
        };
        if self.durable_end < self.history.end().offset {
            return;
        }
        let (request, message) = self.new_fetch();
        if let Role::Follower { fetching, .. } = &mut self.role {
            *fetching = Fetching::Records {
                request,
                since_ms: now_ms,
            };
        }
        self.send(leader, message);
    }

    pub(crate) fn on_fetch_reply(&mut self, from: NodeId, message: Message, now_ms: i64) {
        let Message::FetchReply {
            request: answered,
            epoch,
            leader: named,
            high_watermark,
            outcome,
        } = message
        else {
            return;
        };
        if epoch != self.election.epoch {
            return;
        }
        if let Some(named) = named {
            self.learn_leader(epoch, named, now_ms);
        }
        let timeout_ms = self.settings.fetch_timeout_ms;
        let Role::Follower {
            leader,
            fetch_deadline_ms,
            heard,
            fetching,
        } = &mut self.role
        else {
            return;
        };
        // An answer to any other Fetch may not fit the log as it is now.
        let awaited = matches!(fetching, Fetching::Records { request, .. } if *request == answered);
        if *leader != from || !awaited || outcome == FetchOutcome::NotLeader {
            return;
        }
        *heard = true;
        *fetch_deadline_ms = now_ms + timeout_ms;
        self.quick_ballots = 0;
        match outcome {
            FetchOutcome::NotLeader => {}
            FetchOutcome::Snapshot(end) => self.fetch_snapshot(from, end),
            FetchOutcome::Diverging(theirs) => self.cut_divergence(theirs, now_ms),
            FetchOutcome::Records(spans) => self.take_records(spans, high_watermark, now_ms),
        }
    }

    fn cut_divergence(&mut self, theirs: LogEnd, now_ms: i64) {
        let cut = self.history.common_end(theirs);
        if let Some(committed) = self.high_watermark
            && cut.is_none_or(|cut| cut < committed)
        {
            self.actions.push(Action::Halt(format!(
                "epoch {} ends at offset {} in the quorum leader's log, but this node has \
                 committed records up to {committed}: refusing to truncate them",
                theirs.epoch, theirs.offset
            )));
            return;
        }
        // A leader that names what is here already is asked again later, not at once.
        let Some(cut) = cut.filter(|cut| *cut < self.history.end().offset) else {
            return;
        };
        self.history.truncate(cut);
        self.voters.truncate(cut);
        self.durable_end = self.durable_end.min(cut);
        self.actions.push(Action::TruncateTo(cut));
        self.fetch(now_ms);
    }

    fn take_records(
        &mut self,
        spans: Vec<BatchSpan>,
        leader_high_watermark: Option<i64>,
        now_ms: i64,
    ) {
        if !self.continue_log(&spans) {
            // Not what a leader of this epoch can hold: the Fetch is sent again later.
            return;
        }
        let nothing_new = spans.is_empty();
        for span in &spans {
            self.history.extend(span.epoch, span.end_offset);
        }
        if !nothing_new {
            if let Role::Follower { fetching, .. } = &mut self.role {
                *fetching = Fetching::Nothing;
            }
            self.actions.push(Action::AppendFetched(spans));
        }
        if let Some(committed) = leader_high_watermark {
            self.raise_high_watermark(committed.min(self.history.end().offset));
        }
        if nothing_new {
            self.fetch(now_ms);
        }
    }

    /// True if offsets and epochs go up from the end of the log to at most the present epoch.
    fn continue_log(&self, spans: &[BatchSpan]) -> bool {
        let mut end = self.history.end();
        spans.iter().all(|span| {
            let fits = span.end_offset > end.offset
                && span.epoch >= end.epoch
                && span.epoch <= self.election.epoch;
            end = LogEnd {
                epoch: span.epoch,
                offset: span.end_offset,
            };
            fits
        })
    }
}

/// Makes room for one more observer.
fn forget_oldest(observers: &mut BTreeMap<NodeId, Progress>, comes: NodeId) {
    if observers.len() < OBSERVERS_MAX || observers.contains_key(&comes) {
        return;
    }
    let oldest = observers.iter().min_by_key(|(_, p)| p.last_fetch_ms);
    if let Some(id) = oldest.map(|(id, _)| *id) {
        observers.remove(&id);
    }
}
