//! Client quotas on this node (docs/kafka-differences.md): which stored quotas are enforced, and
//! their usage. `ledger` has precedence and token buckets, and `account` what a single request is
//! charged.

mod account;
mod ledger;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::RateLimiter;
use tarn_metadata::quota::{CLIENT_ID, IP, QuotaOrigin, QuotaType, quota_name};
use tarn_metadata::{Image, QuotaKey};
use tarn_types::Counter;
use tokio::time::Instant;

pub(crate) use account::{Account, FetchAllowance};
use ledger::{Entity, Ledger, Part, Rates};

/// Request time is counted in nanoseconds; one percent of a thread is this many per second.
const NANOS_PER_PERCENT: f64 = 1e7;
/// Unlimited in effect, and low enough for the rate limiter to keep it unchanged.
const RATE_MAX: f64 = 1e30;
/// Inactive quotas that the log names.
const INACTIVE_LOGGED_MAX: usize = 20;

/// The `quota.window.*` or the `controller.quota.window.*` configs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Windows {
    pub(crate) count: u32,
    pub(crate) size: Duration,
}

/// The quotas of one type, and how much they have throttled.
#[derive(Debug)]
pub(crate) struct Usage {
    ledger: Mutex<Ledger>,
    pub(crate) throttled: Counter,
    pub(crate) throttle_time_ms: Counter,
}

impl Usage {
    /// The number of token buckets in memory.
    pub(crate) fn bucket_count(&self) -> usize {
        self.ledger.lock().bucket_count()
    }
}

/// How the stored quotas were last applied.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Status {
    enforces_copies: bool,
    pub(crate) enforced: usize,
    pub(crate) inactive: usize,
}

/// All client quotas of a node.
#[derive(Debug)]
pub(crate) struct Quotas {
    /// One bit for each type that has a quota. Without quotas, a request reads nothing else.
    active: AtomicU8,
    /// Indexed by [`QuotaType`].
    usage: [Usage; QuotaType::ALL.len()],
    /// `quota.window.size.seconds`.
    window: Duration,
    hasher: RandomState,
    status: Mutex<Status>,
}

impl Quotas {
    /// Without any quota until [`Quotas::follow`] is called.
    pub(crate) fn new(windows: Windows, mutations: Windows) -> Quotas {
        // Kafka averages over at least this long, so a new client can use this much at once.
        let burst = windows.size * windows.count.saturating_sub(1).max(1);
        let ledger = |kind| match kind {
            QuotaType::Mutation => Ledger::new(mutations.size * mutations.count, Duration::MAX),
            // Its throttle time is capped, so its debt must be too.
            QuotaType::Request => Ledger::new(burst, windows.size * windows.count),
            _ => Ledger::new(burst, Duration::MAX),
        };
        Quotas {
            active: AtomicU8::new(0),
            usage: QuotaType::ALL.map(|kind| Usage {
                ledger: Mutex::new(ledger(kind)),
                throttled: Counter::default(),
                throttle_time_ms: Counter::default(),
            }),
            window: windows.size,
            hasher: RandomState::new(),
            status: Mutex::default(),
        }
    }

    /// Applies the quotas of an image. `changed` says whether they differ from the previous one's.
    pub(crate) fn follow(&self, image: &Image, changed: bool, enforces_copies: bool) {
        let mut status = self.status.lock();
        if !changed && enforces_copies == status.enforces_copies {
            return;
        }
        let mut rates = QuotaType::ALL.map(|_| Rates::new());
        let mut inactive = Vec::new();
        for (quota, &value) in image.quotas() {
            let is_wanted = enforces_copies || image.quota_origin(quota) == QuotaOrigin::Local;
            let found = is_wanted.then(|| self.rate(quota, value));
            match found.flatten() {
                Some((kind, entity, rate)) => _ = rates[kind as usize].insert(entity, rate),
                None => inactive.push(quota),
            }
        }
        let mut active = 0;
        for (kind, rates) in std::iter::zip(QuotaType::ALL, rates) {
            active |= if rates.is_empty() { 0 } else { bit(kind) };
            self.usage(kind).ledger.lock().set_rates(rates);
        }
        self.active.store(active, Ordering::Relaxed);
        if !inactive.is_empty() && (status.inactive == 0 || !changed) {
            log_inactive(&inactive, enforces_copies);
        }
        *status = Status {
            enforces_copies,
            enforced: image.quotas().len() - inactive.len(),
            inactive: inactive.len(),
        };
    }

