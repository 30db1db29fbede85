//! The quotas of one type: which of them applies to a client, and which clients share its token
//! bucket. Pure; the caller passes the time.

use std::collections::HashMap;
use std::time::Duration;

use tarn_client::RateLimiter;
use tokio::time::Instant;

/// Clients with their own bucket. Further clients of a default quota share one bucket.
const BUCKETS_MAX: usize = 50_000;
/// Minimum interval between two searches for unused buckets.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The user or the client id of an entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Part {
    Absent,
    Default,
    /// A keyed hash of the name, so that long names take no more memory than short ones.
    Named(u64),
}

/// A user and a client id. An address takes the place of the user.
pub(super) type Entity = (Part, Part);

/// The rate of each entity that has a quota, in units per second.
pub(super) type Rates = HashMap<Entity, f64>;

/// The rates of one quota type and the usage that counts against them.
#[derive(Debug)]
pub(super) struct Ledger {
    /// An idle client saves up its rate for this long.
    burst: Duration,
    /// Debt that would take longer to repay is forgiven.
    debt_max: Duration,
    rates: Rates,
    buckets: HashMap<Entity, RateLimiter>,
    swept_at: Option<Instant>,
}

impl Ledger {
    pub(super) fn new(burst: Duration, debt_max: Duration) -> Ledger {
        Ledger {
            burst,
            debt_max,
            rates: Rates::new(),
            buckets: HashMap::new(),
            swept_at: None,
        }
    }

    /// Replaces the quotas. Usage is kept where the rate stays the same.
    pub(super) fn set_rates(&mut self, rates: Rates) {
        if rates.is_empty() {
            self.buckets = HashMap::new();
        }
        self.rates = rates;
    }

    /// The number of buckets in memory.
    pub(super) fn bucket_count(&self) -> usize {
        self.buckets.len()
    }

    /// The bucket that `client` draws from; `None` if no quota applies to it.
    pub(super) fn bucket(&mut self, client: Entity, now: Instant) -> Option<&mut RateLimiter> {
        let (quota, rate) = self.quota_of(client)?;
        // A default stands for each name separately; an absent part is shared by all names.
        let own = |part, name| if part == Part::Default { name } else { part };
        let mut key = (own(quota.0, client.0), own(quota.1, client.1));
        if !self.buckets.contains_key(&key) && !self.make_room(now) {
            key = quota;
        }
        let full =
            || RateLimiter::full(rate, self.burst, now).with_throttle_time_max(self.debt_max);
        let bucket = self.buckets.entry(key).or_insert_with(full);
        // Debt from a quota that was too low must not outlast its correction.
        if bucket.rate() != rate {
            *bucket = full();
        }
        Some(bucket)
    }

    /// The most specific quota of a client, in Kafka's order.
    fn quota_of(&self, (user, client_id): Entity) -> Option<(Entity, f64)> {
        let users = [user, Part::Default, Part::Absent].into_iter();
        let mut entities = users.flat_map(|user| {
            [client_id, Part::Default, Part::Absent].map(|client_id| (user, client_id))
        });
        entities.find_map(|entity| Some((entity, *self.rates.get(&entity)?)))
    }

    /// Drops the buckets that have refilled, which loses nothing. Returns whether another fits.
    fn make_room(&mut self, now: Instant) -> bool {
        if self.swept_at.is_none_or(|at| now >= at + SWEEP_INTERVAL) {
            self.swept_at = Some(now);
            let burst = self.burst.as_secs_f64();
            self.buckets
                .retain(|_, bucket| bucket.available(now) < burst * bucket.rate());
        }
        self.buckets.len() < BUCKETS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::Part::{Absent, Default, Named};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const USER: Part = Named(1);
    const ID: Part = Named(2);
    /// Kafka's order, and whether another user and another client id draw from the same bucket.
    const LEVELS: [(Entity, bool, bool); 8] = [
        ((USER, ID), false, false),
        ((USER, Default), false, false),
        ((USER, Absent), false, true),
        ((Default, ID), false, false),
        ((Default, Default), false, false),
        ((Default, Absent), false, true),
        ((Absent, ID), true, false),
        ((Absent, Default), true, false),
    ];

    fn ledger(rates: impl IntoIterator<Item = (Entity, f64)>) -> Ledger {
        let mut ledger = Ledger::new(10 * SECOND, Duration::MAX);
        ledger.set_rates(Rates::from_iter(rates));
        ledger
    }

    fn record(ledger: &mut Ledger, client: Entity, amount: u64, now: Instant) -> u64 {
        let bucket = ledger.bucket(client, now);
        bucket.map_or(0, |bucket| bucket.record(amount, now).as_secs())
    }

    #[test]
    fn the_most_specific_quota_applies_for_every_combination_of_levels() {
        for set in 0..1_u32 << LEVELS.len() {
            let levels = (0..LEVELS.len()).filter(|level| set & (1 << level) != 0);
            let rate = |level: usize| level as f64 + 1.0;
            let mut ledger = ledger(levels.clone().map(|level| (LEVELS[level].0, rate(level))));
            let found = ledger.bucket((USER, ID), Instant::now());
            assert_eq!(found.map(|bucket| bucket.rate()), levels.min().map(rate));
        }
    }

    #[test]
    fn clients_share_a_bucket_where_the_quota_omits_what_distinguishes_them() {
        let now = Instant::now();
        for (entity, across_users, across_ids) in LEVELS {
            let mut ledger = ledger([(entity, 100.0)]);
            assert_eq!(record(&mut ledger, (USER, ID), 1_500, now), 5);
            let mut shares = |client| record(&mut ledger, client, 0, now) == 5;
            let shared = (shares((Named(3), ID)), shares((USER, Named(4))));
            assert_eq!(shared, (across_users, across_ids), "{entity:?}");
        }
    }

    #[test]
    fn debt_survives_other_changes_but_not_a_change_of_its_rate() {
        let (now, own) = (Instant::now(), (USER, Absent));
        let mut ledger = ledger([(own, 1.0)]);
        assert_eq!(record(&mut ledger, (USER, ID), 1_010, now), 1_000);
        ledger.set_rates(Rates::from([(own, 1.0), ((Absent, ID), 7.0)]));
        assert_eq!(record(&mut ledger, (USER, ID), 0, now + SECOND), 999);
        ledger.set_rates(Rates::from([(own, 100.0)]));
        assert_eq!(record(&mut ledger, (USER, ID), 1_100, now + SECOND), 1);
    }

    #[test]
    fn any_number_of_client_ids_takes_bounded_memory_and_is_still_throttled() {
        let (now, named) = (Instant::now(), (Absent, Named(u64::MAX)));
        let mut ledger = ledger([((Absent, Default), 100.0), (named, 100.0)]);
        assert_eq!(record(&mut ledger, (USER, Named(0)), 11_000, now), 100);
        let ids = 1..BUCKETS_MAX as u64 + 2_000;
        let delays = ids.map(|id| record(&mut ledger, (USER, Named(id)), 1, now));
        assert_eq!(delays.max(), Some(10), "2,000 clients share one bucket");
        assert_eq!(ledger.bucket_count(), BUCKETS_MAX + 1);
        assert_eq!(record(&mut ledger, (USER, named.1), 1_000, now), 0);

        let later = now + 30 * SECOND;
        assert_eq!(record(&mut ledger, (USER, ID), 1, later), 0);
        assert_eq!(record(&mut ledger, (USER, Named(1 << 40)), 1, later), 0);
        assert_eq!(ledger.bucket_count(), 3);
        assert_eq!(record(&mut ledger, (USER, Named(0)), 0, later), 70);
    }
}
