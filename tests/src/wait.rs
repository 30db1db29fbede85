//! Owns waiting for something to become true, with a deadline and a sentence for the failure.

use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The pause before the next probe. A probe that runs a command would keep half of a CPU busy, so
/// a slow probe gets a longer pause. That pause prolongs a wait by at most a twentieth.
fn pause(probe_time: Duration, waited: Duration) -> Duration {
    (probe_time * 3).min(waited / 20).clamp(POLL, PAUSE_MAX)
}

/// Calls `probe` until it gives a value.
///
/// # Panics
/// When `limit` passes first; the text names `what` and the last reason that the probe gave.
pub fn until<T>(limit: Duration, what: &str, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    let deadline = began + limit;
    loop {
        let probe_began = Instant::now();
        match probe() {
            Ok(value) => return value,
            Err(reason) => assert!(
                Instant::now() < deadline,
                "{what}: not within {limit:?}; last seen: {reason}"
            ),
        }
        std::thread::sleep(pause(probe_began.elapsed(), began.elapsed()));
    }
}

/// Checks that `probe` stays `Ok` for the whole of `span`.
///
/// # Panics
/// At the first `Err`.
pub fn stays(span: Duration, what: &str, mut probe: impl FnMut() -> Result<(), String>) {
    let end = Instant::now() + span;
    while Instant::now() < end {
        if let Err(reason) = probe() {
            panic!("{what}: {reason}");
        }
        std::thread::sleep(POLL);
    }
}
