//! Owns what a case puts on top of the `server.properties` of the tests, for Kafka and Tarn alike:
//! keys, and listeners beside the plain one, which the harness goes on using.
//!
//! Not here: certificates, and the keys that a protocol needs.

use std::collections::BTreeMap;

use crate::ports::free_port;

const PROTOCOL_MAP: &str = "listener.security.protocol.map";
/// The protocols of the listeners that every node of the tests has.
const PLAIN_PROTOCOLS: &str = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT";
const SHORT_TIMEOUT_MS: u64 = 10_000;

/// Keys with their values, and the ports of the listeners among them.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pairs: Vec<(String, String)>,
    ports: BTreeMap<String, u16>,
}

impl Settings {
    /// With one more key; of two values the later one counts.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.pairs.push((key.to_owned(), value.to_string()));
        self
    }

    /// With these keys, each behind `prefix`: nothing, or `listener.name.tls.`.
    #[must_use]
    pub fn with<K: AsRef<str>, V: ToString>(
        self,
        prefix: &str,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        let set =
            |all: Self, (key, value): (K, V)| all.set(&format!("{prefix}{}", key.as_ref()), value);
        pairs.into_iter().fold(self, set)
    }

    /// With one more listener on a free port of 127.0.0.1, advertised as `localhost`.
    #[must_use]
    pub fn listener(self, name: &str, protocol: &str) -> Self {
        let port = free_port();
        self.listener_at(name, protocol, port, port)
    }

    /// As [`Settings::listener`], at `port`; clients are sent to `front`, where a relay may be.
    #[must_use]
    pub fn listener_at(mut self, name: &str, protocol: &str, port: u16, front: u16) -> Self {
        if self.ports.is_empty() {
            self = self.set(PROTOCOL_MAP, PLAIN_PROTOCOLS);
        }
        self.ports.insert(name.to_owned(), front);
        self.set("listeners+", format!("{name}://127.0.0.1:{port}"))
            .set(
                "advertised.listeners+",
                format!("{name}://localhost:{front}"),
            )
            .set(&format!("{PROTOCOL_MAP}+"), format!("{name}:{protocol}"))
    }

    /// The port of a listener.
    ///
    /// # Panics
    /// When there is none with this name.
    #[must_use]
    pub fn port(&self, listener: &str) -> u16 {
        self.ports[listener]
    }

    /// The address of a listener, as clients are given it.
    #[must_use]
    pub fn bootstrap(&self, listener: &str) -> String {
        format!("localhost:{}", self.port(listener))
    }

    /// As `start_with` of a node, or `create_mirror`, takes them.
    #[must_use]
    pub fn pairs(&self) -> Vec<(&str, &str)> {
        let pairs = self.pairs.iter();
        pairs.map(|(key, value)| (&**key, &**value)).collect()
    }
}

/// Whether `settings` shorten a session or lag timeout so much that a slow sync can exceed it. The
/// harness keeps the data of such a node in memory, where the writes of other cases delay no sync.
pub(crate) fn has_short_timeout(settings: &[(&str, &str)]) -> bool {
    settings.iter().any(|(key, value)| {
        let is_timeout = key.ends_with(".session.timeout.ms") || *key == "replica.lag.time.max.ms";
        is_timeout && value.parse().is_ok_and(|ms: u64| ms <= SHORT_TIMEOUT_MS)
    })
}

/// Properties text with more lines. Later lines win over earlier ones with the same key, as in
/// Java. A key that ends in `+` adds to the list that it has so far.
#[must_use]
pub fn with_settings(mut text: String, settings: &[(&str, &str)]) -> String {
    for (key, value) in settings {
        let value = value.replace("\\\n", "").replace('\n', "\\n");
        let line = match key.strip_suffix('+') {
            None => format!("{key}={value}\n"),
            Some(key) => match text.lines().rfind(|l| l.starts_with(&format!("{key}="))) {
                Some(before) => format!("{before},{value}\n"),
                None => format!("{key}={value}\n"),
            },
        };
        text.push_str(&line);
    }
    text
}
