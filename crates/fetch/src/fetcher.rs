//! One task that fetches some partitions from one broker over one connection.
//!
//! Every round: build a Fetch for the partitions, send it, hand the records on while they arrive,
//! then send the next one before the progress of the last is recorded. A round never holds more
//! than one piece of records, and its work grows with the partitions that changed: all are scanned
//! every few seconds only ([`SCAN_EVERY`]), and a scan keeps the requests of idle ones.

mod bounds;
mod handover;
mod limits;
mod request;
mod response;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tarn_client::{ClientError, Connection};
use tarn_wire::VersionRange;
use tarn_wire::fetch_stream::{FetchEvent, FetchLimits};
use tarn_wire::messages::{ApiVersionsRequest, FetchRequest};
use tokio::time::Instant;

use crate::assignment::{Assignment, SharedAssignment};
use crate::held_back::HeldBack;
use crate::size_limits::SizeLimits;
use crate::sizing::Sizing;
use crate::{FetchPolicy, FetchSession, FetcherKey, PartitionRequests};
use limits::OwnLimits;
use response::ResponseState;

/// Versions of Fetch that the engine speaks.
const FETCH_VERSIONS: VersionRange = VersionRange::new(4..=18);
/// Last version that names topics by name.
pub(crate) const FETCH_BY_NAME_MAX: i16 = 12;
/// First version with fetch sessions.
const FETCH_SESSIONS_FROM: i16 = 7;
/// First version in which the leader compares the leader epoch that we know with its own.
const FETCH_FENCED_FROM: i16 = 9;
/// Partitions that join do not wait for the end of a long poll: the fetcher connects again for
/// them, at most once in this time.
const INTERRUPT_EVERY: Duration = Duration::from_millis(250);
/// The same where a Fetch acknowledges something: so much …
const INTERRUPT_EVERY_MIN: Duration = Duration::from_millis(20);
/// … and so much for each partition, which is named again then.
const INTERRUPT_PER_PARTITION: Duration = Duration::from_micros(100);
/// Shortest sleep when no partition can be fetched, so that a past deadline causes no busy loop.
const IDLE_WAIT_MIN: Duration = Duration::from_millis(1);
/// All partitions are scanned after one second for each [`SCAN_PARTITIONS`] of them, but not sooner
/// than this; between two scans only those are visited that a response spoke of.
const SCAN_EVERY: Duration = Duration::from_secs(1);
/// Longest time between two scans.
const SCAN_EVERY_MAX: Duration = Duration::from_secs(5);
/// See [`SCAN_EVERY`].
const SCAN_PARTITIONS: usize = 500;
/// Longest time that the request of an idle partition is kept without a nudge.
const RENEW_ALL_EVERY: Duration = Duration::from_secs(60);

/// How a fetcher ended.
#[derive(Debug)]
pub struct FetcherEnd<E> {
    /// `None` = it had no partitions any more.
    pub error: Option<E>,
    /// At least one response was good.
    pub answered: bool,
}

type Result<T, P> = std::result::Result<T, <P as FetchPolicy>::Error>;

/// How often all of so many partitions are scanned.
pub fn scan_every(partitions: usize) -> Duration {
    let parts = u32::try_from(partitions / SCAN_PARTITIONS).unwrap_or(u32::MAX);
    SCAN_EVERY
        .saturating_mul(parts)
        .clamp(SCAN_EVERY, SCAN_EVERY_MAX)
}

/// What the broker was told, and what it shall be told.
#[derive(Default)]
struct Told {
    session: FetchSession,
    requests: PartitionRequests,
    /// Partitions whose request may be another one now.
    touched: Vec<usize>,
    /// Topics are named by their ids.
    by_id: bool,
    /// Sessions refused in a row.
    losses: u32,
}

/// Which partitions have records for us, as far as we know.
#[derive(Default)]
struct Lagging {
    by_index: Vec<bool>,
    count: usize,
}

