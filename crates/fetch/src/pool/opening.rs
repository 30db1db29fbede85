//! Opens connections without holding the last ones that a broker accepts.
//!
//! At `max.connections`, Kafka does not reject a connection, but stops accepting. Its other clients
//! then wait too. So an attempt that takes much longer than the others is given up, and some of the
//! new connections are closed at once.

use std::time::Duration;

use tarn_types::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// So many connections are left to the broker's other clients.
pub(super) const SPARE_CONNECTIONS: usize = 4;
/// The most attempts at a time. Kafka queues 50 connections, and drops the next client's handshake.
const WAVE_MAX: usize = 24;
/// The longest wait for the next of several attempts that began together.
const GAP_MAX: Duration = Duration::from_millis(200);
/// The longest wait for the single attempt that measures a handshake.
const PROBE_WAIT: Duration = Duration::from_secs(5);
/// Stalled attempts are repeated, since a lost packet also delays one.
const STALLS_MAX: usize = 4;
/// The broker is at its limit after so many stalls in a row without more connections than before.
const FUTILE_STALLS_MAX: usize = 2;

/// Why no more connections were opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Complete,
    /// The broker has rejected a connection, or accepts none any more.
    Limited,
    /// Attempts kept stalling while others succeeded, as on a link that loses packets.
    Slow,
}

/// The result of attempts that began together.
struct Wave<C> {
    opened: Vec<C>,
    is_rejected: bool,
    /// The duration of the fastest attempt, if any has ended.
    handshake: Option<Duration>,
}

async fn wave<C: Send + 'static>(
    mut attempts: JoinSet<Option<C>>,
    first_wait: Duration,
) -> Wave<C> {
    let began = Instant::now();
    let mut wait = first_wait;
    let mut wave = Wave {
        opened: Vec::new(),
        is_rejected: false,
        handshake: None,
    };
    while let Ok(Some(outcome)) = timeout(wait, attempts.join_next()).await {
        wave.handshake.get_or_insert_with(|| began.elapsed());
        wait = GAP_MAX;
        match outcome.ok().flatten() {
            Some(connection) => wave.opened.push(connection),
            None => wave.is_rejected = true,
        }
    }
    wave
}

/// Opens at most `count` connections. `handshake` is how long one took before, if that is known.
pub(super) async fn open<C: Send + 'static>(
    count: usize,
    mut handshake: Option<Duration>,
    connect: impl Fn() -> BoxFuture<'static, Option<C>>,
) -> (Vec<C>, End) {
    let mut opened = Vec::new();
    let mut most = 0;
    let mut stalls = 0;
    let mut futile_stalls = 0;
    while opened.len() < count {
        let (size, first_wait) = match handshake {
            Some(time) => (WAVE_MAX.min(count - opened.len()), time * 3 / 2 + GAP_MAX),
            None => (1, PROBE_WAIT),
        };
        let wave = wave((0..size).map(|_| connect()).collect(), first_wait).await;
        let has_stalled = wave.opened.len() < size;
        opened.extend(wave.opened);
        if wave.is_rejected || has_stalled && handshake.is_none() {
            return (opened, End::Limited);
        }
        // A full link slows all attempts alike. The long wait for a probe must hold no connection.
        handshake = wave.handshake.or(handshake.filter(|_| !opened.is_empty()));
        if opened.len() > most {
            most = opened.len();
            futile_stalls = 0;
        } else if has_stalled {
            futile_stalls += 1;
        }
        if futile_stalls == FUTILE_STALLS_MAX {
            return (opened, End::Limited);
        }
        if has_stalled {
            stalls += 1;
            opened.truncate(opened.len().saturating_sub(SPARE_CONNECTIONS));
        }
        if stalls == STALLS_MAX {
            return (opened, End::Slow);
        }
    }
    (opened, End::Complete)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use tokio::sync::Semaphore;
    use tokio::time::sleep;

    use super::*;

    /// Three round trips of 70 ms.
    const HANDSHAKE: Duration = Duration::from_millis(210);

    #[tokio::test(start_paused = true)]
    async fn a_lost_packet_or_a_slow_link_is_no_limit() {
        type Stalls = fn(usize) -> bool;
        let known = Some(HANDSHAKE);
        let cases: [(Stalls, Option<Duration>, u32, usize, End); 7] = [
            (|_| false, known, 1, 32, End::Complete),
            (|_| false, None, 1, 32, End::Complete),
            (|_| false, known, 10, 32, End::Complete),
            (|n| n == 7, known, 1, 32, End::Complete),
            (|n| n % 2 == 1, known, 1, 22, End::Slow),
            (|n| n >= 30, known, 1, 22, End::Limited),
            (|_| true, known, 1, 0, End::Limited),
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
                        let (mut opened, end) = open(64, Some(HANDSHAKE), connect).await;
                        if end == End::Limited {
                            opened.truncate(opened.len() / 2);
                        }
                        opened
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
