//! Charges one request to its client's quotas, and decides how long its connection is muted.
//!
//! A throttle is a deadline, not a delay. The response reports the time that is left and the
//! connection is muted until the same instant, so a client that waits is not delayed twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::RateLimiter;
use tarn_metadata::quota::QuotaType;
use tokio::time::Instant;

use super::Quotas;
use super::ledger::Entity;

/// The range of `ThrottleTimeMs`. A shorter debt is left for a later request.
const THROTTLE_MIN: Duration = Duration::from_millis(1);
const THROTTLE_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// What a consumer's Fetch may return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchAllowance {
    /// The client is throttled.
    Nothing,
    /// The limit on record bytes. The first batch is returned whole in any case.
    Bytes(i32),
}

#[derive(Clone, Copy, Debug)]
struct Throttle {
    time: Duration,
    until: Instant,
}

#[derive(Debug, Default)]
struct State {
    /// Indexed by [`QuotaType`].
    throttles: [Option<Throttle>; QuotaType::ALL.len()],
    busy: Duration,
    is_time_exempt: bool,
}

impl State {
    /// The throttle that ends last.
    fn longest(&self) -> Option<(QuotaType, Throttle)> {
        let all = std::iter::zip(QuotaType::ALL, self.throttles);
        all.filter_map(|(kind, throttle)| Some((kind, throttle?)))
            .max_by_key(|(_, throttle)| throttle.until)
    }
}

/// The charges of one request.
#[derive(Debug)]
pub(crate) struct Account {
    quotas: Arc<Quotas>,
    client: Entity,
    state: Mutex<State>,
}

impl Account {
    /// The time of a request is known only after its response is encoded, so each request is
    /// throttled for the time of the client's earlier ones.
    pub(crate) fn open(quotas: &Arc<Quotas>, user: &str, client_id: &str, now: Instant) -> Account {
        let account = Account {
            quotas: quotas.clone(),
            client: (quotas.name(user), quotas.name(client_id)),
            state: Mutex::default(),
        };
        let debt = account.record(QuotaType::Request, 0, now);
        account.throttle(QuotaType::Request, debt.min(quotas.window), now);
        account
    }

    /// Charges a Produce request of this size.
    pub(crate) fn produced(&self, bytes: u64, now: Instant) {
        let debt = self.record(QuotaType::Produce, bytes, now);
        self.throttle(QuotaType::Produce, debt, now);
    }

    /// Decides on a Fetch before it reads. `has_waited` belongs to the connection: the Fetch after
    /// a throttled one is served even if others have run up new debt, so that no consumer starves.
    pub(crate) fn admit_fetch(&self, has_waited: &AtomicBool, now: Instant) -> FetchAllowance {
        let window = self.quotas.window.as_secs_f64();
        let found = self.with_bucket(QuotaType::Fetch, now, |bucket| {
            let bytes = bucket.available(now).max(bucket.rate() * window);
            (bucket.throttle_time(now), (bytes as i32).max(1))
        });
        let (debt, bytes) = found.unwrap_or((Duration::ZERO, i32::MAX));
        self.throttle(QuotaType::Fetch, debt, now);
        let mut state = self.state.lock();
        if has_waited.load(Ordering::Relaxed) {
            state.throttles = Default::default();
        }
        let is_throttled = state.longest().is_some();
        has_waited.store(is_throttled, Ordering::Relaxed);
        match is_throttled {
            true => FetchAllowance::Nothing,
            false => FetchAllowance::Bytes(bytes),
        }
    }

    /// Charges the records of a Fetch response. The debt throttles the next Fetch.
    pub(crate) fn fetched(&self, bytes: u64, now: Instant) {
        self.record(QuotaType::Fetch, bytes, now);
    }

    /// The partitions that the client may still create or delete, negative if it is in debt; `None`
    /// if it has no such quota.
    pub(crate) fn mutations_available(&self, now: Instant) -> Option<f64> {
        self.with_bucket(QuotaType::Mutation, now, |bucket| bucket.available(now))
    }

    /// Charges partitions that were created or deleted. Unless `throttles` is set, the debt is left
    /// for the next such request.
    pub(crate) fn mutated(&self, partitions: u64, throttles: bool, now: Instant) {
        let debt = self.record(QuotaType::Mutation, partitions, now);
        if throttles {
            self.throttle(QuotaType::Mutation, debt, now);
        }
    }

    /// Adds time that a thread spent on the request.
    pub(crate) fn add_busy(&self, time: Duration) {
        self.state.lock().busy += time;
    }

    /// The request is neither charged for its time nor throttled by the request quota.
    pub(crate) fn exempt_time(&self) {
        let mut state = self.state.lock();
        state.throttles[QuotaType::Request as usize] = None;
        state.is_time_exempt = true;
    }

    /// `ThrottleTimeMs` of a response that is encoded now; positive exactly if it is throttled.
    pub(crate) fn throttle_time_ms(&self, now: Instant) -> i32 {
        let longest = self.state.lock().longest();
        longest.map_or(0, |(_, throttle)| {
            let left = throttle.until.saturating_duration_since(now);
            left.clamp(THROTTLE_MIN, THROTTLE_MAX)
                .as_micros()
                .div_ceil(1000) as i32
        })
    }

    /// Charges the request's time, and returns until when its connection is muted.
    pub(crate) fn close(&self, now: Instant) -> Option<Instant> {
        let state = self.state.lock();
        if !state.is_time_exempt {
            self.record(QuotaType::Request, state.busy.as_nanos() as u64, now);
        }
        let (kind, throttle) = state.longest()?;
        self.quotas.count_throttle(kind, throttle.time);
        Some(throttle.until)
    }

    fn with_bucket<T>(
        &self,
        kind: QuotaType,
        now: Instant,
        work: impl FnOnce(&mut RateLimiter) -> T,
    ) -> Option<T> {
        self.quotas.with_bucket(kind, self.client, now, work)
    }

    /// Returns how long the debt takes to repay.
    fn record(&self, kind: QuotaType, amount: u64, now: Instant) -> Duration {
        self.with_bucket(kind, now, |bucket| bucket.record(amount, now))
            .unwrap_or_default()
    }

    fn throttle(&self, kind: QuotaType, time: Duration, now: Instant) {
        if time >= THROTTLE_MIN {
            let time = time.min(THROTTLE_MAX);
            let until = now + time;
            self.state.lock().throttles[kind as usize] = Some(Throttle { time, until });
        }
    }
}
