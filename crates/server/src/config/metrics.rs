//! The keys of the HTTP listener and the rules between them. Not here: its `ssl.*` keys, which are
//! those of any listener (`tls.rs`).

use tarn_security::Secret;

use super::rules::invalid;
use super::{Config, ConfigError, Listener, http, keys};

/// Its name in `listener.name.NAME.ssl.*`, in the log and in labels.
pub(crate) const METRICS_LISTENER_NAME: &str = "METRICS";

/// The listener that `metrics.listener` asks for.
pub(super) fn listener(config: &Config) -> Result<Option<Listener>, ConfigError> {
    let refused = |key: &str, message: &str| Err(invalid(&config.set, key, message));
    let Some(listener) = http::listener(config, keys::METRICS_LISTENER, METRICS_LISTENER_NAME)?
    else {
        return Ok(None);
    };
    // Half a login, or a reference that resolves to nothing, must not leave the listener open.
    let login = [
        keys::METRICS_BASIC_AUTH_USERNAME,
        keys::METRICS_BASIC_AUTH_PASSWORD,
    ];
    let lacking = login
        .iter()
        .find(|key| config.text(**key).is_none_or(str::is_empty));
    match lacking {
        Some(key) if login.iter().any(|key| config.is_set(key.name())) => refused(
            key.name(),
            "is empty; set both user name and password, or neither",
        ),
        _ => Ok(Some(listener)),
    }
}

impl Config {
    /// `USER:PASSWORD` that `/metrics` asks for; `None` = it is open.
    pub(crate) fn metrics_login(&self) -> Option<Secret> {
        let user = self.text(keys::METRICS_BASIC_AUTH_USERNAME)?;
        let password = self.text(keys::METRICS_BASIC_AUTH_PASSWORD)?;
        Some(Secret::new(format!("{user}:{password}")))
    }
}
