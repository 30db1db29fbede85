//! The broker configs that the files and variables of a mirror's credentials need. Pure.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use tarn_security::{NamedResources, Properties, REMOTE_PATHS, REMOTE_VARIABLES};

use super::facts::{Destination, SetupRequest};

/// A broker rejects any other path, whichever directories it allows.
fn is_plain(file: &Path) -> bool {
    file.is_absolute() && !file.components().any(|part| part == Component::ParentDir)
}

/// The line keeps the `allowed` entries, which other mirrors may need.
fn line_to_set(key: &str, allowed: Option<&[String]>, missing: BTreeSet<String>) -> Option<String> {
    if missing.is_empty() {
        return None;
    }
    let missing = Vec::from_iter(missing).join(",");
    let Some(allowed) = allowed else {
        return Some(format!(
            "--config-file needs {missing} in {key} on every broker. That config could not be read."
        ));
    };
    let present = String::from_iter(allowed.iter().map(|entry| format!("{entry},")));
    Some(format!(
        "The brokers do not allow what --config-file refers to, so apply will fail. Set this in \
         the properties of every broker, and restart it: {key}={present}{missing}"
    ))
}

pub(super) fn warnings(request: &SetupRequest, destination: &Destination) -> Vec<String> {
    let named = NamedResources::of(&Properties::from_iter(request.configs.iter().cloned()));
    let paths = destination.allowed_paths.as_deref();
    let variables = destination.allowed_variables.as_deref();
    let mut warnings = Vec::new();
    let mut directories = BTreeSet::new();
    for file in &named.files {
        let mut allowed = paths.unwrap_or_default().iter();
        if !is_plain(file) {
            warnings.push(format!(
                "--config-file refers to {}, so apply will fail. Use an absolute path without \
                 \"..\".",
                file.display()
            ));
        } else if !allowed.any(|directory| file.starts_with(directory)) {
            directories.extend(file.parent().map(|parent| parent.display().to_string()));
        }
    }
    let mut missing_variables = named.variables;
    missing_variables.retain(|name| !variables.unwrap_or_default().contains(name));
    warnings.extend(line_to_set(REMOTE_PATHS, paths, directories));
    warnings.extend(line_to_set(REMOTE_VARIABLES, variables, missing_variables));
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_brokers_do_not_allow_gets_a_line() {
        let (store, password) = ("ssl.truststore.location", "ssl.truststore.password");
        let keytab = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
                      keyTab=\"/new/mirror.keytab\" principal=\"mirror\";";
        let line = Some("allowed.paths=/old,/new");
        for (key, value, ending) in [
            (store, "/old/tls/ca.pem", None),
            (store, "/new/ca.pem", line),
            (store, "/older/ca.pem", Some("allowed.paths=/old,/older")),
            (store, "ca.pem", Some("without \"..\".")),
            (store, "/old/../ca.pem", Some("without \"..\".")),
            (password, "${directory:/old:password}", None),
            (password, "${directory:/new:password}", line),
            (password, "${file:/new/secrets:password}", line),
            (password, "${env:OLD}", None),
            (password, "${env:NEW}", Some("allowed.variables=OLD,NEW")),
            (password, "/new/is-a-password", None),
            ("sasl.jaas.config", keytab, line),
        ] {
            let request = SetupRequest {
                configs: vec![(key.into(), value.into())],
                ..SetupRequest::default()
            };
            let destination = Destination {
                allowed_paths: Some(vec!["/old".into()]),
                allowed_variables: Some(vec!["OLD".into()]),
                ..Destination::default()
            };
            let text = warnings(&request, &destination).concat();
            let is_expected = ending.map_or(text.is_empty(), |ending| text.ends_with(ending));
            assert!(is_expected, "{value}: {text}");
        }
    }
}