impl Lagging {
    /// Of so many partitions all, until they are known.
    fn all(count: usize) -> Lagging {
        Lagging {
            by_index: vec![true; count],
            count,
        }
    }

    fn set(&mut self, index: usize, lags: bool) {
        self.count = self.count + usize::from(lags) - usize::from(self.by_index[index]);
        self.by_index[index] = lags;
    }
}

/// The partitions whose requests the policy wants renewed before the next scan.
#[derive(Default)]
struct Renewals {
    indices: BTreeSet<usize>,
    /// The earliest time that one of them asked for.
    at: Option<Instant>,
}

impl Renewals {
    fn add(&mut self, index: usize, at: Instant) {
        self.indices.insert(index);
        self.at = Some(self.at.map_or(at, |known| known.min(at)));
    }

    /// Moves all of them to `touched` once the first is due.
    fn take_due(&mut self, now: Instant, touched: &mut Vec<usize>) {
        if self.at.take_if(|at| *at <= now).is_some() {
            touched.extend(std::mem::take(&mut self.indices));
            touched.sort_unstable();
            touched.dedup();
        }
    }
}

/// When all partitions are scanned.
struct Scan {
    at: Instant,
    /// [`FetchPolicy::local_changes`] at the last one.
    changes_seen: Option<u64>,
    /// The nudges seen at the last one.
    nudges_seen: u64,
    /// The number of the latest response at the last one.
    response_seen: u64,
    /// From then on a scan includes the idle partitions.
    renew_all_at: Instant,
    /// When the last Fetch went out whose response was complete, if one was since the last scan.
    complete_sent: Option<Instant>,
}

/// The last Fetch.
struct Sent {
    at: Instant,
    /// Most bytes of its response.
    bytes_max: i32,
    /// Its version carries the leader epoch that fences it.
    fences: bool,
}

/// A fetcher.
pub(crate) struct Fetcher<P: FetchPolicy> {
    policy: Arc<P>,
    key: FetcherKey,
    shared: Arc<SharedAssignment<P::Partition>>,
    assignment: Arc<Assignment<P::Partition>>,
    told: Told,
    lagging: Lagging,
    scan: Scan,
    renewals: Renewals,
    sizing: Sizing,
    size_limits: SizeLimits,
    /// The partitions that the policy reads itself.
    handed_over: BTreeSet<usize>,
    sent: Sent,
    response: ResponseState,
    /// Partitions whose log end was out of range at the leader.
    out_of_range: Vec<usize>,
    held_back: HeldBack,
    own: OwnLimits,
    /// Good responses that are not recorded yet.
    progress: Vec<(Arc<P::Partition>, P::Progress)>,
    /// At least one response was good.
    answered: bool,
}

impl<P: FetchPolicy> Fetcher<P> {
    pub(crate) fn new(
        policy: Arc<P>,
        shared: Arc<SharedAssignment<P::Partition>>,
        key: FetcherKey,
    ) -> Fetcher<P> {
        let now = Instant::now();
        let mut fetcher = Fetcher {
            sizing: Sizing::new(policy.options().response_bytes_max),
            size_limits: SizeLimits::default(),
            policy,
            key,
            shared,
            assignment: Arc::default(),
            told: Told::default(),
            lagging: Lagging::default(),
            scan: Scan {
                at: now,
                changes_seen: None,
                nudges_seen: 0,
                response_seen: 0,
                renew_all_at: now,
                complete_sent: None,
            },
            renewals: Renewals::default(),
            handed_over: BTreeSet::new(),
            sent: Sent {
                at: now,
                bytes_max: 0,
                fences: false,
            },
            response: ResponseState::new(now),
            out_of_range: Vec::new(),
            held_back: HeldBack::default(),
            own: OwnLimits::default(),
            progress: Vec::new(),
            answered: false,
        };
        fetcher.take_assignment();
        fetcher
    }

