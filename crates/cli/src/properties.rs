//! Reads the properties files that the mirror tools are given.
//!
//! Not here: the text format, which the security crate parses, and what the keys mean.

use std::collections::HashMap;
use std::path::Path;

use tarn_client::Cluster;
use tarn_mirror_model::config::tools::ignored_by_tools;
use tarn_mirror_model::config::unknown::is_harmless;
use tarn_security::properties_file::{self, SyntaxError};
use tarn_security::{ClientSecurity, InvalidKey, LoginRules, Properties, Providers, input};

use crate::CliError;

/// The entries of a properties file in their order. A key that occurs twice has its last value, as
/// in Java.
///
/// # Errors
/// The file cannot be read, or a line is not in the properties format.
pub(crate) fn read(path: &Path) -> Result<Vec<(String, String)>, CliError> {
    parse(path, &text(path)?)
}

/// The decoded content of a text file.
pub(crate) fn text(path: &Path) -> Result<String, CliError> {
    input::read_text(path)
        .map_err(|e| CliError::failed(format!("cannot read {}: {e}", path.display())))
}

pub(crate) fn located(path: &Path, error: &SyntaxError) -> CliError {
    CliError::failed(format!(
        "{}:{}: {}",
        path.display(),
        error.line,
        error.message
    ))
}

/// The file of `--mirror-config`, without the properties that a mirror does not use. One warning
/// names them; their values, which may be secrets, are not sent.
pub(crate) fn mirror_config(path: &Path) -> Result<Vec<(String, String)>, CliError> {
    let mut entries = read(path)?;
    let ignored = entries.extract_if(.., |(key, _)| is_harmless(key));
    let ignored: Vec<String> = ignored.map(|(key, _)| key).collect();
    if !ignored.is_empty() {
        let (path, ignored) = (path.display(), ignored.join(", "));
        eprintln!("Warning: {path}: ignored, because a mirror does not use them: {ignored}");
    }
    Ok(entries)
}

/// As [`read`], for the `text` of the file at `path`.
pub(crate) fn parse(path: &Path, text: &str) -> Result<Vec<(String, String)>, CliError> {
    let entries = properties_file::parse(text).map_err(|error| located(path, &error))?;
    let (mut out, mut positions) = (Vec::<(String, String)>::new(), HashMap::new());
    for entry in entries {
        let position = *positions.entry(entry.key.clone()).or_insert(out.len());
        match out.get_mut(position) {
            Some(known) => known.1 = entry.value,
            None => out.push((entry.key, entry.value)),
        }
    }
    Ok(out)
}

/// The security settings in the file of `--command-config`.
pub(crate) fn command_config(path: Option<&Path>) -> Result<ClientSecurity, CliError> {
    client_config("--command-config", path)
}

/// The settings in the file of `option`. One warning names those that only a mirror obeys.
pub(crate) fn client_config(option: &str, path: Option<&Path>) -> Result<ClientSecurity, CliError> {
    let Some(path) = path else {
        return Ok(ClientSecurity::default());
    };
    let invalid = |error: InvalidKey| CliError::failed(format!("{option}: {error}"));
    let keys = resolved(read(path)?).map_err(invalid)?;
    if let Some(warning) = ignored_by_tools(&keys) {
        eprintln!("Warning: {}: {warning}", path.display());
    }
    ClientSecurity::new(&keys, &LoginRules::of_tool()).map_err(invalid)
}

/// The settings with which `setup` inspects the source. The file is the mirror's own, so the
/// properties that only a mirror obeys draw no warning.
pub(crate) fn mirror_security(path: &Path) -> Result<ClientSecurity, CliError> {
    security(read(path)?).map_err(|error| CliError::failed(format!("--config-file: {error}")))
}

/// A client for `--bootstrap-server` and `--command-config`.
pub(crate) fn client(bootstrap: &str, config: Option<&Path>) -> Result<Cluster, CliError> {
    let cluster = tarn_admin::cluster_client(bootstrap, &command_config(config)?)?;
    Ok(tarn_admin::with_contact_check(
        &cluster,
        crate::terminal::events(drop),
    ))
}

/// A client for `--to-bootstrap-server` and `--to-command-config`.
pub(crate) fn target_client(bootstrap: &str, config: Option<&Path>) -> Result<Cluster, CliError> {
    let security = client_config("--to-command-config", config)?;
    tarn_admin::cluster_client(bootstrap, &security).map_err(|_| {
        CliError::failed(format!(
            "Invalid --to-bootstrap-server: '{bootstrap}' is not HOST:PORT"
        ))
    })
}

/// How the tool secures a connection, by keys that its own user wrote.
pub(crate) fn security(written: Vec<(String, String)>) -> Result<ClientSecurity, InvalidKey> {
    ClientSecurity::new(&resolved(written)?, &LoginRules::of_tool())
}

/// The user that these keys log in as, if they name one.
pub(crate) fn user_name(written: Vec<(String, String)>) -> Option<String> {
    tarn_security::sasl::user_name(&resolved(written).ok()?)
}

fn resolved(written: Vec<(String, String)>) -> Result<Properties, InvalidKey> {
    let written: Properties = written.into_iter().collect();
    Providers::of_tool(&written)?.resolve_all(&written)
}
