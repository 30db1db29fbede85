//! The counters of share consumption on this broker.

use tarn_types::Counter;

/// Totals since the broker started.
#[derive(Debug, Default)]
pub struct ShareStats {
    /// Deliveries of records.
    pub acquired: Counter,
    /// Records that a consumer accepted.
    pub accepted: Counter,
    /// Records that a consumer released.
    pub released: Counter,
    /// Records that a consumer rejected.
    pub rejected: Counter,
    /// Records whose lock expired.
    pub expired: Counter,
    /// Records that were archived at the delivery count limit.
    pub exhausted: Counter,
    /// Reads and writes of share state that failed.
    pub state_errors: Counter,
    /// Share partitions that were moved back because their log was truncated.
    pub truncations: Counter,
}
