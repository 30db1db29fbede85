//! Extra connections to one distant broker, which are opened and closed as `width` decides.
//!
//! All connections of a pool lead to the same process: new ones are used only after an older one
//! has responded again, and any failure closes them all.

mod headroom;
mod opening;
mod route;
mod width;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tarn_client::{ClientError, Connection};
use tarn_types::BoxFuture;
use tarn_wire::messages::ApiVersionsRequest;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::SharedRate;
use crate::sizing::Answer;
use headroom::Headroom;
use opening::{Opener, SPARE_CONNECTIONS, Stop};
use route::{Route, Traffic};
pub use width::PoolLimit;
use width::{Sample, Width, reserved_for_live};

/// A broker that has ever responded faster gets no extra connections.
pub const DISTANT_FROM: Duration = Duration::from_millis(10);
/// Behind a proxy the TCP handshake is fast. This many slow requests then prove the distance.
const PROBES: usize = 8;
/// The time for new connections to leave TCP's slow start.
const SETTLE_ROUND_TRIPS: u32 = 4;
/// The duration of a sample, and the intended duration of a request.
const PERIOD_ROUND_TRIPS: u32 = 7;
const PERIOD_MIN: Duration = Duration::from_millis(500);
const REQUEST_BYTES_MIN: usize = 256 << 10;
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Large batches can make a request so many times as large, up to `ENLARGED_BYTES_MAX`.
const ENLARGED_FACTOR: usize = 24;
const ENLARGED_BYTES_MAX: usize = 16 << 20;
/// A sample is wasteful if more than one byte in so many was discarded.
const WASTEFUL_SHARE: u64 = 4;
/// A longer throttle time closes the pool.
const THROTTLE_MAX: Duration = Duration::from_secs(2);
/// How long a pool stays closed after a failed request, and after it met a limit of the broker.
const CLOSED_AFTER_FAILURE: Duration = Duration::from_secs(5);
const CLOSED_AFTER_LIMIT: Duration = Duration::from_secs(60);
/// A fetcher that has not been behind for this long gives its next backlog to the pool.
const ALONE_UNUSED_MAX: Duration = Duration::from_secs(30);

type Connect = dyn Fn() -> BoxFuture<'static, Option<Connection>> + Send + Sync;

/// See the module. Clones share the connections, and the last one closes them.
#[derive(Clone)]
pub struct ConnectionPool {
    /// What its readers share with all others of the same cluster.
    pub shared_rate: Arc<SharedRate>,
    shared: Arc<Shared>,
    task: Arc<Mutex<JoinSet<Option<()>>>>,
}

struct Shared {
    connect: Box<Connect>,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    max: usize,
    /// The shortest one so far.
    round_trip: Duration,
    /// The shortest time that opening a connection has taken.
    opening_time: Option<Duration>,
    is_distance_proven: bool,
    /// Rises when the pool is closed.
    generation: u64,
    /// The task of this generation was started.
    is_running: bool,
    /// When its first connections were open.
    open_since: Option<Instant>,
    /// The most recently used one is last, because its congestion window is still open.
    idle: Vec<Connection>,
    busy: usize,
    width: usize,
    /// The next idle connection is reserved to confirm new ones.
    is_confirming: bool,
    /// No connection is opened or used before.
    paused_until: Option<Instant>,
    /// Present while there are live partitions.
    headroom: Option<Headroom>,
    route: Route,
    /// When the route last had a backlog, or was last free to choose.
    route_used_at: Option<Instant>,
    limit: Option<PoolLimit>,
    request_bytes: usize,
    sample: Sample,
    /// The bytes that readers have discarded since the last sample.
    discarded: u64,
    /// A reader has received a part of an uneven log since the last sample.
    is_uneven: bool,
    sampled_until: Option<Instant>,
}

impl State {
    fn open(&self) -> usize {
        self.idle.len() + self.busy
    }

    fn is_paused(&self) -> bool {
        self.paused_until > Some(Instant::now())
    }

    fn may_be_used(&self) -> bool {
        self.max > 0 && self.round_trip >= DISTANT_FROM && (self.is_running || !self.is_paused())
    }

    fn set_busy(&mut self, busy: usize) {
        let now = Instant::now();
        let elapsed = now - self.sampled_until.replace(now).unwrap_or(now);
        self.sample.elapsed += elapsed;
        self.sample.busy += elapsed * self.busy as u32;
        self.sample.peak = self.sample.peak.max(self.busy).max(busy);
        self.busy = busy;
    }