    /// Fetches until there is nothing to fetch or the connection breaks.
    pub(crate) async fn run(mut self) -> FetcherEnd<P::Error> {
        let error = self.serve().await.err();
        // What a response brought before it broke off.
        self.record_progress();
        if let Some(error) = &error {
            self.policy.failed(error);
        }
        FetcherEnd {
            error,
            answered: self.answered,
        }
    }

    async fn serve(&mut self) -> Result<(), P> {
        let mut connection = self.policy.connect(self.key).await?;
        let mut connected_at = Instant::now();
        let negotiated = negotiate(&connection)?;
        loop {
            if !self.take_assignment() {
                return Ok(());
            }
            if !self.pass_throttles().await {
                continue;
            } else if !self.ask(&mut connection, negotiated).await? {
                self.record_progress();
                self.idle_wait().await;
                self.keep_alive(&mut connection).await?;
                continue;
            }
            // While the broker works on the next response.
            self.record_progress();
            let Some(first) = self
                .first_event(&mut connection, connected_at + self.interrupt_every())
                .await?
            else {
                connection = self.connect_again().await?;
                connected_at = Instant::now();
                continue;
            };
            self.read(&mut connection, first).await?;
            self.pause(&mut connection).await?;
            if self.held_back.outlasts_pause() {
                // A timeout would end the fetcher, and the next one would request too much again.
                connection = self.connect_again().await?;
                connected_at = Instant::now();
            }
        }
    }

    /// Sends the next Fetch; false when there is nothing to ask for.
    async fn ask(&mut self, connection: &mut Connection, negotiated: i16) -> Result<bool, P> {
        self.scan(connection).await?;
        self.renewals
            .take_due(Instant::now(), &mut self.told.touched);
        self.ask_bounds(connection).await?;
        let (by_id, version) = self.version(negotiated);
        if by_id != self.told.by_id {
            self.told.session.reset();
            self.told.by_id = by_id;
        }
        self.policy
            .settle(&self.assignment.partitions, &self.told.touched)
            .await;
        self.renew_requests(version);
        // Each round takes partitions out of the queue that turned out not to be ready.
        while self.told.requests.is_empty() && self.own.catch_up.has_waiting() && !self.own.yields()
        {
            self.renew_requests(version);
        }
        if self.told.requests.is_empty() {
            return Ok(false);
        }
        self.send(connection, version).await?;
        Ok(true)
    }

    /// After a response that brought nothing, or all that the broker had.
    async fn pause(&mut self, connection: &mut Connection) -> Result<(), P> {
        if let Some(pause) = self.held_back.take_pause() {
            self.record_progress();
            if let Some(reason) = self.held_back.reason() {
                self.policy.held_back(&self.assignment.partitions, reason);
            }
            let until = Instant::now() + pause;
            // The broker responds at the end of the throttle time, so the probe delays nothing.
            if self.held_back.needs_probe() && is_throttled(connection).await? {
                self.held_back.probe_throttled();
                tokio::time::sleep(self.held_back.rest()).await;
            }
            tokio::time::sleep_until(until).await;
        }
        let options = self.policy.options();
        let is_behind = self.own.catch_up.is_behind();
        if is_behind {
            self.policy.busy();
        }
        if options.acknowledges || self.own.has_more_to_fetch() {
            return Ok(());
        }
        let mut pause = self.held_back.rest().saturating_sub(self.sent.at.elapsed());
        if !is_behind {
            let partitions = self.assignment.partitions.len();
            pause = pause.max(self.sizing.pause(&options, partitions));
        }
        if !pause.is_zero() {
            self.record_progress();
            let _ = tokio::time::timeout(pause, self.shared.changed()).await;
        }
        Ok(())
    }

    /// How often partitions that join may break a long poll off.
    fn interrupt_every(&self) -> Duration {
        if !self.policy.options().acknowledges {
            return INTERRUPT_EVERY;
        }
        let partitions = u32::try_from(self.assignment.partitions.len()).unwrap_or(u32::MAX);
        INTERRUPT_EVERY_MIN + INTERRUPT_PER_PARTITION.saturating_mul(partitions)
    }

