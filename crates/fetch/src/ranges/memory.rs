//! The memory for ranges that are in flight or wait for earlier ones, shared by the whole process.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

const BYTES_MAX: usize = 256 << 20;
/// The rest is for ranges that are next in order. They wait for no other, so nothing deadlocks.
pub(super) const AHEAD_BYTES_MAX: usize = 192 << 20;

pub(super) static BUDGET: Mutex<Budget> = Mutex::new(Budget::EMPTY);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Budget {
    bytes: usize,
    /// The accounts that have any of them.
    accounts: usize,
}

impl Budget {
    const EMPTY: Budget = Budget {
        bytes: 0,
        accounts: 0,
    };
}

/// The memory of one reader. Readers get equal shares for reading ahead.
#[derive(Clone, Debug)]
pub(super) struct Account {
    budget: &'static Mutex<Budget>,
    /// Changed only while the budget is locked.
    bytes: Arc<AtomicUsize>,
}

impl Account {
    pub(super) fn new(budget: &'static Mutex<Budget>) -> Account {
        Account {
            budget,
            bytes: Arc::default(),
        }
    }

    pub(super) fn reserve(&self, bytes: usize, is_next: bool) -> Option<Reservation> {
        let mut reservation = Reservation {
            account: self.clone(),
            bytes: 0,
            is_next,
        };
        reservation.resize(bytes).then_some(reservation)
    }
}

/// Released when it is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    account: Account,
    bytes: usize,
    is_next: bool,
}

impl Reservation {
    /// Returns false, and changes nothing, if there is not enough memory.
    pub(super) fn resize(&mut self, bytes: usize) -> bool {
        let mut budget = self.account.budget.lock();
        let own_before = self.account.bytes.load(Ordering::Relaxed);
        let own = own_before - self.bytes + bytes;
        let after = Budget {
            bytes: budget.bytes - self.bytes + bytes,
            accounts: budget.accounts + usize::from(own > 0) - usize::from(own_before > 0),
        };
        let fits = if self.is_next {
            after.bytes <= BYTES_MAX
        } else {
            after.bytes.max(own * after.accounts) <= AHEAD_BYTES_MAX
        };
        if bytes > self.bytes && !fits {
            return false;
        }
        *budget = after;
        self.account.bytes.store(own, Ordering::Relaxed);
        self.bytes = bytes;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_share_the_memory_and_leave_room_for_the_next_ranges() {
        static BUDGET: Mutex<Budget> = Mutex::new(Budget::EMPTY);
        let first = Account::new(&BUDGET);
        let second = Account::new(&BUDGET);
        let mut ahead = first.reserve(192 << 20, false).unwrap();
        assert!(second.reserve(1, false).is_none());
        let mut next = second.reserve(64 << 20, true).unwrap();
        assert!(first.reserve(1, true).is_none() && !next.resize(65 << 20));
        assert!(ahead.resize(96 << 20));
        assert!(first.reserve(1, false).is_none(), "it has its half");
        assert!(second.reserve(32 << 20, false).is_some());
        drop((ahead, next));
        assert_eq!(*BUDGET.lock(), Budget::EMPTY);
    }
}