    /// Whether any quota applies to requests.
    #[inline]
    pub(crate) fn limit_requests(&self) -> bool {
        self.active.load(Ordering::Relaxed) & !bit(QuotaType::Connection) != 0
    }

    /// Counts a new connection. If its address is over the quota, it is not counted, and must be
    /// held for the returned time and then closed.
    pub(crate) fn reject_connection(&self, peer: IpAddr, now: Instant) -> Option<Duration> {
        let client = (self.name(peer.to_canonical()), Part::Absent);
        let wait = self.with_bucket(QuotaType::Connection, client, now, |bucket| {
            let wait = bucket.clone().record(1, now);
            if wait.is_zero() {
                bucket.record(1, now);
            }
            wait.min(self.window)
        });
        wait.filter(|wait| !wait.is_zero())
            .inspect(|wait| self.count_throttle(QuotaType::Connection, *wait))
    }

    pub(crate) fn status(&self) -> Status {
        *self.status.lock()
    }

    pub(crate) fn usage(&self, kind: QuotaType) -> &Usage {
        &self.usage[kind as usize]
    }

    fn count_throttle(&self, kind: QuotaType, time: Duration) {
        let usage = self.usage(kind);
        usage.throttled.add(1);
        usage.throttle_time_ms.add(time.as_millis() as u64);
    }

    /// Calls `work` with the client's bucket, if a quota of this type applies to it.
    fn with_bucket<T>(
        &self,
        kind: QuotaType,
        client: Entity,
        now: Instant,
        work: impl FnOnce(&mut RateLimiter) -> T,
    ) -> Option<T> {
        if self.active.load(Ordering::Relaxed) & bit(kind) == 0 {
            return None;
        }
        self.usage(kind).ledger.lock().bucket(client, now).map(work)
    }

    fn name(&self, name: impl Hash) -> Part {
        Part::Named(self.hasher.hash_one(name))
    }

    /// `None` for a copy that cannot be enforced: a rate of 0, or a host name for an address.
    fn rate(&self, quota: &QuotaKey, value: f64) -> Option<(QuotaType, Entity, f64)> {
        let kind = QuotaType::of(quota).filter(|_| value > 0.0)?;
        let mut entity = (Part::Absent, Part::Absent);
        for (entity_type, name) in &quota.0 {
            let part = match name {
                None => Part::Default,
                Some(name) if *entity_type == IP => {
                    self.name(name.parse::<IpAddr>().ok()?.to_canonical())
                }
                Some(name) => self.name(name.as_str()),
            };
            match *entity_type == CLIENT_ID {
                true => entity.1 = part,
                false => entity.0 = part,
            }
        }
        let rate = match kind {
            QuotaType::Request => value * NANOS_PER_PERCENT,
            _ => value,
        };
        Some((kind, entity, rate.min(RATE_MAX)))
    }
}

fn bit(kind: QuotaType) -> u8 {
    1 << kind as u8
}

fn log_inactive(inactive: &[&QuotaKey], enforces_copies: bool) {
    let advice = match enforces_copies {
        false => "set mirror.quotas.enforce=true to enforce them",
        true => "they have a rate of 0 or a host name",
    };
    let first = inactive.iter().take(INACTIVE_LOGGED_MAX);
    let first = Vec::from_iter(first.map(|quota| quota_name(quota))).join("; ");
    let count = inactive.len();
    tracing::warn!(count, %first, "quotas that a mirror copied are not enforced: {advice}");
}
