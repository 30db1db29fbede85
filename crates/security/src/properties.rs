//! The keys that were set for one listener or one client, under Kafka's names. Not here: what a key
//! means, and its default.

use std::collections::BTreeMap;

use crate::Secret;

/// Keys with their values. `Debug` shows no value, since any of them may be a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties(BTreeMap<String, Secret>);

impl Properties {
    /// The value as it was set, also an empty one.
    pub fn raw(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(Secret::expose)
    }

    /// The value without blanks around it; `None` when it is not set, or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.raw(key).map(str::trim).filter(|text| !text.is_empty())
    }

    /// All keys in order, with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (&**key, value.expose()))
    }

    /// These keys, where `PREFIX` + `KEY` takes the place of `KEY`: `listener.name.external.`.
    #[must_use]
    pub fn overridden_by(&self, prefix: &str) -> Properties {
        let own = self.iter();
        let own = own.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value)));
        self.iter().chain(own).collect()
    }
}

/// Of two values of one key the later one counts.
impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Properties {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Properties {
        let hidden = |(key, value): (K, V)| (key.into(), Secret::new(value));
        Properties(pairs.into_iter().map(hidden).collect())
    }
}

/// A key whose value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct InvalidKey {
    /// Its name, without the prefix of a listener.
    pub key: String,
    /// What is wrong and what to do; never a secret, nor anything that was read from a file.
    pub reason: String,
}

impl InvalidKey {
    /// Refuses `key`.
    pub fn new(key: &str, reason: impl Into<String>) -> InvalidKey {
        InvalidKey {
            key: key.to_owned(),
            reason: reason.into(),
        }
    }
}
