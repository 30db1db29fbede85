//! The keys of the sync of group offsets, typed. Not here: their table (`keys`).

use std::time::Duration;

use super::{BrokerSettings, MirrorConfig};

impl MirrorConfig {
    /// `mirror.groups.include` and `mirror.groups.exclude`, as written.
    pub fn group_lists(&self) -> (Vec<String>, Vec<String>) {
        (
            self.list("mirror.groups.include"),
            self.list("mirror.groups.exclude"),
        )
    }

    /// `mirror.groups.sync.interval.ms`, or the interval of the refresh.
    pub fn group_sync_interval(&self, broker: &BrokerSettings) -> Duration {
        let own = self.integer("mirror.groups.sync.interval.ms");
        let ms = own.unwrap_or_else(|| self.refresh_interval_ms(broker));
        Duration::from_millis(ms.unsigned_abs())
    }

    /// `mirror.groups.outputs`, as written.
    pub fn group_outputs(&self) -> Vec<String> {
        self.list("mirror.groups.outputs")
    }

    /// `mirror.groups.follow.enable`.
    pub fn follows_groups(&self) -> bool {
        self.flag("mirror.groups.follow.enable")
    }

    /// `mirror.transactions.tracking.enable`.
    pub fn tracks_transactions(&self) -> bool {
        self.flag("mirror.transactions.tracking.enable")
    }

    /// `mirror.transactions.max.wait.ms`.
    pub fn transaction_wait_max_ms(&self) -> i64 {
        self.number("mirror.transactions.max.wait.ms")
    }

    /// `mirror.groups.final.sync.timeout.ms`.
    pub fn final_group_sync_timeout(&self) -> Duration {
        let ms = self.number("mirror.groups.final.sync.timeout.ms");
        Duration::from_millis(ms.unsigned_abs())
    }
}
