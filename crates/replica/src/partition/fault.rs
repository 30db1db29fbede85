//! Faults of an open log. A replica with a fault does not fetch, so it cannot rejoin the ISR that
//! it leaves (`health.rs`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::Partition;
use crate::disk;

/// How long a replica waits after a write found no space.
const FULL_RETRY_AFTER: Duration = Duration::from_secs(2);
/// Free space below which a disk still counts as full. It is more than the metadata log releases
/// from its reserve at a time.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// Why a replica should not be in the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    /// A write found no space.
    #[error("the disk is full")]
    DiskFull { retry_at: Instant },
    /// The log has a corrupt batch. It lasts until the replica is rebuilt.
    #[error("the log is corrupt")]
    Corrupt,
}

impl Fault {
    pub(super) fn disk_full() -> Fault {
        Fault::DiskFull {
            retry_at: Instant::now() + FULL_RETRY_AFTER,
        }
    }
}

impl Partition {
    pub(crate) fn fault(&self) -> Option<Fault> {
        let has_fault = self.has_fault.load(Ordering::Acquire);
        has_fault.then(|| *self.fault.lock()).flatten()
    }

    pub(crate) fn set_fault(&self, new: Option<Fault>) {
        let mut fault = self.fault.lock();
        if *fault != Some(Fault::Corrupt) {
            *fault = new;
            if !self.has_fault.swap(new.is_some(), Ordering::AcqRel) {
                self.shared.faults.fetch_add(1, Ordering::Release);
                self.shared.health_changed.notify_one();
            }
        }
    }

    /// Ends [`Fault::DiskFull`] unless the disk is still full.
    pub(crate) fn check_space(&self) {
        let free = disk::run(&self.log, || Ok(self.log.dir_state().free_bytes()));
        let is_full = matches!(free, Ok(Some(free)) if free < FREE_BYTES_MIN);
        self.set_fault(is_full.then(Fault::disk_full));
    }
}
