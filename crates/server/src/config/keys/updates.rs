//! What happens when a broker config is set at run time.

use super::BrokerKey;

/// Read once at startup; a value in the metadata overrides the file.
const AT_RESTART: [&str; 10] = [
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "log.cleaner.io.max.bytes.per.second",
    "mirror.failed.retry.initial.backoff.ms",
    "mirror.failed.retry.max.attempts",
    "mirror.failed.retry.max.backoff.ms",
    "mirror.num.replica.fetchers",
    "mirror.truncation.backoff.ms",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
];

/// Read from the file before there is metadata; ignoring a stored value weakens no protection.
const FILE_ONLY: [&str; 2] = ["config.providers", "sasl.login.refresh.window.factor"];

/// The effect of setting a config at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Update {
    /// Applied at once.
    Live,
    /// Stored, and applied when the broker starts.
    AtRestart,
    /// Stored, without effect.
    Ignored,
    /// Read-only, or a security setting that would not be obeyed.
    Rejected,
}

impl BrokerKey {
    pub(crate) fn update(&self) -> Update {
        let name = self.def.name;
        if self.is_dynamic() {
            Update::Live
        } else if AT_RESTART.contains(&name) {
            Update::AtRestart
        } else if FILE_ONLY.contains(&name) || self.def.dynamic {
            Update::Ignored
        } else {
            Update::Rejected
        }
    }

    /// Whether AlterConfigs rejects it.
    pub(crate) fn is_read_only(&self) -> bool {
        self.update() == Update::Rejected
    }
}