    fn take_sample(&mut self) -> Sample {
        self.set_busy(self.busy);
        self.discarded = 0;
        std::mem::take(&mut self.sample)
    }

    /// A choice that was made for an earlier backlog, or without a live partition, ends.
    fn alone_bytes_max(&mut self) -> Option<i32> {
        let bytes_max = self.route.alone_bytes_max()?;
        let is_used = |at: Instant| at.elapsed() < ALONE_UNUSED_MAX;
        self.headroom.take_if(|it| it.has_expired(Instant::now()));
        if self.route_used_at.is_some_and(is_used) && self.headroom.is_none() {
            return Some(bytes_max);
        }
        self.route = Route::default();
        None
    }

    fn close_surplus(&mut self) {
        let surplus = self.open().saturating_sub(self.width).min(self.idle.len());
        self.idle.drain(..surplus);
    }
}

impl ConnectionPool {
    /// A closed pool of at most `max` connections. `handshake` is the shortest TCP handshake with
    /// the cluster so far. `connect` must check that it has reached the right cluster.
    pub fn new(
        max: usize,
        handshake: Option<Duration>,
        connect: impl Fn() -> BoxFuture<'static, Option<Connection>> + Send + Sync + 'static,
    ) -> ConnectionPool {
        let distance = handshake.filter(|&it| it >= DISTANT_FROM);
        let state = State {
            max,
            round_trip: distance.unwrap_or(Duration::MAX),
            is_distance_proven: distance.is_some(),
            ..State::default()
        };
        let shared = Shared {
            connect: Box::new(connect),
            state: Mutex::new(state),
            changed: Notify::new(),
        };
        ConnectionPool {
            shared_rate: Arc::default(),
            shared: Arc::new(shared),
            task: Arc::default(),
        }
    }

    /// Changes the maximum number of connections.
    pub fn set_max(&self, max: usize) {
        self.shared.state.lock().max = max;
    }

    /// The broker has responded to a request, on any connection, within this time.
    pub fn observe_round_trip(&self, time: Duration) {
        let mut state = self.shared.state.lock();
        state.round_trip = state.round_trip.min(time);
    }

    /// A connection like those of the pool was opened within this time.
    pub fn observe_opening(&self, time: Duration) {
        let mut state = self.shared.state.lock();
        state.opening_time = Some(state.opening_time.map_or(time, |it| it.min(time)));
    }

    /// A response has left the fetcher with this index behind.
    pub fn observe_behind(&self, fetcher: i32, answer: Answer) {
        let state = &mut *self.shared.state.lock();
        state.round_trip = state.round_trip.min(answer.waited);
        state.route_used_at = Some(Instant::now());
        state.route.answered(fetcher, answer, state.round_trip);
    }

    /// The limit for a fetcher's responses, while fetchers should keep their backlogs because one
    /// connection may store more than the pool.
    pub fn alone_bytes_max(&self) -> Option<i32> {
        self.shared.state.lock().alone_bytes_max()
    }

    /// The broker has throttled a response, on any connection.
    pub fn observe_throttle(&self, throttle_ms: i32) {
        let time = Duration::from_millis(throttle_ms.unsigned_abs().into());
        let mut state = self.shared.state.lock();
        if state.is_running && time <= THROTTLE_MAX {
            state.sample.is_throttled = true;
            state.paused_until = state.paused_until.max(Some(Instant::now() + time));
        } else {
            self.shared.close_for(&mut state, Some(PoolLimit::Quota));
        }
    }

    /// Whether the broker is known to be distant, and the pool is open or may be opened.
    pub fn is_available(&self) -> bool {
        let state = self.shared.state.lock();
        state.is_distance_proven && state.may_be_used()
    }

    /// Whether the pool cannot be opened now, such as for a broker that is near.
    pub fn is_disabled(&self) -> bool {
        !self.shared.state.lock().may_be_used()
    }

    /// What keeps the pool from reading faster, if it has work.
    pub fn limit(&self) -> Option<PoolLimit> {
        let state = self.shared.state.lock();
        let is_distant = state.is_distance_proven && state.round_trip >= DISTANT_FROM;
        let limit = state
            .limit
            .filter(|_| state.is_running || state.is_paused());
        limit.or((is_distant && state.max == 0).then_some(PoolLimit::Configured))
    }

