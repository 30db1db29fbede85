//! Versions of TLS and cipher suites under Java's names, and the keys that name Java classes. The
//! provider of cryptography is chosen here. Not here: keys and certificates.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::{InvalidKey, Properties};

const PROTOCOLS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

/// Keys that choose code of Java, with the values that choose what happens here anyway.
const JAVA_CHOICES: &[(&str, &[&str])] = &[
    (
        "ssl.engine.factory.class",
        &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"],
    ),
    (
        "ssl.keymanager.algorithm",
        &["SunX509", "NewSunX509", "PKIX"],
    ),
    ("ssl.provider", &["SunJSSE"]),
    (
        "ssl.secure.random.implementation",
        &["SHA1PRNG", "NativePRNG", "NativePRNGNonBlocking", "DRBG"],
    ),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunX509"]),
];

/// The cryptography of all TLS in this process.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange; Kafka needs none"
)]
pub fn provider() -> CryptoProvider {
    use ring::kx_group::{SECP256R1, SECP384R1, X25519};
    CryptoProvider {
        // The cheapest first, as Java has them.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..ring::default_provider()
    }
}

/// What a side offers.
pub(super) struct Offer {
    /// With the suites in the order of preference.
    pub(super) provider: Arc<CryptoProvider>,
    /// Each has a suite.
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
}

impl Offer {
    /// Names of versions and suites that are not supported are passed over while one is left: that
    /// offers less than was allowed, never more.
    pub(super) fn new(properties: &Properties) -> Result<Offer, InvalidKey> {
        for (key, harmless) in JAVA_CHOICES {
            let is_harmless = |value| harmless.iter().any(|ok| ok.eq_ignore_ascii_case(value));
            if !properties.get(key).is_none_or(is_harmless) {
                return Err(InvalidKey::new(
                    key,
                    "refers to Java code, which Tarn cannot run; remove it",
                ));
            }
        }
        let mut versions = versions(properties)?;
        let mut provider = provider();
        provider
            .cipher_suites
            .retain(|suite| versions.contains(&suite.version()));
        if let Some(names) = properties.get(SUITES) {
            let all = provider.cipher_suites;
            let find = |name: &str| all.iter().find(|suite| java_name(suite) == name.trim());
            provider.cipher_suites = names.split(',').filter_map(find).copied().collect();
            if provider.cipher_suites.is_empty() {
                let all: Vec<String> = all.iter().map(java_name).collect();
                return Err(InvalidKey::new(
                    SUITES,
                    format!("must include one of {}", all.join(", ")),
                ));
            }
        }
        versions.retain(|&own| {
            provider
                .cipher_suites
                .iter()
                .any(|suite| suite.version() == own)
        });
        let provider = Arc::new(provider);
        Ok(Offer { provider, versions })
    }

    /// rustls has refused the offer.
    pub(super) fn refused(error: rustls::Error) -> InvalidKey {
        InvalidKey::new(SUITES, error.to_string())
    }
}

fn versions(properties: &Properties) -> Result<Vec<&'static SupportedProtocolVersion>, InvalidKey> {
    let by_default = match properties.get("ssl.protocol") {
        None | Some("TLSv1.3" | "TLS" | "SSL") => "TLSv1.2,TLSv1.3",
        Some("TLSv1.2") => "TLSv1.2",
        Some(_) => {
            return Err(InvalidKey::new(
                "ssl.protocol",
                "must be TLSv1.3 or TLSv1.2",
            ));
        }
    };
    let enabled = properties.get(PROTOCOLS).unwrap_or(by_default).split(',');
    let versions = enabled.filter_map(|name| match name.trim() {
        "TLSv1.2" => Some(&TLS12),
        "TLSv1.3" => Some(&TLS13),
        _ => None,
    });
    let versions: Vec<_> = versions.collect();
    if versions.is_empty() {
        return Err(InvalidKey::new(
            PROTOCOLS,
            "must include TLSv1.3, TLSv1.2 or both",
        ));
    }
    Ok(versions)
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    suite
        .suite()
        .as_str()
        .unwrap_or_default()
        .replace("TLS13_", "TLS_")
}
