//! Loads a node's configuration for `tarn server` and `tarn storage`, so that both see the same.

use std::path::Path;

use tarn_server::{Config, ConfigError, ConfigSources, ConfigWarning};

/// Without a file, the environment and the defaults of a single node apply. With one, the
/// environment applies only if `from_env` is set.
pub(crate) fn load(
    file: Option<&Path>,
    from_env: bool,
    overrides: &[(String, String)],
) -> Result<(Config, Vec<ConfigWarning>), ConfigError> {
    let environment: Vec<_> = match from_env || file.is_none() {
        true => std::env::vars_os().collect(),
        false => Vec::new(),
    };
    Config::from_sources(&ConfigSources {
        file,
        environment: &environment,
        overrides,
        defaults: file.is_none(),
    })
}