    /// Starts to open the pool, if it may, for so many partitions that are behind. Returns since
    /// when it has been open.
    pub fn try_open(&self, partitions: usize) -> Option<Instant> {
        self.start(|max| Width::for_partitions(partitions as u64, max))
    }

    fn start(&self, width: impl Fn(usize) -> Width) -> Option<Instant> {
        let mut state = self.shared.state.lock();
        if !state.may_be_used() {
            return None;
        }
        if !state.is_running {
            state.is_running = true;
            state.limit = None;
            let generation = self.shared.generation(&state);
            let task = JoinSet::from_iter([generation.run(width(state.max))]);
            let previous = std::mem::replace(&mut *self.task.lock(), task);
            // The previous task may hold a lease, which locks the state when it is dropped.
            drop(state);
            drop(previous);
            return None;
        }
        state.open_since
    }

    /// Opens the pool for a read of about `bytes`. Returns false if the broker is near, or extra
    /// connections are not possible.
    pub async fn open(&self, bytes: u64) -> bool {
        loop {
            let changed = self.changed();
            if self.start(|max| Width::for_read(bytes, max)).is_some() {
                return true;
            }
            if self.is_disabled() {
                return false;
            }
            changed.await;
        }
    }

    /// Closes all connections, because the broker may have been replaced.
    pub fn close(&self) {
        let mut state = self.shared.state.lock();
        if state.is_running {
            self.shared.close_for(&mut state, None);
        }
    }

    pub(crate) fn open_since(&self) -> Option<Instant> {
        self.shared.state.lock().open_since
    }

    /// Completes when a connection has become idle, or the pool was closed.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.shared.changed.notified()
    }

    /// The size of a request. A small backlog is spread over the connections, which lowers the lag.
    pub(crate) fn request_bytes(&self, backlog_bytes: usize) -> usize {
        let mut state = self.shared.state.lock();
        let share = backlog_bytes / state.open().max(1);
        state.sample.has_backlog |= share >= state.request_bytes;
        share.min(state.request_bytes).max(REQUEST_BYTES_MIN)
    }

    /// What one connection carries in the intended duration of a request.
    pub(crate) fn full_request_bytes(&self) -> usize {
        self.shared
            .state
            .lock()
            .request_bytes
            .max(REQUEST_BYTES_MIN)
    }

    /// The limit for a request that would otherwise lose much to cut batches.
    pub(crate) fn enlarged_request_bytes(&self) -> usize {
        (self.shared.state.lock().request_bytes * ENLARGED_FACTOR).min(ENLARGED_BYTES_MAX)
    }

    /// So many received bytes were of no use. They do not count as a gain.
    pub(crate) fn discarded(&self, bytes: usize, is_uneven: bool) {
        let mut state = self.shared.state.lock();
        state.discarded += bytes as u64;
        state.is_uneven |= is_uneven;
    }

    pub(crate) fn has_idle(&self) -> bool {
        let state = self.shared.state.lock();
        !state.idle.is_empty() && !state.is_confirming && !state.is_paused()
    }

    /// A live partition has received records of about this age, on any connection.
    pub fn observe_live(&self, lag: Duration) {
        let now = Instant::now();
        let state = &mut *self.shared.state.lock();
        state.headroom.take_if(|it| it.has_expired(now));
        let new = || Headroom::new(state.busy, now);
        let headroom = state.headroom.get_or_insert_with(new);
        headroom.observe(lag, now);
    }

    /// Whether backlogs fill the link beside a live partition.
    pub(crate) fn is_crowded(&self) -> bool {
        let state = self.shared.state.lock();
        state.headroom.as_ref().is_some_and(|it| it.is_crowded)
    }

    /// Backlogs get only the connections and the bandwidth that live partitions leave.
    pub(crate) fn has_idle_for_backlogs(&self) -> bool {
        let now = Instant::now();
        let state = &mut *self.shared.state.lock();
        let has_spare = state.idle.len() > reserved_for_live(state.open());
        state.headroom.take_if(|it| it.has_expired(now));
        let headroom = state.headroom.as_mut();
        headroom.is_none_or(|it| it.admits(state.busy, state.round_trip, now) && has_spare)
    }

    /// An idle connection, if the pool has been open since this time.
    pub(crate) fn take(&self, open_since: Instant) -> Option<(Connection, Lease)> {
        let mut state = self.shared.state.lock();
        if state.open_since != Some(open_since) {
            return None;
        }
        self.shared.take(&mut state)
    }
}

impl std::fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionPool").finish_non_exhaustive()
    }
}