    /// The begin of the response that is due; `None` when partitions came that must not wait for
    /// the end of a long poll.
    async fn first_event(
        &self,
        connection: &mut Connection,
        not_before: Instant,
    ) -> Result<Option<FetchEvent>, P> {
        tokio::select! {
            biased;
            event = connection.next_fetch_event(self.limits()) => Ok(Some(event?)),
            () = self.new_partitions(not_before) => Ok(None),
        }
    }

    async fn new_partitions(&self, not_before: Instant) {
        loop {
            self.shared.changed().await;
            if self.shared.assignment().adds_to(&self.assignment) {
                tokio::time::sleep_until(not_before).await;
                return;
            }
        }
    }

    fn limits(&self) -> FetchLimits {
        let count = self.assignment.partitions.len();
        FetchLimits {
            topics_max: count,
            partitions_max: count,
            ..FetchLimits::default()
        }
    }

    async fn connect_again(&mut self) -> Result<Connection, P> {
        self.told.session.reset();
        // What was asked for and will not be answered.
        self.scan.at = Instant::now();
        self.policy.connect(self.key).await
    }

    /// Takes the newest assignment; false when there is nothing to fetch any more.
    fn take_assignment(&mut self) -> bool {
        let assignment = self.shared.assignment();
        if !Arc::ptr_eq(&assignment, &self.assignment) {
            self.record_progress();
            let count = assignment.partitions.len();
            self.assignment = assignment;
            self.out_of_range.clear();
            self.told.session.reset();
            self.told.requests = PartitionRequests::new(count);
            self.told.touched.clear();
            self.renewals = Renewals::default();
            self.handed_over.clear();
            self.lagging = Lagging::all(count);
            self.response.forget(count);
            self.scan.complete_sent = None;
            self.own.forget(count);
            self.size_limits.forget_partitions();
            self.scan.at = Instant::now();
        }
        !self.assignment.partitions.is_empty()
    }

    /// Whether topics are named by their ids, and the version for that.
    fn version(&self, negotiated: i16) -> (bool, i16) {
        let by_id = negotiated > FETCH_BY_NAME_MAX && self.assignment.all_have_ids;
        let version = if by_id {
            negotiated
        } else {
            negotiated.min(FETCH_BY_NAME_MAX)
        };
        (by_id, version)
    }

    /// Scans all partitions when that is due: what waits for its start, what may be asked for
    /// again, what changed without a response.
    async fn scan(&mut self, connection: &mut Connection) -> Result<(), P> {
        let (now, nudges) = (Instant::now(), self.shared.nudges());
        if now < self.scan.at && nudges == self.scan.nudges_seen {
            return Ok(());
        }
        let count = self.assignment.partitions.len();
        let renews_all = nudges != self.scan.nudges_seen || now >= self.scan.renew_all_at;
        if renews_all {
            self.scan.renew_all_at = now + RENEW_ALL_EVERY;
        }
        // A follower's request also carries its log start offset, which moves without a nudge.
        let changes = self.policy.local_changes();
        let is_unchanged = changes.is_some() && changes == self.scan.changes_seen;
        let may_be_outdated = self.policy.options().acknowledges && !is_unchanged;
        let is_kept =
            |index: usize| self.is_idle(index) && !(may_be_outdated && self.is_outdated(index));
        let due = (0..count).filter(|&index| renews_all || !is_kept(index));
        let due: Vec<usize> = due.collect();
        self.scan.at = now + scan_every(count);
        self.scan.changes_seen = changes;
        self.scan.nudges_seen = nudges;
        self.scan.response_seen = self.response.number();
        self.find_starts(&due, connection).await?;
        self.find_live();
        self.sizing
            .configure(self.policy.options().response_bytes_max);
        if let Some(sent) = self.scan.complete_sent.take() {
            // What complete responses left out had nothing new.
            let session = &self.told.session;
            let is_asked = |index| session.asked(index).is_some_and(|a| a.fetch_offset >= 0);
            let all = self.assignment.partitions.iter().enumerate();
            let asked = all.filter(|(index, _)| is_asked(*index));
            self.policy
                .nothing_new(asked.map(|(_, partition)| partition), sent);
        }
        let mut touched = std::mem::replace(&mut self.told.touched, due);
        if !renews_all {
            self.told.touched.append(&mut touched);
            self.told.touched.sort_unstable();
            self.told.touched.dedup();
        }
        Ok(())
    }

