//! Opens connections a few at a time, without holding the last ones that a broker accepts.
//!
//! At `max.connections` or `max.connection.creation.rate`, Kafka does not reject a connection, but
//! stops accepting. Its other clients then wait too, also behind attempts that were given up. So
//! the first attempt that takes much longer than the others ends the opening.

use std::ops::Range;
use std::time::Duration;

use tarn_types::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// So many connections are left to the broker's other clients.
pub(super) const SPARE_CONNECTIONS: usize = 4;
/// The most attempts at a time. At a limit of its rate, Kafka takes a second for each.
const WAVE_MAX: usize = 6;
/// So many attempts follow a stall. A lost packet delays one attempt, and a limit delays them all.
const PROBES: usize = 2;
/// The longest wait for the next of several attempts that began together.
const GAP_MAX: Duration = Duration::from_millis(200);
/// The longest wait for attempts that measure a handshake.
const PROBE_WAIT: Duration = Duration::from_secs(5);

/// Why no more connections are opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// An attempt was slow, as on a link that loses packets. The pool may try again later.
    Stalled,
    /// The broker has rejected a connection, or accepts none any more.
    Limited,
}

impl Stop {
    /// How many of its `open` connections a pool keeps. Other clients may be waiting for the rest.
    pub(super) fn kept(self, open: usize) -> usize {
        match self {
            Stop::Stalled => open.saturating_sub(SPARE_CONNECTIONS),
            Stop::Limited => open / 2,
        }
    }
}

/// What earlier attempts have shown.
pub(super) struct Opener {
    /// How long the fastest attempt of the last wave took.
    handshake: Option<Duration>,
    trust: Trust,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trust {
    Full,
    /// The last wave has stalled.
    Stalled,
    /// The probes after a stall have succeeded, perhaps only in the place of spare connections.
    Probed,
}

impl Opener {
    pub(super) fn new(handshake: Option<Duration>) -> Opener {
        Opener {
            handshake,
            trust: Trust::Full,
        }
    }

    /// Opens a few of the `missing` connections of a pool, which are numbered from 0.
    pub(super) async fn wave<C: Send + 'static>(
        &mut self,
        missing: Range<usize>,
        connect: impl Fn() -> BoxFuture<'static, Option<C>>,
    ) -> (Vec<C>, Option<Stop>) {
        let is_probe = self.handshake.is_none() || self.trust == Trust::Stalled;
        let size = missing.len().min(if is_probe { PROBES } else { WAVE_MAX });
        let usual_wait = self.handshake.map(|it| it * 3 / 2 + GAP_MAX);
        // A full link slows all attempts alike. The long wait must hold no connection.
        let mut wait = usual_wait
            .filter(|_| !is_probe || missing.start > 0)
            .unwrap_or(PROBE_WAIT);
        let began = Instant::now();
        let mut attempts: JoinSet<_> = (0..size).map(|_| connect()).collect();
        let mut opened = Vec::new();
        let mut is_rejected = false;
        while let Ok(Some(outcome)) = timeout(wait, attempts.join_next()).await {
            if opened.is_empty() {
                self.handshake = Some(began.elapsed());
            }
            match outcome.ok().flatten() {
                Some(connection) => opened.push(connection),
                None => is_rejected = true,
            }
            wait = GAP_MAX;
        }
        let stalled = size - opened.len();
        // Probes that were late may have waited for room, so they have measured nothing yet.
        let is_late = usual_wait.is_some() && self.handshake > usual_wait;
        let (trust, stop) = match self.trust {
            _ if is_rejected => (Trust::Stalled, Some(Stop::Limited)),
            _ if stalled == 0 && is_late => (Trust::Stalled, Some(Stop::Stalled)),
            Trust::Stalled if stalled == 0 => (Trust::Probed, None),
            _ if stalled == 0 => (Trust::Full, None),
            Trust::Stalled | Trust::Probed if stalled >= PROBES.min(size) => {
                (Trust::Stalled, Some(Stop::Limited))
            }
            _ => (Trust::Stalled, Some(Stop::Stalled)),
        };
        self.trust = trust;
        (opened, stop)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use tokio::sync::{Mutex, Semaphore};
    use tokio::time::sleep;

    use super::*;

    /// Three round trips of 70 ms.
    const HANDSHAKE: Duration = Duration::from_millis(210);

    /// The time of a pool's sample.
    const PERIOD: Duration = Duration::from_millis(800);

    /// Opens connections as a pool does. Returns them, and whether the broker has a limit.
    async fn open<C: Send + 'static>(
        count: usize,
        handshake: Option<Duration>,
        connect: impl Fn() -> BoxFuture<'static, Option<C>>,
    ) -> (Vec<C>, bool) {
        let mut opener = Opener::new(handshake);
        let mut all = Vec::new();
        while all.len() < count {
            let (opened, stop) = opener.wave(all.len()..count, &connect).await;
            all.extend(opened);
            if let Some(stop) = stop {
                all.truncate(stop.kept(all.len()));
                if stop == Stop::Limited {
                    return (all, true);
                }
                sleep(PERIOD).await;
            }
        }
        (all, false)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_packet_or_a_slow_link_is_no_limit() {
        type Stalls = fn(usize) -> bool;
        let known = Some(HANDSHAKE);
        let cases: [(Stalls, Option<Duration>, u32, usize, bool); 7] = [
            (|_| false, known, 1, 32, false),
            (|_| false, None, 1, 32, false),
            (|_| false, known, 10, 32, false),
            (|n| n == 7, known, 1, 32, false),
            (|n| n % 13 == 1, known, 1, 32, false),
            (|n| n >= 30, known, 1, 13, true),
            (|_| true, known, 1, 0, true),
        ];
        for (index, (stalls, handshake, slowdown, count, end)) in cases.into_iter().enumerate() {
            let attempts = Cell::new(0);
            let connect = || -> BoxFuture<'static, Option<()>> {
                let is_stalled = stalls(attempts.replace(attempts.get() + 1));
                let factor = if is_stalled { 1_000 } else { slowdown };
                Box::pin(async move {
                    sleep(HANDSHAKE * factor).await;
                    Some(())
                })
            };
            let (opened, found) = open(32, handshake, connect).await;
            assert_eq!((opened.len(), found), (count, end), "case {index}");
        }
    }

