//! Something that is made from `ssl.*` keys and store files, and made again when either changes;
//! and the log lines about its certificate. Not here: when to look, and what is made.
//!
//! Files are compared by content: times and inodes say little behind the symbolic links of a
//! mounted secret. What cannot be used, such as a file that is half written, changes nothing.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;

use super::certificate::{Certificate, moment};
use super::stores::{KEYSTORE_LOCATION, TRUSTSTORE_LOCATION};
use crate::{InvalidKey, Properties};

const DAY: Duration = Duration::from_secs(86_400);
/// A certificate that has less left gets a warning each day.
const EXPIRY_WARNING_DAYS: u64 = 14;

/// What is made.
pub(super) trait Loaded: Sized {
    /// Reads files.
    fn load(properties: &Properties) -> Result<Self, InvalidKey>;
    /// What this side shows.
    fn identity(&self) -> Option<&CertifiedKey>;
}

/// The newest `T` that could be made.
pub(super) struct Reloading<T> {
    /// For the log: `listener EXTERNAL`.
    owner: String,
    current: ArcSwap<T>,
    wanted: ArcSwap<Properties>,
    /// Held while files are read.
    last_look: Mutex<Look>,
}

struct Look {
    /// The fingerprint of what `current` was made from.
    loaded: u64,
    /// That of the last attempt, when it failed.
    failed: Option<u64>,
    expiry_told: Option<Instant>,
}

impl<T: Loaded> Reloading<T> {
    pub(super) fn new(owner: String, properties: &Properties) -> Result<Self, InvalidKey> {
        // Before loading, so that a change in between is seen by the next look.
        let loaded = fingerprint(properties);
        Ok(Reloading {
            owner,
            current: ArcSwap::from_pointee(T::load(properties)?),
            wanted: ArcSwap::from_pointee(properties.clone()),
            last_look: Mutex::new(Look {
                loaded,
                failed: None,
                expiry_told: None,
            }),
        })
    }

    pub(super) fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// These keys count from the next look on.
    pub(super) fn reconfigure(&self, properties: &Properties) {
        self.wanted.store(Arc::new(properties.clone()));
    }

    /// Looks at keys and files, unless another thread does: a disk that does not answer holds one
    /// thread at most. True when the newest ones are known to be in force.
    pub(super) fn refresh(&self) -> bool {
        let Some(mut look) = self.last_look.try_lock() else {
            return false;
        };
        let (owner, properties) = (&self.owner, self.wanted.load_full());
        let found = fingerprint(&properties);
        let failed_before = look.failed.take() == Some(found);
        if found != look.loaded {
            // Also after a failure, which may have been a shortage of descriptors.
            match T::load(&properties) {
                Ok(loaded) => {
                    self.current.store(Arc::new(loaded));
                    (look.loaded, look.expiry_told) = (found, None);
                    tracing::info!(owner, "TLS stores reloaded");
                }
                Err(error) => {
                    look.failed = Some(found);
                    if !failed_before {
                        tracing::warn!(
                            owner,
                            %error,
                            "cannot reload the TLS stores; keeping the previous ones"
                        );
                    }
                }
            }
        }
        if look.expiry_told.is_none_or(|told| told.elapsed() >= DAY) {
            look.expiry_told = Some(Instant::now());
            self.tell_expiry();
        }
        look.failed.is_none()
    }

    pub(super) fn expires_at_secs(&self) -> Option<u64> {
        let current = self.current();
        let first = first_to_expire(current.identity()?)?;
        Some(first.not_after().as_secs())
    }

    fn tell_expiry(&self) {
        let (owner, current) = (&self.owner, self.current());
        let Some(first) = current.identity().and_then(first_to_expire) else {
            return;
        };
        let (subject, expires) = (first.subject(), moment(first.not_after()));
        let left = first
            .not_after()
            .as_secs()
            .checked_sub(UnixTime::now().as_secs());
        match left.map(|seconds| seconds / DAY.as_secs()) {
            None => tracing::warn!(owner, subject, %expires, "TLS certificate has expired"),
            Some(days @ ..EXPIRY_WARNING_DAYS) => {
                tracing::warn!(owner, subject, %expires, days, "TLS certificate expires soon");
            }
            Some(days) => tracing::info!(owner, subject, %expires, days, "TLS certificate in use"),
        }
    }
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.owner)
    }
}

fn first_to_expire(own: &CertifiedKey) -> Option<Certificate<'_>> {
    let chain = own.cert.iter();
    let chain = chain.filter_map(|der| Certificate::parse(der).ok());
    chain.min_by_key(Certificate::not_after)
}

fn fingerprint(properties: &Properties) -> u64 {
    let mut hasher = DefaultHasher::new();
    for pair in properties.iter().filter(|(key, _)| key.starts_with("ssl.")) {
        pair.hash(&mut hasher);
    }
    for key in [KEYSTORE_LOCATION, TRUSTSTORE_LOCATION] {
        let bytes = properties
            .get(key)
            .and_then(|path| crate::input::read_regular(path).ok());
        bytes.hash(&mut hasher);
    }
    hasher.finish()
}