    /// Whether the partition is caught up, the broker has its current request, and no response has
    /// mentioned it since before the last scan. That scan may have run before the progress of its
    /// latest response was recorded.
    fn is_idle(&self, index: usize) -> bool {
        let asked = self.told.session.asked(index);
        !self.lagging.by_index[index]
            && asked.is_some()
            && asked == self.told.requests.get(index)
            && self.response.answered_in(index) < self.scan.response_seen
    }

    fn is_outdated(&self, index: usize) -> bool {
        let partition = &self.assignment.partitions[index];
        let request = self.told.requests.get(index);
        request.is_none_or(|request| self.policy.is_outdated(partition, request))
    }

    /// What is left to do after responses that nothing waits for.
    fn record_progress(&mut self) {
        if !self.progress.is_empty() {
            // The next response is likely to be as large.
            let next = Vec::with_capacity(self.progress.len());
            let progress = std::mem::replace(&mut self.progress, next);
            self.policy.record_progress(progress);
        }
    }

    /// Sleeps until the next scan, which is no later than the end of any partition's backoff, or
    /// until the assignment changes.
    async fn idle_wait(&mut self) {
        if !self.handed_over.is_empty() || self.own.yields() {
            return tokio::time::sleep(handover::RETURN_WAIT).await;
        }
        let until = self.scan.at.max(Instant::now() + IDLE_WAIT_MIN);
        let _ = tokio::time::timeout_at(until, self.shared.changed()).await;
        self.scan.at = Instant::now();
    }
}

/// Whether the broker throttles a request that is no Fetch. Version 1 has the throttle time.
async fn is_throttled(connection: &mut Connection) -> std::result::Result<bool, ClientError> {
    let request = ApiVersionsRequest::default();
    Ok(connection.call_at(&request, 1).await?.throttle_time_ms > 0)
}

pub(crate) fn negotiate(connection: &Connection) -> std::result::Result<i16, ClientError> {
    connection
        .versions()
        .require::<FetchRequest>(connection.peer(), FETCH_VERSIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_partitions_the_seldomer_all_are_scanned() {
        assert_eq!(scan_every(1), SCAN_EVERY);
        assert_eq!(scan_every(1_500), SCAN_EVERY * 3);
        assert_eq!(scan_every(1_000_000), SCAN_EVERY_MAX);
    }

    #[test]
    fn renewals_are_due_together_at_the_earliest_time_and_only_once() {
        let now = Instant::now();
        let first = now + SCAN_EVERY;
        let mut renewals = Renewals::default();
        renewals.add(7, first);
        renewals.add(2, first + SCAN_EVERY);
        let mut touched = vec![7];
        renewals.take_due(now, &mut touched);
        assert_eq!(touched, [7]);
        renewals.take_due(first, &mut touched);
        assert_eq!(touched, [2, 7]);
        assert_eq!(renewals.at, None);
        assert!(renewals.indices.is_empty());
    }

    #[test]
    fn partitions_that_lag_are_counted_and_lag_until_they_are_known() {
        let mut lagging = Lagging::all(2);
        assert_eq!(lagging.count, 2);
        lagging.set(1, false);
        lagging.set(1, false);
        assert_eq!(lagging.count, 1);
        lagging.set(0, false);
        assert_eq!(lagging.count, 0);
    }
}