    /// Kafka accepts a burst, and then one connection a second, even if its client has left.
    #[tokio::test(start_paused = true)]
    async fn few_attempts_wait_at_a_limit_of_the_rate() {
        for burst in 7..60 {
            let attempts = Cell::new(0);
            let acceptor = Arc::new(Mutex::new(()));
            let connect = || -> BoxFuture<'static, _> {
                let is_throttled = attempts.replace(attempts.get() + 1) >= burst;
                let acceptor = acceptor.clone();
                let accepted = tokio::spawn(async move {
                    let _turn = acceptor.lock().await;
                    sleep(Duration::from_secs(is_throttled.into())).await;
                });
                Box::pin(async move {
                    accepted.await.unwrap();
                    sleep(HANDSHAKE).await;
                    Some(())
                })
            };
            open(64, Some(HANDSHAKE), connect).await;
            let waiting = attempts.get() - burst;
            assert!(waiting <= 8, "{waiting} after a burst of {burst}");
        }
    }

    /// Like Kafka, the semaphore admits those that wait in the order of their arrival.
    #[tokio::test(start_paused = true)]
    async fn a_new_client_waits_only_briefly_while_several_pools_meet_one_limit() {
        for (pools, seconds_max) in [(1, 1), (3, 1), (6, 2)] {
            for (free, stagger_ms) in [(3, 0), (24, 100), (30, 0), (30, 150), (30, 700), (50, 50)] {
                let slots = Arc::new(Semaphore::new(free));
                let mut opening = JoinSet::new();
                for index in 0..pools {
                    let slots = slots.clone();
                    opening.spawn(async move {
                        sleep(Duration::from_millis(stagger_ms * index)).await;
                        let connect = move || -> BoxFuture<'static, _> {
                            let slots = slots.clone();
                            Box::pin(async move {
                                let slot = slots.acquire_owned().await.ok();
                                sleep(HANDSHAKE).await;
                                slot
                            })
                        };
                        open(64, Some(HANDSHAKE), connect).await
                    });
                }
                let mut longest = Duration::ZERO;
                for _ in 0..200 {
                    let began = Instant::now();
                    let slot = timeout(PROBE_WAIT, slots.acquire()).await;
                    longest = longest.max(began.elapsed());
                    drop(slot);
                    sleep(Duration::from_millis(50)).await;
                }
                let case = (pools, free, stagger_ms);
                assert!(longest.as_secs() < seconds_max, "{case:?}: {longest:?}");
            }
        }
    }
}
