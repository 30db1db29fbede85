//! Counts the bytes of the answer a connection is making, against `response.max.bytes` and the
//! budget of answers. A connection makes one answer at a time. Not here: what is left out of an
//! answer that gets too long (the handlers).

use parking_lot::Mutex;
use tarn_wire::ErrorCode;
use tokio::sync::OwnedSemaphorePermit;

use super::budget::{BudgetShare, Charge};

/// Answers up to this length are not charged: nearly all are shorter.
const FREE_BYTES: usize = 64 << 10;
/// The budget is charged in steps of so many bytes.
const STEP_BYTES: usize = 256 << 10;

/// The meter of one connection.
#[derive(Debug)]
pub(crate) struct AnswerMeter {
    share: BudgetShare,
    bytes_max: usize,
    running: Mutex<Running>,
}

/// The size of a part of a response.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Size {
    /// On the wire; limited by `response.max.bytes`.
    pub(crate) bytes: usize,
    /// In memory; charged to the budget.
    pub(crate) memory: usize,
}

impl Size {
    /// A part that is held only in its encoded form.
    pub(crate) fn encoded(bytes: usize) -> Size {
        Size {
            bytes,
            memory: bytes,
        }
    }
}

#[derive(Debug, Default)]
struct Running {
    size: Size,
    charge: Option<Charge>,
    _building: Option<OwnedSemaphorePermit>,
}

impl AnswerMeter {
    /// `bytes_max`: longest answer whose length its request does not bound.
    pub(crate) fn new(share: BudgetShare, bytes_max: usize) -> AnswerMeter {
        AnswerMeter {
            share,
            bytes_max,
            running: Mutex::default(),
        }
    }

    /// Counts `size` more. The code is for the part that stays out: POLICY_VIOLATION when the
    /// answer gets too long (ask for less), THROTTLING_QUOTA_EXCEEDED when there is no memory for
    /// it now (ask again).
    pub(crate) fn take(&self, size: Size) -> Result<(), ErrorCode> {
        let mut running = self.running.lock();
        let next = Size {
            bytes: running.size.bytes.saturating_add(size.bytes),
            memory: running.size.memory.saturating_add(size.memory),
        };
        if next.bytes > self.bytes_max {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        if next.bytes > FREE_BYTES {
            let charge = running.charge.get_or_insert_with(|| self.share.charge());
            if !charge.try_grow(next.memory.next_multiple_of(STEP_BYTES)) {
                return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
            }
        }
        running.size = next;
        Ok(())
    }

    /// Waits until the budget has room for a whole response of `bytes`, and charges it. For a
    /// response from which nothing can be left out; `response.max.bytes` does not apply.
    pub(crate) async fn wait_for(&self, bytes: usize) {
        if bytes <= FREE_BYTES {
            return;
        }
        let mut charge = self.share.charge();
        charge.grow(bytes).await;
        let building = self.share.begin_building().await;
        *self.running.lock() = Running {
            size: Size::encoded(bytes),
            charge: Some(charge),
            _building: building,
        };
    }

    /// Raises the charge of a response that is built in its encoded form to `bytes`, if the budget
    /// has room now. `response.max.bytes` does not apply.
    pub(crate) fn try_hold(&self, bytes: usize) -> bool {
        if bytes <= FREE_BYTES {
            return true;
        }
        let mut running = self.running.lock();
        let charge = running.charge.get_or_insert_with(|| self.share.charge());
        charge.try_grow(bytes)
    }

    /// As [`AnswerMeter::try_hold`], but waits for room.
    pub(crate) async fn hold(&self, bytes: usize) {
        if self.try_hold(bytes) {
            return;
        }
        let mut charge = self.finish().unwrap_or_else(|| self.share.charge());
        charge.grow(bytes).await;
        self.running.lock().charge = Some(charge);
    }

    /// The answer is made: gives what it was charged with, and begins anew.
    pub(crate) fn finish(&self) -> Option<Charge> {
        std::mem::take(&mut *self.running.lock()).charge
    }
}

#[cfg(test)]
mod tests {
    use super::super::budget::{ByteBudget, Shares};
    use super::*;

    /// An answer has a longest length, and takes its bytes from the budget until it has left.
    #[test]
    fn an_answer_is_bounded_and_charged() {
        let budget = ByteBudget::new(1 << 20, Shares::WHOLE);
        let share = || budget.share([127, 0, 0, 1].into());
        let (one, two) = (
            AnswerMeter::new(share(), 700 << 10),
            AnswerMeter::new(share(), 1 << 20),
        );
        one.take(Size::encoded(600 << 10)).unwrap();
        assert_eq!(
            one.take(Size::encoded(200 << 10)),
            Err(ErrorCode::POLICY_VIOLATION)
        );
        one.take(Size::encoded(50 << 10)).unwrap();
        assert_eq!(
            two.take(Size::encoded(700 << 10)),
            Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED)
        );
        let charge = one.finish();
        assert!(charge.is_some());
        assert_eq!(
            two.take(Size::encoded(700 << 10)),
            Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED)
        );
        drop(charge);
        two.take(Size::encoded(700 << 10)).unwrap();
        one.take(Size::encoded(10)).unwrap();
        assert!(one.finish().is_none(), "a short answer is free");
    }
}
