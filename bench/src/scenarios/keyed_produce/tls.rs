//! The TLS listener of the brokers. Both sides have the same certificate and cipher.

use tarn_tests::pki::{self, Authority, Keys, Store};
use tarn_tests::settings::Settings;

const LISTENER: &str = "TLS";

/// The keys of a listener, and of its clients.
pub(super) struct Tls {
    pub(super) listener: Settings,
    pub(super) client: Keys,
}

impl Tls {
    pub(super) fn new() -> Tls {
        let authority = Authority::new("bench");
        let listener = Settings::default()
            .listener(LISTENER, "SSL")
            .with("", authority.issue("broker").keystore(Store::Inline))
            .set("ssl.enabled.protocols", "TLSv1.3")
            .set("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384");
        let mut client = authority.truststore(Store::Inline);
        client.extend(pki::keys(&[
            ("security.protocol", "SSL"),
            ("bootstrap.servers", &listener.bootstrap(LISTENER)),
        ]));
        Tls { listener, client }
    }
}
