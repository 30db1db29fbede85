//! Opens connections without holding the last ones that a broker accepts.
//!
//! At `max.connections`, Kafka does not reject a connection, but stops accepting. Its other clients
//! then wait too, so an attempt that takes much longer than the others is given up.

use std::time::Duration;

use tarn_types::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The longest wait for the next of several attempts that began together.
const GAP_MAX: Duration = Duration::from_millis(200);
/// The longest wait for the first of them. A full link slows all attempts alike.
const FIRST_WAIT: Duration = Duration::from_secs(5);
/// Slow attempts are repeated, since a lost packet also delays one.
const WAVES_MAX: usize = 4;

/// Why no more connections were opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Complete,
    /// The broker has rejected a connection, or accepts none any more.
    Limited,
    /// Every wave opened some, as on a link that loses packets.
    Slow,
}

/// Opens at most `count` connections.
pub(super) async fn open<C: Send + 'static>(
    count: usize,
    connect: impl Fn() -> BoxFuture<'static, Option<C>>,
) -> (Vec<C>, End) {
    let mut opened = Vec::new();
    let mut first_wait = FIRST_WAIT;
    for _ in 0..WAVES_MAX {
        let mut attempts: JoinSet<Option<C>> = (opened.len()..count).map(|_| connect()).collect();
        let began = Instant::now();
        let Ok(Some(first)) = timeout(first_wait, attempts.join_next()).await else {
            return (opened, End::Limited);
        };
        first_wait = began.elapsed() * 3 / 2 + GAP_MAX;
        let mut outcomes = vec![first.ok().flatten()];
        while let Ok(Some(next)) = timeout(GAP_MAX, attempts.join_next()).await {
            outcomes.push(next.ok().flatten());
        }
        let is_rejected = outcomes.iter().any(Option::is_none);
        opened.extend(outcomes.into_iter().flatten());
        if is_rejected {
            return (opened, End::Limited);
        }
        if opened.len() == count {
            return (opened, End::Complete);
        }
    }
    (opened, End::Slow)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Three round trips of 70 ms.
    const HANDSHAKE: Duration = Duration::from_millis(210);

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_stops_accepting_is_noticed_in_a_second_and_a_lost_packet_is_no_limit() {
        type Stalls = fn(usize) -> bool;
        let cases: [(Stalls, usize, End, u64); 4] = [
            (|_| false, 32, End::Complete, 1),
            (|n| n >= 30, 30, End::Limited, 1),
            (|n| n == 7, 32, End::Complete, 1),
            (|n| n % 2 == 1, 30, End::Slow, 2),
        ];
        for (stalls, count, end, seconds_max) in cases {
            let attempts = Cell::new(0);
            let connect = || -> BoxFuture<'static, Option<()>> {
                let is_stalled = stalls(attempts.replace(attempts.get() + 1));
                Box::pin(async move {
                    tokio::time::sleep(if is_stalled { FIRST_WAIT } else { HANDSHAKE }).await;
                    Some(())
                })
            };
            let limit = Duration::from_secs(seconds_max);
            let (opened, found) = timeout(limit, open(32, connect)).await.unwrap();
            assert_eq!((opened.len(), found), (count, end));
        }
    }
}
