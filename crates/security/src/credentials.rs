//! The security keys of a client that somebody else configured: a mirror. They are judged and
//! resolved before each new connection, and at no other time. So a changed file counts without a
//! word to the broker, and what does not connect (a start, a failover) never waits for one.
//!
//! Not here: what the keys mean (`client.rs`), and which files are allowed (`providers.rs`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::sasl::{Mechanism, jaas, keytab_of};
use crate::{ClientSecurity, InvalidKey, LoginRules, Properties, Providers};

const JAAS: &str = "sasl.jaas.config";
const MECHANISM: &str = "sasl.mechanism";
const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";
/// Keys that may hold references. The value of any other key may be quoted in an error.
const SECRET_KEYS: [&str; 9] = [
    "sasl.jaas.config",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
];
/// Longest wait for files to be read and keys to be decrypted.
const LOAD_MAX: Duration = Duration::from_secs(10);

/// What a broker's own file allows the clients that requests configure. By default: nothing.
#[derive(Clone, Debug)]
pub struct RemoteRules {
    /// Files and variables.
    pub providers: Providers,
    /// Where tokens come from.
    pub login: LoginRules,
}

impl Default for RemoteRules {
    fn default() -> RemoteRules {
        RemoteRules {
            providers: Providers::default(),
            login: LoginRules::of(&Properties::default()),
        }
    }
}

impl RemoteRules {
    /// What a user of the console may name. That user needs no permission on a mirror to enter
    /// client properties, and so gets the allowed truststores, but no secret and no token endpoint.
    #[must_use]
    pub fn for_console(&self) -> RemoteRules {
        RemoteRules {
            providers: self.providers.for_console(),
            login: LoginRules::of_console(),
        }
    }

    /// As [`RemoteRules::resolve`], with a mirror's default for `sasl.mechanism`: PLAIN, or GSSAPI
    /// for a Kerberos entry, whose users rely on Kafka's default.
    pub fn resolve_login(&self, written: &Properties) -> Result<Properties, InvalidKey> {
        let resolved = self.resolve(written)?;
        let default = match jaas::is_for_kerberos(&resolved) {
            true => Mechanism::Gssapi,
            false => Mechanism::Plain,
        };
        let mechanism = resolved.get(MECHANISM).unwrap_or(default.name());
        Ok(resolved.iter().chain([(MECHANISM, mechanism)]).collect())
    }

    /// Keys from a request, with their references replaced. Reads files, so it may block.
    pub fn resolve(&self, written: &Properties) -> Result<Properties, InvalidKey> {
        for (key, value) in written.iter() {
            if !SECRET_KEYS.contains(&key) && self.providers.has_reference(value) {
                let reason = format!(
                    "config provider references are supported only in {}",
                    SECRET_KEYS.join(", ")
                );
                return Err(InvalidKey::new(key, reason));
            }
        }
        self.providers.resolve_all(written)
    }

    fn check_stores(&self, keys: &Properties) -> Result<(), InvalidKey> {
        if let Some(path) = keys.get(KEYSTORE) {
            let allowed = self.providers.allowed_file(Path::new(path));
            allowed.map_err(|reason| InvalidKey::new(KEYSTORE, reason))?;
        }
        if let Some(path) = keys.get(TRUSTSTORE) {
            let allowed = self.providers.allowed_truststore(Path::new(path));
            allowed.map_err(|reason| InvalidKey::new(TRUSTSTORE, reason))?;
        }
        Ok(())
    }
}

/// What a broker must allow before it can use the keys of a client.
#[derive(Debug, Default)]
pub struct NamedResources {
    /// Stores, keytabs, and the files of references.
    pub files: BTreeSet<PathBuf>,
    /// The environment variables of references.
    pub variables: BTreeSet<String>,
}

impl NamedResources {
    /// Reads no file, so it misses what a JAAS entry names if a reference replaces that entry.
    pub fn of(written: &Properties) -> NamedResources {
        let providers = Providers::default();
        let mut named = NamedResources::default();
        for (_, value) in written.iter() {
            let (files, variables) = providers.referenced(value);
            named.files.extend(files);
            named.variables.extend(variables);
        }
        let token_options = jaas::options(written, Mechanism::OAuthBearer).unwrap_or_default();
        for keys in [written, &token_options] {
            let stores = [KEYSTORE, TRUSTSTORE]
                .into_iter()
                .filter_map(|key| keys.get(key));
            named.files.extend(stores.map(PathBuf::from));
        }
        named.files.extend(keytab_of(written).map(PathBuf::from));
        named
    }
}

/// The keys as they were last resolved, and what was made of them.
type Loaded = Option<(Properties, ClientSecurity)>;

/// Keys as they were written, references included. Two with the same keys are equal.
#[derive(Clone, Debug)]
pub struct Credentials {
    written: Arc<Properties>,
    rules: Arc<RemoteRules>,
    loaded: Arc<Mutex<Loaded>>,
}

impl PartialEq for Credentials {
    fn eq(&self, other: &Credentials) -> bool {
        self.written == other.written
    }
}

impl Eq for Credentials {}

impl Credentials {
    /// Reads and checks nothing yet.
    pub fn new(written: Properties, rules: Arc<RemoteRules>) -> Credentials {
        Credentials {
            written: Arc::new(written),
            rules,
            loaded: Arc::default(),
        }
    }