impl Shared {
    fn generation(self: &Arc<Self>, state: &State) -> Generation {
        Generation {
            shared: self.clone(),
            number: state.generation,
        }
    }

    fn take(self: &Arc<Self>, state: &mut State) -> Option<(Connection, Lease)> {
        let connection = state.idle.pop()?;
        state.set_busy(state.busy + 1);
        let lease = Lease {
            generation: self.generation(state),
            returned: None,
        };
        Some((connection, lease))
    }

    fn close_for(&self, state: &mut State, limit: Option<PoolLimit>) {
        let is_by_broker = matches!(limit, Some(PoolLimit::Quota | PoolLimit::Rejected));
        *state = State {
            max: state.max,
            round_trip: state.round_trip,
            opening_time: state.opening_time,
            is_distance_proven: state.is_distance_proven,
            generation: state.generation + 1,
            route: state.route.after_close(),
            route_used_at: state.route_used_at,
            paused_until: is_by_broker.then(|| Instant::now() + CLOSED_AFTER_LIMIT),
            limit,
            ..State::default()
        };
        self.changed.notify_waiters();
    }
}

/// A pool from its opening to its closing. Afterwards, its functions return `None`.
struct Generation {
    shared: Arc<Shared>,
    number: u64,
}

impl Generation {
    fn state(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.shared.state.lock()).filter(|it| it.generation == self.number)
    }

    fn close(&self, limit: Option<PoolLimit>) -> Option<()> {
        self.shared.close_for(&mut *self.state()?, limit);
        None
    }

    fn fail(&self) -> Option<()> {
        let mut state = self.state()?;
        self.shared.close_for(&mut state, None);
        state.paused_until = Some(Instant::now() + CLOSED_AFTER_FAILURE);
        None
    }

    async fn run(self, mut width: Width) -> Option<()> {
        self.prove_distance().await?;
        self.state()?.request_bytes = REQUEST_BYTES_MAX / 2;
        let mut opener = Opener::new(self.state()?.opening_time);
        loop {
            let round_trip = self.state()?.round_trip;
            if width.connections == 0 || round_trip < DISTANT_FROM {
                return self.close(width.limit);
            }
            let open = self.resize(width.connections, width.limit)?;
            if open < width.connections {
                self.grow(open, &mut width, &mut opener).await?;
            }
            if open != width.connections {
                tokio::time::sleep(round_trip * SETTLE_ROUND_TRIPS).await;
                let mut state = self.state()?;
                state.sample.is_throttled = state.take_sample().is_throttled;
            }
            let period = PERIOD_MIN.max(round_trip * PERIOD_ROUND_TRIPS);
            tokio::time::sleep(period).await;
            self.sample(period, &mut width)?;
        }
    }

    fn sample(&self, period: Duration, width: &mut Width) -> Option<()> {
        let mut state = self.state()?;
        let discarded = state.discarded;
        let mut sample = state.take_sample();
        if sample.bytes > 0 {
            let bytes = sample.bytes as f64 * period.div_duration_f64(sample.busy);
            state.request_bytes = (bytes as usize).min(REQUEST_BYTES_MAX);
        }
        state.headroom.take_if(|it| it.has_expired(Instant::now()));
        let traffic = Traffic {
            elapsed: sample.elapsed,
            received: sample.bytes,
            discarded,
            is_uneven: std::mem::take(&mut state.is_uneven),
            has_live: state.headroom.is_some(),
        };
        if state.alone_bytes_max().is_none() {
            state.route_used_at = Some(Instant::now());
        }
        state.route.sampled(traffic);
        sample.is_wasteful = discarded > sample.bytes / WASTEFUL_SHARE;
        sample.bytes = sample.bytes.saturating_sub(discarded);
        width.sampled(sample, state.max);
        drop(state);
        tracing::debug!(?sample, ?width, discarded, "sampled the extra connections");
        Some(())
    }

    async fn prove_distance(&self) -> Option<()> {
        if self.state()?.is_distance_proven {
            return Some(());
        }
        let Some(mut connection) = (self.shared.connect)().await else {
            return self.fail();
        };
        for _ in 0..PROBES {
            let Ok(time) = ping(&mut connection).await else {
                return self.fail();
            };
            let mut state = self.state()?;
            state.round_trip = state.round_trip.min(time);
            if state.round_trip < DISTANT_FROM {
                break;
            }
        }
        self.state()?.is_distance_proven = true;
        Some(())
    }

    /// Applies a decision, and returns the number of connections before it.
    fn resize(&self, width: usize, limit: Option<PoolLimit>) -> Option<usize> {
        let mut state = self.state()?;
        let open = state.open();
        state.width = width;
        state.limit = limit;
        state.close_surplus();
        Some(open)
    }

    /// Each wave of new connections is put to use while the next one is opened.
    async fn grow(&self, mut open: usize, width: &mut Width, opener: &mut Opener) -> Option<()> {
        // The spare ones are closed again. They prove that the broker has room for other clients.
        let tried = self.state()?.max.min(width.connections + SPARE_CONNECTIONS);
        let (sender, mut waves) = mpsc::unbounded_channel();
        let opening = async move {
            let mut kept = width.connections;
            let mut unused = Vec::new();
            while open < tried {
                let connect = || (self.shared.connect)();
                let (opened, stop) = opener.wave(open..tried, connect).await;
                open += opened.len();
                unused.extend(opened);
                if let Some(stop) = stop {
                    kept = kept.min(stop.kept(open));
                    if stop == Stop::Limited {
                        width.rejected(kept);
                    }
                    self.resize(kept, width.limit)?;
                }
                let surplus = open.saturating_sub(kept).min(unused.len());
                sender.send(unused.split_off(surplus)).ok()?;
                if stop.is_some() {
                    break;
                }
            }
            match width.connections {
                0 => self.close(width.limit),
                _ => Some(()),
            }
        };
        let admitting = async {
            while let Some(mut opened) = waves.recv().await {
                while let Ok(more) = waves.try_recv() {
                    opened.extend(more);
                }
                self.admit(opened).await?;
            }
            Some(())
        };
        let (opened, admitted) = tokio::join!(opening, admitting);
        opened.and(admitted)
    }

    async fn admit(&self, opened: Vec<Connection>) -> Option<()> {
        if opened.is_empty() {
            return Some(());
        }
        if self.state()?.open_since.is_some() {
            self.confirm().await?;
        }
        let mut state = self.state()?;
        state.idle.splice(..0, opened);
        state.close_surplus();
        state.open_since.get_or_insert_with(Instant::now);
        self.shared.changed.notify_waiters();
        Some(())
    }

    /// Checks that the process behind the existing connections still runs.
    async fn confirm(&self) -> Option<()> {
        self.state()?.is_confirming = true;
        let (mut connection, lease) = loop {
            let changed = self.shared.changed.notified();
            let taken = self.shared.take(&mut *self.state()?);
            if let Some(taken) = taken {
                break taken;
            }
            if self.state()?.open() == 0 {
                return self.close(None);
            }
            changed.await;
        };
        self.state()?.is_confirming = false;
        self.shared.changed.notify_waiters();
        if ping(&mut connection).await.is_err() {
            return self.fail();
        }
        lease.give_back(connection);
        Some(())
    }
}

