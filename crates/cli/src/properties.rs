//! Reads the properties files that the mirror tools are given.
//!
//! Not here: the text format, which the server crate parses, and what the keys mean.

use std::path::Path;

use tarn_security::{ClientSecurity, InvalidKey, LoginRules, Properties, Providers};
use tarn_server::parse_properties;

use crate::CliError;

/// The entries of a properties file in their order. A key that occurs twice has its last value, as
/// in Java.
///
/// # Errors
/// The file cannot be read, or a line is not in the properties format.
pub(crate) fn read(path: &Path) -> Result<Vec<(String, String)>, CliError> {
    let bytes = std::fs::read(path)
        .map_err(|e| CliError::failed(format!("cannot read {}: {e}", path.display())))?;
    let entries = parse_properties(&bytes)
        .map_err(|e| CliError::failed(format!("{}:{}: {}", path.display(), e.line, e.message)))?;
    let mut out: Vec<(String, String)> = Vec::new();
    for entry in entries {
        match out.iter_mut().find(|(key, _)| *key == entry.key) {
            Some(known) => known.1 = entry.value,
            None => out.push((entry.key, entry.value)),
        }
    }
    Ok(out)
}

/// How the tool secures a connection, by keys that its own user wrote.
pub(crate) fn security(written: Vec<(String, String)>) -> Result<ClientSecurity, InvalidKey> {
    let written: Properties = written.into_iter().collect();
    let resolved = Providers::of_tool(&written)?.resolve_all(&written)?;
    ClientSecurity::new(&resolved, &LoginRules::unrestricted())
}
