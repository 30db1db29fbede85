//! Explains a partition that makes no progress although no request has failed.

use std::collections::HashMap;

use parking_lot::Mutex;
use tarn_mirror_model::config::Isolation;
use tarn_types::{NodeId, now_ms};
use tarn_wire::Str;

use super::lag::Exchange;
use super::mirror::MirrorPlane;
use super::partition_state::{LogEnds, PartitionFetchState};
use crate::seam::FetchProgress;

/// How long a partition may make no progress before a reason is shown.
const STALL_MS: i64 = 3_000;
/// A response that takes this long keeps other partitions waiting.
const SLOW_RESPONSE_MS: i64 = 2_000;

/// When each source broker last sent records of a backlog, epoch ms. While it does so, its other
/// partitions wait for their turn, which is lag and not a fault.
#[derive(Debug, Default)]
pub(super) struct BusyBrokers(Mutex<HashMap<NodeId, i64>>);

impl BusyBrokers {
    fn contains(&self, node: NodeId, now_ms: i64) -> bool {
        let last_ms = self.0.lock().get(&node).copied();
        last_ms.is_some_and(|ms| (now_ms - ms).abs() < STALL_MS)
    }
}

/// The progress of one partition since it was assigned.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watchdog {
    local_end: i64,
    is_behind: bool,
    /// When the partition was assigned, last moved or fell behind, epoch ms.
    since_ms: i64,
    /// Since then a response had room for its records and held none.
    pub(super) is_withheld: bool,
    /// The source's last stable offset.
    pub(super) stable_end: i64,
}

impl MirrorPlane {
    /// Takes note of a response whose records were appended; `is_behind` = the source has more.
    pub(super) fn note_append(
        &self,
        partition: &PartitionFetchState,
        is_behind: bool,
        at: Exchange,
    ) {
        if (is_behind || at.answered_ms - at.sent_ms > SLOW_RESPONSE_MS)
            && let Some(node) = partition.with(|s| s.fetch_from())
        {
            self.busy_brokers.0.lock().insert(node, at.answered_ms);
        }
    }

    /// Why a partition does not progress, and since when.
    pub(super) fn stall_reason(
        &self,
        partition: &PartitionFetchState,
        progress: &FetchProgress,
    ) -> Option<(Str, i64)> {
        // Describe shows the throttle.
        if progress.throttle.as_ref().is_some_and(|it| it.holds_back) {
            return None;
        }
        let (settings, now_ms) = (self.settings(), now_ms());
        let watchdog = partition.tracker.lock().watchdog;
        // An idle Fetch waits twice as long as configured, and is noted at the next scan.
        let scan_ms = tarn_fetch::scan_every(self.assigned.lock().len()).as_millis() as i64;
        let wait_ms = i64::from(settings.fetch.wait_ms_max);
        let (heard_ms, usual_ms) = match progress.last_fetch_ms.max(progress.source_end_ms) {
            Some(ms) => (ms.max(watchdog.since_ms), 2 * wait_ms + scan_ms),
            None => (watchdog.since_ms, wait_ms),
        };
        let node = partition.with(|s| s.fetch_from());
        let is_queued = node.is_some_and(|node| self.busy_brokers.contains(node, now_ms));
        if !is_queued && now_ms - heard_ms >= usual_ms + STALL_MS {
            let text = match node {
                Some(node) => format!("no response from source broker {node}"),
                None => "no response from the source to a metadata request".to_owned(),
            };
            return Some((text.into(), heard_ms));
        }
        let text = watchdog.reason(settings.fetch.isolation, is_queued, now_ms)?;
        Some((text.into(), watchdog.since_ms))
    }
}

impl Watchdog {
    pub(super) fn new(ends: LogEnds, now_ms: i64) -> Watchdog {
        Watchdog {
            local_end: ends.local,
            is_behind: ends.source > ends.local,
            since_ms: now_ms,
            is_withheld: false,
            stable_end: -1,
        }
    }

    pub(super) fn observe(&mut self, ends: LogEnds, now_ms: i64) {
        let is_behind = ends.source > ends.local;
        if (ends.local, is_behind) != (self.local_end, self.is_behind) {
            (self.local_end, self.is_behind) = (ends.local, is_behind);
            (self.since_ms, self.is_withheld) = (now_ms, false);
        }
    }

    /// Why a partition that is behind does not move, if that has lasted.
    fn reason(&self, isolation: Isolation, is_queued: bool, now_ms: i64) -> Option<&'static str> {
        if !self.is_behind || now_ms - self.since_ms < STALL_MS {
            None
        } else if self.is_withheld {
            Some(
                "the source has more records but returns none, so the fetch size is reduced; its \
                 remote storage may be slow",
            )
        } else if isolation == Isolation::ReadCommitted && self.stable_end == self.local_end {
            Some("waiting for an open transaction at the source (read_committed)")
        } else if is_queued {
            None
        } else {
            Some(
                "waiting for the next batch: it is incomplete, or other partitions are served \
                 first",
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_busy_broker_is_no_fault_but_hides_no_other_reason() {
        let mut watchdog = Watchdog::new(
            LogEnds {
                source: 9,
                local: 4,
            },
            0,
        );
        let has_reason = |watchdog: Watchdog, is_queued| {
            let reason = watchdog.reason(Isolation::ReadCommitted, is_queued, STALL_MS);
            reason.is_some()
        };
        assert!(has_reason(watchdog, false));
        assert!(!has_reason(watchdog, true));
        watchdog.stable_end = 4;
        assert!(has_reason(watchdog, true));
        watchdog.stable_end = 9;
        watchdog.is_withheld = true;
        assert!(has_reason(watchdog, true));
    }
}
