//! Counts events by the second of the clock. Approximate, and without a lock.

use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};

use tarn_types::TimeMs;

#[derive(Debug, Default)]
pub(crate) struct Rate {
    /// The current second since the epoch, and its events.
    second: AtomicI64,
    events: AtomicU32,
    previous_events: AtomicU32,
}

impl Rate {
    /// Counts an event. Returns whether it is the first of its second.
    pub(crate) fn count(&self, now: TimeMs) -> bool {
        let (second, last) = (now.0 / 1000, self.second.load(Ordering::Relaxed));
        // Threads can arrive out of order by a second; more than that is a change of the clock.
        let is_first = second != last && second != last - 1;
        if is_first {
            self.second.store(second, Ordering::Relaxed);
            let events = self.events.swap(0, Ordering::Relaxed);
            let previous = if second == last + 1 { events } else { 0 };
            self.previous_events.store(previous, Ordering::Relaxed);
        }
        self.events.fetch_add(1, Ordering::Relaxed);
        is_first
    }

    /// The events of the second before that of `now`.
    pub(crate) fn per_second(&self, now: TimeMs) -> u32 {
        match now.0 / 1000 - self.second.load(Ordering::Relaxed) {
            -1 | 0 => self.previous_events.load(Ordering::Relaxed),
            1 => self.events.load(Ordering::Relaxed),
            _ => 0,
        }
    }
}