    /// What a connection that is opened now uses.
    pub async fn current(&self) -> Result<ClientSecurity, InvalidKey> {
        self.current_within(LOAD_MAX).await
    }

    /// When the client certificate of the last connection expires, epoch seconds. Never waits:
    /// `None` also while the files are read.
    pub fn expires_at_secs(&self) -> Option<u64> {
        let loaded = self.loaded.try_lock().ok()?;
        let (_, security) = loaded.as_ref()?;
        security.tls.as_ref()?.expires_at_secs()
    }

    async fn current_within(&self, limit: Duration) -> Result<ClientSecurity, InvalidKey> {
        let this = self.clone();
        let load = async {
            // The thread holds the lock: a disk that hangs costs one thread, not one for each try.
            let mut loaded = self.loaded.clone().lock_owned().await;
            tokio::task::spawn_blocking(move || this.load(&mut loaded)).await
        };
        if let Ok(Ok(outcome)) = tokio::time::timeout(limit, load).await {
            return outcome;
        }
        let reason = format!("cannot read the security configs and their files within {limit:?}");
        Err(InvalidKey::new("security.protocol", reason))
    }

    fn load(&self, loaded: &mut Loaded) -> Result<ClientSecurity, InvalidKey> {
        let resolved = self.rules.resolve_login(&self.written)?;
        self.rules.check_stores(&resolved)?;
        // The trust store for a token endpoint is an option of the JAAS entry.
        if let Ok(options) = jaas::options(&resolved, Mechanism::OAuthBearer) {
            if options.get(KEYSTORE).is_some() {
                let allowed = self.rules.providers.check_secrets();
                allowed.map_err(|reason| InvalidKey::new(JAAS, reason))?;
            }
            self.rules.check_stores(&options).map_err(|error| {
                // Without the path, which is part of a secret value.
                let reason = format!(
                    "its option {} is not a file that config.providers.remote.allowed.paths allows",
                    error.key
                );
                InvalidKey::new("sasl.jaas.config", reason)
            })?;
        }
        if jaas::is_for_kerberos(&resolved) {
            self.check_kerberos_entry(&resolved)?;
        }
        // The same one again keeps its token and its salted password.
        if let Some((_, security)) = loaded.as_ref().filter(|(keys, _)| *keys == resolved) {
            return Ok(security.clone());
        }
        let security = ClientSecurity::new(&resolved, &self.rules.login)?;
        *loaded = Some((resolved, security.clone()));
        Ok(security)
    }

    fn check_kerberos_entry(&self, resolved: &Properties) -> Result<(), InvalidKey> {
        let invalid = |reason| InvalidKey::new(JAAS, reason);
        let written = self.written.get(JAAS).unwrap_or_default();
        let is_one_reference =
            written.starts_with("${") && written.find('}') == Some(written.len() - 1);
        // Errors quote the options, and the KDC receives them.
        if self.rules.providers.has_reference(written) && !is_one_reference {
            let reason = "a reference can replace a whole Kerberos entry, but not a part of it";
            return Err(invalid(reason.to_owned()));
        }
        let Some(keytab) = keytab_of(resolved) else {
            return Ok(());
        };
        let allowed = self.rules.providers.allowed_file(Path::new(&keytab));
        allowed
            .map(drop)
            .map_err(|reason| invalid(format!("option keyTab: {reason}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nobody_waits_for_ever_behind_a_read_that_hangs() {
        let credentials = Credentials::new(Properties::default(), Arc::default());
        let _hanging = credentials.loaded.lock().await;
        let error = credentials
            .current_within(Duration::from_millis(10))
            .await
            .unwrap_err();
        assert!(error.reason.contains("within 10ms"), "{error}");
    }

    #[test]
    fn the_console_may_name_an_allowed_truststore_and_no_secret() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().to_str().unwrap();
        let file = format!("{directory}/file");
        std::fs::write(&file, "k=v").unwrap();
        let broker = Properties::from_iter([
            ("config.providers.remote.allowed.paths", directory),
            ("config.providers.remote.allowed.variables", "PATH"),
        ]);
        let of_mirror = RemoteRules {
            providers: Providers::of_requests(&broker, Vec::new()).unwrap(),
            login: LoginRules::of(&broker),
        };
        let of_console = of_mirror.for_console();
        let check = |rules: &RemoteRules, key: &str, value: &str| {
            let resolved = rules.resolve(&Properties::from_iter([(key, value)]));
            let checked = resolved.and_then(|keys| rules.check_stores(&keys));
            checked.map_err(|error| error.reason)
        };
        assert_eq!(check(&of_console, TRUSTSTORE, &file), Ok(()));
        let outside = check(&of_console, TRUSTSTORE, "/elsewhere/ca.pem").unwrap_err();
        assert!(outside.contains("not in a directory listed"), "{outside}");
        for (key, value) in [
            (KEYSTORE, file.clone()),
            (JAAS, format!("${{file:{file}:k}}")),
            (JAAS, format!("${{directory:{directory}:file}}")),
            (JAAS, "${env:PATH}".to_owned()),
        ] {
            assert_eq!(check(&of_mirror, key, &value), Ok(()), "{value}");
            let reason = check(&of_console, key, &value).unwrap_err();
            assert_eq!(reason, crate::providers::NOT_FOR_CONSOLE, "{value}");
        }
    }
}
