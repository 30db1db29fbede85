//! Resolves the references in the broker's own file, and finds what that file allows configuration
//! that arrives by a request. Not here: what a reference is (`tarn_security`).

use std::collections::BTreeMap;
use std::path::PathBuf;

use tarn_security::sasl::keytab_of;
use tarn_security::{InvalidKey, LoginRules, Properties, Providers, RemoteRules};

use super::rules::invalid;
use super::{Config, ConfigError, SetValue};

const JAAS: &str = "sasl.jaas.config";

/// Replaces every reference; gives the keys as they were written.
pub(super) fn resolve(set: &mut BTreeMap<String, SetValue>) -> Result<Properties, ConfigError> {
    let written: Properties = set.iter().map(|(key, set)| (key, &set.value)).collect();
    let resolved = Providers::of_broker(&written)
        .and_then(|providers| providers.resolve_all(&written))
        .map_err(|error| invalid(set, &error.key, error.reason))?;
    for (key, set) in set {
        set.value = resolved.raw(key).unwrap_or_default().to_owned();
    }
    Ok(written)
}

/// Whatever directories are allowed, no request may name the broker's `files`, its data, its keytab
/// or a store with its private key.
pub(super) fn remote_rules(
    config: &Config,
    written: &Properties,
    files: Vec<PathBuf>,
) -> Result<RemoteRules, ConfigError> {
    let mut reserved = config.log_dirs.clone();
    reserved.push(config.metadata_log_dir.clone());
    reserved.extend(files);
    let is_keystore = |(key, _): &(&str, &str)| key.ends_with("ssl.keystore.location");
    let keystores = config.static_pairs().filter(is_keystore);
    reserved.extend(keystores.map(|(_, path)| PathBuf::from(path.trim())));
    for (key, entry) in config.static_pairs() {
        if key.ends_with(JAAS) {
            let keytab = keytab_of(&Properties::from_iter([(JAAS, entry)]));
            reserved.extend(keytab.map(PathBuf::from));
        }
    }
    let located = |error: InvalidKey| invalid(&config.set, &error.key, error.reason);
    Ok(RemoteRules {
        providers: Providers::of_requests(written, reserved).map_err(located)?,
        login: LoginRules::of(&config.static_pairs().collect()),
    })
}
