//! Kafka's `ssl.*` keys of a broker. Each may stand behind `listener.name.NAME.`, and only so it
//! changes at run time. Not here: reading them (`tarn_security::tls`).

use super::{BrokerKey, dynamic, read_only};
use tarn_metadata::config::ConfigType::{Boolean, Class, List, Password, String};
use tarn_metadata::config::Validator::{Any, OneOf};

const JAVA: &str = "Only Java's standard values are accepted; they do not change how TLS works.";
const STORE_TYPE: &str = "JKS, PKCS12 or PEM. The format of a file is detected from its content.";

#[rustfmt::skip]
pub(super) const KEYS: &[BrokerKey] = &[
    read_only("ssl.allow.dn.changes", Boolean, Some("false"), Any,
        "Whether a dynamic keystore update may change the certificate's subject."),
    read_only("ssl.allow.san.changes", Boolean, Some("false"), Any,
        "Whether a dynamic keystore update may drop a subject alternative name."),
    dynamic("ssl.cipher.suites", List, Some(""), Any,
        "Cipher suites in order of preference. Empty enables all supported ones."),
    dynamic("ssl.client.auth", String, Some("none"), OneOf(&["required", "requested", "none"]),
        "Whether clients must, may or do not present a certificate."),
    dynamic("ssl.enabled.protocols", List, Some("TLSv1.2,TLSv1.3"), Any,
        "Enabled TLS versions. Versions before 1.2 are never used."),
    dynamic("ssl.endpoint.identification.algorithm", String, Some("https"), Any,
        "https verifies the host name in the certificate of another node; empty disables the \
         check."),
    dynamic("ssl.engine.factory.class", Class, None, Any, JAVA),
    dynamic("ssl.key.password", Password, None, Any,
        "Password of the private key. If not set, the keystore password."),
    dynamic("ssl.keymanager.algorithm", String, Some("SunX509"), Any, JAVA),
    dynamic("ssl.keystore.certificate.chain", Password, None, Any,
        "Certificate chain for ssl.keystore.key, in PEM format."),
    dynamic("ssl.keystore.key", Password, None, Any,
        "Private key in PEM format, instead of a keystore file."),
    dynamic("ssl.keystore.location", String, None, Any,
        "File with the private key and its certificate chain. Reloaded when it changes."),
    dynamic("ssl.keystore.password", Password, None, Any, "Password of the keystore."),
    dynamic("ssl.keystore.type", String, Some("JKS"), Any, STORE_TYPE),
    read_only("ssl.principal.mapping.rules", String, Some("DEFAULT"), Any,
        "Rules that map the subject of a client certificate to a principal name."),
    dynamic("ssl.protocol", String, Some("TLSv1.3"), Any,
        "Highest TLS version, unless ssl.enabled.protocols is set."),
    dynamic("ssl.provider", String, None, Any, JAVA),
    dynamic("ssl.secure.random.implementation", String, None, Any, JAVA),
    dynamic("ssl.trustmanager.algorithm", String, Some("PKIX"), Any, JAVA),
    dynamic("ssl.truststore.certificates", Password, None, Any,
        "Trusted certificates in PEM format, instead of a truststore file."),
    dynamic("ssl.truststore.location", String, None, Any,
        "File with the trusted certificates. Reloaded when it changes."),
    dynamic("ssl.truststore.password", Password, None, Any, "Password of the truststore."),
    dynamic("ssl.truststore.type", String, Some("JKS"), Any, STORE_TYPE),
];
