//! The configs of the readiness check.

use std::time::Duration;

use super::MirrorConfig;

/// The ids of the items of a readiness check, in the order of the report.
pub const ITEM_IDS: [&str; 20] = [
    "source",
    "partitions",
    "rpo",
    "topics",
    "related-topics",
    "groups",
    "consistent-point",
    "applications",
    "features",
    "credentials",
    "acls",
    "configs",
    "brokers",
    "replication",
    "disk",
    "certificates",
    "verify",
    "fences",
    "node-ids",
    "clients",
];

/// The `mirror.check.*` configs of a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckSettings {
    /// The time between two background checks; `None` if they are disabled.
    pub interval: Option<Duration>,
    /// The highest RPO that passes.
    pub rpo_ms_max: i64,
    /// The highest age of the last verification that passes.
    pub verify_age_ms_max: i64,
    /// The least free space of a log directory that passes, in percent.
    pub disk_free_percent_min: i64,
    /// The shortest remaining validity of a certificate that passes.
    pub certificate_validity_ms_min: i64,
    /// Ids of items that do not count.
    pub ignored_items: Vec<String>,
    /// Patterns of topics, groups and principals that need not be on this cluster.
    pub ignored_names: Vec<String>,
}

impl MirrorConfig {
    /// `mirror.check.*`.
    pub fn check_settings(&self) -> CheckSettings {
        let interval_ms = self.number("mirror.check.interval.ms").unsigned_abs();
        CheckSettings {
            interval: (interval_ms > 0).then(|| Duration::from_millis(interval_ms)),
            rpo_ms_max: self.number("mirror.check.max.rpo.ms"),
            verify_age_ms_max: self.number("mirror.check.max.verify.age.ms"),
            disk_free_percent_min: self.number("mirror.check.min.disk.free.percent"),
            certificate_validity_ms_min: self.number("mirror.check.min.certificate.validity.ms"),
            ignored_items: self.list("mirror.check.ignore.items"),
            ignored_names: self.list("mirror.check.ignore.names"),
        }
    }
}