/// Counts a connection as busy. If it is dropped, the connection counts as closed.
pub(crate) struct Lease {
    generation: Generation,
    returned: Option<Connection>,
}

impl Lease {
    /// Counts received bytes. Returns `None` if the pool was closed.
    pub(crate) fn received(&self, bytes: usize) -> Option<()> {
        self.generation.state()?.sample.bytes += bytes as u64;
        Some(())
    }

    /// The response has begun so long after its request.
    pub(crate) fn waited(&self, wait: Duration) {
        let Some(mut state) = self.generation.state() else {
            return;
        };
        let queued = wait.saturating_sub(state.round_trip);
        state.sample.queued += queued;
        state.sample.responses += 1;
        if let Some(headroom) = &mut state.headroom {
            headroom.observe_wait(wait);
        }
    }

    pub(crate) fn give_back(mut self, connection: Connection) {
        self.returned = Some(connection);
    }

    pub(crate) fn fail(self) {
        self.generation.fail();
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(mut state) = self.generation.state() {
            let busy = state.busy - 1;
            state.set_busy(busy);
            state.idle.extend(self.returned.take());
            state.close_surplus();
        }
        self.generation.shared.changed.notify_waiters();
    }
}

/// Sends the cheapest request, and returns how long it took.
pub(crate) async fn ping(connection: &mut Connection) -> Result<Duration, ClientError> {
    let sent = Instant::now();
    connection
        .call_at(&ApiVersionsRequest::default(), 0)
        .await?;
    Ok(sent.elapsed())
}
